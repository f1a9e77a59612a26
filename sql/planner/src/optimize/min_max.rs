//! Computes `min` and `max` of an indexed column from the first or last index entry.
//!
//! ```text
//!  Aggregate max(v)        Aggregate max(v)
//!    Scan t (v)     ──▶      Limit 1
//!                              Sort v descending    (`limit` turns it into a reverse scan)
//!                                Scan t (v), v not null
//! ```
//!
//! - MIN-MAX-1. The aggregate stays. It yields NULL for no row and the value for one row, so
//!   neither needs a special case.
//! - MIN-MAX-2. Each aggregate gets its own scan, all at the transaction's read timestamp. If any
//!   lacks an index, the rule does not apply.
//! - MIN-MAX-3. NULLs are excluded, by the span if they could sort first.

use sql_plan::{AggregateCall, Expr, JoinKind, Node, node};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType};

use super::facts::Facts;

/// Applies the rule, from the inputs up.
pub(crate) fn first_and_last(node: Node, facts: &Facts<'_>) -> Node {
    let node = super::over_inputs(node, &mut |input| first_and_last(input, facts));
    match &node {
        Node::Aggregate(node::Aggregate { input, keys, sets, aggregates })
            if keys.is_empty() && sets.is_empty() =>
        {
            by_index(input, aggregates, facts).unwrap_or(node)
        }
        _ => node,
    }
}

fn by_index(input: &Node, aggregates: &[AggregateCall], facts: &Facts<'_>) -> Option<Node> {
    if !is_plain(input) {
        return None;
    }
    let each = aggregates.iter().map(|call| extreme(input, call, facts));
    let each = each.collect::<Option<Vec<Node>>>()?;
    each.into_iter().reduce(|left, right| {
        Node::Join(node::Join::new(
            JoinKind::Inner,
            Box::new(left),
            Box::new(right),
            Vec::new(),
            None,
        ))
    })
}

/// Scans, filtered and projected, that may be read more than once.
fn is_plain(node: &Node) -> bool {
    let steady = super::constraint::is_repeatable;
    grow_stack(|| match node {
        Node::Project(node::Project { input, exprs }) => {
            exprs.iter().all(steady) && is_plain(input)
        }
        Node::Filter(node::Filter { input, predicate }) => steady(predicate) && is_plain(input),
        Node::Scan(node::Scan { filter, lock: None, limit: None, .. }) => filter.iter().all(steady),
        Node::Append(append) => append.inputs.iter().all(is_plain),
        _ => false,
    })
}

/// Rewrites one aggregate to read a single row. Returns `None` if no index provides the order.
fn extreme(input: &Node, call: &AggregateCall, facts: &Facts<'_>) -> Option<Node> {
    let key = facts.extreme_key(call)?;
    let column = &key.expr;
    let input = match facts.never_null(column, input) {
        true => input.clone(),
        false => {
            let null = Expr::IsNull(Box::new(column.clone()));
            super::pushdown::push(input.clone(), vec![Expr::Not(Box::new(null))], facts)
        }
    };
    let sorted = node::Sort::of(input, vec![key]);
    let first = Node::Limit(node::Limit {
        input: Box::new(sorted),
        limit: Some(Expr::Const(Datum::Int8(1), SqlType::Int8)),
        offset: None,
        ties: Vec::new(),
    });
    let tried = super::limit::bound(super::physical::choose(first.clone(), None, facts), facts);
    let Node::Limit(node::Limit { input: rows, .. }) = tried else { return None };
    if rows.contains(&|node| matches!(node, Node::Sort(sort) if sort.is_whole())) {
        return None;
    }
    Some(Node::Aggregate(node::Aggregate {
        input: Box::new(first),
        keys: Vec::new(),
        sets: Vec::new(),
        aggregates: vec![call.clone()],
    }))
}
