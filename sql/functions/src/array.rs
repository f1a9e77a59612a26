//! Array functions and set-returning functions.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::heap_bytes;
use sql_values::types::pattern::comparable;
use sql_values::types::{
    Array, Datum, Dimension, Interval, MAX_ARRAY_DIMENSIONS, Numeric, datetime, too_many_dimensions,
};

use super::arithmetic::out_of_range;
use super::signature::*;
use super::{EvalContext, Function, SetRows};

/// Memory overhead of one text element.
const PART_BYTES: usize = size_of::<Datum>() + 32;

/// Number of elements compared between interrupt checks.
const COMPARED: usize = 256;

fn values(args: &[Datum], at: usize) -> SqlResult<&[Datum]> {
    array(args, at).map(|values| &values[..])
}

/// Returns the array dimension with the given 1-based number.
fn dimension(args: &[Datum]) -> SqlResult<Option<Dimension>> {
    let at = usize::try_from(int(args, 1)? - 1).ok();
    Ok(at.and_then(|at| array(args, 0).ok()?.dimensions(first(args)).get(at).copied()))
}

fn length(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(dimension(args)?.map_or(Datum::Null, |found| Datum::Int4(found.len)))
}

/// Returns the first argument's default lower bound. Vector types start at 0, which the binder
/// passes as an extra trailing argument.
fn first(args: &[Datum]) -> i32 {
    match args {
        [_, _, .., Datum::Int4(first)] if args.len() > 2 => *first,
        _ => 1,
    }
}

fn lower(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(dimension(args)?.map_or(Datum::Null, |found| Datum::Int4(found.lower)))
}

fn upper(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(dimension(args)?.map_or(Datum::Null, |found| Datum::Int4(found.upper())))
}

fn dimensions(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(match array(args, 0)?.dimensions(1).len() {
        0 => Datum::Null,
        count => Datum::Int4(count as i32),
    })
}

/// Returns the lower bound of an empty or one-dimensional array. Fails with 0A000 otherwise.
fn first_subscript(values: &Array, what: &str) -> SqlResult<i32> {
    if values.is_nested() {
        let text = format!("{what} multidimensional arrays is not supported");
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
    }
    Ok(values.dimensions(1).first().map_or(1, |dimension| dimension.lower))
}

fn cardinality(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Int4(values(args, 0)?.len() as i32))
}

/// Equal, with NULL equal to itself.
fn same(a: &Datum, b: &Datum) -> bool {
    match (a.is_null(), b.is_null()) {
        (false, false) => a.compare(b).is_eq(),
        (a, b) => a && b,
    }
}

fn position(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let [Datum::Array(values), wanted, rest @ ..] = args else { return Ok(Datum::Null) };
    let first = first_subscript(values, "searching for elements in")?;
    // No match is possible, regardless of the start position.
    if values.is_empty() || (wanted.is_null() && !values.iter().any(Datum::is_null)) {
        return Ok(Datum::Null);
    }
    let from = match rest.first() {
        Some(Datum::Null) => {
            return Err(SqlError::new(
                SqlState::NULL_VALUE_NOT_ALLOWED,
                "initial position must not be null",
            ));
        }
        Some(start) => (start.as_i64().unwrap_or(1) - i64::from(first)).max(0) as usize,
        None => 0,
    };
    let found = values.iter().skip(from).position(|value| same(value, wanted));
    Ok(found.map_or(Datum::Null, |at| Datum::Int4((from + at) as i32 + first)))
}

fn positions(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    ctx.reserve_elements(elements(args.first()).len())?;
    let [Datum::Array(values), wanted] = args else { return Ok(Datum::Null) };
    let first = first_subscript(values, "searching for elements in")?;
    let found = values.iter().enumerate().filter(|(_, value)| same(value, wanted));
    Ok(Datum::Array(found.map(|(at, _)| Datum::Int4(at as i32 + first)).collect()))
}

fn remove(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    ctx.reserve_elements(elements(args.first()).len())?;
    let [Datum::Array(values), unwanted, pattern @ ..] = args else { return Ok(Datum::Null) };
    let lower = first_subscript(values, "removing elements from")?;
    let mut kept = Vec::with_capacity(values.len());
    for value in values.iter() {
        if !same_by(value, unwanted, pattern)? {
            kept.push(value.clone());
        }
    }
    if kept.len() == values.len() {
        Ok(Datum::Array(values.clone()))
    } else {
        from_lower(kept, lower)
    }
}

