//! A statement's results as messages, straight into the output buffer.

use std::fmt::NumBuffer;

use bytes::{BufMut, BytesMut};
use futures::future::BoxFuture;
use sql::encoding::Encoding;
use sql::error::{SqlError, SqlResult, SqlState};
use sql::plan::OutputColumn;
use sql::session::{Notice, ResultSink, always_ready};
use sql::types::{Datum, SqlType, TextStyle};
use tokio::io::{AsyncRead, AsyncWrite};

use super::codec::backend::{self, Field};
use super::codec::frontend::Format;
use super::codec::recode::recoded;
use super::values::ValueFormat;
use super::wire::Writer;

/// Bytes of output buffered so that a statement can be retried.
const MAX_HELD_BYTES: usize = 16 << 10;
/// Flush threshold once the statement can no longer be retried.
const WRITE_BYTES: usize = 64 << 10;

/// How a column's values are sent.
struct ResultColumn {
    ty: SqlType,
    format: Format,
    /// A long `ctid` is sent as its alias.
    is_aliased: bool,
    /// An integer type in text format, whose output no setting changes.
    is_decimal: bool,
}

/// Takes a statement's results.
pub(super) struct WireSink<'a, T> {
    wire: &'a mut Writer<T>,
    values: &'a mut ValueFormat,
    /// Result formats from Bind. `None` for a simple query, which also sends RowDescription.
    formats: Option<&'a [Format]>,
    columns: Vec<ResultColumn>,
    /// The only value is sent as a FunctionCallResponse, without a command tag.
    is_function: bool,
}

impl<'a, T: AsyncRead + AsyncWrite + Unpin + Send> WireSink<'a, T> {
    /// Results of a simple query: described, and as text.
    pub(super) fn simple(wire: &'a mut Writer<T>, values: &'a mut ValueFormat) -> Self {
        wire.begin_statement();
        WireSink { wire, values, formats: None, columns: Vec::new(), is_function: false }
    }

    /// Results of a portal, whose columns Describe tells about.
    pub(super) fn portal(
        wire: &'a mut Writer<T>,
        values: &'a mut ValueFormat,
        formats: &'a [Format],
    ) -> Self {
        wire.begin_statement();
        WireSink { wire, values, formats: Some(formats), columns: Vec::new(), is_function: false }
    }

    /// The result of a fast-path call.
    pub(super) fn function(
        wire: &'a mut Writer<T>,
        values: &'a mut ValueFormat,
        formats: &'a [Format],
    ) -> Self {
        WireSink { is_function: true, ..Self::portal(wire, values, formats) }
    }

    /// Starts a result set in Bind's formats, or in `of_simple` for a simple query.
    fn begin_rows(&mut self, columns: &[OutputColumn], of_simple: Format) -> SqlResult<()> {
        let all = [of_simple];
        if self.formats.is_none() {
            row_description(&mut self.wire.out, columns, &all, self.values.encoding)?;
        }
        self.columns.clear();
        for (index, column) in columns.iter().enumerate() {
            let format = format_of(self.formats.unwrap_or(&all), index, columns.len())?;
            let is_aliased = format == Format::Binary && column.is_row_address();
            let is_decimal = format == Format::Text
                && matches!(column.ty, SqlType::Int2 | SqlType::Int4 | SqlType::Int8);
            self.columns.push(ResultColumn { ty: column.ty, format, is_aliased, is_decimal });
        }
        Ok(())
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> ResultSink for WireSink<'_, T> {
    fn columns(&mut self, columns: &[OutputColumn]) -> SqlResult<()> {
        self.begin_rows(columns, Format::Text)
    }

    fn binary_columns(&mut self, columns: &[OutputColumn]) -> SqlResult<()> {
        self.begin_rows(columns, Format::Binary)
    }

    fn is_binary(&self, column: usize) -> bool {
        self.columns.get(column).is_some_and(|column| column.format == Format::Binary)
    }

    fn row(&mut self, row: &[Datum]) -> SqlResult<()> {
        if row.len() != self.columns.len() {
            return Err(SqlError::internal("row has the wrong number of columns"));
        }
        let out = &mut self.wire.out;
        let before = out.len();
        let result = data_row(out, row, &self.columns, self.values, self.is_function);
        if result.is_err() {
            // Discard the partial message.
            out.truncate(before);
        }
        result
    }

    fn complete(&mut self, tag: &str) -> SqlResult<()> {
        if !self.is_function {
            backend::command_complete(&mut self.wire.out, tag);
        }
        self.columns.clear();
        self.wire.begin_statement();
        Ok(())
    }

    fn suspended(&mut self) -> SqlResult<()> {
        backend::portal_suspended(&mut self.wire.out);
        self.wire.begin_statement();
        Ok(())
    }

    fn empty(&mut self) -> SqlResult<()> {
        backend::empty_query_response(&mut self.wire.out);
        self.wire.begin_statement();
        Ok(())
    }

    fn notice(&mut self, notice: Notice) -> SqlResult<()> {
        recoded(&mut self.wire.out, self.values.encoding, |out| {
            backend::notice_response(out, &notice)
        });
        Ok(())
    }

    fn text_style(&mut self, style: TextStyle) {
        self.values.style(style);
    }

    fn row_limit(&mut self, bytes: usize) {
        self.values.row_limit = bytes;
    }

    fn parameter(&mut self, name: &str, value: &str) -> SqlResult<()> {
        self.values.setting(name, value);
        recoded(&mut self.wire.out, self.values.encoding, |out| {
            backend::parameter_status(out, name, value)
        });
        Ok(())
    }

    fn copy_out(&mut self, columns: usize, is_binary: bool) -> SqlResult<()> {
        let format = if is_binary { Format::Binary } else { Format::Text };
        backend::copy_out_response(&mut self.wire.out, format, columns);
        Ok(())
    }

    fn copy_data(&mut self, data: &[u8]) -> SqlResult<()> {
        backend::copy_data(&mut self.wire.out, data);
        Ok(())
    }

    fn copy_out_done(&mut self) -> SqlResult<()> {
        backend::copy_done(&mut self.wire.out);
        Ok(())
    }

    fn can_discard(&self) -> bool {
        self.wire.can_discard()
    }

    fn unsent(&self) -> Option<&[u8]> {
        Some(&self.wire.out)
    }

    fn discard(&mut self) {
        self.columns.clear();
        self.wire.discard();
    }

    fn mark(&mut self) {
        self.wire.mark();
    }

    fn can_take_back(&self) -> bool {
        self.wire.can_take_back()
    }

    fn take_back(&mut self) {
        self.columns.clear();
        self.wire.take_back();
    }

    fn is_full(&self) -> bool {
        let limit = if self.wire.can_discard() { MAX_HELD_BYTES } else { WRITE_BYTES };
        self.wire.held() > limit
    }

    fn ready(&mut self) -> BoxFuture<'_, SqlResult<()>> {
        if !self.is_full() {
            return always_ready();
        }
        Box::pin(async {
            self.wire.flush().await;
            Ok(())
        })
    }
}

