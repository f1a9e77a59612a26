//! The binder: turns syntax trees into plans, resolving names, types, overloads and casts by
//! PostgreSQL's rules.
//!
//! Each query being bound is a [`Level`]. The innermost level's row is read through [`Expr::Slot`]
//! and the others through [`Expr::Outer`], matching the rows that the executor holds at run time.
//!
//! Each statement, clause or special form is a module. Code that binds nested syntax is a method of
//! [`Binder`]; other code takes only the part that it uses, such as [`Resolver`] or [`Origin`].

mod access;
mod aggregate;
mod aggregate_list;
mod arbiter;
mod body;
mod bound_select;
mod call;
mod candidates;
mod coerce;
mod collate;
mod comparable;
mod compare;
mod conditional;
mod current_of;
mod definition;
mod delete;
mod deparse;
mod direct_arguments;
mod domain;
mod expr;
mod extension;
mod family;
mod fold;
mod from;
mod function_columns;
mod geometric_element;
mod geometry;
mod group;
mod home;
mod implication;
mod inherited_row;
mod inline;
mod insert;
mod join;
mod json_query;
mod kept_columns;
mod leakproof;
mod leaves;
mod level;
mod list;
mod literals;
mod locale;
mod lock;
mod merge;
mod merge_action;
mod operand;
mod order_limit;
mod ordered_set;
mod output;
mod overloads;
mod policy;
mod prefetch;
mod privilege;
mod qualify;
mod query;
mod reference;
mod replica_identity;
mod resolve;
mod returning;
mod scope;
mod search_object;
mod select;
mod set_returning;
mod setop;
mod special_forms;
mod sql_json;
mod standalone;
mod stream_position;
mod subquery;
mod suggest;
mod system_column;
mod table;
mod table_ranges;
mod target;
mod tenant_id;
mod trigger;
mod type_name;
mod udf;
mod unfit;
mod update;
mod user_aggregate;
mod user_cast;
mod user_operator;
mod view;
mod virtual_column;
mod window;
mod with;
mod write_policy;
mod write_rules;
mod xmin_guard;

use std::cell::Cell;
use std::sync::Arc;

use sql_catalog::descriptor::{Header, TableDescriptor, TableId};
use sql_catalog::{CatalogPreload, CatalogView};
use sql_parse::source_map::SourceMap;
use sql_parse::{Edits, Expression, MAX_NESTING, Name, Query, QueryKind, too_complex};
use sql_plan::{Expr, Node, OutputColumn, Plan, RequiredPrivilege, node};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::stack::grow_stack;
use sql_values::types::{DatabaseLocale, Datum, SqlType, UserType};

use level::{Clause, Level, Levels};
use scope::{Item, PresenceMarkers, Scope, WholeRows};

pub(crate) use arbiter::indexed;
pub use body::{Rename, bind_body, body_with_homes};
pub(crate) use collate::KEY;
pub use definition::{BoundDefinition, ConstantMode, Usage, bind_definition, with_object_names};
pub use deparse::deparse_policy;
pub use deparse::explicit_expression;
pub(crate) use deparse::{deparse_expression, deparse_view};
pub(crate) use fold::{constant_cast, fold_call};
pub(crate) use implication::{implies, refutes, with_implicit_casts};
pub use inline::statements_of;
pub(crate) use leakproof::{hides_values, is_leakproof};
pub use literals::literal_type;
pub(crate) use literals::{literal_value, literal_values, with_literals};
pub use lock::{first_lock, shown as lock_clause};
pub use policy::condition_as_view;
pub(crate) use qualify::spelled_out;
pub use standalone::{
    bind_any, bind_arguments, bind_check, bind_default, bind_expression, bind_generated,
    bind_partition_key, bind_value,
};
pub use target::Writable;
pub(crate) use target::writable;
pub use tenant_id::tenant_copy;
pub use trigger::{DOCUMENT_TRIGGERS, bind_trigger_condition, columns_of_condition};
pub use type_name::{ROW_TYPE, find_type};
pub use udf::{Arguments, bind_cast, bind_free};
pub(crate) use udf::{bind_as, bind_typed};
pub use user_operator::check_new_operator;
pub use view::{QueryDescription, view_column_sources};
pub(crate) use view::{bind_view, described};
pub use write_rules::as_generated;

