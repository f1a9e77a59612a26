//! CREATE, ALTER and DROP SEQUENCE.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;
use sqlparser::tokenizer::Token;

use super::drop::{Drop, dropped};
use super::persistence::PersistenceSpec;
use super::role::RoleSpec;
use crate::Name;
use crate::cursor::Cursor;

/// A sequence option.
#[derive(Clone, Debug, PartialEq)]
pub enum SequenceOption {
    /// AS.
    As(SqlType),
    /// INCREMENT BY.
    Increment(i64),
    /// MINVALUE. `None` is NO MINVALUE, the default for the type and direction.
    Min(Option<i64>),
    /// MAXVALUE. `None` is NO MAXVALUE.
    Max(Option<i64>),
    /// START WITH.
    Start(i64),
    /// RESTART. `None` restarts at the start value.
    Restart(Option<i64>),
    /// CACHE.
    Cache(i64),
    /// CYCLE, NO CYCLE.
    Cycle(bool),
    /// OWNED BY.
    Owned(OwnedBy),
    /// SEQUENCE NAME, for an identity column.
    Named(Name),
}

/// The target of OWNED BY.
#[derive(Clone, Debug, PartialEq)]
pub enum OwnedBy {
    /// NONE.
    None,
    /// A column of a table.
    Column {
        /// The table.
        table: Name,
        /// The column name.
        column: String,
    },
    /// An unqualified name, which cannot identify a column.
    Unclear,
}

/// CREATE SEQUENCE.
#[derive(Clone, Debug)]
pub struct CreateSequence {
    /// The sequence name.
    pub name: Name,
    /// The sequence's persistence.
    pub persistence: PersistenceSpec,
    /// IF NOT EXISTS.
    pub if_not_exists: bool,
    /// The options.
    pub options: Vec<SequenceOption>,
}

/// ALTER SEQUENCE.
#[derive(Clone, Debug)]
pub struct AlterSequence {
    /// The sequence name.
    pub name: Name,
    /// IF EXISTS.
    pub if_exists: bool,
    /// The change to apply.
    pub action: AlterSequenceAction,
}

/// An action of ALTER SEQUENCE.
#[derive(Clone, Debug)]
pub enum AlterSequenceAction {
    /// SET LOGGED, or SET UNLOGGED.
    SetLogged(bool),
    /// Changes options or restarts the sequence.
    Options(Vec<SequenceOption>),
    /// RENAME TO.
    Rename(String),
    /// SET SCHEMA.
    SetSchema(String),
    /// OWNER TO.
    Owner(RoleSpec),
}

/// DROP SEQUENCE.
#[derive(Clone, Debug)]
pub struct DropSequence(pub Drop);

impl CreateSequence {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        let persistence = PersistenceSpec::parse(cursor);
        if !cursor.eat("sequence") {
            return Ok(None);
        }
        let if_not_exists = cursor.eat("if not exists");
        let name = cursor.name()?;
        Ok(Some(CreateSequence { name, persistence, if_not_exists, options: options(cursor)? }))
    }
}

impl AlterSequence {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("sequence") {
            return Ok(None);
        }
        let if_exists = cursor.eat("if exists");
        let name = cursor.name()?;
        let action = if cursor.eat("rename to") {
            AlterSequenceAction::Rename(cursor.ident()?)
        } else if cursor.eat("set schema") {
            AlterSequenceAction::SetSchema(cursor.ident()?)
        } else if cursor.eat("owner to") {
            AlterSequenceAction::Owner(RoleSpec::parse(cursor)?)
        } else if cursor.eat("set logged") {
            AlterSequenceAction::SetLogged(true)
        } else if cursor.eat("set unlogged") {
            AlterSequenceAction::SetLogged(false)
        } else {
            let options = options(cursor)?;
            if options.is_empty() {
                return Err(cursor.error());
            }
            AlterSequenceAction::Options(options)
        };
        Ok(Some(AlterSequence { name, if_exists, action }))
    }
}

