//! Prepared statements, and portals: cursors are portals that were declared.

pub(crate) mod current_of;
pub(crate) mod listing;
pub(crate) mod parameters;
pub(crate) mod statements;

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use futures::future::BoxFuture;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::system::PostgresVersion;
use sql_exec::Execution;
use sql_parse::{DeclareCursor, Expression, Parsed, Query, QueryKind, Script, Statement};
use sql_plan::{CursorSource, OutputColumn, Plan};
use sql_rows::Row;
use sql_statement::clock_literals;
use sql_statement::context::footprint::needs_values;
use sql_statement::context::prepared::{CallArguments, bind_arguments, evaluate};
use sql_statement::context::transaction::State;
use sql_statement::context::{StatementContext, paused, snapshots};
use sql_statement::cursors::Rest;
use sql_statement::plan_cache::Shape;
use sql_statement::sinks::{Collected, send_row};
use sql_system::settings::ParsedSettings;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::{Reservation, row_bytes};
use sql_values::shares::Holding;
use sql_values::types::{Datum, SqlType};

use super::reply::unknown_cursor;
use super::retry::Attempts;
use super::row_buffer::{MAX_KEPT_BYTES, RowBuffer, Scroll};
use super::{Mode, ResultSink, Session, as_of, control};

/// Maximum portals per session.
const MAX_PORTALS: usize = 1_000;
/// The fixed size of a prepared statement or portal.
const ENTRY_BYTES: usize = 1 << 10;
/// Default batch size in rows.
const BATCH_ROWS: usize = 1_024;

/// A prepared statement's parameter and result types.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Description {
    /// Types of its parameters.
    pub parameters: Vec<SqlType>,
    /// Its result columns; none if it gives no rows.
    pub columns: Option<Vec<OutputColumn>>,
}

/// A prepared statement.
pub(super) struct Prepared {
    /// `None` for an empty query, and while `dropped_tree` is set.
    pub(super) parsed: Option<Parsed>,
    /// Set only in the copy that [`statements::Statements`] keeps to itself.
    dropped_tree: Option<Box<statements::DroppedTree>>,
    /// Parameter types, as resolved by the binder.
    pub(super) types: Vec<SqlType>,
    pub(super) columns: Option<Vec<OutputColumn>>,
    /// Reading the parameters depends on neither the time nor the time zone.
    pub(super) ignores_time: bool,
    /// Bind must consult the catalog about a type.
    has_user_types: bool,
    /// Rows include their primary keys, for cursors.
    pub(super) returns_keys: bool,
    /// The plan of a cursor over tables with row security. It keeps the declaring role's policies.
    pub(super) declared_plan: Option<Arc<Plan>>,
    /// The text of the PREPARE or DECLARE that created it, if any.
    pub(super) written: Option<String>,
    /// When it was made, in microseconds since 2000.
    pub(super) since: i64,
    /// For the unnamed statement, the time that its literals such as `'now'` have yet to be fixed at.
    clock: Option<i64>,
    /// What was in effect when its literals were last read.
    read_under: Mutex<LiteralContext>,
    plan: Mutex<Option<OwnPlan>>,
    /// Its memory, if the session keeps it.
    held: Option<Arc<Reservation>>,
    /// The memory of its tree beyond that (MEMORY-10).
    tree_held: Option<Holding>,
    /// Owns the types of the parameters and columns.
    _types: sql_values::types::Held,
}

/// As in PostgreSQL, a prepared statement reads its literals again when one of these has changed.
#[derive(Clone, Default)]
struct LiteralContext {
    /// The versions of its tables.
    tables: Vec<(TableId, u64)>,
    search_path: Arc<[String]>,
}

impl LiteralContext {
    fn of(plan: &Plan, present: &ParsedSettings) -> Self {
        LiteralContext { tables: plan.tables.clone(), search_path: present.search_path.clone() }
    }
}

/// A weak reference to a plan in the node's bounded cache ([`sql_statement::plan_cache`]).
struct OwnPlan {
    plan: Weak<Plan>,
    /// The search path and temporary-object state at binding.
    search_path: Arc<[String]>,
    shadows: u64,
    version: PostgresVersion,
    without: Option<sql_planner::DisabledOptimization>,
}

