//! Derives conditions from an OR that joins and scans can use on their own.

use sql_plan::Expr;
use sql_values::stack::grow_stack;
use sql_values::types::Datum;

use super::constraint::is_repeatable;
use super::facts::{Comparison, Facts, Side, conjunction, conjuncts, conjuncts_of, side};

/// Splits a condition into conjuncts, rewriting `(a AND b) OR (a AND c)` as `a AND (b OR c)`.
/// Also frees comparisons from `NOT (a OR b)` and `a = true`.
pub(super) fn factored(condition: Expr, facts: &Facts<'_>) -> Vec<Expr> {
    let is_comparison = |part: &Expr| matches!(part, Expr::Call { function, .. } if facts.comparison(function).or(facts.negated_comparison(function)).is_some());
    let each = |part| match part {
        Expr::Or(arms) => grow_stack(|| factor(arms, facts)),
        Expr::Not(negated) => match *negated {
            Expr::Or(arms) if arms.iter().all(is_comparison) => {
                arms.into_iter().map(|arm| Expr::Not(Box::new(arm))).collect()
            }
            other => vec![Expr::Not(Box::new(other))],
        },
        Expr::Call { function, mut args, .. }
            if facts.comparison(&function) == Some(Comparison::Equal)
                && matches!(&args[..], [test, Expr::Const(Datum::Bool(true), _)] if is_comparison(test)) =>
        {
            vec![args.swap_remove(0)]
        }
        part => vec![part],
    };
    conjuncts(condition).into_iter().flat_map(each).collect()
}

fn factor(arms: Vec<Expr>, facts: &Facts<'_>) -> Vec<Expr> {
    let Some((first, others)) = arms.split_first() else { return vec![Expr::Or(arms)] };
    let is_common = |part: &&Expr| others.iter().all(|arm| conjuncts_of(arm).contains(part));
    let common: Vec<Expr> = conjuncts_of(first).iter().filter(is_common).cloned().collect();
    if common.is_empty() || !arms.iter().all(is_repeatable) {
        return vec![Expr::Or(arms)];
    }
    // An arm with nothing left is true, and then so is the OR.
    let rest = arms.into_iter().map(|arm| {
        conjunction(conjuncts(arm).into_iter().filter(|part| !common.contains(part)).collect())
    });
    let rest = rest.collect::<Option<_>>().map(Expr::Or);
    // The rest may guard a common part against errors, so it goes first if it cannot fail itself.
    match rest.as_ref().is_some_and(|rest| facts.never_fails(rest)) {
        true => rest.into_iter().chain(common).collect(),
        false => common.into_iter().chain(rest).collect(),
    }
}

/// Returns the condition on one side of a join that an OR over both sides implies.
pub(super) fn implied_for(of: Side, part: &Expr, width: usize, facts: &Facts<'_>) -> Option<Expr> {
    let Expr::Or(arms) = part else { return None };
    let is_usable = |term: &&Expr| side(term, width) == of && facts.never_fails(term);
    let each = |arm| conjunction(conjuncts_of(arm).iter().filter(is_usable).cloned().collect());
    arms.iter().map(each).collect::<Option<_>>().map(Expr::Or)
}
