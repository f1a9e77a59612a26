//! Ranges of numbers and times (`[1,5)`) and multiranges (`{[1,3),[5,7)}`).
//!
//! - RANGE-1. In a non-empty range, each finite bound has a value and the lower does not exceed the
//!   upper. Integer and date ranges are canonicalized to `[)`, so equal ranges have equal bounds.
//! - RANGE-2. A multirange is a sorted array of non-empty ranges that neither overlap nor touch.

use std::cmp::Ordering;
use std::sync::Arc;

use bytes::{Buf, BufMut, BytesMut};

use super::definition::{Codec, Form, TypeDef};
use super::wire::{invalid, read_sized, too_short, write_sized};
use super::{Datum, SqlType, TextFormat, TypeId, datetime};
use crate::error::{SqlError, SqlResult, SqlState};

/// A range bound.
#[derive(Clone, Debug, PartialEq)]
pub struct Bound {
    /// The bound's value, or `None` if unbounded.
    pub value: Option<Datum>,
    /// True if the value is part of the range.
    pub inclusive: bool,
}

/// A range.
#[derive(Clone, Debug, PartialEq)]
pub struct Range {
    /// The range type.
    pub ty: TypeId,
    /// The lower and upper bounds, or `None` for an empty range.
    pub bounds: Option<(Bound, Bound)>,
}

const EMPTY: u8 = 0x01;
const LOWER_INCLUSIVE: u8 = 0x02;
const UPPER_INCLUSIVE: u8 = 0x04;
const LOWER_INFINITE: u8 = 0x08;
const UPPER_INFINITE: u8 = 0x10;

pub(super) const RANGE_FUNCTIONS: [super::Named; 4] =
    [(3834, "range_in"), (3835, "range_out"), (3836, "range_recv"), (3837, "range_send")];
pub(super) const MULTIRANGE_FUNCTIONS: [super::Named; 4] = [
    (4231, "multirange_in"),
    (4232, "multirange_out"),
    (4233, "multirange_recv"),
    (4234, "multirange_send"),
];

macro_rules! ranges {
    ($($range:ident $variant:ident $oid:literal $array:literal $name:literal $align:literal $examples:expr,
        $multi:ident $multi_variant:ident $multi_oid:literal $multi_array:literal $multi_name:literal, $subtype:expr;)*) => {
        $(
            pub(super) static $range: TypeDef = TypeDef {
                array_oid: $array,
                category: 'R',
                align: $align,
                functions: RANGE_FUNCTIONS,
                examples: $examples,
                ..TypeDef::base(SqlType::$variant, $oid, $name, Form::Range, RANGE_CODEC)
            };
            pub(super) static $multi: TypeDef = TypeDef {
                array_oid: $multi_array,
                category: 'R',
                align: $align,
                functions: MULTIRANGE_FUNCTIONS,
                examples: &["{}"],
                ..TypeDef::base(SqlType::$multi_variant, $multi_oid, $multi_name, Form::Multirange, MULTIRANGE_CODEC)
            };
        )*

        impl SqlType {
            /// Returns the subtype of a range or multirange type.
            pub fn subtype(self) -> Option<SqlType> {
                match self.underlying() {
                    $(SqlType::$variant | SqlType::$multi_variant => Some($subtype),)*
                    SqlType::Range(ty) | SqlType::Multirange(ty) => Some(ty.get().subtype),
                    _ => None,
                }
            }

            /// Returns the range type for a range or multirange type.
            pub fn as_range(self) -> Option<SqlType> {
                match self.underlying() {
                    $(SqlType::$variant | SqlType::$multi_variant => Some(SqlType::$variant),)*
                    SqlType::Range(ty) | SqlType::Multirange(ty) => Some(SqlType::Range(ty)),
                    _ => None,
                }
            }

            /// Returns the multirange type for a range or multirange type.
            pub fn as_multirange(self) -> Option<SqlType> {
                match self.underlying() {
                    $(SqlType::$variant | SqlType::$multi_variant => Some(SqlType::$multi_variant),)*
                    SqlType::Range(ty) | SqlType::Multirange(ty) => Some(SqlType::Multirange(ty)),
                    _ => None,
                }
            }

            /// Returns the built-in range type over this subtype.
            pub fn range(self) -> Option<SqlType> {
                let all = [$((SqlType::$variant, $subtype),)*];
                all.into_iter().find(|(_, of)| of.base() == self.base()).map(|(range, _)| range)
            }

            /// Returns the built-in multirange type over this subtype.
            pub fn multirange(self) -> Option<SqlType> {
                let all = [$((SqlType::$multi_variant, $subtype),)*];
                all.into_iter().find(|(_, of)| of.base() == self.base()).map(|(range, _)| range)
            }
        }
    };
}

