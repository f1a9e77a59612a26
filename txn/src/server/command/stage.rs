//! Writes the staging record of a parallel commit (RECORDS-5).
//!
//! - STAGE-1. The record is staged only at the timestamp at which all reads are valid.

use kv::clock::Timestamp;
use kv::mutant::Mutant;

use super::{BatchContext, Command};
use crate::api::{ErrorKind, MAX_ONE_PHASE_WRITES, Response, Stage, TxnRecord, TxnStatus};
use crate::mvcc::record;
use crate::server::evaluation::{Evaluation, Stop, error};
use crate::server::plan::Plan;
use crate::server::records::{aborted, answer, is_finished, pushed_beyond};
use crate::server::remnants::Creation;

impl Command for Stage {
    fn declare(&self, plan: &mut Plan, batch: BatchContext<'_>) -> Result<(), String> {
        let txn = batch.anchored()?;
        if self.writes.len() > MAX_ONE_PHASE_WRITES {
            return Err(format!("too many in-flight writes: {}", self.writes.len()));
        }
        if txn.read_ts != txn.write_ts {
            return Err("staging requires equal read and write timestamps".into());
        }
        plan.record(&txn.anchor, &txn.id, txn.min_ts, true)
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        let txn = evaluation.txn()?;
        let found = record::get(&evaluation.eval.snapshot, &txn.anchor, &txn.id)?;
        // A delayed or resent request must not reopen a finalized record (RECORDS-2).
        if let Some(found) = found.as_ref().filter(|found| is_finished(found)) {
            return Ok(answer(found.clone()));
        }
        if let Some(found) = &found
            && pushed_beyond(found, Timestamp::from_raw(txn.write_ts)).is_some()
            && !evaluation.server.env.mutation(Mutant::StageBelowPush)
        {
            // The pending record tells the coordinator to continue in two phases.
            return Ok(answer(found.clone()));
        }
        if found.is_none() {
            // Staging creates the record, so it obeys the remnants like a commit does.
            match evaluation.server.remnants.creation(&txn.anchor, &txn.id, txn.min_ts) {
                Creation::Allowed => {}
                Creation::Committed(ts) => return Ok(answer(TxnRecord::committed(ts))),
                Creation::Refused => return Err(aborted()),
            }
        }
        // Recovery can commit a staged record without the coordinator, and does not know the
        // deadline.
        if self.deadline != 0 && txn.write_ts >= self.deadline {
            let message = "the commit would have been after its deadline";
            return Err(error(ErrorKind::DeadlineExceeded, Timestamp::ZERO, message));
        }
        let staged = TxnRecord {
            status: TxnStatus::Staging as i32,
            commit_ts: txn.write_ts,
            // Staging counts as a heartbeat, so that pushers do not start recovery at once.
            heartbeat_ts: evaluation.now.raw(),
            keys: self.keys.clone(),
            spans: self.spans.clone(),
            min_ts: txn.min_ts,
            priority: txn.priority,
            ignored: txn.ignored.clone(),
            in_flight: self.writes.clone(),
            ..TxnRecord::default()
        };
        evaluation.put_record(txn, &staged);
        evaluation.batch_ts = evaluation.batch_ts.max(evaluation.write_ts);
        Ok(answer(staged))
    }
}
