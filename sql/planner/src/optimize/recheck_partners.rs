//! Prepares the recheck of outer joins and anti joins at READ COMMITTED.
//!
//! A locked row that has changed is joined again with its old partner alone, or with none if it had
//! none. This rule keeps the partners' keys in the rows that reach the lock.

use sql_plan::{Expr, JoinKind, Node, SubqueryKind, node};
use sql_values::stack::grow_stack;

/// Returns whether a filter has NOT IN. Call this before subqueries become joins.
pub(super) fn has_not_in(node: &Node) -> bool {
    node.contains(&|node| matches!(node, Node::Filter(it) if it.predicate.any(&mut is_not_in)))
}

fn is_not_in(expr: &Expr) -> bool {
    let Expr::Not(inner) = expr else { return false };
    let Expr::Subquery { kind, .. } = &**inner else { return false };
    matches!(kind, SubqueryKind::In { .. } | SubqueryKind::Hashed { .. })
}

/// Applies the rule.
pub(super) fn keep(node: &mut Node, has_not_in: bool) {
    // MERGE restarts instead of joining again.
    let is_merge = matches!(node, Node::Merge(_));
    if let Node::LockSources(lock) = node {
        let types = lock.input.types();
        let slots = key_slots(&lock.input, false).into_iter();
        lock.partner_keys = slots.map(|slot| Expr::Slot(slot, types[slot])).collect();
        lock.has_not_in = has_not_in;
    }
    if !is_merge {
        for (input, _) in node.inputs_mut() {
            grow_stack(|| keep(input, has_not_in));
        }
    }
}

/// Returns the slots that hold the primary keys of scans on the nullable side of an outer join.
fn key_slots(node: &Node, is_nullable: bool) -> Vec<usize> {
    grow_stack(|| match node {
        Node::Scan(scan) if is_nullable => {
            let key = scan.table.primary().into_iter().flat_map(|index| &index.key);
            key.filter_map(|(id, _)| scan.columns.iter().position(|known| known == id)).collect()
        }
        Node::Project(node::Project { input, exprs }) => {
            let copy_of = |below: usize| {
                exprs.iter().position(|expr| matches!(expr, Expr::Slot(slot, _) if *slot == below))
            };
            key_slots(input, is_nullable).into_iter().filter_map(copy_of).collect()
        }
        Node::Filter(node::Filter { input, .. }) | Node::Sort(node::Sort { input, .. }) => {
            key_slots(input, is_nullable)
        }
        Node::Join(node::Join { kind, left, right, .. })
        | Node::Apply(node::Apply { kind, input: left, inner: right, .. }) => {
            let mut slots = key_slots(left, is_nullable);
            let of_right = match kind {
                JoinKind::Inner => key_slots(right, is_nullable),
                JoinKind::Left => key_slots(right, true),
                _ => Vec::new(),
            };
            if !of_right.is_empty() {
                let width = left.types().len();
                slots.extend(of_right.into_iter().map(|slot| slot + width));
            }
            slots
        }
        _ => Vec::new(),
    })
}
