//! DETACH PARTITION.
//!
//! CONCURRENTLY is one transaction too, so no partition is ever left pending. It differs in how it
//! waits for the table's users, and in the check constraint that it leaves.

use sql_catalog::descriptor::family::Bound;
use sql_catalog::partition;
use sql_parse::{AlterAction, AlterTable, ConstraintKind, ConstraintSpec, DetachMode, Name};
use sql_statement::context::{StatementContext, monitoring};
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::{constraint, propagate, trigger};
use crate::catalog::Catalog;
use crate::change::Table;
use crate::recursion::Propagate;

/// Returns the partition that a statement detaches concurrently, if it does.
pub(super) fn concurrently(alter: &AlterTable) -> Option<&Name> {
    match alter.actions.as_slice() {
        [AlterAction::Detach(name, DetachMode::Concurrently)] => Some(name),
        _ => None,
    }
}

/// Resolves the partition, and fails unless it can be detached in this mode.
async fn find(
    cx: &mut StatementContext<'_>,
    parent: &Table,
    name: &Name,
    mode: DetachMode,
) -> SqlResult<Table> {
    let child = cx.stored_table(name).await?;
    let not_ready = |text: String| SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text);
    if mode == DetachMode::Concurrently && parent.family.default_partition().is_some() {
        let text = "cannot detach partitions concurrently when a default partition exists";
        return Err(not_ready(text.to_owned()));
    }
    if parent.family.bound_of(child.id).is_none() {
        let text = format!(
            "relation \"{}\" is not a partition of relation \"{}\"",
            child.name, parent.name
        );
        return Err(SqlError::new(SqlState::UNDEFINED_TABLE, text));
    }
    if mode == DetachMode::Finalize {
        let text = format!("cannot complete detaching partition \"{}\"", child.name);
        return Err(not_ready(text).detail("There's no pending concurrent detach."));
    }
    Ok(child)
}

/// Takes the schema locks of a concurrent DETACH, without making the tables' users queue for long.
pub(super) async fn lock_when_unused(
    cx: &mut StatementContext<'_>,
    parent: &Table,
    name: &Name,
) -> SqlResult<()> {
    cx.check_owns(parent)?;
    let child = find(cx, parent, name, DetachMode::Concurrently).await?;
    cx.check_owns(&child)?;
    let mut ids = vec![parent.id, child.id];
    for key in child.foreign_keys.iter().filter(|key| key.parent.is_some()) {
        if !ids.contains(&key.target) {
            ids.push(key.target);
        }
    }
    let (engine, tables, pid) = (cx.session.engine.clone(), ids.clone(), cx.session.connection_id);
    let users = Box::new(move || monitoring::users_of(engine.clone(), tables.clone(), pid));
    cx.open.catalog.lock_when_unused(&mut cx.open.txn, cx.schema_locks, &ids, users).await
}

/// Runs DETACH PARTITION, which leaves a standalone table.
pub(super) async fn detach(
    cx: &mut StatementContext<'_>,
    parent: &Table,
    name: &Name,
    mode: DetachMode,
) -> SqlResult<()> {
    let child = find(cx, parent, name, mode).await?;
    propagate::check_not_referred(cx, &child).await?;
    let old = cx.begin_change(parent.id).await?;
    let mut table = (*old).clone();
    table.family.children.retain(|other| other.table != child.id);
    Catalog::of(cx).update(&old, table)?;
    let old = cx.begin_change(child.id).await?;
    let mut table = (*old).clone();
    table.family.parents.clear();
    table.family.is_partition = false;
    table.columns.iter_mut().for_each(|column| column.inherited = false);
    table.checks.iter_mut().for_each(|check| check.inherited = false);
    table.indexes.iter_mut().for_each(|index| index.parent = None);
    Catalog::of(cx).update(&old, table)?;
    trigger::detach_triggers(cx, child.id).await?;
    propagate::detach_foreign_keys(cx, child.id).await?;
    if mode == DetachMode::Concurrently {
        Box::pin(keep_bound(cx, parent, &child)).await?;
    }
    Ok(())
}

/// Turns a former partition's range or list into a check constraint, as PostgreSQL 15 does. The
/// rows satisfy it already.
async fn keep_bound(cx: &mut StatementContext<'_>, parent: &Table, child: &Table) -> SqlResult<()> {
    let bound = parent.family.bound_of(child.id).filter(|it| !matches!(it, Bound::Hash { .. }));
    let Some(condition) = bound.and_then(|bound| partition::condition(parent, bound)) else {
        return Ok(());
    };
    let spec = ConstraintSpec {
        name: None,
        kind: ConstraintKind::Check { column: None, expr: sql_parse::as_copied(&condition) },
        deferrable: None,
        not_valid: false,
        nulls_equal: false,
        buckets: 0,
        include: Vec::new(),
        options: Vec::new(),
        no_inherit: false,
    };
    let old = cx.begin_change(child.id).await?;
    let mut table = (*old).clone();
    constraint::add_constraint(cx, &mut table, &spec).await?;
    // An earlier DETACH may have left the same check.
    let added = table.checks.last().map(|check| &check.expr);
    if old.checks.iter().any(|check| check.validated && Some(&check.expr) == added) {
        return Ok(());
    }
    Catalog::of(cx).update(&old, table)?;
    cx.propagate_checks_below(child.id, &mut Vec::new()).await
}
