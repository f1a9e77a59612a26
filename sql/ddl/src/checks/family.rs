//! The rules of inheritance, which partitions obey too (INHERIT-1, INHERIT-2).

use std::collections::BTreeSet;

use sql_catalog::descriptor::{ColumnDescriptor, ColumnId, TableDescriptor, TableId};
use sql_parse::{AlterAction, ConstraintKind, ConstraintSpec, Generated};
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::Objects;
use crate::change::Table;
use crate::columns::column;
use crate::errors::{invalid_table, not_supported, type_mismatch, wrong_type};

/// Returns the circular inheritance error (42P07).
pub(crate) fn circular(parent: &str, child: &str) -> SqlError {
    SqlError::new(SqlState::DUPLICATE_TABLE, "circular inheritance not allowed")
        .detail(format!("\"{parent}\" is already a child of \"{child}\"."))
}

pub(crate) fn twice(name: &str) -> SqlError {
    let text = format!("relation \"{name}\" would be inherited from more than once");
    SqlError::new(SqlState::DUPLICATE_TABLE, text)
}

pub(crate) fn visible(table: &TableDescriptor) -> impl Iterator<Item = &ColumnDescriptor> {
    table.columns.iter().filter(|column| !column.hidden)
}

pub(crate) fn other_kind(name: &str) -> String {
    format!("column \"{name}\" inherits from generated column of different kind")
}

pub(crate) fn check_may_inherit(parent: &TableDescriptor, is_temporary: bool) -> SqlResult<()> {
    let name = &parent.name;
    let text = match () {
        () if parent.is_partitioned() => {
            format!("cannot inherit from partitioned table \"{name}\"")
        }
        () if parent.family.is_partition => format!("cannot inherit from partition \"{name}\""),
        () if parent.is_temporary() && !is_temporary => {
            format!("cannot inherit from temporary relation \"{name}\"")
        }
        () => return Ok(()),
    };
    Err(wrong_type(text))
}

pub(crate) fn check_may_change(child: &TableDescriptor) -> SqlResult<()> {
    match () {
        () if child.is_partitioned() => {
            Err(wrong_type("cannot change inheritance of partitioned table"))
        }
        () if child.family.is_partition => {
            Err(wrong_type("cannot change inheritance of a partition"))
        }
        () => Ok(()),
    }
}

/// Fails with 42804 unless `child` has the columns and checks of `parent` (INHERIT-1).
pub(crate) fn check_fits(parent: &TableDescriptor, child: &TableDescriptor) -> SqlResult<()> {
    if let Some(trigger) =
        child.triggers.iter().find(|trigger| trigger.is_row && trigger.has_tables())
    {
        let what = if parent.is_partitioned() { "a partition" } else { "an inheritance child" };
        let name = &trigger.name;
        let table = &child.name;
        let text = format!("trigger \"{name}\" prevents table \"{table}\" from becoming {what}");
        return Err(not_supported(text)
            .detail("ROW triggers with transition tables are not supported on child tables."));
    }
    for above in visible(parent) {
        let own = visible(child).find(|own| own.name == above.name);
        let name = &above.name;
        let own =
            own.ok_or_else(|| type_mismatch(format!("child table is missing column \"{name}\"")))?;
        if own.ty != above.ty {
            let text =
                format!("child table \"{}\" has different type for column \"{name}\"", child.name);
            return Err(type_mismatch(text));
        }
        if above.not_null && !own.not_null {
            let text = format!("column \"{name}\" in child table must be marked NOT NULL");
            return Err(type_mismatch(text));
        }
        // A generated column may inherit from a plain one, but not the reverse.
        if above.generated.is_some() && own.generated.is_none() {
            let text = format!("column \"{name}\" in child table must be a generated column");
            return Err(type_mismatch(text));
        }
        if above.generated.is_some() && above.is_computed_on_read != own.is_computed_on_read {
            return Err(type_mismatch(other_kind(name)));
        }
    }
    crate::virtual_column::check_child(parent, child)?;
    for check in parent.checks.iter().filter(|check| !check.no_inherit) {
        let Some(own) = child.checks.iter().find(|own| own.name == check.name) else {
            return Err(type_mismatch(format!(
                "child table is missing constraint \"{}\"",
                check.name
            )));
        };
        if own.expr != check.expr {
            return Err(type_mismatch(format!(
                "child table \"{}\" has different definition for check constraint \"{}\"",
                child.name, check.name
            )));
        }
    }
    Ok(())
}

