//! Bit string functions.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Bits, Datum, SqlType};

use super::arithmetic::out_of_range;
use super::signature::*;
use super::{Accumulator, EvalContext, Function, Operator, operators};

const BIT: super::ParamType = super::ParamType::Exact(SqlType::Bit(None));
const VARBIT: super::ParamType = super::ParamType::Exact(SqlType::Varbit(None));

fn bits(ctx: &EvalContext<'_>, args: &[Datum], at: usize) -> SqlResult<Bits> {
    let found = args.get(at).and_then(Bits::of);
    let found = found.ok_or_else(|| SqlError::internal("argument is not a bit string"))?;
    ctx.reserve(2 * found.bytes.len())?;
    Ok(found)
}

fn bit(bits: &Bits) -> SqlResult<Datum> {
    Ok(bits.datum(SqlType::Bit(None)))
}

fn combine(
    ctx: &EvalContext<'_>,
    args: &[Datum],
    word: &str,
    with: fn(u8, u8) -> u8,
) -> SqlResult<Datum> {
    let a = bits(ctx, args, 0)?;
    let b = bits(ctx, args, 1)?;
    if a.len != b.len {
        let text = format!("cannot {word} bit strings of different sizes");
        return Err(SqlError::new(SqlState::STRING_DATA_LENGTH_MISMATCH, text));
    }
    let bytes = a.bytes.iter().zip(&b.bytes).map(|(a, b)| with(*a, *b)).collect();
    bit(&Bits { bytes, len: a.len })
}

fn and(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    combine(ctx, args, "AND", |a, b| a & b)
}

fn or(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    combine(ctx, args, "OR", |a, b| a | b)
}

fn xor(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    combine(ctx, args, "XOR", |a, b| a ^ b)
}

fn not(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let mut value = bits(ctx, args, 0)?;
    value.bytes.iter_mut().for_each(|byte| *byte = !*byte);
    value.clear_rest();
    bit(&value)
}

/// Shifts left, or right for a negative distance, filling with zeros.
fn shifted(ctx: &EvalContext<'_>, args: &[Datum], left: i64) -> SqlResult<Datum> {
    let value = bits(ctx, args, 0)?;
    let distance = usize::try_from(left.unsigned_abs()).unwrap_or(usize::MAX).min(value.len);
    let zeros = Bits::zeros(distance);
    bit(&match left {
        0.. => value.part(distance, value.len).with(&zeros),
        _ => zeros.with(&value.part(0, value.len - distance)),
    })
}

fn shift_left(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    shifted(ctx, args, int(args, 1)?)
}

fn shift_right(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    shifted(ctx, args, -int(args, 1)?)
}

fn cat(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let both = bits(ctx, args, 0)?.with(&bits(ctx, args, 1)?);
    Ok(both.datum(SqlType::Varbit(None)))
}

/// Returns the substring at the 1-based position `from`, which may be less than 1.
fn cut(value: &Bits, from: i64, length: Option<i64>) -> SqlResult<Bits> {
    let end = match length {
        Some(..0) => {
            let text = "negative substring length not allowed";
            return Err(SqlError::new(SqlState::SUBSTRING_ERROR, text));
        }
        Some(length) => from.saturating_add(length),
        None => i64::MAX,
    };
    let place = |at: i64| usize::try_from(at - 1).unwrap_or(0).min(value.len);
    Ok(value.part(place(from), place(end)))
}

fn substring(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let length = if args.len() > 2 { Some(int(args, 2)?) } else { None };
    bit(&cut(&bits(ctx, args, 0)?, int(args, 1)?, length)?)
}

fn overlay(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let value = bits(ctx, args, 0)?;
    let new = bits(ctx, args, 1)?;
    let from = int(args, 2)?;
    let length = if args.len() > 3 { int(args, 3)? } else { new.len as i64 };
    if from <= 0 {
        let text = "negative substring length not allowed";
        return Err(SqlError::new(SqlState::SUBSTRING_ERROR, text));
    }
    let behind = from.checked_add(length).filter(|at| i32::try_from(*at).is_ok());
    let behind = behind.ok_or_else(|| out_of_range("integer"))?;
    bit(&cut(&value, 1, Some(from - 1))?.with(&new).with(&cut(&value, behind, None)?))
}

fn length(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Int4(bits(ctx, args, 0)?.len as i32))
}

fn octets(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Int4(bits(ctx, args, 0)?.bytes.len() as i32))
}

fn position(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let value = bits(ctx, args, 0)?;
    let wanted = bits(ctx, args, 1)?;
    if value.len == 0 || wanted.len > value.len {
        return Ok(Datum::Int4(0));
    }
    let mut found = 0;
    for from in 0..=value.len - wanted.len {
        ctx.spend(1 + wanted.len / 64)?;
        if (0..wanted.len).all(|at| value.get(from + at) == wanted.get(at)) {
            found = from as i32 + 1;
            break;
        }
    }
    Ok(Datum::Int4(found))
}

/// Returns the index argument after a bounds check.
fn place(args: &[Datum], value: &Bits) -> SqlResult<usize> {
    let at = int(args, 1)?;
    usize::try_from(at).ok().filter(|at| *at < value.len).ok_or_else(|| {
        let text = format!("bit index {at} out of valid range (0..{})", value.len as i64 - 1);
        SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, text)
    })
}

fn get_bit(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let value = bits(ctx, args, 0)?;
    Ok(Datum::Int4(value.get(place(args, &value)?).into()))
}

