//! COMMIT and ROLLBACK in procedures and DO blocks.
//!
//! Only the session ends transactions. At COMMIT or ROLLBACK the interpreter therefore returns a
//! [`Checkpoint`] with its variables and its position in each enclosing statement and call. The
//! session ends the transaction and resumes the checkpoint in a new one. Resuming does not change
//! the checkpoint, so a transaction can be retried without repeating those before it.

use std::sync::Arc;

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::routine::{Language, RoutineDescriptor};
use sql_catalog::function::{Body, UserFunctionCall};
use sql_exec::sink::ResultSink;
use sql_parse::procedural::Block;
use sql_parse::{Control, Ddl, Statement, TransactionModes};
use sql_plan::{Expr, Node, Plan, node};
use sql_planner::bind::Arguments;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

use super::{Flow, Interpreter, Variable};
use crate::call_state::Location;
use crate::context::nested::Outcome;
use crate::context::{StatementContext, set_config};
use crate::cursors::Cursor;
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
    source: Source,
    row: Vec<Datum>,
}

/// The code that a call runs.
#[derive(Clone)]
pub(super) struct Source {
    block: Arc<Block>,
    /// The procedure and the plan of its CALL; none for DO.
    call: Option<(Arc<RoutineDescriptor>, Arc<Plan>)>,
}

/// The state of a call at COMMIT or ROLLBACK.
pub struct Checkpoint {
    /// True for COMMIT.
    pub commits: bool,
    /// AND CHAIN.
    pub chains: bool,
    /// The innermost position is first.
    pub(super) path: Vec<Position>,
    source: Source,
    signature: Arc<str>,
    variables: Vec<Variable>,
    outputs: Vec<usize>,
    names: Arc<Arguments>,
    returns_nothing: Option<&'static str>,
    count: u64,
    caught: Option<SqlError>,
    function: Option<(u32, u32)>,
}

/// Where a call continues within one statement.
#[derive(Clone)]
pub(super) enum Position {
    /// The statement of a list, the branch of IF or CASE, or the first variable of a block.
    Index(usize),
    /// An exception handler, and the error of the enclosing one.
    Handler(usize, Option<Box<SqlError>>),
    Count {
        at: i64,
        to: i64,
        by: i64,
        variable: usize,
    },
    Row(Arc<Outcome>, usize),
    Element((Datum, SqlType), usize),
    Cursor(CursorLoop),
    /// Within a nested CALL or DO.
    Call(Arc<Checkpoint>),
    /// After COMMIT or ROLLBACK.
    Ended,
}

/// The state of a loop over a cursor.
#[derive(Clone)]
pub(super) struct CursorLoop {
    /// The cursor variable, and its value before the loop.
    pub(super) variable: usize,
    pub(super) value: Datum,
    /// The number of variables before the loop.
    pub(super) before: usize,
    pub(super) name: String,
    pub(super) cursor: Cursor,
}

/// Returns the keyword of a statement that may end the transaction.
pub(super) fn keyword_of(text: &str) -> Option<&'static str> {
    let word = text.split(|letter: char| !letter.is_ascii_alphabetic()).next()?;
    ["CALL", "COMMIT", "DO", "ROLLBACK"].into_iter().find(|known| known.eq_ignore_ascii_case(word))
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
    let (settings, mut rows) = (set_config::current(cx).await?, Collected::default());
    Box::pin(set_config::using(cx, settings.as_deref()).run(&arguments, params, &mut rows)).await?;
    let call = UserFunctionCall {
        function: call.function.clone(),
        args: rows.0.pop().unwrap_or_default(),
        types: call.args.iter().map(Expr::ty).collect(),
        result: result.to_vec(),
    };
    let block = cx.session.engine.parsed_bodies.get(&routine.text, Block::read)?;
    let interpreter = Interpreter::for_call(cx, &routine, &call).await?;
    let source = Source { block, call: Some((Arc::new(routine), plan.clone())) };
    Box::pin(run(interpreter, source)).await.map(Some)
}

/// Starts a DO block.
#[txn::boxed]
pub async fn start_block(cx: &mut StatementContext<'_>, text: &str) -> SqlResult<Progress> {
    crate::context::usage::check_language(cx, "plpgsql").await?;
    let (interpreter, block) = Interpreter::for_block(cx, text)?;
    Box::pin(run(interpreter, Source { block: Arc::new(block), call: None })).await
}

/// Continues a call in a new transaction.
#[txn::boxed]
pub async fn resume(cx: &mut StatementContext<'_>, from: &Checkpoint) -> SqlResult<Progress> {
    let interpreter = Interpreter {
        resuming: from.path.clone(),
        variables: from.variables.clone(),
        outputs: from.outputs.clone(),
        names: from.names.clone(),
        returns_nothing: from.returns_nothing,
        count: from.count,
        caught: from.caught.clone(),
        function: from.function,
        ..Interpreter::of(cx, from.signature.to_string(), None, SqlType::Void)
    };
    Box::pin(run(interpreter, from.source.clone())).await
}