impl Prepared {
    pub(super) fn new(
        parsed: Option<Parsed>,
        types: Vec<SqlType>,
        columns: Option<Vec<OutputColumn>>,
    ) -> Self {
        let plan = Mutex::default();
        let shown = columns.iter().flatten().map(|column| column.ty);
        let owned = sql_values::types::Held::of(types.iter().copied().chain(shown));
        let mut prepared = Prepared {
            parsed,
            dropped_tree: None,
            ignores_time: parameters::ignore_time(&types),
            has_user_types: types.iter().any(|ty| parameters::contains_domain(*ty)),
            types,
            columns,
            returns_keys: false,
            declared_plan: None,
            written: None,
            since: 0,
            clock: None,
            read_under: Mutex::default(),
            plan,
            held: None,
            tree_held: None,
            _types: owned,
        };
        prepared.has_user_types |= !prepared.user_types().is_empty();
        prepared
    }

    /// True if Bind can use the statement as it is, without the catalog.
    pub(super) fn binds_at_once(&self, present: &ParsedSettings) -> bool {
        !self.has_user_types
            && self.clock.is_none()
            && !parameters::is_keeping_literals(present, self)
    }

    fn own_plan(&self) -> MutexGuard<'_, Option<OwnPlan>> {
        self.plan.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes literals such as `'now'` keep the start time of the preparing transaction.
    pub(super) fn fix_clock(&mut self, session: &Session) {
        if let (Some(parsed), State::Open(open)) = (&mut self.parsed, &session.state) {
            clock_literals::fix(parsed, open.started);
        }
    }

    /// Defers [`Prepared::fix_clock`] to [`Prepared::with_fixed_clock`].
    pub(super) fn note_clock(&mut self, session: &Session) {
        if let (Some(Statement::Query(_)), State::Open(open)) = (self.statement(), &session.state)
            && clock_literals::may_be_in(self.text())
        {
            self.clock = Some(open.started);
        }
    }

    /// Returns a copy with the noted time, if the preparing transaction has ended.
    pub(super) fn with_fixed_clock(&self, state: &State) -> Option<Prepared> {
        let time = self.clock?;
        if matches!(state, State::Open(open) if open.started == time) {
            return None;
        }
        let mut fixed = self.with_types(&[]);
        clock_literals::fix(fixed.parsed.as_mut()?, time);
        fixed.clock = None;
        Some(fixed)
    }

    fn read_under(&self) -> MutexGuard<'_, LiteralContext> {
        self.read_under.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Estimates its size, with that of its syntax tree.
    fn bytes(&self) -> usize {
        let columns = self.shown().iter().map(|column| size_of_val(column) + column.name.len());
        let texts = Script::tree_bytes(self.text()) + self.written.as_ref().map_or(0, String::len);
        ENTRY_BYTES + texts + size_of_val(&self.types[..]) + columns.sum::<usize>()
    }

    /// Returns the cached plan of its `query` if the settings match. That plan has the described
    /// columns. The caller must check its table versions.
    pub(super) fn plan(&self, query: &Query, present: &ParsedSettings) -> Option<Arc<Plan>> {
        if has_earlier_format(query, present) {
            return None;
        }
        let own = self.own_plan();
        let own = own.as_ref()?;
        let search_path = &present.search_path;
        let is_same = Arc::ptr_eq(&own.search_path, search_path) || own.search_path == *search_path;
        let settings = (present.shadows, present.version, present.without);
        if is_same && (own.shadows, own.version, own.without) == settings {
            own.plan.upgrade()
        } else {
            None
        }
    }

    /// Caches `plan`, or clears the cache if `present` is `None`.
    pub(super) fn keep(&self, plan: &Arc<Plan>, present: Option<&ParsedSettings>) {
        let own = present.map(|present| OwnPlan {
            plan: Arc::downgrade(plan),
            search_path: present.search_path.clone(),
            shadows: present.shadows,
            version: present.version,
            without: present.without,
        });
        *self.own_plan() = own;
    }

    pub(super) fn statement(&self) -> Option<&Statement> {
        self.parsed.as_ref().map(|parsed| &parsed.statement)
    }

    pub(super) fn text(&self) -> &str {
        self.parsed.as_ref().map_or("", |parsed| &parsed.text)
    }

    /// Returns the result columns.
    pub(super) fn shown(&self) -> &[OutputColumn] {
        self.columns.as_deref().unwrap_or_default()
    }

    /// Returns the user-defined types that each execution must look up again.
    fn user_types(&self) -> Vec<SqlType> {
        // An enum value carries its label, so a result column needs no lookup for it.
        let results = self.shown().iter().map(|shown| shown.ty);
        let results =
            results.filter(|ty| matches!(ty.element().unwrap_or(*ty), SqlType::Composite(_)));
        self.types.iter().copied().chain(results).filter(|ty| ty.oid() >= FIRST_USER_OID).collect()
    }

