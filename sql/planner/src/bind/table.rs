//! Table lookup, scans and column defaults.

use std::sync::Arc;

use sql_catalog::descriptor::layout::{MARK, XMIN};
use sql_catalog::descriptor::view::ViewName;
use sql_catalog::descriptor::{
    ColumnDescriptor, ColumnId, Identity, RelationKind, TableDescriptor, TableId,
};
use sql_parse as parse;
use sql_parse::Name;
use sql_parse::syntax::Overriding;
use sql_plan::{Expr, Node, RowLock, node};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

use super::scope::{Column, Item};
use super::{Binder, HiddenColumns, Origin, Resolver, fold};

/// A table's columns as a scope takes them.
pub(crate) fn columns(table: &TableDescriptor) -> Vec<Column> {
    let column = |c: &ColumnDescriptor| (c.name.clone(), c.ty, Some((table.id, c.id)), c.hidden);
    table.columns.iter().map(column).collect()
}

impl Item {
    /// A table under its own name.
    pub(crate) fn of(table: &Arc<TableDescriptor>) -> Self {
        let schema = Some(table.schema.clone());
        let name = table.name.clone();
        Item { schema, table: Some(table.clone()), ..Item::derived(name) }
    }

    /// A table under another name.
    pub(crate) fn aliased(table: &Arc<TableDescriptor>, alias: String) -> Self {
        Item { table: Some(table.clone()), real: Some(table.name.clone()), ..Item::derived(alias) }
    }

    /// Creates an item without a table, such as a subquery.
    pub(crate) fn derived(name: String) -> Self {
        Item {
            name,
            schema: None,
            table: None,
            real: None,
            nullable: false,
            witness: None,
            oid: None,
            is_scalar: false,
            field_names: None,
        }
    }
}

/// Adds the stored `xmin` to a table as a hidden column, if the statement reads any `xmin` or `ctid`.
pub(super) fn with_xmin(
    hidden_columns: &HiddenColumns,
    table: Arc<TableDescriptor>,
) -> Arc<TableDescriptor> {
    if !hidden_columns.scans_xmin || !matches!(table.kind, RelationKind::Table) {
        return table;
    }
    let mut table = Arc::unwrap_or_clone(table);
    let column = ColumnDescriptor::new(XMIN, "stored xmin", SqlType::Oid);
    // A schema change's mark must stay last.
    let at = table.position(MARK).unwrap_or(table.columns.len());
    table.columns.insert(at, ColumnDescriptor { hidden: true, ..column });
    Arc::new(table)
}

/// Builds a full scan of all columns.
pub(crate) fn scan(table: &Arc<TableDescriptor>, lock: Option<RowLock>) -> Node {
    match table.kind {
        // `Binder::rows_of` expands views instead.
        RelationKind::Virtual | RelationKind::Sequence(_) | RelationKind::View(_) => {
            let columns: Vec<ColumnId> = table.columns.iter().map(|column| column.id).collect();
            Node::VirtualScan(node::VirtualScan { table: table.clone(), columns, filter: None })
        }
        RelationKind::Table | RelationKind::MaterializedView(_) => {
            Node::Scan(node::Scan { lock, ..node::Scan::of(table) })
        }
    }
}

