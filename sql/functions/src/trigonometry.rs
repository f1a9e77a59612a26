//! Hyperbolic functions, and degree-based functions that are exact at common angles (`sind(30)` is
//! 0.5).
//!
//! Each radian result is divided by the result at a reference angle, so that rounding errors cancel
//! there. PostgreSQL uses the same method and gets the same results.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::arithmetic::{float_overflow, float_underflow};
use super::signature::*;
use super::{EvalContext, Function};

fn refused() -> SqlError {
    SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "input is out of range")
}

fn finite(args: &[Datum], at: usize) -> SqlResult<f64> {
    let value = float(args, at)?;
    if value.is_infinite() { Err(refused()) } else { Ok(value) }
}

fn sinh(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Float8(float(args, 0)?.sinh()))
}

fn cosh(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Float8(float(args, 0)?.cosh()))
}

/// Below this magnitude, `asinh(x)` and `atanh(x)` round to `x`.
const TINY: f64 = 1.0 / (1u64 << 28) as f64;

/// True if the square may overflow and adding 1 to it would have no effect.
fn is_huge(value: f64) -> bool {
    value.is_finite() && value.abs() > (1u64 << 28) as f64
}

/// Computes `asinh` or `acosh` of a huge value.
fn of_huge(value: f64) -> f64 {
    (value.abs().ln() + std::f64::consts::LN_2).copysign(value)
}

/// The inverse hyperbolic functions use the same logarithm formulas as FreeBSD's msun, to match C
/// results to the last digit.
fn asinh(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let value = float(args, 0)?;
    if is_huge(value) {
        return Ok(Datum::Float8(of_huge(value)));
    }
    let size = value.abs();
    let square = size * size;
    Ok(Datum::Float8(match size {
        _ if !value.is_finite() || size < TINY => value,
        _ if size > 2.0 => (2.0 * size + 1.0 / ((square + 1.0).sqrt() + size)).ln().copysign(value),
        _ => (size + square / (1.0 + (1.0 + square).sqrt())).ln_1p().copysign(value),
    }))
}

fn acosh(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let value = float(args, 0)?;
    if value < 1.0 {
        return Err(refused());
    }
    let beyond_one = value - 1.0;
    Ok(Datum::Float8(match value {
        _ if !value.is_finite() => value,
        _ if is_huge(value) => of_huge(value),
        _ if value > 2.0 => (2.0 * value - 1.0 / (value + (value * value - 1.0).sqrt())).ln(),
        _ => (beyond_one + (2.0 * beyond_one + beyond_one * beyond_one).sqrt()).ln_1p(),
    }))
}

fn atanh(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let value = float(args, 0)?;
    let size = value.abs();
    if size > 1.0 {
        return Err(refused());
    }
    let twice = size + size;
    Ok(Datum::Float8(match size {
        _ if value.is_nan() || size < TINY => value,
        _ if size >= 0.5 => (0.5 * (twice / (1.0 - size)).ln_1p()).copysign(value),
        _ => (0.5 * (twice + twice * size / (1.0 - size)).ln_1p()).copysign(value),
    }))
}

fn cot(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Float8(1.0 / finite(args, 0)?.tan()))
}

/// The sine of up to 30 degrees.
fn sine_to_30(degrees: f64) -> f64 {
    degrees.to_radians().sin() / 30f64.to_radians().sin() / 2.0
}

/// The cosine of up to 60 degrees.
fn cosine_to_60(degrees: f64) -> f64 {
    let below_one = 1.0 - degrees.to_radians().cos();
    1.0 - below_one / (1.0 - 60f64.to_radians().cos()) / 2.0
}

/// The sine of up to 90 degrees.
fn sine_to_90(degrees: f64) -> f64 {
    if degrees <= 30.0 { sine_to_30(degrees) } else { cosine_to_60(90.0 - degrees) }
}

/// The cosine of up to 90 degrees.
fn cosine_to_90(degrees: f64) -> f64 {
    if degrees <= 60.0 { cosine_to_60(degrees) } else { sine_to_30(90.0 - degrees) }
}

