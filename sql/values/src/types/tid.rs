//! `tid`: a row identifier. A row's `ctid` encodes its primary key and its version, the `xmin`. An
//! update therefore changes it. It has one of two forms, which both sort by the key first:
//!
//! | Key | Bytes | Text |
//! |---|---|---|
//! | one integer from 0 to 2^23 - 2 | six: the key, and 21 bits of the version | `(block,offset)` |
//! | any other | six `ff`, each part's length and binary form, two `fe` and the version | `(0xhex,version)` |
//!
//! A client that asks for a long `ctid` in binary receives a six-byte [alias](aliases) instead.

pub mod aliases;

use std::ops::Range;

use bytes::{Buf, BufMut, BytesMut};

use super::definition::{Codec, Comparisons, Form, TypeDef};
use super::text::{invalid_syntax, trim};
use super::{Datum, SqlType, TypeId, wire};
use crate::error::{SqlError, SqlResult};

/// The OID of the function that computes `ctid` from a stored `xmin` and a primary key.
pub const OF_ROW_FUNCTION: u32 = 90_100;
/// The OID of the function that returns a part of the key in a `tid`.
pub const KEY_PART_FUNCTION: u32 = 90_101;
/// The same for an array of `tid`.
pub const KEY_PARTS_FUNCTION: u32 = 90_102;
/// The OID of the function that computes `xmin` from its stored form, or from the columns of a row without one.
pub const ROW_VERSION_FUNCTION: u32 = 90_103;
/// The OID of the function that replaces an alias by its `ctid`.
pub const RESOLVE_FUNCTION: u32 = 90_104;
/// The same for an array of `tid`.
pub const RESOLVE_ALL_FUNCTION: u32 = 90_105;
/// The OID of the function for [`range_bound`].
pub const RANGE_BOUND_FUNCTION: u32 = 90_106;
/// The OID of the function for [`key_limit`].
pub const KEY_LIMIT_FUNCTION: u32 = 90_108;
/// The OID of the function that applies [`range_bound`] to an array.
pub const RANGE_BOUNDS_FUNCTION: u32 = 90_109;
/// The OID of the function that refuses a use of `xmin`.
pub const XMIN_GUARD_FUNCTION: u32 = 90_110;

/// The use of `xmin` after which nothing could tell it from a number that rises.
pub const KEEPING_XMIN: &str =
    "keeping xmin in a column, variable, argument or result of another type than xid";

/// Returns the error for a use of `xmin` that would need it to rise or to be a transaction ID.
pub fn xmin_refused(feature: &str) -> SqlError {
    SqlError::unsupported(feature)
        .detail(
            "xmin is a hash that changes with each update. A later change can have a lower value.",
        )
        .hint(
            "Keep xmin as xid, and compare it only for equality. Find a transaction's rows with \
             RETURNING, and changed rows by logical replication.",
        )
}

/// Marks an `xmin` that is a digest of a stored row. Transactions store only 31 bits.
pub const DIGEST_BIT: u32 = 1 << 31;

/// The start of the long form.
const LONG: [u8; 6] = [0xff; 6];
/// Precedes the version at the end of the long form.
const VERSION: [u8; 2] = [0xfe; 2];
/// The integer keys of the short form.
const SHORT_KEYS: Range<i64> = 0..(1 << 23) - 1;
/// Each such key has this many blocks. The version selects one of them, and the offset.
const KEY_BLOCKS: u64 = 128;
/// The blocks of the short form. They lie beyond the pages of any table under 8 TiB, and before the
/// greatest signed number, with which programs end their last range.
const BLOCKS: Range<u64> = 1 << 30..(1 << 31) - KEY_BLOCKS;
/// The offsets of the short form. They tell it from an alias, and from the bound of a range of
/// PostgreSQL's pages. DuckDB reads both numbers as signed, so their top bits stay clear.
const OFFSETS: Range<u64> = 0x4000..0x7fff;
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
            let block = u32::from_be_bytes([a, b, c, d]);
            let offset = u16::from_be_bytes([e, f]);
            out.push_str(&format!("({block},{offset})"));
        }
        Datum::Packed(TypeId::Tid, bytes) => {
            let (key, version) = split_version(bytes);
            out.push_str("(0x");
            let digits = key.iter().skip(LONG.len()).flat_map(|byte| [byte >> 4, byte & 15]);
            out.extend(digits.filter_map(|digit| char::from_digit(digit.into(), 16)));
            out.push_str(&format!(",{version})"));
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
    if let Some(hex) = block.strip_prefix("0x") {
        bytes.extend(LONG);
        for at in (0..hex.len()).step_by(2) {
            bytes.push(u8::from_str_radix(hex.get(at..at + 2)?, 16).ok()?);
        }
        return Some(long(bytes, offset.parse().ok()?));
    }
    bytes.put_u32(trim(block).parse().ok()?);
    bytes.put_u16(trim(offset).parse().ok()?);
    Some(Datum::Packed(TypeId::Tid, bytes.into()))
}