ranges! {
    INT4RANGE Int4Range 3904 3905 "int4range" 'i' &["empty", "(,5)", "[1,5)", "[1,6)", "[2,)"],
        INT4MULTIRANGE Int4Multirange 4451 6150 "int4multirange", SqlType::Int4;
    NUMRANGE NumRange 3906 3907 "numrange" 'i' &["empty", "[1.5,2)", "[1.5,2]", "(1.5,2)"],
        NUMMULTIRANGE NumMultirange 4532 6151 "nummultirange", SqlType::Numeric(None);
    TSRANGE TsRange 3908 3909 "tsrange" 'd' &["empty", "(,\"2000-01-01 00:00:00\"]"],
        TSMULTIRANGE TsMultirange 4533 6152 "tsmultirange", SqlType::Timestamp(None);
    TSTZRANGE TstzRange 3910 3911 "tstzrange" 'd' &["empty", "(,\"2000-01-01 00:00:00+00\"]"],
        TSTZMULTIRANGE TstzMultirange 4534 6153 "tstzmultirange", SqlType::TimestampTz(None);
    DATERANGE DateRange 3912 3913 "daterange" 'i' &["empty", "[2000-01-01,2000-01-05)"],
        DATEMULTIRANGE DateMultirange 4535 6155 "datemultirange", SqlType::Date;
    INT8RANGE Int8Range 3926 3927 "int8range" 'd' &["empty", "[1,5)", "[1,)"],
        INT8MULTIRANGE Int8Multirange 4536 6157 "int8multirange", SqlType::Int8;
}

pub(super) const RANGE_CODEC: Codec = Codec {
    parse: |ty, text, format| {
        let (range, rest) = parse(ty, text, text, format)?;
        match rest.trim_start_matches(is_blank) {
            "" => Ok(range.into()),
            _ if range.bounds.is_none() => Err(malformed(text, "Junk after \"empty\" key word.")),
            _ => Err(malformed(text, "Junk after right parenthesis or bracket.")),
        }
    },
    write: |value, ty, format, out| match value {
        Datum::Range(range) => write(range, ty, format, out),
        other => other.write_as_natural_type(ty, format, out),
    },
    receive: |ty, mut bytes, depth| {
        let flags = bytes.try_get_u8().map_err(|_| too_short())?;
        let subtype = ty.subtype().unwrap_or(SqlType::Unknown);
        let mut bound = |infinite, inclusive| {
            let value = match flags & (EMPTY | infinite) {
                0 => Some(read_sized(subtype, &mut bytes, depth + 1)?),
                _ => None,
            };
            Ok(Bound { value, inclusive: flags & inclusive != 0 })
        };
        let lower = bound(LOWER_INFINITE, LOWER_INCLUSIVE)?;
        let upper = bound(UPPER_INFINITE, UPPER_INCLUSIVE)?;
        if !bytes.is_empty() {
            return Err(invalid("incorrect binary data format"));
        }
        match flags & EMPTY {
            0 => Range::new(ty, lower, upper).map(Datum::from),
            _ => Ok(Range::empty(ty).into()),
        }
    },
    send: |value, ty, out| match value {
        Datum::Range(range) => send(range, ty, out),
        other => other.send_as_natural_type(ty, out),
    },
};

