//! Decorrelates scalar aggregate subqueries such as `(SELECT count(*) FROM i WHERE i.k = o.k)`. The
//! inner rows are grouped by the correlation keys and joined to the outer rows, so each side is
//! read once.
//!
//! ```text
//!  Project o.a, (Aggregate count(*)        Project o.a, coalesce(n, 0)
//!                  Filter i.k = ^o.k         Left join on o.k = g.k
//!                    Scan i)          ──▶      Scan o
//!    Scan o                                    Aggregate by k: count(*) as n
//!                                                Scan i
//! ```
//!
//! - DECORRELATE-AGGREGATE-1. The correlation must consist only of equalities, and only they are
//!   pulled out. A NULL key matches no group, just as it matched no inner row.
//! - DECORRELATE-AGGREGATE-2. An unmatched outer row gets the empty-input result: NULL, or zero for
//!   `count`, which is otherwise never NULL. Expressions over the aggregates run above the join,
//!   only for outer rows.
//! - DECORRELATE-AGGREGATE-3. Unreferenced groups are computed too, so no expression in them may
//!   fail.
//! - DECORRELATE-AGGREGATE-4. The subquery stays if a few outer rows can look up their inner rows
//!   by index, since most groups would be unused.

use sql_catalog::function::Body;
use sql_plan::{AggregateCall, Expr, JoinKind, Node, SubqueryKind, node};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType};

use super::demand::SlotSet;
use super::facts::{Facts, conjuncts};
use super::subquery::{beside, free, refers_out};

/// With more outer rows, the subquery becomes a join, whose method is then chosen by cost.
const MAX_LOOKUPS: f64 = 1_000.0;

/// Applies the rule from the inputs up.
pub(crate) fn join_groups(node: Node, facts: &Facts<'_>) -> Node {
    let mut node = super::over_inputs(node, &mut |input| join_groups(input, facts));
    let adds_slots = match &node {
        Node::Filter(_) | Node::Sort(node::Sort { limit: None, .. }) => true,
        Node::Project(_) | Node::Aggregate(_) => false,
        _ => return node,
    };
    if !node.exprs_mut().iter().any(|expr| expr.any(&mut is_subquery)) {
        return node;
    }
    let others = match &node {
        Node::Filter(node::Filter { predicate, .. }) => conjuncts(predicate.clone()),
        _ => Vec::new(),
    };
    let others = others.into_iter().filter(|part| !part.any(&mut is_subquery)).collect();
    let types = node.types();
    let Some(mut input) = node.inputs_mut().pop().map(|(input, _)| super::take(input)) else {
        return node;
    };
    let rows = super::narrowed(&input, others, facts);
    input = joined(input, node.exprs_mut(), &rows, facts);
    if let Some((place, _)) = node.inputs_mut().pop() {
        *place = input;
    }
    if adds_slots { super::subquery::only_first(node, types) } else { node }
}

fn is_subquery(expr: &Expr) -> bool {
    matches!(expr, Expr::Subquery { .. })
}

/// Joins `input` to each eligible subquery's groups and replaces the subquery with their slots.
fn joined(mut input: Node, exprs: Vec<&mut Expr>, rows: &Node, facts: &Facts<'_>) -> Node {
    for expr in exprs {
        replace(expr, &mut |subquery| {
            let groups = Groups::of(subquery, input.types().len(), facts)?;
            if is_looked_up(subquery, rows, facts) {
                return None;
            }
            let left = Box::new(super::take(&mut input));
            let right = Box::new(groups.node);
            let equal = groups.equal;
            input = Node::Join(node::Join::new(JoinKind::Left, left, right, equal, None));
            Some(groups.value)
        });
    }
    input
}

/// Replaces the subqueries of an expression that are not within others.
fn replace(expr: &mut Expr, by: &mut dyn FnMut(&Expr) -> Option<Expr>) {
    if is_subquery(expr) {
        if let Some(value) = by(expr) {
            *expr = value;
        }
        return;
    }
    grow_stack(|| expr.parts_mut().into_iter().for_each(|part| replace(part, by)));
}

/// Returns whether there are few outer rows and an index finds their inner rows.
fn is_looked_up(subquery: &Expr, rows: &Node, facts: &Facts<'_>) -> bool {
    let Expr::Subquery { plan, .. } = subquery else { return false };
    let count = || super::estimate::profile(rows, SlotSet::ALL, facts).cost.rows;
    super::few_rows::is_narrow(rows)
        && count() <= MAX_LOOKUPS
        && has_lookup(&mut super::narrowed(plan, Vec::new(), facts))
}

/// Returns whether a scan uses an outer value as an index key.
pub(super) fn has_lookup(node: &mut Node) -> bool {
    if let Node::Scan(node::Scan { spans, .. }) = node {
        return spans
            .iter()
            .flat_map(|span| &span.prefix)
            .flat_map(|key| key.exprs())
            .any(refers_out);
    }
    grow_stack(|| node.inputs_mut().into_iter().any(|(input, _)| has_lookup(input)))
}

