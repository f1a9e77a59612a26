//! Selects the triggers that a statement fires, by its events and assigned columns.

use std::ops::ControlFlow;
use std::sync::Arc;

use sql_catalog::descriptor::trigger::{Enabled, Event, Events, Timing, TriggerDescriptor};
use sql_catalog::descriptor::{ColumnId, TableDescriptor, TableId};
use sql_parse as parse;
use sql_parse::syntax;
use sql_parse::walk;
use sql_plan::{BoundTrigger, Expr, TransitionLayout};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::SqlType;

use super::level::{Clause, Level};
use super::scope::{Item, Scope};
use super::standalone::guarded;
use super::{Binder, Environment, table};

/// The write events that a statement can cause on a table.
#[derive(Clone, Debug, Default)]
pub(crate) struct WriteEvents {
    /// INSERT, UPDATE and DELETE.
    pub(crate) events: Vec<Event>,
    /// The positions of the columns that an UPDATE assigns.
    pub(crate) assigned: Vec<usize>,
}

impl WriteEvents {
    pub(crate) fn of(event: Event) -> WriteEvents {
        WriteEvents { events: vec![event], assigned: Vec::new() }
    }

    pub(crate) fn update<'e>(
        assignments: impl IntoIterator<Item = &'e (usize, Expr)>,
    ) -> WriteEvents {
        let assigned = assignments.into_iter().map(|(at, _)| *at).collect();
        WriteEvents { events: vec![Event::Update], assigned }
    }

    pub(crate) fn and(mut self, other: WriteEvents) -> WriteEvents {
        self.events.extend(other.events);
        self.assigned.extend(other.assigned);
        self
    }

    /// Maps the assigned columns from an ancestor to a leaf table.
    pub(crate) fn below(&self, above: &TableDescriptor, table: &TableDescriptor) -> WriteEvents {
        let there = |at: &usize| table.counterpart(above.columns.get(*at)?);
        let assigned = self.assigned.iter().filter_map(there).collect();
        WriteEvents { events: self.events.clone(), assigned }
    }
}

/// True if the trigger may fire. The executor checks `session_replication_role`.
fn is_on(trigger: &TriggerDescriptor) -> bool {
    trigger.enabled != Enabled::Disabled
}

