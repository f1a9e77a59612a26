//! Applies `enable_seqscan`, its relatives and stored hints, as costs. A statement that has no
//! other way still uses a method that is turned off.

use sql_catalog::descriptor::IndexId;
use sql_plan::{Expr, Node, Plan, PlanMethod, PlanOptions, SubqueryKind, node};
use sql_values::stack::grow_stack;

use super::cost::DISABLED;
use super::facts::Facts;
use crate::bind::{Environment, is_leakproof};

/// Returns the options to plan a bound statement with. Another plan may evaluate an expression for
/// other rows, or lock them, so the session's settings apply only where that cannot be noticed.
pub(super) fn applicable(plan: &Plan, environment: &Environment<'_>) -> PlanOptions {
    let mut options = plan.options.clone();
    let is_sensitive = || {
        plan.writes
            || plan.ctes.iter().any(|cte| may_show_plan(cte, true, environment))
            || may_show_plan(&plan.root, false, environment)
    };
    if !options.disabled.is_empty() && is_sensitive() {
        options.disabled.clear();
    }
    options
}

/// `is_filtered` is true below a node that may drop rows.
fn may_show_plan(node: &Node, is_filtered: bool, environment: &Environment<'_>) -> bool {
    let is_filtered = is_filtered
        || matches!(node, Node::Filter(_) | Node::Join(_) | Node::Apply(_) | Node::Limit(_));
    let mut found = match node {
        // A search for nearest neighbours is approximate, unlike its alternatives.
        Node::Scan(scan) => {
            scan.is_locking() || scan.table.indexes.iter().any(|it| it.method.is_vector())
        }
        _ => false,
    };
    grow_stack(|| {
        node.exprs(&mut |expr| found = found || is_filtered && may_fail(expr, environment));
        node.inputs(&mut |input, _| {
            found = found || may_show_plan(input, is_filtered, environment)
        });
        found || node.subplans().into_iter().any(|it| may_show_plan(it, is_filtered, environment))
    })
}

fn may_fail(expr: &Expr, environment: &Environment<'_>) -> bool {
    match expr {
        Expr::And(_)
        | Expr::Or(_)
        | Expr::Not(_)
        | Expr::Case { .. }
        | Expr::Subquery { kind: SubqueryKind::Exists | SubqueryKind::In { .. }, .. } => {
            let mut found = false;
            grow_stack(|| expr.parts(&mut |part| found = found || may_fail(part, environment)));
            found
        }
        expr => !is_leakproof(expr, environment.functions, environment.catalog),
    }
}

/// Returns the added cost of reading an index, which `is_useful` if it restricts or orders the rows.
pub(super) fn penalty(
    scan: &node::Scan,
    index: IndexId,
    is_useful: bool,
    facts: &Facts<'_>,
) -> f64 {
    let is_table_scan = !is_useful && index == scan.table.primary_id();
    let is_against = |(name, is_preferred): &(String, bool)| {
        let named = scan.table.indexes.iter().find(|it| it.name == *name);
        named.is_some_and(|named| (named.id == index && !is_table_scan) != *is_preferred)
    };
    let hints = facts.options.indexes.iter().filter(|hint| is_against(hint)).count();
    let method = if is_table_scan { PlanMethod::TableScan } else { PlanMethod::IndexScan };
    hints as f64 * DISABLED + facts.penalty(method)
}
