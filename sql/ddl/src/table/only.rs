//! Keeps ALTER TABLE ONLY from declaring something that the table's rows need not obey.

use sql_parse::{AlterAction, ConstraintKind};
use sql_statement::context::editor::DataEditor;
use sql_values::error::SqlResult;

use crate::catalog::Catalog;
use crate::change::Table;
use crate::columns::column;
use crate::errors::{invalid_table, not_supported, wrong_type};
use crate::recursion::Alter;

/// Checks an action on a table that has children, and extends a NOT NULL to its partitions.
pub(super) async fn check(
    cx: &mut DataEditor<'_>,
    table: &Table,
    action: &AlterAction,
) -> SqlResult<()> {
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
    let mut is_extended = false;
    let partitions = Catalog::of(cx).tables_below(table.id).await?;
    for id in partitions {
        for name in required {
            let Some(partition) = Catalog::of(cx).table_by_id(id).await? else { continue };
            if column(&partition, name).is_ok_and(|it| !it.not_null) {
                let action =
                    AlterAction::SetNotNull { column: name.clone(), not_null: true, name: None };
                let old = cx.begin_change(id).await?;
                cx.alter(old, &action, &mut Vec::new()).await?;
                is_extended = true;
            }
        }
    }
    if is_extended {
        let refusal = invalid_table("constraint must be added to child tables too");
        cx.tolerate(refusal.detail("The partitions' columns become NOT NULL as well."));
    }
    Ok(())
}
