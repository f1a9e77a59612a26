//! The binary encoding of `jsonb`:
//!
//! ```text
//!  value   00 null | 01 false | 02 true
//!          03 length number      sign, weight, scale and digits (2 bytes each), as in rows
//!          04 length text
//!          05 count size value*                array
//!          06 count size (length text value)*  object: unique keys, sorted by length, then bytes
//!  length  varint
//!  count   4 bytes, big-endian
//!  size    4 bytes, big-endian: the number of bytes that follow
//! ```
//!
//! A reader can skip a value in constant time, and a nested value can be copied as a document.

use std::sync::Arc;

use super::read::{Event, Reader, too_deep};
use super::{MAX_DEPTH, order};
use crate::error::{SqlError, SqlResult, SqlState};
use crate::types::Numeric;

const NULL: u8 = 0;
const FALSE: u8 = 1;
const TRUE: u8 = 2;
const NUMBER: u8 = 3;
const STRING: u8 = 4;
const ARRAY: u8 = 5;
const OBJECT: u8 = 6;

/// Header size of an array or object.
const HEAD: usize = 9;

/// An owned `jsonb` value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Document(Arc<[u8]>);

impl Document {
    /// Parses JSON text.
    pub fn parse(text: &str) -> SqlResult<Document> {
        let mut writer = Writer::default();
        let mut reader = Reader::decoding(text);
        while let Some(event) = reader.next()? {
            match event {
                Event::Array => writer.array(),
                Event::Object => writer.object(),
                Event::End => writer.end(),
                Event::Key(key) => writer.key(&key),
                Event::Null => writer.null(),
                Event::Bool(value) => writer.bool(value),
                Event::Number(digits) => writer.number(&Numeric::parse(digits)?),
                Event::String(text) => writer.string(&text),
            }
        }
        writer.finish()
    }

    /// Returns an upper bound on the size of the document for `text`, with the lists that sort its
    /// members. It counts invalid text up to the error.
    pub fn parsed_bytes(text: &str) -> usize {
        const MEMBER_BYTES: usize = 40;
        let sized = |length: usize| length + if length < 0x80 { 2 } else { 6 };
        let mut reader = Reader::checking(text);
        let mut outer = Vec::new();
        let mut bytes = 0;
        let mut members = 0_usize;
        let mut most = 0_usize;
        while let Ok(Some(event)) = reader.next() {
            bytes += match event {
                Event::Array | Event::Object => {
                    outer.push(members);
                    HEAD
                }
                Event::End => {
                    members = outer.pop().unwrap_or(0);
                    0
                }
                Event::Key(key) => {
                    members += 1;
                    most = most.max(members);
                    sized(key.len())
                }
                Event::Null | Event::Bool(_) => 1,
                Event::Number(digits) => sized(10 + digits.len() / 2),
                Event::String(text) => sized(text.len()),
            };
        }
        bytes + most * MEMBER_BYTES
    }

    /// Borrows the root value.
    pub fn json(&self) -> Json<'_> {
        Json(&self.0)
    }

    /// Returns the bytes that rows store.
    pub fn into_bytes(self) -> Arc<[u8]> {
        self.0
    }
}

/// A borrowed `jsonb` value, possibly nested in another.
#[derive(Clone, Copy, Debug)]
pub struct Json<'a>(&'a [u8]);

/// The decoded top level of a value.
#[derive(Clone, Copy, Debug)]
pub enum Node<'a> {
    /// `null`
    Null,
    /// `true` and `false`
    Bool(bool),
    /// A number: see [`Json::number`].
    Number,
    /// A string.
    String(&'a str),
    /// An array.
    Array(Elements<'a>),
    /// An object.
    Object(Members<'a>),
}

fn varint(bytes: &mut &[u8]) -> usize {
    let mut value = 0;
    for shift in (0..63).step_by(7) {
        let Some((byte, rest)) = bytes.split_first() else { return 0 };
        *bytes = rest;
        value |= usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return value;
        }
    }
    0
}

/// Consumes a length-prefixed byte string.
fn sized<'a>(bytes: &mut &'a [u8]) -> &'a [u8] {
    let len = varint(bytes).min(bytes.len());
    let (taken, rest) = bytes.split_at(len);
    *bytes = rest;
    taken
}

fn four(bytes: &[u8], at: usize) -> usize {
    let four = bytes.get(at..at + 4).and_then(|four| four.try_into().ok());
    four.map_or(0, |four| u32::from_be_bytes(four) as usize)
}