    /// Returns a copy that has these versions of its user-defined types.
    fn with_types(&self, changed: &[SqlType]) -> Prepared {
        let (mut types, mut columns) = (self.types.clone(), self.columns.clone());
        for ty in types.iter_mut().chain(columns.iter_mut().flatten().map(|shown| &mut shown.ty)) {
            *ty = changed.iter().copied().find(|current| current == ty).unwrap_or(*ty);
        }
        let current = Prepared::new(self.parsed.clone(), types, columns);
        let (written, read_under) = (self.written.clone(), Mutex::new(self.read_under().clone()));
        Prepared { written, since: self.since, clock: self.clock, read_under, ..current }
    }

    pub(super) fn description(&self) -> Description {
        Description { parameters: self.types.clone(), columns: self.columns.clone() }
    }
}

/// A statement with its parameters, and how far it has been run.
pub(super) struct Portal {
    pub(super) prepared: Arc<Prepared>,
    pub(super) params: Vec<Datum>,
    /// Set if Bind has left the transaction to Execute. It holds the time of Bind, if a parameter may
    /// have read that as `'now'`.
    pub(super) unopened: Option<Option<i64>>,
    /// Memory reserved for large parameters.
    pub(super) _reserved: Option<Reservation>,
    /// The memory of a named portal, apart from its rows.
    own_held: Option<Reservation>,
    /// The memory of `kept`, and what `run` holds without having charged the node.
    pub(super) rows_held: Option<Reservation>,
    /// Boxed, because each Bind moves a portal and most never have an execution.
    pub(super) run: Option<(Arc<Plan>, Box<Execution>)>,
    /// Holds `run` while the functions of a statement may fetch from the portal.
    pub(super) rest: Option<Arc<Rest>>,
    /// The plan and row count, if the portal ran to completion in one call.
    pub(super) ran: Option<(Arc<Plan>, u64)>,
    /// Set once the rows are exhausted or unavailable.
    pub(super) end: Option<SqlResult<()>>,
    /// The one-based position: zero before the first row, count plus one after the last.
    pub(super) at: u64,
    /// Rows that it may go back to, and rows that were read ahead.
    pub(super) kept: RowBuffer,
    pub(super) scroll: Scroll,
    /// It was declared BINARY.
    pub(super) is_binary: bool,
    /// The source table, if the rows come from a single one.
    pub(super) source: Option<CursorSource>,
    /// The current row's number and primary key.
    pub(super) key: Option<(u64, Row)>,
    /// The command tag to send after the last row of an executed non-query statement.
    pub(super) tag: Option<String>,
    /// WITH HOLD, and whether its transaction has been committed since.
    pub(super) hold: bool,
    pub(super) held: bool,
    /// The portal has failed or is in use.
    broken: bool,
    /// Savepoint depth at creation.
    pub(super) depth: usize,
}

impl Portal {
    pub(super) fn new(prepared: Arc<Prepared>, params: Vec<Datum>) -> Self {
        Portal {
            prepared,
            params,
            unopened: None,
            _reserved: None,
            own_held: None,
            rows_held: None,
            run: None,
            rest: None,
            ran: None,
            end: None,
            at: 0,
            kept: RowBuffer::default(),
            scroll: Scroll::Never,
            is_binary: false,
            source: None,
            key: None,
            tag: None,
            hold: false,
            held: false,
            broken: false,
            depth: 0,
        }
    }

    /// Returns the placeholder that replaces the portal during use and after a failure.
    fn placeholder(&self) -> Self {
        let mut portal = Portal::new(self.prepared.clone(), self.params.clone());
        (portal.broken, portal.held, portal.depth) = (true, self.held, self.depth);
        // `pg_cursors` still lists how the cursor was declared.
        (portal.hold, portal.is_binary, portal.scroll) = (self.hold, self.is_binary, self.scroll);
        portal
    }

    /// True iff it gives rows that later statements of its transaction must not change.
    pub(super) fn is_open_query(&self) -> bool {
        let is_query = matches!(self.prepared.statement(),
            Some(Statement::Query(query)) if query.kind == QueryKind::Select);
        is_query && self.end.is_none() && !self.broken
    }

    /// Returns whether the portal can run unbuffered: no row was fetched or will be revisited.
    fn is_untouched(&self) -> bool {
        let is_new = self.run.is_none() && self.end.is_none() && self.tag.is_none();
        let is_plain = matches!(self.scroll, Scroll::Never) && !self.hold;
        is_new && is_plain && !self.broken && !self.prepared.returns_keys
    }

