//! Runs many executions of one INSERT in batches.

use sql_catalog::CatalogPreload;
use sql_catalog::descriptor::Deferral;
use sql_catalog::function::{Body, Volatility};
use sql_plan::{Expr, Node, Plan};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;
use txn::db::TxnHandle;

use crate::authorized::Authorized;
use crate::context::{ExecContext, Run, Shared};
use crate::direct::{MAX_SHORT_BYTES, has_one_row};
use crate::op::{announce_nextval, open_subplan, write_each};
use crate::write::input_of;

/// True if a plan inserts exactly one row or fails, and neither that row nor the error depends on
/// when it runs or on the rows after it.
pub fn is_independent_insert(plan: &Plan) -> bool {
    let Node::Insert(insert) = &plan.root else { return false };
    let table = &insert.table;
    let depends = |node: &Node| {
        let mut found = !matches!(node, Node::Insert(_) | Node::Project(_) | Node::Values(_));
        node.exprs(&mut |expr| found = found || expr.any(&mut may_observe));
        found
    };
    plan.ctes.is_empty()
        && !plan.in_batches
        && plan.looks_up == CatalogPreload::Nothing
        && !plan.variants.depends_on_values()
        && insert.leaves.is_none()
        && insert.on_conflict.is_none()
        && insert.returning.is_none()
        && insert.rules.global_keys.is_none()
        && table.is_stored()
        && table.triggers.is_empty()
        // These are checked at the end of a statement, when they would see its later rows.
        && table.foreign_keys.is_empty()
        && table.maintained().all(|it| it.deferral == Deferral::Never && !it.is_exclusion())
        && has_one_row(&insert.input)
        && !plan.root.contains(&depends)
}

/// True if a part of an expression may read a table, the clock or the session's state.
fn may_observe(part: &Expr) -> bool {
    match part {
        Expr::Subquery { .. } | Expr::Checked { rule: Some(_), .. } => true,
        Expr::Call { function, .. } => match (&function.body, &*function.name) {
            (Body::UserFunction(_), _) => true,
            (_, "nextval" | "tenant_uuid" | "uuidv7" | "gen_random_uuid") => false,
            (Body::Request(_), _) => true,
            _ => function.volatility == Volatility::Volatile,
        },
        _ => false,
    }
}

/// Runs a plan that [`is_independent_insert`] once for each `width` parameters. After an error, the
/// transaction may have the earlier rows, as if each had been a statement.
#[txn::boxed]
pub async fn run_repeated(
    plan: Authorized<'_>,
    txn: &mut TxnHandle,
    ctx: &ExecContext<'_>,
    width: usize,
) -> SqlResult<u64> {
    let lists: Vec<&[Datum]> = ctx.params.chunks(width).collect();
    let mut shared = Shared::new(ctx.eval.memory.clone(), open_subplan);
    let mut run = Run { txn, ctx, shared: &mut shared, outer: Vec::new() };
    let mut input = input_of(&plan.root)?;
    loop {
        input.exprs(&mut |expr| announce_nextval(expr, lists.len(), &run));
        let Node::Project(project) = input else { break };
        input = &*project.input;
    }
    let mut done = 0;
    while done < lists.len() {
        ctx.eval.interrupt.check()?;
        match write_each(&plan.root, &lists[done..], MAX_SHORT_BYTES, &mut run).await {
            Ok(0) => return Err(SqlError::internal("an INSERT has skipped its rows")),
            Ok(written) => done += written as usize,
            Err((_, error)) => {
                run.shared.pending.abandon(run.txn);
                return Err(error);
            }
        }
        run.shared.pending.apply(run.txn).await?;
    }
    Ok(done as u64)
}
