//! COMMIT and ROLLBACK in procedures and DO blocks.
//!
//! Only the session ends transactions. At COMMIT or ROLLBACK the interpreter therefore returns a
//! [`Checkpoint`] with its variables, its position, its loops and any call that it is in. The
//! session ends the transaction and resumes the checkpoint in a new one. Resuming does not change
//! the checkpoint, so a transaction can be retried without repeating those before it.

use std::sync::{Arc, Mutex, PoisonError};

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::routine::{Language, RoutineDescriptor};
use sql_catalog::function::{Body, UserFunctionCall};
use sql_exec::sink::ResultSink;
use sql_parse::{Control, Ddl, Statement, TransactionModes};
use sql_plan::{Expr, Node, Plan, node};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::stack::GrowStack;
use sql_values::types::{Datum, Derivation, SqlType};

use super::Interpreter;
use super::plans::{Fragment, FunctionId};
use super::state::{self, Items};
use super::variables::Stack;
use crate::call_state::Location;
use crate::context::routines::paused;
use crate::context::{StatementContext, set_config};
use crate::plan_cache::Shape;
use crate::plpgsql_code::cache::Instance;
use crate::plpgsql_code::program::{Program, Sql};
use crate::sinks::Collected;

/// How far a call has come.
pub enum Progress {
    /// It has returned.
    Done(Outputs),
    /// It has reached COMMIT or ROLLBACK.
    Suspended(Box<Checkpoint>),
}

/// The values of a finished call's output parameters.
pub struct Outputs {
    called: Called,
    row: Vec<Datum>,
}

/// A procedure and the plan of its CALL, or none for DO.
type Called = Option<(Arc<RoutineDescriptor>, Arc<Plan>)>;

/// The state of a call at COMMIT or ROLLBACK.
pub struct Checkpoint {
    /// True for COMMIT.
    pub commits: bool,
    /// AND CHAIN.
    pub chains: bool,
    called: Called,
    program: Arc<Program>,
    signature: Arc<str>,
    /// The program's plans, until a resumption takes them.
    instance: Mutex<Option<Box<Instance>>>,
    /// The instruction at which the call continues.
    at: usize,
    /// The state of the CALL or DO that it runs there.
    inner: Option<Arc<Checkpoint>>,
    controls: Vec<state::Control>,
    variables: Stack,
    collation: Option<Derivation>,
    outputs: Vec<usize>,
    count: u64,
    caught: Option<Box<SqlError>>,
    function: Option<FunctionId>,
}

/// A request to end the transaction.
pub(super) struct Suspension {
    commits: bool,
    chains: bool,
    /// The state of the nested call that made it.
    inner: Option<Arc<Checkpoint>>,
}

/// Returns the call in the plan of a CALL statement.
fn call_of(plan: &Plan) -> Option<(&node::SetCall, &[SqlType])> {
    let mut node = if plan.columns.is_empty() { plan.ctes.last()? } else { &plan.root };
    while let Node::Project(project) = node {
        node = &project.input;
    }
    let Node::TableFunction(node) = node else { return None };
    Some((node.calls.first()?, &node.types))
}

/// Returns the procedure of a CALL statement.
pub(super) async fn routine_of(
    cx: &mut StatementContext<'_>,
    plan: &Plan,
) -> SqlResult<Option<RoutineDescriptor>> {
    let Some((call, _)) = call_of(plan) else { return Ok(None) };
    let Body::UserFunction(ref written) = call.function.body else { return Ok(None) };
    let group = cx.open.catalog.descriptor_by_id(&mut cx.open.txn, TableId(written.group)).await?;
    Ok(group.and_then(|group| group.routine(call.function.oid).cloned()))
}

/// As in PostgreSQL, a procedure with SET clauses or SECURITY DEFINER cannot end the transaction.
fn may_end_transaction(routine: &RoutineDescriptor) -> bool {
    routine.language == Language::Procedural
        && routine.settings.is_empty()
        && !routine.options.iter().any(|option| option == "SECURITY DEFINER")
}

fn one_row(exprs: Vec<Expr>) -> Node {
    Node::Values(node::Values { types: exprs.iter().map(Expr::ty).collect(), rows: vec![exprs] })
}

