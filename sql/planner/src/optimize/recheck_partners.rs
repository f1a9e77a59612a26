//! Prepares the recheck of joins at READ COMMITTED.
//!
//! A locked row that has changed is joined again with its old partners alone, or with none if it had
//! none. This rule keeps the partners' keys in the rows that reach the lock.

use sql_plan::{Expr, IndexSpan, JoinKind, Node, SubqueryKind, node};

use super::hidden_slots::{expose, key_slots};
use super::over_inputs;
use super::subquery::{is_not_in, only_first, refers_out};

/// What a statement that locks rows does with its NOT IN conditions. A recheck evaluates NOT IN
/// again, but not NOT EXISTS, and cannot tell their anti joins apart.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum NotIn {
    Absent,
    /// They may become anti joins, since nothing else does.
    Joined,
    /// They stay subqueries.
    Kept,
}

impl NotIn {
    /// Call this before subqueries become joins.
    pub(super) fn of(node: &Node) -> NotIn {
        let filters = |test: fn(&Expr) -> bool| {
            node.contains(&|node| {
                matches!(node, Node::Filter(it) if it.predicate.any(&mut |part| test(part)))
            })
        };
        // An outer join becomes an anti join if a filter asks for its unmatched rows.
        let is_outer = |node: &Node| matches!(node, Node::Join(it) if it.kind != JoinKind::Inner);
        if !filters(is_not_in) {
            NotIn::Absent
        } else if filters(is_not_exists) || node.contains(&is_outer) {
            NotIn::Kept
        } else {
            NotIn::Joined
        }
    }
}

fn is_not_exists(expr: &Expr) -> bool {
    matches!(expr, Expr::Not(inner)
        if matches!(**inner, Expr::Subquery { kind: SubqueryKind::Exists, .. }))
}

/// Applies the rule, from the bottom up.
pub(super) fn keep(node: Node, not_in: NotIn) -> Node {
    let mut node = over_inputs(node, &mut |input| keep(input, not_in));
    let Node::LockSources(lock) = &mut node else { return node };
    // MERGE tests its condition on the row itself, or restarts.
    if lock.is_merge {
        return node;
    }
    let before = lock.input.types();
    let needs_all = lock.input.is_volatile() || lock.input.contains(&does_more_than_equate);
    let slots = expose(&mut lock.input, &|scan, is_nullable| {
        let is_needed = !scan.is_locking() && (is_nullable || needs_all);
        if is_needed { key_slots(scan) } else { Vec::new() }
    });
    let types = lock.input.types();
    lock.partner_keys = slots.into_iter().map(|slot| Expr::Slot(slot, types[slot])).collect();
    lock.has_not_in = not_in == NotIn::Joined;
    only_first(node, before)
}

/// True if a node selects pairs by more than equal columns. Otherwise an inner join's recheck needs
/// no key: a row keeps its partner exactly if those columns are unchanged.
fn does_more_than_equate(node: &Node) -> bool {
    let is_column = |expr: &Expr| matches!(expr, Expr::Slot(..) | Expr::Outer { .. });
    let is_computed = |span: &IndexSpan| {
        let mut correlated = span.exprs().into_iter().filter(|expr| refers_out(expr));
        correlated.any(|expr| !span.bounds.is_empty() || !is_column(expr))
    };
    match node {
        Node::Filter(_) => true,
        Node::Join(node::Join { equal, condition, .. }) => {
            condition.is_some() || !equal.iter().all(|(a, b)| is_column(a) && is_column(b))
        }
        Node::Apply(apply) => apply.condition.is_some(),
        Node::Scan(scan) => {
            scan.filter.iter().any(refers_out) || scan.spans.iter().any(is_computed)
        }
        _ => false,
    }
}
