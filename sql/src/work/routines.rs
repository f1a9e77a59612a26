//! Functions that users wrote: their statements run within the one that calls them.
//!
//! - F1. The caller's transaction is lent to them, and goes back whatever becomes of them (S1 of `session`). They see all that it
//!   has written so far; the caller sees nothing of what they write.
//! - F2. Each is a statement like others: it is planned, run, and its constraints are looked at, before the next one.
//! - F3. What they have found out of the catalog, and what waits for the commit, is the transaction's when the caller is done.
//! - F4. Calls within calls are bounded (54001).

use std::sync::{Arc, Mutex, PoisonError};

use futures::future::BoxFuture;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_catalog::descriptor::routine::{Language, RoutineDescriptor};
use sql_catalog::function::{Body, Generator, ParamType, WrittenCall};
use sql_exec::changes::Firing;
use sql_exec::{Execution, Routines, Row, Unwritten};
use sql_parse::{Parsed, Statement};
use sql_plan::{Expr, Plan};
use sql_planner::bind::{self, Arguments, Environment};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::interrupt::Interrupt;
use sql_values::stack::GrowStack;
use sql_values::types::{Datum, Names, Record, SqlType};
use txn::db::{Suspended, Txn};

use super::Work;
use super::advisory::SessionAdvisory;
use super::authority::{Acting, Who};
use super::engine::{Shape, SqlEngine};
use super::sequences::SessionSequences;
use super::transaction::{OpenTxn, Outer};
use crate::catalog::store::Gates;
use crate::catalog::temporary::TemporarySchema;
use crate::notify::Listening;
use crate::settings::Settings;

/// How many calls may be under way, each within the one before.
const MAX_CALLS: usize = 100;
/// Rows that are asked for at a time.
const PORTION: usize = 1_000;

/// The statements of a function.
pub(crate) fn statements_of(routine: &RoutineDescriptor) -> SqlResult<Vec<Parsed>> {
    // Places in it help nobody who reads the caller's text.
    bind::statements_of(routine).map_err(|error| SqlError { position: None, ..error })
}

/// The query of a statement; 0A000 if it is something else.
pub(crate) fn query_of(statement: &Parsed) -> SqlResult<&sql_parse::Query> {
    match &statement.statement {
        Statement::Query(query) => Ok(query),
        _ => {
            let words: Vec<&str> = statement.text.split_whitespace().take(2).collect();
            let text = format!("{} in a function", words.join(" ").to_uppercase());
            Err(SqlError::unsupported(text))
        }
    }
}

/// The names by which its statements may use a function's arguments.
pub(crate) fn arguments_of(name: &str, routine: &RoutineDescriptor) -> Arc<Arguments> {
    let names = routine.inputs().map(|input| input.name.clone()).collect();
    Arc::new(Arguments { function: name.to_owned(), names, tables: Vec::new() })
}

/// The types of a function's columns are known, whatever it is given.
pub(crate) fn has_types(columns: &[SqlType]) -> bool {
    !columns.is_empty() && !columns.contains(&SqlType::Unknown)
}

/// It has fields.
pub(crate) fn is_row(ty: SqlType) -> bool {
    matches!(ty.underlying(), SqlType::Composite(_) | SqlType::Record)
}

/// How many calls are under way, each within the one before.
#[derive(Clone, Copy, Default)]
pub(crate) struct Depth {
    all: usize,
    /// Those of triggers' functions.
    pub(super) triggers: i32,
}

impl Depth {
    /// With one more. 54001 if that is too many.
    pub(super) fn deeper(self, is_trigger: bool) -> SqlResult<Depth> {
        if self.all < MAX_CALLS {
            return Ok(Depth {
                all: self.all + 1,
                triggers: self.triggers + i32::from(is_trigger),
            });
        }
        let text = "stack depth limit exceeded";
        Err(SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, text)
            .detail(format!("A function was called within {MAX_CALLS} others.")))
    }
}

