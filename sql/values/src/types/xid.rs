//! `xid` and `xid8`: 32-bit and 64-bit transaction IDs. `cid`: a command ID.

use bytes::BufMut;

use super::definition::{Codec, Comparisons, Form, TypeDef};
use super::text::trim;
use super::{Datum, SqlType, TypeId, wire};

pub(super) static XID: TypeDef = TypeDef {
    array_oid: 1011,
    len: 4,
    functions: [(50, "xidin"), (51, "xidout"), (2440, "xidrecv"), (2441, "xidsend")],
    examples: &["0", "3", "4294967295"],
    ..TypeDef::base(SqlType::Xid, 28, "xid", Form::Packed, CODEC)
};

pub(super) static CID: TypeDef = TypeDef {
    array_oid: 1012,
    len: 4,
    functions: [(52, "cidin"), (53, "cidout"), (2442, "cidrecv"), (2443, "cidsend")],
    examples: &["0", "3", "4294967295"],
    ..TypeDef::base(SqlType::Cid, 29, "cid", Form::Packed, CODEC)
};

pub(super) static XID8: TypeDef = TypeDef {
    array_oid: 271,
    len: 8,
    align: 'd',
    functions: [(5070, "xid8in"), (5081, "xid8out"), (5082, "xid8recv"), (5083, "xid8send")],
    comparisons: Some(&Comparisons {
        less: (5034, "xid8lt", 5073),
        less_equal: (5036, "xid8le", 5075),
        equal: (5084, "xid8eq", 5068),
        greater_equal: (5037, "xid8ge", 5076),
        greater: (5035, "xid8gt", 5074),
        not_equal: (5085, "xid8ne", 5072),
        order: (5096, "xid8cmp"),
    }),
    examples: &["0", "3", "4294967296", "18446744073709551615"],
    ..TypeDef::base(SqlType::Xid8, 5069, "xid8", Form::Packed, CODEC)
};

const CODEC: Codec = Codec {
    parse: |ty, text, _| {
        let number = parse(text);
        Ok(match ty {
            SqlType::Xid => Datum::xid(number as u32),
            SqlType::Cid => cid((number as u32).to_be_bytes()),
            _ => Datum::xid8(number),
        })
    },
    write: |value, ty, format, out| match value.as_xid() {
        Some(number) => out.push_str(&number.to_string()),
        None => value.write_as_natural_type(ty, format, out),
    },
    receive: |ty, bytes, _| match ty {
        SqlType::Xid => wire::exactly(bytes).map(u32::from_be_bytes).map(Datum::xid),
        SqlType::Cid => wire::exactly(bytes).map(cid),
        _ => wire::exactly(bytes).map(u64::from_be_bytes).map(Datum::xid8),
    },
    send: |value, ty, out| match value {
        Datum::Packed(_, bytes) => out.put_slice(bytes),
        other => other.send_as_natural_type(ty, out),
    },
};

fn cid(bytes: [u8; 4]) -> Datum {
    Datum::Packed(TypeId::Cid, bytes.as_slice().into())
}

/// Parses the leading digits like `strtoull`. PostgreSQL 15 accepts any text here.
fn parse(text: &str) -> u64 {
    let text = trim(text);
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let (radix, digits) = match unsigned.strip_prefix('0') {
        Some(rest) => rest.strip_prefix(['x', 'X']).map_or((8, rest), |rest| (16, rest)),
        None => (10, unsigned),
    };
    let mut digits = digits.chars().map_while(|digit| digit.to_digit(radix));
    let next = |number: u64, digit| number.checked_mul(radix.into())?.checked_add(u64::from(digit));
    match digits.try_fold(0, next) {
        Some(number) if text.starts_with('-') => number.wrapping_neg(),
        number => number.unwrap_or(u64::MAX),
    }
}

impl Datum {
    /// An `xid`.
    pub fn xid(number: u32) -> Datum {
        Datum::Packed(TypeId::Xid, number.to_be_bytes().as_slice().into())
    }

    /// An `xid8`.
    pub fn xid8(number: u64) -> Datum {
        Datum::Packed(TypeId::Xid8, number.to_be_bytes().as_slice().into())
    }

    /// Returns the `xid`, `xid8` or `cid` number, or `None` if the value has another type.
    pub fn as_xid(&self) -> Option<u64> {
        let Datum::Packed(TypeId::Xid | TypeId::Xid8 | TypeId::Cid, bytes) = self else {
            return None;
        };
        Some(bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }
}
