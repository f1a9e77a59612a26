//! Turns EXISTS and IN subqueries that would run for each row into uncorrelated ones, whose rows
//! the executor hashes once. This serves the places where a semi join cannot: under OR or NOT, in a
//! select list, and in a join condition.
//!
//! ```text
//!  a OR EXISTS (SELECT FROM i WHERE i.k = o.k)   ──▶   a OR (o.k) IN hashed (SELECT i.k FROM i)
//! ```
//!
//! The correlation must consist only of equalities. A subquery stays as it is if an index finds its
//! rows, because a LIMIT may need it for only a few outer rows.

use std::cell::LazyCell;

use sql_plan::{Expr, Node, SubqueryKind, node};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType};

use super::decorrelate_aggregate::has_lookup;
use super::facts::{Comparison, Facts, conjuncts_of};
use super::pushdown::{of_one_type, push, substitute};
use super::subquery::{free, refers_out, rows_only};
use super::with::is_free;
use super::{access_path, computed, few_rows};

/// A test of whether a subquery has a row with certain values.
struct Membership<'e> {
    plan: &'e Node,
    /// Each value, over the outer row, and what it is compared with, over the plan's row. EXISTS
    /// has none.
    compared: Vec<(Expr, Expr)>,
    is_negated: bool,
}

/// Rewrites the row-valued IN conditions of filters, so that `subquery` can turn them into joins.
pub(super) fn row_conditions(node: Node, facts: &Facts<'_>) -> Node {
    let mut node = super::over_inputs(node, &mut |input| row_conditions(input, facts));
    let Node::Filter(node::Filter { predicate, .. }) = &mut node else { return node };
    let parts = match predicate {
        Expr::And(parts) => parts.as_mut_slice(),
        only => std::slice::from_mut(only),
    };
    for part in parts {
        let (condition, is_negated) = match part {
            Expr::Not(inner) => (&mut **inner, true),
            part => (part, false),
        };
        let hashed = Membership::of_rows(condition, facts)
            .filter(|test| test.is_negated == is_negated || !test.plan.is_correlated())
            .and_then(|test| test.hashed(facts));
        if let Some(hashed) = hashed {
            *condition = hashed;
        }
    }
    node
}

/// Rewrites the subqueries that have not become joins.
pub(super) fn remaining(node: Node, facts: &Facts<'_>) -> Node {
    let mut node = super::over_inputs(node, &mut |input| remaining(input, facts));
    let mut has_subqueries = false;
    node.exprs(&mut |expr| has_subqueries = has_subqueries || expr.has_subquery());
    if !has_subqueries {
        return node;
    }
    let mut exprs = Vec::new();
    node.exprs(&mut |expr| exprs.push(expr.clone()));
    {
        let runs_once = LazyCell::new(|| has_one_row(&node, facts));
        exprs.iter_mut().for_each(|expr| rewrite(expr, &|| *runs_once, facts));
    }
    node.exprs_mut().into_iter().zip(exprs).for_each(|(place, expr)| *place = expr);
    node
}

/// Returns whether a node evaluates its subqueries for at most one row.
fn has_one_row(node: &Node, facts: &Facts<'_>) -> bool {
    let (input, parts) = match node {
        Node::Filter(node::Filter { input, predicate }) => (input, conjuncts_of(predicate)),
        Node::Project(node::Project { input, .. }) => (input, &[][..]),
        _ => return false,
    };
    let parts = parts.iter().filter(|part| !part.has_subquery()).cloned().collect();
    few_rows::few(&super::narrowed(input, parts, facts)).is_some_and(|rows| rows <= 1)
}

fn rewrite(expr: &mut Expr, runs_once: &dyn Fn() -> bool, facts: &Facts<'_>) {
    if let Some(test) = Membership::of(expr, facts)
        && let Some(hashed) = test.hashed(facts)
        // A plan with side effects must run once, whatever that costs.
        && (!is_free(test.plan) || !runs_once() && !is_looked_up(test.plan, facts))
    {
        *expr = hashed;
    }
    for part in expr.parts_mut() {
        grow_stack(|| rewrite(part, runs_once, facts));
    }
}

/// Returns whether the plan finds its rows by outer values, in an index or in a system table.
fn is_looked_up(plan: &Node, facts: &Facts<'_>) -> bool {
    if !plan.is_correlated() {
        return false;
    }
    let pushed = computed::read_columns(push(plan.clone(), Vec::new(), facts), facts);
    plan.contains(&|node| matches!(node, Node::VirtualScan(_)))
        || has_lookup(&mut access_path::choose_tentatively(pushed, facts))
}

