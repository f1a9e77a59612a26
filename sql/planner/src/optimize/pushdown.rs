//! Predicate pushdown. Rows are filtered before joins, grouping and sorting, and scans can turn the
//! conditions into spans. The rule also extracts hash join keys, and reduces outer joins
//! (`outer_join`).

use sql_plan::walk::own_slot;
use sql_plan::{Expr, JoinKind, Node, node};
use sql_values::types::{Form, SqlType};

use super::disjunction::{factored, implied_for, of_columns};
use super::facts::{
    Comparison, Facts, Side, conjunction, conjuncts, filtered, rank, side, to_inner, to_right,
};
use crate::bind::is_leakproof;

/// Pushes conditions over a node's rows into it.
pub(crate) fn push(node: Node, parts: Vec<Expr>, facts: &Facts<'_>) -> Node {
    sql_values::stack::grow_stack(|| push_here(node, parts, facts))
}

fn push_here(node: Node, mut parts: Vec<Expr>, facts: &Facts<'_>) -> Node {
    match node {
        Node::Filter(node::Filter { input, predicate }) => {
            let mut all = factored(predicate, facts);
            all.append(&mut parts);
            push(*input, all, facts)
        }
        Node::Project(node::Project { input, exprs }) => project(*input, exprs, parts, facts),
        Node::Join(outer) => match super::outer_join::reduce(outer, &mut parts, facts) {
            Node::Join(node::Join { kind, left, right, equal, condition, .. }) => {
                join(kind, *left, *right, equal, condition, parts, facts)
            }
            projected => push(projected, parts, facts),
        },
        Node::Apply(node::Apply { kind, input, inner, condition }) => {
            apply(kind, *input, *inner, condition, parts, facts)
        }
        // Not with grouping sets, which replace omitted keys with NULL.
        Node::Aggregate(node::Aggregate { input, keys, sets, aggregates }) if sets.is_empty() => {
            let (down, up): (Vec<_>, Vec<_>) = parts.into_iter().partition(|part| {
                let slots = part.slots();
                !slots.is_empty()
                    && slots.iter().all(|slot| *slot < keys.len())
                    && !part.is_volatile()
            });
            let down = down.into_iter().map(|part| substitute(part, &keys)).collect();
            let input = Box::new(push(*input, down, facts));
            filtered(Node::Aggregate(node::Aggregate { input, keys, sets, aggregates }), up)
        }
        Node::Window(mut window) => {
            // A condition on partition keys removes whole partitions.
            let is_key = |slot: &usize| {
                window.partition.iter().any(|key| matches!(key, Expr::Slot(s, _) if s == slot))
            };
            // Below a join, a computed key could fail for a row that has no partner.
            let is_safe = |part: &Expr| {
                keeps_conditions_last(&window.input)
                    || is_leakproof(part, facts.functions, facts.catalog)
            };
            let (down, up): (Vec<_>, Vec<_>) = parts.into_iter().partition(|part| {
                let slots = part.slots();
                let has_only_keys = slots.iter().all(is_key)
                    || part.is_pure() && is_function_of(part, &window.partition) && is_safe(part);
                !slots.is_empty() && has_only_keys && !part.is_volatile()
            });
            *window.input = push(super::take(&mut window.input), down, facts);
            filtered(Node::Window(window), up)
        }
        Node::Distinct(node::Distinct { input, on }) => {
            // A condition on the keys of DISTINCT ON removes whole groups, if their keys are identical.
            let is_key = |slot: &usize| {
                on.iter()
                    .any(|key| matches!(key, Expr::Slot(at, ty) if at == slot && has_one_form(*ty)))
            };
            let (down, up) = parts.into_iter().partition(|part| {
                let is_safe = || is_leakproof(part, facts.functions, facts.catalog);
                !part.is_volatile()
                    && (on.is_empty() || part.slots().iter().all(is_key) && is_safe())
            });
            let input = Box::new(push(*input, down, facts));
            filtered(Node::Distinct(node::Distinct { input, on }), up)
        }
        Node::Sort(node::Sort { input, keys, limit: None, method }) => {
            let (down, up) = steady(parts);
            let input = Box::new(push(*input, down, facts));
            filtered(Node::Sort(node::Sort { input, keys, limit: None, method }), up)
        }
        Node::Limit(mut barrier) if barrier.is_barrier() => {
            let (down, up) = super::barrier::divide(parts, &barrier.input, facts);
            *barrier.input = push(super::take(&mut barrier.input), down, facts);
            filtered(Node::Limit(barrier), up)
        }
        // As in PostgreSQL, the outer query's conditions limit the rows that a subquery locks.
        Node::LockSources(lock) if lock.is_boundary() => {
            let (down, up) = steady(parts);
            filtered(node::LockSources::boundary(push(*lock.input, down, facts)), up)
        }
        Node::Append(append) => {
            let (down, up) = steady(parts);
            let types = append.types();
            let mut append = super::partition::choose(append, &down, facts);
            for input in &mut append.inputs {
                *input = push(super::take(input), down.clone(), facts);
            }
            filtered(super::partition::tidy(append, types), up)
        }
        Node::SetOp(node::SetOp { left, right, except, all }) => {
            // EXCEPT may remove the very rows on which a condition would fail.
            let is_safe =
                |part: &Expr| !except || is_leakproof(part, facts.functions, facts.catalog);
            let (down, up): (Vec<_>, _) =
                parts.into_iter().partition(|part| !part.is_volatile() && is_safe(part));
            // On the right, a condition must not distinguish equal values, such as 1.0 and 1.00.
            let types = right.types();
            let suits_right = |part: &&Expr| {
                facts.never_fails(part) && part.slots().iter().all(|at| has_one_form(types[*at]))
            };
            let right =
                Box::new(push(*right, down.iter().filter(suits_right).cloned().collect(), facts));
            let left = Box::new(push(*left, down, facts));
            filtered(Node::SetOp(node::SetOp { left, right, except, all }), up)
        }
        Node::Scan(scan @ node::Scan { limit: None, .. }) => {
            let mut all = scan.filter.map(conjuncts).unwrap_or_default();
            all.extend(parts.into_iter().map(of_columns));
            add_implied(&mut all, facts);
            Node::Scan(node::Scan { filter: conjunction(all), ..scan })
        }
        Node::VirtualScan(node::VirtualScan { table, columns, filter }) => {
            let mut all = filter.map(conjuncts).unwrap_or_default();
            all.append(&mut parts);
            Node::VirtualScan(node::VirtualScan { table, columns, filter: conjunction(all) })
        }
        node => {
            let node = super::over_inputs(node, &mut |input| push(input, Vec::new(), facts));
            filtered(node, parts)
        }
    }
}

