//! Serves a feed's request for all its ranges on this node ([`BatchRequest::is_node_wide`]).
//!
//! - NODE-FEED-1. Each range's spans are evaluated as an ordinary batch, at the request's
//!   timestamp. Spans that cannot be served here, or not at once, are returned unread.
//! - NODE-FEED-2. A waiting request reads nothing and promises nothing. It takes no latch and moves
//!   no writer, so a feed on idle ranges costs one read a second.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use kv::clock::Timestamp;
use kv::ids::RangeId;
use kv::rpc::RangeError;

use super::ServerState;
use super::command::MAX_ANSWER_BYTES;
use super::watch::MAX_WAIT;
use crate::api::{BatchError, BatchRequest, Changes, ErrorKind, Request, RequestKind, Response};

/// The ranges that are read at a time. Each may wait a consensus round for its latches.
const RANGES_AT_ONCE: usize = 8;

/// Returns one response for each request of a validated batch.
pub(super) async fn serve(
    server: &Arc<ServerState>,
    range: RangeId,
    request: &BatchRequest,
) -> Result<Result<Vec<Response>, BatchError>, RangeError> {
    let all: Option<Vec<_>> = request.requests.iter().map(changes_of).collect();
    let Some(all) = all.filter(|all| !all.is_empty()) else {
        let kind = ErrorKind::Invalid as i32;
        let message = "malformed request of a feed".into();
        return Ok(Err(BatchError { kind, message, ..BatchError::default() }));
    };
    if all.iter().all(|changes| changes.wait_ms > 0) {
        let is_written = wait(server, &all).await;
        let answer =
            |changes: &&Changes| if is_written { unread(changes) } else { Response::default() };
        return Ok(Ok(all.iter().map(answer).collect()));
    }
    read(server, range, request, &all).await.map(Ok)
}

fn changes_of(request: &Request) -> Option<&Changes> {
    match &request.kind {
        Some(RequestKind::Changes(changes)) => Some(changes),
        _ => None,
    }
}

fn unread(changes: &Changes) -> Response {
    Response { resume: changes.span.start.clone(), ..Response::default() }
}

/// Returns true as soon as a span may have changes, or false after the wait (NODE-FEED-2).
async fn wait(server: &ServerState, all: &[&Changes]) -> bool {
    let spans = all.iter().map(|it| (it.span.start.clone(), it.span.end.clone()));
    // A write lists its keys before it looks for watchers, so one of the two steps sees it.
    let watch = server.watchers.watch(spans.collect());
    let is_quiet = |it: &&Changes| {
        server.recent.is_quiet((&it.span.start, &it.span.end), Timestamp::from_raw(it.from_ts))
    };
    let wait = Duration::from_millis(all[0].wait_ms.into()).min(MAX_WAIT);
    !all.iter().all(is_quiet) || server.env.clock.timeout(wait, watch.woken()).await.is_some()
}

/// Evaluates the ranges until the response is full or due (NODE-FEED-1).
async fn read(
    server: &Arc<ServerState>,
    addressed: RangeId,
    request: &BatchRequest,
    all: &[&Changes],
) -> Result<Vec<Response>, RangeError> {
    let clock = &server.env.clock;
    let wait_ms = request.max_wait_ms.unwrap_or_default();
    let due = clock.monotonic() + Duration::from_millis(wait_ms.into()).min(MAX_WAIT);
    let mut reads = Vec::new();
    let mut rest = all;
    while let Some(first) = rest.first() {
        let local = server.ranges.local_range(&first.span.start);
        let is_inside = |it: &&&Changes| {
            local.as_ref().is_some_and(|range| range.contains_span(&it.span.start, &it.span.end))
        };
        let (own, later) = rest.split_at(rest.iter().take_while(is_inside).count().max(1));
        let range = if reads.is_empty() { Some(addressed) } else { local.map(|range| range.id()) };
        reads.push(async move { (own, read_range(server, range, request, own).await) });
        rest = later;
    }
    let mut reads = futures::stream::iter(reads).buffered(RANGES_AT_ONCE);
    let mut responses = Vec::with_capacity(all.len());
    let mut bytes = 0;
    while let Some((own, answers)) = reads.next().await {
        match answers {
            Ok(answers) if !answers.is_empty() => {
                bytes += answers.iter().map(prost::Message::encoded_len).sum::<usize>();
                responses.extend(answers);
            }
            // The router finds the leaseholder by the addressed range's refusals.
            Err(refusal) if responses.is_empty() => return Err(refusal),
            // The gateway learns of any other error when it asks the range itself.
            _ => responses.extend(own.iter().map(|it| unread(it))),
        }
        if bytes >= MAX_ANSWER_BYTES || clock.monotonic() >= due {
            break;
        }
    }
    responses.extend(all[responses.len()..].iter().map(|it| unread(it)));
    Ok(responses)
}

/// Evaluates one range's part of a batch. Returns no responses if it fails or has no replica here.
async fn read_range(
    server: &Arc<ServerState>,
    range: Option<RangeId>,
    whole: &BatchRequest,
    own: &[&Changes],
) -> Result<Vec<Response>, RangeError> {
    let Some(range) = range else { return Ok(Vec::new()) };
    let at_once = |it: &&Changes| RequestKind::Changes(Changes { wait_ms: 0, ..(*it).clone() });
    let part = BatchRequest {
        txn: whole.txn.clone(),
        requests: own.iter().map(|it| Request { kind: Some(at_once(it)) }).collect(),
        max_wait_ms: whole.max_wait_ms,
        may_pass: whole.may_pass,
        ..BatchRequest::default()
    };
    Ok(server.run_boxed(range, &part).await?.responses)
}
