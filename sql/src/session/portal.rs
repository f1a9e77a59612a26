//! Prepared statements and their plans.
//!
//! [`describe`] makes one. Bind gives it parameters, and the result is an [`open`] portal, from which
//! [`fetch`] takes rows. A cursor is a portal that was declared.

mod arrivals;
pub(crate) mod current_of;
mod describe;
mod fetch;
mod held;
pub(crate) mod listing;
mod open;
pub(crate) mod parameters;
pub(crate) mod statements;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::system::PostgresVersion;
use sql_parse::{Expression, Parsed, Query, QueryKind, Script, Statement};
use sql_plan::{OutputColumn, Plan};
use sql_settings::settings::ParsedSettings;
use sql_statement::clock_literals;
use sql_statement::context::StatementContext;
use sql_statement::context::footprint::needs_values;
use sql_statement::context::prepared::{CallArguments, bind_arguments, evaluate};
use sql_statement::context::transaction::State;
use sql_statement::plan_cache::Shape;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::Reservation;
use sql_values::shares::Holding;
use sql_values::types::{Datum, SqlType};

pub(super) use self::open::{Portal, Portals};
use super::Session;

/// The fixed size of a prepared statement or portal.
const ENTRY_BYTES: usize = 1 << 10;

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
        let mut types = self.types.clone();
        let mut columns = self.columns.clone();
        for ty in types.iter_mut().chain(columns.iter_mut().flatten().map(|shown| &mut shown.ty)) {
            *ty = changed.iter().copied().find(|current| current == ty).unwrap_or(*ty);
        }
        let current = Prepared::new(self.parsed.clone(), types, columns);
        let written = self.written.clone();
        let read_under = Mutex::new(self.read_under().clone());
        Prepared { written, since: self.since, clock: self.clock, read_under, ..current }
    }

    pub(super) fn description(&self) -> Description {
        Description { parameters: self.types.clone(), columns: self.columns.clone() }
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
    let text = prepared.text();
    let types = &prepared.types;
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
    if are_same { Ok(()) } else { Err(changed_result_type()) }
}

fn changed_result_type() -> SqlError {
    let text = "cached plan must not change result type";
    let mut error = SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text);
    // Drivers check this routine name as well as the SQLSTATE.
    let object = error.object.get_or_insert_default();
    object.routine = Some("RevalidateCachedQuery".to_owned());
    error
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
