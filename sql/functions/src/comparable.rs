//! Comparisons that need information from the binder: blank padding and collations.
//! For arrays and records, the binder passes a [pattern](sql_values::types::pattern).

use std::cmp::Ordering;

use sql_values::case::fold;
use sql_values::error::SqlResult;
use sql_values::memory::heap_bytes;
use sql_values::types::pattern::comparable;
use sql_values::types::{Datum, IcuOrder, TypeId};

use super::signature::*;
use super::{Accumulator, EvalContext, Function, ParamType};

/// Approximate upper bound on the ratio of sort key length to text length.
const KEY_GROWTH: usize = 8;

pub(super) fn counted(ctx: &EvalContext<'_>, value: &Datum, pattern: &Datum) -> SqlResult<Datum> {
    ctx.reserve(heap_bytes(value).saturating_mul(KEY_GROWTH))?;
    comparable(value, pattern)
}

fn comparable_form(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let [value, pattern] = args else { return Ok(Datum::Null) };
    counted(ctx, value, pattern)
}

/// Returns a string's collation sort key as stored in indexes, or the keys of an array's elements.
fn collation_key(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let order = IcuOrder::cached(text(args, 1)?)?;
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

/// Maximum or minimum of values that each come with a comparison pattern, or else are `citext`.
struct MinMax {
    wanted: Ordering,
    /// The best value and its comparable form.
    best: Option<(Datum, Datum)>,
}

impl Accumulator for MinMax {
    fn add(&mut self, ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        let (value, form) = match args {
            [value, pattern] if !value.is_null() => (value, counted(ctx, value, pattern)?),
            [value @ Datum::Text(text)] => (value, Datum::text(fold(text))),
            _ => return Ok(()),
        };
        // The last of equal values wins.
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

pub(super) fn best<const GREATEST: bool>() -> Box<dyn Accumulator> {
    Box::new(MinMax {
        wanted: if GREATEST { Ordering::Greater } else { Ordering::Less },
        best: None,
    })
}

/// GREATEST and LEAST, with the pattern as first argument. The first of equal values wins.
fn best_of<const GREATEST: bool>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let Some((pattern, values)) = args.split_first() else { return Ok(Datum::Null) };
    let mut best = best::<GREATEST>();
    values.iter().rev().try_for_each(|value| best.add(ctx, &[value.clone(), pattern.clone()]))?;
    best.finish(ctx)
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
];
