//! PostgreSQL functions and types that Meridian lacks. Using one reports "not supported" (0A000)
//! instead of "does not exist".

use crate::error::{SqlError, SqlState};

/// Each line has three `|`-separated fields: `types` or `functions`, a feature, and names.
const UNSUPPORTED: &str = include_str!("unsupported.txt");
const OUTSIDE_DATABASE: &str = "No role can use the server's files or run native code.";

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

/// Returns a 0A000 error if the function is listed as unsupported.
pub fn function(name: &str) -> Option<SqlError> {
    let (_, feature) = functions().find(|(known, _)| *known == name)?;
    let what = format!("function {name} ({feature})");
    Some(match feature {
        "the server's files" => outside_database(&what),
        _ => SqlError::unsupported(what),
    })
}

/// Refuses access to the server's files or to native code, with 0A000.
pub fn outside_database(what: &str) -> SqlError {
    SqlError::unsupported(what).detail(OUTSIDE_DATABASE)
}

/// True for an error of [`outside_database`]. Hosted PostgreSQL reports 42501 in its place.
pub fn is_outside_database(error: &SqlError) -> bool {
    error.state == SqlState::FEATURE_NOT_SUPPORTED
        && error.detail.as_deref() == Some(OUTSIDE_DATABASE)
}

/// Returns a 0A000 error if the type is listed as unsupported.
pub fn type_named(name: &str) -> Option<SqlError> {
    let (_, feature) = types().find(|(known, _)| *known == name)?;
    Some(SqlError::unsupported(format!("type {name} ({feature})")))
}
