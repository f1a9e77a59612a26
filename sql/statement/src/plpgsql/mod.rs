//! The PL/pgSQL interpreter. It runs the programs of [`crate::plpgsql_code`].
//!
//! - PLPGSQL-1. Variables are named parameters of every statement in the function (UDF-2). A
//!   statement is planned when it is first reached, and keeps its plan while that is valid
//!   (`plans`).
//! - PLPGSQL-2. A block with handlers takes a savepoint, and its writes roll back before a handler
//!   runs.
//! - PLPGSQL-3. Handlers cannot catch transaction retry errors.
//! - PLPGSQL-4. WHEN OTHERS does not catch unsupported-feature errors, or the function would report
//!   success without having done what it does on PostgreSQL.
//! - PLPGSQL-5. A call charges what it keeps between its statements: the values that it has
//!   assigned, its result rows, and the syntax trees of a long body.

mod assignment;
mod calls;
pub mod conditions;
mod cursors;
mod direct;
mod extra_checks;
mod inserts;
mod loops;
mod plans;
pub mod procedure;
mod raise;
mod result;
mod row_variables;
mod run;
mod state;
mod statements;
mod trigger;
mod validation;
mod values;
mod variables;

use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use sql_catalog::descriptor::routine::{ParameterMode, RoutineDescriptor};
use sql_catalog::function::{Body, ParamType, UserFunctionCall};
use sql_parse::Script;
use sql_parse::procedural::{Block, VariableConflict};
use sql_settings::settings::Settings;
use sql_values::error::SqlResult;
use sql_values::interrupt::Interrupt;
use sql_values::memory::Reservation;
use sql_values::stack::GrowStack;
use sql_values::types::{Datum, Names, SqlType};

use crate::call_state::{Frame, Location};
use crate::context::StatementContext;
use crate::context::routines::{check_quotes, columns_of, is_row};
use crate::parse_cache::MAX_ENTRY_BYTES;
use crate::plpgsql_code::cache::{Definition, Instance, Key};
use crate::plpgsql_code::compile::{FOUND, Interface, compile};
use extra_checks::with_setting;
use plans::FunctionId;
use procedure::Checkpoint;
use row_variables::RowVersions;
use state::State;
use variables::Variables;

pub use validation::{validate, validate_function};

