//! From text to statements: sqlparser's PostgreSQL dialect where it fits, our own small parser for the statements that
//! only a session understands, and token-level patches for what sqlparser does not know.
//!
//! The modules stand in reading order.

mod clause;
pub mod place;

mod escapes;
mod scan;

mod as_of;
mod bounds;
mod conflict;
mod frame;
mod only;
mod row_lock;
mod statement;

pub mod name;

mod positioned;

mod recursion;

mod dialect;
mod lexical;
mod parts;

mod foreign;
mod noted;
mod respell;
mod rows_from;
mod storage;
pub mod types;

mod source;

mod cursor;
mod query;
mod refused;
mod shown;

mod relation;

mod script;

mod change;
mod control;
mod copy;
mod portal;

mod definition;

pub mod procedural;

mod utility;

use std::sync::Arc;

use sql_values::error::SqlResult;
use sql_values::memory::Pool;
use sql_values::types::SqlType;
use sqlparser::tokenizer::{Token, TokenWithSpan};

pub use bounds::{MAX_NESTING, too_complex};
pub use change::*;
pub use clause::{AsOf, ConflictKey, Cycle, Excluded, Positioned, Recursion, Search};
pub use control::*;
use cursor::Cursor;
pub use definition::{Resolution, parse_placed_expression, with_resolutions};
pub use dialect::operators::symmetric;
pub use parts::{ALL_FIELDS, VARIADIC};
pub use place::Overriding;
pub use relation::{mentions_column, normalized_expression, with_column_renamed};
pub use respell::distinct_sets;
pub use rows_from::ROWS_FROM;
pub use script::Script;
pub use shown::{
    Called, Edits, edited, shown_query, with_literals, with_type_names, without_parentheses,
};
use source::Source;
pub use statement::*;

/// Parses a text of any number of statements; empty ones are left out. Either all of them parse or none: nothing of a
/// batch runs before its last syntax error is known. Positions count from the text's beginning.
pub fn parse(text: &str) -> SqlResult<Vec<Parsed>> {
    Script::read_with(text, &Pool::new(usize::MAX), |_, _| Ok(()))?.collect()
}

/// Parses an expression that a descriptor holds (a default, a check). Its errors have no place.
pub fn parse_expression(text: &str) -> SqlResult<Expression> {
    let ast = Source::parse_all(text, "an expression", |parser| parser.parse_expr())?;
    Ok(Expression { ast, places: Arc::new(place::Places::none()) })
}

/// Parses a query that a descriptor holds (a view). Its errors have no place that helps.
pub fn parse_query(text: &str) -> SqlResult<Query> {
    let mut tokens = Vec::new();
    let mut read = source::Text::read(text, 0, &mut Pool::new(usize::MAX).reserve())?;
    if let Some((first, _)) = read.pieces.pop() {
        tokens = first;
    }
    let mut source = read.source(&mut tokens)?;
    source.is_stored = true;
    query::parse(&source, tokens, None)
}

/// The type that a name means (`numeric(10,2)`, `int[]`).
pub fn parse_type(text: &str) -> SqlResult<SqlType> {
    let ty = Source::parse_all(text, "a type", |parser| parser.parse_data_type())?;
    types::resolve(&ty)
}

/// The same, or the name of a type that only the catalog knows.
pub fn parse_type_or_name(text: &str) -> SqlResult<(SqlType, Option<types::NamedType>)> {
    let ty = Source::parse_all(text, "a type", |parser| parser.parse_data_type())?;
    types::resolve_or_name(&ty, &place::Places::none())
}

fn statement(
    source: &Source<'_>,
    tokens: Vec<TokenWithSpan>,
    end: Option<&TokenWithSpan>,
) -> SqlResult<Statement> {
    let mut cursor = Cursor { source, tokens: &tokens, end, index: 0 };
    let word = match cursor.peek() {
        Some(Token::Word(word)) if word.quote_style.is_none() => word.value.to_ascii_lowercase(),
        Some(Token::LParen) => "select".to_owned(),
        _ => return Err(cursor.error()),
    };
    if matches!(word.as_str(), "select" | "with")
        && let Some(into) = CreateTableAs::select_into(&cursor)?
    {
        return Ok(Statement::Change(Change::CreateTableAs(into)));
    }
    match word.as_str() {
        "select" | "with" | "values" | "insert" | "update" | "delete" | "merge" => {
            Ok(Statement::Query(Box::new(query::parse(source, tokens, end)?)))
        }
        "explain" => {
            cursor.index = 1;
            let (analyze, verbose) = utility::explain(&mut cursor)?;
            let query = Box::new(query::parse(source, cursor.rest(), end)?);
            Ok(Statement::Explain { analyze, verbose, query })
        }
        "create" | "alter" | "drop" | "truncate" | "refresh" | "comment" | "do" | "grant"
        | "revoke" | "reassign" | "pause" | "resume" | "cancel" => {
            cursor.index = 1;
            match change::parse(&mut cursor, &word)? {
                Some(change) => Ok(Statement::Change(change)),
                None => refused::object(&mut cursor, &word),
            }
        }
        "security" if cursor.is_at(3, ZONE_PROVIDER) => {
            Ok(Statement::Change(Change::ConfigureZone(ConfigureZone::parse_label(&mut cursor)?)))
        }
        "copy" => copy::parse(&mut cursor),
        "call" => {
            cursor.index = 1;
            Ok(Statement::Query(Box::new(query::call(&mut cursor)?)))
        }
        "security" | "load" | "import" => Ok(Statement::Unsupported(word.to_ascii_uppercase())),
        word => match utility::parse(&mut cursor, word)? {
            Some(statement) => Ok(statement),
            None => Err(cursor.error()),
        },
    }
}

#[cfg(test)]
mod tests;
