//! Functions that the session executes: sleeps, transaction IDs and snapshots.

use sql_catalog::function::ExecutorRequest;
use sql_values::error::SqlResult;
use sql_values::types::datetime::{self, SECOND};
use sql_values::types::{Datum, SqlType};

use super::advisory::request_function;
use super::signature::*;
use super::{EvalContext, Function, ParamType};

fn wait(micros: i64) -> SqlResult<ExecutorRequest> {
    Ok(ExecutorRequest::Sleep(u64::try_from(micros).unwrap_or(0)))
}

fn sleep(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    wait((float(args, 0)? * SECOND as f64) as i64)
}

fn sleep_for(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    wait(i64::try_from(interval(args, 0)?.span()).unwrap_or(i64::MAX))
}

fn sleep_until(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    let until = micros(args, 0)?;
    if datetime::is_infinite(until) {
        return wait(until);
    }
    wait(until.saturating_sub((ctx.clock)()))
}

fn transaction(_: &EvalContext<'_>, _: &[Datum]) -> SqlResult<ExecutorRequest> {
    Ok(ExecutorRequest::Transaction { as_xid8: false, if_assigned: false })
}

fn transaction_as_xid8(_: &EvalContext<'_>, _: &[Datum]) -> SqlResult<ExecutorRequest> {
    Ok(ExecutorRequest::Transaction { as_xid8: true, if_assigned: false })
}

fn assigned(_: &EvalContext<'_>, _: &[Datum]) -> SqlResult<ExecutorRequest> {
    Ok(ExecutorRequest::Transaction { as_xid8: false, if_assigned: true })
}

fn assigned_as_xid8(_: &EvalContext<'_>, _: &[Datum]) -> SqlResult<ExecutorRequest> {
    Ok(ExecutorRequest::Transaction { as_xid8: true, if_assigned: true })
}

fn status(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    Ok(ExecutorRequest::TransactionStatus(match args.first().and_then(Datum::as_xid) {
        Some(id) => id,
        None => int(args, 0)?.cast_unsigned(),
    }))
}

fn snapshot<const IS_OLD: bool>(_: &EvalContext<'_>, _: &[Datum]) -> SqlResult<ExecutorRequest> {
    Ok(ExecutorRequest::Snapshot(if IS_OLD { SqlType::TxidSnapshot } else { SqlType::PgSnapshot }))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    request_function(2626, "pg_sleep", &[FLOAT8], VOID, sleep),
    request_function(2943, "txid_current", &[], INT8, transaction),
    request_function(2944, "txid_current_snapshot", &[], ParamType::Exact(SqlType::TxidSnapshot), snapshot::<true>).stable(),
    request_function(3348, "txid_current_if_assigned", &[], INT8, assigned),
    request_function(3360, "txid_status", &[INT8], TEXT, status),
    request_function(3935, "pg_sleep_for", &[INTERVAL], VOID, sleep_for),
    request_function(3936, "pg_sleep_until", &[TIMESTAMPTZ], VOID, sleep_until),
    request_function(5059, "pg_current_xact_id", &[], XID8, transaction_as_xid8),
    request_function(5060, "pg_current_xact_id_if_assigned", &[], XID8, assigned_as_xid8),
    request_function(5061, "pg_current_snapshot", &[], ParamType::Exact(SqlType::PgSnapshot), snapshot::<false>).stable(),
    request_function(5066, "pg_xact_status", &[XID8], TEXT, status),
];
