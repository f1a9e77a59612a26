//! Arrays as text: `{1,NULL,"a b"}`, `{{1,2},{3,4}}`, `[0:1]={a,b}`.

use std::fmt::Write;
use std::iter::Peekable;
use std::ops::Range;
use std::str::Chars;

use super::layout::{Array, Dimension, MAX_ARRAY_DIMENSIONS, count, too_many_dimensions};
use crate::error::{SqlError, SqlResult, SqlState};
use crate::types::{Datum, SqlType, TextFormat};

fn malformed(text: &str, detail: &str) -> SqlError {
    SqlError::new(
        SqlState::INVALID_TEXT_REPRESENTATION,
        format!("malformed array literal: \"{text}\""),
    )
    .detail(detail)
}

fn unexpected(text: &str, found: char) -> SqlError {
    malformed(text, &format!("Unexpected \"{found}\" character."))
}

fn is_blank(c: char) -> bool {
    c.is_ascii_whitespace() || c == '\x0b'
}

/// Parses leading dimensions (`[1:3][0:1]=`) and returns them with the remaining text.
fn bounds(text: &str) -> SqlResult<(Vec<Dimension>, &str)> {
    let mut rest = text.trim_start_matches(is_blank);
    let mut dimensions = Vec::new();
    while let Some(inner) = rest.strip_prefix('[') {
        if dimensions.len() == MAX_ARRAY_DIMENSIONS {
            return Err(too_many_dimensions(dimensions.len() + 1));
        }
        let number = |text: &str| {
            let end = text.find(|c: char| !c.is_ascii_digit() && c != '-' && c != '+');
            text.split_at(end.unwrap_or(text.len())).0.len()
        };
        let (first, after) = inner.split_at(number(inner));
        if first.is_empty() {
            let detail = "\"[\" must introduce explicitly-specified array dimensions.";
            return Err(malformed(text, detail));
        }
        let (lower, upper, after) = match after.strip_prefix(':') {
            None => ("1", first, after),
            Some(after) => {
                let (last, after) = after.split_at(number(after));
                if last.is_empty() {
                    return Err(malformed(text, "Missing array dimension value."));
                }
                (first, last, after)
            }
        };
        let Some(after) = after.strip_prefix(']') else {
            return Err(malformed(text, "Missing \"]\" after array dimensions."));
        };
        let value = |text: &str| text.parse::<i32>().unwrap_or(0);
        let lower = value(lower);
        let upper = value(upper);
        if upper < lower {
            let text = "upper bound cannot be less than lower bound";
            return Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, text));
        }
        let len = i32::try_from(i64::from(upper) - i64::from(lower) + 1).unwrap_or(i32::MAX);
        dimensions.push(Dimension { len, lower });
        rest = after.trim_start_matches(is_blank);
    }
    Ok((dimensions, rest))
}

/// Reads an array literal.
pub(super) fn parse(element: SqlType, text: &str, format: &TextFormat) -> SqlResult<Array> {
    let (given, body) = bounds(text)?;
    let body = if given.is_empty() {
        body
    } else {
        let body = body
            .strip_prefix('=')
            .ok_or_else(|| malformed(text, "Missing \"=\" after array dimensions."))?;
        body.trim_start_matches(is_blank)
    };
    if !body.starts_with('{') {
        return Err(malformed(
            text,
            match given.is_empty() {
                true => "Array value must start with \"{\" or dimension information.",
                false => "Array contents must start with \"{\".",
            },
        ));
    }
    let mut reader = Reader {
        text: body,
        chars: body.chars().peekable(),
        unescaped: String::new(),
        words: Vec::new(),
        lens: Vec::new(),
        leaf: None,
        delimiter: element.delimiter(),
    };
    reader.level(0)?;
    if reader.chars.any(|c| !is_blank(c)) {
        return Err(malformed(body, "Junk after closing right brace."));
    }
    let lens = if reader.words.is_empty() { Vec::new() } else { reader.lens };
    let found = lens.iter().map(|len| i32::try_from(len.unwrap_or(0)).unwrap_or(i32::MAX));
    let mut dimensions: Vec<Dimension> = found.map(|len| Dimension { len, lower: 1 }).collect();
    if !given.is_empty() {
        let same = |(a, b): (&Dimension, &Dimension)| a.len == b.len;
        if given.len() != dimensions.len() || !given.iter().zip(&dimensions).all(same) {
            let detail = "Specified array dimensions do not match array contents.";
            return Err(malformed(text, detail));
        }
        dimensions = given;
    }
    count(&dimensions)?;
    let value = |word: Option<Range<usize>>| match word {
        None => Ok(Datum::Null),
        Some(word) => Datum::parse_text(element, &reader.unescaped[word], format),
    };
    let values = reader.words.into_iter().map(value).collect::<SqlResult<_>>()?;
    Array::shaped(values, dimensions)
}

