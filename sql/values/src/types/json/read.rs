//! A JSON parser (RFC 8259) with PostgreSQL's error messages.
//!
//! A custom parser is needed because errors name the found and expected tokens, `json` functions
//! return slices of the original text, and numbers and duplicate keys must be preserved.

use std::borrow::Cow;
use std::ops::Range;

use super::MAX_DEPTH;
use crate::error::{ErrorObject, SqlError, SqlResult, SqlState};

/// A parser event.
#[derive(Clone, Debug, PartialEq)]
pub enum Event<'t> {
    /// An array begins.
    Array,
    /// An object begins.
    Object,
    /// The innermost array or object ends.
    End,
    /// The key of a member, whose value is next.
    Key(Cow<'t, str>),
    /// `null`
    Null,
    /// `true` and `false`
    Bool(bool),
    /// A number as it is written.
    Number(&'t str),
    /// A string.
    String(Cow<'t, str>),
}

/// A pull parser over JSON text.
pub struct Reader<'t> {
    text: &'t str,
    at: usize,
    /// True to decode strings, which also rejects escapes that are not valid characters.
    decodes: bool,
    /// The stack of open containers: true for an object.
    open: Vec<bool>,
    expected: Expected,
    last: Range<usize>,
}

/// The expected next token.
#[derive(Clone, Copy, PartialEq)]
enum Expected {
    Value,
    /// The first element of an array, or its end.
    FirstElement,
    /// The first key of an object, or its end.
    FirstKey,
    /// A comma or the end of the innermost container.
    Next,
    End,
}

#[derive(Clone, Debug, PartialEq)]
enum Token<'t> {
    Sign(u8),
    Null,
    Bool(bool),
    Number(&'t str),
    String(Cow<'t, str>),
    End,
}

/// True for a byte that continues a word, so that errors show the whole invalid token.
fn is_wordy(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte >= 0x80
}

fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r')
}

impl<'t> Reader<'t> {
    /// Creates a validating parser. Strings are returned unquoted but not unescaped.
    pub fn checking(text: &'t str) -> Self {
        let open = Vec::new();
        let expected = Expected::Value;
        Reader { text, at: 0, decodes: false, open, expected, last: 0..0 }
    }

    /// Creates a parser that decodes string escapes.
    pub fn decoding(text: &'t str) -> Self {
        Reader { decodes: true, ..Reader::checking(text) }
    }

    /// Returns the byte range of the last event.
    pub fn place(&self) -> Range<usize> {
        self.last.clone()
    }

    /// How many arrays and objects are open.
    pub fn depth(&self) -> usize {
        self.open.len()
    }

    /// Returns the next event, or `None` at the end. This is not an `Iterator` because it can fail.
    #[expect(clippy::should_implement_trait, reason = "it fails")]
    pub fn next(&mut self) -> SqlResult<Option<Event<'t>>> {
        let mut token = self.token()?;
        loop {
            match (self.expected, &token) {
                (Expected::End, Token::End) => return Ok(None),
                (Expected::End, _) => return Err(self.found("end of input")),
                (Expected::FirstElement, Token::Sign(b']'))
                | (Expected::FirstKey, Token::Sign(b'}')) => return Ok(Some(self.close())),
                (Expected::FirstElement | Expected::Value, _) => {
                    return self.value(token).map(Some);
                }
                (Expected::FirstKey, _) => return self.key(token, "string or \"}\"").map(Some),
                (Expected::Next, Token::Sign(b',')) => {
                    token = self.token()?;
                    if self.open.last() == Some(&true) {
                        return self.key(token, "string").map(Some);
                    }
                    self.expected = Expected::Value;
                }
                (Expected::Next, Token::Sign(sign)) if self.closes(*sign) => {
                    return Ok(Some(self.close()));
                }
                (Expected::Next, _) => {
                    let end = if self.open.last() == Some(&true) { "}" } else { "]" };
                    return Err(self.found(&format!("\",\" or \"{end}\"")));
                }
            }
        }
    }

    fn closes(&self, sign: u8) -> bool {
        sign == if self.open.last() == Some(&true) { b'}' } else { b']' }
    }

    fn close(&mut self) -> Event<'t> {
        self.open.pop();
        self.settle();
        Event::End
    }

    /// Updates the state after a complete value.
    fn settle(&mut self) {
        self.expected = if self.open.is_empty() { Expected::End } else { Expected::Next };
    }

    fn value(&mut self, token: Token<'t>) -> SqlResult<Event<'t>> {
        let event = match token {
            Token::Sign(sign @ (b'[' | b'{')) => {
                let is_object = sign == b'{';
                if self.open.len() == MAX_DEPTH {
                    return Err(too_deep());
                }
                self.open.push(is_object);
                self.expected = if is_object { Expected::FirstKey } else { Expected::FirstElement };
                return Ok(if is_object { Event::Object } else { Event::Array });
            }
            Token::Null => Event::Null,
            Token::Bool(value) => Event::Bool(value),
            Token::Number(digits) => Event::Number(digits),
            Token::String(text) => Event::String(text),
            Token::Sign(_) | Token::End => return Err(self.found("JSON value")),
        };
        self.settle();
        Ok(event)
    }

    fn key(&mut self, token: Token<'t>, expected: &str) -> SqlResult<Event<'t>> {
        let Token::String(key) = token else { return Err(self.found(expected)) };
        let place = self.last.clone();
        if self.token()? != Token::Sign(b':') {
            return Err(self.found("\":\""));
        }
        self.last = place;
        self.expected = Expected::Value;
        Ok(Event::Key(key))
    }

    fn token(&mut self) -> SqlResult<Token<'t>> {
        let bytes = self.text.as_bytes();
        while bytes.get(self.at).is_some_and(|byte| is_blank(*byte)) {
            self.at += 1;
        }
        let start = self.at;
        let Some(first) = bytes.get(start) else {
            self.last = start..start;
            return Ok(Token::End);
        };
        let token = match first {
            b'[' | b']' | b'{' | b'}' | b',' | b':' => {
                self.at += 1;
                Token::Sign(*first)
            }
            b'"' => Token::String(self.string()?),
            b'-' | b'0'..=b'9' => {
                let digits = number_end(bytes, start);
                let end = word_end(bytes, digits.unwrap_or_else(|wrong| wrong));
                self.at = end;
                if digits != Ok(end) {
                    return Err(self.invalid_token(start));
                }
                Token::Number(&self.text[start..end])
            }
            _ => {
                self.at = word_end(bytes, start).max(start + 1);
                match &self.text[start..self.at] {
                    "null" => Token::Null,
                    "true" => Token::Bool(true),
                    "false" => Token::Bool(false),
                    _ => return Err(self.invalid_token(start)),
                }
            }
        };
        self.last = start..self.at;
        Ok(token)
    }

    /// Parses a string, starting at its opening quote.
    fn string(&mut self) -> SqlResult<Cow<'t, str>> {
        let start = self.at;
        let bytes = self.text.as_bytes();
        self.at += 1;
        let mut decoded = String::new();
        let mut copied = self.at;
        // A pending high surrogate.
        let mut high = None;
        loop {
            let Some(byte) = bytes.get(self.at) else { return Err(self.invalid_token(start)) };
            match byte {
                0x20.. if high.is_some() && *byte != b'\\' => {
                    self.at += self.text[self.at..].chars().next().map_or(1, char::len_utf8);
                    return Err(self.low_surrogate(start));
                }
                b'"' => break,
                b'\\' if !self.decodes => {
                    self.at += 1;
                    self.escape(start)?;
                }
                b'\\' => {
                    decoded.push_str(&self.text[copied..self.at]);
                    self.at += 1;
                    let unit = self.escape(start)?;
                    let c = match (high.take(), unit) {
                        (None, Escape::Unit(unit @ 0xd800..0xdc00)) => {
                            high = Some(unit);
                            None
                        }
                        (Some(_), Escape::Unit(0xd800..0xdc00)) => {
                            let text = "Unicode high surrogate must not follow a high surrogate.";
                            return Err(self.error(start, text));
                        }
                        (Some(high), Escape::Unit(low @ 0xdc00..0xe000)) => {
                            char::from_u32(0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00))
                        }
                        (None, Escape::Unit(0xdc00..0xe000)) | (Some(_), _) => {
                            return Err(self.low_surrogate(start));
                        }
                        (None, Escape::Unit(0)) => {
                            let error = self.error(start, "\\u0000 cannot be converted to text.");
                            let message = "unsupported Unicode escape sequence".to_owned();
                            let state = SqlState::UNTRANSLATABLE_CHARACTER;
                            return Err(SqlError { state, message, ..error });
                        }
                        (None, Escape::Unit(unit)) => char::from_u32(unit),
                        (None, Escape::Char(c)) => Some(c),
                    };
                    decoded.extend(c);
                    copied = self.at;
                }
                0x20.. => self.at += 1,
                byte => {
                    let text = format!("Character with value 0x{byte:02x} must be escaped.");
                    return Err(self.error(start, &text));
                }
            }
        }
        let rest = &self.text[copied..self.at];
        self.at += 1;
        if copied == start + 1 {
            return Ok(Cow::Borrowed(rest));
        }
        decoded.push_str(rest);
        Ok(Cow::Owned(decoded))
    }

    /// Parses the escape after a backslash.
    fn escape(&mut self, start: usize) -> SqlResult<Escape> {
        let Some(c) = self.text[self.at..].chars().next() else {
            return Err(self.invalid_token(start));
        };
        self.at += c.len_utf8();
        Ok(Escape::Char(match c {
            '"' | '\\' | '/' => c,
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'u' => {
                let mut unit = 0;
                for _ in 0..4 {
                    let Some(c) = self.text[self.at..].chars().next() else {
                        return Err(self.invalid_token(start));
                    };
                    self.at += c.len_utf8();
                    let digit = c.to_digit(16).ok_or_else(|| {
                        self.error(start, "\"\\u\" must be followed by four hexadecimal digits.")
                    })?;
                    unit = unit << 4 | digit;
                }
                return Ok(Escape::Unit(unit));
            }
            other => {
                let text = format!("Escape sequence \"\\{other}\" is invalid.");
                return Err(self.error(start, &text));
            }
        }))
    }

    fn low_surrogate(&self, start: usize) -> SqlError {
        self.error(start, "Unicode low surrogate must follow a high surrogate.")
    }

    fn invalid_token(&self, start: usize) -> SqlError {
        self.error(start, &format!("Token \"{}\" is invalid.", &self.text[start..self.at]))
    }

    /// Returns the error for an unexpected token.
    fn found(&self, expected: &str) -> SqlError {
        let Range { start, end } = self.last.clone();
        if start == self.text.len() {
            return self.error(start, "The input string ended unexpectedly.");
        }
        let found = &self.text[start..end];
        self.error(start, &format!("Expected {expected}, but found \"{found}\"."))
    }

    fn error(&self, start: usize, detail: &str) -> SqlError {
        let message = "invalid input syntax for type json";
        SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
            .detail(detail)
            .about(ErrorObject { context: Some(self.context(start)), ..ErrorObject::default() })
    }

    /// Returns the error context: up to 50 bytes of the line before the current position.
    fn context(&self, start: usize) -> String {
        const SHOWN: usize = 50;
        let before = &self.text[..start];
        let number = before.matches('\n').count() + 1;
        let line = before.rfind('\n').map_or(0, |at| at + 1);
        let mut from = line.max((self.at + 1).saturating_sub(SHOWN));
        while !self.text.is_char_boundary(from) {
            from += 1;
        }
        // Do not elide a prefix that is no longer than the ellipsis.
        if from - line <= 3 {
            from = line;
        }
        let dots = |is_cut| if is_cut { "..." } else { "" };
        let rest = self.text.as_bytes().get(self.at);
        let is_cut = rest.is_some_and(|byte| !matches!(byte, b'\n' | b'\r'));
        let shown = &self.text[from..self.at];
        format!("JSON data, line {number}: {}{shown}{}", dots(from > line), dots(is_cut))
    }
}

