//! The SQL parser. It combines sqlparser's PostgreSQL dialect, a small custom parser for utility
//! statements, and token-level rewrites for syntax that sqlparser lacks. sqlparser's tree stays in
//! this crate: other crates read queries and expressions as a [`syntax`] tree.
//!
//! The modules are listed in reading order.

pub mod cancel;
mod literal;

mod clause;
pub mod source_map;

mod escapes;
pub mod scan;

mod as_of;
mod bounds;
mod conflict;
mod frame;
mod only;
mod row_lock;

pub mod name;
mod phrase;

mod current_of;

mod recursion;

mod dialect;
mod keywords;
mod lexical;
mod parts;

mod extract;
mod other_dialects;
mod rewrite;
mod rows_from;
mod storage;
pub mod types;
mod xml;

pub mod syntax;

mod convert;
pub mod sql_json;
mod statement;
pub mod walk;

mod source;

mod cursor;
mod display;
mod query;
mod unsupported;

mod relation;

mod script;
pub mod template;

mod ddl;

mod control;
mod copy;
mod explain;
mod portal;
mod show_tables;

mod definition;

pub mod procedural;

mod utility;

use sql_values::error::SqlResult;
use sql_values::memory::Pool;
use sql_values::types::SqlType;
use sqlparser::tokenizer::{Token, TokenWithSpan};

pub use bounds::{MAX_NESTING, too_complex};
pub use clause::{AsOf, CurrentOf};
pub use control::*;
use cursor::Cursor;
pub use ddl::*;
pub use definition::{
    FunctionAlias, Resolution, as_copied, parse_placed_expression, parse_written_expression,
    with_resolutions,
};
pub use display::{
    Edits, edited, with_literals, with_names_quoted, with_type_names, without_parentheses,
};
pub use name::Name;
pub use relation::{mentions_column, normalized_expression, with_column_renamed};
pub use scan::forbid_backslash_quote;
pub use script::Script;
use source::{Source, Text};
pub use statement::*;

/// Parses any number of statements, skipping empty ones. A syntax error in any statement fails the
/// whole text, so none of it runs. Positions are relative to the start of the text.
pub fn parse(text: &str) -> SqlResult<Vec<Parsed>> {
    Script::read_with(text, &Pool::new(usize::MAX), |_, _| Ok(()))?.collect()
}

/// Parses a stored expression, such as a default or CHECK, without source positions.
pub fn parse_expression(text: &str) -> SqlResult<Expression> {
    Source::expression(text, source_map::SourceMap::none())
}

/// Parses a view's stored query. Error positions refer to that text, not to the client's.
pub fn parse_query(text: &str) -> SqlResult<Query> {
    let mut query = parse_written_query(text)?;
    query.mark_bound();
    Ok(query)
}

/// Like [`parse_query`], for the query of a new definition.
pub fn parse_written_query(text: &str) -> SqlResult<Query> {
    let mut read = Text::stored(text)?;
    let mut tokens = read.pieces.pop().unwrap_or_default().0;
    query::parse(&read.source(&mut tokens)?, tokens, None)
}

/// Parses the statements of a function's bound body.
pub fn parse_stored(text: &str) -> SqlResult<Vec<Parsed>> {
    let mut read = Text::stored(text)?;
    let mut statements = Vec::new();
    for piece in std::mem::take(&mut read.pieces).into_iter().filter(|it| !it.0.is_empty()) {
        let mut parsed = Script::parse(&Pool::new(usize::MAX), &read, piece)?;
        if let Statement::Query(query) = &mut parsed.statement {
            query.mark_bound();
        }
        statements.push(parsed);
    }
    Ok(statements)
}

/// Parses a built-in type name, such as `numeric(10,2)` or `int[]`.
pub fn parse_type(text: &str) -> SqlResult<SqlType> {
    let ty = Source::parse_all(text, "a type", |parser| parser.parse_data_type())?;
    types::resolve(&ty)
}

/// Like `parse_type`, but returns other type names for the catalog to resolve.
pub fn parse_type_or_name(text: &str) -> SqlResult<(SqlType, Option<types::NamedType>)> {
    let ty = Source::parse_all(text, "a type", |parser| parser.parse_data_type())?;
    types::resolve_or_name(&ty, &source_map::SourceMap::none())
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
        return Ok(Statement::Ddl(Ddl::CreateTableAs(into)));
    }
    match word.as_str() {
        "delete" if cursor.is_at(1, "tenant") => {
            utility::parse(&mut cursor, &word)?.ok_or_else(|| cursor.error())
        }
        "select" | "with" | "values" | "insert" | "update" | "delete" | "merge" => {
            Ok(Statement::Query(Box::new(query::parse(source, tokens, end)?)))
        }
        "explain" => {
            cursor.index = 1;
            explain::parse(&mut cursor)
        }
        "alter" if cursor.is_at(1, "system") && !cursor.is_at(3, "hba_rules") => {
            utility::parse(&mut cursor, &word)?.ok_or_else(|| cursor.error())
        }
        "create" | "alter" | "drop" | "truncate" | "refresh" | "comment" | "do" | "grant"
        | "revoke" | "reassign" | "pause" | "resume" | "cancel" | "reindex" | "cluster" => {
            cursor.index = 1;
            match ddl::parse(&mut cursor, &word)? {
                Some(change) => Ok(Statement::Ddl(change)),
                None => unsupported::object(&mut cursor, &word),
            }
        }
        "security" if cursor.is_at(3, REGIONS_PROVIDER) => {
            Ok(Statement::Ddl(Ddl::AlterRegions(AlterRegions::parse_label(&mut cursor)?)))
        }
        "security" if cursor.is_at(3, DISTRIBUTION_PROVIDER) => {
            parse_distribution_label(&mut cursor).map(Statement::Ddl)
        }
        "security" if cursor.is_at(3, ZONE_PROVIDER) => {
            Ok(Statement::Ddl(Ddl::ConfigureZone(ConfigureZone::parse_label(&mut cursor)?)))
        }
        "show" if cursor.is_at(1, "tables") && (tokens.len() == 2 || cursor.is_at(2, "from")) => {
            cursor.index = 2;
            let mut query = parse_written_query(&show_tables::query(&mut cursor)?)?;
            query.mark_bound();
            Ok(Statement::Query(Box::new(query)))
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
