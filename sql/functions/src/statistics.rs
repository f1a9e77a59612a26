//! Regression, covariance and correlation aggregates.

use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::arithmetic::float_overflow;
use super::signature::*;
use super::{Accumulator, EvalContext, Function};

/// Youngs-Cramer sums over (y, x) pairs. The results match PostgreSQL's to the last digit.
struct Pairs {
    count: f64,
    x: f64,
    xx: f64,
    y: f64,
    yy: f64,
    xy: f64,
    result: fn(&Pairs) -> Option<f64>,
}

impl Accumulator for Pairs {
    fn add(&mut self, _: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        let (Some(y), Some(x)) = (args[0].as_f64(), args[1].as_f64()) else { return Ok(()) };
        let x_before = self.x;
        let y_before = self.y;
        self.count += 1.0;
        self.x += x;
        self.y += y;
        if self.count > 1.0 {
            let x_far = x * self.count - self.x;
            let y_far = y * self.count - self.y;
            let scale = 1.0 / (self.count * (self.count - 1.0));
            self.xx += x_far * x_far * scale;
            self.yy += y_far * y_far * scale;
            self.xy += x_far * y_far * scale;
            // An infinite sum is an overflow unless an input was infinite.
            let x_is_finite = x.is_finite() && x_before.is_finite();
            let y_is_finite = y.is_finite() && y_before.is_finite();
            if x_is_finite && (self.x.is_infinite() || self.xx.is_infinite())
                || y_is_finite && (self.y.is_infinite() || self.yy.is_infinite())
                || x_is_finite && y_is_finite && self.xy.is_infinite()
            {
                return Err(float_overflow());
            }
            for sum in [&mut self.xx, &mut self.yy, &mut self.xy] {
                if sum.is_infinite() {
                    *sum = f64::NAN;
                }
            }
        } else {
            if !x.is_finite() {
                self.xx = f64::NAN;
                self.xy = f64::NAN;
            }
            if !y.is_finite() {
                self.yy = f64::NAN;
                self.xy = f64::NAN;
            }
        }
        Ok(())
    }
    fn finish(&mut self, _: &EvalContext<'_>) -> SqlResult<Datum> {
        Ok((self.result)(self).map_or(Datum::Null, Datum::Float8))
    }
    fn goes_on(&self) -> bool {
        true
    }
}

impl Pairs {
    /// The value, if there are pairs.
    fn if_any(&self, value: f64) -> Option<f64> {
        (self.count >= 1.0).then_some(value)
    }
}

fn pairs(result: fn(&Pairs) -> Option<f64>) -> Box<dyn Accumulator> {
    Box::new(Pairs { count: 0.0, x: 0.0, xx: 0.0, y: 0.0, yy: 0.0, xy: 0.0, result })
}

/// `regr_count`.
#[derive(Default)]
struct PairCount(i64);

impl Accumulator for PairCount {
    fn add(&mut self, _: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        self.0 += i64::from(args.iter().all(|arg| !arg.is_null()));
        Ok(())
    }
    fn finish(&mut self, _: &EvalContext<'_>) -> SqlResult<Datum> {
        Ok(Datum::Int8(self.0))
    }
    fn goes_on(&self) -> bool {
        true
    }
    fn remove(&mut self, _: &EvalContext<'_>, args: &[Datum]) -> SqlResult<bool> {
        self.0 -= i64::from(args.iter().all(|arg| !arg.is_null()));
        Ok(true)
    }
}

const PAIR: &[super::ParamType] = &[FLOAT8, FLOAT8];

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    aggregate(2818, "regr_count", PAIR, INT8, || Box::<PairCount>::default()),
    aggregate(2819, "regr_sxx", PAIR, FLOAT8, || pairs(|p| p.if_any(p.xx))),
    aggregate(2820, "regr_syy", PAIR, FLOAT8, || pairs(|p| p.if_any(p.yy))),
    aggregate(2821, "regr_sxy", PAIR, FLOAT8, || pairs(|p| p.if_any(p.xy))),
    aggregate(2822, "regr_avgx", PAIR, FLOAT8, || pairs(|p| p.if_any(p.x / p.count))),
    aggregate(2823, "regr_avgy", PAIR, FLOAT8, || pairs(|p| p.if_any(p.y / p.count))),
    aggregate(2824, "regr_r2", PAIR, FLOAT8, || pairs(|p| match () {
        () if p.count < 1.0 || p.xx == 0.0 => None,
        () if p.yy == 0.0 => Some(1.0),
        () => Some(p.xy * p.xy / (p.xx * p.yy)),
    })),
    aggregate(2825, "regr_slope", PAIR, FLOAT8, || pairs(|p| {
        if p.count < 1.0 || p.xx == 0.0 { None } else { Some(p.xy / p.xx) }
    })),
    aggregate(2826, "regr_intercept", PAIR, FLOAT8, || pairs(|p| {
        if p.count < 1.0 || p.xx == 0.0 { None } else { Some((p.y - p.x * p.xy / p.xx) / p.count) }
    })),
    aggregate(2827, "covar_pop", PAIR, FLOAT8, || pairs(|p| p.if_any(p.xy / p.count))),
    aggregate(2828, "covar_samp", PAIR, FLOAT8, || pairs(|p| {
        if p.count < 2.0 { None } else { Some(p.xy / (p.count - 1.0)) }
    })),
    aggregate(2829, "corr", PAIR, FLOAT8, || pairs(|p| {
        if p.count < 1.0 || p.xx == 0.0 || p.yy == 0.0 { None } else { Some(p.xy / (p.xx * p.yy).sqrt()) }
    })),
];
