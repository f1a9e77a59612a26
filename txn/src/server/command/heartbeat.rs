//! Keeps a transaction alive.

use kv::mutant::Mutant;

use super::{BatchContext, Command};
use crate::api::{Heartbeat, Response, TxnRecord, TxnStatus};
use crate::mvcc::record;
use crate::server::evaluation::{Evaluation, Stop};
use crate::server::plan::Plan;
use crate::server::records::{aborted, answer, is_finished};
use crate::server::remnants::Creation;

impl Command for Heartbeat {
    fn declare(&self, plan: &mut Plan, batch: BatchContext<'_>) -> Result<(), String> {
        let txn = batch.anchored()?;
        plan.record(&txn.anchor, &txn.id, txn.min_ts, true)
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        let txn = evaluation.txn()?;
        let found = record::get(&evaluation.eval.snapshot, &txn.anchor, &txn.id)?;
        let mut record = match found {
            // The final status tells the coordinator to stop. It must not be overwritten
            // (RECORDS-2).
            Some(found) if is_finished(&found) => return Ok(answer(found)),
            Some(found) => found,
            None => match evaluation.server.remnants.creation(&txn.anchor, &txn.id, txn.min_ts) {
                Creation::Committed(ts) => return Ok(answer(TxnRecord::committed(ts))),
                // Recreating the record would revive a transaction that a pusher has treated as
                // aborted.
                Creation::Refused if !evaluation.server.env.mutation(Mutant::BeatAfterGivenUp) => {
                    return Err(aborted());
                }
                _ => TxnRecord {
                    status: TxnStatus::Pending as i32,
                    min_ts: txn.min_ts,
                    priority: txn.priority,
                    ..TxnRecord::default()
                },
            },
        };
        // Neither a late delivery nor a fast gateway clock may overstate liveness.
        let alive = self.now.min(evaluation.now.raw());
        record.heartbeat_ts = record.heartbeat_ts.max(alive);
        // Only a transaction that readers have pushed may make them wait (PASS-3).
        record.is_committing |= self.is_committing && record.pushed_above != 0;
        evaluation.put_record(txn, &record);
        Ok(answer(record))
    }
}
