//! Turns rows into the entries of staged indexes, and validates what was stored.

use std::sync::Arc;

use bytes::Bytes;
use sql_catalog::descriptor::{IndexDescriptor, IndexId, TableDescriptor};
use sql_rows::pages::snapshot;
use sql_rows::row::{self, Row};
use sql_rows::{OrSql, Spans};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::interrupt::Interrupt;
use sql_values::memory::{Pool, Reservation};
use sql_values::types::Datum;
use txn::db::{Db, TxnHandle};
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

/// Like [`entries`], followed by those of the index's side span.
pub fn all_entries(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    row: &[Datum],
) -> SqlResult<impl Iterator<Item = Entry> + use<>> {
    let mut all = entries(table, index, row)?.peekable();
    let mut side = Vec::new();
    if let Some(entry) = all.peek_mut() {
        side = store::side_entries((table, index), row, entry)?;
    }
    Ok(all.chain(side.into_iter().map(|(key, value)| Entry { key, value, exclusive: false })))
}

/// Returns the row that a duplicate entry holds or points to, without its large values.
pub async fn row_of_entry(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    (key, value): (&Bytes, &Bytes),
    txn: &mut TxnHandle,
) -> SqlResult<Row> {
    if table.holds_rows(index) {
        return row::decode_row(table, &row::without_large(value)?);
    }
    let found = txn.get(row::primary_key_of_entry(table, index, key, value)?).await.or_sql()?;
    let found = found.ok_or_else(|| store::missing_row(table, index))?;
    row::decode_row(table, &row::without_large(&found)?)
}

/// The first row that repeats a unique key (BULK-1).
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
    /// The indexes, followed by those of their side spans that have entries.
    indexes: Vec<(IndexDescriptor, IndexWriter)>,
    /// The number of `indexes` that are no side spans.
    count: usize,
    key: Vec<u8>,
    /// See [`BulkWriter::make_repeatable`].
    source_ts: Option<Timestamp>,
    value: Vec<u8>,
    pool: Pool,
    held: Reservation,
    /// The size of a spilled buffer that is being filled again.
    kept: usize,
}

impl BulkWriter {
    /// Creates a writer for the `staged` indexes of `table`.
    pub fn new(db: &Db, table: Arc<TableDescriptor>, staged: &[IndexId], pool: Pool) -> Self {
        let mut indexes = Vec::new();
        for index in table.maintained().filter(|index| staged.contains(&index.id)) {
            indexes.push((index.clone(), IndexWriter::new(db, Spans::of_index(&table, index.id))));
        }
        let db = db.clone();
        let count = indexes.len();
        let key = Vec::new();
        let value = Vec::new();
        let held = pool.reserve();
        BulkWriter { db, table, indexes, count, key, source_ts: None, value, pool, held, kept: 0 }
    }

    /// Prepares a new writer for some of the rows, whose entries another attempt may also write. A
    /// late write does not restore an entry that was deleted since `source_ts`. A unique key that
    /// another writer has stored for a different row causes an internal error. `source` names
    /// the rows, which no other part of its load may have.
    pub fn make_repeatable(&mut self, source_ts: Timestamp, source: Option<&RunSource>) {
        self.source_ts = Some(source_ts);
        for (index, writer) in &mut self.indexes {
            // Only a key that includes its row's primary key is certain to be in no other part.
            let is_distinct = !index.unique && !self.table.holds_rows(index);
            writer.make_repeatable(source_ts, source.filter(|_| is_distinct).cloned());
        }
    }

    /// Returns the count and the checksum of the entries that were added to secondary indexes.
    pub fn secondary_totals(&self) -> (u64, Checksum) {
        let mut count = 0;
        let mut checksum = Checksum::default();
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
        let mut sides = Vec::new();
        for (index, writer) in &mut self.indexes[..self.count] {
            // The common case allocates nothing.
            if index.is_ordered() && !table.holds_rows(index) && !index.stores_include {
                row::encode_index_entry(table, index, row, (&mut self.key, &mut self.value))?;
                writer.push(
                    &self.key,
                    &self.value,
                    store::is_exclusive(table, index, row),
                    number,
                )?;
                continue;
            }
            if !index.is_ordered() {
                for Entry { key, value, exclusive } in entries(table, index, row)? {
                    writer.push(&key, &value, exclusive, number)?;
                }
                continue;
            }
            let mut entry = match stored.filter(|_| table.holds_rows(index)) {
                Some(value) if row::is_partial(value) => {
                    return Err(SqlError::internal("a row is copied without its large values"));
                }
                Some(value) => Entry {
                    key: store::entry_key(table, index, row)?,
                    value: Bytes::copy_from_slice(value),
                    exclusive: store::is_exclusive(table, index, row),
                },
                None => store::entry(table, index, row)?,
            };
            let side = store::side_entries((table, index), row, &mut entry)?;
            writer.push(&entry.key, &entry.value, entry.exclusive, number)?;
            if !side.is_empty() {
                sides.push((index.id, side, entry.exclusive));
            }
        }
        for (id, side, exclusive) in sides {
            // These keys repeat only if the entry's key does, which is then reported first.
            let writer = self.side_writer(id)?;
            side.iter().try_for_each(|(key, value)| writer.push(key, value, exclusive, number))?;
        }
        Ok(())
    }

