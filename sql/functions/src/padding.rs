//! Arrays and rows without the blanks at the ends of their `character(n)`, so that they can be compared as they are. Where these are
//! the binder says by a pattern: true for a padded text, a row of patterns for a row. An array has the pattern of its elements.

use sql_values::error::SqlResult;
use sql_values::memory::heap_bytes;
use sql_values::types::Datum;

use super::signature::*;
use super::{EvalContext, Function};

/// A value without the blanks that a pattern names.
pub(super) fn unpadded(value: &Datum, pattern: &Datum) -> SqlResult<Datum> {
    Ok(match (value, pattern) {
        (_, Datum::Null) => value.clone(),
        (Datum::Array(values), _) => Datum::Array(values.map(|value| unpadded(value, pattern))?),
        (Datum::Record(fields), Datum::Record(patterns)) if fields.len() == patterns.len() => {
            let fields = fields.iter().zip(patterns.iter());
            Datum::record(fields.map(|(a, b)| unpadded(a, b)).collect::<SqlResult<_>>()?)
        }
        (Datum::Text(text), _) if text.ends_with(' ') => Datum::text(text.trim_end_matches(' ')),
        _ => value.clone(),
    })
}

fn without_padding(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let [value, pattern] = args else { return Ok(Datum::Null) };
    ctx.reserve(heap_bytes(value))?;
    unpadded(value, pattern)
}

#[rustfmt::skip]
pub(super) const FUNCTIONS: &[Function] = &[
    scalar(90020, "without_padding", &[ANY_ELEMENT, ANY], ANY_ELEMENT, without_padding),
];
