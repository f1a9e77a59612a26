//! Tables and views, their columns and their triggers.

use std::collections::BTreeMap;

use sql_catalog::descriptor::trigger::{Event, TriggerDescriptor};
use sql_catalog::descriptor::view::{CheckOption, ViewDescriptor};
use sql_catalog::descriptor::{Persistence, TableDescriptor};
use sql_catalog::function::EvalContext;
use sql_catalog::system::is_view;
use sql_functions::trigger_parts;
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};

use super::data_type::{collation_of, described, sizes_of};
use super::{Values, named, named_relations, relations, yes};
use crate::relations::{query_of, visible};
use crate::sequences::identity;
use crate::{Builder, column_text, text};

fn can_write(view: &ViewDescriptor) -> bool {
    view.updatable && !view.written.is_empty()
}

pub(super) fn tables(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for table in named_relations(rows, ctx)? {
        let kind = match table.persistence {
            Persistence::Temporary(_) => "LOCAL TEMPORARY",
            _ if is_view(&table) => "VIEW",
            _ => "BASE TABLE",
        };
        let can_insert = table.is_stored() || table.view().is_some_and(can_write);
        let mut values = named!("table", ctx, table.schema, table.name);
        values.extend([
            ("table_type", text(kind)),
            ("is_insertable_into", yes(can_insert)),
            ("is_typed", yes(false)),
        ]);
        rows.add(&values);
    }
    Ok(())
}

pub(super) fn columns(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for table in &named_relations(rows, ctx)? {
        for column in visible(table) {
            if !super::sees_column(rows, table, column.id) {
                continue;
            }
            let mut values = named!("table", ctx, table.schema, table.name);
            match column.ty.uncollated() {
                SqlType::Domain(domain) => {
                    values.extend(named!(
                        "domain",
                        ctx,
                        domain.get().identity.schema,
                        domain.get().identity.name
                    ));
                }
                _ if rows.table.name == "column_domain_usage" => continue,
                _ => {}
            }
            let shown = |stored: Option<&str>| match stored.filter(|stored| *stored != "NULL") {
                Some(stored) => ctx.catalog.shown_expression(stored).map(text),
                None => Ok(Datum::Null),
            };
            let generated = column
                .generated
                .as_deref()
                .map(|stored| ctx.catalog.shown_over(&table.into(), stored, false));
            let is_never_null = column.not_null
                || matches!(column.ty.uncollated(), SqlType::Domain(domain) if domain.get().not_null);
            let can_update = match table.view() {
                Some(view) => view.written.contains(&column.id),
                None => table.is_stored(),
            };
            values.extend([
                ("column_name", text(column.name.as_str())),
                ("ordinal_position", Datum::Int4(column.id.0.into())),
                (
                    "column_default",
                    shown(column.default.as_deref().filter(|_| column.identity.is_none()))?,
                ),
                ("is_nullable", yes(!is_never_null)),
                ("dtd_identifier", text(column.id.0.to_string())),
                ("is_self_referencing", yes(false)),
                ("is_generated", text(if column.generated.is_some() { "ALWAYS" } else { "NEVER" })),
                ("generation_expression", generated.transpose()?.map_or(Datum::Null, text)),
                ("is_updatable", yes(can_update)),
            ]);
            values.extend(described(ctx, column.ty.underlying()));
            values.extend(sizes_of(column.ty));
            values.extend(collation_of(ctx, column.ty));
            values.extend(identity(ctx, column)?);
            rows.add(&values);
        }
    }
    Ok(())
}

/// Adds the dependencies of generated columns.
pub(super) fn computed_columns(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for table in named_relations(rows, ctx)? {
        for computed in visible(&table) {
            let Some(expression) = &computed.generated else { continue };
            for column in visible(&table) {
                let renamed = |to| sql_parse::with_column_renamed(expression, &column.name, to);
                if renamed("a")? != renamed("b")? {
                    let mut values = named!("table", ctx, table.schema, table.name);
                    values.push(("column_name", text(column.name.as_str())));
                    values.push(("dependent_column", text(computed.name.as_str())));
                    rows.add(&values);
                }
            }
        }
    }
    Ok(())
}

