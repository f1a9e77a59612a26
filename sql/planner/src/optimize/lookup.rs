//! Lookup joins for plans that are not ordered by cost (see [`is_reorderable`]). If one side has few
//! rows, each looks up the other side by index, which a hash join would read in full.

use sql_plan::{Expr, IndexSpan, JoinKind, KeyValues, Node, node};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType};

use super::demand::SlotSet;
use super::facts::{Facts, add_outer_level, conjuncts, to_inner};
use super::properties::is_reorderable;

/// Maximum row count of a small join input.
const FEW: usize = 32;

/// Turns eligible joins into an Apply. Final index selection must follow.
pub(crate) fn join_by_index(node: Node, facts: &Facts<'_>) -> Node {
    match node {
        Node::Join(_) if is_reorderable(&node, facts) => node,
        Node::Join(_) => rewrite(super::access_path::choose_tentatively(node, facts), facts),
        node => super::over_inputs(node, &mut |input| join_by_index(input, facts)),
    }
}

fn rewrite(node: Node, facts: &Facts<'_>) -> Node {
    let node = super::over_inputs(node, &mut |input| rewrite(input, facts));
    let Node::Join(node::Join { kind, left, right, equal, condition, .. }) = node else {
        return node;
    };
    // A subquery with SKIP LOCKED or NOWAIT must run before the left side waits for the same row.
    let locks = |node: &Node| matches!(node, Node::Scan(node::Scan { lock: Some(_), .. }));
    let right_goes_first = kind == JoinKind::Semi
        && left.contains(&locks)
        && right.contains(&locks)
        && is_narrow(&right);
    if (few(&left).is_some() || is_far_smaller(&left, &right, facts))
        && !right_goes_first
        && kind != JoinKind::Full
        && let Some(node) = looked_up(kind, &left, &right, &equal, condition.as_ref(), facts)
    {
        return node;
    }
    let better = few(&left).is_none()
        && (few(&right).is_some()
            || is_locked(&left)
            || is_far_smaller(&right, &left, facts)
            || facts.writes && left.contains(&locks) && is_batch(&right, facts));
    if better
        && kind == JoinKind::Inner
        && let Some(node) = exchanged(&left, &right, &equal, condition.as_ref(), facts)
    {
        return node;
    }
    if better
        && kind == JoinKind::Semi
        && condition.is_none()
        && let Some(node) = semi_exchanged(&left, &right, &equal, facts)
    {
        return node;
    }
    Node::Join(node::Join::new(kind, left, right, equal, condition))
}

/// True if statistics show that requests for each outer row cost less than reading `inner`.
fn is_far_smaller(outer: &Node, inner: &Node, facts: &Facts<'_>) -> bool {
    let cost = |node| super::estimate::profile(node, SlotSet::ALL, facts).cost;
    matches!(inner, Node::Scan(scan) if facts.table(&scan.table).is_large())
        && facts.spend(outer.size())
        && cost(outer).rows * 2.0 * super::cost::ROUND_TRIP < cost(inner).total()
}

/// True if the rows are a client's list of keys, or were claimed from a queue. A parameter sets
/// their number, so no estimate shows that they are fewer than the rows of the queue.
fn is_batch(node: &Node, facts: &Facts<'_>) -> bool {
    let locks = |node: &Node| {
        matches!(node, Node::LockRows(_) | Node::Scan(node::Scan { lock: Some(_), .. }))
    };
    if node.contains(&|node| matches!(node, Node::Scan(_))) {
        return node.contains(&|node| matches!(node, Node::Limit(_)) && node.contains(&locks));
    }
    facts.has_volatile_cte && node.contains(&|node| matches!(node, Node::CteScan(_)))
        || super::estimate::profile(node, SlotSet::ALL, facts).cost.rows <= FEW as f64
}

/// Builds an Apply that looks up the right side by index for each left row.
pub(super) fn looked_up(
    kind: JoinKind,
    left: &Node,
    right: &Node,
    equal: &[(Expr, Expr)],
    condition: Option<&Expr>,
    facts: &Facts<'_>,
) -> Option<Node> {
    if equal.is_empty() && condition.is_none() || !is_table(right) {
        return None;
    }
    let inner = add_outer_level(right.clone());
    let width = left.types().len();
    let mut parts = Vec::new();
    for (one, other) in equal {
        let mut other = other.clone();
        other.shift(width);
        let function = facts.equality(one.ty())?;
        let args = vec![other, one.clone()];
        parts.push(Expr::Call { function, args, ty: SqlType::Bool });
    }
    parts.extend(condition.cloned().map(conjuncts).unwrap_or_default());
    let parts = parts.into_iter().map(|part| to_inner(part, width)).collect();
    let inner = super::pushdown::push(inner, parts, facts);
    let inner = super::access_path::choose_tentatively(inner, facts);
    // Ranges of several left rows could each cover most of the index.
    if !is_by_index(&inner, equal.is_empty() && few(left) == Some(1)) {
        return None;
    }
    let (input, inner) = (Box::new(left.clone()), Box::new(inner));
    Some(Node::Apply(node::Apply { kind, input, inner, condition: None }))
}