/// RowDescription of these columns, in the formats that Bind gave.
pub(super) fn row_description(
    out: &mut BytesMut,
    columns: &[OutputColumn],
    formats: &[Format],
    encoding: Encoding,
) -> SqlResult<()> {
    if !columns.is_empty() {
        // Whether the formats fit does not depend on the column.
        format_of(formats, 0, columns.len())?;
    }
    let fields = columns.iter().enumerate().map(|(index, column)| {
        let format = format_of(formats, index, columns.len()).unwrap_or(Format::Text);
        let (table, attnum) = match column.source {
            // Report zero if the attribute number exceeds PostgreSQL's range.
            Some((table, attnum)) => (table.0, i16::try_from(attnum.0).unwrap_or(0)),
            None => (0, 0),
        };
        // Report a domain's base type, as PostgreSQL does.
        let ty = column.ty.underlying();
        Field {
            name: &column.name,
            table,
            attnum,
            oid: ty.oid(),
            typlen: ty.typlen(),
            typmod: ty.typmod(),
            format,
        }
    });
    recoded(out, encoding, |out| backend::row_description(out, fields));
    Ok(())
}

/// The format of a column: none given means text, one given is for all.
fn format_of(formats: &[Format], index: usize, columns: usize) -> SqlResult<Format> {
    match formats {
        [] => Ok(Format::Text),
        [all] => Ok(*all),
        each if each.len() == columns => Ok(each[index]),
        each => Err(SqlError::new(
            SqlState::PROTOCOL_VIOLATION,
            format!(
                "bind message has {} result formats but query has {columns} columns",
                each.len()
            ),
        )),
    }
}

/// Appends the length and the digits of an integer. Returns false for another value.
fn put_decimal(out: &mut BytesMut, datum: &Datum) -> bool {
    let value = match *datum {
        Datum::Int2(value) => i64::from(value),
        Datum::Int4(value) => i64::from(value),
        Datum::Int8(value) => value,
        _ => return false,
    };
    let mut buffer = NumBuffer::new();
    let digits = value.format_into(&mut buffer);
    out.put_u32(digits.len() as u32);
    out.put_slice(digits.as_bytes());
    true
}

fn data_row(
    out: &mut BytesMut,
    row: &[Datum],
    columns: &[ResultColumn],
    values: &mut ValueFormat,
    is_function: bool,
) -> SqlResult<()> {
    let start = out.len() + 1;
    let [high, low] = u16::try_from(row.len()).unwrap_or(u16::MAX).to_be_bytes();
    match is_function {
        true => out.extend_from_slice(&[b'V', 0, 0, 0, 0]),
        false => out.extend_from_slice(&[b'D', 0, 0, 0, 0, high, low]),
    }
    for (datum, column) in row.iter().zip(columns) {
        if datum.is_null() {
            out.put_i32(-1);
            continue;
        }
        // All the integers of a row are small beside the limit on its size.
        if column.is_decimal && put_decimal(out, datum) {
            continue;
        }
        let length_at = out.len();
        values.check_size(length_at - start, datum, column.format)?;
        out.extend_from_slice(&[0; 4]);
        let alias = column.is_aliased.then(|| values.aliases.shorten(datum));
        values.write(out, alias.as_ref().unwrap_or(datum), column.ty, column.format)?;
        let length = u32::try_from(out.len() - length_at - 4)
            .ok()
            .filter(|length| *length <= i32::MAX as u32)
            .ok_or_else(|| {
                SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "a value is too large to be sent")
            })?;
        out[length_at..length_at + 4].copy_from_slice(&length.to_be_bytes());
    }
    backend::end_message(out, start);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_integer_is_sent_with_its_length() {
        for value in [0, 7, -7, 10, 1_000_000, i64::MAX, i64::MIN] {
            let (mut out, text) = (BytesMut::new(), value.to_string());
            assert!(put_decimal(&mut out, &Datum::Int8(value)));
            assert_eq!(out, [&[0, 0, 0, text.len() as u8][..], text.as_bytes()].concat());
        }
    }
}
