//! Storage for staged snapshot parts and installation records (STORE-SNAPSHOT-2 to
//! STORE-SNAPSHOT-4).

use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;

use crate::engine::{EngineBatch, EngineError, EngineSnapshot};
use crate::ids::RangeId;
use crate::keys;
use crate::range::descriptor::RangeDescriptor;

const VERSION: u8 = 1;
/// Key prefix of staged parts, followed by range ID and part number.
pub(super) const PART: &[u8] = b"p";
/// Key prefix of installation records, followed by range ID.
const NOTE: &[u8] = b"n";
/// Key prefix of the descriptors of snapshots that arrive in place, followed by range ID.
const ARRIVING: &[u8] = b"a";

/// Marks a snapshot installation from its start until the log has been reset.
#[derive(Clone, PartialEq, prost::Message)]
pub struct InstallNote {
    /// The snapshot's descriptor.
    #[prost(message, required, tag = "1")]
    pub descriptor: RangeDescriptor,
    /// The snapshot's applied index.
    #[prost(uint64, tag = "2")]
    pub index: u64,
    /// The term at that index.
    #[prost(uint64, tag = "3")]
    pub term: u64,
    /// How many parts are staged.
    #[prost(uint32, tag = "4")]
    pub parts: u32,
    /// Start key of the replica's previous span, if any.
    #[prost(bytes = "bytes", tag = "5")]
    pub old_start: Bytes,
    /// Exclusive end key of the previous span.
    #[prost(bytes = "bytes", tag = "6")]
    pub old_end: Bytes,
    /// All data has been installed.
    #[prost(bool, tag = "7")]
    pub is_done: bool,
    /// Merged-away ranges that the snapshot replaces.
    #[prost(message, repeated, tag = "8")]
    pub superseded: Vec<RangeDescriptor>,
    /// The parts that are installed and no longer staged.
    #[prost(uint32, tag = "9")]
    pub moved: u32,
    /// The keyed entries are already in place (STORE-SNAPSHOT-13).
    #[prost(bool, tag = "10")]
    pub is_in_place: bool,
}

impl InstallNote {
    /// Adds the note to a batch.
    pub fn save(&self, batch: &mut EngineBatch) {
        self.save_as(NOTE, batch);
    }

    /// Records that entries without a replica may lie in the descriptor's span.
    pub(crate) fn save_arriving(&self, batch: &mut EngineBatch) {
        self.save_as(ARRIVING, batch);
    }

    fn save_as(&self, kind: &[u8], batch: &mut EngineBatch) {
        let mut value = BytesMut::with_capacity(1 + self.encoded_len());
        value.put_u8(VERSION);
        self.encode(&mut value).expect("the buffer grows");
        batch.put(store_key(kind, self.descriptor.id(), &[]), value.freeze());
    }

    /// Loads all installation records.
    pub fn load_all(view: &dyn EngineSnapshot) -> Result<Vec<InstallNote>, EngineError> {
        InstallNote::load_kind(view, NOTE)
    }

    /// Loads the records of [`InstallNote::save_arriving`].
    pub(crate) fn load_arriving(
        view: &dyn EngineSnapshot,
    ) -> Result<Vec<InstallNote>, EngineError> {
        InstallNote::load_kind(view, ARRIVING)
    }

    fn load_kind(view: &dyn EngineSnapshot, kind: &[u8]) -> Result<Vec<InstallNote>, EngineError> {
        let span = keys::store_key(kind)..keys::store_key(&[kind[0] + 1]);
        view.scan(span)
            .map(|entry| {
                let (_, value) = entry?;
                let body = value.split_first().filter(|(version, _)| **version == VERSION);
                body.and_then(|(_, body)| InstallNote::decode(body).ok())
                    .ok_or_else(|| EngineError::Corrupt("undecodable snapshot marker".into()))
            })
            .collect()
    }
}

pub(super) fn store_key(kind: &[u8], range: RangeId, number: &[u8]) -> Bytes {
    keys::store_key(&[kind, &range.0.to_be_bytes(), number].concat())
}

pub(super) fn note_key(range: RangeId) -> Bytes {
    store_key(NOTE, range, &[])
}

pub(super) fn arriving_key(range: RangeId) -> Bytes {
    store_key(ARRIVING, range, &[])
}

/// Where a part is staged.
pub(crate) fn part_key(range: RangeId, number: u32) -> Bytes {
    store_key(PART, range, &number.to_be_bytes())
}

/// Deletes staged parts by number, because a scan for them would read them.
pub(crate) fn delete_parts(range: RangeId, numbers: Range<u32>, batch: &mut EngineBatch) {
    numbers.for_each(|number| batch.delete(part_key(range, number)));
}
