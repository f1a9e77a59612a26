//! `tid`: a row identifier. A row's `ctid` encodes its primary key, in one of two forms:
//!
//! | Key | Bytes | Text |
//! |---|---|---|
//! | one integer from 0 to 2^48 - 2 | that number in six bytes | `(block,offset)` |
//! | any other | six `ff` bytes, then each part's length and binary form | `(0xhex,0)` |
//!
//! A client that asks for a long `ctid` in binary receives a six-byte [alias](aliases) instead.

pub mod aliases;

use bytes::{Buf, BufMut, BytesMut};

use super::definition::{Codec, Comparisons, Form, TypeDef};
use super::text::{invalid_syntax, trim};
use super::{Datum, SqlType, TypeId, wire};

/// The OID of the function that computes `ctid` from a primary key.
pub const OF_KEY_FUNCTION: u32 = 90_100;
/// The OID of the function that returns a part of the key in a `tid`.
pub const KEY_PART_FUNCTION: u32 = 90_101;
/// The same for an array of `tid`.
pub const KEY_PARTS_FUNCTION: u32 = 90_102;
/// The OID of the function that computes `xmin` from a row's columns.
pub const ROW_VERSION_FUNCTION: u32 = 90_103;
/// The OID of the function that replaces an alias by its `ctid`.
pub const RESOLVE_FUNCTION: u32 = 90_104;
/// The same for an array of `tid`.
pub const RESOLVE_ALL_FUNCTION: u32 = 90_105;
/// The OID of the function for [`range_bound`].
pub const RANGE_BOUND_FUNCTION: u32 = 90_106;
/// The OID of the function for [`range_end`].
pub const RANGE_END_FUNCTION: u32 = 90_107;
/// The OID of the function for [`key_limit`].
pub const KEY_LIMIT_FUNCTION: u32 = 90_108;
/// The OID of the function that applies [`range_bound`] to an array.
pub const RANGE_BOUNDS_FUNCTION: u32 = 90_109;
/// The OID of the function that refuses a use of the order of `xmin` values.
pub const ORDER_GUARD_FUNCTION: u32 = 90_110;

/// Marks an `xmin` that is a digest of a stored row. Transactions store only 31 bits.
pub const DIGEST_BIT: u32 = 1 << 31;

/// The start of the long form.
const LONG: [u8; 6] = [0xff; 6];
/// The integer keys of the short form.
const SHORT_KEYS: std::ops::Range<i64> = 0..(1 << 48) - 1;
/// `(4294967294,65535)`, the last address that PostgreSQL can give a row.
const LAST_ADDRESS: u64 = 0xffff_fffe_ffff;
/// Follows every long form, since no part of a key has 4 GB.
const END: [u8; 8] = [0xff; 8];

pub(super) static TID: TypeDef = TypeDef {
    array_oid: 1010,
    len: 6,
    align: 's',
    functions: [(48, "tidin"), (49, "tidout"), (2438, "tidrecv"), (2439, "tidsend")],
    comparisons: Some(&Comparisons {
        less: (2791, "tidlt", 2799),
        less_equal: (2793, "tidle", 2801),
        equal: (1292, "tideq", 387),
        greater_equal: (2792, "tidge", 2802),
        greater: (2790, "tidgt", 2800),
        not_equal: (1265, "tidne", 402),
        order: (2794, "bttidcmp"),
    }),
    examples: &["(0,1)", "(1,0)", "(4294967295,65535)"],
    ..TypeDef::base(SqlType::Tid, 27, "tid", Form::Packed, CODEC)
};

const CODEC: Codec = Codec {
    parse: |_, text, _| parse(text).ok_or_else(|| invalid_syntax("tid", text)),
    write: |value, ty, format, out| match value {
        Datum::Packed(TypeId::Tid, bytes) if let [a, b, c, d, e, f] = **bytes => {
            let (block, offset) = (u32::from_be_bytes([a, b, c, d]), u16::from_be_bytes([e, f]));
            out.push_str(&format!("({block},{offset})"));
        }
        Datum::Packed(TypeId::Tid, bytes) => {
            out.push_str("(0x");
            let digits = bytes.iter().skip(LONG.len()).flat_map(|byte| [byte >> 4, byte & 15]);
            out.extend(digits.filter_map(|digit| char::from_digit(digit.into(), 16)));
            out.push_str(",0)");
        }
        other => other.write_as_natural_type(ty, format, out),
    },
    receive: |_, bytes, _| {
        if !bytes.starts_with(&LONG) {
            wire::exactly::<6>(bytes)?;
        }
        Ok(Datum::Packed(TypeId::Tid, bytes.into()))
    },
    send: |value, ty, out| match value {
        Datum::Packed(TypeId::Tid, bytes) => out.put_slice(bytes),
        other => other.send_as_natural_type(ty, out),
    },
};

fn parse(text: &str) -> Option<Datum> {
    // PostgreSQL ignores text around the parentheses, and DuckDB sends quotes there.
    let (block, offset) = text.split_once('(')?.1.split_once(')')?.0.split_once(',')?;
    let mut bytes: Vec<u8> = Vec::with_capacity(6);
    if let (Some(hex), "0") = (block.strip_prefix("0x"), offset) {
        bytes.extend(LONG);
        for at in (0..hex.len()).step_by(2) {
            bytes.push(u8::from_str_radix(hex.get(at..at + 2)?, 16).ok()?);
        }
        return Some(Datum::Packed(TypeId::Tid, bytes.into()));
    }
    bytes.put_u32(trim(block).parse().ok()?);
    bytes.put_u16(trim(offset).parse().ok()?);
    Some(Datum::Packed(TypeId::Tid, bytes.into()))
}

