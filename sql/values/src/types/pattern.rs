//! Comparison patterns, which describe how a value's strings compare where its type is not known.
//!
//! A string's pattern is an array of a padding flag and a collation ([`IcuOrder::text`], or NULL
//! for byte order). A record's pattern is a record of patterns. An array uses its element's
//! pattern. A value that compares correctly without a pattern uses NULL.
//!
//! A field whose type differs from that of the other operand's field has its type's name as its
//! pattern. The comparison fails if it reaches that field ([`dissimilar_type`]).

use std::sync::Arc;

use super::{Datum, Form, IcuOrder, Names, Record, SqlType};
use crate::error::SqlResult;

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
                // The result must stay a string, so encode each key byte as code point byte + 1.
                Datum::Text(order) => {
                    let key = IcuOrder::of_text(order)?.key(text).into_iter();
                    Datum::text(
                        key.filter_map(|byte| char::from_u32(u32::from(byte) + 1))
                            .collect::<String>(),
                    )
                }
                _ => Datum::text(text),
            }
        }
        _ => value.clone(),
    })
}
