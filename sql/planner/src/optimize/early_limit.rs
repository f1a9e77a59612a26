//! Applies ORDER BY and LIMIT before the subqueries and joins that only add columns to each row, so
//! that these run only for the rows of the result.
//!
//! ```text
//!  Limit 20                              Sort a.x
//!    Sort a.x                              Left join on b's key
//!      Left join on b's key      ──▶         Limit 20
//!        Scan a                                Sort a.x
//!        Scan b                                  Scan a
//!                                            Scan b
//! ```
//!
//! `limit` removes the upper sort if the joins keep the order.

use sql_plan::{Expr, Node, SortKey, node};
use sql_values::stack::grow_stack;

use super::facts::Facts;
use super::properties::{extended_input, is_reorderable};
use super::pushdown::{MAX_SUBSTITUTED, substitute};

/// Returns the replacement for a Limit, if the rule applies.
pub(super) fn lower(limit: &mut node::Limit, facts: &Facts<'_>) -> Option<Node> {
    if limit.limit.is_none() || !limit.ties.is_empty() {
        return None;
    }
    let (depth, keys) = match &*limit.input {
        Node::Sort(node::Sort { input, keys, limit: None, .. }) => target(input, keys, 1, facts)?,
        input => target(input, &[], 0, facts)?,
    };
    if !is_reorderable(&limit.input, facts) {
        return None;
    }
    let mut place = &mut *limit.input;
    for _ in 0..depth {
        place = place.inputs_mut().into_iter().next()?.0;
    }
    let mut input = Box::new(super::take(place));
    if !keys.is_empty() {
        input = Box::new(node::Sort::of(*input, keys));
    }
    let rows = limit.limit.take();
    let offset = limit.offset.take();
    *place = Node::Limit(node::Limit { input, limit: rows, offset, ties: Vec::new() });
    Some(super::take(&mut limit.input))
}

/// Finds the deepest node that is worth limiting. Returns its depth and the keys over its slots.
fn target(
    node: &Node,
    keys: &[SortKey],
    depth: usize,
    facts: &Facts<'_>,
) -> Option<(usize, Vec<SortKey>)> {
    let (input, keys, is_costly) = match node {
        Node::Project(node::Project { input, exprs }) => {
            let below =
                |key: &SortKey| SortKey { expr: substitute(key.expr.clone(), exprs), ..*key };
            (&**input, keys.iter().map(below).collect(), exprs.iter().any(Expr::has_subquery))
        }
        node => {
            let input = extended_input(node, facts)?;
            let width = input.types().len();
            if keys.iter().flat_map(|key| key.expr.slots()).any(|slot| slot >= width) {
                return None;
            }
            (input, keys.to_vec(), true)
        }
    };
    if keys.iter().any(|key| key.expr.waits() || key.expr.size() > MAX_SUBSTITUTED) {
        return None;
    }
    grow_stack(|| target(input, &keys, depth + 1, facts)).or(is_costly.then_some((depth + 1, keys)))
}
