//! CREATE, ALTER and DROP of triggers. A trigger is a part of its table's descriptor
//! (DESCRIPTOR-TRIGGER-1 and DESCRIPTOR-TRIGGER-2).

use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::rights::{Privileges, Securable};
use sql_catalog::descriptor::trigger::{Enabled, Event, Events, Timing, TriggerDescriptor};
use sql_catalog::descriptor::{ColumnId, Descriptor, ObjectKind, TableDescriptor, TableId};
use sql_catalog::function::{Callable, ParamType};
use sql_exec::sink::Notice;
use sql_parse::{AlterTrigger, CreateTrigger, DropTrigger, RoutineKind, RoutineName, Triggers};
use sql_plan::Expr;
use sql_planner::bind::{self, Environment};
use sql_statement::context::editor::{CatalogEditor, DataEditor, WithRows};
use sql_statement::context::roles::authority::{CurrentRole, denied, denied_for};
use sql_statement::context::undefined;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::foreign_key::deferral_of;
use crate::catalog::Catalog;
use crate::change::{self, Done, Run, Table};
use crate::checks::names::Resolver;
use crate::checks::partition::trigger_above;
use crate::columns::column;
use crate::errors::{
    duplicate_object, invalid_object, not_supported, not_supported_for, notice, undefined_object,
    wrong_type,
};
use crate::object_address::{ObjectAddress, Part};
use crate::recursion::{Cascade, Propagate};
use crate::{definition, lookup};

impl Run<WithRows> for CreateTrigger {
    const NAME: &str = "CREATE TRIGGER";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        create_trigger(cx, self).await?;
        Ok((Self::NAME.into(), Vec::new()))
    }
}

impl Run for AlterTrigger {
    const NAME: &str = "ALTER TRIGGER";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let table = triggered(cx, &self.table, false).await?;
        let trigger = table.trigger(&self.name).ok_or_else(|| no_trigger(&table, &self.name))?;

        let above =
            Catalog::of(cx).check(|objects| Ok(trigger_above(objects, &table, trigger))).await?;
        if let Some((_, above)) = above {
            let text =
                format!("cannot rename trigger \"{}\" on table \"{}\"", self.name, table.name);
            return Err(not_supported(text).hint(format!(
                "Rename the trigger on the partitioned table \"{above}\" instead."
            )));
        }
        rename_trigger(cx, table.id, trigger.oid, &self.to).await?;
        Ok((Self::NAME.into(), Vec::new()))
    }
}

impl Run<WithRows> for DropTrigger {
    const NAME: &str = "DROP TRIGGER";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        let notices = drop_trigger(cx, self).await?;
        Ok((Self::NAME.into(), notices))
    }
}

/// Returns the undefined trigger error (42704).
pub(crate) fn no_trigger(table: &TableDescriptor, name: &str) -> SqlError {
    undefined_object(format!("trigger \"{name}\" for table \"{}\" does not exist", table.name))
}

/// Fails with 42809 if the relation kind does not support the trigger.
fn check_kind(table: &TableDescriptor, create: &CreateTrigger) -> SqlResult<()> {
    let name = &table.name;
    let wrong =
        |is: &str, detail: &str| Err(wrong_type(format!("\"{name}\" is {is}")).detail(detail));
    match table.object_kind() {
        _ if table.is_virtual() => {
            let text = format!("permission denied: \"{name}\" is a system catalog");
            Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, text))
        }
        ObjectKind::Table if create.timing == "INSTEAD OF" => {
            let is = if table.is_partitioned() { "a partitioned table" } else { "a table" };
            wrong(is, "Tables cannot have INSTEAD OF triggers.")
        }
        ObjectKind::Table => Ok(()),
        ObjectKind::View if create.timing != "INSTEAD OF" && create.is_row => {
            wrong("a view", "Views cannot have row-level BEFORE or AFTER triggers.")
        }
        ObjectKind::View if create.events.contains(&"TRUNCATE") => {
            wrong("a view", "Views cannot have TRUNCATE triggers.")
        }
        ObjectKind::View => Ok(()),
        _ => {
            let text = format!("relation \"{name}\" cannot have triggers");
            Err(not_supported_for(table, text))
        }
    }
}

