//! `tid`: a row identifier. A row's `ctid` encodes its primary key, in one of two forms:
//!
//! | Key | Bytes | Text |
//! |---|---|---|
//! | one integer from 0 to 2^48 - 2 | that number in six bytes | `(block,offset)` |
//! | any other | six `ff` bytes, then each part's length and binary form | `(0xhex,0)` |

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

/// The start of the long form.
const LONG: [u8; 6] = [0xff; 6];
/// The integer keys of the short form.
const SHORT_KEYS: std::ops::Range<i64> = 0..(1 << 48) - 1;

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
        other => other.write_as_it_is(ty, format, out),
    },
    receive: |_, bytes, _| {
        if !bytes.starts_with(&LONG) {
            wire::exactly::<6>(bytes)?;
        }
        Ok(Datum::Packed(TypeId::Tid, bytes.into()))
    },
    send: |value, ty, out| match value {
        Datum::Packed(TypeId::Tid, bytes) => out.put_slice(bytes),
        other => other.send_as_it_is(ty, out),
    },
};

fn parse(text: &str) -> Option<Datum> {
    let (block, offset) = trim(text).strip_prefix('(')?.strip_suffix(')')?.split_once(',')?;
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
