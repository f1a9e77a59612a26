//! The statement context: plans and runs queries in the session's transaction. Sessions and schema
//! changes build on it.
//!
//! - P1. A plan runs only in a transaction that sees the table versions it was built for.

pub mod advisory;
pub mod authority;
mod change_lock;
pub mod conflict;
mod constraints;
mod descriptors;
pub mod exemption;
pub mod explain;
pub mod fill;
mod history;
pub mod large_objects;
pub mod loads;
pub mod monitoring;
mod names;
pub mod nested;
mod plan_cache;
mod plan_writes;
pub mod prepared;
mod redact;
mod requirements;
pub mod restricted;
pub mod routines;
mod row_security;
pub mod schema_change;
mod search_trigger;
pub mod sequences;
pub mod set_config;
pub mod statistics;
mod table_locks;
pub mod transaction;
mod triggers;
mod unattended;
pub mod usage;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_catalog::descriptor::roles::Authority;
use sql_catalog::descriptor::{Object, ObjectKind, TableDescriptor, TableId};
use sql_catalog::function::{
    Addresses, EvalContext, Generator, MonitorRequest, PendingValue, SessionState,
};
use sql_catalog::{CatalogPreload, system};
use sql_exec as exec;
use sql_exec::access::Access;
use sql_exec::bulk::Load;
use sql_exec::changes::ChangeLog;
use sql_exec::sink::ResultSink;
use sql_exec::{Authorized, ExecContext, Execution, OrSql, Row};
use sql_parse as parse;
use sql_parse::{Name, Query, Statement};
use sql_plan::{Expr, Node, Plan, node};
use sql_planner::bind::{self, Arguments, Environment};
use sql_schema::keys;
use sql_schema::monitoring::Snapshot;
use sql_schema::store::{Missing, SchemaLocks, TxnCatalog, concurrent_change};
use sql_schema::temporary::TemporarySchema;
use sql_schema::view::{Identity, StatementCatalog};
use sql_system::settings::{Assignments, Modes, ParsedSettings, Settings};
use sql_system::tables::SystemTables;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::interrupt::Interrupt;
use sql_values::memory::Pool;
use sql_values::types::{Datum, SqlType};
use txn::Mutant;
use txn::db::Txn;

use crate::boxed::pin_in_place;
use crate::engine::{Shape, SqlEngine};
use crate::notify::{Listening, NotifyActions};
use crate::sinks::{Collected, Named, append_current_names};
use advisory::{SessionAdvisory, StatementAdvisory};
use authority::{CurrentRole, SessionIdentity};
use exemption::{Exemption, exempt};
use history::readable_states;
use names::has_names;
pub use names::{quote, quoted, undefined};
use plan_writes::{inserted, verb, writes_itself, written_tables};
use routines::{Depth, StatementRoutines};
use sequences::{SessionSequences, StatementSequences};
use transaction::{OpenTxn, Outer};

/// Lower IDs belong to system objects.
pub const FIRST_USER_ID: u32 = 16_384;

