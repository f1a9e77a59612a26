//! Holds the latches of batches with an unknown outcome.
//!
//! - QUARANTINE-1. They are kept until the evaluation's lease changes hands or passes the
//!   expiration that the evaluation saw. By then the Raft log has decided the batch, and a
//!   leaseholder serves only after applying the log.

use std::collections::BTreeMap;
use std::time::Duration;

use kv::ids::RangeId;

use crate::concurrency::LatchGuard;
use crate::sync::Mutex;

/// Longest time that latches are kept after an unknown outcome.
const MAX_QUARANTINE: Duration = Duration::from_secs(60);

/// Latches of batches with an unknown outcome.
#[derive(Default)]
pub(super) struct Quarantine(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    next: u64,
    guards: BTreeMap<(RangeId, u64), Vec<LatchGuard>>,
}

impl Quarantine {
    /// Keeps latches and returns a number for `release`.
    pub(super) fn keep(&self, range: RangeId, guards: Vec<LatchGuard>) -> u64 {
        let mut kept = self.0.lock().expect("lock poisoned");
        kept.next += 1;
        let number = kept.next;
        kept.guards.insert((range, number), guards);
        number
    }

    /// Releases the latches kept under `number`.
    pub(super) fn release(&self, range: RangeId, number: u64) {
        let released = {
            let mut kept = self.0.lock().expect("lock poisoned");
            kept.guards.remove(&(range, number))
        };
        drop(released);
    }

    /// Releases all latches of a range: its lease has changed hands.
    pub(super) fn release_range(&self, range: RangeId) {
        let released = {
            let mut kept = self.0.lock().expect("lock poisoned");
            let after = kept.guards.split_off(&(RangeId(range.0.saturating_add(1)), 0));
            let mut of_range = kept.guards.split_off(&(range, 0));
            kept.guards.extend(after);
            std::mem::take(&mut of_range)
        };
        drop(released);
    }
}

/// Returns how long to keep the latches, given the lease's remaining time.
pub(super) fn quarantine_time(left_ms: u64) -> Duration {
    Duration::from_millis(left_ms.saturating_add(1)).min(MAX_QUARANTINE)
}