/// The tables of functions, operators and casts.
pub type Functions = sql_catalog::function::Registry;

/// An expression with its source position.
pub(crate) type LocatedExpr = (Expr, Option<u32>);

/// The context in which a statement is bound.
#[derive(Clone, Copy)]
pub struct Environment<'a> {
    /// The catalog snapshot.
    pub catalog: &'a dyn CatalogView,
    /// Built-in functions, operators and casts.
    pub functions: &'static Functions,
    /// Types of parameters that the client gave; [`SqlType::Unknown`] where it did not.
    pub parameters: &'a [SqlType],
    /// Parameter names, when binding a function body.
    pub arguments: Option<&'a Arguments>,
    /// Disables function inlining, so that the caller can find the calls.
    pub keeps_calls: bool,
}

/// Maximum parameters per statement. The protocol counts them in 16 bits.
const MAX_PARAMETERS: usize = 65_535;

/// Maximum binder recursion depth. One level of SQL nesting takes several binder levels.
const MAX_DEPTH: usize = 6 * MAX_NESTING;

/// Maximum joins per statement. Each deepens the plan and lists all column types below it.
const MAX_JOINS: usize = 2_000;

/// Maximum subqueries per expression. Each suspends its evaluation.
const MAX_SUBQUERIES: usize = 4_000;

/// Maximum expression nodes created by copying or rebinding. BETWEEN and NULLIF duplicate an
/// operand, so nesting them grows exponentially.
const MAX_REPEATED: usize = 100_000;

/// Comparisons of two expressions that count as one unit of planning work.
const COMPARISONS_PER_UNIT: usize = 64;

/// Copies up to this size are not counted, as they cannot cause exponential growth.
const SMALL: usize = 8;

/// Binds a query to an unoptimized plan.
pub fn bind(query: &Query, environment: &Environment<'_>) -> SqlResult<Plan> {
    bind_with_names(query, environment).map(|(plan, _)| plan)
}

/// A statement's table names and their descriptors.
pub(crate) type Names = Vec<(Name, Arc<TableDescriptor>)>;

/// Binds a query and also returns its resolved table names.
pub(crate) fn bind_with_names(
    query: &Query,
    environment: &Environment<'_>,
) -> SqlResult<(Plan, Names)> {
    bind_rows(query, environment, false)
}

/// Like `bind_with_names`. For `gives_keys`, see [`crate::Output::WithKeys`].
pub(crate) fn bind_rows(
    query: &Query,
    environment: &Environment<'_>,
    gives_keys: bool,
) -> SqlResult<(Plan, Names)> {
    let mut binder = Binder::new(environment, query.source_map.clone());
    binder.mode.gives_keys = gives_keys;
    let (root, columns) = binder.statement(query)?;
    let named = std::mem::take(&mut binder.origin.named);
    // A set operation drops the keys of its inputs.
    let source = binder.mode.cursor_source.take();
    let source = source.filter(|it| root.types().len() == columns.len() + it.width);
    let mut plan = binder.finish(root, columns)?;
    plan.cursor_source = source;
    Ok((plan, named))
}

/// Builds a parameter reference. Types such as `regclass` arrive as text and are cast at run time,
/// when the catalog is available.
pub(crate) fn param(index: usize, ty: SqlType) -> Expr {
    let param = Expr::Param(index, ty);
    if !ty.holds_names() && !ty.is_search_object() {
        return param;
    }
    Expr::Cast { input: Box::new(param), ty, explicit: false }
}

