//! `random`, `random_normal` and `setseed`. A seed produces the same sequence as in PostgreSQL: xoroshiro128**
//! (Blackman and Vigna), initialized with SplitMix64. Identifiers and secrets never use this
//! generator.

use std::sync::PoisonError;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, Numeric};

use super::signature::*;
use super::{EvalContext, Function};

/// Random bits per result.
const BITS: u32 = 52;
/// Decimal digits per digit of a `numeric`.
const GROUP: usize = 4;

fn next([a, b]: &mut [u64; 2]) -> u64 {
    let first = *a;
    let mixed = *a ^ *b;
    *a = first.rotate_left(24) ^ mixed ^ (mixed << 16);
    *b = mixed.rotate_left(37);
    first.wrapping_mul(5).rotate_left(7).wrapping_mul(9)
}

fn state_of(mut seed: u64) -> [u64; 2] {
    std::array::from_fn(|_| {
        seed = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (seed ^ (seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    })
}

fn bits(ctx: &EvalContext<'_>) -> u64 {
    let seeded = ctx.session.generator().and_then(|generator| {
        generator.lock().unwrap_or_else(PoisonError::into_inner).as_mut().map(next)
    });
    seeded.unwrap_or_else(ctx.random)
}

/// Returns a number that is at least 0 and less than 1.
fn fraction(ctx: &EvalContext<'_>) -> f64 {
    (bits(ctx) >> (u64::BITS - BITS)) as f64 / (1u64 << BITS) as f64
}

/// Returns a number from 0 to `most`, each equally likely.
pub(super) fn up_to(ctx: &EvalContext<'_>, most: u64) -> SqlResult<u64> {
    if most == 0 {
        return Ok(0);
    }
    loop {
        ctx.spend(1)?;
        let value = bits(ctx) >> most.leading_zeros();
        if value <= most {
            return Ok(value);
        }
    }
}

fn random(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Float8(fraction(ctx)))
}

/// The Box-Muller transform.
fn normal(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let radius = 1.0 - fraction(ctx);
    let angle = 1.0 - fraction(ctx);
    let deviation = (-2.0 * radius.ln()).sqrt() * (std::f64::consts::TAU * angle).sin();
    Ok(Datum::Float8(float(args, 1)? * deviation + float(args, 0)?))
}

fn bounds_in_wrong_order() -> SqlError {
    let text = "lower bound must be less than or equal to upper bound";
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
}

fn integer_between(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let least = int(args, 0)?;
    let most = int(args, 1)?;
    if least > most {
        return Err(bounds_in_wrong_order());
    }
    let value = least.wrapping_add_unsigned(up_to(ctx, most.abs_diff(least))?);
    Ok(match args[0] {
        Datum::Int4(_) => Datum::Int4(value as i32),
        _ => Datum::Int8(value),
    })
}

/// The result has the larger scale of the two bounds.
fn numeric_between(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let least = numeric(args, 0)?;
    let most = numeric(args, 1)?;
    for (bound, side) in [(least, "lower"), (most, "upper")] {
        if !bound.is_finite() {
            let what = if bound.is_nan() { "NaN" } else { "infinity" };
            let text = format!("{side} bound cannot be {what}");
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
        }
    }
    if least.compare(most).is_gt() {
        return Err(bounds_in_wrong_order());
    }
    let span = most.sub(least)?.to_string();
    let (whole, fraction) = span.split_once('.').unwrap_or((&span, ""));
    // The span's decimal digits, aligned to groups of four around the point. Only the last group
    // can be short.
    let padding = whole.len().next_multiple_of(GROUP) - whole.len();
    let digits = format!("{}{whole}{fraction}", "0".repeat(padding));
    let zeros = digits.len() - digits.trim_start_matches('0').len();
    let limit = if zeros == digits.len() { "0" } else { &digits[zeros / GROUP * GROUP..] };
    loop {
        let drawn = draw_digits(ctx, limit)?;
        if drawn.as_str() <= limit {
            let offset = Numeric::parse(&format!("{drawn}e-{}", fraction.len()))?;
            return least.add(&offset).map(Datum::Numeric);
        }
    }
}

/// Draws as many digits as `limit` has, of which the first 16 do not exceed its own. The sizes and
/// the order of the draws are those that give PostgreSQL's sequence.
fn draw_digits(ctx: &EvalContext<'_>, limit: &str) -> SqlResult<String> {
    let head = limit.len().min(4 * GROUP);
    let most = limit.bytes().take(head).fold(0, |sum, digit| sum * 10 + u64::from(digit - b'0'));
    let mut drawn = format!("{:0head$}", up_to(ctx, most)?);
    while drawn.len() < limit.len() {
        let left = limit.len() - drawn.len();
        let count = if left >= 4 * GROUP { 4 * GROUP } else { left.min(GROUP) };
        let mut value = up_to(ctx, 10u64.pow(count as u32) - 1)?;
        let width = count.min(GROUP);
        // The least significant group comes first.
        for _ in 0..count.div_ceil(GROUP) {
            drawn += &format!("{:0width$}", value % 10_000);
            value /= 10_000;
        }
    }
    Ok(drawn)
}

fn set_seed(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let seed = float(args, 0)?;
    if !(-1.0..=1.0).contains(&seed) {
        let seed = ctx.output(sql_values::types::SqlType::Float8, &args[0])?;
        let text = format!("setseed parameter {seed} is out of allowed range [-1,1]");
        return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
    }
    if let Some(generator) = ctx.session.generator() {
        let whole = (seed * ((1u64 << BITS) - 1) as f64) as i64;
        *generator.lock().unwrap_or_else(PoisonError::into_inner) = Some(state_of(whole as u64));
    }
    Ok(Datum::text(""))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(1598, "random", &[], FLOAT8, random).volatile(),
    scalar(1599, "setseed", &[FLOAT8], VOID, set_seed).volatile(),
    scalar(6212, "random_normal", &[FLOAT8, FLOAT8], FLOAT8, normal).volatile(),
    scalar(6339, "random", &[INT4, INT4], INT4, integer_between).volatile(),
    scalar(6340, "random", &[INT8, INT8], INT8, integer_between).volatile(),
    scalar(6341, "random", &[NUMERIC, NUMERIC], NUMERIC, numeric_between).volatile(),
];
