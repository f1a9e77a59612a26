//! Aggregates.

use std::collections::VecDeque;

use sql_catalog::function::MAX_VALUE_LEN;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::{datum_bytes, heap_bytes};
use sql_values::types::{Array, Datum, Interval, Numeric, SqlType, datetime};

use super::arithmetic::{float_overflow, out_of_range};
use super::signature::*;
use super::{Accumulator, EvalContext, Function, ParamType};

const TID: ParamType = ParamType::Exact(SqlType::Tid);

pub(super) fn first(args: &[Datum]) -> &Datum {
    args.first().unwrap_or(&Datum::Null)
}

/// `count(*)` and `count(any)`.
#[derive(Default)]
struct Count {
    /// True to also count rows whose argument is NULL.
    every_row: bool,
    count: i64,
}

impl Accumulator for Count {
    fn add(&mut self, _: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        self.count += i64::from(self.every_row || !first(args).is_null());
        Ok(())
    }
    fn finish(&mut self, _: &EvalContext<'_>) -> SqlResult<Datum> {
        Ok(Datum::Int8(self.count))
    }
    fn goes_on(&self) -> bool {
        true
    }
    fn remove(&mut self, _: &EvalContext<'_>, args: &[Datum]) -> SqlResult<bool> {
        self.count -= i64::from(self.every_row || !first(args).is_null());
        Ok(true)
    }
}

fn count_rows() -> Box<dyn Accumulator> {
    Box::new(Count { every_row: true, count: 0 })
}

fn count() -> Box<dyn Accumulator> {
    Box::<Count>::default()
}

/// The result to compute from the sum and count of integers.
#[derive(Clone, Copy)]
enum IntResult {
    /// `bigint`.
    Sum,
    /// `numeric`, which cannot overflow.
    WideSum,
    /// `numeric`.
    Mean,
}

/// Sums of integers. 2^64 values of 64 bits fit into 128.
struct IntSum {
    sum: i128,
    count: i64,
    result: IntResult,
}

impl Accumulator for IntSum {
    fn add(&mut self, _: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        if let Some(value) = first(args).as_i64() {
            self.sum += i128::from(value);
            self.count += 1;
        }
        Ok(())
    }
    fn finish(&mut self, ctx: &EvalContext<'_>) -> SqlResult<Datum> {
        if self.count == 0 {
            return Ok(Datum::Null);
        }
        match self.result {
            IntResult::Sum => {
                i64::try_from(self.sum).map(Datum::Int8).map_err(|_| out_of_range("bigint"))
            }
            IntResult::WideSum => Ok(Datum::Numeric(Numeric::from_i128(self.sum))),
            IntResult::Mean => {
                let count = Numeric::from(self.count);
                let mean = Numeric::from_i128(self.sum).div(&count, ctx.interrupt)?;
                Ok(Datum::Numeric(mean))
            }
        }
    }
    fn goes_on(&self) -> bool {
        true
    }
    fn remove(&mut self, _: &EvalContext<'_>, args: &[Datum]) -> SqlResult<bool> {
        if let Some(value) = first(args).as_i64() {
            self.sum -= i128::from(value);
            self.count -= 1;
        }
        Ok(true)
    }
}

fn int_sum(result: IntResult) -> Box<dyn Accumulator> {
    Box::new(IntSum { sum: 0, count: 0, result })
}

fn sum_int() -> Box<dyn Accumulator> {
    int_sum(IntResult::Sum)
}

fn sum_int8() -> Box<dyn Accumulator> {
    int_sum(IntResult::WideSum)
}

fn avg_int() -> Box<dyn Accumulator> {
    int_sum(IntResult::Mean)
}

/// Tracks the largest scale among the inputs, which determines the result's scale. It becomes
/// unknown when the last input with that scale is removed.
#[derive(Default)]
pub(super) struct Scale {
    most: u16,
    numbers: u64,
}

impl Scale {
    pub(super) fn add(&mut self, value: &Numeric) {
        match value.scale.cmp(&self.most) {
            std::cmp::Ordering::Less => {}
            std::cmp::Ordering::Equal => self.numbers += 1,
            std::cmp::Ordering::Greater => *self = Scale { most: value.scale, numbers: 1 },
        }
    }

    /// Returns false if the value cannot be removed, as is always the case for NaN and infinities.
    pub(super) fn remove(&mut self, value: &Numeric) -> bool {
        if !value.is_finite() {
            return false;
        }
        if self.most > 0 && value.scale == self.most {
            self.numbers -= 1;
            return self.numbers > 0;
        }
        true
    }
}

