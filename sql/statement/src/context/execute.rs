//! Runs a plan: checks its privileges, lends the session and the transaction to the executor, and
//! collects the effects of its function calls.

pub mod autocommit;
mod internal_queries;
mod short;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};

use sql_catalog::CatalogPreload;
use sql_catalog::descriptor::rights::Privileges;
use sql_catalog::descriptor::roles::Authority;
use sql_exec::bulk::Load;
use sql_exec::changes::ChangeLog;
use sql_exec::sink::ResultSink;
use sql_exec::{self as exec, Authorized, ExecContext, Execution};
use sql_plan::{Node, Plan, node};
use sql_rows::Row;
use sql_settings::view::StatementCatalog;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::shares::{Tenant, UNLIMITED};
use sql_values::types::Datum;
use txn::db::{At, OuterReads, OwnWrites, StatementSnapshot, TxnHandle, lock_ahead};

use super::constraints::moved::order_checks;
use super::footprint::Footprint;
use super::footprint::plan_writes::{needing_children, verb, writes_itself};
use super::footprint::reached::{self, Reached};
use super::planning::descriptors;
use super::privileges::requirements;
use super::roles::exemption::Exemption;
use super::roles::restricted;
use super::routes::StatementRoutes;
use super::routines::StatementRoutines;
use super::sequences::StatementSequences;
use super::session_view::{SessionView, next_time};
use super::snapshots::{self, SnapshotSource};
use super::{RunMode, RunResult, SessionContext, StatementContext, loads, system_tables};
use crate::sinks::{Named, append_current_names};

