//! The views that list what routines use, and which routines views and checks call. A role sees a
//! row if it owns the object that is used.

use std::collections::BTreeSet;

use sql_catalog::descriptor::definition::{ObjectRef, references};
use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_catalog::descriptor::sequence::relations_in;
use sql_catalog::descriptor::{Descriptor, ObjectKind, TableId};
use sql_catalog::function::EvalContext;
use sql_functions::specific_name;
use sql_planner::bind::{ConstantMode, bind_body};
use sql_settings::view::for_definitions;
use sql_values::error::SqlResult;
use sql_values::types::UserType;

use super::{Values, named};
use crate::{Builder, all_tables, all_types, column_text, routines, text};

/// Returns the schema and specific name of the role's own routines among `objects`.
fn own_routines(
    rows: &Builder<'_>,
    ctx: &EvalContext<'_>,
    objects: impl IntoIterator<Item = ObjectRef>,
) -> SqlResult<Vec<(String, String)>> {
    let mut found = Vec::new();
    for object in objects {
        if let Some(oid) = object.routine
            && let Some(group) = ctx.catalog.descriptor_by_id(object.descriptor)?
            && rows.known.own.owns(&group.rights.of_routine(oid))
        {
            found.push((group.schema.clone(), specific_name(group.routine_name(), oid)));
        }
    }
    Ok(found)
}

/// Adds a row for each routine that a definition calls.
fn add_calls(
    rows: &mut Builder<'_>,
    ctx: &EvalContext<'_>,
    caller: Values,
    definition: &str,
) -> SqlResult<()> {
    for (schema, name) in own_routines(rows, ctx, references(definition))? {
        rows.add(&[caller.clone(), named!("specific", ctx, schema, name)].concat());
    }
    Ok(())
}

/// `view_routine_usage`.
pub(super) fn of_views(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for table in all_tables(ctx)? {
        if let (Some(view), ObjectKind::View) = (table.view(), table.object_kind()) {
            add_calls(rows, ctx, named!("table", ctx, table.schema, table.name), &view.query)?;
        }
    }
    Ok(())
}

/// `check_constraint_routine_usage`.
pub(super) fn of_checks(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for table in all_tables(ctx)? {
        for check in &table.checks {
            add_calls(rows, ctx, named!("constraint", ctx, table.schema, check.name), &check.expr)?;
        }
    }
    for ty in all_types(ctx)? {
        let UserType::Domain(domain) = ty else { continue };
        for check in domain.get().checks.iter() {
            add_calls(rows, ctx, named!("constraint", ctx, ty.schema(), check.name), &check.expr)?;
        }
    }
    Ok(())
}

/// The four `routine_*_usage` views.
pub(super) fn of_routines(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    let mut all = Vec::new();
    routines::each(ctx, |group, routine| all.push((group.clone(), routine.clone())))?;
    all.iter().try_for_each(|(group, routine)| of_routine(rows, ctx, group, routine))
}

fn of_routine(
    rows: &mut Builder<'_>,
    ctx: &EvalContext<'_>,
    group: &Descriptor,
    routine: &RoutineDescriptor,
) -> SqlResult<()> {
    let name = group.routine_name();
    let specific = named!("specific", ctx, group.schema, specific_name(name, routine.oid));
    // The names in a string body resolve at call time, so it uses nothing.
    let body = routine.is_bound.then_some(routine.text.as_str());
    let defaults = routine.parameters.iter().filter_map(|parameter| parameter.default.as_deref());
    let mut objects = BTreeSet::new();
    for definition in body.into_iter().chain(defaults) {
        objects.extend(references(definition));
        objects.extend(relations_in(definition).into_iter().map(|id| ObjectRef::to(TableId(id))));
    }
    if rows.table.name == "routine_routine_usage" {
        let parts = routine.aggregate.iter().flat_map(|made| [Some(made.step), made.end]);
        for part in parts.flatten().filter(|part| part.group != 0) {
            objects.insert(ObjectRef { descriptor: TableId(part.group), routine: Some(part.oid) });
        }
        for (schema, callee) in own_routines(rows, ctx, objects)? {
            rows.add(&[specific.clone(), named!("routine", ctx, schema, callee)].concat());
        }
        return Ok(());
    }
    let caller = [specific, named!("routine", ctx, group.schema, name)].concat();
    let mut columns = BTreeSet::new();
    if rows.table.name == "routine_column_usage" && routine.is_bound {
        let environment = for_definitions(ctx.catalog);
        // A body that no longer binds uses no column.
        let bound = bind_body(name, routine, &ConstantMode::Stored(None), None, &environment);
        columns = bound.map(|bound| bound.columns).unwrap_or_default();
    }
    for object in objects.into_iter().filter(|object| object.routine.is_none()) {
        let Some(used) = ctx.catalog.table_by_id(object.descriptor)? else { continue };
        if !rows.known.own.owns(&used.rights.own) {
            continue;
        }
        let table = [caller.clone(), named!("table", ctx, used.schema, used.name)].concat();
        match (rows.table.name.as_str(), used.object_kind()) {
            ("routine_sequence_usage", ObjectKind::Sequence) => {
                let sequence = named!("sequence", ctx, used.schema, used.name);
                rows.add(&[caller.clone(), sequence].concat());
            }
            ("routine_table_usage", ObjectKind::Table | ObjectKind::View) => rows.add(&table),
            ("routine_column_usage", ObjectKind::Table | ObjectKind::View) => {
                for (_, id) in columns.iter().filter(|(table, _)| *table == used.id) {
                    let column = vec![("column_name", column_text(&used, *id))];
                    rows.add(&[table.clone(), column].concat());
                }
            }
            _ => {}
        }
    }
    Ok(())
}
