//! The tracker and cohorts under shuttle's thread schedules.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use shuttle::future::block_on;
use shuttle::thread::spawn;

use super::{Cohort, Tracker};
use crate::clock::Timestamp;
use crate::ids::RangeId;
use crate::sync::{AtomicBool, explore};

const SCHEDULES: usize = 500;
const RANGE: RangeId = RangeId(7);
const LEASE: u64 = 1;

fn ts(raw: u64) -> Timestamp {
    Timestamp::from_raw(raw)
}

/// Runs `work` on the tracker in a new thread. The returned function joins the thread.
fn concurrently<T: Send + 'static, F: FnOnce(Arc<Tracker>) -> T + Send + 'static>(
    tracker: &Arc<Tracker>,
    work: F,
) -> impl FnOnce() -> T + use<T, F> {
    let tracker = tracker.clone();
    let thread = spawn(move || work(tracker));
    || thread.join().unwrap()
}

/// TRACKER-3. Shuttle reports a lost wake-up as a deadlock.
#[test]
fn no_slot_is_open_after_a_revoked_lease_has_drained() {
    explore(SCHEDULES, || {
        let tracker = Arc::default();
        let is_drained = Arc::new(AtomicBool::default());
        let requests = [None, Some(ts(5))].map(|write_ts| {
            let is_drained = is_drained.clone();
            concurrently(&tracker, move |tracker| {
                tracker.enter(LEASE, write_ts).is_some_and(|_slot| is_drained.load(SeqCst))
            })
        });
        assert!(tracker.revoke(LEASE));
        block_on(tracker.drained());
        is_drained.store(true, SeqCst);
        assert_eq!(requests.map(|was_open| was_open()), [false, false]);
    });
}

/// TRACKER-1.
#[test]
fn the_closed_timestamp_stays_below_every_open_writer() {
    explore(SCHEDULES, || {
        let tracker = Arc::default();
        let writers = [5, 15, 25].map(|wanted| {
            concurrently(&tracker, move |tracker| {
                let slot = tracker.enter(LEASE, Some(ts(wanted))).unwrap();
                (tracker.close(Timestamp::ZERO), slot.min_write_ts())
            })
        });
        let closed = [10, 20, 30].map(|target| tracker.close(ts(target)));
        for (closed, write_ts) in writers.map(|join| join()) {
            assert!(closed < write_ts);
        }
        assert!(closed.is_sorted());
        assert_eq!(tracker.close(ts(40)), ts(40));
    });
}

/// COHORT-1.
#[test]
fn a_writer_that_races_a_cohort_writes_above_what_the_cohort_closed_for_it() {
    explore(SCHEDULES, || {
        let tracker = Arc::default();
        let cohort = Arc::new(Cohort::default());
        let writer = concurrently(&tracker, |tracker| tracker.enter(LEASE, Some(ts(1))).unwrap());
        let has_joined = tracker.join(&cohort, RANGE, LEASE);
        let is_closed = |target: &u64| {
            cohort.close(ts(*target));
            has_joined && cohort.take_left().is_empty()
        };
        let promised = (1..8).take_while(is_closed).last().unwrap_or(0);
        assert!(ts(promised) < writer().min_write_ts());
    });
}

/// STORE-LIVENESS-4.
#[test]
fn a_lease_does_not_shrink_while_its_range_leaves_a_cohort() {
    explore(SCHEDULES, || {
        let tracker = Arc::new(Tracker::default());
        let cohort = Arc::new(Cohort::default());
        assert!(tracker.join(&cohort, RANGE, LEASE));
        cohort.last_until(ts(10));
        let reader = concurrently(&tracker, |tracker| [(); 4].map(|()| tracker.lasts()));
        let leaver = concurrently(&tracker, |tracker| tracker.leave());
        cohort.last_until(ts(20));
        leaver();
        let ends = reader();
        assert!(ends[0] >= ts(10) && ends.is_sorted() && ends[3] <= tracker.lasts(), "{ends:?}");
    });
}

#[test]
fn a_cohort_does_not_extend_a_lease_that_was_revoked_while_it_joined() {
    explore(SCHEDULES, || {
        let tracker = Arc::default();
        let cohort = Arc::new(Cohort::default());
        let revoker = concurrently(&tracker, |tracker| tracker.revoke(LEASE));
        tracker.join(&cohort, RANGE, LEASE);
        assert!(revoker());
        cohort.last_until(ts(10));
        cohort.close(ts(5));
        assert_eq!((tracker.lasts(), tracker.close(ts(0))), (ts(0), ts(0)));
    });
}