    /// True if a fetch of `max` rows runs the whole statement, unbuffered.
    pub(super) fn runs_at_once(&self, max: Option<usize>) -> bool {
        // JDBC sets a limit of one row for statements that return none.
        self.is_untouched() && (max.is_none() || self.prepared.columns.is_none())
    }

    /// True iff rows were asked for.
    pub(super) fn is_begun(&self) -> bool {
        self.run.is_some() || self.ran.is_some()
    }

    /// Ensures that the remaining rows need no retry, which is impossible once some are sent.
    pub(super) async fn resolve_uncertainty(&mut self, state: &mut State) -> SqlResult<()> {
        match (&mut self.run, state) {
            (Some((_, execution)), State::Open(open)) => {
                snapshots::resolve_uncertainty(&mut open.txn, execution).await
            }
            (_, state) => state.resolve_uncertainty().await,
        }
    }

    pub(super) fn is_broken(&self) -> bool {
        self.broken
    }

    /// True iff it has gone beyond its last row.
    pub(super) fn is_past_end(&self) -> bool {
        self.at > self.kept.last()
    }
}

/// A session's portals and cursors, by name.
#[derive(Default)]
pub(super) struct Portals(BTreeMap<String, Box<Portal>>);

impl Deref for Portals {
    type Target = BTreeMap<String, Box<Portal>>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for Portals {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

impl Portals {
    /// Finds the unnamed portal, which sorts first, without a comparison. A statement looks for it
    /// many times, and glibc's `memcmp` is slow on the dangling pointer of an empty string.
    pub(super) fn get(&self, name: &str) -> Option<&Portal> {
        let found = match name.is_empty() {
            true => self.0.first_key_value().filter(|it| it.0.is_empty()).map(|it| it.1),
            false => self.0.get(name),
        };
        found.map(|portal| &**portal)
    }

    /// Like [`Portals::get`].
    pub(super) fn get_mut(&mut self, name: &str) -> Option<&mut Box<Portal>> {
        match name.is_empty() {
            true => self.0.first_entry().filter(|it| it.key().is_empty()).map(|it| it.into_mut()),
            false => self.0.get_mut(name),
        }
    }

    /// Takes a portal to work with. If it is not put back it is broken (SQL-SESSION-1).
    pub(super) fn take(&mut self, name: &str) -> SqlResult<Box<Portal>> {
        let portal = self.get_mut(name).ok_or_else(|| unknown_cursor(name))?;
        if portal.broken {
            let text = format!("portal \"{name}\" cannot be run");
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text));
        }
        let placeholder = Box::new(portal.placeholder());
        Ok(std::mem::replace(portal, placeholder))
    }

    /// Closes all but held cursors at the end of a transaction.
    pub(super) fn end_transaction(&mut self, committed: bool) {
        for portal in self.values_mut() {
            if committed && portal.hold && !portal.is_broken() {
                (portal.held, portal.depth) = (true, 0);
            }
        }
        self.retain(|_, portal| portal.held);
    }

    /// Closes the cursors declared since a savepoint.
    pub(super) fn roll_back(&mut self, savepoint: usize) {
        self.retain(|_, portal| portal.held || portal.depth <= savepoint);
    }

    /// Moves the cursors of released savepoints to the enclosing level.
    pub(super) fn release(&mut self, savepoint: usize) {
        for portal in self.values_mut() {
            portal.depth = portal.depth.min(savepoint);
        }
    }
}

/// Returns a prepared statement's plan, replanning if it is stale.
pub(super) async fn plan_of(
    cx: &mut StatementContext<'_>,
    prepared: &Prepared,
    query: &Query,
) -> SqlResult<Arc<Plan>> {
    if let Some(plan) = &prepared.declared_plan
        && cx.is_current(plan).await?
    {
        return Ok(plan.clone());
    }
    let present = cx.session.settings.present();
    if let Some(plan) = prepared.plan(query, present)
        && cx.may_reuse(&plan).await?
    {
        return Ok(plan);
    }
    let shape = if prepared.returns_keys { Shape::WithKeys } else { Shape::Plain };
    let (text, types) = (prepared.text(), &prepared.types);
    let (plan, is_plain) = cx.plan_shaped(query, text, types, shape).await?;
    if query.source_map.literal_format.is_some() {
        *prepared.read_under() = LiteralContext::of(&plan, present);
    }
    let may_keep = is_plain
        && !has_earlier_format(query, present)
        && check_same(prepared, query, &plan).is_ok();
    prepared.keep(&plan, may_keep.then_some(present));
    Ok(plan)
}

/// True if the query's literals were read under other settings than the present ones.
fn has_earlier_format(query: &Query, present: &ParsedSettings) -> bool {
    query.source_map.earlier_format(&present.time_zone, present.style).is_some()
}

