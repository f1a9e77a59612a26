//! DML targets: tables and updatable views.
//!
//! A view is automatically updatable if each of its rows is one table row, with some columns
//! unchanged. A write to the view becomes a write to the table rows it shows, subject to WITH CHECK
//! OPTION. Any view with an INSTEAD OF trigger is writable, and the statement then operates on the
//! view's own rows.

use std::ops::Deref;
use std::sync::Arc;

use sql_catalog::descriptor::trigger::{Event, Timing};
use sql_catalog::descriptor::view::CheckOption;
use sql_catalog::descriptor::{ColumnDescriptor, ColumnId, ObjectKind, TableDescriptor, TableId};
use sql_parse::source_map::SourceMap;
use sql_parse::syntax::{self, Body, FromItem, Name};
use sql_plan::{Expr, Node, PolicyCheck, PolicyStage, RowLock, node};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::family::Family;
use super::policy::RowUse;
use super::scope::{Entry, Item, Scope, VirtualValues};
use super::view::behind_barrier;
use super::{Binder, Environment, table};

/// PostgreSQL's explanation of why a view is not updatable.
type Reason = &'static str;

const SINGLE: Reason =
    "Views that do not select from a single table or view are not automatically updatable.";

const BEHIND: Reason =
    "Views that select from a view with INSTEAD OF triggers are not automatically updatable here.";

/// The kind of write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Write {
    Insert,
    Update,
    Delete,
}

/// The target of a DML statement.
pub(crate) struct Target {
    /// The table.
    table: Arc<TableDescriptor>,
    /// The view that the statement writes through, if any.
    view: Option<ViewMapping>,
    /// The partitions or inheritance children, if any.
    family: Option<Family>,
    /// The table's columns that are computed on read.
    virtual_values: VirtualValues,
    /// The rows of a view with an INSTEAD OF trigger.
    of_view: Option<Node>,
    /// Each underlying relation, with the view whose owner needs privileges on it.
    through: Vec<(Arc<TableDescriptor>, Option<TableId>)>,
}

/// A table as a view shows it. Expressions are over the table's columns.
struct ViewMapping {
    view: Arc<TableDescriptor>,
    columns: Vec<Expr>,
    /// The WHERE conditions with their view names, outermost first.
    conditions: Vec<(String, Expr)>,
    /// The WITH CHECK OPTION conditions with their view names.
    checks: Vec<(String, Expr)>,
    /// View defaults by table column position, outermost first.
    defaults: Vec<(usize, String)>,

    /// The updatable columns of the views behind this one, each with its position in the table.
    inner_columns: Vec<(TableId, ColumnId, usize)>,
}

/// A view's updatability.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Writable {
    /// Columns that can be written.
    pub columns: Vec<ColumnId>,
    /// Why nothing can be written.
    pub refused: Option<&'static str>,
}

impl Deref for Target {
    type Target = Arc<TableDescriptor>;

    fn deref(&self) -> &Arc<TableDescriptor> {
        &self.table
    }
}

impl Target {
    /// Creates a plain table target.
    pub(crate) fn of(table: Arc<TableDescriptor>) -> Target {
        let virtual_values = VirtualValues::default();
        Target {
            table,
            view: None,
            family: None,
            virtual_values,
            of_view: None,
            through: Vec::new(),
        }
    }

    /// Returns the partitions or inheritance children, if any.
    pub(crate) fn family(&self) -> Option<&Family> {
        self.family.as_ref()
    }

    /// The table itself.
    pub(crate) fn into_table(self) -> Arc<TableDescriptor> {
        self.table
    }

    /// The view that it is written through.
    pub(crate) fn view_name(&self) -> Option<&str> {
        self.view.as_ref().map(|seen| seen.view.name.as_str())
    }

    /// Returns each underlying relation, with the view whose owner needs privileges on it.
    pub(crate) fn through(&self) -> &[(Arc<TableDescriptor>, Option<TableId>)] {
        &self.through
    }