/// Starts a CALL. Returns none if the procedure cannot end the transaction, in which case the
/// caller runs the plan.
#[txn::boxed]
pub async fn start_call(
    cx: &mut StatementContext<'_>,
    plan: &Arc<Plan>,
    params: &[Datum],
) -> SqlResult<Option<Progress>> {
    let routine = routine_of(cx, plan).await?.filter(may_end_transaction);
    let (Some(routine), Some((call, result))) = (routine, call_of(plan)) else { return Ok(None) };
    if plan.parameters.len() > params.len() {
        return Ok(None);
    }
    // This plan computes the arguments, and still checks the privilege to call.
    let mut arguments = Plan::clone(plan);
    if std::mem::take(&mut arguments.columns).is_empty() {
        arguments.ctes.pop();
    }
    arguments.root = one_row(call.args.clone());
    let settings = set_config::current(cx).await?;
    let mut rows = Collected::default();
    Box::pin(set_config::using(cx, settings.as_deref()).run(&arguments, params, &mut rows)).await?;
    let call = UserFunctionCall {
        function: call.function.clone(),
        args: rows.0.pop().unwrap_or_default(),
        types: call.args.iter().map(Expr::ty).collect(),
        result: result.to_vec(),
    };
    let interpreter = Interpreter::for_call(cx, &routine, &call).await?;
    GrowStack::new(run(interpreter, Some((Arc::new(routine), plan.clone())))).await.map(Some)
}

/// Starts a DO block.
#[txn::boxed]
pub async fn start_block(cx: &mut StatementContext<'_>, text: &str) -> SqlResult<Progress> {
    crate::context::privileges::usage::check_language(cx, "plpgsql").await?;
    GrowStack::new(run(Interpreter::for_block(cx, text)?, None)).await
}

/// Continues a call in a new transaction.
#[txn::boxed]
pub async fn resume(cx: &mut StatementContext<'_>, from: &Checkpoint) -> SqlResult<Progress> {
    let instance = from.instance.lock().unwrap_or_else(PoisonError::into_inner).take();
    let instance = instance
        .unwrap_or_else(|| Instance::new(from.program.clone(), from.signature.clone(), None));
    let held = cx.memory().reserve();
    let mut call = Interpreter::new(cx, instance, held, None, SqlType::Void);
    call.state.variables.restore(from.variables.clone())?;
    call.state.variables.collation = from.collation;
    call.epochs = 1;
    call.state.at = from.at;
    call.state.controls = from.controls.clone();
    call.state.caught = from.caught.clone();
    call.resuming = from.inner.clone();
    call.outputs = from.outputs.clone();
    call.count = from.count;
    call.function = from.function;
    for control in &mut call.state.controls {
        if let state::Control::Loop(Items::Cursor(own), _) = control
            && let Some((name, cursor)) = own.saved.take()
        {
            call.cx.open.call_state.lock().cursors.restore(name, cursor);
        }
    }
    GrowStack::new(run(call, from.called.clone())).await
}

async fn run(mut call: Interpreter<'_, '_>, called: Called) -> SqlResult<Progress> {
    call.may_end_transaction = true;
    let Some(Suspension { commits, chains, inner }) = call.body().await? else {
        let variables = &mut call.state.variables;
        let row = call.outputs.iter().map(|slot| variables.get(*slot).clone()).collect();
        call.end();
        return Ok(Progress::Done(Outputs { called, row }));
    };
    let Interpreter { mut instance, state, outputs, count, function, .. } = call;
    instance.bindings.release();
    Ok(Progress::Suspended(Box::new(Checkpoint {
        commits,
        chains,
        called,
        program: instance.program.clone(),
        signature: instance.signature.clone(),
        instance: Mutex::new(Some(instance)),
        at: state.at + usize::from(inner.is_none()),
        inner,
        variables: state.variables.save(),
        collation: state.variables.collation,
        controls: state.controls,
        outputs,
        count,
        caught: state.caught,
        function,
    })))
}

impl Outputs {
    /// Sends the values as the result of CALL, if there are any.
    pub async fn send(
        self,
        cx: &mut StatementContext<'_>,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<()> {
        let Some((_, call)) = self.called.filter(|_| !self.row.is_empty()) else {
            return Ok(());
        };
        let values = self.row.into_iter().zip(&call.columns);
        let mut plan = Plan::of(one_row(
            values.map(|(value, column)| Expr::Const(value, column.ty)).collect(),
        ));
        plan.columns = call.columns.clone();
        plan.looks_up = call.looks_up;
        sink.columns(&plan.columns)?;
        Box::pin(cx.run(&plan, &[], sink)).await.map(drop)
    }
}

