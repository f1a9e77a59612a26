//! Keeps unsafe conditions away from the rows that a security barrier hides, and then removes it.
//!
//! After predicate pushdown, conditions move again only when joins or MIN and MAX are planned. A
//! barrier below which these rules could move nothing unsafe is removed before them, so that a
//! table with policies gets the plans of one without. The others stay until the joins are planned.
//!
//! A policy with a subquery or a volatile call may hide rows *late*: after the scan's other
//! conditions have seen them. An expression then reveals such a row merely by failing or raising a
//! notice because of it, even if it reads none of its columns.

use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_plan::{Expr, Node, node};

use super::facts::{Facts, conjuncts_of};
use super::over_inputs;
use crate::bind;

/// The conditions that a later rule may push into a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Incoming {
    Nothing,
    Leakproof,
    /// They are leakproof, but they or a joined relation may show whether a row has reached them.
    Observing,
    Unsafe,
}

/// Divides conditions into those that may pass a barrier over `input`, and those to test above it.
pub(super) fn divide(parts: Vec<Expr>, input: &Node, facts: &Facts<'_>) -> (Vec<Expr>, Vec<Expr>) {
    let mut down = Vec::new();
    let mut up = Vec::new();
    let mut early = Vec::new();
    let is_late = !parts.is_empty() && hides_late(input);
    for part in parts {
        let tests = match !part.is_volatile() && hides_values(&part, facts) {
            true if is_late => early_tests(&part, facts),
            passes => passes.then(Vec::new),
        };
        let side = if tests.is_some() { &mut down } else { &mut up };
        side.push(part);
        early.extend(tests.into_iter().flatten());
    }
    // The statement's own tests of its parameters come first, because they may guard these.
    up.extend(early);
    (down, up)
}

fn hides_values(expr: &Expr, facts: &Facts<'_>) -> bool {
    bind::hides_values(expr, facts.functions, facts.catalog)
}

/// True if a part that reads no column, and so counts as leakproof, may fail or raise a notice.
fn shows_evaluation(expr: &Expr, facts: &Facts<'_>) -> bool {
    expr.any(&mut |part| !facts.never_fails(part) && part.slots().is_empty())
}

/// True if a condition that is pushed into a node may run before those of the node.
fn hides_late(node: &Node) -> bool {
    node.contains(&|node| match node {
        Node::Append(_) | Node::Sort(_) | Node::Limit(_) | Node::Values(_) => false,
        // A volatile condition runs last (`effects`).
        Node::Filter(it) => it.predicate.is_volatile(),
        Node::Scan(node::Scan { filter, .. })
        | Node::VirtualScan(node::VirtualScan { filter, .. }) => {
            filter.as_ref().is_some_and(Expr::is_volatile)
        }
        // Pushdown leaves the conditions on these columns above the projection.
        Node::Project(it) => it.exprs.iter().any(|it| it.is_volatile() || it.has_subquery()),
        _ => true,
    })
}

/// Returns tests that a condition implies, and that raise its errors before any row is read.
/// Returns `None` if rows could still decide whether it fails.
fn early_tests(condition: &Expr, facts: &Facts<'_>) -> Option<Vec<Expr>> {
    let is_strict = match condition {
        Expr::Call { function, .. } => function.strict,
        Expr::Quantified { function, all, .. } => function.strict && !all,
        _ => false,
    };
    let mut tests = Vec::new();
    let mut is_safe = !condition.slots().is_empty();
    condition.parts(&mut |operand| {
        if shows_evaluation(operand, facts) {
            is_safe = is_safe && is_strict && node::Filter::is_one_time(operand);
            tests.push(Expr::Not(Box::new(Expr::IsNull(Box::new(operand.clone())))));
        }
    });
    is_safe.then_some(tests)
}

/// Removes the barriers that protect against nothing. Predicate pushdown must have run.
pub(super) fn remove_unneeded(node: Node, facts: &Facts<'_>) -> Node {
    remove_below(node, Incoming::Nothing, facts)
}

fn remove_below(node: Node, mut incoming: Incoming, facts: &Facts<'_>) -> Node {
    let is_needed = |input: &Node| {
        incoming == Incoming::Unsafe || incoming == Incoming::Observing && hides_late(input)
    };
    match node {
        Node::Limit(limit) if limit.is_barrier() && !is_needed(&limit.input) => {
            return remove_below(*limit.input, incoming, facts);
        }
        Node::Limit(ref limit) if limit.is_barrier() => incoming = Incoming::Leakproof,
        Node::Limit(_) => incoming = Incoming::Nothing,
        _ if incoming == Incoming::Unsafe => {}
        Node::Aggregate(_) if incoming == Incoming::Nothing => incoming = Incoming::Leakproof,
        Node::Filter(_) | Node::Join(_) | Node::Apply(_) => {
            incoming = incoming.max(of_exprs(&node, facts));
        }
        // A pushed condition takes on the expressions of the columns that it reads.
        _ if incoming != Incoming::Nothing => incoming = incoming.max(of_exprs(&node, facts)),
        _ => {}
    }
    // Hidden rows could look up the other side of a join before they meet their policy's subquery.
    let partners = match &node {
        Node::Join(join) => [&join.right, &join.left].map(|it| of_partner(it, facts)),
        _ => [Incoming::Nothing; 2],
    };
    let mut partners = partners.into_iter();
    over_inputs(node, &mut |input| {
        remove_below(input, incoming.max(partners.next().unwrap_or(incoming)), facts)
    })
}

fn of_exprs(node: &Node, facts: &Facts<'_>) -> Incoming {
    let of_part = |part: &Expr| {
        let is_first = matches!(node, Node::Filter(_)) && node::Filter::is_one_time(part);
        match hides_values(part, facts) {
            true if is_first || !shows_evaluation(part, facts) => Incoming::Leakproof,
            true => Incoming::Observing,
            false => Incoming::Unsafe,
        }
    };
    let mut found = Incoming::Leakproof;
    node.exprs(&mut |expr| found = conjuncts_of(expr).iter().map(of_part).fold(found, Ord::max));
    found
}

/// Classifies what a joined relation may show of the rows that are read from it.
fn of_partner(node: &Node, facts: &Facts<'_>) -> Incoming {
    let may_show = |node: &Node| {
        let mut is_safe = match node {
            Node::Scan(_) | Node::Values(_) | Node::Filter(_) | Node::Project(_) => true,
            Node::Join(_) | Node::Append(_) | Node::Sort(_) | Node::Distinct(_) => true,
            Node::TableFunction(set) => set
                .calls
                .iter()
                .all(|call| call.function.oid < FIRST_USER_OID && &*call.function.name == "unnest"),
            Node::Limit(limit) => limit.is_barrier(),
            _ => false,
        };
        node.exprs(&mut |expr| {
            is_safe = is_safe && hides_values(expr, facts) && !shows_evaluation(expr, facts);
        });
        !is_safe
    };
    if node.contains(&may_show) { Incoming::Observing } else { Incoming::Nothing }
}

/// Removes all barriers. No later rule may push a condition down.
pub(super) fn remove_all(node: Node) -> Node {
    match over_inputs(node, &mut remove_all) {
        Node::Limit(limit) if limit.is_barrier() => *limit.input,
        node => node,
    }
}
