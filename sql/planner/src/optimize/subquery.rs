//! Turns EXISTS and IN into semi and anti joins, which can hash instead of running once per row.
//! Applies only to filter conjuncts, where NULL and false are equivalent. NOT IN also requires that
//! neither side can be NULL.

use sql_plan::{Effects, Expr, JoinKind, Node, SubqueryKind, node};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType};

use super::ctid;
use super::facts::{Comparison, Facts, conjuncts, filtered};

/// Maximum conjuncts per filter that become joins. Each adds a plan level that every row passes
/// through.
const MAX_JOINS: usize = 300;

/// Rewrites filters, from the inputs up. With `keeps_not_in`, NOT IN stays a subquery.
pub(crate) fn decorrelate(node: Node, keeps_not_in: bool, facts: &Facts<'_>) -> Node {
    rewrite(node, keeps_not_in, false, facts)
}

/// True for a LIMIT, `min` or `max`, which may need only the first rows of its input.
pub(super) fn needs_first_rows(node: &Node) -> bool {
    match node {
        Node::Limit(limit) => limit.limit.is_some(),
        Node::Aggregate(all) => {
            all.keys.is_empty()
                && all.aggregates.iter().all(|call| matches!(&*call.function.name, "min" | "max"))
        }
        _ => false,
    }
}

/// `stops_early` is true if a LIMIT, `min` or `max` may need only the node's first rows.
fn rewrite(node: Node, keeps_not_in: bool, stops_early: bool, facts: &Facts<'_>) -> Node {
    let passes =
        matches!(node, Node::Limit(_) | Node::Project(_) | Node::Sort(_) | Node::Filter(_));
    let below = needs_first_rows(&node) || stops_early && passes;
    let node = super::over_inputs(node, &mut |input| rewrite(input, keeps_not_in, below, facts));
    let node = tests_above_join(node, facts);
    let Node::Filter(node::Filter { input, predicate }) = node else { return node };
    let mut input = *input;
    let mut kept = Vec::new();
    let mut joins = 0;
    for part in conjuncts(predicate).into_iter().map(ctid::array_as_subquery) {
        let may_join = joins < MAX_JOINS && !(keeps_not_in && is_not_in(&part));
        let join = if may_join { as_join(&part, &input, facts) } else { None };
        match join {
            Some((kind, right, condition)) => {
                joins += 1;
                input = Node::Join(node::Join::new(
                    kind,
                    Box::new(input),
                    Box::new(decorrelate(right, keeps_not_in, facts)),
                    Vec::new(),
                    condition,
                ));
            }
            None => kept.push(part),
        }
    }
    let types = input.types();
    let input = compute_once(input, &mut kept, stops_early, facts);
    ctid::compare_keys(&mut kept, facts);
    only_first(filtered(input, kept), types)
}

/// Moves EXISTS and IN from the condition of an inner join to a filter, if they can become joins.
fn tests_above_join(mut node: Node, facts: &Facts<'_>) -> Node {
    let Node::Join(node::Join { kind: JoinKind::Inner, condition: Some(condition), .. }) = &node
    else {
        return node;
    };
    if !condition.has_subquery() || !super::with::is_free(&node) {
        return node;
    }
    let (tests, rest): (Vec<_>, Vec<_>) = conjuncts(condition.clone())
        .into_iter()
        .partition(|part| as_join(part, &node, facts).is_some());
    if let Node::Join(join) = &mut node {
        join.condition = super::facts::conjunction(rest);
    }
    filtered(node, tests)
}