/// True iff it reads one table, or its partitions.
fn is_table(node: &Node) -> bool {
    grow_stack(|| match node {
        Node::Scan(_) | Node::VirtualScan(_) => true,
        Node::Limit(limit) => limit.is_barrier() && is_table(&limit.input),
        Node::Append(append) => append.choice.is_some() && append.inputs.iter().all(is_table),
        // The projection from a partition's layout to its parent's.
        Node::Project(node::Project { input, .. }) => {
            matches!(**input, Node::Scan(_) | Node::Append(_) | Node::Project(_)) && is_table(input)
        }
        _ => false,
    })
}

/// True if the left row decides which index entries are read.
fn is_by_index(node: &Node, allow_ranges: bool) -> bool {
    let reads_left = |expr: &Expr| {
        let mut found = false;
        expr.look(&mut |part, depth| {
            found |= matches!(part, Expr::Outer { level, .. } if *level == depth)
        });
        found
    };
    let is_lookup = |span: &IndexSpan| match allow_ranges {
        true => span.exprs().into_iter().any(reads_left),
        false => span.prefix.iter().flat_map(KeyValues::exprs).any(reads_left),
    };
    grow_stack(|| match node {
        Node::Scan(node::Scan { spans, .. }) => !spans.is_empty() && spans.iter().all(is_lookup),
        Node::VirtualScan(scan) => scan.object_keys().any(reads_left),
        Node::Limit(limit) => limit.is_barrier() && is_by_index(&limit.input, allow_ranges),
        Node::Append(append) => append.inputs.iter().all(|input| is_by_index(input, allow_ranges)),
        Node::Project(node::Project { input, .. }) | Node::Filter(node::Filter { input, .. }) => {
            is_by_index(input, allow_ranges)
        }
        _ => false,
    })
}

/// True if it locks the rows of an open-ended scan: a row that does not match should not be read.
fn is_locked(node: &Node) -> bool {
    matches!(node, Node::Scan(node::Scan { lock: Some(_), spans, .. })
        if spans.iter().all(|span| span.equalities() == 0 && span.bounds.len() < 2))
}

/// Counts the keys of a span that lists values for all columns of a key.
fn points(span: &IndexSpan, columns: usize) -> Option<usize> {
    let count = span.prefix.iter().try_fold(1usize, |count, values| match values {
        KeyValues::One(_) => Some(count),
        KeyValues::List(list) | KeyValues::Elements(Expr::Array(list, _)) => {
            count.checked_mul(list.len())
        }
        KeyValues::Elements(Expr::Const(Datum::Array(list), _)) => count.checked_mul(list.len()),
        KeyValues::Elements(_) | KeyValues::Null => None,
    });
    count.filter(|count| span.prefix.len() == columns && *count <= FEW)
}

/// Reverses an equality-only semi join: each distinct right key looks up its left rows.
fn semi_exchanged(
    left: &Node,
    right: &Node,
    equal: &[(Expr, Expr)],
    facts: &Facts<'_>,
) -> Option<Node> {
    let keys: Vec<Expr> = equal.iter().map(|(_, key)| key.clone()).collect();
    let pairs: Vec<(Expr, Expr)> = equal
        .iter()
        .enumerate()
        .map(|(slot, (value, key))| (value.clone(), Expr::Slot(slot, key.ty())))
        .collect();
    let keys = Node::Project(node::Project { input: Box::new(right.clone()), exprs: keys });
    let keys = Node::Distinct(node::Distinct { input: Box::new(keys), on: Vec::new() });
    let node = exchanged(left, &keys, &pairs, None, facts)?;
    let types = left.types().into_iter().enumerate();
    let exprs = types.map(|(slot, ty)| Expr::Slot(slot, ty)).collect();
    Some(Node::Project(node::Project { input: Box::new(node), exprs }))
}

