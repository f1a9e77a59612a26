//! The order in which the actions of one ALTER TABLE run.
//!
//! As in PostgreSQL, drops come first, then all type changes in one pass over the rows, then the
//! other actions. Every USING expression therefore reads the row as it was before the statement.

use sql_catalog::descriptor::TableDescriptor;
use sql_parse::{AlterAction, mentions_column};

/// Groups actions into steps. Only type changes share a step.
pub(super) fn steps<'a>(
    table: &TableDescriptor,
    actions: &'a [AlterAction],
) -> Vec<Vec<&'a AlterAction>> {
    let reads = |action: &AlterAction, name: &str| match action {
        AlterAction::SetType { column, using, .. } => {
            column == name || using.as_ref().is_some_and(|using| mentions_column(using, name))
        }
        _ => false,
    };
    let mut drops = Vec::new();
    let mut types = Vec::new();
    let mut others = Vec::new();
    // An action on a column that an earlier action added or converted keeps its place.
    let (mut added, mut converted): (Vec<&String>, Vec<&String>) = Default::default();
    for action in actions {
        match action {
            AlterAction::AddColumn { column, .. } => {
                added.push(&column.name);
                others.push(action);
            }
            AlterAction::RenameColumn { to, .. } => {
                added.push(to);
                others.push(action);
            }
            AlterAction::SetType { column, .. }
                if !converted.contains(&column)
                    && !added.iter().any(|name| reads(action, name)) =>
            {
                converted.push(column);
                types.push(action);
            }
            AlterAction::DropColumn { name, .. }
                if !added.contains(&name) && !actions.iter().any(|other| reads(other, name)) =>
            {
                drops.push(action);
            }
            AlterAction::DropConstraint { name, .. }
                if table.constraint_names().any(|known| known == name) =>
            {
                drops.push(action)
            }
            AlterAction::SetDefault { column, default: None }
            | AlterAction::SetNotNull { column, not_null: false, .. }
            | AlterAction::DropIdentity { column, .. }
            | AlterAction::DropExpression { column, .. }
                if !added.contains(&column) =>
            {
                drops.push(action);
            }
            _ => others.push(action),
        }
    }
    let single = |action| vec![action];
    if types.is_empty() {
        return actions.iter().map(single).collect();
    }
    drops.into_iter().map(single).chain([types]).chain(others.into_iter().map(single)).collect()
}
