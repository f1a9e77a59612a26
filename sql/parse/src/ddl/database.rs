//! CREATE DATABASE, DROP DATABASE, ALTER DATABASE.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::tokenizer::Token;

use super::regions::RegionClauses;
use super::role::RoleSpec;
use crate::cursor::Cursor;

/// An option of CREATE DATABASE or ALTER DATABASE.
#[derive(Clone, Debug)]
pub struct DatabaseOption {
    /// The lowercase name, such as `encoding` or `connection_limit`.
    pub name: String,
    /// The word, string or number given. `None` means DEFAULT.
    pub value: Option<String>,
    /// The position in the query text.
    pub position: Option<u32>,
}

/// `[WITH] name [=] value …`, to the statement's end.
fn options(
    cursor: &mut Cursor<'_>,
    mut regions: Option<&mut RegionClauses>,
) -> SqlResult<Vec<DatabaseOption>> {
    cursor.eat("with");
    let mut all: Vec<DatabaseOption> = Vec::new();
    while !cursor.at_end() {
        if let Some(regions) = &mut regions
            && regions.parse_one(cursor)?
        {
            continue;
        }
        let position = cursor.position();
        let name = match cursor.eat("connection limit") {
            true => "connection_limit".to_owned(),
            false => cursor.ident()?,
        };
        cursor.eat_token(&Token::Eq);
        let word = ["true", "false", "on"].into_iter().find(|word| cursor.eat(word));
        let value =
            match word.map(str::to_owned).or_else(|| cursor.string()).or_else(|| cursor.number()) {
                Some(value) => Some(value),
                None if cursor.eat("default") => None,
                None => Some(cursor.ident()?),
            };
        if all.iter().any(|known| known.name == name) {
            let text = "conflicting or redundant options";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(position));
        }
        all.push(DatabaseOption { name, value, position });
    }
    Ok(all)
}

/// CREATE DATABASE.
#[derive(Clone, Debug)]
pub struct CreateDatabase {
    /// The database name.
    pub name: String,
    /// The options.
    pub options: Vec<DatabaseOption>,
    /// The regions and the survival goal.
    pub regions: RegionClauses,
}

impl CreateDatabase {
    /// Returns the database to copy. The built-in templates are empty, so they need no copying.
    pub fn template(&self) -> Option<&str> {
        let option = self.options.iter().find(|option| option.name == "template")?;
        option.value.as_deref().filter(|name| !matches!(*name, "template0" | "template1"))
    }

    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("database") {
            return Ok(None);
        }
        let name = cursor.ident()?;
        let mut regions = RegionClauses::default();
        let options = options(cursor, Some(&mut regions))?;
        Ok(Some(CreateDatabase { name, options, regions }))
    }
}

/// DROP DATABASE.
#[derive(Clone, Debug)]
pub struct DropDatabase {
    /// The database name.
    pub name: String,
    /// IF EXISTS.
    pub if_exists: bool,
    /// WITH (FORCE): terminates the database's sessions.
    pub force: bool,
}

impl DropDatabase {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("database") {
            return Ok(None);
        }
        let if_exists = cursor.eat("if exists");
        let name = cursor.ident()?;
        let force = !cursor.at_end();
        if force {
            cursor.eat("with");
            cursor.expect_token(&Token::LParen)?;
            cursor.list(|cursor| cursor.expect("force"))?;
            cursor.expect_token(&Token::RParen)?;
        }
        Ok(Some(DropDatabase { name, if_exists, force }))
    }
}

/// An action of ALTER DATABASE.
#[derive(Clone, Debug)]
pub enum AlterDatabaseAction {
    /// RENAME TO.
    Rename(String),
    /// OWNER TO.
    Owner(RoleSpec),
    /// Changes options.
    Options(Vec<DatabaseOption>),
}

/// ALTER DATABASE.
#[derive(Clone, Debug)]
pub struct AlterDatabase {
    /// The database name.
    pub name: String,
    /// The change to apply.
    pub action: AlterDatabaseAction,
}

impl AlterDatabase {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("database") {
            return Ok(None);
        }
        let name = cursor.ident()?;
        let action = if cursor.eat("rename to") {
            AlterDatabaseAction::Rename(cursor.ident()?)
        } else if cursor.eat("owner to") {
            AlterDatabaseAction::Owner(RoleSpec::parse(cursor)?)
        } else if cursor.eat("refresh collation version") {
            AlterDatabaseAction::Options(Vec::new())
        } else {
            AlterDatabaseAction::Options(options(cursor, None)?)
        };
        Ok(Some(AlterDatabase { name, action }))
    }
}
