//! ORDER BY and LIMIT helpers, shared by SELECT and set operations.

use sql_parse::syntax::{self, Value};
use sql_plan::{Expr, Node, SortKey, node};
use sql_values::error::{SqlError, SqlResult, SqlState};

/// The clauses after a query's body.
pub(crate) struct Tail<'a> {
    pub(crate) order: &'a [syntax::OrderKey],
    pub(crate) limit: Option<Expr>,
    pub(crate) offset: Option<Expr>,
    /// WITH TIES.
    pub(crate) ties: bool,
    pub(crate) locks: &'a [syntax::Lock],
}

/// Resolves an ordinal in ORDER BY or GROUP BY.
pub(crate) fn ordinal(
    expr: &syntax::Expr,
    count: usize,
    clause: &str,
    position: Option<u32>,
) -> SqlResult<Option<usize>> {
    let syntax::Expr::Literal(value) = expr else { return Ok(None) };
    match &value.value {
        Value::Number(digits) => match digits.parse::<usize>() {
            Ok(number) if (1..=count).contains(&number) => Ok(Some(number - 1)),
            Ok(number) => Err(SqlError::new(
                SqlState::INVALID_COLUMN_REFERENCE,
                format!("{clause} position {number} is not in select list"),
            )
            .at_if(position)),
            Err(_) => Err(non_integer(clause).at_if(position)),
        },
        Value::String(_) => Err(non_integer(clause).at_if(position)),
        _ => Ok(None),
    }
}

/// Adds a Sort if there are keys.
pub(crate) fn sorted(node: Node, keys: &[SortKey]) -> Node {
    if keys.is_empty() {
        return node;
    }
    node::Sort::of(node, keys.to_vec())
}

/// Adds a Limit if needed. `order` is used for WITH TIES.
pub(crate) fn limited(node: Node, tail: Tail<'_>, order: Vec<SortKey>) -> Node {
    let Tail { limit, offset, ties, .. } = tail;
    if limit.is_none() && offset.is_none() {
        return node;
    }
    let ties = if ties { order } else { Vec::new() };
    Node::Limit(node::Limit { input: Box::new(node), limit, offset, ties })
}

fn non_integer(clause: &str) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, format!("non-integer constant in {clause}"))
}
