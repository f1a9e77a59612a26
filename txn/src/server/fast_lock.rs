//! The fast path for local locking point reads, called directly by the gateway.
//!
//! It takes the steps of a batch with one locking `Get`, under the same latch, but builds no
//! request or response. Where the batch would wait, fail or demand a refresh, it gives up without
//! effect, and the gateway sends the batch.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv::api::Access;
use kv::clock::Timestamp;
use kv::keys;

use super::ServerState;
use super::markers::Creation;
use super::read::answer;
use super::wait::alone;
use crate::api::{FastRead, Get, LockMode, RequestKind, TxnMeta};
use crate::concurrency::{LatchSpan, owned};
use crate::mvcc::{Owners, Reader, Uncertainty};

/// See [`crate::api::LocalServer::fast_lock`].
pub(super) fn try_lock(
    server: &ServerState,
    txn: &TxnMeta,
    key: &Bytes,
    mode: LockMode,
) -> Option<FastRead> {
    if mode.replicated || !server.env.tasks.is_running() {
        return None;
    }
    let span = LatchSpan { start: key.clone(), end: keys::successor(key), write: true };
    let (_latch, wait) = server.latches.enter(std::slice::from_ref(&span));
    if wait.is_some() {
        return None;
    }
    let read_ts = Timestamp::from_raw(txn.read_ts);
    let eval = server.ranges.begin_here(&Access::read((key, &span.end), read_ts))?;
    if server.unread.has(&eval.descriptor)
        || server.ended.has(&txn.id)
        || !server.locks.has_room(key, false)
        || server.locks.has_spilled(key, &span.end)
        || !server.locks.admits(key, &txn.id, mode.strength(), None)
        // The batch decides whether the transaction needs a new ID (A7 of `coordinator::async_locks`).
        || mode.is_async
            && *key == txn.anchor
            && server.markers.creation(key, &txn.id, txn.min_ts) == Creation::Refused
    {
        return None;
    }
    let reader = Reader {
        snapshot: &eval.snapshot,
        has_intents: server.may_have_intents(&eval.descriptor),
        overlay: &BTreeMap::new(),
        txn_id: &txn.id,
        sequence: txn.sequence,
        ignored: &txn.ignored,
        owners: &Owners::default(),
        read_ts,
        uncertainty: Uncertainty::NONE,
        dead: &[],
        dead_min: usize::MAX,
        lock: Some(mode.strength()),
    };
    // The fallback batch meets the same error and stops the store.
    let (value, mut outcome) = reader.value(key).ok()?;
    if !outcome.conflicts.is_empty() || outcome.uncertain.is_some() {
        return None;
    }
    let now = server.env.clock.now();
    let (lock, since) =
        ((mode.number, mode.strength()), (mode.is_async || txn.stores_locks).then_some(read_ts));
    server.locks.acquire_since(key, &owned(txn), lock, now, since);
    server.reads.add_key(key, read_ts, Some(&txn.id));
    if server.env.tasks.observer().is_some()
        && let Some(server) = server.own.upgrade()
    {
        // The simulator checks the equivalent batch.
        let get = Get { key: key.clone(), lock: true, mode: Some(mode) };
        let request = alone(Some(txn.clone()), RequestKind::Get(get));
        if let Some(value) = &value {
            outcome.rows.push(key, value);
        }
        let responses = [answer(&request, outcome)];
        server.report_evaluation(&eval, &request, (now, read_ts), Ok(&responses));
    }
    Some(FastRead { value })
}
