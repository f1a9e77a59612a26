//! Encodes values in text or binary format.

use bytes::{BufMut, BytesMut};
use sql::types::{Datum, SqlType, TextFormat, TextStyle};

use super::codec::frontend::Format;

/// The setting that affects timestamp output.
const TIME_ZONE: &str = "TimeZone";

/// Text output settings and a scratch buffer.
pub(super) struct ValueFormat {
    text: TextFormat,
    scratch: String,
}

impl ValueFormat {
    pub(super) fn new() -> Self {
        ValueFormat { text: TextFormat::UTC, scratch: String::new() }
    }

    /// Applies a setting reported through ParameterStatus.
    pub(super) fn setting(&mut self, name: &str, value: &str) {
        if name.eq_ignore_ascii_case(TIME_ZONE) {
            // The present time matters to input only.
            self.text = TextFormat::new(value, 0).with_style(self.text.style);
        }
    }

    /// Sets the session's text output style.
    pub(super) fn style(&mut self, style: TextStyle) {
        self.text.style = style;
    }

    /// Appends a value that is not NULL.
    pub(super) fn write(&mut self, out: &mut BytesMut, datum: &Datum, ty: SqlType, format: Format) {
        match (datum, format) {
            (_, Format::Binary) => datum.write_binary(ty, out),
            // A `"char"` is a byte, and has a text of its own.
            (Datum::Text(text), Format::Text) if ty != SqlType::InternalChar => {
                out.put_slice(text.as_bytes());
            }
            (_, Format::Text) => {
                self.scratch.clear();
                datum.write_text(ty, &self.text, &mut self.scratch);
                out.put_slice(self.scratch.as_bytes());
            }
        }
    }
}
