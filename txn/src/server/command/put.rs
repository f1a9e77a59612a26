//! Admits the write of a key, for an intent or a one-phase commit, and writes the intent.
//!
//! - PUT-1. A write is above all other transactions' reads of its key (timestamp cache), its newest
//!   version or range tombstone, and the closed timestamp. A later write by the same transaction
//!   returns such a timestamp too, but does not move the intent ([`Intent::add`]).
//! - PUT-2. A duplicate write has no effect, because the intent has its sequence number. A write
//!   delivered after its transaction ended leaves an intent that never commits (`mvcc::Finished`
//!   and the remnants).
//! - PUT-3. A write that names a lock succeeds only if the key is unchanged since that lock's
//!   grant, and no other transaction has held the lock meanwhile.

use kv::api::{DiskShortage, DiskStatus};
use kv::clock::Timestamp;
use kv::mutant::Mutant;
use kv::range::bootstrap::SYSTEM_PREFIX;

use super::{BatchContext, Command};
use crate::api::{ABOUT_DELETIONS, ErrorKind, HeldLock, LOCK_LOST, LockStrength, Put, Response};
use crate::concurrency::{LeaseEpoch, Newest};
use crate::mvcc::{self, Intent, Version, intent};
use crate::server::evaluation::{Conflict, Evaluation, Mode, Stop, error, refresh_failed};
use crate::server::plan::Plan;

/// What an admitted write has found on its key.
pub(in crate::server) struct Found {
    /// The transaction's own intent.
    pub(in crate::server) intent: Option<Intent>,
    pub(in crate::server) newest: Option<Version>,
    /// The key has a holder or a waiter.
    pub(in crate::server) is_locked: bool,
}

/// Returns the strength with which a write waits. The removal of a key must wait for FOR KEY SHARE
/// even if its own lock was lost, or was never taken.
pub(super) fn write_strength(is_removal: bool, lock: Option<HeldLock>) -> LockStrength {
    match is_removal || lock.is_some_and(|lock| lock.strength() == LockStrength::Update) {
        true => LockStrength::Update,
        false => Mode::WRITE.strength,
    }
}

impl Put {
    /// Rejects writes on a nearly full disk, except system keys and, at `DiskStatus::Short`,
    /// deletions (DISK-RESERVE-1 and DISK-RESERVE-2).
    fn fits_disk(&self, shortage: Option<DiskShortage>) -> Result<(), Stop> {
        let Some(DiskShortage { node, room }) = shortage else { return Ok(()) };
        let deletes = self.value.as_ref().is_none_or(|it| it.first() == Some(&ABOUT_DELETIONS));
        let makes_room = deletes && room == DiskStatus::Short;
        if makes_room || self.key.first() == Some(&SYSTEM_PREFIX) {
            return Ok(());
        }
        let message = format!("could not write rows: the disk of {node} is nearly full");
        Err(error(ErrorKind::DiskFull, Timestamp::ZERO, &message))
    }

    /// Enforces PUT-3 for a key that was last changed at `changed`, if it has a version.
    fn check_lock(
        &self,
        evaluation: &Evaluation<'_>,
        changed: Option<Timestamp>,
        has_intent: bool,
    ) -> Result<(), Stop> {
        let Some(lock) = self.lock else { return Ok(()) };
        // Garbage collection may have removed a deletion.
        let changed = changed.unwrap_or(evaluation.eval.gc_threshold);
        // An intent has excluded rivals in place of the lock.
        let is_intact = changed.raw() <= lock.since
            && (has_intent
                || !evaluation.may_have_had_rival(&self.key, evaluation.txn()?, self.lock)?);
        if is_intact || evaluation.server.env.mutation(Mutant::WriteOverLostLock) {
            return Ok(());
        }
        Err(refresh_failed(&self.key, LOCK_LOST))
    }
}

