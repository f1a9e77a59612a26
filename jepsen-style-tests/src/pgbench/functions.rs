//! The operators and functions that return NULL for a NULL argument.

use std::cmp::Ordering;
use std::f64::consts::{PI, TAU};
use std::ops::RangeInclusive;

use anyhow::{Context, Result, bail, ensure};
use kv::env::Rng;

use super::value::Value::{self, Bool, Double, Int};
use crate::rng::SeedRng;

/// Returns how many arguments a function takes, if it exists.
pub(super) fn arity(name: &str) -> Option<RangeInclusive<usize>> {
    Some(match name {
        "pi" => 0..=0,
        "abs" | "double" | "exp" | "int" | "ln" | "sqrt" => 1..=1,
        "hash" | "hash_fnv1a" | "hash_murmur2" => 1..=2,
        "mod" | "pow" | "power" | "random" => 2..=2,
        "random_exponential" | "random_gaussian" | "random_zipfian" => 3..=3,
        "greatest" | "least" => 1..=usize::MAX,
        _ => return None,
    })
}

/// Applies an operator or a function to values that are not NULL.
pub(super) fn apply(name: &str, arguments: &[Value], rng: &SeedRng) -> Result<Value> {
    let checked = |result: Option<i64>| result.map(Int).context("integer out of range");
    Ok(match (name, arguments) {
        ("+", &[Int(a), Int(b)]) => checked(a.checked_add(b))?,
        ("-", &[Int(a), Int(b)]) => checked(a.checked_sub(b))?,
        ("*", &[Int(a), Int(b)]) => checked(a.checked_mul(b))?,
        ("/", &[Int(_), Int(0)]) => bail!("division by zero"),
        ("/", &[Int(a), Int(b)]) => checked(a.checked_div(b))?,
        ("+", &[a, b]) => Double(a.double()? + b.double()?),
        ("-", &[a, b]) => Double(a.double()? - b.double()?),
        ("*", &[a, b]) => Double(a.double()? * b.double()?),
        ("/", &[a, b]) => Double(a.double()? / b.double()?),
        ("%" | "mod", &[_, b]) if b.int()? == 0 => bail!("division by zero"),
        ("%" | "mod", &[a, b]) => Int(a.int()?.wrapping_rem(b.int()?)),
        ("=", &[a, b]) => Bool(compare(a, b)?.is_eq()),
        ("<>" | "!=", &[a, b]) => Bool(compare(a, b)?.is_ne()),
        ("<", &[a, b]) => Bool(compare(a, b)?.is_lt()),
        ("<=", &[a, b]) => Bool(compare(a, b)?.is_le()),
        (">", &[a, b]) => Bool(compare(a, b)?.is_gt()),
        (">=", &[a, b]) => Bool(compare(a, b)?.is_ge()),
        ("|", &[a, b]) => Int(a.int()? | b.int()?),
        ("#", &[a, b]) => Int(a.int()? ^ b.int()?),
        ("&", &[a, b]) => Int(a.int()? & b.int()?),
        ("<<", &[a, b]) => Int(a.int()?.wrapping_shl(b.int()? as u32)),
        (">>", &[a, b]) => Int(a.int()?.wrapping_shr(b.int()? as u32)),
        ("~", &[a]) => Int(!a.int()?),
        ("not", &[a]) => Bool(!a.bool()?),
        ("pi", []) => Double(PI),
        ("abs", &[Int(a)]) => checked(a.checked_abs())?,
        ("abs", &[a]) => Double(a.double()?.abs()),
        ("double", &[a]) => Double(a.double()?),
        ("int", &[a]) => Int(a.int()?),
        ("exp", &[a]) => Double(a.double()?.exp()),
        ("ln", &[a]) => Double(a.double()?.ln()),
        ("sqrt", &[a]) => Double(a.double()?.sqrt()),
        ("pow" | "power", &[a, b]) => Double(a.double()?.powf(b.double()?)),
        ("greatest", _) => extreme(arguments, Ordering::Greater)?,
        ("least", _) => extreme(arguments, Ordering::Less)?,
        ("hash" | "hash_murmur2", &[a, seed]) => Int(murmur2(a.int()?, seed.int()?)),
        ("hash_fnv1a", &[a, seed]) => Int(fnv1a(a.int()?, seed.int()?)),
        (_, [low, high, parameter @ ..]) if name.starts_with("random") => {
            let (low, high) = (low.int()?, high.int()?);
            ensure!(low <= high, "the range of {name} is empty: {low} to {high}");
            let count = high.checked_sub(low).and_then(|width| width.checked_add(1));
            let count = count.with_context(|| format!("the range of {name} is too large"))?;
            let offset = match parameter.first() {
                None => rng.below(count as u64) as i64,
                Some(parameter) => skewed(name, count as f64, parameter.double()?, rng)? as i64,
            };
            Int(low + offset.min(count - 1))
        }
        _ => bail!("{name} does not take {} arguments", arguments.len()),
    })
}

