//! Clauses of column and constraint definitions that sqlparser lacks.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::cursor::Cursor;

const STORAGE_TYPES: [&str; 5] = ["plain", "external", "extended", "main", "default"];
const COMPRESSION_METHODS: [&str; 3] = ["pglz", "lz4", "default"];

/// A change of a column's settings for storage and statistics. `None` stands for DEFAULT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TuningChange {
    /// SET STATISTICS.
    Statistics(Option<i32>),
    /// SET STORAGE, with the letter in `attstorage`.
    Storage(Option<char>),
    /// SET COMPRESSION, with the letter in `attcompression`.
    Compression(Option<char>),
    /// SET `(…)`.
    Set(Vec<(String, String)>),
    /// RESET `(…)`.
    Reset(Vec<(String, String)>),
}

fn one_of(cursor: &mut Cursor<'_>, what: &str, choices: &[&str]) -> SqlResult<String> {
    let word = cursor.ident()?;
    if choices.contains(&word.as_str()) {
        return Ok(word);
    }
    Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, format!("invalid {what} \"{word}\"")))
}

/// Parses the word after STORAGE into its letter in `attstorage`, or `None` for DEFAULT.
pub(super) fn storage(cursor: &mut Cursor<'_>) -> SqlResult<Option<char>> {
    Ok(match one_of(cursor, "storage type", &STORAGE_TYPES)?.as_str() {
        "default" => None,
        "extended" => Some('x'),
        word => word.chars().next(),
    })
}

/// Parses the word after COMPRESSION into its letter in `attcompression`, or `None` for DEFAULT.
pub(super) fn compression(cursor: &mut Cursor<'_>) -> SqlResult<Option<char>> {
    let word = one_of(cursor, "compression method", &COMPRESSION_METHODS)?;
    Ok(word.chars().next().filter(|_| word != "default"))
}

/// Parses the table constraint `[CONSTRAINT name] NOT NULL column`, if it is next, and returns the
/// column and the name.
pub(super) fn not_null(cursor: &mut Cursor<'_>) -> SqlResult<Option<(String, Option<String>)>> {
    let skip = if cursor.is("constraint") { 2 } else { 0 };
    if !cursor.is_at(skip, "not") || !cursor.is_at(skip + 1, "null") {
        return Ok(None);
    }
    let name = if cursor.eat("constraint") { Some(cursor.ident()?) } else { None };
    cursor.index += 2;
    let column = cursor.ident()?;
    for clause in ["not valid", "no inherit"] {
        if cursor.eat(clause) {
            return Err(SqlError::unsupported(format!("NOT NULL ... {}", clause.to_uppercase())));
        }
    }
    Ok(Some((column, name)))
}

/// Removes ENFORCED and a key's tablespace from CREATE TABLE and ALTER TABLE ... ADD, and moves the
/// columns' STORAGE and COMPRESSION to `tuning`. Refuses NOT ENFORCED and temporal keys.
pub(super) fn plain(
    cursor: &Cursor<'_>,
    tokens: &[TokenWithSpan],
    tuning: &mut Vec<(String, TuningChange)>,
) -> SqlResult<Vec<TokenWithSpan>> {
    let mut rest = Cursor { source: cursor.source, tokens, end: cursor.end, index: 0 };
    let element_depth = usize::from(rest.is("create"));
    let mut kept = Vec::with_capacity(tokens.len());
    // The start of the current definition, and whether it has a check or a foreign key so far.
    let mut start = None;
    let mut is_enforceable = false;
    let mut depth = 0usize;
    while let Some(token) = tokens.get(rest.index) {
        if rest.is("without") && rest.is_at(1, "overlaps") {
            return Err(SqlError::unsupported("WITHOUT OVERLAPS"));
        }
        // An index may be named `tablespace`, but no name follows it then.
        let mut ahead = Cursor { ..rest };
        if ahead.eat("using index tablespace")
            && !["deferrable", "initially", "not"].iter().any(|word| ahead.is(word))
            && let Ok(name) = ahead.ident()
        {
            crate::storage::check_tablespace(&name)?;
            rest.index = ahead.index;
            continue;
        }
        let before = Cursor { index: rest.index.saturating_sub(1), ..rest };
        // These words are names in the first two places of a definition, and after certain tokens.
        let is_clause = depth == element_depth
            && start.is_some_and(|start| rest.index >= start + 2)
            && !["constraint", "references", "collate", "default", "tablespace"]
                .iter()
                .any(|word| before.is(word))
            && !matches!(before.peek(), Some(Token::Period | Token::DoubleColon));
        if is_clause {
            if is_enforceable && rest.eat("not enforced") {
                return Err(SqlError::unsupported("NOT ENFORCED"));
            }
            if before.is("null") && rest.eat("no inherit") {
                return Err(SqlError::unsupported("NOT NULL ... NO INHERIT"));
            }
            let has = |word: &str, values: &[&str]| {
                rest.is(word) && values.iter().any(|value| rest.is_at(1, value))
            };
            if has("storage", &STORAGE_TYPES) || has("compression", &COMPRESSION_METHODS) {
                let is_storage = rest.is("storage");
                rest.index += 1;
                let change = match is_storage {
                    true => TuningChange::Storage(storage(&mut rest)?),
                    false => TuningChange::Compression(compression(&mut rest)?),
                };
                let mut definition = Cursor { index: start.unwrap_or_default(), ..rest };
                if let Ok(column) = definition.ident() {
                    tuning.push((column, change));
                }
                continue;
            }
            if is_enforceable && rest.eat("enforced") {
                continue;
            }
        }
        is_enforceable |= rest.is("check") || rest.is("references");
        let is_add = element_depth == 0 && start.is_none() && rest.eat("add");
        if is_add {
            let from = rest.index - 1;
            rest.eat("column");
            rest.eat("if not exists");
            kept.extend_from_slice(&tokens[from..rest.index]);
            start = Some(rest.index);
            continue;
        }
        rest.keep(token, &mut kept, &mut depth);
        if depth == element_depth && matches!(token.token, Token::LParen | Token::Comma) {
            start = (element_depth == 1).then_some(rest.index);
            is_enforceable = false;
        }
    }
    Ok(kept)
}
