//! One parser for EDN and JSON. Commas count as whitespace. A colon follows a key in JSON and
//! starts a keyword in EDN.
//!
//! Other syntax is approximated: tags are dropped, sets and parenthesised lists become lists, and
//! floats, booleans, symbols and characters become text.

use super::Value;

/// Maximum nesting depth.
const MAX_DEPTH: usize = 64;

/// Parses all values in `text`, flattening top-level lists.
pub fn read_all(text: &str) -> Result<Vec<Value>, String> {
    // In JSON, and nowhere else, the first thing within an op map is a string.
    let start = text.trim_start().trim_start_matches(['[', '{', ' ', '\n', '\r', '\t']);
    let json = start.starts_with('"');
    let mut reader = Reader { text, at: 0, json, discarding: false };
    let mut values = Vec::new();
    while reader.skip_blanks()? {
        match reader.value(0)? {
            Value::List(items) => values.extend(items),
            value => values.push(value),
        }
    }
    Ok(values)
}

struct Reader<'a> {
    text: &'a str,
    at: usize,
    json: bool,
    /// Inside a value discarded by `#_`.
    discarding: bool,
}

impl Reader<'_> {
    fn fail<T>(&self, what: &str) -> Result<T, String> {
        let line = self.text.as_bytes()[..self.at].iter().filter(|byte| **byte == b'\n').count();
        Err(format!("line {}: {what}", line + 1))
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    /// Goes to the next value or closing bracket. False at the end.
    fn skip_blanks(&mut self) -> Result<bool, String> {
        while let Some(byte) = self.peek() {
            match byte {
                b' ' | b'\t' | b'\r' | b'\n' | b',' => self.at += 1,
                b';' => {
                    let rest = &self.text[self.at..];
                    self.at += rest.find('\n').unwrap_or(rest.len());
                }
                b'#' if self.text[self.at..].starts_with("#_") => {
                    self.at += 2;
                    self.skip_discarded()?;
                }
                _ => return Ok(true),
            }
        }
        Ok(false)
    }

    /// Skips the value after `#_`. Rejects nested discards, which are unusual and would need a
    /// depth limit.
    fn skip_discarded(&mut self) -> Result<(), String> {
        if std::mem::replace(&mut self.discarding, true) {
            return self.fail("nested #_ is not supported");
        }
        self.skip_blanks()?;
        self.value(0)?;
        self.discarding = false;
        Ok(())
    }

    fn value(&mut self, depth: usize) -> Result<Value, String> {
        if depth > MAX_DEPTH {
            return self.fail("values are nested too deeply");
        }
        match self.peek() {
            None => self.fail("the text ends within a value"),
            Some(b'[') => self.items(b']', depth).map(Value::List),
            Some(b'(') => self.items(b')', depth).map(Value::List),
            Some(b'{') => self.map(depth),
            Some(b'"') => self.string().map(Value::Str),
            Some(b'#') => {
                self.at += 1;
                if self.peek() == Some(b'{') {
                    return self.items(b'}', depth).map(Value::List);
                }
                self.word();
                self.skip_blanks()?;
                self.value(depth + 1)
            }
            Some(b':') if !self.json => {
                self.at += 1;
                match self.word() {
                    "" => self.fail("expected a value, found a colon"),
                    name => Ok(Value::Keyword(name.to_owned().into())),
                }
            }
            Some(_) => match self.word() {
                "" => self.fail("invalid value"),
                "nil" | "null" => Ok(Value::Nil),
                word => Ok(word.parse().map_or_else(|_| Value::Str(word.to_owned()), Value::Int)),
            },
        }
    }

    /// Everything up to a blank or a bracket.
    fn word(&mut self) -> &str {
        let rest = &self.text[self.at..];
        let ends =
            |c: char| c.is_whitespace() || "[](){}\",;".contains(c) || (self.json && c == ':');
        let length = rest.find(ends).unwrap_or(rest.len());
        self.at += length;
        &rest[..length]
    }

    /// Parses the items from the current bracket to `close`.
    fn items(&mut self, close: u8, depth: usize) -> Result<Vec<Value>, String> {
        self.at += 1;
        let mut items = Vec::new();
        while self.skip_blanks()? && self.peek() != Some(close) {
            items.push(self.value(depth + 1)?);
        }
        if self.peek().is_none() {
            return self.fail("the text ends within a list or a map");
        }
        self.at += 1;
        Ok(items)
    }

    fn map(&mut self, depth: usize) -> Result<Value, String> {
        self.at += 1;
        let mut entries = Vec::new();
        while self.skip_blanks()? && self.peek() != Some(b'}') {
            let key = match self.value(depth + 1)? {
                // JSON has no other keys than strings.
                Value::Str(text) if self.json => {
                    text.parse().map_or_else(|_| Value::Str(text), Value::Int)
                }
                key => key,
            };
            self.skip_blanks()?;
            if self.json {
                if self.peek() != Some(b':') {
                    return self.fail("a key has no value");
                }
                self.at += 1;
                self.skip_blanks()?;
            }
            if self.peek() == Some(b'}') {
                return self.fail("a key has no value");
            }
            entries.push((key, self.value(depth + 1)?));
        }
        if self.peek().is_none() {
            return self.fail("the text ends within a map");
        }
        self.at += 1;
        Ok(Value::Map(entries))
    }

    fn string(&mut self) -> Result<String, String> {
        self.at += 1;
        let mut out = String::new();
        loop {
            let rest = &self.text[self.at..];
            let Some(length) = rest.find(['"', '\\']) else {
                return self.fail("the text ends within a string");
            };
            out.push_str(&rest[..length]);
            self.at += length + 1;
            if rest.as_bytes()[length] == b'"' {
                return Ok(out);
            }
            let Some(escaped) = self.text[self.at..].chars().next() else {
                return self.fail("the text ends within a string");
            };
            self.at += escaped.len_utf8();
            out.push(match escaped {
                'n' => '\n',
                't' => '\t',
                'r' => '\r',
                'b' => '\u{8}',
                'f' => '\u{c}',
                'u' => self.code_unit()?,
                other => other,
            });
        }
    }

    /// Parses four hex digits. Surrogates become U+FFFD, since checkers do not compare such text.
    fn code_unit(&mut self) -> Result<char, String> {
        let digits = self.text.get(self.at..self.at + 4);
        let Some(code) = digits.and_then(|digits| u32::from_str_radix(digits, 16).ok()) else {
            return self.fail("expected four hex digits after \\u");
        };
        self.at += 4;
        Ok(char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER))
    }
}
