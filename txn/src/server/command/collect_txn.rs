//! Removes the record of a finished transaction.

use kv::clock::Timestamp;

use super::{BatchContext, Command};
use crate::api::{CollectTxn, ErrorKind, RECEIPT_AGE, Response};
use crate::mvcc::record;
use crate::server::evaluation::{Evaluation, Stop, error};
use crate::server::plan::Plan;
use crate::server::records::{answer, is_finished};

impl Command for CollectTxn {
    fn declare(&self, plan: &mut Plan, _: BatchContext<'_>) -> Result<(), String> {
        plan.record(&self.anchor, &self.txn_id, 0, true)
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        let anchor = &self.anchor;
        let id = &self.txn_id;
        let Some(found) = record::get(&evaluation.eval.snapshot, anchor, id)? else {
            return Ok(Response::default());
        };
        // Removing a staging record could lose an acknowledged commit.
        if !is_finished(&found) {
            let message = "the record of an unfinished transaction cannot be collected";
            return Err(error(ErrorKind::Invalid, Timestamp::ZERO, message));
        }
        // The collector may have seen an earlier receipt in this slot (RECEIPT-2).
        if found.output.is_some() && evaluation.now.saturating_sub(RECEIPT_AGE).raw() < found.min_ts
        {
            return Ok(answer(found));
        }
        record::remove(&mut evaluation.batch, anchor.clone(), id.clone());
        evaluation.batch_ts = evaluation.batch_ts.max(evaluation.now);
        // Without the remnant, a delayed heartbeat could recreate the record as pending.
        evaluation.refuse_record(anchor.clone(), id.clone(), found.min_ts);
        Ok(answer(found))
    }
}