/// Prepares a call for the end of its transaction, which also ends the queries of its loops.
async fn suspend(
    call: &mut Interpreter<'_, '_>,
    suspension: Suspension,
) -> SqlResult<Option<Suspension>> {
    let invalid = |text: &str| Err(SqlError::new(SqlState::new("2D000"), text));
    if !call.may_end_transaction {
        return invalid("invalid transaction termination");
    }
    if call.cx.open.depth() > 0 {
        let verb = if suspension.commits { "commit" } else { "roll back" };
        return invalid(&format!("cannot {verb} while a subtransaction is active"));
    }
    // No handler is active, so an error ends the call.
    let mut controls = std::mem::take(&mut call.state.controls);
    for control in controls.iter_mut().rev() {
        match control {
            state::Control::Loop(Items::Cursor(own), _) => call.save_cursor(own).await?,
            state::Control::Loop(Items::Rows(outcome, _), _) => {
                if let Some(rest) = &outcome.rest {
                    paused::read(call.cx, rest, usize::MAX).await?;
                }
            }
            _ => {}
        }
    }
    call.state.controls = controls;
    Ok(Some(suspension))
}

/// Runs CALL, DO, COMMIT or ROLLBACK within PL/pgSQL.
pub(super) async fn step(
    call: &mut Interpreter<'_, '_>,
    sql: &Sql,
) -> SqlResult<Option<Suspension>> {
    let parsed = call.parsed(&sql.source.text)?;
    let progress = match &parsed.statement {
        Statement::Control(Control::Commit(end)) => {
            return suspend(call, Suspension { commits: true, chains: end.chain, inner: None })
                .await;
        }
        Statement::Control(Control::Rollback(end)) => {
            return suspend(call, Suspension { commits: false, chains: end.chain, inner: None })
                .await;
        }
        _ if !call.may_end_transaction => None,
        statement => {
            let frame = call.cx.open.call_state.push(Location::Statement(sql.source.text.clone()));
            enter(call, statement, sql).await.map_err(|error| frame.locate(error))?
        }
    };
    match progress {
        None => call.sql(sql).await?,
        Some(Progress::Suspended(inner)) => {
            let commits = inner.commits;
            let chains = inner.chains;
            return suspend(call, Suspension { commits, chains, inner: Some(inner.into()) }).await;
        }
        Some(Progress::Done(Outputs { called, row })) => {
            if let Some((routine, plan)) = &called {
                call.assign_outputs(sql, routine, plan, row).await?;
            }
        }
    }
    Ok(None)
}

/// Starts or resumes a nested call that may end the transaction.
async fn enter(
    call: &mut Interpreter<'_, '_>,
    statement: &Statement,
    sql: &Sql,
) -> SqlResult<Option<Progress>> {
    let resumed = call.resuming.take();
    let mut plan = None;
    if let (None, Statement::Query(_)) = (&resumed, statement) {
        plan = call.plan(Fragment::Source(&sql.source), &Shape::Plain).await?;
        if plan.as_ref().is_some_and(|plan| plan.variants.common_tables.is_some()) {
            // Checking a bound plan leaves its partitions to `run_plan`, whereas binding acquires them.
            call.instance.bindings.sites[sql.source.site].bound = None;
            plan = call.plan(Fragment::Source(&sql.source), &Shape::Plain).await?;
        }
    }
    let cx = &mut call.cx.as_role(None);
    cx.calls = cx.calls.deeper(false)?;
    let _stack = cx.calls.reserve(&cx.session)?;
    let bound = call.instance.bindings.sites[sql.source.site].bound.as_deref();
    match (resumed, statement, plan.zip(bound)) {
        (Some(inner), ..) => resume(cx, &inner).await.map(Some),
        (_, Statement::Ddl(Ddl::DoBlock(block)), _) => start_block(cx, &block.0).await.map(Some),
        (_, _, Some((plan, bound))) => {
            let variables = &mut call.state.variables;
            variables.show(&bound.inputs);
            let params = &variables.parameters()[..call.instance.program.width(sql.source.scope)];
            let progress = start_call(cx, &plan, params).await;
            variables.hide(&bound.inputs);
            progress
        }
        _ => Ok(None),
    }
}

/// Runs SET TRANSACTION, which a procedure may do before its transaction accesses any data.
pub(super) async fn set_modes(
    call: &mut Interpreter<'_, '_>,
    modes: &TransactionModes,
) -> SqlResult<()> {
    let open = &mut *call.cx.open;
    let is_new = open.depth() == 0 && !open.txn.reads().has_read && open.txn.writes().has_only_read;
    if !call.may_end_transaction || !is_new || open.statements > 0 {
        let text = "SET TRANSACTION must be called before any query";
        return Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, text));
    }
    if let Some(isolation) = modes.isolation.filter(|level| *level != open.isolation) {
        open.end_statement();
        open.set_isolation(isolation)?;
        open.begin_statement().await?;
        // The catalog has forgotten the descriptors that it read.
        call.latest_change = None;
    }
    open.deferrable = modes.deferrable.unwrap_or(open.deferrable);
    open.set_read_only(modes.read_only.unwrap_or(open.read_only))
}
