//! Limit pushdown and sort elimination: scans stop early, sorts keep only the top N rows, and a
//! sort is removed if an index provides its order.

use sql_catalog::descriptor::{ColumnId, IndexDescriptor, TableDescriptor};
use sql_plan::{Expr, IndexSpan, KeyValues, Node, SortKey, node};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType};

/// Applies the rule from the top down, removing sorts before pushing limits.
pub(crate) fn bound(node: Node) -> Node {
    let node = match node {
        Node::Sort(node::Sort { mut input, keys, limit }) => {
            if ordered(&mut input, &keys) {
                *input
            } else {
                Node::Sort(node::Sort { input, keys, limit })
            }
        }
        node => node,
    };
    let mut node = super::over_inputs(node, &mut |input| bound(input));
    if let Node::Limit(node::Limit { input, limit: Some(limit), offset, ties }) = &mut node
        && ties.is_empty()
        && let Some(rows) = total(limit, offset.as_ref())
    {
        tell(input, rows);
    }
    node
}

/// Returns LIMIT plus OFFSET, if both are constant.
pub(super) fn total(limit: &Expr, offset: Option<&Expr>) -> Option<u64> {
    let number = |expr: &Expr| match expr {
        Expr::Const(value, _) => u64::try_from(value.as_i64()?).ok(),
        _ => None,
    };
    let offset = match offset {
        None => 0,
        Some(offset) => number(offset)?,
    };
    number(limit)?.checked_add(offset)
}

/// Pushes a row limit into a node.
fn tell(node: &mut Node, rows: u64) {
    grow_stack(|| match node {
        Node::Project(node::Project { input, .. }) => tell(input, rows),
        Node::Scan(node::Scan { limit, .. }) => {
            *limit = Some(limit.map_or(rows, |before| before.min(rows)))
        }
        Node::Sort(node::Sort { limit, .. }) => {
            let rows = i64::try_from(rows).unwrap_or(i64::MAX);
            *limit = Some(Expr::Const(Datum::Int8(rows), SqlType::Int8));
        }
        Node::Append(node::Append { inputs, .. }) => {
            inputs.iter_mut().for_each(|input| tell(input, rows))
        }
        _ => {}
    });
}

/// Returns whether the node can provide this order, reversing its scan if needed.
fn ordered(node: &mut Node, keys: &[SortKey]) -> bool {
    grow_stack(|| ordered_here(node, keys))
}

fn ordered_here(node: &mut Node, keys: &[SortKey]) -> bool {
    match node {
        Node::Project(node::Project { input, exprs }) => {
            through(exprs, keys).is_some_and(|keys| ordered(input, &keys))
        }
        Node::Filter(node::Filter { input, .. }) => ordered(input, keys),
        Node::Scan(node::Scan { table, index, spans, columns, reverse, .. }) => {
            let Some(index) = table.index(*index) else { return false };
            let Some(turned) = direction(table, index, spans, columns, keys) else { return false };
            *reverse = turned;
            true
        }
        _ => false,
    }
}

/// Maps sort keys to a projection's input, if all are plain columns.
pub(super) fn through(exprs: &[Expr], keys: &[SortKey]) -> Option<Vec<SortKey>> {
    let before = |key: &SortKey| {
        let Expr::Slot(slot, _) = key.expr else { return None };
        let Some(Expr::Slot(from, ty)) = exprs.get(slot) else { return None };
        Some(SortKey { expr: Expr::Slot(*from, *ty), ..key.clone() })
    };
    keys.iter().map(before).collect()
}

/// Returns whether the spans must be scanned in reverse for this order, or `None` if the index
/// cannot provide it.
pub(super) fn direction(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    spans: &[IndexSpan],
    columns: &[ColumnId],
    keys: &[SortKey],
) -> Option<bool> {
    // Leading columns with the same single value in all spans. The executor reads spans in order.
    let is_given = |(at, values): &(usize, &KeyValues)| {
        !values.is_multiple() && spans.iter().all(|span| span.prefix.get(*at) == Some(values))
    };
    let given =
        spans.first().map_or(0, |span| span.prefix.iter().enumerate().take_while(is_given).count());
    let excludes_null = |span: &IndexSpan| match span.prefix.get(given) {
        Some(values) => *values != KeyValues::Null,
        None => !span.bounds.is_empty(),
    };
    let never_null = |column: &ColumnId| {
        table.position(*column).is_some_and(|position| table.columns[position].not_null)
    };
    // Constant and repeated columns do not affect the order.
    let mut decided: Vec<ColumnId> = index.key.iter().take(given).map(|(id, _)| *id).collect();
    // Entries with equal keys are in primary key order.
    let rows = table.primary().map(|primary| primary.key.as_slice()).unwrap_or_default();
    let mut rest = index.key.iter().skip(given).chain(rows);
    let is_unique = index.unique && index.key.iter().all(|(column, _)| never_null(column));
    let mut turned = None;
    for key in keys {
        let Expr::Slot(slot, _) = key.expr else { return None };
        let column = columns.get(slot)?;
        if decided.contains(column) {
            continue;
        }
        // A whole unique key decides the order: more keys change nothing.
        if is_unique && index.key.iter().all(|(column, _)| decided.contains(column)) {
            break;
        }
        let first = decided.len() == given;
        let Some((next, descending)) = rest.find(|(next, _)| !decided.contains(next)) else {
            break;
        };
        // NULLs come last in ascending order and first in descending order.
        let without_nulls =
            never_null(column) || first && !spans.is_empty() && spans.iter().all(excludes_null);
        let is_alike = table
            .position(*column)
            .is_some_and(|at| table.columns[at].ty.orders_like(key.expr.ty()));
        if next != column || !is_alike || !(without_nulls || key.nulls_first == key.descending) {
            return None;
        }
        let turn = key.descending != *descending;
        if turned.is_some_and(|before| before != turn) {
            return None;
        }
        turned = Some(turn);
        decided.push(*column);
    }
    Some(turned.unwrap_or(false))
}
