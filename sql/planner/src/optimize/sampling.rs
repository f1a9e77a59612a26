//! Estimates `f(column) = constant` and `f(column) IN (...)` by evaluating `f` for a sample of the
//! column's statistics.

use sql_plan::Expr;
use sql_values::types::Datum;

use super::facts::Facts;
use super::statistics::Column;
use crate::bind::fold_call;

const SAMPLE_SIZE: usize = 32;
/// Fewer matches say little about a rare value.
const MIN_MATCHES: usize = 2;
/// The most nodes of an evaluated expression.
const MAX_SIZE: usize = 8;

/// Returns the fraction of rows for which `input` is in `list`, if the sample shows it.
pub(super) fn of_list(
    input: &Expr,
    list: &[Expr],
    columns: &[Column],
    facts: &Facts<'_>,
) -> Option<f64> {
    if facts.hides_rows {
        return None;
    }
    let is_constant = |item: &Expr| matches!(item, Expr::Const(..));
    if facts.plain_slot(input).is_some() || input.size() > MAX_SIZE || !list.iter().all(is_constant)
    {
        return None;
    }
    let [slot] = input.slots()[..] else { return None };
    let sample = columns.get(slot)?.sample(SAMPLE_SIZE).filter(|_| facts.spend(SAMPLE_SIZE))?;
    let mut matches = 0;
    for value in sample {
        let Expr::Const(result, _) = evaluate(input, value, facts)? else { return None };
        let is_equal = |item: &Expr| matches!(item, Expr::Const(item, _) if *item == result);
        matches += usize::from(!result.is_null() && list.iter().any(is_equal));
    }
    (matches >= MIN_MATCHES).then(|| matches as f64 / SAMPLE_SIZE as f64)
}

/// Folds an expression of immutable built-in functions, given the value of its only slot.
fn evaluate(expr: &Expr, value: &Datum, facts: &Facts<'_>) -> Option<Expr> {
    let folded = match expr {
        Expr::Slot(_, ty) => Expr::Const(value.clone(), *ty),
        Expr::Const(..) | Expr::Call { .. } | Expr::Cast { .. } => {
            let mut copy = expr.clone();
            for part in copy.parts_mut() {
                *part = evaluate(part, value, facts)?;
            }
            copy
        }
        _ => return None,
    };
    fold_call(folded, facts.functions, facts.catalog, false).ok()
}
