//! CREATE SCHEMA, DROP SCHEMA, ALTER SCHEMA.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::tokenizer::Token;

use super::Ddl;
use super::drop::{Drop, dropped};
use super::role::RoleSpec;
use crate::cursor::Cursor;

/// CREATE SCHEMA.
#[derive(Clone, Debug)]
pub struct CreateSchema {
    /// The schema name. `None` means the user's name.
    pub name: Option<String>,
    /// AUTHORIZATION.
    pub owner: Option<RoleSpec>,
    /// IF NOT EXISTS.
    pub if_not_exists: bool,
    /// The nested CREATE and GRANT statements.
    pub elements: Vec<Ddl>,
}

impl CreateSchema {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("schema") {
            return Ok(None);
        }
        let if_not_exists = cursor.eat("if not exists");
        let mut name = match cursor.is("authorization") {
            true => None,
            false => Some(cursor.ident()?),
        };
        let mut owner = None;
        if cursor.eat("authorization") {
            let role = RoleSpec::parse(cursor)?;
            if let RoleSpec::Named(role) = &role {
                name.get_or_insert_with(|| role.clone());
            }
            owner = Some(role);
        }
        if if_not_exists && !cursor.at_end() {
            let text = "CREATE SCHEMA IF NOT EXISTS cannot include schema elements";
            return Err(
                SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text).at_if(cursor.position())
            );
        }
        let mut elements = Vec::new();
        while !cursor.at_end() {
            elements.push(element(cursor)?);
        }
        Ok(Some(CreateSchema { name, owner, if_not_exists, elements }))
    }
}

/// True if a schema element starts here. GRANT has both keywords in other places too.
fn starts_element(cursor: &Cursor<'_>) -> bool {
    let before = Cursor { index: cursor.index.saturating_sub(1), ..*cursor };
    let continues = before.is("grant")
        || before.is("with")
        || matches!(before.peek(), Some(Token::Comma | Token::Period));
    (cursor.is("create") || cursor.is("grant")) && !continues
}

/// Parses one schema element, up to the next one.
fn element(cursor: &mut Cursor<'_>) -> SqlResult<Ddl> {
    let from = cursor.index;
    let mut depth = 0usize;
    let Some(verb) = ["create", "grant"].into_iter().find(|verb| cursor.is(verb)) else {
        return Err(cursor.error());
    };
    cursor.index += 1;
    while !(cursor.at_end() || depth == 0 && starts_element(cursor)) {
        match cursor.peek() {
            Some(Token::LParen) => depth += 1,
            Some(Token::RParen) => depth = depth.saturating_sub(1),
            _ => {}
        }
        cursor.index += 1;
    }
    let tokens = &cursor.tokens[from..cursor.index];
    let end = cursor.tokens.get(cursor.index).or(cursor.end);
    let mut part = Cursor { source: cursor.source, tokens, end, index: 1 };
    match super::parse(&mut part, verb)? {
        Some(
            change @ (Ddl::CreateTable(_)
            | Ddl::CreateView(_)
            | Ddl::CreateIndex(_)
            | Ddl::CreateSequence(_)
            | Ddl::CreateTrigger(_)
            | Ddl::Grant(_)),
        ) => Ok(change),
        _ => {
            part.index = 1;
            Err(part.error())
        }
    }
}

/// DROP SCHEMA.
#[derive(Clone, Debug)]
pub struct DropSchema(pub Drop);

impl DropSchema {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("schema") {
            return Ok(None);
        }
        Ok(Some(DropSchema(dropped(cursor, false)?)))
    }
}

/// An action of ALTER SCHEMA.
#[derive(Clone, Debug)]
pub enum AlterSchemaAction {
    /// RENAME TO.
    Rename(String),
    /// OWNER TO.
    Owner(RoleSpec),
}

/// ALTER SCHEMA.
#[derive(Clone, Debug)]
pub struct AlterSchema {
    /// The schema name.
    pub name: String,
    /// The change to apply.
    pub action: AlterSchemaAction,
}

impl AlterSchema {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("schema") {
            return Ok(None);
        }
        let name = cursor.ident()?;
        if cursor.eat("rename to") {
            let action = AlterSchemaAction::Rename(cursor.ident()?);
            return Ok(Some(AlterSchema { name, action }));
        }
        cursor.expect("owner to")?;
        let action = AlterSchemaAction::Owner(RoleSpec::parse(cursor)?);
        Ok(Some(AlterSchema { name, action }))
    }
}
