//! Reads encoded values of the common types without allocating.

use super::{
    ARRAY, BYTEA, DATE, FALSE, FLOAT4, FLOAT8, INT2, INT4, INT8, INTERVAL, NULL, NUMERIC, OID,
    PACKED, REFERENCE, TEXT, TIME, TIMESTAMP, TIMESTAMPTZ, TRUE, UUID,
};
use crate::decimal::Decimal;

/// One datum in the row format. An accessor returns `None` for another type or for damaged bytes,
/// which the full decoder then reports.
#[derive(Clone, Copy)]
pub struct Encoded<'b>(pub &'b [u8]);

impl<'b> Encoded<'b> {
    /// Reads an integer, date or time.
    #[inline]
    pub fn integer(self) -> Option<i64> {
        let [INT2 | INT4 | INT8 | DATE | TIME | TIMESTAMP | TIMESTAMPTZ, rest @ ..] = self.0 else {
            return None;
        };
        let (value, _) = varint(rest)?;
        Some((value >> 1) as i64 ^ -((value & 1) as i64))
    }

    /// Reads a string.
    #[inline]
    pub fn text(self) -> Option<&'b str> {
        std::str::from_utf8(varint(self.0.strip_prefix(&[TEXT])?)?.1).ok()
    }

    /// Reads a `bytea`.
    #[inline]
    pub fn bytea(self) -> Option<&'b [u8]> {
        Some(varint(self.0.strip_prefix(&[BYTEA])?)?.1)
    }

    /// Reads a numeric that fits a [`Decimal`].
    #[inline]
    pub fn decimal(self) -> Option<Decimal> {
        let [NUMERIC, sign @ (0 | 0x40), 0, w0, w1, 0, scale, 0..0x80, digits @ ..] = self.0 else {
            return None;
        };
        let digits = digits.as_chunks().0.iter().copied().map(u16::from_be_bytes);
        Decimal::from_digits(*sign != 0, digits, i16::from_be_bytes([*w0, *w1]), (*scale).into())
    }

    /// True if the stored bytes are also the value's encoding in a column.
    #[inline]
    pub fn is_flat(self) -> bool {
        matches!(self.0, [NUMERIC | INTERVAL | UUID | PACKED, ..])
    }
}

/// Splits off a varint of up to 63 bits.
#[inline]
pub(super) fn varint(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let mut value = 0;
    let mut shift = 0;
    let mut rest = bytes;
    while shift < 63
        && let [byte, after @ ..] = rest
    {
        value |= u64::from(byte & 0x7f) << shift;
        if *byte < 0x80 {
            return Some((value, after));
        }
        (shift, rest) = (shift + 7, after);
    }
    None
}

/// Returns the bytes after the first datum, if that has a common type.
#[inline]
pub(super) fn skip(bytes: &[u8]) -> Option<&[u8]> {
    let [ARRAY, rest @ ..] = bytes else { return skip_scalar(bytes) };
    let (count, rest) = varint(rest)?;
    (0..count).try_fold(rest, |rest, _| skip_scalar(rest))
}

#[inline]
fn skip_scalar(bytes: &[u8]) -> Option<&[u8]> {
    let (tag, rest) = bytes.split_first()?;
    let (len, rest) = match *tag {
        NULL | FALSE | TRUE => (0, rest),
        FLOAT4 | OID => (4, rest),
        FLOAT8 => (8, rest),
        UUID => (16, rest),
        INT2 | INT4 | INT8 | DATE | TIME | TIMESTAMP | TIMESTAMPTZ => (0, varint(rest)?.1),
        TEXT | BYTEA | REFERENCE => varint(rest)?,
        PACKED => varint(varint(rest)?.1)?,
        NUMERIC => varint(rest.get(6..)?).map(|(digits, rest)| (2 * digits, rest))?,
        INTERVAL => (0, varint(varint(varint(rest)?.1)?.1)?.1),
        _ => return None,
    };
    rest.get(usize::try_from(len).ok()?..)
}
