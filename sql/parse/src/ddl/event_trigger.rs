//! CREATE, ALTER and DROP EVENT TRIGGER.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::tokenizer::Token;

use super::role::RoleSpec;
use crate::Name;
use crate::cursor::Cursor;

/// CREATE EVENT TRIGGER.
#[derive(Clone, Debug)]
pub struct CreateEventTrigger {
    /// The trigger's name.
    pub name: String,
    /// The event's name.
    pub event: String,
    /// The values of WHEN TAG IN, as written.
    pub tags: Vec<String>,
    /// The function.
    pub function: Name,
}

/// ALTER EVENT TRIGGER.
#[derive(Clone, Debug)]
pub struct AlterEventTrigger {
    /// The trigger's name.
    pub name: String,
    /// The change.
    pub action: AlterEventTriggerAction,
}

/// A change of an event trigger.
#[derive(Clone, Debug)]
pub enum AlterEventTriggerAction {
    /// ENABLE or DISABLE, as the letter in `evtenabled`.
    Enable(char),
    /// OWNER TO.
    Owner(RoleSpec),
    /// RENAME TO.
    Rename(String),
}

/// DROP EVENT TRIGGER.
#[derive(Clone, Debug)]
pub struct DropEventTrigger {
    /// The triggers' names.
    pub names: Vec<String>,
    /// IF EXISTS.
    pub if_exists: bool,
}

/// Parses the conditions after WHEN.
fn tags(cursor: &mut Cursor<'_>) -> SqlResult<Vec<String>> {
    let mut tags = Vec::new();
    loop {
        let variable = cursor.ident()?;
        let problem = match variable.as_str() {
            "tag" if tags.is_empty() => None,
            "tag" => Some("filter variable \"tag\" specified more than once".to_owned()),
            _ => Some(format!("unrecognized filter variable \"{variable}\"")),
        };
        if let Some(text) = problem {
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
        }
        cursor.expect("in")?;
        cursor.expect_token(&Token::LParen)?;
        tags = cursor.list(|cursor| cursor.string().ok_or_else(|| cursor.error()))?;
        cursor.expect_token(&Token::RParen)?;
        if !cursor.eat("and") {
            return Ok(tags);
        }
    }
}

impl CreateEventTrigger {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("event trigger") {
            return Ok(None);
        }
        let name = cursor.ident()?;
        cursor.expect("on")?;
        let event = cursor.ident()?;
        let tags = if cursor.eat("when") { tags(cursor)? } else { Vec::new() };
        cursor.expect("execute")?;
        if !cursor.eat("procedure") {
            cursor.expect("function")?;
        }
        let function = cursor.name()?;
        cursor.expect_token(&Token::LParen)?;
        cursor.expect_token(&Token::RParen)?;
        Ok(Some(CreateEventTrigger { name, event, tags, function }))
    }
}

impl AlterEventTrigger {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("event trigger") {
            return Ok(None);
        }
        let name = cursor.ident()?;
        let states =
            [("enable replica", 'R'), ("enable always", 'A'), ("enable", 'O'), ("disable", 'D')];
        let action = match states.into_iter().find(|(words, _)| cursor.eat(words)) {
            Some((_, letter)) => AlterEventTriggerAction::Enable(letter),
            None if cursor.eat("owner to") => {
                AlterEventTriggerAction::Owner(RoleSpec::parse(cursor)?)
            }
            None => {
                cursor.expect("rename to")?;
                AlterEventTriggerAction::Rename(cursor.ident()?)
            }
        };
        Ok(Some(AlterEventTrigger { name, action }))
    }
}

impl DropEventTrigger {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("event trigger") {
            return Ok(None);
        }
        let if_exists = cursor.eat("if exists");
        let names = cursor.list(Cursor::ident)?;
        // Nothing depends on an event trigger.
        if !cursor.eat("cascade") {
            cursor.eat("restrict");
        }
        Ok(Some(DropEventTrigger { names, if_exists }))
    }
}
