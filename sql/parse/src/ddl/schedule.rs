//! CREATE, PAUSE, RESUME and DROP SCHEDULE.

use sql_values::error::{SqlError, SqlResult};

use crate::cursor::Cursor;

/// CREATE SCHEDULE.
#[derive(Clone, Debug)]
pub struct CreateSchedule {
    /// The schedule's name.
    pub name: String,
    /// IF NOT EXISTS.
    pub if_not_exists: bool,
    /// The cron expression.
    pub cron: String,
    /// The text of the statement to run, not yet parsed.
    pub statement: String,
}

impl CreateSchedule {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("schedule") {
            return Ok(None);
        }
        let usage = |error: SqlError| {
            error.hint("Write CREATE SCHEDULE name RECURRING 'cron expression' AS statement.")
        };
        Self::parse_rest(cursor).map(Some).map_err(usage)
    }

    fn parse_rest(cursor: &mut Cursor<'_>) -> SqlResult<Self> {
        let if_not_exists = cursor.eat("if not exists");
        let name = cursor.ident()?;
        let end = cursor.tokens.len();
        let (cron, statement) = if cursor.eat("for") {
            // CockroachDB's order: FOR statement RECURRING 'cron'.
            let statement = text_until(cursor, end - 2)?;
            (recurring(cursor)?, statement)
        } else {
            let cron = recurring(cursor)?;
            cursor.expect("as")?;
            (cron, text_until(cursor, end)?)
        };
        Ok(CreateSchedule { name, if_not_exists, cron, statement })
    }
}

fn recurring(cursor: &mut Cursor<'_>) -> SqlResult<String> {
    cursor.expect("recurring")?;
    cursor.string().ok_or_else(|| cursor.error())
}

/// Consumes the tokens before index `end`, and returns their text.
fn text_until(cursor: &mut Cursor<'_>, end: usize) -> SqlResult<String> {
    if cursor.index >= end {
        return Err(cursor.error());
    }
    let first = std::mem::replace(&mut cursor.index, end);
    Ok(cursor.source.slice(&cursor.tokens[first], &cursor.tokens[end - 1]).to_owned())
}

/// PAUSE SCHEDULE, with the schedule's name.
#[derive(Clone, Debug)]
pub struct PauseSchedule(pub String);

impl PauseSchedule {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        cursor.eat("schedule").then(|| cursor.ident().map(PauseSchedule)).transpose()
    }
}

/// RESUME SCHEDULE, with the schedule's name.
#[derive(Clone, Debug)]
pub struct ResumeSchedule(pub String);

impl ResumeSchedule {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        cursor.eat("schedule").then(|| cursor.ident().map(ResumeSchedule)).transpose()
    }
}

/// DROP SCHEDULE.
#[derive(Clone, Debug)]
pub struct DropSchedule {
    /// The schedule's name.
    pub name: String,
    /// IF EXISTS.
    pub if_exists: bool,
}

impl DropSchedule {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("schedule") {
            return Ok(None);
        }
        let if_exists = cursor.eat("if exists");
        Ok(Some(DropSchedule { name: cursor.ident()?, if_exists }))
    }
}
