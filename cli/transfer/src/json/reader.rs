//! Splits a JSON file into the text of its rows.

use std::path::Path;

use anyhow::{Context, bail, ensure};
use node::text::Encoding;

use super::value;
use crate::record::{MAX_RECORD_BYTES, Tally, shown};
use crate::text::Text;

/// Where a file has its rows.
#[derive(Clone, PartialEq)]
pub(super) enum Shape {
    /// Each top-level value is a row.
    Values,
    /// The elements of the first value, which is an array.
    Array,
    /// The elements of the array that each top-level object has under this key. Periods join the
    /// keys of nested objects, and may also be part of a key.
    Member(String),
}

pub(super) struct Reader<'a> {
    pub text: Text,
    shape: &'a Shape,
    is_in_array: bool,
    /// The array of [`Shape::Array`] has ended.
    is_done: bool,
    /// For each open object on the way to [`Shape::Member`], the rest of the path within it.
    open: Vec<&'a str>,
    line: u64,
    /// The last value that was read.
    pub value: String,
    pub comments: Tally,
    /// The members beside the array of [`Shape::Member`].
    pub other_members: Tally,
}

impl<'a> Reader<'a> {
    pub(super) fn open(
        path: &Path,
        encoding: &'static Encoding,
        shape: &'a Shape,
    ) -> anyhow::Result<Self> {
        Ok(Reader {
            text: Text::open(path, Some(encoding))?,
            shape,
            is_in_array: false,
            is_done: false,
            open: Vec::new(),
            line: 1,
            value: String::new(),
            comments: Tally::default(),
            other_members: Tally::default(),
        })
    }

    /// Reads the next row into `self.value`, and returns its line.
    pub(super) fn read(&mut self) -> anyhow::Result<Option<u64>> {
        loop {
            if self.is_in_array && !self.eat(b']')? {
                let line = self.read_value()?;
                if self.next_byte()? != Some(b']') {
                    self.expect(b',')?;
                }
                return Ok(Some(line));
            }
            let has_ended = std::mem::take(&mut self.is_in_array);
            let shape = self.shape;
            match shape {
                Shape::Array if has_ended => self.is_done = true,
                Shape::Member(key) if has_ended => {
                    self.end_member()?;
                    let line = self.line;
                    ensure!(!self.seek_member()?, "line {line} repeats the key {}", shown(key));
                }
                _ if self.is_done || self.next_byte()?.is_none() => return Ok(None),
                Shape::Values => return self.read_value().map(Some),
                Shape::Array => {
                    self.expect(b'[')?;
                    self.is_in_array = true;
                }
                Shape::Member(key) => {
                    let line = self.line;
                    self.open = vec![key.as_str()];
                    self.is_in_array = self.eat(b'{')? && self.seek_member()? && self.eat(b'[')?;
                    ensure!(
                        self.is_in_array,
                        "the value on line {line} is no object with an array under the key {}",
                        shown(key)
                    );
                }
            }
        }
    }

    /// Skips members up to the value at the end of the path. Returns false if the top-level object
    /// ends first.
    fn seek_member(&mut self) -> anyhow::Result<bool> {
        while let Some(&path) = self.open.last() {
            if self.eat(b'}')? {
                self.open.pop();
                if !self.open.is_empty() {
                    self.end_member()?;
                }
                continue;
            }
            let line = self.read_value()?;
            let place = || format!("line {line}");
            let rest = path.strip_prefix(&*value::string(&self.value).with_context(place)?);
            self.expect(b':')?;
            if rest == Some("") {
                return Ok(true);
            }
            if let Some(inner) = rest.and_then(|rest| rest.strip_prefix('.'))
                && self.eat(b'{')?
            {
                self.open.push(inner);
                continue;
            }
            self.read_value()?;
            value::check(&self.value).with_context(place)?;
            self.other_members.add(line);
            self.end_member()?;
        }
        Ok(false)
    }