/// The state for binding one statement.
#[derive(Clone)]
pub(crate) struct Binder<'a> {
    resolver: Resolver<'a>,
    origin: Origin,
    parameters: Parameters<'a>,
    levels: Levels,
    locking: lock::Locking,
    subplans: Subplans,
    access: Access,
    budget: Budget,
    hidden_columns: HiddenColumns,
    mode: Mode,
    /// The unresolved name behind the last error, if any.
    missing: Option<suggest::Missing>,
}

/// Looks up types, functions, operators and casts, and records what the plan depends on.
#[derive(Clone)]
pub(crate) struct Resolver<'a> {
    catalog: &'a dyn CatalogView,
    functions: &'static Functions,
    /// The meaning of the collation "default".
    locale: DatabaseLocale,
    /// True while overload resolution tries the built-in casts alone.
    ignores_user_casts: Cell<bool>,
    /// True while implicit user-defined casts rank like built-in ones, and not after them.
    ranks_user_casts: bool,
    /// See [`Plan::tables`].
    tables: Vec<(TableId, u64)>,
    /// The tables whose rows are read together with those of their children.
    expanded: Vec<TableId>,
    /// The targets of INSERT, and their partitions.
    filled: Vec<TableId>,
    /// See [`Plan::looks_up`].
    looks_up: CatalogPreload,
    /// See [`Plan::object_names`].
    object_names: Vec<(Datum, SqlType)>,
}

/// Where the text that is being bound comes from, and what the binder records about it.
#[derive(Clone)]
pub(crate) struct Origin {
    source_map: Arc<SourceMap>,
    /// The statement's own source map. `source_map` differs while a stored definition is bound.
    statement_source_map: Arc<SourceMap>,
    /// The view whose query is being bound.
    view: Option<Arc<TableDescriptor>>,
    /// OIDs of the functions currently being inlined.
    inlining: Vec<u32>,
    /// Tables named directly, rather than through a view.
    named: Names,
    /// Text edits that expand `*` and qualify column names.
    spelled: Edits,
    /// The column's type, while its stored default is bound.
    default_type: Option<SqlType>,
    /// Present while a definition is bound for storage.
    recorder: Option<Box<definition::Recorder>>,
}

/// The parameters of a statement or function body.
#[derive(Clone)]
pub(crate) struct Parameters<'a> {
    /// Types of `$1`, …; unknown while undecided.
    types: Vec<SqlType>,
    /// Parameter names, when binding a function body.
    arguments: Option<&'a Arguments>,
}

/// WITH queries and shared subqueries.
#[derive(Clone, Default)]
pub(crate) struct Subplans {
    /// See [`Plan::ctes`].
    ctes: Vec<Node>,
    /// The WITH queries in scope.
    withs: Vec<with::With>,
    /// The last ID assigned to a recursive query.
    recursions: usize,
    /// The number of recursive terms being bound.
    steps: usize,
    /// The last ID assigned to a shared subquery.
    shared: usize,
}

/// What each execution must check before it runs the plan.
#[derive(Clone, Default)]
pub(crate) struct Access {
    required_privileges: Vec<RequiredPrivilege>,
    policies: policy::PolicyState,
    refused_writes: Vec<(TableId, SqlError)>,
    /// True if the statement writes.
    writes: bool,
}

/// The statement's nesting and size so far, which the `MAX_` constants limit.
#[derive(Clone, Default)]
pub(crate) struct Budget {
    depth: usize,
    /// The query nesting depth; at most 1 at the top level.
    queries: usize,
    /// The expression nesting depth within the current query.
    around: usize,
    /// The nesting depth of CTEs being rebound at their references.
    rebind_depth: usize,
    joins: usize,
    /// The number of subqueries in the current top-level expression.
    subqueries: usize,
    repeated: usize,
}

