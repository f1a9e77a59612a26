//! PostgreSQL's aggregate transition functions, for use in user-defined aggregates.

use std::cmp::Ordering;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, Numeric, TypeId};

use super::arithmetic::out_of_range;
use super::signature::*;
use super::{EvalContext, Function, ParamType};

const INT8_ARRAY: ParamType = ParamType::Exact(TypeId::Int8.array());
const FLOAT8_ARRAY: ParamType = ParamType::Exact(TypeId::Float8.array());

/// Returns the first argument if it compares as `wanted`, otherwise the second. The second wins
/// ties, such as 0 and -0.
fn further(args: &[Datum], wanted: Ordering) -> SqlResult<Datum> {
    let is_first = args[0].compare(&args[1]) == wanted;
    Ok(args[usize::from(!is_first)].clone())
}

fn larger(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    further(args, Ordering::Greater)
}

fn smaller(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    further(args, Ordering::Less)
}

fn one_more(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let next = int(args, 0)?.checked_add(1).ok_or_else(|| out_of_range("bigint"))?;
    Ok(Datum::Int8(next))
}

fn both(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool(boolean(args, 0)? && boolean(args, 1)?))
}

fn either(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool(boolean(args, 0)? || boolean(args, 1)?))
}

/// Reads a state array that must have `count` elements.
fn numbers(args: &[Datum], at: usize, count: usize, name: &str) -> SqlResult<Vec<f64>> {
    let numbers: Vec<f64> = array(args, at)?
        .iter()
        .filter_map(|value| match value {
            Datum::Float8(value) => Some(*value),
            Datum::Int8(value) => Some(*value as f64),
            _ => None,
        })
        .collect();
    if numbers.len() == count {
        return Ok(numbers);
    }
    let text = format!("{name}: expected {count}-element float8 array");
    Err(SqlError::new(SqlState::INTERNAL_ERROR, text))
}

fn state(numbers: impl IntoIterator<Item = f64>) -> SqlResult<Datum> {
    let numbers: Vec<Datum> = numbers.into_iter().map(Datum::Float8).collect();
    match numbers.iter().any(|number| matches!(number, Datum::Float8(n) if n.is_infinite())) {
        true => Err(super::arithmetic::float_overflow()),
        false => Ok(Datum::Array(numbers.into())),
    }
}

/// Updates a state of count and sum.
fn count_and_sum(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let [Datum::Int8(count), Datum::Int8(sum)] = &**array(args, 0)? else {
        return Err(SqlError::new(SqlState::INTERNAL_ERROR, "expected 2-element int8 array"));
    };
    let sum = sum.checked_add(int(args, 1)?).ok_or_else(|| out_of_range("bigint"))?;
    Ok(Datum::Array(vec![Datum::Int8(count + 1), Datum::Int8(sum)].into()))
}

fn average(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let [Datum::Int8(count), Datum::Int8(sum)] = &**array(args, 0)? else {
        return Err(SqlError::new(SqlState::INTERNAL_ERROR, "expected 2-element int8 array"));
    };
    if *count == 0 {
        return Ok(Datum::Null);
    }
    Numeric::from(*sum).div(&Numeric::from(*count), ctx.interrupt).map(Datum::Numeric)
}

/// Updates the Youngs-Cramer state: count, sum and sum of squared deviations.
fn float_accum(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let before = numbers(args, 0, 3, "float8_accum")?;
    let value = float(args, 1)?;
    let count = before[0] + 1.0;
    let sum = before[1] + value;
    let off = value * count - sum;
    let more = if before[0] > 0.0 { off * off / (count * before[0]) } else { 0.0 };
    state([count, sum, before[2] + more])
}

fn float_combine(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let a = numbers(args, 0, 3, "float8_combine")?;
    let b = numbers(args, 1, 3, "float8_combine")?;
    if a[0] == 0.0 || b[0] == 0.0 {
        return state(if a[0] == 0.0 { b } else { a });
    }
    let count = a[0] + b[0];
    let off = a[1] / a[0] - b[1] / b[0];
    state([count, a[1] + b[1], a[2] + b[2] + a[0] * b[0] * off * off / count])
}

/// Updates the regression state: count, sum and squared deviations of x, the same for y, and cross
/// products.
fn regr_accum(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let before = numbers(args, 0, 6, "float8_regr_accum")?;
    let y = float(args, 1)?;
    let x = float(args, 2)?;
    let count = before[0] + 1.0;
    let sum_x = before[1] + x;
    let sum_y = before[3] + y;
    let off_x = x * count - sum_x;
    let off_y = y * count - sum_y;
    let scale = if before[0] > 0.0 { 1.0 / (count * before[0]) } else { 0.0 };
    state([
        count,
        sum_x,
        before[2] + off_x * off_x * scale,
        sum_y,
        before[4] + off_y * off_y * scale,
        before[5] + off_x * off_y * scale,
    ])
}

