//! Expands references to the virtual columns that are computed on read.
//!
//! Such a column has a slot in every row, which holds NULL. A name binds to that slot, and
//! [`VirtualValues::expand`] replaces the slot with the column's expression. The expression is thus
//! evaluated exactly where the reference would be read: above joins and row security, and only in
//! the branch of a CASE that is taken. A reference is expanded at once, except in the clauses of a
//! SELECT, where grouping must first see it as a column.

use std::sync::Arc;

use sql_catalog::descriptor::TableDescriptor;
use sql_plan::Expr;
use sql_plan::walk::own_slot;
use sql_values::error::SqlResult;
use sql_values::types::SqlType;

use super::collate::labelled;
use super::level::{Clause, Level};
use super::scope::{Item, Scope, VirtualValue, VirtualValues};
use super::{Binder, table};

impl VirtualValues {
    fn find(&self, slot: usize) -> Option<&Expr> {
        self.0.iter().find(|column| column.slot == slot).map(|column| &column.value)
    }

    /// Expands the references in an expression over the scope's row.
    pub(super) fn expand(&self, expr: &mut Expr) {
        if self.0.is_empty() {
            return;
        }
        expr.map_slots(&mut |slot, ty| match self.find(slot) {
            // The binder may have relabelled the reference.
            Some(value) => labelled(value.clone(), ty),
            None => Expr::Slot(slot, ty),
        });
    }

    /// Makes the values NULL where an outer join finds no row. An expression such as
    /// `coalesce(a, 0)` would not be NULL by itself.
    pub(super) fn allow_absence(&mut self) {
        for column in &mut self.0 {
            if let Some((slot, ty)) = column.witness.take() {
                column.require(Expr::Not(Box::new(Expr::IsNull(Box::new(Expr::Slot(slot, ty))))));
            }
        }
    }

    /// Makes the values NULL unless a Boolean slot is true.
    pub(super) fn require(&mut self, slot: usize) {
        for column in &mut self.0 {
            column.require(Expr::Slot(slot, SqlType::Bool));
        }
    }
}

impl VirtualValue {
    fn require(&mut self, condition: Expr) {
        let ty = self.value.ty();
        let branches = vec![(condition, self.value.clone())];
        self.value = Expr::Case { branches, otherwise: None, ty };
    }
}

impl Binder<'_> {
    /// Binds the expression of a table's column `at`. If `has_family`, the rows end with their
    /// leaf's OID.
    pub(super) fn virtual_value(
        &mut self,
        table: &Arc<TableDescriptor>,
        at: usize,
        has_family: bool,
    ) -> SqlResult<Expr> {
        let column = &table.columns[at];
        let text = column.generated.as_deref().unwrap_or("NULL");
        let expression = sql_parse::parse_expression(text)?;
        let mut scope = Scope::default();
        scope.add(Item::of(table), table::columns(table));
        if has_family {
            scope.add_more();
        }
        self.resolver.adopt_locale(table);
        let source_map =
            std::mem::replace(&mut self.origin.source_map, expression.source_map.clone());
        // The clause exempts the expression's inputs from column privileges, as in PostgreSQL.
        let bound = self.within(Level::new(scope, Clause::Generated), |binder| {
            let value = binder.expr(&expression.ast)?;
            binder.assign(value, &column.name, column.ty, None)
        });
        self.origin.source_map = source_map;
        // Partitions with the same check may define the column differently.
        self.hidden_columns.reads_table = true;
        Ok(labelled(bound?.0, column.ty))
    }

    /// Binds the virtual columns of a table that a statement names.
    pub(super) fn virtual_values(
        &mut self,
        table: &Arc<TableDescriptor>,
        has_family: bool,
    ) -> SqlResult<VirtualValues> {
        let mut values = VirtualValues::default();
        // A definition that is only analyzed must depend on the column, not on its inputs.
        if self.mode.keeps_calls {
            return Ok(values);
        }
        for slot in (0..table.columns.len()).filter(|at| table.columns[*at].is_computed_on_read) {
            let key = table.primary().and_then(|index| table.position(index.key.first()?.0));
            let witness = match key {
                _ if has_family => (table.columns.len(), SqlType::Oid),
                Some(at) => (at, table.columns[at].ty),
                // The table has no rows of its own.
                None => (slot, table.columns[slot].ty),
            };
            let value = self.virtual_value(table, slot, has_family)?;
            values.0.push(VirtualValue { slot, value, witness: Some(witness) });
        }
        Ok(values)
    }

    /// Expands a stored expression over a table's row, which begins at slot `first`.
    pub(super) fn expand_stored(
        &mut self,
        expr: &mut Expr,
        table: &Arc<TableDescriptor>,
        first: usize,
        has_family: bool,
    ) -> SqlResult<()> {
        let mut values = VirtualValues::default();
        for at in (0..table.columns.len()).filter(|at| table.columns[*at].is_computed_on_read) {
            if expr.slots().contains(&(first + at)) {
                let mut value = self.virtual_value(table, at, has_family)?;
                value.shift(first);
                values.0.push(VirtualValue { slot: first + at, value, witness: None });
            }
        }
        self.budget.count_copies(&values, expr)?;
        values.expand(expr);
        Ok(())
    }

    /// Expands a reference to the query that is `level` levels out, unless that query does so later.
    pub(super) fn expand_reference(&mut self, level: usize, expr: &mut Expr) -> SqlResult<()> {
        let query = &self.levels[self.levels.len() - 1 - level];
        self.budget.count_copies(&query.scope.virtual_values, expr)?;
        if !query.may_group {
            query.scope.virtual_values.expand(expr);
        }
        Ok(())
    }
}

impl super::Budget {
    /// Counts the nodes that the expansion of `expr` adds.
    fn count_copies(&mut self, values: &VirtualValues, expr: &Expr) -> SqlResult<()> {
        if values.0.is_empty() {
            return Ok(());
        }
        let mut size = 0;
        expr.look(&mut |part, depth| {
            let value = own_slot(part, depth).and_then(|(slot, _)| values.find(slot));
            size += value.map(Expr::size).filter(|size| *size > super::SMALL).unwrap_or(0);
        });
        self.repeat(size)
    }
}
