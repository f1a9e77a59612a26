//! Tells each scan of a distributed table which tenants its filter allows.
//!
//! This follows all other rules, so that no rule needs to know that the filter has a copy.

use sql_plan::{Expr, IndexSpan, Node, node};
use sql_values::stack::grow_stack;

use super::constraint::KeyColumn;
use super::facts::{Facts, conjuncts_of};
use super::span::spans_of;

/// Routes the scans of a plan and of its subqueries.
pub(super) fn scans(node: &mut Node, facts: &Facts<'_>) {
    grow_stack(|| {
        node.exprs_mut().into_iter().for_each(|expr| in_expr(expr, facts));
        node.inputs_mut().into_iter().for_each(|(input, _)| scans(input, facts));
    });
    if let Node::Scan(scan) = node {
        scan.tenants = tenants(scan, facts).unwrap_or_default();
    }
}

fn in_expr(expr: &mut Expr, facts: &Facts<'_>) {
    grow_stack(|| {
        if let Expr::Subquery { plan, .. } = expr {
            scans(plan, facts);
        }
        expr.parts_mut().into_iter().for_each(|part| in_expr(part, facts));
    });
}

fn tenants(scan: &node::Scan, facts: &Facts<'_>) -> Option<Vec<IndexSpan>> {
    let table = &scan.table;
    let slot = scan.columns.iter().position(|id| Some(*id) == table.tenant())?;
    let declared = table.columns[table.position(scan.columns[slot])?].ty;
    let ty = table.key_type(table.primary()?, table.shards()?.tenant, declared);
    let key = [KeyColumn { slot, ty, is_partition_key: false }];
    let spans = spans_of(&key, conjuncts_of(scan.filter.as_ref()?), facts).spans;
    // A copy of a subquery would run twice.
    let names_tenants = |span: &IndexSpan| {
        !span.prefix.is_empty() && span.exprs().iter().all(|it| !it.has_subquery() && !it.waits())
    };
    (ty.has_canonical_keys() && spans.iter().all(names_tenants)).then_some(spans)
}
