//! One-phase commits: one command for each range writes the versions, with no intents or record.
//!
//! ```text
//!  checks ─▶ latches ─▶ admit each write ─▶ decide ─▶ write versions ─▶ propose ─▶ release
//!    ▲                        │               │
//!    └──── wait for a lock ◀──┘               └──▶ pushed: again at the new timestamp
//! ```
//!
//! - ONE-PHASE-1. A commit has one timestamp, above every read and every version of its keys
//!   (PUT-1). It is the read timestamp too, unless the transaction has no reads (RECORDS-3).
//! - ONE-PHASE-2. A commit takes effect once. Its remnant answers every later delivery, and a
//!   failure that the gateway may report leaves a remnant too (SERVER-3).
//! - ONE-PHASE-3. Each lock is released once: that of a written key when the commit is appended
//!   ([`super::provisional`]), and any other when it is certain.

use std::sync::Arc;

use kv::api::{Access, MAX_BATCH_BYTES, ProposeError, Urgency};
use kv::clock::Timestamp;
use kv::ids::RangeId;
use kv::keys::successor;
use kv::mutant::Mutant;
use kv::rpc::RangeError;
use smallvec::SmallVec;

use super::batch::SLICE;
use super::checked_commit::Checks;
use super::evaluate::Proposal;
use super::evaluation::{Effect, Evaluation, Stop, Terms, error};
use super::joint::{Part, declined};
use super::plan::{Plan, Times};
use super::records::{aborted, is_finished};
use super::remnants::Creation;
use super::view::Leased;
use super::{Attempt, ServerState, backpressure, command, invalid, prefetch, provisional, refused};
use crate::api::{
    BatchError, Commit, Committed, ErrorKind, Put, Receipt, TxnMeta, TxnRecord, TxnStatus,
};
use crate::concurrency::{Guards, LeaseEpoch, Newest, Passes, ProposedCommit, ProposedWrite};
use crate::mvcc::{self, Version, record};

/// The evaluation of one range's part of a commit.
struct Share<'a> {
    evaluation: Evaluation<'a>,
    part: &'a Part<'a>,
    /// One for each write of the part.
    replaced: SmallVec<[Replaced; 8]>,
}

/// What a write has found on its key.
struct Replaced {
    newest: Option<Version>,
    /// The key may have a lock that need only leave the lock table.
    is_locked: bool,
}

/// The result of evaluating a commit.
enum Decision {
    /// An earlier delivery has committed at this timestamp.
    Repeated(Timestamp),
    /// The batches are ready.
    Written(Timestamp),
}

impl ServerState {
    /// Implements [`crate::api::Leaseholder::commit`].
    pub(super) async fn commit_in_one_phase(
        self: &Arc<Self>,
        range: RangeId,
        commit: &Commit,
    ) -> Result<Committed, RangeError> {
        let plan = match command::plan_commit(commit) {
            Ok(plan) => plan,
            Err(message) => return Ok(Err(invalid(message))),
        };
        backpressure::admit_commit(&*self.ranges, &self.env.clock, range, commit).await;
        // A commit reads nothing, so it needs no new reading of the clock.
        let arrived = self.env.clock.latest();
        let txn = &commit.txn;
        let mut attempt = Attempt::new(self, arrived, txn, commit.max_wait_ms, &commit.tickets);
        attempt.passes = if provisional::is_small(commit) { Passes::All } else { Passes::Nothing };
        let mut checks = Checks::new(commit);
        loop {
            if let Some(error) = self.run_checks(range, &mut checks, &mut attempt).await? {
                // CHECKED-COMMIT-2.
                return Box::pin(self.give_up(range, txn, &plan, error)).await;
            }
            let guards = self.latch(&plan, &mut attempt).await?;
            let evaluated = self.evaluate_commit(range, &plan, &mut checks, &mut attempt, guards);
            let stop = match evaluated.await {
                Ok(ts) => return Ok(Ok(ts)),
                Err(stop) => stop,
            };
            let overcome = Box::pin(self.overcome(range, txn, &plan, stop, &mut attempt));
            let Some(error) = overcome.await? else { continue };
            match error.kind() {
                ErrorKind::RetryAt if checks.follow_push(self, &attempt) => {
                    attempt.write_ts = attempt.write_ts.max(Timestamp::from_raw(error.retry_ts));
                }
                // Another delivery may still be waiting. It must not succeed after the gateway has
                // reported this failure (ONE-PHASE-2).
                ErrorKind::LockTimeout
                | ErrorKind::Aborted
                | ErrorKind::DeadlineExceeded
                | ErrorKind::Deadlock => {
                    return Box::pin(self.give_up(range, txn, &plan, error)).await;
                }
                _ => return Ok(Err(error)),
            }
        }
    }

