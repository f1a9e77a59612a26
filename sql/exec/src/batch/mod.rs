//! Columnar batches of rows, passed between operators.
//!
//! - EXEC-BATCH-1. A batch has 1 to [`MAX_ROWS`] rows. A stream ends with `None`, never with an
//!   empty batch. Only the result of a [`RowBuffer`], which stays inside its operator, may have any
//!   size.
//! - EXEC-BATCH-2. A column's Arrow type depends only on the slot's SQL type, except for `numeric`
//!   (see [`mod@column`]). A value of another type is reported as an internal error, not converted.
//! - B3a. A batch is full when it reaches the row limit or the byte limit. Memory beyond a small
//!   allowance is reserved before values are copied in, and is held while any part of the batch
//!   lives.
//! - EXEC-BATCH-3. Vectorized evaluation (`eval::vector`) gives the same results as row-by-row
//!   evaluation, and falls back to it where it cannot.

pub(crate) mod column;
mod gather;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::Arc;

use arrow_array::{Array, ArrayRef, BooleanArray};
use arrow_buffer::BooleanBuffer;
use sql_rows::row::{Projection, Row};
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::{Pool, Reservation, heap_bytes};
use sql_values::types::{Datum, SqlType};

use column::ColumnBuilder;
pub(crate) use gather::{NONE, RowBuffer};

/// Maximum number of rows in a batch.
pub const MAX_ROWS: usize = 1_024;

/// A batch is full once its variable-length values reach this size.
pub(crate) const FULL_BYTES: usize = 1 << 20;
/// Granularity of memory reservations.
const RESERVED_BYTES: usize = 64 << 10;

/// Rows in columnar form.
#[derive(Clone)]
pub struct Batch {
    len: usize,
    types: Vec<SqlType>,
    columns: Vec<ArrayRef>,
    /// Memory reserved for the values. Small batches reserve none.
    held: Vec<Arc<Reservation>>,
}

impl Batch {
    /// Number of rows.
    #[allow(clippy::len_without_is_empty, reason = "a batch is never empty")]
    pub fn len(&self) -> usize {
        self.len
    }

    /// The types of the slots.
    pub fn types(&self) -> &[SqlType] {
        &self.types
    }

    /// A slot's values.
    pub fn column(&self, slot: usize) -> Option<&ArrayRef> {
        self.columns.get(slot)
    }

    /// One value.
    pub fn datum(&self, slot: usize, row: usize) -> SqlResult<Datum> {
        let column = self.columns.get(slot);
        let column = column.ok_or_else(|| SqlError::internal(format!("no slot {slot}")))?;
        column::read(column, self.types[slot], row)
    }

    /// One row.
    pub fn row(&self, row: usize) -> SqlResult<Row> {
        let mut values = Row::with_capacity(self.columns.len());
        self.read_into(row, 0..self.columns.len(), &mut values)?;
        Ok(values)
    }

    /// Replaces `values` with some slots of one row.
    pub(crate) fn read_into(
        &self,
        row: usize,
        slots: Range<usize>,
        values: &mut Row,
    ) -> SqlResult<()> {
        values.clear();
        for slot in slots {
            values.push(self.datum(slot, row)?);
        }
        Ok(())
    }

    /// Replaces `values` with those of some rows, row by row. It looks at each column's type once.
    pub(crate) fn read_rows(&self, rows: Range<usize>, values: &mut Vec<Datum>) -> SqlResult<()> {
        let width = self.columns.len();
        values.clear();
        values.resize_with(rows.len() * width, || Datum::Null);
        for (slot, (column, ty)) in self.columns.iter().zip(&self.types).enumerate() {
            let emit = |row, value| values[(row - rows.start) * width + slot] = value;
            column::read_each(column, *ty, rows.clone(), emit)?;
        }
        Ok(())
    }

    /// Every row.
    pub fn rows(&self) -> SqlResult<Vec<Row>> {
        let new = |_| Row::with_capacity(self.columns.len());
        let mut rows: Vec<Row> = (0..self.len).map(new).collect();
        for (values, ty) in self.columns.iter().zip(&self.types) {
            column::append_to(&mut rows, values, *ty)?;
        }
        Ok(rows)
    }

