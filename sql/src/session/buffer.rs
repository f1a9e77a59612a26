//! A result sink that buffers rows.

use sql_exec::sink::ResultSink;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::Reservation;
use sql_values::types::{Datum, TextStyle};

use super::row_buffer::{MAX_KEPT_BYTES, RowBuffer};

/// Buffers a statement's rows for a client that fetches them in batches.
pub(super) struct Buffer<'a> {
    pub(super) sink: &'a mut dyn ResultSink,
    pub(super) rows: RowBuffer,
    pub(super) held: Reservation,
    pub(super) tag: Option<String>,
}

impl ResultSink for Buffer<'_> {
    fn wrapped(&mut self) -> Option<&mut dyn ResultSink> {
        Some(&mut *self.sink)
    }
    fn row(&mut self, row: &[Datum]) -> SqlResult<()> {
        self.rows.push(row.to_vec());
        if self.rows.bytes() > MAX_KEPT_BYTES {
            let text = format!("A portal keeps at most {MAX_KEPT_BYTES} bytes of rows.");
            return Err(SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory").detail(text));
        }
        self.held.set(self.rows.bytes())
    }
    fn complete(&mut self, tag: &str) -> SqlResult<()> {
        self.tag = Some(tag.to_owned());
        Ok(())
    }
    fn suspended(&mut self) -> SqlResult<()> {
        Ok(())
    }
    fn empty(&mut self) -> SqlResult<()> {
        Ok(())
    }
    fn text_style(&mut self, style: TextStyle) {
        self.sink.text_style(style);
    }
    fn row_limit(&mut self, bytes: usize) {
        self.sink.row_limit(bytes);
    }
    fn is_binary(&self, column: usize) -> bool {
        self.sink.is_binary(column)
    }
    fn can_discard(&self) -> bool {
        self.sink.can_discard()
    }
    fn discard(&mut self) {
        self.rows = RowBuffer::default();
        self.sink.discard();
    }
}