/// A call that is under way.
pub(crate) struct Interpreter<'m, 'w> {
    cx: &'m mut StatementContext<'w>,
    instance: Box<Instance>,
    state: State,
    frame: Frame,
    /// The line and the kind of statement that `frame` shows.
    place: (u32, &'static str),
    /// The settings of the present epoch, unless they are those of `cx`.
    settings: Option<Arc<Settings>>,
    /// The latest change of a setting or of the schema when the epoch began. None ends the epoch.
    latest_change: Option<Option<u64>>,
    /// The epochs that the call has begun. After the first, a variable's row type may be outdated.
    epochs: u8,
    row_versions: RowVersions,
    conflict: VariableConflict,
    /// The latest reading of the clock by a simple expression.
    last_time: AtomicI64,
    /// The slots of the output parameters, and their names once a row has needed them.
    outputs: Vec<usize>,
    output_names: Option<Names>,
    /// Result column types, or `None` for a scalar result.
    columns: Option<Vec<SqlType>>,
    result: SqlType,
    /// The last instruction that could use the transaction.
    last_step: Option<usize>,
    inserts: Option<inserts::Inserts>,
    /// The last statement's row count.
    count: u64,
    /// True for a procedure or DO block that may commit and roll back.
    may_end_transaction: bool,
    /// The state of the nested call in which this one resumes.
    resuming: Option<Arc<Checkpoint>>,
    /// None for a DO block or a trigger.
    function: Option<FunctionId>,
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

/// Takes a function from the session's cache, or compiles it. `tables` names the transition tables,
/// and `variables` returns [`Interface::variables`].
fn instance_of<'a>(
    cx: &StatementContext<'_>,
    key: Key,
    name: &'a str,
    routine: &RoutineDescriptor,
    tables: &[&str],
    variables: impl FnOnce() -> Vec<(&'a str, bool)>,
) -> SqlResult<Box<Instance>> {
    if let Some(instance) = cx.session.resources.functions.take(key, name, routine, tables) {
        return Ok(instance);
    }
    let block = cx.session.engine.parsed_bodies.get(&routine.text, Block::read)?;
    let returns_nothing = match routine.result {
        _ if routine.is_set => Some("returning set"),
        _ if routine.outputs().next().is_some() => Some("with OUT parameters"),
        ParamType::Exact(SqlType::Void | SqlType::EventTrigger) => Some("returning void"),
        _ => None,
    };
    let is_record =
        |at: &usize| matches!(routine.parameters[*at].ty, ParamType::Exact(SqlType::Record));
    let records = (0..routine.parameters.len()).filter(is_record).collect();
    let interface = Interface { name, variables: variables(), records, returns_nothing };
    let program = Arc::new(compile(&block, &routine.text, &interface));
    let types: Vec<String> = routine.inputs().map(|input| input.ty.name()).collect();
    let tables = tables.iter().map(|name| (*name).to_owned()).collect();
    let definition = Definition { key, routine: routine.clone(), tables };
    Ok(Instance::new(program, format!("{name}({})", types.join(",")).into(), Some(definition)))
}

impl StatementContext<'_> {
    /// Runs a PL/pgSQL function and returns its results.
    pub(crate) async fn run_procedural(
        &mut self,
        routine: &RoutineDescriptor,
        call: &UserFunctionCall,
    ) -> SqlResult<Vec<Datum>> {
        let mut interpreter = Interpreter::for_call(self, routine, call).await?;
        let values = interpreter.body().await.and_then(|_| interpreter.results(routine));
        interpreter.end();
        let mut values = values?;
        // Unwrap a record if the caller expects a single scalar column.
        if matches!(call.result.as_slice(), [ty] if !is_row(*ty)) {
            for value in &mut values {
                if let Datum::Record(fields) = value {
                    *value = fields.first().cloned().unwrap_or(Datum::Null);
                }
            }
        }
        Ok(values)
    }

    /// DO.
    #[txn::boxed]
    pub async fn run_block(&mut self, text: &str) -> SqlResult<()> {
        crate::context::privileges::usage::check_language(self, "plpgsql").await?;
        let mut interpreter = Interpreter::for_block(self, text)?;
        GrowStack::new(interpreter.body()).await.map(drop)
    }
}

impl<'m, 'w> Interpreter<'m, 'w> {
    /// Begins a call, with its parameters declared.
    async fn for_call(
        cx: &'m mut StatementContext<'w>,
        routine: &RoutineDescriptor,
        call: &UserFunctionCall,
    ) -> SqlResult<Self> {
        let result = cx.result_type(call).await?;
        let mut trees = cx.memory().reserve();
        trees.grow(body_bytes(&routine.text))?;
        let is_polymorphic = !matches!(routine.result, ParamType::Exact(_));
        let mix = |all: u64, ty: &SqlType| all.wrapping_mul(31).wrapping_add(ty.oid().into());
        let key = (routine.oid, call.types.iter().fold(0, mix));
        let instance = instance_of(cx, key, &call.function.name, routine, &[], || {
            let names = routine.parameters.iter().map(|parameter| parameter.name.as_str());
            let names = names.chain(is_polymorphic.then_some("$0")).chain([FOUND]);
            names.map(|name| (name, false)).collect()
        })?;
        let mut own = Interpreter::new(cx, instance, trees, columns_of(call, result), result);
        if let Body::UserFunction(ref written) = call.function.body {
            own.function = Some((written.group, routine.oid));
        }
        let variables = &mut own.state.variables;
        let mut collated = call.types.iter().filter(|ty| matches!(ty, SqlType::Collated(_)));
        variables.collation = collated.find_map(|ty| ty.derivation()?.of_column());
        let mut given = call.args.iter().zip(&call.types);
        let columns = own.columns.as_deref();
        let columns = columns.filter(|_| routine.is_procedure || routine.outputs().count() > 1);
        let mut columns = columns.unwrap_or(std::slice::from_ref(&result)).iter();
        // `$n` counts the output parameters too.
        for (at, parameter) in routine.parameters.iter().enumerate() {
            let mode = parameter.mode;
            let input = (mode.is_input() || routine.is_procedure).then(|| given.next()).flatten();
            let column = mode.is_output().then(|| columns.next().copied()).flatten();
            own.outputs.extend(mode.is_output().then_some(at));
            let (value, ty) = match (input.filter(|_| mode != ParameterMode::Out), parameter.ty) {
                (Some((value, ty)), ParamType::Exact(SqlType::Record)) => {
                    (value.clone(), values::type_as_row(value, *ty)?)
                }
                (Some((value, ty)), _) => (value.clone(), ty.with_typmod(-1)),
                (None, ParamType::Exact(ty)) => (Datum::Null, ty),
                (None, _) => (Datum::Null, column.unwrap_or(SqlType::Text)),
            };
            variables.push(variables.collated(ty)?, value);
        }
        if is_polymorphic {
            variables.push(variables.collated(result)?, Datum::Null);
        }
        variables.push(SqlType::Bool, Datum::Bool(false));
        Ok(own)
    }