impl Command for Put {
    fn declare(&self, plan: &mut Plan, batch: BatchContext<'_>) -> Result<(), String> {
        if self.sequence == 0 {
            return Err("a write without its sequence number".into());
        }
        batch.anchored()?;
        plan.put_key(&self.key)
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        let txn = evaluation.txn()?;
        evaluation.not_ended(txn)?;
        let existing = evaluation.admit_write(self)?.intent;
        let ts = evaluation.write_ts;
        let locks = evaluation.replaced_locks(&self.key, txn, self.lock, existing.as_ref())?;
        let mut intent = match existing {
            None => {
                Intent::new(txn, ts, evaluation.written_by(), self.sequence, self.value.clone())
            }
            Some(mut own) => {
                own.add((self.sequence, self.value.clone()), txn.keep);
                if evaluation.server.env.mutation(Mutant::IntentsMoveUp) {
                    own.txn.write_ts = own.txn.write_ts.max(ts.raw());
                }
                // The response to the first delivery may have been lost.
                evaluation.write_ts = evaluation.write_ts.max(own.ts());
                own
            }
        };
        intent.replace_locks(locks);
        evaluation.intents.insert(self.key.clone(), intent);
        Ok(Response::default())
    }
}

impl Evaluation<'_> {
    /// Checks that a key may be written, and raises the write timestamp as far as it must (PUT-1).
    pub(in crate::server) fn admit_write(&mut self, put: &Put) -> Result<Found, Stop> {
        let server = self.server;
        let eval = self.eval;
        let txn = self.txn()?;
        let key = &put.key;
        put.fits_disk(self.shortage)?;
        let strength = write_strength(put.value.is_none(), put.lock);
        let mode = Mode { strength, ..Mode::WRITE };
        // The window of a bulk write may have all that the key's record could tell.
        let is_free = self.ahead.is_free(key);
        let is_unread = self.ahead.is_unread(key);
        let view = (!is_free || !is_unread)
            .then(|| server.locks.view(key, LeaseEpoch::of(eval), &txn.id, strength, self.place));
        let is_admitted = is_free || view.as_ref().is_some_and(|it| it.admits) && !self.has_spilled;
        if !is_admitted
            && !server.env.mutation(Mutant::WriteOverLocks)
            && !self.admits(key, &txn.id, strength)?
        {
            return Err(Stop::Conflict(Conflict::Locked(key.clone(), mode)));
        }
        let is_locked = view.as_ref().is_some_and(|view| view.is_locked);
        let above_reads = match &view {
            Some(view) if !is_unread && !server.env.mutation(Mutant::WriteUnderReads) => {
                server.reads.first_write(key, view.read, &txn.id, self.write_ts)
            }
            _ => Timestamp::ZERO,
        };
        let (mut stored, mut newest) = match self.ahead.find(key) {
            Some(found) => found,
            None => {
                let intent = match eval.has_intents {
                    true => intent::get(&eval.snapshot, key)?,
                    false => None,
                };
                let known = view.map_or(Newest::Unknown(None), |view| view.newest);
                (intent, server.version(eval, key, known)?)
            }
        };
        self.follow_dependency(put, &mut stored, &mut newest)?;
        // A rewritten intent replaces this one, so the range's size changes only by the difference.
        if let Some(stored) = &stored {
            self.replaced_intents.insert(key.clone(), stored.stored_len());
        }
        // An earlier write of this batch is not in the snapshot yet.
        let mut intent = self.intents.remove(key).or(stored);
        if server.env.mutation(Mutant::IntentsOverwritten) {
            intent = intent.filter(|intent| intent.txn.id == txn.id);
        }
        if let Some(foreign) = intent.as_ref().filter(|intent| intent.txn.id != txn.id) {
            let found = vec![(key.clone(), foreign.clone())];
            // Enter the intent in the lock table, so that this request can queue behind its owner.
            self.discovered(&found);
            return Err(Stop::Conflict(Conflict::Intents { found, mode: Some(mode) }));
        }
        let stored_ts = newest.as_ref().map_or(Timestamp::ZERO, |version| version.ts);
        // A write below a range tombstone would be hidden by a deletion that never saw it.
        let erased_ts = mvcc::erased_at(&eval.snapshot, key)?;
        // An earlier write has been checked, or the locking read saw it instead of any version.
        if intent.as_ref().is_none_or(|own| own.visible_at(u32::MAX, &txn.ignored).is_none()) {
            let changed = newest.as_ref().map(|it| it.changed.max(erased_ts));
            put.check_lock(self, changed, intent.is_some())?;
        }
        // Followers already serve reads at closed timestamps, without the timestamp cache.
        let lowest = above_reads.max(stored_ts.max(erased_ts).next()).max(self.above_closed());
        self.write_ts = self.write_ts.max(lowest);
        Ok(Found { intent, newest, is_locked })
    }
}
