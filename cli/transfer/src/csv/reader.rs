//! Splits a file into records. Lines end with LF, CRLF or CR.

use std::fmt;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use node::text::Encoding;

use crate::record::{MAX_FIELDS, MAX_RECORD_BYTES, Record, Tally};
use crate::text::Text;

const OTHER_QUOTING: &str =
    "Pass --quotes none if the file has no quoting, or --escapes backslash if it writes \\\"";

/// The error for a line with more than [`MAX_FIELDS`].
#[derive(Debug)]
pub(super) struct TooManyFields(u64);

impl fmt::Display for TooManyFields {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "line {} has more than the limit of {MAX_FIELDS} fields", self.0)
    }
}

impl std::error::Error for TooManyFields {}

/// How a file is split into fields.
#[derive(Clone, Copy)]
pub(super) struct Dialect {
    pub encoding: &'static Encoding,
    pub separator: u8,
    /// A space follows each separator.
    pub is_spaced: bool,
    /// Double quotes may enclose a field.
    pub has_quotes: bool,
    /// A backslash starts an escape, within quotes too.
    pub has_escapes: bool,
    pub skip_lines: u64,
}

pub(super) struct Reader {
    pub text: Text,
    dialect: Dialect,
    field: String,
    record_bytes: usize,
    record_line: u64,
    line: u64,
    /// The values from whose end NUL characters were removed.
    pub padded: Tally,
}

