//! Reads a span's committed changes, for change feeds.
//!
//! - COMMAND-CHANGES-1. No further commit can occur in the span at or below the response's
//!   timestamp, because the request enters the timestamp cache like a scan. Feeds thus need no
//!   coordination with writers, and the guarantee survives lease changes.
//! - COMMAND-CHANGES-2. The response is that of a scan. The request reads fewer keys only where the
//!   list of [recent writes](crate::server::recent_writes) is complete, or a segment has no later
//!   version.

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::engine::EngineError;
use kv::env::Env;
use kv::mutant::Mutant;

use super::get::MAX_ANSWER_BYTES;
use super::{BatchContext, Command};
use crate::api::{Changes, ErrorKind, Response, Span};
use crate::mvcc::{Candidates, ChangeQuery, Changed};
use crate::observer::{self, TxnEvent};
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
        let start = &self.span.start;
        let end = &self.span.end;
        if evaluation.answer_bytes >= MAX_ANSWER_BYTES {
            // The batch's earlier spans have filled the response.
            return Ok(Response { resume: start.clone(), ..Response::default() });
        }
        let times = (Timestamp::from_raw(self.from_ts), evaluation.read_ts);
        let server = evaluation.server;
        let eval = evaluation.eval;
        let bound = server.newest.bound(eval);
        let candidates = server.recent.candidates(eval, (start, end), times.0);
        let candidates =
            candidates.or_else(|| (bound <= times.0).then(|| Candidates::nothing(end)));
        let owners = evaluation.owners;
        let with_old_values = self.with_old_values;
        let query = ChangeQuery { snapshot: &eval.snapshot, owners, times, with_old_values };
        let found = find(&server.env, query, (start, end), candidates)?;
        if !found.conflicts.is_empty() {
            evaluation.discovered(&found.conflicts);
            return Err(Stop::Conflict(Conflict::Intents { found: found.conflicts, mode: None }));
        }
        if found.is_too_much {
            let message = "too many versions of one key in the interval";
            return Err(error(ErrorKind::TooLarge, Timestamp::ZERO, message));
        }
        let reach = found.resume.as_ref().unwrap_or(end);
        server.recent.follow(eval, (start, reach), &found.seen);
        if !server.env.mutation(Mutant::FeedWithoutReads) {
            evaluation.reads.push((start.clone(), reach.clone()));
        }
        for change in &found.changes {
            evaluation.answer_bytes += prost::Message::encoded_len(change);
        }
        Ok(answer(found))
    }
}

/// Returns a span's first changes. In the simulator, reports them with those of a scan
/// (COMMAND-CHANGES-2).
pub(in crate::server) fn find(
    env: &Env,
    query: ChangeQuery<'_>,
    (start, end): (&Bytes, &Bytes),
    candidates: Option<Candidates>,
) -> Result<Changed, EngineError> {
    let candidates = match candidates {
        Some(known) => known,
        None => {
            let spans = query.snapshot.written_after((start, end), query.times.0)?;
            Candidates { spans, ..Candidates::nothing(end) }
        }
    };
    let is_scan = matches!(&candidates.spans[..], [(from, to)] if from == start && to == end)
        && candidates.intents.is_none();
    let is_observed = !is_scan && env.tasks.observer().is_some();
    let found = query.first((start, end), Some(candidates))?;
    let reach = found.resume.as_ref().unwrap_or(end);
    // The scan may meet a damaged block that the request does not need.
    if is_observed
        && found.is_whole()
        && let Ok(scanned) = query.scan_all((start, reach))
    {
        let span = Span { start: start.clone(), end: reach.clone() };
        let listed = found.changes.clone();
        observer::report(env, || TxnEvent::ChangesListed { span, listed, scanned });
    }
    Ok(found)
}

/// Builds the response.
pub(in crate::server) fn answer(found: Changed) -> Response {
    let resume = found.resume.unwrap_or_default();
    Response { changes: found.changes, later_ts: found.later.raw(), resume, ..Response::default() }
}