/// Like `same`, but first applies the comparison pattern, if any (see `comparable`).
fn same_by(a: &Datum, b: &Datum, pattern: &[Datum]) -> SqlResult<bool> {
    match pattern {
        [pattern] => Ok(same(&comparable(a, pattern)?, &comparable(b, pattern)?)),
        _ => Ok(same(a, b)),
    }
}

fn replace(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    ctx.reserve_elements(elements(args.first()).len())?;
    let [Datum::Array(values), from, to, pattern @ ..] = args else { return Ok(Datum::Null) };
    let change =
        |value: &Datum| Ok(if same_by(value, from, pattern)? { to.clone() } else { value.clone() });
    values.map(change).map(Datum::Array)
}

/// The elements of an array that may be NULL.
fn elements(value: Option<&Datum>) -> &[Datum] {
    match value {
        Some(Datum::Array(values)) => values,
        _ => &[],
    }
}

/// Returns the lower bound of an array, which appending or prepending preserves.
fn growing(value: Option<&Datum>) -> SqlResult<i32> {
    match value {
        Some(Datum::Array(values)) if values.is_nested() => {
            let text = "argument must be empty or one-dimensional array";
            Err(SqlError::new(SqlState::DATA_EXCEPTION, text))
        }
        Some(Datum::Array(values)) => {
            Ok(values.dimensions(1).first().map_or(1, |dimension| dimension.lower))
        }
        _ => Ok(1),
    }
}

/// Builds a one-dimensional array with the given lower bound.
fn from_lower(values: Vec<Datum>, lower: i32) -> SqlResult<Datum> {
    let len = i32::try_from(values.len()).unwrap_or(i32::MAX);
    if lower.checked_add(len).is_none() {
        return Err(out_of_range("integer"));
    }
    Array::shaped(values, vec![Dimension { len, lower }]).map(Datum::Array)
}

fn append(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let lower = growing(args.first())?;
    let values = elements(args.first());
    ctx.reserve_elements(values.len() + 1)?;
    let mut out = values.to_vec();
    out.extend(args.get(1).cloned());
    from_lower(out, lower)
}

fn prepend(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let lower = growing(args.get(1))?;
    let values = elements(args.get(1));
    ctx.reserve_elements(values.len() + 1)?;
    let mut out: Vec<Datum> = args.first().cloned().into_iter().collect();
    out.extend_from_slice(values);
    from_lower(out, lower)
}

fn incompatible(detail: String) -> SqlError {
    SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, "cannot concatenate incompatible arrays")
        .detail(detail)
}

/// Concatenates two arrays. An array with one dimension fewer becomes a subarray of the other.
fn cat(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (one, other) = match args {
        [Datum::Array(one), Datum::Array(other)] => (one, other),
        [Datum::Null, other] => return Ok(other.clone()),
        [one, ..] => return Ok(one.clone()),
        [] => return Ok(Datum::Null),
    };
    if one.is_empty() || other.is_empty() {
        return Ok(Datum::Array(if one.is_empty() { other.clone() } else { one.clone() }));
    }
    ctx.reserve_elements(one.len() + other.len())?;
    let a = one.dimensions(1);
    let b = other.dimensions(1);
    let lens = |dimensions: &[Dimension]| -> Vec<i32> {
        dimensions.iter().map(|dimension| dimension.len).collect()
    };
    let differing = |what: &str| {
        incompatible(format!(
            "Arrays with differing {what}dimensions are not compatible for concatenation."
        ))
    };
    let (mut dimensions, more, fits, what) = match (a.len(), b.len()) {
        (x, y) if x == y => (a.to_vec(), b[0].len, lens(&a[1..]) == lens(&b[1..]), "element "),
        (x, y) if x + 1 == y => (b.to_vec(), 1, lens(&a) == lens(&b[1..]), ""),
        (x, y) if x == y + 1 => (a.to_vec(), 1, lens(&a[1..]) == lens(&b), ""),
        (x, y) => {
            return Err(incompatible(format!(
                "Arrays of {x} and {y} dimensions are not compatible for concatenation."
            )));
        }
    };
    if !fits {
        return Err(differing(what));
    }
    dimensions[0].len = dimensions[0].len.saturating_add(more);
    Array::shaped([&**one, &**other].concat(), dimensions).map(Datum::Array)
}

