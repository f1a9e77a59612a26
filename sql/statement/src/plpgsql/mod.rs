//! The PL/pgSQL interpreter.
//!
//! - M1. Variables are named parameters of every statement in the function
//!   (W2 of `sql_planner::bind::udf`). Statements are planned normally, and plans are reused
//!   while the variable types match.
//! - M2. A block with handlers takes a savepoint, and its writes roll back before a handler runs.
//! - M3. Handlers cannot catch transaction retry errors.
//! - M4. WHEN OTHERS does not catch unsupported-feature errors, or the function would report
//!   success without having done what it does on PostgreSQL.
//! - M5. A call charges what it keeps between its statements: the values that it has assigned, its
//!   result rows, and the syntax trees of a long body.

mod assignment;
pub mod conditions;
mod cursors;
mod extra_checks;
mod loops;
pub mod procedure;
mod raise;
mod result;
mod simple;
mod statements;
mod trigger;
mod validation;
mod values;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use sql_catalog::descriptor::routine::{ParameterMode, RoutineDescriptor};
use sql_catalog::function::{ParamType, UserFunctionCall};
use sql_parse::procedural::{Action, Block, Rows, Step, VariableConflict};
use sql_parse::{Parsed, Script};
use sql_planner::bind::Arguments;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::interrupt::Interrupt;
use sql_values::memory::Reservation;
use sql_values::stack::GrowStack;
use sql_values::types::{Datum, Derivation, SqlType};

use crate::call_state::{Frame, Location};
use crate::context::StatementContext;
use crate::context::nested::Wanted;
use crate::context::routines::{check_quotes, columns_of, is_row};
use crate::parse_cache::MAX_ENTRY_BYTES;
use procedure::{Checkpoint, Position};
use values::Variable;

pub use validation::{check_body_gate, validate, validate_function};

/// How a list of statements has ended.
enum Flow {
    Next,
    /// EXIT from the labelled or innermost loop.
    Exit(Option<String>),
    Continue(Option<String>),
    /// RETURN, with its value.
    Return(Option<Datum>),
    /// COMMIT or ROLLBACK. Each enclosing statement adds its position to the checkpoint.
    Suspend(Box<Checkpoint>),
}

impl Flow {
    /// Records where a suspended call continues within a statement.
    fn at(mut self, position: impl FnOnce() -> Position) -> Flow {
        if let Flow::Suspend(checkpoint) = &mut self {
            checkpoint.path.push(position());
        }
        self
    }
}

/// A call that is under way.
pub(crate) struct Interpreter<'m, 'w> {
    cx: &'m mut StatementContext<'w>,
    /// As errors show it: `f(integer)`.
    signature: Arc<str>,
    frame: Frame,
    variables: Vec<Variable>,
    /// The positions of the output parameters among the variables.
    outputs: Vec<usize>,
    /// The label that qualifies the variables declared next.
    label: String,
    names: Arc<Arguments>,
    /// Statements that have been parsed, by their texts.
    parsed: BTreeMap<String, Arc<Parsed>>,
    simple: simple::SimpleExpressions,
    /// Rows from RETURN NEXT and RETURN QUERY.
    rows: Vec<Datum>,
    /// The memory of `rows` and of the body's syntax trees (M5).
    held: Reservation,
    /// The memory of the variables.
    variables_held: Reservation,
    /// Result column types, or `None` for a scalar result.
    columns: Option<Vec<SqlType>>,
    result: SqlType,
    /// The reason that RETURN must not have a value, if any.
    returns_nothing: Option<&'static str>,
    /// The last statement's row count.
    count: u64,
    /// The error being handled.
    caught: Option<SqlError>,
    /// The procedure or DO block, if it may end the transaction.
    procedure: Option<procedure::Source>,
    /// While a call resumes, the positions that it has yet to enter. The outermost is last.
    resuming: Vec<Position>,
    /// The arguments' collation, which variables take unless they declare their own.
    collation: Option<Derivation>,
    /// The ID of the function's descriptor, and its OID. A DO block has none.
    function: Option<(u32, u32)>,
}

/// The variable that records whether the last statement processed a row.
const FOUND: &str = "found";

