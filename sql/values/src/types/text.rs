//! Context and helpers for text input and output.

use super::TextStyle;
use super::datetime::Zone;
use crate::error::{SqlError, SqlState};

/// The session state that text input and output depend on.
#[derive(Clone, Debug)]
pub struct TextFormat {
    /// The session's time zone.
    pub zone: Zone,
    /// When the transaction began, for `now` and `today`: microseconds since 2000-01-01 UTC.
    pub now: i64,
    /// The session's format settings.
    pub style: TextStyle,
}

impl TextFormat {
    /// In UTC, at the epoch: for text that depends on neither.
    pub const UTC: TextFormat = TextFormat { zone: Zone::UTC, now: 0, style: TextStyle::DEFAULT };

    /// Creates a format for a named zone. An unknown name falls back to UTC, since SET already
    /// validated it.
    pub fn new(time_zone: &str, now: i64) -> TextFormat {
        let zone = Zone::of_setting(time_zone).unwrap_or(Zone::UTC);
        TextFormat { zone, now, style: TextStyle::DEFAULT }
    }

    /// Replaces the format settings.
    pub fn with_style(self, style: TextStyle) -> TextFormat {
        TextFormat { style, ..self }
    }
}

/// Returns the error for invalid text input.
pub(crate) fn invalid_syntax(ty: &str, text: &str) -> SqlError {
    SqlError::new(
        SqlState::INVALID_TEXT_REPRESENTATION,
        format!("invalid input syntax for type {ty}: \"{text}\""),
    )
}

/// Trims whitespace as defined by C's `isspace`.
pub(crate) fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_ascii_whitespace() || c == '\x0b')
}