pub(super) const MULTIRANGE_CODEC: Codec = Codec {
    parse: |ty, text, format| parse_all(ty, text, format),
    write: |value, ty, format, out| match value {
        Datum::Array(ranges) => {
            out.push('{');
            for (at, range) in ranges.iter().enumerate() {
                out.push_str(if at > 0 { "," } else { "" });
                if let Datum::Range(range) = range {
                    write(range, ty, format, out);
                }
            }
            out.push('}');
        }
        other => other.write_as_natural_type(ty, format, out),
    },
    receive: |ty, mut bytes, depth| {
        let count = bytes.try_get_u32().map_err(|_| too_short())?;
        let range = ty.as_range().unwrap_or(ty);
        let mut ranges = Vec::new();
        for _ in 0..count {
            ranges.push(read_sized(range, &mut bytes, depth + 1)?);
        }
        Ok(Range::normal(ranges.iter().filter_map(Datum::as_range).cloned().collect()))
    },
    send: |value, ty, out| match value {
        Datum::Array(ranges) => {
            let range = ty.as_range().unwrap_or(ty);
            out.put_u32(ranges.len() as u32);
            ranges.iter().for_each(|value| write_sized(value, range, out));
        }
        other => other.send_as_natural_type(ty, out),
    },
};

fn is_blank(c: char) -> bool {
    c.is_ascii_whitespace() || c == '\x0b'
}

fn malformed(text: &str, detail: &str) -> SqlError {
    let text = format!("malformed range literal: \"{text}\"");
    SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, text).detail(detail)
}

/// Parses a range at the start of `text`. Errors quote `whole`.
fn parse<'t>(
    ty: SqlType,
    text: &'t str,
    whole: &str,
    format: &TextFormat,
) -> SqlResult<(Range, &'t str)> {
    let rest = text.trim_start_matches(is_blank);
    if rest.get(..5).is_some_and(|word| word.eq_ignore_ascii_case("empty")) {
        return Ok((Range::empty(ty), &rest[5..]));
    }
    let lower_inclusive = rest.starts_with('[');
    let Some(mut rest) = rest.strip_prefix(['[', '(']) else {
        return Err(malformed(whole, "Missing left parenthesis or bracket."));
    };
    let subtype = ty.subtype().unwrap_or(SqlType::Unknown);
    let bound = |rest: &mut &'t str| -> SqlResult<Option<String>> {
        if rest.starts_with([',', ')', ']']) {
            return Ok(None);
        }
        let mut word = String::new();
        let mut in_quotes = false;
        let mut chars = rest.chars().peekable();
        let mut taken = 0;
        while in_quotes || !matches!(chars.peek(), Some(',' | ')' | ']')) {
            let end = || malformed(whole, "Unexpected end of input.");
            let c = chars.next().ok_or_else(end)?;
            taken += c.len_utf8();
            match c {
                '\\' => {
                    let c = chars.next().ok_or_else(end)?;
                    taken += c.len_utf8();
                    word.push(c);
                }
                '"' if !in_quotes => in_quotes = true,
                '"' if chars.next_if_eq(&'"').is_some() => {
                    taken += 1;
                    word.push('"');
                }
                '"' => in_quotes = false,
                c => word.push(c),
            }
        }
        *rest = &rest[taken..];
        Ok(Some(word))
    };
    let lower = bound(&mut rest)?;
    let Some(after) = rest.strip_prefix(',') else {
        return Err(malformed(whole, "Missing comma after lower bound."));
    };
    rest = after;
    let upper = bound(&mut rest)?;
    let upper_inclusive = rest.starts_with(']');
    let Some(rest) = rest.strip_prefix([']', ')']) else {
        return Err(malformed(whole, "Too many commas."));
    };
    let value = |word: Option<String>| {
        word.map(|word| Datum::parse_text(subtype, &word, format)).transpose()
    };
    let lower = value(lower)?;
    let upper = value(upper)?;
    let lower = Bound { value: lower, inclusive: lower_inclusive };
    let upper = Bound { value: upper, inclusive: upper_inclusive };
    Ok((Range::new(ty, lower, upper)?, rest))
}