/// Returns the plan and condition of `EXISTS (plan WHERE condition)`.
fn filter_of(exists: &Expr) -> Option<(&Node, &Expr)> {
    let Expr::Subquery { kind: SubqueryKind::Exists, plan, .. } = exists else { return None };
    let Node::Filter(node::Filter { input, predicate }) = &**plan else { return None };
    Some((input, predicate))
}

/// Splits a comparison in a subquery into an operand over the outer row and one over the inner row.
fn operands(args: &[Expr], facts: &Facts<'_>) -> Option<(Expr, Expr)> {
    let [one, other] = args else { return None };
    let (outer, inner) = if one.slots().is_empty() { (one, other) } else { (other, one) };
    if !outer.slots().is_empty() || refers_out(inner) {
        return None;
    }
    let mut outer = outer.clone();
    outer.lower(1);
    of_one_type(outer, inner.clone(), facts)
}

/// Returns the operands of `a = b`, or with `is_negated` of `a <> b`.
fn equality(part: &Expr, is_negated: bool, facts: &Facts<'_>) -> Option<(Expr, Expr)> {
    let Expr::Call { function, args, .. } = part else { return None };
    let comparison =
        if is_negated { facts.negated_comparison(function) } else { facts.comparison(function) };
    comparison.filter(|found| *found == Comparison::Equal).and_then(|_| operands(args, facts))
}

impl<'e> Membership<'e> {
    /// Recognizes the subqueries that run for each row.
    fn of(expr: &'e Expr, facts: &Facts<'_>) -> Option<Self> {
        let Expr::Subquery { kind, plan, .. } = expr else { return Self::of_rows(expr, facts) };
        let (plan, compared) = match kind {
            SubqueryKind::Exists => (rows_only(plan), Vec::new()),
            SubqueryKind::In { input, equals }
                if facts.comparison(equals) == Some(Comparison::Equal) =>
            {
                let column = Expr::Slot(0, *plan.types().first()?);
                (&**plan, vec![of_one_type((**input).clone(), column, facts)?])
            }
            _ => return None,
        };
        plan.is_correlated().then_some(Membership { plan, compared, is_negated: false })
    }

    /// Recognizes the CASE that the binder builds for a row-valued IN and for `<> ALL`.
    fn of_rows(expr: &'e Expr, facts: &Facts<'_>) -> Option<Self> {
        let Expr::Case { branches, otherwise: Some(otherwise), .. } = expr else { return None };
        let [(decided, Expr::Const(Datum::Bool(found), _)), (unknown, Expr::Const(Datum::Null, _))] =
            branches.as_slice()
        else {
            return None;
        };
        let (plan, decides) = filter_of(decided)?;
        let (same_plan, Expr::IsNull(test)) = filter_of(unknown)? else { return None };
        let is_negated = !found;
        let (decides, parts) = match (is_negated, decides, &**test) {
            (false, decides, test) => (decides, conjuncts_of(test)),
            (true, Expr::Not(decides), Expr::Or(parts)) => (&**decides, parts.as_slice()),
            (true, Expr::Not(decides), test) => (&**decides, std::slice::from_ref(test)),
            (true, ..) => return None,
        };
        if **otherwise != Expr::Const(Datum::Bool(is_negated), SqlType::Bool)
            || decides != &**test
            || plan != same_plan
        {
            return None;
        }
        let compared = parts.iter().map(|part| equality(part, is_negated, facts));
        Some(Membership { plan, compared: compared.collect::<Option<_>>()?, is_negated })
    }

    /// Builds the equivalent test on an uncorrelated plan.
    fn hashed(&self, facts: &Facts<'_>) -> Option<Expr> {
        let mut compared = self.compared.clone();
        let mut input = self.plan;
        let mut pairs = Vec::new();
        let input = if input.is_correlated() {
            while let Node::Sort(node::Sort { input: below, limit: None, .. }) = input {
                input = below;
            }
            if let Node::Distinct(node::Distinct { input: below, on }) = input
                && on.is_empty()
            {
                input = below;
            }
            if let Node::Project(node::Project { input: below, exprs }) = input {
                for (_, inner) in &mut compared {
                    *inner = substitute(inner.clone(), exprs);
                }
                input = below;
            }
            if !is_free(self.plan) || compared.iter().any(|(_, inner)| refers_out(inner)) {
                return None;
            }
            let (input, conditions) = free(input)?;
            for condition in &conditions {
                pairs.push(equality(condition, false, facts)?);
            }
            input
        } else {
            input.clone()
        };
        let correlated = pairs.len();
        let (keys, exprs) = pairs.into_iter().chain(compared).unzip();
        let plan = Box::new(Node::Project(node::Project { input: Box::new(input), exprs }));
        let kind = SubqueryKind::Hashed { keys, correlated };
        let found = Expr::Subquery { kind, plan, ty: SqlType::Bool };
        Some(if self.is_negated { Expr::Not(Box::new(found)) } else { found })
    }
}
