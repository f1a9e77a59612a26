//! Actions of ALTER TABLE in the forms that sqlparser does not read.

use sql_values::error::{SqlError, SqlResult};
use sqlparser::ast::DeferrableInitial;
use sqlparser::tokenizer::Token;

use super::alter_table::AlterAction;
use super::identity;
use super::partition;
use super::role::RoleSpec;
use super::trigger::Triggers;
use crate::cursor::Cursor;

/// What is said of how rows are stored: nothing that matters here.
const IGNORED: [&str; 5] =
    ["set without", "set tablespace", "cluster on", "replica identity", "set access method"];

/// An action that is read here; none if it is for sqlparser.
pub(super) fn own(cursor: &mut Cursor<'_>) -> SqlResult<Option<AlterAction>> {
    let start = cursor.index;
    if let Some(action) = identity::action(cursor)? {
        return Ok(Some(action));
    }
    cursor.index = start;
    if IGNORED.iter().any(|words| cursor.eat(words)) {
        return Ok(Some(AlterAction::Nothing));
    }
    let has_list = cursor.rest().get(1).is_some_and(|token| token.token == Token::LParen);
    let is_reset = cursor.is("reset");
    if has_list && (is_reset || cursor.is("set")) {
        cursor.index += 1;
        let said = super::view::option_list(cursor)?;
        cursor.finish()?;
        return Ok(Some(AlterAction::Options { said, is_reset }));
    }
    if cursor.eat("owner to") {
        let role = RoleSpec::parse(cursor)?;
        cursor.finish()?;
        return Ok(Some(AlterAction::Owner(role)));
    }
    for (words, logged) in [("set logged", true), ("set unlogged", false)] {
        if cursor.eat(words) {
            cursor.finish()?;
            return Ok(Some(AlterAction::SetLogged(logged)));
        }
    }
    if let Some(action) = triggers(cursor)? {
        return Ok(Some(action));
    }
    cursor.index = start;
    if let Some(action) = adopt_index(cursor)? {
        return Ok(Some(action));
    }
    cursor.index = start;
    if let Some(action) = partition::action(cursor)? {
        return Ok(Some(action));
    }
    cursor.index = start;
    if cursor.eat("set schema") {
        let schema = cursor.ident()?;
        cursor.finish()?;
        return Ok(Some(AlterAction::SetSchema(schema)));
    }
    if cursor.eat("alter constraint") {
        let name = cursor.ident()?;
        let deferrable = deferrable(cursor);
        cursor.finish()?;
        return Ok(Some(AlterAction::AlterConstraint { name, deferrable }));
    }
    if !cursor.eat("alter") {
        return Ok(None);
    }
    cursor.eat("column");
    let Ok(column) = cursor.ident() else { return Ok(None) };
    if cursor.eat("drop expression") {
        let if_exists = cursor.eat("if exists");
        cursor.finish()?;
        return Ok(Some(AlterAction::DropExpression { column, if_exists }));
    }
    let is_storage = ["set statistics", "set storage", "set compression"];
    let is_option = cursor.is("set")
        && matches!(cursor.rest().get(1).map(|token| &token.token), Some(Token::LParen));
    if is_storage.iter().any(|words| cursor.eat(words)) || is_option || cursor.is("reset") {
        return Ok(Some(AlterAction::Nothing));
    }
    Ok(None)
}

/// ENABLE and DISABLE TRIGGER.
fn triggers(cursor: &mut Cursor<'_>) -> SqlResult<Option<AlterAction>> {
    let ways = [
        ("disable trigger", 'D'),
        ("enable trigger", 'O'),
        ("enable replica trigger", 'R'),
        ("enable always trigger", 'A'),
    ];
    let Some((_, enabled)) = ways.into_iter().find(|(words, _)| cursor.eat(words)) else {
        return Ok(None);
    };
    let triggers = match cursor.eat("all") || cursor.eat("user") {
        true => Triggers::All,
        false => Triggers::Named(cursor.ident()?),
    };
    cursor.finish()?;
    Ok(Some(AlterAction::EnableTriggers { triggers, enabled }))
}

/// ADD [CONSTRAINT name] { UNIQUE | PRIMARY KEY } USING INDEX.
fn adopt_index(cursor: &mut Cursor<'_>) -> SqlResult<Option<AlterAction>> {
    if !cursor.eat("add") {
        return Ok(None);
    }
    let name = match cursor.eat("constraint") {
        true => Some(cursor.ident()?),
        false => None,
    };
    let primary = cursor.eat("primary key");
    if !primary && !cursor.eat("unique") || !cursor.eat("using index") {
        return Ok(None);
    }
    let index = cursor.ident()?;
    if deferrable(cursor).is_some() {
        return Err(SqlError::unsupported("a deferrable constraint that uses an index"));
    }
    cursor.finish()?;
    Ok(Some(AlterAction::AdoptIndex { name, index, primary }))
}

pub(super) fn deferrable(cursor: &mut Cursor<'_>) -> Option<DeferrableInitial> {
    if cursor.eat("not deferrable") {
        return None;
    }
    let is_deferrable = cursor.eat("deferrable");
    if cursor.eat("initially deferred") {
        return Some(DeferrableInitial::Deferred);
    }
    cursor.eat("initially immediate");
    is_deferrable.then_some(DeferrableInitial::Immediate)
}

/// 0A000 for what exists in PostgreSQL and not here.
pub(super) fn unsupported(what: &str) -> SqlError {
    SqlError::unsupported(format!("ALTER TABLE ... {what}"))
}
