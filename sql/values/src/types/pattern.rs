//! Comparison patterns, which describe how a value's strings compare where its type is not known.
//!
//! A string's pattern is an array of a padding flag and a collation ([`IcuOrder::text`], or NULL
//! for byte order). A record's pattern is a record of patterns. An array uses its element's
//! pattern. A value that compares correctly without a pattern uses NULL. Applied to a record or to
//! `jsonb`, a string's pattern orders all strings in it that have no collation of their own.
//!
//! A field whose type differs from that of the other operand's field has its type's name as its
//! pattern. The comparison fails if it reaches that field ([`dissimilar_type`]).

use std::sync::Arc;

use super::json::{Json, Step, Writer};
use super::{DEFAULT_COLLATION, Datum, Form, IcuOrder, Names, Record, SqlType, TypeId};
use crate::error::SqlResult;
use crate::stack::grow_stack;

/// Starts the name of the field that wraps a dissimilar value. No column name has this character.
const DISSIMILAR: char = '\0';

/// Returns the name of a field's type, if [`comparable`] has marked the field as dissimilar.
pub fn dissimilar_type(field: &Datum) -> Option<&str> {
    let Datum::Record(wrapper) = field else { return None };
    wrapper.names()?.first()?.strip_prefix(DISSIMILAR)
}

/// Returns the pattern of a type's values.
pub fn pattern_of(ty: SqlType) -> Datum {
    if let Some(element) = ty.element() {
        return pattern_of(element);
    }
    match (ty.underlying(), ty.form() == Form::Padded, ty.text_order()) {
        (SqlType::Composite(ty), ..) => {
            of_fields(ty.get().fields.iter().map(|field| pattern_of(field.ty)))
        }
        (_, false, None) => Datum::Null,
        (_, is_padded, order) => {
            let order = order.map_or(Datum::Null, |order| Datum::text(order.text()));
            Datum::Array(vec![Datum::Bool(is_padded), order].into())
        }
    }
}

/// Like [`pattern_of`], for the pattern that a record carries. It has FALSE as the collation of
/// strings that are declared to be bytewise, so that the database's collation leaves them alone.
pub(super) fn own_pattern(ty: SqlType) -> Datum {
    match (ty.element(), ty.underlying()) {
        (Some(element), _) => own_pattern(element),
        (None, SqlType::Composite(row)) => {
            of_fields(row.get().fields.iter().map(|field| own_pattern(field.ty)))
        }
        _ if ty.derivation().is_some()
            && ty.text_order().is_none()
            && ty.collation_oid() != DEFAULT_COLLATION =>
        {
            Datum::Array(vec![Datum::Bool(ty.form() == Form::Padded), Datum::Bool(false)].into())
        }
        _ => pattern_of(ty),
    }
}

/// Combines the patterns of a record's fields.
pub fn of_fields(fields: impl Iterator<Item = Datum>) -> Datum {
    let fields: Vec<Datum> = fields.collect();
    if fields.iter().all(Datum::is_null) { Datum::Null } else { Datum::record(fields) }
}

/// Returns a value whose default order equals the order of `value` under `pattern`.
pub fn comparable(value: &Datum, pattern: &Datum) -> SqlResult<Datum> {
    Ok(match (value, pattern) {
        (_, Datum::Null) => value.clone(),
        (_, Datum::Text(ty)) => {
            let names: Names = Arc::new([Arc::<str>::from(format!("{DISSIMILAR}{ty}"))]);
            Datum::Record(Arc::new(Record::named(vec![value.clone()], Some(names))))
        }
        (Datum::Array(values), _) => Datum::Array(values.map(|value| comparable(value, pattern))?),
        (Datum::Record(fields), Datum::Record(patterns)) if fields.len() == patterns.len() => {
            let fields = fields.iter().zip(patterns.iter());
            Datum::record(fields.map(|(a, b)| comparable(a, b)).collect::<SqlResult<_>>()?)
        }
        (Datum::Text(text), Datum::Array(how))
            if let [Datum::Bool(is_padded), order] = &how[..] =>
        {
            let text = if *is_padded { text.trim_end_matches(' ') } else { text };
            match order {
                Datum::Text(order) => Datum::text(key_text(text, &*IcuOrder::cached(order)?)),
                _ => Datum::text(text),
            }
        }
        (Datum::Record(fields), Datum::Array(how)) if let [_, order] = &how[..] => {
            let each = |(at, field)| comparable(field, &field_pattern(fields, at, order));
            let all = grow_stack(|| fields.iter().enumerate().map(each).collect::<SqlResult<_>>());
            Datum::record(all?)
        }
        (Datum::Packed(TypeId::Jsonb, bytes), Datum::Array(how))
            if let [_, Datum::Text(order)] = &how[..] =>
        {
            comparable_json(Json::of(bytes), &*IcuOrder::cached(order)?)?
        }
        _ => value.clone(),
    })
}

/// Returns a sort key as a string, with each byte as code point byte + 1.
fn key_text(text: &str, order: &IcuOrder) -> String {
    order.key(text).into_iter().filter_map(|byte| char::from_u32(u32::from(byte) + 1)).collect()
}

/// Returns the pattern of a record's field, which has `order` unless the record gives it another.
fn field_pattern(record: &Record, at: usize, order: &Datum) -> Datum {
    match record.pattern() {
        _ if record.declared().contains(&(at, SqlType::Name.oid())) => Datum::Null,
        Some(Datum::Record(own)) => with_default(own.get(at).unwrap_or(&Datum::Null), order),
        _ => with_default(&Datum::Null, order),
    }
}

/// Gives `order` to the parts of a pattern that have no collation.
fn with_default(pattern: &Datum, order: &Datum) -> Datum {
    let of_string = |is_padded: &Datum| Datum::Array(vec![is_padded.clone(), order.clone()].into());
    match pattern {
        Datum::Null => of_string(&Datum::Bool(false)),
        Datum::Array(how) if let [is_padded, Datum::Null] = &how[..] => of_string(is_padded),
        Datum::Record(fields) => {
            Datum::record(fields.iter().map(|field| with_default(field, order)).collect())
        }
        own => own.clone(),
    }
}

/// Replaces a document's strings by their sort keys. Keys would change the order of an object's
/// members, so each key and each value becomes a member of its own, under a rising number.
fn comparable_json(json: Json<'_>, order: &IcuOrder) -> SqlResult<Datum> {
    let mut out = Writer::with_capacity(json.bytes().len());
    for (at, step) in json.steps().enumerate() {
        match step {
            Step::Array(_) => out.array(),
            Step::Object(_) => out.object(),
            Step::End => out.end(),
            Step::Key(key) => {
                out.key(&format!("{at}k"));
                out.string(&key_text(key, order));
                out.key(&format!("{at}v"));
            }
            Step::Scalar(value) => match value.as_str() {
                Some(text) => out.string(&key_text(text, order)),
                None => out.copy(value),
            },
        }
    }
    Ok(out.finish()?.into())
}
