//! Tracks a gateway's running transactions, to protect their snapshots from garbage collection.

use std::collections::BTreeMap;
use std::sync::Arc;

use kv::clock::Timestamp;

use crate::sync::{Mutex, MutexGuard};

/// The number of running transactions per start timestamp.
#[derive(Debug, Default)]
pub(crate) struct RunningTxns(Mutex<BTreeMap<Timestamp, usize>>);

/// Keeps a transaction registered until dropped.
#[derive(Debug)]
pub(crate) struct RunningGuard {
    among: Arc<RunningTxns>,
    since: Timestamp,
}

impl RunningTxns {
    fn times(&self) -> MutexGuard<'_, BTreeMap<Timestamp, usize>> {
        self.0.lock().expect("lock poisoned")
    }

    /// Registers a transaction that reads at or above `since`.
    pub(crate) fn enter(self: &Arc<Self>, since: Timestamp) -> RunningGuard {
        *self.times().entry(since).or_default() += 1;
        RunningGuard { among: self.clone(), since }
    }

    /// Returns the oldest registered timestamp.
    pub(crate) fn oldest(&self) -> Option<Timestamp> {
        self.times().first_key_value().map(|(since, _)| *since)
    }
}

impl Drop for RunningGuard {
    fn drop(&mut self) {
        let mut times = self.among.times();
        if let Some(count) = times.get_mut(&self.since) {
            *count -= 1;
            if *count == 0 {
                times.remove(&self.since);
            }
        }
    }
}
