//! Runs a short query as its program ([`ShortQuery`]), with no more context than it needs.

use std::sync::{Mutex, OnceLock, PoisonError};

use sql_catalog::descriptor::roles::Authority;
use sql_exec::by_parent::Routes;
use sql_exec::changes::ChangeLog;
use sql_exec::{ExecContext, Inputs, MAX_SHORT_BYTES, RowList, ShortQuery};
use sql_plan::Plan;
use sql_settings::settings::ParsedSettings;
use sql_settings::view::StatementCatalog;
use sql_values::error::SqlResult;
use sql_values::types::Datum;
use txn::db::{At, TxnHandle};

use crate::boxed::pin_in_place;
use crate::context::roles::exemption::Exemption;
use crate::context::routes::StatementRoutes;
use crate::context::session_view::SessionView;
use crate::context::snapshots::{self, SnapshotSource};
use crate::context::transaction::Outer;
use crate::context::{RunMode, RunResult, SessionContext, StatementContext};
use crate::notify::NotifyActions;

/// What built-in functions see of the statement that calls them.
pub(in crate::context) struct Caller<'a> {
    pub(in crate::context) outer: &'a Outer<'a>,
    pub(in crate::context) notes: &'a mut NotifyActions,
    /// The current role's privileges; `None` for a superuser.
    pub(in crate::context) bound: Option<&'a Authority>,
    pub(in crate::context) trigger_depth: i32,
    /// Receives the messages of their notices.
    pub(in crate::context) raised: &'a mut Vec<String>,
}

/// A program neither spills nor pushes scans down, which some settings ask for.
pub(in crate::context) fn is_allowed(query: &ShortQuery<'_>, present: &ParsedSettings) -> bool {
    query.is_point() || present.work_mem >= MAX_SHORT_BYTES && !present.always_pushes_down
}

/// Returns `None`, without output, if the plan must run on operators. `raised` then has the messages
/// of the notices that its functions have raised.
pub(in crate::context) async fn run(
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
    let Some(wanted) = wanted.filter(|_| is_allowed(&query, cx.session.settings.present())) else {
        return Ok(None);
    };
    if cx.session.temporary.is_some() {
        cx.open.record_temporary_use(plan.tables.iter().map(|(id, _)| *id));
    }
    // Such a statement needs no timestamp of its own to read one row.
    let is_alone = query.is_point() && cx.calls.snapshot == SnapshotSource::Transaction;
    let mut snapshot = Some(None);
    if cx.open.is_read_committed() && !is_alone {
        let source = cx.snapshot_source();
        snapshot = snapshots::choose(cx.open, source, plan).await?;
    }
    let rows = {
        let session = &cx.session;
        let trigger_depth = cx.calls.triggers;
        // See `run_operators`.
        let may_route = cx.exemption != Exemption::NamedTables;
        let is_only_read = cx.open.alone;
        let (txn, notes, outer) = cx.open.lend();
        let routes = StatementRoutes { engine: session.engine, outer: Some(&outer), is_only_read };
        let txn = &mut *txn.with((At::Snapshot, snapshot.as_mut()));
        let inputs = (params, wanted, may_route.then_some(&routes as &dyn Routes));
        if query.calls_functions() {
            let caller = Caller { outer: &outer, notes, bound, trigger_depth, raised };
            pin_in_place(|| run_in_context(session, txn, query, inputs, caller)).await?
        } else {
            run_plainly(session, txn, query, inputs).await?
        }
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

/// Runs a query that only copies and compares values.
pub(super) async fn run_plainly(
    session: &SessionContext<'_>,
    txn: &mut TxnHandle,
    query: ShortQuery<'_>,
    (params, wanted, routes): (&[Datum], Option<usize>, Option<&dyn Routes>),
) -> SqlResult<Option<RowList>> {
    let engine = session.engine;
    let pid = session.connection_id;
    let interrupt = session.interrupt;
    let count = |key, access| engine.monitor.count_access(pid, engine.database, key, access);
    let tenant = &session.resources.tenant;
    query
        .run(txn, Inputs { params, interrupt, tenant, routes, context: None }, wanted, &count)
        .await
}

/// Runs a query that calls built-in functions. None of them is volatile, so it needs no sequences,
/// advisory locks or routines.
pub(super) async fn run_in_context(
    session: &SessionContext<'_>,
    txn: &mut TxnHandle,
    query: ShortQuery<'_>,
    (params, wanted, routes): (&[Datum], Option<usize>, Option<&dyn Routes>),
    Caller { outer, notes, bound, trigger_depth, raised }: Caller<'_>,
) -> SqlResult<Option<RowList>> {
    let engine = session.engine;
    let pid = session.connection_id;
    let present = session.settings.present();
    let memory = engine.memory.statement(present.work_mem);
    let view = StatementCatalog::new(outer.catalog, session.catalog_identity(present));
    let state = SessionView {
        session,
        outer,
        bound,
        trigger_depth,
        notices: Mutex::default(),
        locks: OnceLock::new(),
        notes: Mutex::new(notes),
    };
    let clock = || engine.now();
    let random = || engine.env.rng.next_u64();
    let eval = state.eval(&view, &clock, &random, &memory);
    let changes = ChangeLog::new(&memory);
    let context = ExecContext { params, ..ExecContext::without_session(eval, &changes) };
    let tenant = &session.resources.tenant;
    let inputs =
        Inputs { params, interrupt: session.interrupt, tenant, routes, context: Some(&context) };
    let count = |key, access| engine.monitor.count_access(pid, engine.database, key, access);
    let rows = query.run(txn, inputs, wanted, &count).await;
    raised.append(&mut state.notices.lock().unwrap_or_else(PoisonError::into_inner));
    rows
}
