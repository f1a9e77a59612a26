//! Loads the values that stored rows do not contain ([`row::is_partial`]).

use std::collections::BTreeMap;

use bytes::Bytes;
use sql_catalog::descriptor::{ColumnId, IndexId, TableDescriptor};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;
use txn::db::{Access, At, OwnWrites, TxnHandle, Validate};
use txn::rows::Rows;

use crate::errors::OrSql;
use crate::row::{self, Encoded, IN_ROW, Reference, Replacement, Row};
use crate::spans::Spans;

/// The bytes after which no further row is loaded together with others.
const GROUP_BYTES: usize = 1 << 20;
/// The chunks of one read, which has a time limit.
const READ_CHUNKS: usize = 64;

/// Chunks by their keys.
pub type Chunks = BTreeMap<Bytes, Bytes>;

/// Puts the large values of some columns back into the rows of a table.
#[derive(Clone)]
pub struct Loader {
    /// The prefix of the side span.
    side: Vec<u8>,
    /// The stored IDs of the columns to load.
    wanted: Vec<ColumnId>,
    /// The stored IDs of those whose references stay. All other large values become NULL.
    withheld: Vec<ColumnId>,
}

impl Loader {
    /// Loads the `wanted` columns, or all. Decoding another column's large value then fails.
    pub fn new(table: &TableDescriptor, wanted: Option<&[ColumnId]>) -> Self {
        let side = row::index_prefix(table.place(), table.primary_id().side());
        let mut loader = Loader { side, wanted: Vec::new(), withheld: Vec::new() };
        for column in &table.columns {
            let is_wanted = wanted.is_none_or(|wanted| wanted.contains(&column.id));
            let list = if is_wanted { &mut loader.wanted } else { &mut loader.withheld };
            list.push(table.layout.stored(column.id));
        }
        loader
    }

    /// Loads rows of another primary index than the table's current one.
    pub fn in_index(self, table: &TableDescriptor, primary: IndexId) -> Self {
        Loader { side: row::index_prefix(table.place(), primary.side()), ..self }
    }

    /// Makes the large values of a wanted column NULL instead.
    pub fn skip(&mut self, table: &TableDescriptor, column: ColumnId) {
        self.wanted.retain(|id| *id != table.layout.stored(column));
    }

    fn wanted_in(&self, stored: &[u8]) -> SqlResult<Vec<Reference>> {
        let mut all = row::references(stored)?;
        all.retain(|reference| self.wanted.contains(&reference.column));
        Ok(all)
    }

    /// Returns the bytes that loading adds to a row.
    pub fn bytes(&self, stored: &[u8]) -> SqlResult<usize> {
        Ok(self.wanted_in(stored)?.iter().map(|reference| reference.bytes).sum())
    }

    /// Returns how many of the rows to load together: at least one, unless there is none.
    pub fn group<'r>(&self, rows: impl Iterator<Item = &'r [u8]>) -> SqlResult<usize> {
        let mut count = 0;
        let mut bytes = 0;
        for stored in rows {
            count += 1;
            if row::is_partial(stored) {
                bytes += self.bytes(stored)?;
            }
            if bytes >= GROUP_BYTES {
                break;
            }
        }
        Ok(count)
    }

    /// Returns the keys of the chunks that a row needs.
    pub fn keys(&self, stored: &[u8]) -> SqlResult<Vec<Bytes>> {
        Ok(self.wanted_in(stored)?.iter().flat_map(|it| it.keys(&self.side)).collect())
    }

    /// Returns a row with its values.
    pub fn assemble(&self, stored: &[u8], chunks: &Chunks) -> SqlResult<Bytes> {
        row::with_replacements(stored, &mut |reference| {
            if self.withheld.contains(&reference.column) {
                return Ok(Replacement::Unchanged);
            } else if !self.wanted.contains(&reference.column) {
                return Ok(Replacement::Null);
            }
            chunks_of(reference, &self.side, chunks).map(Replacement::Chunks)
        })
    }

    /// Loads rows that `txn` has read.
    #[txn::boxed]
    pub async fn load(&self, txn: &mut TxnHandle, rows: &mut [Bytes]) -> SqlResult<()> {
        let mut keys = Vec::new();
        let mut chunks = Chunks::new();
        for stored in rows.iter() {
            keys.extend(self.keys(stored)?);
        }
        fetch(txn, keys, &mut chunks).await?;
        for stored in rows.iter_mut().filter(|stored| row::is_partial(stored)) {
            *stored = self.assemble(stored, &chunks)?;
        }
        Ok(())
    }

    /// Like [`Loader::load`], for a page.
    #[txn::boxed]
    pub async fn load_page(&self, txn: &mut TxnHandle, page: Rows) -> SqlResult<Rows> {
        let (keys, mut rows): (Vec<Bytes>, Vec<Bytes>) =
            page.to_vec().into_iter().map(|row| (row.key, row.value)).unzip();
        self.load(txn, &mut rows).await?;
        Ok(keys.into_iter().zip(rows).collect())
    }
}