/// True if a value that is compared with these slots is better a bound of their scan, which keeps the
/// order of its index. Only a join's value prunes partitions and leaves lookups batched.
fn bounds_scan(comparison: Comparison, slots: &[usize], input: &Node, facts: &Facts<'_>) -> bool {
    let needs_join = |node: &Node| match node {
        Node::Append(_) | Node::VirtualScan(_) => true,
        Node::Join(_) | Node::Apply(_) => comparison == Comparison::Equal,
        _ => false,
    };
    matches!(slots, [slot] if may_be_key(*slot, input))
        && match super::with::is_free(input) {
            true => !input.contains(&needs_join),
            // A join would read, and might lock, the rows before the bound.
            false => {
                comparison != Comparison::Equal
                    && super::properties::may_stop_early(input, facts)
                    && facts.tolerates_stale_entries()
            }
        }
}

pub(super) fn is_not_in(expr: &Expr) -> bool {
    let Expr::Not(inner) = expr else { return false };
    let Expr::Subquery { kind, .. } = &**inner else { return false };
    matches!(kind, SubqueryKind::In { .. } | SubqueryKind::Hashed { .. })
}

/// Moves uncorrelated scalar subqueries in comparisons into a one-row join input. They then run
/// once and can drive an index lookup.
fn compute_once(input: Node, parts: &mut [Expr], stops_early: bool, facts: &Facts<'_>) -> Node {
    let types = input.types();
    let mut values = Vec::new();
    for part in parts {
        let Expr::Call { function, args, .. } = part else { continue };
        let Some(comparison) = facts.comparison(function) else { continue };
        let slots: Vec<usize> = args.iter().flat_map(Expr::slots).collect();
        for arg in args {
            let Expr::Subquery { kind: SubqueryKind::Scalar, plan, ty } = arg else { continue };
            if plan.is_correlated() || must_wait_for_row(plan, &slots, &input, facts) {
                continue;
            }
            if stops_early
                && super::with::is_free(plan)
                && bounds_scan(comparison, &slots, &input, facts)
            {
                continue;
            }
            let slot = Expr::Slot(types.len() + values.len(), *ty);
            values.push(std::mem::replace(arg, slot));
        }
    }
    if values.is_empty() {
        return input;
    }
    let nothing = Node::Values(node::Values { rows: vec![Vec::new()], types: Vec::new() });
    Node::Join(node::Join::new(
        JoinKind::Inner,
        Box::new(input),
        Box::new(Node::Project(node::Project { input: Box::new(nothing), exprs: values })),
        Vec::new(),
        None,
    ))
}

/// True if a subquery that is compared with these slots of `input` must not become a join input,
/// which would have its side effects even if no row reaches the comparison. As in PostgreSQL, an
/// index lookup needs the value before it can tell whether there is a row.
fn must_wait_for_row(plan: &Node, slots: &[usize], input: &Node, facts: &Facts<'_>) -> bool {
    let has_effects = plan.effects() > Effects::None
        || facts.has_cte_effects && plan.contains(&|node| matches!(node, Node::CteScan(_)));
    // A condition that reads no column is tested once, before any row.
    has_effects && !slots.is_empty() && !slots.iter().any(|slot| may_be_key(*slot, input))
}

/// False if no index or partition key can find rows by the value in this slot.
pub(super) fn may_be_key(slot: usize, node: &Node) -> bool {
    grow_stack(|| match node {
        Node::Scan(node::Scan { table, columns, .. }) => {
            let mut keys = table.indexes.iter().flat_map(|index| index.declared());
            table.family.is_partition
                || keys.any(|(id, _)| {
                    columns.get(slot) == Some(id) || table.index_computing(*id).is_some()
                })
        }
        Node::Project(node::Project { input, exprs })
        | Node::Aggregate(node::Aggregate { input, keys: exprs, .. }) => {
            // Following several slots at each level could take exponential time.
            match exprs.get(slot).map(Expr::slots).as_deref() {
                None | Some([]) => false,
                Some([only]) => may_be_key(*only, input),
                Some(_) => true,
            }
        }
        Node::Join(node::Join { left, right, .. })
        | Node::Apply(node::Apply { input: left, inner: right, .. }) => {
            match slot.checked_sub(left.types().len()) {
                Some(slot) => may_be_key(slot, right),
                None => may_be_key(slot, left),
            }
        }
        _ => {
            let mut found = false;
            node.inputs(&mut |input, _| found = found || may_be_key(slot, input));
            found
        }
    })
}