fn contains(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    includes(ctx, values(args, 0)?, values(args, 1)?)
}

fn contained(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    includes(ctx, values(args, 1)?, values(args, 0)?)
}

/// Tests array containment. A NULL element never matches.
fn includes(ctx: &EvalContext<'_>, outer: &[Datum], inner: &[Datum]) -> SqlResult<Datum> {
    for value in inner {
        if !is_among(ctx, value, outer)? {
            return Ok(Datum::Bool(false));
        }
    }
    Ok(Datum::Bool(true))
}

fn overlap(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let a = values(args, 0)?;
    let b = values(args, 1)?;
    for value in a {
        if is_among(ctx, value, b)? {
            return Ok(Datum::Bool(true));
        }
    }
    Ok(Datum::Bool(false))
}

/// True if `value` is non-NULL and occurs in `others`. Checks for interrupts because the callers
/// take quadratic time.
fn is_among(ctx: &EvalContext<'_>, value: &Datum, others: &[Datum]) -> SqlResult<bool> {
    if value.is_null() {
        return Ok(false);
    }
    for others in others.chunks(COMPARED) {
        ctx.spend(1 + others.len() / 64)?;
        if others.iter().any(|other| same(value, other)) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn to_string(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let [Datum::Array(values), Datum::Text(separator), rest @ ..] = args else {
        return Ok(Datum::Null);
    };
    let null_text = match rest.first() {
        Some(Datum::Text(text)) => Some(text),
        _ => None,
    };
    let mut out = String::new();
    let mut first = true;
    for value in values.iter() {
        let text = match (value.is_null(), null_text) {
            (false, _) => ctx.output(value.natural_type(), value)?,
            (true, Some(text)) => text.to_string(),
            (true, None) => continue,
        };
        ctx.reserve_piece(separator.len() + text.len())?;
        if !first {
            out.push_str(separator);
        }
        first = false;
        out.push_str(&text);
    }
    Ok(Datum::text(out))
}

fn from_string(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let Some(Datum::Text(text)) = args.first() else { return Ok(Datum::Null) };
    let null_text = match args.get(2) {
        Some(Datum::Text(text)) => Some(text),
        _ => None,
    };
    let element = |part: &str| match null_text {
        Some(null) if **null == *part => Datum::Null,
        _ => Datum::text(part),
    };
    if text.is_empty() {
        return Ok(Datum::Array([].into()));
    }
    // Each part also needs an array slot and a string header.
    let reserve = |parts: usize| {
        ctx.reserve_elements(parts)?;
        ctx.reserve(text.len().saturating_add(parts.saturating_mul(PART_BYTES)))
    };
    let parts: Vec<Datum> = match args.get(1) {
        Some(Datum::Text(separator)) if separator.is_empty() => vec![element(text)],
        Some(Datum::Text(separator)) => {
            reserve(text.matches(&**separator).count() + 1)?;
            text.split(&**separator).map(element).collect()
        }
        _ => {
            reserve(text.chars().count())?;
            text.chars().map(|c| element(c.encode_utf8(&mut [0; 4]))).collect()
        }
    };
    Ok(Datum::Array(parts.into()))
}

/// Returns the elements as rows. The iterator keeps the array alive.
fn unnest(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let values = array(args, 0)?.clone();
    let row = move |at: usize| values.get(at).map(|value| Ok(vec![value.clone()]));
    Ok(Box::new((0..).map_while(row)))
}

/// Returns each element with its 1-based position, regardless of the bounds. A multidimensional
/// array yields NULL for each position of its first dimension.
fn expand(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let values = array(args, 0)?.clone();
    let dimensions = values.dimensions(1);
    let len = dimensions.first().map_or(0, |first| first.len);
    let is_flat = dimensions.len() == 1;
    Ok(Box::new((1..=len).map(move |place| {
        let value = values.get(place as usize - 1).filter(|_| is_flat);
        Ok(vec![value.cloned().unwrap_or(Datum::Null), Datum::Int4(place)])
    })))
}

fn subscripts(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let Some(found) = dimension(args)? else { return Ok(Box::new(std::iter::empty())) };
    let row = |at: i32| Ok(vec![Datum::Int4(at)]);
    let places = found.lower..=found.upper();
    if matches!(args.get(2), Some(Datum::Bool(true))) {
        return Ok(Box::new(places.rev().map(row)));
    }
    Ok(Box::new(places.map(row)))
}

fn step_is_zero() -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, "step size cannot equal zero")
}

