//! Carries unreplicated locks along with a lease transfer.
//!
//! - H1. The outgoing leaseholder latches all keys, so no lock changes during the transfer. If a
//!   transaction ends just then, a waiter detects its orphaned lock as usual.
//! - H2. The transferred state is bounded. The sender reports if it is incomplete.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv::clock::Timestamp;
use prost::Message;

use super::{Holder, LockStrength, LockTable, MAX_KEYS};
use crate::api::{NumberedLock, TxnMeta};
use crate::concurrency::owned;

/// Approximate encoding overhead per key.
const KEY_BYTES: usize = 16;
/// Maximum encoded size of a lock.
const LOCK_BYTES: usize = 10;
/// Encoded size of the fields of an asynchronous lock.
const ASYNC_BYTES: usize = 13;

/// One transaction's transferred locks.
#[derive(Clone, PartialEq, Message)]
pub struct TxnLocks {
    /// The lock holder.
    #[prost(message, required, tag = "1")]
    pub(crate) txn: TxnMeta,
    /// When the transaction was certainly alive.
    #[prost(fixed64, tag = "2")]
    last_active: u64,
    /// The locked keys.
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
    /// See [`Holder::held_since`]. Only asynchronous locks have it, which need `Gate::AsyncLocks`.
    #[prost(fixed64, optional, tag = "810")]
    held_since: Option<u64>,
    /// See [`Holder::is_pinned`].
    #[prost(bool, tag = "811")]
    is_pinned: bool,
}

impl LockTable {
    /// Returns a span's unreplicated locks, or `None` if they exceed `bytes`.
    pub fn prepare_transfer(
        &self,
        start: &Bytes,
        end: &Bytes,
        bytes: usize,
    ) -> Option<Vec<TxnLocks>> {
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
                    let held_since = holder.held_since.map(Timestamp::raw);
                    let size =
                        holder.locks.len() * LOCK_BYTES + held_since.map_or(0, |_| ASYNC_BYTES);
                    left = left.checked_sub(key.len() + KEY_BYTES + size)?;
                    let lock = |(number, strength): &(u32, LockStrength)| NumberedLock {
                        number: *number,
                        strength: *strength as i32,
                    };
                    let locks = holder.locks.iter().map(lock).collect();
                    of_txn.last_active = of_txn.last_active.max(holder.last_active.raw());
                    let (key, is_pinned) = (key.clone(), holder.is_pinned);
                    of_txn.keys.push(LockedKey { key, locks, held_since, is_pinned });
                }
            }
        }
        Some(found.into_values().collect())
    }

    /// Adds the locks received with a lease. Replicated locks are loaded and merged later.
    pub fn take_over(&self, locks: &[TxnLocks]) {
        for TxnLocks { txn, last_active, keys } in locks {
            let (txn, last_active) = (owned(txn), Timestamp::from_raw(*last_active));
            for LockedKey { key, locks, held_since, is_pinned } in keys {
                let mut holder = Holder {
                    held_since: held_since.map(Timestamp::from_raw),
                    is_pinned: *is_pinned,
                    ..Holder::new(txn.clone(), last_active)
                };
                locks.iter().for_each(|lock| holder.add_lock(lock.number, lock.strength()));
                self.with(key, |state| {
                    // The same limit applies as for locks acquired locally. H2 bounds the excess.
                    if *is_pinned || state.keys.len() < MAX_KEYS || state.keys.contains_key(key) {
                        let entry = state.keys.entry(Bytes::copy_from_slice(key)).or_default();
                        entry.holders.push(holder);
                    }
                });
            }
        }
    }
}
