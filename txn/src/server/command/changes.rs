//! Reads a span's committed changes, for change feeds.
//!
//! - F1. No further commit can occur in the span at or below the response's timestamp, because the
//!   request enters the timestamp cache like a scan. Feeds thus need no coordination with writers,
//!   and the guarantee survives lease changes.

use kv::clock::Timestamp;
use kv::mutant::Mutant;

use super::get::MAX_ANSWER_BYTES;
use super::{BatchContext, Command};
use crate::api::{Changes, ErrorKind, Response};
use crate::mvcc::{self, Changed};
use crate::server::evaluation::{Conflict, Evaluation, Stop, error};
use crate::server::plan::Plan;

impl Command for Changes {
    fn declare(&self, plan: &mut Plan, batch: BatchContext<'_>) -> Result<(), String> {
        batch.txn()?;
        plan.reads = true;
        let from = Timestamp::from_raw(self.from_ts);
        plan.refreshes_from = Some(plan.refreshes_from.map_or(from, |ts| ts.min(from)));
        plan.span(&self.span, false)
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        let (start, end) = (&self.span.start, &self.span.end);
        if evaluation.answer_bytes >= MAX_ANSWER_BYTES {
            // The batch's earlier spans have filled the response.
            return Ok(Response { resume: start.clone(), ..Response::default() });
        }
        let times = (Timestamp::from_raw(self.from_ts), evaluation.read_ts);
        let snapshot = &evaluation.eval.snapshot;
        let found = mvcc::changes(snapshot, evaluation.owners, (start, end), times)?;
        if !found.conflicts.is_empty() {
            evaluation.discovered(&found.conflicts);
            return Err(Stop::Conflict(Conflict::Intents { found: found.conflicts, mode: None }));
        }
        if found.is_too_much {
            let message = "too many versions of one key in the interval";
            return Err(error(ErrorKind::TooLarge, Timestamp::ZERO, message));
        }
        if !evaluation.server.env.mutation(Mutant::FeedWithoutReads) {
            let reach = found.resume.as_ref().unwrap_or(end);
            evaluation.reads.push((start.clone(), reach.clone()));
        }
        for change in &found.changes {
            evaluation.answer_bytes +=
                change.key.len() + change.value.as_ref().map_or(0, |it| it.len());
        }
        Ok(answer(found))
    }
}

/// Builds the response.
pub(in crate::server) fn answer(found: Changed) -> Response {
    let resume = found.resume.unwrap_or_default();
    Response { changes: found.changes, resume, ..Response::default() }
}