/// How to run a plan.
enum RunMode<'j> {
    /// To completion, sending rows to a sink.
    Run(&'j mut dyn ResultSink),
    /// For at most this many further rows.
    Fetch(&'j mut Execution, usize),
    /// Once for each list of parameters.
    Each(&'j [Row], &'j mut Option<Box<Load>>),
    /// To completion, as an INSERT that may ingest its rows.
    Load(&'j mut Option<Box<Load>>),
    /// To completion without output, for EXPLAIN ANALYZE.
    Profile(&'j mut exec::profile::Profile),
    /// Without output, to collect the descriptors that it needs and that are not loaded.
    Dry(&'j mut BTreeSet<Missing>),
}

/// The result of running a plan.
enum RunResult {
    Count(u64),
    Rows(Vec<Row>),
    /// The parameter list at this index failed.
    Failed(usize, SqlError),
}

/// The session as functions see it. Their changes reach the session at statement end.
struct SessionView<'a> {
    session: SessionContext<'a>,
    /// The transaction's modes.
    modes: Modes,
    assignments: &'a Assignments,
    /// The current role's privileges; `None` for a superuser.
    bound: Option<Arc<Authority>>,
    trigger_depth: i32,
    notes: Mutex<&'a mut NotifyActions>,
    catalog: Option<&'a TxnCatalog>,
    locks: OnceLock<Arc<Snapshot>>,
}

impl SessionState for SessionView<'_> {
    fn setting(&self, name: &str) -> Option<String> {
        let of_transaction = || self.session.settings.of_transaction(name, self.modes);
        of_transaction()
            .or_else(|| self.assignments.shown(name))
            .or_else(|| self.session.settings.get(name))
    }

    fn say(&self, channel: &str, payload: &str) -> SqlResult<()> {
        let mut notes = self.notes.lock().unwrap_or_else(PoisonError::into_inner);
        notes.say(&self.session.engine.memory, channel.to_owned(), payload.to_owned())
    }

    fn channels(&self) -> Vec<String> {
        self.session.listening.channels().iter().cloned().collect()
    }

    fn unheard(&self) -> f64 {
        self.session.engine.hub.fullness()
    }

    fn monitor(&self, request: MonitorRequest) -> PendingValue<'_> {
        let (session, catalog, bound) = (&self.session, self.catalog, self.bound.as_deref());
        Box::pin(
            monitoring::MonitorCall { session, catalog, bound, locks: &self.locks }.run(request),
        )
    }

    fn addresses(&self) -> Option<Addresses> {
        self.session.engine.activities.find(self.session.connection_id)?.addresses()
    }

    fn statement(&self) -> Option<String> {
        Some(self.session.engine.activities.find(self.session.connection_id)?.query)
    }

    fn trigger_depth(&self) -> i32 {
        self.trigger_depth
    }

    fn node_started(&self) -> Option<i64> {
        Some(self.session.engine.started)
    }

    fn row_aliases(&self) -> Option<sql_values::types::tid::aliases::RowAliases> {
        Some(self.session.engine.row_aliases.of_role(self.session.identity.connected.role()))
    }

    fn has_row_digests(&self) -> bool {
        self.session.engine.env.version.is_active(txn::version::Gate::NewerSql)
    }

    fn generator(&self) -> Option<&Generator> {
        Some(self.session.generator)
    }
}

/// The session state that a statement and all its nested statements borrow.
#[derive(Clone, Copy)]
pub struct SessionContext<'a> {
    /// The node's engine, scoped to the session's database.
    pub engine: &'a Arc<SqlEngine>,
    /// The settings in effect.
    pub settings: &'a Settings,
    /// The login role, and the definer of the running function.
    pub identity: SessionIdentity<'a>,
    /// The database's name.
    pub database: &'a str,
    /// The connection ID, or zero for an internal session.
    pub connection_id: i32,
    /// When the statement began, in microseconds since 2000.
    pub statement_time: i64,
    /// Signals cancellation and timeouts.
    pub interrupt: &'a Interrupt,
    /// The session's sequence state.
    pub sequences: &'a SessionSequences,
    /// The state of `random()`.
    pub generator: &'a Generator,
    /// The session's advisory locks and pending notices.
    pub advisory: &'a SessionAdvisory,
    /// The session's channel subscriptions.
    pub listening: &'a Listening,
    /// The session's temporary schema, if any.
    pub temporary: Option<&'a TemporarySchema>,
    /// Runs the schema changes of functions.
    pub ddl: &'a dyn schema_change::DdlRunner,
    /// The session's prepared statements.
    pub statements: &'a dyn prepared::SessionStatements,
}

/// A statement's execution context.
pub struct StatementContext<'a> {
    /// The session that runs the statement.
    pub session: SessionContext<'a>,
    /// The open transaction.
    pub open: &'a mut OpenTxn,
    /// The schema locks that the session holds.
    pub schema_locks: &'a mut SchemaLocks,
    /// The current role, set during schema changes.
    pub current_role: CurrentRole,
    /// Parameter names, for statements in a function.
    pub arguments: Option<Arc<Arguments>>,
    /// The enclosing function calls.
    pub(crate) calls: Depth,
    /// Set by [`exempt`]. Derived contexts do not inherit it.
    pub(crate) exemption: Exemption,
}