impl DropSequence {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("sequence") {
            return Ok(None);
        }
        Ok(Some(DropSequence(dropped(cursor, false)?)))
    }
}

/// Parses consecutive options. Fails with 42601 on a duplicate.
pub(super) fn options(cursor: &mut Cursor<'_>) -> SqlResult<Vec<SequenceOption>> {
    let mut found: Vec<SequenceOption> = Vec::new();
    loop {
        let position = cursor.position();
        let Some(option) = option(cursor)? else { return Ok(found) };
        let kind = std::mem::discriminant(&option);
        if found.iter().any(|other| std::mem::discriminant(other) == kind) {
            let text = "conflicting or redundant options";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(position));
        }
        found.push(option);
    }
}

/// Parses the next option, if any.
pub(super) fn option(cursor: &mut Cursor<'_>) -> SqlResult<Option<SequenceOption>> {
    Ok(Some(if cursor.eat("as") {
        SequenceOption::As(type_name(cursor)?)
    } else if cursor.eat("increment") {
        cursor.eat("by");
        SequenceOption::Increment(integer(cursor)?)
    } else if cursor.eat("no minvalue") {
        SequenceOption::Min(None)
    } else if cursor.eat("minvalue") {
        SequenceOption::Min(Some(integer(cursor)?))
    } else if cursor.eat("no maxvalue") {
        SequenceOption::Max(None)
    } else if cursor.eat("maxvalue") {
        SequenceOption::Max(Some(integer(cursor)?))
    } else if cursor.eat("start") {
        cursor.eat("with");
        SequenceOption::Start(integer(cursor)?)
    } else if cursor.eat("restart") {
        let with = cursor.eat("with");
        let is_given = with || cursor.number_follows();
        SequenceOption::Restart(if is_given { Some(integer(cursor)?) } else { None })
    } else if cursor.eat("cache") {
        SequenceOption::Cache(integer(cursor)?)
    } else if cursor.eat("no cycle") {
        SequenceOption::Cycle(false)
    } else if cursor.eat("cycle") {
        SequenceOption::Cycle(true)
    } else if cursor.eat("owned by") {
        SequenceOption::Owned(owned_by(cursor)?)
    } else if cursor.eat("sequence name") {
        SequenceOption::Named(cursor.name()?)
    } else {
        return Ok(None);
    }))
}

fn owned_by(cursor: &mut Cursor<'_>) -> SqlResult<OwnedBy> {
    if cursor.eat("none") {
        return Ok(OwnedBy::None);
    }
    let position = cursor.position();
    let mut parts = vec![cursor.ident()?];
    while parts.len() < 4 && cursor.eat_token(&Token::Period) {
        parts.push(cursor.ident()?);
    }
    let column = parts.pop().unwrap_or_default();
    let Some(name) = parts.pop() else { return Ok(OwnedBy::Unclear) };
    let schema = parts.pop();
    Ok(OwnedBy::Column { table: Name { database: parts.pop(), schema, name, position }, column })
}

/// Parses a one-word type name, which covers all valid sequence types.
fn type_name(cursor: &mut Cursor<'_>) -> SqlResult<SqlType> {
    let position = cursor.position();
    let name = cursor.ident()?;
    crate::parse_type(&name).map_err(|error| SqlError { position, ..error })
}

/// Parses a bigint. Fails with 22P02 or 22003, like bigint text input.
fn integer(cursor: &mut Cursor<'_>) -> SqlResult<i64> {
    let Some(text) = cursor.number() else { return Err(cursor.error()) };
    text.parse().map_err(|_| {
        let digits = text.strip_prefix('-').unwrap_or(&text);
        match digits.bytes().all(|byte| byte.is_ascii_digit()) {
            true => SqlError::new(
                SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
                format!("value \"{text}\" is out of range for type bigint"),
            ),
            false => SqlError::new(
                SqlState::INVALID_TEXT_REPRESENTATION,
                format!("invalid input syntax for type bigint: \"{text}\""),
            ),
        }
    })
}
