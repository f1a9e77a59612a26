//! Finds the replicated locks that have left the lock table (SPILLED-1).
//!
//! On a range with such locks, every lock request and write also reads its key's stored locks. It
//! enters a conflicting one into the table, like an intent, and waits there as usual. The table may
//! evict that copy at any time, so no grant depends on it.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use kv::clock::Timestamp;
use kv::engine::EngineError;
use kv::keys::{Space, successor};
use kv::mutant::Mutant;
use kv::range::descriptor::RangeDescriptor;

use super::ServerState;
use super::evaluation::{Effect, Evaluation, Stop};
use crate::api::{KeyLocks, LockStrength, Span};
use crate::concurrency::LatchSpan;
use crate::mvcc::{Finished, lock};

/// The fewest keys whose stored locks are looked up together.
const MIN_GROUP_KEYS: usize = 16;
/// The most rows in their span for each of them. Each row may have the tombstones of earlier locks.
const ROWS_PER_KEY: usize = 8;

fn conflicts(held: &KeyLocks, id: &Bytes, strength: LockStrength) -> bool {
    held.txn.id != *id && held.locks.iter().any(|lock| lock.strength().conflicts(strength))
}

impl ServerState {
    /// Returns whether a range may have spilled locks, and starts a check if one is due. The caller
    /// must have latched its keys.
    pub(super) fn may_have_spilled(&self, range: &Arc<RangeDescriptor>) -> bool {
        if !self.locks.has_spilled(&range.start, &range.end) {
            return false;
        }
        let now = self.env.clock.monotonic();
        if self.locks.begin_spill_check(&range.start, &range.end, now)
            && let Some(server) = self.own.upgrade()
        {
            let range = range.clone();
            let check = async move {
                server.check_spilled(&range, now).await;
                server.postpone_spill_check(&range);
            };
            self.env.tasks.spawn("check-spilled-locks", check.boxed());
        }
        true
    }

    /// Restarts the interval before a marked range's next check.
    pub(super) fn postpone_spill_check(&self, range: &RangeDescriptor) {
        if self.locks.has_spilled(&range.start, &range.end) {
            self.locks.mark_spilled(&range.start, &range.end, self.env.clock.monotonic());
        }
    }

    /// Unmarks a range that has no spilled locks. Otherwise removes those of the first owner if it has
    /// ended, since its gateway may have failed. After an error, the next check starts again.
    async fn check_spilled(self: &Arc<Self>, range: &RangeDescriptor, began: Duration) {
        let (start, end) = (&range.start, &range.end);
        let whole = [LatchSpan { start: start.clone(), end: end.clone(), write: false }];
        // The snapshot must have the locks whose proposals are in flight.
        let Ok(latch) = self.latch_in_time(&self.latches, &whole).await else { return };
        let Ok(snapshot) = self.look(range.id(), (start, end)) else { return };
        drop(latch);
        // The scan may pass over the tombstones of many locks.
        self.env.tasks.hand_over();
        let first = lock::scan(&snapshot, start, end).find(|found| {
            !found.as_ref().is_ok_and(|(key, held)| self.locks.mirrors(key, &held.txn.id))
        });
        drop(snapshot);
        let first = first.filter(|_| !self.env.mutation(Mutant::SpillMarkEndsEarly));
        let Some(first) = first else { return self.locks.unmark_spilled(start, end, began) };
        let Ok((_, held)) = first else { return };
        let pushed = self.push(None, &held.txn, Timestamp::from_raw(held.last_active)).await;
        if let Some(finished) = pushed.and_then(|(record, _)| Finished::of_record(&record)) {
            self.sweep(
                range.id(),
                &held.txn.id,
                &finished,
                Span { start: start.clone(), end: end.clone() },
            );
        }
    }
}

