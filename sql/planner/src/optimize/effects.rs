//! Tests conditions that call volatile user-defined functions last, so that a function runs only
//! for the rows that pass the other conditions. PostgreSQL gets this order from function costs.

use sql_plan::{Effects, Expr, Node, node};

/// Reorders the conjuncts of every filter.
pub(crate) fn calls_last(node: Node) -> Node {
    let mut node = super::over_inputs(node, &mut calls_last);
    if let Node::Filter(node::Filter { predicate: Expr::And(parts), .. })
    | Node::Scan(node::Scan { filter: Some(Expr::And(parts)), .. })
    | Node::VirtualScan(node::VirtualScan { filter: Some(Expr::And(parts)), .. })
    | Node::Join(node::Join { condition: Some(Expr::And(parts)), .. }) = &mut node
    {
        parts.sort_by_cached_key(|part| part.effects() == Effects::Tables);
    }
    node
}
