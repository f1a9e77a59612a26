//! MERGE: applies the first matching WHEN clause to each row.

use sql_plan::PolicyStage;
use sql_plan::node::{self, MergeAction, MergeClause};
use sql_rows::Row;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::modify::stored_part;
use super::policy::Policies;
use super::row_versions::RowVersions;
use crate::context::Run;

/// Processes one input row. Returns the row for RETURNING, or `None` if nothing is written.
pub(super) async fn merge_row(
    run: &mut Run<'_>,
    node: &node::Merge,
    mut input: Row,
) -> SqlResult<Option<Row>> {
    let node::Merge { table, clauses, rules, leaves, returning, .. } = node;
    let leaves = leaves.as_deref();
    let is_there = match leaves {
        Some(_) => !input.get(table.columns.len()).is_none_or(Datum::is_null),
        None => has_row(table, &input)?,
    };
    for MergeClause { matched, condition, action } in clauses {
        if *matched != is_there {
            continue;
        }
        if let Some(condition) = condition
            && !run.holds(condition, &input).await?
        {
            continue;
        }
        let old = is_there.then_some(input.as_slice());
        let versions = RowVersions::of(table, leaves, rules).map(|versions| versions.with_old(old));
        let returned = move |name: &str, mut row: Row| {
            if returning.is_some() {
                row.push(Datum::text(name));
            }
            if let Some(versions) = versions {
                versions.append_to(&mut row, !matches!(action, MergeAction::Delete));
            }
            row
        };
        let repeated_writes = run.shared.repeated_writes;
        let written = match action {
            MergeAction::Nothing => return Ok(None),
            MergeAction::Insert(exprs) => {
                let row = run.eval_all(exprs, &input).await?;
                let Some(row) = run.insert_row(table, leaves, row, rules, None).await? else {
                    return Ok(None);
                };
                input.splice(..row.len(), row);
                return Ok(Some(returned("INSERT", input)));
            }
            MergeAction::Update(assignments) => {
                Policies::of(table, rules, PolicyStage::MergeUpdate).check(&input, run).await?;
                let row = run.update_row(table, leaves, input, assignments, rules).await?;
                row.map(|row| returned("UPDATE", row))
            }
            MergeAction::Delete => {
                Policies::of(table, rules, PolicyStage::MergeDelete).check(&input, run).await?;
                let row = run.delete_row(table, leaves, input, rules).await?;
                row.map(|row| returned("DELETE", row))
            }
        };
        if run.shared.repeated_writes == repeated_writes {
            // A BEFORE trigger may have skipped the row.
            return Ok(written);
        }
        return written.map(Some).ok_or_else(|| {
            let text = "MERGE command cannot affect row a second time";
            SqlError::new(SqlState::CARDINALITY_VIOLATION, text)
                .hint("Ensure that not more than one source row matches any one target row.")
        });
    }
    Ok(None)
}

/// True if the input row matched a target row, whose primary key is never NULL.
pub(super) fn has_row(
    table: &sql_catalog::descriptor::TableDescriptor,
    input: &Row,
) -> SqlResult<bool> {
    let row = stored_part(table, input)?;
    let primary = table.primary().and_then(|primary| primary.key.first());
    let key = primary.and_then(|(column, _)| table.position(*column));
    let key = key.ok_or_else(|| SqlError::internal("table has no primary key"))?;
    Ok(!row[key].is_null())
}