/// Sum or mean of numerics.
struct NumericSum {
    sum: Numeric,
    count: i64,
    scale: Scale,
    mean: bool,
}

impl Accumulator for NumericSum {
    fn held(&self) -> usize {
        2 * self.sum.digits.len()
    }
    fn add(&mut self, _: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        if let Datum::Numeric(value) = first(args) {
            self.sum = self.sum.add(value)?;
            self.count += 1;
            self.scale.add(value);
        }
        Ok(())
    }
    fn goes_on(&self) -> bool {
        true
    }
    fn remove(&mut self, _: &EvalContext<'_>, args: &[Datum]) -> SqlResult<bool> {
        let Datum::Numeric(value) = first(args) else { return Ok(true) };
        if !self.scale.remove(value) {
            return Ok(false);
        }
        self.sum = self.sum.sub(value)?;
        self.count -= 1;
        Ok(true)
    }
    fn finish(&mut self, ctx: &EvalContext<'_>) -> SqlResult<Datum> {
        if self.count == 0 {
            return Ok(Datum::Null);
        }
        if self.mean {
            return self.sum.div(&Numeric::from(self.count), ctx.interrupt).map(Datum::Numeric);
        }
        Ok(Datum::Numeric(self.sum.clone()))
    }
}

fn numeric_sum(mean: bool) -> Box<dyn Accumulator> {
    Box::new(NumericSum { sum: Numeric::ZERO, count: 0, scale: Scale::default(), mean })
}

fn sum_numeric() -> Box<dyn Accumulator> {
    numeric_sum(false)
}

fn avg_numeric() -> Box<dyn Accumulator> {
    numeric_sum(true)
}

/// The result to compute from the sum and count of floats.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FloatResult {
    /// `real`.
    SumShort,
    /// `double precision`.
    Sum,
    /// `double precision`.
    Mean,
}

/// Sums of floats.
struct FloatSum {
    sum: f64,
    squares: f64,
    infinite: bool,
    count: i64,
    result: FloatResult,
}

impl Accumulator for FloatSum {
    fn add(&mut self, _: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        let Some(value) = first(args).as_f64() else { return Ok(()) };
        self.infinite |= !value.is_finite();
        self.sum += value;
        if self.result == FloatResult::SumShort {
            // A sum of `real` values is rounded to `real` at every step.
            self.sum = f64::from(self.sum as f32);
        }
        self.count += 1;
        let fits = self.result != FloatResult::Mean
            || sql_values::types::add_deviation(&mut self.squares, value, self.sum, self.count);
        if self.sum.is_infinite() && !self.infinite || !fits {
            return Err(float_overflow());
        }
        Ok(())
    }
    fn finish(&mut self, _: &EvalContext<'_>) -> SqlResult<Datum> {
        Ok(match self.result {
            _ if self.count == 0 => Datum::Null,
            FloatResult::SumShort => Datum::Float4(self.sum as f32),
            FloatResult::Sum => Datum::Float8(self.sum),
            FloatResult::Mean => Datum::Float8(self.sum / self.count as f64),
        })
    }
    fn goes_on(&self) -> bool {
        true
    }
}

fn float_sum(result: FloatResult) -> Box<dyn Accumulator> {
    // As in PostgreSQL a sum begins with its first value, which may be -0, and a mean with 0.
    let sum = if result == FloatResult::Mean { 0.0 } else { -0.0 };
    Box::new(FloatSum { sum, squares: 0.0, infinite: false, count: 0, result })
}

fn sum_float4() -> Box<dyn Accumulator> {
    float_sum(FloatResult::SumShort)
}

fn sum_float8() -> Box<dyn Accumulator> {
    float_sum(FloatResult::Sum)
}

fn avg_float() -> Box<dyn Accumulator> {
    float_sum(FloatResult::Mean)
}

/// Sum or mean of intervals.
#[derive(Default)]
struct IntervalSum {
    sum: Interval,
    count: i64,
    mean: bool,
}

