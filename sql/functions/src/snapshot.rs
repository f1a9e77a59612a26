//! Transaction ID and snapshot functions for `xid8` and `pg_snapshot`, and for the legacy `bigint`
//! and `txid_snapshot`.

use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType, snapshot_of};

use super::signature::*;
use super::{EvalContext, Function, Operator, ParamType, SetRows, operators};

const CID: ParamType = ParamType::Exact(SqlType::Cid);
const OLD_SNAPSHOT: ParamType = ParamType::Exact(SqlType::TxidSnapshot);
const SNAPSHOT: ParamType = ParamType::Exact(SqlType::PgSnapshot);

fn numbers(args: &[Datum], at: usize) -> SqlResult<Vec<u64>> {
    let found = args.get(at).and_then(snapshot_of);
    found.ok_or_else(|| SqlError::internal("argument is not a snapshot"))
}

/// Reads a transaction ID of any type.
fn number(args: &[Datum], at: usize) -> SqlResult<u64> {
    args.get(at).and_then(Datum::as_xid).map_or_else(|| Ok(int(args, at)? as u64), Ok)
}

fn given<const IS_OLD: bool>(number: u64) -> Datum {
    if IS_OLD { Datum::Int8(number as i64) } else { Datum::xid8(number) }
}

fn first<const IS_OLD: bool>(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(given::<IS_OLD>(numbers(args, 0)?[0]))
}

fn end<const IS_OLD: bool>(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(given::<IS_OLD>(numbers(args, 0)?[1]))
}

fn open<const IS_OLD: bool>(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let open = numbers(args, 0)?.into_iter().skip(2);
    Ok(Box::new(open.map(|number| Ok(vec![given::<IS_OLD>(number)]))))
}

fn is_visible(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let number = number(args, 0)?;
    let snapshot = numbers(args, 1)?;
    let is_between = snapshot[0] <= number && number < snapshot[1];
    let has_ended = is_between && !snapshot[2..].contains(&number);
    Ok(Datum::Bool(number < snapshot[0] || has_ended))
}

fn equal<const IS: bool>(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool((number(args, 0)? as u32 == number(args, 1)? as u32) == IS))
}

fn narrow(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::xid(number(args, 0)? as u32))
}

/// Returns 0. Monitoring tools use `age` to detect ID wraparound, which Meridian does not have.
fn age(_: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Int4(0))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(68, "xideq", &[XID, XID], BOOL, equal::<true>),
    scalar(69, "cideq", &[CID, CID], BOOL, equal::<true>),
    scalar(1181, "age", &[XID], INT4, age).stable(),
    scalar(1319, "xideqint4", &[XID, INT4], BOOL, equal::<true>),
    scalar(2945, "txid_snapshot_xmin", &[OLD_SNAPSHOT], INT8, first::<true>),
    scalar(2946, "txid_snapshot_xmax", &[OLD_SNAPSHOT], INT8, end::<true>),
    set(2947, "txid_snapshot_xip", &[OLD_SNAPSHOT], INT8, open::<true>, &["txid_snapshot_xip"]),
    scalar(2948, "txid_visible_in_snapshot", &[INT8, OLD_SNAPSHOT], BOOL, is_visible),
    scalar(3308, "xidneq", &[XID, XID], BOOL, equal::<false>),
    scalar(3309, "xidneqint4", &[XID, INT4], BOOL, equal::<false>),
    scalar(3939, "mxid_age", &[XID], INT4, age).stable(),
    scalar(5062, "pg_snapshot_xmin", &[SNAPSHOT], XID8, first::<false>),
    scalar(5063, "pg_snapshot_xmax", &[SNAPSHOT], XID8, end::<false>),
    set(5064, "pg_snapshot_xip", &[SNAPSHOT], XID8, open::<false>, &["pg_snapshot_xip"]),
    scalar(5065, "pg_visible_in_snapshot", &[XID8, SNAPSHOT], BOOL, is_visible),
    scalar(5071, "xid", &[XID8], XID, narrow),
];

/// `xid` operators. The `xid8` comparisons come from the type definition.
#[rustfmt::skip]
pub(super) static OPERATORS: &[Operator] = &[
    operators::infix(352, "=", (XID, XID), BOOL, 68, (352, 3315)),
    operators::infix(353, "=", (XID, INT4), BOOL, 1319, (0, 3316)),
    operators::infix(385, "=", (CID, CID), BOOL, 69, (385, 0)),
    operators::infix(3315, "<>", (XID, XID), BOOL, 3308, (3315, 352)),
    operators::infix(3316, "<>", (XID, INT4), BOOL, 3309, (0, 353)),
];
