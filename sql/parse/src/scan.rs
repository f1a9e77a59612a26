//! Splits long texts at token boundaries, so that they can be tokenized in chunks.
//!
//! sqlparser emits a token for every space, about a hundred times its size. Chunking lets the
//! caller drop those tokens early. A split follows whitespace, a parenthesis, a comma or a
//! semicolon outside quotes and comments, none of which can be part of a longer token. Literals
//! with escapes are lexed separately by [`super::escapes`], and so are numbers with a base or an
//! underscore.

use sql_values::types::numeric::forms::leading_number;

use sql_values::error::{SqlError, SqlResult, SqlState};

use super::escapes;

/// Target chunk size in bytes.
pub const PIECE: usize = 64 << 10;

/// A chunk of text.
pub struct Part {
    /// The exclusive end offset.
    pub end: usize,
    /// An upper bound on the token count.
    pub tokens: usize,
}

/// Returns the chunk that starts at `from`, which must be zero or a split point.
pub fn part(text: &str, from: usize) -> Part {
    let bytes = text.as_bytes();
    let mut at = from;
    let mut tokens = 0;
    // Inside a word, `$` and `E` do not start a literal.
    let mut in_word = false;
    while let Some(&byte) = bytes.get(at) {
        tokens += 1;
        let rest = bytes.get(at..).unwrap_or_default();
        let was_in_word = std::mem::replace(&mut in_word, false);
        let length = match (byte, rest.get(1)) {
            (b'\'', _) => quoted(rest, b'\''),
            (b'"', _) => quoted(rest, b'"'),
            // The second dot in `1..2_000` begins no number.
            (b'.', Some(b'.')) => 2,
            (b'0'..=b'9' | b'.', _) if !was_in_word && leading_number(rest).is_some() => {
                return Part { end: at, tokens };
            }
            _ if !was_in_word && escapes::begins(rest) => return Part { end: at, tokens },
            (b'-', Some(b'-')) => {
                rest.iter().position(|byte| matches!(byte, b'\n' | b'\r')).unwrap_or(rest.len())
            }
            (b'/', Some(b'*')) => comment(rest),
            (b'$', _) if !was_in_word => dollar_quoted(rest).unwrap_or(1),
            (b'(' | b')' | b',' | b';', _) => 1,
            _ if byte.is_ascii_whitespace() => 1,
            _ => {
                in_word = byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..);
                at += 1;
                continue;
            }
        };
        at += length;
        let cut = length == 1 && byte != b'$';
        if cut && at - from >= PIECE {
            return Part { end: at, tokens };
        }
    }
    Part { end: text.len(), tokens }
}

/// Fails with 22P06 if a string with escapes contains `\'`, as `backslash_quote = off` demands.
pub fn forbid_backslash_quote(text: &str) -> SqlResult<()> {
    let mut at = 0;
    while at < text.len() {
        at = part(text, at).end;
        if !escapes::begins(&text.as_bytes()[at..]) {
            continue;
        }
        // The parser reports a malformed literal.
        let Ok((_, end)) = escapes::read(text, at, |_| 0) else { return Ok(()) };
        let mut bytes = text.as_bytes()[at..end].iter();
        let has_escapes = text[at..].starts_with(['e', 'E']);
        while has_escapes && bytes.any(|byte| *byte == b'\\') {
            if bytes.next() == Some(&b'\'') {
                let error =
                    SqlError::new(SqlState::new("22P06"), "unsafe use of \\' in a string literal");
                let position = text[..at].chars().count() as u32 + 1;
                return Err(error.hint("Use '' to write quotes in strings.").at_if(Some(position)));
            }
        }
        at = end;
    }
    Ok(())
}

/// Returns the length of a quoted token, where a doubled quote is an escape. An unterminated token
/// extends to the end.
fn quoted(text: &[u8], quote: u8) -> usize {
    let mut at = 1;
    while let Some(&byte) = text.get(at) {
        at += 1;
        if byte == quote {
            if text.get(at) != Some(&quote) {
                return at;
            }
            at += 1;
        }
    }
    text.len()
}

/// Returns the length of a possibly nested block comment.
fn comment(text: &[u8]) -> usize {
    let mut depth = 0usize;
    let mut at = 0;
    while let Some(pair) = text.get(at..at + 2) {
        match pair {
            b"/*" => depth += 1,
            b"*/" => depth -= 1,
            _ => {
                at += 1;
                continue;
            }
        }
        at += 2;
        if depth == 0 {
            return at;
        }
    }
    text.len()
}

/// The length of `$tag$…$tag$`, if this is one.
fn dollar_quoted(text: &[u8]) -> Option<usize> {
    let tag = text.iter().skip(1).position(|byte| *byte == b'$')? + 2;
    let (tag, rest) = text.split_at_checked(tag)?;
    let name = tag.get(1..tag.len() - 1)?;
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | 0x80..);
    if name.first().is_some_and(u8::is_ascii_digit) || !name.iter().all(is_word) {
        return None;
    }
    let found = rest.windows(tag.len()).position(|window| window == tag);
    Some(found.map_or(text.len(), |at| tag.len() + at + tag.len()))
}
