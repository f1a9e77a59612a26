//! Storage of transaction records: in the range-local space, keyed by anchor and transaction ID, so
//! that they follow their anchor in a split.

use bytes::{BufMut, Bytes, BytesMut};
use kv::api::{RangeSnapshot, WriteBatch};
use kv::engine::EngineError;
use kv::keys::Space;
use prost::Message;

use crate::api::{TxnRecord, TxnStatus};

const FORMAT: u8 = 1;
/// Staging records have their own format, so that builds without parallel commit reject them
/// instead of misreading their status.
const FORMAT_STAGING: u8 = 2;

/// The record of a transaction.
pub fn get(
    snapshot: &RangeSnapshot,
    anchor: &[u8],
    id: &[u8],
) -> Result<Option<TxnRecord>, EngineError> {
    snapshot.get(Space::RangeLocal, anchor, id)?.map(|stored| decode(&stored)).transpose()
}

/// The records in a half-open span of anchors: anchor, transaction's id, record. Lazy.
pub(crate) fn scan(
    snapshot: &RangeSnapshot,
    (start, end): (&Bytes, &Bytes),
) -> impl Iterator<Item = Result<(Bytes, Bytes, TxnRecord), EngineError>> {
    snapshot.scan(Space::RangeLocal, start, end).map(|entry| {
        let (anchor, id, stored) = entry?;
        Ok((anchor, id, decode(&stored)?))
    })
}

pub(super) fn decode(stored: &Bytes) -> Result<TxnRecord, EngineError> {
    match stored.first() {
        Some(&(FORMAT | FORMAT_STAGING)) => TxnRecord::decode(stored.slice(1..))
            .map_err(|e| EngineError::Corrupt(format!("undecodable transaction record: {e}"))),
        other => {
            Err(EngineError::Corrupt(format!("transaction record of unknown format {other:?}")))
        }
    }
}

/// Writes a record.
pub fn put(batch: &mut WriteBatch, anchor: Bytes, id: Bytes, record: &TxnRecord) {
    let mut out = BytesMut::with_capacity(1 + record.encoded_len());
    out.put_u8(match record.status() {
        TxnStatus::Staging => FORMAT_STAGING,
        _ => FORMAT,
    });
    record.encode(&mut out).expect("a BytesMut grows");
    batch.put(Space::RangeLocal, anchor, id, out.freeze());
}

/// Removes a record.
pub fn remove(batch: &mut WriteBatch, anchor: Bytes, id: Bytes) {
    batch.delete(Space::RangeLocal, anchor, id);
}
