//! Tracks which ranges are known to have no intents. That is common, since one-phase commits write
//! none. A latched request on such a range skips the intent lookup, which costs as much as the
//! read.
//!
//! - INTENTS-1. A range is free if a snapshot had no intents, and no intent proposal was pending
//!   then or made since. Each such proposal clears the flag when proposed and again when settled,
//!   before it releases its latches, so later latch holders see this.
//! - INTENTS-2. After a proposal with an unknown outcome, the range cannot become free until its
//!   lease changes.
//! - INTENTS-3. A scan proves nothing about other bounds, so its result holds only for evaluations
//!   with the descriptor generation that it scanned.
//!
//! The scan passes over the engine's tombstones of old intents, so it is repeated only after many
//! reads, with exponential backoff.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::FutureExt;
use kv::ids::RangeId;
use kv::range::descriptor::RangeDescriptor;

use super::ServerState;
use crate::mvcc::{Order, intent};
use crate::sync::{ShardedLock, ShardedLockReadGuard, ShardedLockWriteGuard};

/// Maximum backoff factor for the number of reads between scans.
const MAX_BACKOFF_FACTOR: u64 = 1 << 10;
/// The first scan comes this many times sooner, because most ranges have never had an intent.
const FIRST_SCAN_FACTOR: u64 = 32;

/// The intent status of this node's ranges.
pub(super) struct Intents {
    /// The interval between scans from which the backoff starts, in reads.
    reads_min: u64,
    state: ShardedLock<State>,
    /// See [`Intents::findings`]. Grows under the lock.
    findings: AtomicU64,
}

#[derive(Default)]
struct State {
    /// Change counter across all ranges.
    number: u64,
    ranges: BTreeMap<RangeId, Known>,
}

struct Known {
    /// The change counter at this range's last `note`.
    number: u64,
    /// The descriptor generation that is known to have no intents (INTENTS-3).
    free_generation: Option<u64>,
    /// A proposal's outcome is unknown (INTENTS-2).
    is_lost: bool,
    /// Reads until the next scan. `pause` is the current interval.
    left: AtomicU64,
    pause: u64,
}

impl Intents {
    /// Creates a tracker whose backoff starts from `reads_min` reads.
    pub(super) fn new(reads_min: u64) -> Self {
        Intents { reads_min, state: ShardedLock::default(), findings: AtomicU64::new(0) }
    }

    /// Counts the scans that found a range free. While it is unchanged, a free range has been free
    /// throughout.
    pub(super) fn findings(&self) -> u64 {
        self.findings.load(Ordering::SeqCst)
    }