fn chunks_of(reference: &Reference, side: &[u8], chunks: &Chunks) -> SqlResult<Vec<Bytes>> {
    let found: Option<_> =
        reference.keys(side).iter().map(|key| chunks.get(key).cloned()).collect();
    found.ok_or_else(|| {
        SqlError::new(SqlState::DATA_CORRUPTED, "a part of a large value is missing")
    })
}

/// Decodes a value whose locator includes the prefix of its side span.
pub fn value_of(reference: &Reference, chunks: &Chunks) -> SqlResult<Datum> {
    let encoded: Vec<u8> = chunks_of(reference, &[], chunks)?.concat();
    let encoded = Bytes::from(encoded);
    match Encoded(&encoded).bytea() {
        Some(bytes) => Ok(Datum::Bytea(encoded.slice_ref(bytes))),
        None => row::decode_datum(&encoded),
    }
}

/// Replaces each of a row's references for which `other` returns a value.
pub fn substitute(
    stored: &[u8],
    other: &mut dyn FnMut(&Reference) -> Option<Datum>,
) -> SqlResult<Bytes> {
    row::with_replacements(stored, &mut |reference| match other(reference) {
        Some(value) => row::encode_datum(&value).map(Replacement::Other),
        None => Ok(Replacement::Unchanged),
    })
}

/// Loads and decodes all columns of rows that `txn` has read.
#[txn::boxed]
pub async fn decode_rows(
    txn: &mut TxnHandle,
    table: &TableDescriptor,
    mut rows: Vec<Bytes>,
) -> SqlResult<Vec<Row>> {
    Loader::new(table, None).load(txn, &mut rows).await?;
    rows.into_iter().map(|stored| row::decode_row(table, &stored)).collect()
}

/// Adds the chunks with these keys to `found`. Returns false if one is missing.
///
/// The read set does not need them, because they change only with their row.
#[txn::boxed]
pub async fn fetch(
    txn: &mut TxnHandle,
    mut keys: Vec<Bytes>,
    found: &mut Chunks,
) -> SqlResult<bool> {
    peek(txn, &mut keys, found).await?;
    if keys.is_empty() {
        return Ok(true);
    }
    // A locking read can return a row that is newer than the statement's snapshot, or its pin.
    let txn = &mut *txn.with(At::Transaction);
    peek(txn, &mut keys, found).await?;
    peek(&mut txn.with(OwnWrites::ALL), &mut keys, found).await?;
    Ok(keys.is_empty())
}

/// Reads chunks, and leaves the keys of the missing ones.
async fn peek(txn: &mut TxnHandle, keys: &mut Vec<Bytes>, found: &mut Chunks) -> SqlResult<()> {
    for keys in keys.chunks(READ_CHUNKS) {
        let values = txn.read_many(keys, Access::Peek).await.or_sql()?;
        found.extend(keys.iter().zip(values).filter_map(|(key, it)| Some((key.clone(), it?))));
    }
    keys.retain(|key| !found.contains_key(key));
    Ok(())
}

/// Returns the key of the row to read instead of a covering copy that has no values.
pub fn row_of_copy(table: &TableDescriptor, stored: &[u8]) -> SqlResult<Option<Bytes>> {
    let suffix = stored.strip_prefix(&[IN_ROW]);
    suffix.map(|suffix| row::key_of_suffix(table, [suffix, &[]])).transpose()
}

/// Returns whether a table has a large value. The commit validates a negative answer.
#[txn::boxed]
pub async fn are_in(txn: &mut TxnHandle, table: &TableDescriptor) -> SqlResult<bool> {
    let spans = Spans::of_index(table, table.primary_id().side());
    // Only empty spans are relied on, so writers of large values do not fail the caller.
    if !spans.read(txn, 1, Access::Peek).await?.is_empty() {
        return Ok(true);
    }
    Ok(!spans.read(&mut txn.with(Validate::AtCommit), 1, Access::Plain).await?.is_empty())
}
