//! Checks the locks that a gateway believes it holds (`coordinator::async_locks`).

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::mutant::Mutant;

use super::evaluation::{Evaluation, Stop};
use crate::api::{HeldLock, KeyLocks, LockStrength, TxnMeta};

impl Evaluation<'_> {
    /// Returns whether a transaction has a lock of at least `strength`, and has had some lock for
    /// every change of the key after `since`.
    pub(super) fn is_held_since(
        &self,
        key: &Bytes,
        id: &Bytes,
        strength: LockStrength,
        since: Timestamp,
    ) -> Result<bool, Stop> {
        let suffices = |held: KeyLocks| {
            held.held_since.is_some_and(|held| held <= since.raw())
                && held.locks.iter().any(|lock| lock.strength() <= strength)
        };
        Ok(self.server.locks.is_held_since(key, id, strength, since)
            || self.spilled_locks(key, id)?.is_some_and(suffices))
    }

    /// Returns whether the lock that a write names was lost, and a rival may have held it since.
    pub(super) fn may_have_had_rival(
        &self,
        key: &Bytes,
        txn: &TxnMeta,
        lock: Option<HeldLock>,
    ) -> Result<bool, Stop> {
        // Such a lock only sets the strength of the write (ISOLATION-6).
        let Some(lock) = lock.filter(|lock| lock.since != u64::MAX) else { return Ok(false) };
        if self.is_fence_broken(key, txn, lock.fenced_at)? {
            return Ok(true);
        }
        let since = Timestamp::from_raw(lock.since);
        // For the same reason, the named strength may exceed the granted one.
        Ok(!self.is_held_since(key, &txn.id, LockStrength::Share, since)?
            && self.is_disturbed(key, txn, lock.strength(), since))
    }

    /// Returns whether a lock has a fence, since which a rival may have used the key (FENCE-3).
    pub(super) fn is_fence_broken(
        &self,
        key: &Bytes,
        txn: &TxnMeta,
        fenced_at: u64,
    ) -> Result<bool, Stop> {
        if fenced_at == 0 || self.server.env.mutation(Mutant::FenceUnchecked) {
            return Ok(false);
        }
        let since = Timestamp::from_raw(fenced_at);
        let is_held = self.is_held_since(key, &txn.id, LockStrength::Update, since)?;
        Ok(!self.server.locks.is_fence_intact(key, txn, since, is_held))
    }

    /// Returns whether a rival may have held a lock that `txn` took at `since` and lost.
    pub(super) fn is_disturbed(
        &self,
        key: &Bytes,
        txn: &TxnMeta,
        strength: LockStrength,
        since: Timestamp,
    ) -> bool {
        !self.server.locks.is_undisturbed(key, txn, strength, since)
            && !self.server.env.mutation(Mutant::SecondHolderIgnored)
    }
}
