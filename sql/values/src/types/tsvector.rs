//! `tsvector`: a document's distinct lexemes, each with its positions and their weights.
//!
//! The stored form supports binary search without decoding: the number of lexemes and the offset
//! of each entry (four bytes each), then the entries in byte order of their words. An entry has the
//! word's length (two bytes), the word and its positions (two bytes each). Numbers are big-endian.

use std::fmt::Write;

use bytes::{Buf, BufMut, BytesMut};

use super::definition::{Codec, Comparisons, Form, TypeDef};
use super::{Datum, SqlType, TextFormat, TypeId, wire};
use crate::error::{SqlError, SqlResult, SqlState};

/// The longest lexeme, in bytes.
pub const MAX_WORD: usize = 2_046;
/// The greatest position. Later words all have this one.
pub const MAX_POSITION: u32 = 16_383;
/// The most positions of one lexeme.
pub const MAX_POSITIONS: usize = 256;
/// The most bytes of words and positions.
const MAX_CONTENT: usize = (1 << 20) - 1;

/// The letters of the weights 0 to 3.
pub const WEIGHT_LETTERS: [char; 4] = ['D', 'C', 'B', 'A'];

pub(super) static TSVECTOR: TypeDef = TypeDef {
    array_oid: 3643,
    functions: [
        (3610, "tsvectorin"),
        (3611, "tsvectorout"),
        (3639, "tsvectorrecv"),
        (3638, "tsvectorsend"),
    ],
    comparisons: Some(&Comparisons {
        less: (3616, "tsvector_lt", 3627),
        less_equal: (3617, "tsvector_le", 3628),
        equal: (3618, "tsvector_eq", 3629),
        greater_equal: (3620, "tsvector_ge", 3631),
        greater: (3621, "tsvector_gt", 3632),
        not_equal: (3619, "tsvector_ne", 3630),
        order: (3622, "tsvector_cmp"),
    }),
    examples: &["", "'a'", "'a':1,3A 'it''s':2"],
    ..TypeDef::base(SqlType::TsVector, 3614, "tsvector", Form::Packed, CODEC)
};

const CODEC: Codec = Codec { parse: |_, text, _| parse(text), write, receive, send };

/// Returns the weight that a letter of either case stands for.
pub fn weight_of(letter: char) -> Option<u8> {
    WEIGHT_LETTERS.iter().position(|own| own.eq_ignore_ascii_case(&letter)).map(|at| at as u8)
}

/// An occurrence of a lexeme: two bits of weight and 14 bits of position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position(u16);

impl Position {
    /// Creates a position, which is capped at [`MAX_POSITION`].
    pub fn new(number: u32, weight: u8) -> Position {
        Position(u16::from(weight) << 14 | number.min(MAX_POSITION) as u16)
    }

    /// The number of the word in its document, from 1.
    #[inline]
    pub fn number(self) -> u32 {
        u32::from(self.0) & MAX_POSITION
    }

    /// The weight, from 0 for D to 3 for A.
    #[inline]
    pub fn weight(self) -> u8 {
        (self.0 >> 14) as u8
    }
}

/// An entry of a `tsvector`.
#[derive(Clone, Copy, Default)]
pub struct Lexeme<'a> {
    /// The word in UTF-8.
    pub word: &'a [u8],
    positions: &'a [[u8; 2]],
}

impl<'a> Lexeme<'a> {
    /// The word as text.
    pub fn text(self) -> &'a str {
        std::str::from_utf8(self.word).unwrap_or_default()
    }

    /// The positions in ascending order. A stripped lexeme has none.
    #[inline]
    pub fn positions(self) -> impl ExactSizeIterator<Item = Position> + 'a {
        self.positions.iter().map(|bytes| Position(u16::from_be_bytes(*bytes)))
    }
}

/// A view of a stored `tsvector`.
#[derive(Clone, Copy, Default)]
pub struct TsVector<'a> {
    offsets: &'a [[u8; 4]],
    entries: &'a [u8],
}

impl<'a> TsVector<'a> {
    /// Views the bytes of a datum.
    #[inline]
    pub fn of(mut bytes: &'a [u8]) -> Self {
        let count = bytes.try_get_u32().unwrap_or(0) as usize;
        let (offsets, entries) = bytes.split_at_checked(4 * count).unwrap_or_default();
        TsVector { offsets: offsets.as_chunks().0, entries }
    }

