//! Dispatches utility statements: [`super::control`] statements, EXECUTE and cursor commands.

use sql_values::error::{SqlError, SqlResult};
use sqlparser::tokenizer::Token;

use super::control::{self, set_value};
use super::cursor::Cursor;
use super::portal::{declare, fetch};
use super::query;
use super::statement::*;

/// Parses a utility statement by its first keyword. Returns `None` for other statements.
pub(crate) fn parse(cursor: &mut Cursor<'_>, word: &str) -> SqlResult<Option<Statement>> {
    cursor.index += 1;
    let statement = match word {
        "execute" => query::execute(cursor)?,
        "declare" => declare(cursor)?,
        "fetch" => fetch(cursor, false)?,
        "move" => fetch(cursor, true)?,
        _ => {
            let control = control::parse(cursor, word)?;
            if control.is_none() {
                cursor.index -= 1;
            }
            return Ok(control.map(Statement::Control));
        }
    };
    cursor.finish()?;
    Ok(Some(statement))
}

/// Parses EXPLAIN's options and returns ANALYZE and VERBOSE. Rejects formats other than text.
pub(crate) fn explain(cursor: &mut Cursor<'_>) -> SqlResult<(bool, bool)> {
    let (mut analyze, mut verbose) = (false, false);
    if matches!(cursor.peek(), Some(Token::LParen)) && !cursor.is_at(1, "select") {
        cursor.index += 1;
        loop {
            let name = cursor.ident()?;
            let value = match cursor.peek() {
                Some(Token::Comma | Token::RParen) => "on".to_owned(),
                _ => set_value(cursor)?,
            };
            let on = !matches!(value.as_str(), "off" | "false" | "0");
            match name.as_str() {
                "analyze" | "analyse" => analyze = on,
                "verbose" => verbose = on,
                "format" if value != "text" => {
                    return Err(SqlError::unsupported(format!("EXPLAIN (FORMAT {value})")));
                }
                _ => {}
            }
            if cursor.eat_token(&Token::RParen) {
                break;
            }
            cursor.expect_token(&Token::Comma)?;
        }
    } else {
        analyze = cursor.eat("analyze") || cursor.eat("analyse");
        verbose = cursor.eat("verbose");
    }
    Ok((analyze, verbose))
}