fn regr_combine(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let name = "float8_regr_combine";
    let a = numbers(args, 0, 6, name)?;
    let b = numbers(args, 1, 6, name)?;
    if a[0] == 0.0 || b[0] == 0.0 {
        return state(if a[0] == 0.0 { b } else { a });
    }
    let count = a[0] + b[0];
    let off_x = a[1] / a[0] - b[1] / b[0];
    let off_y = a[3] / a[0] - b[3] / b[0];
    let scale = a[0] * b[0] / count;
    state([
        count,
        a[1] + b[1],
        a[2] + b[2] + scale * off_x * off_x,
        a[3] + b[3],
        a[4] + b[4] + scale * off_y * off_y,
        a[5] + b[5] + scale * off_x * off_y,
    ])
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(209, "float4larger", &[FLOAT4, FLOAT4], FLOAT4, larger),
    scalar(211, "float4smaller", &[FLOAT4, FLOAT4], FLOAT4, smaller),
    scalar(222, "float8_accum", &[FLOAT8_ARRAY, FLOAT8], FLOAT8_ARRAY, float_accum),
    scalar(223, "float8larger", &[FLOAT8, FLOAT8], FLOAT8, larger),
    scalar(224, "float8smaller", &[FLOAT8, FLOAT8], FLOAT8, smaller),
    scalar(276, "float8_combine", &[FLOAT8_ARRAY, FLOAT8_ARRAY], FLOAT8_ARRAY, float_combine),
    scalar(458, "text_larger", &[TEXT, TEXT], TEXT, larger),
    scalar(459, "text_smaller", &[TEXT, TEXT], TEXT, smaller),
    scalar(515, "array_larger", &[ANY_ARRAY, ANY_ARRAY], ANY_ARRAY, larger),
    scalar(516, "array_smaller", &[ANY_ARRAY, ANY_ARRAY], ANY_ARRAY, smaller),
    scalar(768, "int4larger", &[INT4, INT4], INT4, larger),
    scalar(769, "int4smaller", &[INT4, INT4], INT4, smaller),
    scalar(770, "int2larger", &[INT2, INT2], INT2, larger),
    scalar(771, "int2smaller", &[INT2, INT2], INT2, smaller),
    scalar(1138, "date_larger", &[DATE, DATE], DATE, larger),
    scalar(1139, "date_smaller", &[DATE, DATE], DATE, smaller),
    scalar(1195, "timestamptz_smaller", &[TIMESTAMPTZ, TIMESTAMPTZ], TIMESTAMPTZ, smaller),
    scalar(1196, "timestamptz_larger", &[TIMESTAMPTZ, TIMESTAMPTZ], TIMESTAMPTZ, larger),
    scalar(1197, "interval_smaller", &[INTERVAL, INTERVAL], INTERVAL, smaller),
    scalar(1198, "interval_larger", &[INTERVAL, INTERVAL], INTERVAL, larger),
    scalar(1219, "int8inc", &[INT8], INT8, one_more),
    scalar(1236, "int8larger", &[INT8, INT8], INT8, larger),
    scalar(1237, "int8smaller", &[INT8, INT8], INT8, smaller),
    scalar(1377, "time_larger", &[TIME, TIME], TIME, larger),
    scalar(1378, "time_smaller", &[TIME, TIME], TIME, smaller),
    scalar(1766, "numeric_smaller", &[NUMERIC, NUMERIC], NUMERIC, smaller),
    scalar(1767, "numeric_larger", &[NUMERIC, NUMERIC], NUMERIC, larger),
    scalar(1963, "int4_avg_accum", &[INT8_ARRAY, INT4], INT8_ARRAY, count_and_sum),
    scalar(1964, "int8_avg", &[INT8_ARRAY], NUMERIC, average),
    scalar(1965, "oidlarger", &[OID, OID], OID, larger),
    scalar(1966, "oidsmaller", &[OID, OID], OID, smaller),
    scalar(2035, "timestamp_smaller", &[TIMESTAMP, TIMESTAMP], TIMESTAMP, smaller),
    scalar(2036, "timestamp_larger", &[TIMESTAMP, TIMESTAMP], TIMESTAMP, larger),
    scalar(2515, "booland_statefunc", &[BOOL, BOOL], BOOL, both),
    scalar(2516, "boolor_statefunc", &[BOOL, BOOL], BOOL, either),
    scalar(2804, "int8inc_any", &[INT8, ANY], INT8, one_more),
    scalar(2806, "float8_regr_accum", &[FLOAT8_ARRAY, FLOAT8, FLOAT8], FLOAT8_ARRAY, regr_accum),
    scalar(3342, "float8_regr_combine", &[FLOAT8_ARRAY, FLOAT8_ARRAY], FLOAT8_ARRAY, regr_combine),
    scalar(3562, "network_larger", &[INET, INET], INET, larger),
    scalar(3563, "network_smaller", &[INET, INET], INET, smaller),
];