    /// Maps base table positions to the named relation and its column IDs.
    pub(crate) fn named_columns(&self, places: &[usize]) -> (TableId, Vec<ColumnId>) {
        let Some(seen) = &self.view else {
            let columns = places.iter().filter_map(|at| self.table.columns.get(*at));
            return (self.table.id, columns.map(|column| column.id).collect());
        };
        let column = |place: &usize| {
            let is_it = |expr: &Expr| written_as(expr, &self.table) == Some(*place);
            let at = seen.columns.iter().position(is_it)?;
            seen.view.columns.get(at).map(|column| column.id)
        };
        (seen.view.id, places.iter().filter_map(column).collect())
    }

    /// Maps base table positions to the columns of one of the relations of [`Self::through`].
    pub(crate) fn columns_behind(&self, relation: TableId, places: &[usize]) -> Vec<ColumnId> {
        if relation == self.table.id {
            return places.iter().map(|at| self.table.columns[*at].id).collect();
        }
        let all = self.view.iter().flat_map(|seen| &seen.inner_columns);
        let written = all.filter(|(view, _, at)| *view == relation && places.contains(at));
        written.map(|(_, column, _)| *column).collect()
    }

    /// Returns the conditions that the existing row of an upsert must meet, innermost view first.
    pub(crate) fn conflict_checks(&self) -> Vec<PolicyCheck> {
        let Some(seen) = &self.view else { return Vec::new() };
        let check = |(view, condition): &(String, Expr)| PolicyCheck {
            // Even the outcome of the clause's WHERE would reveal a hidden row's values.
            stage: PolicyStage::ConflictFound,
            policy: None,
            view: Some(view.clone()),
            condition: condition.clone(),
        };
        seen.conditions.iter().rev().map(check).collect()
    }

    /// Returns the view default that overrides a table column's default in INSERT.
    pub(crate) fn inserted_default(&self, place: usize) -> Option<&String> {
        let found = self.view.as_ref()?.defaults.iter().find(|(at, _)| *at == place);
        found.map(|(_, default)| default)
    }

    /// Returns `column` with its default for UPDATE. Through a view, only the view's default
    /// applies.
    pub(crate) fn with_default(&self, place: usize, column: ColumnDescriptor) -> ColumnDescriptor {
        let Some(seen) = &self.view else { return column };
        if column.generated.is_some() || column.identity.is_some() {
            return column;
        }
        let is_it = |expr: &Expr| written_as(expr, &self.table) == Some(place);
        let at = seen.columns.iter().position(is_it);
        let shown = at.and_then(|at| seen.view.columns.get(at));
        ColumnDescriptor { default: shown.and_then(|shown| shown.default.clone()), ..column }
    }

    /// Returns the FROM item for the unaliased target.
    pub(crate) fn item(&self) -> Item {
        Item::of(self.view.as_ref().map_or(&self.table, |seen| &seen.view))
    }

    /// Returns the FROM item for the aliased target.
    pub(crate) fn aliased(&self, alias: String) -> Item {
        Item::aliased(self.view.as_ref().map_or(&self.table, |seen| &seen.view), alias)
    }

    /// Returns the FROM item for the target as a statement names it.
    pub(crate) fn written_item(&self, written: &syntax::Target) -> Item {
        written.alias.as_ref().map_or_else(|| self.item(), |alias| self.aliased(alias.clone()))
    }

    /// The names of its columns, over a row of the table.
    pub(crate) fn scope(&self, item: Item) -> Scope {
        let mut scope = Scope { virtual_values: self.virtual_values.clone(), ..Scope::default() };
        let Some(seen) = &self.view else {
            scope.add(item, table::columns(&self.table));
            if self.family.is_some() {
                scope.add_more();
            }
            return scope;
        };
        scope.items.push(item);
        scope.width = self.table.columns.len();
        if self.family.is_some() {
            scope.add_more();
        }
        for (column, expr) in seen.view.columns.iter().zip(&seen.columns) {
            scope.star.push(scope.entries.len());
            scope.entries.push(Entry {
                table: Some(0),
                name: column.name.clone(),
                expr: expr.clone(),
                source: Some((seen.view.id, column.id)),
                qualified: false,
                fields: None,
            });
        }
        scope
    }

