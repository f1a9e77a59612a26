//! The gateway's side of the stocks of counters (`server::stock`).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::TxnHandle;
use super::error::TxnError;
use super::sender::request;
use crate::api::{BatchRequest, Draw, Drawn, RequestKind, Restock};

fn batch_of(draws: impl Iterator<Item = Draw>) -> BatchRequest {
    let requests = draws.map(RequestKind::Draw).map(request).collect();
    BatchRequest { requests, ..BatchRequest::default() }
}

/// Draws from a key's stock, outside the transaction: no rollback returns the units, and a lost
/// response wastes them. Returns `None` if the key has an intent, another label or no value.
pub async fn draw(txn: &mut TxnHandle, draw: Draw) -> Result<Option<Drawn>, TxnError> {
    match txn.sender.here().and_then(|here| here.draw(&draw).ok()) {
        Some(drawn) => Ok(Some(drawn)),
        None => request_draw(txn, draw).await,
    }
}

#[kv::boxed]
async fn request_draw(txn: &mut TxnHandle, draw: Draw) -> Result<Option<Drawn>, TxnError> {
    let key = draw.key.clone();
    let batch = Arc::new(batch_of(std::iter::once(draw)));
    let sent = txn.sender.send_to_key(&key, batch, true, txn.op_deadline()).await;
    let mut response = sent.map_err(TxnError::from_send)?.response;
    match &response.error {
        Some(error) => Err(TxnError::from_server(error)),
        None => Ok(response.responses.pop().and_then(|it| it.drawn).map(|drawn| *drawn)),
    }
}

/// Reads the stocks of keys, outside the transaction.
#[kv::boxed]
pub async fn read(
    txn: &mut TxnHandle,
    mut keys: Vec<Bytes>,
) -> Result<BTreeMap<Bytes, Drawn>, TxnError> {
    keys.sort_unstable();
    let read = |key: &Bytes| Draw { key: key.clone(), count: 0, label: None };
    let batch = |keys: &[Bytes]| batch_of(keys.iter().map(read));
    let mut stocks = BTreeMap::new();
    keys.retain(|key| {
        let drawn = txn.sender.here().and_then(|here| here.draw(&read(key)).ok());
        drawn.map(|drawn| stocks.insert(key.clone(), drawn)).is_none()
    });
    let answers = txn.sender.fan_out(keys, txn.fan_out_deadline(), batch).await;
    for (keys, answer) in answers.map_err(TxnError::from_send)? {
        if let Some(error) = &answer.response.error {
            return Err(TxnError::from_server(error));
        }
        let found = keys.into_iter().zip(answer.response.responses);
        stocks.extend(found.filter_map(|(key, response)| Some((key, *response.drawn?))));
    }
    Ok(stocks)
}

/// Gives a stock to a key that the transaction has written. Only a one-phase commit on one range
/// can do so. After any other, the units are skipped.
pub fn restock_at_commit(txn: &mut TxnHandle, restock: Restock) {
    txn.commit.restock.push(restock);
}

/// Returns the bounds of a key's range, within which one commit can restock several keys.
#[kv::boxed]
pub async fn range_around(
    txn: &mut TxnHandle,
    key: Bytes,
) -> Result<std::ops::Range<Bytes>, TxnError> {
    let range = txn.sender.lookup(&key, txn.op_deadline()).await;
    range.map(|range| range.start..range.end).map_err(TxnError::from_send)
}
