//! Window functions, and `in_range` for frames with offsets (`RANGE BETWEEN 10 PRECEDING …`).

use sql_catalog::function::WindowRows;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::datetime::{add_interval_to_local, interval_out_of_range};
use sql_values::types::{Datum, Interval};

use super::datetime::date_to_local;
use super::signature::*;
use super::{EvalContext, Function, WindowFn};

/// Wraps a stateless window function.
fn plain(value: fn(&dyn WindowRows) -> Datum) -> WindowFn {
    Box::new(move |rows| Ok(value(rows)))
}

fn row_number() -> WindowFn {
    plain(|rows| Datum::Int8(rows.current() as i64 + 1))
}

fn rank() -> WindowFn {
    plain(|rows| Datum::Int8(rows.peers().start as i64 + 1))
}

fn dense_rank() -> WindowFn {
    plain(|rows| Datum::Int8(rows.groups_before() as i64 + 1))
}

fn percent_rank() -> WindowFn {
    plain(|rows| match rows.count() {
        1 => Datum::Float8(0.0),
        count => Datum::Float8(rows.peers().start as f64 / (count - 1) as f64),
    })
}

fn cume_dist() -> WindowFn {
    plain(|rows| Datum::Float8(rows.peers().end as f64 / rows.count() as f64))
}

/// The first non-NULL argument fixes the partition's bucket count. If rows do not divide evenly,
/// the first buckets get one extra.
fn ntile() -> WindowFn {
    let mut decided: Option<(usize, usize)> = None;
    Box::new(move |rows| {
        let at = rows.current();
        let (first, parts) = match decided {
            Some(decided) => decided,
            None => match rows.argument(at, 0).as_i64() {
                None => return Ok(Datum::Null),
                Some(parts @ 1..) => *decided.insert((at, parts as usize)),
                Some(_) => {
                    let text = "argument of ntile must be greater than zero";
                    return Err(SqlError::new(SqlState::INVALID_ARGUMENT_FOR_NTILE, text));
                }
            },
        };
        let size = rows.count() / parts;
        let larger = rows.count() % parts;
        let at = at - first;
        let in_larger = larger * (size + 1);
        let part = match at.checked_sub(in_larger) {
            Some(rest) if size > 0 => larger + rest / size,
            _ => at / (size + 1),
        };
        Ok(Datum::Int4(part as i32 + 1))
    })
}

/// Returns the value at the offset (backwards if `sign` is -1), or the default outside the
/// partition.
fn neighbour(rows: &dyn WindowRows, sign: i64, has_offset: bool) -> Datum {
    let at = rows.current();
    let offset = match has_offset {
        false => 1,
        true => match rows.argument(at, 1).as_i64() {
            Some(offset) => offset,
            None => return Datum::Null,
        },
    };
    match usize::try_from(at as i64 + sign * offset) {
        Ok(there) if there < rows.count() => rows.argument(there, 0),
        _ => rows.argument(at, 2),
    }
}

fn lag() -> WindowFn {
    plain(|rows| neighbour(rows, -1, false))
}

fn lag_by() -> WindowFn {
    plain(|rows| neighbour(rows, -1, true))
}

fn lead() -> WindowFn {
    plain(|rows| neighbour(rows, 1, false))
}

fn lead_by() -> WindowFn {
    plain(|rows| neighbour(rows, 1, true))
}

fn of_frame(rows: &dyn WindowRows, nth: usize, from_end: bool) -> Datum {
    let row = rows.in_frame(nth, from_end);
    row.map_or(Datum::Null, |row| rows.argument(row, 0))
}

fn first_value() -> WindowFn {
    plain(|rows| of_frame(rows, 0, false))
}

fn last_value() -> WindowFn {
    plain(|rows| of_frame(rows, 0, true))
}

fn nth_value() -> WindowFn {
    Box::new(|rows| match rows.argument(rows.current(), 1).as_i64() {
        None => Ok(Datum::Null),
        Some(nth @ 1..) => Ok(of_frame(rows, nth as usize - 1, false)),
        Some(_) => {
            let text = "argument of nth_value must be greater than zero";
            Err(SqlError::new(SqlState::INVALID_ARGUMENT_FOR_NTH_VALUE, text))
        }
    })
}

