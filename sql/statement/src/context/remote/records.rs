//! Encodes the untyped records of a result, which the gateway must show without its catalog.

use std::borrow::Cow;
use std::sync::Arc;

use prost::Message;
use sql_rows::row::{decode_passing, encode_passing};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Bound, Datum, EnumType, Held, Label, Range, Record, SqlType, TypeId};

/// All that the text and binary forms of an enum value need.
#[derive(Clone, PartialEq, prost::Message)]
struct Labelled {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(uint32, tag = "2")]
    array_oid: u32,
    #[prost(string, tag = "3")]
    text: String,
}

fn needs_catalog() -> SqlError {
    SqlError::internal("a record cannot be shown without the catalog")
}

/// Encodes a record or an array of them. Fails if it shows an object's name.
pub(super) fn pack(value: &Datum) -> SqlResult<Datum> {
    // The encoder bounds the depth.
    encode_passing(value)?;
    Ok(Datum::Bytea(encode_passing(&map_fields(value, pack_enum)?)?.freeze()))
}

/// Reverses [`pack`]. The result is only fit for output.
pub(super) fn unpack(packed: &[u8]) -> SqlResult<Datum> {
    map_fields(&decode_passing(packed)?, unpack_enum)
}

fn map_fields(value: &Datum, change: fn(&Datum) -> SqlResult<Datum>) -> SqlResult<Datum> {
    match value {
        Datum::Array(items) => items.map(|item| map_fields(item, change)).map(Datum::Array),
        Datum::Record(record) => {
            if (0..record.len())
                .filter_map(|at| record.output_type(at))
                .any(SqlType::may_show_names)
            {
                return Err(needs_catalog());
            }
            let fields = record.iter().map(|field| map_fields(field, change));
            let new = Record::named(fields.collect::<SqlResult<_>>()?, record.names().cloned());
            Ok(Datum::Record(Arc::new(new.with_declared(record.declared().into()))))
        }
        Datum::Range(range) => {
            let Some((lower, upper)) = &range.bounds else { return Ok(value.clone()) };
            let changed = |bound: &Bound| -> SqlResult<Bound> {
                let value = bound.value.as_ref().map(|it| map_fields(it, change)).transpose()?;
                Ok(Bound { value, inclusive: bound.inclusive })
            };
            let bounds = Some((changed(lower)?, changed(upper)?));
            Ok(Datum::from(Range { ty: range.ty, bounds }))
        }
        _ => change(value),
    }
}

fn pack_enum(value: &Datum) -> SqlResult<Datum> {
    match value {
        Datum::Enum(value) => {
            let (ty, text) = (value.ty().get(), value.label().to_owned());
            let bytes = Labelled { oid: ty.oid, array_oid: ty.array_oid, text }.encode_to_vec();
            Ok(Datum::Packed(TypeId::Enum, bytes.as_slice().into()))
        }
        Datum::Packed(TypeId::Enum, _) => Err(needs_catalog()),
        _ => Ok(value.clone()),
    }
}

/// Gives an enum value a type that has only its label.
fn unpack_enum(value: &Datum) -> SqlResult<Datum> {
    let Datum::Packed(TypeId::Enum, bytes) = value else { return Ok(value.clone()) };
    let Labelled { oid, array_oid, text } =
        Labelled::decode(&bytes[..]).map_err(|_| needs_catalog())?;
    let labels = vec![Label { oid: 0, place: Cow::Owned(Vec::new()), text: text.into() }];
    let ty = EnumType { oid, array_oid, schema: "".into(), name: "".into(), labels: labels.into() };
    let (handle, _owner) = Held::collect(|| ty.kept());
    handle?.values().next().map(Datum::Enum).ok_or_else(needs_catalog)
}
