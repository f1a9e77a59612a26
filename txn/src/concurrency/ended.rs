//! Remembers recently finished transactions and released lock numbers, to detect late requests.
//!
//! A request may arrive after its transaction has ended, because the client left or a retry
//! overtook it. A lock taken then would be orphaned. This is best effort: waiters detect any
//! remaining orphans by pushing.

use std::collections::{BTreeMap, VecDeque};

use hashbrown::HashTable;

use super::key::Key;
use super::shards::{SHARDS, Shards};
use crate::api::LockNumbers;

/// Approximate number of entries: a few seconds' worth under load.
const CAPACITY: usize = 20_000;
/// A request is compared with this many of its transaction's latest rollbacks.
const MAX_ROLLBACKS: usize = 64;

/// The last transactions that ended.
#[derive(Debug, Default)]
pub struct EndedTxns(Shards<State>);

#[derive(Debug, Default)]
struct State {
    ids: HashTable<Key>,
    order: VecDeque<Key>,
    /// The first number of each released interval, by its transaction and its last number.
    released: BTreeMap<(Key, u32), u32>,
    release_order: VecDeque<(Key, u32)>,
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

    /// Records lock numbers that a running transaction has released.
    pub fn add_numbers(&self, txn_id: &[u8], numbers: LockNumbers) {
        let mut state = self.0.of(txn_id);
        let end = (Key::new(txn_id), numbers.last);
        if let Some(first) = state.released.get_mut(&end) {
            *first = numbers.first.min(*first);
            return;
        }
        state.released.insert(end.clone(), numbers.first);
        state.release_order.push_back(end);
        if state.release_order.len() > CAPACITY / SHARDS
            && let Some(oldest) = state.release_order.pop_front()
        {
            state.released.remove(&oldest);
        }
    }

    /// Returns whether the transaction is known to have released this lock number.
    pub fn has_number(&self, txn_id: &[u8], number: u32) -> bool {
        let state = self.0.of(txn_id);
        let id = Key::new(txn_id);
        let later = state.released.range((id.clone(), number)..=(id, u32::MAX));
        // Only a rollback to an outer savepoint can cover a number that the nearest one does not.
        let mut candidates = later.clone().take(1).chain(later.rev().take(MAX_ROLLBACKS));
        number > 0 && candidates.any(|(_, first)| *first <= number)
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
    fn a_rollback_covers_the_numbers_after_a_declined_call() {
        let ended = EndedTxns::default();
        ended.add_numbers(b"a", LockNumbers { first: 2, last: 3 << 20 });
        ended.add_numbers(b"a", LockNumbers { first: 5, last: 6 });
        let found = [1, 2, 1 << 20, 3 << 20, 4 << 20].map(|number| ended.has_number(b"a", number));
        assert_eq!(found, [false, true, true, true, false]);
        assert!(!ended.has_number(b"b", 5) && !ended.has(b"a"));
    }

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