/// Parser for the braced part of an array literal.
struct Reader<'t> {
    text: &'t str,
    chars: Peekable<Chars<'t>>,
    /// The texts of all elements, one after the other.
    unescaped: String,
    /// The place of each element in `unescaped`; none is NULL.
    words: Vec<Option<Range<usize>>>,
    /// Each dimension's length, known after its first subarray ends.
    lens: Vec<Option<usize>>,
    /// The nesting level of the elements.
    leaf: Option<usize>,
    delimiter: char,
}

impl Reader<'_> {
    fn next(&mut self) -> SqlResult<char> {
        self.chars.next().ok_or_else(|| malformed(self.text, "Unexpected end of input."))
    }

    fn next_not_blank(&mut self) -> SqlResult<char> {
        while self.chars.next_if(|c| is_blank(*c)).is_some() {}
        self.next()
    }

    /// Reads one nesting level, starting at its brace. Recursion is limited to six levels.
    fn level(&mut self, level: usize) -> SqlResult<()> {
        self.next()?;
        if level >= MAX_ARRAY_DIMENSIONS {
            return Err(too_many_dimensions(level + 1));
        }
        if self.lens.len() == level {
            self.lens.push(None);
        }
        let mut parts = 0;
        let mut closed = false;
        while !closed {
            while self.chars.next_if(|c| is_blank(*c)).is_some() {}
            match self.chars.peek() {
                // An empty array is allowed only at the top level.
                Some('}') if parts == 0 && level == 0 => {
                    self.next()?;
                    return Ok(());
                }
                Some('{') if self.leaf != Some(level) => {
                    self.level(level + 1)?;
                    closed = match self.next_not_blank()? {
                        c if c == self.delimiter => false,
                        '}' => true,
                        found @ ('{' | '\\') => return Err(unexpected(self.text, found)),
                        _ => return Err(malformed(self.text, "Unexpected array element.")),
                    };
                }
                Some('{') => return Err(unexpected(self.text, '{')),
                Some('\\') if self.leaf.is_some_and(|leaf| leaf != level) => {
                    return Err(unexpected(self.text, '\\'));
                }
                Some(c) if *c == self.delimiter || *c == '}' => {
                    return Err(unexpected(self.text, *c));
                }
                Some(_) if self.leaf.is_some_and(|leaf| leaf != level) => {
                    return Err(malformed(self.text, "Unexpected array element."));
                }
                _ => {
                    self.leaf = Some(level);
                    closed = self.word()?;
                }
            }
            parts += 1;
        }
        match self.lens[level] {
            Some(len) if len != parts => {
                let detail =
                    "Multidimensional arrays must have sub-arrays with matching dimensions.";
                Err(malformed(self.text, detail))
            }
            _ => {
                self.lens[level] = Some(parts);
                Ok(())
            }
        }
    }

    /// Adds the character after a backslash to the current element.
    fn keep_escaped(&mut self) -> SqlResult<()> {
        let escaped = self.next()?;
        self.unescaped.push(escaped);
        Ok(())
    }

    /// Reads an element and its delimiter. Returns true at a closing brace.
    fn word(&mut self) -> SqlResult<bool> {
        let start = self.unescaped.len();
        let mut quoted = false;
        // Trailing whitespace is dropped unless escaped.
        let mut significant = start;
        let closed = loop {
            match self.next()? {
                '"' if self.unescaped.len() == start && !quoted => {
                    quoted = true;
                    loop {
                        match self.next()? {
                            '"' => break,
                            '\\' => self.keep_escaped()?,
                            c => self.unescaped.push(c),
                        }
                    }
                    significant = self.unescaped.len();
                    match self.next_not_blank()? {
                        c if c == self.delimiter => break false,
                        '}' => break true,
                        found @ ('{' | '\\') => return Err(unexpected(self.text, found)),
                        _ => return Err(malformed(self.text, "Unexpected array element.")),
                    }
                }
                '"' => return Err(malformed(self.text, "Unexpected array element.")),
                '\\' => {
                    quoted = true;
                    self.keep_escaped()?;
                    significant = self.unescaped.len();
                }
                '{' => return Err(unexpected(self.text, '{')),
                c if c == self.delimiter => break false,
                '}' => break true,
                c => {
                    self.unescaped.push(c);
                    if !is_blank(c) {
                        significant = self.unescaped.len();
                    }
                }
            }
        };
        self.unescaped.truncate(significant);
        let is_null = !quoted && self.unescaped[start..].eq_ignore_ascii_case("null");
        self.words.push((!is_null).then_some(start..significant));
        Ok(closed)
    }
}

