//! Limit pushdown and sort elimination: scans stop early, sorts keep only the top N rows, and a
//! sort is removed if an index or an earlier sort provides its order, also through joins.

use sql_catalog::descriptor::{ColumnId, IndexDescriptor, TableDescriptor};
use sql_plan::node::{self, JoinMethod, SortMethod};
use sql_plan::{Expr, IndexSpan, JoinKind, KeyValues, Node, SortKey};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType};

use super::facts::Facts;
use super::properties::{is_constant, is_reorderable, may_stop_early, reads_queue};

/// Applies the rule from the top down, removing sorts before pushing limits.
pub(crate) fn bound(mut node: Node, facts: &Facts<'_>) -> Node {
    while let Node::Sort(sort) = &mut node
        && sort.is_whole()
        && provide_order(&mut sort.input, &sort.keys, facts)
    {
        node = super::take(&mut sort.input);
    }
    let mut node = super::over_inputs(node, &mut |input| bound(input, facts));
    if let Node::Limit(limit) = &mut node
        && limit.ties.is_empty()
        && let Some(rows) = total_expr(limit, facts)
    {
        push_limit(&mut limit.input, &rows);
    }
    node
}

/// Removes the sort keys that have one value in all rows, so that an index can provide the others.
pub(super) fn drop_constant_keys(node: &mut Node, facts: &Facts<'_>) {
    if let Node::Sort(node::Sort { input, keys, method: SortMethod::Whole, .. }) = node
        && keys.len() > 1
        && keys.iter().any(|key| !is_constant(&key.expr, input, facts))
    {
        keys.retain(|key| !is_constant(&key.expr, input, facts));
    }
    for (input, _) in node.inputs_mut() {
        grow_stack(|| drop_constant_keys(input, facts));
    }
}

