//! DROP OPERATOR. There are no user-defined operators, so it is parsed only for diagnostics.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::tokenizer::Token;

use super::routine::{TypeSpec, item, type_of};
use crate::cursor::Cursor;

/// DROP OPERATOR.
#[derive(Clone, Debug)]
pub struct DropOperator {
    /// The operator symbol.
    pub name: String,
    /// The left and right operand types. `None` stands for NONE.
    pub sides: [Option<TypeSpec>; 2],
    /// IF EXISTS.
    pub if_exists: bool,
}

impl DropOperator {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("operator") || cursor.is("class") || cursor.is("family") {
            return Ok(None);
        }
        let if_exists = cursor.eat("if exists");
        if matches!(cursor.peek(), Some(Token::Word(_))) {
            cursor.ident()?;
            cursor.expect_token(&Token::Period)?;
        }
        let start = cursor.index;
        let ends = |token: Option<&Token>| {
            matches!(
                token,
                None | Some(Token::LParen | Token::RParen | Token::Comma | Token::Word(_))
            )
        };
        while !ends(cursor.peek()) {
            cursor.index += 1;
        }
        if cursor.index == start {
            return Err(cursor.error());
        }
        let tokens = &cursor.tokens[start..cursor.index];
        let name = cursor.source.slice(&tokens[0], &tokens[tokens.len() - 1]).to_owned();
        cursor.expect_token(&Token::LParen)?;
        let left = side(cursor)?;
        if cursor.peek() == Some(&Token::RParen) {
            let error = SqlError::new(SqlState::SYNTAX_ERROR, "missing argument");
            let hint = "Use NONE to denote the missing argument of a unary operator.";
            return Err(error.hint(hint).at_if(cursor.position()));
        }
        cursor.expect_token(&Token::Comma)?;
        let right = side(cursor)?;
        cursor.expect_token(&Token::RParen)?;
        if !cursor.eat("cascade") {
            cursor.eat("restrict");
        }
        Ok(Some(DropOperator { name, sides: [left, right], if_exists }))
    }
}

fn side(cursor: &mut Cursor<'_>) -> SqlResult<Option<TypeSpec>> {
    if cursor.eat("none") {
        return Ok(None);
    }
    let tokens = item(cursor);
    if tokens.is_empty() {
        return Err(cursor.error());
    }
    type_of(cursor, tokens).map(Some)
}
