//! CREATE, PAUSE, RESUME and DROP SCHEDULE.

use sql_values::error::{SqlError, SqlResult};
use sqlparser::tokenizer::TokenWithSpan;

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
        let tokens = cursor.tokens;
        let (cron, statement);
        if cursor.eat("for") {
            // CockroachDB's order: FOR statement RECURRING 'cron'.
            let last_clause = cursor.index.max(tokens.len() - 2);
            statement = text_until(cursor, tokens.get(last_clause));
            cursor.index = last_clause;
            cron = recurring(cursor)?;
        } else {
            cron = recurring(cursor)?;
            cursor.expect("as")?;
            statement = text_until(cursor, cursor.end);
            cursor.index = tokens.len();
        }
        Ok(CreateSchedule { name, if_not_exists, cron, statement })
    }
}

fn recurring(cursor: &mut Cursor<'_>) -> SqlResult<String> {
    cursor.expect("recurring")?;
    cursor.string().ok_or_else(|| cursor.error())
}

/// Returns the text between the last consumed token and `end`. The tokens in between cannot delimit
/// it, because some clauses have already been removed from them.
fn text_until(cursor: &Cursor<'_>, end: Option<&TokenWithSpan>) -> String {
    let text = cursor.source.text;
    let byte = |location| cursor.source.source_map.byte_at(text, location);
    let start = byte(cursor.tokens[cursor.index - 1].span.end);
    let end = end.map_or(text.len(), |end| byte(end.span.start));
    text.get(start..end).unwrap_or_default().trim().to_owned()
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