/// What a statement's calls are run with. Its parts are a session's, as [`Work`] has them.
pub(super) struct StatementRoutines<'a> {
    pub(super) engine: &'a Arc<SqlEngine>,
    pub(super) settings: &'a Settings,
    pub(super) who: Who<'a>,
    pub(super) database: &'a str,
    pub(super) number: i32,
    pub(super) time: i64,
    pub(super) interrupt: &'a Interrupt,
    pub(super) sequences: &'a SessionSequences,
    pub(super) generator: &'a Generator,
    pub(super) advisory: &'a SessionAdvisory,
    pub(super) listening: &'a Listening,
    pub(super) temporary: Option<&'a TemporarySchema>,
    pub(super) outer: Outer<'a>,
    /// Calls that the statement is run by.
    pub(super) calls: Depth,
    /// The tables that the statement is about.
    pub(super) tables: &'a [(TableId, u64)],
    /// What they have left behind, since there was one.
    pub(super) inner: Mutex<Option<Box<OpenTxn>>>,
}

/// What is called.
enum Called<'c> {
    Written(WrittenCall),
    /// The function of a trigger, which gives the values of a row or nothing.
    Trigger(Firing<'c>, &'c mut Unwritten),
}

/// A transaction that is lent. Dropped, it goes back (F1).
struct Lent<'t> {
    txn: &'t mut Txn,
    open: &'t mut OpenTxn,
    suspended: Suspended,
}

impl<'t> Lent<'t> {
    fn new(txn: &'t mut Txn, open: &'t mut OpenTxn) -> Self {
        let suspended = txn.suspend();
        std::mem::swap(txn, &mut open.txn);
        Lent { txn, open, suspended }
    }
}

impl Drop for Lent<'_> {
    fn drop(&mut self) {
        std::mem::swap(self.txn, &mut self.open.txn);
        self.txn.resume(self.suspended);
    }
}

impl StatementRoutines<'_> {
    /// What all calls have left behind, if there were any.
    pub(super) fn end(self) -> Option<Box<OpenTxn>> {
        self.inner.into_inner().unwrap_or_else(PoisonError::into_inner)
    }

    async fn run(&self, txn: &mut Txn, called: Called<'_>) -> SqlResult<Vec<Datum>> {
        let calls = self.calls.deeper(matches!(called, Called::Trigger(..)))?;
        let known = self.inner.lock().unwrap_or_else(PoisonError::into_inner).take();
        let mut inner = known.unwrap_or_else(|| OpenTxn::within(self.engine, &self.outer));
        let mut gates = Gates::default();
        let (called, unwritten) = match called {
            Called::Written(call) => (Ok(call), None),
            Called::Trigger(firing, unwritten) => {
                unwritten.know_reads(self.tables.iter().map(|(id, _)| *id));
                inner.unwritten = Some(std::mem::take(unwritten));
                (Err(firing), Some(unwritten))
            }
        };
        let values = {
            let lent = Lent::new(txn, &mut inner);
            let mut work = Work {
                engine: self.engine,
                settings: self.settings,
                open: &mut *lent.open,
                gates: &mut gates,
                who: self.who,
                acting: Acting { role: BOOTSTRAP_ROLE, bound: None },
                database: self.database,
                number: self.number,
                time: self.time,
                interrupt: self.interrupt,
                sequences: self.sequences,
                generator: self.generator,
                advisory: self.advisory,
                listening: self.listening,
                temporary: self.temporary,
                arguments: None,
                calls,
            };
            match called {
                Ok(call) => work.run_written(call).await,
                Err(firing) => work.run_trigger(&firing).await.map(|value| vec![value]),
            }
        };
        if let (Some(place), Some(unwritten)) = (unwritten, inner.unwritten.take()) {
            *place = unwritten;
        }
        let values = values?;
        *self.inner.lock().unwrap_or_else(PoisonError::into_inner) = Some(inner);
        Ok(values)
    }
}

impl Routines for StatementRoutines<'_> {
    fn call<'f>(
        &'f self,
        txn: &'f mut Txn,
        call: WrittenCall,
    ) -> BoxFuture<'f, SqlResult<Vec<Datum>>> {
        Box::pin(GrowStack::new(self.run(txn, Called::Written(call))))
    }

    fn fire<'f>(
        &'f self,
        txn: &'f mut Txn,
        firing: Firing<'f>,
        unwritten: &'f mut Unwritten,
    ) -> BoxFuture<'f, SqlResult<Option<Vec<Datum>>>> {
        Box::pin(GrowStack::new(async move {
            let given = self.run(txn, Called::Trigger(firing, unwritten)).await?.pop();
            Ok(match given {
                Some(Datum::Record(values)) => Some(values.to_vec()),
                _ => None,
            })
        }))
    }
}