fn integer(value: &Datum) -> Option<i64> {
    value.as_i64().filter(|_| matches!(value, Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_)))
}

/// Returns the `ctid` of the row with this primary key.
pub fn of_key(key: &[Datum]) -> Datum {
    if let [only] = key
        && let Some(number) = integer(only).filter(|number| SHORT_KEYS.contains(number))
    {
        return Datum::Packed(TypeId::Tid, number.to_be_bytes()[2..].into());
    }
    let (mut bytes, mut part) = (LONG.to_vec(), BytesMut::new());
    for value in key {
        part.clear();
        match integer(value) {
            Some(number) => part.put_i64(number),
            None => value.write_binary(value.natural_type(), &mut part),
        }
        bytes.push(u8::try_from(part.len()).unwrap_or(u8::MAX));
        if part.len() >= usize::from(u8::MAX) {
            bytes.put_u32(part.len() as u32);
        }
        bytes.extend_from_slice(&part);
    }
    Datum::Packed(TypeId::Tid, bytes.into())
}

/// Returns the key with these types whose `ctid` is `tid`, if there is one.
pub fn key_of(tid: &Datum, types: &[SqlType]) -> Option<Vec<Datum>> {
    let Datum::Packed(TypeId::Tid, bytes) = tid else { return None };
    let decode = |ty: SqlType, part: &[u8]| {
        let number = part.iter().fold(0, |number: i64, byte| number << 8 | i64::from(*byte));
        match ty {
            SqlType::Int2 => number.try_into().ok().map(Datum::Int2),
            SqlType::Int4 => number.try_into().ok().map(Datum::Int4),
            SqlType::Int8 => Some(Datum::Int8(number)),
            _ => Datum::from_binary(ty, part).ok(),
        }
    };
    let (mut rest, mut key) = (bytes.strip_prefix(&LONG), Vec::new());
    for ty in types {
        let part = match &mut rest {
            None => &bytes[..],
            Some(rest) => {
                let length = match rest.try_get_u8().ok()? {
                    u8::MAX => rest.try_get_u32().ok()? as usize,
                    length => length.into(),
                };
                rest.split_off(..length)?
            }
        };
        key.push(decode(*ty, part)?);
    }
    (of_key(&key) == *tid).then_some(key)
}

fn short(number: u64) -> Datum {
    Datum::Packed(TypeId::Tid, number.to_be_bytes()[2..].into())
}

/// Returns the number in a six-byte `tid`.
fn number_of(tid: &Datum) -> Option<u64> {
    let Datum::Packed(TypeId::Tid, bytes) = tid else { return None };
    let [a, b, c, d, e, f] = **bytes else { return None };
    Some(u64::from_be_bytes([0, 0, a, b, c, d, e, f]))
}

/// Returns the least `tid`.
pub fn start() -> Datum {
    short(0)
}

/// Returns a `tid` that is greater than every `ctid`.
pub fn end() -> Datum {
    Datum::Packed(TypeId::Tid, END[..].into())
}

/// Translates the bound of a `ctid` range, so that ranges of six-byte addresses also cover the rows
/// with long ones. With an integer key, those rows lie just before the last address, where they
/// sort. With any other key all rows lie just after `(0,1)`, which is within every table's pages.
pub fn range_bound(bound: &Datum, has_integer_key: bool) -> Datum {
    match (number_of(bound), has_integer_key) {
        (None, _) | (Some(..LAST_ADDRESS), true) => bound.clone(),
        (Some(0 | 1), false) => start(),
        (Some(_), _) => end(),
    }
}

/// Returns the inclusive end of `BETWEEN lower AND upper`. PostgreSQL has no row at offset 0, so
/// programs end one range and start the next at the same `(block,0)`. That row belongs to the next.
pub fn range_end(lower: &Datum, upper: &Datum) -> Datum {
    match (number_of(lower), number_of(upper)) {
        (Some(from), Some(to)) if from < to && (from | to).trailing_zeros() >= 16 => short(to - 1),
        _ => upper.clone(),
    }
}

/// Returns the inclusive limit that a range's bound puts on the negative or the other values of an
/// integer key, or `None` if the range has none of them. Addresses ascend with the key read as an
/// unsigned number.
pub fn key_limit(bound: &Datum, is_upper: bool, of_negative: bool) -> Option<i64> {
    let long = || Some(key_of(bound, &[SqlType::Int8])?.first()?.as_i64()?.cast_unsigned());
    let position = match number_of(bound).or_else(long) {
        Some(position) => position,
        None if is_upper => u64::MAX,
        None if *bound == end() => return None,
        None => 0,
    };
    let half = i64::MIN.cast_unsigned();
    let (first, last) = if of_negative { (half, u64::MAX) } else { (0, half - 1) };
    let has_keys = if is_upper { position >= first } else { position <= last };
    has_keys.then(|| position.clamp(first, last).cast_signed())
}
