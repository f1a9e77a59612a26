//! The options argument of `ts_headline`.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType, TextFormat};

pub(super) struct Options {
    pub(super) start: String,
    pub(super) stop: String,
    pub(super) delimiter: String,
    pub(super) min_words: i64,
    pub(super) max_words: i64,
    /// An excerpt avoids ending in a word of at most this many bytes.
    pub(super) short_word: i64,
    /// Zero selects one excerpt instead of fragments.
    pub(super) max_fragments: i64,
    pub(super) highlights_all: bool,
}

fn is_separator(c: char) -> bool {
    c == ',' || c.is_ascii_whitespace()
}

/// Reads a bare or quoted value, and returns it with the remaining text.
fn value(text: &str) -> Option<(String, &str)> {
    let text = if text.starts_with("E'") { &text[1..] } else { text };
    let mut chars = text.chars();
    let quote @ ('\'' | '"') = chars.next()? else {
        let rest = chars.as_str().trim_start_matches(|c| !is_separator(c));
        return Some((text[..text.len() - rest.len()].to_owned(), rest));
    };
    let mut value = String::new();
    loop {
        let c = chars.next()?;
        if (c == quote || c == '\\' && quote == '\'') && chars.as_str().starts_with(c) {
            chars.next();
        } else if c == quote {
            return Some((value, chars.as_str()));
        }
        value.push(c);
    }
}

impl Options {
    /// Parses a list of `name=value` pairs.
    pub(super) fn parse(text: &str) -> SqlResult<Options> {
        let invalid = |text: &str| Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
        let malformed = || {
            SqlError::new(
                SqlState::SYNTAX_ERROR,
                format!("invalid parameter list format: \"{text}\""),
            )
        };
        let mut options = Options {
            start: "<b>".to_owned(),
            stop: "</b>".to_owned(),
            delimiter: " ... ".to_owned(),
            min_words: 15,
            max_words: 35,
            short_word: 3,
            max_fragments: 0,
            highlights_all: false,
        };
        let mut rest = text.trim_start_matches(is_separator);
        while !rest.is_empty() {
            let (name, after) = rest.split_once('=').ok_or_else(malformed)?;
            let (value, after) = value(after.trim_ascii_start()).ok_or_else(malformed)?;
            let name = name.trim_ascii_end().trim_matches('"');
            let parsed = |ty| Datum::parse_text(ty, &value, &TextFormat::UTC);
            let number = || parsed(SqlType::Int4).map(|number| number.as_i64().unwrap_or(0));
            match name.to_ascii_lowercase().as_str() {
                "startsel" => options.start = value,
                "stopsel" => options.stop = value,
                "fragmentdelimiter" => options.delimiter = value,
                "minwords" => options.min_words = number()?,
                "maxwords" => options.max_words = number()?,
                "shortword" => options.short_word = number()?,
                "maxfragments" => options.max_fragments = number()?,
                "highlightall" => {
                    options.highlights_all = matches!(parsed(SqlType::Bool), Ok(Datum::Bool(true)));
                }
                _ => return invalid(&format!("unrecognized headline parameter: \"{name}\"")),
            }
            rest = after.trim_start_matches(is_separator);
        }
        match options {
            Options { highlights_all: true, max_fragments: 0, .. } => Ok(options),
            _ if options.min_words >= options.max_words => {
                invalid("MinWords should be less than MaxWords")
            }
            Options { min_words: ..=0, .. } => invalid("MinWords should be positive"),
            Options { short_word: ..0, .. } => invalid("ShortWord should be >= 0"),
            Options { max_fragments: ..0, .. } => invalid("MaxFragments should be >= 0"),
            _ => Ok(options),
        }
    }
}
