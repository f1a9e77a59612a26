//! Prints trigger definitions and declares built-in trigger functions.

use sql_catalog::descriptor::trigger::{Event, TriggerDescriptor};
use sql_catalog::descriptor::{Descriptor, TableDescriptor, TableId};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::extension::Extension;
use sql_values::identifier::quoted_identifier;
use sql_values::types::Datum;

use super::describe::deferral;
use super::naming::routine_called;
use super::signature::*;
use super::system::{column_name, qualified, qualified_in_full};
use super::{EvalContext, Function};

/// Formats a trigger's function call, such as `f('a', 'b')`.
fn call(ctx: &EvalContext<'_>, trigger: &TriggerDescriptor) -> SqlResult<String> {
    let function = trigger.function;
    let name = match ctx.catalog.descriptor_by_id(TableId(function.group))? {
        Some(group) if function.group != 0 => routine_called(ctx, &group, function.oid)?,
        _ => {
            let known = ctx.functions.function(function.oid);
            let name = known.map_or("", |function| &*function.name);
            ctx.catalog.member_called(Extension::of_oid(function.oid), name)?
        }
    };
    let quoted = |text: &String| {
        let quoted = text.replace('\'', "''");
        match text.contains('\\') {
            true => format!("E'{}'", quoted.replace('\\', "\\\\")),
            false => format!("'{quoted}'"),
        }
    };
    let arguments: Vec<String> = trigger.arguments.iter().map(quoted).collect();
    Ok(format!("{name}({})", arguments.join(", ")))
}

/// Formats a trigger's WHEN condition.
fn condition(
    ctx: &EvalContext<'_>,
    table: &TableDescriptor,
    trigger: &TriggerDescriptor,
    pretty: bool,
) -> SqlResult<Option<String>> {
    let shown = trigger
        .condition
        .as_ref()
        .map(|text| ctx.catalog.shown_over(&Descriptor::from(table), text, pretty));
    shown.transpose()
}

/// Formats a trigger's definition. `is_short` omits the schema where the search path allows.
fn definition(
    ctx: &EvalContext<'_>,
    table: &TableDescriptor,
    trigger: &TriggerDescriptor,
    is_short: bool,
) -> SqlResult<String> {
    let kind = if trigger.constraint.is_some() { "CONSTRAINT TRIGGER" } else { "TRIGGER" };
    let mut text = format!("CREATE {kind} {} ", quoted_identifier(&trigger.name));
    text.push_str(trigger.timing.keyword());
    for (at, event) in trigger.events.iter().enumerate() {
        text.push_str(if at == 0 { " " } else { " OR " });
        text.push_str(event.keyword());
        if event == Event::Update && !trigger.columns.is_empty() {
            let columns = trigger.columns.iter().map(|id| column_name(table, *id));
            text.push_str(" OF ");
            text.push_str(&columns.collect::<Vec<_>>().join(", "));
        }
    }
    text.push_str(" ON ");
    text.push_str(&match is_short {
        true => qualified(ctx, table, &table.name)?,
        false => qualified_in_full(table),
    });
    if let Some(when) = trigger.constraint {
        if let Some(about) = trigger.about
            && let Some(about) = ctx.catalog.table_by_id(TableId(about))?
        {
            text.push_str(" FROM ");
            text.push_str(&qualified(ctx, &about, &about.name)?);
        }
        text.push_str(match deferral(when) {
            "" => " NOT DEFERRABLE INITIALLY IMMEDIATE",
            " DEFERRABLE" => " DEFERRABLE INITIALLY IMMEDIATE",
            _ => " DEFERRABLE INITIALLY DEFERRED",
        });
    }
    let tables = [("OLD", &trigger.old_table), ("NEW", &trigger.new_table)];
    let mut word = " REFERENCING";
    for (side, name) in tables {
        if let Some(name) = name {
            text.push_str(&format!("{word} {side} TABLE AS {}", quoted_identifier(name)));
            word = "";
        }
    }
    text.push_str(if trigger.is_row { " FOR EACH ROW" } else { " FOR EACH STATEMENT" });
    if let Some(condition) = condition(ctx, table, trigger, is_short)? {
        text.push_str(&format!(" WHEN ({condition})"));
    }
    text.push_str(" EXECUTE FUNCTION ");
    text.push_str(&call(ctx, trigger)?);
    Ok(text)
}

/// Returns a trigger's action and condition for `information_schema.triggers`.
pub fn trigger_parts(
    ctx: &EvalContext<'_>,
    table: &TableDescriptor,
    trigger: &TriggerDescriptor,
) -> SqlResult<(String, Option<String>)> {
    Ok((
        format!("EXECUTE FUNCTION {}", call(ctx, trigger)?),
        condition(ctx, table, trigger, false)?,
    ))
}

fn get_triggerdef(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let oid = oid(args, 0)?;
    let is_short = args.len() > 1 && boolean(args, 1)?;
    for (schema, _) in ctx.catalog.schemas() {
        for table in
            ctx.catalog.descriptors(&schema)?.into_iter().filter_map(Descriptor::into_relation)
        {
            if let Some(trigger) = table.triggers.iter().find(|trigger| trigger.oid == oid) {
                return definition(ctx, &table, trigger, is_short).map(Datum::text);
            }
        }
    }
    Ok(Datum::Null)
}

fn refused(_: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Err(outside_trigger("suppress_redundant_updates_trigger"))
}

fn moddatetime(_: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Err(outside_trigger("moddatetime"))
}

fn outside_trigger(function: &str) -> SqlError {
    SqlError::new(SqlState::new("39P01"), format!("{function}: must be called as trigger"))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(1291, "suppress_redundant_updates_trigger", &[], TRIGGER, refused).volatile(),
    scalar(1662, "pg_get_triggerdef", &[OID], TEXT, get_triggerdef).stable(),
    scalar(2730, "pg_get_triggerdef", &[OID, BOOL], TEXT, get_triggerdef).stable(),
    scalar(15_600, "moddatetime", &[], TRIGGER, moddatetime).volatile(),
];