fn set_bit(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let mut value = bits(ctx, args, 0)?;
    let at = place(args, &value)?;
    let new = match int(args, 2)? {
        0 => false,
        1 => true,
        _ => {
            let text = "new bit must be 0 or 1";
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
        }
    };
    value.set(at, new);
    bit(&value)
}

fn bit_count(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let value = bits(ctx, args, 0)?;
    Ok(Datum::Int8(value.bytes.iter().map(|byte| i64::from(byte.count_ones())).sum()))
}

/// Maximum length of a bit string.
const MAX_BITS: i64 = i32::MAX as i64 - 7;

/// Returns as many low bits of an integer as the type modifier specifies, or one bit if the
/// modifier is missing or invalid.
fn of_number(ctx: &EvalContext<'_>, args: &[Datum], width: usize) -> SqlResult<Datum> {
    let value = int(args, 0)?;
    let len = int(args, 1)?;
    let len = if (1..=MAX_BITS).contains(&len) { len as usize } else { 1 };
    ctx.reserve(len / 4)?;
    let mut made = Bits::zeros(len);
    for at in 0..len {
        // Sign-extend beyond the integer's width.
        let from_end = (len - 1 - at).min(width - 1);
        made.set(at, value >> from_end & 1 == 1);
    }
    bit(&made)
}

fn of_int4(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    of_number(ctx, args, 32)
}

fn of_int8(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    of_number(ctx, args, 64)
}

fn number(value: &Bits, width: usize, name: &str) -> SqlResult<i64> {
    if value.len > width {
        return Err(out_of_range(name));
    }
    Ok((0..value.len).fold(0, |sum, at| sum << 1 | i64::from(value.get(at))))
}

fn to_int4(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Int4(number(&bits(ctx, args, 0)?, 32, "integer")? as i32))
}

fn to_int8(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    number(&bits(ctx, args, 0)?, 64, "bigint").map(Datum::Int8)
}

/// `bit_and`, `bit_or` and `bit_xor`.
struct Fold {
    value: Option<Datum>,
    with: fn(&EvalContext<'_>, &[Datum]) -> SqlResult<Datum>,
}

impl Accumulator for Fold {
    fn add(&mut self, ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        let Some(next) = args.first().filter(|value| !value.is_null()) else { return Ok(()) };
        self.value = Some(match self.value.take() {
            Some(value) => (self.with)(ctx, &[value, next.clone()])?,
            None => next.clone(),
        });
        Ok(())
    }

    fn finish(&mut self, _: &EvalContext<'_>) -> SqlResult<Datum> {
        Ok(self.value.take().unwrap_or(Datum::Null))
    }
}

fn bit_and() -> Box<dyn Accumulator> {
    Box::new(Fold { value: None, with: and })
}

fn bit_or() -> Box<dyn Accumulator> {
    Box::new(Fold { value: None, with: or })
}

fn bit_xor() -> Box<dyn Accumulator> {
    Box::new(Fold { value: None, with: xor })
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(1673, "bitand", &[BIT, BIT], BIT, and),
    scalar(1674, "bitor", &[BIT, BIT], BIT, or),
    scalar(1675, "bitxor", &[BIT, BIT], BIT, xor),
    scalar(1676, "bitnot", &[BIT], BIT, not),
    scalar(1677, "bitshiftleft", &[BIT, INT4], BIT, shift_left),
    scalar(1678, "bitshiftright", &[BIT, INT4], BIT, shift_right),
    scalar(1679, "bitcat", &[VARBIT, VARBIT], VARBIT, cat),
    scalar(1680, "substring", &[BIT, INT4, INT4], BIT, substring),
    scalar(1681, "length", &[BIT], INT4, length),
    scalar(1682, "octet_length", &[BIT], INT4, octets),
    scalar(1683, "bit", &[INT4, INT4], BIT, of_int4),
    scalar(1684, "int4", &[BIT], INT4, to_int4),
    scalar(1698, "position", &[BIT, BIT], INT4, position),
    scalar(1699, "substring", &[BIT, INT4], BIT, substring),
    scalar(1812, "bit_length", &[BIT], INT4, length),
    scalar(2075, "bit", &[INT8, INT4], BIT, of_int8),
    scalar(2076, "int8", &[BIT], INT8, to_int8),
    aggregate(2242, "bit_and", &[BIT], BIT, bit_and),
    aggregate(2243, "bit_or", &[BIT], BIT, bit_or),
    scalar(3030, "overlay", &[BIT, BIT, INT4, INT4], BIT, overlay),
    scalar(3031, "overlay", &[BIT, BIT, INT4], BIT, overlay),
    scalar(3032, "get_bit", &[BIT, INT4], INT4, get_bit),
    scalar(3033, "set_bit", &[BIT, INT4, INT4], BIT, set_bit),
    scalar(6162, "bit_count", &[BIT], INT8, bit_count),
    aggregate(6167, "bit_xor", &[BIT], BIT, bit_xor),
];

/// Operators other than comparisons, which come from the type definitions.
#[rustfmt::skip]
pub(super) static OPERATORS: &[Operator] = &[
    operators::infix(1791, "&", (BIT, BIT), BIT, 1673, (1791, 0)),
    operators::infix(1792, "|", (BIT, BIT), BIT, 1674, (1792, 0)),
    operators::infix(1793, "#", (BIT, BIT), BIT, 1675, (1793, 0)),
    operators::prefix(1794, "~", BIT, BIT, 1676),
    operators::infix(1795, "<<", (BIT, INT4), BIT, 1677, (0, 0)),
    operators::infix(1796, ">>", (BIT, INT4), BIT, 1678, (0, 0)),
    operators::infix(1797, "||", (VARBIT, VARBIT), VARBIT, 1679, (0, 0)),
];
