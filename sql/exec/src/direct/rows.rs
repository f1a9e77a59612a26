//! A few rows in one allocation.

use sql_values::types::Datum;

/// Rows of equal width.
#[derive(Clone, Default)]
pub struct RowList {
    values: Vec<Datum>,
    width: usize,
    /// Rows without columns have no values to count.
    len: usize,
}

impl RowList {
    pub(super) fn with_capacity(width: usize, rows: usize) -> Self {
        RowList { values: Vec::with_capacity(width * rows), width, len: 0 }
    }

    /// Returns the number of rows.
    pub fn len(&self) -> usize {
        self.len
    }

    /// True if there are no rows.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn width(&self) -> usize {
        self.width
    }

    /// Returns a row.
    pub fn row(&self, at: usize) -> &[Datum] {
        &self.values[at * self.width..][..self.width]
    }

    /// Iterates over the rows.
    pub fn iter(&self) -> impl Iterator<Item = &[Datum]> {
        (0..self.len).map(|at| self.row(at))
    }

    /// Begins a row, whose values the caller must append.
    pub(super) fn begin_row(&mut self) -> &mut Vec<Datum> {
        self.len += 1;
        &mut self.values
    }

    pub(super) fn append(&mut self, mut other: RowList) {
        if self.is_empty() {
            *self = other;
        } else {
            self.values.append(&mut other.values);
            self.len += other.len;
        }
    }

    /// Moves a row to an earlier position, in place of one that the caller will cut off.
    pub(super) fn move_up(&mut self, from: usize, to: usize) {
        if from != to {
            let (before, rest) = self.values.split_at_mut(from * self.width);
            before[to * self.width..][..self.width].swap_with_slice(&mut rest[..self.width]);
        }
    }

    pub(super) fn truncate(&mut self, len: usize) {
        self.len = self.len.min(len);
        self.values.truncate(self.len * self.width);
    }

    /// Removes up to `count` leading rows, and returns how many.
    pub(super) fn skip(&mut self, count: usize) -> usize {
        let count = count.min(self.len);
        self.values.drain(..count * self.width);
        self.len -= count;
        count
    }

    /// Returns the rows at distinct `positions`, in that order.
    pub(super) fn pick(mut self, positions: &[usize]) -> RowList {
        let mut picked = RowList::with_capacity(self.width, positions.len());
        for at in positions {
            let row = &mut self.values[at * self.width..][..self.width];
            picked.begin_row().extend(row.iter_mut().map(|it| std::mem::replace(it, Datum::Null)));
        }
        picked
    }
}
