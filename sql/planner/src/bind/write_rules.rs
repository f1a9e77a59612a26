//! Binds the generated columns, checks and triggers of a DML target.

use std::sync::Arc;

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::trigger::{Event, Timing};
use sql_parse as parse;
use sql_plan::{Expr, WriteRules};
use sql_values::error::SqlResult;
use sql_values::types::SqlType;

use super::Binder;
use super::target::Target;
use super::trigger::{WriteEvents, transition_layout};

/// Returns the value to write to generated column `at`. A generate-once column keeps its existing
/// value.
pub fn as_generated(table: &TableDescriptor, at: usize, value: Expr) -> Expr {
    let column = &table.columns[at];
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

impl Binder<'_> {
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
                self.bind_table_rules(table, table, writes)?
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
    ) -> SqlResult<WriteRules> {
        let mut generated = Vec::new();
        for (at, column) in table.columns.iter().enumerate() {
            if let Some(text) = &table.generation(column) {
                let expression = parse::parse_expression(text)?;
                let mut value = self.value_over(&expression, table, &column.name, column.ty)?;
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
            let expression = parse::parse_expression(text)?;
            let expr = self.stored_expression(&expression, Some(table), SqlType::Bool)?;
            checks.push((name.clone(), expr));
        }
        // As in PostgreSQL, the first violated check in name order is reported.
        checks.sort_by(|(a, _), (b, _)| a.cmp(b));
        let fires = self.bind_triggers(table, writes, true)?;
        let shows = transition_layout(named, table, writes);
        Ok(WriteRules { generated, checks, fires, shows, ..WriteRules::default() })
    }
}
