//! Arrays of up to six dimensions, and the catalog's zero-based vector types.

mod access;
mod layout;
mod text;

use bytes::{Buf, BufMut, BytesMut};

use super::definition::{Codec, Form, TypeDef};
use super::wire::{invalid, read_sized, too_short, write_sized};
use super::{Datum, SqlType};
use crate::error::{SqlError, SqlResult, SqlState};

pub use access::Bounds;
pub use layout::{Array, Dimension, MAX_ARRAY_DIMENSIONS, too_many_dimensions};
pub(super) use text::write_quoted;

/// Maximum number of elements, as in PostgreSQL.
pub const MAX_ARRAY_LEN: usize = 134_217_727;

/// The definition shared by all array types. Oids and names derive from the element type.
pub(super) static ARRAY: TypeDef = TypeDef {
    category: 'A',
    functions: ARRAY_FUNCTIONS,
    fit: Some(fit),
    ..TypeDef::base(SqlType::Unknown, 0, "", Form::Array, CODEC)
};

/// The functions of every array type.
const ARRAY_FUNCTIONS: [super::definition::Named; 4] =
    [(750, "array_in"), (751, "array_out"), (2400, "array_recv"), (2401, "array_send")];

pub(super) static INT2VECTOR: TypeDef = TypeDef {
    category: 'A',
    functions: [
        (40, "int2vectorin"),
        (41, "int2vectorout"),
        (2410, "int2vectorrecv"),
        (2411, "int2vectorsend"),
    ],
    examples: &["1", "1 2"],
    ..TypeDef::base(SqlType::Int2Vector, 22, "int2vector", Form::Array, VECTOR_CODEC)
};

pub(super) static OIDVECTOR: TypeDef = TypeDef {
    category: 'A',
    functions: [
        (54, "oidvectorin"),
        (55, "oidvectorout"),
        (2420, "oidvectorrecv"),
        (2421, "oidvectorsend"),
    ],
    examples: &["1", "1 2"],
    ..TypeDef::base(SqlType::OidVector, 30, "oidvector", Form::Array, VECTOR_CODEC)
};

const CODEC: Codec = Codec {
    parse: |ty, text, format| text::parse(element(ty), text, format).map(Datum::Array),
    write: |value, ty, format, out| match value {
        Datum::Array(values) => text::write(values, ty, format, out),
        other => other.write_as_natural_type(ty, format, out),
    },
    receive: |ty, bytes, depth| receive(ty, bytes, depth).map(Datum::Array),
    send,
};

const VECTOR_CODEC: Codec = Codec {
    parse: |ty, text, format| {
        let value = |part| Datum::parse_text(element(ty), part, format);
        text.split_ascii_whitespace().map(value).collect::<SqlResult<_>>().map(Datum::Array)
    },
    ..CODEC
};

fn element(ty: SqlType) -> SqlType {
    ty.element().unwrap_or(SqlType::Text)
}

fn fit(value: Datum, ty: SqlType, explicit: bool) -> SqlResult<Datum> {
    match value {
        Datum::Array(values) if ty.typmod() != -1 => {
            let of_element = |value: &Datum| value.clone().apply_modifier(element(ty), explicit);
            values.map(of_element).map(Datum::Array)
        }
        value => Ok(value),
    }
}

fn send(value: &Datum, ty: SqlType, out: &mut BytesMut) {
    let Datum::Array(values) = value else { return value.send_as_natural_type(ty, out) };
    let element = element(ty);
    let dimensions = values.dimensions(ty.lower_bound());
    out.put_i32(dimensions.len() as i32);
    out.put_i32(i32::from(values.iter().any(Datum::is_null)));
    out.put_u32(element.oid());
    for dimension in dimensions.iter() {
        out.put_i32(dimension.len);
        out.put_i32(dimension.lower);
    }
    values.iter().for_each(|value| write_sized(value, element, out));
}

fn receive(ty: SqlType, mut bytes: &[u8], depth: u8) -> SqlResult<Array> {
    let short = |_| too_short();
    let count = bytes.try_get_i32().map_err(short)?;
    let flags = bytes.try_get_i32().map_err(short)?;
    let oid = bytes.try_get_u32().map_err(short)?;
    let count = usize::try_from(count)
        .map_err(|_| invalid(format!("invalid number of dimensions: {count}")))?;
    if count > MAX_ARRAY_DIMENSIONS {
        return Err(too_many_dimensions(count));
    }
    if !(0..=1).contains(&flags) {
        return Err(invalid("invalid array flags"));
    }
    let element = element(ty);
    if oid != element.oid() {
        return Err(SqlError::new(
            SqlState::DATATYPE_MISMATCH,
            format!(
                "binary data has array element type {oid} ({}) instead of expected {} ({})",
                SqlType::from_oid(oid).map_or("???".to_owned(), SqlType::name),
                element.oid(),
                element.name()
            ),
        ));
    }
    let mut dimensions = Vec::with_capacity(count);
    for _ in 0..count {
        let len = bytes.try_get_i32().map_err(short)?;
        let lower = bytes.try_get_i32().map_err(short)?;
        dimensions.push(Dimension { len, lower });
    }
    let count = layout::count(&dimensions)?;
    // Each element has a four-byte length, so reject an impossible count before allocating.
    if count > bytes.len() / 4 {
        return Err(too_short());
    }
    let values: Vec<Datum> =
        (0..count).map(|_| read_sized(element, &mut bytes, depth)).collect::<SqlResult<_>>()?;
    if !bytes.is_empty() {
        return Err(invalid("incorrect binary data format"));
    }
    if let [Dimension { lower: 0, .. }] = dimensions.as_slice()
        && ty.lower_bound() == 0
    {
        return Ok(values.into());
    }
    Array::shaped(values, dimensions)
}