/// Like [`plan_of`], for a run with these parameters. Acquires only the partitions that it uses.
pub(super) async fn plan_for_values(
    session: &mut Session,
    prepared: &Prepared,
    query: &Query,
    params: &[Datum],
) -> SqlResult<Arc<Plan>> {
    let mut cx = session.statement_context()?;
    cx.defer_leaves();
    let plan = plan_of(&mut cx, prepared, query).await?;
    if !needs_values(&plan) {
        return Ok(plan);
    }
    if let Some(plan) = cx.plan_for_values(plan, params).await? {
        return Ok(plan);
    }
    let plan = Box::pin(plan_of(&mut cx, prepared, query)).await?;
    cx.custom_plan(plan, params).await
}

impl Session {
    /// Determines a statement's parameter and result types.
    pub(super) async fn prepare(
        &mut self,
        mut parsed: Option<Parsed>,
        types: Vec<SqlType>,
    ) -> SqlResult<Prepared> {
        if let Some(parsed) = &mut parsed {
            parameters::fix_format(parsed, self.settings.present());
        }
        let Some(statement) = parsed.as_ref().map(|parsed| &parsed.statement) else {
            return Ok(Prepared::new(None, Vec::new(), None));
        };
        self.check_not_failed(statement)?;
        if let Some(parsed) = &parsed {
            self.find_schema_for(parsed).await?;
            self.running.started = self.engine.now();
            if !self.recorder.is_running() {
                // Planning for a Parse message may wait for a schema change.
                self.recorder.set_idle();
                self.show_active(&parsed.text, None);
            }
            as_of::find_time(self, parsed).await?;
        }
        let text = parsed.as_ref().map_or("", |parsed| parsed.text.as_str());
        let mut read_under = Mutex::default();
        let (types, columns) = match statement {
            Statement::Query(insert)
                if let Some(parsed) = &parsed
                    && as_of::copies_past_rows(self, parsed) =>
            {
                let rows = Box::pin(as_of::plan_inserted(self, (parsed, insert), &types)).await?;
                (rows.parameters().to_vec(), None)
            }
            Statement::Query(query) => {
                let plan = self.plan_ahead(query, text, &types).await?;
                if query.source_map.literal_format.is_some() {
                    read_under = Mutex::new(LiteralContext::of(&plan, self.settings.present()));
                }
                signature(query, &plan)
            }
            Statement::DeclareCursor(DeclareCursor { query, .. }) => {
                let Statement::Query(inner) = &query.statement else {
                    return Err(SqlError::internal("a cursor without a query"));
                };
                let plan = self.plan_ahead(inner, &query.text, &types).await?;
                (plan.parameters.clone(), None)
            }
            Statement::Explain { statement: inner, .. }
                if let Statement::Query(query) = &**inner =>
            {
                let plan = self.plan_ahead(query, text, &types).await?;
                (plan.parameters.clone(), columns_of_control(statement))
            }
            other => {
                let columns = match stands_for(self, other) {
                    Some(prepared) => prepared.columns.clone(),
                    None => columns_of_control(other),
                };
                (Vec::new(), columns)
            }
        };
        Ok(Prepared {
            since: self.running.started,
            read_under,
            ..Prepared::new(parsed, types, columns)
        })
    }

    /// Plans a query that does not run yet.
    async fn plan_ahead(
        &mut self,
        query: &Query,
        text: &str,
        types: &[SqlType],
    ) -> SqlResult<Arc<Plan>> {
        self.read_catalog_ahead(&(query, text, types), |cx, (query, text, types)| {
            cx.defer_leaves();
            Box::pin(cx.plan_ahead(query, text, types))
        })
        .await
    }

