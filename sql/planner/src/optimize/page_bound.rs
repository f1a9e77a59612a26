//! Computes the subqueries that bound a page of a partitioned table or a UNION ALL before the page.
//!
//! ```text
//!  Limit 5                             Apply
//!    Sort at                             Project (subquery)
//!      Filter at < (subquery)   ──▶      Limit 5
//!        Append                            Sort at
//!                                            Filter at < ^0#0
//!                                              Append
//! ```
//!
//! Each subquery then runs once for all partitions, and its value prunes them and bounds their
//! ordered scans.

use sql_plan::{Expr, JoinKind, Node, SubqueryKind, node};
use sql_values::stack::grow_stack;

use super::facts::{Facts, add_outer_level, conjuncts_of, slots};
use super::properties::{is_reorderable, is_unique};
use super::pushdown::push;
use super::subquery::{may_be_key, needs_first_rows};

/// Applies the rule from the inputs up.
pub(super) fn hoist(node: Node, facts: &Facts<'_>) -> Node {
    let mut node = super::over_inputs(node, &mut |input| hoist(input, facts));
    let applies = needs_first_rows(&node)
        && filter_below(&mut node).is_some_and(|filter| {
            filter.predicate.has_subquery()
                && filter.input.contains(&|it| matches!(it, Node::Append(_)))
        })
        && is_reorderable(&node, facts)
        && !node.reads_outer_work_table()
        && facts.spend(node.size());
    if !applies {
        return node;
    }
    let mut page = add_outer_level(grow_stack(|| node.clone()));
    let mut values = Vec::new();
    if let Some(node::Filter { input, predicate }) = filter_below(&mut page) {
        take_bounds(predicate, node.contains(&may_skip_input), input, &mut values, facts);
    }
    if values.is_empty() {
        return node;
    }
    if let Node::Limit(node::Limit { limit: Some(limit), .. }) = &node
        && !matches!(limit, Expr::Const(..))
    {
        values = values.into_iter().map(|value| unless_zero(value, limit, facts)).collect();
    }
    let count = values.len();
    let both = Node::Apply(node::Apply {
        kind: JoinKind::Inner,
        input: Box::new(row_of(values)),
        inner: Box::new(page),
        condition: None,
    });
    let exprs = slots(&both).split_off(count);
    Node::Project(node::Project { input: Box::new(both), exprs })
}

fn row_of(exprs: Vec<Expr>) -> Node {
    let nothing = Node::Values(node::Values { rows: vec![Vec::new()], types: Vec::new() });
    Node::Project(node::Project { input: Box::new(nothing), exprs })
}

/// Returns `(SELECT value LIMIT limit)`, because an empty page must not report its subquery's error.
fn unless_zero(value: Expr, limit: &Expr, facts: &Facts<'_>) -> Expr {
    if matches!(&value, Expr::Subquery { plan, .. } if never_fails(plan, facts)) {
        return value;
    }
    let ty = value.ty();
    let limit = Some(limit.clone());
    let input = Box::new(row_of(vec![value]));
    let guarded = Node::Limit(node::Limit { input, limit, offset: None, ties: Vec::new() });
    Expr::Subquery { kind: SubqueryKind::Scalar, plan: add_outer_level(guarded).into(), ty }
}

/// True for a LIMIT 0, and for a filter with a condition that is tested before any row is read.
fn may_skip_input(node: &Node) -> bool {
    match node {
        Node::Limit(limit) => {
            matches!(&limit.limit, Some(Expr::Const(rows, _)) if rows.as_i64() == Some(0))
        }
        Node::Filter(filter) => {
            conjuncts_of(&filter.predicate).iter().any(|it| it.slots().is_empty())
        }
        _ => false,
    }
}

fn filter_below(node: &mut Node) -> Option<&mut node::Filter> {
    let mut node = node.inputs_mut().pop()?.0;
    loop {
        node = match node {
            Node::Filter(filter) => return Some(filter),
            Node::Project(project) => &mut *project.input,
            Node::Sort(sort) => &mut *sort.input,
            _ => return None,
        };
    }
}

/// Moves the uncorrelated scalar subqueries that are compared with keys of `input` to `values`.
/// With `is_optional`, the statement might not have run them, so they must be unable to fail.
fn take_bounds(
    condition: &mut Expr,
    is_optional: bool,
    input: &Node,
    values: &mut Vec<Expr>,
    facts: &Facts<'_>,
) {
    let is_optional = is_optional || matches!(condition, Expr::Or(_));
    match condition {
        Expr::And(parts) | Expr::Or(parts) => {
            for part in parts {
                grow_stack(|| take_bounds(part, is_optional, input, values, facts));
            }
        }
        Expr::Call { function, args, .. } => {
            let bounds_key = facts.comparison(function).is_some()
                && args.iter().flat_map(Expr::slots).any(|slot| may_be_key(slot, input));
            for arg in args.iter_mut().filter(|_| bounds_key) {
                let is_optional = is_optional || !matches!(arg, Expr::Subquery { .. });
                arg.change(0, &mut |part, _| {
                    let Expr::Subquery { kind, plan, ty } = &*part else { return true };
                    if *kind == SubqueryKind::Scalar
                        && !plan.is_correlated()
                        && (!is_optional || never_fails(plan, facts))
                    {
                        let ty = *ty;
                        let known = values.iter().position(|it| *it == *part);
                        let slot = known.unwrap_or(values.len());
                        let subquery = std::mem::replace(part, Expr::Outer { level: 0, slot, ty });
                        values.extend(known.is_none().then_some(subquery));
                    }
                    false
                });
            }
        }
        _ => {}
    }
}

/// True for a scalar subquery that reads one row by a unique key, and computes nothing that can fail.
fn never_fails(plan: &Node, facts: &Facts<'_>) -> bool {
    let may_fail = |node: &Node| {
        let mut is_safe = matches!(node, Node::Scan(_) | Node::Filter(_) | Node::Project(_));
        node.exprs(&mut |expr| is_safe = is_safe && facts.never_fails(expr));
        !is_safe
    };
    !plan.contains(&may_fail) && is_unique(&push(plan.clone(), Vec::new(), facts), &[], facts)
}
