//! Binds the generated columns, checks and triggers of a DML target.

use std::collections::BTreeMap;
use std::sync::Arc;

use sql_catalog::descriptor::trigger::{Event, Timing};
use sql_catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use sql_parse as parse;
use sql_plan::{Expr, WriteRules};
use sql_values::error::SqlResult;
use sql_values::types::SqlType;

use super::Binder;
use super::target::Target;
use super::tenant_id::tenant_copy;
use super::trigger::{WriteEvents, transition_layout};

/// Returns the value to write to generated column `at`. A generate-once column keeps its existing
/// value. The shadow of a parent's tenant has no expression that SQL could state.
pub fn as_generated(table: &TableDescriptor, at: usize, value: Expr) -> Expr {
    let column = &table.columns[at];
    let slot = |source: &ColumnDescriptor| Some(Expr::Slot(table.position(source.id)?, source.ty));
    let value = tenant_copy(table, column, slot).unwrap_or(value);
    match table.is_generated_once(column) {
        true => Expr::Coalesce(vec![Expr::Slot(at, column.ty), value], column.ty),
        false => value,
    }
}

/// Returns whether a statement updates rows without changing generated column `at` or its inputs.
fn keeps_inputs(table: &TableDescriptor, writes: &WriteEvents, at: usize, value: &Expr) -> bool {
    let mut early = table.triggers.iter().filter(|it| it.is_row && it.timing == Timing::Before);
    writes.events.contains(&Event::Update)
        && !early.any(|trigger| writes.events.iter().any(|event| trigger.events.has(*event)))
        && value.slots().iter().chain([&at]).all(|slot| !writes.assigned.contains(slot))
}

/// The stored expressions of a target's leaves, most of which repeat those of their parent. Each has
/// the table over which it was bound, and the type of its column unless it is a check.
#[derive(Default)]
pub(super) struct BoundRules(BTreeMap<String, (Arc<TableDescriptor>, Option<SqlType>, Expr)>);

impl BoundRules {
    /// Returns the expression of `text`, if it means the same over `table` as where it was bound.
    fn find(&self, text: &str, table: &TableDescriptor, ty: Option<SqlType>) -> Option<Expr> {
        let (first, first_ty, expr) = self.0.get(text)?;
        let is_same = |a: SqlType, b: SqlType| a == b && !a.is_other_version_of(b);
        let has_column = |at: &usize| {
            let pair = first.columns.get(*at).zip(table.columns.get(*at));
            pair.is_some_and(|(a, b)| a.name == b.name && is_same(a.ty, b.ty))
        };
        let has_type = first_ty.zip(ty).map_or(*first_ty == ty, |(a, b)| is_same(a, b));
        (has_type && expr.slots().iter().all(has_column)).then(|| expr.clone())
    }
}

impl Binder<'_> {
    /// Binds the expression of a generated `column`, or else a check.
    fn bind_rule(
        &mut self,
        text: &str,
        table: &Arc<TableDescriptor>,
        column: Option<&ColumnDescriptor>,
        known: &mut BoundRules,
    ) -> SqlResult<Expr> {
        let ty = column.map(|column| column.ty);
        if let Some(expr) = known.find(text, table, ty) {
            return Ok(expr);
        }
        let expression = parse::parse_expression(text)?;
        self.hidden_columns.reads_table = false;
        let expr = match column {
            Some(column) => self.value_over(&expression, table, &column.name, column.ty)?,
            None => self.stored_expression(&expression, Some(table), SqlType::Bool)?,
        };
        // The table's OID and its whole row differ among leaves with the same columns. The binder
        // reports their use, because it folds casts of the OID into ordinary constants.
        if table.family.is_partition && !self.hidden_columns.reads_table {
            known.0.insert(text.to_owned(), (table.clone(), ty, expr.clone()));
        }
        Ok(expr)
    }

    /// Binds all write rules for a target.
    pub(super) fn bind_write_rules(
        &mut self,
        target: &Target,
        writes: &WriteEvents,
    ) -> SqlResult<WriteRules> {
        let table: &Arc<TableDescriptor> = target;
        let mut own = match target.family() {
            // Each leaf has its own rules.
            Some(_) => WriteRules::default(),
            None => {
                self.check_replica_identity(table, &writes.events)?;
                self.bind_table_rules(table, table, writes, &mut BoundRules::default())?
            }
        };
        own.fires.append(&mut self.bind_triggers(table, writes, false)?);
        let (partition, default_of) = self.partition_condition(table)?;
        let global_keys = self.bind_global_keys(table, &writes.events)?;
        Ok(WriteRules { partition, default_of, global_keys, demands: target.demands(), ..own })
    }

    /// Binds a table's own generated columns, checks and row triggers. `named` is the statement's
    /// target: this table or an ancestor.
    pub(super) fn bind_table_rules(
        &mut self,
        table: &Arc<TableDescriptor>,
        named: &TableDescriptor,
        writes: &WriteEvents,
        known: &mut BoundRules,
    ) -> SqlResult<WriteRules> {
        self.check_earlier_keys(table, writes)?;
        let mut generated = Vec::new();
        for (at, column) in table.columns.iter().enumerate() {
            if let Some(text) = &table.generation(column) {
                let mut value = self.bind_rule(text, table, Some(column), known)?;
                if !column.hidden
                    && !value.is_immutable()
                    && keeps_inputs(table, writes, at, &value)
                {
                    // This session could convert the same inputs differently. A new row has NULL here.
                    value = Expr::Coalesce(vec![Expr::Slot(at, column.ty), value], column.ty);
                }
                generated.push((at, as_generated(table, at, value)));
            }
        }
        let mut checks = Vec::new();
        let next = table.layout.transition.iter().flat_map(|transition| &transition.checks);
        let next = next.map(|(name, text)| (name, text));
        for (name, text) in table.checks.iter().map(|check| (&check.name, &check.expr)).chain(next)
        {
            checks.push((name.clone(), self.bind_rule(text, table, None, known)?));
        }
        // As in PostgreSQL, the first violated check in name order is reported.
        checks.sort_by(|(a, _), (b, _)| a.cmp(b));
        let mut required = Vec::new();
        for (at, column) in table.columns.iter().enumerate() {
            if column.not_null && column.is_computed_on_read {
                let is_null = Expr::IsNull(Box::new(self.virtual_value(table, at, false)?));
                required.push((column.name.clone(), Expr::Not(Box::new(is_null))));
            }
        }
        let not_null_checks = required.len();
        checks.splice(0..0, required);
        let fires = self.bind_triggers(table, writes, true)?;
        let shows = transition_layout(named, table, writes);
        Ok(WriteRules { generated, checks, not_null_checks, fires, shows, ..WriteRules::default() })
    }
}