fn series(args: &[Datum], make: fn(i64) -> Datum) -> SqlResult<SetRows> {
    let start = int(args, 0)?;
    let stop = int(args, 1)?;
    let step = if args.len() > 2 { int(args, 2)? } else { 1 };
    if step == 0 {
        return Err(step_is_zero());
    }
    let within = move |value: &i64| if step > 0 { *value <= stop } else { *value >= stop };
    // The series ends on overflow.
    let values = std::iter::successors(Some(start), move |value| value.checked_add(step));
    Ok(Box::new(values.take_while(within).map(move |value| Ok(vec![make(value)]))))
}

fn series_int4(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    // The values lie between two `int4` bounds, so the cast is lossless.
    series(args, |value| Datum::Int4(value as i32))
}

fn series_int8(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    series(args, Datum::Int8)
}

fn series_numeric(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let one = Numeric::from(1);
    let start = numeric(args, 0)?;
    let stop = numeric(args, 1)?;
    let step = if args.len() > 2 { numeric(args, 2)? } else { &one };
    for (what, value) in [("start", start), ("stop", stop), ("step", step)] {
        if !value.is_finite() {
            let shown = if value.is_nan() { "NaN" } else { "infinity" };
            let noun = if what == "step" { "step size" } else { &format!("{what} value") };
            return Err(SqlError::new(
                SqlState::INVALID_PARAMETER_VALUE,
                format!("{noun} cannot be {shown}"),
            ));
        }
    }
    if step.is_zero() {
        return Err(step_is_zero());
    }
    let start = start.clone();
    let stop = stop.clone();
    let step = step.clone();
    let is_last = move |value: &Numeric, down: bool| {
        let order = value.compare(&stop);
        if down { order.is_lt() } else { order.is_gt() }
    };
    let mut next = Some(Ok(start));
    Ok(Box::new(std::iter::from_fn(move || {
        let value = match next.take()? {
            Ok(value) => value,
            Err(error) => return Some(Err(error)),
        };
        if is_last(&value, step.is_negative()) {
            return None;
        }
        next = Some(value.add(&step));
        Some(Ok(vec![Datum::Numeric(value)]))
    })))
}

/// Generates timestamps from start to stop, adding the step to each previous value.
fn series_of_times(
    args: &[Datum],
    make: fn(i64) -> Datum,
    add: impl Fn(i64, Interval) -> SqlResult<i64> + Send + Sync + 'static,
) -> SqlResult<SetRows> {
    let start = micros(args, 0)?;
    let stop = micros(args, 1)?;
    let step = interval(args, 2)?;
    if step.span() == 0 {
        return Err(step_is_zero());
    }
    let forward = step.span() > 0;
    let mut next = Some(Ok(start));
    Ok(Box::new(std::iter::from_fn(move || {
        let value = match next.take()? {
            Ok(value) => value,
            Err(error) => return Some(Err(error)),
        };
        if if forward { value > stop } else { value < stop } {
            return None;
        }
        next = Some(match datetime::is_infinite(value) {
            true => Err(SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, "timestamp out of range")),
            false => add(value, step),
        });
        Some(Ok(vec![make(value)]))
    })))
}

fn series_timestamp(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    series_of_times(args, Datum::Timestamp, datetime::add_interval_to_local)
}

fn series_timestamptz(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let zone = super::datetime::zone_or_own(ctx, args, 3)?;
    series_of_times(args, Datum::TimestampTz, move |at, by| zone.add_interval(at, by))
}

/// Removes the given number of elements from the end of the first dimension.
fn trim(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let values = array(args, 0)?;
    let outer = values.dimensions(1).first().copied().unwrap_or(Dimension { len: 0, lower: 1 });
    match i32::try_from(int(args, 1)?) {
        Ok(count) if (0..=outer.len).contains(&count) => {
            let kept = (None, Some(outer.upper() - count));
            values.slice(&[kept], 1).map(Datum::Array)
        }
        _ => {
            let text = format!("number of elements to trim must be between 0 and {}", outer.len);
            Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, text))
        }
    }
}