impl Work<'_> {
    /// The values that a call gives.
    async fn run_written(mut self, call: WrittenCall) -> SqlResult<Vec<Datum>> {
        let Body::Written(written) = call.function.body else {
            return Err(SqlError::internal("a function without statements"));
        };
        let group = TableId(written.group);
        let group = self.open.catalog.table_by_id(&mut self.open.txn, group).await?;
        if call.function.result == ParamType::Exact(SqlType::Trigger) {
            let text = "trigger functions can only be called as triggers";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
        }
        let found = group.as_ref().and_then(|group| group.routine(call.function.oid));
        let routine = found.ok_or_else(|| {
            let text = format!("function {} does not exist any more", call.function.name);
            SqlError::new(SqlState::UNDEFINED_FUNCTION, text)
        })?;
        self.arguments = Some(arguments_of(call.function.name, routine));
        let is_definers = routine.options.iter().any(|option| option == "SECURITY DEFINER");
        let definer = match is_definers {
            true => Some(self.definer(TableId(written.group), call.function.oid).await?),
            false => None,
        };
        if let Some(definer) = &definer {
            self.who = Who { definer: Some(definer), ..self.who };
        }
        if routine.settings.is_empty() {
            return self.run_routine(routine, &call).await;
        }
        let mut settings = self.settings.clone();
        for (name, value) in &routine.settings {
            settings.set(name, Some(value), true)?;
        }
        let mut work = Work { settings: &settings, ..self };
        let aside = work.open.asked.set_aside(&routine.settings);
        let values = work.run_routine(routine, &call).await;
        work.open.asked.put_back(&routine.settings, aside);
        values
    }

    async fn run_routine(
        &mut self,
        routine: &RoutineDescriptor,
        call: &WrittenCall,
    ) -> SqlResult<Vec<Datum>> {
        match routine.language {
            Language::Sql => self.run_statements(routine, call).await,
            Language::Procedural => Box::pin(self.run_procedural(routine, call)).await,
        }
    }

    async fn run_statements(
        &mut self,
        routine: &RoutineDescriptor,
        call: &WrittenCall,
    ) -> SqlResult<Vec<Datum>> {
        let statements = statements_of(routine)?;
        let gives_nothing = routine.result == ParamType::Exact(SqlType::Void);
        let (last, before) = match statements.split_last() {
            Some((last, before)) if !gives_nothing => (Some(last), before),
            _ => (None, statements.as_slice()),
        };
        for statement in before {
            let plan = self.plan(query_of(statement)?, &statement.text, &call.types).await?;
            self.take_rows(&plan, &call.args, true, &mut |_| Ok(())).await?;
        }
        let Some(last) = last else { return Ok(vec![Datum::Null]) };
        let (plan, names) = self.plan_of_result(last, call).await?;
        // Whoever calls takes rows for what they consist of, or for what they are.
        let is_wanted_whole = matches!(call.result.as_slice(), [ty] if !is_row(*ty));
        let pool = self.memory();
        let mut held = pool.reserve();
        let mut values = Vec::new();
        self.take_rows(&plan, &call.args, routine.is_set, &mut |mut row| {
            held.grow_row(&row)?;
            values.push(match &names {
                Some(names) if !is_wanted_whole => {
                    Datum::Record(Arc::new(Record::named(row, Some(names.clone()))))
                }
                _ if row.is_empty() => Datum::Null,
                _ => match row.swap_remove(0) {
                    Datum::Record(fields) if is_wanted_whole => {
                        fields.first().cloned().unwrap_or(Datum::Null)
                    }
                    value => value,
                },
            });
            Ok(())
        })
        .await?;
        Ok(values)
    }

    /// The plan of the last statement; with the names of the fields if its columns are those of what it gives.
    async fn plan_of_result(
        &mut self,
        statement: &Parsed,
        call: &WrittenCall,
    ) -> SqlResult<(Arc<Plan>, Option<Names>)> {
        let query = query_of(statement)?;
        let function = call.function;
        let result = match (function.result, call.result.as_slice()) {
            (ParamType::Exact(ty), _) => ty,
            (_, [ty]) => *ty,
            _ => SqlType::Record,
        };
        let fields: Option<Vec<SqlType>> = match result.underlying() {
            SqlType::Composite(ty) => Some(ty.fields.iter().map(|field| field.ty).collect()),
            SqlType::Record if has_types(function.columns) => Some(function.columns.to_vec()),
            SqlType::Record if !matches!(call.result.as_slice(), [ty] if is_row(*ty)) => {
                Some(call.result.clone())
            }
            SqlType::Record => None,
            ty => {
                let plan =
                    self.plan_shaped(query, &statement.text, &call.types, Shape::As(vec![ty]));
                return Ok((plan.await?.0, None));
            }
        };
        let plan = self.plan(query, &statement.text, &call.types).await?;
        let is_whole = matches!(plan.columns.as_slice(), [only] if is_row(only.ty));
        if is_whole {
            return Ok((plan, None));
        }
        let declared: Option<Names> = match (result.underlying(), function.body) {
            (SqlType::Composite(ty), _) => {
                Some(ty.fields.iter().map(|field| Arc::from(&*field.name)).collect())
            }
            (_, Body::Written(written)) if !function.columns.is_empty() => {
                Some(written.columns.iter().map(|name| Arc::from(name.as_str())).collect())
            }
            _ => None,
        };
        let own = || plan.columns.iter().map(|column| Arc::from(column.name.as_str())).collect();
        let names = declared.unwrap_or_else(own);
        match fields {
            Some(types) => {
                let shape = Shape::As(types);
                let plan = self.plan_shaped(query, &statement.text, &call.types, shape).await?.0;
                Ok((plan, Some(names)))
            }
            None => Ok((plan, Some(names))),
        }
    }

    /// Runs a statement of a function: its columns, its rows if they are wanted, and how many it was about. Without `all` the first
    /// row is enough.
    pub(super) async fn run_with(
        &mut self,
        parsed: &Parsed,
        shape: Shape,
        types: &[SqlType],
        params: &[Datum],
        keeps: bool,
        all: bool,
    ) -> SqlResult<(Vec<(String, SqlType)>, Vec<Row>, u64)> {
        let query = query_of(parsed)?;
        let plan = self.plan_shaped(query, &parsed.text, types, shape).await?.0;
        let pool = self.memory();
        let (mut held, mut rows) = (pool.reserve(), Vec::new());
        let count = self
            .take_rows(&plan, params, all, &mut |row| {
                if keeps {
                    held.grow_row(&row)?;
                    rows.push(row);
                }
                Ok(())
            })
            .await?;
        let columns = plan.columns.iter().map(|column| (column.name.clone(), column.ty));
        Ok((columns.collect(), rows, count))
    }

    /// A value as one of another type.
    pub(super) async fn cast(
        &mut self,
        value: Datum,
        from: SqlType,
        to: SqlType,
    ) -> SqlResult<Datum> {
        if from == to || value.is_null() && !matches!(to, SqlType::Domain(_)) {
            return Ok(value);
        }
        let bind = |environment: &Environment<'_>| {
            bind::bind_cast(Expr::Const(value.clone(), from), to, environment)
        };
        let cast = self.bind_with(&[], bind).await?;
        self.value_of(cast, to).await
    }

    /// Runs a statement, and hands its rows over: the first, or all. How many it was about.
    async fn take_rows(
        &mut self,
        plan: &Plan,
        params: &[Datum],
        all: bool,
        take: &mut (dyn FnMut(Row) -> SqlResult<()> + Send),
    ) -> SqlResult<u64> {
        if plan.parameters.len() > params.len() {
            let text = format!("there is no parameter ${}", params.len() + 1);
            return Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, text));
        }
        let mut execution = Execution::new(plan, &self.memory());
        loop {
            let most = if all { PORTION } else { 1 };
            let rows = self.fetch_rows(plan, &mut execution, params, most).await?;
            let is_last = rows.is_empty() || !all;
            for mut row in rows {
                // Behind them are the names of what is sent as such.
                row.truncate(plan.columns.len());
                take(row)?;
            }
            if is_last {
                return Ok(execution.affected());
            }
        }
    }
}
