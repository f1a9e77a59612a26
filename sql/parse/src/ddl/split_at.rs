//! ALTER TABLE and ALTER INDEX ... SPLIT AT.

use sql_values::error::SqlResult;
use sql_values::stack::Tree;
use sqlparser::ast;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

use crate::cursor::Cursor;
use crate::{Expression, Name};

/// ALTER TABLE or ALTER INDEX ... SPLIT AT VALUES.
#[derive(Clone, Debug)]
pub struct SplitAt {
    /// The table, or the index.
    pub name: Name,
    /// True for ALTER INDEX.
    pub of_index: bool,
    /// Values of the first key columns, for each new boundary.
    pub rows: Vec<Vec<Expression>>,
}

impl SplitAt {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        let of_index = cursor.eat("index");
        if !of_index && !cursor.eat("table") {
            return Ok(None);
        }
        let Ok(name) = cursor.name() else { return Ok(None) };
        if !cursor.eat("split at values") {
            return Ok(None);
        }
        let parsed = cursor.source.parse(cursor.rest(), cursor.end, |parser| {
            parser.parse_comma_separated(|parser| {
                parser.expect_token(&Token::LParen)?;
                let item = |parser: &mut Parser<'_>| parser.parse_expr().map(Tree::new);
                let row = parser.parse_comma_separated(item)?;
                parser.expect_token(&Token::RParen)?;
                Ok(row)
            })
        })?;
        cursor.index = cursor.tokens.len();
        let source_map = &cursor.source.source_map;
        let expression = |tree: &Tree<ast::Expr>| Expression {
            ast: tree.clone(),
            source_map: source_map.clone(),
        };
        let rows = parsed.iter().map(|row| row.iter().map(expression).collect());
        Ok(Some(SplitAt { name, of_index, rows: rows.collect() }))
    }
}