/// A subquery rewritten as a grouped aggregation.
struct Groups {
    /// Keys, then aggregates.
    node: Node,
    /// The join keys: outer expression and group key.
    equal: Vec<(Expr, Expr)>,
    /// The subquery's value, over the outer row followed by its group.
    value: Expr,
}

impl Groups {
    fn of(subquery: &Expr, width: usize, facts: &Facts<'_>) -> Option<Groups> {
        let Expr::Subquery { kind: SubqueryKind::Scalar, plan, .. } = subquery else { return None };
        let (mut value, aggregate) = match &**plan {
            Node::Project(node::Project { input, exprs }) => match exprs.as_slice() {
                [value] => (value.clone(), &**input),
                _ => return None,
            },
            plan => (Expr::Slot(0, *plan.types().first()?), plan),
        };
        let Node::Aggregate(node::Aggregate { input, keys, sets, aggregates }) = aggregate else {
            return None;
        };
        let closed = |call: &AggregateCall| is_closed(call, facts);
        if !keys.is_empty()
            || !sets.is_empty()
            || !aggregates.iter().all(closed)
            || value.any(&mut is_subquery)
        {
            return None;
        }
        let (inner, conditions) = free(input)?;
        if conditions.is_empty() || !is_safe(&inner, facts) {
            return None;
        }
        // Rewrite the conditions over the joined row.
        let pairs = conditions.into_iter().map(|part| equality(beside(part, width), width, facts));
        let (outer, keys): (Vec<Expr>, Vec<Expr>) =
            pairs.collect::<Option<Vec<_>>>()?.into_iter().unzip();
        let of_keys = keys.iter().enumerate().map(|(slot, key)| Expr::Slot(slot, key.ty()));
        let equal = outer.into_iter().zip(of_keys).collect();
        // Aggregates follow the keys, and outer references become plain slots.
        let first = width + keys.len();
        value.change(0, &mut |part, _| {
            match part {
                Expr::Slot(slot, ty) => {
                    let is_count = aggregates.get(*slot).is_some_and(is_count);
                    let found = Expr::Slot(first + *slot, *ty);
                    *part = match is_count {
                        true => Expr::Coalesce(vec![found, Expr::Const(Datum::Int8(0), *ty)], *ty),
                        false => found,
                    };
                    return false;
                }
                Expr::Outer { level: 0, slot, ty } => *part = Expr::Slot(*slot, *ty),
                Expr::Outer { level, .. } => *level -= 1,
                _ => return true,
            }
            false
        });
        let sets = Vec::new();
        let aggregates = aggregates.clone();
        let input = Box::new(inner);
        let node = Node::Aggregate(node::Aggregate { input, keys, sets, aggregates });
        Some(Groups { node, equal, value })
    }
}

/// Splits an equality that cannot fail into its outer and inner operands.
fn equality(part: Expr, width: usize, facts: &Facts<'_>) -> Option<(Expr, Expr)> {
    let (outer, inner) = super::pushdown::equality(&part, width, facts)?;
    (facts.never_fails(&inner) && facts.never_fails(&outer)).then_some((outer, inner))
}

/// Returns whether the aggregate reads only inner rows and cannot fail.
fn is_closed(call: &AggregateCall, facts: &Facts<'_>) -> bool {
    let function = &call.function;
    let is_float = |arg: &Expr| {
        matches!(
            arg.ty().base(),
            SqlType::Float4 | SqlType::Float8 | SqlType::Vector(_) | SqlType::HalfVec(_)
        )
    };
    let adds = matches!(&*function.name, "sum" | "avg");
    let known = adds
        || matches!(&*function.name, "count" | "min" | "max" | "bool_and" | "bool_or" | "every");
    let safe = |expr: &Expr| !refers_out(expr) && facts.never_fails(expr);
    known
        && matches!(function.body, Body::Aggregate(_))
        && call.order.is_empty()
        && call.args.iter().chain(&call.filter).all(safe)
        // A sum of floats may overflow.
        && !(adds && call.args.iter().any(is_float))
}

fn is_count(call: &AggregateCall) -> bool {
    call.function.name == "count"
}

/// Returns whether the plan cannot fail on any row and is safe to run any number of times.
fn is_safe(node: &Node, facts: &Facts<'_>) -> bool {
    let mut node = node.clone();
    is_safe_here(&mut node, facts)
}

fn is_safe_here(node: &mut Node, facts: &Facts<'_>) -> bool {
    let known = matches!(
        node,
        Node::Scan(node::Scan { lock: None, limit: None, .. })
            | Node::Values(_)
            | Node::CteScan(_)
            | Node::Filter(_)
            | Node::Project(_)
            | Node::Join(_)
            | Node::Append(_)
    );
    known
        && node.exprs_mut().into_iter().all(|expr| facts.never_fails(expr))
        && grow_stack(|| node.inputs_mut().into_iter().all(|(input, _)| is_safe_here(input, facts)))
}
