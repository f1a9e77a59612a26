//! Identifiers and names.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::ast;

use super::source_map::SourceMap;
use super::statement::Name;

/// The longest identifier, in bytes.
const MAX_IDENTIFIER: usize = 63;

/// Folds an identifier as PostgreSQL does: lowercases it unless quoted and truncates it to 63
/// bytes.
pub fn fold(ident: &ast::Ident) -> String {
    fold_text(&ident.value, ident.quote_style.is_some())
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
    let mut name = if quoted { value.to_owned() } else { value.to_ascii_lowercase() };
    if name.len() > MAX_IDENTIFIER {
        let mut end = MAX_IDENTIFIER;
        while !name.is_char_boundary(end) {
            end -= 1;
        }
        name.truncate(end);
    }
    name
}

/// Folds a column or table alias. Rejects string literals, which sqlparser accepts without
/// recording a position.
pub fn alias(ident: &ast::Ident) -> SqlResult<String> {
    if ident.quote_style == Some('\'') {
        let text = ident.value.replace('\'', "''");
        let message = format!("syntax error at or near \"'{text}'\"");
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
    }
    Ok(fold(ident))
}

/// The parts of a name, folded.
pub fn parts(name: &ast::ObjectName) -> SqlResult<Vec<String>> {
    name.0
        .iter()
        .map(|part| match part {
            ast::ObjectNamePart::Identifier(ident) => Ok(fold(ident)),
            ast::ObjectNamePart::Function(_) => Err(SqlError::unsupported("a computed name")),
        })
        .collect()
}

/// A table's or index's name.
pub fn object(name: &ast::ObjectName, source_map: &SourceMap) -> SqlResult<Name> {
    let mut parts = parts(name)?;
    let position = source_map.of_name(name);
    let last = parts.pop();
    match (last, parts.len()) {
        (Some(name), 0..=2) => {
            let schema = parts.pop();
            Ok(Name { database: parts.pop(), schema, name, position })
        }
        _ => {
            let error = SqlError::new(
                SqlState::SYNTAX_ERROR,
                format!("improper qualified name (too many dotted names): {name}"),
            );
            Err(match position {
                Some(position) => error.at(position),
                None => error,
            })
        }
    }
}

impl Name {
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