/// True if a condition that is pushed into the node sees only rows that the node yields.
fn keeps_conditions_last(node: &Node) -> bool {
    !node.contains(&|node| {
        matches!(node, Node::Join(_) | Node::Apply(_) | Node::Aggregate(_) | Node::SetOp(_))
    })
}

/// True if a pure expression has one value for all rows with equal `keys`.
fn is_function_of(expr: &Expr, keys: &[Expr]) -> bool {
    if has_one_form(expr.ty()) && keys.contains(expr) {
        return true;
    }
    let mut is_decided = !matches!(expr, Expr::Slot(..) | Expr::Subquery { .. });
    sql_values::stack::grow_stack(|| {
        expr.parts(&mut |part| is_decided = is_decided && is_function_of(part, keys));
    });
    is_decided
}

/// True if equal values of the type are identical.
pub(super) fn has_one_form(ty: SqlType) -> bool {
    use Form as F;
    match ty.form() {
        F::Bool | F::Int2 | F::Int4 | F::Int8 | F::Oid | F::Uuid | F::Enum => true,
        F::Date | F::Timestamp | F::TimestampTz => true,
        F::Text => ty.text_order().is_none_or(|order| order.is_deterministic),
        _ => false,
    }
}

/// Splits conditions into movable and volatile ones.
fn steady(parts: Vec<Expr>) -> (Vec<Expr>, Vec<Expr>) {
    parts.into_iter().partition(|part| !part.is_volatile())
}

/// Maximum size of a pushed condition. It doubles at each projection that reads a column twice.
pub(super) const MAX_SUBSTITUTED: usize = 1_000;

/// Returns a condition's size after substituting `exprs` for its slots.
fn size_over(part: &Expr, exprs: &[Expr]) -> usize {
    let mut size: usize = 0;
    part.look(&mut |part, depth| {
        let expr = own_slot(part, depth).and_then(|(slot, _)| exprs.get(slot));
        size = size.saturating_add(expr.map_or(1, Expr::size));
    });
    size
}

pub(super) fn substitute(mut part: Expr, exprs: &[Expr]) -> Expr {
    part.map_slots(&mut |slot, ty| {
        exprs.get(slot).cloned().unwrap_or_else(|| super::unmapped::marker(ty))
    });
    part
}

