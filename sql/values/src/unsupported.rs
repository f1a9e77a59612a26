//! PostgreSQL functions and types that Meridian lacks. Using one reports "not supported" (0A000)
//! instead of "does not exist".

use crate::error::{SqlError, SqlState};

/// Each line has three `|`-separated fields: `types` or `functions`, a feature, and names.
const UNSUPPORTED: &str = include_str!("unsupported.txt");

/// The names of one kind, each with its feature.
fn names(kind: &'static str) -> impl Iterator<Item = (&'static str, &'static str)> {
    let lines = UNSUPPORTED
        .lines()
        .filter_map(move |line| line.strip_prefix(kind)?.strip_prefix(" | ")?.split_once(" | "));
    lines.flat_map(|(feature, names)| names.split(' ').map(move |name| (name, feature)))
}

/// Returns the unsupported functions, each with its feature.
pub fn functions() -> impl Iterator<Item = (&'static str, &'static str)> {
    names("functions")
}

/// Returns the unsupported types, each with its feature.
pub fn types() -> impl Iterator<Item = (&'static str, &'static str)> {
    names("types")
}

/// Returns an error if the function is listed as unsupported.
pub fn function(name: &str) -> Option<SqlError> {
    Some(match functions().find(|(known, _)| *known == name)? {
        (_, "the server's files") => outside_database(&format!("for function {name}")),
        (_, feature) => SqlError::unsupported(format!("function {name} ({feature})")),
    })
}

/// Refuses access to the server's files or to native code. Programs that are written for hosted
/// PostgreSQL expect 42501 here, and catch no other code.
pub fn outside_database(action: &str) -> SqlError {
    SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, format!("permission denied {action}"))
        .detail("No role can use the server's files or run native code.")
}

/// Returns a 0A000 error if the type is listed as unsupported.
pub fn type_named(name: &str) -> Option<SqlError> {
    let (_, feature) = types().find(|(known, _)| *known == name)?;
    Some(SqlError::unsupported(format!("type {name} ({feature})")))
}
