//! `bytea` functions with no `text` counterpart: bit and byte access, and hashes.

use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};
use sql_catalog::function::MAX_VALUE_LEN;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::signature::*;
use super::{Accumulator, EvalContext, Function};

/// Returns the index argument after a bounds check.
fn place(args: &[Datum], len: usize) -> SqlResult<usize> {
    let at = int(args, 1)?;
    usize::try_from(at).ok().filter(|at| *at < len).ok_or_else(|| {
        let text = format!("index {at} out of valid range, 0..{}", len as i64 - 1);
        SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, text)
    })
}

fn bit_length(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let octets = match args.first() {
        Some(Datum::Bytea(bytes)) => bytes.len(),
        _ => text(args, 0)?.len(),
    };
    let bits = octets.checked_mul(8).and_then(|bits| i32::try_from(bits).ok());
    bits.map(Datum::Int4).ok_or_else(|| super::arithmetic::out_of_range("integer"))
}

fn bit_count(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Int8(bytes(args, 0)?.iter().map(|byte| i64::from(byte.count_ones())).sum()))
}

fn get_byte(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let value = bytes(args, 0)?;
    Ok(Datum::Int4(value[place(args, value.len())?].into()))
}

fn set_byte(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let value = bytes(args, 0)?;
    ctx.reserve(value.len())?;
    let at = place(args, value.len())?;
    let mut out = value.to_vec();
    out[at] = int(args, 2)? as u8;
    Ok(Datum::Bytea(out.into()))
}

/// Bits are numbered from the least significant bit of each byte.
fn get_bit(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let value = bytes(args, 0)?;
    let at = place(args, value.len().saturating_mul(8))?;
    Ok(Datum::Int4((value[at / 8] >> (at % 8) & 1).into()))
}

fn set_bit(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let value = bytes(args, 0)?;
    ctx.reserve(value.len())?;
    let at = place(args, value.len().saturating_mul(8))?;
    let mask = 1 << (at % 8);
    let mut out = value.to_vec();
    match int(args, 2)? {
        0 => out[at / 8] &= !mask,
        1 => out[at / 8] |= mask,
        _ => {
            let text = "new bit must be 0 or 1";
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
        }
    }
    Ok(Datum::Bytea(out.into()))
}

/// Trims bytes in the given set from one or both ends.
fn trimmed(args: &[Datum], start: bool, end: bool) -> SqlResult<Datum> {
    let value = bytes(args, 0)?;
    let set = bytes(args, 1)?;
    let stays = |byte: &u8| !set.contains(byte);
    let from = if start { value.iter().position(stays) } else { Some(0) }.unwrap_or(value.len());
    let to = match end {
        true => value.iter().rposition(stays).map_or(0, |last| last + 1),
        false => value.len(),
    };
    Ok(Datum::Bytea(value.slice(from..to.max(from))))
}

fn btrim(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    trimmed(args, true, true)
}

fn ltrim(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    trimmed(args, true, false)
}

fn rtrim(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    trimmed(args, false, true)
}

fn hashed<H: Digest>(args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bytea(H::digest(bytes(args, 0)?).to_vec().into()))
}

fn sha224(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    hashed::<Sha224>(args)
}

fn sha256(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    hashed::<Sha256>(args)
}

fn sha384(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    hashed::<Sha384>(args)
}

fn sha512(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    hashed::<Sha512>(args)
}

/// `string_agg` of bytes.
#[derive(Default)]
struct Join(Option<Vec<u8>>);

impl Accumulator for Join {
    fn add(&mut self, ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        let Some(Datum::Bytea(value)) = args.first() else { return Ok(()) };
        if self.held() + value.len() > MAX_VALUE_LEN {
            return ctx.reserve(usize::MAX);
        }
        match (&mut self.0, args.get(1)) {
            (Some(joined), separator) => {
                if let Some(Datum::Bytea(separator)) = separator {
                    joined.extend_from_slice(separator);
                }
                joined.extend_from_slice(value);
            }
            (none, _) => *none = Some(value.to_vec()),
        }
        Ok(())
    }

    fn finish(&mut self, ctx: &EvalContext<'_>) -> SqlResult<Datum> {
        let Some(joined) = self.0.take() else { return Ok(Datum::Null) };
        ctx.reserve(joined.len())?;
        Ok(Datum::Bytea(joined.into()))
    }

    fn held(&self) -> usize {
        self.0.as_ref().map_or(0, Vec::capacity)
    }
}

fn string_agg() -> Box<dyn Accumulator> {
    Box::<Join>::default()
}

/// Functions to register, listed by oid.
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(721, "get_byte", &[BYTEA, INT4], INT4, get_byte),
    scalar(722, "set_byte", &[BYTEA, INT4, INT4], BYTEA, set_byte),
    scalar(723, "get_bit", &[BYTEA, INT8], INT4, get_bit),
    scalar(724, "set_bit", &[BYTEA, INT8, INT4], BYTEA, set_bit),
    scalar(1810, "bit_length", &[BYTEA], INT4, bit_length),
    scalar(1811, "bit_length", &[TEXT], INT4, bit_length),
    scalar(2015, "btrim", &[BYTEA, BYTEA], BYTEA, btrim),
    scalar(3419, "sha224", &[BYTEA], BYTEA, sha224),
    scalar(3420, "sha256", &[BYTEA], BYTEA, sha256),
    scalar(3421, "sha384", &[BYTEA], BYTEA, sha384),
    scalar(3422, "sha512", &[BYTEA], BYTEA, sha512),
    aggregate(3545, "string_agg", &[BYTEA, BYTEA], BYTEA, string_agg),
    scalar(6163, "bit_count", &[BYTEA], INT8, bit_count),
    scalar(6195, "ltrim", &[BYTEA, BYTEA], BYTEA, ltrim),
    scalar(6196, "rtrim", &[BYTEA, BYTEA], BYTEA, rtrim),
];
