//! Removes security barriers once they have kept unsafe conditions away from hidden rows.
//!
//! After predicate pushdown, conditions move again only when joins or MIN and MAX are planned. A
//! barrier below which these rules could move nothing unsafe is removed before them, so that a
//! table with policies gets the plans of one without. The others stay until the joins are planned.

use sql_plan::{Expr, Node};
use sql_values::types::{Form, SqlType};

use super::facts::Facts;
use super::over_inputs;
use crate::bind::is_leakproof;

/// The conditions that a later rule may push into a node.
#[derive(Clone, Copy, PartialEq)]
enum Incoming {
    Nothing,
    Leakproof,
    Unsafe,
}

/// True if a condition may be evaluated for the rows that a barrier hides.
pub(super) fn may_pass(expr: &Expr, facts: &Facts<'_>) -> bool {
    // Records of two types fail to compare only if their first fields are equal.
    let mut first = None;
    let mut may_mismatch = |part: &Expr| {
        let ty = part.ty().element().unwrap_or(part.ty()).underlying();
        ty.form() == Form::Record && (ty == SqlType::Record || *first.get_or_insert(ty) != ty)
    };
    is_leakproof(expr, facts.functions, facts.catalog)
        && (!expr.any(&mut may_mismatch) || expr.slots().is_empty())
}

/// Removes the barriers that protect against nothing. Predicate pushdown must have run.
pub(super) fn remove_unneeded(node: Node, facts: &Facts<'_>) -> Node {
    remove_below(node, Incoming::Nothing, facts)
}

fn remove_below(node: Node, mut incoming: Incoming, facts: &Facts<'_>) -> Node {
    match node {
        Node::Limit(limit) if limit.is_barrier() && incoming != Incoming::Unsafe => {
            return remove_below(*limit.input, incoming, facts);
        }
        Node::Limit(ref limit) if limit.is_barrier() => incoming = Incoming::Leakproof,
        Node::Limit(_) => incoming = Incoming::Nothing,
        _ if incoming == Incoming::Unsafe => {}
        Node::Aggregate(_) if incoming == Incoming::Nothing => incoming = Incoming::Leakproof,
        Node::Filter(_) | Node::Join(_) | Node::Apply(_) => incoming = of_exprs(&node, facts),
        // A pushed condition takes on the expressions of the columns that it reads.
        _ if incoming == Incoming::Leakproof => incoming = of_exprs(&node, facts),
        _ => {}
    }
    over_inputs(node, &mut |input| remove_below(input, incoming, facts))
}

fn of_exprs(node: &Node, facts: &Facts<'_>) -> Incoming {
    let mut is_safe = true;
    node.exprs(&mut |expr| is_safe = is_safe && may_pass(expr, facts));
    if is_safe { Incoming::Leakproof } else { Incoming::Unsafe }
}

/// Removes all barriers. No later rule may push a condition down.
pub(super) fn remove_all(node: Node) -> Node {
    match over_inputs(node, &mut remove_all) {
        Node::Limit(limit) if limit.is_barrier() => *limit.input,
        node => node,
    }
}
