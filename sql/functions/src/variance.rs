//! Variance and standard deviation aggregates.

use sql_values::error::SqlResult;
use sql_values::types::{Datum, Numeric, WideNumeric};

use super::aggregate::{Scale, first};
use super::arithmetic::float_overflow;
use super::signature::*;
use super::{Accumulator, EvalContext, Function};

/// Exact variance and standard deviation for integers and numerics.
struct NumericVariance {
    count: i64,
    sum: WideNumeric,
    squares: WideNumeric,
    scale: Scale,
    spread: Statistic,
}

/// The statistic to compute.
#[derive(Clone, Copy)]
struct Statistic {
    /// True for the sample statistic, which divides by n - 1.
    sample: bool,
    /// True for the standard deviation, false for the variance.
    deviation: bool,
}

/// An integer or a numeric as a numeric; none if it is NULL.
fn exact(value: &Datum) -> Option<Numeric> {
    match value {
        Datum::Null => None,
        Datum::Numeric(value) => Some(value.clone()),
        other => Some(Numeric::from(other.as_i64().unwrap_or(0))),
    }
}

impl Accumulator for NumericVariance {
    fn held(&self) -> usize {
        self.sum.bytes() + self.squares.bytes()
    }
    fn add(&mut self, ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        let Some(value) = exact(first(args)) else { return Ok(()) };
        self.count += 1;
        self.scale.add(&value);
        let value = WideNumeric::from(&value);
        self.squares = self.squares.plus(&value.times(&value, ctx.interrupt)?);
        self.sum = self.sum.plus(&value);
        Ok(())
    }
    fn goes_on(&self) -> bool {
        true
    }
    fn remove(&mut self, ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<bool> {
        let Some(value) = exact(first(args)) else { return Ok(true) };
        if !self.scale.remove(&value) {
            return Ok(false);
        }
        self.count -= 1;
        let value = WideNumeric::from(&value);
        self.squares = self.squares.minus(&value.times(&value, ctx.interrupt)?);
        self.sum = self.sum.minus(&value);
        Ok(true)
    }
    fn finish(&mut self, ctx: &EvalContext<'_>) -> SqlResult<Datum> {
        if self.count == 0 || (self.spread.sample && self.count == 1) {
            return Ok(Datum::Null);
        }
        let wide = |count: i64| WideNumeric::from(&Numeric::from(count));
        let count = wide(self.count);
        let within = ctx.interrupt;
        let above = count.times(&self.squares, within)?.minus(&self.sum.times(&self.sum, within)?);
        if above.is_at_most_zero() {
            return Ok(Datum::Numeric(Numeric::ZERO));
        }
        let below = wide(self.count - i64::from(self.spread.sample)).times(&count, within)?;
        let variance = above.over(&below, within)?;
        let scale = i32::from(variance.scale);
        let value = if self.spread.deviation { variance.root(scale, within)? } else { variance };
        Ok(Datum::Numeric(value))
    }
}

/// Variance and standard deviation for floats, using the Youngs-Cramer algorithm.
struct FloatVariance {
    count: f64,
    sum: f64,
    squares: f64,
    infinite: bool,
    spread: Statistic,
}

impl Accumulator for FloatVariance {
    fn add(&mut self, _: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        let Some(value) = first(args).as_f64() else { return Ok(()) };
        self.count += 1.0;
        self.sum += value;
        self.infinite |= value.is_infinite();
        if self.count > 1.0 {
            let distance = value * self.count - self.sum;
            self.squares += distance * distance / (self.count * (self.count - 1.0));
            if self.sum.is_infinite() || self.squares.is_infinite() {
                if value.is_finite() && !self.infinite {
                    return Err(float_overflow());
                }
                self.squares = f64::NAN;
            }
        } else if !value.is_finite() {
            self.squares = f64::NAN;
        }
        Ok(())
    }
    fn finish(&mut self, _: &EvalContext<'_>) -> SqlResult<Datum> {
        let below = if self.spread.sample { self.count - 1.0 } else { self.count };
        if below <= 0.0 {
            return Ok(Datum::Null);
        }
        let variance = self.squares / below;
        Ok(Datum::Float8(if self.spread.deviation { variance.sqrt() } else { variance }))
    }
    fn goes_on(&self) -> bool {
        true
    }
}

fn numeric_spread<const SAMPLE: bool, const DEVIATION: bool>() -> Box<dyn Accumulator> {
    let spread = Statistic { sample: SAMPLE, deviation: DEVIATION };
    let sum = Numeric::ZERO;
    let squares = Numeric::ZERO;
    let scale = Scale::default();
    let sum = WideNumeric::from(&sum);
    let squares = WideNumeric::from(&squares);
    Box::new(NumericVariance { count: 0, sum, squares, scale, spread })
}

fn float_spread<const SAMPLE: bool, const DEVIATION: bool>() -> Box<dyn Accumulator> {
    let spread = Statistic { sample: SAMPLE, deviation: DEVIATION };
    Box::new(FloatVariance { count: 0.0, sum: 0.0, squares: 0.0, infinite: false, spread })
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    aggregate(2148, "variance", &[INT8], NUMERIC, numeric_spread::<true, false>),
    aggregate(2149, "variance", &[INT4], NUMERIC, numeric_spread::<true, false>),
    aggregate(2150, "variance", &[INT2], NUMERIC, numeric_spread::<true, false>),
    aggregate(2151, "variance", &[FLOAT4], FLOAT8, float_spread::<true, false>),
    aggregate(2152, "variance", &[FLOAT8], FLOAT8, float_spread::<true, false>),
    aggregate(2153, "variance", &[NUMERIC], NUMERIC, numeric_spread::<true, false>),
    aggregate(2154, "stddev", &[INT8], NUMERIC, numeric_spread::<true, true>),
    aggregate(2155, "stddev", &[INT4], NUMERIC, numeric_spread::<true, true>),
    aggregate(2156, "stddev", &[INT2], NUMERIC, numeric_spread::<true, true>),
    aggregate(2157, "stddev", &[FLOAT4], FLOAT8, float_spread::<true, true>),
    aggregate(2158, "stddev", &[FLOAT8], FLOAT8, float_spread::<true, true>),
    aggregate(2159, "stddev", &[NUMERIC], NUMERIC, numeric_spread::<true, true>),
    aggregate(2641, "var_samp", &[INT8], NUMERIC, numeric_spread::<true, false>),
    aggregate(2642, "var_samp", &[INT4], NUMERIC, numeric_spread::<true, false>),
    aggregate(2643, "var_samp", &[INT2], NUMERIC, numeric_spread::<true, false>),
    aggregate(2644, "var_samp", &[FLOAT4], FLOAT8, float_spread::<true, false>),
    aggregate(2645, "var_samp", &[FLOAT8], FLOAT8, float_spread::<true, false>),
    aggregate(2646, "var_samp", &[NUMERIC], NUMERIC, numeric_spread::<true, false>),
    aggregate(2712, "stddev_samp", &[INT8], NUMERIC, numeric_spread::<true, true>),
    aggregate(2713, "stddev_samp", &[INT4], NUMERIC, numeric_spread::<true, true>),
    aggregate(2714, "stddev_samp", &[INT2], NUMERIC, numeric_spread::<true, true>),
    aggregate(2715, "stddev_samp", &[FLOAT4], FLOAT8, float_spread::<true, true>),
    aggregate(2716, "stddev_samp", &[FLOAT8], FLOAT8, float_spread::<true, true>),
    aggregate(2717, "stddev_samp", &[NUMERIC], NUMERIC, numeric_spread::<true, true>),
    aggregate(2718, "var_pop", &[INT8], NUMERIC, numeric_spread::<false, false>),
    aggregate(2719, "var_pop", &[INT4], NUMERIC, numeric_spread::<false, false>),
    aggregate(2720, "var_pop", &[INT2], NUMERIC, numeric_spread::<false, false>),
    aggregate(2721, "var_pop", &[FLOAT4], FLOAT8, float_spread::<false, false>),
    aggregate(2722, "var_pop", &[FLOAT8], FLOAT8, float_spread::<false, false>),
    aggregate(2723, "var_pop", &[NUMERIC], NUMERIC, numeric_spread::<false, false>),
    aggregate(2724, "stddev_pop", &[INT8], NUMERIC, numeric_spread::<false, true>),
    aggregate(2725, "stddev_pop", &[INT4], NUMERIC, numeric_spread::<false, true>),
    aggregate(2726, "stddev_pop", &[INT2], NUMERIC, numeric_spread::<false, true>),
    aggregate(2727, "stddev_pop", &[FLOAT4], FLOAT8, float_spread::<false, true>),
    aggregate(2728, "stddev_pop", &[FLOAT8], FLOAT8, float_spread::<false, true>),
    aggregate(2729, "stddev_pop", &[NUMERIC], NUMERIC, numeric_spread::<false, true>),
];
