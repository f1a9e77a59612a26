//! Carries unreplicated locks along with a lease transfer.
//!
//! - TRANSFER-1. The outgoing leaseholder latches all keys, so no lock changes during the transfer.
//!   If a transaction ends just then, a waiter detects its orphaned lock as usual.
//! - TRANSFER-2. The transferred state is bounded. It may leave out the locks that intents have
//!   replaced. If the others do not fit, the lease stays.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv::clock::Timestamp;
use prost::Message;

use super::{Holder, LockStrength, LockTable};
use crate::api::{NumberedLock, TxnMeta};
use crate::concurrency::owned;

/// Approximate encoding overhead per key and per transaction.
const OVERHEAD_BYTES: usize = 8;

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
    /// See [`Holder::held_since`].
    #[prost(fixed64, optional, tag = "810")]
    held_since: Option<u64>,
    /// See [`Holder::is_pinned`]. Set only with `held_since`, for binaries that evict other locks.
    #[prost(bool, tag = "811")]
    is_pinned: bool,
}

impl LockTable {
    /// Returns a span's unreplicated locks, or `None` if those that only the table has exceed `bytes`.
    pub fn prepare_transfer(
        &self,
        start: &Bytes,
        end: &Bytes,
        bytes: usize,
    ) -> Option<Vec<TxnLocks>> {
        self.carried(start, end, bytes, false).or_else(|| self.carried(start, end, bytes, true))
    }

    fn carried(
        &self,
        start: &Bytes,
        end: &Bytes,
        bytes: usize,
        only_pinned: bool,
    ) -> Option<Vec<TxnLocks>> {
        let (mut found, mut size) = (BTreeMap::<Bytes, TxnLocks>::new(), 0);
        for state in self.shards(start, end) {
            for (key, of_key) in state.keys.range(start, end) {
                let is_lost = |holder: &&Holder| {
                    (holder.is_pinned || !only_pinned)
                        && !holder.locks.is_empty()
                        && holder.replicated.as_ref() != Some(&holder.locks)
                };
                for holder in of_key.holders.iter().filter(is_lost) {
                    let of_txn = found.entry(holder.txn.id.clone()).or_insert_with(|| {
                        size += holder.txn.encoded_len() + OVERHEAD_BYTES;
                        TxnLocks { txn: holder.txn.clone(), ..TxnLocks::default() }
                    });
                    let held_since = holder.held_since.map(Timestamp::raw);
                    let lock = |(number, strength): &(u32, LockStrength)| NumberedLock {
                        number: *number,
                        strength: *strength as i32,
                    };
                    let locks = holder.locks.iter().map(lock).collect();
                    of_txn.last_active = of_txn.last_active.max(holder.last_active.raw());
                    let key = Bytes::copy_from_slice(key);
                    let is_pinned = holder.is_pinned && held_since.is_some();
                    let locked = LockedKey { key, locks, held_since, is_pinned };
                    size += locked.encoded_len() + OVERHEAD_BYTES;
                    if size > bytes {
                        return None;
                    }
                    of_txn.keys.push(locked);
                }
            }
        }
        Some(found.into_values().collect())
    }

    /// Returns the ascending keys and the owners of a span's locks that only the table has.
    pub fn unreplicated_in(&self, start: &Bytes, end: &Bytes) -> Vec<(Bytes, Bytes)> {
        let mut found = Vec::new();
        for state in self.shards(start, end) {
            for (key, of_key) in state.keys.range(start, end) {
                for holder in &of_key.holders {
                    if holder.is_pinned && holder.replicated.as_ref() != Some(&holder.locks) {
                        found.push((Bytes::copy_from_slice(key), holder.txn.id.clone()));
                    }
                }
            }
        }
        found.sort_unstable();
        found
    }

    /// Adds the locks received with a lease. Replicated locks are loaded and merged later.
    pub fn take_over(&self, locks: &[TxnLocks]) {
        for TxnLocks { txn, last_active, keys } in locks {
            let txn = owned(txn);
            let last_active = Timestamp::from_raw(*last_active);
            for LockedKey { key, locks, held_since, .. } in keys {
                let mut holder = Holder {
                    held_since: held_since.map(Timestamp::from_raw),
                    is_pinned: true,
                    ..Holder::new(txn.clone(), last_active)
                };
                locks.iter().for_each(|lock| holder.add_lock(lock.number, lock.strength()));
                self.with(key, |state| {
                    // Even a full table takes them (LOCK-TABLE-7). TRANSFER-2 bounds the excess.
                    state.keys.get_or_add(key).holders.push(holder);
                });
            }
        }
    }
}