/// Builds an array filled with one value.
fn fill(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let null = |what: &str| SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, what);
    let wrong = |detail: &str| {
        SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, "wrong number of array subscripts")
            .detail(detail)
    };
    let numbers = |at: usize| match args.get(at) {
        Some(Datum::Array(numbers)) if numbers.is_nested() => {
            Err(wrong("Dimension array must be one dimensional."))
        }
        Some(Datum::Array(numbers)) => {
            let number = |number: &Datum| number.as_i64().map(|number| number as i32);
            let numbers: Option<Vec<i32>> = numbers.iter().map(number).collect();
            numbers.ok_or_else(|| null("dimension values cannot be null"))
        }
        _ => Err(null("dimension array or low bound array cannot be null")),
    };
    let lens = numbers(1)?;
    let lowers = if args.len() > 2 { numbers(2)? } else { vec![1; lens.len()] };
    if lens.len() > MAX_ARRAY_DIMENSIONS {
        return Err(too_many_dimensions(lens.len()));
    }
    if lens.len() != lowers.len() {
        return Err(wrong("Low bound array has different size than dimensions array."));
    }
    let dimensions = lens.iter().zip(lowers).map(|(len, lower)| Dimension { len: *len, lower });
    let sizes = lens.iter().map(|len| usize::try_from(*len).unwrap_or(usize::MAX));
    let count = if lens.is_empty() { 0 } else { sizes.fold(1usize, usize::saturating_mul) };
    ctx.reserve_elements(count)?;
    let value = args.first().unwrap_or(&Datum::Null);
    ctx.reserve(count.saturating_mul(heap_bytes(value)))?;
    Array::shaped(vec![value.clone(); count], dimensions.collect()).map(Datum::Array)
}

/// Splits a string into rows.
fn text_rows(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let Datum::Array(parts) = from_string(ctx, args)? else {
        return Ok(Box::new(std::iter::empty()));
    };
    Ok(Box::new((0..).map_while(move |at: usize| parts.get(at).map(|part| Ok(vec![part.clone()])))))
}

/// Counts the sorted thresholds that are at or below the value.
fn bucket(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (Some(value), bounds) = (args.first(), values(args, 1)?) else { return Ok(Datum::Null) };
    if array(args, 1)?.is_nested() {
        let text = "thresholds must be one-dimensional array";
        return Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, text));
    }
    if bounds.iter().any(Datum::is_null) {
        let text = "thresholds array must not contain NULLs";
        return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text));
    }
    Ok(Datum::Int4(bounds.partition_point(|bound| bound.compare(value).is_le()) as i32))
}

fn nulls(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Int4(args.iter().filter(|value| value.is_null()).count() as i32))
}

fn non_nulls(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Int4(args.iter().filter(|value| !value.is_null()).count() as i32))
}

fn dims(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let dimensions = array(args, 0)?.dimensions(1).into_owned();
    let shown = |found: &Dimension| format!("[{}:{}]", found.lower, found.upper());
    match dimensions.as_slice() {
        [] => Ok(Datum::Null),
        dimensions => Ok(Datum::text(dimensions.iter().map(shown).collect::<String>())),
    }
}

