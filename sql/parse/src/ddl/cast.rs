//! CREATE and DROP CAST.

use sql_values::error::SqlResult;
use sqlparser::tokenizer::Token;

use super::routine::{self, RoutineName, TypeSpec, item, type_of};
use crate::cursor::Cursor;

/// How a new cast converts a value.
#[derive(Clone, Debug)]
pub enum CastMethodSpec {
    /// WITH FUNCTION.
    Function(RoutineName),
    /// WITH INOUT.
    InOut,
    /// WITHOUT FUNCTION.
    Binary,
}

/// The source and target types of a cast.
pub type CastTypes = Box<[TypeSpec; 2]>;

/// CREATE CAST.
#[derive(Clone, Debug)]
pub struct CreateCast {
    /// The two types.
    pub types: CastTypes,
    /// The method.
    pub method: CastMethodSpec,
    /// AS ASSIGNMENT.
    pub is_assignment: bool,
    /// AS IMPLICIT.
    pub is_implicit: bool,
}

/// DROP CAST.
#[derive(Clone, Debug)]
pub struct DropCast {
    /// The two types.
    pub types: CastTypes,
    /// IF EXISTS.
    pub if_exists: bool,
    /// CASCADE.
    pub cascade: bool,
}

/// Parses `(source AS target)`.
pub(super) fn types(cursor: &mut Cursor<'_>) -> SqlResult<CastTypes> {
    cursor.expect_token(&Token::LParen)?;
    let start = cursor.index;
    let tokens = item(cursor);
    let is_as = |at: &usize| Cursor { index: start, ..*cursor }.is_at(*at, "as");
    let at = (1..tokens.len().saturating_sub(1)).find(is_as).ok_or_else(|| cursor.error())?;
    let types = [type_of(cursor, &tokens[..at])?, type_of(cursor, &tokens[at + 1..])?];
    cursor.expect_token(&Token::RParen)?;
    Ok(Box::new(types))
}

impl CreateCast {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("cast") {
            return Ok(None);
        }
        let types = types(cursor)?;
        let method = if cursor.eat("without function") {
            CastMethodSpec::Binary
        } else if cursor.eat("with inout") {
            CastMethodSpec::InOut
        } else {
            cursor.expect("with")?;
            let named = if cursor.is("function") { routine::named(cursor)? } else { None };
            CastMethodSpec::Function(named.ok_or_else(|| cursor.error())?.1)
        };
        let is_assignment = cursor.eat("as assignment");
        let is_implicit = !is_assignment && cursor.eat("as implicit");
        Ok(Some(CreateCast { types, method, is_assignment, is_implicit }))
    }
}

impl DropCast {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("cast") {
            return Ok(None);
        }
        let if_exists = cursor.eat("if exists");
        let types = types(cursor)?;
        let cascade = !cursor.eat("restrict") && cursor.eat("cascade");
        Ok(Some(DropCast { types, if_exists, cascade }))
    }
}
