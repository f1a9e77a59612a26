//! A portal's row buffer, for backward scrolling and read-ahead.

use std::collections::VecDeque;
use std::sync::Arc;

use sql_rows::Row;
use sql_values::memory::{self, row_bytes};

/// Maximum bytes buffered by all of a session's portals.
pub(super) const MAX_KEPT_BYTES: usize = memory::DEFAULT_STATEMENT_BYTES;
/// Scroll-back bytes for a cursor declared with neither SCROLL nor NO SCROLL.
const MAX_UNASKED_BYTES: usize = 1 << 20;

/// Whether a portal can go back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scroll {
    /// NO SCROLL, and portals that were not declared.
    Never,
    /// Unspecified: scrolls back within a small buffer.
    Limited,
    /// SCROLL: to all rows.
    Always,
}

/// Rows that are about to enter a buffer, with their memory.
pub(super) struct SizedRows {
    rows: Vec<Row>,
    bytes: usize,
}

impl SizedRows {
    pub(super) fn new(rows: Vec<Row>) -> Self {
        SizedRows { bytes: rows.iter().map(|row| row_bytes(row)).sum(), rows }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}

/// Consecutive rows of a result.
#[derive(Default)]
pub(super) struct RowBuffer {
    /// Shared with the functions of a statement. Absent until the first row.
    rows: Option<Arc<VecDeque<Row>>>,
    /// Number of discarded preceding rows.
    before: u64,
    bytes: usize,
}

impl RowBuffer {
    /// Returns an empty buffer whose first row follows that many.
    pub(super) fn after(before: u64) -> RowBuffer {
        RowBuffer { before, ..RowBuffer::default() }
    }

    /// Returns a row by its one-based number.
    pub(super) fn get(&self, number: u64) -> Option<&Row> {
        let index = number.checked_sub(self.before + 1)?;
        self.rows.as_ref()?.get(usize::try_from(index).ok()?)
    }

    pub(super) fn push(&mut self, row: Row) {
        self.bytes += row_bytes(&row);
        self.rows_mut().push_back(row);
    }

    pub(super) fn append(&mut self, new: SizedRows) {
        if !new.is_empty() {
            self.bytes += new.bytes;
            self.rows_mut().extend(new.rows);
        }
    }

    fn rows_mut(&mut self) -> &mut VecDeque<Row> {
        Arc::make_mut(self.rows.get_or_insert_default())
    }

    fn len(&self) -> usize {
        self.rows.as_ref().map_or(0, |rows| rows.len())
    }

    /// Returns the rows without copying them.
    pub(super) fn shared(&self) -> Arc<VecDeque<Row>> {
        self.rows.clone().unwrap_or_default()
    }

    /// Returns the number of discarded rows.
    pub(super) fn before(&self) -> u64 {
        self.before
    }

    /// The number of the last row that was read.
    pub(super) fn last(&self) -> u64 {
        self.before + self.len() as u64
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_more_than(&self, count: usize) -> bool {
        self.len() > count
    }

    /// Discards rows that a portal at row `at` no longer needs.
    pub(super) fn forget(&mut self, scroll: Scroll, at: u64) {
        let (passed, most_bytes) = match scroll {
            Scroll::Never => (at, 0),
            // The current row may be fetched again.
            Scroll::Limited => (at.saturating_sub(1), MAX_UNASKED_BYTES),
            Scroll::Always => return,
        };
        if self.before >= passed || self.bytes <= most_bytes {
            return;
        }
        let Some(rows) = self.rows.as_mut().map(Arc::make_mut) else { return };
        while self.before < passed
            && self.bytes > most_bytes
            && let Some(row) = rows.pop_front()
        {
            self.bytes -= row_bytes(&row);
            self.before += 1;
        }
    }
}
