//! CREATE, ALTER and DROP PUBLICATION.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::tokenizer::Token;

use super::policy::condition;
use super::role::RoleSpec;
use super::view::option_list;
use crate::Name;
use crate::cursor::Cursor;

/// A table that a statement names for a publication.
#[derive(Clone, Debug)]
pub struct PublishedTableSpec {
    /// The table.
    pub name: Name,
    /// ONLY: without the tables that inherit from it.
    pub only: bool,
    /// The column list. Empty if there is none.
    pub columns: Vec<String>,
    /// The row filter as SQL text.
    pub filter: Option<String>,
}

/// The tables and schemas that a statement names for a publication.
#[derive(Clone, Debug, Default)]
pub struct PublishedObjects {
    /// The tables.
    pub tables: Vec<PublishedTableSpec>,
    /// The schemas. `None` is CURRENT_SCHEMA.
    pub schemas: Vec<Option<String>>,
}

/// CREATE PUBLICATION.
#[derive(Clone, Debug)]
pub struct CreatePublication {
    /// The publication's name.
    pub name: String,
    /// FOR ALL TABLES.
    pub all_tables: bool,
    /// The objects after FOR.
    pub objects: PublishedObjects,
    /// The parameters after WITH.
    pub options: Vec<(String, String)>,
}

/// ALTER PUBLICATION.
#[derive(Clone, Debug)]
pub struct AlterPublication {
    /// The publication's name.
    pub name: String,
    /// The change.
    pub action: AlterPublicationAction,
}

/// A change to a publication.
#[derive(Clone, Debug)]
pub enum AlterPublicationAction {
    /// ADD.
    Add(PublishedObjects),
    /// SET, which replaces all tables and schemas.
    Set(PublishedObjects),
    /// DROP.
    Drop(PublishedObjects),
    /// SET with parameters.
    Options(Vec<(String, String)>),
    /// OWNER TO.
    Owner(RoleSpec),
    /// RENAME TO.
    Rename(String),
}

/// DROP PUBLICATION.
#[derive(Clone, Debug)]
pub struct DropPublication {
    /// The publications.
    pub names: Vec<String>,
    /// IF EXISTS.
    pub if_exists: bool,
}

impl PublishedTableSpec {
    fn parse(cursor: &mut Cursor<'_>) -> SqlResult<Self> {
        let only = cursor.eat("only");
        let is_enclosed = only && cursor.eat_token(&Token::LParen);
        let name = cursor.name()?;
        if is_enclosed {
            cursor.expect_token(&Token::RParen)?;
        } else if !only {
            cursor.eat_token(&Token::Mul);
        }
        let mut columns = Vec::new();
        if cursor.eat_token(&Token::LParen) {
            columns = cursor.list(|cursor| cursor.ident())?;
            cursor.expect_token(&Token::RParen)?;
        }
        Ok(PublishedTableSpec { name, only, columns, filter: condition(cursor, "where")? })
    }
}

impl PublishedObjects {
    /// An item without TABLE or TABLES IN SCHEMA has the kind of the one before it.
    fn parse(cursor: &mut Cursor<'_>) -> SqlResult<Self> {
        let mut objects = PublishedObjects::default();
        let mut is_schema = None;
        cursor.list(|cursor| {
            if cursor.eat("table") {
                is_schema = Some(false);
            } else if cursor.eat("tables in schema") {
                is_schema = Some(true);
            }
            let position = cursor.position();
            let invalid = |text: &str| SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(position);
            let is_current = cursor.is("current_schema");
            let item = PublishedTableSpec::parse(cursor)?;
            match is_schema {
                None => {
                    return Err(invalid("invalid publication object list").detail(
                        "One of TABLE or TABLES IN SCHEMA must be specified before a standalone table or schema name.",
                    ));
                }
                Some(false) if is_current => return Err(invalid("invalid table name")),
                Some(false) => objects.tables.push(item),
                Some(true) if item.filter.is_some() => {
                    return Err(invalid("WHERE clause not allowed for schema"));
                }
                Some(true) if !item.columns.is_empty() => {
                    return Err(invalid("column specification not allowed for schema"));
                }
                Some(true) if item.only || item.name.schema.is_some() => {
                    return Err(invalid("invalid schema name"));
                }
                Some(true) => objects.schemas.push((!is_current).then_some(item.name.name)),
            }
            Ok(())
        })?;
        Ok(objects)
    }
}

impl CreatePublication {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("publication") {
            return Ok(None);
        }
        let name = cursor.ident()?;
        let all_tables = cursor.eat("for all tables");
        let objects = match !all_tables && cursor.eat("for") {
            true => PublishedObjects::parse(cursor)?,
            false => PublishedObjects::default(),
        };
        let options = if cursor.eat("with") { option_list(cursor)? } else { Vec::new() };
        Ok(Some(CreatePublication { name, all_tables, objects, options }))
    }
}

impl AlterPublication {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("publication") {
            return Ok(None);
        }
        let name = cursor.ident()?;
        let action = if cursor.eat("owner to") {
            AlterPublicationAction::Owner(RoleSpec::parse(cursor)?)
        } else if cursor.eat("rename to") {
            AlterPublicationAction::Rename(cursor.ident()?)
        } else if cursor.eat("add") {
            AlterPublicationAction::Add(PublishedObjects::parse(cursor)?)
        } else if cursor.eat("drop") {
            AlterPublicationAction::Drop(PublishedObjects::parse(cursor)?)
        } else {
            cursor.expect("set")?;
            match cursor.peek() {
                Some(Token::LParen) => AlterPublicationAction::Options(option_list(cursor)?),
                _ => AlterPublicationAction::Set(PublishedObjects::parse(cursor)?),
            }
        };
        Ok(Some(AlterPublication { name, action }))
    }
}

impl DropPublication {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("publication") {
            return Ok(None);
        }
        let if_exists = cursor.eat("if exists");
        let names = cursor.list(|cursor| cursor.ident())?;
        // Nothing depends on a publication.
        let _ = cursor.eat("cascade") || cursor.eat("restrict");
        Ok(Some(DropPublication { names, if_exists }))
    }
}