    /// Returns the memory that this batch keeps alive. A slice counts its whole parent.
    pub(crate) fn bytes(&self) -> usize {
        let own: usize = self.columns.iter().map(|column| column.get_array_memory_size()).sum();
        own + self.held.iter().map(|held| held.bytes()).sum::<usize>()
    }

    /// Returns a batch with the columns of `values`, which has the same row count. `held` covers
    /// the data not shared with this batch.
    pub(crate) fn with_columns(&self, values: Batch, held: Reservation) -> Batch {
        // `values` may share columns with this batch.
        let own = (held.bytes() > 0).then(|| Arc::new(held));
        let held = self.held.iter().cloned().chain(own).collect();
        Batch { len: self.len, types: values.types, columns: values.columns, held }
    }

    pub(crate) fn columns(&self) -> &[ArrayRef] {
        &self.columns
    }

    /// Appends a column.
    pub(crate) fn with_column(mut self, ty: SqlType, column: ArrayRef) -> Batch {
        self.types.push(ty);
        self.columns.push(column);
        self
    }

    /// Appends the columns of `other`, which has the same row count.
    pub(crate) fn zip(mut self, other: Batch) -> Batch {
        self.types.extend(other.types);
        self.columns.extend(other.columns);
        self.held.extend(other.held);
        self
    }

    /// Keeps the first `width` columns.
    pub(crate) fn truncate(mut self, width: usize) -> Batch {
        self.types.truncate(width);
        self.columns.truncate(width);
        self
    }

    /// Splits off the last column.
    pub(crate) fn split_last(self) -> (Batch, Batch) {
        let width = self.types.len() - 1;
        let last = self.project(width..width + 1);
        (self.truncate(width), last)
    }

    /// Returns a range of the columns.
    pub(crate) fn project(&self, slots: Range<usize>) -> Batch {
        let types = self.types[slots.clone()].to_vec();
        let columns = self.columns[slots].to_vec();
        Batch { len: self.len, types, columns, held: self.held.clone() }
    }

    /// Relabels the slots. The inputs of a union may differ in modifiers and collations.
    pub(crate) fn with_types(mut self, types: &[SqlType]) -> SqlResult<Batch> {
        let is_alike = |(a, b): (&SqlType, &SqlType)| column::layout(*a) == column::layout(*b);
        if types.len() != self.types.len() || !types.iter().zip(&self.types).all(is_alike) {
            return Err(SqlError::internal(format!("rows of {:?} in {types:?}", self.types)));
        }
        self.types.copy_from_slice(types);
        Ok(self)
    }

    /// Calls `keep` for each row in order, and returns the rows that it accepts, if any.
    pub(crate) fn retain(self, keep: impl FnMut(usize) -> bool) -> SqlResult<Option<Batch>> {
        let keep = BooleanBuffer::collect_bool(self.len, keep);
        self.filter(&BooleanArray::new(keep, None))
    }

    /// Returns the rows for which `keep` is true, if any.
    pub(crate) fn filter(self, keep: &BooleanArray) -> SqlResult<Option<Batch>> {
        let len = keep.true_count();
        if len == self.len {
            return Ok(Some(self));
        }
        if len == 0 {
            return Ok(None);
        }
        let predicate = arrow_select::filter::FilterBuilder::new(keep).optimize().build();
        let columns = self.columns.iter().map(|column| predicate.filter(column));
        let columns = columns.collect::<Result<_, _>>().map_err(arrow_bug)?;
        Ok(Some(Batch { len, types: self.types, columns, held: self.held }))
    }

    /// Returns rows `[start, start + len)`, or `None` if that range is empty.
    pub(crate) fn slice(&self, start: usize, len: usize) -> Option<Batch> {
        let start = start.min(self.len);
        let len = len.min(self.len - start);
        if len == 0 || len == self.len {
            return (len > 0).then(|| self.clone());
        }
        let columns = self.columns.iter().map(|column| column.slice(start, len)).collect();
        Some(Batch { len, types: self.types.clone(), columns, held: self.held.clone() })
    }
}

