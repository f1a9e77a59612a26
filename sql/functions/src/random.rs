//! `random` and `setseed`. A seed produces the same sequence as in PostgreSQL: xoroshiro128**
//! (Blackman and Vigna), initialized with SplitMix64. Identifiers and secrets never use this
//! generator.

use std::sync::PoisonError;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::signature::*;
use super::{EvalContext, Function};

/// Random bits per result.
const BITS: u32 = 52;

fn next([a, b]: &mut [u64; 2]) -> u64 {
    let (first, mixed) = (*a, *a ^ *b);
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

fn random(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    let seeded = ctx.session.generator().and_then(|generator| {
        generator.lock().unwrap_or_else(PoisonError::into_inner).as_mut().map(next)
    });
    let bits = seeded.unwrap_or_else(ctx.random) >> (u64::BITS - BITS);
    Ok(Datum::Float8(bits as f64 / (1u64 << BITS) as f64))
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
];
