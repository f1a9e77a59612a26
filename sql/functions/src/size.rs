//! Formats and parses human-readable sizes.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, Numeric};

use super::arithmetic::out_of_range;
use super::signature::*;
use super::{EvalContext, Function};

/// Each 1024 times the one before.
const UNITS: [&str; 6] = ["bytes", "kB", "MB", "GB", "TB", "PB"];

/// Formats a size in the smallest unit in which it rounds to at most 10239.
fn pretty(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let size = match args.first() {
        Some(Datum::Numeric(_)) => numeric(args, 0)?.clone(),
        _ => Numeric::from(int(args, 0)?),
    };
    let limit = Numeric::from(10 << 10);
    ctx.reserve(4 * size.digits.len() + usize::from(size.scale))?;
    if size.abs().compare(&limit).is_lt() {
        return Ok(Datum::text(format!("{size} bytes")));
    }
    // In halves of the unit, so that the last step can round.
    let limit = Numeric::from((20 << 10) - 1);
    let mut halves = size.div_trunc(&Numeric::from(512), ctx.interrupt)?;
    let mut units = UNITS[1..].iter().peekable();
    while let Some(unit) = units.next() {
        if halves.abs().compare(&limit).is_lt() || units.peek().is_none() {
            let sign = Numeric::from(if halves.is_negative() { -1 } else { 1 });
            let whole = halves.add(&sign)?.div_trunc(&Numeric::from(2), ctx.interrupt)?;
            return Ok(Datum::text(format!("{whole} {unit}")));
        }
        halves = halves.div_trunc(&Numeric::from(1024), ctx.interrupt)?;
    }
    Ok(Datum::Null)
}

/// Estimates PostgreSQL's storage size: the type's fixed size, or a length header plus the binary
/// form.
fn column_size(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let Some(value) = args.first() else { return Ok(Datum::Null) };
    let ty = value.natural_type();
    let size = match usize::try_from(ty.def().len) {
        Ok(size) => size,
        Err(_) => {
            let bytes = super::io::binary_form(ctx, value)?;
            bytes.len() + if bytes.len() < 127 { 1 } else { 4 }
        }
    };
    Ok(Datum::Int4(i32::try_from(size).unwrap_or(i32::MAX)))
}

fn bytes_of(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let source = text(args, 0)?;
    let invalid = || {
        let text = format!("invalid size: \"{source}\"");
        SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
    };
    let trimmed = source.trim_matches(|c: char| c.is_ascii_whitespace() || c == '\x0b');
    let signless = trimmed.trim_start_matches(['+', '-']);
    let digits = signless.len()
        - signless.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.').len();
    let mut end = trimmed.len() - signless.len() + digits;
    // `e` starts an exponent only if digits follow.
    if let Some(rest) = trimmed[end..].strip_prefix(['e', 'E']) {
        let bare = rest.strip_prefix(['+', '-']).unwrap_or(rest);
        let count = bare.len() - bare.trim_start_matches(|c: char| c.is_ascii_digit()).len();
        if count > 0 {
            end += 1 + (rest.len() - bare.len()) + count;
        }
    }
    let number = Numeric::parse(&trimmed[..end]).map_err(|_| invalid())?;
    let unit = trimmed[end..].trim_start();
    let power = match unit {
        "" => 0,
        _ => UNITS.iter().position(|known| known.eq_ignore_ascii_case(unit)).ok_or_else(|| {
            invalid()
                .detail(format!("Invalid size unit: \"{unit}\"."))
                .hint("Valid units are \"bytes\", \"kB\", \"MB\", \"GB\", \"TB\", and \"PB\".")
        })?,
    };
    let factor = Numeric::from(1i64 << (10 * power));
    let size = number.mul(&factor, ctx.interrupt)?;
    size.to_i64().map(Datum::Int8).map_err(|_| out_of_range("bigint"))
}

/// Functions to register, listed by oid.
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(1269, "pg_column_size", &[ANY], INT4, column_size).stable(),
    scalar(2288, "pg_size_pretty", &[INT8], TEXT, pretty),
    scalar(3166, "pg_size_pretty", &[NUMERIC], TEXT, pretty),
    scalar(3334, "pg_size_bytes", &[TEXT], INT8, bytes_of),
];
