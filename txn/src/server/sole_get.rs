//! Serves another node's plain point read by the [fast path](super::fast_read).

use kv::ids::RangeId;

use super::ServerState;
use super::plan::check_txn;
use super::read::answer;
use crate::api::{
    BatchRequest, BatchResponse, Get, LocalServer, MAX_KEY_BYTES, Request, RequestKind,
};
use crate::mvcc::Outcome;

/// Returns `None` if the batch needs an ordinary evaluation, which also reports any error.
pub(super) fn try_serve(
    server: &ServerState,
    range: RangeId,
    request: &BatchRequest,
) -> Option<BatchResponse> {
    let [Request { kind: Some(RequestKind::Get(Get { key, lock: false, mode: None })) }] =
        &request.requests[..]
    else {
        return None;
    };
    // A transaction with an anchor may have intents, which only an evaluation identifies.
    let txn = request.txn.as_ref().filter(|txn| txn.anchor.is_empty() && !request.of_past)?;
    if key.len() > MAX_KEY_BYTES
        || check_txn(txn).is_err()
        // A refusal corrects the gateway's descriptor.
        || server.ranges.local_range(key)?.id() != range
    {
        return None;
    }
    // The clock reading precedes the read, as the hazard of `txn::server` requires.
    let now = server.env.clock.now();
    let read = server.fast_read(txn, server.observed(request), key, false)?;
    let mut outcome = Outcome::default();
    if let Some(value) = &read {
        outcome.rows.push(key, value);
    }
    Some(BatchResponse {
        now: now.raw(),
        read_ts: txn.read_ts,
        write_ts: txn.write_ts.max(txn.read_ts),
        responses: vec![answer(request, outcome)],
        ..BatchResponse::default()
    })
}
