//! The names of the NOT NULL constraints that `pg_constraint` lists under version 18.

use crate::change::Table;
use crate::errors::duplicate_constraint;
use sql_catalog::descriptor::{Descriptor, RelationKind, TableDescriptor};
use sql_catalog::system::{PostgresVersion, not_null_name};
use sql_parse::{AlterAction, AlterTable};
use sql_settings::settings::Settings;
use sql_values::error::{SqlError, SqlResult};
use sql_values::identifier::quoted_identifier;

/// Stores the default names that renaming a table or its columns would otherwise change.
pub(super) fn keep(old: &Table, new: &mut TableDescriptor) {
    if !matches!(old.kind, RelationKind::Table) {
        return;
    }
    let (owner, is_renamed): (Descriptor, bool) = (old.into(), old.name != new.name);
    for (before, column) in old.columns.iter().zip(&mut new.columns) {
        if before.not_null && !before.hidden && (is_renamed || before.name != column.name) {
            column.not_null_name = Some(not_null_name(&owner, &before.name));
        }
    }
}

/// Returns the table after RENAME CONSTRAINT, if `from` names such a constraint.
pub(super) fn renamed(
    settings: &Settings,
    old: &Table,
    [from, to]: [&str; 2],
) -> SqlResult<Option<TableDescriptor>> {
    let owner: Descriptor = old.into();
    let holder = |name: &str| {
        let mut columns = old.columns.iter();
        columns.position(|it| it.not_null && !it.hidden && not_null_name(&owner, &it.name) == name)
    };
    let is_shown = settings.present().version != PostgresVersion::V15;
    let Some(at) = holder(from).filter(|_| is_shown) else { return Ok(None) };
    if holder(to).is_some() || old.constraint_names().any(|known| known == to) {
        return Err(duplicate_constraint(old, to));
    }
    let mut table = (**old).clone();
    table.columns[at].not_null_name = Some(to.to_owned());
    Ok(Some(table))
}

/// Replaces each DROP CONSTRAINT of such a constraint by DROP NOT NULL.
pub(super) fn resolve(
    settings: &Settings,
    table: &Table,
    alter: &AlterTable,
) -> SqlResult<AlterTable> {
    let mut alter = alter.clone();
    if settings.present().version == PostgresVersion::V15 {
        return Ok(alter);
    }
    for action in &mut alter.actions {
        let AlterAction::DropConstraint { name, if_exists, .. } = &*action else { continue };
        let mut required = table.columns.iter().filter(|it| it.not_null && !it.hidden);
        let Some(column) = required.find(|it| not_null_name(&table.into(), &it.name) == *name)
        else {
            continue;
        };
        // A repeated migration may mean a check that had this name while the constraint was made.
        if *if_exists && column.not_null_name.as_ref() != Some(name) {
            let error = SqlError::unsupported("IF EXISTS with the name of a NOT NULL constraint");
            let column = quoted_identifier(&column.name);
            return Err(error.hint(format!("Use ALTER COLUMN {column} DROP NOT NULL to drop it.")));
        }
        *action =
            AlterAction::SetNotNull { column: column.name.clone(), not_null: false, name: None };
    }
    Ok(alter)
}
