//! Runs a short query as its program ([`ShortQuery`]), with no more context than it needs.

use std::collections::BTreeSet;
use std::sync::{Mutex, OnceLock, PoisonError};

use sql_catalog::descriptor::roles::Authority;
use sql_catalog::function::EvalContext;
use sql_exec::changes::ChangeLog;
use sql_exec::{ExecContext, Inputs, MAX_SHORT_BYTES, RowList, ShortQuery};
use sql_plan::Plan;
use sql_system::view::StatementCatalog;
use sql_values::error::SqlResult;
use sql_values::types::Datum;
use txn::db::StatementSnapshot;

use super::session_view::SessionView;
use super::snapshots::{self, SnapshotSource};
use super::{RunMode, RunResult, StatementContext};

/// Returns `None`, without output, if the plan must run on operators. `raised` then has the messages
/// of the notices that its functions have raised.
pub(super) async fn run(
    cx: &mut StatementContext<'_>,
    (plan, query): (&Plan, ShortQuery<'_>),
    params: &[Datum],
    (bound, raised): (Option<&Authority>, &mut Vec<String>),
    mode: &mut RunMode<'_>,
) -> SqlResult<Option<RunResult>> {
    let wanted = match mode {
        RunMode::Run(_) => Some(None),
        RunMode::Fetch(execution, max) => execution.accepts_short(&query, *max),
        _ => None,
    };
    let present = cx.session.settings.present();
    // A program neither spills nor pushes scans down, which these settings ask for.
    let needs_operators = present.work_mem < MAX_SHORT_BYTES || present.always_pushes_down;
    let Some(wanted) = wanted.filter(|_| query.is_point() || !needs_operators) else {
        return Ok(None);
    };
    if cx.session.temporary.is_some() {
        cx.open.record_temporary_use(plan.tables.iter().map(|(id, _)| *id));
    }
    // A client's statement that reads one row needs no timestamp of its own.
    let is_alone = query.is_point() && cx.calls.snapshot == SnapshotSource::Transaction;
    let mut snapshot = Some(None);
    if cx.open.is_read_committed() && !is_alone {
        let source = cx.snapshot_source();
        snapshot = Box::pin(snapshots::choose(cx.open, source, plan)).await?;
    }
    let (engine, pid, interrupt) =
        (cx.session.engine, cx.session.connection_id, cx.session.interrupt);
    let rows = if query.calls_functions() {
        Box::pin(run_in_context(cx, query, (params, wanted), (bound, raised), snapshot.as_mut()))
            .await?
    } else {
        let scope = cx.open.txn.enter_snapshot(snapshot.as_mut());
        let count = |key, access| engine.monitor.count_access(pid, engine.database, key, access);
        query.run(scope.txn, Inputs { params, interrupt, context: None }, wanted, &count).await?
    };
    let Some(rows) = rows else { return Ok(None) };
    match mode {
        RunMode::Fetch(execution, max) => {
            return Ok(Some(RunResult::Rows(execution.end_with(&rows, *max))));
        }
        RunMode::Run(sink) => {
            for at in 0..rows.len() {
                sink.row(rows.row(at))?;
                if sink.is_full() {
                    Box::pin(sql_exec::flush_if_full(&mut cx.open.txn, &mut **sink)).await?;
                }
            }
        }
        _ => {}
    }
    Ok(Some(RunResult::Count(rows.len() as u64)))
}

/// Runs a query that calls built-in functions. None of them is volatile, so it needs no sequences,
/// advisory locks or routines.
async fn run_in_context(
    cx: &mut StatementContext<'_>,
    query: ShortQuery<'_>,
    (params, wanted): (&[Datum], Option<usize>),
    (bound, raised): (Option<&Authority>, &mut Vec<String>),
    snapshot: Option<&mut Option<StatementSnapshot>>,
) -> SqlResult<Option<RowList>> {
    let session = &cx.session;
    let (engine, pid, present) =
        (session.engine, session.connection_id, session.settings.present());
    let (txn, notes, outer) = cx.open.lend();
    let (absent, memory) = (BTreeSet::new(), engine.memory.statement(present.work_mem));
    let view = StatementCatalog::new(outer.catalog, session.catalog_identity(present), &absent);
    let state = SessionView {
        session,
        outer: &outer,
        bound,
        trigger_depth: cx.calls.triggers,
        notices: Mutex::default(),
        locks: OnceLock::new(),
        notes: Mutex::new(notes),
    };
    let (clock, random) = (|| engine.now(), || engine.env.rng.next_u64());
    let eval = EvalContext {
        statement_time: session.statement_time,
        transaction_time: outer.started,
        clock: &clock,
        random: &random,
        time_zone: &present.time_zone,
        style: present.style,
        catalog: &view,
        functions: sql_functions::registry(),
        session: &state,
        backend_pid: pid,
        interrupt: session.interrupt,
        memory: &memory,
    };
    let changes = ChangeLog::new(&memory);
    let context = ExecContext { params, ..ExecContext::without_session(eval, &changes) };
    let inputs = Inputs { params, interrupt: session.interrupt, context: Some(&context) };
    let count = |key, access| engine.monitor.count_access(pid, engine.database, key, access);
    let scope = txn.enter_snapshot(snapshot);
    let rows = query.run(scope.txn, inputs, wanted, &count).await;
    raised.append(&mut state.notices.lock().unwrap_or_else(PoisonError::into_inner));
    rows
}
