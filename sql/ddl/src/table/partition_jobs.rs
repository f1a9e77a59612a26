//! Decides whether a change of a partitioned table runs online, and lists the parts of its job
//! (`sql_records::jobs::parts`).

use sql_catalog::descriptor::TableDescriptor;
use sql_records::jobs::Task;
use sql_records::jobs::parts::Part;
use sql_rows::Spans;
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::SqlResult;
use txn::db::{Access, TxnOptions};
use txn::version::Gate;

use super::online::{self, of_check};
use crate::catalog::Catalog;
use crate::change::Table;
use crate::rows;

/// Returns whether every node can run a job with parts.
pub(super) fn are_available(cx: &CatalogEditor<'_>) -> bool {
    cx.session.engine.env.version.is_active(Gate::Definitions5)
}

/// Like [`online::needs_job`], for a partitioned table. Returns it and the tables below it, parents
/// first, under their schema locks.
pub(crate) async fn tables_of_job(
    cx: &mut CatalogEditor<'_>,
    root: &Table,
) -> SqlResult<Option<Vec<Table>>> {
    if !cx.open.alone || !root.is_partitioned() || root.is_temporary() || !are_available(cx) {
        return Ok(None);
    }
    let mut tables = vec![root.clone()];
    let mut missing = rows::FEW + 1;
    // Writers may continue during VALIDATE CONSTRAINT, and must not fail its commit.
    let mut beside = cx.session.engine.db.begin(TxnOptions::default());
    let mut at = 0;
    while let Some(table) = tables.get(at).cloned() {
        at += 1;
        for child in &table.family.children {
            tables.push(cx.begin_change(child.table).await?);
        }
        if missing > 0 && !table.is_partitioned() {
            missing -=
                Spans::of_rows(&table).read(&mut beside, missing, Access::Plain).await?.len();
        }
    }
    // The end of a session would drop a temporary partition under the job.
    let is_lasting = tables.iter().all(|table| !table.is_temporary());
    Ok((missing == 0 && is_lasting).then_some(tables))
}

/// Returns a part for a table whose writers the statement keeps away. An empty one needs no work.
pub(crate) async fn part_of(
    cx: &mut CatalogEditor<'_>,
    table: &TableDescriptor,
    task: Task,
) -> SqlResult<Part> {
    let is_through =
        table.is_partitioned() || !rows::has_more_rows_than(&mut cx.open.txn, table, 0).await?;
    Ok(Part { table: table.id.0, is_through, rows: 0, task: Some(task) })
}

/// Returns the task of validating a table's copy of a constraint of `root`, unless it is valid.
fn validation_of(root: &TableDescriptor, name: &str, table: &TableDescriptor) -> Option<Task> {
    let Some(whole) = root.foreign_keys.iter().find(|key| key.name == name) else {
        return table.checks.iter().find(|it| it.name == name && !it.validated).map(of_check);
    };
    let parent = whole.parent.or(Some(whole.oid));
    let key = table.foreign_keys.iter().find(|it| it.oid == whole.oid || it.parent == parent)?;
    (!key.validated).then_some(Task::ForeignKey(key.oid))
}

/// Runs VALIDATE CONSTRAINT as a job with parts. Returns false, with no effect, if it needs none.
pub(super) async fn validate(
    cx: &mut CatalogEditor<'_>,
    root: &Table,
    name: &str,
) -> SqlResult<bool> {
    let Some(task) = validation_of(root, name, root) else { return Ok(false) };
    let Some(tables) = tables_of_job(cx, root).await? else { return Ok(false) };
    let part = |table: &Table| {
        let task = Some(validation_of(root, name, table)?);
        Some(Part { table: table.id.0, is_through: table.is_partitioned(), rows: 0, task })
    };
    let parts = tables.iter().filter_map(part).collect();
    online::create_job_with_parts(cx, root, name, (task, parts), false).await.map(|_| true)
}

/// Marks a validated foreign key as valid in the partitions that were created during its job. Their
/// writers have obeyed it from the start.
pub(crate) async fn validate_in_new_partitions(
    cx: &mut CatalogEditor<'_>,
    root: &Table,
    oid: u32,
) -> SqlResult<()> {
    let Some(whole) = root.foreign_keys.iter().find(|key| key.oid == oid) else { return Ok(()) };
    for id in Catalog::of(cx).tables_below(root.id).await? {
        let old = cx.follow_change(id).await?;
        if let Some(Task::ForeignKey(own)) = validation_of(root, &whole.name, &old) {
            Catalog::of(cx).edit(&old, |table| {
                table.foreign_keys.iter_mut().for_each(|key| key.validated |= key.oid == own);
            })?;
        }
    }
    Ok(())
}
