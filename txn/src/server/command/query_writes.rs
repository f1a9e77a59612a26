//! Checks a staged transaction's in-flight writes, for parallel commit recovery.
//!
//! - QUERY-WRITES-1. A missing write can never succeed at or below the queried timestamp, because
//!   the query enters the timestamp cache as another transaction's read.

use kv::clock::Timestamp;
use kv::keys;
use kv::mutant::Mutant;

use super::{BatchContext, Command};
use crate::api::{MAX_ONE_PHASE_WRITES, QueryWrites, Response};
use crate::mvcc::intent;
use crate::server::evaluation::{Evaluation, Stop};
use crate::server::plan::{Plan, check_id};

impl Command for QueryWrites {
    fn declare(&self, plan: &mut Plan, batch: BatchContext<'_>) -> Result<(), String> {
        check_id(&self.txn_id)?;
        // A transaction may write at the timestamp of its own read, which would defeat
        // QUERY-WRITES-1.
        if batch.txn()?.id == self.txn_id {
            return Err("a transaction cannot query its own writes".into());
        }
        if self.writes.is_empty() || self.writes.len() > MAX_ONE_PHASE_WRITES {
            return Err(format!("invalid number of queried writes: {}", self.writes.len()));
        }
        // Only current intents matter, so the GC threshold does not apply.
        plan.acts = plan.acts.max(Some(Timestamp::ZERO));
        self.writes.iter().try_for_each(|write| plan.key(&write.key, false))
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        let mut is_missing = false;
        for write in &self.writes {
            let found = intent::get(&evaluation.eval.snapshot, &write.key)?;
            let is_there = found.is_some_and(|intent| {
                intent.txn.id == self.txn_id
                    // An intent that was pushed above the staged timestamp cannot commit there.
                    && intent.ts() <= evaluation.read_ts
                    // The intent may hold only an earlier write of the same transaction.
                    && intent.has(write.sequence)
            });
            if !is_there {
                is_missing = true;
                // The write may still be in transit. This read forces it above the staged timestamp
                // (QUERY-WRITES-1).
                if !evaluation.server.env.mutation(Mutant::RecoverWithoutReads) {
                    let end = keys::successor(&write.key);
                    evaluation.reads.push((write.key.clone(), end));
                }
            }
        }
        Ok(Response { is_missing, ..Response::default() })
    }
}
