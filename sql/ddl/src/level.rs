//! Which transactions a schema change has to wait for.

use sql_catalog::descriptor::ObjectKind;
use sql_parse::{AlterAction, AlterTable, ConstraintKind, CreateIndex, Ddl, Refresh};
use sql_schema::level::Level;
use sql_values::error::SqlResult;
use txn::db::Isolation;
use txn::version::Gate;

use crate::changer::SchemaChanger;

/// Prefixes of the storage parameters that no statement depends on.
const PASSIVE_OPTIONS: [&str; 6] =
    ["fillfactor", "autovacuum_", "log_autovacuum_", "vacuum_", "toast", "parallel_workers"];

/// Returns the level at which a statement changes existing descriptors. The catalog refuses a write
/// that exceeds it.
pub(crate) async fn of(changer: &mut SchemaChanger<'_>, change: &Ddl) -> SqlResult<Level> {
    Ok(match change {
        Ddl::Grant(_) | Ddl::Revoke(_) => Level::Privileges,
        // Such a table changes others only by referring to them.
        Ddl::CreateTable(create) if create.partition_of.is_none() && create.inherits.is_empty() => {
            Level::Writes
        }
        Ddl::AlterTable(alter) if alter.actions.iter().all(adds_foreign_key) => Level::Writes,
        _ if !has_narrow_levels(changer) => Level::Structure,
        Ddl::AlterTable(alter) => of_alter_table(changer, alter).await?,
        Ddl::CreateIndex(create) => of_new_index(changer, create).await?,
        Ddl::CreateTrigger(_) => Level::Writes,
        Ddl::Refresh(refresh) => of_refresh(changer, refresh).await?,
        _ => Level::Structure,
    })
}

/// Returns whether all nodes know which changes the weaker levels permit. An earlier release would
/// read a new index at a snapshot in which it is empty.
fn has_narrow_levels(changer: &SchemaChanger<'_>) -> bool {
    changer.cx.open.txn.version().is_active(Gate::ScopedLocks)
}

/// Returns the level at which a job publishes an index or a validated constraint.
pub(crate) fn of_finished_build(changer: &SchemaChanger<'_>) -> Level {
    if has_narrow_levels(changer) { Level::Writes } else { Level::Structure }
}

pub(crate) fn adds_foreign_key(action: &AlterAction) -> bool {
    matches!(action, AlterAction::AddConstraint(added) if matches!(added.kind, ConstraintKind::ForeignKey { .. }))
}

fn is_passive(action: &AlterAction) -> bool {
    match action {
        AlterAction::Nothing | AlterAction::TuneColumn { .. } | AlterAction::Cluster(_) => true,
        AlterAction::Options { said, .. } => {
            said.iter().all(|(name, _)| PASSIVE_OPTIONS.iter().any(|it| name.starts_with(it)))
        }
        _ => false,
    }
}

async fn of_alter_table(changer: &mut SchemaChanger<'_>, alter: &AlterTable) -> SqlResult<Level> {
    let actions = alter.actions.as_slice();
    if actions.iter().all(|action| matches!(action, AlterAction::EnableTriggers { .. })) {
        return Ok(Level::Writes);
    }
    let open = &*changer.cx.open;
    // Writers already obey the constraint, so the commit need not depend on the validated rows.
    // SERIALIZABLE cannot leave reads out, and a lone statement reads some to decide on a job.
    let validates_freely = !open.alone && open.txn.isolation() != Isolation::Serializable;
    Ok(match actions {
        [AlterAction::ValidateConstraint(_)] if validates_freely => Level::Privileges,
        [AlterAction::ValidateConstraint(_)] => Level::Writes,
        // ALTER INDEX is parsed as ALTER TABLE.
        [AlterAction::Rename(_)] if changer.cx.find_table(&alter.name).await?.is_none() => {
            Level::Privileges
        }
        _ if actions.iter().all(is_passive)
            && changer.cx.find_table(&alter.name).await?.is_some() =>
        {
            // No job is needed, and the rows that are read to decide on one could change.
            changer.cx.open.change = None;
            Level::Privileges
        }
        _ => Level::Structure,
    })
}

async fn of_new_index(changer: &mut SchemaChanger<'_>, create: &CreateIndex) -> SqlResult<Level> {
    // An expression or a predicate adds a hidden column to every row. So may the index of a
    // partitioned table, when it completes the partitions' other indexes.
    let is_plain = create.predicate.is_none()
        && create.parts.iter().all(|part| part.column.is_some())
        && changer.cx.find_table(&create.table).await?.is_some_and(|it| !it.is_partitioned());
    Ok(if is_plain { Level::Writes } else { Level::Structure })
}

async fn of_refresh(changer: &mut SchemaChanger<'_>, refresh: &Refresh) -> SqlResult<Level> {
    let found = changer.cx.find_table(&refresh.name).await?;
    let view = found.as_ref().filter(|found| found.object_kind() == ObjectKind::MaterializedView);
    let is_populated = view.and_then(|view| view.view()).is_some_and(|view| view.populated);
    let changes_only_rows = refresh.concurrently && refresh.with_data && is_populated;
    Ok(if changes_only_rows { Level::Writes } else { Level::Structure })
}
