//! Classifies errors by their effect.

use std::error::Error as _;

use tokio_postgres::error::{DbError, Error, SqlState};

use super::servers::Servers;

/// Tolerated errors: serialization failure, deadlock, unknown outcome, check violation, lock or
/// data unavailable, cancellation and full disk. Also snapshot too old, when GC is fast and the
/// gateway could not publish its protection.
const TOLERATED: [&str; 9] =
    ["40001", "40P01", "40003", "23514", "55P03", "58000", "57014", "53100", "72000"];

/// Why an attempt did not succeed.
#[derive(Debug)]
pub enum AttemptError {
    /// 40001 or 40P01: nothing happened, and another attempt may succeed.
    Retry(String),
    /// The attempt definitely had no effect.
    Fail(String),
    /// The outcome is indeterminate.
    Unknown(String),
}

/// Begins the description of a disconnect that the client has injected.
pub(super) const HUNG_UP: &str = "the client hung up";

impl AttemptError {
    /// True if the client ended the attempt itself, by a cancel or a disconnect.
    pub(crate) fn is_injected(&self) -> bool {
        match self {
            Self::Fail(text) => text.starts_with("57014") || text.starts_with(HUNG_UP),
            Self::Unknown(text) => text.starts_with(HUNG_UP),
            Self::Retry(_) => false,
        }
    }
}

/// Classifies an error as failed or indeterminate (SQL-CLIENT-1). `doubt` means the statement may
/// commit.
pub(crate) fn judge(error: &Error, doubt: bool) -> AttemptError {
    let description = describe(error);
    // A FATAL error closes the connection and may follow a commit, as in PostgreSQL.
    let is_fatal = error.as_db_error().is_some_and(|error| error.severity() == "FATAL");
    match error.code().filter(|_| !is_fatal) {
        Some(code)
            if [SqlState::T_R_SERIALIZATION_FAILURE, SqlState::T_R_DEADLOCK_DETECTED]
                .contains(code) =>
        {
            AttemptError::Retry(description)
        }
        Some(code) if *code == SqlState::T_R_STATEMENT_COMPLETION_UNKNOWN => {
            AttemptError::Unknown(description)
        }
        Some(_) => AttemptError::Fail(description),
        None if doubt => AttemptError::Unknown(description),
        None => AttemptError::Fail(description),
    }
}

/// Returns true if the error is tolerated from these servers (SQL-CLIENT-2).
pub(super) fn is_tolerated(error: &Error, servers: &dyn Servers) -> bool {
    let message = error.as_db_error().map(DbError::message).unwrap_or_default();
    match error.code() {
        Some(code) => tolerates(code.code(), message) || servers.tolerates(code.code()),
        None => is_lost(error),
    }
}

/// Returns true if the error is tolerated from any server (SQL-CLIENT-2).
pub fn tolerates(state: &str, message: &str) -> bool {
    // A stopping node uses several SQLSTATEs, so match the message.
    TOLERATED.contains(&state) || message.starts_with("this node has stopped")
}

/// Returns true if the connection closed without a protocol error.
pub(super) fn is_lost(error: &Error) -> bool {
    let is_io = || error.source().is_some_and(|source| source.is::<std::io::Error>());
    error.is_closed() || (is_io() && error.to_string().starts_with("error communicating"))
}

pub(super) fn describe(error: &Error) -> String {
    match error.as_db_error() {
        Some(db) => {
            let detail = db.detail().map(|detail| format!(" ({detail})")).unwrap_or_default();
            format!("{} {}{detail}", db.code().code(), db.message())
        }
        None => error.to_string(),
    }
}
