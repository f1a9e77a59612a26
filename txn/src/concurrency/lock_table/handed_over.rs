//! Locks that go along with a lease which is handed over: those that their range does not have.
//!
//! - H1. Whoever hands a lease over has the latches of all keys: no lock comes or goes meanwhile. One whose transaction ends just then is
//!   found to be nobody's by whoever waits for it, as any other.
//! - H2. What is handed over is bounded. Whoever could hand over a part alone says so.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv::clock::Timestamp;
use prost::Message;

use super::{Holder, LockStrength, LockTable, MAX_KEYS};
use crate::api::{NumberedLock, TxnMeta};
use crate::concurrency::owned;

/// What a key takes beside its bytes and its locks, about.
const KEY_BYTES: usize = 16;
/// What a lock takes, at most.
const LOCK_BYTES: usize = 10;

/// The locks of a transaction that go along.
#[derive(Clone, PartialEq, Message)]
pub struct TxnLocks {
    /// Whose they are.
    #[prost(message, required, tag = "1")]
    pub(crate) txn: TxnMeta,
    /// When the transaction was certainly alive.
    #[prost(fixed64, tag = "2")]
    last_active: u64,
    /// What it has locked.
    #[prost(message, repeated, tag = "3")]
    keys: Vec<LockedKey>,
}

/// A key that a transaction has locked.
#[derive(Clone, PartialEq, Message)]
struct LockedKey {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(message, repeated, tag = "2")]
    locks: Vec<NumberedLock>,
}

impl LockTable {
    /// The locks in a span that its range does not have, in so many bytes at most. None: they are more.
    pub fn hand_over(&self, start: &Bytes, end: &Bytes, bytes: usize) -> Option<Vec<TxnLocks>> {
        let mut left = bytes;
        let mut found: BTreeMap<Bytes, TxnLocks> = BTreeMap::new();
        for state in self.shards(start, end) {
            for (key, of_key) in state.keys.range::<Bytes, _>(start..end) {
                let is_lost = |holder: &&Holder| {
                    !holder.locks.is_empty() && holder.replicated.as_ref() != Some(&holder.locks)
                };
                for holder in of_key.holders.iter().filter(is_lost) {
                    let of_txn = found.entry(holder.txn.id.clone()).or_insert_with(|| {
                        left = left.saturating_sub(holder.txn.encoded_len() + KEY_BYTES);
                        TxnLocks { txn: holder.txn.clone(), ..TxnLocks::default() }
                    });
                    left =
                        left.checked_sub(key.len() + KEY_BYTES + holder.locks.len() * LOCK_BYTES)?;
                    let lock = |(number, strength): &(u32, LockStrength)| NumberedLock {
                        number: *number,
                        strength: *strength as i32,
                    };
                    let locks = holder.locks.iter().map(lock).collect();
                    of_txn.last_active = of_txn.last_active.max(holder.last_active.raw());
                    of_txn.keys.push(LockedKey { key: key.clone(), locks });
                }
            }
        }
        Some(found.into_values().collect())
    }

    /// Enters locks that have come with a lease. The range's own are read later, and join them.
    pub fn take_over(&self, locks: &[TxnLocks]) {
        for TxnLocks { txn, last_active, keys } in locks {
            let (txn, last_active) = (owned(txn), Timestamp::from_raw(*last_active));
            for LockedKey { key, locks } in keys {
                let mut holder = Holder {
                    txn: txn.clone(),
                    last_active,
                    intent: false,
                    locks: Vec::new(),
                    replicated: None,
                };
                locks.iter().for_each(|lock| holder.add_lock(lock.number, lock.strength()));
                self.with(key, |state| {
                    // As with locks that are taken here.
                    if state.keys.len() < MAX_KEYS || state.keys.contains_key(key) {
                        let entry = state.keys.entry(Bytes::copy_from_slice(key)).or_default();
                        entry.holders.push(holder);
                    }
                });
            }
        }
    }
}