/// Returns a statement's name for error contexts.
fn name_of(action: &Action) -> &'static str {
    match action {
        Action::Block(_) => "statement block",
        Action::Assign(..) => "assignment",
        Action::If(..) => "IF",
        Action::Case(..) => "CASE",
        Action::Loop(..) => "LOOP",
        Action::While(..) => "WHILE",
        Action::Count { .. } => "FOR with integer loop variable",
        Action::Each(_, _, Rows::Cursor(..), _) => "FOR over cursor",
        Action::Each(_, _, Rows::Execute(..), _) => "FOR over EXECUTE statement",
        Action::Each(..) => "FOR over SELECT rows",
        Action::Elements(..) => "FOREACH over array",
        Action::Exit(..) => "EXIT",
        Action::Continue(..) => "CONTINUE",
        Action::Return(_) => "RETURN",
        Action::ReturnNext(_) => "RETURN NEXT",
        Action::ReturnQuery(_) => "RETURN QUERY",
        Action::Raise(_) => "RAISE",
        Action::Assert(..) => "ASSERT",
        Action::Perform(_) => "PERFORM",
        Action::Sql(text, _) => procedure::keyword_of(text).unwrap_or("SQL statement"),
        Action::Execute(..) => "EXECUTE",
        Action::Diagnostics(true, _) => "GET STACKED DIAGNOSTICS",
        Action::Diagnostics(..) => "GET DIAGNOSTICS",
        Action::Open(..) => "OPEN",
        Action::Fetch(.., None) => "MOVE",
        Action::Fetch(..) => "FETCH",
        Action::Close(_) => "CLOSE",
        Action::Nothing => "NULL",
    }
}

/// Returns the memory to charge for a body's syntax trees. Those of a short body are in the node's
/// caches, which have their own limits.
pub fn body_bytes(text: &str) -> usize {
    if text.len() <= MAX_ENTRY_BYTES { 0 } else { Script::tree_bytes(text) }
}

/// Checks for cancellation, and yields to other tasks when the time slice is over.
async fn pace(interrupt: &Interrupt) -> SqlResult<()> {
    interrupt.spend(1)?;
    if interrupt.is_due() {
        interrupt.give_way().await?;
    }
    Ok(())
}

impl StatementContext<'_> {
    /// Runs a PL/pgSQL function and returns its results.
    pub(crate) async fn run_procedural(
        &mut self,
        routine: &RoutineDescriptor,
        call: &UserFunctionCall,
    ) -> SqlResult<Vec<Datum>> {
        let mut interpreter = Interpreter::for_call(self, routine, call).await?;
        interpreter.held.grow(body_bytes(&routine.text))?;
        let block = interpreter.cx.session.engine.parsed_bodies.get(&routine.text, Block::read)?;
        let values = interpreter.run(&block, routine).await?;
        // Unwrap a record if the caller expects a single scalar column.
        let is_wanted_whole = matches!(call.result.as_slice(), [ty] if !is_row(*ty));
        let value = |value: Datum| match value {
            Datum::Record(fields) if is_wanted_whole => {
                fields.first().cloned().unwrap_or(Datum::Null)
            }
            value => value,
        };
        Ok(values.into_iter().map(value).collect())
    }

    /// DO.
    #[txn::boxed]
    pub async fn run_block(&mut self, text: &str) -> SqlResult<()> {
        crate::context::usage::check_language(self, "plpgsql").await?;
        let (mut interpreter, block) = Interpreter::for_block(self, text)?;
        interpreter.body(&block).await.map(|_| ())
    }
}

