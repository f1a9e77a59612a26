//! Keeps jobs and schedules from lending their privileges to another role's triggers.
//!
//! The TRIGGER privilege lets a role attach code to a table that it does not own. A client chooses
//! when to write to that table, but a job would run the code without anybody's action. The same holds for
//! an object that another role puts into the search path of a function that row-level TTL calls.

use std::sync::Arc;

use sql_catalog::descriptor::rights::{EVERYBODY, Privileges};
use sql_catalog::descriptor::trigger::{Enabled, Event, TriggerDescriptor};
use sql_catalog::descriptor::{Descriptor, TableDescriptor};
use sql_plan::{Expr, Node, Plan};
use sql_planner::bind::bind_trigger_condition;
use sql_values::error::{SqlError, SqlResult};

use super::authority::{denied, name_in_errors, noun};
use super::restricted::{Restriction, trusts};
use crate::context::StatementContext;

fn refusal(table: &TableDescriptor, trigger: &TriggerDescriptor) -> SqlError {
    let trigger = &trigger.name;
    let table = &table.name;
    denied(format!("a job cannot fire trigger \"{trigger}\" on table \"{table}\""))
}

/// True if the role is trusted, or owns the table that the job was told to write.
async fn is_accepted(
    cx: &mut StatementContext<'_>,
    role: u32,
    table: &TableDescriptor,
) -> SqlResult<bool> {
    Ok(trusts(cx, role).await?
        || cx.bounds_of(role).await?.is_none_or(|role| role.owns(&table.rights.own)))
}

/// Begins the restricted mode if a trigger's function must run as its `owner` or as the trigger's
/// creator.
pub(in crate::context) async fn for_trigger<'a>(
    cx: &mut StatementContext<'a>,
    (table, trigger): (&TableDescriptor, &TriggerDescriptor),
    owner: u32,
    is_security_definer: bool,
) -> SqlResult<Option<Box<Restriction<'a>>>> {
    if is_security_definer {
        // The function has its owner's privileges for every caller.
        return match trusts(cx, owner).await? {
            true => Ok(None),
            false => Restriction::begin(cx, owner).await.map(Some),
        };
    }
    let job = cx.current_role().await?.bound;
    // The creator comes first, because it has chosen the function, the arguments and the table.
    for author in trigger.creator.into_iter().chain([owner]) {
        if trusts(cx, author).await? {
            continue;
        }
        // Otherwise the switch would give the job privileges that it does not have.
        if job.as_ref().is_none_or(|job| job.may_become(author)) {
            return Restriction::begin(cx, author).await.map(Some);
        }
        if is_accepted(cx, author, table).await? {
            continue;
        }
        return Err(match author == owner {
            true => refusal(table, trigger)
                .detail(
                    "Its function belongs to another role, which would gain the job's privileges.",
                )
                .hint("Give the function to the table's owner, or make it SECURITY DEFINER."),
            false => refusal(table, trigger)
                .detail("Another role has created it, and would gain the job's privileges.")
                .hint("Create the trigger again as the table's owner."),
        });
    }
    Ok(None)
}

/// Fails with 42501 if a function's body, under row-level TTL, has found code that another role may
/// have put into its search path: a function, or a relation or type in the schema `$user`.
pub(in crate::context) async fn check_names(
    cx: &mut StatementContext<'_>,
    plan: &Plan,
) -> SqlResult<()> {
    let user = cx.session.identity.name(cx.session.settings.present()).to_owned();
    for need in plan.required_privileges() {
        // The job's own statement has only the bound expressions that the table's owner has chosen.
        if !cx.calls.is_nested() && !need.is_inlined {
            continue;
        }
        let Some(object) = cx.open.catalog.known_by_id(need.table).cloned() else { continue };
        let owner = match need.routine {
            Some(oid) if object.routine(oid).is_some_and(|it| it.is_definer()) => continue,
            Some(oid) => object.rights.of_routine(oid).owner,
            None if object.schema == user && !object.is_routine_group() => object.rights.own.owner,
            None => continue,
        };
        if !trusts(cx, owner).await? {
            let kind = noun(&object);
            let name = name_in_errors(&object);
            return Err(denied(format!(
                "row-level TTL cannot use {kind} {}.{name}",
                object.schema
            ))
            .detail("It belongs to another role, which would gain the job's privileges.")
            .hint("Drop it, or give it to the table's owner."));
        }
    }
    Ok(())
}

/// Checks the WHEN conditions that a plan may evaluate.
pub(in crate::context) async fn check_plan(
    cx: &mut StatementContext<'_>,
    plan: &Plan,
) -> SqlResult<()> {
    let events: &[Event] = match &plan.root {
        Node::Delete(_) if plan.ctes.is_empty() => &[Event::Delete],
        // An upsert updates rows, and an update may move them between partitions.
        _ => &[Event::Insert, Event::Update, Event::Delete],
    };
    let is_modification = |node: &Node| node.contains(&Node::is_modification);
    if !plan.ctes.iter().chain([&plan.root]).any(is_modification) {
        return Ok(());
    }
    for (id, _) in &plan.tables {
        let table = cx.open.catalog.known_by_id(*id).and_then(Descriptor::relation);
        let Some(table) = table.cloned() else { continue };
        for trigger in table.triggers.iter().filter(|it| it.enabled != Enabled::Disabled) {
            if events.iter().any(|event| trigger.events.has(*event)) {
                check_condition(cx, &table, trigger).await?;
            }
        }
    }
    Ok(())
}

/// A WHEN condition is part of the job's statement, so it cannot run as another role. Fails with
/// 42501 if it calls a user-defined or volatile function that another role may have chosen.
pub(in crate::context) async fn check_condition(
    cx: &mut StatementContext<'_>,
    table: &Arc<TableDescriptor>,
    trigger: &TriggerDescriptor,
) -> SqlResult<()> {
    let Some(text) = &trigger.condition else { return Ok(()) };
    let condition = cx.bind_with(&[], |env| bind_trigger_condition(table, text, env)).await?;
    let mut authors = Vec::new();
    if let Expr::Guarded(_, needs) = &condition {
        for (id, oid) in needs.iter().filter_map(|need| Some((need.table, need.routine?))) {
            let group = cx.open.catalog.descriptor_by_id(&mut cx.open.txn, id).await?;
            authors.extend(group.map(|group| group.rights.of_routine(oid).owner));
        }
    }
    if authors.is_empty() && !condition.is_volatile() && !condition.waits() {
        return Ok(());
    }
    authors.extend(trigger.creator);
    // A partition has copies of its ancestors' triggers.
    let mut next = Some(table.clone());
    while let Some(level) = next.take() {
        let grants = level.rights.own.grants.iter().flatten();
        let holders = grants.filter(|grant| grant.privileges.has(Privileges::TRIGGER));
        authors.extend(holders.map(|grant| grant.grantee));
        if let Some(parent) = level.family.parents.first().filter(|_| trigger.parent.is_some()) {
            next = cx.open.catalog.table_by_id(&mut cx.open.txn, *parent).await?;
        }
    }
    for author in authors {
        if author == EVERYBODY || !is_accepted(cx, author, table).await? {
            return Err(refusal(table, trigger)
                .detail("Its WHEN condition calls a function that another role may have chosen.")
                .hint("Move the condition into the trigger's function."));
        }
    }
    Ok(())
}
