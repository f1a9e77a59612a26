//! Proves properties of plans from their structure and from keys, never from statistics.

use sql_catalog::descriptor::ColumnId;
use sql_catalog::function::Volatility;
use sql_plan::{Expr, JoinKind, KeyValues, Node, WaitPolicy, node};
use sql_values::stack::grow_stack;

use super::constraint::{ColumnConstraint, KeyColumn};
use super::facts::{Facts, conjuncts_of};

/// The most joins in a join graph, whose sets of relations are 64-bit masks.
pub(super) const MAX_JOINS: usize = 63;

/// True if the plan may be run in any way that yields its rows. It may not if it locks rows or is
/// volatile, since the choice would be visible, or if it reads system tables, whose sizes are
/// guesses. A plan with more than `MAX_JOINS` joins is not examined.
pub(super) fn is_reorderable(node: &Node, facts: &Facts<'_>) -> bool {
    let mut joins = 0;
    check(node, &mut joins, facts)
}

/// True if a LIMIT may stop the plan early: it is reorderable, but for the locks on the rows that it
/// yields. The locks of a subquery must not depend on its reader.
pub(super) fn may_stop_early(node: &Node, facts: &Facts<'_>) -> bool {
    locks_only_results(node, &mut 0, facts)
}

fn locks_only_results(node: &Node, joins: &mut usize, facts: &Facts<'_>) -> bool {
    let mut allowed = true;
    grow_stack(|| {
        match node {
            Node::Join(node::Join { kind, left, right, .. })
            | Node::Apply(node::Apply { kind, input: left, inner: right, .. }) => {
                *joins += 1;
                allowed = *joins <= MAX_JOINS
                    && locks_only_results(left, joins, facts)
                    && match kind {
                        JoinKind::Inner => locks_only_results(right, joins, facts),
                        _ => check(right, joins, facts),
                    };
            }
            Node::Sort(sort) if sort.is_whole() => return check(node, joins, facts),
            Node::Scan(_)
            | Node::Project(_)
            | Node::Filter(_)
            | Node::Sort(_)
            | Node::Append(node::Append { choice: Some(_), .. }) => {
                node.inputs(&mut |input, _| {
                    allowed = allowed && locks_only_results(input, joins, facts)
                });
            }
            _ => return check(node, joins, facts),
        }
        node.exprs(&mut |expr| allowed = allowed && !expr.is_volatile());
        allowed && node.subplans().into_iter().all(|plan| is_reorderable(plan, facts))
    })
}

fn check(node: &Node, joins: &mut usize, facts: &Facts<'_>) -> bool {
    *joins += usize::from(matches!(node, Node::Join(_) | Node::Apply(_)));
    let mut allowed = match node {
        _ if *joins > MAX_JOINS => false,
        Node::Scan(scan) => !scan.is_locking(),
        Node::VirtualScan(_) | Node::LockRows(_) | Node::LockSources(_) | Node::Sample(_) => false,
        Node::CteScan(_) => !facts.has_volatile_cte,
        Node::TableFunction(node) => {
            node.calls.iter().all(|call| call.function.volatility != Volatility::Volatile)
        }
        node => !node.is_modification(),
    };
    grow_stack(|| {
        node.inputs(&mut |input, _| allowed = allowed && check(input, joins, facts));
        node.exprs(&mut |expr| allowed = allowed && !expr.is_volatile());
        allowed && node.subplans().into_iter().all(|plan| is_reorderable(plan, facts))
    })
}

/// True if the node's own expressions may be evaluated for other rows, or in another order.
pub(super) fn has_movable_exprs(node: &Node) -> bool {
    let mut is_steady = true;
    node.exprs(&mut |expr| is_steady = is_steady && !expr.is_volatile());
    is_steady && node.subplans().into_iter().all(super::with::is_free)
}

/// False if `new` could fail with 40001 where `old` only waits. A scan reads the entries of a
/// secondary index before it waits for their rows, whose holders may change those entries.
pub(super) fn waits_as_safely(new: &Node, old: &Node, facts: &Facts<'_>) -> bool {
    let adds_index = new.contains(&|node| {
        let Node::Scan(scan) = node else { return false };
        let is_same = |other: &Node| {
            matches!(other, Node::Scan(it) if it.table.id == scan.table.id && it.index == scan.index)
        };
        scan.lock.is_some_and(|lock| lock.policy == WaitPolicy::Block)
            && scan.index != scan.table.primary_id()
            && !old.contains(&is_same)
    });
    !adds_index || facts.tolerates_stale_entries()
}

/// True if the node streams the rows of a SKIP LOCKED scan, and has no other locks or effects.
pub(super) fn reads_queue(node: &Node, facts: &Facts<'_>) -> bool {
    let mut applies = grow_stack(|| match node {
        Node::Scan(scan) => {
            scan.lock.or(scan.looks).is_some_and(|lock| lock.policy == WaitPolicy::Skip)
        }
        Node::Project(node::Project { input, .. }) | Node::Filter(node::Filter { input, .. }) => {
            reads_queue(input, facts)
        }
        Node::Join(node::Join { kind, left: input, right: inner, .. })
        | Node::Apply(node::Apply { kind, input, inner, .. }) => {
            *kind != JoinKind::Full && reads_queue(input, facts) && is_reorderable(inner, facts)
        }
        _ => false,
    });
    node.exprs(&mut |expr| applies = applies && !expr.is_volatile());
    applies
}