impl StatementContext<'_> {
    /// Runs a plan and checks its constraints. Loads and COPY check them in a separate call.
    pub(super) async fn execute(
        &mut self,
        params: &[Datum],
        plan: &Plan,
        mode: RunMode<'_>,
    ) -> SqlResult<RunResult> {
        let is_all = !matches!(mode, RunMode::Each(..) | RunMode::Load(_));
        snapshots::begin_plan(self.open, self.session.engine, plan, params).await?;
        if plan.looks_up > CatalogPreload::Nothing {
            self.open.catalog.load(&mut self.open.txn, plan.looks_up).await?;
        }
        self.check_leases().await?;
        self.open.constraints.is_writing =
            plan.writes && plan.ctes.iter().chain([&plan.root]).any(writes_itself);
        let mut done = match self.execute_plan(params, plan, mode).await {
            Err(error) => Err(Box::pin(self.redact(error)).await),
            done => done,
        };
        if plan.writes && is_all && done.is_ok() && !self.open.constraints.end_if_idle() {
            // AFTER triggers run when the client may have received the statement's rows.
            let sends_rows = !plan.columns.is_empty() && !exec::is_single_row(plan);
            let may_restart = (self.calls.is_nested() || !sends_rows) && self.may_restart_client();
            let outer = self.calls.may_restart.replace(may_restart);
            done = self.settle().await.and(done);
            self.calls.may_restart = outer;
        }
        // Errors of these classes do not depend on row contents.
        if !done.as_ref().is_err_and(|error| error.state.as_str().starts_with(['4', '5'])) {
            self.check_leases().await?;
        }
        done
    }

    /// Fails with 40001 if the schema leases cannot cover the read timestamp
    /// (SCHEMA-STORE-4).
    pub(super) async fn check_leases(&mut self) -> SqlResult<()> {
        let catalog = &mut self.open.catalog;
        let read_ts = self.open.txn.reads().newest_ts;
        match catalog.covers(read_ts) {
            true => Ok(()),
            false => Box::pin(catalog.cover(read_ts)).await,
        }
    }

    /// Checks a plan's privileges, runs it and queues its constraint checks.
    pub(super) async fn execute_plan(
        &mut self,
        params: &[Datum],
        plan: &Plan,
        mut mode: RunMode<'_>,
    ) -> SqlResult<RunResult> {
        let resumed = match &mode {
            RunMode::Fetch(execution, _) => execution.resumed(plan),
            _ => None,
        };
        let is_new = resumed.is_none();
        let (authorized, bound) = match resumed {
            Some(authorized) => (authorized, self.current_role().await?.bound),
            None => requirements::authorize(self, plan).await?,
        };
        if self.session.settings.present().run_as_owner
            && bound.is_none()
            && let Some(owner) = Box::pin(restricted::owner_for(self, plan)).await?
        {
            return Box::pin(self.execute_as(owner, params, plan, mode)).await;
        }
        if self.open.read_only {
            self.check_writable(plan, verb(plan))?;
            if is_new {
                self.check_no_row_locks(plan)?;
            }
        }
        let limits = &self.session.engine.limits;
        if limits.long_queries.limit() != UNLIMITED && locks_rows(plan) {
            limits.is_locking.store(true, Ordering::Relaxed);
        }
        if plan.writes && is_new && limits.checks_sizes() {
            Box::pin(self.check_size(plan)).await?;
        }
        self.open.note_locality(self.session.engine, &plan.tables);
        self.open.show_unwritten(plan)?;
        if self.open.catalog.note_access(&plan.tables) && is_new {
            let tables = needing_children(plan);
            self.open
                .catalog
                .check_children(&mut self.open.txn, &tables, &plan.pruned_parents)
                .await?;
        }
        if !self.open.catalog.staged.loads.is_empty() {
            Box::pin(loads::before_plan(self, plan)).await?;
        }
        if plan.writes {
            self.prepare_after_triggers(plan);
        }
        let mut raised = Vec::new();
        if plan.object_names.is_empty()
            && let Some(query) = exec::ShortQuery::of(authorized)
            && let Some(done) =
                short::run(self, (plan, query), params, (bound.as_deref(), &mut raised), &mut mode)
                    .await?
        {
            return Ok(done);
        }
        self.run_operators(params, plan, authorized, (bound, raised), mode).await
    }

    /// Fails with 53400 if the plan may add data above a `size_limit`.
    async fn check_size(&mut self, plan: &Plan) -> SqlResult<()> {
        let engine = self.session.engine;
        let owners = reached::growing_owners(plan);
        // A referential action may belong to a deletion, and a backfill has been checked as DDL.
        if owners.is_empty() || self.exemption == Exemption::NamedTables {
            return Ok(());
        }
        let mut tenants = vec![Tenant::Database(engine.database.0)];
        tenants.extend(owners.into_iter().map(Tenant::Role));
        engine.limits.check_size(&tenants, self.calls.triggers > 0).await
    }

    /// Runs a superuser's plan as `owner`, who needs privileges only for the code that it calls.
    async fn execute_as(
        &mut self,
        owner: u32,
        params: &[Datum],
        plan: &Plan,
        mode: RunMode<'_>,
    ) -> SqlResult<RunResult> {
        let restriction = restricted::Restriction::begin(self, owner).await?;
        let exemption = match self.exemption {
            Exemption::NamedTables => Exemption::NamedTables,
            _ => Exemption::Delegated,
        };
        let mut cx = StatementContext { exemption, ..self.as_role(Some(restriction.role())) };
        let done = cx.execute_plan(params, plan, mode).await?;
        restriction.end(self);
        Ok(done)
    }

    pub(super) fn snapshot_source(&self) -> SnapshotSource {
        match self.exemption {
            Exemption::NamedTables => SnapshotSource::Omitted,
            Exemption::None | Exemption::Target(_) | Exemption::Delegated => self.calls.snapshot,
        }
    }

    /// True if the session would restart the client's READ COMMITTED statement, unless the running
    /// plan has sent rows.
    pub(super) fn may_restart_client(&self) -> bool {
        let open = &*self.open;
        // Outside any plan, only the statements of DO and CALL are known to belong to a restartable one.
        let is_own = || self.calls.triggers == 0 && self.exemption != Exemption::NamedTables;
        let may_restart = || is_own() && (open.alone || open.can_repeat_statement());
        open.is_read_committed()
            && self.calls.may_restart.unwrap_or_else(may_restart)
            && !open.call_state.lock().cursors.is_unrepeatable
    }

    /// Runs any plan other than a short query, which needs little of this context.
    async fn run_operators(
        &mut self,
        params: &[Datum],
        plan: &Plan,
        authorized: Authorized<'_>,
        (bound, raised): (Option<Arc<Authority>>, Vec<String>),
        mut mode: RunMode<'_>,
    ) -> SqlResult<RunResult> {
        let source = self.snapshot_source();
        let may_restart_client = match &mode {
            RunMode::Each(..) => false,
            RunMode::Fetch(execution, _) => {
                execution.view().is_none() && (self.calls.is_nested() || !execution.is_begun())
            }
            _ => true,
        } && self.may_restart_client();
        let may_restart_caller =
            may_restart_client && self.calls.is_nested() && source != SnapshotSource::Omitted;
        let session = &self.session;
        let open = &mut *self.open;
        let engine = session.engine;
        let pid = session.connection_id;
        let present = session.settings.present();
        let is_copy = matches!(mode, RunMode::Each(..));
        let is_repeated = matches!(mode, RunMode::Repeat(_));
        let last_time =
            AtomicI64::new(if is_copy || is_repeated { open.copy_clock } else { i64::MIN });
        let (tables, known_locks) = system_tables::load(session, open, plan, params, bound).await?;
        if session.temporary.is_some() {
            open.record_temporary_use(plan.tables.iter().map(|(id, _)| *id));
        }
        if plan.writes {
            let found;
            let written = match Footprint::of(plan) {
                Some(footprint) => &footprint.written,
                None => {
                    // Each row of a COPY has its own parameters.
                    found = Reached::by(plan, if is_copy { &[] } else { params });
                    &found
                }
            };
            reached::begin_writes(&mut open.catalog, &mut open.txn, plan, written).await?;
            open.record_on_commit(plan.tables.iter().map(|(id, _)| *id));
        }
        let snapshot = match &mut mode {
            RunMode::Fetch(execution, _) if execution.snapshot.is_some() => {
                Some(execution.snapshot.take())
            }
            _ if !open.is_read_committed() => Some(None),
            _ => snapshots::choose(open, source, plan).await?,
        };
        let mut locks = open.advisory(session, present.lock_timeout);
        locks.may_export |= tables.bound.is_none();
        // The client cannot resend COPY rows.
        let may_repeat = open.alone && open.restarts == 0 && !is_copy;
        // Without locks, each batch of a long loop would add a span that the later ones refresh.
        let may_repeat = may_repeat
            && (!is_repeated
                || self.calls.triggers > 0 && OuterReads::are_cheap_to_refresh(&open.txn));
        let is_own = source != SnapshotSource::Omitted && !self.calls.is_nested() && !is_copy;
        let may_restart = is_own && (open.alone || open.can_repeat_statement());
        let is_only_read = open.alone && !plan.writes;
        let (txn, notes, outer) = open.lend();
        let rights = tables.bound.clone().map(|bound| (bound, plan));
        let sequences = StatementSequences::new(session, &outer, rights);
        let routines = StatementRoutines {
            session,
            outer: &outer,
            calls: self.calls,
            plan,
            sequences: &sequences,
            schema_locks: tokio::sync::Mutex::new(&mut *self.schema_locks),
            inner: Mutex::default(),
            has_changed_settings: false.into(),
            may_restart: may_restart_client.into(),
        };
        let memory = match &mode {
            RunMode::Fetch(execution, _) | RunMode::Profile(execution, ..) => {
                execution.memory().clone()
            }
            _ => engine.memory.statement(present.work_mem),
        };
        let mut changes = ChangeLog::new(&memory);
        changes.continue_events(outer.constraints.begun());
        changes.set_replica(session.settings.is_replica());
        if plan.writes && lock_ahead::pays(txn) && may_insert_remotely(session, txn, plan) {
            changes.parents = Some(super::constraints::parents::of(
                engine,
                |key| outer.constraints.is_deferred(key.oid, key.deferral),
                plan,
            ));
        }
        let view = StatementCatalog::new(outer.catalog, session.catalog_identity(present));
        let state = SessionView {
            session,
            outer: &outer,
            bound: tables.bound.as_deref(),
            trigger_depth: self.calls.triggers,
            notices: Mutex::new(raised),
            locks: known_locks,
            notes: Mutex::new(notes),
        };
        let clock = || next_time(&last_time, session.resources.clock_time(engine.now()));
        let random = || engine.env.rng.next_u64();
        let routes = StatementRoutes { engine, outer: Some(&outer), is_only_read };
        let context = ExecContext {
            eval: state.eval(&view, &clock, &random, &memory),
            params,
            virtual_tables: &tables,
            sequences: &sequences,
            locks: &locks,
            routines: &routines,
            changes: &changes,
            encoder: session.resources.encoder(),
            tenant: &session.resources.tenant,
            // A check of a foreign key precedes the marks that it may need.
            routes: (self.exemption != Exemption::NamedTables).then_some(&routes),
            may_repeat,
            may_restart,
            may_restart_caller,
            may_lock_conflicts: tables.bound.as_ref().is_none_or(|it| may_lock_conflicts(plan, it)),
        };
        let done = run_as(mode, authorized, (txn, snapshot), &context).await;
        sequences.return_unused().await;
        sequences.await_resets().await;
        let inner = routines.end(txn);
        open.copy_clock = open.copy_clock.max(last_time.load(Ordering::Relaxed));
        if let Some(mut inner) = inner {
            open.join(&mut inner, done.is_err(), &engine.memory)?;
        }
        let count = |key, access| engine.monitor.count_access(pid, engine.database, key, access);
        let written = changes.take_counts(&count);
        if plan.writes && done.is_ok() {
            open.catalog.statistics.count(written);
            if changes.has_moves() {
                Box::pin(order_checks(&mut open.catalog, &mut open.txn, &changes)).await?;
            }
            open.constraints.triggers.queue_as = restricted::role_of(session);
            open.constraints.take(changes);
        }
        done
    }

    fn check_writable(&self, plan: &Plan, what: &str) -> SqlResult<()> {
        // Read-only transactions may write temporary tables.
        let is_temporary = match &plan.root {
            Node::Insert(node::Insert { table, .. })
            | Node::Update(node::Update { table, .. })
            | Node::Delete(node::Delete { table, .. }) => table.is_temporary(),
            _ => false,
        };
        let is_own = is_temporary && plan.ctes.is_empty();
        // Writes by functions are checked when they run.
        let writes = plan.writes && plan.ctes.iter().chain([&plan.root]).any(writes_itself);
        if writes && !is_own { self.check_not_read_only(what) } else { Ok(()) }
    }

    /// Fails with 25006 if a plan of a READ ONLY transaction locks rows of a permanent table.
    fn check_no_row_locks(&self, plan: &Plan) -> SqlResult<()> {
        // A historical read fails at its first lock, and a constraint check is not the client's.
        if self.open.past().is_some() || self.exemption == Exemption::NamedTables {
            return Ok(());
        }
        let found = Cell::new(None);
        let locks = |node: &Node| match node {
            Node::Scan(scan) if scan.is_locking() && !scan.table.is_temporary() => {
                found.set(scan.lock.or(scan.looks));
                true
            }
            _ => false,
        };
        if plan.ctes.iter().chain([&plan.root]).any(|root| root.contains(&locks))
            && let Some(clause) = found.get().map(sql_planner::bind::lock_clause)
        {
            return self.check_not_read_only(&format!("SELECT {clause}"));
        }
        Ok(())
    }

    /// 25006 in a read-only transaction.
    pub fn check_not_read_only(&self, what: &str) -> SqlResult<()> {
        if !self.open.read_only {
            return Ok(());
        }
        let text = format!("cannot execute {what} in a read-only transaction");
        Err(SqlError::new(SqlState::READ_ONLY_SQL_TRANSACTION, text))
    }

    /// Runs a plan to its end. Returns how many rows were written or sent.
    #[txn::boxed]
    pub async fn run(
        &mut self,
        plan: &Plan,
        params: &[Datum],
        sink: &mut dyn ResultSink,
    ) -> SqlResult<u64> {
        if plan.writes
            && !exec::is_single_row(plan)
            && let Some(loader) = loads::Loader::of(self, plan)
        {
            return Box::pin(loader.run(self, plan, params)).await;
        }
        match self.execute(params, plan, RunMode::Run(sink)).await? {
            RunResult::Count(count) => Ok(count),
            RunResult::Rows(_) | RunResult::Failed(..) => {
                Err(SqlError::internal("expected a row count"))
            }
        }
    }

    /// See [`exec::run_repeated`].
    #[txn::boxed]
    pub(super) async fn run_repeated(
        &mut self,
        plan: &Plan,
        params: &[Datum],
        width: usize,
    ) -> SqlResult<u64> {
        self.execute(params, plan, RunMode::Repeat(width)).await?;
        Ok((params.len() / width) as u64)
    }

    /// Checks a COPY batch's constraints early, unless later rows could affect the result.
    #[txn::boxed]
    pub async fn settle_batch(&mut self, plan: &Plan) -> SqlResult<()> {
        let Node::Insert(node::Insert { table, .. }) = &plan.root else { return Ok(()) };
        if table.foreign_keys.iter().any(|key| key.target == table.id) {
            return Ok(());
        }
        self.look_at_constraints().await
    }

    /// Runs a single-row INSERT for each parameter list, as one statement. Errors carry the list's
    /// index.
    #[txn::boxed]
    pub async fn run_each(
        &mut self,
        plan: &Plan,
        params: &[Row],
        load: &mut Option<Box<Load>>,
    ) -> Result<u64, (usize, SqlError)> {
        match self
            .execute(&[], plan, RunMode::Each(params, load))
            .await
            .map_err(|error| (0, error))?
        {
            RunResult::Count(count) => Ok(count),
            RunResult::Failed(number, error) => Err((number, Box::pin(self.redact(error)).await)),
            RunResult::Rows(_) => Err((0, SqlError::internal("expected a count, got rows"))),
        }
    }

    /// Fetches up to `max` rows, with object names appended. An empty result marks the end.
    #[txn::boxed]
    pub async fn fetch_rows(
        &mut self,
        plan: &Plan,
        execution: &mut Execution,
        params: &[Datum],
        max: usize,
    ) -> SqlResult<Vec<Row>> {
        match self.execute(params, plan, RunMode::Fetch(execution, max)).await? {
            RunResult::Rows(rows) => Ok(rows),
            RunResult::Count(_) | RunResult::Failed(..) => Err(SqlError::internal("expected rows")),
        }
    }
}