fn is_line_end(byte: u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

/// Returns the character that a backslash and a letter or digit stand for.
pub(super) fn unescaped(byte: u8) -> Option<char> {
    Some(match byte {
        b'0' => '\0',
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        b'v' => '\u{b}',
        _ => return None,
    })
}

impl Reader {
    pub(super) fn open(path: &Path, dialect: Dialect) -> anyhow::Result<Reader> {
        let mut reader = Reader {
            text: Text::open(path, Some(dialect.encoding))?,
            dialect,
            field: String::new(),
            record_bytes: 0,
            record_line: 1,
            line: 1,
            padded: Tally::default(),
        };
        while reader.line <= dialect.skip_lines && reader.peek()?.is_some() {
            reader.read_line()?;
        }
        Ok(reader)
    }

    /// Returns the number of the next line.
    pub(super) fn line(&self) -> u64 {
        self.line
    }

    /// Reads a line without interpreting quotes.
    pub(super) fn read_line(&mut self) -> anyhow::Result<&str> {
        self.record_line = self.line;
        self.record_bytes = 0;
        self.field.clear();
        self.copy_until(is_line_end)?;
        self.end_line()?;
        Ok(&self.field)
    }

    /// Reads a record. Returns false at the end of the file.
    pub(super) fn read(&mut self, record: &mut Record) -> anyhow::Result<bool> {
        if self.peek()?.is_none() {
            return Ok(false);
        }
        self.record_line = self.line;
        self.record_bytes = 0;
        record.reset(self.line);
        loop {
            let is_quoted = self.read_field()?;
            if self.field.ends_with('\0') {
                self.remove_padding()?;
            }
            record.push(&self.field, is_quoted);
            if !self.eat(self.dialect.separator)? {
                self.end_line()?;
                return Ok(true);
            }
            ensure!(record.width() < MAX_FIELDS, TooManyFields(record.line));
            if self.dialect.is_spaced {
                self.eat(b' ')?;
            }
        }
    }

    /// Removes the NULs with which fixed-width exports pad a value. NULs in place of a value or at
    /// the end of the file stay, and are refused later, because a crash leaves such blocks.
    #[cold]
    fn remove_padding(&mut self) -> anyhow::Result<()> {
        let length = self.field.trim_end_matches('\0').len();
        if length > 0 && self.peek()?.is_some() {
            self.field.truncate(length);
            self.padded.add(self.record_line);
        }
        Ok(())
    }

    /// Reads a field into `self.field`, and returns whether it was quoted or had an escape.
    fn read_field(&mut self) -> anyhow::Result<bool> {
        let separator = self.dialect.separator;
        let opened = self.line;
        let is_end = |byte| byte == separator || is_line_end(byte);
        let Dialect { has_quotes, has_escapes, .. } = self.dialect;
        let is_escape = |byte| has_escapes && byte == b'\\';
        self.field.clear();
        self.copy_until(|byte| byte != b' ' || byte == separator)?;
        if !(has_quotes && self.eat(b'"')?) {
            let mut is_literal = false;
            loop {
                self.copy_until(|byte| is_end(byte) || is_escape(byte))?;
                if !(has_escapes && self.eat(b'\\')?) {
                    return Ok(is_literal);
                }
                is_literal |= self.read_escape()?;
            }
        }
        self.field.clear();
        loop {
            self.copy_until(|byte| byte == b'"' || is_line_end(byte) || is_escape(byte))?;
            if self.peek()?.is_none() {
                bail!("the quote that opens on line {opened} is never closed. {OTHER_QUOTING}");
            } else if self.eat(b'\\')? {
                self.read_escape()?;
            } else if !self.eat(b'"')? {
                let line_end = self.end_line()?;
                self.field.push_str(line_end);
            } else if self.eat(b'"')? {
                self.field.push('"');
            } else {
                break;
            }
            self.record_bytes += 1;
        }
        while separator != b' ' && self.eat(b' ')? {}
        ensure!(
            self.peek()?.is_none_or(is_end),
            "line {opened} has text after a closing quote. \
            Double the quotes inside values, or pass the right --separator. {OTHER_QUOTING}"
        );
        Ok(true)
    }

    /// Reads what follows a backslash. Returns false for a marker, which stays as it is written.
    fn read_escape(&mut self) -> anyhow::Result<bool> {
        let line = self.line;
        let byte = self.peek()?.with_context(|| format!("line {line} ends with a backslash"))?;
        self.record_bytes += 1;
        match byte {
            // `\N` is NULL, and `\.` ends the data of a script.
            b'N' | b'.' => {
                self.field.push('\\');
                return Ok(false);
            }
            b'\n' | b'\r' => {
                let line_end = self.end_line()?;
                self.field.push_str(line_end);
            }
            _ => {
                // COPY and MySQL disagree about the other letters and digits.
                let own = matches!(byte, b' ' | b'\t') || byte.is_ascii_punctuation();
                let character = unescaped(byte).or(own.then_some(char::from(byte)));
                self.field.push(character.with_context(|| {
                    format!(
                        "line {line} has a backslash that starts no known escape. \
                        Pass --escapes none, with --null '\\N' if that marks NULL"
                    )
                })?);
                self.text.consume(1);
            }
        }
        Ok(true)
    }

    /// Appends text to the field, up to a byte that satisfies `stop` or the end of the file.
    fn copy_until(&mut self, stop: impl Fn(u8) -> bool) -> anyhow::Result<()> {
        while self.peek()?.is_some() {
            let rest = self.text.rest();
            let found = rest.bytes().position(&stop);
            let length = found.unwrap_or(rest.len());
            self.field.push_str(&rest[..length]);
            self.text.consume(length);
            self.record_bytes += length;
            ensure!(
                self.record_bytes <= MAX_RECORD_BYTES,
                "the row on line {} is longer than 576 MiB, or has an unclosed quote",
                self.record_line
            );
            if found.is_some() {
                break;
            }
        }
        Ok(())
    }

    fn end_line(&mut self) -> anyhow::Result<&'static str> {
        self.line += 1;
        Ok(match (self.eat(b'\r')?, self.eat(b'\n')?) {
            (true, true) => "\r\n",
            (true, false) => "\r",
            (false, _) => "\n",
        })
    }

    fn eat(&mut self, byte: u8) -> anyhow::Result<bool> {
        let found = self.peek()? == Some(byte);
        self.text.consume(usize::from(found));
        Ok(found)
    }

    fn peek(&mut self) -> anyhow::Result<Option<u8>> {
        self.text.peek()
    }
}