/// Reduces an angle to the first quadrant. Returns it with the signs of sine and cosine.
fn quarter(degrees: f64) -> (f64, f64, f64) {
    let mut angle = degrees % 360.0;
    let mut sine = 1.0;
    let mut cosine = 1.0;
    if angle < 0.0 {
        angle = -angle;
        sine = -sine;
    }
    if angle > 180.0 {
        angle = 360.0 - angle;
        sine = -sine;
    }
    if angle > 90.0 {
        angle = 180.0 - angle;
        cosine = -cosine;
    }
    (angle, sine, cosine)
}

fn sind(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (angle, sign, _) = quarter(finite(args, 0)?);
    Ok(Datum::Float8(sign * sine_to_90(angle)))
}

fn cosd(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (angle, _, sign) = quarter(finite(args, 0)?);
    Ok(Datum::Float8(sign * cosine_to_90(angle)))
}

/// Normalizes -0 to 0.
fn plain(value: f64) -> Datum {
    Datum::Float8(if value == 0.0 { 0.0 } else { value })
}

fn tand(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (angle, sine, cosine) = quarter(finite(args, 0)?);
    let at_45 = sine_to_90(45.0) / cosine_to_90(45.0);
    Ok(plain(sine * cosine * (sine_to_90(angle) / cosine_to_90(angle) / at_45)))
}

fn cotd(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (angle, sine, cosine) = quarter(finite(args, 0)?);
    let at_45 = cosine_to_90(45.0) / sine_to_90(45.0);
    Ok(plain(sine * cosine * (cosine_to_90(angle) / sine_to_90(angle) / at_45)))
}

/// Returns the arcsine in degrees of a value from 0 to 1.
fn angle_of_sine(value: f64) -> f64 {
    match value <= 0.5 {
        true => value.asin() / 0.5f64.asin() * 30.0,
        false => 90.0 - value.acos() / 0.5f64.acos() * 60.0,
    }
}

fn within_one(args: &[Datum]) -> SqlResult<f64> {
    let value = float(args, 0)?;
    if value.abs() > 1.0 { Err(refused()) } else { Ok(value) }
}

fn asind(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let value = within_one(args)?;
    Ok(Datum::Float8(angle_of_sine(value.abs()).copysign(value)))
}

fn acosd(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let value = within_one(args)?;
    let angle = |value: f64| match value <= 0.5 {
        true => 90.0 - value.asin() / 0.5f64.asin() * 30.0,
        false => value.acos() / 0.5f64.acos() * 60.0,
    };
    Ok(Datum::Float8(if value >= 0.0 { angle(value) } else { 90.0 + angle_of_sine(-value) }))
}

fn atand(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Float8(float(args, 0)?.atan() / 1f64.atan() * 45.0))
}

fn atan2d(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Float8(float(args, 0)?.atan2(float(args, 1)?) / 1f64.atan() * 45.0))
}

/// `dexp`, a legacy name of `exp` with the same range checks.
fn exp(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let value = float(args, 0)?;
    let result = value.exp();
    match result {
        _ if result.is_infinite() && value.is_finite() => Err(float_overflow()),
        _ if result == 0.0 && value.is_finite() => Err(float_underflow()),
        result => Ok(Datum::Float8(result)),
    }
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(233, "dexp", &[FLOAT8], FLOAT8, exp),
    scalar(1607, "cot", &[FLOAT8], FLOAT8, cot),
    scalar(2462, "sinh", &[FLOAT8], FLOAT8, sinh),
    scalar(2463, "cosh", &[FLOAT8], FLOAT8, cosh),
    scalar(2465, "asinh", &[FLOAT8], FLOAT8, asinh),
    scalar(2466, "acosh", &[FLOAT8], FLOAT8, acosh),
    scalar(2467, "atanh", &[FLOAT8], FLOAT8, atanh),
    scalar(2731, "asind", &[FLOAT8], FLOAT8, asind),
    scalar(2732, "acosd", &[FLOAT8], FLOAT8, acosd),
    scalar(2733, "atand", &[FLOAT8], FLOAT8, atand),
    scalar(2734, "atan2d", &[FLOAT8, FLOAT8], FLOAT8, atan2d),
    scalar(2735, "sind", &[FLOAT8], FLOAT8, sind),
    scalar(2736, "cosd", &[FLOAT8], FLOAT8, cosd),
    scalar(2737, "tand", &[FLOAT8], FLOAT8, tand),
    scalar(2738, "cotd", &[FLOAT8], FLOAT8, cotd),
];
