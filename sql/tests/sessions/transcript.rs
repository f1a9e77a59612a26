//! A result sink that records its input.

use futures::FutureExt;
use futures::future::BoxFuture;
use sql::error::SqlResult;
use sql::plan::OutputColumn;
use sql::session::{Notice, ResultSink};
use sql::types::{Datum, SqlType, TextFormat};

/// A session's output as lines.
#[derive(Default)]
pub(crate) struct Transcript {
    types: Vec<SqlType>,
    pub(crate) lines: Vec<String>,
    /// The bytes of COPY TO STDOUT.
    pub(crate) copied: Vec<u8>,
    pub(crate) discards: usize,
    pub(crate) notices: Vec<Notice>,
    /// Start offsets of the current statement and retry scope.
    statement: usize,
    marked: usize,
    /// Asks for all columns in binary form.
    pub(crate) binary: bool,
    /// The number of lines beyond which it sends them, like a connection.
    pub(crate) capacity: Option<usize>,
    has_sent: bool,
}

impl ResultSink for Transcript {
    fn columns(&mut self, columns: &[OutputColumn]) -> SqlResult<()> {
        self.types = columns.iter().map(|column| column.ty).collect();
        Ok(())
    }
    fn row(&mut self, row: &[Datum]) -> SqlResult<()> {
        let values = row.iter().zip(&self.types);
        let values: Vec<_> =
            values.map(|(datum, ty)| datum.to_text(*ty, &TextFormat::UTC)).collect();
        self.lines.push(values.join(","));
        Ok(())
    }
    fn complete(&mut self, tag: &str) -> SqlResult<()> {
        self.lines.push(tag.to_owned());
        self.statement = self.lines.len();
        Ok(())
    }
    fn is_binary(&self, _: usize) -> bool {
        self.binary
    }
    fn suspended(&mut self) -> SqlResult<()> {
        self.lines.push("suspended".to_owned());
        Ok(())
    }
    fn empty(&mut self) -> SqlResult<()> {
        self.lines.push("empty".to_owned());
        Ok(())
    }
    fn notice(&mut self, notice: Notice) -> SqlResult<()> {
        self.notices.push(notice);
        Ok(())
    }
    fn parameter(&mut self, _: &str, _: &str) -> SqlResult<()> {
        Ok(())
    }
    fn copy_out(&mut self, _: usize, _: bool) -> SqlResult<()> {
        Ok(())
    }
    fn copy_data(&mut self, data: &[u8]) -> SqlResult<()> {
        self.copied.extend_from_slice(data);
        self.lines.push(String::from_utf8_lossy(data).trim_end().to_owned());
        Ok(())
    }
    fn is_full(&self) -> bool {
        !self.has_sent && self.capacity.is_some_and(|most| self.lines.len() > most)
    }
    fn can_discard(&self) -> bool {
        !self.has_sent
    }
    fn discard(&mut self) {
        self.lines.truncate(self.statement);
        self.discards += 1;
    }
    fn mark(&mut self) {
        self.marked = self.lines.len();
    }
    fn can_take_back(&self) -> bool {
        true
    }
    fn take_back(&mut self) {
        self.lines.truncate(self.marked);
        self.statement = self.marked;
    }
    fn ready(&mut self) -> BoxFuture<'_, SqlResult<()>> {
        self.has_sent |= self.is_full();
        async { Ok(()) }.boxed()
    }
}
