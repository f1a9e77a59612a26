//! Storage of replicated locks: a separate space with one entry per locked key and transaction ID.

use bytes::{BufMut, Bytes, BytesMut};
use kv::api::{RangeSnapshot, WriteBatch};
use kv::engine::EngineError;
use kv::keys::Space;
use prost::Message;

use crate::api::KeyLocks;

const FORMAT: u8 = 1;

/// The replicated locks of a span, with their keys, in key order. Lazy.
pub fn scan<'s>(
    snapshot: &'s RangeSnapshot,
    start: &[u8],
    end: &[u8],
) -> impl Iterator<Item = Result<(Bytes, KeyLocks), EngineError>> + 's {
    snapshot.scan(Space::Held, start, end).map(|entry| {
        let (key, _, stored) = entry?;
        Ok((key, decode(stored)?))
    })
}

/// Returns a transaction's replicated locks on a key.
pub fn get(
    snapshot: &RangeSnapshot,
    key: &[u8],
    id: &[u8],
) -> Result<Option<KeyLocks>, EngineError> {
    snapshot.get(Space::Held, key, id)?.map(decode).transpose()
}

fn decode(stored: Bytes) -> Result<KeyLocks, EngineError> {
    match stored.first() {
        Some(&FORMAT) => KeyLocks::decode(stored.slice(1..))
            .map_err(|e| EngineError::Corrupt(format!("undecodable lock: {e}"))),
        other => Err(EngineError::Corrupt(format!("a lock of unknown format {other:?}"))),
    }
}

/// Writes a transaction's locks on a key, replacing its previous entry.
pub fn put(batch: &mut WriteBatch, key: Bytes, locks: &KeyLocks) {
    let mut out = BytesMut::with_capacity(1 + locks.encoded_len());
    out.put_u8(FORMAT);
    locks.encode(&mut out).expect("a BytesMut grows");
    batch.put(Space::Held, key, locks.txn.id.clone(), out.freeze());
}

/// Removes a transaction's locks on a key.
pub fn remove(batch: &mut WriteBatch, key: Bytes, id: Bytes) {
    batch.delete(Space::Held, key, id);
}
