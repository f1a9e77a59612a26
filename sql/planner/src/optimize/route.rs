//! Tells each scan of a distributed table which tenants its filter allows, and whether its order matters.
//!
//! This follows all other rules, so that no rule needs to know that the filter has a copy.

use sql_plan::node::{JoinMethod, SortMethod};
use sql_plan::{Expr, IndexSpan, Node, Plan, node};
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

/// True if a plan that no rule has changed yet asks for no order anywhere.
pub(super) fn is_unsorted(plan: &Plan) -> bool {
    let sorts = |node: &Node| matches!(node, Node::Sort(_) | Node::Window(_));
    !plan.ctes.iter().chain([&plan.root]).any(|root| root.contains(&sorts))
}

/// Marks the scans whose order cannot matter. `is_free` says that the node's own order cannot.
pub(super) fn free_order(node: &mut Node, is_free: bool) {
    let are_inputs_free = match node {
        Node::Scan(scan) => {
            scan.is_unordered = is_free && scan.table.shards().is_some();
            return;
        }
        Node::Sort(sort) => sort.method == SortMethod::Whole,
        Node::Join(join) => is_free && !matches!(join.method, JoinMethod::Merge { .. }),
        Node::Project(_) | Node::Filter(_) | Node::Append(_) | Node::Insert(_) => is_free,
        // An aggregate decides for itself when it starts.
        _ => false,
    };
    for (input, _) in node.inputs_mut() {
        grow_stack(|| free_order(input, are_inputs_free));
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
