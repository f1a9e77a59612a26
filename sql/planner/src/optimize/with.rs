//! CTE inlining. A CTE with one reference is inlined so that filters and limits reach it. An
//! unreferenced CTE is removed.
//!
//! - WITH-1. A CTE that writes, locks rows, is volatile or is declared MATERIALIZED runs once on
//!   its own, if it is referenced or writes.
//! - WITH-2. A CTE is not inlined where it would run for each row or each recursive iteration,
//!   unless it only renames a table or is declared NOT MATERIALIZED.
//! - WITH-3. NOT MATERIALIZED allows inlining at multiple references, within [`MAX_COPIED`].

use sql_plan::{Expr, Node, Plan, SubqueryKind, node};
use sql_values::stack::grow_stack;

/// The plan and expression nodes that inlining may add to a statement. A chain of CTEs that each
/// read their predecessor twice would otherwise double in size at each link.
const MAX_COPIED: usize = 100_000;

/// The references that a CTE has once the later ones are inlined.
#[derive(Clone, Copy, Default)]
struct Uses {
    count: usize,
    /// One of them is in a repeatedly executed subplan.
    is_repeated: bool,
    materialized: Option<bool>,
}

/// The replacement for a CTE's references.
enum Target {
    /// A scan of the CTE at this new index.
    Kept(usize),
    /// The query, at its only reference.
    Moved(Node),
    /// A copy of the query.
    Copied(Node),
}

/// Applies the rule. A CTE references only earlier ones.
pub(crate) fn inline(plan: &mut Plan) {
    if plan.ctes.is_empty() {
        return;
    }
    let copies = choose(plan);
    let mut targets = Vec::new();
    for (query, copies) in std::mem::take(&mut plan.ctes).into_iter().zip(copies) {
        targets.push(match copies {
            Some(1) => Target::Moved(query),
            Some(_) => Target::Copied(query),
            None => {
                plan.ctes.push(query);
                Target::Kept(plan.ctes.len() - 1)
            }
        });
    }
    for node in plan.ctes.iter_mut().chain([&mut plan.root]) {
        substitute(node, &mut targets);
    }
}

/// Returns how often each CTE is inlined, or `None` if it runs on its own.
fn choose(plan: &mut Plan) -> Vec<Option<usize>> {
    // CALL of a procedure without output runs as an unreferenced CTE.
    let is_call = matches!(&plan.root, Node::Values(values) if values.rows.is_empty());
    let mut all = vec![Uses::default(); plan.ctes.len()];
    count_uses(&mut plan.root, 1, false, &mut all);
    let mut copies = vec![None; all.len()];
    let mut budget = MAX_COPIED;
    for (index, query) in plan.ctes.iter_mut().enumerate().rev() {
        let uses = all[index];
        let is_inlined = match (uses.count, uses.materialized) {
            // Remove an unreferenced CTE unless it writes.
            (0, _) => !is_call && !writes(query),
            _ if !is_free(query) => false,
            (_, None) if uses.is_repeated && !is_table(query) => false,
            (_, Some(true)) | (2.., None) => false,
            (1, _) => true,
            (count, Some(false)) => {
                let rest = budget.checked_sub(query.size().saturating_mul(count - 1));
                rest.inspect(|rest| budget = *rest).is_some()
            }
        };
        copies[index] = is_inlined.then_some(uses.count);
        if let times @ 1.. = copies[index].unwrap_or(1) {
            count_uses(query, times, is_inlined && uses.is_repeated, &mut all);
        }
    }
    copies
}

/// Adds the references in a query that the plan will contain `times` times.
fn count_uses(query: &mut Node, times: usize, is_repeated: bool, all: &mut [Uses]) {
    in_node(query, is_repeated, &mut |node, repeated| {
        let Node::CteScan(scan) = node else { return };
        let uses = &mut all[scan.index];
        uses.count += times;
        uses.is_repeated |= repeated;
        uses.materialized = scan.materialized;
    });
}

fn substitute(query: &mut Node, targets: &mut [Target]) {
    in_node(query, false, &mut |node, _| {
        let Node::CteScan(scan) = node else { return };
        *node = match &mut targets[scan.index] {
            Target::Kept(index) => {
                scan.index = *index;
                return;
            }
            Target::Moved(query) => super::take(query),
            Target::Copied(query) => query.clone(),
        };
        grow_stack(|| substitute(node, targets));
    });
}

fn is_table(query: &Node) -> bool {
    matches!(query, Node::Project(node::Project { input, exprs })
        if matches!(**input, Node::Scan(_)) && exprs.iter().all(|it| matches!(it, Expr::Slot(..))))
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
    let writes_or_locks = |node: &Node| {
        node.is_modification() || matches!(node, Node::Scan(node::Scan { lock: Some(_), .. }))
    };
    !node.contains(&writes_or_locks) && !node.is_volatile()
}

/// Visits each CTE scan, with a flag for repeated execution.
type ScanVisitor<'s> = dyn FnMut(&mut Node, bool) + 's;

fn in_node(node: &mut Node, repeated: bool, see: &mut ScanVisitor<'_>) {
    if matches!(node, Node::CteScan(_)) {
        return see(node, repeated);
    }
    grow_stack(|| {
        for expr in node.exprs_mut() {
            in_expr(expr, repeated, see);
        }
        let is_recursion = matches!(node, Node::RecursiveUnion(_));
        for (input, further) in node.inputs_mut() {
            in_node(input, repeated || further > 0 || is_recursion, see);
        }
    });
}

fn in_expr(expr: &mut Expr, repeated: bool, see: &mut ScanVisitor<'_>) {
    grow_stack(|| {
        if let Expr::Subquery { plan, kind, .. } = expr {
            let runs_again = repeated || *kind == SubqueryKind::Any || plan.is_correlated();
            in_node(plan, runs_again, see);
        }
        expr.parts_mut().into_iter().for_each(|part| in_expr(part, repeated, see));
    });
}