/// A node with only its first slots.
pub(super) fn only_first(node: Node, types: Vec<SqlType>) -> Node {
    if node.types().len() == types.len() {
        return node;
    }
    let exprs = types.into_iter().enumerate().map(|(slot, ty)| Expr::Slot(slot, ty)).collect();
    Node::Project(node::Project { input: Box::new(node), exprs })
}

/// Converts a condition to a join. Returns its kind, right input and condition.
fn as_join(part: &Expr, left: &Node, facts: &Facts<'_>) -> Option<(JoinKind, Node, Option<Expr>)> {
    let (negated, subquery) = match part {
        Expr::Not(inner) => (true, &**inner),
        other => (false, other),
    };
    let Expr::Subquery { kind, plan, .. } = subquery else { return None };
    let width = left.types().len();
    let join = if negated { JoinKind::Anti } else { JoinKind::Semi };
    match kind {
        // A join would evaluate the calls for all rows, not only up to the first match.
        SubqueryKind::Exists if rows_only(plan).effects() > Effects::None => None,
        SubqueryKind::Exists => {
            let (mut right, outer) = free(rows_only(plan))?;
            // Any one row decides an uncorrelated test. A recheck of locked rows needs all partners.
            if outer.is_empty() && super::with::is_free(left) && super::with::is_free(&right) {
                let limit = Some(Expr::Const(Datum::Int8(1), SqlType::Int8));
                right = Node::Limit(node::Limit {
                    input: Box::new(right),
                    limit,
                    offset: None,
                    ties: Vec::new(),
                });
            }
            let condition =
                super::facts::conjunction(outer.into_iter().map(|e| beside(e, width)).collect());
            Some((join, right, condition))
        }
        SubqueryKind::In { input, equals } => {
            // The left operand would be evaluated for every pair, so it must be non-volatile and
            // free of subqueries.
            if input.has_subquery() || input.is_volatile() {
                return None;
            }
            if must_wait_for_row(plan, &input.slots(), left, facts) {
                return None;
            }
            let (right, outer, value) = only_column(plan)?;
            if negated {
                let known = facts.never_null(input, left) && facts.never_null(&value, &right);
                if !known || !outer.is_empty() {
                    return None;
                }
            }
            if outer.is_empty()
                && !negated
                && let Some((exprs, parts)) = ctid::join_on_key(input, &value, width, facts)
            {
                let keys = Node::Project(node::Project { input: Box::new(right), exprs });
                return Some((join, keys, super::facts::conjunction(parts)));
            }
            let mut value = value;
            value.shift(width);
            let mut parts: Vec<Expr> = outer.into_iter().map(|e| beside(e, width)).collect();
            let args = vec![(**input).clone(), value];
            parts.push(Expr::Call { function: (*equals).into(), args, ty: SqlType::Bool });
            Some((join, right, super::facts::conjunction(parts)))
        }
        SubqueryKind::Hashed { keys, .. } => {
            let slots: Vec<usize> = keys.iter().flat_map(Expr::slots).collect();
            if must_wait_for_row(plan, &slots, left, facts) {
                return None;
            }
            let equal = |((slot, ty), key): ((usize, SqlType), &Expr)| {
                let has_no_null =
                    || facts.never_null(key, left) && facts.never_null(&Expr::Slot(slot, ty), plan);
                if key.has_subquery() || key.is_volatile() || negated && !has_no_null() {
                    return None;
                }
                let args = vec![key.clone(), Expr::Slot(width + slot, ty)];
                Some(Expr::Call { function: facts.equality(ty)?.into(), args, ty: SqlType::Bool })
            };
            let parts = plan.types().into_iter().enumerate().zip(keys).map(equal);
            let condition = super::facts::conjunction(parts.collect::<Option<_>>()?);
            Some((join, (**plan).clone(), condition))
        }
        _ => None,
    }
}

