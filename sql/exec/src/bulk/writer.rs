//! Turns rows into the entries of staged indexes, and validates what was stored.

use std::sync::Arc;

use bytes::Bytes;
use sql_catalog::descriptor::{IndexDescriptor, IndexId, TableDescriptor};
use sql_rows::OrSql;
use sql_rows::pages::snapshot;
use sql_rows::row::{self, Row};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::interrupt::Interrupt;
use sql_values::memory::{Pool, Reservation};
use sql_values::types::Datum;
use txn::db::{Db, Txn};
use txn::ingest::{Checksum, RunSource};
use txn::{Env, Timestamp};

use super::index_writer::IndexWriter;
use super::read_back;
use crate::store::{self, Entry};

/// Returns a row's entries in an index. Bulk work accepts any number, with distinct keys.
pub fn entries(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    row: &[Datum],
) -> SqlResult<impl Iterator<Item = Entry> + use<>> {
    let (one, many) = match index.is_ordered() {
        true => (Some(store::entry(table, index, row)?), None),
        false => (None, Some(crate::search::entries(table, index, row)?)),
    };
    let many =
        many.into_iter().flatten().map(|(key, value)| Entry { key, value, exclusive: false });
    Ok(one.into_iter().chain(many))
}

/// Returns the row that an entry holds or points to.
pub async fn row_of_entry(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    (key, value): (&Bytes, &Bytes),
    txn: &mut Txn,
) -> SqlResult<Row> {
    if table.holds_rows(index) {
        return row::decode_row(table, value);
    }
    let found = txn.get(row::primary_key_of_entry(table, index, key, value)?).await.or_sql()?;
    row::decode_row(table, &found.ok_or_else(|| store::missing_row(table, index))?)
}

/// The first row that repeats a unique key (B1).
pub struct Duplicate {
    /// The violated index.
    pub index: IndexDescriptor,
    /// The row's values.
    pub row: Row,
    /// The number that the row was added with.
    pub number: u64,
}

/// The timestamp at which all entries are visible, or the reason that some are missing.
pub type Written = Result<Timestamp, Box<Duplicate>>;

/// Fills staged indexes. It is unusable after an error.
pub struct BulkWriter {
    db: Db,
    table: Arc<TableDescriptor>,
    indexes: Vec<(IndexDescriptor, IndexWriter)>,
    /// For each index, a buffer that begins with its prefix, and the length of that.
    keys: Vec<(Vec<u8>, usize)>,
    value: Vec<u8>,
    pool: Pool,
    held: Reservation,
}

impl BulkWriter {
    /// Creates a writer for the `staged` indexes of `table`.
    pub fn new(db: &Db, table: Arc<TableDescriptor>, staged: &[IndexId], pool: Pool) -> Self {
        let (mut indexes, mut keys) = (Vec::new(), Vec::new());
        for index in table.maintained().filter(|index| staged.contains(&index.id)) {
            let prefix = row::index_prefix(table.place(), index.id);
            let prefix_len = prefix.len();
            indexes.push((index.clone(), IndexWriter::new(db, prefix_len)));
            keys.push((prefix, prefix_len));
        }
        let (db, value) = (db.clone(), Vec::new());
        BulkWriter { db, table, indexes, keys, value, held: pool.reserve(), pool }
    }

    /// Prepares a new writer for some of the rows, whose entries another attempt may also write. A
    /// late write does not restore an entry that was deleted since `fence`. A unique key that
    /// another writer has stored for a different row causes an internal error. `source` names
    /// the rows, which no other part of its load may have.
    pub fn make_repeatable(&mut self, fence: Timestamp, source: Option<&RunSource>) {
        for (index, writer) in &mut self.indexes {
            // Only a key that includes its row's primary key is certain to be in no other part.
            let is_distinct = !index.unique && !self.table.holds_rows(index);
            let span = row::index_span(self.table.place(), index.id);
            writer.make_repeatable(span, fence, source.filter(|_| is_distinct).cloned());
        }
    }

    /// Returns the count and the checksum of the entries that were added to secondary indexes.
    pub fn secondary_totals(&self) -> (u64, Checksum) {
        let (mut count, mut checksum) = (0, Checksum::default());
        for (_, writer) in self.indexes.iter().filter(|(index, _)| !self.table.holds_rows(index)) {
            count += writer.totals.0;
            checksum.merge(writer.totals.1);
        }
        (count, checksum)
    }

    /// Buffers a row's entries. Row numbers must ascend.
    pub fn add(&mut self, row: &[Datum], number: u64) -> SqlResult<()> {
        self.add_stored(row, None, number)
    }

