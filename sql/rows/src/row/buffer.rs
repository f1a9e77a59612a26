//! Encodes the keys and rows of a session's writes without an allocation for each.

use bytes::{Bytes, BytesMut};
use sql_catalog::descriptor::layout::XMIN;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::{
    KeyEncoder, VALUE_VERSION, append_index_prefix, append_primary_key, encode_index_entry, value,
};

/// The size of a block. Any result that is still in use keeps its whole block alive.
const BLOCK_BYTES: usize = 2 << 10;
/// A longer result gets its own allocation.
const MAX_SHARED_BYTES: usize = BLOCK_BYTES / 4;

/// Encodes into scratch space, and copies the short results into a block that they share. The block
/// is used again once all results in it have been dropped.
#[derive(Default)]
pub struct EntryBuffer {
    key: Vec<u8>,
    /// The value of a secondary entry.
    pointer: Vec<u8>,
    row: BytesMut,
    block: Block,
}

/// The unused end of the current block.
#[derive(Default)]
struct Block(BytesMut);

impl Block {
    fn copy(&mut self, bytes: &[u8]) -> Bytes {
        if !self.0.try_reclaim(bytes.len()) {
            self.0 = BytesMut::with_capacity(BLOCK_BYTES);
        }
        self.0.extend_from_slice(bytes);
        self.0.split().freeze()
    }

    /// Returns the contents of scratch space, which must not stay large.
    fn keep(&mut self, scratch: &mut Vec<u8>) -> Bytes {
        match scratch.len() {
            ..=MAX_SHARED_BYTES => self.copy(scratch),
            _ => std::mem::take(scratch).into(),
        }
    }
}

impl EntryBuffer {
    /// Returns the key of a row's entry in an ordered index.
    pub fn key(
        &mut self,
        table: &TableDescriptor,
        index: &IndexDescriptor,
        row: &[Datum],
    ) -> SqlResult<Bytes> {
        let encoded = if table.holds_rows(index) {
            self.key.clear();
            append_index_prefix(&mut self.key, table.place(), index.id);
            append_primary_key(table, index, row, &mut self.key)
        } else {
            encode_index_entry(table, index, row, (&mut self.key, &mut self.pointer))
        };
        // A key that is too long may be of any size.
        encoded.inspect_err(|_| *self = EntryBuffer::default())?;
        Ok(self.block.keep(&mut self.key))
    }

    /// Returns the key and the value of that entry. A stored row also gets the column `xmin`, if given.
    pub fn entry(
        &mut self,
        table: &TableDescriptor,
        index: &IndexDescriptor,
        row: &[Datum],
        xmin: Option<&Datum>,
    ) -> SqlResult<(Bytes, Bytes)> {
        let key = self.key(table, index, row)?;
        if !table.holds_rows(index) {
            return Ok(match self.pointer[..] {
                [VALUE_VERSION] => (key, Bytes::from_static(&[VALUE_VERSION])),
                _ => (key, self.block.keep(&mut self.pointer)),
            });
        }
        let mut out = std::mem::take(&mut self.row);
        out.clear();
        out.reserve(MAX_SHARED_BYTES);
        value::put_row(&mut out, table, row)?;
        if let Some(xmin) = xmin {
            value::put_column(&mut out, XMIN, xmin)?;
        }
        if out.len() > MAX_SHARED_BYTES {
            return Ok((key, out.freeze()));
        }
        let stored = self.block.copy(&out);
        self.row = out;
        Ok((key, stored))
    }

    /// Returns the key whose columns `push` appends with [`KeyEncoder::push`], unless that gives up.
    pub fn point_key(
        &mut self,
        encoder: &KeyEncoder,
        index: (&TableDescriptor, &IndexDescriptor),
        push: impl FnOnce(&mut Vec<u8>) -> Option<()>,
    ) -> Option<Bytes> {
        let mut scratch = std::mem::take(&mut self.key);
        scratch.clear();
        encoder.encode(&mut scratch, index, push)?;
        let key = self.block.keep(&mut scratch);
        self.key = scratch;
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::{BLOCK_BYTES, Block};

    #[test]
    fn a_block_is_used_again_only_after_its_results_are_dropped() {
        let mut block = Block::default();
        let kept = block.copy(b"kept");
        let others: Vec<_> = (0..=u8::MAX).map(|byte| block.copy(&[byte; 100])).collect();
        assert_eq!(kept, "kept");
        assert!((0..=u8::MAX).zip(&others).all(|(byte, other)| other[..] == [byte; 100]));

        let mut block = Block::default();
        let start = block.copy(b"first").as_ptr().addr();
        for _ in 0..1_000 {
            let address = block.copy(&[0; 100]).as_ptr().addr();
            assert!((start..start + BLOCK_BYTES).contains(&address));
        }
    }
}