/// True if a plan inserts rows, and another node may have a lease in their database.
fn may_insert_remotely(session: &SessionContext, txn: &TxnHandle, plan: &Plan) -> bool {
    let is_insert = |node: &Node| matches!(node, Node::Insert(_));
    plan.ctes.iter().chain([&plan.root]).any(|root| root.contains(&is_insert))
        && txn.gateway().may_be_remote(&session.resources.database_span)
}

/// See [`ExecContext::may_lock_conflicts`].
fn may_lock_conflicts(plan: &Plan, role: &Authority) -> bool {
    plan.ctes.iter().chain([&plan.root]).all(|node| match node {
        Node::Insert(node::Insert { table, on_conflict: Some(_), .. }) => {
            role.may_with_columns(table, Privileges::UPDATE, &BTreeSet::new())
        }
        Node::Merge(node::Merge { table, clauses, .. }) => {
            let changes = |it: &node::MergeClause| {
                matches!(it.action, node::MergeAction::Update(_) | node::MergeAction::Delete)
            };
            clauses.iter().any(changes)
                || role.may_with_columns(table, Privileges::UPDATE, &BTreeSet::new())
        }
        _ => true,
    })
}

/// Runs a plan in one of the modes.
async fn run_as(
    mode: RunMode<'_>,
    plan: Authorized<'_>,
    (txn, mut snapshot): (&mut TxnHandle, Option<Option<StatementSnapshot>>),
    context: &ExecContext<'_>,
) -> SqlResult<RunResult> {
    let mut scope = txn.with((At::Snapshot, snapshot.as_mut()));
    let txn = &mut *scope;
    let is_begun = matches!(&mode, RunMode::Fetch(execution, _) if execution.is_begun());
    if !is_begun {
        descriptors::resolve_names(&plan, context)?;
    }
    match mode {
        RunMode::Run(sink) if shows_names(&plan) => {
            let mut named = Named::new(sink, &plan.columns, context);
            Ok(RunResult::Count(exec::run(plan, txn, context, &mut named).await?))
        }
        RunMode::Run(sink) => Ok(RunResult::Count(exec::run(plan, txn, context, sink).await?)),
        RunMode::Profile(execution, profile, consume) => {
            Box::pin(exec::run_profiled(plan, txn, context, execution, profile, consume))
                .await
                .map(RunResult::Count)
        }
        RunMode::Fetch(execution, max) => {
            let view = execution.view().map(OwnWrites::from);
            let rows = execution.next_chunk(plan, &mut txn.with(view), context, max).await;
            drop(scope);
            execution.snapshot = snapshot.flatten().filter(|_| !execution.is_done());
            let mut rows = rows?;
            if shows_names(&plan) {
                for row in &mut rows {
                    append_current_names(row, &plan.columns, context)?;
                }
            }
            Ok(RunResult::Rows(rows))
        }
        RunMode::Repeat(width) => {
            exec::run_repeated(plan, txn, context, width).await.map(RunResult::Count)
        }
        RunMode::Load(load) => {
            Box::pin(exec::run_load(plan, txn, context, load)).await.map(RunResult::Count)
        }
        RunMode::Each(params, load) => {
            Ok(match Box::pin(exec::run_each(plan, txn, context, params, load)).await {
                Ok(count) => RunResult::Count(count),
                Err((number, error)) => RunResult::Failed(number, error),
            })
        }
    }
}

fn shows_names(plan: &Plan) -> bool {
    plan.columns.iter().any(|column| column.ty.may_show_names())
}

fn locks_rows(plan: &Plan) -> bool {
    let locks = |node: &Node| matches!(node, Node::Scan(scan) if scan.is_locking());
    plan.writes || plan.ctes.iter().chain([&plan.root]).any(|root| root.contains(&locks))
}
