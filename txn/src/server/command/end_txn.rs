//! Commits or aborts.

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::mutant::Mutant;

use super::{BatchContext, Command};
use crate::api::{EndTxn, ErrorKind, Receipt, Response, TxnMeta, TxnRecord, TxnStatus};
use crate::mvcc::{self, Version, record};
use crate::server::evaluation::{Effect, Evaluation, NewVersion, Stop, error};
use crate::server::markers::{Creation, committed_record};
use crate::server::plan::Plan;
use crate::server::records::{aborted, answer, is_finished, pushed_beyond};

impl Command for EndTxn {
    fn declare(&self, plan: &mut Plan, batch: BatchContext<'_>) -> Result<(), String> {
        if !batch.is_last {
            return Err("EndTxn must be last in its batch".into());
        }
        plan.one_phase = self.one_phase;
        let txn = batch.anchored()?;
        if plan.puts && !self.resolve.is_empty() {
            return Err("intent resolution combined with writes".into());
        }
        self.resolve.iter().try_for_each(|key| plan.key(key, true))?;
        self.receipt.iter().try_for_each(|it| plan.receipt(&it.anchor, &it.slot))?;
        plan.record(&txn.anchor, &txn.id, txn.min_ts, true)
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        let txn = evaluation.txn()?;
        // Few transactions last until their first heartbeat, and no cache holds a missing record
        // (RECORDS-6).
        let bound = evaluation.server.recorded.bound(evaluation.eval);
        let found = match self.one_phase && txn.began.min(txn.min_ts) > bound.raw() {
            true => None,
            false => record::get(&evaluation.eval.snapshot, &txn.anchor, &txn.id)?,
        };
        if let Some(found) = found.as_ref().filter(|found| is_finished(found)) {
            return match (self.commit, found.status()) {
                (true, TxnStatus::Aborted) => Err(aborted()),
                // Return the final record, which tells a late abort that the transaction committed.
                _ => Ok(answer(found.clone())),
            };
        }
        if found.is_none() && !self.one_phase {
            // Without a record, only the markers show whether the transaction has already ended. A
            // one-phase batch begins with that check.
            match evaluation.server.markers.creation(&txn.anchor, &txn.id, txn.min_ts) {
                // An earlier attempt has committed in one phase.
                Creation::Committed(ts) => return Ok(answer(committed_record(ts))),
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
        // A reader has ignored the intents at its timestamp. A commit at or below it would change
        // what that reader saw (PASS-1).
        if let Some(ts) = found.as_ref().and_then(|it| pushed_beyond(it, evaluation.write_ts))
            && !evaluation.server.env.mutation(Mutant::CommitBelowPush)
        {
            return Err(error(ErrorKind::RetryAt, ts, "a reader has passed the writes"));
        }
        // A write was pushed. Earlier reads hold only at the read timestamp, and only the gateway
        // has the read set with which to refresh them (RECORDS-3).
        if evaluation.write_ts != evaluation.read_ts {
            if !evaluation.request.can_forward
                && !evaluation.server.env.mutation(Mutant::CommitWithOldReads)
            {
                let message = "reads must be refreshed to the write timestamp";
                return Err(error(ErrorKind::RetryAt, evaluation.write_ts, message));
            }
            evaluation.read_ts = evaluation.write_ts;
        }
        // Check the deadline here, where the timestamp is final. The gateway's own check cannot
        // foresee a push in this batch.
        if self.deadline != 0 && evaluation.write_ts.raw() >= self.deadline {
            let message = "the commit would have been after its deadline";
            return Err(error(ErrorKind::DeadlineExceeded, Timestamp::ZERO, message));
        }
        let committed = TxnRecord {
            keys: self.keys.clone(),
            spans: self.spans.clone(),
            ignored: txn.ignored.clone(),
            min_ts: txn.min_ts,
            priority: txn.priority,
            heartbeat_ts: found.as_ref().map_or(0, |found| found.heartbeat_ts),
            ..committed_record(evaluation.write_ts)
        };
        if !self.one_phase {
            evaluation.put_record(txn, &committed);
            evaluation.batch_ts = evaluation.batch_ts.max(evaluation.write_ts);
            return evaluation.finish(&txn.id, committed, &self.resolve);
        }
        if let Some(receipt) = &self.receipt {
            evaluation.put_receipt(receipt, txn)?;
        }
        evaluation.commit_in_one_phase(&txn.id, &self.keys)?;
        if found.is_some() {
            // Remove the heartbeat's record. The marker below stops later heartbeats from
            // recreating it.
            record::remove(&mut evaluation.batch, txn.anchor.clone(), txn.id.clone());
            evaluation.batch_ts = evaluation.batch_ts.max(evaluation.now);
        }
        let (anchor, id) = (txn.anchor.clone(), txn.id.clone());
        if !evaluation.server.env.mutation(Mutant::OnePhaseForgotten) {
            let (ts, min_ts) = (evaluation.write_ts, Timestamp::from_raw(txn.min_ts));
            // The marker precedes the release of the locks.
            evaluation.effects.insert(0, Effect::Committed { anchor, id, ts, min_ts });
        }
        Ok(answer(committed))
    }
}

impl Evaluation<'_> {
    /// Writes the versions, and unlocks them and the `locked` keys, which are not written.
    pub(in crate::server) fn commit_in_one_phase(
        &mut self,
        id: &Bytes,
        locked: &[Bytes],
    ) -> Result<(), Stop> {
        let mut keys = locked.to_vec();
        keys.extend(self.versions.keys().cloned());
        self.note_committed();
        self.commit_versions()?;
        for key in locked {
            // These keys are not latched, so the snapshot cannot show whether a lock was spilled.
            if self.server.locks.is_replicated(key, id)
                || self.server.locks.may_be_spilled(key) && self.eval.descriptor.contains_key(key)
            {
                self.remove_lock(key, id, self.write_ts);
            }
        }
        self.remove_locks(&keys[locked.len()..], id, self.write_ts)?;
        self.effects.push(Effect::Release { id: id.clone(), keys });
        self.has_committed = true;
        Ok(())
    }

    /// Adds the proof of a one-phase commit to its command (RECEIPT-1).
    fn put_receipt(&mut self, receipt: &Receipt, txn: &TxnMeta) -> Result<(), Stop> {
        if !self.eval.descriptor.contains_key(&receipt.anchor) {
            return Err(error(ErrorKind::Invalid, Timestamp::ZERO, "the range has split"));
        }
        let (min_ts, output) =
            (receipt.issued, Some([&txn.id[..], &receipt.output[..]].concat().into()));
        let stored = TxnRecord { min_ts, output, ..committed_record(self.write_ts) };
        record::put(&mut self.batch, receipt.anchor.clone(), receipt.slot.clone(), &stored);
        Ok(())
    }

    fn commit_versions(&mut self) -> Result<(), Stop> {
        let versions = std::mem::take(&mut self.versions);
        self.batch.ops.reserve(2 * versions.len());
        for (key, NewVersion { value, newest, .. }) in versions {
            let version = Version::new(self.write_ts, self.written_by(), value);
            mvcc::put_version_over(&mut self.batch, key, &version, newest.as_ref());
            self.batch_ts = self.write_ts;
            // Versions moving to the history may make the command larger than the gateway expected.
            self.fits()?;
        }
        self.commit_deletions();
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
        // has resolved them. Without intents, the marker is enough.
        if !end.keys.is_empty() || !end.spans.is_empty() {
            self.put_record(txn, &record);
        } else if found.is_some() {
            record::remove(&mut self.batch, txn.anchor.clone(), txn.id.clone());
            self.batch_ts = self.batch_ts.max(self.now);
        }
        // The marker outlives the record, so a delayed heartbeat or commit cannot recreate it.
        self.refuse_record(txn.anchor.clone(), txn.id.clone(), txn.min_ts);
        self.effects.push(Effect::Release { id: txn.id.clone(), keys: end.keys.clone() });
        record
    }
}