    /// Compiles and begins a DO block.
    fn for_block(cx: &'m mut StatementContext<'w>, text: &str) -> SqlResult<Self> {
        const NAME: &str = "inline_code_block";
        let mut trees = cx.memory().reserve();
        trees.grow(body_bytes(text))?;
        check_quotes(cx, text)?;
        let variables = vec![(FOUND, false)];
        let returns_nothing = Some("returning void");
        let interface = Interface { name: NAME, variables, records: Vec::new(), returns_nothing };
        let program = Arc::new(compile(&validate(text, None)?, text, &interface));
        let instance = Instance::new(program, NAME.into(), None);
        let mut own = Interpreter::new(cx, instance, trees, None, SqlType::Void);
        own.state.variables.push(SqlType::Bool, Datum::Bool(false));
        Ok(own)
    }

    /// Begins a call without variables. `held` is a reservation in the call's own memory pool.
    fn new(
        cx: &'m mut StatementContext<'w>,
        instance: Box<Instance>,
        held: Reservation,
        columns: Option<Vec<SqlType>>,
        result: SqlType,
    ) -> Self {
        let program = &instance.program;
        let configured = || with_setting(cx, "plpgsql.variable_conflict", VariableConflict::named)?;
        let conflict = program.conflict.or_else(configured).unwrap_or(VariableConflict::Error);
        let state = State {
            at: 0,
            controls: Vec::new(),
            variables: Variables::new(program.slots, held.pool()),
            found: program.found,
            caught: None,
            scalar_result: (columns.is_none() && result != SqlType::Trigger).then_some(result),
            row_result: matches!(result, SqlType::Composite(_)).then_some(result),
            returned: None,
            rows: Vec::new(),
            held,
            work: 0,
        };
        Interpreter {
            frame: cx.open.call_state.push(Location::Procedural(instance.signature.clone(), 0, "")),
            cx,
            instance,
            state,
            place: (0, ""),
            settings: None,
            latest_change: None,
            epochs: 0,
            row_versions: RowVersions::default(),
            conflict,
            last_time: AtomicI64::new(i64::MIN),
            outputs: Vec::new(),
            output_names: None,
            columns,
            result,
            last_step: None,
            inserts: None,
            count: 0,
            may_end_transaction: false,
            resuming: None,
            function: None,
        }
    }

    /// Ends the call, and leaves its program and plans to the session's next one.
    fn end(self) {
        let session = &self.cx.session;
        session.resources.functions.keep(self.instance, &session.engine.memory);
    }
}