    /// Returns the rows visible to the statement, in the base table's layout.
    pub(crate) fn rows(&self, lock: Option<RowLock>) -> Node {
        if let Some(rows) = &self.of_view {
            return behind_barrier(rows.clone(), &self.table);
        }
        let mut node = match &self.family {
            Some(family) => family.rows(lock),
            None => table::scan(&self.table, lock),
        };
        let views = self
            .through
            .iter()
            .map(|(view, _)| view)
            .chain(self.view.iter().map(|seen| &seen.view));
        for (name, predicate) in self.view.iter().flat_map(|seen| seen.conditions.iter().rev()) {
            let predicate = predicate.clone();
            node = Node::Filter(node::Filter { input: Box::new(node), predicate });
            for view in views.clone().filter(|view| view.name == *name) {
                node = behind_barrier(node, view);
            }
        }
        node
    }

    /// Returns the WITH CHECK OPTION conditions.
    pub(crate) fn demands(&self) -> Vec<(String, Expr)> {
        self.view.as_ref().map(|seen| seen.checks.clone()).unwrap_or_default()
    }

    /// Maps each visible column to its base table position, or `None` if it is not updatable.
    pub(crate) fn all_columns(&self) -> Vec<(usize, Option<usize>)> {
        match &self.view {
            None => {
                let columns = self.table.columns.iter().enumerate();
                let visible = columns.filter(|(_, column)| !column.hidden);
                visible.map(|(at, _)| (at, Some(at))).collect()
            }
            Some(seen) => {
                let places = seen.columns.iter().map(|expr| written_as(expr, &self.table));
                places.enumerate().collect()
            }
        }
    }

    /// Returns the base table position of an updatable column.
    pub(crate) fn find(&self, name: &str) -> Option<usize> {
        let Some(seen) = &self.view else {
            return self.table.columns.iter().position(|c| c.name == name && !c.hidden);
        };
        let at = seen.view.columns.iter().position(|column| column.name == name)?;
        written_as(seen.columns.get(at)?, &self.table)
    }

    /// Like `find`, but fails with 42703 if the column is missing, or 0A000 if a view computes it.
    pub(crate) fn column(
        &self,
        name: &str,
        position: Option<u32>,
        write: Write,
    ) -> SqlResult<usize> {
        if let Some(at) = self.find(name) {
            return Ok(at);
        }
        let seen =
            self.view.as_ref().filter(|seen| seen.view.columns.iter().any(|c| c.name == name));
        Err(match seen {
            Some(seen) => not_written(&seen.view, name, write),
            None => {
                let relation = self.view.as_ref().map_or(&self.table, |seen| &seen.view);
                let text =
                    format!("column \"{name}\" of relation \"{}\" does not exist", relation.name);
                SqlError::new(SqlState::UNDEFINED_COLUMN, text).at_if(position)
            }
        })
    }

    /// Returns error 0A000 for the non-updatable view column `at`.
    pub(crate) fn refuse(&self, at: usize, write: Write) -> SqlError {
        match &self.view {
            Some(seen) => {
                let name = seen.view.columns.get(at).map_or("", |column| &column.name);
                not_written(&seen.view, name, write)
            }
            None => SqlError::internal("a column that cannot be written"),
        }
    }
}

fn not_written(view: &TableDescriptor, name: &str, write: Write) -> SqlError {
    let doing = if write == Write::Insert { "insert into" } else { "update" };
    let text = format!("cannot {doing} column \"{name}\" of view \"{}\"", view.name);
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text)
        .detail("View columns that are not columns of their base relation are not updatable.")
}

/// Returns the column position if `expr` is a plain visible column.
fn written_as(expr: &Expr, table: &TableDescriptor) -> Option<usize> {
    match expr {
        Expr::Slot(at, _) if table.columns.get(*at).is_some_and(|column| !column.hidden) => {
            Some(*at)
        }
        _ => None,
    }
}

