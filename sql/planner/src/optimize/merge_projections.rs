//! Merges adjacent projections and removes identity ones, since each copies every row.

use sql_plan::{Expr, Node, node};

/// Merges projections, from the inputs up.
pub(crate) fn projections(node: Node) -> Node {
    let node = super::over_inputs(node, &mut |input| projections(input));
    let Node::Project(node::Project { input, exprs }) = node else { return node };
    match *input {
        Node::Project(node::Project { input: below, exprs: inner })
            if mergeable(&exprs, &inner) =>
        {
            let exprs = exprs.into_iter().map(|mut expr| {
                expr.map_slots(&mut |slot, ty| {
                    inner.get(slot).cloned().unwrap_or_else(|| super::unmapped::marker(ty))
                });
                expr
            });
            let exprs = exprs.collect();
            projections(Node::Project(node::Project { input: below, exprs }))
        }
        input => {
            let same = exprs.len() == input.types().len()
                && exprs
                    .iter()
                    .enumerate()
                    .all(|(at, e)| matches!(e, Expr::Slot(s, _) if *s == at));
            if same {
                return input;
            }
            Node::Project(node::Project { input: Box::new(input), exprs })
        }
    }
}

/// Returns whether merging neither duplicates a computation nor moves a volatile one.
fn mergeable(exprs: &[Expr], inner: &[Expr]) -> bool {
    let mut uses = vec![0usize; inner.len()];
    for expr in exprs {
        expr.look(&mut |part, depth| {
            if let Some((slot, _)) = sql_plan::walk::own_slot(part, depth)
                && let Some(count) = uses.get_mut(slot)
            {
                // Inside of a subquery it would be evaluated for each of its rows.
                *count += if depth > 0 { 2 } else { 1 };
            }
        });
    }
    inner.iter().zip(uses).all(|(expr, uses)| {
        matches!(expr, Expr::Slot(..) | Expr::Const(..) | Expr::Param(..) | Expr::Outer { .. })
            || (uses <= 1 && !expr.is_volatile())
    })
}