    /// Evaluates a latched commit once, and returns when its writes have committed.
    async fn evaluate_commit(
        self: &Arc<Self>,
        range: RangeId,
        plan: &Plan,
        checks: &mut Checks<'_>,
        attempt: &mut Attempt,
        guards: Guards,
    ) -> Result<Timestamp, Stop> {
        let commit = checks.commit;
        let parts = self.divide(range, commit, plan)?;
        let times = attempt.times(self.env.clock.now());
        let predecessors = provisional::predecessors(&guards);
        let mut evals = SmallVec::<[Leased; 1]>::new();
        for part in &parts {
            let puts = !part.writes.is_empty() || !commit.deletions.is_empty();
            let access = plan.access(part.span(), times, puts, !commit.tickets.is_empty());
            match self.begin(part.range, &access).await {
                Ok(eval) => evals.push(eval),
                // A commit with intents follows a range that has moved or lacks a lease.
                Err(Stop::Refused(_)) if commit.is_joint => return Err(declined()),
                Err(stop) => {
                    attempt.stopped_at = Some(part.place());
                    return Err(stop);
                }
            }
        }
        let mut shares = SmallVec::<[Share<'_>; 1]>::new();
        for (part, eval) in parts.iter().zip(&evals) {
            let terms = Terms::of_commit(commit, attempt.arrived);
            let mut evaluation =
                Evaluation::new(self, eval, terms, plan.puts, Some(attempt), times);
            evaluation.predecessors = &predecessors;
            shares.push(Share { evaluation, part, replaced: SmallVec::new() });
        }
        let mut current = parts.len() - 1;
        let decided = decide(&mut shares, &mut current, checks).await;
        self.env.preemption().await;
        let result = decided.as_ref().map(|decision| match decision {
            Decision::Repeated(ts) | Decision::Written(ts) => *ts,
        });
        self.report_commit(&evals[current], commit, times, result);
        let ts = match decided {
            Ok(Decision::Repeated(ts)) => return Ok(ts),
            Ok(Decision::Written(ts)) => ts,
            Err(stop) => {
                drop(shares);
                attempt.stopped_at = Some(parts[current].place());
                return Err(stop);
            }
        };
        self.env.preemption().await;

        if let Some(proposed) = early_release(commit, &mut shares, ts) {
            // A small commit has writes, and the latches of their keys come first.
            guards[0].attach(proposed);
        }
        let mut proposal = Proposal::new(guards, ts, plan.puts, Urgency::Immediate);
        let batches: SmallVec<[_; 1]> =
            shares.iter_mut().map(|share| proposal.take_from(&mut share.evaluation)).collect();
        drop(shares);
        drop(predecessors);
        match self.replicate(proposal, evals.into_iter().zip(batches)).await {
            Ok(()) => Ok(ts),
            // SERVER-JOINT-3.
            Err(ProposeError::Rejected(_)) if commit.is_joint => Err(declined()),
            Err(error) => Err(refused(error).into()),
        }
    }

    /// Fails a commit and prevents other deliveries of it from succeeding. If one already has,
    /// returns its success.
    async fn give_up(
        &self,
        range: RangeId,
        txn: &TxnMeta,
        plan: &Plan,
        error: BatchError,
    ) -> Result<Committed, RangeError> {
        // A delivery that is committing holds this latch, so its remnant is visible below.
        let _guard = self.latch_in_time(&self.record_latches, &plan.records).await?;
        // Check the lease: a remnant on a node that no longer serves would block nothing.
        let ts = self.env.clock.now().max(Timestamp::from_raw(txn.min_ts));
        let end = successor(&txn.anchor);
        let access = Access { oldest_read: None, ..Access::read((&txn.anchor, &end), ts) };
        let _eval = self.ranges.begin(range, &access)?;
        match self.remnants.creation(&txn.anchor, &txn.id, txn.min_ts) {
            Creation::Committed(ts) => return Ok(Ok(ts)),
            Creation::Refused => {}
            Creation::Allowed => self.remnants.fail(&txn.anchor, &txn.id, ts),
        }
        Ok(Err(error))
    }

    /// Lets the simulator check the equivalent batch.
    fn report_commit(
        self: &Arc<Self>,
        eval: &Leased,
        commit: &Commit,
        times: Times,
        result: Result<Timestamp, &Stop>,
    ) {
        if self.env.tasks.observer().is_some() {
            let mut batch = commit.to_batch();
            if let Some(txn) = batch.txn.as_mut().filter(|_| !commit.checks.is_empty()) {
                txn.read_ts = times.read_ts.raw();
                txn.write_ts = times.write_ts.raw();
            }
            let responses = result.map(|ts| Commit::responses(&batch, ts));
            let at = (times.now, result.unwrap_or(times.read_ts));
            self.report_evaluation(eval, &batch, at, responses.as_deref().map_err(|stop| *stop));
        }
    }
}

/// Evaluates all shares, of which the anchor's is the last. After a stop, `current` is the one that
/// has stopped.
async fn decide(
    shares: &mut [Share<'_>],
    current: &mut usize,
    checks: &mut Checks<'_>,
) -> Result<Decision, Stop> {
    let commit = checks.commit;
    let anchor = shares.len() - 1;
    let server = shares[anchor].evaluation.server;
    let txn = &commit.txn;
    match server.remnants.creation(&txn.anchor, &txn.id, txn.min_ts) {
        Creation::Allowed => {}
        Creation::Committed(ts) => return Ok(Decision::Repeated(ts)),
        Creation::Refused => {
            let message = "the transaction was aborted, or began before the current lease";
            return Err(error(ErrorKind::Aborted, Timestamp::ZERO, message));
        }
    }
    let mut ts = shares[anchor].evaluation.write_ts;
    for (at, share) in shares.iter_mut().enumerate() {
        *current = at;
        share.evaluation.write_ts = ts;
        share.admit(commit).await?;
        ts = share.evaluation.write_ts;
    }
    let found = shares[anchor].evaluation.record_of_commit(txn)?;
    if let Some(found) = found.as_ref().filter(|found| is_finished(found)) {
        let is_dependent = shares.iter().any(|it| it.evaluation.required_term().is_some());
        return match found.status() {
            TxnStatus::Aborted => Err(aborted()),
            // No proposal would hold this answer back (SERVER-PROVISIONAL-5).
            _ if is_dependent => Err(Stop::Unsettled),
            _ => Ok(Decision::Repeated(Timestamp::from_raw(found.commit_ts))),
        };
    }
    shares[anchor].evaluation.may_commit(found.as_ref(), commit.deadline)?;
    checks.confirm_held(&shares[anchor].evaluation)?;

    let mut bytes = 0;
    for share in shares.iter_mut() {
        debug_assert!(share.evaluation.write_ts <= ts, "a later part only raises the timestamp");
        // SERVER-JOINT-1.
        if !server.env.mutation(Mutant::JointTimestampsDiffer) {
            share.evaluation.write_ts = ts;
        }
        share.write(commit)?;
        bytes += share.evaluation.batch.bytes();
    }
    if bytes > MAX_BATCH_BYTES {
        return Err(declined());
    }
    shares[anchor].evaluation.conclude(commit, found.is_some())?;
    Ok(Decision::Written(ts))
}

/// Prepares the release of a commit's written keys at its proposal. If it must keep them until it
/// is certain, leaves that to its effects and returns `None` (ONE-PHASE-3).
fn early_release(
    commit: &Commit,
    shares: &mut [Share<'_>],
    ts: Timestamp,
) -> Option<ProposedCommit> {
    let txn_id = commit.txn.id.clone();
    let evaluations = shares.iter().map(|it| &it.evaluation);
    // A successor's snapshot would still show an intent that this command resolves.
    let resolves = evaluations.clone().flat_map(|it| &it.dependencies).any(|on| on.term.is_none());
    // If the proposal is lost, its fences must still hold (FENCE-4).
    let is_fenced = commit.writes.iter().any(|put| put.lock.is_some_and(|it| it.fenced_at != 0));
    let written = shares.iter().flat_map(|share| {
        let each = share.part.writes.iter().zip(&share.replaced);
        each.map(|(put, replaced)| (put, share.part.range, replaced.is_locked))
    });
    if resolves || is_fenced || !provisional::is_small(commit) {
        let locked = written.filter(|(.., is_locked)| *is_locked);
        let keys = locked.map(|(put, ..)| put.key.clone()).collect();
        shares[0].evaluation.effects.push(Effect::Release { id: txn_id, keys });
        return None;
    }
    let mut writes = Vec::with_capacity(commit.writes.len());
    writes.extend(written.map(|(Put { key, value, .. }, range, is_locked)| ProposedWrite {
        key: key.clone(),
        value: value.clone(),
        range,
        is_locked,
    }));
    debug_assert_eq!(writes.len(), commit.writes.len(), "each write is in one part");
    writes.sort_unstable_by(|a, b| a.key.cmp(&b.key));
    let written_by = shares[0].evaluation.written_by();
    let kept_locks = commit.locked.len();
    let parts = evaluations.filter(|it| !it.batch.is_empty()).count();
    Some(ProposedCommit { txn_id, ts, written_by, writes, parts, kept_locks, ..Default::default() })
}

impl Share<'_> {
    /// Checks that the part may be written, and raises the write timestamp as far as it must.
    async fn admit(&mut self, commit: &Commit) -> Result<(), Stop> {
        let Share { evaluation, part, replaced } = self;
        for deletion in &commit.deletions {
            Box::pin(evaluation.admit_deletion(&deletion.span)).await?;
        }
        replaced.reserve(part.writes.len());
        for (number, slice) in part.writes.chunks(SLICE).enumerate() {
            if number > 0 {
                evaluation.server.env.tasks.give_way().await;
            }
            if !evaluation.has_versions_of(slice) {
                evaluation.look_ahead(slice.iter().map(|put| &put.key))?;
            }
            for put in slice {
                let found = evaluation.admit_write(put)?;
                // A one-phase commit leaves no record, so nothing could commit that intent.
                if found.intent.is_some() {
                    let message = "a one-phase commit of a transaction that has intents";
                    return Err(error(ErrorKind::Invalid, Timestamp::ZERO, message));
                }
                replaced.push(Replaced { newest: found.newest, is_locked: found.is_locked });
            }
        }
        for version in commit.versions.iter().filter(|it| part.contains(&it.key)) {
            let written = part.position_of(&version.key).map(|at| &replaced[at].newest);
            evaluation.check_version(version, written)?;
        }
        Ok(())
    }

    /// Writes the part at the commit timestamp, and arranges the release of its replicated locks and
    /// of those on unwritten keys (ONE-PHASE-3).
    fn write(&mut self, commit: &Commit) -> Result<(), Stop> {
        let Share { evaluation, part, replaced } = self;
        let id = &commit.txn.id;
        let ts = evaluation.write_ts;
        let locks = &evaluation.server.locks;
        evaluation.batch.ops.reserve(2 * part.writes.len());
        evaluation.batch.is_expendable = commit.is_expendable;
        let mut kept = Vec::new();
        for (put, Replaced { newest, is_locked }) in part.writes.iter().zip(replaced.iter_mut()) {
            let version = Version::new(ts, evaluation.written_by(), put.value.clone());
            let key = &put.key;
            let newest = newest.as_ref();
            debug_assert!(newest.is_none_or(|it| it.ts < ts), "a commit is above its versions");
            mvcc::put_version_over(&mut evaluation.batch, key.clone(), &version, newest);
            evaluation.batch_ts = evaluation.batch_ts.max(ts);
            // Versions moving to the history may make the command larger than the gateway expected.
            evaluation.fits()?;
            if (*is_locked || evaluation.has_spilled) && evaluation.is_replicated(key, id)? {
                evaluation.remove_lock(key, id, ts);
                kept.push(key.clone());
                *is_locked = false;
            }
        }
        commit.deletions.iter().for_each(|deletion| evaluation.delete_span(&deletion.span));
        for restock in commit.restock.iter().filter(|it| part.contains(&it.key)) {
            let at = part.position_of(&restock.key).expect("the plan has checked it");
            evaluation.restock(restock, replaced[at].newest.as_ref());
        }
        for key in commit.locked.iter().filter(|key| part.contains(key)) {
            // These keys are not latched, so the snapshot cannot show whether a lock was spilled.
            if locks.is_replicated(key, id)
                || locks.may_be_spilled(key) && evaluation.eval.descriptor.contains_key(key)
            {
                evaluation.remove_lock(key, id, ts);
            }
            kept.push(key.clone());
        }
        evaluation.effects.push(Effect::Release { id: id.clone(), keys: kept });
        evaluation.fits()
    }
}

impl Evaluation<'_> {
    /// Returns true if the records of many keys have all that a prefetch would find, as after their
    /// locking reads. A record that forgets its version meanwhile costs only a lookup.
    fn has_versions_of(&self, writes: &[Put]) -> bool {
        let locks = &self.server.locks;
        let epoch = LeaseEpoch::of(self.eval);
        writes.len() >= prefetch::LEAST
            && !(self.eval.has_intents || self.has_spilled)
            && writes.iter().all(|put| matches!(locks.newest(&put.key, epoch).1, Newest::Known(_)))
    }

    /// Returns the record that a heartbeat or a push has created for a one-phase commit.
    fn record_of_commit(&self, txn: &TxnMeta) -> Result<Option<TxnRecord>, Stop> {
        // Few transactions last until their first heartbeat, and no cache holds a missing record
        // (RECORDS-6).
        if txn.began.min(txn.min_ts) > self.server.recorded.bound(self.eval).raw() {
            return Ok(None);
        }
        Ok(record::get(&self.eval.snapshot, &txn.anchor, &txn.id)?)
    }

    /// Adds what the anchor's range keeps of a commit: its receipt and its remnant.
    fn conclude(&mut self, commit: &Commit, has_record: bool) -> Result<(), Stop> {
        let anchor = commit.txn.anchor.clone();
        let id = commit.txn.id.clone();
        debug_assert_eq!(self.read_ts, self.write_ts, "a commit has one timestamp (ONE-PHASE-1)");
        if let Some(receipt) = &commit.receipt {
            self.put_receipt(receipt, &id)?;
        }
        if has_record {
            // RECORDS-4. The remnant stops later heartbeats from recreating it.
            record::remove(&mut self.batch, anchor.clone(), id.clone());
            self.batch_ts = self.batch_ts.max(self.now);
        }
        if !self.server.env.mutation(Mutant::OnePhaseForgotten) {
            let ts = self.write_ts;
            let min_ts = Timestamp::from_raw(commit.txn.min_ts);
            // The remnant precedes the release of the locks.
            self.effects.insert(0, Effect::Committed { anchor, id, ts, min_ts });
        }
        self.fits()
    }

    /// Adds the proof of a commit to its command (RECEIPT-1).
    fn put_receipt(&mut self, receipt: &Receipt, id: &[u8]) -> Result<(), Stop> {
        if !self.eval.descriptor.contains_key(&receipt.anchor) {
            return Err(error(ErrorKind::Invalid, Timestamp::ZERO, "the range has split"));
        }
        let min_ts = receipt.issued;
        let output = Some([id, &receipt.output[..]].concat().into());
        let stored = TxnRecord { min_ts, output, ..TxnRecord::committed(self.write_ts) };
        record::put(&mut self.batch, receipt.anchor.clone(), receipt.slot.clone(), &stored);
        Ok(())
    }
}
