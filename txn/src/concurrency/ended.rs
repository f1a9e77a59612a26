//! Remembers recently finished transactions and released lock numbers, to detect late requests.
//!
//! A request may arrive after its transaction has ended, because the client left or a retry
//! overtook it. A lock taken then would be orphaned. This is best effort: waiters detect any
//! remaining orphans by pushing.

use std::collections::VecDeque;

use hashbrown::HashTable;

use super::key::Key;
use super::shards::{SHARDS, Shards};
use crate::api::LockNumbers;

/// Approximate number of entries: a few seconds' worth under load.
const CAPACITY: usize = 20_000;
/// Maximum lock numbers recorded per call.
const MAX_NUMBERS: usize = 64;

fn numbered(txn_id: &[u8], number: u32) -> Vec<u8> {
    [txn_id, &number.to_be_bytes()].concat()
}

/// The last transactions that ended.
#[derive(Debug, Default)]
pub struct EndedTxns(Shards<State>);

#[derive(Debug, Default)]
struct State {
    ids: HashTable<Key>,
    order: VecDeque<Key>,
}

impl State {
    fn has(&self, id: &Key) -> bool {
        self.ids.find(id.hash(), |known| known == id).is_some()
    }
}

impl EndedTxns {
    /// Records that a transaction has committed or aborted.
    pub fn add(&self, txn_id: &[u8]) {
        let mut state = self.0.of(txn_id);
        let id = Key::new(txn_id);
        if state.has(&id) {
            return;
        }
        state.ids.insert_unique(id.hash(), id.clone(), Key::hash);
        state.order.push_back(id);
        if state.order.len() > CAPACITY / SHARDS
            && let Some(oldest) = state.order.pop_front()
            && let Ok(entry) = state.ids.find_entry(oldest.hash(), |id| *id == oldest)
        {
            entry.remove();
        }
    }

    /// Records lock numbers that a running transaction has released, up to `MAX_NUMBERS`.
    pub fn add_numbers(&self, txn_id: &[u8], numbers: LockNumbers) {
        (numbers.first..=numbers.last)
            .take(MAX_NUMBERS)
            .for_each(|n| self.add(&numbered(txn_id, n)));
    }

    /// Returns whether the transaction is known to have released this lock number.
    pub fn has_number(&self, txn_id: &[u8], number: u32) -> bool {
        number > 0 && self.has(&numbered(txn_id, number))
    }

    /// Empties the cache.
    pub(crate) fn forget(&self) {
        (0..SHARDS).for_each(|shard| *self.0.numbered(shard) = State::default());
    }

    /// Is the transaction known to be over?
    pub fn has(&self, txn_id: &[u8]) -> bool {
        let id = Key::new(txn_id);
        self.0.of(txn_id).has(&id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recently_ended_transactions_are_remembered() {
        let ended = EndedTxns::default();
        for n in 0..2 * CAPACITY {
            ended.add(&n.to_be_bytes());
            ended.add(&n.to_be_bytes());
        }
        let has = |n: usize| ended.has(&n.to_be_bytes());
        assert!(!(0..CAPACITY * 9 / 10).any(has));
        assert!((CAPACITY * 11 / 10..2 * CAPACITY).all(has));
    }
}
