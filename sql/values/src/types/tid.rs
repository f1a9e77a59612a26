//! `tid`: a row identifier, written as `(block,offset)`.

use bytes::BufMut;

use super::definition::{Codec, Comparisons, Form, TypeDef};
use super::text::{invalid_syntax, trim};
use super::{Datum, SqlType, TypeId, wire};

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
        other => other.write_as_it_is(ty, format, out),
    },
    receive: |_, bytes, _| Ok(Datum::Packed(TypeId::Tid, wire::exactly::<6>(bytes)?.into())),
    send: |value, ty, out| match value {
        Datum::Packed(TypeId::Tid, bytes) => out.put_slice(bytes),
        other => other.send_as_it_is(ty, out),
    },
};

fn parse(text: &str) -> Option<Datum> {
    let (block, offset) = trim(text).strip_prefix('(')?.strip_suffix(')')?.split_once(',')?;
    let mut bytes: Vec<u8> = Vec::with_capacity(6);
    bytes.put_u32(trim(block).parse().ok()?);
    bytes.put_u16(trim(offset).parse().ok()?);
    Some(Datum::Packed(TypeId::Tid, bytes.into()))
}
