//! Encodes values in text or binary format.

use bytes::{BufMut, Bytes, BytesMut};
use sql::encoding::Encoding;
use sql::error::SqlResult;
use sql::recode;
use sql::session::check_row_size;
use sql::types::tid::aliases::RowAliases;
use sql::types::{Datum, SqlType, TextFormat, TextStyle};

use super::codec::frontend::Format;

/// The setting that affects timestamp output.
const TIME_ZONE: &str = "TimeZone";
pub(super) const CLIENT_ENCODING: &str = "client_encoding";
/// A larger scratch buffer is not kept.
const SCRATCH_BYTES_KEPT: usize = 1 << 20;

/// Text output settings and a scratch buffer.
pub(super) struct ValueFormat {
    text: TextFormat,
    scratch: String,
    /// The `client_encoding` that was last reported.
    pub(super) encoding: Encoding,
    /// The size limit for an encoded row.
    pub(super) row_limit: usize,
    pub(super) aliases: RowAliases,
}

impl ValueFormat {
    pub(super) fn new(aliases: RowAliases) -> Self {
        let scratch = String::new();
        let row_limit = usize::MAX;
        ValueFormat { text: TextFormat::UTC, scratch, encoding: Encoding::UTF8, row_limit, aliases }
    }

    /// Applies a setting reported through ParameterStatus.
    pub(super) fn setting(&mut self, name: &str, value: &str) {
        if name.eq_ignore_ascii_case(TIME_ZONE) {
            // The present time matters to input only.
            self.text = TextFormat::new(value, 0).with_style(self.text.style);
        } else if name == CLIENT_ENCODING {
            self.encoding = Encoding::named(value).unwrap_or_default();
        }
    }

    /// Sets the session's text output style.
    pub(super) fn style(&mut self, style: TextStyle) {
        self.text.style = style;
    }

    /// Fails with 53200 if a row of `written` bytes has no room for a value.
    pub(super) fn check_size(
        &self,
        written: usize,
        datum: &Datum,
        format: Format,
    ) -> SqlResult<()> {
        // The binary form of `jsonb` is its text, so only `bytea` is certain to be smaller.
        let is_raw = format == Format::Binary && matches!(datum, Datum::Bytea(_));
        let datum = if is_raw { &Datum::Null } else { datum };
        check_row_size(written, datum, self.text.style, self.row_limit)
    }

    /// Appends a value that is not NULL.
    pub(super) fn write(
        &mut self,
        out: &mut BytesMut,
        datum: &Datum,
        ty: SqlType,
        format: Format,
    ) -> SqlResult<()> {
        let text: &str = match (datum, format) {
            (_, Format::Binary) => return recode::write_binary(datum, ty, self.encoding, out),
            // A `"char"` is a byte, and has a text of its own.
            (Datum::Text(text), Format::Text) if ty != SqlType::InternalChar => text,
            (_, Format::Text) => {
                self.scratch.clear();
                datum.write_text(ty, &self.text, &mut self.scratch);
                if self.scratch.len() > SCRATCH_BYTES_KEPT.max(out.len())
                    && self.encoding.is_native()
                {
                    // The text's own buffer becomes the output, which saves a copy of it.
                    let mut whole = std::mem::take(&mut self.scratch).into_bytes();
                    whole.splice(..0, out.iter().copied());
                    *out = Bytes::from(whole).into();
                    return Ok(());
                }
                &self.scratch
            }
        };
        match self.encoding.is_native() {
            true => out.put_slice(text.as_bytes()),
            false => out.put_slice(&self.encoding.encode(text)?),
        }
        if self.scratch.len() > SCRATCH_BYTES_KEPT {
            self.scratch = String::new();
        }
        Ok(())
    }
}
