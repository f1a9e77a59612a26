//! Long polling for change feeds.
//!
//! A waiting [`Changes`] request reads at this node's current time, and is answered as soon as
//! there are changes or its wait expires. While waiting it holds no latch, evaluation slot or lock.

use std::sync::Arc;
use std::time::Duration;

use kv::ids::RangeId;
use kv::rpc::RangeError;

use super::ServerState;
use crate::api::{BatchRequest, BatchResponse, Changes, RequestKind};

/// Cap on the requested wait, so that the caller can detect a dead node.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(1);

/// Returns whether a batch comes from a change feed.
pub(super) fn is_feed(request: &BatchRequest) -> bool {
    matches!(
        request.requests.first().and_then(|it| it.kind.as_ref()),
        Some(RequestKind::Changes(_))
    )
}

/// Returns one request that covers a batch of [`Changes`], if the batch may wait.
pub(super) fn waiting_request(request: &BatchRequest) -> Option<Changes> {
    let mut cover: Option<Changes> = None;
    for request in &request.requests {
        let Some(RequestKind::Changes(changes)) = &request.kind else { return None };
        if changes.wait_ms == 0 {
            return None;
        }
        let cover = cover.get_or_insert_with(|| changes.clone());
        cover.span.start = cover.span.start.clone().min(changes.span.start.clone());
        cover.span.end = cover.span.end.clone().max(changes.span.end.clone());
        cover.from_ts = cover.from_ts.max(changes.from_ts);
    }
    cover.filter(|_| !request.is_node_wide)
}

/// Answers when there are changes.
pub(super) async fn long_poll(
    server: &Arc<ServerState>,
    range: RangeId,
    request: &BatchRequest,
    changes: Changes,
) -> Result<BatchResponse, RangeError> {
    let clock = &server.env.clock;
    let wait = Duration::from_millis(changes.wait_ms.into()).min(MAX_WAIT);
    let end = clock.monotonic() + wait;
    let watch = server.watchers.watch(vec![(changes.span.start, changes.span.end)]);
    loop {
        let now = clock.now().raw().max(changes.from_ts);
        let mut look = request.clone();
        for request in &mut look.requests {
            if let Some(RequestKind::Changes(changes)) = &mut request.kind {
                changes.wait_ms = 0;
            }
        }
        if let Some(txn) = &mut look.txn {
            txn.read_ts = now;
            txn.write_ts = now;
            txn.global_limit = now;
        }
        let response = server.run_boxed(range, &look).await?;
        let is_empty = |one: &crate::api::Response| one.changes.is_empty() && one.resume.is_empty();
        let left = end.saturating_sub(clock.monotonic());
        if response.error.is_some() || !response.responses.iter().all(is_empty) || left.is_zero() {
            return Ok(response);
        }
        // Read again after either a wakeup or a timeout.
        let _ = clock.timeout(left, watch.woken()).await;
    }
}
