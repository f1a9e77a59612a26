//! Which transactions a schema change has to wait for.

use sql_parse::{AlterAction, Change, ConstraintKind};

use crate::catalog::level::Level;

/// The level at which a statement changes existing descriptors. The catalog refuses a write that
/// exceeds it.
pub(super) fn of(change: &Change) -> Level {
    match change {
        Change::Grant(_) | Change::Revoke(_) => Level::Privileges,
        // Such a table changes others only by referring to them.
        Change::CreateTable(create)
            if create.partition_of.is_none() && create.inherits.is_empty() =>
        {
            Level::Writes
        }
        Change::AlterTable(alter) if alter.actions.iter().all(adds_foreign_key) => Level::Writes,
        _ => Level::Structure,
    }
}

pub(super) fn adds_foreign_key(action: &AlterAction) -> bool {
    matches!(action, AlterAction::AddConstraint(added) if matches!(added.kind, ConstraintKind::ForeignKey { .. }))
}