impl<'m, 'w> Interpreter<'m, 'w> {
    /// Begins a call, with its parameters declared.
    async fn for_call(
        cx: &'m mut StatementContext<'w>,
        routine: &RoutineDescriptor,
        call: &UserFunctionCall,
    ) -> SqlResult<Self> {
        let types: Vec<String> = routine.inputs().map(|input| input.ty.name()).collect();
        let signature = format!("{}({})", call.function.name, types.join(","));
        let result = cx.result_type(call).await?;
        let mut interpreter = Interpreter::of(cx, signature, columns_of(call, result), result);
        if let sql_catalog::function::Body::UserFunction(ref written) = call.function.body {
            interpreter.function = Some((written.group, routine.oid));
        }
        let mut collated = call.types.iter().filter(|ty| matches!(ty, SqlType::Collated(_)));
        interpreter.collation = collated.find_map(|ty| ty.derivation()?.of_column());
        let mut given = call.args.iter().zip(&call.types);
        let mut columns = interpreter
            .columns
            .clone()
            .filter(|_| routine.is_procedure || routine.outputs().count() > 1)
            .unwrap_or_else(|| vec![interpreter.result])
            .into_iter();
        // `$n` counts the output parameters too.
        for (at, parameter) in routine.parameters.iter().enumerate() {
            let mode = parameter.mode;
            let input = (mode.is_input() || routine.is_procedure).then(|| given.next()).flatten();
            let column = mode.is_output().then(|| columns.next()).flatten();
            interpreter.outputs.extend(mode.is_output().then_some(at));
            let (value, ty) = match (input.filter(|_| mode != ParameterMode::Out), parameter.ty) {
                (Some((value, ty)), ParamType::Exact(SqlType::Record)) => {
                    values::as_row(value.clone(), *ty)?
                }
                (Some((value, ty)), _) => (value.clone(), ty.with_typmod(-1)),
                (None, ParamType::Exact(ty)) => (Datum::Null, ty),
                (None, _) => (Datum::Null, column.unwrap_or(SqlType::Text)),
            };
            interpreter.declare(Variable::new(&parameter.name, ty, value))?;
        }
        if !matches!(routine.result, ParamType::Exact(_)) {
            interpreter.declare(Variable::new("$0", interpreter.result, Datum::Null))?;
        }
        interpreter.declare(Variable::new(FOUND, SqlType::Bool, Datum::Bool(false)))?;
        if routine.is_set {
            interpreter.returns_nothing = Some("returning set");
        } else if routine.outputs().next().is_some() {
            interpreter.returns_nothing = Some("with OUT parameters");
        }
        Ok(interpreter)
    }

    /// Parses and begins a DO block.
    fn for_block(cx: &'m mut StatementContext<'w>, text: &str) -> SqlResult<(Self, Block)> {
        let mut held = cx.memory().reserve();
        held.grow(body_bytes(text))?;
        check_quotes(cx, text)?;
        let block = validate(text, None)?;
        let mut interpreter =
            Interpreter::of(cx, "inline_code_block".to_owned(), None, SqlType::Void);
        interpreter.declare(Variable::new(FOUND, SqlType::Bool, Datum::Bool(false)))?;
        Ok((Interpreter { held, ..interpreter }, block))
    }

    /// Returns the statement or branch at which a call resumes, if it is resuming.
    fn resumed_index(&mut self) -> Option<usize> {
        match self.resuming.pop()? {
            Position::Index(index) => Some(index),
            _ => None,
        }
    }

    fn of(
        cx: &'m mut StatementContext<'w>,
        signature: String,
        columns: Option<Vec<SqlType>>,
        result: SqlType,
    ) -> Self {
        let name = signature.split('(').next().unwrap_or_default().to_owned();
        let signature: Arc<str> = signature.into();
        let memory = cx.memory();
        Interpreter {
            held: memory.reserve(),
            variables_held: memory.reserve(),
            frame: cx.open.call_state.push(Location::Procedural(signature.clone(), 0, "")),
            cx,
            signature,
            outputs: Vec::new(),
            label: name.clone(),
            variables: Vec::new(),
            names: Arc::new(Arguments { function: name, ..Arguments::default() }),
            parsed: BTreeMap::new(),
            simple: BTreeMap::new(),
            rows: Vec::new(),
            columns,
            result,
            returns_nothing: (result == SqlType::Void).then_some("returning void"),
            count: 0,
            caught: None,
            procedure: None,
            resuming: Vec::new(),
            collation: None,
            function: None,
        }
    }

    /// Runs the outermost block.
    async fn body(&mut self, block: &Block) -> SqlResult<Flow> {
        let configured = || VariableConflict::named(&self.setting("plpgsql.variable_conflict")?);
        let conflict = block.conflict.or_else(configured).unwrap_or(VariableConflict::Error);
        Arc::make_mut(&mut self.names).conflict = Some(conflict);
        // A top-level block queues deferred work in the transaction itself, where it would outlive
        // a repetition of the statement.
        let may_repeat = !self.cx.calls.is_nested() && self.cx.open.is_read_committed();
        let deferred = may_repeat.then(|| Box::new(self.cx.open.constraints.clone()));
        let flow = self.block(block).await;
        if let (Some(deferred), Err(_)) = (deferred, &flow) {
            self.cx.open.constraints = *deferred;
        }
        flow
    }

