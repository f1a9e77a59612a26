//! Decodes another node's requests into the calls of a [`Leaseholder`].

use std::sync::Arc;

use bytes::Bytes;
use kv::ids::RangeId;
use kv::rpc::RangeError;

use super::command::MAX_ANSWER_BYTES;
use super::plan::{after, check_txn};
use super::{ServerState, invalid};
use crate::api::{
    BatchRequest, BatchResponse, Commit, Get, Leaseholder, LockOn, MAX_KEY_BYTES, ReadBy, ReadFor,
    Request, RequestKind, Response, TxnMeta, Values,
};
use crate::concurrency::owned;
use crate::rows::Rows;

/// The most keys that are read before their sizes are known.
const MAX_KEYS: usize = 16;

/// Serves a batch that has the commit `decoded`.
pub(super) async fn commit(
    server: &Arc<ServerState>,
    range: RangeId,
    batch: &BatchRequest,
    decoded: Result<Commit, String>,
) -> Result<BatchResponse, RangeError> {
    let now = server.env.clock.now().raw();
    let committed = match decoded {
        Ok(commit) => server.commit_in_one_phase(range, &commit).await?,
        Err(message) => Err(invalid(message)),
    };
    let (ts, responses, error) = match committed {
        Ok(ts) => (ts.raw(), Commit::responses(batch, ts), None),
        Err(error) => (0, Vec::new(), Some(error)),
    };
    Ok(BatchResponse { now, read_ts: ts, write_ts: ts, responses, error, ..Default::default() })
}

/// Serves a draw, a lock or some plain gets. Returns `None` if the batch is something else or must
/// wait. Its evaluation then also reports any error.
pub(super) fn serve_at_once(
    server: &ServerState,
    range: RangeId,
    batch: &BatchRequest,
) -> Option<BatchResponse> {
    // A resend probably waits again, and its attempt here would count as the table's traffic.
    if !batch.tickets.is_empty() {
        return None;
    }
    let first = key_of(batch.requests.first()?)?;
    let last = key_of(batch.requests.last()?)?;
    // A refusal corrects the gateway's descriptor.
    server.ranges.local_range(first).filter(|it| it.id() == range && it.contains_key(last))?;
    if let [Request { kind: Some(RequestKind::Draw(draw)) }] = &batch.requests[..] {
        let now = server.env.clock.now().raw();
        let drawn = Some(Box::new(server.draw(draw).ok()?));
        let responses = vec![Response { drawn, ..Response::default() }];
        return Some(BatchResponse { now, responses, ..BatchResponse::default() });
    }
    let txn = batch.txn.as_ref().filter(|txn| !batch.of_past && check_txn(txn).is_ok())?;
    let locking = match &batch.requests[..] {
        [Request { kind: Some(RequestKind::Get(get)) }] => Some(get).filter(|get| get.lock),
        _ => None,
    };
    // A lock needs an anchor. A reader with one may have intents, which only an evaluation identifies.
    if locking.is_some() == txn.anchor.is_empty() {
        return None;
    }
    // The clock reading precedes the read, as the hazard of `txn::server` requires.
    let now = server.env.clock.now().raw();
    let mut rows = match locking {
        Some(get) => lock(server, txn, get)?,
        None => read(server, txn, batch)?,
    };
    let answer = |key: &Bytes| {
        let exists = rows.iter().next().is_some_and(|row| row.0 == key);
        let row = rows.take(usize::from(exists));
        match batch.packs_rows {
            true => Response { rows: row.packed(), ..Response::default() },
            false => Response { listed: row.to_vec(), ..Response::default() },
        }
    };
    Some(BatchResponse {
        now,
        read_ts: txn.read_ts,
        write_ts: txn.write_ts.max(txn.read_ts),
        responses: batch.requests.iter().filter_map(key_of).map(answer).collect(),
        ..BatchResponse::default()
    })
}

fn key_of(request: &Request) -> Option<&Bytes> {
    let key = match &request.kind {
        Some(RequestKind::Get(get)) => &get.key,
        Some(RequestKind::Draw(draw)) => &draw.key,
        _ => return None,
    };
    (key.len() <= MAX_KEY_BYTES).then_some(key)
}

fn lock(server: &ServerState, txn: &TxnMeta, get: &Get) -> Option<Rows> {
    let mode = get.mode.unwrap_or_default();
    // Only a request can arrive after the rollback of its savepoint.
    if mode.withdraws_announcement || server.ended.has_number(&txn.id, mode.number) {
        return None;
    }
    let keys = std::slice::from_ref(&get.key);
    let mut found = Values::new();
    server.lock(&owned(txn), keys, mode, LockOn::Row, &mut found).ok()?;
    Some(found.iter().flatten().map(|value| (&get.key, value)).collect())
}

fn read(server: &ServerState, txn: &TxnMeta, batch: &BatchRequest) -> Option<Rows> {
    let is_plain = |request: &&Request| {
        matches!(request.kind, Some(RequestKind::Get(Get { lock: false, mode: None, .. })))
    };
    let keys = batch.requests.iter().take(MAX_KEYS).filter(is_plain).filter_map(key_of);
    let slices: Vec<&[u8]> = keys.clone().map(|key| &key[..]).collect();
    if slices.len() < batch.requests.len() || !slices.is_sorted_by(|a, b| a < b) {
        return None;
    }
    let by = ReadBy { txn, observed: server.observed(batch), series: None };
    let first = keys.min()?;
    let [_, .., last] = slices[..] else {
        let value = server.read(by, first, ReadFor::Value).ok()?;
        return Some(value.iter().map(|value| (first, value)).collect());
    };
    let rows = server.read_in_range(by, (first, &after(last)), &slices, false).ok()?;
    (rows.bytes() < MAX_ANSWER_BYTES).then_some(rows)
}
