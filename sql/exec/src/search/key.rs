//! The keys of inverted and vector indexes.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_rows::row;
use sql_values::error::{SqlError, SqlResult, SqlState};

/// Longer terms are truncated, which preserves their order.
pub(super) const MAX_TERM_BYTES: usize = 256;
/// Precedes the escaped bytes 00 and 01. Two of them end a term.
const ESCAPE: u8 = 1;
const FIRST_COLUMN: u8 = 0x20;
/// Takes the place of the column in the entries that an exclusion constraint checks.
const GROUP: u8 = 0x60;

/// The common prefix of one column's terms.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TermSpace {
    pub(crate) start: Vec<u8>,
}

impl TermSpace {
    pub(crate) fn new(table: &TableDescriptor, index: &IndexDescriptor, column: usize) -> Self {
        let mut start = row::index_prefix(table.place(), index.id);
        start.push(FIRST_COLUMN + column as u8);
        TermSpace { start }
    }

    pub(super) fn of_group(table: &TableDescriptor, index: &IndexDescriptor, hash: u64) -> Self {
        let mut start = row::index_prefix(table.place(), index.id);
        start.push(GROUP);
        start.extend(hash.to_be_bytes());
        TermSpace { start }
    }

    fn unterminated(&self, term: &[u8]) -> Vec<u8> {
        let term = &term[..term.len().min(MAX_TERM_BYTES)];
        let mut key = Vec::with_capacity(self.start.len() + term.len() + 4);
        key.extend_from_slice(&self.start);
        for byte in term {
            match byte {
                0 | 1 => key.extend([ESCAPE, byte + 2]),
                _ => key.push(*byte),
            }
        }
        key
    }

    /// Returns the prefix of a term's entries.
    pub(crate) fn prefix(&self, term: &[u8]) -> Vec<u8> {
        let mut key = self.unterminated(term);
        key.extend([ESCAPE, ESCAPE]);
        key
    }

    pub(crate) fn span(&self, term: &[u8]) -> Range<Bytes> {
        row::prefix_span(&self.prefix(term))
    }

    /// Returns the entries from the term `first` through all terms that begin with `last`.
    pub(crate) fn between(&self, first: &[u8], last: &[u8]) -> Range<Bytes> {
        self.unterminated(first).into()..row::prefix_span(&self.unterminated(last)).end
    }
}

/// Returns the primary key columns of an entry whose term begins at `start`.
pub(crate) fn suffix(key: &[u8], start: usize) -> SqlResult<&[u8]> {
    let rest = key.get(start..).unwrap_or_default();
    let end = rest.windows(2).position(|pair| pair == [ESCAPE, ESCAPE]);
    let suffix = end.map(|end| &rest[end + 2..]).filter(|suffix| !suffix.is_empty());
    suffix.ok_or_else(|| SqlError::new(SqlState::DATA_CORRUPTED, "an index entry is malformed"))
}

/// Encoded primary key columns that compare quickly, in key order. Short ones do not allocate.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RowKey {
    /// The first bytes, padded with zeros, and then their number.
    head: (u64, u64, u64),
    tail: Option<Arc<Vec<u8>>>,
}

impl RowKey {
    const HEAD_BYTES: usize = 23;

    #[inline]
    pub(crate) fn new(suffix: &[u8]) -> Self {
        if !(1..=8).contains(&suffix.len()) {
            return Self::of_any_length(suffix);
        }
        // Integer keys are assembled in a register, which is several times faster than a copy.
        let word = suffix.iter().fold(0_u64, |word, byte| (word << 8) | u64::from(*byte));
        RowKey { head: (word << (64 - 8 * suffix.len()), 0, suffix.len() as u64), tail: None }
    }

    fn of_any_length(suffix: &[u8]) -> Self {
        let (first, rest) = suffix.split_at(suffix.len().min(Self::HEAD_BYTES));
        let mut words = [[0; 8]; 3];
        words.as_flattened_mut()[..first.len()].copy_from_slice(first);
        words[2][7] = first.len() as u8;
        let head = words.map(u64::from_be_bytes).into();
        RowKey { head, tail: (!rest.is_empty()).then(|| Arc::new(rest.to_vec())) }
    }

    /// Returns the memory that it occupies.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>() + self.tail.as_ref().map_or(0, |tail| size_of::<Self>() + tail.len())
    }

    /// Appends the encoded columns.
    pub(crate) fn append_to(&self, out: &mut Vec<u8>) {
        let end = out.len() + usize::from(self.head.2 as u8);
        out.extend_from_slice(<[u64; 3]>::from(self.head).map(u64::to_be_bytes).as_flattened());
        out.truncate(end);
        if let Some(tail) = &self.tail {
            out.extend_from_slice(tail);
        }
    }

    /// Returns the row's key in the primary index.
    pub(crate) fn in_table(&self, table: &TableDescriptor) -> SqlResult<Bytes> {
        let words = <[u64; 3]>::from(self.head).map(u64::to_be_bytes);
        let head = &words.as_flattened()[..usize::from(words[2][7])];
        row::key_of_suffix(table, [head, self.tail.as_ref().map_or(&[][..], |tail| &tail[..])])
    }
}
