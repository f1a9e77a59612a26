//! The error function and the gamma function.

use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::arithmetic::{float_overflow, float_underflow};
use super::signature::*;
use super::{EvalContext, Function};

fn erf(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Float8(libm::erf(float(args, 0)?)))
}

fn erfc(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Float8(libm::erfc(float(args, 0)?)))
}

fn gamma(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let argument = float(args, 0)?;
    match libm::tgamma(argument) {
        _ if argument.is_nan() || argument == f64::INFINITY => Ok(Datum::Float8(argument)),
        0.0 => Err(float_underflow()),
        result if result.is_finite() => Ok(Datum::Float8(result)),
        _ => Err(float_overflow()),
    }
}

fn lgamma(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let argument = float(args, 0)?;
    match libm::lgamma(argument) {
        result if result.is_infinite() && argument.is_finite() => Err(float_overflow()),
        result => Ok(Datum::Float8(result)),
    }
}

/// Functions to register, listed by oid.
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(6219, "erf", &[FLOAT8], FLOAT8, erf),
    scalar(6220, "erfc", &[FLOAT8], FLOAT8, erfc),
    scalar(6383, "gamma", &[FLOAT8], FLOAT8, gamma),
    scalar(6384, "lgamma", &[FLOAT8], FLOAT8, lgamma),
];
