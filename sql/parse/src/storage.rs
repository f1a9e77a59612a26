//! The storage clauses at the end of CREATE TABLE and CREATE INDEX, where sqlparser stops.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::ast::{CreateTableOptions, OnCommit, SqlOption, Statement};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

use super::name::fold;

/// Parses the rest of a statement into its tree. Returns the tablespace that it names.
pub(crate) fn parse(
    parser: &mut Parser<'_>,
    statement: &mut Statement,
) -> Result<Option<String>, ParserError> {
    match statement {
        Statement::CreateIndex(create) if create.predicate.is_none() => {
            let name = tablespace(parser)?;
            if parser.parse_keyword(Keyword::WHERE) {
                create.predicate = Some(parser.parse_expr()?);
            }
            Ok(name)
        }
        Statement::CreateTable(create) => {
            if parser.parse_keyword(Keyword::WITHOUT) {
                let next = parser.next_token();
                if !matches!(&next.token, Token::Word(word) if word.value.eq_ignore_ascii_case("oids"))
                {
                    return parser.expected("OIDS", next);
                }
                for (words, action) in [
                    (&[Keyword::DROP][..], OnCommit::Drop),
                    (&[Keyword::DELETE, Keyword::ROWS], OnCommit::DeleteRows),
                    (&[Keyword::PRESERVE, Keyword::ROWS], OnCommit::PreserveRows),
                ] {
                    let words = [&[Keyword::ON, Keyword::COMMIT][..], words].concat();
                    if create.on_commit.is_none() && parser.parse_keywords(&words) {
                        create.on_commit = Some(action);
                    }
                }
            }
            match &create.table_options {
                CreateTableOptions::Plain(options)
                    if let [SqlOption::TableSpace(space)] = &options[..] =>
                {
                    Ok(Some(space.name.to_ascii_lowercase()))
                }
                _ => tablespace(parser),
            }
        }
        _ => Ok(None),
    }
}

fn tablespace(parser: &mut Parser<'_>) -> Result<Option<String>, ParserError> {
    parser
        .parse_keyword(Keyword::TABLESPACE)
        .then(|| Ok(fold(&parser.parse_identifier()?)))
        .transpose()
}

/// Fails for any tablespace but the default one.
pub(crate) fn check_tablespace(name: &str) -> SqlResult<()> {
    if name == "pg_default" {
        return Ok(());
    }
    Err(SqlError::new(SqlState::UNDEFINED_OBJECT, format!("tablespace \"{name}\" does not exist")))
}

/// Fails with 42704 for a table access method other than `heap`.
pub(crate) fn check_access_method(method: &str) -> SqlResult<()> {
    if method != "heap" {
        let text = format!("table access method \"{method}\" does not exist");
        return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, text));
    }
    Ok(())
}