    /// Like [`BulkWriter::add`]. If the row's `stored` form is given, it is kept as it is, and `row`
    /// needs only the key columns.
    pub fn add_stored(
        &mut self,
        row: &[Datum],
        stored: Option<&[u8]>,
        number: u64,
    ) -> SqlResult<()> {
        let table = &*self.table;
        for ((index, writer), (key, prefix_len)) in self.indexes.iter_mut().zip(&mut self.keys) {
            // The common case allocates nothing.
            if index.is_ordered() && !table.holds_rows(index) {
                key.truncate(*prefix_len);
                self.value.clear();
                row::append_index_entry(table, index, row, (key, &mut self.value))?;
                writer.push(key, &self.value, store::is_exclusive(table, index, row), number)?;
                continue;
            }
            if let Some(value) = stored.filter(|_| table.holds_rows(index)) {
                let key = store::entry_key(table, index, row)?;
                writer.push(&key, value, store::is_exclusive(table, index, row), number)?;
                continue;
            }
            for Entry { key, value, exclusive } in entries(table, index, row)? {
                writer.push(&key, &value, exclusive, number)?;
            }
        }
        Ok(())
    }

    /// Sends or spills buffered entries. Call it after each batch of rows.
    #[txn::boxed]
    pub async fn make_room(&mut self, interrupt: &Interrupt) -> SqlResult<()> {
        for (_, writer) in &mut self.indexes {
            if writer.is_streaming() {
                writer.pass(interrupt).await?;
            }
        }
        loop {
            let bytes = self.indexes.iter().map(|(_, writer)| writer.buffered_bytes()).sum();
            if !self.pool.should_spill(bytes) && self.held.set(bytes).is_ok() {
                return Ok(());
            }
            let largest = self.indexes.iter_mut().max_by_key(|(_, writer)| writer.buffered_bytes());
            let Some((_, writer)) = largest.filter(|_| bytes > 0) else { return Ok(()) };
            writer.spill(&self.pool, interrupt).await?;
        }
    }

    /// Returns false if the rows so far certainly repeat no unique key.
    pub fn may_have_duplicate(&self) -> bool {
        self.indexes.iter().any(|(_, writer)| writer.may_have_duplicate())
    }

    /// Ingests the remaining entries and checks the acknowledged totals (B2). `source` reads the
    /// row of a duplicate if the rows themselves are not staged.
    #[txn::boxed]
    pub async fn finish(&mut self, source: &mut Txn, interrupt: &Interrupt) -> SqlResult<Written> {
        for (_, writer) in &mut self.indexes {
            writer.pass(interrupt).await?;
        }
        self.held.clear();
        let mut ts = source.read_ts();
        for (index, writer) in &mut self.indexes {
            let ingested = writer.flush().await?;
            if writer.duplicate.is_none() {
                check_totals(index, writer.totals, (ingested.count, ingested.checksum))?;
            }
            ts = ts.max(ingested.max_ts);
        }
        let has_rows = self.indexes.iter().any(|(index, _)| self.table.holds_rows(index));
        let first = (self.indexes.iter_mut())
            .filter_map(|(index, writer)| Some((index.clone(), writer.duplicate.take()?)))
            .min_by_key(|(_, entry)| entry.row);
        let Some((index, entry)) = first else { return Ok(Ok(ts)) };
        let mut staged = snapshot(&self.db, ts);
        let txn = if has_rows { &mut staged } else { source };
        let row = row_of_entry(&self.table, &index, (&entry.key, &entry.value), txn).await?;
        Ok(Err(Box::new(Duplicate { index, row, number: entry.row })))
    }

    /// Reads the finished secondary indexes at `ts` and compares them with the rows that were
    /// added. The rows themselves are much larger, and are checked only as acknowledged (B2).
    #[txn::boxed]
    pub async fn verify(
        &mut self,
        env: &Env,
        ts: Timestamp,
        interrupt: &Interrupt,
    ) -> SqlResult<()> {
        for (index, writer) in &mut self.indexes {
            if self.table.holds_rows(index) {
                continue;
            }
            let parts = writer.cuts.divide(row::index_span(self.table.place(), index.id));
            let stored = read_back::totals((env, &self.db), parts, ts, interrupt).await?;
            check_totals(index, writer.totals, stored)?;
        }
        Ok(())
    }
}

fn check_totals(
    index: &IndexDescriptor,
    expected: (u64, Checksum),
    stored: (u64, Checksum),
) -> SqlResult<()> {
    if expected == stored {
        return Ok(());
    }
    let text = format!("the ingested entries of index \"{}\" do not match its rows", index.name);
    let [expected, stored] =
        [expected, stored].map(|(count, sum)| format!("{count} entries with checksum {:x}", sum.0));
    Err(SqlError::new(SqlState::DATA_CORRUPTED, text)
        .detail(format!("Expected {expected}, found {stored}.")))
}