/// Returns error 55000 for a view that is not updatable.
fn refused(view: &TableDescriptor, write: Write, reason: Reason) -> SqlError {
    let (doing, gerund, event) = match write {
        Write::Insert => ("insert into", "inserting into", "INSERT"),
        Write::Update => ("update", "updating", "UPDATE"),
        Write::Delete => ("delete from", "deleting from", "DELETE"),
    };
    let text = format!("cannot {doing} view \"{}\"", view.name);
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text).detail(reason).hint(format!(
        "To enable {gerund} the view, provide an INSTEAD OF {event} trigger or an unconditional ON {event} DO INSTEAD rule."
    ))
}

/// Returns a view's columns and conditions over its base table, or the reason it is not updatable.
fn over_table(node: Node, table: &TableDescriptor) -> Result<(Vec<Expr>, Vec<Expr>), Reason> {
    match node {
        Node::Scan(node::Scan { table: found, columns, .. }) if found.id == table.id => {
            let slot = |id: &ColumnId| {
                let at = table.position(*id)?;
                Some(Expr::Slot(at, table.columns[at].ty))
            };
            let slots = columns.iter().map(slot).collect::<Option<Vec<_>>>();
            slots.map(|slots| (slots, Vec::new())).ok_or(SINGLE)
        }
        // A hierarchy scan, with the leaf OID and leaf row slots.
        Node::Append(_) | Node::Values(_) if table.has_family() => {
            let columns = table.columns.iter().map(|column| column.ty);
            let slots = columns.chain([SqlType::Oid, SqlType::Record]).enumerate();
            Ok((slots.map(|(at, ty)| Expr::Slot(at, ty)).collect(), Vec::new()))
        }
        Node::Filter(node::Filter { input, mut predicate }) => {
            let (columns, mut conditions) = over_table(*input, table)?;
            predicate.map_slots(&mut |slot, _| columns[slot].clone());
            conditions.insert(0, predicate);
            Ok((columns, conditions))
        }
        Node::Project(node::Project { input, mut exprs }) => {
            let (columns, conditions) = over_table(*input, table)?;
            for expr in &mut exprs {
                expr.map_slots(&mut |slot, _| columns[slot].clone());
            }
            Ok((exprs, conditions))
        }
        Node::Limit(node::Limit { input, limit: None, offset: None, .. })
        | Node::LockSources(node::LockSources { input, .. })
        | Node::Sort(node::Sort { input, .. }) => over_table(*input, table),
        Node::Aggregate(_) => {
            Err("Views that return aggregate functions are not automatically updatable.")
        }
        Node::Window(_) => {
            Err("Views that return window functions are not automatically updatable.")
        }
        Node::TableFunction(_) | Node::Apply(_) => {
            Err("Views that return set-returning functions are not automatically updatable.")
        }
        _ => Err(SINGLE),
    }
}

/// Returns a view's SELECT, unless a clause makes the view non-updatable.
fn plain_select(query: &syntax::Query) -> Result<&syntax::Select, Reason> {
    let select = match &query.body {
        Body::Select(select) => &**select,
        Body::Nested(parenthesized) => plain_select(parenthesized)?,
        _ => {
            return Err(
                "Views containing UNION, INTERSECT, or EXCEPT are not automatically updatable.",
            );
        }
    };
    let is_grouped = !select.group_by.items.is_empty();
    let refused = [
        (select.distinct.is_some(), "Views containing DISTINCT are not automatically updatable."),
        (is_grouped, "Views containing GROUP BY are not automatically updatable."),
        (select.having.is_some(), "Views containing HAVING are not automatically updatable."),
        (query.with.is_some(), "Views containing WITH are not automatically updatable."),
        (query.is_limited(), "Views containing LIMIT or OFFSET are not automatically updatable."),
    ];
    match refused.iter().find(|(is, _)| *is) {
        Some((_, reason)) => Err(reason),
        None => Ok(select),
    }
}

