//! Evidence that a file has the backslash conventions of COPY's text format and of MySQL.

use super::layout::Layout;
use super::reader::unescaped;
use crate::options::Import;
use crate::record::{NULL_MARKER, Record, Tally};

fn has_only_escapes(text: &str) -> bool {
    let mut bytes = text.bytes();
    while bytes.any(|byte| byte == b'\\') {
        if !bytes.next().is_some_and(|byte| byte == b'\\' || unescaped(byte).is_some()) {
            return false;
        }
    }
    true
}

/// The backslashes of a file that was read without those conventions.
#[derive(Default)]
pub(crate) struct Backslashes {
    /// Unquoted `\N`.
    markers: Tally,
    /// The other values with a backslash.
    values: Tally,
    /// Some backslash starts no escape, as in `C:\Users`.
    has_literal: bool,
    has_quotes: bool,
}

impl Backslashes {
    pub(crate) fn add(&mut self, row: &Record) {
        for field in row.fields() {
            self.has_quotes |= field.is_quoted;
            if field.text == NULL_MARKER && !field.is_quoted {
                self.markers.add(row.line);
            } else if field.text.contains('\\') {
                self.values.add(row.line);
                self.has_literal |= !has_only_escapes(field.text);
            }
        }
    }

    /// Applies the conventions for which there is evidence, and prints notes on them and on those
    /// in doubt. `markers_stand_out` says that some column writes `\N` unlike its other values.
    /// Returns whether the layout changed.
    pub(crate) fn settle(
        &self,
        layout: &mut Layout,
        options: &Import,
        markers_stand_out: bool,
    ) -> bool {
        if options.escapes.is_some() {
            return false;
        }
        let Backslashes { markers, values, has_literal, has_quotes } = *self;
        let is_like_copy = layout.dialect.separator == b'\t' && !has_quotes;
        // `--null` states how the file writes NULL, and implies nothing about its other values.
        if markers.count > 0 && !options.null.iter().any(|null| null == NULL_MARKER) {
            layout.marks_nulls = markers_stand_out || is_like_copy;
            let markers = markers.of("value");
            if layout.marks_nulls {
                eprintln!(
                    "note: read \\N as NULL in {markers}, and empty text as the empty string; \
                    --escapes none keeps \\N as text"
                );
            } else {
                eprintln!(
                    "note: kept \\N as text in {markers}; --escapes backslash reads it as NULL, \
                    as COPY and MySQL do"
                );
            }
        }
        layout.dialect.has_escapes = layout.marks_nulls && is_like_copy && !has_literal;
        if values.count > 0 && layout.dialect.has_escapes {
            eprintln!(
                "note: decoded escapes such as \\n and \\\\ in {}; --escapes none keeps them",
                values.of("value")
            );
        } else if values.count > 0 && (markers.count > 0 || !has_literal) {
            eprintln!(
                "note: kept the backslashes in {}; --escapes backslash decodes \\n, \\t and \\\\, \
                as COPY and MySQL do",
                values.of("value")
            );
        }
        layout.marks_nulls
    }
}
