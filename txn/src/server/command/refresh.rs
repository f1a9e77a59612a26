//! Checks that a span, read at an earlier time, still reads the same at the read timestamp. It can
//! also take an asynchronous lock again (`coordinator::async_locks`), or say how a key has changed
//! (`coordinator::lock_batch`).
//!
//! - REFRESH-1. A lock is taken again only if no other transaction has written its key since the
//!   grant, at any timestamp. FOR KEY SHARE admits writes, so it passes if it has been held
//!   throughout.
//! - REFRESH-2. A lost lock is taken again only if no other transaction has held it meanwhile.

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::mutant::Mutant;

use super::{BatchContext, Command};
use crate::api::{KeyChange, LOCK_LOST, LockStrength, NumberedLock, Refresh, Response};
use crate::concurrency::{LeaseEpoch, Newest};
use crate::mvcc::{self, Refreshed, intent};
use crate::server::evaluation::{Conflict, Evaluation, Mode, Stop, refresh_failed};
use crate::server::newest::ts_of;
use crate::server::plan::{Plan, after};

impl Command for Refresh {
    fn declare(&self, plan: &mut Plan, batch: BatchContext<'_>) -> Result<(), String> {
        batch.txn()?;
        if let Some(lock) = self.lock {
            batch.anchored()?;
            if self.span.end != after(&self.span.start)[..] {
                return Err("a refresh can lock only one key".into());
            }
            if lock.replicated {
                plan.replicates();
            }
        }
        plan.reads = true;
        let from = Timestamp::from_raw(self.from_ts);
        plan.refreshes_from = Some(plan.refreshes_from.map_or(from, |ts| ts.min(from)));
        plan.span(&self.span, self.lock.is_some())
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        if let Some(mode) = Mode::of_read(self.lock.is_some(), self.lock) {
            return match self.sets_fence {
                true => self.set_fence(evaluation, mode),
                false => self.lock_again(evaluation, mode),
            };
        }
        if self.inspects_versions || self.reports_change {
            return Ok(Response { change: self.report(evaluation)? as i32, ..Response::default() });
        }
        // After a lost FOR KEY SHARE lock, later writes conflict too
        // (ISOLATION-5).
        let is_lost = self.is_kept
            && !evaluation.server.locks.is_held_by(&self.span.start, &evaluation.txn()?.id)
            && evaluation.spilled_locks(&self.span.start, &evaluation.txn()?.id)?.is_none()
            && !evaluation.server.env.mutation(Mutant::KeptKeyUnchecked);
        let until = if is_lost { Timestamp::MAX } else { evaluation.read_ts };
        self.check(evaluation, Timestamp::from_raw(self.from_ts), until)?;
        if is_lost {
            self.keep_without_lock(evaluation)?;
        }
        Ok(Response::default())
    }
}

impl Refresh {
    /// Returns how the key has changed since `from_ts`.
    fn report(&self, evaluation: &mut Evaluation<'_>) -> Result<KeyChange, Stop> {
        let from = Timestamp::from_raw(self.from_ts);
        let until = evaluation.read_ts;
        if self.reports_change {
            let changed = self.find_change(evaluation, from, until)?;
            return Ok(changed.map_or(KeyChange::Unchanged, |_| KeyChange::Written));
        }
        let key = &self.span.start;
        let snapshot = &evaluation.eval.snapshot;
        // The key has a value, so an intent is no deletion, and the versions below it are complete
        // (MVCC-1). The locking read is already in the timestamp cache.
        let has_intent = evaluation.eval.has_intents && intent::get(snapshot, key)?.is_some();
        if !has_intent && mvcc::newest(snapshot, key)?.is_none_or(|it| it.ts <= from) {
            return Ok(KeyChange::Unchanged);
        }
        let is_deleted = mvcc::was_deleted(snapshot, key, from, until)?;
        Ok(if is_deleted { KeyChange::Deleted } else { KeyChange::Written })
    }

