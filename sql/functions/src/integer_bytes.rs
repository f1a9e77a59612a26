//! Conversions between integers and `bytea`, in two's complement with the high byte first.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

use super::signature::*;
use super::{EvalContext, Function};

fn to_bytes<const SIZE: usize>(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bytea(int(args, 0)?.to_be_bytes()[8 - SIZE..].to_vec().into()))
}

/// Pads a short value with leading zeros, so only one of full length can be negative.
fn padded<const SIZE: usize>(args: &[Datum], ty: SqlType) -> SqlResult<[u8; SIZE]> {
    let given = bytes(args, 0)?;
    let mut all = [0; SIZE];
    let start = SIZE.checked_sub(given.len()).ok_or_else(|| {
        SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, format!("{} out of range", ty.name()))
    })?;
    all[start..].copy_from_slice(given);
    Ok(all)
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(6367, "int2_bytea", &[INT2], BYTEA, to_bytes::<2>),
    scalar(6368, "int4_bytea", &[INT4], BYTEA, to_bytes::<4>),
    scalar(6369, "int8_bytea", &[INT8], BYTEA, to_bytes::<8>),
    scalar(6370, "bytea_int2", &[BYTEA], INT2, |_, args| padded(args, SqlType::Int2).map(i16::from_be_bytes).map(Datum::Int2)),
    scalar(6371, "bytea_int4", &[BYTEA], INT4, |_, args| padded(args, SqlType::Int4).map(i32::from_be_bytes).map(Datum::Int4)),
    scalar(6372, "bytea_int8", &[BYTEA], INT8, |_, args| padded(args, SqlType::Int8).map(i64::from_be_bytes).map(Datum::Int8)),
];