    fn setting(&self, name: &str) -> Option<String> {
        self.cx.open.assignments.shown(name).or_else(|| self.cx.session.settings.get(name))
    }

    /// Records the running statement in the call stack, and returns the previous entry.
    fn move_to(&self, line: u32, what: &'static str) -> Location {
        self.frame.move_to(Location::Procedural(self.signature.clone(), line, what))
    }

    fn steps<'s>(&'s mut self, steps: &'s [Step]) -> BoxFuture<'s, SqlResult<Flow>> {
        Box::pin(GrowStack::new(async move {
            // An empty loop body must also be cancellable.
            if steps.is_empty() {
                pace(self.cx.session.interrupt).await?;
            }
            let first = self.resumed_index().unwrap_or(0);
            for (index, step) in steps.iter().enumerate().skip(first) {
                pace(self.cx.session.interrupt).await?;
                let outer = self.move_to(step.line, name_of(&step.action));
                let flow =
                    self.step(&step.action).await.map_err(|error| self.frame.locate(error))?;
                self.frame.move_to(outer);
                if !matches!(flow, Flow::Next) {
                    return Ok(flow.at(|| Position::Index(index)));
                }
            }
            Ok(Flow::Next)
        }))
    }

    async fn step(&mut self, action: &Action) -> SqlResult<Flow> {
        match action {
            Action::Nothing => {}
            Action::Block(block) => return self.block(block).await,
            Action::Assign(target, value) => self.assign(target, value).await?,
            Action::If(branches, otherwise) => {
                let resumed = self.resumed_index();
                let mut index = resumed.unwrap_or(0);
                while resumed.is_none()
                    && index < branches.len()
                    && !self.holds(&branches[index].0).await?
                {
                    index += 1;
                }
                let steps = branches.get(index).map_or(otherwise, |(_, steps)| steps);
                return Ok(self.steps(steps).await?.at(|| Position::Index(index)));
            }
            Action::Case(value, branches, otherwise) => {
                return self.case(value.as_deref(), branches, otherwise.as_deref()).await;
            }
            Action::Loop(label, steps) => return self.endless(label.as_deref(), None, steps).await,
            Action::While(label, condition, steps) => {
                return self.endless(label.as_deref(), Some(condition), steps).await;
            }
            Action::Count { .. } => return self.count(action).await,
            Action::Each(label, targets, rows, steps) => {
                return self.each(label.as_deref(), targets, rows, steps).await;
            }
            Action::Elements(label, targets, array, steps) => {
                return self.elements(label.as_deref(), targets, array, steps).await;
            }
            Action::Exit(label, when) => {
                if self.holds_if(when.as_deref()).await? {
                    return Ok(Flow::Exit(label.clone()));
                }
            }
            Action::Continue(label, when) => {
                if self.holds_if(when.as_deref()).await? {
                    return Ok(Flow::Continue(label.clone()));
                }
            }
            Action::Return(None) => return Ok(Flow::Return(None)),
            Action::Return(Some(value)) => {
                if let Some(why) = self.returns_nothing {
                    let text = format!("RETURN cannot have a parameter in function {why}");
                    return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text));
                }
                return Ok(Flow::Return(Some(self.returned(value).await?)));
            }
            Action::ReturnNext(value) => self.return_next(value.as_deref()).await?,
            Action::ReturnQuery(rows) => self.return_query(rows).await?,
            Action::Raise(raise) => self.raise(raise).await?,
            Action::Assert(condition, message) => {
                let is_off = matches!(
                    self.setting("plpgsql.check_asserts").as_deref(),
                    Some("off" | "false")
                );
                if !is_off && !self.holds(condition).await? {
                    let text = match message {
                        Some(message) => self.text_of(message).await?,
                        None => None,
                    };
                    let text = text.unwrap_or_else(|| "assertion failed".to_owned());
                    return Err(SqlError::new(SqlState::new("P0004"), text));
                }
            }
            Action::Perform(query) => {
                let text = format!("SELECT {query}");
                let count =
                    self.query(&text, crate::plan_cache::Shape::Plain, Wanted::Count).await?.count;
                self.set_row_count(count)?;
            }
            Action::Sql(text, None) if procedure::keyword_of(text).is_some() => {
                return Box::pin(procedure::step(self, text)).await;
            }
            Action::Sql(text, into) => self.sql(text, into.as_ref()).await?,
            Action::Execute(text, using, into) => self.execute(text, using, into.as_ref()).await?,
            Action::Diagnostics(is_stacked, items) => self.diagnostics(*is_stacked, items).await?,
            Action::Open(cursor, rows, scrolls) => {
                Box::pin(self.open(cursor, rows, *scrolls)).await?
            }
            Action::Fetch(direction, cursor, into) => {
                Box::pin(self.fetch(direction, cursor, into.as_ref())).await?
            }
            Action::Close(cursor) => self.close(cursor)?,
        }
        Ok(Flow::Next)
    }

    /// Runs a block in its own variable scope.
    async fn block(&mut self, block: &Block) -> SqlResult<Flow> {
        let resumed = self.resumed_index();
        let before = resumed.unwrap_or(self.variables.len());
        self.label = block.label.clone().unwrap_or_default();
        let declarations = if resumed.is_some() { &[][..] } else { &block.declared };
        for declared in declarations {
            let outer =
                self.move_to(declared.line, "during statement block local variable initialization");
            self.declared(declared).await.map_err(|error| self.frame.locate(error))?;
            self.frame.move_to(outer);
        }
        let flow = match block.handlers.is_empty() {
            true => self.steps(&block.steps).await,
            false => self.guarded(block).await,
        };
        self.forget(before);
        match flow? {
            Flow::Exit(Some(label)) if block.label.as_ref() == Some(&label) => Ok(Flow::Next),
            flow => Ok(flow.at(|| Position::Index(before))),
        }
    }

    /// Runs a block with handlers under a savepoint (M2).
    async fn guarded(&mut self, block: &Block) -> SqlResult<Flow> {
        /// A savepoint name that no client can use.
        const NAME: &str = "\0";
        if let Some(Position::Handler(index, outer)) = self.resuming.pop() {
            return self.handle(block, index, outer).await;
        }
        let before = self.variables.len();
        self.cx.open.savepoint(NAME, self.cx.session.settings.save())?;
        let error = match self.steps(&block.steps).await {
            Ok(flow) => {
                self.cx.open.release(NAME)?;
                return Ok(flow);
            }
            Err(error) => error,
        };
        let is_refusal = raise::is_refusal(&error);
        let fits = |condition: &String| {
            !(is_refusal && condition == "others")
                && conditions::catches(condition, error.state.as_str())
        };
        let handler = block.handlers.iter().position(|handler| handler.conditions.iter().any(fits));
        let Some(handler) = handler.filter(|_| !error.is_retryable()) else {
            // An enclosing block must roll back to its own savepoint. If the release fails, the
            // transaction has ended and `error` says why.
            drop(self.cx.open.release(NAME));
            return Err(error);
        };
        self.cx.open.rollback_to(NAME).await?;
        self.cx.open.release_denied(&error, self.cx.schema_locks);
        self.simple.clear();
        self.cx.open.release(NAME)?;
        self.forget(before);
        self.declare(Variable::new("sqlstate", SqlType::Text, Datum::text(error.state.as_str())))?;
        let message = Datum::text(error.message.as_str());
        self.declare(Variable::new("sqlerrm", SqlType::Text, message))?;
        let outer = self.caught.replace(error).map(Box::new);
        self.handle(block, handler, outer).await
    }

    /// Runs a handler. `outer` is the error that an enclosing handler has caught.
    async fn handle(
        &mut self,
        block: &Block,
        index: usize,
        outer: Option<Box<SqlError>>,
    ) -> SqlResult<Flow> {
        let flow = self.steps(&block.handlers[index].steps).await;
        self.caught = outer.as_deref().cloned();
        Ok(flow?.at(|| Position::Handler(index, outer)))
    }
}