/// Rejects incompatible trigger clauses.
fn check_parts(table: &TableDescriptor, create: &CreateTrigger) -> SqlResult<()> {
    if create.is_constraint && create.replace {
        return Err(not_supported("CREATE OR REPLACE CONSTRAINT TRIGGER is not supported"));
    }
    if create.is_row && create.events.contains(&"TRUNCATE") {
        return Err(not_supported("TRUNCATE FOR EACH ROW triggers are not supported"));
    }
    if create.timing != "INSTEAD OF" {
        return check_referencing(table, create);
    }
    let refused = match () {
        () if !create.is_row => "INSTEAD OF triggers must be FOR EACH ROW",
        () if create.condition.is_some() => "INSTEAD OF triggers cannot have WHEN conditions",
        () if !create.columns.is_empty() => "INSTEAD OF triggers cannot have column lists",
        () => return check_referencing(table, create),
    };
    Err(not_supported(refused))
}

/// Validates the REFERENCING clause.
fn check_referencing(table: &TableDescriptor, create: &CreateTrigger) -> SqlResult<()> {
    let all = &create.referencing;
    if all.is_empty() {
        return Ok(());
    }
    let does = |event: &str| create.events.contains(&event);
    if all.iter().any(|(_, is_table, _)| !is_table) {
        let text = "ROW variable naming in the REFERENCING clause is not supported";
        return Err(
            not_supported(text).hint("Use OLD TABLE or NEW TABLE for naming transition tables.")
        );
    }
    if table.is_view() {
        let text = format!("\"{}\" is a view", table.name);
        return Err(wrong_type(text).detail("Triggers on views cannot have transition tables."));
    }
    let refused = match () {
        () if create.timing != "AFTER" => {
            return Err(invalid_object(
                "transition table name can only be specified for an AFTER trigger",
            ));
        }
        () if does("TRUNCATE") => "TRUNCATE triggers with transition tables are not supported",
        () if create.is_row && table.is_partitioned() => {
            let text = format!("\"{}\" is a partitioned table", table.name);
            return Err(wrong_type(text).detail(
                "ROW triggers with transition tables are not supported on partitioned tables.",
            ));
        }
        () if create.is_row && table.family.is_partition => {
            "ROW triggers with transition tables are not supported on partitions"
        }
        () if create.is_row && !table.family.parents.is_empty() => {
            "ROW triggers with transition tables are not supported on inheritance children"
        }
        () if create.events.len() > 1 => {
            "transition tables cannot be specified for triggers with more than one event"
        }
        () if !create.columns.is_empty() => {
            "transition tables cannot be specified for triggers with column lists"
        }
        () => "",
    };
    if !refused.is_empty() {
        return Err(not_supported(refused));
    }
    for is_new in [true, false] {
        let (word, other) = if is_new { ("NEW", "INSERT") } else { ("OLD", "DELETE") };
        let count = all.iter().filter(|(new, ..)| *new == is_new).count();
        if count > 0 && !does(other) && !does("UPDATE") {
            let text = format!("{word} TABLE can only be specified for ");
            let which =
                if is_new { "an INSERT or UPDATE trigger" } else { "a DELETE or UPDATE trigger" };
            return Err(invalid_object(text + which));
        }
        if count > 1 {
            return Err(invalid_object(format!("{word} TABLE cannot be specified multiple times")));
        }
    }
    match all.as_slice() {
        [(.., one), (.., other)] if one == other => {
            Err(invalid_object("OLD TABLE name and NEW TABLE name cannot be the same"))
        }
        _ => Ok(()),
    }
}

/// Rejects a WHEN condition that reads unavailable values.
fn check_condition(table: &TableDescriptor, create: &CreateTrigger, when: &Expr) -> SqlResult<()> {
    let width = table.columns.len();
    let slots = when.slots();
    let (old, new): (Vec<usize>, Vec<usize>) = slots.into_iter().partition(|slot| *slot < width);
    let refused = match () {
        () if !(create.is_row || old.is_empty() && new.is_empty()) => {
            "statement trigger's WHEN condition cannot reference column values"
        }
        () if !old.is_empty() && create.events.contains(&"INSERT") => {
            "INSERT trigger's WHEN condition cannot reference OLD values"
        }
        () if !new.is_empty() && create.events.contains(&"DELETE") => {
            "DELETE trigger's WHEN condition cannot reference NEW values"
        }
        () if when.any(&mut |part| matches!(part, Expr::Subquery { .. })) => {
            return Err(not_supported("cannot use subquery in trigger WHEN condition"));
        }
        () => "",
    };
    if !refused.is_empty() {
        return Err(invalid_object(refused));
    }
    let read = new.iter().filter_map(|slot| table.columns.get(slot - width));
    if create.timing == "BEFORE"
        && let Some(column) = read.into_iter().find(|column| column.generated.is_some())
    {
        let text = "BEFORE trigger's WHEN condition cannot reference NEW generated columns";
        return Err(invalid_object(text)
            .detail(format!("Column \"{}\" is a generated column.", column.name)));
    }
    Ok(())
}

