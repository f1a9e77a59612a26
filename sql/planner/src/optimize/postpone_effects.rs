//! Postpones `nextval` and other side effects until after Sort and Limit, so that they run in
//! output order and not for rows beyond the limit. As in PostgreSQL, they do run for rows that
//! OFFSET skips.

use sql_plan::node::{self, SortMethod};
use sql_plan::{Expr, Node, SortKey};

use super::over_inputs;

/// Applies the rule from the bottom up.
pub(crate) fn last(node: Node) -> Node {
    let node = over_inputs(node, &mut last);
    match node {
        Node::Sort(node::Sort { input, keys, limit, method: SortMethod::Whole }) => {
            sorted(*input, keys, limit)
        }
        Node::Limit(node::Limit { input, limit, offset, ties })
            if ties.is_empty() && offset.is_none() =>
        {
            match *input {
                Node::Project(node::Project { input, exprs }) if asks(&exprs, &input) => {
                    let limited = last(Node::Limit(node::Limit { input, limit, offset, ties }));
                    Node::Project(node::Project { input: Box::new(limited), exprs })
                }
                input => Node::Limit(node::Limit { input: Box::new(input), limit, offset, ties }),
            }
        }
        node => node,
    }
}

fn is_postponed(expr: &Expr) -> bool {
    expr.asks_sequence() || expr.has_effects()
}

/// Returns whether these expressions, or the projections directly below, have postponed calls.
fn asks(exprs: &[Expr], input: &Node) -> bool {
    exprs.iter().any(is_postponed)
        || matches!(input, Node::Project(below) if asks(&below.exprs, &below.input))
}

/// Builds a Sort, moving its input's postponed expressions above it unless the keys need them.
fn sorted(input: Node, mut keys: Vec<SortKey>, limit: Option<Expr>) -> Node {
    let (input, exprs) = match input {
        Node::Project(node::Project { input, exprs })
            if exprs.iter().any(is_postponed) && !sorts_by_answers(&exprs, &keys) =>
        {
            (input, exprs)
        }
        input => {
            return Node::Sort(node::Sort {
                input: Box::new(input),
                keys,
                limit,
                method: SortMethod::Whole,
            });
        }
    };
    let mut before: Vec<Expr> = Vec::new();
    let mut place = |expr: Expr| {
        let at = before.iter().position(|known| *known == expr && !expr.is_volatile());
        at.unwrap_or_else(|| {
            before.push(expr);
            before.len() - 1
        })
    };
    let after: Vec<Expr> = exprs
        .into_iter()
        .map(|mut expr| {
            if is_postponed(&expr) {
                expr.map_slots(&mut |slot, ty| Expr::Slot(place(Expr::Slot(slot, ty)), ty));
                return expr;
            }
            let ty = expr.ty();
            Expr::Slot(place(expr), ty)
        })
        .collect();
    for key in &mut keys {
        key.expr.map_slots(&mut |slot, ty| match after.get(slot) {
            Some(Expr::Slot(at, ty)) => Expr::Slot(*at, *ty),
            _ => Expr::Slot(slot, ty),
        });
    }
    let before = Box::new(Node::Project(node::Project { input, exprs: before }));
    let sort =
        Box::new(Node::Sort(node::Sort { input: before, keys, limit, method: SortMethod::Whole }));
    Node::Project(node::Project { input: sort, exprs: after })
}

fn sorts_by_answers(exprs: &[Expr], keys: &[SortKey]) -> bool {
    let asks = |slot: &usize| exprs.get(*slot).is_none_or(is_postponed);
    keys.iter().any(|key| is_postponed(&key.expr) || key.expr.slots().iter().any(asks))
}