/// Fails unless an existing table may begin to inherit from `parent`.
pub(crate) fn check_new_parent(
    objects: &dyn Objects,
    parent: &TableDescriptor,
    child: &TableDescriptor,
) -> SqlResult<()> {
    check_may_inherit(parent, child.is_temporary())?;
    if child.family.parents.contains(&parent.id) {
        return Err(twice(&parent.name));
    }
    if parent.id == child.id || objects.tables_below(child.id).contains(&parent.id) {
        return Err(circular(&parent.name, &child.name));
    }
    check_fits(parent, child)
}

/// Keeps ALTER TABLE ONLY from declaring something that the rows of a table's partitions need not obey.
fn check_only(objects: &dyn Objects, table: &Table, action: &AlterAction) -> SqlResult<()> {
    let required = match action {
        _ if !table.is_partitioned() => return Ok(()),
        AlterAction::SetNotNull { column, not_null: true, .. } => std::slice::from_ref(column),
        AlterAction::AddConstraint(constraint) => match &constraint.kind {
            ConstraintKind::PrimaryKey(columns) => columns.as_slice(),
            ConstraintKind::ForeignKey(key) => {
                return Err(wrong_type(format!(
                    "cannot use ONLY for foreign key on partitioned table \"{}\" referencing relation \"{}\"",
                    table.name, key.target.name
                )));
            }
            _ => return Ok(()),
        },
        AlterAction::DropExpression { column: name, .. }
            if column(table, name)?.generated.is_some() =>
        {
            let text = "ALTER TABLE / DROP EXPRESSION must be applied to child tables too";
            return Err(not_supported(text));
        }
        _ => return Ok(()),
    };
    for id in objects.tables_below(table.id) {
        let Some(partition) = objects.table(id) else { continue };
        let allows_null = |name: &&String| column(&partition, name).is_ok_and(|it| !it.not_null);
        if let Some(name) = required.iter().find(allows_null) {
            return Err(invalid_table("constraint must be added to child tables too")
                .detail(format!(
                    "Column \"{name}\" of relation \"{}\" is not already NOT NULL.",
                    partition.name
                ))
                .hint("Do not specify the ONLY keyword."));
        }
    }
    Ok(())
}