fn events_of(words: &[&'static str]) -> Events {
    let events = Event::ALL.into_iter().filter(|event| words.contains(&event.keyword()));
    Events::of(&events.collect::<Vec<_>>())
}

/// Resolves the table of a trigger statement.
async fn triggered(
    cx: &mut CatalogEditor<'_>,
    name: &sql_parse::Name,
    is_new: bool,
) -> SqlResult<Table> {
    let table = cx.find_table(name).await?;
    let table = table.ok_or_else(|| SqlError { position: None, ..undefined(name) })?;
    if table.id.0 < FIRST_USER_OID {
        return Ok(table);
    }
    match is_new {
        true => {
            let check = |role: &CurrentRole, table: &Descriptor| {
                role.check_may(change::as_relation(table)?, Privileges::TRIGGER, &[])
            };
            change::as_relation(&cx.begin_checked_change(table.id, check).await?).cloned()
        }
        false => cx.begin_change(table.id).await,
    }
}

/// Resolves a trigger's function.
fn trigger_function(resolver: &Resolver<'_>, name: &sql_parse::Name) -> SqlResult<Callable> {
    let wanted = RoutineName { name: name.clone(), parameters: Some(Vec::new()) };
    let found = resolver.find_visible_routine(RoutineKind::Function, &wanted)?;
    let (callable, result) = match &found {
        Some((group, oid)) => {
            if let Some(bound) = &resolver.role.bound
                && !bound
                    .privileges(&group.rights.of_routine(*oid), Securable::Routine)
                    .has(Privileges::EXECUTE)
            {
                return Err(denied_for(group));
            }
            let routine = group.routine(*oid);
            let result = routine.map(|routine| routine.result);
            (Callable { group: group.id.0, oid: *oid }, result)
        }
        None => {
            let registry = sql_functions::registry();
            let mut known = registry.functions(&name.name).iter().find(|it| it.args.is_empty());
            if known.is_none() {
                let visible = resolver.overloads(name)?;
                let mut members = registry.extension_functions(&name.name).iter();
                known = members
                    .find(|it| it.args.is_empty() && visible.iter().any(|own| own.oid == it.oid));
            }
            let Some(known) = known else {
                return Err(resolver.no_routine(RoutineKind::Function, &wanted));
            };
            (Callable { group: 0, oid: known.oid }, Some(known.result))
        }
    };
    if result != Some(ParamType::Exact(SqlType::Trigger)) {
        return Err(invalid_object(format!("function {} must return type trigger", name.name)));
    }
    Ok(callable)
}

async fn create_trigger(cx: &mut DataEditor<'_>, create: &CreateTrigger) -> SqlResult<()> {
    let table = triggered(cx, &create.table, true).await?;
    check_kind(&table, create)?;
    check_parts(&table, create)?;
    let about = match &create.about {
        Some(name) => Some(cx.find_table(name).await?.ok_or_else(|| undefined(name))?.id.0),
        None => None,
    };
    let condition = match &create.condition {
        Some(text) => {
            let text = definition::expression(cx, text, bind::Usage::Trigger(&table)).await?;
            let named = crate::virtual_column::unexpanded(&table);
            let bind = |environment: &Environment<'_>| {
                bind::bind_trigger_condition(&named, &text, environment)
            };
            check_condition(&table, create, &cx.bind_with(&[], bind).await?)?;
            Some(text)
        }
        None => None,
    };
    let function = lookup::resolve(cx, |it| trigger_function(it, &create.function)).await?;
    let mut columns: Vec<ColumnId> = Vec::with_capacity(create.columns.len());
    for name in &create.columns {
        let id = column(&table, name)?.id;
        if columns.contains(&id) {
            let text = format!("column \"{name}\" specified more than once");
            return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, text));
        }
        columns.push(id);
    }
    let known = replaced(&table, create)?;
    let shown = |is_new: bool| {
        let mut all = create.referencing.iter();
        all.find(|(new, ..)| *new == is_new).map(|(.., name)| name.clone())
    };
    let role = &cx.current_role;
    let creator = role.bound.is_some().then_some(role.role);
    let trigger = TriggerDescriptor {
        oid: match known {
            Some(oid) => oid,
            None => Catalog::of(cx).allocate(1).await?,
        },
        name: create.name.clone(),
        function,
        arguments: create.arguments.clone(),
        creator,
        timing: match create.timing {
            "BEFORE" => Timing::Before,
            "AFTER" => Timing::After,
            _ => Timing::InsteadOf,
        },
        events: events_of(&create.events),
        columns,
        is_row: create.is_row,
        condition,
        old_table: shown(false),
        new_table: shown(true),
        constraint: create.is_constraint.then(|| deferral_of(create.deferrable)),
        about,
        enabled: Enabled::Origin,
        parent: None,
    };
    let mut new = (*table).clone();
    new.put_trigger(trigger);
    Catalog::of(cx).update(&table, new)?;
    if let Some(oid) = known {
        drop_parts(cx, table.id, oid).await?;
    }
    if table.is_partitioned() && create.is_row {
        cx.propagate_write_rules_below(table.id).await
    } else {
        Ok(())
    }
}

