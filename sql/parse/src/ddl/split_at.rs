//! ALTER TABLE and ALTER INDEX ... SPLIT AT.

use sql_values::error::SqlResult;

use sqlparser::parser::Parser;

use crate::cursor::Cursor;
use crate::query::parenthesized_list;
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
        let source = cursor.source;
        let rows = |parser: &mut Parser<'_>| parser.parse_comma_separated(parenthesized_list);
        let convert = |rows: Vec<_>| rows.into_iter().map(|row| source.expressions(row)).collect();
        let rows = source.parse_into(cursor.rest(), cursor.end, rows, convert)?;
        cursor.index = cursor.tokens.len();
        Ok(Some(SplitAt { name, of_index, rows }))
    }
}