    #[inline]
    fn entry(self, start: &[u8; 4], end: Option<&[u8; 4]>) -> Lexeme<'a> {
        let offset = |bytes: &[u8; 4]| u32::from_be_bytes(*bytes) as usize;
        let range = offset(start)..end.map_or(self.entries.len(), offset);
        let mut entry = self.entries.get(range).unwrap_or_default();
        let len = entry.try_get_u16().unwrap_or(0);
        let (word, positions) = entry.split_at_checked(len.into()).unwrap_or_default();
        Lexeme { word, positions: positions.as_chunks().0 }
    }

    /// Returns the lexemes in byte order.
    #[inline]
    pub fn lexemes(self) -> impl ExactSizeIterator<Item = Lexeme<'a>> {
        let starts = self.offsets.iter().enumerate();
        starts.map(move |(at, start)| self.entry(start, self.offsets.get(at + 1)))
    }

    /// Returns the lexeme `word`, or all that start with it.
    #[inline]
    pub fn find(self, word: &'a [u8], is_prefix: bool) -> impl Iterator<Item = Lexeme<'a>> {
        let first = self.offsets.partition_point(|start| self.entry(start, None).word < word);
        let rest = TsVector { offsets: &self.offsets[first..], ..self }.lexemes();
        rest.take_while(
            move |own| if is_prefix { own.word.starts_with(word) } else { own.word == word },
        )
    }
}

/// Collects occurrences of lexemes in any order.
#[derive(Default)]
pub struct TsVectorBuilder {
    words: Vec<u8>,
    /// The bounds of a word in `words`, and its position, or zero for none.
    occurrences: Vec<(u32, u32, Position)>,
}

impl TsVectorBuilder {
    /// Adds a lexeme with any number of positions.
    pub fn add(&mut self, word: &[u8], positions: impl IntoIterator<Item = Position>) {
        let start = self.words.len() as u32;
        let before = self.occurrences.len();
        self.words.extend_from_slice(word);
        let end = self.words.len() as u32;
        self.occurrences.extend(positions.into_iter().map(|position| (start, end, position)));
        if self.occurrences.len() == before {
            self.occurrences.push((start, end, Position(0)));
        }
    }

    /// Creates the value, with the first `positions_max` positions of each lexeme. A repeated
    /// position keeps its greatest weight.
    pub fn finish(mut self, positions_max: usize) -> SqlResult<Datum> {
        let words = self.words.as_slice();
        let word = |(start, end, _): &(u32, u32, Position)| &words[*start as usize..*end as usize];
        self.occurrences.sort_unstable_by_key(|one| (word(one), one.2.number(), !one.2.weight()));
        self.occurrences.dedup_by_key(|one| (one.2.number(), word(one)));
        let mut bytes = vec![0u8; 4];
        let mut entries = Vec::<u8>::with_capacity(2 * words.len());
        for group in self.occurrences.chunk_by(|a, b| word(a) == word(b)) {
            let word = word(&group[0]);
            check_word(word)?;
            bytes.put_u32(entries.len() as u32);
            entries.put_u16(word.len() as u16);
            entries.put_slice(word);
            let positions = group.iter().map(|one| one.2).filter(|one| one.number() > 0);
            positions.take(positions_max).for_each(|position| entries.put_u16(position.0));
        }
        let count = bytes.len() / 4 - 1;
        let size = entries.len();
        if size - 2 * count > MAX_CONTENT {
            let text =
                format!("string is too long for tsvector ({size} bytes, max {MAX_CONTENT} bytes)");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        bytes[..4].copy_from_slice(&(count as u32).to_be_bytes());
        bytes.append(&mut entries);
        Ok(Datum::Packed(TypeId::TsVector, bytes.into()))
    }
}

pub(super) fn check_word(word: &[u8]) -> SqlResult<()> {
    if word.len() > MAX_WORD {
        let text = format!("word is too long ({} bytes, max {MAX_WORD} bytes)", word.len());
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
    }
    Ok(())
}

/// Returns whether a character separates words. Non-breaking spaces do not.
pub fn is_space(c: char) -> bool {
    c.is_whitespace() && !matches!(c, '\u{85}' | '\u{a0}' | '\u{2007}' | '\u{202f}')
}

/// Reads a quoted word, or a bare one that ends at whitespace, a colon or one of `delimiters`.
/// Returns `None` for an empty or incomplete word.
pub(super) fn read_word(rest: &mut &str, delimiters: &str) -> Option<String> {
    let is_quoted = rest.starts_with('\'');
    let mut chars = rest[usize::from(is_quoted)..].chars();
    let mut word = String::new();
    loop {
        *rest = chars.as_str();
        match chars.next() {
            None if is_quoted => return None,
            None => break,
            Some('\\') => word.push(chars.next()?),
            Some('\'') if is_quoted => {
                *rest = chars.as_str();
                if chars.next() != Some('\'') {
                    break;
                }
                word.push('\'');
            }
            Some(c) if is_quoted => word.push(c),
            Some(c) if is_space(c) || delimiters.contains(c) => break,
            Some(':') if !word.is_empty() => break,
            Some(c) => word.push(c),
        }
    }
    (!word.is_empty()).then_some(word)
}

pub(super) fn write_word(word: &[u8], out: &mut String) {
    out.push('\'');
    for c in String::from_utf8_lossy(word).chars() {
        out.extend(matches!(c, '\'' | '\\').then_some(c));
        out.push(c);
    }
    out.push('\'');
}

/// Reads a NUL-terminated word of the binary formats.
pub(super) fn receive_word<'a>(bytes: &mut &'a [u8]) -> SqlResult<&'a [u8]> {
    let len = bytes.iter().position(|byte| *byte == 0).ok_or_else(wire::too_short)?;
    let word = wire::checked_text(&bytes[..len])?.as_bytes();
    bytes.advance(len + 1);
    if word.is_empty() { Err(wire::invalid("a lexeme cannot be empty")) } else { Ok(word) }
}

