//! Lexes `E'…'`, `U&'…'` and `U&"…"` as PostgreSQL does. sqlparser treats each escape as a
//! character, but an escape may be a single byte (`E'\303\244'`) or half of a UTF-16 surrogate
//! pair.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::checked_text;
use sqlparser::tokenizer::Token;

/// True if such a literal starts `text`, which must be at a token boundary.
pub(crate) fn begins(text: &[u8]) -> bool {
    matches!(text, [b'e' | b'E', b'\'', ..] | [b'u' | b'U', b'&', b'\'' | b'"', ..])
}

/// An error in a literal.
struct LiteralError {
    message: String,
    state: SqlState,
    hint: Option<&'static str>,
    /// The byte offset.
    at: Option<usize>,
}

impl LiteralError {
    /// Builds an "at or near" error that quotes the input.
    fn near(text: &str, what: &str, at: usize, len: usize) -> LiteralError {
        let shown = text.get(at..at + len).unwrap_or_else(|| &text[at..]);
        LiteralError::at(format!("{what} at or near \"{shown}\""), at)
    }

    fn at(message: impl Into<String>, at: usize) -> LiteralError {
        let state = SqlState::SYNTAX_ERROR;
        LiteralError { message: message.into(), state, hint: None, at: Some(at) }
    }
}

const NO_PAIR: &str = "invalid Unicode surrogate pair";
const NO_VALUE: &str = "invalid Unicode escape value";

/// Lexes the literal at byte `from`. Returns the token and its end offset.
///
/// # Errors
///
/// PostgreSQL's error for a malformed literal. `place` maps a byte offset to a character position.
pub(crate) fn read(
    text: &str,
    from: usize,
    place: impl Fn(usize) -> u32,
) -> SqlResult<(Token, usize)> {
    let read = match text.as_bytes().get(from) {
        Some(b'e' | b'E') => escaped(text, from),
        _ => unicode(text, from),
    };
    read.map_err(|wrong| {
        let error = SqlError::new(wrong.state, wrong.message).at_if(wrong.at.map(place));
        match wrong.hint {
            Some(hint) => error.hint(hint),
            None => error,
        }
    })
}

/// Returns the length of the gap before a literal's continuation: whitespace and comments that
/// include a newline.
fn gap(text: &[u8]) -> Option<usize> {
    let mut at = 0;
    let mut has_newline = false;
    loop {
        match text.get(at)? {
            b'\n' | b'\r' => has_newline = true,
            byte if byte.is_ascii_whitespace() || *byte == b'\x0b' => {}
            b'-' if text.get(at + 1) == Some(&b'-') => {
                at += text[at..].iter().position(|byte| matches!(byte, b'\n' | b'\r'))?;
                has_newline = true;
            }
            b'\'' if has_newline => return Some(at),
            _ => return None,
        }
        at += 1;
    }
}

/// Parses `count` hexadecimal digits.
fn hexadecimal(text: &[u8], count: usize) -> Option<u32> {
    let digits = text.get(..count)?.iter();
    digits
        .map(|digit| char::from(*digit).to_digit(16))
        .try_fold(0u32, |sum, digit| Some(sum << 4 | digit?))
}

/// Holds a pending high surrogate.
#[derive(Default)]
struct Pair(Option<u32>);

impl Pair {
    /// Adds a code point or surrogate and returns the completed character. Returns `Some(None)`
    /// after a high surrogate, and `None` for an invalid pair.
    fn take(&mut self, unit: u32) -> Option<Option<char>> {
        match (self.0.take(), unit) {
            (None, 0xd800..0xdc00) => {
                self.0 = Some(unit);
                Some(None)
            }
            (Some(high), 0xdc00..0xe000) => {
                Some(char::from_u32(0x10000 + ((high - 0xd800) << 10) + (unit - 0xdc00)))
            }
            (Some(_), _) | (None, 0xdc00..0xe000) => None,
            (None, unit) => Some(char::from_u32(unit)),
        }
    }
}

/// Lexes `E'…'`, including continuations on later lines.
fn escaped(text: &str, from: usize) -> Result<(Token, usize), LiteralError> {
    let bytes = text.as_bytes();
    let mut read = Vec::new();
    let mut at = from + 2;
    let mut pair = Pair::default();
    loop {
        let rest = bytes.get(at..).unwrap_or_default();
        let is_escape = matches!(rest, [b'\\', b'u' | b'U', ..]);
        if pair.0.is_some() && !is_escape && !rest.is_empty() {
            let len = text[at..].chars().next().map_or(1, char::len_utf8);
            return Err(LiteralError::near(text, NO_PAIR, at, len));
        }
        at += match rest {
            [] | [b'\\'] => {
                let text = format!("unterminated quoted string at or near \"{}\"", &text[from..]);
                return Err(LiteralError::at(text, from));
            }
            [b'\'', b'\'', ..] => {
                read.push(b'\'');
                2
            }
            [b'\'', ..] => match gap(&rest[1..]) {
                Some(gap) => gap + 2,
                None => {
                    at += 1;
                    break;
                }
            },
            [b'\\', letter @ (b'u' | b'U'), ..] => {
                let count = if *letter == b'u' { 4 } else { 8 };
                let Some(unit) = hexadecimal(&rest[2..], count) else {
                    return Err(LiteralError {
                        state: SqlState::INVALID_ESCAPE_SEQUENCE,
                        hint: Some("Unicode escapes must be \\uXXXX or \\UXXXXXXXX."),
                        ..LiteralError::at("invalid Unicode escape", at)
                    });
                };
                if unit == 0 || unit > 0x10_ffff {
                    return Err(LiteralError::near(text, NO_VALUE, at, count + 2));
                }
                let c = pair
                    .take(unit)
                    .ok_or_else(|| LiteralError::near(text, NO_PAIR, at, count + 2))?;
                if let Some(c) = c {
                    read.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
                }
                count + 2
            }
            [b'\\', b'x', digits @ ..] if hexadecimal(digits, 1).is_some() => {
                let count = if hexadecimal(digits, 2).is_some() { 2 } else { 1 };
                read.push(hexadecimal(digits, count).unwrap_or_default() as u8);
                count + 2
            }
            [b'\\', digits @ ..] if matches!(digits, [b'0'..=b'7', ..]) => {
                let is_digit = |byte: &&u8| matches!(byte, b'0'..=b'7');
                let digits = digits.iter().take(3).take_while(is_digit);
                let count = digits.clone().count();
                let value = digits.fold(0u32, |sum, digit| sum * 8 + u32::from(digit - b'0'));
                read.push(value as u8);
                count + 1
            }
            [b'\\', letter, ..] => {
                read.push(match letter {
                    b'b' => b'\x08',
                    b'f' => b'\x0c',
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    other => *other,
                });
                2
            }
            [byte, ..] => {
                read.push(*byte);
                1
            }
        };
    }
    let read = checked_text(&read).map_err(|error| LiteralError {
        message: error.message,
        state: error.state,
        hint: None,
        at: None,
    })?;
    Ok((Token::EscapedStringLiteral(read.to_owned()), at))
}

