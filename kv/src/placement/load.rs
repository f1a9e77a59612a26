//! Estimates the CPU load of a range from its counters.
//!
//! The estimate uses no CPU clock, so it is the same on every node and in the simulator. Loads are
//! in microseconds per second. The costs below are rough profiles of point reads, single-row
//! updates and scans; only their ratios matter.
//!
//! The counters leave out kv's own commands. A move writes several to its range and to the meta
//! range. As load, they would justify a further move, and so keep an idle cluster moving.

use std::time::Duration;

/// The leaseholder's cost of evaluating a request and answering it.
pub(super) const REQUEST_COST: u64 = 30;
/// The leaseholder's cost of reading a KiB.
const READ_COST: u64 = 6;
/// The leaseholder's cost of proposing a log entry and sending it.
const PROPOSAL_COST: u64 = 60;
/// Each replica's cost of appending and applying a log entry.
const ENTRY_COST: u64 = 100;
/// Each replica's cost of writing a KiB.
const WRITE_COST: u64 = 40;
/// The cost of copying a KiB to a new replica.
const COPY_COST: u64 = 16;
/// A replica moves for load only if the range does as much work in this time as its copy takes.
const PAYBACK_SECONDS: u64 = 600;
/// The time constant of the moving average.
const WINDOW: Duration = Duration::from_secs(8);
/// A rate is reported again once it has changed by one part in this many.
const PRECISION: u64 = 32;
/// A new leaseholder reports a rate within this time, unless the range has become idle.
const FIRST_RATE_WITHIN: Duration = Duration::from_secs(15);

/// The work of a range, either as counters or per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Requests evaluated.
    pub requests: u64,
    /// The part of `requests` that comes from other nodes.
    pub foreign: u64,
    /// Log entries with write batches.
    pub entries: u64,
    /// Bytes read.
    pub read: u64,
    /// Bytes written.
    pub written: u64,
}

impl Usage {
    fn zip(self, other: Usage, combine: impl Fn(u64, u64) -> u64) -> Usage {
        Usage {
            requests: combine(self.requests, other.requests),
            foreign: combine(self.foreign, other.foreign),
            entries: combine(self.entries, other.entries),
            read: combine(self.read, other.read),
            written: combine(self.written, other.written),
        }
    }

    /// Returns the load that moves with the lease.
    pub fn lease_load(&self) -> u64 {
        cost(self.requests, REQUEST_COST)
            + cost(self.entries, PROPOSAL_COST)
            + cost(self.read >> 10, READ_COST)
    }

    /// Returns the load on each replica.
    pub fn replica_load(&self) -> u64 {
        cost(self.entries, ENTRY_COST) + cost(self.written >> 10, WRITE_COST)
    }

    /// Returns true if any rate differs enough from `other` to be reported.
    pub fn differs_from(&self, other: &Usage) -> bool {
        let differs = |a: u64, b: u64| u64::from(a.abs_diff(b) > a.max(b) / PRECISION);
        self.zip(*other, differs) != Usage::default()
    }

    /// Returns the rates `elapsed` into a linear transition of one [`WINDOW`] to `next`.
    fn fading_to(self, next: Usage, elapsed: Duration) -> Usage {
        let done = millis(elapsed.min(WINDOW));
        let all = millis(WINDOW);
        self.zip(next, |old, new| {
            let sum = old.saturating_mul(all - done).saturating_add(new.saturating_mul(done));
            sum.saturating_add(all / 2) / all
        })
    }
}