    /// Reads the catalog for a statement that does not run yet. At READ COMMITTED the read is a
    /// statement of its own, unless it is part of one: it gets a new snapshot and is retried.
    async fn read_catalog_ahead<I, T>(
        &mut self,
        input: &I,
        read: impl for<'w> Fn(&'w mut StatementContext<'_>, &'w I) -> BoxFuture<'w, SqlResult<T>>,
    ) -> SqlResult<T> {
        let open = self.statement_context()?.open;
        if !open.is_read_committed() || open.can_repeat_statement() {
            return read(&mut self.statement_context()?, input).await;
        }
        self.begin_statement(None).await?;
        let mut attempts = Attempts::new(self);
        let mut cx = self.statement_context()?;
        loop {
            let planned = read(&mut cx, input).await;
            if !planned.as_ref().is_err_and(|error| attempts.may_repeat_step(cx.open, error)) {
                cx.open.end_statement();
                return planned;
            }
            cx.open.repeat_statement().await?;
        }
    }

    pub(super) fn keep_portal(&mut self, name: &str, mut portal: Portal) -> SqlResult<()> {
        if self.portals.len() >= MAX_PORTALS && !self.portals.contains_key(name) {
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too many portals"));
        }
        if let State::Open(open) = &self.state {
            portal.depth = open.depth();
        }
        if !name.is_empty() {
            // A cursor or a portal of the unnamed statement may be its statement's only owner.
            let statement =
                if portal.prepared.held.is_some() { 0 } else { portal.prepared.bytes() };
            let bytes = ENTRY_BYTES + name.len() + statement + row_bytes(&portal.params);
            portal.own_held.insert(self.memory.reserve()).grow(bytes)?;
            portal._reserved = None;
        }
        match self.portals.get_mut(name) {
            Some(replaced) => **replaced = portal,
            None => drop(self.portals.insert(name.to_owned(), Box::new(portal))),
        }
        Ok(())
    }

    /// The statement behind SQL's EXECUTE with the values of its arguments.
    pub(super) async fn prepared_call(
        &mut self,
        name: &str,
        arguments: &[Expression],
    ) -> SqlResult<(Arc<Prepared>, CallArguments)> {
        let prepared = self.statements.named(name)?;
        let prepared = parameters::refreshed(self, name, prepared).await?;
        let types = &prepared.types;
        let bound = bind_arguments(&mut self.statement_context()?, name, arguments, types).await?;
        if bound.may_write() {
            Box::pin(self.read_ahead()).await?;
        }
        let arguments = evaluate(&mut self.statement_context()?, bound).await?;
        Ok((prepared, arguments))
    }

    /// Fetches up to `max` rows, or all. Returns the count and whether more may follow.
    pub(super) async fn take_rows(
        &mut self,
        name: &str,
        max: Option<usize>,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<(u64, bool)> {
        if self.portals.get(name).is_some_and(|portal| portal.runs_at_once(max)) {
            return Ok((self.run_at_once(name, sink).await?, false));
        }
        let mut portal = self.portals.take(name)?;
        let max = max.map(|max| max as u64);
        if self.may_call() && portal.is_untouched() && portal.prepared.declared_plan.is_none() {
            Box::pin(self.call_ahead(&mut portal, max, sink)).await?;
        }
        let given = Box::pin(self.forward(&mut portal, max, Some(sink))).await?;
        let more = !portal.is_past_end();
        self.portals.insert(name.to_owned(), portal);
        Ok((given, more))
    }

    /// Fills a new portal through a call, if its first fetch of `max` rows would do all its work.
    async fn call_ahead(
        &mut self,
        portal: &mut Portal,
        max: Option<u64>,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<()> {
        let prepared = portal.prepared.clone();
        let Some(Statement::Query(query)) = prepared.statement() else { return Ok(()) };
        let (plan, _) = self.plan_for(&prepared, query, &portal.params).await?;
        if sql_exec::has_fetch_effects(&plan) {
            return Ok(());
        }
        let mode = Mode { types: &prepared.types, params: &portal.params, last: false };
        let mut request = self.request((query, prepared.text(), &plan), mode, sink);
        request.max_rows = max;
        let mut rows = Collected::default();
        if let Ok(count) = self.call(request, &mut rows).await? {
            rows.0.into_iter().for_each(|row| portal.kept.push(row));
            (portal.end, portal.ran) = (Some(Ok(())), Some((plan, count)));
        }
        Ok(())
    }

    /// Runs a portal to completion, the common case. Returns the rows returned or written.
    async fn run_at_once(&mut self, name: &str, sink: &mut dyn ResultSink) -> SqlResult<u64> {
        let portal = self.portals.get_mut(name).ok_or_else(|| unknown_cursor(name))?;
        // The portal stays broken if this future is dropped (SQL-SESSION-1).
        portal.broken = true;
        let (prepared, params) = (portal.prepared.clone(), std::mem::take(&mut portal.params));
        let count = self.run_with(name, &prepared, &params, sink).await;
        self.retry.portal_params = Some(params);
        count
    }

    async fn run_with(
        &mut self,
        name: &str,
        prepared: &Prepared,
        params: &[Datum],
        sink: &mut dyn ResultSink,
    ) -> SqlResult<u64> {
        let Some(Statement::Query(query)) = prepared.statement() else {
            return Err(SqlError::internal("a portal without a query"));
        };
        let is_lone_query = std::mem::take(&mut self.running.is_lone_query);
        let (plan, positioned) = self.plan_for(prepared, query, params).await?;
        let params = positioned.as_deref().unwrap_or(params);
        self.spare_lock(&plan, sink);
        let mut called = None;
        if self.may_call() {
            let mode = Mode { types: &prepared.types, params, last: is_lone_query };
            let request = self.request((query, prepared.text(), &plan), mode, sink);
            called = self.call(request, sink).await?.ok();
        }
        let count = match called {
            Some(count) => count,
            None => self.statement_context()?.run(&plan, params, sink).await?,
        };
        self.apply_loads(false).await?;
        if is_lone_query && !plan.writes && called.is_none() {
            self.remember_lone_query((prepared, query), &plan, params).await?;
        }
        if let Some(portal) = self.portals.get_mut(name) {
            portal.broken = false;
            (portal.at, portal.end, portal.ran) = (1, Some(Ok(())), Some((plan, count)));
        }
        Ok(count)
    }

    /// Plans a statement and prepares the session to run it. For WHERE CURRENT OF, also returns the
    /// parameters to use.
    async fn plan_for(
        &mut self,
        prepared: &Prepared,
        query: &Query,
        params: &[Datum],
    ) -> SqlResult<(Arc<Plan>, Option<Vec<Datum>>)> {
        let plan = plan_for_values(self, prepared, query, params).await?;
        check_same(prepared, query, &plan)?;
        listing::capture(self, &plan);
        self.recorder.note_plan(&plan);
        if plan.writes {
            self.read_ahead().await?;
        }
        let positioned = current_of::with_position(&self.portals, query, &plan, params)?;
        Ok((plan, positioned))
    }

    /// Sends the next `max` rows, or all remaining ones, to the sink. Returns the count.
    pub(super) async fn forward(
        &mut self,
        portal: &mut Portal,
        max: Option<u64>,
        mut sink: Option<&mut dyn ResultSink>,
    ) -> SqlResult<u64> {
        let mut given = 0;
        while max.is_none_or(|max| given < max) {
            let left = max.map_or(u64::MAX, |max| max - given);
            let batch_rows = usize::try_from(left).unwrap_or(BATCH_ROWS).min(BATCH_ROWS);
            let mut count = 0;
            while count < batch_rows
                && let Some(row) = portal.kept.get(portal.at + 1)
            {
                if let Some(sink) = &mut sink {
                    send_row(*sink, portal.prepared.shown(), row)?;
                }
                (portal.at, count) = (portal.at + 1, count + 1);
            }
            if count > 0 && portal.source.is_some() {
                portal.save_key();
            }
            portal.kept.forget(portal.scroll, portal.at);
            given += count as u64;
            if let Some(sink) = &mut sink {
                if sink.is_full() && sink.can_discard() {
                    portal.resolve_uncertainty(&mut self.state).await?;
                }
                sink.ready().await?;
            }
            if count == batch_rows {
                continue;
            }
            match &portal.end {
                None => self.read_more(portal, batch_rows - count).await?,
                Some(Ok(())) => {
                    portal.at = portal.kept.last() + 1;
                    portal.kept.forget(portal.scroll, portal.at);
                    break;
                }
                Some(Err(error)) => return Err(error.clone()),
            }
        }
        self.charge_rows(portal, 0)?;
        Ok(given)
    }

    /// Reads more rows into the portal's buffer.
    pub(super) async fn read_more(&mut self, portal: &mut Portal, count: usize) -> SqlResult<()> {
        if portal.reclaim() {
            return Ok(());
        }
        let others: usize = self.portals.values().map(|portal| portal.kept.bytes()).sum();
        let rows = self.next_rows(portal, count).await?;
        self.charge_rows(portal, rows.iter().map(|row| row_bytes(row)).sum())?;
        // A short batch may only mean that the rows are large.
        if rows.is_empty() || portal.run.as_ref().is_none_or(|(_, run)| run.is_done()) {
            portal.end = Some(Ok(()));
        }
        rows.into_iter().for_each(|row| portal.kept.push(row));
        if others + portal.kept.bytes() > MAX_KEPT_BYTES && portal.kept.is_more_than(BATCH_ROWS) {
            return Err(SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory")
                .detail(format!(
                    "The cursors of a session keep at most {MAX_KEPT_BYTES} bytes of rows."
                ))
                .hint(
                    "Close other cursors, or declare this one with NO SCROLL and without HOLD.",
                ));
        }
        Ok(())
    }

    /// Charges what a portal keeps until its next fetch, with rows of `added` bytes.
    fn charge_rows(&self, portal: &mut Portal, added: usize) -> SqlResult<()> {
        let running = portal.run.as_ref().map_or(0, |(_, run)| run.memory().uncharged());
        let held = portal.rows_held.get_or_insert_with(|| self.memory.reserve());
        held.set(portal.kept.bytes() + added + running)
    }

    /// Plans a portal's query, unless it has begun.
    pub(super) async fn start_portal(&mut self, portal: &mut Portal) -> SqlResult<()> {
        let prepared = portal.prepared.clone();
        let Some(Statement::Query(query)) = prepared.statement() else {
            return Err(SqlError::internal("a portal without a query"));
        };
        if portal.run.is_none() {
            let (plan, positioned) = self.plan_for(&prepared, query, &portal.params).await?;
            if let Some(params) = positioned {
                portal.params = params;
            }
            if let State::Open(open) = &mut self.state
                && portal.depth < open.depth()
            {
                // The portal outlives a rollback to the current savepoint.
                open.catalog.keep_leases();
            }
            portal.source.clone_from(&plan.cursor_source);
            let cx = &mut self.statement_context()?;
            let mut execution = Execution::new(&plan, &cx.memory());
            // The query must not see what its own functions write. A cursor cannot restart, and its
            // snapshot is as old as its DECLARE.
            let is_cursor = prepared.returns_keys && cx.open.is_read_committed();
            if (plan.writes || is_cursor) && sql_exec::has_fetch_effects(&plan) {
                paused::pause(cx, &plan, &mut execution).await?;
            }
            portal.run = Some((plan, Box::new(execution)));
        }
        Ok(())
    }

    async fn next_rows(&mut self, portal: &mut Portal, max: usize) -> SqlResult<Vec<Row>> {
        if portal.run.as_ref().is_some_and(|(plan, _)| plan.writes) {
            // Its functions may write, which cursors opened since its last fetch must not see.
            self.read_ahead().await?;
        }
        self.start_portal(portal).await?;
        let Some((plan, execution)) = &mut portal.run else {
            return Err(SqlError::internal("portal is not running"));
        };
        self.statement_context()?.fetch_rows(plan, execution, &portal.params, max).await
    }
}

/// Fails with 0A000 if the result columns changed, which makes drivers prepare again.
pub(super) fn check_same(prepared: &Prepared, query: &Query, plan: &Plan) -> SqlResult<()> {
    let columns = returns_rows(query, &plan.columns).then_some(plan.columns.as_slice());
    let is_same = |one: &OutputColumn, other: &OutputColumn| {
        (one.name.as_str(), one.ty) == (other.name.as_str(), other.ty)
    };
    let are_same = match (columns, prepared.columns.as_deref()) {
        (Some(columns), Some(described)) => {
            columns.len() == described.len()
                && columns.iter().zip(described).all(|(a, b)| is_same(a, b))
        }
        (columns, described) => columns.is_none() && described.is_none(),
    };
    if are_same {
        return Ok(());
    }
    let text = "cached plan must not change result type";
    let mut error = SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text);
    // Drivers check this routine name as well as the SQLSTATE.
    let object = error.object.get_or_insert_default();
    object.routine = Some("RevalidateCachedQuery".to_owned());
    Err(error)
}

