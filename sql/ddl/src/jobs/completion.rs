//! The descriptor changes that end a job: publishing its result, or undoing its statement. Each
//! covers all parts of a job in one transaction (JOB-PARTS-2).

use sql_catalog::descriptor::{ColumnDescriptor, Descriptor, TableId};
use sql_catalog_store::level::Level;
use sql_catalog_store::staging::{self, change_log_of};
use sql_records::jobs::{Job, Task};
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_values::error::{SqlResult, SqlState};

use super::backfill::{Constraint, building_of, constraint_of, gone, not_null_of};
use super::transition;
use crate::catalog::Catalog;
use crate::change::{self, Table};
use crate::checks::partition::has_complete_indexes;
use crate::columns::column;
use crate::level;
use crate::recursion::Propagate;
use crate::table::{foreign_key, index, partition_jobs, recompute};

/// Acquires a table's schema lock. Returns `None` if the table was dropped.
async fn lock(cx: &mut CatalogEditor<'_>, id: TableId) -> SqlResult<Option<Table>> {
    match cx.follow_change(id).await {
        Err(error) if error.state == SqlState::UNDEFINED_TABLE => Ok(None),
        table => table.map(Some),
    }
}

/// Takes the schema locks of the job's tables without making their users queue for long.
async fn lock_when_unused(cx: &mut CatalogEditor<'_>, parts: &[Job]) -> SqlResult<()> {
    let mut ids: Vec<TableId> = parts.iter().map(Job::current_table).collect();
    if parts.len() > 1 {
        // A dropped partition has no lock.
        let mut existing = Vec::new();
        for id in ids {
            existing.extend(Catalog::of(cx).table_by_id(id).await?.map(|_| id));
        }
        ids = existing;
    }
    let level = cx.open.catalog.change_level();
    match Box::pin(level::lock_when_unused(cx, &ids, level)).await {
        Err(error) if error.state == SqlState::UNDEFINED_TABLE => Ok(()),
        locked => locked,
    }
}

/// Returns the level of a job's completion.
async fn level_of(catalog: &mut Catalog<'_>, job: &Job) -> SqlResult<Level> {
    Ok(match job.task {
        Some(Task::Check(_)) if not_null_of(job).is_some() => Level::Structure,
        Some(Task::ForeignKey(_) | Task::Check(_)) if !job.adds => Level::Privileges,
        Some(Task::Index(_)) if !job.parts.is_empty() => {
            // The partitions get all indexes that they lack, which may include a primary key.
            let Some(root) = catalog.table_by_id(job.key().table).await? else {
                return Err(gone(job));
            };
            let is_complete = catalog.check(|all| Ok(has_complete_indexes(all, &root))).await?;
            if is_complete { Level::Writes } else { Level::Structure }
        }
        Some(Task::ForeignKey(_) | Task::Index(_) | Task::Check(_)) => Level::Writes,
        _ => Level::Structure,
    })
}

/// Finishes a job by publishing its index, validated constraint or new schema.
#[txn::boxed]
pub async fn complete_job(cx: &mut DataEditor<'_>, job: &Job) -> SqlResult<()> {
    let level = level_of(&mut Catalog::of(cx), job).await?;
    cx.open.catalog.set_change_level(level);
    let parts = job.of_each_table();
    if level == Level::Writes || matches!(job.task, Some(Task::Transition(_) | Task::Index(_))) {
        lock_when_unused(cx, &parts).await?;
    }
    let root = lock(cx, job.key().table).await?.ok_or_else(|| gone(job))?;
    match &parts[0].task {
        Some(Task::Transition(left)) => {
            let mut tables = Vec::new();
            for part in &parts {
                tables.push(lock(cx, part.current_table()).await?.ok_or_else(|| gone(job))?);
            }
            Box::pin(transition::complete_transition(cx, &tables, &left.text)).await?;
        }
        Some(Task::Recompute(work)) => {
            Box::pin(recompute::recompute(cx, &root, &work.columns)).await?;
        }
        _ => Box::pin(publish_parts(cx, &root, &parts)).await?,
    }
    parts.iter().try_for_each(|part| drop_change_log(&mut Catalog::of(cx), part))
}