/// Caps a reported rate, so that sums over all ranges cannot overflow.
fn cost(rate: u64, each: u64) -> u64 {
    rate.min(1 << 24) * each
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Returns true if shedding `load` justifies copying `bytes`.
pub(super) fn repays_copy(load: u64, bytes: u64) -> bool {
    load * PAYBACK_SECONDS >= (bytes >> 10) * COPY_COST
}

/// Turns a range's counters into moving averages of their rates.
#[derive(Clone, Copy, Debug)]
pub struct Meter {
    at: Duration,
    counters: Usage,
    /// The time that the averages cover, up to [`WINDOW`]. The first samples count equally, so a
    /// new leaseholder's rates do not climb from zero.
    covered: Duration,
    /// The averages, per 1,000 seconds.
    averages: Usage,
}

impl Meter {
    /// Starts measuring from these counters.
    pub fn new(now: Duration, counters: Usage) -> Meter {
        Meter { at: now, counters, covered: Duration::ZERO, averages: Usage::default() }
    }

    /// Adds a sample. A counter that has decreased adds nothing.
    pub fn sample(&mut self, now: Duration, counters: Usage) {
        let interval = now.saturating_sub(self.at).max(Duration::from_millis(1));
        self.covered = (self.covered + interval).min(WINDOW).max(interval);
        let kept = millis(self.covered - interval);
        let all = millis(self.covered);
        let added = counters.zip(self.counters, u64::saturating_sub);
        self.averages = self.averages.zip(added, |average, added| {
            average.saturating_mul(kept).saturating_add(added.saturating_mul(1_000_000)) / all
        });
        self.at = now;
        self.counters = counters;
    }

    /// Makes the next sample replace the averages, which a split or merge has outdated.
    pub fn forget(&mut self) {
        self.covered = Duration::ZERO;
    }

    /// Excludes the change of the counter of written bytes, up to `written`, from the next sample.
    pub fn skip_written(&mut self, written: u64) {
        self.counters.written = written;
    }

    /// Returns the rates per second. They are zero before the first sample.
    pub fn rates(&self) -> Usage {
        self.averages.zip(Usage::default(), |average, _| average.saturating_add(500) / 1_000)
    }
}

/// The planner's knowledge of a range's rates.
///
/// A new leaseholder's first report has no rates, and its next few are noisy. Taking them as they
/// are would make that node look empty and attract more leases, so the previous rates fade out.
#[derive(Clone, Copy, Debug, Default)]
pub struct Estimate {
    reported: Usage,
    /// The rates under the previous lease, and when the new one was first reported.
    previous: Option<(Usage, Duration)>,
}

impl Estimate {
    /// Records reported rates. `is_new_lease` marks the first report under a lease.
    pub fn record(&mut self, rates: Usage, is_new_lease: bool, now: Duration) {
        if is_new_lease {
            let (before, _) = self.rates(now);
            self.previous = (before.requests > 0).then_some((before, now));
        } else if !self.rates(now).1 {
            self.previous = None;
        }
        self.reported = rates;
    }

    /// Returns the rates, and true if they still depend on the previous lease.
    pub fn rates(&self, now: Duration) -> (Usage, bool) {
        let Some((before, since)) = self.previous else { return (self.reported, false) };
        let elapsed = now.saturating_sub(since);
        match self.reported.requests {
            0 if elapsed < FIRST_RATE_WITHIN => (before, true),
            _ => (before.fading_to(self.reported, elapsed), elapsed < WINDOW),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn requests(requests: u64) -> Usage {
        Usage { requests, ..Usage::default() }
    }

    #[test]
    fn first_sample_gives_the_full_rate_and_an_idle_range_returns_to_zero() {
        let mut meter = Meter::new(Duration::ZERO, requests(70));
        let mut rate_at = |second, counter| {
            meter.sample(Duration::from_secs(second), requests(counter));
            meter.rates().requests
        };
        assert_eq!([rate_at(2, 270), rate_at(3, 370), rate_at(4, 370)], [100, 100, 75]);
        assert_eq!((5..60).map(|second| rate_at(second, 370)).min(), Some(0));
        assert_eq!(rate_at(80, 570), 10, "a long interval replaces the average");
    }

    #[test]
    fn rates_of_the_previous_lease_fade_out() {
        let at = Duration::from_secs;
        let mut estimate = Estimate::default();
        estimate.record(requests(800), true, at(0));
        assert_eq!(estimate.rates(at(1)), (requests(800), false));
        estimate.record(requests(0), true, at(10));
        assert_eq!(estimate.rates(at(20)), (requests(800), true));
        assert_eq!(estimate.rates(at(25)), (requests(0), false), "the range has become idle");
        estimate.record(requests(400), false, at(11));
        assert_eq!(estimate.rates(at(14)), (requests(600), true));
        assert_eq!(estimate.rates(at(18)), (requests(400), false));
    }

    #[test]
    fn writes_and_scans_cost_more_than_their_requests() {
        let reads = Usage { read: 100 * 100, ..requests(100) };
        let scans = Usage { read: 100 << 20, ..requests(100) };
        let writes = Usage { entries: 100, written: 100 * 465, ..requests(100) };
        assert!(scans.lease_load() > 100 * reads.lease_load());
        assert!(writes.lease_load() > 2 * reads.lease_load());
        assert_eq!(scans.replica_load(), 0);
        assert!(writes.replica_load() > writes.lease_load());
    }
}