/// Returns an expression for LIMIT plus OFFSET, or for NULL (no bound) where the sum is too large.
pub(super) fn total_expr(node: &node::Limit, facts: &Facts<'_>) -> Option<Expr> {
    const INT8_PLUS: u32 = 463;
    const INT8_LESS: u32 = 469;
    let number = |rows| Expr::Const(Datum::Int8(rows), SqlType::Int8);
    let limit = node.limit.as_ref().filter(|limit| node::Filter::is_one_time(limit))?;
    if let Some(rows) = total(limit, node.offset.as_ref()) {
        return Some(number(i64::try_from(rows).unwrap_or(i64::MAX)));
    }
    let Some(offset) = &node.offset else { return Some(limit.clone()) };
    let call = |oid, args, ty| {
        Some(Expr::Call { function: facts.functions.function(oid)?.into(), args, ty })
    };
    let is_small =
        |rows: &Expr| call(INT8_LESS, vec![rows.clone(), number(i32::MAX.into())], SqlType::Bool);
    let sum = call(INT8_PLUS, vec![limit.clone(), offset.clone()], SqlType::Int8)?;
    let branches = vec![(Expr::And(vec![is_small(limit)?, is_small(offset)?]), sum)];
    node::Filter::is_one_time(offset).then_some(Expr::Case {
        branches,
        otherwise: None,
        ty: SqlType::Int8,
    })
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
fn push_limit(node: &mut Node, rows: &Expr) {
    grow_stack(|| match node {
        Node::Project(node::Project { input, .. }) => push_limit(input, rows),
        Node::Scan(node::Scan { limit, .. }) => {
            *limit = limit.iter().copied().chain(total(rows, None)).min();
        }
        Node::Sort(sort) if sort.merged().is_some() => push_limit(&mut sort.input, rows),
        Node::Sort(sort) if sort.method != SortMethod::Grouped => sort.limit = Some(rows.clone()),
        Node::Append(node::Append { inputs, .. }) => {
            inputs.iter_mut().for_each(|input| push_limit(input, rows))
        }
        _ => {}
    });
}

/// Gives a node this order and returns true, unless that would take a sort.
pub(super) fn provide_order(node: &mut Node, keys: &[SortKey], facts: &Facts<'_>) -> bool {
    let is_backward = needs_reversal(node, keys, facts);
    if is_backward == Some(true) {
        reverse(node);
    }
    is_backward.is_some()
}

/// Returns whether the node's first scan must be reversed for the node to have this order, or
/// `None` if only a sort can provide it.
pub(super) fn needs_reversal(node: &Node, keys: &[SortKey], facts: &Facts<'_>) -> Option<bool> {
    grow_stack(|| match node {
        Node::Project(node::Project { input, exprs }) => {
            needs_reversal(input, &through(exprs, keys)?, facts)
        }
        Node::Filter(node::Filter { input, .. }) => needs_reversal(input, keys, facts),
        Node::Scan(node::Scan { table, index, spans, columns, reverse, .. }) => {
            Some(direction(table, table.index(*index)?, spans, columns, keys)? != *reverse)
        }
        Node::Sort(sort) => {
            let are_slots = keys.iter().all(|key| matches!(key.expr, Expr::Slot(..)));
            (are_slots && sort.keys.starts_with(keys)).then_some(false)
        }
        // A reversal would select other rows.
        Node::Limit(limit) => needs_reversal(&limit.input, keys, facts).filter(|needs| !needs),
        Node::Window(node::Window { input, .. })
            if reads_only(input, keys) && is_reorderable(node, facts) =>
        {
            needs_reversal(input, keys, facts).filter(|needs| !needs)
        }
        // Both yield their groups in the order in which they first appear.
        Node::Distinct(node::Distinct { input, .. }) if matches!(**input, Node::Sort(_)) => {
            needs_reversal(input, keys, facts)
        }
        Node::Aggregate(all) => {
            all.input_order()?.starts_with(&through(&all.keys, keys)?).then_some(false)
        }
        Node::Join(join) if join.kind == JoinKind::Full || join.method == JoinMethod::BuildLeft => {
            None
        }
        Node::Join(node::Join { left: input, .. }) | Node::Apply(node::Apply { input, .. })
            if (may_stop_early(node, facts) || reads_queue(node, facts))
                && reads_only(input, keys) =>
        {
            needs_reversal(input, keys, facts)
        }
        _ => None,
    })
}

/// True if the keys are slots of a join's left input.
pub(super) fn reads_only(left: &Node, keys: &[SortKey]) -> bool {
    let width = left.types().len();
    keys.iter().all(|key| matches!(key.expr, Expr::Slot(slot, _) if slot < width))
}

/// Reverses the scan that determines a node's order.
fn reverse(node: &mut Node) {
    if let Node::Scan(scan) = node {
        scan.reverse = !scan.reverse;
    } else if let Some((input, _)) = node.inputs_mut().into_iter().next() {
        grow_stack(|| reverse(input));
    }
}

/// Maps sort keys to a projection's input, if all are plain columns.
pub(super) fn through(exprs: &[Expr], keys: &[SortKey]) -> Option<Vec<SortKey>> {
    let before = |key: &SortKey| {
        let Expr::Slot(slot, _) = key.expr else { return None };
        let column = match exprs.get(slot)? {
            Expr::Cast { input, ty: SqlType::Text, .. }
                if matches!(input.ty(), SqlType::Varchar(_)) =>
            {
                &**input
            }
            column => column,
        };
        let Expr::Slot(from, ty) = column else { return None };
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
    let parts = [index].into_iter().chain(table.primary());
    let mut rest = parts.flat_map(|part| (0..part.key.len()).map(move |at| (part, at))).skip(given);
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
        let Some((part, at)) = rest.find(|(part, at)| !decided.contains(&part.key[*at].0)) else {
            break;
        };
        let (next, descending) = &part.key[at];
        // NULLs come last in ascending order and first in descending order.
        let without_nulls =
            never_null(column) || first && !spans.is_empty() && spans.iter().all(excludes_null);
        let stored =
            table.position(*column).map(|it| table.key_type(part, at, table.columns[it].ty));
        let is_alike = stored.is_some_and(|ty| ty.orders_like(key.ty()))
            && key.ty().has_ordered_keys()
            && !part.is_outdated();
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
