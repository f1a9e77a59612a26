//! CREATE, DROP and ALTER COLLATION, and COLLATE in ALTER COLUMN … TYPE, which sqlparser lacks.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::drop::{Drop, dropped};
use super::role::RoleSpec;
use crate::cursor::Cursor;
use crate::name::Name;

/// Returns the error for an unknown collation (42704).
pub fn no_collation(name: &Name) -> SqlError {
    let schema = name.schema.as_ref().map_or(String::new(), |schema| format!("{schema}."));
    let text = format!("collation \"{schema}{}\" for encoding \"UTF8\" does not exist", name.name);
    SqlError::new(SqlState::UNDEFINED_OBJECT, text).at_if(name.position)
}

/// Returns the error for a non-collatable type (42804).
pub fn not_collatable(ty: SqlType) -> SqlError {
    let text = format!("collations are not supported by type {}", ty.name());
    SqlError::new(SqlState::DATATYPE_MISMATCH, text)
}

/// CREATE COLLATION.
#[derive(Clone, Debug)]
pub struct CreateCollation {
    /// The collation name.
    pub name: Name,
    /// IF NOT EXISTS.
    pub if_not_exists: bool,
    /// FROM: the collation to copy.
    pub from: Option<Name>,
    /// The options, with lowercase names.
    pub options: Vec<(String, String)>,
}

impl CreateCollation {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("collation") {
            return Ok(None);
        }
        let if_not_exists = cursor.eat("if not exists");
        let name = cursor.name()?;
        if cursor.eat("from") {
            return Ok(Some(CreateCollation {
                name,
                if_not_exists,
                from: Some(cursor.name()?),
                options: Vec::new(),
            }));
        }
        cursor.expect_token(&Token::LParen)?;
        let options = cursor.list(|cursor| {
            let name = cursor.ident()?;
            if !cursor.eat_token(&Token::Eq) {
                return Ok((name, "true".to_owned()));
            }
            let word = ["true", "false", "on"].into_iter().find(|word| cursor.eat(word));
            match word.map(str::to_owned).or_else(|| cursor.string()).or_else(|| cursor.number()) {
                Some(value) => Ok((name, value)),
                None => Ok((name, cursor.ident()?)),
            }
        })?;
        cursor.expect_token(&Token::RParen)?;
        Ok(Some(CreateCollation { name, if_not_exists, from: None, options }))
    }
}

/// DROP COLLATION.
#[derive(Clone, Debug)]
pub struct DropCollation(pub Drop);

impl DropCollation {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("collation") {
            return Ok(None);
        }
        Ok(Some(DropCollation(dropped(cursor, false)?)))
    }
}

/// ALTER COLLATION.
#[derive(Clone, Debug)]
pub struct AlterCollation {
    /// The collation name.
    pub name: Name,
    /// OWNER TO, or `None` for REFRESH VERSION.
    pub owner: Option<RoleSpec>,
}

impl AlterCollation {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("collation") {
            return Ok(None);
        }
        let name = cursor.name()?;
        if cursor.is("rename") || cursor.is("set") {
            return Err(SqlError::unsupported("renaming or moving a collation"));
        }
        if cursor.eat("refresh version") {
            return Ok(Some(AlterCollation { name, owner: None }));
        }
        cursor.expect("owner to")?;
        Ok(Some(AlterCollation { name, owner: Some(RoleSpec::parse(cursor)?) }))
    }
}

/// Strips COLLATE from ALTER COLUMN … TYPE actions. Returns the remaining tokens and each such
/// action's collation.
pub(super) fn of_new_types(
    cursor: &Cursor<'_>,
    tokens: &[TokenWithSpan],
) -> SqlResult<(Vec<TokenWithSpan>, Vec<Option<Name>>)> {
    let mut at = Cursor { tokens, index: 0, ..*cursor };
    let mut kept = Vec::new();
    let mut collations = Vec::new();
    let mut depth = 0;
    let mut is_in_type = false;
    while let Some(token) = tokens.get(at.index) {
        let mut ahead = Cursor { ..at };
        if depth == 0 && at.index > 0 && ahead.eat("alter") {
            ahead.eat("column");
            is_in_type = ahead.ident().is_ok() && (ahead.eat("set data type") || ahead.eat("type"));
            collations.extend(is_in_type.then_some(None));
        } else if let Some(last) = collations.last_mut().filter(|_| is_in_type && at.eat("collate"))
        {
            *last = Some(at.name()?);
            continue;
        }
        match token.token {
            Token::LParen => depth += 1,
            Token::RParen => depth -= 1,
            Token::Comma if depth == 0 => is_in_type = false,
            _ => is_in_type &= !at.is("using"),
        }
        kept.push(token.clone());
        at.index += 1;
    }
    Ok((kept, collations))
}