fn parse_position(text: &str) -> Option<Position> {
    let letters = text.trim_start_matches(|c: char| c.is_ascii_digit());
    let number: u64 = text[..text.len() - letters.len()].parse().ok()?;
    let weight = match letters {
        "" => 0,
        "*" => 3,
        letter => weight_of(letter.parse().ok()?)?,
    };
    Some(Position::new(number.try_into().unwrap_or(MAX_POSITION), weight))
}

fn parse(text: &str) -> SqlResult<Datum> {
    let error =
        |what| SqlError::new(SqlState::SYNTAX_ERROR, format!("{what} in tsvector: \"{text}\""));
    let mut rest = text.trim_start_matches(is_space);
    let mut builder = TsVectorBuilder::default();
    while !rest.is_empty() {
        let word = read_word(&mut rest, "").ok_or_else(|| error("syntax error"))?;
        let mut positions = Vec::new();
        if let Some(after) = rest.strip_prefix(':') {
            let (list, after) = after.split_once(is_space).unwrap_or((after, ""));
            for item in list.split(',') {
                positions.push(parse_position(item).ok_or_else(|| error("syntax error"))?);
            }
            rest = after;
        }
        if positions.iter().any(|position| position.number() == 0) {
            return Err(error("wrong position info"));
        }
        builder.add(word.as_bytes(), positions);
        rest = rest.trim_start_matches(is_space);
    }
    builder.finish(MAX_POSITIONS)
}

fn write(value: &Datum, ty: SqlType, format: &TextFormat, out: &mut String) {
    let Datum::Packed(TypeId::TsVector, bytes) = value else {
        return value.write_as_natural_type(ty, format, out);
    };
    for (at, lexeme) in TsVector::of(bytes).lexemes().enumerate() {
        out.extend((at > 0).then_some(' '));
        write_word(lexeme.word, out);
        for (at, position) in lexeme.positions().enumerate() {
            let _ = write!(out, "{}{}", if at > 0 { ',' } else { ':' }, position.number());
            if position.weight() > 0 {
                out.push(WEIGHT_LETTERS[usize::from(position.weight())]);
            }
        }
    }
}

fn receive(_: SqlType, mut bytes: &[u8], _: u8) -> SqlResult<Datum> {
    let mut builder = TsVectorBuilder::default();
    for _ in 0..bytes.try_get_u32().map_err(|_| wire::too_short())? {
        let word = receive_word(&mut bytes)?;
        let count = usize::from(bytes.try_get_u16().map_err(|_| wire::too_short())?);
        let positions = bytes.split_off(..2 * count).ok_or_else(wire::too_short)?.as_chunks().0;
        builder.add(word, Lexeme { word, positions }.positions());
    }
    wire::check_consumed(bytes)?;
    builder.finish(MAX_POSITIONS)
}

fn send(value: &Datum, ty: SqlType, out: &mut BytesMut) {
    let Datum::Packed(TypeId::TsVector, bytes) = value else {
        return value.send_as_natural_type(ty, out);
    };
    let lexemes = TsVector::of(bytes).lexemes();
    out.put_u32(lexemes.len() as u32);
    for lexeme in lexemes {
        out.put_slice(lexeme.word);
        out.put_u8(0);
        out.put_u16(lexeme.positions.len() as u16);
        out.put_slice(lexeme.positions.as_flattened());
    }
}
