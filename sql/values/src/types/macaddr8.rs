//! `macaddr8`: eight-byte addresses such as `08:00:2b:ff:fe:01:02:03`. Six-byte input gets `ff:fe`
//! inserted in the middle.

use std::fmt::Write;

use bytes::BufMut;

use super::definition::{Codec, Comparisons, Form, TypeDef};
use super::text::{invalid_syntax, trim};
use super::wire::too_short;
use super::{Datum, SqlType, TypeId};
use crate::error::SqlResult;

pub(super) static MACADDR8: TypeDef = TypeDef {
    array_oid: 775,
    len: 8,
    functions: [
        (4110, "macaddr8_in"),
        (4111, "macaddr8_out"),
        (3446, "macaddr8_recv"),
        (3447, "macaddr8_send"),
    ],
    comparisons: Some(&Comparisons {
        less: (4114, "macaddr8_lt", 3364),
        less_equal: (4115, "macaddr8_le", 3365),
        equal: (4113, "macaddr8_eq", 3362),
        greater_equal: (4117, "macaddr8_ge", 3367),
        greater: (4116, "macaddr8_gt", 3366),
        not_equal: (4118, "macaddr8_ne", 3363),
        order: (4119, "macaddr8_cmp"),
    }),
    examples: &["00:00:00:00:00:00:00:00", "08:00:2b:ff:fe:01:02:03", "ff:ff:ff:ff:ff:ff:ff:ff"],
    ..TypeDef::base(SqlType::Macaddr8, 774, "macaddr8", Form::Packed, CODEC)
};

const CODEC: Codec = Codec {
    parse: |_, text, _| parse(text).map(packed),
    write: |value, ty, format, out| match value {
        Datum::Packed(TypeId::Macaddr8, bytes) => {
            for (at, byte) in bytes.iter().enumerate() {
                // Writing to a string cannot fail.
                let _ = write!(out, "{}{byte:02x}", if at > 0 { ":" } else { "" });
            }
        }
        other => other.write_as_natural_type(ty, format, out),
    },
    receive: |_, bytes, _| widened(bytes).map(packed).ok_or_else(too_short),
    send: |value, ty, out| match value {
        Datum::Packed(TypeId::Macaddr8, bytes) => out.put_slice(bytes),
        other => other.send_as_natural_type(ty, out),
    },
};

fn packed(bytes: [u8; 8]) -> Datum {
    Datum::Packed(TypeId::Macaddr8, bytes.as_slice().into())
}

/// Converts a six- or eight-byte address to eight bytes.
fn widened(bytes: &[u8]) -> Option<[u8; 8]> {
    match bytes {
        [a, b, c, d, e, f] => Some([*a, *b, *c, 0xff, 0xfe, *d, *e, *f]),
        _ => bytes.try_into().ok(),
    }
}

/// Parses hex digit pairs. Separators are optional but must all be the same.
fn parse(text: &str) -> SqlResult<[u8; 8]> {
    let invalid = || invalid_syntax("macaddr8", text);
    let mut rest = trim(text);
    let mut bytes = Vec::with_capacity(8);
    let mut between = None;
    while !rest.is_empty() {
        let pair = rest.get(..2).filter(|pair| pair.bytes().all(|b| b.is_ascii_hexdigit()));
        let byte = pair.and_then(|pair| u8::from_str_radix(pair, 16).ok()).ok_or_else(invalid)?;
        bytes.push(byte);
        rest = &rest[2..];
        if let Some(sign) = rest.chars().next().filter(|sign| matches!(sign, ':' | '-' | '.')) {
            if *between.get_or_insert(sign) != sign {
                return Err(invalid());
            }
            rest = &rest[1..];
        }
    }
    widened(&bytes).ok_or_else(invalid)
}