    /// Enforces FENCE-2. A stored lock does not show whether it is a fence.
    fn keep_without_lock(&self, evaluation: &Evaluation<'_>) -> Result<(), Stop> {
        let txn = evaluation.txn()?;
        let key = &self.span.start;
        let locks = &evaluation.server.locks;
        let rivals = locks.conflicting_holders(key, &txn.id, LockStrength::KeyShare);
        if rivals.iter().any(|rival| !evaluation.owners.finished.contains_key(&rival.txn.id))
            || !evaluation.spilled_conflicts(key, &txn.id, LockStrength::KeyShare)?.is_empty()
        {
            let message = "a concurrent transaction has locked a referenced row";
            return Err(refresh_failed(key, message));
        }
        locks.note_kept(key, txn);
        Ok(())
    }

    /// Takes the lock again, and makes it a fence (FENCE-1).
    fn set_fence(&self, evaluation: &mut Evaluation<'_>, mode: Mode) -> Result<Response, Stop> {
        let txn = evaluation.txn()?;
        let key = &self.span.start;
        // The lock of an insertion is weaker, and must not begin to block foreign key checks.
        if !evaluation.is_held_since(key, &txn.id, mode.strength, evaluation.read_ts)?
            && mvcc::newest(&evaluation.eval.snapshot, key)?.is_none_or(|it| it.value.is_none())
        {
            return Ok(Response { skipped: true, ..Response::default() });
        }
        self.lock_again(evaluation, mode)?;
        evaluation.server.locks.note_fence(key, txn, Timestamp::from_raw(self.fenced_at));
        let read =
            evaluation.server.reads.max_since(key, evaluation.read_ts).0.max(evaluation.read_ts);
        if !evaluation.server.env.mutation(Mutant::WriteUnderReads) {
            evaluation.write_ts = evaluation.write_ts.max(read.next());
        }
        Ok(Response::default())
    }

    /// Takes the lock again (REFRESH-1). The response is `skipped` if the transaction's intent
    /// replaces it.
    fn lock_again(&self, evaluation: &mut Evaluation<'_>, mode: Mode) -> Result<Response, Stop> {
        let txn = evaluation.txn()?;
        let key = &self.span.start;
        let since = Timestamp::from_raw(self.from_ts);
        evaluation.not_released(txn, mode)?;
        let found = match evaluation.eval.has_intents {
            true => intent::get(&evaluation.eval.snapshot, key)?,
            false => None,
        };
        let own = found.filter(|intent| intent.txn.id == txn.id);
        // The write of an intent has checked the fence.
        if own.is_none()
            && !self.sets_fence
            && evaluation.is_fence_broken(key, txn, self.fenced_at)?
        {
            return Err(refresh_failed(key, LOCK_LOST));
        }
        let shares_key = mode.strength == LockStrength::KeyShare;
        let intent_since = own.as_ref().and_then(|own| own.held_since).filter(|_| shares_key);
        let is_held = intent_since.is_some_and(|held| held <= self.from_ts)
            || evaluation.is_held_since(key, &txn.id, mode.strength, since)?;
        // An intent that records no locks has the greatest strength.
        let is_this =
            |it: &NumberedLock| it.number == mode.number && it.strength() <= mode.strength;
        let is_replaced =
            own.as_ref().is_some_and(|own| own.locks.is_empty() || own.locks.iter().any(is_this));
        let is_unchecked = evaluation.server.env.mutation(Mutant::LockRetakenAfterChange);
        // A write checks every lock but FOR KEY SHARE, whose start only a newer intent records.
        let is_checked = own.is_some() && !(shares_key && txn.stores_locks);
        if !(is_held || is_checked || is_unchecked)
            && evaluation.is_disturbed(key, txn, mode.strength, since)
        {
            return Err(refresh_failed(key, LOCK_LOST));
        }
        let is_proven = match mode.strength {
            LockStrength::KeyShare => is_held,
            // The write has checked the lock (PUT-3).
            _ => own.as_ref().is_some_and(|own| own.visible_at(u32::MAX, &txn.ignored).is_some()),
        };
        match is_proven || is_unchecked {
            true => evaluation.reads.push((key.clone(), self.span.end.clone())),
            false => {
                // A range tombstone does not change a key that has no version, and the locking read
                // has not moved above it.
                let snapshot = &evaluation.eval.snapshot;
                let erased = mvcc::erased_at(snapshot, key)?;
                let is_absent = erased > since && mvcc::newest(snapshot, key)?.is_none();
                self.check(evaluation, if is_absent { erased } else { since }, Timestamp::MAX)?;
            }
        }
        // A replaced lock would occupy the table until the transaction ends. A holder
        // need not ask: under FOR KEY SHARE, it would meet the intent of an update that it admits.
        let takes = !is_replaced && (is_held || evaluation.may_lock(key, txn, mode)?);
        // A mere check must not bring a spilled lock back into the table.
        if takes && (mode.replicated || !is_held) {
            evaluation.grant(key, txn, mode, (since, None))?;
        }
        // Only a lock that is older than its transaction's ID needs this (ASYNC-LOCKS-8).
        let mut failed_lease = None;
        if txn.stores_locks && self.from_ts < txn.min_ts {
            let last = evaluation.server.locks.failed_lease(key);
            failed_lease = last.filter(|it| self.from_ts < it.end).map(Box::new);
        }
        Ok(Response { skipped: !takes, failed_lease, ..Response::default() })
    }