impl Accumulator for IntervalSum {
    fn add(&mut self, _: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        if first(args).is_null() {
            return Ok(());
        }
        let value = interval(args, 0)?;
        self.sum = self.sum.checked_add(value).ok_or_else(datetime::interval_out_of_range)?;
        self.count += 1;
        Ok(())
    }
    fn finish(&mut self, _: &EvalContext<'_>) -> SqlResult<Datum> {
        if self.count == 0 {
            return Ok(Datum::Null);
        }
        if !self.mean {
            return Ok(self.sum.into());
        }
        let mean = self.sum.checked_div(self.count as f64);
        mean.map(Datum::from).ok_or_else(datetime::interval_out_of_range)
    }
    fn goes_on(&self) -> bool {
        true
    }
    fn remove(&mut self, _: &EvalContext<'_>, args: &[Datum]) -> SqlResult<bool> {
        if first(args).is_null() {
            return Ok(true);
        }
        let without = interval(args, 0)?.checked_neg().and_then(|back| self.sum.checked_add(back));
        let Some(sum) = without else { return Ok(false) };
        self.sum = sum;
        self.count -= 1;
        Ok(true)
    }
}

fn sum_interval() -> Box<dyn Accumulator> {
    Box::<IntervalSum>::default()
}

fn avg_interval() -> Box<dyn Accumulator> {
    Box::new(IntervalSum { mean: true, ..IntervalSum::default() })
}

/// The least or the greatest value.
struct MinMax {
    best: Datum,
    greatest: bool,
    /// True for `character`, which ignores trailing spaces.
    padded: bool,
    candidates: Option<Candidates>,
}

/// Monotonic queue for a sliding window: the values that beat all later values, with their sequence
/// numbers. The front is the current extreme.
#[derive(Default)]
struct Candidates {
    values: VecDeque<(u64, Datum)>,
    added: u64,
    removed: u64,
}

impl MinMax {
    fn boxed(greatest: bool, padded: bool) -> Box<dyn Accumulator> {
        Box::new(MinMax { best: Datum::Null, greatest, padded, candidates: None })
    }

    /// True if `value` replaces the earlier value `other`. Among equal values (`1.0`, `1.00`) the
    /// last wins, except for `character`, where the first wins.
    fn beats(&self, value: &Datum, other: &Datum) -> bool {
        let order = match (other, value) {
            (Datum::Text(other), Datum::Text(value)) if self.padded => {
                value.trim_end_matches(' ').cmp(other.trim_end_matches(' '))
            }
            (other, value) => value.compare(other),
        };
        match (order, self.greatest) {
            (std::cmp::Ordering::Equal, _) => !self.padded,
            (order, true) => order.is_gt(),
            (order, false) => order.is_lt(),
        }
    }
}

impl Accumulator for MinMax {
    fn add(&mut self, _: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        let value = first(args);
        if value.is_null() {
            return Ok(());
        }
        if let Some(mut candidates) = self.candidates.take() {
            while candidates.values.back().is_some_and(|(_, last)| self.beats(value, last)) {
                candidates.values.pop_back();
            }
            candidates.values.push_back((candidates.added, value.clone()));
            candidates.added += 1;
            self.candidates = Some(candidates);
        } else if self.best.is_null() || self.beats(value, &self.best) {
            self.best = value.clone();
        }
        Ok(())
    }
    fn finish(&mut self, _: &EvalContext<'_>) -> SqlResult<Datum> {
        let Some(candidates) = &self.candidates else { return Ok(self.best.clone()) };
        Ok(candidates.values.front().map_or(Datum::Null, |(_, best)| best.clone()))
    }
    fn held(&self) -> usize {
        // The candidates share their heap data with the rows.
        let candidates = self.candidates.as_ref().map_or(0, |candidates| candidates.values.len());
        heap_bytes(&self.best) + candidates * size_of::<(u64, Datum)>()
    }
    fn goes_on(&self) -> bool {
        true
    }
    fn slide(&mut self) {
        self.candidates = Some(Candidates::default());
    }
    fn remove(&mut self, _: &EvalContext<'_>, args: &[Datum]) -> SqlResult<bool> {
        let Some(candidates) = &mut self.candidates else { return Ok(false) };
        if !first(args).is_null() {
            if candidates.values.front().is_some_and(|(number, _)| *number == candidates.removed) {
                candidates.values.pop_front();
            }
            candidates.removed += 1;
        }
        Ok(true)
    }
}

fn min() -> Box<dyn Accumulator> {
    MinMax::boxed(false, false)
}

fn max() -> Box<dyn Accumulator> {
    MinMax::boxed(true, false)
}

fn min_padded() -> Box<dyn Accumulator> {
    MinMax::boxed(false, true)
}

fn max_padded() -> Box<dyn Accumulator> {
    MinMax::boxed(true, true)
}

/// Keeps the first value that is not NULL.
struct First(Datum);

