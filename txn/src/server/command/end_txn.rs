//! Commits or aborts a transaction through its record.

use kv::clock::Timestamp;
use kv::mutant::Mutant;

use super::{BatchContext, Command};
use crate::api::{EndTxn, ErrorKind, Response, TxnMeta, TxnRecord, TxnStatus};
use crate::mvcc::record;
use crate::server::evaluation::{Effect, Evaluation, Stop, error};
use crate::server::plan::Plan;
use crate::server::records::{aborted, answer, is_finished, pushed_beyond};
use crate::server::remnants::Creation;

impl Command for EndTxn {
    fn declare(&self, plan: &mut Plan, batch: BatchContext<'_>) -> Result<(), String> {
        if !batch.is_last {
            return Err("EndTxn must be last in its batch".into());
        }
        debug_assert!(!self.one_phase, "such a batch is decoded into a commit");
        let txn = batch.anchored()?;
        if plan.puts && !self.resolve.is_empty() {
            return Err("intent resolution combined with writes".into());
        }
        self.resolve.iter().try_for_each(|key| plan.key(key, true))?;
        plan.record(&txn.anchor, &txn.id, txn.min_ts, true)
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        let txn = evaluation.txn()?;
        let found = record::get(&evaluation.eval.snapshot, &txn.anchor, &txn.id)?;
        if let Some(found) = found.as_ref().filter(|found| is_finished(found)) {
            return match (self.commit, found.status()) {
                (true, TxnStatus::Aborted) => Err(aborted()),
                // Return the final record, which tells a late abort that the transaction committed.
                _ => Ok(answer(found.clone())),
            };
        }
        if found.is_none() {
            // Without a record, only the remnants show whether the transaction has already ended.
            match evaluation.server.remnants.creation(&txn.anchor, &txn.id, txn.min_ts) {
                // An earlier attempt has committed in one phase.
                Creation::Committed(ts) => return Ok(answer(TxnRecord::committed(ts))),
                // A pusher may have treated the transaction as aborted and removed its locks.
                Creation::Refused
                    if self.commit
                        && !evaluation.server.env.mutation(Mutant::CommitAfterGivenUp) =>
                {
                    return Err(aborted());
                }
                _ => {}
            }
        }
        if !self.commit {
            return Ok(answer(evaluation.abort(txn, found, self)));
        }
        evaluation.may_commit(found.as_ref(), self.deadline)?;
        let committed = TxnRecord {
            keys: self.keys.clone(),
            spans: self.spans.clone(),
            ignored: txn.ignored.clone(),
            min_ts: txn.min_ts,
            priority: txn.priority,
            heartbeat_ts: found.as_ref().map_or(0, |found| found.heartbeat_ts),
            ..TxnRecord::committed(evaluation.write_ts)
        };
        evaluation.put_record(txn, &committed);
        evaluation.batch_ts = evaluation.batch_ts.max(evaluation.write_ts);
        evaluation.finish(&txn.id, committed, &self.resolve)
    }
}

impl Evaluation<'_> {
    /// Checks that a transaction with this unfinished record may commit at the write timestamp.
    pub(in crate::server) fn may_commit(
        &mut self,
        found: Option<&TxnRecord>,
        deadline: u64,
    ) -> Result<(), Stop> {
        // A reader has ignored the intents at its timestamp. A commit at or below it would change
        // what that reader saw (PASS-1).
        if let Some(ts) = found.and_then(|it| pushed_beyond(it, self.write_ts))
            && !self.server.env.mutation(Mutant::CommitBelowPush)
        {
            return Err(error(ErrorKind::RetryAt, ts, "a reader has passed the writes"));
        }
        // A write was pushed. Earlier reads hold only at the read timestamp, and only the gateway
        // has the read set with which to refresh them (RECORDS-3).
        if self.write_ts != self.read_ts {
            if !self.terms.can_forward && !self.server.env.mutation(Mutant::CommitWithOldReads) {
                let message = "reads must be refreshed to the write timestamp";
                return Err(error(ErrorKind::RetryAt, self.write_ts, message));
            }
            self.read_ts = self.write_ts;
        }
        // Check the deadline here, where the timestamp is final. The gateway's own check cannot
        // foresee a push in this batch.
        if deadline != 0 && self.write_ts.raw() >= deadline {
            let message = "the commit would have been after its deadline";
            return Err(error(ErrorKind::DeadlineExceeded, Timestamp::ZERO, message));
        }
        Ok(())
    }

    fn abort(&mut self, txn: &TxnMeta, found: Option<TxnRecord>, end: &EndTxn) -> TxnRecord {
        let record = TxnRecord {
            status: TxnStatus::Aborted as i32,
            heartbeat_ts: self.now.raw(),
            keys: end.keys.clone(),
            spans: end.spans.clone(),
            min_ts: txn.min_ts,
            priority: txn.priority,
            ..TxnRecord::default()
        };
        // The record lists the intents for garbage collection, in case the gateway fails before it
        // has resolved them. Without intents, the remnant is enough.
        if !end.keys.is_empty() || !end.spans.is_empty() {
            self.put_record(txn, &record);
        } else if found.is_some() {
            record::remove(&mut self.batch, txn.anchor.clone(), txn.id.clone());
            self.batch_ts = self.batch_ts.max(self.now);
        }
        // The remnant outlives the record, so a delayed heartbeat or commit cannot recreate it.
        self.refuse_record(txn.anchor.clone(), txn.id.clone(), txn.min_ts);
        self.effects.push(Effect::Release { id: txn.id.clone(), keys: end.keys.clone() });
        record
    }
}
