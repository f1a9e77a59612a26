//! Moves conditions that read no column, such as `false` or `$1 IS NULL`, into a filter of their
//! own. The executor tests such a filter first, and does not run its input if the test fails.

use sql_plan::{Expr, JoinKind, Node, node};

use super::facts::{conjunction, conjuncts, conjuncts_of, filtered};

/// Applies the rule from the inputs up.
pub(super) fn filters(node: Node) -> Node {
    let mut node = super::over_inputs(node, &mut filters);
    let split = |condition| conjuncts(condition).into_iter().partition(node::Filter::is_one_time);
    let has_any = |condition: &Expr| conjuncts_of(condition).iter().any(node::Filter::is_one_time);
    let condition = match node {
        Node::Filter(node::Filter { input, predicate }) if has_any(&predicate) => {
            let (once, rest) = split(predicate);
            return filtered(filtered(*input, rest), once);
        }
        Node::Scan(node::Scan { ref mut filter, .. })
        | Node::VirtualScan(node::VirtualScan { ref mut filter, .. }) => filter,
        Node::Join(node::Join {
            kind: JoinKind::Inner | JoinKind::Semi,
            ref mut condition,
            ..
        }) => condition,
        _ => return node,
    };
    let Some(all) = condition.take_if(|all| has_any(all)) else { return node };
    let (once, rest) = split(all);
    *condition = conjunction(rest);
    filtered(node, once)
}
