//! `pg_lsn`: a log sequence number, such as `16/B374D848`.

use bytes::BufMut;

use super::definition::{Codec, Comparisons, Form, TypeDef};
use super::text::invalid_syntax;
use super::{Datum, SqlType, TypeId, wire};
use crate::error::SqlResult;

pub(super) static PG_LSN: TypeDef = TypeDef {
    array_oid: 3221,
    len: 8,
    align: 'd',
    functions: [
        (3229, "pg_lsn_in"),
        (3230, "pg_lsn_out"),
        (3238, "pg_lsn_recv"),
        (3239, "pg_lsn_send"),
    ],
    comparisons: Some(&Comparisons {
        less: (3231, "pg_lsn_lt", 3224),
        less_equal: (3232, "pg_lsn_le", 3226),
        equal: (3233, "pg_lsn_eq", 3222),
        greater_equal: (3234, "pg_lsn_ge", 3227),
        greater: (3235, "pg_lsn_gt", 3225),
        not_equal: (3236, "pg_lsn_ne", 3223),
        order: (3251, "pg_lsn_cmp"),
    }),
    examples: &["0/0", "0/FFFFFFFF", "16/B374D848", "FFFFFFFF/FFFFFFFF"],
    ..TypeDef::base(SqlType::PgLsn, 3220, "pg_lsn", Form::Packed, CODEC)
};

const CODEC: Codec = Codec {
    parse: |_, text, _| parse(text).map(Datum::lsn),
    write: |value, ty, format, out| match value.as_lsn() {
        Some(place) => out.push_str(&format!("{:X}/{:X}", place >> 32, place as u32)),
        None => value.write_as_natural_type(ty, format, out),
    },
    receive: |_, bytes, _| wire::exactly(bytes).map(|bytes| Datum::lsn(u64::from_be_bytes(bytes))),
    send: |value, ty, out| match value.as_lsn() {
        Some(place) => out.put_u64(place),
        None => value.send_as_natural_type(ty, out),
    },
};

impl Datum {
    /// Creates a `pg_lsn` value.
    pub fn lsn(place: u64) -> Datum {
        Datum::Packed(TypeId::PgLsn, place.to_be_bytes().as_slice().into())
    }

    /// Returns the LSN, or `None` if the value has another type.
    pub fn as_lsn(&self) -> Option<u64> {
        match self {
            Datum::Packed(TypeId::PgLsn, bytes) => {
                Some(u64::from_be_bytes(bytes[..].try_into().ok()?))
            }
            _ => None,
        }
    }
}

fn parse(text: &str) -> SqlResult<u64> {
    let half = |digits: &str| {
        let is_one =
            (1..=8).contains(&digits.len()) && digits.bytes().all(|b| b.is_ascii_hexdigit());
        is_one.then(|| u64::from_str_radix(digits, 16).ok()).flatten()
    };
    let halves = text.split_once('/').and_then(|(high, low)| Some((half(high)?, half(low)?)));
    let (high, low) = halves.ok_or_else(|| invalid_syntax("pg_lsn", text))?;
    Ok(high << 32 | low)
}
