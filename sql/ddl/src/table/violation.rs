//! Searches a join of two tables for a row that would break a constraint.

use sql_rows::Row;
use sql_statement::context::editor::DataEditor;
use sql_values::error::SqlResult;

/// Returns a row of `SELECT columns FROM join`, which is expected to have none.
pub(super) async fn find(
    cx: &mut DataEditor<'_>,
    columns: &str,
    join: &str,
) -> SqlResult<Option<Row>> {
    // With OFFSET, the planner expects to read all rows. A plan for the first would look up each key.
    cx.first_row("*", &format!("(select {columns} from {join} offset 0) violation")).await
}
