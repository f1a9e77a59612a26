//! Tracks the table's copies of replicated locks.
//!
//! - LOCK-TABLE-REPLICATED-1. A request that changes replicated locks holds the key's latch and
//!   updates the table when the change applies. The table thus mirrors the range.
//! - LOCK-TABLE-REPLICATED-2. A holder stays in the table until its replicated locks are removed
//!   from the range, regardless of other releases, unless they are spilled.

use bytes::Bytes;
use kv::clock::Timestamp;

use super::{Holder, LockTable, Numbered};
use crate::api::{KeyLocks, LockInfo, LockNumbers, LockStrength, NumberedLock};

fn numbered((number, strength): &(u32, LockStrength)) -> NumberedLock {
    NumberedLock { number: *number, strength: *strength as i32 }
}

fn listed(holder: &Holder, locks: &[(u32, LockStrength)]) -> KeyLocks {
    KeyLocks {
        txn: holder.txn.clone(),
        last_active: holder.last_active.raw(),
        locks: locks.iter().map(numbered).collect(),
        held_since: holder.held_since.map(Timestamp::raw),
    }
}

impl LockTable {
    /// Returns the table's copy of a transaction's locks on a key, and since when it has had any.
    pub fn locks_of(&self, key: &[u8], txn_id: &[u8]) -> Option<(Vec<NumberedLock>, Option<u64>)> {
        self.with(key, |state| {
            let holder = state.holder(key, txn_id)?;
            Some((
                holder.locks.iter().map(numbered).collect(),
                holder.held_since.map(Timestamp::raw),
            ))
        })
    }

    /// Returns a transaction's locks on a key if they differ from the replicated state.
    pub fn unreplicated(&self, key: &[u8], txn_id: &[u8]) -> Option<KeyLocks> {
        self.with(key, |state| {
            let holder = state.holder(key, txn_id)?;
            let is_known = holder.replicated.as_ref() == Some(&holder.locks);
            (!is_known).then(|| listed(holder, &holder.locks))
        })
    }

    /// Marks a transaction's current locks on a key as replicated.
    pub fn replicated(&self, key: &[u8], txn_id: &[u8]) {
        self.with(key, |state| {
            if let Some(holder) = state.holder(key, txn_id) {
                holder.replicated = Some(holder.locks.clone());
            }
        });
    }

    /// Does the table have locks of a transaction on a key, be they replicated or not?
    pub fn is_held_by(&self, key: &[u8], txn_id: &[u8]) -> bool {
        self.with(key, |state| state.holder(key, txn_id).is_some())
    }

    /// Returns whether a transaction has a lock of at least `strength`, and has had some lock for
    /// every change of the key after `since`.
    pub fn is_held_since(
        &self,
        key: &[u8],
        txn_id: &[u8],
        strength: LockStrength,
        since: Timestamp,
    ) -> bool {
        self.with(key, |state| {
            state.holder(key, txn_id).is_some_and(|holder| {
                holder.held_since.is_some_and(|held| held <= since)
                    && holder.locks.iter().any(|(_, held)| *held <= strength)
            })
        })
    }

    /// Allows the eviction of a transaction's locks on a key, which its intent has replaced.
    pub fn unpin(&self, key: &[u8], txn_id: &[u8]) {
        self.with(key, |state| {
            if let Some(holder) = state.holder(key, txn_id) {
                holder.is_pinned = false;
                state.unpinned += 1;
            }
        });
    }

    /// Returns whether the table knows of replicated locks of a transaction on a key.
    pub fn is_replicated(&self, key: &[u8], txn_id: &[u8]) -> bool {
        self.with(key, |state| {
            state.holder(key, txn_id).is_some_and(|holder| holder.replicated.is_some())
        })
    }

    /// Marks a transaction's locks on a key as no longer replicated, without releasing them.
    pub fn unreplicate(&self, key: &[u8], txn_id: &[u8]) {
        self.with(key, |state| {
            if let Some(holder) = state.holder(key, txn_id) {
                holder.replicated = None;
            }
        });
    }

    /// Returns the locks that a rollback of `numbers` leaves, and whether any were replicated.
    pub fn left_without(
        &self,
        key: &[u8],
        txn_id: &[u8],
        numbers: LockNumbers,
    ) -> Option<(KeyLocks, bool)> {
        self.with(key, |state| {
            let holder = state.holder(key, txn_id)?;
            let left = holder.left_without(numbers);
            Some((listed(holder, &left), holder.replicated.is_some()))
        })
    }

    /// The first keys of a span on which the table has locks of a transaction.
    pub fn held_in(
        &self,
        (start, end): (&Bytes, &Bytes),
        txn_id: &[u8],
        only_replicated: bool,
        most: usize,
    ) -> Vec<Bytes> {
        let mut found = Vec::new();
        for state in self.shards(start, end) {
            let of_txn =
                |h: &Holder| h.txn.id == txn_id && (h.replicated.is_some() || !only_replicated);
            let keys = state.keys.range(start, end);
            let keys = keys.filter(|(_, k)| k.holders.iter().any(of_txn));
            found.extend(keys.map(|(key, _)| Bytes::copy_from_slice(key)).take(most));
        }
        found.sort_unstable();
        found.truncate(most);
        found
    }

    /// Merges replicated locks into the table. Call under the key's latch. Without `pins`, the key
    /// must be in a spilled span.
    pub fn restore(&self, key: &Bytes, of_key: &KeyLocks, pins: bool) {
        let strength = |lock: &NumberedLock| (lock.number, lock.strength());
        let mut locks: Numbered = of_key.locks.iter().map(strength).collect();
        locks.sort_unstable();
        let last_active = Timestamp::from_raw(of_key.last_active);
        self.with(key, |state| {
            let holder = state.enter(key, &of_key.txn, last_active, self.0.shard_keys);
            locks.iter().for_each(|(number, held)| holder.add_lock(*number, *held));
            holder.note_held(of_key.held_since.map(Timestamp::from_raw));
            holder.replicated = Some(locks);
            holder.is_pinned |= pins;
        });
    }

    /// Lists up to `most` held and awaited locks in a span.
    pub fn show(&self, start: &Bytes, end: &Bytes, most: usize) -> Vec<LockInfo> {
        let mut shown = Vec::new();
        for state in self.shards(start, end) {
            let before = shown.len();
            for (key, of_key) in state.keys.range(start, end) {
                let mut push = |strength: LockStrength, granted, connection| {
                    let key = Bytes::copy_from_slice(key);
                    let strength = strength as i32;
                    shown.push(LockInfo { key, strength, granted, connection });
                };
                for holder in &of_key.holders {
                    let mut held: Vec<_> = holder.locks.iter().map(|(_, held)| *held).collect();
                    held.sort_unstable();
                    held.dedup();
                    held.into_iter().for_each(|held| push(held, true, holder.txn.connection));
                }
                for waiter in of_key.queue.values() {
                    push(waiter.strength, false, waiter.txn.connection);
                }
                if shown.len() - before >= most {
                    break;
                }
            }
        }
        shown.sort_by(|one, other| one.key.cmp(&other.key));
        shown.truncate(most);
        shown
    }
}
