//! Errors and notices that several modules report.

use sql_values::error::{SqlError, SqlState};
use txn::ingest::IngestError;

pub(crate) fn invalid(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text.into())
}

pub(crate) fn refused(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text.into())
}

pub(crate) fn notice(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::SUCCESSFUL_COMPLETION, text.into())
}

pub(crate) fn warning(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::WARNING, text.into())
}

/// Joins the first items of a list, for a message of bounded length.
pub(crate) fn listed(items: &[String]) -> String {
    const SHOWN: usize = 20;
    match items.split_at_checked(SHOWN) {
        Some((shown, rest @ [_, ..])) => format!("{} and {} more", shown.join(", "), rest.len()),
        _ => items.join(", "),
    }
}

/// Names a file that cannot be used.
pub(crate) fn damaged(path: &str, problem: &str) -> SqlError {
    SqlError::new(SqlState::DATA_CORRUPTED, format!("backup file \"{path}\" {problem}"))
}

pub(crate) fn missing(path: &str) -> SqlError {
    damaged(path, "is missing")
}

pub(crate) fn ingest_error(error: IngestError) -> SqlError {
    match error {
        IngestError::Txn(error) => sql_rows::from_txn(error),
        IngestError::Duplicate { .. } => {
            SqlError::new(SqlState::DATA_CORRUPTED, "two restored rows have the same key")
        }
    }
}
