//! Merge tombstones: records for subsumed ranges whose logs must still be deleted.
//!
//! One batch deletes the range's state and writes the tombstone, so a crash leaves exactly one of
//! them. Once that is durable, the log and then the tombstone are deleted (MERGE-6). Startup
//! resumes from any remaining tombstones.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::engine::{Engine, EngineBatch, EngineError, EngineSnapshot};
use crate::ids::{RangeId, ReplicaId};
use crate::keys;
use crate::range::descriptor::RangeDescriptor;

const VERSION: u8 = 1;
const NOTE: u8 = b'g';

fn key(range: RangeId) -> Bytes {
    let mut name = vec![NOTE];
    name.extend(range.0.to_be_bytes());
    keys::store_key(&name)
}

/// Writes a tombstone and returns the range's lowest unused replica ID.
pub fn note(old: &RangeDescriptor, batch: &mut EngineBatch) -> ReplicaId {
    let heir = old.next_id();
    let mut value = BytesMut::new();
    value.put_u8(VERSION);
    value.put_u64(heir.0);
    batch.put(key(old.id()), value.freeze());
    heir
}

/// Deletes the tombstone once the range's log is deleted.
pub(crate) fn forget(engine: &dyn Engine, range: RangeId) -> Result<(), EngineError> {
    let mut batch = EngineBatch::default();
    engine.read_through(&mut |view| {
        view.get(&key(range))?.into_iter().for_each(|_| batch.delete(key(range)));
        Ok(())
    })?;
    if batch.is_empty() { Ok(()) } else { engine.apply(batch) }
}

/// Loads all tombstones.
pub fn load_all(view: &dyn EngineSnapshot) -> Result<Vec<(RangeId, ReplicaId)>, EngineError> {
    let damaged = || EngineError::Corrupt("undecodable merge tombstone record".into());
    let span = keys::store_key(&[NOTE])..keys::store_key(&[NOTE + 1]);
    let read = |entry: Result<(Bytes, Bytes), EngineError>| {
        let (key, mut value) = entry?;
        let id = key.len().checked_sub(8).and_then(|at| key[at..].try_into().ok());
        let id = id.map(u64::from_be_bytes).ok_or_else(damaged)?;
        match (value.try_get_u8(), value.try_get_u64()) {
            (Ok(VERSION), Ok(heir)) => Ok((RangeId(id), ReplicaId(heir))),
            _ => Err(damaged()),
        }
    };
    view.scan(span).map(read).collect()
}
