//! Functions that inspect or signal sessions and reset statistics. They reach every node.

use sql_catalog::function::{ExecutorRequest, MonitorRequest};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::advisory::request_function;
use super::signature::*;
use super::{EvalContext, Function};

fn request(request: MonitorRequest) -> SqlResult<ExecutorRequest> {
    Ok(ExecutorRequest::Monitor(Box::new(request)))
}

fn blocking_pids(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    request(MonitorRequest::Blockers(int4(args, 0)?))
}

/// PostgreSQL's isolation tester calls this.
fn is_blocked_by(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    request(MonitorRequest::IsBlockedBy(int4(args, 0)?, array(args, 1)?.to_vec()))
}

fn cancel_backend(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    request(MonitorRequest::Cancel(int4(args, 0)?))
}

fn terminate_backend(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    let Ok(millis) = u64::try_from(int(args, 1)?) else {
        let text = "\"timeout\" must not be negative";
        return Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, text));
    };
    request(MonitorRequest::Terminate(int4(args, 0)?, millis))
}

fn reset_statements(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    request(MonitorRequest::ResetStatements(oid(args, 0)?, oid(args, 1)?, int(args, 2)?))
}

/// Each statement reads current statistics, so there is nothing to flush or discard.
fn already_current(_: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text(""))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    request_function(2096, "pg_terminate_backend", &[INT4, INT8], BOOL, terminate_backend),
    scalar(2137, "pg_stat_force_next_flush", &[], VOID, already_current).volatile(),
    request_function(2171, "pg_cancel_backend", &[INT4], BOOL, cancel_backend),
    scalar(2230, "pg_stat_clear_snapshot", &[], VOID, already_current).volatile(),
    request_function(2274, "pg_stat_reset", &[], VOID, |_, _| request(MonitorRequest::ResetCounters)),
    request_function(2561, "pg_blocking_pids", &[INT4], INT4_ARRAY, blocking_pids),
    request_function(3378, "pg_isolation_test_session_is_blocked", &[INT4, INT4_ARRAY], BOOL, is_blocked_by),
    request_function(15_599, "pg_stat_statements_reset", &[OID, OID, INT8], VOID, reset_statements),
];
