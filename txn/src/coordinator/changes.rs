//! Asks whether other transactions have written keys, without reading them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::keys::successor;

use super::TxnHandle;
use super::error::TxnError;
use super::refresh::Reads;
use super::sender::{FanOutDeadline, request};
use super::spans::SpanSet;
use crate::api::{BatchRequest, KeyChange, Refresh, RequestKind, Span};

/// Returns those locked keys that may have changed after `from`. Each must have a value.
#[kv::boxed]
pub async fn find_changes(
    txn: &mut TxnHandle,
    keys: Vec<Bytes>,
    from: Timestamp,
) -> Result<BTreeMap<Bytes, KeyChange>, TxnError> {
    txn.ensure_open()?;
    let kind = Refresh { from_ts: from.raw(), inspects_versions: true, ..Refresh::default() };
    let found = ask_each(txn, keys, kind).await;
    txn.settle(found)
}

/// Returns exactly those keys that others have written after `from`, up to the read timestamp.
#[kv::boxed]
pub async fn find_written(
    txn: &mut TxnHandle,
    keys: Vec<Bytes>,
    from: Timestamp,
) -> Result<Vec<Bytes>, TxnError> {
    txn.ensure_open()?;
    let kind = Refresh { from_ts: from.raw(), reports_change: true, ..Refresh::default() };
    let found = ask_each(txn, keys, kind).await;
    txn.settle(found).map(|found| found.into_keys().collect())
}

/// Sends a request like `kind` for each key, and returns the changes.
async fn ask_each(
    txn: &mut TxnHandle,
    mut keys: Vec<Bytes>,
    kind: Refresh,
) -> Result<BTreeMap<Bytes, KeyChange>, TxnError> {
    keys.sort_unstable();
    keys.dedup();
    let ask = |key: &Bytes| {
        let span = Span { start: key.clone(), end: successor(key) };
        request(RequestKind::Refresh(Refresh { span, ..kind.clone() }))
    };
    let blank = BatchRequest { may_pass: true, ..txn.state.fixed_batch(Vec::new()) };
    let batch = |keys: &[Bytes]| {
        let requests = keys.iter().map(ask).collect();
        BatchRequest { requests, ..blank.clone() }
    };
    let each = txn.op_deadline().saturating_sub(txn.sender.env.clock.monotonic());
    let bound = FanOutDeadline { each, end: txn.deadline.unwrap_or(Duration::MAX) };
    let sent = txn.sender.fan_out(keys, bound, batch);
    let answers = txn.unless_aborted(sent).await?.map_err(TxnError::from_send)?;
    let mut changes = BTreeMap::new();
    for (keys, answer) in answers {
        txn.state.learn(&answer);
        if let Some(error) = &answer.response.error {
            return Err(txn.refusal(error));
        }
        let found = keys.into_iter().zip(answer.response.responses.iter().map(|it| it.change()));
        changes.extend(found.filter(|(_, change)| *change != KeyChange::Unchanged));
    }
    Ok(changes)
}

/// Fails like a refresh if another transaction has written to the spans after `from`, up to
/// `to`. The read set and the read timestamp stay as they are.
#[kv::boxed]
pub async fn ensure_unchanged(
    txn: &mut TxnHandle,
    spans: Vec<Range<Bytes>>,
    from: Timestamp,
    to: Timestamp,
) -> Result<(), TxnError> {
    txn.ensure_open()?;
    let mut sorted = SpanSet::default();
    spans.into_iter().for_each(|span| sorted.insert(span.start, span.end));
    let reads = Reads { spans: sorted.iter().collect(), kept: Vec::new() };
    let checked = txn.refresh_part(reads, from, to, txn.op_deadline()).await;
    txn.settle(checked)
}