/// Returns the parameter types and the result columns of a planned query.
fn signature(query: &Query, plan: &Plan) -> (Vec<SqlType>, Option<Vec<OutputColumn>>) {
    let mut types = plan.parameters.clone();
    if let Some(positioned) = query.source_map.current_of() {
        types.truncate(positioned.parameters);
    }
    (types, returns_rows(query, &plan.columns).then(|| plan.columns.clone()))
}

/// Returns whether the statement has a row description.
pub(super) fn returns_rows(query: &Query, columns: &[OutputColumn]) -> bool {
    query.kind == QueryKind::Select || !columns.is_empty()
}

/// Returns the result columns of a control statement or EXPLAIN.
fn columns_of_control(statement: &Statement) -> Option<Vec<OutputColumn>> {
    match statement {
        Statement::Control(control) => control::columns(control),
        Statement::Explain { options, .. } => Some(vec![sql_statement::explain::column(options)]),
        _ => None,
    }
}

/// Returns the prepared statement behind EXECUTE or FETCH.
pub(super) fn stands_for(session: &Session, statement: &Statement) -> Option<Arc<Prepared>> {
    match statement {
        Statement::Execute { name, .. } => session.statements.get(name),
        Statement::Fetch { name, only_move: false, .. } => {
            session.portals.get(name).map(|portal| portal.prepared.clone())
        }
        _ => None,
    }
}
