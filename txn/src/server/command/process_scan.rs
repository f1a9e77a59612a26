//! Validates a processed scan. `server::processed_scan` runs it, outside the batch's evaluation.

use kv::clock::Timestamp;

use super::{BatchContext, Command};
use crate::api::{ErrorKind, ProcessScan, Response};
use crate::concurrency::CHUNK_ROWS;
use crate::server::evaluation::{Evaluation, Stop, error};
use crate::server::plan::Plan;

impl Command for ProcessScan {
    fn declare(&self, plan: &mut Plan, batch: BatchContext<'_>) -> Result<(), String> {
        batch.txn()?;
        if self.max_chunks == 0 || !(1..=CHUNK_ROWS).contains(&self.chunk_rows) {
            return Err("invalid chunk size or count in a processed scan".into());
        }
        plan.reads = true;
        plan.span(&self.span, false)
    }

    fn evaluate(&self, _: &mut Evaluation<'_>) -> Result<Response, Stop> {
        let message = "a processed scan must be alone in its batch";
        Err(error(ErrorKind::Invalid, Timestamp::ZERO, message))
    }
}
