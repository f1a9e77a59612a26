//! Character encoding conversion and encoding names.

use sql_values::encoding::Encoding;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, checked_text};

use super::signature::*;
use super::{EvalContext, Function};

/// Resolves an encoding argument. `role` is `source `, `destination ` or empty, for the error.
fn encoding(args: &[Datum], at: usize, role: &str) -> SqlResult<Encoding> {
    let name = text(args, at)?;
    Encoding::named(name).ok_or_else(|| {
        let text = format!("invalid {role}encoding name \"{name}\"");
        SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
    })
}

/// Decodes the first argument from the encoding named by the second.
fn decoded(ctx: &EvalContext<'_>, args: &[Datum], role: &str) -> SqlResult<String> {
    let bytes = bytes(args, 0)?;
    let from = encoding(args, 1, role)?;
    ctx.reserve(bytes.len().saturating_mul(if from == Encoding::UTF8 { 1 } else { 3 }))?;
    checked_text(&from.decode(bytes)?).map(str::to_owned)
}

fn encoded(ctx: &EvalContext<'_>, text: &str, to: Encoding) -> SqlResult<Datum> {
    ctx.reserve(text.len())?;
    Ok(Datum::Bytea(to.encode(text)?.into_owned().into()))
}

fn convert_from(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    decoded(ctx, args, "source ").map(Datum::text)
}

fn convert_to(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    encoded(ctx, text(args, 0)?, encoding(args, 1, "destination ")?)
}

fn convert(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    encoded(ctx, &decoded(ctx, args, "source ")?, encoding(args, 2, "destination ")?)
}

fn length(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Int4(decoded(ctx, args, "")?.chars().count() as i32))
}

fn name(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text(Encoding::numbered(int4(args, 0)?).map_or("", Encoding::name)))
}

fn number(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Int4(Encoding::named(text(args, 0)?).map_or(-1, Encoding::number)))
}

fn of_database(_: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text(Encoding::UTF8.name()))
}

/// Returns the maximum number of bytes per character.
fn widest(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let bytes = |encoding: Encoding| match encoding.name() {
        "EUC_TW" | "UTF8" | "MULE_INTERNAL" | "GB18030" => 4,
        "EUC_JP" | "EUC_CN" | "EUC_KR" | "EUC_JIS_2004" | "JOHAB" => 3,
        "SJIS" | "BIG5" | "GBK" | "UHC" | "SHIFT_JIS_2004" => 2,
        _ => 1,
    };
    Ok(Encoding::numbered(int4(args, 0)?).map(bytes).map_or(Datum::Null, Datum::Int4))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(1039, "getdatabaseencoding", &[], NAME, of_database).stable(),
    scalar(1264, "pg_char_to_encoding", &[NAME], INT4, number).stable(),
    scalar(1597, "pg_encoding_to_char", &[INT4], NAME, name).stable(),
    scalar(1713, "length", &[BYTEA, NAME], INT4, length).stable(),
    scalar(1714, "convert_from", &[BYTEA, NAME], TEXT, convert_from).stable(),
    scalar(1717, "convert_to", &[TEXT, NAME], BYTEA, convert_to).stable(),
    scalar(1813, "convert", &[BYTEA, NAME, NAME], BYTEA, convert).stable(),
    scalar(2319, "pg_encoding_max_length", &[INT4], INT4, widest),
];