/// The flags of `in_range(value, base, offset, back, below)`, which tests `value <= base + offset`.
/// It subtracts if `back` is set and tests `>=` if `below` is not.
struct InRangeFlags {
    back: bool,
    below: bool,
}

impl InRangeFlags {
    fn of(args: &[Datum]) -> SqlResult<InRangeFlags> {
        Ok(InRangeFlags { back: boolean(args, 3)?, below: boolean(args, 4)? })
    }

    fn answer(&self, order: std::cmp::Ordering) -> SqlResult<Datum> {
        Ok(Datum::Bool(if self.below { order.is_le() } else { order.is_ge() }))
    }
}

fn negative() -> SqlError {
    let text = "invalid preceding or following size in window function";
    SqlError::new(SqlState::INVALID_PRECEDING_OR_FOLLOWING_SIZE, text)
}

/// `in_range` for integers. The bound may exceed the type's range.
fn in_range_int(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let question = InRangeFlags::of(args)?;
    let value = int(args, 0)?;
    let base = int(args, 1)?;
    let distance = int(args, 2)?;
    if distance < 0 {
        return Err(negative());
    }
    let distance = i128::from(if question.back { -distance } else { distance });
    question.answer(i128::from(value).cmp(&(i128::from(base) + distance)))
}

/// `in_range` for floats. NaN sorts last regardless of the offset. If the bound is infinity minus
/// infinity, every value is in range.
fn in_range_float(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let question = InRangeFlags::of(args)?;
    let value = float(args, 0)?;
    let base = float(args, 1)?;
    let distance = float(args, 2)?;
    if distance.is_nan() || distance < 0.0 {
        return Err(negative());
    }
    if value.is_nan() || base.is_nan() {
        return question.answer(value.is_nan().cmp(&base.is_nan()));
    }
    let end = if question.back { base - distance } else { base + distance };
    match value.partial_cmp(&end) {
        Some(order) => question.answer(order),
        None => Ok(Datum::Bool(true)),
    }
}

fn in_range_numeric(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let question = InRangeFlags::of(args)?;
    let value = numeric(args, 0)?;
    let base = numeric(args, 1)?;
    let distance = numeric(args, 2)?;
    if distance.is_nan() || distance.is_negative() {
        return Err(negative());
    }
    if value.is_nan() || base.is_nan() {
        return question.answer(value.is_nan().cmp(&base.is_nan()));
    }
    let end = if question.back { base.sub(distance)? } else { base.add(distance)? };
    if end.is_nan() { Ok(Datum::Bool(true)) } else { question.answer(value.compare(&end)) }
}

/// Returns the interval offset, negated if `back` is set.
fn distance(args: &[Datum], question: &InRangeFlags) -> SqlResult<Interval> {
    let distance = interval(args, 2)?;
    if distance.span() < 0 {
        return Err(negative());
    }
    match question.back {
        true => distance.checked_neg().ok_or_else(interval_out_of_range),
        false => Ok(distance),
    }
}

fn in_range_timestamp(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let question = InRangeFlags::of(args)?;
    let end = add_interval_to_local(micros(args, 1)?, distance(args, &question)?)?;
    question.answer(micros(args, 0)?.cmp(&end))
}

fn in_range_timestamptz(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let question = InRangeFlags::of(args)?;
    let end = ctx.zone().add_interval(micros(args, 1)?, distance(args, &question)?)?;
    question.answer(micros(args, 0)?.cmp(&end))
}

fn in_range_date(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let question = InRangeFlags::of(args)?;
    let base = date_to_local(date(args, 1)?)?;
    let end = add_interval_to_local(base, distance(args, &question)?)?;
    question.answer(date_to_local(date(args, 0)?)?.cmp(&end))
}

