//! Finds the rows that many entries of one secondary index point to.

use bytes::Bytes;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_values::error::SqlResult;

use super::{
    SLOT_BYTES, VALUE_VERSION, after_prefix, corrupted, decode_key_datum, index_prefix, key_column,
    place, primary,
};

/// Room for the columns of most primary keys.
const USUAL_KEY_BYTES: usize = 20;

/// A secondary index and its primary index, with their prefixes.
pub struct PointerDecoder<'t> {
    table: &'t TableDescriptor,
    index: &'t IndexDescriptor,
    primary: &'t IndexDescriptor,
    entry_prefix: Vec<u8>,
    row_prefix: Vec<u8>,
}

impl<'t> PointerDecoder<'t> {
    /// Resolves an index.
    pub fn new(table: &'t TableDescriptor, index: &'t IndexDescriptor) -> SqlResult<Self> {
        let primary = primary(table, index)?;
        let [entry_prefix, row_prefix] =
            [index, primary].map(|index| index_prefix(table.place(), index.id));
        Ok(PointerDecoder { table, index, primary, entry_prefix, row_prefix })
    }

    /// Returns the primary key that an entry points to.
    pub fn primary_key(&self, key: &[u8], value: &[u8]) -> SqlResult<Bytes> {
        let mut out = Vec::new();
        self.encode(key, value, &mut out)?;
        Ok(out.into())
    }

    /// Like [`PointerDecoder::primary_key`] for many entries. The keys share one buffer.
    pub fn primary_keys<'e>(
        &self,
        entries: impl Iterator<Item = (&'e [u8], &'e [u8])>,
        count: usize,
    ) -> SqlResult<Vec<Bytes>> {
        let mut out = Vec::with_capacity(count * (self.row_prefix.len() + USUAL_KEY_BYTES));
        let mut ends = Vec::with_capacity(count);
        let mut one = Vec::new();
        for (key, value) in entries {
            self.encode(key, value, &mut one)?;
            out.extend_from_slice(&one);
            ends.push(out.len());
        }
        let all = Bytes::from(out);
        let mut start = 0;
        Ok(ends.into_iter().map(|end| all.slice(std::mem::replace(&mut start, end)..end)).collect())
    }

    /// Replaces `out` with the primary key that an entry points to.
    fn encode(&self, key: &[u8], value: &[u8], out: &mut Vec<u8>) -> SqlResult<()> {
        let rest = after_prefix(key, &self.entry_prefix);
        let rest = rest.and_then(|rest| rest.get(usize::from(self.index.bucket_count() > 0)..));
        let mut rest = rest.ok_or_else(|| corrupted("key does not belong to its index"))?;
        for at in 0..self.index.key.len() {
            let (ty, descending) = key_column(self.table, self.index, at)?;
            decode_key_datum(&mut rest, ty, descending)?;
        }
        let (version, pointer) =
            value.split_first().ok_or_else(|| corrupted("an index entry is empty"))?;
        if *version != VALUE_VERSION {
            return Err(corrupted("an index entry has an unknown version"));
        }
        // The primary key is in either the key suffix or the value, never both.
        let suffix = if rest.is_empty() { pointer } else { rest };
        if suffix.is_empty() || (!rest.is_empty() && !pointer.is_empty()) {
            return Err(corrupted("index entry has an invalid primary key"));
        }
        out.clear();
        // One more byte is for the bucket.
        out.reserve(self.row_prefix.len() + suffix.len() + SLOT_BYTES + 1);
        out.extend_from_slice(&self.row_prefix);
        out.extend_from_slice(suffix);
        place(out, self.row_prefix.len(), self.table, self.primary)
    }
}
