//! Reads a key, with a lock on it if one is asked for.

use kv::clock::Timestamp;
use kv::keys;

use super::{BatchContext, Command};
use crate::api::{Get, LockCondition, LockStrength, Response, TxnMeta, WaitPolicy};
use crate::mvcc::{Outcome, Reader};
use crate::server::evaluation::{Evaluation, Mode, Stop};
use crate::server::plan::Plan;

/// Response size beyond which a batch's remaining reads are returned for resending.
pub(in crate::server) const MAX_ANSWER_BYTES: usize = 4 << 20;

/// Returns the timestamp to which a read moves after meeting a version at `ts`.
///
/// An update follows a NO KEY UPDATE lock, and must lie above that version. At `ts` itself the
/// write would be pushed, which costs a parallel commit a refresh and another Raft entry.
pub(super) fn refresh_target(mode: Option<Mode>, ts: Timestamp) -> Timestamp {
    match mode {
        Some(Mode { strength: LockStrength::NoKeyUpdate, .. }) => ts.next(),
        _ => ts,
    }
}

impl Command for Get {
    fn declare(&self, plan: &mut Plan, batch: BatchContext<'_>) -> Result<(), String> {
        match self.lock {
            true => batch.anchored()?,
            false => batch.txn()?,
        };
        plan.reads = true;
        if Mode::of_read(self.lock, self.mode).is_some_and(|mode| mode.replicated) {
            plan.replicates();
        }
        plan.key(&self.key, self.lock)
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        let txn = evaluation.txn()?;
        let found = evaluation.spill.rows.take(&self.key);
        if evaluation.answer_bytes >= MAX_ANSWER_BYTES {
            return Ok(Response { resume: self.key.clone(), ..Response::default() });
        }
        if self.mode.is_some_and(|mode| mode.withdraws_announcement) {
            evaluation.server.locks.withdraw_announcement(&self.key, &txn.id);
            return Ok(Response { skipped: true, ..Response::default() });
        }
        let mode = Mode::of_read(self.lock, self.mode);
        let look = Mode::of_look(self.lock, self.mode);
        evaluation.may_have_record(txn, mode)?;
        let skipped = Response { skipped: true, ..Response::default() };
        if mode.or(look).is_some_and(|mode| mode.policy == WaitPolicy::Skip)
            && !evaluation.committing_keys(|key| *key == self.key)?.is_empty()
        {
            return Ok(skipped);
        }
        let is_admitted =
            mode.or(look).map_or(Ok(true), |mode| evaluation.may_lock(&self.key, txn, mode));
        if !matches!(is_admitted, Ok(true))
            && let Some(response) = self.without_lock(evaluation, txn, mode)?
        {
            return Ok(response);
        }
        if !is_admitted? {
            return Ok(skipped);
        }
        let reader = evaluation.reader(txn, mode.map(|mode| mode.strength));
        let mut outcome = match found {
            Some((intent, newest)) => reader.get_prefetched(&self.key, intent, newest)?,
            // The write that follows a lock finds this version in the key's record.
            None if mode.is_some() => {
                let server = evaluation.server;
                let passed = evaluation.predecessors;
                let newest = server.latched_version(evaluation.eval, &self.key, passed)?;
                reader.get_over(&self.key, newest)?
            }
            None => reader.get(&self.key)?,
        };
        let provisional = match mode {
            Some(_) => evaluation.read_dependency(&self.key, &mut outcome)?,
            None => None,
        };
        let has_row = !outcome.rows.is_empty();
        if mode.is_some_and(|mode| !(outcome.is_final() && mode.condition.holds(has_row)))
            && let Some(response) = self.without_lock(evaluation, txn, mode)?
        {
            return Ok(response);
        }
        evaluation.no_conflicts(&mut outcome, mode.or(look))?;
        if !outcome.conflicts.is_empty() {
            return Ok(skipped);
        }
        if let Some(mode) = mode {
            let since = outcome.uncertain.unwrap_or_default().max(evaluation.read_ts);
            evaluation.lock(&self.key, txn, mode, since)?;
        }
        let is_final = outcome.is_final();
        let response = self.answer(evaluation, outcome, mode);
        Ok(Response { provisional: provisional.filter(|_| is_final), ..response })
    }
}

impl Get {
    /// Records the read and returns its result, or makes the batch ask for a refresh.
    fn answer(
        &self,
        evaluation: &mut Evaluation<'_>,
        outcome: Outcome,
        mode: Option<Mode>,
    ) -> Response {
        if let Some(ts) = outcome.uncertain {
            evaluation.refresh_ts = evaluation.refresh_ts.max(refresh_target(mode, ts));
            return Response::default();
        }
        evaluation.answer_bytes += outcome.bytes;
        evaluation.reads.push((self.key.clone(), keys::successor(&self.key)));
        evaluation.response(outcome)
    }

    /// Answers a locking read whose [`LockCondition`] does not hold for the key's newest version.
    fn without_lock(
        &self,
        evaluation: &mut Evaluation<'_>,
        txn: &TxnMeta,
        mode: Option<Mode>,
    ) -> Result<Option<Response>, Stop> {
        let Some(mode) = mode.filter(|mode| mode.condition != LockCondition::Always) else {
            return Ok(None);
        };
        // The snapshot lacks the commits whose latches the batch has passed.
        if !evaluation.predecessors.is_empty() {
            return Ok(None);
        }
        let key = &self.key;
        let newest = Reader { read_ts: Timestamp::MAX, ..evaluation.reader(txn, None) };
        if mode.condition.holds(newest.value(key)?.0.is_some()) {
            return Ok(None);
        }
        let locking = evaluation.reader(txn, Some(mode.strength)).get(key)?;
        let outcome = if mode.condition == LockCondition::IfAbsent {
            let has_writer = !locking.conflicts.is_empty()
                || evaluation.server.locks.has_writer(key, &txn.id)
                || !evaluation.spilled_conflicts(key, &txn.id, LockStrength::Share)?.is_empty();
            if has_writer {
                return Ok(None);
            }
            locking
        } else if locking.uncertain.is_some() {
            // The row was deleted after the read timestamp, which must first advance.
            locking
        } else {
            // An intent is an insert. A plain read learns whether that has committed, or passes it.
            let mut plain = evaluation.reader(txn, None).get(key)?;
            evaluation.no_conflicts(&mut plain, None)?;
            // The deletion is still an intent, which only a locking read resolves.
            if !plain.rows.is_empty() {
                return Ok(None);
            }
            plain
        };
        Ok(Some(self.answer(evaluation, outcome, None)))
    }
}