/// Like `looked_up`, with the sides swapped and the slot order restored.
fn exchanged(
    left: &Node,
    right: &Node,
    equal: &[(Expr, Expr)],
    condition: Option<&Expr>,
    facts: &Facts<'_>,
) -> Option<Node> {
    let (left_types, right_types) = (left.types(), right.types());
    let (left_width, right_width) = (left_types.len(), right_types.len());
    let place = |slot: usize| {
        if slot < left_width { slot + right_width } else { slot - left_width }
    };
    let equal: Vec<(Expr, Expr)> = equal.iter().map(|(l, r)| (r.clone(), l.clone())).collect();
    let condition = condition.map(|condition| {
        let mut condition = condition.clone();
        condition.map_slots(&mut |slot, ty| Expr::Slot(place(slot), ty));
        condition
    });
    let node = looked_up(JoinKind::Inner, right, left, &equal, condition.as_ref(), facts)?;
    let types = left_types.into_iter().chain(right_types);
    let exprs = types.enumerate().map(|(slot, ty)| Expr::Slot(place(slot), ty)).collect();
    Some(Node::Project(node::Project { input: Box::new(node), exprs }))
}

/// Returns whether the rows are few or are selected by index equalities.
pub(super) fn is_narrow(node: &Node) -> bool {
    grow_stack(|| match node {
        node if few(node).is_some() => true,
        Node::Scan(node::Scan { spans, .. }) => {
            !spans.is_empty() && spans.iter().all(|span| span.equalities() > 0)
        }
        Node::Filter(node::Filter { input, .. }) | Node::Project(node::Project { input, .. }) => {
            is_narrow(input)
        }
        Node::Join(node::Join {
            kind: JoinKind::Left | JoinKind::Semi | JoinKind::Anti,
            left,
            ..
        }) => is_narrow(left),
        _ => false,
    })
}

/// Estimates the maximum row count, if it is at most `FEW`.
pub(super) fn few(node: &Node) -> Option<usize> {
    grow_stack(|| few_here(node))
}

fn few_here(node: &Node) -> Option<usize> {
    let count = match node {
        Node::Values(node::Values { rows, .. }) => rows.len(),
        Node::Append(append) if append.is_single() => {
            let counts = append.inputs.iter().map(few).collect::<Option<Vec<_>>>()?;
            counts.into_iter().max()?
        }
        Node::Scan(node::Scan { table, index, spans, limit, .. }) => {
            let key = table.index(*index).filter(|index| index.unique).map(|index| index.key.len());
            let key = key.filter(|_| !spans.is_empty());
            match key
                .and_then(|key| spans.iter().map(|span| points(span, key)).sum::<Option<usize>>())
            {
                Some(points) => points,
                None => usize::try_from((*limit)?).ok()?,
            }
        }
        // A guess that is cheap when wrong: the executor hashes a system table that it rescans.
        Node::VirtualScan(scan) if scan.object_keys().next().is_some() => 1,
        Node::Join(node::Join {
            kind: JoinKind::Inner | JoinKind::Left,
            left,
            right,
            equal,
            ..
        }) if !equal.is_empty() && matches!(**right, Node::VirtualScan(_)) => few(left)?,
        Node::Filter(node::Filter { input, .. })
        | Node::Project(node::Project { input, .. })
        | Node::Distinct(node::Distinct { input, .. })
        | Node::Sort(node::Sort { input, .. }) => few(input)?,
        Node::Limit(node::Limit { input, limit, .. }) => match limit {
            Some(Expr::Const(value, _)) => usize::try_from(value.as_i64()?).ok()?,
            _ => few(input)?,
        },
        Node::Aggregate(node::Aggregate { keys, sets, .. }) if keys.is_empty() => sets.len().max(1),
        // Assume a small work table: a large result usually also means many iterations.
        Node::WorkTableScan(_) => 1,
        Node::Apply(node::Apply { kind: JoinKind::Semi | JoinKind::Anti, input, .. }) => {
            few(input)?
        }
        // The arrays of system tables, such as an index's columns, are short.
        Node::Apply(node::Apply { input, inner, .. })
            if matches!(**inner, Node::TableFunction(_))
                && input.contains(&|node| matches!(node, Node::VirtualScan(_))) =>
        {
            few(input)?
        }
        Node::Apply(node::Apply { input, inner, .. }) => few(input)?.checked_mul(few(inner)?)?,
        Node::Join(node::Join { kind: JoinKind::Semi | JoinKind::Anti, left, .. }) => few(left)?,
        _ => return None,
    };
    (count <= FEW).then_some(count)
}