fn parse_all(ty: SqlType, text: &str, format: &TextFormat) -> SqlResult<Datum> {
    let malformed = |detail: &str| {
        let text = format!("malformed multirange literal: \"{text}\"");
        SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, text).detail(detail)
    };
    let range_type = ty.as_range().unwrap_or(ty);
    let rest = text.trim_start_matches(is_blank);
    let mut rest = rest.strip_prefix('{').ok_or_else(|| malformed("Missing left brace."))?;
    let mut ranges = Vec::new();
    loop {
        rest = rest.trim_start_matches(is_blank);
        match rest.chars().next() {
            None => return Err(malformed("Unexpected end of input.")),
            Some('}') if ranges.is_empty() => break,
            Some('[' | '(' | 'e' | 'E') => {}
            Some(_) => return Err(malformed("Expected range start.")),
        }
        let end = rest.find([')', ']']).map_or(rest.len(), |end| end + 1);
        let (range, after) = parse(range_type, rest, &rest[..end], format)?;
        ranges.push(range);
        rest = after.trim_start_matches(is_blank);
        match rest.chars().next() {
            Some(',') => rest = &rest[1..],
            Some('}') => break,
            None => return Err(malformed("Unexpected end of input.")),
            Some(_) => return Err(malformed("Expected comma or end of multirange.")),
        }
    }
    if !rest[1..].trim_start_matches(is_blank).is_empty() {
        return Err(malformed("Junk after closing right brace."));
    }
    Ok(Range::normal(ranges))
}

fn write(range: &Range, ty: SqlType, format: &TextFormat, out: &mut String) {
    let Some((lower, upper)) = &range.bounds else { return out.push_str("empty") };
    let subtype = ty.subtype().unwrap_or(SqlType::Unknown);
    let bound = |bound: &Bound, out: &mut String| {
        let Some(value) = &bound.value else { return };
        let text = value.to_text(subtype, format);
        let special = |c: char| is_blank(c) || "\"\\()[],".contains(c);
        match text.is_empty() || text.contains(special) {
            true => super::array::write_quoted(&text, false, out),
            false => out.push_str(&text),
        }
    };
    out.push(if lower.inclusive { '[' } else { '(' });
    bound(lower, out);
    out.push(',');
    bound(upper, out);
    out.push(if upper.inclusive { ']' } else { ')' });
}

fn send(range: &Range, ty: SqlType, out: &mut BytesMut) {
    let Some((lower, upper)) = &range.bounds else { return out.put_u8(EMPTY) };
    let flag = |is: bool, flag: u8| if is { flag } else { 0 };
    out.put_u8(
        flag(lower.inclusive, LOWER_INCLUSIVE)
            | flag(upper.inclusive, UPPER_INCLUSIVE)
            | flag(lower.value.is_none(), LOWER_INFINITE)
            | flag(upper.value.is_none(), UPPER_INFINITE),
    );
    let subtype = ty.subtype().unwrap_or(SqlType::Unknown);
    for value in [&lower.value, &upper.value].into_iter().flatten() {
        write_sized(value, subtype, out);
    }
}

/// Returns the successor of a discrete value.
fn next(value: &Datum) -> SqlResult<Option<Datum>> {
    let out_of_range = |ty: &str| {
        SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, format!("{ty} out of range"))
    };
    Ok(Some(match value {
        Datum::Int4(value) => {
            Datum::Int4(value.checked_add(1).ok_or_else(|| out_of_range("integer"))?)
        }
        Datum::Int8(value) => {
            Datum::Int8(value.checked_add(1).ok_or_else(|| out_of_range("bigint"))?)
        }
        Datum::Date(i32::MIN | i32::MAX) => return Ok(None),
        Datum::Date(days) => {
            let next = datetime::check_date(i64::from(*days) + 1);
            Datum::Date(next.ok_or_else(datetime::date_out_of_range)?)
        }
        _ => return Ok(None),
    }))
}

impl Range {
    /// Creates an empty range.
    pub fn empty(ty: SqlType) -> Range {
        Range { ty: TypeId::of(ty).unwrap_or(TypeId::Int4Range), bounds: None }
    }