/// Lexes `U&'…'` or `U&"…"` and an optional UESCAPE.
fn unicode(text: &str, from: usize) -> Result<(Token, usize), LiteralError> {
    let bytes = text.as_bytes();
    let quote = bytes.get(from + 2).copied().unwrap_or(b'\'');
    let mut written = String::new();
    let mut at = from + 3;
    loop {
        let Some(len) = text[at..].find(char::from(quote)) else {
            let what = if quote == b'"' { "quoted identifier" } else { "quoted string" };
            let text = format!("unterminated {what} at or near \"{}\"", &text[from..]);
            return Err(LiteralError::at(text, from));
        };
        written.push_str(&text[at..at + len]);
        at += len + 1;
        if bytes.get(at) == Some(&quote) {
            written.push(char::from(quote));
            at += 1;
        } else if let Some(gap) = gap(&bytes[at..]).filter(|_| quote == b'\'') {
            at += gap + 1;
        } else {
            break;
        }
    }
    let (escape, end) = escape_character(text, at)?;
    let read = decoded(&written, escape, from + 3)?;
    if quote == b'\'' {
        return Ok((Token::EscapedStringLiteral(read), end));
    }
    if read.is_empty() {
        let shown = &text[from..at];
        let text = format!("zero-length delimited identifier at or near \"{shown}\"");
        return Err(LiteralError::at(text, from));
    }
    Ok((Token::make_word(&read, Some('"')), end))
}

/// The character that UESCAPE names, and where the literal ends.
fn escape_character(text: &str, from: usize) -> Result<(char, usize), LiteralError> {
    let rest = text[from..].trim_start();
    let word = rest.get(..7).filter(|word| word.eq_ignore_ascii_case("uescape"));
    let is_word = |c: char| c.is_alphanumeric() || c == '_' || c == '$';
    if word.is_none() || rest[7..].starts_with(is_word) {
        return Ok(('\\', from));
    }
    let rest = rest[7..].trim_start();
    let at = text.len() - rest.len();
    let Some(body) = rest.strip_prefix('\'') else {
        let len = rest.chars().next().map_or(0, char::len_utf8);
        let what = "UESCAPE must be followed by a simple string literal";
        return Err(LiteralError::near(text, what, at, len));
    };
    let len = body.find('\'').map_or(rest.len(), |len| len + 2);
    let mut chars = body[..len.saturating_sub(2)].chars();
    let no_escape = |c: char| {
        !c.is_ascii() || c.is_ascii_hexdigit() || c.is_whitespace() || matches!(c, '+' | '\'' | '"')
    };
    match (chars.next(), chars.next()) {
        (Some(c), None) if !no_escape(c) => Ok((c, at + len)),
        _ => Err(LiteralError::near(text, "invalid Unicode escape character", at, len)),
    }
}

/// Decodes Unicode escapes. `from` is the byte offset of `written` in the source.
fn decoded(written: &str, escape: char, from: usize) -> Result<String, LiteralError> {
    let mut read = String::new();
    let mut pair = Pair::default();
    let mut at = 0;
    while let Some(first) = written[at..].chars().next() {
        let rest = &written[at + first.len_utf8()..];
        let digits = rest.as_bytes();
        let (unit, len) = match digits.first() {
            _ if first != escape => (None, first.len_utf8()),
            Some(next) if char::from(*next) == escape => (None, 2),
            Some(b'+') if hexadecimal(&digits[1..], 6).is_some() => {
                (hexadecimal(&digits[1..], 6), 8)
            }
            _ if hexadecimal(digits, 4).is_some() => (hexadecimal(digits, 4), 5),
            _ => {
                return Err(LiteralError {
                    hint: Some("Unicode escapes must be \\XXXX or \\+XXXXXX."),
                    ..LiteralError::at("invalid Unicode escape", from + at)
                });
            }
        };
        match unit {
            Some(0 | 0x11_0000..) => return Err(LiteralError::at(NO_VALUE, from + at)),
            Some(unit) => {
                read.extend(pair.take(unit).ok_or_else(|| LiteralError::at(NO_PAIR, from + at))?);
            }
            None if pair.0.is_some() => return Err(LiteralError::at(NO_PAIR, from + at)),
            None => read.push(first),
        }
        at += len;
    }
    if pair.0.is_some() { Err(LiteralError::at(NO_PAIR, from + at)) } else { Ok(read) }
}
