//! Inserts the rows of a load into a table that is in use, as sorted runs of intents.
//!
//! The write of a unique key also checks it, so the rows need no locking reads.

use std::sync::Arc;

use bytes::Bytes;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_rows::row;
use sql_values::error::SqlResult;
use sql_values::interrupt::Interrupt;
use sql_values::memory::Pool;
use sql_values::types::Datum;
use txn::db::TxnHandle;

use super::sorted_writer::SortedWriter;
use super::writer::{Duplicate, row_of_entry};
use crate::store;

/// Adds rows to a table's own indexes, which must all be ordered. It is unusable after an error.
pub struct Inserter {
    table: Arc<TableDescriptor>,
    writer: SortedWriter,
    key: Vec<u8>,
    value: Vec<u8>,
}

/// An entry with a distinct NULL ends in the primary key, so it repeats only if its row does.
fn is_checked(table: &TableDescriptor, index: &IndexDescriptor) -> bool {
    index.unique && !store::is_random(table, index)
}

impl Inserter {
    /// Creates an inserter for `table`.
    pub fn new(table: Arc<TableDescriptor>, pool: &Pool) -> Self {
        let indexes = table.indexes.iter().map(|index| (index, is_checked(&table, index)));
        let writer = SortedWriter::new(&table, indexes, pool).with_sides(&table);
        Inserter { table, writer, key: Vec::new(), value: Vec::new() }
    }

    /// Buffers a row's entries. Row numbers must ascend. `stored` replaces the encoded row.
    pub(crate) fn add(
        &mut self,
        row: &[Datum],
        mut stored: Option<Bytes>,
        number: u64,
    ) -> SqlResult<()> {
        let table = &*self.table;
        for (at, index) in table.indexes.iter().enumerate() {
            if table.holds_rows(index) || index.stores_include {
                let mut entry = match stored.take_if(|_| table.holds_rows(index)) {
                    Some(value) => {
                        let key = store::entry_key(table, index, row)?;
                        store::Entry { key, value, exclusive: is_checked(table, index) }
                    }
                    None => store::entry(table, index, row)?,
                };
                for (key, value) in store::side_entries((table, index), row, &mut entry)? {
                    self.writer.push(table.indexes.len() + at, (&key, Some(&value)), number)?;
                }
                self.writer.push(at, (&entry.key, Some(&entry.value)), number)?;
                continue;
            }
            row::encode_index_entry(table, index, row, (&mut self.key, &mut self.value))?;
            self.writer.push(at, (&self.key, Some(&self.value)), number)?;
        }
        Ok(())
    }

    /// Sends or spills buffered entries. Returns false once a duplicate is known.
    pub(crate) async fn make_room(
        &mut self,
        txn: &mut TxnHandle,
        interrupt: &Interrupt,
    ) -> SqlResult<bool> {
        self.writer.make_room(txn, interrupt).await?;
        Ok(!self.writer.has_repeat())
    }

    /// Writes the remaining entries, unless a row repeats a unique key. Returns the first such row.
    #[txn::boxed]
    pub async fn finish(
        &mut self,
        txn: &mut TxnHandle,
        interrupt: &Interrupt,
    ) -> SqlResult<Option<Duplicate>> {
        let first = self.first_duplicate(txn, interrupt).await?;
        if first.is_none() {
            // Each index has a side span.
            for at in 0..2 * self.table.indexes.len() {
                self.writer.send(at, txn, interrupt).await?;
            }
        }
        Ok(first)
    }

    /// Writes the rows so far and their unique keys, and returns the first row that repeats one.
    #[txn::boxed]
    pub async fn first_duplicate(
        &mut self,
        txn: &mut TxnHandle,
        interrupt: &Interrupt,
    ) -> SqlResult<Option<Duplicate>> {
        let table = &*self.table;
        if !table.indexes.iter().any(|index| is_checked(table, index)) {
            return Ok(None);
        }
        for (at, index) in table.indexes.iter().enumerate() {
            if table.holds_rows(index) || is_checked(table, index) {
                self.writer.send(at, txn, interrupt).await?;
            }
        }
        self.writer.confirm(txn).await?;
        let Some((at, repeat)) = self.writer.take_repeat() else { return Ok(None) };
        let index = &table.indexes[at];
        let row = row_of_entry(table, index, (&repeat.key, &repeat.value), txn).await?;
        Ok(Some(Duplicate { index: index.clone(), row, number: repeat.number }))
    }
}
