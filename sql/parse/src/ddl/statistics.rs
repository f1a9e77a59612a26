//! CREATE, ALTER and DROP STATISTICS.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::ast;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

use super::drop::{Drop, dropped};
use super::role::RoleSpec;
use crate::Name;
use crate::cursor::Cursor;
use crate::name::fold;

/// CREATE STATISTICS.
#[derive(Clone, Debug)]
pub struct CreateStatistics {
    /// The object's name. `None` lets the catalog choose.
    pub name: Option<Name>,
    /// IF NOT EXISTS.
    pub if_not_exists: bool,
    /// The kinds of statistics. Empty means all.
    pub kinds: Vec<String>,
    /// The columns.
    pub columns: Vec<String>,
    /// The expressions as SQL text.
    pub expressions: Vec<String>,
    /// The table.
    pub table: Name,
}

/// ALTER STATISTICS.
#[derive(Clone, Debug)]
pub struct AlterStatistics {
    /// The object's name.
    pub name: Name,
    /// IF EXISTS.
    pub if_exists: bool,
    /// The change.
    pub action: AlterStatisticsAction,
}

/// A change to a statistics object.
#[derive(Clone, Debug)]
pub enum AlterStatisticsAction {
    /// OWNER TO.
    Owner(RoleSpec),
    /// RENAME TO.
    Rename(String),
    /// SET SCHEMA.
    SetSchema(String),
    /// SET STATISTICS.
    SetTarget(i32),
}

/// DROP STATISTICS.
#[derive(Clone, Debug)]
pub struct DropStatistics(pub Drop);

impl CreateStatistics {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("statistics") {
            return Ok(None);
        }
        let if_not_exists = cursor.eat("if not exists");
        let has_name = !cursor.is("on") && cursor.peek() != Some(&Token::LParen);
        let name = has_name.then(|| cursor.name()).transpose()?;
        let mut kinds = Vec::new();
        if cursor.eat_token(&Token::LParen) {
            kinds = cursor.list(|cursor| cursor.ident())?;
            cursor.expect_token(&Token::RParen)?;
        }
        cursor.expect("on")?;
        let from = (1..cursor.rest().len()).rfind(|ahead| cursor.is_at(*ahead, "from"));
        let (parts, rest) = cursor.rest().split_at(from.ok_or_else(|| cursor.error())?);
        let list = |parser: &mut Parser<'_>| parser.parse_comma_separated(Parser::parse_expr);
        let mut columns = Vec::new();
        let mut expressions = Vec::new();
        for mut part in cursor.source.parse(parts, rest.first(), list)?.iter() {
            while let ast::Expr::Nested(inner) = part {
                part = inner;
            }
            match part {
                ast::Expr::Identifier(column) => columns.push(fold(column)),
                expression => expressions.push(expression.to_string()),
            }
        }
        cursor.index += parts.len() + 1;
        let table = cursor.name()?;
        Ok(Some(CreateStatistics { name, if_not_exists, kinds, columns, expressions, table }))
    }
}

impl AlterStatistics {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("statistics") {
            return Ok(None);
        }
        let if_exists = cursor.eat("if exists");
        let name = cursor.name()?;
        let action = if cursor.eat("owner to") {
            AlterStatisticsAction::Owner(RoleSpec::parse(cursor)?)
        } else if cursor.eat("rename to") {
            AlterStatisticsAction::Rename(cursor.ident()?)
        } else if cursor.eat("set schema") {
            AlterStatisticsAction::SetSchema(cursor.ident()?)
        } else {
            cursor.expect("set statistics")?;
            AlterStatisticsAction::SetTarget(target(cursor)?)
        };
        Ok(Some(AlterStatistics { name, if_exists, action }))
    }
}

/// Parses the value of SET STATISTICS.
pub(super) fn target(cursor: &mut Cursor<'_>) -> SqlResult<i32> {
    if cursor.eat("default") {
        return Ok(-1);
    }
    let error = cursor.error();
    match cursor.number().and_then(|number| number.parse().ok()).ok_or(error)? {
        target @ -1.. => Ok(target),
        target => {
            let text = format!("statistics target {target} is too low");
            Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text))
        }
    }
}

impl DropStatistics {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("statistics") {
            return Ok(None);
        }
        Ok(Some(DropStatistics(dropped(cursor, false)?)))
    }
}