impl<'a> StatementContext<'a> {
    /// Creates the context of a top-level statement.
    pub fn new(
        session: SessionContext<'a>,
        open: &'a mut OpenTxn,
        schema_locks: &'a mut SchemaLocks,
    ) -> Self {
        let current_role = CurrentRole { role: BOOTSTRAP_ROLE, bound: None };
        StatementContext {
            session,
            open,
            schema_locks,
            current_role,
            arguments: None,
            calls: Depth::default(),
            exemption: Exemption::None,
        }
    }

    /// Creates a statement's memory pool.
    pub fn memory(&self) -> Pool {
        self.session.engine.memory.statement(self.session.settings.present().work_mem)
    }

    /// Borrows the context with other settings.
    pub fn with_settings<'w>(&'w mut self, settings: &'w Settings) -> StatementContext<'w> {
        StatementContext {
            session: SessionContext { settings, ..self.session },
            open: &mut *self.open,
            schema_locks: &mut *self.schema_locks,
            current_role: self.current_role.clone(),
            arguments: None,
            calls: self.calls,
            exemption: Exemption::None,
        }
    }

    fn identity(&self) -> Identity<'_> {
        identity(&self.session.identity, self.session.database, self.session.settings.present())
    }

    pub(crate) fn view<'v>(&'v self, absent: &'v BTreeSet<Missing>) -> StatementCatalog<'v> {
        StatementCatalog::new(&self.open.catalog, self.identity(), absent)
    }

    /// The plan of a query, from the cache if its tables are still the same.
    #[txn::boxed]
    pub async fn plan(
        &mut self,
        query: &Query,
        text: &str,
        parameters: &[SqlType],
    ) -> SqlResult<Arc<Plan>> {
        if let Some(literals) = &query.literals {
            return pin_in_place(|| plan_cache::plan_with_literals(self, query, literals, text))
                .await;
        }
        self.plan_shaped(query, text, parameters, Shape::Plain).await.map(|(plan, _)| plan)
    }

    /// Returns the plan and whether table versions alone decide its reuse: it is cacheable and
    /// needs no other catalog data.
    #[txn::boxed]
    pub async fn plan_shaped(
        &mut self,
        query: &Query,
        text: &str,
        parameters: &[SqlType],
        shape: Shape,
    ) -> SqlResult<(Arc<Plan>, bool)> {
        let present = self.session.settings.present();
        let shape = match (shape, present.without) {
            (Shape::Plain, Some(what)) => Shape::Without(what),
            (shape, _) => shape,
        };
        let mut key = plan_cache::key(self, text, parameters, shape.clone());
        key.describe(&query.source_map, present);
        let names_objects = has_names(text);
        if let Some(plan) = plan_cache::find(self, &key).await? {
            let shows_names = self.load_names(&plan, names_objects).await?;
            return Ok((plan, !shows_names));
        }
        if names_objects {
            let OpenTxn { txn, catalog, .. } = &mut *self.open;
            let what = if catalog.prefers_keys() {
                CatalogPreload::Schemas
            } else {
                CatalogPreload::Objects
            };
            Box::pin(catalog.load(txn, what)).await?;
        }
        let (mut plan, is_cacheable) =
            self.bind_shaped(query, parameters, &shape, names_objects).await?;
        let shows_names = self.load_names(&plan, names_objects).await?;
        if shows_names {
            plan.looks_up = plan.looks_up.max(CatalogPreload::Objects);
        }
        let plan = Arc::new(plan);
        // An uncommitted version may be rolled back and its number reused.
        let may_keep = !self.open.catalog.is_changing() && is_cacheable;
        if may_keep {
            plan_cache::keep(self, key, plan.clone());
        }
        Ok((plan, may_keep && !shows_names))
    }

    /// Loads the catalog if `text` mentions an OID alias type, and returns whether it does.
    async fn load_named(&mut self, text: &str) -> SqlResult<bool> {
        let has_names = has_names(text);
        if has_names {
            self.open.catalog.browse(&mut self.open.txn).await?;
        }
        Ok(has_names)
    }

    /// Loads the catalog if the plan may display OIDs as names, and returns whether it may.
    async fn load_names(&mut self, plan: &Plan, in_text: bool) -> SqlResult<bool> {
        let mut shows = in_text || plan.columns.iter().any(|column| column.ty.holds_names());
        for (id, _) in plan.tables.iter().filter(|(id, _)| id.0 >= FIRST_USER_ID) {
            let table = self.open.catalog.table_by_id(&mut self.open.txn, *id).await?;
            let view = table.as_ref().and_then(|table| table.view());
            shows |= view.is_some_and(|view| has_names(&view.query));
            let mut columns = table.iter().flat_map(|table| &table.columns);
            shows |= columns.any(|column| column.ty.holds_names());
        }
        // A dry run finds out what to load when the parameters are known.
        if shows && !descriptors::allows_dry_run(plan) {
            self.open.catalog.browse(&mut self.open.txn).await?;
        }
        Ok(shows)
    }

    /// Acquires the tables of a plan, and says whether they are as the plan assumes (P1).
    #[txn::boxed]
    pub async fn is_current(&mut self, plan: &Plan) -> SqlResult<bool> {
        plan.types.hold();
        for (schema, name) in &plan.absent_names {
            if Box::pin(self.open.catalog.table(&mut self.open.txn, schema, name)).await?.is_some()
            {
                return Ok(false);
            }
        }
        let written = written_tables(plan);
        for (id, version) in &plan.tables {
            if id.0 < FIRST_USER_ID {
                continue;
            }
            let OpenTxn { txn, catalog, .. } = &mut *self.open;
            let table = match written.contains(id) {
                true => catalog.table_for_writes(txn, *id).await?,
                false => catalog.table_by_id(txn, *id).await?,
            };
            let is_same = |table: &TableDescriptor| {
                table.version == *version
                    || self.session.engine.env.mutation(Mutant::PlanOfOldSchema)
            };
            if !table.as_deref().is_some_and(is_same) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Binds a query.
    async fn bind(&mut self, query: &Query, parameters: &[SqlType]) -> SqlResult<Plan> {
        self.bind_shaped(query, parameters, &Shape::Plain, false).await.map(|(plan, _)| plan)
    }

    /// Binds a query and returns whether `is_current` can validate its names later.
    async fn bind_shaped(
        &mut self,
        query: &Query,
        parameters: &[SqlType],
        shape: &Shape,
        browses: bool,
    ) -> SqlResult<(Plan, bool)> {
        let plan = |environment: &Environment<'_>| match shape {
            Shape::Plain => sql_planner::plan(query, environment),
            Shape::Without(what) => sql_planner::plan_without(query, *what, environment),
            Shape::Template(_) | Shape::ForRole(..) => Err(SqlError::internal("only a cache key")),
            Shape::WithKeys => sql_planner::plan_with_keys(query, environment),
            Shape::As(types) => sql_planner::plan_as(query, types, environment),
            Shape::Value(ty) => sql_planner::plan_value(query, *ty, environment),
        };
        let plan = |environment: &Environment<'_>| {
            let (plan, types) = plan_cache::owning(parameters, shape, || plan(environment));
            let mut plan = plan?;
            plan.types = types;
            plan.statistics = environment.catalog.statistics_used();
            Ok(plan)
        };
        let mut attempts = 0;
        loop {
            // The binder may have seen descriptors that were only browsed. Each round acquires one.
            let (mut bound, absent) = descriptors::bind(self, parameters, browses, &plan).await?;
            if self.is_current(&bound).await? {
                let is_cacheable = absent.is_some();
                bound.absent_names = absent.unwrap_or_default();
                return Ok((bound, is_cacheable));
            }
            attempts += 1;
            if attempts > bound.tables.len() {
                return Err(concurrent_change());
            }
        }
    }

    /// Binds a stored condition over the columns of a table, whose descriptor need not be written.
    #[txn::boxed]
    pub async fn bind_condition(
        &mut self,
        text: &str,
        table: &Arc<TableDescriptor>,
    ) -> SqlResult<Expr> {
        let expression = parse::parse_expression(text)?;
        self.bind_with(&[], |environment| bind::bind_check(&expression, table, environment)).await
    }

    /// Runs a binding closure, loading the descriptors that it needs.
    pub async fn bind_with<T>(
        &mut self,
        parameters: &[SqlType],
        bind: impl Fn(&Environment<'_>) -> SqlResult<T>,
    ) -> SqlResult<T> {
        descriptors::bind(self, parameters, false, bind).await.map(|(bound, _)| bound)
    }

    /// Runs a plan and checks its constraints. Loads and COPY check them in a separate call.
    async fn execute(
        &mut self,
        params: &[Datum],
        plan: &Plan,
        mode: RunMode<'_>,
    ) -> SqlResult<RunResult> {
        let is_all = !matches!(mode, RunMode::Each(..) | RunMode::Load(_));
        if plan.looks_up > CatalogPreload::Nothing {
            Box::pin(descriptors::load(self, plan, params)).await?;
        }
        self.check_leases().await?;
        let mut done = match self.execute_noting(params, plan, mode).await {
            Err(error) => Err(Box::pin(self.redact(error)).await),
            done => done,
        };
        if plan.writes && is_all && done.is_ok() {
            done = self.settle().await.and(done);
        }
        // Errors of these classes do not depend on row contents.
        if !done.as_ref().is_err_and(|error| error.state.0.starts_with(['4', '5'])) {
            self.check_leases().await?;
        }
        done
    }

    /// Fails with 40001 if the schema leases cannot cover the read timestamp
    /// (C4 of `sql_schema::store`).
    async fn check_leases(&mut self) -> SqlResult<()> {
        let (catalog, read_ts) = (&mut self.open.catalog, self.open.txn.read_ts());
        match catalog.covers(read_ts) {
            true => Ok(()),
            false => Box::pin(catalog.cover(read_ts)).await,
        }
    }

    /// Checks a plan's privileges, runs it and queues its constraint checks.
    async fn execute_noting(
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
        self.check_writable(plan, verb(plan))?;
        self.open.show_unwritten(plan)?;
        if self.open.catalog.note_access(&plan.tables) && is_new {
            self.open.catalog.check_children(&mut self.open.txn, &plan.tables).await?;
        }
        if !self.open.catalog.staged.loads.is_empty() {
            Box::pin(loads::before_plan(self, plan)).await?;
        }
        let (engine, pid) = (self.session.engine, self.session.connection_id);
        let count = |key, access| engine.monitor.count_access(pid, engine.database, key, access);
        if self.session.temporary.is_none()
            && let RunMode::Run(sink) = &mut mode
            && let Some(read) = exec::PointRead::of(authorized, params)
        {
            let key = read.access_key();
            let row = read.row(&mut self.open.txn, self.session.interrupt).await?;
            count(key, Access { scans: 1, rows_read: row.is_some().into(), ..Access::default() });
            row.iter().try_for_each(|row| sink.row(row))?;
            exec::let_leave(&mut self.open.txn, &mut **sink).await?;
            return Ok(RunResult::Count(row.is_some().into()));
        }
        let settings = self.session.settings;
        let present = settings.present();
        let is_copy = matches!(mode, RunMode::Each(..));
        let told = AtomicI64::new(if is_copy { self.open.copy_clock } else { i64::MIN });
        let clock = || later(&told, engine.now());
        let random = || engine.env.rng.next_u64();
        let modes = self.open.modes();
        let open = &mut *self.open;
        let states = match plan.tables.iter().any(|(id, _)| *id == system::SEQUENCES) {
            true => Box::pin(readable_states(engine, open, bound.as_deref())).await?,
            false => BTreeMap::new(),
        };
        let analyses = match plan.looks_up >= CatalogPreload::Objects {
            true => Box::pin(statistics::load(open, plan, params, &engine.memory, &bound)).await?,
            false => BTreeMap::new(),
        };
        let request = monitoring::request_of(plan);
        let cluster = match request {
            Some(request) => Some(Box::pin(monitoring::gather(&self.session, request)).await),
            None => None,
        };
        let known_locks = cluster.clone().filter(|_| request.is_some_and(|request| request.locks));
        let reads_locks = plan.tables.iter().any(|(id, _)| *id == system::LOCKS);
        let locks = match reads_locks {
            true => engine.db.locks(keys::all_advisory()).await.or_sql()?,
            false => Vec::new(),
        };
        if self.session.temporary.is_some() {
            open.note_used(plan.tables.iter().map(|(id, _)| *id));
        }
        if plan.writes {
            open.catalog.rely_on(&mut open.txn, &plan.tables, &written_tables(plan)).await?;
            open.note_temporary(plan.tables.iter().map(|(id, _)| *id));
        }
        let tables = SystemTables {
            settings,
            states,
            analyses,
            locks,
            session: open.shown.clone(),
            cluster,
            bound: bound.clone(),
        };
        let rights = bound.clone();
        let sequences = StatementSequences::new(
            engine,
            &open.catalog,
            self.session.sequences,
            &open.call_state,
            open.read_only,
            present.lock_timeout,
            bound.map(|bound| (bound, inserted(plan))),
        );
        let locks = StatementAdvisory {
            db: &engine.db,
            session: self.session.advisory,
            connection: self.session.connection_id,
            lock_timeout: open.patience(present.lock_timeout),
            depth: open.depth(),
            waits: open.catalog.session_waits(),
        };
        let (past, depth) = (open.past().cloned(), open.depth());
        let outer = Outer {
            catalog: &open.catalog,
            constraints: &open.constraints,
            call_state: &open.call_state,
            active_tables: &open.active_tables,
            has_locked_table: open.has_locked_table,
            assignments: &open.assignments,
            past,
            modes,
            started: open.started,
            depth,
            shown: open.shown.clone(),
        };
        let routines = StatementRoutines {
            session: self.session,
            outer,
            calls: self.calls,
            plan,
            sequences: &sequences,
            schema_locks: tokio::sync::Mutex::new(&mut *self.schema_locks),
            inner: Mutex::default(),
            has_changed_settings: false.into(),
        };
        let memory = match &mode {
            RunMode::Fetch(execution, _) => execution.memory().clone(),
            _ => engine.memory.statement(present.work_mem),
        };
        // The change log may outlive the statement, so it has its own memory pool.
        let changes = ChangeLog::new(&engine.memory.statement(usize::MAX));
        let changes = changes.after(open.constraints.begun()).for_replica(settings.is_replica());
        let absent = BTreeSet::new();
        let identity = identity(&self.session.identity, self.session.database, present);
        let view = StatementCatalog::new(&open.catalog, identity, &absent);
        let session = SessionView {
            session: self.session,
            modes,
            assignments: &open.assignments,
            bound: rights,
            trigger_depth: self.calls.triggers,
            catalog: open.past().is_none().then_some(&open.catalog),
            locks: known_locks.map_or_else(OnceLock::new, OnceLock::from),
            notes: Mutex::new(&mut open.notes),
        };
        let context = ExecContext {
            eval: EvalContext {
                statement_time: self.session.statement_time,
                transaction_time: open.started,
                clock: &clock,
                random: &random,
                time_zone: &present.time_zone,
                style: present.style,
                catalog: &view,
                functions: sql_functions::registry(),
                session: &session,
                backend_pid: self.session.connection_id,
                interrupt: self.session.interrupt,
                memory: &memory,
            },
            params,
            virtual_tables: &tables,
            sequences: &sequences,
            locks: &locks,
            routines: &routines,
            changes: &changes,
            // The client cannot resend COPY rows.
            may_repeat: open.alone && open.restarts == 0 && !is_copy,
        };
        let txn = &mut open.txn;
        let done = run_as(mode, authorized, txn, &context, &view).await;
        sequences.give_back().await;
        open.copy_clock = open.copy_clock.max(told.load(Ordering::Relaxed));
        if let Some(inner) = routines.end(&mut open.txn) {
            open.join(*inner, done.is_err(), &engine.memory)?;
        }
        let written = changes.take_counts(&count);
        if plan.writes && done.is_ok() {
            open.catalog.statistics.count(written);
            open.constraints.triggers.queue_as = restricted::role_of(&self.session);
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

    /// 25006 in a read-only transaction.
    pub fn check_not_read_only(&self, what: &str) -> SqlResult<()> {
        if !self.open.read_only {
            return Ok(());
        }
        let text = format!("cannot execute {what} in a read-only transaction");
        Err(SqlError::new(SqlState::READ_ONLY_SQL_TRANSACTION, text))
    }

    /// Runs a plan to its end. Returns how many rows were written or given.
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

    /// Runs an internal query and returns its rows. It needs no privilege on the tables that it
    /// names, so its text must have no subquery of a user. Its calls are checked as usual.
    #[txn::boxed]
    pub async fn query(&mut self, text: &str) -> SqlResult<Vec<Row>> {
        let mut cx = exempt(self, Exemption::NamedTables);
        // One-off queries are not cached.
        let (plan, mut rows) = (cx.bind(&own_query(text)?, &[]).await?, Collected::default());
        cx.run(&plan, &[], &mut rows).await?;
        Ok(rows.0)
    }

    /// Binds an internal query only to report errors.
    #[txn::boxed]
    pub async fn bind_only(&mut self, text: &str) -> SqlResult<()> {
        self.bind_text(text).await.map(|_| ())
    }

    /// Binds an internal query.
    #[txn::boxed]
    pub async fn bind_text(&mut self, text: &str) -> SqlResult<Plan> {
        // Positions in generated SQL mean nothing to the user.
        let bound = exempt(self, Exemption::NamedTables).bind(&own_query(text)?, &[]).await;
        bound.map_err(|error| SqlError { position: None, ..error })
    }

    /// The value of an expression that reads no row.
    #[txn::boxed]
    pub async fn value_of(&mut self, expr: Expr, ty: SqlType) -> SqlResult<Datum> {
        let mut row = self.row_of(vec![expr], vec![ty]).await?;
        row.pop().ok_or_else(|| SqlError::internal("an expression without a value"))
    }

    async fn row_of(&mut self, exprs: Vec<Expr>, types: Vec<SqlType>) -> SqlResult<Row> {
        if types.iter().any(|ty| ty.holds_names()) {
            self.open.catalog.browse(&mut self.open.txn).await?;
        }
        let plan = Plan::of(Node::Values(node::Values { rows: vec![exprs], types }));
        let mut rows = Collected::default();
        self.run(&Arc::new(plan), &[], &mut rows).await?;
        rows.0.pop().ok_or_else(|| SqlError::internal("expressions without values"))
    }

    /// The values of expressions that read no row, converted to `types`.
    #[txn::boxed]
    pub async fn values_of(
        &mut self,
        arguments: &[parse::Expression],
        types: &[SqlType],
    ) -> SqlResult<Vec<Datum>> {
        if arguments.is_empty() {
            return Ok(Vec::new());
        }
        let bind =
            |environment: &Environment<'_>| bind::bind_arguments(arguments, types, environment);
        let exprs = self.bind_with(&[], bind).await?;
        self.row_of(exprs, types.to_vec()).await
    }

    /// Resolves a name to a user or system relation.
    #[txn::boxed]
    pub async fn find_table(&mut self, name: &Name) -> SqlResult<Option<Arc<TableDescriptor>>> {
        name.within(self.session.database)?;
        let schemas = self.schemas_for(name).await?;
        for schema in schemas {
            if system::is_virtual_schema(&schema) {
                if let Some(table) =
                    self.session.settings.present().version.table(&schema, &name.name)
                {
                    return Ok(Some(table));
                }
            } else {
                let OpenTxn { txn, catalog, .. } = &mut *self.open;
                let found = catalog.table(txn, &schema, &name.name).await?;
                if let Some(table) = found.filter(|found| found.is_relation()) {
                    return Ok(Some(table));
                }
            }
        }
        Ok(None)
    }

    /// Resolves a name to a non-system object.
    #[txn::boxed]
    pub async fn find_object(&mut self, name: &Name) -> SqlResult<Option<Object>> {
        let schemas = self.schemas_for(name).await?;
        for schema in schemas.iter().filter(|schema| !system::is_virtual_schema(schema)) {
            let OpenTxn { txn, catalog, .. } = &mut *self.open;
            if let Some(object) = catalog.object(txn, schema, &name.name).await? {
                return Ok(Some(object));
            }
        }
        Ok(None)
    }

    /// Resolves a stored table. Fails with 42P01 if missing, 42809 for other kinds or 42501 for a
    /// system table.
    #[txn::boxed]
    pub async fn stored_table(&mut self, name: &Name) -> SqlResult<Arc<TableDescriptor>> {
        let Some(table) = self.find_table(name).await? else {
            return Err(match self.find_object(name).await? {
                Some(Object { kind, .. }) if kind != ObjectKind::Table => {
                    let text = format!("\"{}\" is {}", name.name, kind.noun());
                    SqlError::new(SqlState::WRONG_OBJECT_TYPE, text)
                }
                _ => undefined(name),
            });
        };
        if table.object_kind() != ObjectKind::Table {
            let text = format!("\"{}\" is not a table", table.name);
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
        }
        if table.id.0 < FIRST_USER_ID {
            let text = format!("permission denied: \"{}\" is a system catalog", table.name);
            return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, text));
        }
        self.check_own_if_temporary(&table, self.current_role.bound.is_none()).map(|()| table)
    }

    /// Acquires a table's schema lock for a change and checks ownership.
    #[txn::boxed]
    pub async fn begin_change(&mut self, id: TableId) -> SqlResult<Arc<TableDescriptor>> {
        self.begin_checked_change(id, Self::check_owns).await
    }

    /// Acquires the schema lock for a dependent change, without checking ownership.
    #[txn::boxed]
    pub async fn follow_change(&mut self, id: TableId) -> SqlResult<Arc<TableDescriptor>> {
        if self.open.constraints.triggers.are_of(id) {
            let table = self.open.catalog.known_by_id(id);
            let name = table.map_or("", |table| table.name.as_str());
            let text =
                format!("cannot ALTER TABLE \"{name}\" because it has pending trigger events");
            return Err(SqlError::new(SqlState::OBJECT_IN_USE, text));
        }
        self.open.note_used([id].into_iter());
        let OpenTxn { txn, catalog, .. } = &mut *self.open;
        catalog.begin_change(txn, self.schema_locks, id).await
    }
}