    fn state(&self) -> ShardedLockReadGuard<'_, State> {
        self.state.read().expect("lock poisoned")
    }

    fn state_mut(&self) -> ShardedLockWriteGuard<'_, State> {
        self.state.write().expect("lock poisoned")
    }

    /// Counts a read and returns whether the range is known to be free. If a scan is due, also
    /// returns the number to pass to `learn`.
    fn is_free(&self, range: RangeId, generation: u64) -> (bool, Option<u64>) {
        if let Some(is_free) = self.state().ranges.get(&range).and_then(|it| it.read(generation)) {
            return (is_free, None);
        }
        let mut state = self.state_mut();
        let number = state.number;
        let known = state.ranges.entry(range).or_insert_with(|| Known::new(number, self.reads_min));
        // The range may be new, or another read may have begun the scan.
        if let Some(is_free) = known.read(generation) {
            return (is_free, None);
        }
        known.pause = (known.pause * 2).min(self.reads_min * MAX_BACKOFF_FACTOR);
        *known.left.get_mut() = known.pause;
        (false, Some(known.number))
    }

    /// Counts further reads, for a request that does the work of many.
    pub(super) fn count_reads(&self, range: RangeId, count: usize) {
        if let Some(known) = self.state().ranges.get(&range) {
            known.count(count as u64);
        }
    }

    /// Records that an intent was proposed or settled. `is_lost` means that the outcome is unknown.
    pub(super) fn note(&self, range: RangeId, is_lost: bool) {
        let mut state = self.state_mut();
        state.number += 1;
        let number = state.number;
        let known = state.ranges.entry(range).or_insert_with(|| Known::new(number, self.reads_min));
        known.number = number;
        known.free_generation = None;
        known.is_lost |= is_lost;
    }

    /// Marks a range free after an empty scan, unless it has changed since `number` was issued.
    fn learn(&self, range: RangeId, generation: u64, number: u64) {
        if let Some(known) = self.state_mut().ranges.get_mut(&range)
            && known.number == number
            && !known.is_lost
        {
            known.free_generation = Some(generation);
            self.findings.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Forgets a range after a lease change, snapshot or merge.
    pub(super) fn forget(&self, range: RangeId) {
        let mut state = self.state_mut();
        // Invalidate scans in progress.
        state.number += 1;
        state.ranges.remove(&range);
    }
}

impl Known {
    fn new(number: u64, pause: u64) -> Known {
        let left = AtomicU64::new(pause / FIRST_SCAN_FACTOR);
        Known { number, free_generation: None, is_lost: false, left, pause }
    }

    /// Counts a read. Returns whether the range is free, or `None` if a scan is due.
    fn read(&self, generation: u64) -> Option<bool> {
        if self.free_generation == Some(generation) {
            return Some(true);
        }
        (self.count(1) > 0 || self.is_lost).then_some(false)
    }

    /// Returns the reads that are left after these. A race loses some, which only delays the scan.
    fn count(&self, reads: u64) -> u64 {
        let left = self.left.load(Ordering::Relaxed).saturating_sub(reads);
        self.left.store(left, Ordering::Relaxed);
        left
    }
}

impl ServerState {
    /// Returns whether the range may have intents. The caller must have latched its keys, which
    /// excludes concurrent resolution.
    pub(super) fn may_have_intents(&self, range: &Arc<RangeDescriptor>) -> bool {
        let (is_free, due) = self.intents.is_free(range.id(), range.generation);
        if let Some(number) = due
            && let Some(inner) = self.own.upgrade()
        {
            let range = range.clone();
            let look = async move { inner.look_for_intents(&range, number) };
            self.env.tasks.spawn_blocking_loop("look-for-intents", look.boxed());
        }
        !is_free
    }

    fn look_for_intents(&self, range: &RangeDescriptor, number: u64) {
        let Ok(snapshot) = self.look(range.id(), (&range.start, &range.end)) else { return };
        let mut found = intent::scan(&snapshot, &range.start, &range.end, Order::Ascending);
        if found.next().is_none() {
            self.intents.learn(range.id(), range.generation, number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RANGE: RangeId = RangeId(7);
    const READS_MIN: u64 = 1_000;

    /// Reads until a scan is due. Returns the read count and the scan's number.
    fn wait(intents: &Intents) -> (u64, u64) {
        for reads in 1.. {
            match intents.is_free(RANGE, 1) {
                (false, Some(number)) => return (reads, number),
                (is_free, _) => assert!(!is_free),
            }
        }
        unreachable!("it is looked for them some day")
    }

    #[test]
    fn intents_in_flight_during_a_scan_count_once_applied() {
        let intents = Intents::new(READS_MIN);
        let (reads, number) = wait(&intents);
        assert_eq!(reads, READS_MIN / FIRST_SCAN_FACTOR);
        intents.note(RANGE, false);
        intents.learn(RANGE, 1, number);
        assert!(!intents.is_free(RANGE, 1).0, "one was proposed meanwhile");
        let (reads, number) = wait(&intents);
        assert!(reads >= READS_MIN);
        intents.learn(RANGE, 1, number);
        assert!(intents.is_free(RANGE, 1).0);
        intents.note(RANGE, false);
        assert!(!intents.is_free(RANGE, 1).0, "it was under way when it was looked");
    }

    #[test]
    fn unknown_outcome_lasts_until_the_lease_ends() {
        let intents = Intents::new(READS_MIN);
        let (_, number) = wait(&intents);
        intents.note(RANGE, true);
        for _ in 0..10 * READS_MIN {
            assert_eq!(intents.is_free(RANGE, 1), (false, None));
        }
        intents.forget(RANGE);
        intents.learn(RANGE, 1, number);
        assert!(!intents.is_free(RANGE, 1).0);
        let (_, number) = wait(&intents);
        intents.learn(RANGE, 1, number);
        assert!(intents.is_free(RANGE, 1).0);
    }
}
