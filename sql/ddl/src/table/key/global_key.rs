//! Admits and validates global keys, which `sql_exec::write::global_key` enforces on writers.
//!
//! The attached parts of a key share no value. A part is compared with the others when it joins,
//! under its partition's schema lock, which keeps away the writers of all partitions.

use sql_catalog::descriptor::family::{KeySource, Strategy};
use sql_catalog::descriptor::{ColumnId, IndexDescriptor, TableDescriptor, TableId};
use sql_catalog_store::store::concurrent_change;
use sql_statement::context::editor::DataEditor;
use sql_statement::context::{quote, quoted};
use sql_values::error::SqlResult;

use super::check_covers;
use crate::catalog::Catalog;
use crate::change::{self, Table};
use crate::checks::partition::cannot;
use crate::columns::column_name;
use crate::rows::duplicated_key;
use crate::table::violation;

const SEVERAL_LEVELS: &str = "span several levels of partitions";

/// Fails with 0A000 unless a new unique index covers the partition key, or can be a global key.
///
/// A dump adds the key to `only` the parent. That form needs no regions, because a database keeps
/// its global keys when it loses its regions, and a dump must restore into any database.
pub(crate) async fn check_new(
    catalog: &mut Catalog<'_>,
    table: &TableDescriptor,
    index: &IndexDescriptor,
    only: bool,
) -> SqlResult<()> {
    let what = if index.primary { "PRIMARY KEY" } else { "UNIQUE" };
    let Err(uncovered) = check_covers(table, &index.key, what) else { return Ok(()) };
    let is_list = table.family.partitioning.as_ref().is_some_and(|by| {
        by.strategy == Strategy::List
            && by.key.iter().all(|it| matches!(it.of, KeySource::Column(_)))
    });
    if !is_list
        || !only
            && sql_catalog_store::regions::read(catalog.txn, catalog.store.database())
                .await?
                .is_none()
    {
        return Err(uncovered);
    }
    match () {
        () if table.family.is_partition => Err(cannot(SEVERAL_LEVELS)),
        () if !index.unique => Err(cannot("be deferrable")),
        () if index.nulls_equal => Err(cannot("have NULLS NOT DISTINCT")),
        () => check_columns(table, index),
    }
}

/// Returns whether a new index of a partitioned table is a global key.
pub(crate) fn is_global(table: &TableDescriptor, index: &IndexDescriptor) -> bool {
    index.unique && check_covers(table, &index.key, "UNIQUE").is_err()
}

/// A schema change of one partition could otherwise give its rows new values.
fn check_columns(table: &TableDescriptor, index: &IndexDescriptor) -> SqlResult<()> {
    let is_computed = |(id, _): &(ColumnId, bool)| {
        table.position(*id).is_some_and(|at| table.columns[at].generated.is_some())
    };
    match index.key.iter().any(is_computed) {
        true => Err(cannot("have an expression, a predicate or a generated column")),
        false => Ok(()),
    }
}

/// Fails unless the global keys of both tables let `child` become a partition of `parent`.
pub(crate) fn check_new_partition(
    catalog: &Catalog<'_>,
    parent: &TableDescriptor,
    child: &TableDescriptor,
) -> SqlResult<()> {
    if child.has_global_keys() {
        return Err(cannot(SEVERAL_LEVELS));
    }
    // The key was added after the statement had chosen its lock, so writers would miss the partition.
    if parent.has_global_keys() && !catalog.store.has_exclusive_use(parent.id) {
        return Err(concurrent_change());
    }
    Ok(())
}

/// If `whole` is a global key, fails with 23505 if `child` shares a value with another of its parts.
pub(crate) async fn check_part(
    cx: &mut DataEditor<'_>,
    parent: &Table,
    whole: &IndexDescriptor,
    child: TableId,
) -> SqlResult<()> {
    if parent.global_keys().all(|key| key.oid != whole.oid) {
        return Ok(());
    }
    if let Some(dry_run) = change::dry_run(cx.open, child) {
        // A job compares no rows of different partitions.
        dry_run.is_beyond_jobs = true;
        return Ok(());
    }
    let child = cx.begin_change(child).await?;
    if child.is_partitioned() {
        return Err(cannot(SEVERAL_LEVELS));
    }
    let Some(part) = child.part_of(whole) else { return Ok(()) };
    check_columns(&child, part)?;
    let own = quoted(&child);
    if parent.family.leaving() == Some(child.id)
        || cx.first_row("1", &format!("only {own}")).await?.is_none()
    {
        return Ok(());
    }
    let names: Vec<_> = whole.key.iter().map(|(id, _)| quote(column_name(parent, *id))).collect();
    let names = names.join(", ");
    let others: Vec<_> =
        parent.family.present().map(|it| it.table).filter(|id| *id != child.id).collect();
    for other in others {
        let other = Catalog::of(cx).table_by_id(other).await?;
        let Some(other) = other.filter(|other| other.part_of(whole).is_some()) else { continue };
        let other = quoted(&other);
        let text = format!("only {own} a join only {other} b using ({names})");
        if let Some(values) = violation::find(cx, &names, &text).await? {
            return Err(duplicated_key(parent, whole, &values));
        }
    }
    Ok(())
}

/// Validates the global keys of `old` again that have a column whose values were converted.
pub(crate) async fn check_converted(
    cx: &mut DataEditor<'_>,
    old: &Table,
    column: &str,
) -> SqlResult<()> {
    if !old.has_global_keys() {
        return Ok(());
    }
    let table = cx.begin_change(old.id).await?;
    for index in &table.indexes {
        if index.key.iter().any(|(id, _)| column_name(&table, *id) == column) {
            for child in &table.family.children {
                check_part(cx, &table, index, child.table).await?;
            }
        }
    }
    Ok(())
}
