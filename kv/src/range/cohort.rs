//! What the trackers of many sleeping ranges have in common: until when their leases last, and what is closed there. Both move twice a
//! second, for all of them at once.
//!
//! A tracker joins while nobody writes there ([`super::tracker::Tracker::join`]). It leaves by itself before somebody does, or when its lease
//! is revoked, and keeps what the cohort had then.
//!
//! - I1. Whoever closes a timestamp and then asks who has left, knows: all others have it closed, also if they are leaving just now.
//! - I2. Nobody gains by joining: a tracker that is behind the cohort stays out.

use std::sync::MutexGuard;
use std::sync::atomic::Ordering;

use crate::clock::Timestamp;
use crate::ids::RangeId;
use crate::sync::{AtomicU64, Mutex};

/// Moved on by one thread, which is the one that lets trackers join. Any thread may read it, or make one leave.
#[derive(Debug, Default)]
pub(crate) struct Cohort {
    lasts: AtomicU64,
    closed: AtomicU64,
    /// Since that was last asked: no more than have joined.
    left: Mutex<Vec<RangeId>>,
}

impl Cohort {
    pub(crate) fn lasts(&self) -> Timestamp {
        Timestamp::from_raw(self.lasts.load(Ordering::SeqCst))
    }

    /// All of their leases last until then, or longer.
    pub(crate) fn last_until(&self, ts: Timestamp) {
        self.lasts.fetch_max(ts.raw(), Ordering::SeqCst);
    }

    pub(super) fn closed(&self) -> Timestamp {
        Timestamp::from_raw(self.closed.load(Ordering::SeqCst))
    }

    /// Closes up to there, but not for those that [`Cohort::take_left`] names next.
    pub(crate) fn close(&self, ts: Timestamp) {
        self.closed.fetch_max(ts.raw(), Ordering::SeqCst);
    }

    /// Who has left since this was last asked.
    pub(crate) fn take_left(&self) -> Vec<RangeId> {
        std::mem::take(&mut self.left())
    }

    /// A range leaves. Says until when its lease lasts, and what is closed there.
    pub(super) fn leave(&self, range: RangeId) -> (Timestamp, Timestamp) {
        // Noted first, and looked at then: who closes does it the other way round (I1).
        self.left().push(range);
        (self.lasts(), self.closed())
    }

    fn left(&self) -> MutexGuard<'_, Vec<RangeId>> {
        self.left.lock().expect("no panic while a range is noted")
    }
}