/// Consumes one value.
fn value<'a>(bytes: &mut &'a [u8]) -> Json<'a> {
    let len = match bytes.first() {
        Some(&(NUMBER | STRING)) => {
            let mut rest = &bytes[1..];
            let len = varint(&mut rest);
            bytes.len() - rest.len() + len
        }
        Some(&(ARRAY | OBJECT)) => HEAD + four(bytes, 5),
        _ => 1,
    };
    let (taken, rest) = bytes.split_at(len.min(bytes.len()));
    *bytes = rest;
    Json(taken)
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap_or_default()
}

impl<'a> Json<'a> {
    /// Wraps the bytes of a [`Document`].
    pub fn of(bytes: &'a [u8]) -> Json<'a> {
        Json(bytes)
    }

    /// Decodes the top level.
    pub fn node(self) -> Node<'a> {
        let Some((tag, mut rest)) = self.0.split_first() else { return Node::Null };
        match *tag {
            FALSE => Node::Bool(false),
            TRUE => Node::Bool(true),
            NUMBER => Node::Number,
            STRING => Node::String(text(sized(&mut rest))),
            ARRAY => Node::Array(Elements { left: four(self.0, 1), rest: self.inside() }),
            OBJECT => Node::Object(Members { left: four(self.0, 1), rest: self.inside() }),
            _ => Node::Null,
        }
    }

    fn inside(self) -> &'a [u8] {
        self.0.get(HEAD..).unwrap_or_default()
    }

    /// Decodes a number, or returns zero if the bytes are not one.
    pub fn number(self) -> Numeric {
        let mut rest = self.0.get(1..).unwrap_or_default();
        let [sign, weight, scale, digits @ ..] = sized(&mut rest).as_chunks::<2>().0 else {
            return Numeric::ZERO;
        };
        let digits = digits.iter().map(|digit| u16::from_be_bytes(*digit)).collect();
        let sign = u16::from_be_bytes(*sign);
        let scale = u16::from_be_bytes(*scale);
        let weight = i16::from_be_bytes(*weight);
        Numeric::from_wire(digits, weight, sign, scale).unwrap_or(Numeric::ZERO)
    }

    /// For a positive number, returns its weight and digits, which sort as the numbers do.
    pub(super) fn magnitude(self) -> Option<(i16, &'a [u8])> {
        match sized(&mut self.0.strip_prefix(&[NUMBER])?) {
            [0, 0, high, low, _, _, digits @ ..] if !digits.is_empty() => {
                Some((i16::from_be_bytes([*high, *low]), digits))
            }
            _ => None,
        }
    }

    /// The text of a string.
    pub fn as_str(self) -> Option<&'a str> {
        match self.node() {
            Node::String(text) => Some(text),
            _ => None,
        }
    }

    /// True iff it is neither an array nor an object.
    pub fn is_scalar(self) -> bool {
        !matches!(self.0.first(), Some(&(ARRAY | OBJECT)))
    }

    /// True iff it is `null`.
    pub fn is_null(self) -> bool {
        matches!(self.node(), Node::Null)
    }

    /// The value of a key of an object.
    pub fn get(self, key: &str) -> Option<Json<'a>> {
        let Node::Object(members) = self.node() else { return None };
        for (name, value) in members {
            match order::key_order(name, key) {
                std::cmp::Ordering::Less => {}
                std::cmp::Ordering::Equal => return Some(value),
                std::cmp::Ordering::Greater => return None,
            }
        }
        None
    }

    /// Returns an array element. Negative indexes count from the end.
    pub fn at(self, place: i64) -> Option<Json<'a>> {
        let Node::Array(mut elements) = self.node() else { return None };
        let place = if place < 0 { place + elements.len() as i64 } else { place };
        elements.nth(usize::try_from(place).ok()?)
    }

    /// Copies the value into its own document.
    pub fn to_document(self) -> Document {
        Document(self.0.into())
    }

    /// Returns the encoded bytes.
    pub fn bytes(self) -> &'a [u8] {
        self.0
    }

    /// Traverses the value depth-first.
    pub fn steps(self) -> Steps<'a> {
        Steps { rest: self.0, open: Vec::new(), done: false }
    }
}

/// The elements of an array.
#[derive(Clone, Copy, Debug)]
pub struct Elements<'a> {
    left: usize,
    rest: &'a [u8],
}

impl<'a> Iterator for Elements<'a> {
    type Item = Json<'a>;

