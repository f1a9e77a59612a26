//! CREATE, ALTER and DROP POLICY.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::tokenizer::Token;

use super::role::RoleSpec;
use crate::Name;
use crate::cursor::Cursor;

/// The clauses that CREATE POLICY and ALTER POLICY share.
#[derive(Clone, Debug, Default)]
pub struct PolicySpec {
    /// The roles after TO; empty without that clause.
    pub roles: Vec<RoleSpec>,
    /// The USING condition, with its parentheses.
    pub using: Option<String>,
    /// The WITH CHECK condition, with its parentheses.
    pub check: Option<String>,
}

/// CREATE POLICY.
#[derive(Clone, Debug)]
pub struct CreatePolicy {
    /// The policy's name.
    pub name: String,
    /// The table.
    pub table: Name,
    /// False for AS RESTRICTIVE.
    pub is_permissive: bool,
    /// The keyword after FOR, in capitals.
    pub command: &'static str,
    /// The roles and conditions.
    pub spec: PolicySpec,
}

/// ALTER POLICY.
#[derive(Clone, Debug)]
pub struct AlterPolicy {
    /// The policy's name.
    pub name: String,
    /// The table.
    pub table: Name,
    /// RENAME TO.
    pub new_name: Option<String>,
    /// The roles and conditions to replace.
    pub spec: PolicySpec,
}

/// DROP POLICY.
#[derive(Clone, Debug)]
pub struct DropPolicy {
    /// The policy's name.
    pub name: String,
    /// The table.
    pub table: Name,
    /// IF EXISTS.
    pub if_exists: bool,
}

/// Parses `name ON table`.
pub(super) fn name_and_table(cursor: &mut Cursor<'_>) -> SqlResult<(String, Name)> {
    let name = cursor.ident()?;
    cursor.expect("on")?;
    Ok((name, cursor.name()?))
}

/// Returns the parenthesized text after `keywords`, if they are next.
pub(super) fn condition(cursor: &mut Cursor<'_>, keywords: &str) -> SqlResult<Option<String>> {
    if !cursor.eat(keywords) {
        return Ok(None);
    }
    let start = cursor.index;
    let mut depth = 1;
    cursor.expect_token(&Token::LParen)?;
    while depth > 0 {
        match cursor.peek() {
            Some(Token::LParen) => depth += 1,
            Some(Token::RParen) => depth -= 1,
            Some(_) => {}
            None => return Err(cursor.error()),
        }
        cursor.index += 1;
    }
    let first = &cursor.tokens[start];
    let last = &cursor.tokens[cursor.index - 1];
    Ok(Some(cursor.source.slice(first, last).to_owned()))
}

impl PolicySpec {
    fn parse(cursor: &mut Cursor<'_>) -> SqlResult<Self> {
        let roles = if cursor.eat("to") { cursor.list(RoleSpec::parse)? } else { Vec::new() };
        let using = condition(cursor, "using")?;
        Ok(PolicySpec { roles, using, check: condition(cursor, "with check")? })
    }
}

impl CreatePolicy {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("policy") {
            return Ok(None);
        }
        let (name, table) = name_and_table(cursor)?;
        let is_permissive = !cursor.eat("as restrictive");
        if is_permissive && !cursor.eat("as permissive") && cursor.eat("as") {
            let text = format!("unrecognized row security option \"{}\"", cursor.ident()?);
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
        }
        let mut command = "ALL";
        if cursor.eat("for") {
            let commands = ["ALL", "SELECT", "INSERT", "UPDATE", "DELETE"];
            let found = commands.into_iter().find(|word| cursor.eat(word));
            command = found.ok_or_else(|| cursor.error())?;
        }
        let spec = PolicySpec::parse(cursor)?;
        Ok(Some(CreatePolicy { name, table, is_permissive, command, spec }))
    }
}

impl AlterPolicy {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("policy") {
            return Ok(None);
        }
        let (name, table) = name_and_table(cursor)?;
        let (new_name, spec) = match cursor.eat("rename to") {
            true => (Some(cursor.ident()?), PolicySpec::default()),
            false => (None, PolicySpec::parse(cursor)?),
        };
        Ok(Some(AlterPolicy { name, table, new_name, spec }))
    }
}

impl DropPolicy {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("policy") {
            return Ok(None);
        }
        let if_exists = cursor.eat("if exists");
        let (name, table) = name_and_table(cursor)?;
        // Nothing depends on a policy.
        let _ = cursor.eat("cascade") || cursor.eat("restrict");
        Ok(Some(DropPolicy { name, table, if_exists }))
    }
}