impl Binder<'_> {
    /// Resolves a table name.
    pub(crate) fn table(&mut self, name: &Name) -> SqlResult<Arc<TableDescriptor>> {
        name.within(self.resolver.catalog.database())?;
        let found = match self.origin.view {
            Some(_) => self.table_in_view(name)?,
            None => self.resolver.catalog.table(name.schema.as_deref(), &name.name)?,
        };
        match found {
            Some(table) => {
                self.resolver.depend_on_table(&table);
                self.require_named(&table);
                self.check_computed(&table)?;
                if self.origin.view.is_none() {
                    self.origin.named.push((name.clone(), table.clone()));
                }
                self.hidden_columns.has_other_xmin |= table.is_stored()
                    && table.columns.iter().any(|it| super::xmin_guard::holds_xid(it.ty));
                Ok(with_xmin(&self.hidden_columns, table))
            }
            None => {
                let shown = match &name.schema {
                    Some(schema) => format!("{schema}.{}", name.name),
                    None => name.name.clone(),
                };
                Err(SqlError::new(
                    SqlState::UNDEFINED_TABLE,
                    format!("relation \"{shown}\" does not exist"),
                )
                .at_if(name.position))
            }
        }
    }

    /// Fails with 428C9 on an explicit value for a generated or GENERATED ALWAYS identity column.
    pub(crate) fn check_may_insert(
        &self,
        column: &ColumnDescriptor,
        overriding: Option<Overriding>,
    ) -> SqlResult<()> {
        if column.generated.is_some() {
            let text = format!("cannot insert a non-DEFAULT value into column \"{}\"", column.name);
            return Err(generated(column, text));
        }
        if column.identity != Some(Identity::Always) || overriding == Some(Overriding::System) {
            return Ok(());
        }
        let text = format!("cannot insert a non-DEFAULT value into column \"{}\"", column.name);
        Err(always(column, text).hint("Use OVERRIDING SYSTEM VALUE to override."))
    }

    /// Like `check_may_insert`, for UPDATE, which has no OVERRIDING clause.
    pub(crate) fn check_may_update(&self, column: &ColumnDescriptor) -> SqlResult<()> {
        if column.generated.is_some() {
            let text = format!("column \"{}\" can only be updated to DEFAULT", column.name);
            return Err(generated(column, text));
        }
        if column.identity != Some(Identity::Always) {
            return Ok(());
        }
        let text = format!("column \"{}\" can only be updated to DEFAULT", column.name);
        Err(always(column, text))
    }

    /// A column's default: NULL if it has none.
    pub(crate) fn default_of(&mut self, column: &ColumnDescriptor) -> SqlResult<Expr> {
        match &column.default {
            // Skip domain checks on the placeholder for a generated column.
            None if column.generated.is_some() => Ok(Expr::Const(Datum::Null, column.ty)),
            None => self.default_of_type(column.ty),
            Some(text) => {
                let expression = parse::parse_expression(text)?;
                self.stored_expression(&expression, None, column.ty)
            }
        }
    }

    /// Resolves a table name in the view being bound, if any.
    pub(crate) fn table_in_view(&mut self, name: &Name) -> SqlResult<Option<Arc<TableDescriptor>>> {
        match self.origin.named_in_view(name) {
            Some(known) => self.resolver.catalog.referenced_table(known),
            None => Ok(None),
        }
    }
}

impl Resolver<'_> {
    /// Resolves a `regclass` literal to a sequence and records the plan dependency.
    pub(crate) fn sequence_named(&mut self, text: &str) -> SqlResult<Option<Arc<TableDescriptor>>> {
        let Datum::Oid(oid) = fold::constant_cast(
            Datum::text(text),
            SqlType::RegClass,
            self.functions,
            self.catalog,
        )?
        else {
            return Ok(None);
        };
        let found = self.catalog.table_by_id(TableId(oid))?;
        let found = found.filter(|table| table.sequence().is_some());
        if let Some(sequence) = &found {
            self.depend(sequence);
        }
        Ok(found)
    }
}

impl Origin {
    pub(super) fn named_in_view(&self, name: &Name) -> Option<&ViewName> {
        let definition = self.view.as_ref()?.view()?;
        definition.named(name.schema.as_deref(), &name.name)
    }
}

fn generated(column: &ColumnDescriptor, text: String) -> SqlError {
    let detail = format!("Column \"{}\" is a generated column.", column.name);
    SqlError::new(SqlState::GENERATED_ALWAYS, text).detail(detail)
}

fn always(column: &ColumnDescriptor, text: String) -> SqlError {
    let name = &column.name;
    let detail = format!("Column \"{name}\" is an identity column defined as GENERATED ALWAYS.");
    SqlError::new(SqlState::GENERATED_ALWAYS, text).detail(detail)
}
