//! Errors that several modules report.

use sql_values::error::{SqlError, SqlState};

pub(crate) fn invalid(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text.into())
}

pub(crate) fn refused(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text.into())
}

/// Names a file that cannot be used.
pub(crate) fn damaged(path: &str, problem: &str) -> SqlError {
    SqlError::new(SqlState::DATA_CORRUPTED, format!("backup file \"{path}\" {problem}"))
}

pub(crate) fn missing(path: &str) -> SqlError {
    damaged(path, "is missing")
}
