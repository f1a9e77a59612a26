//! Decodes buffered COPY data into rows, and says where in the data an error lies.

use std::borrow::Cow;
use std::fmt::Display;
use std::ops::Range;

use sql_exec::bulk::Load;
use sql_functions as func;
use sql_parse::CopyHeader;
use sql_rows::Row;
use sql_statement::context::loads::{LoadError, Loader};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::row_bytes;
use sql_values::types::{Datum, SqlType, checked_text};

use super::diagnosis::{self, excerpt};
use super::line_ends::LineEnd;
use super::skipped::is_invalid_value;
use super::{CopyIn, Line};
use crate::session::copy_binary::{self, Next};
use crate::session::copy_lines::Field;

/// Longest line: 256 MiB of `bytea` as text, and other columns.
const MAX_LINE: usize = 576 << 20;
/// Batch limits in lines and bytes. The last line may exceed the byte limit.
const BATCH_LINES: usize = 1_000;
const BATCH_BYTES: usize = 1 << 20;

/// The result of parsing a line's fields.
enum Parsed {
    Row(Row),
    /// ON_ERROR skips the line for the value of this column, given as an excerpt.
    Invalid(usize, String),
}

impl CopyIn {
    /// Accounts for `more` bytes in the buffer.
    pub(super) fn count(&mut self, more: usize) -> SqlResult<()> {
        let bytes = self.buffer.len() + more;
        self.held.resize(self.counted, bytes).map_err(|error| {
            error.hint("Check the line for a quote that is not closed, or raise --sql-memory.")
        })?;
        self.counted = bytes;
        Ok(())
    }

    /// Frees the room of a long line, because its row needs that memory next.
    pub(super) fn shrink_buffer(&mut self) -> SqlResult<()> {
        if self.counted > 2 * self.buffer.len() + 16 * BATCH_BYTES {
            self.buffer.shrink_to_fit();
            self.count(0)?;
        }
        Ok(())
    }

    fn is_batch_full(&self) -> bool {
        let first = self.loader.as_ref().and_then(Loader::first_batch);
        let (lines, bytes) =
            first.map_or((BATCH_LINES, BATCH_BYTES), |rows| (rows, Load::THRESHOLD_BYTES));
        self.waiting.len() >= lines || self.waiting_bytes >= bytes
    }