/// The state of [`Binder::with_hidden_columns`].
#[derive(Clone, Default)]
pub(crate) struct HiddenColumns {
    presence_markers: PresenceMarkers,
    whole_rows: WholeRows,
    /// True while the fields of a table's whole row are named by its column aliases.
    rows_have_aliases: bool,
    /// True once a reference to `tableoid` or to a whole row has been bound.
    reads_table: bool,
    /// True once a reference to `xmin` or `ctid` has been bound.
    needs_xmin: bool,
    /// See [`Plan::reads_ctid`].
    reads_ctid: bool,
    /// True if tables include their stored `xmin`.
    scans_xmin: bool,
    /// True if an `xmin` can come from another value of type `xid`, or from an inlined function.
    has_other_xmin: bool,
}

impl HiddenColumns {
    /// Notes that something will see the type of a value, which may be a table's whole row.
    fn show_type(&mut self, ty: SqlType) {
        if self.whole_rows == WholeRows::Anonymous && ty.element().unwrap_or(ty) == SqlType::Record
        {
            self.whole_rows = WholeRows::TypeWanted;
        }
    }

    fn reads_xmin(&self) -> bool {
        self.needs_xmin || self.has_other_xmin
    }
}

/// What the caller binds, and for which purpose.
#[derive(Clone, Default)]
struct Mode {
    /// Appends the primary key to the rows of a top-level single-table query.
    gives_keys: bool,
    /// The table whose key was appended.
    cursor_source: Option<sql_plan::CursorSource>,
    /// See [`Environment::keeps_calls`].
    keeps_calls: bool,
    /// True for an expression outside a statement (`standalone`).
    is_standalone: bool,
    /// True in a CALL until its procedure is resolved.
    is_call: bool,
    /// True if a recorded definition is for display, and qualifies members with their [`home`].
    shows_homes: bool,
}

impl<'a> Binder<'a> {
    fn new(environment: &Environment<'a>, source_map: Arc<SourceMap>) -> Self {
        let Environment { catalog, functions, parameters, arguments, keeps_calls } = *environment;
        Binder {
            resolver: Resolver {
                catalog,
                functions,
                locale: catalog.locale(),
                ignores_user_casts: Cell::new(false),
                ranks_user_casts: false,
                tables: Vec::new(),
                expanded: Vec::new(),
                filled: Vec::new(),
                looks_up: CatalogPreload::Nothing,
                object_names: Vec::new(),
            },
            origin: Origin {
                statement_source_map: source_map.clone(),
                source_map,
                view: None,
                inlining: Vec::new(),
                named: Vec::new(),
                spelled: Edits::new(),
                default_type: None,
                recorder: None,
            },
            parameters: Parameters { types: parameters.to_vec(), arguments },
            levels: Levels::default(),
            locking: lock::Locking::default(),
            subplans: Subplans::default(),
            access: Access::default(),
            budget: Budget::default(),
            hidden_columns: HiddenColumns::default(),
            mode: Mode { keeps_calls, ..Mode::default() },
            missing: None,
        }
    }

    /// Runs `bind`, then reruns it from the saved state if it needs [`PresenceMarkers`], the
    /// stored `xmin` or typed [`WholeRows`].
    fn with_hidden_columns<T>(&mut self, bind: impl Fn(&mut Self) -> SqlResult<T>) -> SqlResult<T> {
        let mut before = self.clone();
        let mut bound = bind(self);
        let is_invalid = bound.as_ref().is_err_and(|error| error.state.as_str().starts_with("42"));
        if self.hidden_columns.whole_rows == WholeRows::TypeWanted
            || self.hidden_columns.whole_rows == WholeRows::Anonymous && is_invalid
        {
            before.hidden_columns.whole_rows = WholeRows::Typed;
            self.clone_from(&before);
            bound = bind(self);
        }
        let bound = bound?;
        let HiddenColumns { presence_markers, needs_xmin, scans_xmin, .. } = self.hidden_columns;
        before.hidden_columns.presence_markers = match presence_markers {
            PresenceMarkers::Wanted => PresenceMarkers::Made,
            _ if needs_xmin == scans_xmin => return Ok(bound),
            unchanged => unchanged,
        };
        before.hidden_columns.scans_xmin = needs_xmin;
        *self = before;
        bind(self)
    }