fn integer(value: &Datum) -> Option<i64> {
    value.as_i64().filter(|_| matches!(value, Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_)))
}

/// Completes the long form. Without a version, which is then zero, it precedes all those of its key.
fn long(mut bytes: Vec<u8>, version: u32) -> Datum {
    if version != 0 {
        bytes.extend(VERSION);
        bytes.put_u32(version);
    }
    Datum::Packed(TypeId::Tid, bytes.into())
}

/// Reverses [`long`].
fn split_version(bytes: &[u8]) -> (&[u8], u32) {
    if let Some((rest, version)) = bytes.split_last_chunk()
        && let Some(key) = rest.strip_suffix(&VERSION)
        && *version != [0; 4]
    {
        return (key, u32::from_be_bytes(*version));
    }
    (bytes, 0)
}

/// Returns the `xmin` for a row's stored one. It fits an `integer` and avoids PostgreSQL's reserved IDs.
pub fn version_of(stored: u32) -> u32 {
    (stored & !DIGEST_BIT).max(3)
}

/// Returns the `ctid` of the row with this primary key and `xmin`. With the version zero, the result
/// is a bound just before the row.
pub fn of_row(key: &[Datum], version: u32) -> Datum {
    if let [only] = key
        && let Some(number) = integer(only).filter(|number| SHORT_KEYS.contains(number))
    {
        let version = u64::from(version);
        let offsets = OFFSETS.end - OFFSETS.start;
        let block =
            BLOCKS.start + number.cast_unsigned() * KEY_BLOCKS + version / offsets % KEY_BLOCKS;
        return short(block << 16 | (OFFSETS.start + version % offsets));
    }
    let mut bytes = LONG.to_vec();
    let mut part = BytesMut::new();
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
    long(bytes, version)
}

/// Returns the only key with these types whose row can have the `ctid`, if there is one.
pub fn key_of(tid: &Datum, types: &[SqlType]) -> Option<Vec<Datum>> {
    let Datum::Packed(TypeId::Tid, bytes) = tid else { return None };
    let of_integer = |ty: SqlType, number: i64| match ty {
        SqlType::Int2 => number.try_into().ok().map(Datum::Int2),
        SqlType::Int4 => number.try_into().ok().map(Datum::Int4),
        SqlType::Int8 => Some(Datum::Int8(number)),
        _ => None,
    };
    if let Some(number) = number_of(tid) {
        let [ty] = types else { return None };
        let key = (number >> 16).checked_sub(BLOCKS.start)? / KEY_BLOCKS;
        return Some(vec![of_integer(*ty, key.cast_signed())?]);
    }
    let mut rest = bytes.strip_prefix(&LONG)?;
    let mut key = Vec::new();
    for ty in types {
        let length = match rest.try_get_u8().ok()? {
            u8::MAX => rest.try_get_u32().ok()? as usize,
            length => length.into(),
        };
        let part = rest.split_off(..length)?;
        key.push(match ty {
            SqlType::Int2 | SqlType::Int4 | SqlType::Int8 => {
                of_integer(*ty, i64::from_be_bytes(part.try_into().ok()?))?
            }
            _ => Datum::from_binary(*ty, part).ok()?,
        });
    }
    Some(key)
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

/// Translates the bound of a `ctid` range. Programs divide a table into ranges of PostgreSQL's pages,
/// up to its size. For such a bound all rows lie just after `(0,1)`, which is within every table's pages.
/// Fails with 0A000 for a bound that is made from the block of an address, which is no such page.
pub fn range_bound(bound: &Datum) -> SqlResult<Datum> {
    match number_of(bound) {
        None => Ok(bound.clone()),
        Some(0 | 1) => Ok(start()),
        Some(number) if !BLOCKS.contains(&(number >> 16)) => Ok(end()),
        Some(number) if OFFSETS.contains(&(number & 0xffff)) => Ok(bound.clone()),
        Some(_) => Err(SqlError::unsupported("a range of ctid that is bounded by a row's block")
            .detail("The block of a ctid encodes the row's key, and is no page of the table.")
            .hint("Compare with a whole ctid, or divide the table by its primary key.")),
    }
}

/// Returns the inclusive limit that a range's bound puts on the negative or the other values of an
/// integer key, or `None` if the range has none of them. Addresses ascend with the key read as an
/// unsigned number.
pub fn key_limit(bound: &Datum, is_upper: bool, of_negative: bool) -> Option<i64> {
    let key = key_of(bound, &[SqlType::Int8]).and_then(|key| key.first()?.as_i64());
    let position = match key {
        _ if is_upper && *bound == start() => return None,
        Some(key) => key.cast_unsigned(),
        None if is_upper => u64::MAX,
        None if *bound == end() => return None,
        None => 0,
    };
    let half = i64::MIN.cast_unsigned();
    let (first, last) = if of_negative { (half, u64::MAX) } else { (0, half - 1) };
    let has_keys = if is_upper { position >= first } else { position <= last };
    has_keys.then(|| position.clamp(first, last).cast_signed())
}