impl Evaluation<'_> {
    /// Looks for the stored locks of many nearby keys at once, which saves two lookups for each.
    pub(super) fn look_for_spilled(&mut self, keys: &[&Bytes]) -> Result<(), EngineError> {
        let (Some(&first), Some(last), MIN_GROUP_KEYS..) =
            (keys.iter().min(), keys.iter().max(), keys.len())
        else {
            return Ok(());
        };
        let (snapshot, end) = (&self.eval.snapshot, successor(last));
        let mut credit = ROWS_PER_KEY * keys.len();
        snapshot.visit(Space::Data, (first, &end), false, &mut |_, _| {
            credit -= 1;
            Ok(if credit == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        if credit > 0 {
            let found = lock::scan(snapshot, first, &end).next().transpose()?;
            self.unspilled = first.clone()..found.map_or(end, |(key, _)| key);
        }
        Ok(())
    }

    fn may_be_spilled(&self, key: &Bytes) -> bool {
        self.has_spilled && !self.unspilled.contains(key)
    }

    /// Returns a transaction's stored locks on a key, if the table may lack them.
    pub(super) fn spilled_locks(&self, key: &Bytes, id: &Bytes) -> Result<Option<KeyLocks>, Stop> {
        Ok(if self.may_be_spilled(key) { lock::get(&self.eval.snapshot, key, id)? } else { None })
    }

    /// Brings a transaction's locks on a key back into the table, before they change.
    pub(super) fn unspill(&self, key: &Bytes, id: &Bytes) -> Result<(), Stop> {
        if let Some(held) = self.spilled_locks(key, id)? {
            self.server.locks.restore(key, &held, true);
        }
        Ok(())
    }

    /// Lets replicated locks leave a crowded table once the batch has taken effect.
    pub(super) fn spill_if_crowded(&mut self, key: &Bytes, id: &Bytes) {
        let (server, range) = (self.server, &self.eval.descriptor);
        if !server.locks.is_crowded(key) {
            return;
        }
        if !std::mem::replace(&mut self.is_spilling, true) {
            server.locks.mark_spilled(&range.start, &range.end, server.env.clock.monotonic());
        }
        self.effects.push(Effect::Spilled { id: id.clone(), key: key.clone() });
    }

    /// Returns the other transactions' spilled locks that conflict with a request.
    pub(super) fn spilled_conflicts(
        &self,
        key: &Bytes,
        id: &Bytes,
        strength: LockStrength,
    ) -> Result<Vec<KeyLocks>, Stop> {
        let mut found = Vec::new();
        if self.may_be_spilled(key) && !self.server.env.mutation(Mutant::SpilledLocksIgnored) {
            for entry in lock::scan(&self.eval.snapshot, key, &successor(key)) {
                found.extend(Some(entry?.1).filter(|held| conflicts(held, id, strength)));
            }
        }
        Ok(found)
    }

    /// Returns whether a transaction may lock or write a key now. If not, the table has its blockers.
    pub(super) fn admits(
        &self,
        key: &Bytes,
        id: &Bytes,
        strength: LockStrength,
    ) -> Result<bool, Stop> {
        let spilled = self.spilled_conflicts(key, id, strength)?;
        spilled.iter().for_each(|held| self.server.locks.restore(key, held, false));
        Ok(spilled.is_empty() && self.table_admits(key, id, strength)?)
    }

    /// Like [`Self::admits`], but ignores the spilled locks of other transactions.
    pub(super) fn table_admits(
        &self,
        key: &Bytes,
        id: &Bytes,
        strength: LockStrength,
    ) -> Result<bool, Stop> {
        let admits = || self.server.locks.admits(key, id, strength, self.place);
        if admits() {
            return Ok(true);
        }
        // A holder bypasses the queue, but only if the table knows it.
        let Some(own) = self.spilled_locks(key, id)? else { return Ok(false) };
        self.server.locks.restore(key, &own, false);
        Ok(admits())
    }

    /// Returns a key of a span that [`Self::admits`] would refuse.
    pub(super) fn refused_in(
        &self,
        (start, end): (&Bytes, &Bytes),
        id: &Bytes,
        strength: LockStrength,
    ) -> Result<Option<Bytes>, Stop> {
        let refused = self.server.locks.first_refused((start, end), id, strength, self.place);
        if refused.is_none() && self.has_spilled {
            for entry in lock::scan(&self.eval.snapshot, start, end) {
                let (key, held) = entry?;
                if conflicts(&held, id, strength) {
                    self.server.locks.restore(&key, &held, false);
                    return Ok(Some(key));
                }
            }
        }
        Ok(refused)
    }
}
