//! Finalizes a staged transaction once the outcome of its writes is known.
//!
//! - RECOVER-1. The outcome applies only to the staged timestamp. If the coordinator has since
//!   moved or finalized the record, it stays unchanged.

use super::{BatchContext, Command};
use crate::api::{Recover, Response, TxnRecord, TxnStatus};
use crate::mvcc::record;
use crate::server::evaluation::{Evaluation, Stop};
use crate::server::plan::Plan;
use crate::server::records::answer;

impl Command for Recover {
    fn declare(&self, plan: &mut Plan, _: BatchContext<'_>) -> Result<(), String> {
        self.resolve.iter().try_for_each(|key| plan.key(key, true))?;
        plan.record(&self.anchor, &self.txn_id, self.min_ts, true)
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        let anchor = &self.anchor;
        let id = &self.txn_id;
        let Some(found) = record::get(&evaluation.eval.snapshot, anchor, id)? else {
            // Finished, and collected.
            return Ok(answer(TxnRecord::default()));
        };
        // The queried writes decide only the attempt that was staged at this timestamp (RECOVER-1).
        if found.status() != TxnStatus::Staging || found.commit_ts != self.staged_ts {
            return Ok(answer(found));
        }
        let status = if self.committed { TxnStatus::Committed } else { TxnStatus::Aborted };
        let commit_ts = if self.committed { found.commit_ts } else { 0 };
        let record = TxnRecord { status: status as i32, commit_ts, in_flight: Vec::new(), ..found };
        record::put(&mut evaluation.batch, anchor.clone(), id.clone(), &record);
        evaluation.batch_ts = evaluation.batch_ts.max(evaluation.now);
        if !self.committed {
            // Once the record is collected, only the remnant stops a delayed request from staging it
            // again.
            evaluation.refuse_record(anchor.clone(), id.clone(), self.min_ts);
        }
        evaluation.finish(id, record, &self.resolve)
    }
}
