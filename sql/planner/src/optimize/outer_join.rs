//! Reduces outer joins whose NULL-padded rows a condition rejects: a full join becomes a left or
//! inner join, and a left join an inner join. Conditions can then reach the scans below the join.

use sql_plan::{Expr, JoinKind, Node, node};
use sql_values::stack::grow_stack;
use sql_values::types::Datum;

use super::facts::{Facts, conjuncts_of};

/// Applies the conditions over a join's rows to its kind, and those and the join's own conditions
/// to the joins below it. Returns a join, or a projection of one that has the same columns.
pub(super) fn reduce(mut join: node::Join, parts: &mut Vec<Expr>, facts: &Facts<'_>) -> Node {
    let width = join.left.types().len();
    let rejects = |is_right: bool| {
        parts.iter().any(|part| facts.rejects_nulls(part, &|slot| (slot >= width) == is_right))
    };
    if join.kind == JoinKind::Full && rejects(false) {
        join.kind = JoinKind::Left;
    }
    match join.kind {
        JoinKind::Full if rejects(true) => return keep_right_rows(join),
        JoinKind::Left if rejects(true) => join.kind = JoinKind::Inner,
        JoinKind::Full => return Node::Join(join),
        _ => {}
    }
    let is_outer = |node: &Node| {
        matches!(
            node,
            Node::Join(node::Join { kind: JoinKind::Left | JoinKind::Full, .. })
                | Node::Apply(node::Apply { kind: JoinKind::Left, .. })
        )
    };
    if join.kind != JoinKind::Left
        && !join.left.contains(&is_outer)
        && !join.right.contains(&is_outer)
    {
        return Node::Join(join);
    }
    // The slots that are not NULL in any pair of rows that match.
    let mut matched = never_null(join.condition.as_ref().map_or(&[], conjuncts_of), facts);
    for (left, right) in &join.equal {
        matched.extend(facts.plain_slot(left));
        matched.extend(facts.plain_slot(right).map(|slot| slot + width));
    }
    let drops_unmatched = matches!(join.kind, JoinKind::Inner | JoinKind::Semi);
    let needed = matched.iter().copied().filter(|slot| *slot >= width || drops_unmatched);
    for slot in needed.chain(never_null(parts, facts)) {
        match slot.checked_sub(width) {
            None => drop_padding(&mut join.left, slot),
            Some(slot) => drop_padding(&mut join.right, slot),
        }
    }
    let wants_unmatched = |part: &Expr| {
        matches!(part, Expr::IsNull(input)
            if matches!(**input, Expr::Slot(slot, _) if slot >= width && matched.contains(&slot)))
    };
    if join.kind == JoinKind::Left
        && let Some(at) = parts.iter().position(wants_unmatched)
        && super::with::is_free(&join.right)
    {
        parts.remove(at);
        return keep_unmatched_rows(join);
    }
    Node::Join(join)
}

/// Returns the slots that are not NULL in any row that satisfies the conditions.
fn never_null(parts: &[Expr], facts: &Facts<'_>) -> Vec<usize> {
    let of_part = |part: &Expr| {
        let mut slots = part.slots();
        slots.retain(|slot| facts.rejects_nulls(part, &|other| other == *slot));
        slots
    };
    parts.iter().flat_map(of_part).collect()
}

/// Reduces the joins in `node` that pad `slot`, since no row with a NULL there is needed.
fn drop_padding(node: &mut Node, slot: usize) {
    grow_stack(|| match node {
        Node::Filter(node::Filter { input, .. }) => drop_padding(input, slot),
        Node::Project(node::Project { input, exprs }) => {
            if let Some(Expr::Slot(slot, _)) = exprs.get(slot) {
                drop_padding(input, *slot);
            }
        }
        Node::Apply(node::Apply { kind, input, .. }) => {
            if slot < input.types().len() {
                drop_padding(input, slot);
            } else if *kind == JoinKind::Left {
                *kind = JoinKind::Inner;
            }
        }
        Node::Join(join) => match (slot.checked_sub(join.left.types().len()), join.kind) {
            (None, kind) => {
                join.kind = if kind == JoinKind::Full { JoinKind::Left } else { kind };
                drop_padding(&mut join.left, slot);
            }
            (Some(_), JoinKind::Full) => {
                if let Node::Join(join) = super::take(node) {
                    *node = keep_right_rows(join);
                    drop_padding(node, slot);
                }
            }
            (Some(slot), _) => {
                join.kind = JoinKind::Inner;
                drop_padding(&mut join.right, slot);
            }
        },
        _ => {}
    });
}

/// Turns a full join into a right join, which is a left join with its inputs exchanged.
fn keep_right_rows(join: node::Join) -> Node {
    let node::Join { left, right, equal, mut condition, .. } = join;
    let left_types = left.types();
    let right_types = right.types();
    let width = left_types.len();
    let new_width = right_types.len();
    let mut moved =
        |slot: usize, ty| Expr::Slot(slot.checked_sub(width).unwrap_or(slot + new_width), ty);
    if let Some(condition) = &mut condition {
        condition.map_slots(&mut moved);
    }
    let types = left_types.into_iter().chain(right_types).enumerate();
    let exprs = types.map(|(slot, ty)| moved(slot, ty)).collect();
    let equal = equal.into_iter().map(|(left, right)| (right, left)).collect();
    let join = node::Join::new(JoinKind::Left, right, left, equal, condition);
    Node::Project(node::Project { input: Box::new(Node::Join(join)), exprs })
}

/// Turns a left join into an anti join, with NULL for the right columns.
fn keep_unmatched_rows(mut join: node::Join) -> Node {
    let left = join.left.types().into_iter().enumerate().map(|(slot, ty)| Expr::Slot(slot, ty));
    let right = join.right.types().into_iter().map(|ty| Expr::Const(Datum::Null, ty));
    let exprs = left.chain(right).collect();
    join.kind = JoinKind::Anti;
    Node::Project(node::Project { input: Box::new(Node::Join(join)), exprs })
}
