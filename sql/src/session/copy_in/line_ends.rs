//! Finds the ends of lines in COPY data that arrives in pieces.
//!
//! The first line decides whether lines end in CR, or in LF with an optional CR before it. An
//! unquoted terminator of the other style is an error, because it may be data or the end of a row.

use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::session::copy_lines::Dialect;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    CarriageReturn,
    Newline,
}

/// The extent of a complete line.
pub(super) struct LineEnd {
    /// Length without the terminator.
    pub(super) length: usize,
    /// Offset of the next line.
    pub(super) next: usize,
}

/// The state of the search, kept between pieces so that no byte is scanned twice.
#[derive(Default)]
pub(super) struct LineEnds {
    style: Option<Style>,
    /// Bytes of the current line that have been scanned.
    scanned: usize,
    in_quotes: bool,
}

impl LineEnds {
    /// Finds the end of the line that starts `data`. If `is_last`, no more data will arrive, and
    /// the final line needs no terminator.
    pub(super) fn find(
        &mut self,
        data: &[u8],
        dialect: &Dialect,
        is_last: bool,
    ) -> SqlResult<Option<LineEnd>> {
        let quote = dialect.quote as u8;
        let escape = dialect.escape as u8;
        while let Some(rest) = data.get(self.scanned..) {
            let special = match (dialect.csv, self.in_quotes) {
                (false, _) => memchr::memchr3(b'\n', b'\r', b'\\', rest),
                (true, false) => memchr::memchr3(b'\n', b'\r', quote, rest),
                (true, true) => memchr::memchr2(quote, escape, rest),
            };
            self.scanned += special.unwrap_or(rest.len());
            let Some(&byte) = data.get(self.scanned) else { break };
            let next = data.get(self.scanned + 1);
            let escapes = match dialect.csv {
                true => self.in_quotes && byte == escape && escape != quote,
                false => byte == b'\\',
            };
            if (escapes || byte == b'\r') && next.is_none() && !is_last {
                return Ok(None);
            }
            if escapes {
                self.scanned += 1;
            } else if dialect.csv && byte == quote {
                self.in_quotes = !self.in_quotes;
            } else if !self.in_quotes && matches!(byte, b'\r' | b'\n') {
                let (style, width) = match (byte, next) {
                    (b'\r', Some(b'\n')) => (Style::Newline, 2),
                    (b'\r', _) => (Style::CarriageReturn, 1),
                    _ => (Style::Newline, 1),
                };
                let ends_data = byte == b'\r' && next.is_none() || &data[..self.scanned] == b"\\.";
                if *self.style.get_or_insert(style) != style && !ends_data {
                    return Err(stray(style, dialect.csv));
                }
                let length = std::mem::take(&mut self.scanned);
                return Ok(Some(LineEnd { length, next: length + width }));
            }
            self.scanned += 1;
        }
        if !is_last || data.is_empty() {
            return Ok(None);
        }
        self.scanned = 0;
        Ok(Some(LineEnd { length: data.len(), next: data.len() }))
    }
}

fn stray(found: Style, csv: bool) -> SqlError {
    let (name, escaped) = match found {
        Style::CarriageReturn => ("carriage return", "\"\\r\""),
        Style::Newline => ("newline", "\"\\n\""),
    };
    let (kind, remedy) = if csv { ("unquoted", "quoted CSV field") } else { ("literal", escaped) };
    SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, format!("{kind} {name} found in data"))
        .hint(format!("Use {remedy} to represent {name}."))
}