/// Publishes an index or a constraint in each table of a job.
async fn publish_parts(cx: &mut DataEditor<'_>, root: &Table, parts: &[Job]) -> SqlResult<()> {
    if !publish(&mut Catalog::of(cx), root, &parts[0])? {
        return Err(gone(&parts[0]));
    }
    for part in &parts[1..] {
        // A partition may have been dropped, or have been detached and then lost its part.
        if let Some(old) = lock(cx, part.current_table()).await? {
            publish(&mut Catalog::of(cx), &old, part)?;
        }
    }
    match parts[0].task {
        Some(Task::Index(_)) if root.is_partitioned() => {
            // This reaches the partitions that are new, or had a matching index.
            change::enter(cx).await?;
            cx.propagate_below(root.id, &mut Vec::new()).await
        }
        Some(Task::ForeignKey(oid)) if root.is_partitioned() => {
            partition_jobs::validate_in_new_partitions(cx, root, oid).await
        }
        _ => Ok(()),
    }
}

/// Makes a table's new index readable, or its constraint valid. Returns false if that was dropped.
fn publish(catalog: &mut Catalog<'_>, old: &Table, job: &Job) -> SqlResult<bool> {
    let mut table = (**old).clone();
    match (building_of(job, old), constraint_of(job, old)) {
        (Some(at), _) => table.indexes.push(table.building.remove(at)),
        (_, Some(Constraint::Check(at))) => match not_null_of(job) {
            Some(name) => {
                table.checks.remove(at);
                let at = old.position(column(old, name)?.id).unwrap_or_default();
                table.columns[at].not_null = true;
            }
            None => table.checks[at].validated = true,
        },
        (_, Some(Constraint::ForeignKey(at))) => table.foreign_keys[at].validated = true,
        (None, None) => return Ok(false),
    }
    catalog.update(old, table).map(|()| true)
}

/// Drops the job's change log in its current table, if that has one (`rebuild`).
pub(super) fn drop_change_log(catalog: &mut Catalog<'_>, job: &Job) -> SqlResult<()> {
    let log = change_log_of(job.id);
    // A job with a log has locked its table by now.
    let known = catalog.store.known_by_id(job.current_table());
    let known = known.and_then(Descriptor::relation).cloned();
    let Some(old) = known.filter(|old| old.layout.change_logs.contains(&log)) else {
        return Ok(());
    };
    let mut table = (*old).clone();
    table.layout.change_logs.retain(|other| *other != log);
    catalog.drop_index(&old, log)?;
    catalog.store.update(catalog.txn, &old, table)
}

/// Gives up what the job's checkpoint keeps: unpublished indexes, and the table's history.
pub(super) fn release_checkpoint(cx: &mut CatalogEditor<'_>, job: &Job) -> SqlResult<()> {
    let Some(checkpoint) = &job.progress.checkpoint else { return Ok(()) };
    staging::release(&cx.session.engine.leases, &mut cx.open.txn, checkpoint.staging)
}

/// Undoes any remaining effects of the job's statement.
#[txn::boxed]
pub async fn revert_job(cx: &mut DataEditor<'_>, job: &Job) -> SqlResult<()> {
    release_checkpoint(cx, job)?;
    if !job.adds && !matches!(job.task, Some(Task::Index(_))) {
        return Ok(());
    }
    let parts = job.of_each_table();
    if matches!(job.task, Some(Task::Transition(_))) {
        lock_when_unused(cx, &parts).await?;
    }
    for part in parts {
        if let Some(old) = lock(cx, part.current_table()).await? {
            undo_statement(cx, &old, &part).await?;
            drop_change_log(&mut Catalog::of(cx), &part)?;
        }
    }
    Ok(())
}

async fn undo_statement(cx: &mut DataEditor<'_>, old: &Table, job: &Job) -> SqlResult<()> {
    if let Some(Task::Column(_) | Task::Transition(_)) = job.task {
        return transition::revert_transition(cx, old).await;
    }
    match (building_of(job, old), constraint_of(job, old)) {
        (Some(at), _) => index::remove_index(cx, old, old.building[at].id).await,
        (_, Some(Constraint::Check(at))) => {
            let mut table = (**old).clone();
            table.checks.remove(at);
            let is_pending =
                |it: &&mut ColumnDescriptor| !it.not_null && not_null_of(job) == Some(&*it.name);
            table.columns.iter_mut().filter(is_pending).for_each(|it| it.not_null_name = None);
            Catalog::of(cx).update(old, table)
        }
        (_, Some(Constraint::ForeignKey(at))) => {
            foreign_key::remove_foreign_key(cx, old.id, old.foreign_keys[at].oid, |_| false).await
        }
        (None, None) => Ok(()),
    }
}