/// Builds the session context for catalog lookups.
fn identity<'a>(
    who: &'a SessionIdentity<'a>,
    database: &'a str,
    present: &'a ParsedSettings,
) -> Identity<'a> {
    Identity {
        user: who.name(present),
        session_user: who.session_name(present),
        bootstrap: who.connected.bootstrap_name(),
        database,
        search_path: &present.search_path,
        temporary: present.temporary.as_deref(),
        time_zone: &present.time_zone,
        style: present.style,
        version: present.version,
    }
}

/// Parses an internal query.
fn own_query(text: &str) -> SqlResult<Query> {
    match parse::parse(text)?.pop() {
        Some(parse::Parsed { statement: Statement::Query(mut query), .. }) => {
            query.mark_bound();
            Ok(*query)
        }
        _ => Err(SqlError::internal("one query was expected")),
    }
}

/// Runs a plan in one of the modes.
async fn run_as(
    mode: RunMode<'_>,
    plan: Authorized<'_>,
    txn: &mut Txn,
    context: &ExecContext<'_>,
    view: &StatementCatalog<'_>,
) -> SqlResult<RunResult> {
    match mode {
        RunMode::Dry(missing) => {
            let is_complete = Box::pin(descriptors::dry_run(plan, txn, context)).await?;
            *missing = view.take_missing();
            missing.extend((!is_complete).then_some(Missing::Whole));
            Ok(RunResult::Count(0))
        }
        RunMode::Run(sink) if plan.columns.iter().any(|column| column.ty.may_show_names()) => {
            let mut named = Named { sink, plan: &plan, context };
            Ok(RunResult::Count(exec::run(plan, txn, context, &mut named).await?))
        }
        RunMode::Run(sink) => Ok(RunResult::Count(exec::run(plan, txn, context, sink).await?)),
        RunMode::Profile(profile) => {
            Box::pin(exec::run_profiled(plan, txn, context, profile)).await.map(RunResult::Count)
        }
        RunMode::Fetch(execution, max) => {
            let mut rows = execution.next_chunk(plan, txn, context, max).await?;
            for row in &mut rows {
                append_current_names(row, &plan.columns, context)?;
            }
            Ok(RunResult::Rows(rows))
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

/// Returns a strictly increasing time in microseconds, so that row IDs ascend.
fn later(told: &AtomicI64, now: i64) -> i64 {
    let next = |before: i64| now.max(before.saturating_add(1));
    let before =
        told.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |before| Some(next(before)));
    before.map_or(now, next)
}