impl Accumulator for First {
    fn add(&mut self, _: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        if let (Datum::Null, Some(value)) = (&self.0, args.first()) {
            self.0 = value.clone();
        }
        Ok(())
    }

    fn finish(&mut self, _: &EvalContext<'_>) -> SqlResult<Datum> {
        Ok(self.0.clone())
    }

    fn held(&self) -> usize {
        heap_bytes(&self.0)
    }

    fn goes_on(&self) -> bool {
        true
    }
}

/// Folds the non-NULL values with a binary function.
struct Fold {
    value: Option<Datum>,
    with: fn(&Datum, &Datum) -> Datum,
}

impl Accumulator for Fold {
    fn add(&mut self, _: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        let value = first(args);
        if !value.is_null() {
            self.value = Some(match &self.value {
                Some(so_far) => (self.with)(so_far, value),
                None => value.clone(),
            });
        }
        Ok(())
    }
    fn finish(&mut self, _: &EvalContext<'_>) -> SqlResult<Datum> {
        Ok(self.value.clone().unwrap_or(Datum::Null))
    }
    fn goes_on(&self) -> bool {
        true
    }
}

fn fold(with: fn(&Datum, &Datum) -> Datum) -> Box<dyn Accumulator> {
    Box::new(Fold { value: None, with })
}

/// `bool_and` and `bool_or`.
struct BoolAggregate {
    /// Counts of true and false inputs.
    yes: u64,
    no: u64,
    all: bool,
}

impl Accumulator for BoolAggregate {
    fn add(&mut self, _: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        self.yes += u64::from(matches!(first(args), Datum::Bool(true)));
        self.no += u64::from(matches!(first(args), Datum::Bool(false)));
        Ok(())
    }
    fn finish(&mut self, _: &EvalContext<'_>) -> SqlResult<Datum> {
        Ok(match self.all {
            _ if self.yes + self.no == 0 => Datum::Null,
            true => Datum::Bool(self.no == 0),
            false => Datum::Bool(self.yes > 0),
        })
    }
    fn goes_on(&self) -> bool {
        true
    }
    fn remove(&mut self, _: &EvalContext<'_>, args: &[Datum]) -> SqlResult<bool> {
        self.yes -= u64::from(matches!(first(args), Datum::Bool(true)));
        self.no -= u64::from(matches!(first(args), Datum::Bool(false)));
        Ok(true)
    }
}

fn bool_and() -> Box<dyn Accumulator> {
    Box::new(BoolAggregate { yes: 0, no: 0, all: true })
}

fn bool_or() -> Box<dyn Accumulator> {
    Box::new(BoolAggregate { yes: 0, no: 0, all: false })
}

/// Applies `with` to two integers of the same width.
fn bits(a: &Datum, b: &Datum, with: fn(i64, i64) -> i64) -> Datum {
    match (a, b) {
        (Datum::Int2(a), Datum::Int2(b)) => Datum::Int2(with(i64::from(*a), i64::from(*b)) as i16),
        (Datum::Int4(a), Datum::Int4(b)) => Datum::Int4(with(i64::from(*a), i64::from(*b)) as i32),
        (Datum::Int8(a), Datum::Int8(b)) => Datum::Int8(with(*a, *b)),
        _ => Datum::Null,
    }
}

fn bit_and() -> Box<dyn Accumulator> {
    fold(|a, b| bits(a, b, |a, b| a & b))
}

fn bit_or() -> Box<dyn Accumulator> {
    fold(|a, b| bits(a, b, |a, b| a | b))
}

fn bit_xor() -> Box<dyn Accumulator> {
    fold(|a, b| bits(a, b, |a, b| a ^ b))
}

/// `string_agg`.
#[derive(Default)]
struct Join {
    text: Option<String>,
}

impl Accumulator for Join {
    fn add(&mut self, ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        let (Datum::Text(value), separator) = (first(args), args.get(1)) else { return Ok(()) };
        let so_far = self.text.as_ref().map_or(0, String::len);
        if so_far + value.len() > MAX_VALUE_LEN {
            return ctx.reserve(usize::MAX);
        }
        match &mut self.text {
            Some(text) => {
                if let Some(Datum::Text(separator)) = separator {
                    text.push_str(separator);
                }
                text.push_str(value);
            }
            None => self.text = Some(value.to_string()),
        }
        Ok(())
    }
    fn finish(&mut self, ctx: &EvalContext<'_>) -> SqlResult<Datum> {
        let Some(text) = self.text.take() else { return Ok(Datum::Null) };
        ctx.reserve(text.len())?;
        Ok(Datum::text(text))
    }
    fn held(&self) -> usize {
        self.text.as_ref().map_or(0, String::capacity)
    }
}

