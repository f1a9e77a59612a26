//! CTE inlining. A CTE with one reference is inlined so that filters and limits reach it. An
//! unreferenced CTE is removed.
//!
//! - I1. A CTE that writes, locks rows, is volatile or is declared MATERIALIZED runs once on its
//!   own, if it is referenced or writes.
//! - I2. A CTE is not inlined where it would run for each row or each recursive iteration.
//! - I3. NOT MATERIALIZED allows inlining at multiple references.

use sql_catalog::function::Volatility;
use sql_plan::{Expr, Node, Plan, node};
use sql_values::stack::grow_stack;

/// The references to a CTE.
#[derive(Default)]
struct Uses {
    count: usize,
    /// The number of references in repeatedly executed subplans.
    repeated: usize,
    materialized: Option<bool>,
}

/// Applies the rule. A CTE references only earlier ones.
pub(crate) fn inline(plan: &mut Plan) {
    let mut kept = vec![true; plan.ctes.len()];
    // CALL of a procedure without output runs as an unreferenced CTE.
    let is_call = matches!(&plan.root, Node::Values(values) if values.rows.is_empty());
    for index in (0..plan.ctes.len()).rev() {
        let is_free = is_free(&plan.ctes[index]);
        let mut uses = Uses::default();
        in_plan(plan, &mut |node, repeated| {
            let Node::CteScan(scan) = node else { return };
            if scan.index == index {
                uses.count += 1;
                uses.repeated += usize::from(repeated);
                uses.materialized = scan.materialized;
            }
        });
        let moves = match (uses.count, uses.materialized) {
            // Remove an unreferenced CTE unless it writes.
            (0, _) => !is_call && !writes(&plan.ctes[index]),
            _ if !is_free => false,
            (_, Some(true)) => false,
            (1, _) => uses.repeated == 0,
            (_, materialized) => materialized == Some(false) && uses.repeated == 0,
        };
        if !moves {
            continue;
        }
        kept[index] = false;
        let query = super::take(&mut plan.ctes[index]);
        in_plan(plan, &mut |node, _| {
            if matches!(node, Node::CteScan(scan) if scan.index == index) {
                *node = query.clone();
            }
        });
    }
    let places: Vec<usize> = kept
        .iter()
        .scan(0, |next, kept| {
            let place = *next;
            *next += usize::from(*kept);
            Some(place)
        })
        .collect();
    in_plan(plan, &mut |node, _| {
        if let Node::CteScan(scan) = node {
            scan.index = places[scan.index];
        }
    });
    let mut kept = kept.into_iter();
    plan.ctes.retain(|_| kept.next().unwrap_or(true));
}

/// True iff it is a statement that writes.
fn writes(node: &Node) -> bool {
    let mut writes =
        matches!(node, Node::Insert(_) | Node::Update(_) | Node::Delete(_) | Node::Merge(_));
    node.inputs(&mut |input, _| writes = writes || grow_stack(|| self::writes(input)));
    writes
}

/// Returns whether the plan is free of writes, locks and volatile calls.
pub(super) fn is_free(node: &Node) -> bool {
    let mut free = !matches!(
        node,
        Node::Insert(_)
            | Node::Update(_)
            | Node::Delete(_)
            | Node::Merge(_)
            | Node::Scan(node::Scan { lock: Some(_), .. })
    );
    if let Node::TableFunction(node::TableFunction { calls, .. }) = node {
        free &= calls.iter().all(|call| call.function.volatility != Volatility::Volatile);
    }
    node.exprs(&mut |expr| free &= !expr.is_volatile());
    node.inputs(&mut |input, _| free = free && grow_stack(|| is_free(input)));
    free && node.subplans().into_iter().all(|plan| grow_stack(|| is_free(plan)))
}

/// Visits each CTE scan, with a flag for repeated execution.
type ScanVisitor<'s> = dyn FnMut(&mut Node, bool) + 's;

fn in_plan(plan: &mut Plan, see: &mut ScanVisitor<'_>) {
    for cte in &mut plan.ctes {
        in_node(cte, false, see);
    }
    in_node(&mut plan.root, false, see);
}

fn in_node(node: &mut Node, repeated: bool, see: &mut ScanVisitor<'_>) {
    if matches!(node, Node::CteScan(_)) {
        return see(node, repeated);
    }
    grow_stack(|| {
        for expr in node.exprs_mut() {
            in_expr(expr, see);
        }
        let is_recursion = matches!(node, Node::RecursiveUnion(_));
        for (input, further) in node.inputs_mut() {
            in_node(input, repeated || further > 0 || is_recursion, see);
        }
    });
}

fn in_expr(expr: &mut Expr, see: &mut ScanVisitor<'_>) {
    grow_stack(|| {
        if let Expr::Subquery { plan, .. } = expr {
            in_node(plan, true, see);
        }
        expr.parts_mut().into_iter().for_each(|part| in_expr(part, see));
    });
}
