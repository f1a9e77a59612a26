//! Which transactions a schema change has to wait for.

use sql_parse::{AlterAction, ConstraintKind, Ddl};
use sql_schema::level::Level;

/// The level at which a statement changes existing descriptors. The catalog refuses a write that
/// exceeds it.
pub(crate) fn of(change: &Ddl) -> Level {
    match change {
        Ddl::Grant(_) | Ddl::Revoke(_) => Level::Privileges,
        // Such a table changes others only by referring to them.
        Ddl::CreateTable(create) if create.partition_of.is_none() && create.inherits.is_empty() => {
            Level::Writes
        }
        Ddl::AlterTable(alter) if alter.actions.iter().all(adds_foreign_key) => Level::Writes,
        _ => Level::Structure,
    }
}

pub(crate) fn adds_foreign_key(action: &AlterAction) -> bool {
    matches!(action, AlterAction::AddConstraint(added) if matches!(added.kind, ConstraintKind::ForeignKey { .. }))
}
