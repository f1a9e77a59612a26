//! Derives conditions from an OR that joins and scans can use on their own.

use sql_plan::Expr;
use sql_values::stack::grow_stack;

use super::constraint::is_repeatable;
use super::facts::{Facts, Side, conjunction, conjuncts, conjuncts_of, side};

/// Splits a condition into conjuncts, rewriting `(a AND b) OR (a AND c)` as `a AND (b OR c)`.
pub(super) fn factored(condition: Expr, facts: &Facts<'_>) -> Vec<Expr> {
    let each = |part| match part {
        Expr::Or(arms) => grow_stack(|| factor(arms, facts)),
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
