//! Serves another node's plain point reads and draws by the [fast path](super::fast_read).

use bytes::Bytes;
use kv::ids::RangeId;
use kv::keys::successor;

use super::ServerState;
use super::command::MAX_ANSWER_BYTES;
use super::fast_read::read_rows;
use super::plan::check_txn;
use crate::api::{
    BatchRequest, BatchResponse, Get, LocalServer, MAX_KEY_BYTES, Request, RequestKind, Response,
};
use crate::rows::Rows;

/// The most keys that are read before their sizes are known.
const MAX_KEYS: usize = 16;

fn key_of(request: &Request) -> Option<&Bytes> {
    match &request.kind {
        Some(RequestKind::Get(Get { key, lock: false, mode: None })) => {
            (key.len() <= MAX_KEY_BYTES).then_some(key)
        }
        _ => None,
    }
}

/// Returns `None` if the batch needs an ordinary evaluation, which also reports any error.
pub(super) fn try_serve(
    server: &ServerState,
    range: RangeId,
    request: &BatchRequest,
) -> Option<BatchResponse> {
    let gets = &request.requests;
    if let [Request { kind: Some(RequestKind::Draw(draw)) }] = &gets[..]
        && draw.key.len() <= MAX_KEY_BYTES
        && server.ranges.local_range(&draw.key)?.id() == range
    {
        let now = server.env.clock.now().raw();
        let drawn = Some(Box::new(server.fast_draw(draw)?));
        let responses = vec![Response { drawn, ..Response::default() }];
        return Some(BatchResponse { now, responses, ..BatchResponse::default() });
    }
    let (first, last) = (key_of(gets.first()?)?, key_of(gets.last()?)?);
    // A transaction with an anchor may have intents, which only an evaluation identifies.
    let txn = request.txn.as_ref().filter(|txn| txn.anchor.is_empty() && !request.of_past)?;
    let keys = gets.iter().take(MAX_KEYS).map_while(key_of);
    let keys: Vec<&[u8]> = keys.map(|key| &key[..]).collect();
    if keys.len() < gets.len()
        || !keys.is_sorted_by(|a, b| a < b)
        || check_txn(txn).is_err()
        // A refusal corrects the gateway's descriptor.
        || server.ranges.local_range(first).is_none_or(|it| it.id() != range || !it.contains_key(last))
    {
        return None;
    }
    // The clock reading precedes the read, as the hazard of `txn::server` requires.
    let now = server.env.clock.now();
    let observed = server.observed(request);
    let mut rows = match keys.len() {
        1 => {
            let read = server.fast_read(txn, observed, first, false, None)?;
            read.iter().map(|value| (first, value)).collect::<Rows>()
        }
        _ => read_rows(server, txn, observed, (first, &successor(last)), &keys, false, None)
            .filter(|rows| rows.bytes() < MAX_ANSWER_BYTES)?,
    };
    let answer = |key: &[u8]| {
        let exists = rows.iter().next().is_some_and(|row| row.0 == key);
        let row = rows.take(usize::from(exists));
        match request.packs_rows {
            true => Response { rows: row.packed(), ..Response::default() },
            false => Response { listed: row.to_vec(), ..Response::default() },
        }
    };
    Some(BatchResponse {
        now: now.raw(),
        read_ts: txn.read_ts,
        write_ts: txn.write_ts.max(txn.read_ts),
        responses: keys.into_iter().map(answer).collect(),
        ..BatchResponse::default()
    })
}