/// Fails with 42P16 if an action alters an inherited definition or must include children
/// (INHERIT-2). `key` has the columns of the partition key.
pub(crate) fn check_action(
    objects: &dyn Objects,
    table: &Table,
    action: &AlterAction,
    only: bool,
    key: &[ColumnId],
) -> SqlResult<()> {
    let family = &table.family;
    let is_only = only && !family.children.is_empty();
    if is_only {
        check_only(objects, table, action)?;
    }
    let in_key = |name: &str| column(table, name).is_ok_and(|column| key.contains(&column.id));
    let parents = objects.parents(table);
    let is_inherited =
        |name: &str| parents.iter().any(|p| visible(p).any(|column| column.name == name));
    let refused = match action {
        AlterAction::AddColumn { .. } if family.is_partition => {
            return Err(wrong_type("cannot add column to a partition"));
        }
        AlterAction::AddColumn { .. } if is_only => {
            "column must be added to child tables too".to_owned()
        }
        // A child would inherit NOT NULL, but not the sequence.
        AlterAction::AddColumn { column: new, .. }
            if !family.children.is_empty()
                && !table.is_partitioned()
                && new.generated.iter().any(|it| matches!(it, Generated::Identity { .. }))
                && column(table, &new.name).is_err() =>
        {
            "cannot recursively add identity column to table that has child tables".to_owned()
        }
        AlterAction::DropColumn { name, .. } if is_inherited(name) => {
            format!("cannot drop inherited column \"{name}\"")
        }
        AlterAction::DropColumn { name, .. } if in_key(name) => format!(
            "cannot drop column \"{name}\" because it is part of the partition key of relation \"{}\"",
            table.name
        ),
        AlterAction::DropColumn { .. } if is_only && table.is_partitioned() => {
            let text = "cannot drop column from only the partitioned table when partitions exist";
            return Err(invalid_table(text).hint("Do not specify the ONLY keyword."));
        }
        AlterAction::DropExpression { column: name, .. }
            if parents.iter().any(|it| column(it, name).is_ok_and(|it| it.generated.is_some())) =>
        {
            "cannot drop generation expression from inherited column".to_owned()
        }
        AlterAction::RenameColumn { from, .. } if is_inherited(from) => {
            format!("cannot rename inherited column \"{from}\"")
        }
        AlterAction::RenameColumn { from, .. } if is_only => {
            format!("inherited column \"{from}\" must be renamed in child tables too")
        }
        AlterAction::SetType { column, .. } if is_inherited(column) => {
            format!("cannot alter inherited column \"{column}\"")
        }
        AlterAction::SetType { column, .. } if in_key(column) => format!(
            "cannot alter column \"{column}\" because it is part of the partition key of relation \"{}\"",
            table.name
        ),
        AlterAction::SetType { column, .. } if is_only => {
            format!("type of inherited column \"{column}\" must be changed in child tables too")
        }
        AlterAction::AddConstraint(ConstraintSpec {
            kind: ConstraintKind::Check { .. },
            no_inherit: false,
            ..
        }) if is_only => "constraint must be added to child tables too".to_owned(),
        AlterAction::RenameConstraint { from, .. }
            if is_only
                && table.checks.iter().any(|check| check.name == *from && !check.no_inherit) =>
        {
            format!("inherited constraint \"{from}\" must be renamed in child tables too")
        }
        AlterAction::SetNotNull { column: name, not_null: false, .. } if family.is_partition => {
            let is_demanded = |parent: &Table| {
                visible(parent).any(|column| column.name == *name && column.not_null)
            };
            if !parents.iter().any(is_demanded) {
                return Ok(());
            }
            format!("column \"{name}\" is marked NOT NULL in parent table")
        }
        AlterAction::DropConstraint { name, .. } => {
            let has = |parent: &Table| {
                parent.checks.iter().any(|check| check.name == *name && !check.no_inherit)
            };
            let is_part = table.indexes.iter().any(|i| i.name == *name && i.parent.is_some())
                || table.foreign_keys.iter().any(|k| k.name == *name && k.parent.is_some());
            let is_check = table.checks.iter().any(|check| check.name == *name);
            if !(is_part || is_check && parents.iter().any(has)) {
                return Ok(());
            }
            format!("cannot drop inherited constraint \"{name}\" of relation \"{}\"", table.name)
        }
        AlterAction::RenameConstraint { from, .. }
            if parents.iter().any(|p| p.checks.iter().any(|check| check.name == *from)) =>
        {
            format!("cannot rename inherited constraint \"{from}\"")
        }
        _ => return Ok(()),
    };
    Err(invalid_table(refused))
}

/// Returns whether a descendant also inherits a column from a table that is not below `table`.
pub(crate) fn is_inherited_from_outside(objects: &dyn Objects, table: TableId, name: &str) -> bool {
    let tables = objects.with_tables_below(table);
    let inside: BTreeSet<TableId> = tables.iter().map(|table| table.id).collect();
    let below = tables.iter().filter(|it| it.id != table);
    let parents: Vec<Table> = below.flat_map(|child| objects.parents(child)).collect();
    parents.iter().any(|parent| !inside.contains(&parent.id) && column(parent, name).is_ok())
}

/// Returns the default of the identity column `name` of a table or one of its ancestors.
pub(crate) fn identity_default(objects: &dyn Objects, table: &Table, name: &str) -> Option<String> {
    let mut pending = vec![table.clone()];
    while let Some(table) = pending.pop() {
        match column(&table, name) {
            Ok(found) if found.identity.is_some() => return found.default.clone(),
            Ok(_) => pending = objects.parents(&table),
            Err(_) => {}
        }
    }
    None
}