/// Returns the trigger to replace, or fails with 42710 if replacement is not allowed.
fn replaced(table: &TableDescriptor, create: &CreateTrigger) -> SqlResult<Option<u32>> {
    let Some(known) = table.trigger(&create.name) else { return Ok(None) };
    let what = format!("trigger \"{}\" for relation \"{}\"", create.name, table.name);
    let refused = match () {
        () if !create.replace => format!("{what} already exists"),
        () if known.parent.is_some() => format!("{what} is an internal or a child trigger"),
        () if known.constraint.is_some() => format!("{what} is a constraint trigger"),
        () => return Ok(Some(known.oid)),
    };
    Err(duplicate_object(refused))
}

/// Drops a trigger's copies from partitions.
async fn drop_parts(cx: &mut CatalogEditor<'_>, above: TableId, oid: u32) -> SqlResult<()> {
    let Some(above) = Catalog::of(cx).table_by_id(above).await? else {
        return Ok(());
    };
    for child in &above.family.children {
        let old = cx.begin_change(child.table).await?;
        let Some(part) = old.triggers.iter().find(|part| part.parent == Some(oid)) else {
            continue;
        };
        let part = part.oid;
        let mut table = (*old).clone();
        table.triggers.retain(|trigger| trigger.oid != part);
        Catalog::of(cx).update(&old, table)?;
        Box::pin(drop_parts(cx, child.table, part)).await?;
    }
    Ok(())
}

/// Removes a detached partition's inherited triggers.
pub(super) async fn detach_triggers(cx: &mut CatalogEditor<'_>, id: TableId) -> SqlResult<()> {
    let old = cx.begin_change(id).await?;
    let gone: Vec<u32> =
        old.triggers.iter().filter(|t| t.parent.is_some()).map(|t| t.oid).collect();
    let mut table = (*old).clone();
    table.triggers.retain(|trigger| trigger.parent.is_none());
    Catalog::of(cx).update(&old, table)?;
    for oid in gone {
        drop_parts(cx, id, oid).await?;
    }
    Ok(())
}

/// Copies the parent's row triggers to a partition.
pub(super) async fn propagate_triggers(
    cx: &mut CatalogEditor<'_>,
    above: &Table,
    id: TableId,
) -> SqlResult<()> {
    for whole in above.triggers.iter().filter(|trigger| trigger.is_row) {
        let old = cx.begin_change(id).await?;
        if old.triggers.iter().any(|part| part.parent == Some(whole.oid)) {
            continue;
        }
        if old.trigger(&whole.name).is_some() {
            let name = &whole.name;
            let table = &old.name;
            let text = format!("trigger \"{name}\" for relation \"{table}\" already exists");
            return Err(duplicate_object(text));
        }
        let columns = super::counterpart::there(above, &whole.columns, &old);
        let columns = columns.ok_or_else(|| SqlError::internal("a partition without a column"))?;
        let oid = Catalog::of(cx).allocate(1).await?;
        let parent = Some(whole.oid);
        let mut table = (*old).clone();
        table.put_trigger(TriggerDescriptor { oid, columns, parent, ..whole.clone() });
        Catalog::of(cx).update(&old, table)?;
    }
    Ok(())
}

