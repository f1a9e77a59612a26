//! Reads a key, with a lock on it if one is asked for.

use kv::clock::Timestamp;
use kv::keys;

use super::{BatchContext, Command};
use crate::api::{Get, LockStrength, Response, WaitPolicy};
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
        let mode = Mode::of_read(self.lock, self.mode);
        let look = Mode::of_look(self.lock, self.mode);
        evaluation.may_have_record(txn, mode)?;
        let skipped = Response { skipped: true, ..Response::default() };
        if mode.or(look).is_some_and(|mode| mode.policy == WaitPolicy::Skip)
            && !evaluation.committing_keys(|key| *key == self.key)?.is_empty()
        {
            return Ok(skipped);
        }
        if let Some(mode) = mode.or(look)
            && !evaluation.may_lock(&self.key, txn, mode)?
        {
            return Ok(skipped);
        }
        let reader = evaluation.reader(txn, mode.map(|mode| mode.strength));
        let mut outcome = match found {
            Some((intent, newest)) => reader.get_prefetched(&self.key, intent, newest)?,
            None => reader.get(&self.key)?,
        };
        let provisional = match mode {
            Some(_) => evaluation.read_dependency(&self.key, &mut outcome)?,
            None => None,
        };
        evaluation.no_conflicts(&mut outcome, mode.or(look))?;
        if !outcome.conflicts.is_empty() {
            return Ok(skipped);
        }
        if let Some(mode) = mode {
            let since = outcome.uncertain.unwrap_or_default().max(evaluation.read_ts);
            evaluation.lock(&self.key, txn, mode, since)?;
        }
        if let Some(ts) = outcome.uncertain {
            evaluation.refresh_ts = evaluation.refresh_ts.max(refresh_target(mode, ts));
            return Ok(Response::default());
        }
        evaluation.answer_bytes += outcome.bytes;
        evaluation.reads.push((self.key.clone(), keys::successor(&self.key)));
        Ok(Response { provisional, ..evaluation.response(outcome) })
    }
}