    fn statement(&mut self, query: &Query) -> SqlResult<(Node, Vec<OutputColumn>)> {
        self.mode.is_call = query.kind == QueryKind::Call;
        let (root, columns) = self
            .with_hidden_columns(|binder| {
                let (root, columns) = binder.query_or_write(&query.ast, None)?;
                // A client decodes a whole row by the type of its table.
                columns.iter().for_each(|column| binder.hidden_columns.show_type(column.ty));
                Ok((root, columns))
            })
            .inspect_err(|_| {
                if self.resolver.tables.len() >= prefetch::MIN_TABLES {
                    prefetch::request_relations(query, self.resolver.catalog);
                }
            })?;
        match columns.as_slice() {
            // A procedure without output must still run.
            [OutputColumn { ty: SqlType::Void, .. }] if query.kind == QueryKind::Call => {
                self.subplans.ctes.push(root);
                let nothing = node::Values { rows: Vec::new(), types: Vec::new() };
                Ok((Node::Values(nothing), Vec::new()))
            }
            _ => Ok((root, columns)),
        }
    }

    fn finish(mut self, mut root: Node, columns: Vec<OutputColumn>) -> SqlResult<Plan> {
        stream_position::check(&root)?;
        let converts_xmin = self.hidden_columns.reads_xmin()
            && xmin_guard::add(&mut root, &mut self.subplans.ctes, self.resolver.functions)?;
        for ty in columns.iter().map(|column| column.ty).chain(self.parameters.types.clone()) {
            search_object::note_type(&mut self.resolver, ty);
        }
        if let Some(index) = self.parameters.types.iter().position(|ty| *ty == SqlType::Unknown) {
            return Err(SqlError::new(
                SqlState::INDETERMINATE_DATATYPE,
                format!("could not determine data type of parameter ${}", index + 1),
            ));
        }
        let mut plan = Plan::new(root, self.access.required_privileges);
        plan.columns = columns;
        plan.parameters = self.parameters.types;
        plan.tables = self.resolver.tables;
        let mut expanded = self.resolver.expanded;
        let mut filled = self.resolver.filled;
        expanded.sort_unstable();
        filled.retain(|id| expanded.binary_search(id).is_err());
        filled.sort_unstable();
        plan.only_filled = filled;
        plan.row_security = self.access.policies.applied;
        plan.ctes = self.subplans.ctes;
        plan.reads_ctid = self.hidden_columns.reads_ctid;
        plan.converts_xmin = converts_xmin;
        // The result of a function's statement goes to a variable or to the function's caller.
        if self.parameters.arguments.is_some() {
            plan.check_keepable()?;
        }
        plan.refused_writes = self.access.refused_writes;
        plan.object_names = self.resolver.object_names;
        plan.writes = self.access.writes;
        plan.looks_up = self.resolver.looks_up;
        Ok(plan)
    }

    /// Recurses one level, enforcing `MAX_DEPTH`.
    pub(crate) fn deeper<T>(
        &mut self,
        run: impl FnOnce(&mut Self) -> SqlResult<T>,
    ) -> SqlResult<T> {
        if self.budget.depth >= MAX_DEPTH {
            return Err(too_complex());
        }
        if self.budget.rebind_depth > 0 {
            self.budget.repeat(1)?;
        }
        self.budget.depth += 1;
        let result = grow_stack(|| run(self));
        self.budget.depth -= 1;
        result
    }

    /// Binds an expression, which may be a part of another.
    pub(crate) fn part<T>(&mut self, run: impl FnOnce(&mut Self) -> SqlResult<T>) -> SqlResult<T> {
        if self.budget.around == 0 {
            self.budget.subqueries = 0;
        }
        self.budget.around += 1;
        let result = self.deeper(run);
        self.budget.around -= 1;
        result
    }