/// `in_range` for times. Uses only the interval's time part and does not wrap at midnight.
fn in_range_time(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let question = InRangeFlags::of(args)?;
    let distance = i128::from(interval(args, 2)?.micros);
    if distance < 0 {
        return Err(negative());
    }
    let distance = if question.back { -distance } else { distance };
    question.answer(i128::from(micros(args, 0)?).cmp(&(i128::from(micros(args, 1)?) + distance)))
}

fn in_range_interval(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let question = InRangeFlags::of(args)?;
    let end = interval(args, 1)?.checked_add(distance(args, &question)?);
    let end = end.ok_or_else(interval_out_of_range)?;
    question.answer(interval(args, 0)?.span().cmp(&end.span()))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    window(3100, "row_number", &[], INT8, row_number),
    window(3101, "rank", &[], INT8, rank),
    window(3102, "dense_rank", &[], INT8, dense_rank),
    window(3103, "percent_rank", &[], FLOAT8, percent_rank),
    window(3104, "cume_dist", &[], FLOAT8, cume_dist),
    window(3105, "ntile", &[INT4], INT4, ntile),
    window(3106, "lag", &[ANY_ELEMENT], ANY_ELEMENT, lag),
    window(3107, "lag", &[ANY_ELEMENT, INT4], ANY_ELEMENT, lag_by),
    window(3108, "lag", &[ANY_COMPATIBLE, INT4, ANY_COMPATIBLE], ANY_COMPATIBLE, lag_by),
    window(3109, "lead", &[ANY_ELEMENT], ANY_ELEMENT, lead),
    window(3110, "lead", &[ANY_ELEMENT, INT4], ANY_ELEMENT, lead_by),
    window(3111, "lead", &[ANY_COMPATIBLE, INT4, ANY_COMPATIBLE], ANY_COMPATIBLE, lead_by),
    window(3112, "first_value", &[ANY_ELEMENT], ANY_ELEMENT, first_value),
    window(3113, "last_value", &[ANY_ELEMENT], ANY_ELEMENT, last_value),
    window(3114, "nth_value", &[ANY_ELEMENT, INT4], ANY_ELEMENT, nth_value),
    scalar(4126, "in_range", &[INT8, INT8, INT8, BOOL, BOOL], BOOL, in_range_int),
    scalar(4127, "in_range", &[INT4, INT4, INT8, BOOL, BOOL], BOOL, in_range_int),
    scalar(4128, "in_range", &[INT4, INT4, INT4, BOOL, BOOL], BOOL, in_range_int),
    scalar(4129, "in_range", &[INT4, INT4, INT2, BOOL, BOOL], BOOL, in_range_int),
    scalar(4130, "in_range", &[INT2, INT2, INT8, BOOL, BOOL], BOOL, in_range_int),
    scalar(4131, "in_range", &[INT2, INT2, INT4, BOOL, BOOL], BOOL, in_range_int),
    scalar(4132, "in_range", &[INT2, INT2, INT2, BOOL, BOOL], BOOL, in_range_int),
    scalar(4133, "in_range", &[DATE, DATE, INTERVAL, BOOL, BOOL], BOOL, in_range_date),
    scalar(4134, "in_range", &[TIMESTAMP, TIMESTAMP, INTERVAL, BOOL, BOOL], BOOL, in_range_timestamp),
    scalar(4135, "in_range", &[TIMESTAMPTZ, TIMESTAMPTZ, INTERVAL, BOOL, BOOL], BOOL, in_range_timestamptz).stable(),
    scalar(4136, "in_range", &[INTERVAL, INTERVAL, INTERVAL, BOOL, BOOL], BOOL, in_range_interval),
    scalar(4137, "in_range", &[TIME, TIME, INTERVAL, BOOL, BOOL], BOOL, in_range_time),
    scalar(4139, "in_range", &[FLOAT8, FLOAT8, FLOAT8, BOOL, BOOL], BOOL, in_range_float),
    scalar(4140, "in_range", &[FLOAT4, FLOAT4, FLOAT8, BOOL, BOOL], BOOL, in_range_float),
    scalar(4141, "in_range", &[NUMERIC, NUMERIC, NUMERIC, BOOL, BOOL], BOOL, in_range_numeric),
];