/// Array and set-returning functions, by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(376, "string_to_array", &[TEXT, TEXT, TEXT], TEXT_ARRAY, from_string).lenient(),
    scalar(378, "array_append", &[ANY_COMPATIBLE_ARRAY, ANY_COMPATIBLE], ANY_COMPATIBLE_ARRAY, append).lenient(),
    scalar(379, "array_prepend", &[ANY_COMPATIBLE, ANY_COMPATIBLE_ARRAY], ANY_COMPATIBLE_ARRAY, prepend).lenient(),
    scalar(383, "array_cat", &[ANY_COMPATIBLE_ARRAY, ANY_COMPATIBLE_ARRAY], ANY_COMPATIBLE_ARRAY, cat).lenient(),
    scalar(384, "array_to_string", &[ANY_ARRAY, TEXT, TEXT], TEXT, to_string).stable().lenient(),
    scalar(394, "string_to_array", &[TEXT, TEXT], TEXT_ARRAY, from_string).lenient(),
    scalar(395, "array_to_string", &[ANY_ARRAY, TEXT], TEXT, to_string).stable(),
    scalar(438, "num_nulls", &[ANY], INT4, nulls).lenient().variadic(),
    scalar(440, "num_nonnulls", &[ANY], INT4, non_nulls).lenient().variadic(),
    scalar(747, "array_dims", &[ANY_ARRAY], TEXT, dims),
    scalar(748, "array_ndims", &[ANY_ARRAY], INT4, dimensions),
    set(938, "generate_series", &[TIMESTAMP, TIMESTAMP, INTERVAL], TIMESTAMP, series_timestamp, &["generate_series"]),
    set(939, "generate_series", &[TIMESTAMPTZ, TIMESTAMPTZ, INTERVAL], TIMESTAMPTZ, series_timestamptz, &["generate_series"]).stable(),
    set(1066, "generate_series", &[INT4, INT4, INT4], INT4, series_int4, &["generate_series"]),
    set(1067, "generate_series", &[INT4, INT4], INT4, series_int4, &["generate_series"]),
    set(1068, "generate_series", &[INT8, INT8, INT8], INT8, series_int8, &["generate_series"]),
    set(1069, "generate_series", &[INT8, INT8], INT8, series_int8, &["generate_series"]),
    set(1191, "generate_subscripts", &[ANY_ARRAY, INT4, BOOL], INT4, subscripts, &["generate_subscripts"]),
    set(1192, "generate_subscripts", &[ANY_ARRAY, INT4], INT4, subscripts, &["generate_subscripts"]),
    scalar(1286, "array_fill", &[ANY_ELEMENT, INT4_ARRAY, INT4_ARRAY], ANY_ARRAY, fill).lenient(),
    scalar(1193, "array_fill", &[ANY_ELEMENT, INT4_ARRAY], ANY_ARRAY, fill).lenient(),
    scalar(2091, "array_lower", &[ANY_ARRAY, INT4], INT4, lower),
    scalar(2092, "array_upper", &[ANY_ARRAY, INT4], INT4, upper),
    scalar(2176, "array_length", &[ANY_ARRAY, INT4], INT4, length),
    set(2331, "unnest", &[ANY_ARRAY], ANY_ELEMENT, unnest, &["unnest"]),
    scalar(2747, "arrayoverlap", &[ANY_ARRAY, ANY_ARRAY], BOOL, overlap),
    scalar(2748, "arraycontains", &[ANY_ARRAY, ANY_ARRAY], BOOL, contains),
    scalar(2749, "arraycontained", &[ANY_ARRAY, ANY_ARRAY], BOOL, contained),
    scalar(3167, "array_remove", &[ANY_COMPATIBLE_ARRAY, ANY_COMPATIBLE], ANY_COMPATIBLE_ARRAY, remove).lenient(),
    scalar(3168, "array_replace", &[ANY_COMPATIBLE_ARRAY, ANY_COMPATIBLE, ANY_COMPATIBLE], ANY_COMPATIBLE_ARRAY, replace).lenient(),
    scalar(3179, "cardinality", &[ANY_ARRAY], INT4, cardinality),
    scalar(3218, "width_bucket", &[ANY_COMPATIBLE, ANY_COMPATIBLE_ARRAY], INT4, bucket),
    set(3259, "generate_series", &[NUMERIC, NUMERIC, NUMERIC], NUMERIC, series_numeric, &["generate_series"]),
    set(3260, "generate_series", &[NUMERIC, NUMERIC], NUMERIC, series_numeric, &["generate_series"]),
    set(6274, "generate_series", &[TIMESTAMPTZ, TIMESTAMPTZ, INTERVAL, TEXT], TIMESTAMPTZ, series_timestamptz, &["generate_series"]),
    scalar(3277, "array_position", &[ANY_COMPATIBLE_ARRAY, ANY_COMPATIBLE], INT4, position).lenient(),
    scalar(3278, "array_position", &[ANY_COMPATIBLE_ARRAY, ANY_COMPATIBLE, INT4], INT4, position).lenient(),
    scalar(3279, "array_positions", &[ANY_COMPATIBLE_ARRAY, ANY_COMPATIBLE], INT4_ARRAY, positions).lenient(),
    set(6160, "string_to_table", &[TEXT, TEXT], TEXT, text_rows, &["string_to_table"]).lenient(),
    set(6161, "string_to_table", &[TEXT, TEXT, TEXT], TEXT, text_rows, &["string_to_table"]).lenient(),
    set(13208, "_pg_expandarray", &[ANY_ARRAY], RECORD, expand, &["x", "n"]),
    scalar(6172, "trim_array", &[ANY_ARRAY, INT4], ANY_ARRAY, trim),
];