async fn rename_trigger(
    cx: &mut CatalogEditor<'_>,
    table: TableId,
    oid: u32,
    to: &str,
) -> SqlResult<()> {
    let old = cx.begin_change(table).await?;
    if old.trigger(to).is_some() {
        let text = format!("trigger \"{to}\" for relation \"{}\" already exists", old.name);
        return Err(duplicate_object(text));
    }
    let mut table = (*old).clone();
    if let Some(trigger) = old.triggers.iter().find(|trigger| trigger.oid == oid) {
        table.put_trigger(TriggerDescriptor { name: to.to_owned(), ..trigger.clone() });
    }
    Catalog::of(cx).update(&old, table)?;
    for child in &old.family.children {
        let below = cx.begin_change(child.table).await?;
        if let Some(part) = below.triggers.iter().find(|part| part.parent == Some(oid)) {
            Box::pin(rename_trigger(cx, child.table, part.oid, to)).await?;
        }
    }
    Ok(())
}

/// Runs ENABLE or DISABLE TRIGGER, including on partitions unless `only`.
pub(super) async fn enable_triggers(
    cx: &mut CatalogEditor<'_>,
    old: &Table,
    which: &Triggers,
    enabled: char,
    only: bool,
) -> SqlResult<()> {
    let ways = [Enabled::Origin, Enabled::Disabled, Enabled::Replica, Enabled::Always];
    let way = ways.into_iter().find(|way| way.letter() == enabled).unwrap_or_default();
    if let Triggers::Named(name) = which
        && old.trigger(name).is_none()
    {
        return Err(no_trigger(old, name));
    }
    let mut table = (**old).clone();
    if *which == Triggers::All {
        let references = old.references.iter().map(|key| key.oid);
        let keys: Vec<u32> = old.foreign_keys.iter().map(|key| key.oid).chain(references).collect();
        if !keys.is_empty() && cx.current_role.bound.is_some() {
            let text = "permission denied: the triggers of a foreign key are system triggers";
            return Err(denied(text).hint("Use TRIGGER USER, or run this as a superuser."));
        }
        table.disabled_foreign_keys = if way == Enabled::Disabled { keys } else { Vec::new() };
    }
    let is_meant = |trigger: &TriggerDescriptor| match which {
        Triggers::All | Triggers::User => true,
        Triggers::Named(name) => trigger.name == *name,
    };
    table.triggers.iter_mut().filter(|t| is_meant(t)).for_each(|t| t.enabled = way);
    Catalog::of(cx).update(old, table)?;
    if only || !old.is_partitioned() {
        return Ok(());
    }
    for child in &old.family.children {
        let below = cx.begin_change(child.table).await?;
        let mut parts = below.triggers.iter().filter(|part| part.parent.is_some());
        if *which == Triggers::All || parts.any(is_meant) {
            Box::pin(enable_triggers(cx, &below, which, enabled, only)).await?;
        }
    }
    Ok(())
}

async fn drop_trigger(cx: &mut DataEditor<'_>, drop: &DropTrigger) -> SqlResult<Vec<Notice>> {
    let found = cx.find_table(&drop.table).await?;
    let Some(found) = found else {
        if !drop.if_exists {
            return Err(SqlError { position: None, ..undefined(&drop.table) });
        }
        let text = undefined(&drop.table).message;
        return Ok(vec![notice(format!("{text}, skipping"))]);
    };
    let name = &drop.name;
    let Some(oid) = found.trigger(name).map(|trigger| trigger.oid) else {
        if !drop.if_exists {
            return Err(no_trigger(&found, name));
        }
        let table = &found.name;
        let text = format!("trigger \"{name}\" for relation \"{table}\" does not exist, skipping");
        return Ok(vec![notice(text)]);
    };
    let table = cx.begin_change(found.id).await?;
    cx.drop_all(vec![ObjectAddress::Part(table, Part::Trigger(oid))], drop.cascade).await
}
