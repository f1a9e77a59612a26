//! CREATE, ALTER and DROP of triggers.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::ast::DeferrableInitial;
use sqlparser::tokenizer::Token;

use crate::Name;
use crate::cursor::Cursor;
use crate::relation::plainly;

/// CREATE TRIGGER.
#[derive(Clone, Debug)]
pub struct CreateTrigger {
    /// OR REPLACE.
    pub replace: bool,
    /// CONSTRAINT.
    pub is_constraint: bool,
    /// The trigger name.
    pub name: String,
    /// BEFORE, AFTER or INSTEAD OF, in capitals.
    pub timing: &'static str,
    /// INSERT, UPDATE, DELETE and TRUNCATE, in capitals.
    pub events: Vec<&'static str>,
    /// UPDATE OF.
    pub columns: Vec<String>,
    /// The table or view.
    pub table: Name,
    /// FROM.
    pub about: Option<Name>,
    /// The initial mode, if DEFERRABLE.
    pub deferrable: Option<DeferrableInitial>,
    /// REFERENCING: whether NEW, whether TABLE, and the name.
    pub referencing: Vec<(bool, bool, String)>,
    /// FOR EACH ROW.
    pub is_row: bool,
    /// The WHEN condition as SQL text.
    pub condition: Option<String>,
    /// The trigger function.
    pub function: Name,
    /// The function's arguments.
    pub arguments: Vec<String>,
}

/// DROP TRIGGER.
#[derive(Clone, Debug)]
pub struct DropTrigger {
    /// The trigger name.
    pub name: String,
    /// The trigger's table.
    pub table: Name,
    /// IF EXISTS.
    pub if_exists: bool,
    /// CASCADE.
    pub cascade: bool,
}

/// ALTER TRIGGER … RENAME TO.
#[derive(Clone, Debug)]
pub struct AlterTrigger {
    /// The trigger name.
    pub name: String,
    /// The trigger's table.
    pub table: Name,
    /// The new name.
    pub to: String,
}

/// The target of ENABLE TRIGGER or DISABLE TRIGGER.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Triggers {
    /// One trigger, by name.
    Named(String),
    /// USER: all triggers.
    User,
    /// ALL: all triggers, and the checks and actions of foreign keys.
    All,
}

fn events(cursor: &mut Cursor<'_>) -> SqlResult<(Vec<&'static str>, Vec<String>)> {
    let mut events = Vec::new();
    let mut columns = Vec::new();
    loop {
        let words = ["INSERT", "UPDATE", "DELETE", "TRUNCATE"];
        let event = words.into_iter().find(|word| cursor.eat(&word.to_lowercase()));
        let event = event.ok_or_else(|| cursor.error())?;
        if events.contains(&event) {
            let event = event.to_lowercase();
            let text = format!("duplicate trigger events specified at or near \"{event}\"");
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
        }
        events.push(event);
        if event == "UPDATE" && cursor.eat("of") {
            columns = cursor.list(|cursor| cursor.ident())?;
        }
        if !cursor.eat("or") {
            return Ok((events, columns));
        }
    }
}

/// `(condition)`.
fn condition(cursor: &mut Cursor<'_>) -> SqlResult<String> {
    cursor.expect_token(&Token::LParen)?;
    let start = cursor.index;
    let mut depth = 0;
    loop {
        match cursor.peek() {
            Some(Token::LParen) => depth += 1,
            Some(Token::RParen) if depth == 0 => break,
            Some(Token::RParen) => depth -= 1,
            None => return Err(cursor.error()),
            _ => {}
        }
        cursor.index += 1;
    }
    let tokens = &cursor.tokens[start..cursor.index];
    cursor.index += 1;
    let expr = cursor.source.parse(tokens, cursor.end, |parser| parser.parse_expr())?;
    Ok(plainly(&expr))
}

fn arguments(cursor: &mut Cursor<'_>) -> SqlResult<Vec<String>> {
    cursor.expect_token(&Token::LParen)?;
    if cursor.eat_token(&Token::RParen) {
        return Ok(Vec::new());
    }
    let arguments = cursor.list(|cursor| match cursor.string().or_else(|| cursor.number()) {
        Some(text) => Ok(text),
        None => cursor.ident(),
    })?;
    cursor.expect_token(&Token::RParen)?;
    Ok(arguments)
}

impl CreateTrigger {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        let replace = cursor.eat("or replace");
        let is_constraint = cursor.eat("constraint");
        if !cursor.eat("trigger") {
            return Ok(None);
        }
        let name = cursor.ident()?;
        let timing = match () {
            () if cursor.eat("after") => "AFTER",
            () if !is_constraint && cursor.eat("before") => "BEFORE",
            () if !is_constraint && cursor.eat("instead of") => "INSTEAD OF",
            () => return Err(cursor.error()),
        };
        let (events, columns) = events(cursor)?;
        cursor.expect("on")?;
        let table = cursor.name()?;
        let mut about = None;
        let mut deferral = None;
        let mut referencing = Vec::new();
        if is_constraint {
            if cursor.eat("from") {
                about = Some(cursor.name()?);
            }
            deferral = deferrable(cursor);
        } else if cursor.eat("referencing") {
            while cursor.is("old") || cursor.is("new") {
                let is_new = cursor.ident()? == "new";
                let is_table = cursor.eat("table");
                if !is_table {
                    cursor.eat("row");
                }
                cursor.eat("as");
                referencing.push((is_new, is_table, cursor.ident()?));
            }
        }
        let mut is_row = false;
        if cursor.eat("for") {
            cursor.eat("each");
            is_row = cursor.eat("row");
            if !is_row {
                cursor.expect("statement")?;
            }
        }
        if is_constraint && !is_row {
            return Err(cursor.error());
        }
        let condition = if cursor.eat("when") { Some(condition(cursor)?) } else { None };
        cursor.expect("execute")?;
        if !cursor.eat("function") {
            cursor.expect("procedure")?;
        }
        let function = cursor.name()?;
        let arguments = arguments(cursor)?;
        Ok(Some(CreateTrigger {
            replace,
            is_constraint,
            name,
            timing,
            events,
            columns,
            table,
            about,
            deferrable: deferral,
            referencing,
            is_row,
            condition,
            function,
            arguments,
        }))
    }
}

impl DropTrigger {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("trigger") {
            return Ok(None);
        }
        let if_exists = cursor.eat("if exists");
        let name = cursor.ident()?;
        cursor.expect("on")?;
        let table = cursor.name()?;
        let cascade = cursor.eat("cascade");
        cursor.eat("restrict");
        Ok(Some(DropTrigger { name, table, if_exists, cascade }))
    }
}

impl AlterTrigger {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("trigger") {
            return Ok(None);
        }
        let name = cursor.ident()?;
        cursor.expect("on")?;
        let table = cursor.name()?;
        if cursor.eat("rename to") {
            return Ok(Some(AlterTrigger { name, table, to: cursor.ident()? }));
        }
        cursor.eat("no");
        cursor.expect("depends on extension")?;
        cursor.ident()?;
        Err(SqlError::unsupported("ALTER TRIGGER ... DEPENDS ON EXTENSION"))
    }
}

pub(super) fn deferrable(cursor: &mut Cursor<'_>) -> Option<DeferrableInitial> {
    if cursor.eat("not deferrable") {
        cursor.eat("initially immediate");
        return None;
    }
    let is_deferrable = cursor.eat("deferrable");
    if cursor.eat("initially deferred") {
        cursor.eat("deferrable");
        return Some(DeferrableInitial::Deferred);
    }
    cursor.eat("initially immediate");
    is_deferrable.then_some(DeferrableInitial::Immediate)
}
