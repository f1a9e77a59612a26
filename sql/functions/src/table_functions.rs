//! The `tablefunc` extension.

use std::f64::consts::TAU;

use sql_catalog::function::CROSSTAB;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::signature::*;
use super::{EvalContext, Function, SetRows};

/// Draws numbers by the Box-Muller method.
fn normal_rand(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let negative =
        |_| SqlError::new(SqlState::INVALID_PARAMETER_VALUE, "number of rows cannot be negative");
    let count = usize::try_from(int(args, 0)?).map_err(negative)?;
    let mean = float(args, 1)?;
    let deviation = float(args, 2)?;
    ctx.reserve_elements(count)?;
    let uniform = || ((ctx.random)() >> 11) as f64 / (1_u64 << 53) as f64;
    let draw =
        |_| mean + deviation * (-2.0 * (1.0 - uniform()).ln()).sqrt() * (TAU * uniform()).cos();
    let all: Vec<f64> = (0..count).map(draw).collect();
    Ok(Box::new(all.into_iter().map(|number| Ok(vec![Datum::Float8(number)]))))
}

/// Only the statement's context can run queries, and it runs the calls in FROM.
fn crosstab(_: &EvalContext<'_>, _: &[Datum]) -> SqlResult<SetRows> {
    Err(SqlError::unsupported("crosstab outside FROM"))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    set(CROSSTAB[0], "crosstab", &[TEXT], RECORD, crosstab, &[]).stable(),
    set(CROSSTAB[1], "crosstab", &[TEXT, INT4], RECORD, crosstab, &[]).stable(),
    set(CROSSTAB[2], "crosstab", &[TEXT, TEXT], RECORD, crosstab, &[]).stable(),
    set(15_303, "normal_rand", &[INT4, FLOAT8, FLOAT8], FLOAT8, normal_rand, &["normal_rand"]).volatile(),
];