pub(super) fn views(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for table in named_relations(rows, ctx)?.iter().filter(|table| is_view(table)) {
        let view = table.view();
        let check = match view.and_then(|view| view.check) {
            None => "NONE",
            Some(CheckOption::Local) => "LOCAL",
            Some(CheckOption::Cascaded) => "CASCADED",
        };
        let is_own = rows.known.own.owns(&table.rights.own);
        let mut values = named!("table", ctx, table.schema, table.name);
        values.extend([
            ("view_definition", if is_own { query_of(table, ctx)? } else { Datum::Null }),
            ("check_option", text(check)),
            ("is_updatable", yes(view.is_some_and(can_write))),
            ("is_insertable_into", yes(view.is_some_and(can_write))),
            ("is_trigger_updatable", yes(table.has_instead(Event::Update))),
            ("is_trigger_deletable", yes(table.has_instead(Event::Delete))),
            ("is_trigger_insertable_into", yes(table.has_instead(Event::Insert))),
        ]);
        rows.add(&values);
    }
    Ok(())
}

/// The tables that views read, or their columns.
pub(super) fn read_by_views(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for view in relations(rows, ctx)? {
        let names = view.view().into_iter().flat_map(|view| &view.names);
        // Several names may mean one table.
        let read: BTreeMap<_, _> = names.map(|name| (name.table, name)).collect();
        for name in read.into_values() {
            let found = ctx.catalog.referenced_table(name)?;
            let Some(table) = found.filter(|it| rows.known.own.owns(&it.rights.own)) else {
                continue;
            };
            let mut values = named!("view", ctx, view.schema, view.name);
            values.extend(named!("table", ctx, table.schema, table.name));
            if rows.table.name == "view_table_usage" {
                rows.add(&values);
                continue;
            }
            for column in visible(&table).filter(|column| name.used.contains(&column.id)) {
                rows.add(&[&values[..], &[("column_name", text(column.name.as_str()))]].concat());
            }
        }
    }
    Ok(())
}

/// One row for each event of a trigger.
pub(super) fn triggers(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    relations(rows, ctx)?.iter().try_for_each(|table| triggers_of(rows, ctx, table))
}

/// Returns the columns that identify a trigger.
fn trigger_named(
    ctx: &EvalContext<'_>,
    table: &TableDescriptor,
    trigger: &TriggerDescriptor,
) -> Values {
    let mut values = named!("trigger", ctx, table.schema, trigger.name);
    values.extend([
        ("event_object_catalog", text(ctx.catalog.database())),
        ("event_object_schema", text(table.schema.as_str())),
        ("event_object_table", text(table.name.as_str())),
    ]);
    values
}

fn triggers_of(
    rows: &mut Builder<'_>,
    ctx: &EvalContext<'_>,
    table: &TableDescriptor,
) -> SqlResult<()> {
    for (at, trigger) in table.triggers.iter().enumerate() {
        let (action, condition) = trigger_parts(ctx, table, trigger)?;
        for event in trigger.events.iter().filter(|event| *event != Event::Truncate) {
            let is_alike = |other: &&TriggerDescriptor| {
                other.events.has(event)
                    && other.is_row == trigger.is_row
                    && other.timing == trigger.timing
            };
            let order = table.triggers[..=at].iter().filter(is_alike).count();
            let name = |name: &Option<String>| name.as_deref().map_or(Datum::Null, text);
            let mut values = trigger_named(ctx, table, trigger);
            values.extend([
                ("event_manipulation", text(event.keyword())),
                ("action_order", Datum::Int4(order as i32)),
                ("action_condition", condition.as_deref().map_or(Datum::Null, text)),
                ("action_statement", text(action.as_str())),
                ("action_orientation", text(if trigger.is_row { "ROW" } else { "STATEMENT" })),
                ("action_timing", text(trigger.timing.keyword())),
                ("action_reference_old_table", name(&trigger.old_table)),
                ("action_reference_new_table", name(&trigger.new_table)),
            ]);
            rows.add(&values);
        }
    }
    Ok(())
}

/// The columns of UPDATE OF.
pub(super) fn triggering_columns(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for table in relations(rows, ctx)? {
        for trigger in &table.triggers {
            for id in &trigger.columns {
                let mut values = trigger_named(ctx, &table, trigger);
                values.push(("event_object_column", column_text(&table, *id)));
                rows.add(&values);
            }
        }
    }
    Ok(())
}
