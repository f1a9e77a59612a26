//! Recognizes the expressions that statistics objects describe, so that estimates can treat each as
//! a column.

use std::sync::Arc;

use sql_plan::Expr;

use super::statistics::Column;

/// Returns the distribution of `expr`, if it is an analyzed expression over one table's columns.
pub(super) fn column_of<'c>(expr: &Expr, columns: &'c [Column]) -> Option<&'c Column> {
    if matches!(expr, Expr::Slot(..) | Expr::Const(..)) {
        return None;
    }
    let known = columns.iter().filter_map(|column| column.expressions.as_deref());
    // Most parts of a condition are ruled out here, without a copy.
    known.flatten().find(|(known, _)| known.ty() == expr.ty() && known.size() == expr.size())?;
    let known = columns.get(*expr.slots().first()?)?.expressions.as_ref()?;
    let mut by_id = expr.clone();
    let mut is_one_table = true;
    by_id.map_slots(&mut |slot, ty| {
        let own = |column: &&Column| {
            column.expressions.as_ref().is_some_and(|others| Arc::ptr_eq(others, known))
        };
        let id = columns.get(slot).filter(own).and_then(|column| column.grouped.as_ref());
        is_one_table &= id.is_some();
        Expr::Slot(id.map_or(0, |(_, id)| id.0.into()), ty)
    });
    known.iter().find(|(known, _)| is_one_table && *known == by_id).map(|(_, column)| column)
}

/// Replaces the analyzed expressions in conditions with further slots. Returns the conditions and
/// the columns of all slots, unless there was nothing to replace.
pub(super) fn as_columns(
    conditions: &[&Expr],
    columns: &[Column],
) -> Option<(Vec<Expr>, Vec<Column>)> {
    let mut found: Vec<(Expr, &Column)> = Vec::new();
    let mut conditions: Vec<Expr> = conditions.iter().copied().cloned().collect();
    for condition in &mut conditions {
        condition.change(0, &mut |part, depth| {
            // The slots within a subquery are its own.
            if depth > 0 {
                return false;
            }
            let Some(column) = column_of(part, columns) else { return true };
            let nth = found.iter().position(|(known, _)| known == part).unwrap_or(found.len());
            if nth == found.len() {
                found.push((part.clone(), column));
            }
            *part = Expr::Slot(columns.len() + nth, part.ty());
            false
        });
    }
    let all = columns.iter().chain(found.iter().map(|(_, column)| *column));
    (!found.is_empty()).then(|| (conditions, all.cloned().collect()))
}
