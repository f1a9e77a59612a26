//! Identifiers and names.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::ast;

use super::source_map::SourceMap;

/// The longest identifier, in bytes.
const MAX_IDENTIFIER: usize = 63;

/// A possibly schema-qualified name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Name {
    /// The database, if written: [`Name::within`] checks it.
    pub database: Option<String>,
    /// The schema, if written.
    pub schema: Option<String>,
    /// The name.
    pub name: String,
    /// The one-based character position in the query text.
    pub position: Option<u32>,
}

/// Folds an identifier as PostgreSQL does: lowercases it unless quoted and truncates it to 63
/// bytes.
pub(crate) fn fold(ident: &ast::Ident) -> String {
    fold_text(&ident.value, ident.quote_style.is_some())
}

/// Like [`fold`], without copying the text.
pub(crate) fn into_folded(ident: ast::Ident) -> String {
    folded(ident.value, ident.quote_style.is_some())
}

/// True for a word that the parser inserted to stand for syntax that sqlparser lacks. A marker is
/// unquoted and contains a blank or a star, so the lexer cannot produce it.
pub(crate) fn is_marker(ident: &ast::Ident, marker: &str) -> bool {
    ident.quote_style.is_none() && ident.value == marker
}

/// True if the name consists of this marker.
pub(crate) fn is_marked(name: &ast::ObjectName, marker: &str) -> bool {
    matches!(name.0.as_slice(), [ast::ObjectNamePart::Identifier(only)] if is_marker(only, marker))
}

/// Like `fold`, for a token's text.
pub(crate) fn fold_text(value: &str, quoted: bool) -> String {
    folded(value.to_owned(), quoted)
}

fn folded(mut name: String, quoted: bool) -> String {
    if !quoted {
        name.make_ascii_lowercase();
    }
    name.truncate(name.floor_char_boundary(MAX_IDENTIFIER));
    name
}

/// Returns the name in a text that is one quoted identifier.
pub(crate) fn unquoted(text: &str) -> Option<String> {
    Some(text.strip_prefix('"')?.strip_suffix('"')?.replace("\"\"", "\""))
}

/// Returns a part of a dotted name.
pub(crate) fn identifier(part: ast::ObjectNamePart) -> SqlResult<ast::Ident> {
    match part {
        ast::ObjectNamePart::Identifier(ident) => Ok(ident),
        ast::ObjectNamePart::Function(_) => Err(SqlError::unsupported("a computed name")),
    }
}

/// The parts of a name, folded.
pub(crate) fn parts(name: &ast::ObjectName) -> SqlResult<Vec<String>> {
    name.0.iter().map(|part| identifier(part.clone()).map(into_folded)).collect()
}

/// A table's or index's name.
pub(crate) fn object(name: &ast::ObjectName, source_map: &SourceMap) -> SqlResult<Name> {
    into_object(name.clone(), source_map.of_name(name))
}

/// Like [`object`], without copying the text.
pub(crate) fn into_object(mut name: ast::ObjectName, position: Option<u32>) -> SqlResult<Name> {
    if !(1..=3).contains(&name.0.len()) {
        let text = format!("improper qualified name (too many dotted names): {name}");
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(position));
    }
    let mut last = || name.0.pop().map(|part| identifier(part).map(into_folded)).transpose();
    Ok(Name { name: last()?.unwrap_or_default(), schema: last()?, database: last()?, position })
}

impl Name {
    /// Returns the parts that are written, in order.
    pub fn parts(&self) -> impl Iterator<Item = &str> {
        self.database.iter().chain(&self.schema).chain([&self.name]).map(String::as_str)
    }

    /// Returns the name if it has no schema.
    pub fn unqualified(&self) -> Option<&str> {
        self.schema.is_none().then_some(&self.name)
    }

    /// Fails with 0A000 if the name is qualified with a database other than `database`.
    pub fn within(&self, database: &str) -> SqlResult<()> {
        let Some(other) = self.database.as_ref().filter(|other| *other != database) else {
            return Ok(());
        };
        let schema = self.schema.as_deref().unwrap_or_default();
        let quoted = format!("\"{other}.{schema}.{}\"", self.name);
        Err(cross_database(&[&quoted]).at_if(self.position))
    }
}

/// Returns the error for a cross-database reference (0A000).
pub fn cross_database(parts: &[&str]) -> SqlError {
    SqlError::new(
        SqlState::FEATURE_NOT_SUPPORTED,
        format!("cross-database references are not implemented: {}", parts.join(".")),
    )
}
