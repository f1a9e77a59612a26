//! Functions of `pg_lsn`.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, Numeric, SqlType};

use super::signature::*;
use super::{EvalContext, Function, Operator, ParamType, operators};

const PG_LSN: ParamType = ParamType::Exact(SqlType::PgLsn);

fn place(args: &[Datum], at: usize) -> SqlResult<u64> {
    let found = args.get(at).and_then(Datum::as_lsn);
    found.ok_or_else(|| SqlError::internal("argument is not a pg_lsn"))
}

fn difference(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let apart = i128::from(place(args, 0)?) - i128::from(place(args, 1)?);
    Ok(Datum::Numeric(Numeric::from_i128(apart)))
}

fn of_number(value: &Numeric) -> SqlResult<Datum> {
    if !value.is_finite() {
        let text = "cannot convert infinity to pg_lsn";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
    }
    let out_of_range = || SqlError::new(SqlState::INVALID_PARAMETER_VALUE, "pg_lsn out of range");
    let whole = value.round(0)?.to_string();
    whole.parse::<u64>().map(Datum::lsn).map_err(|_| out_of_range())
}

fn moved(place: u64, by: &Numeric, word: &str, sign: i64) -> SqlResult<Datum> {
    if by.is_nan() {
        let text = format!("cannot {word} pg_lsn");
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
    }
    let place = Numeric::from_i128(i128::from(place));
    of_number(&if sign > 0 { place.add(by)? } else { place.sub(by)? })
}

fn add(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    moved(place(args, 0)?, numeric(args, 1)?, "add NaN to", 1)
}

fn add_to(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    moved(place(args, 1)?, numeric(args, 0)?, "add NaN to", 1)
}

fn subtract(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    moved(place(args, 0)?, numeric(args, 1)?, "subtract NaN from", -1)
}

fn from_numeric(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let value = numeric(args, 0)?;
    if value.is_nan() {
        let text = "cannot convert NaN to pg_lsn";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
    }
    of_number(value)
}

fn larger(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::lsn(place(args, 0)?.max(place(args, 1)?)))
}

fn smaller(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::lsn(place(args, 0)?.min(place(args, 1)?)))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(3165, "pg_wal_lsn_diff", &[PG_LSN, PG_LSN], NUMERIC, difference),
    scalar(3237, "pg_lsn_mi", &[PG_LSN, PG_LSN], NUMERIC, difference),
    scalar(4187, "pg_lsn_larger", &[PG_LSN, PG_LSN], PG_LSN, larger),
    scalar(4188, "pg_lsn_smaller", &[PG_LSN, PG_LSN], PG_LSN, smaller),
    scalar(5022, "pg_lsn_pli", &[PG_LSN, NUMERIC], PG_LSN, add),
    scalar(5023, "numeric_pl_pg_lsn", &[NUMERIC, PG_LSN], PG_LSN, add_to),
    scalar(5024, "pg_lsn_mii", &[PG_LSN, NUMERIC], PG_LSN, subtract),
    scalar(6103, "pg_lsn", &[NUMERIC], PG_LSN, from_numeric),
];

/// Operators other than comparisons, which come from the type definition.
#[rustfmt::skip]
pub(super) static OPERATORS: &[Operator] = &[
    operators::infix(3228, "-", (PG_LSN, PG_LSN), NUMERIC, 3237, (0, 0)),
    operators::infix(5025, "+", (PG_LSN, NUMERIC), PG_LSN, 5022, (5026, 0)),
    operators::infix(5026, "+", (NUMERIC, PG_LSN), PG_LSN, 5023, (5025, 0)),
    operators::infix(5027, "-", (PG_LSN, NUMERIC), PG_LSN, 5024, (0, 0)),
];