    fn end_member(&mut self) -> anyhow::Result<()> {
        if self.next_byte()? == Some(b'}') { Ok(()) } else { self.expect(b',') }
    }

    /// Copies one value without checking its syntax, and returns its line.
    fn read_value(&mut self) -> anyhow::Result<u64> {
        self.next_byte()?;
        let first_line = self.line;
        let mut extent = Extent::default();
        self.value.clear();
        while self.text.peek()?.is_some() {
            let rest = self.text.rest();
            let end = extent.find_end(rest.as_bytes());
            let part = &rest[..end.unwrap_or(rest.len())];
            let length = part.len();
            self.line += part.matches('\n').count() as u64;
            self.value.push_str(part);
            self.text.consume(length);
            ensure!(
                self.value.len() <= MAX_RECORD_BYTES,
                "the value on line {first_line} is longer than 576 MiB, or is never closed. \
                If it holds an array of rows, pass that array's key to --from"
            );
            if end.is_some() {
                break;
            }
        }
        ensure!(
            extent.depth == 0 && !extent.is_in_string,
            "the value on line {first_line} is never closed: the file may be incomplete"
        );
        if self.value.is_empty() {
            self.unexpected("a value")?;
        }
        Ok(first_line)
    }

    /// Skips spaces, byte order marks, comments and code fences, and returns the byte after them.
    pub(super) fn next_byte(&mut self) -> anyhow::Result<Option<u8>> {
        let mut is_comment = false;
        while self.text.peek()?.is_some() {
            let character = self.text.rest().chars().next().unwrap_or_default();
            match character {
                '\n' | '\r' => is_comment = false,
                ' ' | '\t' | '\u{feff}' => {}
                _ if is_comment => {}
                '/' | '#' | '`' => {
                    self.skip_comment_mark(character)?;
                    is_comment = true;
                    continue;
                }
                _ => break,
            }
            self.line += u64::from(character == '\n');
            self.text.consume(character.len_utf8());
        }
        self.text.peek()
    }

    fn skip_comment_mark(&mut self, mark: char) -> anyhow::Result<()> {
        self.text.consume(1);
        // Rows may follow a block comment on its line, or be inside it.
        let is_line_comment = mark != '/' || self.text.peek()? == Some(b'/');
        ensure!(is_line_comment, "line {} is invalid JSON: only // starts a comment", self.line);
        self.comments.add(self.line);
        Ok(())
    }

    fn eat(&mut self, byte: u8) -> anyhow::Result<bool> {
        let found = self.next_byte()? == Some(byte);
        self.text.consume(usize::from(found));
        Ok(found)
    }

    fn expect(&mut self, byte: u8) -> anyhow::Result<()> {
        if self.eat(byte)? { Ok(()) } else { self.unexpected(&format!("{:?}", char::from(byte))) }
    }

    fn unexpected(&self, expected: &str) -> anyhow::Result<()> {
        let line = self.line;
        let rest = self.text.rest();
        ensure!(
            !rest.is_empty(),
            "the JSON on line {line} is never closed: the file may be incomplete"
        );
        bail!("line {line}: invalid JSON near {}: expected {expected}", shown(rest))
    }
}

/// Finds the end of a value that may span several blocks.
#[derive(Default)]
struct Extent {
    depth: u64,
    is_in_string: bool,
    is_escaped: bool,
}

impl Extent {
    fn find_end(&mut self, bytes: &[u8]) -> Option<usize> {
        for (at, &byte) in bytes.iter().enumerate() {
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' if self.is_in_string => self.is_escaped = true,
                b'"' => self.is_in_string = !self.is_in_string,
                _ if self.is_in_string => {}
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' if self.depth > 0 => self.depth -= 1,
                b'}' | b']' | b',' | b':' | b' ' | b'\t' | b'\n' | b'\r' if self.depth == 0 => {
                    return Some(at);
                }
                _ => {}
            }
            if self.depth == 0 && !self.is_in_string && matches!(byte, b'"' | b'}' | b']') {
                return Some(at + 1);
            }
        }
        None
    }
}
