//! Predicts from a range's recent writes how long a deferred request would wait for a carrier.
//!
//! Most ranges of a large table have only a few writes a second, however loaded their node is. The
//! delay therefore follows each range's own interval between writes.
//!
//! | Range | Condition | Delay |
//! |---|---|---|
//! | Hot | Two writes within the base delay | The base delay |
//! | Steady | Eight writes, with a median interval of at most five base delays | Ten intervals, and at most ten base delays |
//!
//! - RATES-1. A request that meets a deferred cleanup pays for a round of consensus. A range stops
//!   being steady while more than one write in [`WAIT_DEBT`] has that effect.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kv::ids::RangeId;

/// Ranges that share a slot only seem busier than they are.
const SLOTS: u64 = 1_024;
/// Writes that each slot remembers.
const HISTORY: usize = 8;
/// The longest median interval of a steady range, in base delays.
const MAX_STEADY_INTERVAL: u32 = 5;
/// Random arrivals leave so long a gap after less than 2% of the writes.
const STEADY_INTERVALS: u32 = 10;
/// The longest delay on a steady range, in base delays. The record and the resolutions may each
/// wait that long, and should be done before followers may read at the commit's timestamp.
const MAX_STEADY_DELAY: u32 = 10;
/// No request waits for the deletion of a record. On any other range, the deletion therefore waits
/// for this many of the range's last intervals between writes.
const COLLECTION_INTERVALS: u32 = 4;
/// The longest such wait, in base delays.
const MAX_COLLECTION_DELAY: u32 = 20;
/// What a wait adds to a slot's debt. Each write repays one.
const WAIT_DEBT: u64 = 8;
/// The debt at which a range stops being steady. It tolerates a few waits in a row.
const MAX_DEBT: u64 = 4 * WAIT_DEBT;

/// The recent writes of a node's ranges. Times are monotonic.
pub(super) struct WriteRates {
    /// Zero defers nothing.
    base_delay: Duration,
    slots: Vec<Slot>,
}

/// Concurrent updates may reorder the times, which only blurs the prediction.
#[derive(Default)]
struct Slot {
    /// One more than the microsecond of each write, newest first. Zero stands for no write.
    times: [AtomicU64; HISTORY],
    debt: AtomicU64,
}

impl Slot {
    /// Returns the time of the write that `later` others have followed.
    fn time(&self, later: usize) -> Option<Duration> {
        self.times[later].load(Ordering::Relaxed).checked_sub(1).map(Duration::from_micros)
    }

    /// Unlike the mean, the median does not mistake separate bursts for a steady load.
    fn median_interval(&self) -> Option<Duration> {
        let mut intervals = [Duration::ZERO; HISTORY - 1];
        for (later, interval) in intervals.iter_mut().enumerate() {
            *interval = self.time(later)?.saturating_sub(self.time(later + 1)?);
        }
        intervals.sort_unstable();
        Some(intervals[intervals.len() / 2])
    }
}

impl WriteRates {
    pub(super) fn new(base_delay: Duration) -> Self {
        WriteRates { base_delay, slots: (0..SLOTS).map(|_| Slot::default()).collect() }
    }

    fn slot(&self, range: RangeId) -> &Slot {
        &self.slots[(range.0 % SLOTS) as usize]
    }

    /// Records that a transaction wrote rows to the range.
    pub(super) fn note_write(&self, range: RangeId, now: Duration) {
        let slot = self.slot(range);
        let mut time = u64::try_from(now.as_micros() + 1).unwrap_or(u64::MAX);
        for place in &slot.times {
            time = place.swap(time, Ordering::Relaxed);
        }
        slot.debt.store(slot.debt.load(Ordering::Relaxed).saturating_sub(1), Ordering::Relaxed);
    }

    /// Records that a request waited for a cleanup on the range (RATES-1).
    pub(super) fn note_wait(&self, range: RangeId) {
        let debt = &self.slot(range).debt;
        debt.store((debt.load(Ordering::Relaxed) + WAIT_DEBT).min(2 * MAX_DEBT), Ordering::Relaxed);
    }

    /// Returns the delay if the range is hot. One recent write may be the transaction's own.
    pub(super) fn hot_delay(&self, range: RangeId, now: Duration) -> Option<Duration> {
        let is_hot =
            !self.base_delay.is_zero() && now < self.slot(range).time(1)? + self.base_delay;
        is_hot.then_some(self.base_delay)
    }

    /// Returns the delay if the range is steady, and its next write is not overdue.
    pub(super) fn steady_delay(&self, range: RangeId, now: Duration) -> Option<Duration> {
        let slot = self.slot(range);
        let interval = slot.median_interval()?;
        let delay = (interval * STEADY_INTERVALS).min(self.base_delay * MAX_STEADY_DELAY);
        let is_steady = interval <= self.base_delay * MAX_STEADY_INTERVAL
            && now < slot.time(0)? + delay
            && slot.debt.load(Ordering::Relaxed) < MAX_DEBT;
        (is_steady && !delay.is_zero()).then_some(delay)
    }

    /// Returns how long the deletion of a record may wait on a range that is neither.
    pub(super) fn collection_delay(&self, range: RangeId, now: Duration) -> Option<Duration> {
        let slot = self.slot(range);
        let last = slot.time(0)?;
        let interval = last.saturating_sub(slot.time(1)?);
        let longest = self.base_delay * MAX_COLLECTION_DELAY;
        let end = last + (interval * COLLECTION_INTERVALS).min(longest);
        end.checked_sub(now).filter(|delay| interval <= longest && !delay.is_zero())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RANGE: RangeId = RangeId(7);

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    fn written_at(times: impl Iterator<Item = u64>) -> WriteRates {
        let rates = WriteRates::new(ms(100));
        times.for_each(|time| rates.note_write(RANGE, ms(time)));
        rates
    }

    #[test]
    fn the_delay_follows_the_median_interval() {
        let delay = |count: u64, interval: u64, idle: u64| {
            let rates = written_at((0..count).map(|n| n * interval));
            rates.steady_delay(RANGE, ms((count - 1) * interval + idle))
        };
        assert_eq!((delay(8, 50, 0), delay(8, 500, 999)), (Some(ms(500)), Some(ms(1_000))));
        assert_eq!((delay(7, 50, 0), delay(8, 501, 0), delay(8, 50, 500)), (None, None, None));
        let bursts = written_at((0..4).chain(2_000..2_004));
        assert_eq!(bursts.steady_delay(RANGE, ms(2_003)), Some(ms(10)));
    }

    #[test]
    fn frequent_waits_end_the_deferral() {
        let rates = WriteRates::new(ms(100));
        let mut waits = 0;
        for n in 0..800 {
            rates.note_write(RANGE, ms(200 * n));
            if rates.steady_delay(RANGE, ms(200 * n)).is_some() {
                rates.note_wait(RANGE);
                waits += 1;
            }
        }
        assert!((95..=105).contains(&waits), "{waits}");
    }
}