/// Appends an array literal. Vector types print as space-separated elements.
pub(super) fn write(values: &Array, ty: SqlType, format: &TextFormat, out: &mut String) {
    let element = ty.element().unwrap_or(SqlType::Unknown);
    let dimensions = values.dimensions(ty.lower_bound());
    if ty.lower_bound() == 0 {
        for (at, value) in values.iter().enumerate() {
            if at > 0 {
                out.push(' ');
            }
            value.write_text(element, format, out);
        }
        return;
    }
    if dimensions.iter().any(|dimension| dimension.lower != 1) {
        for dimension in dimensions.iter() {
            // Writing to a string cannot fail.
            let _ = write!(out, "[{}:{}]", dimension.lower, dimension.upper());
        }
        out.push('=');
    }
    let lens: Vec<usize> = dimensions.iter().map(|dimension| dimension.len as usize).collect();
    write_level(values, &lens, element, format, out);
}

/// Appends a level of an array, and those within it.
fn write_level(
    values: &[Datum],
    lens: &[usize],
    element: SqlType,
    format: &TextFormat,
    out: &mut String,
) {
    out.push('{');
    if let [len, inner @ ..] = lens
        && !inner.is_empty()
    {
        for (at, part) in values.chunks(values.len() / len).enumerate() {
            if at > 0 {
                out.push(element.delimiter());
            }
            write_level(part, inner, element, format, out);
        }
        out.push('}');
        return;
    }
    for (at, value) in values.iter().enumerate() {
        if at > 0 {
            out.push(element.delimiter());
        }
        if value.is_null() {
            out.push_str("NULL");
            continue;
        }
        let text = value.to_text(element, format);
        let special = |c: char| is_blank(c) || c == element.delimiter() || "{}\"\\".contains(c);
        if text.is_empty() || text.eq_ignore_ascii_case("null") || text.contains(special) {
            write_quoted(&text, true, out);
        } else {
            out.push_str(&text);
        }
    }
    out.push('}');
}

/// Appends quoted text. Quotes and backslashes are escaped in arrays and doubled in records.
pub(in super::super) fn write_quoted(text: &str, escape: bool, out: &mut String) {
    out.push('"');
    for c in text.chars() {
        if c == '"' || c == '\\' {
            out.push(if escape { '\\' } else { c });
        }
        out.push(c);
    }
    out.push('"');
}