/// Makes batches from rows.
pub(crate) struct BatchBuilder {
    types: Vec<SqlType>,
    columns: Vec<ColumnBuilder>,
    len: usize,
    /// Size of the values added so far. `reserved` is the memory reserved for them.
    bytes: usize,
    reserved: usize,
    held: Reservation,
}

impl BatchBuilder {
    pub(crate) fn new(types: &[SqlType], pool: &Pool) -> Self {
        BatchBuilder::with_capacity(types, column::FEW, pool)
    }

    /// Creates a builder with room for `rows` rows.
    pub(crate) fn with_capacity(types: &[SqlType], rows: usize, pool: &Pool) -> Self {
        let columns = types.iter().map(|ty| ColumnBuilder::with_capacity(*ty, rows)).collect();
        let types = types.to_vec();
        BatchBuilder { types, columns, len: 0, bytes: 0, reserved: 0, held: pool.reserve() }
    }

    /// Adds a row.
    pub(crate) fn push(&mut self, row: &[Datum]) -> SqlResult<()> {
        if row.len() != self.columns.len() {
            let given = row.len();
            let wanted = self.columns.len();
            return Err(SqlError::internal(format!("{given} values for {wanted} slots")));
        }
        self.count(row.iter().map(heap_bytes).sum())?;
        for (column, datum) in self.columns.iter_mut().zip(row) {
            column.push(datum)?;
        }
        self.len += 1;
        Ok(())
    }

    /// Decodes and adds a stored row. `missing` supplies columns that the stored row lacks.
    pub(crate) fn push_stored(
        &mut self,
        stored: &[u8],
        columns: &Projection<'_>,
        missing: &[Datum],
    ) -> SqlResult<()> {
        if columns.width() != self.columns.len() {
            let given = columns.width();
            let wanted = self.columns.len();
            return Err(SqlError::internal(format!("{given} columns for {wanted} slots")));
        }
        self.len += 1;
        // The number of leading columns that are known to have their value.
        let mut found = 0;
        columns.each(stored, &mut |at, value| {
            found += usize::from(at == found);
            self.count(value.0.len())?;
            self.columns[at].push_encoded(value)
        })?;
        if found == self.columns.len() {
            return Ok(());
        }
        for (column, missing) in self.columns.iter_mut().zip(missing) {
            if column.len() < self.len {
                column.push(missing)?;
            }
        }
        Ok(())
    }

    /// Accounts for `bytes` of values before they are copied in.
    #[inline]
    fn count(&mut self, bytes: usize) -> SqlResult<()> {
        self.bytes += bytes;
        if self.bytes > self.reserved.max(RESERVED_BYTES) {
            let reserved = self.bytes.next_multiple_of(RESERVED_BYTES);
            self.held.grow(reserved - self.reserved)?;
            self.reserved = reserved;
        }
        Ok(())
    }

    /// True if another row may be added. With `singly`, a batch has only one row.
    pub(crate) fn wants_more(&self, singly: bool) -> bool {
        if singly { self.len == 0 } else { !self.is_full() }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.len >= MAX_ROWS || self.bytes >= FULL_BYTES
    }

    /// Returns the batch, or `None` if no rows were added.
    pub(crate) fn finish(mut self) -> Option<Batch> {
        let columns = self.columns.iter_mut().map(ColumnBuilder::finish).collect();
        let held = (self.reserved > 0).then(|| Arc::new(self.held)).into_iter().collect();
        (self.len > 0).then(|| Batch { len: self.len, types: self.types, columns, held })
    }
}

/// Takes a batch's worth of rows from an iterator; none at its end.
pub(crate) fn next_batch(
    types: &[SqlType],
    rows: &mut dyn Iterator<Item = Row>,
    pool: &Pool,
) -> SqlResult<Option<Batch>> {
    let Some(first) = rows.next() else { return Ok(None) };
    let mut builder = BatchBuilder::new(types, pool);
    builder.push(&first)?;
    while !builder.is_full()
        && let Some(row) = rows.next()
    {
        builder.push(&row)?;
    }
    Ok(builder.finish())
}

pub(crate) fn arrow_bug(error: arrow_schema::ArrowError) -> SqlError {
    SqlError::internal(format!("arrow: {error}"))
}
