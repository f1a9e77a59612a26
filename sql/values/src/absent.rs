//! What PostgreSQL has a name for, and is not here. Who names it is told so (0A000), and not that there is no such thing.

use crate::error::SqlError;

/// A line is `types` or `functions`, a feature, and names, with `|` between the three.
const ABSENT: &str = include_str!("absent.txt");

/// The names of one kind, each with its feature.
fn names(kind: &'static str) -> impl Iterator<Item = (&'static str, &'static str)> {
    let lines = ABSENT
        .lines()
        .filter_map(move |line| line.strip_prefix(kind)?.strip_prefix(" | ")?.split_once(" | "));
    lines.flat_map(|(feature, names)| names.split(' ').map(move |name| (name, feature)))
}

/// The functions, each with the feature that it belongs to.
pub fn functions() -> impl Iterator<Item = (&'static str, &'static str)> {
    names("functions")
}

/// The types, likewise.
pub fn types() -> impl Iterator<Item = (&'static str, &'static str)> {
    names("types")
}

/// 0A000 if a function of this name is among them.
pub fn function(name: &str) -> Option<SqlError> {
    let (_, feature) = functions().find(|(known, _)| *known == name)?;
    Some(SqlError::unsupported(format!("function {name} ({feature})")))
}

/// 0A000 if a type of this name is among them.
pub fn type_named(name: &str) -> Option<SqlError> {
    let (_, feature) = types().find(|(known, _)| *known == name)?;
    Some(SqlError::unsupported(format!("type {name} ({feature})")))
}
