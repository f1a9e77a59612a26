//! What compares values that the binder has told more of than they know themselves: blanks that do not count, and collations.
//!
//! For arrays and rows it says so by a *pattern*. That of a text is an array of whether it is padded and of its order
//! ([`IcuOrder::text`]), or NULL for that of bytes; that of a row is a row of patterns; an array has the pattern of its elements; all
//! else has NULL.

use std::cmp::Ordering;

use sql_values::error::SqlResult;
use sql_values::memory::heap_bytes;
use sql_values::types::{Datum, IcuOrder, TypeId};

use super::signature::*;
use super::{Accumulator, EvalContext, Function, ParamType};

/// How many times as long as its text a sort key is at the most, about.
const KEY_GROWTH: usize = 8;

/// A value that is ordered plainly as this one is by a pattern.
pub(super) fn comparable(value: &Datum, pattern: &Datum) -> SqlResult<Datum> {
    Ok(match (value, pattern) {
        (_, Datum::Null) => value.clone(),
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
                // A text again, since the type stays: each byte as the character behind that of its number.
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

fn counted(ctx: &EvalContext<'_>, value: &Datum, pattern: &Datum) -> SqlResult<Datum> {
    ctx.reserve(heap_bytes(value).saturating_mul(KEY_GROWTH))?;
    comparable(value, pattern)
}

fn comparable_form(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let [value, pattern] = args else { return Ok(Datum::Null) };
    counted(ctx, value, pattern)
}

/// The sort key of a text in an order, as an index has it; of an array, those of its elements.
fn collation_key(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let order = IcuOrder::of_text(text(args, 1)?)?;
    ctx.reserve(heap_bytes(&args[0]).saturating_mul(KEY_GROWTH))?;
    let key = |value: &Datum| match value {
        Datum::Text(text) => Ok(Datum::Bytea(order.key(text).into())),
        _ => Ok(Datum::Null),
    };
    match &args[0] {
        Datum::Array(values) => values.map(key).map(Datum::Array),
        value => key(value),
    }
}

/// The greatest or least of values, each of which comes with its pattern.
struct Best {
    wanted: Ordering,
    /// It, and as it is compared.
    best: Option<(Datum, Datum)>,
}

impl Accumulator for Best {
    fn add(&mut self, ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        let [value, pattern] = args else { return Ok(()) };
        if value.is_null() {
            return Ok(());
        }
        let form = counted(ctx, value, pattern)?;
        // Of equal ones the last counts.
        if self.best.as_ref().is_none_or(|(_, best)| best.compare(&form) != self.wanted) {
            self.best = Some((value.clone(), form));
        }
        Ok(())
    }

    fn finish(&mut self, _: &EvalContext<'_>) -> SqlResult<Datum> {
        Ok(self.best.as_ref().map_or(Datum::Null, |(value, _)| value.clone()))
    }

    fn held(&self) -> usize {
        self.best.as_ref().map_or(0, |(value, form)| heap_bytes(value) + heap_bytes(form))
    }

    fn goes_on(&self) -> bool {
        true
    }
}

fn best<const GREATEST: bool>() -> Box<dyn Accumulator> {
    Box::new(Best { wanted: if GREATEST { Ordering::Greater } else { Ordering::Less }, best: None })
}

/// GREATEST and LEAST of what follows a pattern. Of equal ones the first counts.
fn best_of<const GREATEST: bool>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let Some((pattern, values)) = args.split_first() else { return Ok(Datum::Null) };
    let mut best = best::<GREATEST>();
    values.iter().rev().try_for_each(|value| best.add(ctx, &[value.clone(), pattern.clone()]))?;
    best.finish(ctx)
}

/// `lower` and `upper` in an order: of ICU's, by whole words and the language's letters; of the empty one, by ASCII alone.
fn cased<const UPPER: bool>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (value, order) = (text(args, 0)?, text(args, 1)?);
    ctx.reserve(value.len().saturating_mul(4))?;
    if order.is_empty() {
        return Ok(Datum::text(if UPPER {
            value.to_ascii_uppercase()
        } else {
            value.to_ascii_lowercase()
        }));
    }
    Ok(Datum::text(match (UPPER, IcuOrder::of_text(order)?.is_turkic) {
        (true, true) => value.replace('i', "İ").to_uppercase(),
        (false, true) => value.replace('I', "ı").replace('İ', "i").to_lowercase(),
        (true, false) => value.to_uppercase(),
        (false, false) => value.to_lowercase(),
    }))
}

const KEYS: ParamType = ParamType::Exact(TypeId::Bytea.array());

#[rustfmt::skip]
pub(super) const FUNCTIONS: &[Function] = &[
    scalar(90020, "comparable_form", &[ANY_ELEMENT, ANY], ANY_ELEMENT, comparable_form),
    scalar(90021, "collation_key", &[TEXT, TEXT], BYTEA, collation_key),
    scalar(90022, "collation_keys", &[TEXT_ARRAY, TEXT], KEYS, collation_key),
    aggregate(90023, "collated_max", &[ANY_ELEMENT, ANY], ANY_ELEMENT, best::<true>),
    aggregate(90024, "collated_min", &[ANY_ELEMENT, ANY], ANY_ELEMENT, best::<false>),
    scalar(90025, "collated_greatest", &[ANY, ANY_ELEMENT], ANY_ELEMENT, best_of::<true>).lenient(),
    scalar(90026, "collated_least", &[ANY, ANY_ELEMENT], ANY_ELEMENT, best_of::<false>).lenient(),
    scalar(90027, "collated_upper", &[TEXT, TEXT], TEXT, cased::<true>),
    scalar(90028, "collated_lower", &[TEXT, TEXT], TEXT, cased::<false>),
];
