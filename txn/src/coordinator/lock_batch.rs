//! Lets a READ COMMITTED statement examine the keys that it has just locked, and release some.
//!
//! A lock names a key, and the key may have lost the row that the statement has selected.
//!
//! - LOCK-BATCH-1. The locks of a batch have a number of their own. Releasing that number on a key
//!   therefore keeps the transaction's earlier locks, and a late release affects no later one.
//! - LOCK-BATCH-2. The batch's other locks keep the number, so the leaseholder cannot refuse a late
//!   request for a released lock. That lock then lasts until the transaction ends.

use bytes::Bytes;

use super::TxnHandle;
use super::locks::release_after;
use super::row_lock::Replication;
use crate::api::{LockNumbers, Resolve};

/// The locks of one locking read.
#[derive(Clone, Copy)]
pub struct LockBatch {
    /// `None` if its locks cannot be released.
    number: Option<u32>,
}

impl LockBatch {
    /// Call before the locking read.
    pub fn begin(txn: &mut TxnHandle) -> LockBatch {
        // The commit validates the row of an unreplicated lock, and would fail for its next writer.
        let is_releasable = txn.replication() != Replication::Never;
        let number = is_releasable.then(|| txn.locks.numbers.fresh());
        // Numbers saturate, so the last one is not exclusive.
        LockBatch { number: number.filter(|number| *number < u32::MAX) }
    }

    /// Releases the locks that a batch has added on keys, which the caller has not used.
    #[kv::boxed]
    pub async fn release(self, txn: &mut TxnHandle, mut keys: Vec<Bytes>) {
        let Some(number) = self.number.filter(|_| !keys.is_empty()) else { return };
        keys.sort_unstable();
        keys.dedup();
        keys.iter().for_each(|key| txn.locks.forget_grants(key, number));
        // Later locks must have another number (LOCK-BATCH-1).
        txn.locks.numbers.take();
        txn.locks.numbers.fresh();
        let unlock = Resolve {
            txn_id: txn.id().clone(),
            keys,
            rolled_back: Some(LockNumbers { first: number, last: number }),
            keeps_numbers: true,
            ..Resolve::default()
        };
        let earlier = txn.locks.releasing.take();
        txn.locks.releasing = Some(release_after(&txn.sender, unlock, None, earlier));
        txn.released().await;
    }
}
