//! Gathers and concatenates the rows of batches, one column at a time.

use std::sync::Arc;

use arrow_array::{Array, ArrayRef, UInt32Array};
use arrow_buffer::{BooleanBuffer, NullBuffer};
use arrow_select::take::take;
use sql_values::error::SqlResult;
use sql_values::memory::{Pool, Reservation};
use sql_values::types::SqlType;

use super::{Batch, MAX_ROWS, RESERVED_BYTES, arrow_bug, column};

/// Stands for a row of NULLs, or for no row.
pub(crate) const NONE: u32 = u32::MAX;
/// The allocations of an array, apart from its values.
const ARRAY_BYTES: usize = 256;

impl Batch {
    /// Builds a batch of `len` rows, at least one. `bytes` is the size of its variable-length
    /// values.
    pub(crate) fn of_columns(
        len: usize,
        types: Vec<SqlType>,
        columns: Vec<ArrayRef>,
        bytes: usize,
        pool: &Pool,
    ) -> SqlResult<Batch> {
        let mut held = Vec::new();
        if bytes > RESERVED_BYTES {
            let mut reservation = pool.reserve();
            reservation.grow(bytes)?;
            held.push(Arc::new(reservation));
        }
        Ok(Batch { len, types, columns, held })
    }

    /// Returns `len` rows of NULLs.
    pub(crate) fn nulls(types: &[SqlType], len: usize) -> Batch {
        let columns = types.iter().map(|ty| column::nulls(*ty, len)).collect();
        Batch { len, types: types.to_vec(), columns, held: Vec::new() }
    }

    /// Gathers the given rows in order. [`NONE`] yields a row of NULLs.
    pub(crate) fn pick(&self, rows: &[u32]) -> SqlResult<Vec<ArrayRef>> {
        if self.len == 0 {
            return Ok(Batch::nulls(&self.types, rows.len()).columns);
        }
        if rows.len() == self.len && rows.iter().zip(0..).all(|(row, at)| *row == at) {
            return Ok(self.columns.clone());
        }
        let is_row = || BooleanBuffer::collect_bool(rows.len(), |at| rows[at] != NONE);
        let nulls = rows.contains(&NONE).then(|| NullBuffer::new(is_row()));
        let rows = rows.iter().map(|row| if *row == NONE { 0 } else { *row });
        let rows = UInt32Array::new(rows.collect(), nulls);
        let pick = |column: &ArrayRef| take(column, &rows, None).map_err(arrow_bug);
        self.columns.iter().map(pick).collect()
    }

    /// Like [`Batch::pick`], but returns a batch that reserves its own memory.
    pub(crate) fn take(&self, rows: &[u32], pool: &Pool) -> SqlResult<Batch> {
        let columns = self.pick(rows)?;
        let bytes = columns.iter().map(column::variable_bytes).sum();
        Batch::of_columns(rows.len(), self.types.clone(), columns, bytes, pool)
    }

    /// Gathers leading `rows` until the result has [`MAX_ROWS`] rows or reaches `bytes`.
    pub(crate) fn take_within(
        &self,
        rows: impl Iterator<Item = u32>,
        bytes: usize,
        pool: &Pool,
    ) -> SqlResult<Option<Batch>> {
        let width = self.width_fn();
        let mut size = 0;
        let fits = |row: &u32| {
            let fits = size < bytes;
            size += width(*row);
            fits
        };
        let rows: Vec<u32> = rows.take(MAX_ROWS).take_while(fits).collect();
        (!rows.is_empty()).then(|| self.take(&rows, pool)).transpose()
    }

    /// Returns a function from a row, or [`NONE`], to the size of its variable-length values.
    pub(crate) fn width_fn(&self) -> impl Fn(u32) -> usize {
        let offsets: Vec<&[i32]> = self.columns.iter().filter_map(column::offsets).collect();
        move |row| {
            let width = |ends: &&[i32]| (ends[row as usize + 1] - ends[row as usize]) as usize;
            if row == NONE { 0 } else { offsets.iter().map(width).sum() }
        }
    }

    /// Returns the size of each row's variable-length values.
    pub(crate) fn widths(&self) -> Vec<u32> {
        let mut widths = vec![0; self.len];
        for ends in self.columns.iter().filter_map(column::offsets) {
            for (width, [start, end]) in widths.iter_mut().zip(ends.array_windows()) {
                *width += (end - start) as u32;
            }
        }
        widths
    }

    /// Returns the size of the values. A slice counts only its own rows.
    pub(crate) fn data_bytes(&self) -> usize {
        let bytes = |column: &ArrayRef| {
            let width = column.data_type().primitive_width().unwrap_or(size_of::<i32>());
            ARRAY_BYTES + self.len * width + column::variable_bytes(column)
        };
        // Rows without columns still count, so that a limit on bytes also bounds row numbers.
        self.columns.iter().map(bytes).sum::<usize>().max(self.len)
    }
}

/// Collects batches in memory and concatenates them.
pub(crate) struct RowBuffer {
    types: Vec<SqlType>,
    /// The arrays of each slot.
    parts: Vec<Vec<ArrayRef>>,
    len: usize,
    held: Reservation,
}

impl RowBuffer {
    pub(crate) fn new(types: &[SqlType], pool: &Pool) -> RowBuffer {
        let parts = vec![Vec::new(); types.len()];
        RowBuffer { types: types.to_vec(), parts, len: 0, held: pool.reserve() }
    }

    /// Buffers a batch and reserves memory for it.
    pub(crate) fn push(&mut self, mut batch: Batch) -> SqlResult<()> {
        // `self.held` replaces the batch's own reservation.
        batch.held.clear();
        let batch = batch.with_types(&self.types)?;
        self.held.grow(batch.data_bytes())?;
        self.len += batch.len;
        self.parts.iter_mut().zip(batch.columns).for_each(|(parts, part)| parts.push(part));
        Ok(())
    }

    pub(crate) fn types(&self) -> &[SqlType] {
        &self.types
    }

    /// Number of rows.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn bytes(&self) -> usize {
        self.held.bytes()
    }

    /// Moves all rows into one batch, which may be empty or exceed [`MAX_ROWS`].
    pub(crate) fn finish(&mut self) -> SqlResult<Batch> {
        let slots = self.parts.iter_mut().zip(&self.types);
        let columns = slots.map(|(parts, ty)| column::concat(*ty, &std::mem::take(parts)));
        let columns = columns.collect::<SqlResult<_>>()?;
        let len = std::mem::take(&mut self.len);
        let held = vec![Arc::new(self.held.take())];
        Ok(Batch { len, types: self.types.clone(), columns, held })
    }
}
