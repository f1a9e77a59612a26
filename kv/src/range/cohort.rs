//! A lease end and closed timestamp shared by many quiesced ranges, advanced twice a second.
//!
//! A tracker joins while it has no writers ([`super::tracker::Tracker::join`]). It leaves before a
//! write or when its lease is revoked, and keeps the cohort's values at that time.
//!
//! - COHORT-1. After `close` and then `take_left`, the timestamp is closed on every member not
//!   returned, even one that is leaving concurrently.
//! - COHORT-2. Joining never advances a tracker: one that lags the cohort cannot join.

use std::sync::MutexGuard;
use std::sync::atomic::Ordering;

use crate::clock::Timestamp;
use crate::ids::RangeId;
use crate::sync::{AtomicU64, Mutex};

/// One thread advances the cohort and adds trackers. Any thread may read it or remove a tracker.
#[derive(Debug, Default)]
pub(crate) struct Cohort {
    lasts: AtomicU64,
    closed: AtomicU64,
    /// Ranges that left since the last `take_left`. Bounded by the number that joined.
    left: Mutex<Vec<RangeId>>,
}

impl Cohort {
    pub(crate) fn lasts(&self) -> Timestamp {
        Timestamp::from_raw(self.lasts.load(Ordering::SeqCst))
    }

    /// Extends all members' leases to at least `ts`.
    pub(crate) fn last_until(&self, ts: Timestamp) {
        self.lasts.fetch_max(ts.raw(), Ordering::SeqCst);
    }

    pub(super) fn closed(&self) -> Timestamp {
        Timestamp::from_raw(self.closed.load(Ordering::SeqCst))
    }

    /// Closes `ts` for all members except those that [`Cohort::take_left`] returns next.
    pub(crate) fn close(&self, ts: Timestamp) {
        self.closed.fetch_max(ts.raw(), Ordering::SeqCst);
    }

    /// Returns the ranges that left since the last call.
    pub(crate) fn take_left(&self) -> Vec<RangeId> {
        std::mem::take(&mut self.left())
    }

    /// Removes a range and returns its lease end and closed timestamp.
    pub(super) fn leave(&self, range: RangeId) -> (Timestamp, Timestamp) {
        // Record the departure before reading. The closing thread uses the opposite order
        // (COHORT-1).
        self.left().push(range);
        (self.lasts(), self.closed())
    }

    fn left(&self) -> MutexGuard<'_, Vec<RangeId>> {
        self.left.lock().expect("lock poisoned")
    }
}