fn project(input: Node, exprs: Vec<Expr>, parts: Vec<Expr>, facts: &Facts<'_>) -> Node {
    // Do not duplicate subqueries or volatile expressions.
    let movable = |expr: &Expr| !expr.is_volatile() && !expr.has_subquery();
    let (down, up): (Vec<_>, Vec<_>) = parts.into_iter().partition(|part| {
        !part.is_volatile()
            && part.slots().iter().all(|slot| exprs.get(*slot).is_some_and(&movable))
            && size_over(part, &exprs) <= MAX_SUBSTITUTED
    });
    let below = |part: Expr| {
        let is_constant = |slot: &usize| matches!(exprs[*slot], Expr::Const(..));
        let may_fold = matches!(part, Expr::Or(_)) && part.slots().iter().any(is_constant);
        let part = substitute(part, &exprs);
        // An error is left for the rows that reach it.
        let folded =
            may_fold.then(|| super::simplify::simplify(part.clone(), &facts.environment()).ok());
        folded.flatten().map_or_else(|| vec![part], conjuncts)
    };
    let down = down.into_iter().flat_map(below).collect();
    let input = Box::new(push(input, down, facts));
    filtered(Node::Project(node::Project { input, exprs }), up)
}

fn join(
    kind: JoinKind,
    left: Node,
    right: Node,
    mut equal: Vec<(Expr, Expr)>,
    condition: Option<Expr>,
    parts: Vec<Expr>,
    facts: &Facts<'_>,
) -> Node {
    let width = left.types().len();
    let mut conditions = condition.map(|condition| factored(condition, facts)).unwrap_or_default();
    let (mut parts, mut above) = steady(parts);
    if kind == JoinKind::Inner {
        conditions.append(&mut parts);
    }
    let mut to_left = Vec::new();
    let mut into_right = Vec::new();
    let mut kept = Vec::new();
    for part in conditions {
        let steady = !part.is_volatile();
        match side(&part, width) {
            Side::Left if steady && matches!(kind, JoinKind::Inner | JoinKind::Semi) => {
                to_left.push(part);
            }
            Side::Right if steady && kind != JoinKind::Full => {
                into_right.push(to_right(part, width));
            }
            Side::Neither if kind == JoinKind::Left && facts.never_fails(&part) => {
                into_right.push(part)
            }
            Side::Both => match equality(&part, width, facts) {
                Some(pair) => equal.push(pair),
                None => {
                    if matches!(kind, JoinKind::Inner | JoinKind::Semi) {
                        to_left.extend(implied_for(Side::Left, &part, width, facts));
                    }
                    if kind != JoinKind::Full {
                        let implied = implied_for(Side::Right, &part, width, facts);
                        into_right.extend(implied.map(|part| to_right(part, width)));
                    }
                    kept.push(part);
                }
            },
            _ => kept.push(part),
        }
    }
    // From above a left, semi or anti join, only left-side conditions can be pushed.
    for part in parts {
        let of_left = matches!(side(&part, width), Side::Left | Side::Neither);
        if of_left && kind != JoinKind::Full && kind != JoinKind::Inner {
            to_left.push(part);
        } else {
            if kind == JoinKind::Left {
                to_left.extend(implied_for(Side::Left, &part, width, facts));
            }
            above.push(part);
        }
    }
    for (left_key, right_key) in &equal {
        transfer((&to_left, left_key), (&mut into_right, right_key), facts);
        if matches!(kind, JoinKind::Inner | JoinKind::Semi) {
            transfer((&into_right, right_key), (&mut to_left, left_key), facts);
        }
    }
    for keys in equal.iter().filter(|_| kind == JoinKind::Full) {
        for (of_left, of_right) in
            above.iter().filter_map(|part| on_merged_key(part, keys, width, facts))
        {
            to_left.push(of_left);
            into_right.push(of_right);
        }
    }
    let left = Box::new(push(left, to_left, facts));
    let right = Box::new(push(right, into_right, facts));
    let node = Node::Join(node::Join::new(kind, left, right, equal, conjunction(kept)));
    filtered(node, above)
}

/// Rewrites a condition on the USING column of a full join for each side's key. Partners have the same
/// key, so both pass or both fail.
fn on_merged_key(
    part: &Expr,
    (left, right): &(Expr, Expr),
    width: usize,
    facts: &Facts<'_>,
) -> Option<(Expr, Expr)> {
    let is_safe = part.is_pure() && is_leakproof(part, facts.functions, facts.catalog);
    if !is_safe || !has_one_form(left.ty()) || left.ty() != right.ty() {
        return None;
    }
    let mut keys = [left.clone(), right.clone()];
    keys[1].shift(width);
    let over = |key: &Expr| {
        let mut part = part.clone();
        let mut reads_more = false;
        part.change(0, &mut |found, _| {
            reads_more |= matches!(found, Expr::Slot(..));
            let is_merged = matches!(&*found, Expr::Coalesce(sides, _) if sides.len() == 2 && keys.iter().all(|it| sides.contains(it)));
            if is_merged {
                *found = key.clone();
            }
            !is_merged
        });
        (!reads_more).then_some(part)
    };
    over(left).zip(over(right))
}