/// Strips projections, sorts, grouping and LIMIT from a plan that is only tested for emptiness.
pub(super) fn rows_only(plan: &Node) -> &Node {
    let mut plan = plan;
    loop {
        plan = match plan {
            Node::Project(node::Project { input, .. })
            | Node::Sort(node::Sort { input, limit: None, .. })
            | Node::Distinct(node::Distinct { input, .. }) => input,
            Node::Aggregate(node::Aggregate { input, keys, sets, aggregates })
                if !keys.is_empty()
                    && keys.iter().all(Expr::is_pure)
                    && sets.is_empty()
                    && aggregates.is_empty() =>
            {
                input
            }
            Node::Limit(node::Limit {
                input,
                limit: Some(Expr::Const(rows, _)),
                offset: None,
                ..
            }) if rows.as_i64() > Some(0)
                && input.is_correlated()
                && super::with::is_free(input) =>
            {
                input
            }
            _ => return plan,
        };
    }
}

/// Splits a plan into its uncorrelated part and its correlated filter conditions. Returns `None` if
/// it is correlated elsewhere.
pub(super) fn free(plan: &Node) -> Option<(Node, Vec<Expr>)> {
    grow_stack(|| match plan {
        Node::Filter(node::Filter { input, predicate }) => {
            let (node, mut outer) = free(input)?;
            let (mine, own): (Vec<_>, Vec<_>) =
                conjuncts(predicate.clone()).into_iter().partition(refers_out);
            // Conditions with subqueries cannot be pulled up.
            if mine.iter().any(Expr::has_subquery) {
                return None;
            }
            outer.extend(mine);
            Some((filtered(node, own), outer))
        }
        plan if plan.is_correlated() => None,
        plan => Some((plan.clone(), Vec::new())),
    })
}

pub(super) fn refers_out(expr: &Expr) -> bool {
    let mut found = false;
    expr.look(&mut |e, depth| {
        found |= matches!(e, Expr::Outer { level, .. } if *level >= depth);
    });
    found
}

/// Like `free`, for a single-column plan. Also returns that column's expression.
fn only_column(plan: &Node) -> Option<(Node, Vec<Expr>, Expr)> {
    let mut plan = plan;
    loop {
        plan = match plan {
            Node::Distinct(node::Distinct { input, on }) if on.is_empty() => input,
            Node::Sort(node::Sort { input, limit: None, .. }) => input,
            _ => break,
        };
    }
    match plan {
        Node::Project(node::Project { input, exprs }) => match exprs.as_slice() {
            [Expr::Slot(slot, ty)] => {
                free(input).map(|(node, outer)| (node, outer, Expr::Slot(*slot, *ty)))
            }
            _ => whole_column(plan),
        },
        plan => whole_column(plan),
    }
}

fn whole_column(plan: &Node) -> Option<(Node, Vec<Expr>, Expr)> {
    if plan.is_correlated() {
        return None;
    }
    let ty = plan.types().first().copied()?;
    Some((plan.clone(), Vec::new(), Expr::Slot(0, ty)))
}

/// Rewrites a subquery's condition over the joined row.
pub(super) fn beside(mut expr: Expr, width: usize) -> Expr {
    expr.change(0, &mut |part, _| {
        match part {
            Expr::Slot(slot, _) => *slot += width,
            Expr::Outer { level: 0, slot, ty } => *part = Expr::Slot(*slot, *ty),
            Expr::Outer { level, .. } => *level -= 1,
            _ => {}
        }
        false_if_leaf(part)
    });
    expr
}

/// Stops the traversal at column references. These conditions have no subqueries.
fn false_if_leaf(part: &Expr) -> bool {
    !matches!(part, Expr::Slot(..) | Expr::Outer { .. })
}