    /// Decodes complete lines, and the remainder if `end`. Returns true when a batch is full.
    pub(super) fn read_lines(&mut self, end: bool) -> SqlResult<bool> {
        let mut start = 0;
        let mut enough = Ok(false);
        while !self.ended {
            if self.is_batch_full() {
                enough = Ok(true);
                break;
            }
            let found = self.line_ends.find(&self.buffer[start..], &self.dialect, end);
            let found = found.map_err(|error| self.placed(error, self.line + 1))?;
            let Some(LineEnd { length, next }) = found else { break };
            self.line += 1;
            let line = start..start + length;
            if &self.buffer[line.clone()] == b"\\." {
                self.ended = true;
            } else {
                self.take_line(line)?;
            }
            start += next;
        }
        if self.ended {
            start = self.buffer.len();
        }
        self.buffer.drain(..start);
        if self.buffer.len() > MAX_LINE && enough == Ok(false) {
            let text = "a line of COPY data is too long";
            let error = SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text)
                .detail(format!("A line may have at most {MAX_LINE} bytes."))
                .hint("Check the line for a quote that is not closed.");
            return Err(self.placed(error, self.line + 1));
        }
        enough
    }

    /// Like `read_lines`, for binary rows. The header counts as the line before the first.
    pub(super) fn read_rows(&mut self, end: bool) -> SqlResult<bool> {
        let mut start = 0;
        let mut enough = Ok(false);
        while !self.ended {
            if self.is_batch_full() {
                enough = Ok(true);
                break;
            }
            let rest = &self.buffer[start..];
            if !self.has_header {
                match copy_binary::read_header(rest) {
                    Ok(Some(length)) => {
                        self.has_header = true;
                        start += length;
                        continue;
                    }
                    Ok(None) if end => {
                        let text = "COPY file signature not recognized";
                        return Err(SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, text));
                    }
                    Ok(None) => break,
                    Err(error) => return Err(error),
                }
            }
            let count = |bytes| self.memory.add_scratch(bytes);
            let next = copy_binary::read_row(rest, &self.types, self.dialect.encoding, count);
            let checked = next.and_then(|next| {
                if let Next::Row(row, _) = &next {
                    let style = self.format.style;
                    row.iter()
                        .try_for_each(|it| sql_values::types::xml::check_option(it, style))?;
                }
                Ok(next)
            });
            match checked {
                Ok(Next::Part) => break,
                Ok(Next::End) => {
                    self.ended = true;
                    start += size_of::<i16>();
                }
                Ok(Next::Row(row, length)) => {
                    self.line += 1;
                    self.waiting_bytes += row_bytes(&row);
                    self.waiting.push(row);
                    self.waiting_lines.push(Line { number: self.line, text: None });
                    start += length;
                }
                Err(error) => {
                    enough = Err(self.placed(error, self.line + 1));
                    break;
                }
            }
        }
        if self.ended && start < self.buffer.len() {
            let text = "received copy data after EOF marker";
            return Err(SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, text));
        }
        self.buffer.drain(..start);
        if enough == Ok(false) && !self.buffer.is_empty() {
            if end {
                let text = "unexpected EOF in COPY data";
                return Err(SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, text));
            }
            if self.buffer.len() > MAX_LINE {
                let text = "a row of COPY data is too long";
                return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
            }
        }
        enough
    }

    /// Checks the header, or queues a line as a row.
    fn take_line(&mut self, bytes: Range<usize>) -> SqlResult<()> {
        let bytes = &self.buffer[bytes];
        let invalid = |error: SqlError| {
            let hint = diagnosis::encoding_hint(bytes, self.dialect.encoding);
            let text = String::from_utf8_lossy(bytes).replace('\0', "\u{fffd}");
            let detail = format!("The line reads \"{}\".", excerpt(&text));
            self.placed(error.detail(detail).hint(hint), self.line)
        };
        let decoded = self.dialect.encoding.decode(bytes).map_err(invalid)?;
        let text = checked_text(&decoded).map_err(invalid)?;
        let line = Line { number: self.line, text: Some(excerpt(text)) };
        let has_bom = self.line == 1 && text.starts_with('\u{feff}');
        let explain = |error: SqlError| {
            let separator = diagnosis::separator_hint(text, &self.dialect, self.types.len());
            let bom = || has_bom.then(|| diagnosis::BOM_HINT.to_owned());
            match separator.or_else(bom) {
                Some(hint) => error.hint(hint),
                None => error,
            }
        };
        let malformed = |error| explain(self.in_line(error, &line));
        if self.line == 1 && self.dialect.header != CopyHeader::None {
            return self.check_header(text).map_err(malformed);
        }
        let fields = self.fields(text).map_err(malformed)?;
        let are_default = self.default_flags(text).map_err(malformed)?;
        let mut row = match self.parse_fields(fields, &are_default).map_err(explain)? {
            Parsed::Row(row) => row,
            Parsed::Invalid(column, value) => {
                // The line's scratch memory is released only at the end of the batch.
                self.waiting_bytes += text.len();
                return self.skip(self.line, column, Some(&value));
            }
        };
        if let Some(name) = self.names.get(row.len()) {
            let text = format!("missing data for column \"{name}\"");
            return Err(malformed(SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, text)));
        }
        row.extend(are_default.into_iter().map(Datum::Bool));
        self.stored_bom |= has_bom;
        self.waiting_bytes += row_bytes(&row);
        self.waiting.push(row);
        self.waiting_lines.push(line);
        Ok(())
    }

    /// With HEADER MATCH, checks that the line names the columns in order. Any header must be well
    /// formed: an open quote would make the whole file part of it.
    fn check_header(&self, line: &str) -> SqlResult<()> {
        let wrong = |text: String| Err(SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, text));
        let fields = self.dialect.split(line)?;
        if self.dialect.header != CopyHeader::Match {
            return Ok(());
        }
        let got = fields.len();
        let expected = self.names.len();
        if got != expected {
            let text = "wrong number of fields in header line";
            return wrong(format!("{text}: got {got}, expected {expected}"));
        }
        for (number, (field, name)) in (1..).zip(fields.iter().zip(&self.names)) {
            let got = match field {
                Some(field) if field == name => continue,
                Some(field) => format!("got \"{field}\""),
                None => format!("got null value (\"{}\")", self.dialect.null),
            };
            let text = format!("column name mismatch in header line field {number}");
            return wrong(format!("{text}: {got}, expected \"{name}\""));
        }
        Ok(())
    }

    /// Applies FORCE_NOT_NULL and FORCE_NULL.
    fn forced<'a>(&'a self, value: Field<'a>, column: usize) -> Field<'a> {
        let is = |flags: &[bool]| flags.get(column).copied().unwrap_or_default();
        match value {
            None if is(&self.never_null) => Some(Cow::Borrowed(&self.dialect.null)),
            Some(text) if is(&self.null_in_quotes) && text == self.dialect.null => None,
            value => value,
        }
    }

    /// Splits a line into at most one field per column. `None` is NULL.
    fn fields<'l>(&self, line: &'l str) -> SqlResult<Vec<Field<'l>>> {
        if self.types.is_empty() && line.is_empty() {
            return Ok(Vec::new());
        }
        let fields = self.dialect.split(line)?;
        if fields.len() > self.types.len() {
            let text = "extra data after last expected column";
            return Err(SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, text));
        }
        Ok(fields)
    }

    /// Flags the fields that hold the default marker. Returns no flags without the DEFAULT option.
    fn default_flags(&self, line: &str) -> SqlResult<Vec<bool>> {
        let Some(defaults) = &self.defaults else { return Ok(Vec::new()) };
        let fields = defaults.dialect.split(line)?;
        let flags: Vec<bool> = fields.iter().take(self.types.len()).map(Option::is_none).collect();
        if let Some(at) = (0..flags.len()).find(|at| flags[*at] && !defaults.exist[*at]) {
            let text = "unexpected default marker in COPY data";
            return Err(SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, text)
                .detail(format!("Column \"{}\" has no default value.", self.names[at])));
        }
        Ok(flags)
    }

    fn parse_fields(&self, fields: Vec<Field<'_>>, are_default: &[bool]) -> SqlResult<Parsed> {
        let mut row = Vec::with_capacity(self.types.len() + are_default.len());
        for (column, field) in fields.into_iter().enumerate() {
            let is_given = are_default.get(column) != Some(&true);
            let Some(text) = self.forced(field, column).filter(|_| is_given) else {
                row.push(Datum::Null);
                continue;
            };
            let ty = self.types[column];
            let name = &self.names[column];
            self.memory.add_scratch(func::parsed_bytes(ty.base(), &text))?;
            if ty.holds_names() || ty.is_search_object() {
                // The statement resolves object names against the catalog.
                row.push(Datum::text(text.into_owned()));
                continue;
            }
            match Datum::parse_text(ty, &text, &self.format) {
                Ok(value) => row.push(value),
                Err(error) if self.skipped.is_some() && is_invalid_value(&error) => {
                    return Ok(Parsed::Invalid(column, excerpt(&text)));
                }
                Err(mut error) => {
                    if self.line == 1 && text.eq_ignore_ascii_case(name) {
                        let hint = "The first line looks like a header. Add the HEADER option.";
                        error = error.hint(hint);
                    }
                    let place = format!("{}, column {name}: \"{}\"", self.line, excerpt(&text));
                    return Err(self.placed(error, place));
                }
            }
        }
        Ok(Parsed::Row(row))
    }

    /// Skips a line because of a column's text.
    fn skip(&mut self, line: u64, column: usize, text: Option<&str>) -> SqlResult<()> {
        let name = &self.names[column];
        let counted =
            self.skipped.as_mut().map_or(Ok(()), |skipped| skipped.record(line, name, text));
        let shown = text.map_or("null input".to_owned(), |text| format!("\"{text}\""));
        counted.map_err(|error| self.placed(error, format!("{line}, column {name}: {shown}")))
    }

    /// Skips a line because of a column's parsed value.
    pub(super) fn skip_value(&mut self, line: u64, column: usize, value: &Datum) -> SqlResult<()> {
        let ty = Some(self.types[column]).filter(|ty| !ty.holds_names()).unwrap_or(SqlType::Text);
        let text = (!value.is_null()).then(|| excerpt(&value.to_text(ty, &self.format)));
        self.skip(line, column, text.as_deref())
    }

    /// Adds a line's number and text to an error. A unique violation already shows the key, and
    /// gets only the number, as in PostgreSQL.
    pub(super) fn in_line(&self, error: SqlError, line: &Line) -> SqlError {
        match line.text.as_ref().filter(|_| error.state != SqlState::UNIQUE_VIOLATION) {
            Some(text) => self.placed(error, format!("{}: \"{text}\"", line.number)),
            None => self.placed(error, line.number),
        }
    }

    /// Adds the line number to an error of the load, if it names a row.
    pub(super) fn in_load(&self, (row, error): LoadError) -> SqlError {
        let line = row.map(|row| row + 1 + u64::from(self.dialect.header != CopyHeader::None));
        let line = match &self.skipped {
            Some(skipped) => line.and_then(|line| skipped.true_line(line)),
            None => line,
        };
        match line {
            Some(line) => self.placed(error, line),
            None => error,
        }
    }

    /// Appends a position in the data to an error's context, after that of any trigger function.
    fn placed(&self, mut error: SqlError, position: impl Display) -> SqlError {
        let context = &mut error.object.get_or_insert_default().context;
        let inner = context.take().map(|inner| inner + "\n").unwrap_or_default();
        *context = Some(format!("{inner}COPY {}, line {position}", self.table));
        error
    }
}
