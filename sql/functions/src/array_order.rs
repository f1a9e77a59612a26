//! Functions that reorder an array along its first dimension.

use std::cmp::Ordering;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::heap_bytes;
use sql_values::types::{Array, Datum};

use super::comparable::counted;
use super::random::up_to;
use super::signature::*;
use super::{EvalContext, Function};

/// Returns the positions along the first dimension, and reserves memory for a reordered copy.
fn positions(ctx: &EvalContext<'_>, values: &Array) -> SqlResult<Vec<usize>> {
    ctx.reserve_elements(values.len())?;
    Ok((0..values.dimensions(1).first().map_or(0, |outer| outer.len as usize)).collect())
}

/// Returns the number of elements at each position of the first dimension.
fn stride(values: &Array) -> usize {
    values.dimensions(1).iter().skip(1).map(|inner| inner.len as usize).product()
}

/// Builds an array of the parts at `order`. `lower` replaces the first dimension's lower bound.
fn arranged(values: &Array, order: &[usize], lower: Option<i32>) -> SqlResult<Datum> {
    let mut dimensions = values.dimensions(1).into_owned();
    let stride = stride(values);
    let Some(outer) = dimensions.first_mut().filter(|_| !order.is_empty()) else {
        return Ok(Datum::Array(Array::from([])));
    };
    outer.len = order.len() as i32;
    outer.lower = lower.unwrap_or(outer.lower);
    let elements = order.iter().flat_map(|at| &values[at * stride..(at + 1) * stride]);
    Array::shaped(elements.cloned().collect(), dimensions).map(Datum::Array)
}

fn reverse(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let values = array(args, 0)?;
    let mut order = positions(ctx, values)?;
    order.reverse();
    arranged(values, &order, None)
}

/// `array_sample`, or `array_shuffle` if there is no count.
fn sample(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let values = array(args, 0)?;
    let mut order = positions(ctx, values)?;
    let total = order.len();
    let has_count = args.len() > 1;
    let count = if has_count { usize::try_from(int(args, 1)?).ok() } else { Some(total) };
    let Some(count) = count.filter(|count| *count <= total) else {
        let text = format!("sample size must be between 0 and {total}");
        return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
    };
    for at in 0..count {
        order.swap(at, at + up_to(ctx, (total - 1 - at) as u64)? as usize);
    }
    arranged(values, &order[..count], has_count.then_some(1))
}

/// The binder appends a [pattern](sql_values::types::pattern) if the elements need one.
fn sort(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let values = array(args, 0)?;
    let descending = boolean(args, 1).unwrap_or(false);
    let nulls_first = boolean(args, 2).unwrap_or(descending);
    let pattern = args[1..].last().filter(|last| !matches!(last, Datum::Bool(_)));
    let mut order = positions(ctx, values)?;
    let stride = stride(values);
    let element = values.iter().find(|value| !value.is_null()).filter(|_| order.len() > 1);
    if let Some(Datum::Packed(id, _)) = element
        && !id.def().ty.is_ordered()
    {
        let name = id.def().ty.name();
        let text = format!("could not identify a comparison function for type {name}");
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
    }
    let keys = [match pattern {
        Some(pattern) => counted(ctx, &args[0], pattern)?,
        None => args[0].clone(),
    }];
    let passes = order.len().checked_ilog2().unwrap_or(0) as usize;
    ctx.interrupt.spend_bytes(heap_bytes(&keys[0]).saturating_mul(passes))?;
    let keys = array(&keys, 0)?;
    let is_nested = values.is_nested();
    let part = |at: usize| &keys[at * stride..(at + 1) * stride];
    order.sort_by(|a, b| {
        let a = part(*a);
        let b = part(*b);
        if !is_nested && a[0].is_null() != b[0].is_null() {
            return if a[0].is_null() == nulls_first { Ordering::Less } else { Ordering::Greater };
        }
        let mut orders = a.iter().zip(b).map(|(a, b)| a.compare(b));
        let found = orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal);
        if descending { found.reverse() } else { found }
    });
    arranged(values, &order, None)
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(6215, "array_shuffle", &[ANY_ARRAY], ANY_ARRAY, sample).volatile(),
    scalar(6216, "array_sample", &[ANY_ARRAY, INT4], ANY_ARRAY, sample).volatile(),
    scalar(6381, "array_reverse", &[ANY_ARRAY], ANY_ARRAY, reverse),
    scalar(6388, "array_sort", &[ANY_ARRAY], ANY_ARRAY, sort),
    scalar(6389, "array_sort", &[ANY_ARRAY, BOOL], ANY_ARRAY, sort),
    scalar(6390, "array_sort", &[ANY_ARRAY, BOOL, BOOL], ANY_ARRAY, sort),
];
