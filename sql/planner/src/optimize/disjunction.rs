//! Derives conditions from an OR that joins and scans can use on their own.

use sql_plan::{Expr, node};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, Form, SqlType};

use super::constraint::is_repeatable;
use super::facts::{Comparison, Facts, Side, conjunction, conjuncts, conjuncts_of, side};
use crate::bind::is_leakproof;

/// The longest list of columns that becomes an OR.
const MAX_LISTED_COLUMNS: usize = 8;

/// Splits a condition into conjuncts, rewriting `(a AND b) OR (a AND c)` as `a AND (b OR c)`.
/// Also frees comparisons from NOT, `= true` and `= false`.
pub(super) fn factored(condition: Expr, facts: &Facts<'_>) -> Vec<Expr> {
    let is_comparison = |part: &Expr| {
        let Expr::Call { function, .. } = part else { return false };
        facts.comparison(function).or(facts.negated_comparison(function)).is_some()
    };
    let again = |part: Expr| grow_stack(|| factored(part, facts));
    let not = |part: Expr| Expr::Not(Box::new(part));
    let each = |part| match part {
        Expr::Or(arms) => grow_stack(|| factor(arms, facts)),
        Expr::Not(negated) => match *negated {
            Expr::Not(test) if facts.never_fails(&test) => again(*test),
            Expr::Or(arms)
                if arms.iter().all(|arm| is_comparison(arm) || facts.never_fails(arm)) =>
            {
                arms.into_iter().map(not).flat_map(again).collect()
            }
            Expr::And(parts) if parts.iter().all(is_comparison) => {
                vec![Expr::Or(parts.into_iter().map(not).collect())]
            }
            Expr::IsDistinct { sides, .. } if matches!(sides.1, Expr::Const(Datum::Null, _)) => {
                vec![Expr::IsNull(Box::new(sides.0))]
            }
            other => vec![not(other)],
        },
        Expr::Call { function, mut args, .. }
            if facts.comparison(&function) == Some(Comparison::Equal)
                && matches!(&args[..], [test, Expr::Const(Datum::Bool(_), _)] if is_comparison(test)) =>
        {
            let holds = matches!(args[1], Expr::Const(Datum::Bool(true), _));
            let test = args.swap_remove(0);
            vec![if holds { test } else { not(test) }]
        }
        part => vec![part],
    };
    conjuncts(condition).into_iter().flat_map(each).collect()
}

/// Rewrites `value IN (a, b)` over columns as an OR, whose arms can use different indexes.
pub(super) fn of_columns(part: Expr) -> Expr {
    match part {
        Expr::InList { input, list, equals }
            if node::Filter::is_one_time(&input)
                && input.ty().form() != Form::Record
                && (2..=MAX_LISTED_COLUMNS).contains(&list.len())
                && list.iter().all(|item| item.is_pure() && !item.slots().is_empty()) =>
        {
            let arm = |item| Expr::Call {
                function: equals.into(),
                args: vec![(*input).clone(), item],
                ty: SqlType::Bool,
            };
            Expr::Or(list.into_iter().map(arm).collect())
        }
        part => part,
    }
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
    // A part that reads no column counts as leakproof even if it can fail.
    let is_safe = |term: &Expr| {
        term.is_pure()
            && is_leakproof(term, facts.functions, facts.catalog)
            && !term.any(&mut |it| it.slots().is_empty() && !facts.never_fails(it))
    };
    implied(part, &|term| side(term, width) == of && (facts.never_fails(term) || is_safe(term)))
}

/// Reduces each arm of an OR to its usable terms, if each has some.
pub(super) fn implied(part: &Expr, is_usable: &dyn Fn(&Expr) -> bool) -> Option<Expr> {
    let Expr::Or(arms) = part else { return None };
    let each = |arm| {
        conjunction(conjuncts_of(arm).iter().filter(|term| is_usable(term)).cloned().collect())
    };
    arms.iter().map(each).collect::<Option<_>>().map(Expr::Or)
}
