//! Expands views at each reference.
//!
//! Names in a view's query resolve as they did at creation ([`ViewDescriptor::names`]), regardless
//! of the search path and of later renames or additions.

use std::mem::{replace, take};
use std::sync::Arc;

use sql_catalog::descriptor::view::{ViewDescriptor, ViewName};
use sql_catalog::descriptor::{ColumnId, TableDescriptor, TableId};
use sql_catalog::system;
use sql_parse::Name;
use sql_parse::source_map::SourceMap;
use sql_plan::{Expr, Node, OutputColumn, Plan, node};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::coerce::relabelled;
use super::lock::with_boundary;
use super::scope::{Column, Scope};
use super::{Binder, Environment, Origin, table};

impl Binder<'_> {
    /// The rows of a view: its own columns, in their order.
    pub(super) fn expand_view(&mut self, view: &Arc<TableDescriptor>) -> SqlResult<Node> {
        let (node, columns) = self.bind_view_definition(view)?;
        Ok(as_declared(node, &columns, view))
    }

    fn bind_view_definition(
        &mut self,
        view: &Arc<TableDescriptor>,
    ) -> SqlResult<(Node, Vec<OutputColumn>)> {
        let Some(definition) = view.view() else {
            return Err(SqlError::internal("a view without a query"));
        };
        let query = sql_parse::parse_query(&definition.query)?;
        // The enclosing statement's names are not in scope.
        let source_map = replace(&mut self.origin.source_map, query.source_map.clone());
        let outside =
            (take(&mut self.levels), take(&mut self.subplans.withs), take(&mut self.locking));
        let view_outside = self.origin.view.replace(view.clone());
        let bound = self.rebind(|binder| binder.query(&query.ast, None));
        self.origin.view = view_outside;
        (self.levels, self.subplans.withs, self.locking) = outside;
        self.origin.source_map = source_map;
        bound.map_err(|error| SqlError { position: None, ..error })
    }

    /// Expands a view or scans a table. Fails with 55000 for an unpopulated materialized view.
    pub(super) fn relation_rows(&mut self, table: &Arc<TableDescriptor>) -> SqlResult<Node> {
        if table.is_view() {
            let rows = with_boundary(self.expand_view(table)?);
            return Ok(behind_barrier(rows, table));
        }
        // A query that is only analyzed reads no rows.
        if !self.mode.keeps_calls && table.view().is_some_and(|view| !view.populated) {
            let text = format!("materialized view \"{}\" has not been populated", table.name);
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
                .hint("Use the REFRESH MATERIALIZED VIEW command."));
        }
        Ok(table::scan(table, None))
    }
}

/// Returns, for each column of a view, the column that it passes through unchanged, if any.
pub fn view_column_sources(
    view: &Arc<TableDescriptor>,
    environment: &Environment<'_>,
) -> SqlResult<Vec<Option<(TableId, ColumnId)>>> {
    let mut binder = Binder::new(environment, Arc::new(SourceMap::none()));
    let (_, columns) = binder.with_hidden_columns(|binder| binder.bind_view_definition(view))?;
    Ok(columns.iter().map(|column| column.source).collect())
}

/// Returns a table's columns. Within a view, only those present at its creation are visible,
/// under their original names.
pub(super) fn relation_columns(
    origin: &Origin,
    table: &TableDescriptor,
    name: &Name,
) -> Vec<Column> {
    let mut columns = table::columns(table);
    if let Some(known) = origin.named_in_view(name) {
        for column in &mut columns {
            let found =
                column.2.and_then(|(_, id)| known.columns.iter().find(|(column, _)| *column == id));
            match found {
                Some((_, name)) => column.0.clone_from(name),
                None => column.3 = true,
            }
        }
    }
    columns
}

/// Returns the whole row of a table whose columns have changed since the view was created. The
/// scope has the old columns, but a whole-row reference follows the table.
pub(super) fn current_row(origin: &Origin, scope: &Scope, item: usize) -> Option<Expr> {
    let table = scope.items.get(item)?.table.as_ref()?;
    let names = &origin.view.as_ref()?.view()?.names;
    let known = names.iter().find(|name| name.table == table.id)?;
    let visible = || table.columns.iter().enumerate().filter(|(_, column)| !column.hidden);
    let current = visible().map(|(_, column)| (&column.id, &column.name));
    if current.eq(known.columns.iter().map(|(id, name)| (id, name))) {
        return None;
    }
    let entry = scope.entries.iter().find(|entry| entry.table == Some(item))?;
    let Expr::Slot(slot, _) = &entry.expr else { return None };
    let first = slot.checked_sub(table.position(entry.source?.1)?)?;
    let values = visible().map(|(at, column)| Expr::Slot(first + at, column.ty)).collect();
    Some(Expr::Row(
        values,
        Some(visible().map(|(_, column)| column.name.as_str().into()).collect()),
    ))
}

/// Shields the rows of a security-barrier view.
pub(super) fn behind_barrier(rows: Node, view: &TableDescriptor) -> Node {
    if !view.view().is_some_and(ViewDescriptor::is_barrier) {
        return rows;
    }
    node::Limit::barrier(rows)
}