    /// Returns the writer of an index's side span, which it creates for the first entry.
    fn side_writer(&mut self, id: IndexId) -> SqlResult<&mut IndexWriter> {
        let position = |id: IndexId| self.indexes.iter().position(|(index, _)| index.id == id);
        let own = position(id);
        let side = position(id.side());
        let at = side.unwrap_or(self.indexes.len());
        if side.is_none() {
            let index =
                self.indexes[own.ok_or_else(|| SqlError::internal("no such index"))?].0.side();
            let mut writer = IndexWriter::new(&self.db, Spans::of_index(&self.table, index.id));
            if let Some(source_ts) = self.source_ts {
                writer.make_repeatable(source_ts, None);
            }
            self.indexes.push((index, writer));
        }
        Ok(&mut self.indexes[at].1)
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
            let is_alone = self.indexes.len() == 1;
            let charged = if is_alone { self.kept.max(bytes) } else { self.kept + bytes };
            if !self.pool.should_spill(bytes) && self.held.set(charged).is_ok() {
                return Ok(());
            }
            // The only buffer would grow to the same size again, with a fault for each page. It stays
            // charged, and is freed by the first spill that a shortage causes.
            let keeps = is_alone && !self.pool.must_spill(bytes) && self.held.set(charged).is_ok();
            self.kept = if keeps { charged } else { 0 };
            let largest = self.indexes.iter_mut().max_by_key(|(_, writer)| writer.buffered_bytes());
            let Some((_, writer)) = largest.filter(|_| bytes > 0) else { return Ok(()) };
            writer.spill(&self.pool, interrupt).await?;
            if !keeps {
                self.indexes.iter_mut().for_each(|(_, writer)| writer.release());
            }
        }
    }

    /// Returns false if the rows so far certainly repeat no unique key.
    pub fn may_have_duplicate(&self) -> bool {
        self.indexes.iter().any(|(_, writer)| writer.may_have_duplicate())
    }

    /// Ingests the remaining entries and checks the acknowledged totals (BULK-2). `source` reads
    /// the row of a duplicate if the rows themselves are not staged.
    #[txn::boxed]
    pub async fn finish(
        &mut self,
        source: &mut TxnHandle,
        interrupt: &Interrupt,
    ) -> SqlResult<Written> {
        for (_, writer) in &mut self.indexes {
            writer.pass(interrupt).await?;
        }
        self.held.clear();
        self.kept = 0;
        let mut ts = source.read_ts();
        for (_, writer) in &mut self.indexes {
            let ingested = writer.flush().await?;
            if writer.duplicate.is_none() {
                check_totals(&self.table, writer.totals, (ingested.count, ingested.checksum))?;
            }
            ts = ts.max(ingested.max_ts);
        }
        let has_rows =
            self.indexes.iter().any(|(index, _)| !index.is_side && self.table.holds_rows(index));
        let first = (self.indexes.iter_mut())
            .filter_map(|(index, writer)| Some((index.clone(), writer.duplicate.take()?)))
            .min_by_key(|(_, entry)| entry.row);
        let Some((index, entry)) = first else { return Ok(Ok(ts)) };
        let mut staged = snapshot(&self.db, ts);
        let txn = if has_rows { &mut staged } else { source };
        let row = row_of_entry(&self.table, &index, (&entry.key, &entry.value), txn).await?;
        Ok(Err(Box::new(Duplicate { index, row, number: entry.row })))
    }

    /// Reads the finished secondary indexes at `ts`, and compares them with the `secondary_totals` of
    /// all their writers. The rows themselves are much larger, and are checked only as acknowledged
    /// (BULK-2).
    #[txn::boxed]
    pub async fn verify(
        &mut self,
        env: &Env,
        (ts, expected): (Timestamp, (u64, Checksum)),
        interrupt: &Interrupt,
    ) -> SqlResult<()> {
        let mut parts = Vec::new();
        for (_, writer) in self.indexes.iter().filter(|(index, _)| !self.table.holds_rows(index)) {
            parts.extend(writer.spans.iter().flat_map(|span| writer.cuts.divide(span.clone())));
        }
        let stored = read_back::totals((env, &self.db), parts, ts, interrupt).await?;
        check_totals(&self.table, expected, stored)
    }
}

fn check_totals(
    table: &TableDescriptor,
    expected: (u64, Checksum),
    stored: (u64, Checksum),
) -> SqlResult<()> {
    if expected == stored {
        return Ok(());
    }
    let text = format!("the ingested entries of table \"{}\" do not match its rows", table.name);
    let [expected, stored] =
        [expected, stored].map(|(count, sum)| format!("{count} entries with checksum {:x}", sum.0));
    Err(SqlError::new(SqlState::DATA_CORRUPTED, text)
        .detail(format!("Expected {expected}, found {stored}.")))
}
