//! Estimates of a value's size, in memory and as text.

use super::json::Json;
use super::{Datum, TextStyle, TypeId};

/// Upper bound on the text length of a fixed-size value, such as a `timestamptz` or an interval.
const SHORT_TEXT: usize = 80;
/// The text of a larger value is not estimated.
const MAX_SCANNED_BYTES: usize = 1 << 32;
/// Sizes are capped at this value, which exceeds every budget, so that their sums cannot overflow.
pub(super) const BYTES_CAP: usize = 1 << 36;

/// Estimates a value's size in bytes.
pub fn datum_bytes(datum: &Datum) -> usize {
    size_of::<Datum>() + heap_bytes(datum)
}

/// Estimates a value's heap size, excluding the `Datum` itself. A part that occurs several times
/// counts each time, because encoding the value copies it.
pub fn heap_bytes(datum: &Datum) -> usize {
    match datum {
        Datum::Text(text) => text.len() + 16,
        Datum::Bytea(bytes) => bytes.len() + 32,
        Datum::Packed(_, bytes) => bytes.len() + 16,
        Datum::Numeric(numeric) => 2 * numeric.digits.len(),
        Datum::Array(items) => items.iter().map(datum_bytes).sum(),
        Datum::Record(record) => record.bytes(),
        Datum::Range(range) => {
            let bounds = range.bounds.iter().flat_map(|(lower, upper)| [lower, upper]);
            32 + bounds.filter_map(|bound| bound.value.as_ref()).map(datum_bytes).sum::<usize>()
        }
        _ => 0,
    }
}

/// Upper bounds on a text form.
#[derive(Clone, Copy, Default)]
struct Extent {
    len: usize,
    /// Quotation marks and backslashes, which each enclosing array, record or range doubles.
    escaped: usize,
}

impl Extent {
    fn of_all<'d>(items: impl Iterator<Item = &'d Datum>, style: TextStyle) -> Extent {
        // Braces, or the bounds of up to six dimensions.
        let mut total = Extent { len: SHORT_TEXT, escaped: 0 };
        for item in items {
            let Extent { len, escaped } = Extent::of(item, style);
            let quotes = match item {
                Datum::Null | Datum::Bool(_) | Datum::Numeric(_) => 0,
                Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_) => 0,
                Datum::Float4(_) | Datum::Float8(_) => 0,
                _ => 2,
            };
            total.len = BYTES_CAP.min(total.len + len + escaped + quotes + 3);
            total.escaped = BYTES_CAP.min(total.escaped + 2 * escaped + quotes);
        }
        total
    }

    fn of(value: &Datum, style: TextStyle) -> Extent {
        let escaped = |bytes: &[u8]| bytes.iter().filter(|b| matches!(b, b'"' | b'\\')).count();
        let (len, escaped) = match value {
            Datum::Null | Datum::Bool(_) => (4, 0),
            Datum::Int2(_) | Datum::Int4(_) => (11, 0),
            Datum::Int8(_) | Datum::Float4(_) | Datum::Float8(_) => (24, 0),
            Datum::Text(text) => (text.len() + 4, escaped(text.as_bytes())),
            Datum::Bytea(bytes) if style.escape_bytea => (4 * bytes.len(), 2 * bytes.len()),
            Datum::Bytea(bytes) => (2 * bytes.len() + 2, 1),
            Datum::Packed(TypeId::Json, bytes) => (bytes.len(), escaped(bytes)),
            Datum::Packed(TypeId::Jsonb, bytes) => (Json::of(bytes).shown_bytes(), 2 * bytes.len()),
            // A bit takes a character.
            Datum::Packed(TypeId::Bit | TypeId::Varbit, bytes) => (8 * bytes.len(), 0),
            Datum::Packed(_, bytes) => (8 * bytes.len() + SHORT_TEXT, 2 * bytes.len()),
            // Four decimal digits per base-10000 digit, plus zeros up to the decimal point.
            Datum::Numeric(number) => {
                let places = number.digits.len().max(number.weight.unsigned_abs().into());
                (4 * places + usize::from(number.scale) + 12, 0)
            }
            Datum::Array(items) => return Extent::of_all(items.iter(), style),
            Datum::Record(items) => return Extent::of_all(items.iter(), style),
            Datum::Range(range) => {
                let bounds = range.bounds.iter().flat_map(|(lower, upper)| [lower, upper]);
                return Extent::of_all(bounds.filter_map(|bound| bound.value.as_ref()), style);
            }
            _ => (SHORT_TEXT, 0),
        };
        Extent { len, escaped }
    }
}

impl Datum {
    /// Returns an upper bound on the length of the text form. It can be far above the size in
    /// memory: `1e100000` has few digits, and each level of a nested record doubles its quotes.
    pub fn shown_bytes(&self, style: TextStyle) -> usize {
        match self {
            Datum::Text(text) => text.len(),
            // No value may be this large, and reading all copies of a shared element takes long.
            Datum::Array(_) | Datum::Record(_) if heap_bytes(self) > MAX_SCANNED_BYTES => BYTES_CAP,
            value => Extent::of(value, style).len,
        }
    }

    /// Returns the number of nested records and arrays of records.
    pub fn record_depth(&self) -> usize {
        match self {
            Datum::Record(record) => record.depth(),
            // An array's elements have one type, so the first one shows whether they are records.
            Datum::Array(items)
                if matches!(items.iter().find(|item| !item.is_null()), Some(Datum::Record(_))) =>
            {
                1 + items.iter().map(Datum::record_depth).max().unwrap_or(0)
            }
            _ => 0,
        }
    }
}
