//! The interface through which a session sends results to a connection or a test.

use sql_plan::OutputColumn;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, TextStyle};

/// A notice or warning. It has the same fields as an error.
pub type Notice = SqlError;

/// Fails with 53200 if a value would make an encoded row of `written` bytes exceed `limit`.
pub fn check_row_size(
    written: usize,
    value: &Datum,
    style: TextStyle,
    limit: usize,
) -> SqlResult<()> {
    /// A shorter document cannot print large enough to be worth a pass over it.
    const SHORT_JSON: usize = 1 << 10;
    let bytes = match value {
        Datum::Packed(_, bytes) if bytes.len() < SHORT_JSON => 0,
        value => value.shown_bytes(style),
    };
    if written.saturating_add(bytes) <= limit {
        return Ok(());
    }
    Err(SqlError::new(sql_values::error::SqlState::OUT_OF_MEMORY, "out of memory")
        .detail(format!("A result row may need more than {limit} bytes."))
        .hint("Select smaller values, or raise --sql-memory."))
}

/// Receives a statement's output in order.
///
/// Output may be buffered. While [`ResultSink::can_discard`] is true, the session may call
/// [`ResultSink::discard`] and retry the statement after a serialization failure. Once any output
/// has been sent, it may not.
pub trait ResultSink: Send {
    /// Returns the sink that this one adapts, if any. By default `columns`, `complete`, `suspended`,
    /// `empty`, `notice`, `parameter`, `discard` and `ready` pass to it, or else do nothing.
    fn wrapped(&mut self) -> Option<&mut dyn ResultSink> {
        None
    }
    /// Describes the result columns.
    fn columns(&mut self, columns: &[OutputColumn]) -> SqlResult<()> {
        self.wrapped().map_or(Ok(()), |sink| sink.columns(columns))
    }
    /// Describes the columns of a BINARY cursor, which default to binary format.
    fn binary_columns(&mut self, columns: &[OutputColumn]) -> SqlResult<()> {
        self.columns(columns)
    }
    /// True if this column of the last description is sent in binary format.
    fn is_binary(&self, column: usize) -> bool {
        let _ = column;
        false
    }
    /// Adds a result row.
    fn row(&mut self, row: &[Datum]) -> SqlResult<()>;
    /// The statement is done; the tag is CommandComplete's (`INSERT 0 1`).
    fn complete(&mut self, tag: &str) -> SqlResult<()> {
        self.wrapped().map_or(Ok(()), |sink| sink.complete(tag))
    }
    /// Reports that the portal reached its row limit and has more rows.
    fn suspended(&mut self) -> SqlResult<()> {
        self.wrapped().map_or(Ok(()), |sink| sink.suspended())
    }
    /// Reports an empty query string.
    fn empty(&mut self) -> SqlResult<()> {
        self.wrapped().map_or(Ok(()), |sink| sink.empty())
    }
    /// A notice.
    fn notice(&mut self, notice: Notice) -> SqlResult<()> {
        self.wrapped().map_or(Ok(()), |sink| sink.notice(notice))
    }
    /// Sets the text output style. Called before each statement.
    fn text_style(&mut self, style: TextStyle) {
        let _ = style;
    }
    /// Sets the size limit for an encoded row. Called before each statement.
    fn row_limit(&mut self, bytes: usize) {
        let _ = bytes;
    }
    /// Reports the new value of a setting (ParameterStatus).
    fn parameter(&mut self, name: &str, value: &str) -> SqlResult<()> {
        self.wrapped().map_or(Ok(()), |sink| sink.parameter(name, value))
    }
    /// Starts a COPY TO STDOUT.
    fn copy_out(&mut self, columns: usize, is_binary: bool) -> SqlResult<()> {
        let _ = (columns, is_binary);
        Err(SqlError::unsupported("COPY TO STDOUT on this connection"))
    }
    /// Adds a chunk of COPY TO STDOUT data.
    fn copy_data(&mut self, data: &[u8]) -> SqlResult<()> {
        let _ = data;
        Err(SqlError::unsupported("COPY TO STDOUT on this connection"))
    }
    /// Ends a COPY TO STDOUT.
    fn copy_out_done(&mut self) -> SqlResult<()> {
        Ok(())
    }
    /// True if none of the current statement's output has been sent.
    fn can_discard(&self) -> bool;
    /// Returns the encoded messages that have not been sent, if the sink writes to a client.
    fn unsent(&self) -> Option<&[u8]> {
        None
    }
    /// Discards the current statement's output.
    fn discard(&mut self) {
        if let Some(sink) = self.wrapped() {
            sink.discard();
        }
    }
    /// Sets a mark. Later output can be discarded together, even across statements.
    fn mark(&mut self) {}
    /// True if no output after the mark has been sent.
    fn can_take_back(&self) -> bool {
        false
    }
    /// Discards all output after the mark.
    fn take_back(&mut self) {}
    /// True if the caller should await [`ResultSink::ready`] before the next row.
    fn is_full(&self) -> bool {
        false
    }
    /// Applies backpressure: waits until the sink accepts more rows. Fails if the connection is
    /// closed.
    fn ready(&mut self) -> futures::future::BoxFuture<'_, SqlResult<()>> {
        match self.wrapped() {
            Some(sink) => sink.ready(),
            None => always_ready(),
        }
    }
}

/// Returns the result of [`ResultSink::ready`] for a sink that need not wait. The future has no size,
/// so its box allocates nothing.
pub fn always_ready<'f>() -> futures::future::BoxFuture<'f, SqlResult<()>> {
    Box::pin(std::future::poll_fn(|_| std::task::Poll::Ready(Ok(()))))
}