    /// Binds a subquery, whose expressions are counted separately from the enclosing one.
    pub(crate) fn subquery<T>(
        &mut self,
        run: impl FnOnce(&mut Self) -> SqlResult<T>,
    ) -> SqlResult<T> {
        let outside = (std::mem::take(&mut self.budget.around), self.budget.subqueries);
        let result = run(self);
        (self.budget.around, self.budget.subqueries) = outside;
        self.budget.subqueries += 1;
        if self.budget.subqueries > MAX_SUBQUERIES { Err(too_complex()) } else { result }
    }

    /// Rebinds a definition at a reference, counting the work against `MAX_REPEATED`.
    pub(crate) fn rebind<T>(
        &mut self,
        run: impl FnOnce(&mut Self) -> SqlResult<T>,
    ) -> SqlResult<T> {
        self.budget.rebind_depth += 1;
        let result = self.deeper(run);
        self.budget.rebind_depth -= 1;
        result
    }

    /// Binds with `level` in scope.
    pub(crate) fn within<T>(
        &mut self,
        level: Level,
        run: impl FnOnce(&mut Self) -> SqlResult<T>,
    ) -> SqlResult<(T, Level)> {
        self.levels.push(level);
        let result = run(self);
        let level = self.levels.pop();
        let level = level.ok_or_else(|| SqlError::internal("query level stack is empty"))?;
        Ok((result?, level))
    }

    /// Sets the current clause.
    pub(crate) fn clause(&mut self, clause: Clause) {
        if let Some(level) = self.levels.last_mut() {
            level.clause = clause;
        }
    }

    /// Binds an expression over a table's columns for assignment to `column`.
    pub(crate) fn value_over(
        &mut self,
        expression: &Expression,
        table: &Arc<TableDescriptor>,
        column: &str,
        ty: SqlType,
    ) -> SqlResult<Expr> {
        self.resolver.adopt_locale(table);
        let mut scope = Scope::default();
        scope.add(Item::of(table), table::columns(table));
        let source_map =
            std::mem::replace(&mut self.origin.source_map, expression.source_map.clone());
        let result = self.within(Level::new(scope, Clause::Generated), |binder| {
            let expr = binder.expr(&expression.ast)?;
            binder.assign(expr, column, ty, None)
        });
        self.origin.source_map = source_map;
        let mut value = result?.0;
        self.expand_stored(&mut value, table, 0, false)?;
        Ok(value)
    }

    /// Binds a stored check or default.
    pub(crate) fn stored_expression(
        &mut self,
        expression: &Expression,
        table: Option<&Arc<TableDescriptor>>,
        ty: SqlType,
    ) -> SqlResult<Expr> {
        let mut scope = Scope::default();
        let clause = if table.is_some() { Clause::Check } else { Clause::Default };
        if let Some(table) = table {
            scope.add(Item::of(table), table::columns(table));
        }
        // The statement's source map does not apply to stored text.
        let source_map =
            std::mem::replace(&mut self.origin.source_map, expression.source_map.clone());
        let outer = std::mem::replace(&mut self.origin.default_type, table.is_none().then_some(ty));
        let result = self.within(Level::new(scope, clause), |binder| {
            let expr = binder.expr(&expression.ast)?;
            match table {
                Some(_) => binder.boolean(expr, "CHECK", None),
                None => binder.assign(expr, "default", ty, None),
            }
        });
        self.origin.source_map = source_map;
        self.origin.default_type = outer;
        let mut expr = result?.0;
        if let Some(table) = table {
            self.expand_stored(&mut expr, table, 0, false)?;
        }
        Ok(expr)
    }