enum Escape {
    Char(char),
    /// A UTF-16 code unit.
    Unit(u32),
}

/// Where a word ends.
fn word_end(bytes: &[u8], from: usize) -> usize {
    from + bytes[from..].iter().take_while(|byte| is_wordy(**byte)).count()
}

/// Returns the end of the number at `start`, or as `Err` the offset where it becomes invalid.
fn number_end(bytes: &[u8], start: usize) -> Result<usize, usize> {
    let is_digit = |at: usize| bytes.get(at).is_some_and(u8::is_ascii_digit);
    let digits = |mut at: usize| {
        if !is_digit(at) {
            return Err(at);
        }
        while is_digit(at) {
            at += 1;
        }
        Ok(at)
    };
    let whole = start + usize::from(bytes.get(start) == Some(&b'-'));
    let mut at = if bytes.get(whole) == Some(&b'0') { whole + 1 } else { digits(whole)? };
    if bytes.get(at) == Some(&b'.') {
        at = digits(at + 1)?;
    }
    if matches!(bytes.get(at), Some(b'e' | b'E')) {
        let sign = usize::from(matches!(bytes.get(at + 1), Some(b'+' | b'-')));
        at = digits(at + 1 + sign)?;
    }
    Ok(at)
}

/// True if the text is a valid JSON number. NaN is not.
pub fn is_number(text: &str) -> bool {
    !text.is_empty() && number_end(text.as_bytes(), 0) == Ok(text.len())
}

/// Returns the 54001 error that PostgreSQL reports at its stack limit.
pub(super) fn too_deep() -> SqlError {
    SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
        .detail(format!("A JSON value may be nested {MAX_DEPTH} levels deep."))
}
