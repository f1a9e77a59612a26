//! Refuses the statements that would get a wrong result from an object which is not fit for them: one
//! that a restore has not finished, or that the migration could not give today's rules.

use std::sync::Arc;

use sql_catalog::descriptor::trigger::Event;
use sql_catalog::descriptor::{ColumnId, Format, TableDescriptor};
use sql_catalog::published::lineage;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::Binder;
use super::trigger::WriteEvents;

fn unfit(text: String) -> SqlError {
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
}

impl Binder<'_> {
    /// Fails for a table with stale columns. Definitions may name it, and so may the server's own queries,
    /// which check the keys of recomputed tables.
    pub(super) fn check_computed(&self, table: &TableDescriptor) -> SqlResult<()> {
        let mut stale = table.layout.stale.iter().filter_map(|id| table.position(*id));
        let Some(at) = stale.find(|at| table.columns[*at].generated.is_some()) else {
            return Ok(());
        };
        let is_stored = self.origin.view.is_some() || self.parameters.arguments.is_some();
        if self.mode.keeps_calls || self.origin.is_in_bound_sql() && !is_stored {
            return Ok(());
        }
        let part = match table.index_computing(table.columns[at].id) {
            Some(index) => format!("index \"{}\"", index.name),
            None => format!("column \"{}\"", table.columns[at].name),
        };
        let text =
            format!("{part} of table \"{}\" still has values from before its restore", table.name);
        let hint =
            "Wait for its job. If that has failed, drop the index, the column or its expression.";
        Err(unfit(text).hint(hint))
    }

    /// Notes the error that a write must raise if a unique index or a partition bound would judge its
    /// rows by their stored bytes. Queries and DELETE still work, so the owner can repair the table.
    pub(super) fn check_earlier_keys(
        &mut self,
        table: &Arc<TableDescriptor>,
        writes: &WriteEvents,
    ) -> SqlResult<()> {
        if writes.events.iter().all(|event| *event == Event::Delete) {
            return Ok(());
        }
        let may_change = |(id, _): &(ColumnId, _)| {
            let at = table.position(*id);
            at.is_some_and(|at| {
                writes.assigned.contains(&at) || table.columns[at].generated.is_some()
            })
        };
        // Until the migration has tried, a node of the earlier release may still write such rows.
        let mut indexes = table.indexes.iter().filter(|it| it.lacks_canonical_keys(table));
        let index = indexes
            .find(|it| writes.events.contains(&Event::Insert) || it.key.iter().any(may_change));
        if let Some(index) = index.filter(|_| table.format >= Format::Compatible) {
            let text = format!("unique index \"{}\" does not keep equal values out", index.name);
            let error = unfit(text)
                .detail(
                    "An earlier release built it, and told tsquery values apart by their weights.",
                )
                .hint("Delete the duplicates, and create the index again.");
            self.access.refused_writes.push((table.id, error));
        }
        if !table.family.is_partition {
            return Ok(());
        }
        let has_earlier_bounds = |it: &&Arc<TableDescriptor>| {
            it.format == Format::Current
                && it.family.partitioning.as_ref().is_some_and(|by| by.has_key_order)
        };
        if let Some(parent) = lineage(self.resolver.catalog, table)?.iter().find(has_earlier_bounds)
        {
            let text =
                format!("the partition bounds of table \"{}\" are out of order", parent.name);
            let error = unfit(text)
                .detail("An earlier release created them, and compared stored bytes.")
                .hint("Create the table again, and copy its rows.");
            self.access.refused_writes.push((table.id, error));
        }
        Ok(())
    }

    /// Returns whether values of a type add a dimension in an ARRAY constructor. Those of a domain do
    /// so only for the stored definitions that may rely on it.
    pub(super) fn adds_dimension(&mut self, ty: SqlType) -> SqlResult<bool> {
        if ty.adds_dimension()
            && matches!(ty.uncollated(), SqlType::Domain(_))
            && !self.origin.is_in_bound_sql()
            && !self.is_in_stored_definition()
        {
            let text = format!("cannot make an array of domain {}", ty.uncollated().name());
            return Err(unfit(text)
                .detail("An earlier release created it, and added a dimension instead.")
                .hint("Cast the values to the domain's base type, or create the domain again."));
        }
        Ok(ty.adds_dimension())
    }
}
