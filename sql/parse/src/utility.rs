//! Dispatches utility statements: [`super::control`] statements, EXECUTE and cursor commands.

use sql_values::error::SqlResult;

use super::control;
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