async fn run(mut call: Interpreter<'_, '_>, source: Source) -> SqlResult<Progress> {
    call.procedure = Some(source.clone());
    if let Flow::Suspend(checkpoint) = call.body(&source.block).await? {
        return Ok(Progress::Suspended(checkpoint));
    }
    let row = call.outputs.iter().map(|at| call.variables[*at].value.clone()).collect();
    Ok(Progress::Done(Outputs { source, row }))
}

impl Outputs {
    /// Sends the values as the result of CALL, if there are any.
    pub async fn send(
        self,
        cx: &mut StatementContext<'_>,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<()> {
        let Some((_, call)) = self.source.call.filter(|_| !self.row.is_empty()) else {
            return Ok(());
        };
        let values = self.row.into_iter().zip(&call.columns);
        let mut plan = Plan::of(one_row(
            values.map(|(value, column)| Expr::Const(value, column.ty)).collect(),
        ));
        (plan.columns, plan.looks_up) = (call.columns.clone(), call.looks_up);
        sink.columns(&plan.columns)?;
        Box::pin(cx.run(&plan, &[], sink)).await.map(drop)
    }
}

fn suspend(
    call: &Interpreter<'_, '_>,
    commits: bool,
    chains: bool,
    position: Position,
) -> SqlResult<Flow> {
    let invalid = |text: &str| Err(SqlError::new(SqlState::new("2D000"), text));
    let Some(source) = call.procedure.clone() else {
        return invalid("invalid transaction termination");
    };
    if call.cx.open.depth() > 0 {
        let verb = if commits { "commit" } else { "roll back" };
        return invalid(&format!("cannot {verb} while a subtransaction is active"));
    }
    Ok(Flow::Suspend(Box::new(Checkpoint {
        commits,
        chains,
        path: vec![position],
        source,
        signature: call.signature.clone(),
        variables: call.variables.clone(),
        outputs: call.outputs.clone(),
        names: call.names.clone(),
        returns_nothing: call.returns_nothing,
        count: call.count,
        caught: call.caught.clone(),
        function: call.function,
    })))
}

/// Runs CALL, DO, COMMIT or ROLLBACK within PL/pgSQL.
pub(super) async fn step(call: &mut Interpreter<'_, '_>, text: &str) -> SqlResult<Flow> {
    let parsed = call.parsed(text)?;
    let progress = match (call.resuming.pop(), &parsed.statement) {
        (Some(Position::Ended), _) => return Ok(Flow::Next),
        (_, Statement::Control(Control::Commit(end))) => {
            return suspend(call, true, end.chain, Position::Ended);
        }
        (_, Statement::Control(Control::Rollback(end))) => {
            return suspend(call, false, end.chain, Position::Ended);
        }
        _ if call.procedure.is_none() => None,
        (position, statement) => {
            let frame = call.cx.open.call_state.push(Location::Statement(text.to_owned()));
            enter(call, position, statement, text).await.map_err(|error| frame.locate(error))?
        }
    };
    match progress {
        None => call.sql(text, None).await?,
        Some(Progress::Suspended(inner)) => {
            return suspend(call, inner.commits, inner.chains, Position::Call(inner.into()));
        }
        Some(Progress::Done(Outputs { source, row })) => {
            if let Some((routine, plan)) = &source.call {
                call.assign_outputs(text, routine, plan, row).await?;
            }
        }
    }
    Ok(Flow::Next)
}

/// Starts or resumes a nested call that may end the transaction.
async fn enter(
    call: &mut Interpreter<'_, '_>,
    position: Option<Position>,
    statement: &Statement,
    text: &str,
) -> SqlResult<Option<Progress>> {
    let (types, params) = call.parameters();
    let cx = &mut call.cx.as_role(None);
    cx.calls = cx.calls.deeper(false)?;
    match (position, statement) {
        (Some(Position::Call(inner)), _) => resume(cx, &inner).await.map(Some),
        (_, Statement::Ddl(Ddl::DoBlock(block))) => start_block(cx, &block.0).await.map(Some),
        (_, Statement::Query(query)) => {
            let settings = set_config::current(cx).await?;
            let mut planner = set_config::using(cx, settings.as_deref());
            planner.arguments = Some(call.names.clone());
            let plan = Box::pin(planner.plan(query, text, &types)).await?;
            start_call(cx, &plan, &params).await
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
    let is_new = open.depth() == 0 && !open.txn.has_read() && open.txn.has_only_read();
    if call.procedure.is_none() || !is_new || open.statements > 0 {
        let text = "SET TRANSACTION must be called before any query";
        return Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, text));
    }
    if let Some(isolation) = modes.isolation.filter(|level| *level != open.isolation) {
        open.end_statement();
        open.set_isolation(isolation)?;
        open.begin_statement().await?;
    }
    open.deferrable = modes.deferrable.unwrap_or(open.deferrable);
    open.set_read_only(modes.read_only.unwrap_or(open.read_only))
}
