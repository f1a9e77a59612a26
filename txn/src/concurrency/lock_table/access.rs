//! What a read, a lock or a write needs from its key's [record](crate::concurrency::records), each
//! in one visit.

use bytes::Bytes;

use super::{KeyState, LockTable, QueueGuard};
use crate::api::{LockStrength, TxnMeta};
use crate::concurrency::epoch::LeaseEpoch;
use crate::concurrency::records::{Newest, Read, Slot};
use crate::concurrency::shards::ShardSet;

/// A key as a write finds it.
pub(crate) struct KeyView {
    /// The table admits the write.
    pub(crate) admits: bool,
    /// The key has a holder or a waiter.
    pub(crate) is_locked: bool,
    /// Its latest point read.
    pub(crate) read: Read,
    pub(crate) newest: Newest,
}

impl LockTable {
    /// Returns a latched key's state for a write. See [`LockTable::admits`].
    pub(crate) fn view(
        &self,
        key: &[u8],
        epoch: LeaseEpoch,
        txn_id: &[u8],
        strength: LockStrength,
        place: Option<&QueueGuard>,
    ) -> KeyView {
        let own = place.and_then(QueueGuard::position);
        self.with(key, |state| {
            let (locks, read, newest) = state.keys.view(key, epoch);
            let admits = locks.is_none_or(|locks| locks.admits(txn_id, strength, own));
            KeyView { admits, is_locked: locks.is_some(), read, newest }
        })
    }

    /// Prepares the lock of a latched key that has no write in flight. Returns `None` if the lock
    /// must wait, or if the table has no room for it ([`LockTable::has_room`]).
    pub(crate) fn prepare_lock(
        &self,
        key: &[u8],
        epoch: LeaseEpoch,
        txn_id: &[u8],
        strength: LockStrength,
        is_bulk: bool,
    ) -> Option<Newest> {
        let limit = if is_bulk { self.bulk_keys() } else { self.0.shard_keys };
        self.with(key, |state| {
            let has_room = state.make_room(limit);
            let locks = state.keys.get(key);
            let is_admitted = (has_room || locks.is_some_and(KeyState::must_stay))
                && locks.is_none_or(|locks| locks.admits(txn_id, strength, None));
            is_admitted.then(|| state.keys.newest_or_slot(key, epoch))
        })
    }

    /// Begins a read that stands in for a lock: records that the transaction keeps the key
    /// (FENCE-2). Returns `None` if the key has a holder or a waiter.
    pub(crate) fn keep(&self, key: &[u8], txn: &TxnMeta) -> Option<Slot> {
        self.with(key, |state| {
            state.keys.get(key).is_none().then(|| {
                state.grants.record_kept(&self.0.tenures, key, txn);
                state.keys.take_slot(key)
            })
        })
    }

    /// Returns whether a key has a holder or a waiter, and what is known of its newest version.
    pub(crate) fn newest(&self, key: &[u8], epoch: LeaseEpoch) -> (bool, Newest) {
        self.with(key, |state| {
            let (locks, _, newest) = state.keys.view(key, epoch);
            (locks.is_some(), newest)
        })
    }

    /// Returns the newest version of a latched key that has no write in flight, or a slot for it.
    pub(crate) fn newest_or_slot(&self, key: &[u8], epoch: LeaseEpoch) -> Newest {
        self.with(key, |state| state.keys.newest_or_slot(key, epoch))
    }

    /// Leaves a key's newest stored version in its record (KEY-RECORDS-2).
    pub(crate) fn fill(&self, key: &[u8], slot: Slot, epoch: LeaseEpoch, version: Option<&Bytes>) {
        self.with(key, |state| state.keys.fill(slot, epoch, version));
    }

    /// Forgets the version of a latched key that is about to be written (KEY-RECORDS-1).
    pub(crate) fn forget_version(&self, key: &[u8]) {
        self.with(key, |state| state.keys.empty_slot(key));
    }

    /// Like [`LockTable::forget_version`], for a write of a span or of many keys.
    pub(crate) fn forget_versions(&self) {
        self.0.shards.each(ShardSet::ALL).for_each(|mut state| state.keys.empty_all_slots());
    }
}
