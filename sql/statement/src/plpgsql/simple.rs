//! Direct evaluation of immutable expressions over variables. An expression's first evaluation in a
//! call runs as a query. Later ones reuse the bound expression while everything that its binding
//! depended on is unchanged: the variables' names and types, and the settings.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sql_catalog::function::{EvalContext, NoSession};
use sql_plan::{Expr, Plan};
use sql_planner::bind::Arguments;
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};

use super::Interpreter;

/// The simple expressions of a call, by their text.
pub(super) type SimpleExpressions = BTreeMap<String, SimpleExpression>;

/// A bound expression and the conditions under which it was bound.
pub(super) struct SimpleExpression {
    expr: Expr,
    result: SqlType,
    /// The variable that supplies each of the expression's parameters.
    inputs: Vec<usize>,
    cast: Option<SqlType>,
    names: Arc<Arguments>,
    types: Vec<SqlType>,
    latest_setting: Option<u64>,
}

/// Keeps the expression of a plan that has just run, if it is simple.
pub(super) fn remember(
    call: &mut Interpreter<'_, '_>,
    text: &str,
    cast: Option<SqlType>,
    plan: &Plan,
) {
    let (Some(expr), [column]) = (sql_exec::scalar::expression(plan), &plan.columns[..]) else {
        return;
    };
    let (mut expr, mut inputs) = (expr.clone(), Vec::new());
    let mut pending = vec![&mut expr];
    while let Some(part) = pending.pop() {
        match part {
            Expr::Param(number, _) => {
                inputs.push(call.variables[*number].alias_of.unwrap_or(*number));
                *number = inputs.len() - 1;
            }
            // A domain's rule is not among an expression's parts.
            Expr::Checked { .. } => return,
            part => pending.extend(part.parts_mut()),
        }
    }
    let simple = SimpleExpression {
        expr,
        result: cast.unwrap_or(column.ty),
        inputs,
        cast,
        names: call.names.clone(),
        types: call.variables.iter().map(|variable| variable.ty).collect(),
        latest_setting: call.cx.open.assignments.latest(),
    };
    call.simple.insert(text.to_owned(), simple);
}

/// Evaluates a remembered expression. Returns `None` if it must run as a query.
pub(super) fn evaluate(
    call: &Interpreter<'_, '_>,
    text: &str,
    cast: Option<SqlType>,
) -> SqlResult<Option<(Datum, SqlType)>> {
    let cx = &*call.cx;
    let simple = call.simple.get(text).filter(|simple| {
        simple.cast == cast
            && !simple.cast.zip(cast).is_some_and(|(old, new)| old.is_other_version_of(new))
            && simple.names == call.names
            && simple.types.iter().eq(call.variables.iter().map(|variable| &variable.ty))
            && simple.latest_setting == cx.open.assignments.latest()
    });
    let Some(simple) = simple else { return Ok(None) };
    let params: Vec<_> = simple.inputs.iter().map(|at| call.variables[*at].value.clone()).collect();
    let changed = cx.open.assignments.current()?;
    let settings = changed.as_deref().unwrap_or(cx.session.settings).present();
    let (engine, absent) = (cx.session.engine, BTreeSet::new());
    let context = EvalContext {
        statement_time: cx.session.statement_time,
        transaction_time: cx.open.started,
        clock: &|| engine.now(),
        random: &|| engine.env.rng.next_u64(),
        time_zone: &settings.time_zone,
        style: settings.style,
        catalog: &cx.view(&absent),
        functions: sql_functions::registry(),
        session: &NoSession,
        backend_pid: cx.session.connection_id,
        interrupt: cx.session.interrupt,
        memory: &engine.memory.statement(settings.work_mem),
    };
    let value = sql_exec::scalar::evaluate(&simple.expr, context, &params)?;
    Ok(Some((value, simple.result)))
}
