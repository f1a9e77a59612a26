//! Index selection. Each scan reads only the matching spans of its most selective index. For ORDER
//! BY with a small LIMIT, an index in that order beats one that does not restrict the scan, because
//! the scan can stop early.

use sql_plan::{Expr, Node, SortKey, node};

use super::access_path;
use super::facts::Facts;

/// The largest LIMIT for which fetching rows individually is worthwhile.
const FEW_ROWS: i64 = 10_000;

/// The rows that a node's parent needs.
#[derive(Clone)]
enum RowDemand {
    /// All of them.
    All,
    /// The first few.
    Few,
    /// The first few in this order.
    First(Vec<SortKey>),
}

/// Gives every scan its index and spans.
pub(crate) fn choose(node: Node, facts: &Facts<'_>) -> Node {
    choose_for(node, &RowDemand::All, access_path::settled, facts)
}

/// Like [`choose`], but scans keep their filters, so conditions can be added and the choice redone.
pub(super) fn choose_tentatively(node: Node, facts: &Facts<'_>) -> Node {
    choose_for(node, &RowDemand::All, access_path::tentative, facts)
}

type Chooser = fn(node::Scan, &[SortKey], &Facts<'_>) -> Node;

fn choose_for(mut node: Node, wanted: &RowDemand, chooser: Chooser, facts: &Facts<'_>) -> Node {
    let of_input = match (&node, wanted) {
        (Node::Limit(node::Limit { limit: Some(limit), .. }), _) if is_few(limit) => RowDemand::Few,
        (Node::Project(_) | Node::LockRows(_), RowDemand::Few) => RowDemand::Few,
        (Node::Sort(node::Sort { keys, .. }), RowDemand::Few) => RowDemand::First(keys.clone()),
        (Node::Project(node::Project { exprs, .. }), RowDemand::First(keys)) => {
            super::limit::through(exprs, keys).map_or(RowDemand::All, RowDemand::First)
        }
        (Node::Filter(_), RowDemand::First(keys)) => RowDemand::First(keys.clone()),
        _ => RowDemand::All,
    };
    for (input, _) in node.inputs_mut() {
        *input = sql_values::stack::grow_stack(|| {
            choose_for(super::take(input), &of_input, chooser, facts)
        });
    }
    let order = match wanted {
        RowDemand::First(keys) => keys.as_slice(),
        _ => &[],
    };
    match node {
        Node::Scan(scan) => chooser(scan, order, facts),
        node => node,
    }
}

/// Returns whether the limit is small enough to justify an ordered secondary index scan. An unknown
/// limit counts as small.
fn is_few(limit: &Expr) -> bool {
    match limit {
        Expr::Const(value, _) => value.as_i64().is_some_and(|rows| rows <= FEW_ROWS),
        _ => true,
    }
}
