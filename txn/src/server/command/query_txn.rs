//! Reads a transaction's record.
//!
//! - QUERY-TXN-1. A query settles a one-phase commit whose response was lost, if this leaseholder
//!   can know the outcome: a delivery in progress holds the record's latch until applied, and a
//!   later one is refused.
//! - QUERY-TXN-2. If no delivery has ended the transaction and its gateway can send another, the query
//!   leaves it open. A lost request is no reason for an abort.

use super::{BatchContext, Command};
use crate::api::{QueryTxn, Response, TxnRecord, TxnStatus};
use crate::mvcc::record;
use crate::server::evaluation::{Evaluation, Stop};
use crate::server::plan::Plan;
use crate::server::records::{answer, is_finished};
use crate::server::remnants::Creation;

impl Command for QueryTxn {
    fn declare(&self, plan: &mut Plan, _: BatchContext<'_>) -> Result<(), String> {
        plan.record(&self.anchor, &self.txn_id, self.min_ts, self.settle)
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        let anchor = &self.anchor;
        let id = &self.txn_id;
        let remnants = &evaluation.server.remnants;
        let is_open = remnants.creation(anchor, id, self.min_ts) == Creation::Allowed;
        let can_settle = match record::get(&evaluation.eval.snapshot, anchor, id)? {
            Some(found) if is_finished(&found) || !self.settle => return Ok(answer(found)),
            // The transaction has since moved on to a parallel commit. Its writes decide the outcome,
            // so the answer names them.
            Some(found) if found.status() == TxnStatus::Staging => {
                let record = TxnRecord { keys: Vec::new(), spans: Vec::new(), ..found };
                return Ok(Response { record: Some(Box::new(record)), ..Response::default() });
            }
            _ if self.may_resend && is_open => {
                let status = TxnStatus::Pending as i32;
                return Ok(answer(TxnRecord { status, ..TxnRecord::default() }));
            }
            // A one-phase commit would have removed this record, so none happened.
            Some(_) => {
                record::remove(&mut evaluation.batch, anchor.clone(), id.clone());
                evaluation.batch_ts = evaluation.batch_ts.max(evaluation.now);
                true
            }
            None => {
                // If this leaseholder remembers committing the transaction, report that commit.
                if let Creation::Committed(ts) = remnants.creation(anchor, id, 0) {
                    return Ok(answer(TxnRecord::committed(ts)));
                }
                // If the remnants already refuse the record, an earlier leaseholder may have
                // committed the transaction, and the outcome stays unknown, unless it was given up here.
                self.settle && (is_open || remnants.has_failed(anchor, id))
            }
        };
        if !can_settle {
            return Ok(answer(TxnRecord::default()));
        }
        // The answer below is true only if no delayed delivery can commit afterwards (QUERY-TXN-1).
        evaluation.refuse_record(anchor.clone(), id.clone(), self.min_ts);
        let status = TxnStatus::Aborted as i32;
        Ok(answer(TxnRecord { status, ..TxnRecord::default() }))
    }
}