/// The only relation of a SELECT.
fn only_relation(select: &syntax::Select) -> Result<&syntax::Table, Reason> {
    let [from] = select.from.as_slice() else { return Err(SINGLE) };
    match &from.first {
        FromItem::Table(table) if table.sample.is_some() => {
            Err("Views containing TABLESAMPLE are not automatically updatable.")
        }
        FromItem::Table(table) if from.joins.is_empty() => Ok(table),
        _ => Err(SINGLE),
    }
}

impl Binder<'_> {
    /// Returns a table as a target, with the descendants that the write reaches.
    fn table_target(
        &mut self,
        table: Arc<TableDescriptor>,
        write: Write,
        is_only: bool,
    ) -> SqlResult<Target> {
        let family = match write {
            Write::Insert => self.expand_for_insert(&table)?,
            _ if is_only => None,
            _ => self.expand_hierarchy(&table)?,
        };
        let virtual_values = self.virtual_values(&table, family.is_some())?;
        Ok(Target { family, virtual_values, ..Target::of(table) })
    }

    /// Resolves a DML target.
    pub(super) fn bind_target(
        &mut self,
        written: &syntax::Target,
        write: Write,
    ) -> SqlResult<Target> {
        self.access.writes = true;
        let table = self.table(&written.name)?;
        if table.is_virtual() {
            return Err(SqlError::new(
                SqlState::INSUFFICIENT_PRIVILEGE,
                format!("permission denied: \"{}\" is a system catalog", table.name),
            ));
        }
        let kind = table.object_kind();
        if matches!(kind, ObjectKind::Sequence | ObjectKind::MaterializedView) {
            let kind = kind.keyword().to_lowercase();
            let text = format!("cannot change {kind} \"{}\"", table.name);
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
        }
        if kind != ObjectKind::View {
            return self.table_target(table, write, written.is_only);
        }
        let event = match write {
            Write::Insert => Event::Insert,
            Write::Update => Event::Update,
            Write::Delete => Event::Delete,
        };
        if table.has_instead(event) {
            let rows = if write == Write::Insert { None } else { Some(self.expand_view(&table)?) };
            return Ok(Target { of_view: rows, ..Target::of(table) });
        }
        let outer_needs = std::mem::take(&mut self.access.required_privileges);
        let target = self.resolve_base_table(&table, write);
        let mut required_privileges =
            std::mem::replace(&mut self.access.required_privileges, outer_needs);
        let target = target?.map_err(|reason| refused(&table, write, reason))?;
        // Writing through a view requires no SELECT behind it, unless a subquery reads there.
        let has_subquery = target.view.iter().any(|seen| {
            seen.columns.iter().any(Expr::has_subquery)
                || seen.conditions.iter().any(|(_, condition)| condition.has_subquery())
        });
        for need in
            required_privileges.iter_mut().filter(|need| !has_subquery && need.routine.is_none())
        {
            need.if_reads = target
                .through
                .iter()
                .any(|(behind, _)| behind.id == need.table)
                .then_some(table.id);
        }
        sql_plan::merge_privileges(&mut self.access.required_privileges, required_privileges);
        let can_write = target.all_columns().iter().any(|(_, place)| place.is_some());
        if write != Write::Delete && !can_write {
            let reason = "Views that have no updatable columns are not automatically updatable.";
            return Err(refused(&table, write, reason));
        }
        Ok(target)
    }

    /// Resolves a view's base table, or returns the reason the view is not updatable.
    fn resolve_base_table(
        &mut self,
        view: &Arc<TableDescriptor>,
        write: Write,
    ) -> SqlResult<Result<Target, Reason>> {
        let Some(definition) = view.view() else {
            return Err(SqlError::internal("a view without a query"));
        };
        let query = sql_parse::parse_query(&definition.query)?;
        let select = match plain_select(&query.ast) {
            Ok(select) => select,
            Err(reason) => return Ok(Err(reason)),
        };
        let (relation, is_only) = match only_relation(select) {
            Ok(table) => (Name { position: None, ..table.name.clone() }, table.is_only),
            // Prefer a more specific reason, such as aggregation.
            Err(reason) => {
                let node = self.expand_view(view)?;
                let found = over_table(node, view).err();
                return Ok(Err(found.unwrap_or(reason)));
            }
        };
        let outside = self.origin.view.replace(view.clone());
        let behind = self.table(&relation);
        self.origin.view = outside;
        let behind = match behind {
            // The name is that of a function without parentheses, such as `current_date`.
            Err(error)
                if error.state == SqlState::UNDEFINED_TABLE && definition.names.is_empty() =>
            {
                return Ok(Err(SINGLE));
            }
            behind => behind?,
        };
        let named = (behind.clone(), (!definition.is_invokers()).then_some(view.id));
        let inner = match behind.object_kind() {
            ObjectKind::Table if behind.is_stored() => self.table_target(behind, write, is_only)?,
            ObjectKind::View if behind.triggers.iter().any(|t| t.timing == Timing::InsteadOf) => {
                return Ok(Err(BEHIND));
            }
            ObjectKind::View => {
                match self.deeper(|binder| binder.resolve_base_table(&behind, write))? {
                    Ok(target) => target,
                    Err(reason) => return Ok(Err(reason)),
                }
            }
            _ => return Ok(Err(SINGLE)),
        };
        let outer_use = std::mem::replace(&mut self.access.policies.view_use, RowUse::Write);
        let rows = self.expand_view(view);
        self.access.policies.view_use = outer_use;
        let (columns, mut all) = match over_table(rows?, &inner.table) {
            Ok(found) => found,
            Err(reason) => return Ok(Err(reason)),
        };
        all.iter_mut().for_each(|condition| inner.virtual_values.expand(condition));
        let mut inner_columns = Vec::new();
        if let Some(seen) = &inner.view {
            let own = seen.view.columns.iter().zip(&seen.columns).filter_map(|(column, expr)| {
                Some((seen.view.id, column.id, written_as(expr, &inner.table)?))
            });
            inner_columns.extend(own.chain(seen.inner_columns.iter().copied()));
        }
        let (known, demanded, behind) = inner
            .view
            .map(|seen| (seen.conditions, seen.checks, seen.defaults))
            .unwrap_or_default();
        let default = |(column, expr): (&ColumnDescriptor, &Expr)| {
            Some((written_as(expr, &inner.table)?, column.default.clone()?))
        };
        let defaults =
            view.columns.iter().zip(&columns).filter_map(default).chain(behind).collect();
        let own = all.len().saturating_sub(known.len());
        let own = all.into_iter().take(own).map(|condition| (view.name.clone(), condition));
        let conditions: Vec<_> = own.chain(known.iter().cloned()).collect();
        let own = || conditions[..conditions.len() - known.len()].iter().cloned();
        // Check the innermost view first.
        let checks = match definition.check {
            None => demanded,
            Some(CheckOption::Local) => demanded.into_iter().chain(own()).collect(),
            Some(CheckOption::Cascaded) => conditions.iter().rev().cloned().collect(),
        };

        let view = view.clone();
        let seen = ViewMapping { view, columns, conditions, checks, defaults, inner_columns };
        let mut through = inner.through;
        through.push(named);
        let table = inner.table;
        let family = inner.family;
        let virtual_values = inner.virtual_values;
        Ok(Ok(Target { table, view: Some(seen), family, virtual_values, of_view: None, through }))
    }
}

/// Determines a view's updatability.
pub(crate) fn writable(
    view: &Arc<TableDescriptor>,
    environment: &Environment<'_>,
) -> SqlResult<Writable> {
    let mut binder = Binder::new(environment, Arc::new(SourceMap::none()));
    Ok(
        match binder.with_hidden_columns(|binder| binder.resolve_base_table(view, Write::Update))? {
            Err(reason) => Writable { columns: Vec::new(), refused: Some(reason) },
            Ok(target) => {
                let written = target.all_columns().into_iter().filter(|(_, place)| place.is_some());
                let columns = written.filter_map(|(at, _)| view.columns.get(at)).map(|c| c.id);
                Writable { columns: columns.collect(), refused: None }
            }
        },
    )
}
