//! DETACH PARTITION.
//!
//! CONCURRENTLY is two transactions, and neither blocks the parent's users (CHILDREN-5). If the
//! second does not commit, the partition stays hidden until FINALIZE or another DETACH.

use sql_catalog::descriptor::family::Bound;
use sql_catalog::partition;
use sql_catalog_store::level::Level;
use sql_parse::{AlterAction, AlterTable, ConstraintKind, DetachMode, Name};
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::{constraint, online, propagate, trigger};
use crate::catalog::Catalog;
use crate::change::Table;
use crate::checks::partition::check_none_leaving;
use crate::columns::plain_constraint;
use crate::level;
use crate::recursion::Propagate;

/// Returns the partition that a statement detaches concurrently, if it does.
pub(crate) fn concurrently(alter: &AlterTable) -> Option<&Name> {
    match alter.actions.as_slice() {
        [AlterAction::Detach(name, DetachMode::Concurrently)] => Some(name),
        _ => None,
    }
}

/// Resolves a partition of `parent`.
async fn find(cx: &mut CatalogEditor<'_>, parent: &Table, name: &Name) -> SqlResult<Table> {
    let child = cx.stored_table(name).await?;
    if parent.family.bound_of(child.id).is_none() {
        let text = format!(
            "relation \"{}\" is not a partition of relation \"{}\"",
            child.name, parent.name
        );
        return Err(SqlError::new(SqlState::UNDEFINED_TABLE, text));
    }
    Ok(child)
}

/// Fails with 55000 if the mode does not apply.
fn check_mode(parent: &Table, child: &Table, mode: DetachMode) -> SqlResult<()> {
    let text = match mode {
        DetachMode::Concurrently if parent.family.default_partition().is_some() => {
            "cannot detach partitions concurrently when a default partition exists".to_owned()
        }
        DetachMode::Finalize if parent.family.leaving() != Some(child.id) => {
            format!("cannot complete detaching partition \"{}\"", child.name)
        }
        _ => return Ok(()),
    };
    Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text))
}

/// Fails with 23503 if the partition's rows are referenced through its parent. The referencing
/// tables are kept from writers, whose rows would otherwise invalidate the search.
async fn check_not_referred(
    cx: &mut DataEditor<'_>,
    parent: &Table,
    child: &Table,
) -> SqlResult<()> {
    if !cx.open.catalog.has_exclusive_use(parent.id) {
        for reference in &parent.references {
            Box::pin(level::lock_when_unused(cx, &[reference.table], Level::Writes)).await?;
        }
    }
    propagate::check_not_referred(cx, child).await
}

/// Runs the first transaction of DETACH CONCURRENTLY, which hides the partition from new plans.
pub(crate) async fn hide(cx: &mut DataEditor<'_>, alter: &AlterTable) -> SqlResult<()> {
    // The second transaction reports any other kind of relation.
    let found = cx.find_table(&alter.name).await?;
    let found = found.filter(|table| table.is_partitioned());
    let (Some(found), Some(name)) = (found, concurrently(alter)) else { return Ok(()) };
    cx.open.catalog.set_change_level(Level::Privileges);
    let parent = cx.begin_change(found.id).await?;
    online::check_no_validation(cx, parent.id).await?;
    let child = find(cx, &parent, name).await?;
    cx.current_role.check_owns(&child)?;
    check_mode(&parent, &child, DetachMode::Concurrently)?;
    if parent.family.leaving() == Some(child.id) {
        return Ok(());
    }
    Catalog::of(cx).check(|objects| check_none_leaving(objects, &parent)).await?;
    check_not_referred(cx, &parent, &child).await?;
    let mut table = (*parent).clone();
    table.family.children.iter_mut().for_each(|it| it.is_leaving = it.table == child.id);
    table.family.departures += 1;
    Catalog::of(cx).update(&parent, table)
}

/// Takes the schema locks of DETACH CONCURRENTLY or FINALIZE, without making users queue for long.
pub(super) async fn lock_when_unused(
    cx: &mut CatalogEditor<'_>,
    parent: &Table,
    alter: &AlterTable,
) -> SqlResult<()> {
    let [AlterAction::Detach(name, mode @ (DetachMode::Concurrently | DetachMode::Finalize))] =
        alter.actions.as_slice()
    else {
        return Ok(());
    };
    cx.current_role.check_owns(parent)?;
    let child = find(cx, parent, name).await?;
    cx.current_role.check_owns(&child)?;
    check_mode(parent, &child, *mode)?;
    let is_visible = parent.family.leaving() != Some(child.id);
    if is_visible {
        Catalog::of(cx).check(|objects| check_none_leaving(objects, parent)).await?;
    }
    let mut ids = Vec::from_iter(is_visible.then_some(parent.id));
    ids.push(child.id);
    ids.extend(Catalog::of(cx).tables_below(child.id).await?);
    level::lock_when_unused(cx, &ids, Level::Structure).await?;
    for key in child.foreign_keys.iter().filter(|key| key.parent.is_some()) {
        level::lock_when_unused(cx, &[key.target], Level::Writes).await?;
    }
    Ok(())
}

/// Runs DETACH PARTITION, which leaves a standalone table.
pub(super) async fn detach(
    cx: &mut DataEditor<'_>,
    parent: &Table,
    name: &Name,
    mode: DetachMode,
) -> SqlResult<()> {
    let child = find(cx, parent, name).await?;
    check_mode(parent, &child, mode)?;
    check_not_referred(cx, parent, &child).await?;
    let old = cx.begin_change(parent.id).await?;
    Catalog::of(cx).edit(&old, |it| it.family.children.retain(|other| other.table != child.id))?;
    let outer = cx.open.catalog.set_change_level(Level::Structure);
    let old = cx.begin_change(child.id).await?;
    let mut table = (*old).clone();
    table.family.parents.clear();
    table.family.is_partition = false;
    table.columns.iter_mut().for_each(|column| column.inherited = false);
    table.checks.iter_mut().for_each(|check| check.inherited = false);
    table.indexes.iter_mut().chain(&mut table.building).for_each(|index| index.parent = None);
    Catalog::of(cx).update(&old, table)?;
    trigger::detach_triggers(cx, child.id).await?;
    propagate::detach_foreign_keys(cx, child.id).await?;
    if mode != DetachMode::Plain {
        Box::pin(keep_bound(cx, parent, &child)).await?;
    }
    cx.open.catalog.set_change_level(outer);
    Ok(())
}

/// Turns a former partition's range or list into a check constraint, as PostgreSQL 15 does. The
/// rows satisfy it already.
async fn keep_bound(cx: &mut DataEditor<'_>, parent: &Table, child: &Table) -> SqlResult<()> {
    let bound = parent.family.bound_of(child.id).filter(|it| !matches!(it, Bound::Hash { .. }));
    let Some(condition) = bound.and_then(|bound| partition::condition(parent, bound)) else {
        return Ok(());
    };
    let expr = sql_parse::as_copied(&condition);
    let spec = plain_constraint(None, ConstraintKind::Check { column: None, expr });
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