fn string_agg() -> Box<dyn Accumulator> {
    Box::<Join>::default()
}

/// `array_agg`, which keeps NULLs.
#[derive(Default)]
struct Collect {
    values: Vec<Datum>,
    held: usize,
}

impl Accumulator for Collect {
    fn add(&mut self, _: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        self.values.push(first(args).clone());
        self.held += datum_bytes(first(args));
        Ok(())
    }
    fn held(&self) -> usize {
        self.held
    }
    fn finish(&mut self, ctx: &EvalContext<'_>) -> SqlResult<Datum> {
        if self.values.is_empty() {
            return Ok(Datum::Null);
        }
        ctx.reserve_elements(self.values.len())?;
        Ok(Datum::Array(std::mem::take(&mut self.values).into()))
    }
}

/// `array_agg` over arrays. The result has one more dimension.
#[derive(Default)]
struct CollectArrays(Collect);

impl Accumulator for CollectArrays {
    fn add(&mut self, ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        let refuse = |state, text| Err(SqlError::new(state, text));
        match (first(args), self.0.values.first()) {
            (Datum::Array(part), _) if part.is_empty() => {
                refuse(SqlState::ARRAY_SUBSCRIPT_ERROR, "cannot accumulate empty arrays")
            }
            (Datum::Array(part), Some(Datum::Array(known)))
                if part.dimensions(1) != known.dimensions(1) =>
            {
                let text = "cannot accumulate arrays of different dimensionality";
                refuse(SqlState::ARRAY_SUBSCRIPT_ERROR, text)
            }
            (Datum::Array(_), _) => self.0.add(ctx, args),
            _ => refuse(SqlState::NULL_VALUE_NOT_ALLOWED, "cannot accumulate null arrays"),
        }
    }
    fn held(&self) -> usize {
        self.0.held
    }
    fn finish(&mut self, ctx: &EvalContext<'_>) -> SqlResult<Datum> {
        if self.0.values.is_empty() {
            return Ok(Datum::Null);
        }
        ctx.reserve(self.0.held)?;
        Array::nested(&std::mem::take(&mut self.0.values)).map(Datum::Array)
    }
}

fn array_agg_arrays() -> Box<dyn Accumulator> {
    Box::<CollectArrays>::default()
}

fn array_agg() -> Box<dyn Accumulator> {
    Box::<Collect>::default()
}

const MONEY: ParamType = ParamType::Exact(SqlType::Money);
const PG_LSN: ParamType = ParamType::Exact(SqlType::PgLsn);
const TIMETZ: ParamType = ParamType::Exact(SqlType::TimeTz(None));