/// Given `a = b` and `a = value` on one table, adds `b = value`.
fn add_implied(parts: &mut Vec<Expr>, facts: &Facts<'_>) {
    const MAX_PARTS: usize = 16;
    let mut implied = Vec::new();
    for part in parts.iter().filter(|_| parts.len() <= MAX_PARTS) {
        if let Expr::Call { function, args, .. } = part
            && let [a @ Expr::Slot(_, ty), b @ Expr::Slot(_, other)] = &args[..]
            && ty == other
            && has_one_form(*ty)
            && facts.comparison(function) == Some(Comparison::Equal)
        {
            transfer((parts, a), (&mut implied, b), facts);
            transfer((parts, b), (&mut implied, a), facts);
        }
    }
    implied.retain(|part| !parts.contains(part));
    parts.extend(implied);
}

/// Given `key = value` on one side of a join on `key = other`, adds `other = value` to the other.
fn transfer(
    (from, key): (&[Expr], &Expr),
    (to, other): (&mut Vec<Expr>, &Expr),
    facts: &Facts<'_>,
) {
    for part in from {
        let Expr::Call { function, args, ty } = part else { continue };
        let Some(at) = args.iter().position(|arg| arg == key) else { continue };
        if facts.comparison(function) == Some(Comparison::Equal)
            && args.iter().any(node::Filter::is_one_time)
            && facts.never_fails(other)
        {
            let mut args = args.clone();
            args[at] = other.clone();
            let implied = Expr::Call { function: function.clone(), args, ty: *ty };
            if !to.contains(&implied) {
                to.push(implied);
            }
        }
    }
}

/// True iff a row whose right side is all NULL cannot pass.
fn rejects_right(parts: &[Expr], width: usize, facts: &Facts<'_>) -> bool {
    parts.iter().any(|part| facts.rejects_nulls(part, &|slot| slot >= width))
}

/// Extracts an equijoin key pair.
pub(super) fn equality(part: &Expr, width: usize, facts: &Facts<'_>) -> Option<(Expr, Expr)> {
    let Expr::Call { function, args, .. } = part else { return None };
    if facts.comparison(function) != Some(Comparison::Equal) || part.is_volatile() {
        return None;
    }
    let [one, other] = args.as_slice() else { return None };
    let (left, right) = match (side(one, width), side(other, width)) {
        (Side::Left, Side::Right) => (one.clone(), other.clone()),
        (Side::Right, Side::Left) => (other.clone(), one.clone()),
        _ => return None,
    };
    of_one_type(left, to_right(right, width), facts)
}

/// Returns the operands of an equality if they have one type, or are integers, which are widened.
pub(super) fn of_one_type(left: Expr, right: Expr, facts: &Facts<'_>) -> Option<(Expr, Expr)> {
    let from = left.ty().base();
    let to = right.ty().base();
    if from == to {
        return Some((left, right));
    }
    let wide = match (rank(from)?, rank(to)?) {
        (a, b) if a > b => from,
        _ => to,
    };
    Some((facts.cast(left, wide)?, facts.cast(right, wide)?))
}

fn apply(
    kind: JoinKind,
    input: Node,
    inner: Node,
    condition: Option<Expr>,
    parts: Vec<Expr>,
    facts: &Facts<'_>,
) -> Node {
    let width = input.types().len();
    let mut kind = kind;
    if kind == JoinKind::Left && rejects_right(&parts, width, facts) {
        kind = JoinKind::Inner;
    }
    let (parts, mut above) = steady(parts);
    let mut conditions = condition.map(conjuncts).unwrap_or_default();
    let mut down = Vec::new();
    for part in parts {
        match side(&part, width) {
            Side::Left | Side::Neither => down.push(part),
            _ if kind == JoinKind::Inner => conditions.push(part),
            _ => above.push(part),
        }
    }
    // The join condition becomes a filter in the inner plan.
    let inside = conditions.into_iter().map(|part| to_inner(part, width)).collect();
    let input = Box::new(push(input, down, facts));
    let inner = Box::new(push(inner, inside, facts));
    filtered(Node::Apply(node::Apply { kind, input, inner, condition: None }), above)
}