    fn next(&mut self) -> Option<Json<'a>> {
        if self.rest.is_empty() {
            self.left = 0;
        }
        self.left = self.left.checked_sub(1)?;
        Some(value(&mut self.rest))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        // Every element takes at least one byte.
        let left = self.left.min(self.rest.len());
        (left, Some(left))
    }
}

impl ExactSizeIterator for Elements<'_> {}

/// The members of an object, in the order of its keys.
#[derive(Clone, Copy, Debug)]
pub struct Members<'a> {
    left: usize,
    rest: &'a [u8],
}

impl<'a> Iterator for Members<'a> {
    type Item = (&'a str, Json<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            self.left = 0;
        }
        self.left = self.left.checked_sub(1)?;
        let key = text(sized(&mut self.rest));
        Some((key, value(&mut self.rest)))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let left = self.left.min(self.rest.len());
        (left, Some(left))
    }
}

impl ExactSizeIterator for Members<'_> {}

/// An event of a depth-first traversal.
#[derive(Clone, Copy, Debug)]
pub enum Step<'a> {
    /// The start of an array, with its element count.
    Array(usize),
    /// The start of an object, with its member count.
    Object(usize),
    /// The innermost array or object ends.
    End,
    /// The key of a member, whose value is next.
    Key(&'a str),
    /// A scalar value.
    Scalar(Json<'a>),
}

/// See [`Json::steps`].
pub struct Steps<'a> {
    rest: &'a [u8],
    /// For each open container: the remaining count and, for an object, whether a key is next.
    open: Vec<(usize, Option<bool>)>,
    done: bool,
}

impl<'a> Iterator for Steps<'a> {
    type Item = Step<'a>;

    fn next(&mut self) -> Option<Step<'a>> {
        match self.open.last_mut() {
            None if self.done => return None,
            None => {}
            Some((left, _)) if *left == 0 || self.rest.is_empty() => {
                self.open.pop();
                self.done = self.open.is_empty();
                return Some(Step::End);
            }
            Some((_, Some(key_is_next @ true))) => {
                *key_is_next = false;
                return Some(Step::Key(text(sized(&mut self.rest))));
            }
            Some((left, key_is_next)) => {
                *left -= 1;
                *key_is_next = key_is_next.map(|_| true);
            }
        }
        let is_object = match self.rest.first() {
            Some(&ARRAY) => false,
            Some(&OBJECT) => true,
            _ => {
                self.done = self.open.is_empty();
                return Some(Step::Scalar(value(&mut self.rest)));
            }
        };
        let count = four(self.rest, 1);
        self.rest = self.rest.get(HEAD..).unwrap_or_default();
        self.open.push((count, is_object.then_some(true)));
        Some(if is_object { Step::Object(count) } else { Step::Array(count) })
    }
}

/// Builds a document sequentially. Members may come in any order, and the last duplicate key wins.
#[derive(Default)]
pub struct Writer {
    out: Vec<u8>,
    open: Vec<Open>,
    is_too_deep: bool,
}

struct Open {
    /// Offset of the container's tag.
    start: usize,
    count: u32,
    /// Offsets of the members, for an object.
    members: Option<Vec<usize>>,
}

fn put_varint(out: &mut Vec<u8>, mut value: usize) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

impl Writer {
    /// Creates a writer with room for `bytes`.
    pub fn with_capacity(bytes: usize) -> Self {
        Writer { out: Vec::with_capacity(bytes), ..Writer::default() }
    }

    fn value(&mut self) {
        if let Some(Open { count, members: None, .. }) = self.open.last_mut() {
            *count += 1;
        }
    }

    fn begin(&mut self, tag: u8) {
        self.value();
        self.is_too_deep |= self.open.len() == MAX_DEPTH;
        let members = (tag == OBJECT).then(|| Vec::with_capacity(8));
        self.open.push(Open { start: self.out.len(), count: 0, members });
        self.out.extend([tag, 0, 0, 0, 0, 0, 0, 0, 0]);
    }

    /// Begins an array.
    pub fn array(&mut self) {
        self.begin(ARRAY);
    }

    /// Begins an object.
    pub fn object(&mut self) {
        self.begin(OBJECT);
    }

    /// The key of a member, whose value comes next.
    pub fn key(&mut self, key: &str) {
        if let Some(Open { members: Some(members), .. }) = self.open.last_mut() {
            members.push(self.out.len());
        }
        put_varint(&mut self.out, key.len());
        self.out.extend_from_slice(key.as_bytes());
    }

