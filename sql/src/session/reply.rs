//! Responses shared by several statement types.

use sql_exec::sink::ResultSink;
use sql_plan::OutputColumn;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

pub(super) fn unknown_statement(name: &str) -> SqlError {
    let text = format!("prepared statement \"{name}\" does not exist");
    SqlError::new(SqlState::INVALID_SQL_STATEMENT_NAME, text)
}

pub(super) fn unknown_cursor(name: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_CURSOR_NAME, format!("cursor \"{name}\" does not exist"))
}

pub(super) fn statement_timeout() -> SqlError {
    SqlError::new(SqlState::QUERY_CANCELED, "canceling statement due to statement timeout")
}

pub(super) fn text_column(name: &str) -> OutputColumn {
    OutputColumn::new(name, SqlType::Text)
}

/// Rows of one text column.
pub(super) fn text_rows(sink: &mut dyn ResultSink, name: &str, rows: &[String]) -> SqlResult<()> {
    sink.columns(&[text_column(name)])?;
    rows.iter().try_for_each(|row| sink.row(&[Datum::text(row.as_str())]))
}

pub(super) fn report_parameters(
    sink: &mut dyn ResultSink,
    changes: &[(String, String)],
) -> SqlResult<()> {
    changes.iter().try_for_each(|(name, value)| sink.parameter(name, value))
}
