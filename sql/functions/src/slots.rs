//! Functions for replication slots and log positions. The session executes them.

use sql_catalog::function::{ExecutorRequest, LogicalMessage, SlotCall, SlotFunction};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType};

use super::advisory::request_function;
use super::signature::*;
use super::{EvalContext, Function, ParamType, SetRows};

const PG_LSN: ParamType = ParamType::Exact(SqlType::PgLsn);
const WITH_OPTIONS: &[ParamType] = &[NAME, PG_LSN, INT4, TEXT_ARRAY];
const WITHOUT_OPTIONS: &[ParamType] = &[NAME, PG_LSN, INT4];
const TEXT_CHANGE: &[SqlType] = &[SqlType::PgLsn, SqlType::Xid, SqlType::Text];
const BINARY_CHANGE: &[SqlType] = &[SqlType::PgLsn, SqlType::Xid, SqlType::Bytea];
const POSITION: &[SqlType] = &[SqlType::Name, SqlType::PgLsn];

fn request(function: SlotFunction, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    Ok(ExecutorRequest::Slot(Box::new(SlotCall { function, args: args.to_vec() })))
}

fn current_lsn(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    request(SlotFunction::CurrentLsn, args)
}

fn drop_slot(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    request(SlotFunction::Drop, args)
}

fn emit_message(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    match args.first() {
        Some(Datum::Bool(true)) => {
            Ok(ExecutorRequest::Message(Box::new(LogicalMessage::of(args)?)))
        }
        _ => request(SlotFunction::Emit, args),
    }
}

/// The executor passes these calls to the session instead (`SlotFunction::of_set`).
fn without_session(_: &EvalContext<'_>, _: &[Datum]) -> SqlResult<SetRows> {
    Err(SqlError::unsupported("a replication slot function in this context"))
}

const fn changes(
    oid: u32,
    name: &'static str,
    args: &'static [ParamType],
    columns: &'static [SqlType],
) -> Function {
    let rows = set(oid, name, args, RECORD, without_session, &["lsn", "xid", "data"]);
    rows.columns(columns).volatile().lenient()
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    request_function(2849, "pg_current_wal_lsn", &[], PG_LSN, current_lsn),
    request_function(2852, "pg_current_wal_insert_lsn", &[], PG_LSN, current_lsn),
    request_function(3330, "pg_current_wal_flush_lsn", &[], PG_LSN, current_lsn),
    request_function(3577, LogicalMessage::FUNCTION, &[BOOL, TEXT, TEXT], PG_LSN, emit_message),
    request_function(3578, LogicalMessage::FUNCTION, &[BOOL, TEXT, BYTEA], PG_LSN, emit_message),
    request_function(3780, "pg_drop_replication_slot", &[NAME], VOID, drop_slot),
    changes(3782, "pg_logical_slot_get_changes", WITH_OPTIONS, TEXT_CHANGE).variadic(),
    changes(3783, "pg_logical_slot_get_binary_changes", WITH_OPTIONS, BINARY_CHANGE).variadic(),
    changes(3784, "pg_logical_slot_peek_changes", WITH_OPTIONS, TEXT_CHANGE).variadic(),
    changes(3785, "pg_logical_slot_peek_binary_changes", WITH_OPTIONS, BINARY_CHANGE).variadic(),
    set(3786, "pg_create_logical_replication_slot", &[NAME, NAME, BOOL, BOOL], RECORD, without_session, &["slot_name", "lsn"]).columns(POSITION).volatile(),
    set(3878, "pg_replication_slot_advance", &[NAME, PG_LSN], RECORD, without_session, &["slot_name", "end_lsn"]).columns(POSITION).volatile(),
    changes(90_482, "pg_logical_slot_get_changes", WITHOUT_OPTIONS, TEXT_CHANGE),
    changes(90_483, "pg_logical_slot_get_binary_changes", WITHOUT_OPTIONS, BINARY_CHANGE),
    changes(90_484, "pg_logical_slot_peek_changes", WITHOUT_OPTIONS, TEXT_CHANGE),
    changes(90_485, "pg_logical_slot_peek_binary_changes", WITHOUT_OPTIONS, BINARY_CHANGE),
];
