//! Evaluates a query that is only an immutable expression, without a transaction or operators.

use std::sync::Arc;

use sql_catalog::descriptor::{Descriptor, TableDescriptor, TableId};
use sql_catalog::function::{EvalContext, Registry};
use sql_catalog::{CatalogPreload, CatalogView};
use sql_plan::{Expr, Node, Plan};
use sql_values::error::{SqlError, SqlResult};
use sql_values::interrupt::Interrupt;
use sql_values::memory::Pool;
use sql_values::types::{Datum, SqlType};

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

/// Returns a context for immutable built-in functions, without a session, a clock or a catalog.
pub fn detached_context<'a>(
    functions: &'static Registry,
    interrupt: &'a Interrupt,
    memory: &'a Pool,
) -> EvalContext<'a> {
    EvalContext::detached(functions, &NoCatalog, interrupt, memory)
}

/// Fails every lookup, so that an expression that needs the catalog is left to a session.
pub struct NoCatalog;

fn no_catalog<T>() -> SqlResult<T> {
    Err(SqlError::internal("an expression without a session cannot read the catalog"))
}

impl CatalogView for NoCatalog {
    fn table(&self, _: Option<&str>, _: &str) -> SqlResult<Option<Arc<TableDescriptor>>> {
        no_catalog()
    }

    fn descriptor_by_id(&self, _: TableId) -> SqlResult<Option<Descriptor>> {
        no_catalog()
    }

    fn descriptors(&self, _: &str) -> SqlResult<Vec<Descriptor>> {
        no_catalog()
    }

    fn type_named(&self, _: &str) -> SqlResult<SqlType> {
        no_catalog()
    }

    fn search_path(&self) -> Vec<String> {
        Vec::new()
    }

    fn database(&self) -> &str {
        ""
    }

    fn user(&self) -> &str {
        ""
    }
}