/// Aggregates, by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    aggregate(2050, "max", &[ANY_ARRAY], ANY_ARRAY, max),
    aggregate(2051, "min", &[ANY_ARRAY], ANY_ARRAY, min),
    aggregate(2100, "avg", &[INT8], NUMERIC, avg_int),
    aggregate(2101, "avg", &[INT4], NUMERIC, avg_int),
    aggregate(2102, "avg", &[INT2], NUMERIC, avg_int),
    aggregate(2103, "avg", &[NUMERIC], NUMERIC, avg_numeric),
    aggregate(2104, "avg", &[FLOAT4], FLOAT8, avg_float),
    aggregate(2105, "avg", &[FLOAT8], FLOAT8, avg_float),
    aggregate(2106, "avg", &[INTERVAL], INTERVAL, avg_interval),
    aggregate(2107, "sum", &[INT8], NUMERIC, sum_int8),
    aggregate(2108, "sum", &[INT4], INT8, sum_int),
    aggregate(2109, "sum", &[INT2], INT8, sum_int),
    aggregate(2110, "sum", &[FLOAT4], FLOAT4, sum_float4),
    aggregate(2111, "sum", &[FLOAT8], FLOAT8, sum_float8),
    aggregate(2113, "sum", &[INTERVAL], INTERVAL, sum_interval),
    aggregate(2114, "sum", &[NUMERIC], NUMERIC, sum_numeric),
    aggregate(2115, "max", &[INT8], INT8, max),
    aggregate(2116, "max", &[INT4], INT4, max),
    aggregate(2117, "max", &[INT2], INT2, max),
    aggregate(2118, "max", &[OID], OID, max),
    aggregate(2119, "max", &[FLOAT4], FLOAT4, max),
    aggregate(2120, "max", &[FLOAT8], FLOAT8, max),
    aggregate(2122, "max", &[DATE], DATE, max),
    aggregate(2123, "max", &[TIME], TIME, max),
    aggregate(2124, "max", &[TIMETZ], TIMETZ, max),
    aggregate(2125, "max", &[MONEY], MONEY, max),
    aggregate(2126, "max", &[TIMESTAMP], TIMESTAMP, max),
    aggregate(2127, "max", &[TIMESTAMPTZ], TIMESTAMPTZ, max),
    aggregate(2128, "max", &[INTERVAL], INTERVAL, max),
    aggregate(2129, "max", &[TEXT], TEXT, max),
    aggregate(2130, "max", &[NUMERIC], NUMERIC, max),
    aggregate(2131, "min", &[INT8], INT8, min),
    aggregate(2132, "min", &[INT4], INT4, min),
    aggregate(2133, "min", &[INT2], INT2, min),
    aggregate(2134, "min", &[OID], OID, min),
    aggregate(2135, "min", &[FLOAT4], FLOAT4, min),
    aggregate(2136, "min", &[FLOAT8], FLOAT8, min),
    aggregate(2138, "min", &[DATE], DATE, min),
    aggregate(2139, "min", &[TIME], TIME, min),
    aggregate(2140, "min", &[TIMETZ], TIMETZ, min),
    aggregate(2141, "min", &[MONEY], MONEY, min),
    aggregate(2142, "min", &[TIMESTAMP], TIMESTAMP, min),
    aggregate(2143, "min", &[TIMESTAMPTZ], TIMESTAMPTZ, min),
    aggregate(2144, "min", &[INTERVAL], INTERVAL, min),
    aggregate(2145, "min", &[TEXT], TEXT, min),
    aggregate(2146, "min", &[NUMERIC], NUMERIC, min),
    aggregate(2147, "count", &[ANY], INT8, count),
    aggregate(2236, "bit_and", &[INT2], INT2, bit_and),
    aggregate(2237, "bit_or", &[INT2], INT2, bit_or),
    aggregate(2238, "bit_and", &[INT4], INT4, bit_and),
    aggregate(2239, "bit_or", &[INT4], INT4, bit_or),
    aggregate(2240, "bit_and", &[INT8], INT8, bit_and),
    aggregate(2241, "bit_or", &[INT8], INT8, bit_or),
    aggregate(3564, "max", &[INET], INET, max),
    aggregate(3565, "min", &[INET], INET, min),
    aggregate(3526, "max", &[ANY_ENUM], ANY_ENUM, max),
    aggregate(3527, "min", &[ANY_ENUM], ANY_ENUM, min),
    aggregate(2244, "max", &[BPCHAR], BPCHAR, max_padded),
    aggregate(2245, "min", &[BPCHAR], BPCHAR, min_padded),
    aggregate(2335, "array_agg", &[ANY_NON_ARRAY], ANY_ARRAY, array_agg),
    aggregate(2517, "bool_and", &[BOOL], BOOL, bool_and),
    aggregate(2518, "bool_or", &[BOOL], BOOL, bool_or),
    aggregate(2519, "every", &[BOOL], BOOL, bool_and),
    aggregate(2803, "count", &[], INT8, count_rows),
    aggregate(3538, "string_agg", &[TEXT, TEXT], TEXT, string_agg),
    aggregate(4053, "array_agg", &[ANY_ARRAY], ANY_ARRAY, array_agg_arrays),
    aggregate(2797, "max", &[TID], TID, max),
    aggregate(2798, "min", &[TID], TID, min),
    aggregate(4189, "max", &[PG_LSN], PG_LSN, max),
    aggregate(4190, "min", &[PG_LSN], PG_LSN, min),
    aggregate(5099, "max", &[XID8], XID8, max),
    aggregate(5100, "min", &[XID8], XID8, min),
    aggregate(6291, "any_value", &[ANY_ELEMENT], ANY_ELEMENT, || Box::new(First(Datum::Null))),
    aggregate(6395, "max", &[BYTEA], BYTEA, max),
    aggregate(6396, "min", &[BYTEA], BYTEA, min),
    aggregate(6164, "bit_xor", &[INT2], INT2, bit_xor),
    aggregate(6165, "bit_xor", &[INT4], INT4, bit_xor),
    aggregate(6166, "bit_xor", &[INT8], INT8, bit_xor),
];
