//! `json` and `jsonb`.
//!
//! A `json` value is the validated original text. A `jsonb` value is a [`Document`]: a binary
//! encoding with unique object keys, which functions traverse without building a tree.
//!
//! - JSON-1. Nesting is limited to [`MAX_DEPTH`], and parsing, printing, comparing and copying do
//!   not recurse. Only code that navigates into a value ([`Json`]) may recurse, using
//!   `stack::grow_stack`.
//! - JSON-2. Traversal accepts any byte string. Corrupt data reads as nulls and never panics.
//! - JSON-3. Numbers are [`super::Numeric`]s and keep their scale: 1.0 and 1.00 are equal but print
//!   differently.

mod display;
mod document;
mod order;
mod read;

use bytes::{Buf, BufMut};

pub use display::write_string;
pub use document::{Document, Elements, Json, Members, Node, Step, Steps, Writer};
pub use order::key_order;
pub use read::{Event, Reader, is_number};

use super::definition::{Codec, Comparisons, Form, TypeDef};
use super::{Datum, SqlType, TypeId, wire};
use crate::error::{SqlError, SqlResult, SqlState};

/// Maximum nesting depth, similar to the depth that PostgreSQL's stack allows.
pub const MAX_DEPTH: usize = 10_000;

/// The only version of `jsonb`'s binary format.
const WIRE_VERSION: u8 = 1;

pub(super) static JSON: TypeDef = TypeDef {
    array_oid: 199,
    ordered: false,
    functions: [(321, "json_in"), (322, "json_out"), (323, "json_recv"), (324, "json_send")],
    examples: &["\"a\"", "1.50", "[1,  2]", "null", "{\"b\": 1, \"a\": 2, \"b\": 3}"],
    ..TypeDef::base(SqlType::Json, 114, "json", Form::Packed, JSON_CODEC)
};

pub(super) static JSONB: TypeDef = TypeDef {
    array_oid: 3807,
    functions: [
        (3806, "jsonb_in"),
        (3804, "jsonb_out"),
        (3805, "jsonb_recv"),
        (3803, "jsonb_send"),
    ],
    comparisons: Some(&Comparisons {
        less: (4039, "jsonb_lt", 3242),
        less_equal: (4041, "jsonb_le", 3244),
        equal: (4043, "jsonb_eq", 3240),
        greater_equal: (4042, "jsonb_ge", 3245),
        greater: (4040, "jsonb_gt", 3243),
        not_equal: (4038, "jsonb_ne", 3241),
        order: (4044, "jsonb_cmp"),
    }),
    examples: &[
        "[]",
        "null",
        "\"\"",
        "\"a\\\"\\n\"",
        "-1.50",
        "0",
        "12345678901234567890.5",
        "false",
        "true",
        "[[]]",
        "[null, 1]",
        "[1, null]",
        "{}",
        "{\"a\": 1}",
        "{\"a\": {}}",
        "{\"b\": [1, 2], \"aa\": null}",
    ],
    ..TypeDef::base(SqlType::Jsonb, 3802, "jsonb", Form::Jsonb, JSONB_CODEC)
};

const JSON_CODEC: Codec = Codec {
    parse: |_, text, _| checked(text),
    write: |value, ty, format, out| match value {
        Datum::Packed(TypeId::Json, bytes) => out.push_str(text_of(bytes)),
        other => other.write_as_natural_type(ty, format, out),
    },
    receive: |_, bytes, _| checked(wire::checked_text(bytes)?),
    send: |value, ty, out| match value {
        Datum::Packed(TypeId::Json, bytes) => out.put_slice(bytes),
        other => other.send_as_natural_type(ty, out),
    },
};

const JSONB_CODEC: Codec = Codec {
    parse: |_, text, _| Ok(Document::parse(text)?.into()),
    write: |value, ty, format, out| match value {
        Datum::Packed(TypeId::Jsonb, bytes) => Json::of(bytes).write(out),
        other => other.write_as_natural_type(ty, format, out),
    },
    receive: |_, mut bytes, _| match bytes.try_get_u8() {
        Ok(WIRE_VERSION) => Ok(Document::parse(wire::checked_text(bytes)?)?.into()),
        Ok(other) => {
            let text = format!("unsupported jsonb version number {other}");
            Err(SqlError::new(SqlState::INVALID_BINARY_REPRESENTATION, text))
        }
        Err(_) => Err(wire::too_short()),
    },
    send: |value, ty, out| match value {
        Datum::Packed(TypeId::Jsonb, bytes) => {
            out.put_u8(WIRE_VERSION);
            let mut text = String::new();
            Json::of(bytes).write(&mut text);
            out.put_slice(text.as_bytes());
        }
        other => other.send_as_natural_type(ty, out),
    },
};

/// Validates text and wraps it as a `json` value.
fn checked(text: &str) -> SqlResult<Datum> {
    let mut reader = Reader::checking(text);
    while reader.next()?.is_some() {}
    Ok(Datum::json(text))
}

/// The text of a `json`.
pub fn text_of(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap_or("null")
}

impl Datum {
    /// Wraps text that is known to be valid JSON.
    pub fn json(text: &str) -> Datum {
        Datum::Packed(TypeId::Json, text.as_bytes().into())
    }
}

impl From<Document> for Datum {
    fn from(document: Document) -> Datum {
        Datum::Packed(TypeId::Jsonb, document.into_bytes())
    }
}