/// Binds a view's query as a plan.
pub(crate) fn bind_view(
    view: &Arc<TableDescriptor>,
    environment: &Environment<'_>,
) -> SqlResult<Plan> {
    let mut binder = Binder::new(environment, Arc::new(SourceMap::none()));
    let root = binder.with_hidden_columns(|binder| binder.expand_view(view))?;
    binder.finish(root, Vec::new())
}

/// Projects the view's declared columns and types, since `*` in its query may now expand
/// differently.
fn as_declared(node: Node, columns: &[OutputColumn], view: &TableDescriptor) -> Node {
    let visible: Vec<_> = view.columns.iter().filter(|column| !column.hidden).collect();
    let is_same = columns.len() == visible.len()
        && columns.iter().zip(&visible).all(|(given, declared)| given.ty == declared.ty);
    if is_same {
        return node;
    }
    let exprs = visible.iter().enumerate().map(|(slot, declared)| {
        let given = columns.get(slot).map_or(declared.ty, |column| column.ty);
        let slot = Expr::Slot(slot, given);
        match given == declared.ty {
            true => slot,
            // The column has the same whole rows, whichever type the statement gives them.
            false if declared.ty.element() == Some(SqlType::Record) => {
                relabelled(slot, declared.ty)
            }
            false => Expr::Cast { input: Box::new(slot), ty: declared.ty, explicit: true },
        }
    });
    Node::Project(node::Project { exprs: exprs.collect(), input: Box::new(node) })
}

/// The result columns and resolved table names of a query that defines a relation.
pub struct QueryDescription {
    /// The result columns.
    pub columns: Vec<OutputColumn>,
    /// True if it has a WITH query that writes.
    pub modifies: bool,
    /// The referenced tables.
    pub names: Vec<ViewName>,
    /// The privileges that the query requires.
    pub required_privileges: Vec<sql_plan::RequiredPrivilege>,
}

impl QueryDescription {
    /// The definition of a view of this text.
    pub fn definition(self, query: &str) -> ViewDescriptor {
        ViewDescriptor {
            query: query.to_owned(),
            names: self.names,
            populated: true,
            check: None,
            options: Vec::new(),
            written: Vec::new(),
            updatable: false,
        }
    }
}

/// Describes a bound query that named the tables in `seen`.
pub(crate) fn described(plan: &Plan, seen: super::Names) -> SqlResult<QueryDescription> {
    let mut columns = plan.columns.clone();
    for (at, column) in
        columns.iter_mut().enumerate().filter(|(_, column)| column.ty == SqlType::Record)
    {
        // The binder types a whole row as `record`, but a column needs the table's row type.
        let Some(fields) = whole_row_at(&plan.root, at) else { continue };
        let matches = |table: &&Arc<TableDescriptor>| {
            let visible = table.columns.iter().filter(|own| !own.hidden);
            visible.map(|own| (own.name.as_str(), own.ty)).eq(fields.iter().copied())
        };
        let tables = seen.iter().map(|(_, table)| table).filter(matches);
        if let Some(table) = tables.min_by_key(|table| table.name != column.name) {
            column.ty = system::type_of_rows(table)?;
        }
    }
    let mut names: Vec<ViewName> = Vec::new();
    for (Name { schema, name, .. }, table) in seen {
        if !names.iter().any(|known| known.schema == schema && known.name == name) {
            let visible = table.columns.iter().filter(|column| !column.hidden);
            let columns = visible.map(|column| (column.id, column.name.clone())).collect();
            // Binding the definition fills in the dependencies.
            let used = Vec::new();
            let needs_primary_key = false;
            names.push(ViewName {
                schema,
                name,
                table: table.id,
                columns,
                used,
                needs_primary_key,
            });
        }
    }
    Ok(QueryDescription {
        columns,
        modifies: plan.ctes.iter().any(Node::is_modification),
        names,
        required_privileges: plan.required_privileges().to_vec(),
    })
}

/// Returns the fields of an output column that is a whole-row reference.
fn whole_row_at(mut node: &Node, mut at: usize) -> Option<Vec<(&str, SqlType)>> {
    loop {
        node = match node {
            Node::Project(node::Project { input, exprs }) => {
                let mut expr = exprs.get(at)?;
                // An outer join wraps the row in a test for its absence.
                if let Expr::Case { otherwise: Some(row), .. } = expr {
                    expr = row;
                }
                match expr {
                    Expr::Row(values, Some(names)) => {
                        return Some(
                            names
                                .iter()
                                .map(|name| &**name)
                                .zip(values.iter().map(Expr::ty))
                                .collect(),
                        );
                    }
                    Expr::Slot(slot, _) => at = *slot,
                    _ => return None,
                }
                input
            }
            Node::Sort(node::Sort { input, .. })
            | Node::Limit(node::Limit { input, .. })
            | Node::LockSources(node::LockSources { input, .. })
            | Node::Filter(node::Filter { input, .. })
            | Node::Distinct(node::Distinct { input, .. }) => input,
            _ => return None,
        };
    }
}
