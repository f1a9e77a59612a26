//! Recognizes plans with few rows by their shape, which holds whatever the statistics say.

use sql_plan::{Expr, IndexSpan, JoinKind, KeyValues, Node, node};
use sql_values::stack::grow_stack;
use sql_values::types::Datum;

/// The most rows that count as few.
const FEW: usize = 32;

/// Counts the keys of a span that lists values for all columns of a key.
fn points(span: &IndexSpan, columns: usize) -> Option<usize> {
    let count = span.prefix.iter().try_fold(1usize, |count, values| match values {
        KeyValues::One(_) => Some(count),
        KeyValues::List(list) | KeyValues::Elements(Expr::Array(list, _)) => {
            count.checked_mul(list.len())
        }
        KeyValues::Elements(Expr::Const(Datum::Array(list), _)) => count.checked_mul(list.len()),
        KeyValues::Elements(_) | KeyValues::Null => None,
    });
    count.filter(|count| span.prefix.len() == columns && *count <= FEW)
}

/// Returns whether the rows are few or are selected by index equalities.
pub(super) fn is_narrow(node: &Node) -> bool {
    grow_stack(|| match node {
        node if few(node).is_some() => true,
        Node::Scan(node::Scan { spans, .. }) => {
            !spans.is_empty() && spans.iter().all(|span| span.equalities() > 0)
        }
        Node::Filter(node::Filter { input, .. }) | Node::Project(node::Project { input, .. }) => {
            is_narrow(input)
        }
        Node::LockSources(lock) if lock.is_boundary() => is_narrow(&lock.input),
        Node::Join(node::Join {
            kind: JoinKind::Left | JoinKind::Semi | JoinKind::Anti,
            left,
            ..
        }) => is_narrow(left),
        _ => false,
    })
}

/// Estimates the maximum row count, if it is at most `FEW`.
pub(super) fn few(node: &Node) -> Option<usize> {
    grow_stack(|| few_here(node))
}

fn few_here(node: &Node) -> Option<usize> {
    let count = match node {
        Node::Values(node::Values { rows, .. }) => rows.len(),
        Node::Append(append) if append.is_single() || append.global_key().is_some() => {
            let counts = append.inputs.iter().map(few).collect::<Option<Vec<_>>>()?;
            counts.into_iter().max()?
        }
        Node::Scan(node::Scan { table, index, spans, limit, .. }) => {
            let key = table.index(*index).filter(|index| index.unique).map(|index| index.key.len());
            let key = key.filter(|_| !spans.is_empty());
            match key
                .and_then(|key| spans.iter().map(|span| points(span, key)).sum::<Option<usize>>())
            {
                Some(points) => points,
                None => usize::try_from((*limit)?).ok()?,
            }
        }
        // A guess that is cheap when wrong: the executor hashes a system table that it rescans.
        Node::VirtualScan(scan) if scan.object_keys().next().is_some() => 1,
        Node::Join(node::Join {
            kind: JoinKind::Inner | JoinKind::Left,
            left,
            right,
            equal,
            ..
        }) if !equal.is_empty() && matches!(**right, Node::VirtualScan(_)) => few(left)?,
        Node::Filter(node::Filter { input, .. })
        | Node::Project(node::Project { input, .. })
        | Node::Distinct(node::Distinct { input, .. })
        | Node::Sort(node::Sort { input, .. }) => few(input)?,
        Node::LockSources(lock) if lock.is_boundary() => few(&lock.input)?,
        Node::Limit(node::Limit { input, limit, .. }) => match limit {
            Some(Expr::Const(value, _)) => usize::try_from(value.as_i64()?).ok()?,
            _ => few(input)?,
        },
        Node::Aggregate(node::Aggregate { keys, sets, .. }) if keys.is_empty() => sets.len().max(1),
        // Assume a small work table: a large result usually also means many iterations.
        Node::WorkTableScan(_) => 1,
        Node::Apply(node::Apply { kind: JoinKind::Semi | JoinKind::Anti, input, .. }) => {
            few(input)?
        }
        // The arrays of system tables, such as an index's columns, are short.
        Node::Apply(node::Apply { input, inner, .. })
            if matches!(**inner, Node::TableFunction(_))
                && input.contains(&|node| matches!(node, Node::VirtualScan(_))) =>
        {
            few(input)?
        }
        Node::Apply(node::Apply { input, inner, .. }) => few(input)?.checked_mul(few(inner)?)?,
        Node::Join(node::Join { kind: JoinKind::Semi | JoinKind::Anti, left, .. }) => few(left)?,
        _ => return None,
    };
    (count <= FEW).then_some(count)
}

/// True if each scan reads unique keys or, with `allows_range`, an unfiltered primary key range.
pub(super) fn reads_by_key(node: &Node, allows_range: bool) -> bool {
    let mut by_key = match node {
        Node::Scan(scan) => scan.table.index(scan.index).is_some_and(|index| {
            let is_range = allows_range && scan.table.holds_rows(index) && scan.filter.is_none();
            let are_points = scan.spans.iter().all(|span| span.equalities() == index.key.len());
            !scan.spans.is_empty() && (is_range || index.unique && are_points)
        }),
        Node::VirtualScan(_) => false,
        Node::Append(append) => append.is_single(),
        _ => true,
    };
    node.exprs(&mut |expr| by_key = by_key && !expr.has_subquery());
    // The size of a range decides a join's method, and whether another index serves a LIMIT better.
    let allows_range =
        allows_range && !matches!(node, Node::Join(_) | Node::Apply(_) | Node::Limit(_));
    node.inputs(&mut |input, _| {
        by_key = by_key && grow_stack(|| reads_by_key(input, allows_range));
    });
    by_key
}