impl Binder<'_> {
    /// Returns the row triggers (if `is_row`) or statement triggers that `writes` fires.
    pub(super) fn bind_triggers(
        &mut self,
        table: &Arc<TableDescriptor>,
        writes: &WriteEvents,
        is_row: bool,
    ) -> SqlResult<Vec<BoundTrigger>> {
        let mut fires = Vec::new();
        for (at, trigger) in table.triggers.iter().enumerate() {
            if trigger.is_row != is_row || !is_on(trigger) {
                continue;
            }
            if is_row
                && trigger.function.group != 0
                && let Some(group) =
                    self.resolver.catalog.descriptor_by_id(TableId(trigger.function.group))?
                && let Some(routine) = group.routine(trigger.function.oid)
            {
                // The `ctid` of NEW and OLD includes the row's version.
                self.resolver.depend(&group);
                self.hidden_columns.needs_xmin |=
                    routine.text.to_ascii_lowercase().contains(".ctid");
            }
            for event in &writes.events {
                let matches = trigger.events.has(*event)
                    && (*event != Event::Update
                        || trigger.columns.is_empty()
                        || self.assigns_any(table, writes, &trigger.columns)?);
                if matches && !(*event == Event::Update && keeps_document(table, trigger, writes)) {
                    let when = match &trigger.condition {
                        Some(text) => Some(self.trigger_condition(table, text)?),
                        None => None,
                    };
                    fires.push(BoundTrigger { at, event: *event, when });
                }
            }
        }
        Ok(fires)
    }

    /// Returns whether an UPDATE assigns one of `columns`, or an input of a generated one.
    fn assigns_any(
        &mut self,
        table: &Arc<TableDescriptor>,
        writes: &WriteEvents,
        columns: &[ColumnId],
    ) -> SqlResult<bool> {
        for at in columns.iter().filter_map(|id| table.position(*id)) {
            if writes.assigned.contains(&at) {
                return Ok(true);
            }
            let column = &table.columns[at];
            // A BEFORE trigger may change any column.
            let may_change = |trigger: &TriggerDescriptor| {
                trigger.is_row
                    && trigger.timing == Timing::Before
                    && trigger.events.has(Event::Update)
            };
            if column.generated.is_some() && table.triggers.iter().any(may_change) {
                return Ok(true);
            }
            if let Some(text) = &column.generated {
                let expression = parse::parse_expression(text)?;
                let value = self.value_over(&expression, table, &column.name, column.ty)?;
                if value.slots().iter().any(|slot| writes.assigned.contains(slot)) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Binds a WHEN condition over the old row followed by the new row.
    fn trigger_condition(&mut self, table: &Arc<TableDescriptor>, text: &str) -> SqlResult<Expr> {
        let expression = parse::parse_expression(text)?;
        let mut scope = Scope::default();
        for side in ["old", "new"] {
            scope.add(Item::derived(side.to_owned()), table::columns(table));
        }
        // The statement's source map does not apply to stored text.
        let source_map =
            std::mem::replace(&mut self.origin.source_map, expression.source_map.clone());
        let result = self.within(Level::new(scope, Clause::Trigger), |binder| {
            let expr = binder.expr(&expression.ast)?;
            binder.boolean(expr, "WHEN", None)
        });
        self.origin.source_map = source_map;
        let mut condition = result?.0;
        for first in [0, table.columns.len()] {
            self.expand_stored(&mut condition, table, first, false)?;
        }
        Ok(condition)
    }
}

/// The OIDs of `tsvector_update_trigger` and `tsvector_update_trigger_column`.
pub const DOCUMENT_TRIGGERS: [u32; 2] = [3_752, 3_753];

/// True for such a trigger if an UPDATE assigns none of its text columns. A trigger that is defined
/// wrongly fires, and reports that.
fn keeps_document(
    table: &TableDescriptor,
    trigger: &TriggerDescriptor,
    writes: &WriteEvents,
) -> bool {
    let is_kept = |name: &String| {
        let at = table.columns.iter().position(|column| !column.hidden && column.name == *name);
        at.is_some_and(|at| !writes.assigned.contains(&at))
    };
    DOCUMENT_TRIGGERS.contains(&trigger.function.oid)
        && trigger.is_row
        && trigger.timing == Timing::Before
        && trigger.arguments.len() > 2
        && trigger.arguments[2..].iter().all(is_kept)
}

/// Returns the transition table layout for rows of `holder`, if triggers on `named` need one.
pub(super) fn transition_layout(
    named: &TableDescriptor,
    holder: &TableDescriptor,
    writes: &WriteEvents,
) -> Option<TransitionLayout> {
    let wanting = |wants: fn(&TriggerDescriptor) -> bool| {
        let is_wanted = |event: &&Event| {
            let mut triggers = named.triggers.iter();
            triggers.any(|trigger| {
                trigger.timing == Timing::After
                    && is_on(trigger)
                    && trigger.events.has(**event)
                    && wants(trigger)
            })
        };
        Events::of(&writes.events.iter().filter(is_wanted).copied().collect::<Vec<_>>())
    };
    let old = wanting(|trigger| trigger.old_table.is_some());
    let new = wanting(|trigger| trigger.new_table.is_some());
    if old == Events::default() && new == Events::default() {
        return None;
    }
    let visible = named.columns.iter().filter(|column| !column.hidden);
    let places = visible.map(|column| holder.counterpart(column)).collect();
    Some(TransitionLayout { table: named.id, places, old, new })
}

/// Binds a WHEN condition over the old row followed by the new row, to validate it and find the
/// columns it reads.
pub fn bind_trigger_condition(
    table: &Arc<TableDescriptor>,
    text: &str,
    environment: &Environment<'_>,
) -> SqlResult<Expr> {
    let bound = guarded(None, environment, |binder| binder.trigger_condition(table, text));
    let expr = bound.map_err(|error| SqlError { position: None, ..error })?;
    match expr.ty() {
        SqlType::Bool => Ok(expr),
        _ => Err(SqlError::internal("trigger condition is not boolean")),
    }
}

/// Returns the columns that a WHEN condition names. Whole-row references add none.
pub fn columns_of_condition(table: &TableDescriptor, condition: &str) -> SqlResult<Vec<ColumnId>> {
    let condition = parse::parse_expression(condition)?;
    let mut found = Vec::new();
    let _: ControlFlow<()> = walk::expressions(&*condition.ast, |part| {
        if let syntax::Expr::Qualified(idents) = part
            && let Some(last) = idents.last()
        {
            found
                .extend(table.columns.iter().find(|c| c.name == last.name).map(|column| column.id));
        }
        ControlFlow::Continue(())
    });
    Ok(found)
}
