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
pub(super) const PIECE: usize = 64 << 10;

/// A chunk of text.
pub(crate) struct Part {
    /// The exclusive end offset.
    pub(crate) end: usize,
    /// An upper bound on the token count.
    pub(crate) tokens: usize,
}

/// Returns the chunk that starts at `from`, which must be zero or a split point.
pub(crate) fn part(text: &str, from: usize) -> Part {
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
                    SqlError::new(SqlState("22P06"), "unsafe use of \\' in a string literal");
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Splits a text at its first split point, by prepending a full chunk.
    fn cuts(text: &str) -> Vec<&str> {
        let long = format!("{}{text}", "x".repeat(PIECE));
        let Part { end, .. } = part(&long, 0);
        let first = end - PIECE;
        vec![&text[..first], &text[first..]]
    }

    #[test]
    fn nothing_is_cut_within_a_token() {
        assert_eq!(cuts("'a, b' c"), ["'a, b' ", "c"]);
        // A chunk ends before a literal with escapes.
        assert_eq!(cuts("+E'\\', b' c"), ["+", "E'\\', b' c"]);
        assert_eq!(cuts("+U&'a', b' c"), ["+", "U&'a', b' c"]);
        // An `e` at the end of a word does not start an escape string.
        assert_eq!(cuts("e'\\', b'"), ["e'\\',", " b'"]);
        assert_eq!(cuts("+$a$ $$, $a$, c"), ["+$a$ $$, $a$,", " c"]);
        // A `$` inside a word does not start a dollar quote.
        assert_eq!(cuts("$a, b$a, c"), ["$a,", " b$a, c"]);
        assert_eq!(cuts("+$1, c"), ["+$1,", " c"]);
        assert_eq!(cuts("+--, b\n, c"), ["+--, b\n", ", c"]);
        assert_eq!(cuts("+/*, /*,*/ b*/, c"), ["+/*, /*,*/ b*/,", " c"]);
        assert_eq!(cuts("\"a\"\", b\";c"), ["\"a\"\", b\";", "c"]);
        assert_eq!(cuts("'open, and more"), ["'open, and more", ""]);
    }
}