    /// Ends the innermost array or object.
    pub fn end(&mut self) {
        let Some(Open { start, mut count, members }) = self.open.pop() else { return };
        if let Some(members) = members {
            count = self.in_order(members) as u32;
        }
        // `finish` rejects documents whose size exceeds `u32`.
        let size = (self.out.len() - start - HEAD) as u32;
        self.out[start + 1..start + 5].copy_from_slice(&count.to_be_bytes());
        self.out[start + 5..start + HEAD].copy_from_slice(&size.to_be_bytes());
    }

    /// Sorts and deduplicates the current object's members. Returns their count.
    fn in_order(&mut self, members: Vec<usize>) -> usize {
        // As `order::key_order`, without validating the text again.
        let key = |at: usize| {
            let bytes = sized(&mut &self.out[at..]);
            (bytes.len(), bytes)
        };
        if members.iter().map(|at| key(*at)).is_sorted_by(|a, b| a < b) {
            return members.len();
        }
        let ends = members.iter().skip(1).copied().chain([self.out.len()]);
        let mut sorted: Vec<_> =
            members.iter().zip(ends).map(|(at, end)| (key(*at), *at, end)).collect();
        sorted.sort_unstable();
        let mut ordered = Vec::with_capacity(self.out.len() - members[0]);
        let mut count = 0;
        for (at, (name, start, end)) in sorted.iter().enumerate() {
            if sorted.get(at + 1).is_none_or(|next| next.0 != *name) {
                ordered.extend_from_slice(&self.out[*start..*end]);
                count += 1;
            }
        }
        self.out.truncate(members[0]);
        self.out.append(&mut ordered);
        count
    }

    /// `null`
    pub fn null(&mut self) {
        self.value();
        self.out.push(NULL);
    }

    /// `true` or `false`
    pub fn bool(&mut self, value: bool) {
        self.value();
        self.out.push(if value { TRUE } else { FALSE });
    }

    /// A number, which is finite.
    pub fn number(&mut self, number: &Numeric) {
        self.digits(
            [number.wire_sign(), number.weight.cast_unsigned(), number.scale],
            &number.digits,
        );
    }

    /// Like [`Writer::number`], without an allocation.
    pub fn integer(&mut self, value: i64) {
        const NEGATIVE: u16 = 0x4000;
        let mut digits = [0_u16; 5];
        let mut first = 5;
        let mut rest = value.unsigned_abs();
        while rest > 0 {
            first -= 1;
            (digits[first], rest) = ((rest % 10_000) as u16, rest / 10_000);
        }
        let Some(last) = digits.iter().rposition(|digit| *digit != 0) else {
            return self.number(&Numeric::ZERO);
        };
        let sign = if value < 0 { NEGATIVE } else { 0 };
        self.digits([sign, (digits.len() - 1 - first) as u16, 0], &digits[first..=last]);
    }

    /// Writes a number's sign, weight and scale, and its digits.
    fn digits(&mut self, head: [u16; 3], digits: &[u16]) {
        self.value();
        self.out.push(NUMBER);
        put_varint(&mut self.out, 2 * (head.len() + digits.len()));
        head.iter().chain(digits).for_each(|part| self.out.extend_from_slice(&part.to_be_bytes()));
    }

    /// A string.
    pub fn string(&mut self, text: &str) {
        self.value();
        self.out.push(STRING);
        put_varint(&mut self.out, text.len());
        self.out.extend_from_slice(text.as_bytes());
    }

    /// Appends an encoded value verbatim.
    pub fn copy(&mut self, json: Json<'_>) {
        self.value();
        match json.0 {
            [] => self.out.push(NULL),
            bytes => self.out.extend_from_slice(bytes),
        }
    }

    /// Returns the number of bytes written.
    pub fn len(&self) -> usize {
        self.out.len()
    }

    /// True iff nothing has been written.
    pub fn is_empty(&self) -> bool {
        self.out.is_empty()
    }

    /// Closes open containers and returns the document. Fails if it is too deep or too large.
    pub fn finish(mut self) -> SqlResult<Document> {
        while !self.open.is_empty() {
            self.end();
        }
        if self.is_too_deep {
            return Err(too_deep());
        }
        if u32::try_from(self.out.len()).is_err() {
            let text = "total size of jsonb object elements exceeds the maximum";
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        Ok(Document(self.out.into()))
    }
}
