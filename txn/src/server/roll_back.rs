//! Undoes a running transaction's locks and intents back to a savepoint.
//!
//! - ROLL-BACK-1. A rollback names its writes and locks by numbers that are never reused, so a late
//!   one affects no later work.
//! - ROLL-BACK-2. The command that removes an intent stores the earlier locks that the intent had
//!   replaced.
//! - ROLL-BACK-3. The transaction keeps ignoring the undone writes, so a lost rollback or a late
//!   write only blocks others for longer.

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::mutant::Mutant;

use super::evaluation::{Effect, Evaluation, Stop};
use crate::api::{LockNumbers, Resolve};
use crate::concurrency::owned;
use crate::mvcc::{intent, lock};

impl Evaluation<'_> {
    /// Rolls the request's keys back until the command has `limit` bytes, and returns their number.
    pub(super) fn roll_back(
        &mut self,
        request: &Resolve,
        numbers: LockNumbers,
        limit: usize,
    ) -> Result<usize, Stop> {
        let id = &request.txn_id;
        let first_effect = self.effects.len();
        let mut keys = Vec::new();
        if self.has_spilled {
            self.look_for_spilled(&Vec::from_iter(&request.keys))?;
        }
        for key in &request.keys {
            if self.batch.bytes() > limit {
                break;
            }
            keys.push(key.clone());
            self.unspill(key, id)?;
            let has_restored = self.roll_back_intent(key, request, numbers)?;
            let Some((left, is_replicated)) = self.server.locks.left_without(key, id, numbers)
            else {
                continue;
            };
            if left.locks.is_empty() && is_replicated {
                self.remove_lock(key, id, Timestamp::ZERO);
            } else if is_replicated || has_restored {
                lock::put(&mut self.batch, key.clone(), &left);
                self.batch_ts = self.batch_ts.max(self.now);
                self.effects.push(Effect::Replicated { id: id.clone(), key: key.clone() });
                self.spill_if_crowded(key, id);
            }
        }
        let done = keys.len();
        // The other effects apply to the locks that this one leaves.
        let id = id.clone();
        let keeps_numbers = request.keeps_numbers;
        self.effects.insert(first_effect, Effect::RollBack { id, keys, numbers, keeps_numbers });
        Ok(done)
    }

    /// Returns true if it has removed an intent and put its remaining locks into the table
    /// (ROLL-BACK-2).
    fn roll_back_intent(
        &mut self,
        key: &Bytes,
        request: &Resolve,
        numbers: LockNumbers,
    ) -> Result<bool, Stop> {
        let found =
            if self.eval.has_intents { intent::get(&self.eval.snapshot, key)? } else { None };
        let Some(old) = found.filter(|it| it.txn.id == request.txn_id) else { return Ok(false) };
        let mut new = old.clone();
        let has_writes = new.roll_back(&request.ignored, numbers);
        if has_writes && new == old {
            return Ok(false);
        }
        self.batch_ts = self.batch_ts.max(self.now);
        self.effects.push(Effect::IntentUndone { id: request.txn_id.clone(), key: key.clone() });
        if has_writes {
            intent::put(&mut self.batch, key.clone(), &new, Some(old.stored_len()));
            return Ok(false);
        }
        intent::remove(&mut self.batch, key.clone(), &old);
        if self.server.env.mutation(Mutant::RollbackDropsLocks) {
            return Ok(false);
        }
        // An earlier time would hide the loss of a lock that was granted again before the write.
        let owner = owned(&old.txn);
        let since = old.held_since.map(Timestamp::from_raw);
        for lock in &new.locks {
            let lock = (lock.number, lock.strength());
            self.server.locks.acquire_since(key, &owner, lock, self.now, since, None);
        }
        Ok(!new.locks.is_empty())
    }
}
