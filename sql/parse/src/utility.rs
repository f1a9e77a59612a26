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
            return Ok(control.map(statement_of));
        }
    };
    cursor.finish()?;
    Ok(Some(statement))
}

/// Classifies VACUUM FULL as a schema change, because it may rewrite tables.
fn statement_of(control: control::Control) -> Statement {
    use crate::ddl::{Cluster, Ddl, FullVacuum};
    match control {
        control::Control::Vacuum(vacuum) if vacuum.is_full => {
            let vacuum = Some(FullVacuum { analyze: vacuum.analyze, tables: vacuum.tables });
            Statement::Ddl(Ddl::Cluster(Cluster { table: None, index: None, vacuum }))
        }
        control => Statement::Control(control),
    }
}
