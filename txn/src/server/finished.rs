//! A cache of recent transaction outcomes.
//!
//! A request that meets a cached transaction's intents needs no push and no wait. This matters
//! after a large transaction, whose intents every reader meets until they are resolved.
//!
//! - FINISHED-1. Cached outcomes are final, so keeping or evicting them is always safe.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::mvcc::Finished;
use crate::sync::Mutex;

/// Transactions that are remembered.
const CAPACITY: usize = 10_000;
/// Outcomes with more ignored sequence ranges are not cached.
const MAX_IGNORED: usize = 100;

/// A node's memory of finished transactions.
#[derive(Debug, Default)]
pub(super) struct FinishedTxns(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    by_id: BTreeMap<Bytes, Finished>,
    /// Insertion order, for eviction.
    order: VecDeque<Bytes>,
}

impl FinishedTxns {
    /// Caches a transaction's outcome.
    pub(super) fn learn(&self, id: &[u8], finished: &Finished) {
        if finished.ignored.len() > MAX_IGNORED {
            return;
        }
        let mut state = self.0.lock().expect("lock poisoned");
        if state.by_id.contains_key(id) {
            return;
        }
        // Copy the ID so that it does not keep the request's buffer alive.
        let id = Bytes::copy_from_slice(id);
        state.by_id.insert(id.clone(), finished.clone());
        state.order.push_back(id);
        if state.order.len() > CAPACITY
            && let Some(oldest) = state.order.pop_front()
        {
            state.by_id.remove(&oldest);
        }
    }

    /// How a transaction ended, if that is remembered.
    pub(super) fn recall(&self, id: &[u8]) -> Option<Finished> {
        self.0.lock().expect("lock poisoned").by_id.get(id).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_outcomes_are_cached() {
        let memory = FinishedTxns::default();
        let id = |n: usize| n.to_be_bytes();
        for n in 0..CAPACITY + 5 {
            memory.learn(&id(n), &Finished::default());
            memory.learn(&id(n), &Finished::default());
        }
        assert_eq!(
            (memory.recall(&id(4)), memory.recall(&id(5))),
            (None, Some(Finished::default()))
        );
        assert_eq!(memory.0.lock().unwrap().by_id.len(), CAPACITY);
    }
}
