//! CREATE, ALTER and DROP TEXT SEARCH CONFIGURATION and DICTIONARY.

use sql_values::error::SqlResult;
use sql_values::types::SqlType;
use sqlparser::tokenizer::Token;

use super::drop::{Drop, dropped};
use super::role::RoleSpec;
use crate::Name;
use crate::cursor::Cursor;

/// An option's name and its value, if it has one. A string or number counts as an unqualified name.
pub type SearchOption = (String, Option<Name>);

/// CREATE TEXT SEARCH CONFIGURATION or DICTIONARY.
#[derive(Clone, Debug)]
pub struct CreateSearchObject {
    /// `regconfig` or `regdictionary`.
    pub kind: SqlType,
    /// The object's name.
    pub name: Name,
    /// The options.
    pub options: Vec<SearchOption>,
}

/// ALTER TEXT SEARCH CONFIGURATION or DICTIONARY.
#[derive(Clone, Debug)]
pub struct AlterSearchObject {
    /// `regconfig` or `regdictionary`.
    pub kind: SqlType,
    /// The object's name.
    pub name: Name,
    /// The change.
    pub action: AlterSearchAction,
}

/// A change to a configuration or dictionary.
#[derive(Clone, Debug)]
pub enum AlterSearchAction {
    /// OWNER TO.
    Owner(RoleSpec),
    /// RENAME TO.
    Rename(String),
    /// SET SCHEMA.
    SetSchema(String),
    /// Sets a dictionary's options, and removes those without a value.
    Options(Vec<SearchOption>),
    /// Changes the mappings of these token types. No types means all.
    Mapping(Vec<String>, MappingChange),
}

/// A change to the mapping of a token type.
#[derive(Clone, Debug)]
pub enum MappingChange {
    /// ADD MAPPING ... WITH.
    Add(Vec<Name>),
    /// ALTER MAPPING ... WITH.
    Set(Vec<Name>),
    /// ALTER MAPPING ... REPLACE the first dictionary WITH the second.
    Replace(Vec<Name>),
    /// DROP MAPPING.
    Drop {
        /// IF EXISTS.
        if_exists: bool,
    },
}

/// DROP TEXT SEARCH CONFIGURATION or DICTIONARY.
#[derive(Clone, Debug)]
pub struct DropSearchObject {
    /// `regconfig` or `regdictionary`.
    pub kind: SqlType,
    /// The names and options.
    pub drop: Drop,
}

/// Takes the words that name a kind of object. Returns the type of a reference to one.
pub(super) fn kind(cursor: &mut Cursor<'_>) -> Option<SqlType> {
    if cursor.eat("text search configuration") {
        return Some(SqlType::RegConfig);
    }
    cursor.eat("text search dictionary").then_some(SqlType::RegDictionary)
}

fn options(cursor: &mut Cursor<'_>) -> SqlResult<Vec<SearchOption>> {
    cursor.expect_token(&Token::LParen)?;
    let options = cursor.list(|cursor| {
        let option = cursor.ident()?;
        if !cursor.eat_token(&Token::Eq) {
            return Ok((option, None));
        }
        let value = match cursor.string().or_else(|| cursor.number()) {
            Some(name) => Name { database: None, schema: None, name, position: None },
            None => cursor.name()?,
        };
        Ok((option, Some(value)))
    })?;
    cursor.expect_token(&Token::RParen)?;
    Ok(options)
}

fn mapping(cursor: &mut Cursor<'_>) -> SqlResult<AlterSearchAction> {
    let token_types = |cursor: &mut Cursor<'_>| {
        cursor.expect("for")?;
        cursor.list(|cursor| cursor.ident())
    };
    if cursor.eat("drop mapping") {
        let if_exists = cursor.eat("if exists");
        return Ok(AlterSearchAction::Mapping(
            token_types(cursor)?,
            MappingChange::Drop { if_exists },
        ));
    }
    let is_new = cursor.eat("add");
    cursor.expect(if is_new { "mapping" } else { "alter mapping" })?;
    let types = if !is_new && cursor.is("replace") { Vec::new() } else { token_types(cursor)? };
    let old = (!is_new && cursor.eat("replace")).then(|| cursor.name()).transpose()?;
    cursor.expect("with")?;
    let change = match old {
        Some(old) => MappingChange::Replace(vec![old, cursor.name()?]),
        None if is_new => MappingChange::Add(cursor.list(|cursor| cursor.name())?),
        None => MappingChange::Set(cursor.list(|cursor| cursor.name())?),
    };
    Ok(AlterSearchAction::Mapping(types, change))
}

impl CreateSearchObject {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        let Some(kind) = kind(cursor) else { return Ok(None) };
        Ok(Some(CreateSearchObject { kind, name: cursor.name()?, options: options(cursor)? }))
    }
}

impl AlterSearchObject {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        let Some(kind) = kind(cursor) else { return Ok(None) };
        let name = cursor.name()?;
        let action = if cursor.eat("owner to") {
            AlterSearchAction::Owner(RoleSpec::parse(cursor)?)
        } else if cursor.eat("rename to") {
            AlterSearchAction::Rename(cursor.ident()?)
        } else if cursor.eat("set schema") {
            AlterSearchAction::SetSchema(cursor.ident()?)
        } else if kind == SqlType::RegConfig {
            mapping(cursor)?
        } else {
            AlterSearchAction::Options(options(cursor)?)
        };
        Ok(Some(AlterSearchObject { kind, name, action }))
    }
}

impl DropSearchObject {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        let Some(kind) = kind(cursor) else { return Ok(None) };
        Ok(Some(DropSearchObject { kind, drop: dropped(cursor, false)? }))
    }
}