/// True if no two rows have the same non-NULL values in `slots`. Without slots, the node has at
/// most one row.
pub(super) fn is_unique(node: &Node, slots: &[usize], facts: &Facts<'_>) -> bool {
    grow_stack(|| match node {
        Node::Scan(scan) => {
            let is_given = |(id, _): &(ColumnId, bool)| {
                let slot = scan.columns.iter().position(|known| known == id);
                let column = scan.table.position(*id).map(|at| &scan.table.columns[at]);
                let slot =
                    slot.filter(|_| column.is_none_or(|column| column.ty.has_canonical_keys()));
                slot.is_some_and(|slot| slots.contains(&slot) || has_one_value(scan, slot, facts))
            };
            scan.table.indexes.iter().any(|index| index.unique && index.key.iter().all(is_given))
        }
        Node::Project(node::Project { input, exprs }) => {
            let below = slots.iter().filter_map(|slot| facts.plain_slot(exprs.get(*slot)?));
            is_unique(input, &below.collect::<Vec<_>>(), facts)
        }
        Node::Aggregate(node::Aggregate { keys, sets, .. }) => {
            sets.is_empty() && (0..keys.len()).all(|slot| slots.contains(&slot))
        }
        Node::Limit(node::Limit { limit: Some(Expr::Const(rows, _)), ties, .. })
            if ties.is_empty() && rows.as_i64() == Some(1) =>
        {
            true
        }
        Node::Distinct(distinct) if is_distinct_by(distinct, slots) => true,
        Node::Filter(node::Filter { input, .. })
        | Node::Sort(node::Sort { input, .. })
        | Node::Limit(node::Limit { input, .. })
        | Node::Distinct(node::Distinct { input, .. })
        | Node::Join(node::Join { kind: JoinKind::Semi | JoinKind::Anti, left: input, .. }) => {
            is_unique(input, slots, facts)
        }
        node => extended_input(node, facts).is_some_and(|input| is_unique(input, slots, facts)),
    })
}

/// True if the expression has equal values in all of a node's rows.
pub(super) fn is_constant(expr: &Expr, node: &Node, facts: &Facts<'_>) -> bool {
    let Expr::Slot(slot, ty) = *expr else {
        return matches!(expr, Expr::Const(..) | Expr::Param(..));
    };
    grow_stack(|| match node {
        Node::Scan(scan) => scan.types()[slot] == ty && has_one_value(scan, slot, facts),
        Node::Filter(filter) => is_constant(expr, &filter.input, facts),
        Node::Project(node::Project { input, exprs }) => {
            exprs[slot].ty() == ty && is_constant(&exprs[slot], input, facts)
        }
        Node::Join(join) if join.kind != JoinKind::Full => {
            match slot.checked_sub(join.left.types().len()) {
                None => is_constant(expr, &join.left, facts),
                Some(slot) => {
                    join.kind == JoinKind::Inner
                        && is_constant(&Expr::Slot(slot, ty), &join.right, facts)
                }
            }
        }
        _ => false,
    })
}

fn is_distinct_by(distinct: &node::Distinct, slots: &[usize]) -> bool {
    match &distinct.on[..] {
        [] => (0..distinct.types().len()).all(|slot| slots.contains(&slot)),
        on => on.iter().all(|key| matches!(key, Expr::Slot(slot, _) if slots.contains(slot))),
    }
}

fn has_one_value(scan: &node::Scan, slot: usize, facts: &Facts<'_>) -> bool {
    let column = KeyColumn { slot, ty: scan.types()[slot], is_partition_key: false };
    scan.filter.iter().flat_map(conjuncts_of).any(|part| {
        let found = column.constraint(part, facts);
        matches!(found, Some((ColumnConstraint::Values(KeyValues::One(_)), _)))
    })
}

/// Returns the left input of a join that yields each left row exactly once.
pub(super) fn extended_input<'n>(node: &'n Node, facts: &Facts<'_>) -> Option<&'n Node> {
    match node {
        Node::Join(node::Join { kind: JoinKind::Left, left, right, equal, .. }) => {
            let keys: Vec<_> = equal.iter().filter_map(|(_, key)| facts.plain_slot(key)).collect();
            is_unique(right, &keys, facts).then_some(left)
        }
        Node::Apply(node::Apply { kind: JoinKind::Left, input, inner, .. }) => {
            is_unique(inner, &[], facts).then_some(input)
        }
        Node::Apply(node::Apply { kind: JoinKind::Inner, input, inner, condition: None }) => {
            let mut inner = &**inner;
            while let Node::Project(project) = inner {
                inner = &project.input;
            }
            matches!(inner, Node::Aggregate(all) if all.keys.is_empty() && all.sets.is_empty())
                .then_some(input)
        }
        _ => None,
    }
}