fn compare(a: Value, b: Value) -> Result<Ordering> {
    match (a, b) {
        (Int(a), Int(b)) => Ok(a.cmp(&b)),
        _ => a.double()?.partial_cmp(&b.double()?).context("cannot compare NaN"),
    }
}

fn extreme(values: &[Value], wanted: Ordering) -> Result<Value> {
    let mut best = values[0];
    for value in values {
        if compare(*value, best)? == wanted {
            best = *value;
        }
    }
    let are_integers = values.iter().all(|value| matches!(value, Int(_)));
    Ok(if are_integers { best } else { Double(best.double()?) })
}

/// Draws a number from 0 to `count` from the named distribution.
fn skewed(name: &str, count: f64, parameter: f64, rng: &SeedRng) -> Result<f64> {
    // Above 0, and at most 1.
    let uniform = || (rng.below(1 << 53) + 1) as f64 / (1u64 << 53) as f64;
    match name {
        "random_exponential" => {
            ensure!(parameter > 0.0, "the parameter of {name} must be above 0");
            Ok(count * -(uniform() * (-parameter).exp_m1()).ln_1p() / parameter)
        }
        "random_gaussian" => {
            ensure!(parameter >= 2.0, "the parameter of {name} must be at least 2");
            // The Box-Muller transform, cut off at `parameter` standard deviations.
            loop {
                let deviation = (-2.0 * uniform().ln()).sqrt() * (TAU * uniform()).sin();
                if deviation.abs() < parameter {
                    return Ok(count * (deviation / parameter + 1.0) / 2.0);
                }
            }
        }
        _ => {
            let is_valid = (1.001..=1000.0).contains(&parameter);
            ensure!(is_valid, "the parameter of {name} must be from 1.001 to 1000");
            // Rejection sampling from a Pareto distribution.
            let shape = parameter - 1.0;
            let mass = |rank: f64| rank * -(-shape * rank.recip().ln_1p()).exp_m1();
            loop {
                let rank = uniform().powf(-shape.recip()).floor();
                if rank <= count && uniform() * mass(rank) <= mass(1.0) {
                    return Ok(rank - 1.0);
                }
            }
        }
    }
}

/// MurmurHash64A of eight bytes.
fn murmur2(value: i64, seed: i64) -> i64 {
    let multiply = |bits: u64| bits.wrapping_mul(0xc6a4_a793_5bd1_e995);
    let fold = |bits: u64| bits ^ (bits >> 47);
    let block = multiply(fold(multiply(value as u64)));
    fold(multiply(fold(multiply(seed as u64 ^ multiply(8) ^ block)))) as i64
}

fn fnv1a(value: i64, seed: i64) -> i64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    value.to_le_bytes().into_iter().fold(0xcbf2_9ce4_8422_2325 ^ seed as u64, step) as i64
}
