//! Queries that compute their rows only as a cursor or a loop fetches them, while other statements
//! run in between. This applies to those that lock rows or have other side effects.
//!
//! - PAUSED-1. A paused query sees the writes and, at READ COMMITTED, the commits that preceded it.
//! - PAUSED-2. It runs with the session's own role, whichever function fetches from it. A query
//!   that a function starts under another role therefore does not pause, and a function that
//!   fetches under another role cannot choose the query's settings.
//! - PAUSED-3. A schema change first completes all paused queries, whose plans it could invalidate.

use std::sync::Arc;

use sql_exec::Execution;
use sql_plan::Plan;
use sql_rows::{OrSql, Row};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;
use txn::db::{LockTimeout, StatementSnapshot, WithPolicy};

use crate::context::{StatementContext, loads, set_config, snapshots};
use crate::cursors::{PausedQuery, Rest};

/// Rows that are fetched at a time.
const BATCH_ROWS: usize = 1_000;

/// Pauses an execution (PAUSED-1).
#[txn::boxed]
pub async fn pause(
    cx: &mut StatementContext<'_>,
    plan: &Plan,
    execution: &mut Execution,
) -> SqlResult<()> {
    if execution.view().is_none() {
        // Earlier writes that are still held back would otherwise be hidden too.
        cx.open.show_unwritten(plan)?;
        Box::pin(loads::before_plan(cx, plan)).await?;
        execution.pause(&mut cx.open.txn);
    }
    Ok(())
}

/// Ends the uncertainty of a paused query, whose later fetches cannot be restarted.
#[txn::boxed]
pub async fn resolve(cx: &mut StatementContext<'_>, execution: &mut Execution) -> SqlResult<()> {
    StatementSnapshot::resolve(&mut cx.open.txn, &mut execution.snapshot).await.or_sql()
}

/// Like [`resolve`], for a cursor that may outlive the running statement.
pub(crate) async fn resolve_rest(cx: &mut StatementContext<'_>, rest: &Rest) -> SqlResult<()> {
    let Some(mut query) = rest.lock().query.take() else { return Ok(()) };
    resolve(cx, &mut query.execution).await?;
    rest.lock().query = Some(query);
    Ok(())
}

/// True if a function's query should be paused (PAUSED-2).
pub(super) fn applies(cx: &StatementContext<'_>, plan: &Plan) -> bool {
    cx.session.identity.definer.is_none()
        && !cx.calls.is_read_only
        && cx.calls.pin.is_none()
        && sql_exec::has_fetch_effects(plan)
}

/// Starts a function's query without computing a row.
pub(in crate::context) async fn start(
    cx: &mut StatementContext<'_>,
    plan: Arc<Plan>,
    params: &[Datum],
) -> SqlResult<Arc<Rest>> {
    cx.check_needs(&plan).await?;
    let mut execution = Execution::new(&plan, &cx.memory());
    execution.snapshot = snapshots::choose(cx.open, cx.calls.snapshot, &plan).await?.flatten();
    pause(cx, &plan, &mut execution).await?;
    let settings = Box::new(cx.session.settings.clone());
    let query = PausedQuery { plan, execution, params: params.to_vec(), settings };
    Ok(cx.open.call_state.lock().cursors.pause(query, &cx.session.engine.memory))
}

/// Computes rows until `rest` has `wanted` of them, or all.
#[txn::boxed]
pub async fn read(cx: &mut StatementContext<'_>, rest: &Arc<Rest>, wanted: usize) -> SqlResult<()> {
    loop {
        let (query, missing) = {
            let mut state = rest.lock();
            match &state.end {
                _ if state.rows.len() >= wanted => return Ok(()),
                Some(end) => return end.clone(),
                None => (state.query.take(), wanted - state.rows.len()),
            }
        };
        // One of the query's own functions has fetched from it, or a fetch was cancelled.
        let mut query = query.ok_or_else(|| {
            SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "portal cannot be run")
        })?;
        let rows = Box::pin(fetch(cx, &mut query, missing.min(BATCH_ROWS))).await;
        if query.plan.writes || rows.is_err() {
            cx.open.call_state.lock().cursors.note_unrepeatable(rest);
        }
        rest.lock().add(query, rows)?;
    }
}

async fn fetch(
    cx: &mut StatementContext<'_>,
    query: &mut PausedQuery,
    count: usize,
) -> SqlResult<Vec<Row>> {
    let callers = cx.session.settings;
    let is_other_role = cx.session.identity.definer.is_some();
    let substitution = is_other_role.then(|| cx.open.assignments.substitute(&query.settings));
    let cx = &mut cx.as_role(None);
    cx.session.identity.definer = None;
    cx.calls.is_read_only = false;
    cx.calls.pin = None;
    let settings = set_config::current(cx).await?;
    let outer_timeout = cx.session.settings.present().lock_timeout;
    let cx = &mut set_config::using(cx, settings.as_deref());
    let timeout = cx.session.settings.present().lock_timeout;
    let cx = &mut *cx.with_policy((timeout != outer_timeout).then_some(LockTimeout(timeout)));
    let rows = cx.fetch_rows(&query.plan, &mut query.execution, &query.params, count).await;
    if let Some(substitution) = substitution {
        substitution.end(callers)?;
    }
    rows
}

/// Completes the transaction's paused queries (PAUSED-3).
#[txn::boxed]
pub async fn complete_all(cx: &mut StatementContext<'_>) -> SqlResult<()> {
    let all = cx.open.call_state.lock().cursors.paused();
    for rest in all {
        // A query that is running protects its tables as any calling statement does.
        let is_paused = rest.lock().query.is_some();
        if is_paused {
            read(cx, &rest, usize::MAX).await?;
        }
    }
    Ok(())
}
