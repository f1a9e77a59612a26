//! Evaluates a query that is only an immutable expression, without a transaction or operators.

use sql_catalog::CatalogPreload;
use sql_catalog::function::EvalContext;
use sql_plan::{Expr, Node, Plan};
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use crate::changes::ChangeLog;
use crate::context::ExecContext;
use crate::eval::Evaluator;

/// Returns the plan's only expression, if it depends on nothing but the parameters.
pub fn expression(plan: &Plan) -> Option<&Expr> {
    let needs_context = !plan.tables.is_empty()
        || !plan.required_privileges().is_empty()
        || !plan.ctes.is_empty()
        || plan.looks_up > CatalogPreload::Nothing
        || plan.in_batches;
    let exprs = match &plan.root {
        _ if needs_context => return None,
        Node::Project(project) if only_row(&project.input)?.is_empty() => &project.exprs[..],
        node => only_row(node)?,
    };
    let [expr] = exprs else { return None };
    let shows_names = expr.any(&mut |part| part.ty().holds_names());
    (expr.is_immutable() && !expr.waits() && !shows_names).then_some(expr)
}

fn only_row(node: &Node) -> Option<&[Expr]> {
    match node {
        Node::Values(values) if values.rows.len() == 1 => Some(&values.rows[0]),
        _ => None,
    }
}

/// Evaluates a result of [`expression`].
pub fn evaluate(expr: &Expr, eval: EvalContext<'_>, params: &[Datum]) -> SqlResult<Datum> {
    let changes = ChangeLog::new(eval.memory);
    let context = ExecContext { params, ..ExecContext::without_session(eval, &changes) };
    Evaluator::new(&context, &[]).value(expr, &[])
}
