//! Which transactions a schema change has to wait for.

use sql_catalog::descriptor::{Descriptor, ObjectKind, TableId};
use sql_catalog_store::level::Level;
use sql_parse::{
    AlterAction, AlterTable, ConstraintKind, CreateIndex, Ddl, DetachMode, Name, Refresh,
};
use sql_statement::context::editor::CatalogEditor;
use sql_statement::context::monitoring;
use sql_values::error::SqlResult;

use crate::catalog::Catalog;
use crate::checks::partition::has_complete_indexes;

/// Prefixes of the storage parameters that no statement depends on.
const PASSIVE_OPTIONS: [&str; 6] =
    ["fillfactor", "autovacuum_", "log_autovacuum_", "vacuum_", "toast", "parallel_workers"];

/// Returns the level at which a statement changes existing descriptors. The catalog refuses a write
/// that exceeds it.
pub(crate) async fn of(cx: &mut CatalogEditor<'_>, change: &Ddl) -> SqlResult<Level> {
    Ok(match change {
        Ddl::Grant(_) | Ddl::Revoke(_) | Ddl::CreatePublication(_) | Ddl::AlterPublication(_) => {
            Level::Privileges
        }
        // Such a table changes others only by referring to them.
        Ddl::CreateTable(create) if create.partition_of.is_none() && create.inherits.is_empty() => {
            Level::Writes
        }
        Ddl::AlterTable(alter) if alter.actions.iter().all(adds_foreign_key) => Level::Writes,
        Ddl::AlterTable(alter) => of_alter_table(cx, alter).await?,
        // `inherit::begin_change_of_parent` chooses the level for the parents.
        Ddl::CreateTable(create) if create.partition_of.is_none() => Level::Writes,
        Ddl::CreateIndex(create) => of_new_index(cx, create).await?,
        Ddl::CreateTrigger(_) => Level::Writes,
        Ddl::Refresh(refresh) => of_refresh(cx, refresh).await?,
        _ => Level::Structure,
    })
}

/// Locks objects at a level without making their users queue behind a long transaction. It is for
/// changes that block nobody in PostgreSQL. The caller has checked its privileges.
pub(crate) async fn lock_when_unused(
    cx: &mut CatalogEditor<'_>,
    ids: &[TableId],
    level: Level,
) -> SqlResult<()> {
    let engine = cx.session.engine.clone();
    let pid = cx.session.connection_id;
    let only_writers = level != Level::Structure;
    let users = Box::new(move |id| monitoring::users_of(engine.clone(), id, only_writers, pid));
    cx.open.catalog.lock_when_unused(&mut cx.open.txn, cx.schema_locks, ids, level, users).await
}

/// Like [`lock_when_unused`], for one object at the statement's level.
pub(crate) async fn lock_one_when_unused(cx: &mut CatalogEditor<'_>, id: TableId) -> SqlResult<()> {
    let level = cx.open.catalog.change_level();
    match level {
        Level::Privileges => Ok(()),
        _ => Box::pin(lock_when_unused(cx, &[id], level)).await,
    }
}

/// Locks a type for a change that its users need not wait for, and makes the statement's further
/// changes use the level for them. DDL that copies the type counts as a writer of it, and waits.
pub(crate) async fn begin_passive_change_of_type(
    cx: &mut CatalogEditor<'_>,
    id: TableId,
) -> SqlResult<Descriptor> {
    cx.open.catalog.set_change_level(Level::Writes);
    let old = cx.begin_object_change(id).await?;
    cx.open.catalog.set_change_level(Level::Privileges);
    Ok(old)
}

pub(crate) fn adds_foreign_key(action: &AlterAction) -> bool {
    matches!(action, AlterAction::AddConstraint(added) if matches!(added.kind, ConstraintKind::ForeignKey { .. }))
}

fn is_passive(action: &AlterAction) -> bool {
    match action {
        AlterAction::Nothing | AlterAction::TuneColumn { .. } | AlterAction::Cluster(_) => true,
        AlterAction::Options { options, .. } => {
            options.iter().all(|(name, _)| PASSIVE_OPTIONS.iter().any(|it| name.starts_with(it)))
        }
        _ => false,
    }
}

async fn of_alter_table(cx: &mut CatalogEditor<'_>, alter: &AlterTable) -> SqlResult<Level> {
    let actions = alter.actions.as_slice();
    let sets_rules = |action: &AlterAction| {
        matches!(action, AlterAction::EnableTriggers { .. }) || adds_foreign_key(action)
    };
    if actions.iter().all(sets_rules) {
        return Ok(Level::Writes);
    }
    Ok(match actions {
        [AlterAction::ValidateConstraint(_)] => {
            // Writers already obey the constraint, so no transition is needed.
            cx.open.change = None;
            Level::Privileges
        }
        [AlterAction::Attach { .. }] => of_attach(cx, &alter.name).await?,
        [AlterAction::Detach(_, DetachMode::Concurrently | DetachMode::Finalize)] => {
            // The users of the parent no longer see a partition that is leaving.
            let parent = cx.find_table(&alter.name).await?;
            match parent.and_then(|parent| parent.family.leaving()) {
                Some(_) => Level::Privileges,
                None => Level::Structure,
            }
        }
        // ALTER INDEX is parsed as ALTER TABLE.
        [AlterAction::Options { options, .. }]
            if options.iter().all(|(name, _)| name != "zone")
                && cx.find_table(&alter.name).await?.is_none() =>
        {
            Level::Privileges
        }
        [AlterAction::Rename(_)] if cx.find_table(&alter.name).await?.is_none() => {
            Level::Privileges
        }
        _ if actions.iter().all(is_passive) && cx.find_table(&alter.name).await?.is_some() => {
            // No job is needed, and the rows that are read to decide on one could change.
            cx.open.change = None;
            Level::Privileges
        }
        _ => Level::Structure,
    })
}

async fn of_new_index(cx: &mut CatalogEditor<'_>, create: &CreateIndex) -> SqlResult<Level> {
    let Some(table) = cx.find_table(&create.table).await? else {
        return Ok(Level::Structure);
    };
    if table.is_partitioned() {
        // A statement that is about to be denied must not lease the partitions.
        cx.current_role.check_owns(&table)?;
        if !Catalog::of(cx).check(|objects| Ok(has_complete_indexes(objects, &table))).await? {
            return Ok(Level::Structure);
        }
    }
    let rewrites = !is_on_columns(create) && table.is_temporary();
    Ok(if rewrites { Level::Structure } else { Level::Writes })
}

fn is_on_columns(create: &CreateIndex) -> bool {
    create.predicate.is_none() && create.parts.iter().all(|part| part.column.is_some())
}

/// `partition::attach` locks the new partition and a default one at their own levels.
async fn of_attach(cx: &mut CatalogEditor<'_>, parent: &Name) -> SqlResult<Level> {
    let parent = cx.find_table(parent).await?.filter(|it| it.is_partitioned());
    // The writers of a global key must know all partitions.
    Ok(if parent.is_some_and(|it| !it.has_global_keys()) {
        Level::Privileges
    } else {
        Level::Structure
    })
}

async fn of_refresh(cx: &mut CatalogEditor<'_>, refresh: &Refresh) -> SqlResult<Level> {
    let found = cx.find_table(&refresh.name).await?;
    let view = found.as_ref().filter(|found| found.object_kind() == ObjectKind::MaterializedView);
    let is_populated = view.and_then(|view| view.view()).is_some_and(|view| view.populated);
    let changes_only_rows = refresh.concurrently && refresh.with_data && is_populated;
    Ok(if changes_only_rows { Level::Writes } else { Level::Structure })
}