    /// Returns the version of an enum that a table's stored expression means: the table's own copy,
    /// if there is one. A label is renamed in both at once, but a statement may see the descriptors
    /// of the table and of the type on different sides of that change.
    fn enum_of_table(&self, named: UserType) -> UserType {
        let is_own = self.levels.is_in_stored_clause() && self.origin.inlining.is_empty();
        let (UserType::Enum(_), Some(level), true) = (named, self.levels.last(), is_own) else {
            return named;
        };
        let columns = level.scope.entries.iter().map(|entry| entry.expr.ty());
        let mut copies = columns.chain(self.origin.default_type).flat_map(SqlType::user_types);
        copies.find(|copy| copy.oid() == named.oid()).unwrap_or(named)
    }
}

impl Budget {
    /// Counts generated nodes against `MAX_REPEATED`.
    fn repeat(&mut self, count: usize) -> SqlResult<()> {
        self.repeated += count;
        if self.repeated > MAX_REPEATED { Err(too_complex()) } else { Ok(()) }
    }

    /// Counts a join.
    pub(crate) fn joined(&mut self) -> SqlResult<()> {
        self.joins += 1;
        if self.joins > MAX_JOINS { Err(too_complex()) } else { Ok(()) }
    }

    /// Clones an expression, counting it against `MAX_REPEATED`.
    pub(crate) fn copy(&mut self, expr: &Expr) -> SqlResult<Expr> {
        let size = expr.size();
        if size > SMALL {
            self.repeat(size)?;
        }
        Ok(expr.clone())
    }

    /// Like `copy`, keeping the source position.
    pub(crate) fn copy_located(&mut self, located: &LocatedExpr) -> SqlResult<LocatedExpr> {
        Ok((self.copy(&located.0)?, located.1))
    }

    /// Clones a plan, counting it against `MAX_REPEATED`.
    pub(crate) fn copy_plan(&mut self, plan: &Node) -> SqlResult<Node> {
        self.repeat(plan.size())?;
        Ok(plan.clone())
    }
}

impl Parameters<'_> {
    /// `$n`, from 0.
    pub(crate) fn parameter(&mut self, index: usize, position: Option<u32>) -> SqlResult<Expr> {
        if index >= MAX_PARAMETERS {
            return Err(SqlError::new(
                SqlState::UNDEFINED_PARAMETER,
                format!("there is no parameter ${}", index + 1),
            )
            .at_if(position));
        }
        if self.types.len() <= index {
            self.types.resize(index + 1, SqlType::Unknown);
        }
        Ok(param(index, self.types[index]))
    }

    /// Infers a parameter's type, or checks it against the earlier inference.
    pub(crate) fn set_parameter(
        &mut self,
        index: usize,
        ty: SqlType,
        position: Option<u32>,
    ) -> SqlResult<SqlType> {
        let Some(known) = self.types.get_mut(index) else {
            return Err(SqlError::internal("parameter was not registered"));
        };
        if *known == SqlType::Unknown {
            *known = ty;
        }
        if known.base() != ty.base() {
            return Err(SqlError::new(
                SqlState::AMBIGUOUS_PARAMETER,
                format!("inconsistent types deduced for parameter ${}", index + 1),
            )
            .detail(format!("{} versus {}", known.name(), ty.name()))
            .at_if(position));
        }
        Ok(*known)
    }
}

impl Resolver<'_> {
    /// Reports a search among `count` expressions. Fails if the statement was cancelled.
    fn report_comparisons(&self, count: usize) -> SqlResult<()> {
        self.catalog.report_work((count / COMPARISONS_PER_UNIT) as u32)
    }

    /// Like `depend`, for a relation that may be a system table.
    pub(crate) fn depend_on_table(&mut self, table: &TableDescriptor) {
        self.look_up(CatalogPreload::of_table(table));
        self.depend(table);
    }

    /// Notes that the plan depends on this version of an object.
    pub(crate) fn depend(&mut self, object: &Header) {
        let entry = (object.id, object.version);
        if !self.tables.contains(&entry) {
            self.tables.push(entry);
        }
    }

    /// Records that the plan needs this catalog data at run time.
    pub(crate) fn look_up(&mut self, what: CatalogPreload) {
        self.looks_up = self.looks_up.max(what);
    }
}
