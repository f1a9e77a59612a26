//! Names the cached columns of index searches.

use bytes::Bytes;

/// Begins the key. The key of any other column is a protobuf message, which cannot begin so.
const MARK: u8 = 0;

pub(super) struct ColumnKey {
    /// The offset of the term in the entries' keys.
    pub(super) start: u32,
    /// The distance and format of a vector index. `None` for a posting list.
    pub(super) space: Option<u8>,
}

impl ColumnKey {
    pub(super) fn encode(&self) -> Bytes {
        [MARK].into_iter().chain(self.start.to_le_bytes()).chain(self.space).collect()
    }

    pub(super) fn decode(key: &[u8]) -> Option<Self> {
        let (start, space) = key.strip_prefix(&[MARK])?.split_first_chunk()?;
        Some(ColumnKey { start: u32::from_le_bytes(*start), space: space.first().copied() })
    }
}