    /// Fails if another transaction may have written to the span between `from` and `until`.
    fn check(
        &self,
        evaluation: &mut Evaluation<'_>,
        from: Timestamp,
        until: Timestamp,
    ) -> Result<(), Stop> {
        let Some(key) = self.find_change(evaluation, from, until)? else { return Ok(()) };
        let message = "a concurrent transaction changed data that was read";
        Err(refresh_failed(&key, message))
    }

    /// Returns true if the range's bound or the key's record shows no version above `from`.
    fn is_unwritten(&self, evaluation: &Evaluation<'_>, from: Timestamp) -> bool {
        let server = evaluation.server;
        let key = &self.span.start;
        let is_older = |stored: Option<Bytes>| stored.is_none_or(|stored| ts_of(&stored) <= from);
        server.newest.bound(evaluation.eval) <= from
            || self.span.end == after(key)[..]
                && match server.locks.newest(key, LeaseEpoch::of(evaluation.eval)).1 {
                    Newest::Known(stored) => is_older(stored),
                    Newest::Unknown(_) => false,
                }
    }

    /// Returns a key of the span that another transaction has written between `from` and `until`.
    fn find_change(
        &self,
        evaluation: &mut Evaluation<'_>,
        from: Timestamp,
        until: Timestamp,
    ) -> Result<Option<Bytes>, Stop> {
        let txn = evaluation.txn()?;
        let start = &self.span.start;
        let end = &self.span.end;
        let snapshot = &evaluation.eval.snapshot;
        let whose = (&txn.id[..], evaluation.owners);
        let span = (&start[..], &end[..]);
        let dead = evaluation.server.dead.within(span, from);
        let has_intents = evaluation.eval.has_intents;
        let refreshed = match self.is_unwritten(evaluation, from) {
            true => {
                mvcc::refresh_unwritten(snapshot, whose, (span, &dead), from, until, has_intents)?
            }
            false => mvcc::refresh(snapshot, whose, (span, &dead), from, until)?,
        };
        match refreshed {
            Refreshed::Unchanged => {
                // Record the read at its new timestamp, or a later write could slip below it and
                // invalidate the refresh.
                if !evaluation.server.env.mutation(Mutant::RefreshForgotten) {
                    evaluation.reads.push((start.clone(), end.clone()));
                }
                Ok(None)
            }
            Refreshed::Intents(_) if evaluation.server.env.mutation(Mutant::RefreshOverIntents) => {
                Ok(None)
            }
            Refreshed::Changed(key) => Ok(Some(key)),
            Refreshed::Intents(found) => {
                // An intent may yet abort or commit later than this read, so ask its owner before
                // failing the refresh. A finished owner stays out of the lock table, where it would
                // block the writer to which it has handed off its key.
                let finished = &evaluation.server.finished;
                for one in found.iter().filter(|(_, it)| finished.recall(&it.txn.id).is_none()) {
                    evaluation.discovered(std::slice::from_ref(one));
                }
                Err(Stop::Conflict(Conflict::Refresh(found)))
            }
        }
    }
}
