//! CREATE, ALTER and DROP STATISTICS. Extended statistics are not stored, so only the table is kept.

use sql_values::error::SqlResult;
use sqlparser::tokenizer::Token;

use super::role::RoleSpec;
use crate::Name;
use crate::cursor::Cursor;

/// CREATE STATISTICS on a table.
#[derive(Clone, Debug)]
pub struct CreateStatistics(pub Name);

/// ALTER STATISTICS.
#[derive(Clone, Debug)]
pub struct AlterStatistics;

/// DROP STATISTICS.
#[derive(Clone, Debug)]
pub struct DropStatistics;

impl CreateStatistics {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("statistics") {
            return Ok(None);
        }
        cursor.eat("if not exists");
        cursor.name()?;
        if cursor.eat_token(&Token::LParen) {
            cursor.list(|cursor| cursor.ident())?;
            cursor.expect_token(&Token::RParen)?;
        }
        cursor.expect("on")?;
        let from = (1..cursor.rest().len()).rfind(|ahead| cursor.is_at(*ahead, "from"));
        cursor.index += from.ok_or_else(|| cursor.error())? + 1;
        Ok(Some(CreateStatistics(cursor.name()?)))
    }
}

impl AlterStatistics {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("statistics") {
            return Ok(None);
        }
        cursor.eat("if exists");
        cursor.name()?;
        if cursor.eat("owner to") {
            RoleSpec::parse(cursor)?;
        } else if cursor.eat("rename to") || cursor.eat("set schema") {
            cursor.ident()?;
        } else {
            cursor.expect("set statistics")?;
            cursor.number().ok_or_else(|| cursor.error())?;
        }
        Ok(Some(AlterStatistics))
    }
}

impl DropStatistics {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("statistics") {
            return Ok(None);
        }
        cursor.eat("if exists");
        cursor.list(|cursor| cursor.name())?;
        if !cursor.eat("cascade") {
            cursor.eat("restrict");
        }
        Ok(Some(DropStatistics))
    }
}