    /// Creates a canonical range. Fails with 22000 if the lower bound exceeds the upper.
    pub fn new(ty: SqlType, lower: Bound, upper: Bound) -> SqlResult<Range> {
        let closed = |mut bound: Bound| {
            bound.inclusive &= bound.value.is_some();
            bound
        };
        let mut lower = closed(lower);
        let mut upper = closed(upper);
        if let (Some(a), Some(b)) = (&lower.value, &upper.value) {
            match a.compare(b) {
                Ordering::Greater => {
                    let text = "range lower bound must be less than or equal to range upper bound";
                    return Err(SqlError::new(SqlState::DATA_EXCEPTION, text));
                }
                Ordering::Equal if !(lower.inclusive && upper.inclusive) => {
                    return Ok(Range::empty(ty));
                }
                _ => {}
            }
        }
        // Canonicalize to `[)` (RANGE-1). User-defined range types have no canonical form.
        let steps =
            matches!(ty.underlying(), SqlType::Int4Range | SqlType::Int8Range | SqlType::DateRange);
        if let Some(value) = lower.value.as_ref().filter(|_| steps && !lower.inclusive)
            && let Some(next) = next(value)?
        {
            lower = Bound { value: Some(next), inclusive: true };
        }
        if let Some(value) = upper.value.as_ref().filter(|_| steps && upper.inclusive)
            && let Some(next) = next(value)?
        {
            upper = Bound { value: Some(next), inclusive: false };
        }
        if let (Some(a), Some(b)) = (&lower.value, &upper.value)
            && a.compare(b).is_ge()
            && !(lower.inclusive && upper.inclusive)
        {
            return Ok(Range::empty(ty));
        }
        let ty = TypeId::of(ty).unwrap_or(TypeId::Int4Range);
        Ok(Range { ty, bounds: Some((lower, upper)) })
    }

    /// Compares two bounds. `true` marks a lower bound.
    pub fn order((a, a_lower): (&Bound, bool), (b, b_lower): (&Bound, bool)) -> Ordering {
        // An exclusive bound lies just after (lower) or just before (upper) its value.
        let side = |bound: &Bound, lower: bool| match (bound.inclusive, lower) {
            (true, _) => 0,
            (false, true) => 1,
            (false, false) => -1,
        };
        match (&a.value, &b.value) {
            (Some(x), Some(y)) => x.compare(y).then(side(a, a_lower).cmp(&side(b, b_lower))),
            (None, None) => b_lower.cmp(&a_lower),
            (None, _) => {
                if a_lower {
                    Ordering::Less
                } else {
                    Ordering::Greater
                }
            }
            (_, None) => {
                if b_lower {
                    Ordering::Greater
                } else {
                    Ordering::Less
                }
            }
        }
    }

    /// Compares by lower bound, then upper bound. Empty ranges sort first.
    pub fn compare(&self, other: &Range) -> Ordering {
        match (&self.bounds, &other.bounds) {
            (Some((a, a_end)), Some((b, b_end))) => Range::order((a, true), (b, true))
                .then_with(|| Range::order((a_end, false), (b_end, false))),
            (a, b) => a.is_some().cmp(&b.is_some()),
        }
    }

    /// True if the bounds are adjacent, with no gap or overlap.
    pub fn touch(upper: &Bound, lower: &Bound) -> bool {
        match (&upper.value, &lower.value) {
            (Some(a), Some(b)) => a.compare(b).is_eq() && upper.inclusive != lower.inclusive,
            _ => false,
        }
    }

    /// Sorts and merges ranges into a multirange (RANGE-2).
    pub fn normal(mut ranges: Vec<Range>) -> Datum {
        ranges.sort_by(Range::compare);
        let mut made: Vec<Range> = Vec::with_capacity(ranges.len());
        for range in ranges {
            let Some((lower, upper)) = &range.bounds else { continue };
            if let Some(Range { bounds: Some((_, end)), .. }) = made.last_mut()
                && (Range::order((lower, true), (end, false)).is_le() || Range::touch(end, lower))
            {
                if Range::order((upper, false), (end, false)).is_gt() {
                    *end = upper.clone();
                }
                continue;
            }
            made.push(range);
        }
        Datum::Array(made.into_iter().map(Datum::from).collect())
    }
}

impl From<Range> for Datum {
    fn from(range: Range) -> Datum {
        Datum::Range(Arc::new(range))
    }
}

impl Datum {
    /// Returns the range, or `None` if the value has another type.
    pub fn as_range(&self) -> Option<&Range> {
        match self {
            Datum::Range(range) => Some(range),
            _ => None,
        }
    }
}
