//! Runs user-defined functions within their calling statement.
//!
//! - ROUTINES-1. A function borrows the caller's transaction, which is returned even on
//!   cancellation (SQL-SESSION-1). Its volatility determines its snapshot (`nested`). The calling
//!   statement does not see its writes.
//! - ROUTINES-2. Each nested statement is planned, run and constraint-checked before the next.
//! - ROUTINES-3. Catalog dependencies and deferred work pass to the transaction when the caller
//!   ends.
//! - ROUTINES-4. Call depth is limited (54001).

mod crosstab;
pub mod nested;
pub mod paused;
pub(crate) mod scalars;
pub mod schema_change;
mod sql_result;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::future::BoxFuture;
use sql_catalog::descriptor::definition::{FIRST_USER_OID, Site};
use sql_catalog::descriptor::routine::{Language, RoutineDescriptor};
use sql_catalog::descriptor::{Descriptor, TableId};
use sql_catalog::function::{
    Body, EvalContext, LargeObjectRequest, ParamType, SettingChange, UserFunctionCall, Volatility,
};
use sql_catalog::{CatalogPreload, system};
use sql_catalog_store::migration::may_need_respelling;
use sql_catalog_store::store::{SchemaLocks, concurrent_change};
use sql_exec::changes::TriggerCall;
use sql_exec::{BufferedWrites, OpenSet, Routines};
use sql_parse::{Parsed, Statement};
use sql_plan::{Expr, Plan};
use sql_planner::bind::{self, Arguments, Environment};
use sql_rows::OrSql;
use sql_settings::view::StatementCatalog;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::Reservation;
use sql_values::stack::GrowStack;
use sql_values::types::{Array, Datum, Names, SqlType};
use txn::db::{At, OwnWrites, Savepoint, Scope, TxnHandle};

use super::roles::authority::Definer;
use super::sequences::StatementSequences;
use super::set_config::{self, Clauses};
use super::snapshots::SnapshotSource;
use super::transaction::{OpenTxn, Outer};
use super::{SessionContext, StatementContext};
use crate::boxed::pin_in_place;
use crate::call_state::Location;
use crate::plan_cache::Shape;
use crate::respelling::{bind_respelled, may_mend};
use nested::Wanted;
pub(crate) use sql_result::columns_of;
pub use sql_result::is_row;
use sql_result::{PausedSet, ResultShape, UntypedRows};

/// Maximum call depth. Each wait of the innermost call unwinds and rebuilds the stack of all levels,
/// so the time of a recursion that reads tables grows with the square of its depth.
const MAX_CALLS: usize = 400;
/// The stack and futures of one call, roughly.
const CALL_BYTES: usize = 512 << 10;
/// The node is charged for this many levels at once.
const CHARGED_CALLS: usize = 20;

/// The statements of a function.
pub fn statements_of(routine: &RoutineDescriptor) -> SqlResult<Vec<Parsed>> {
    // Positions in the body do not apply to the caller's text.
    bind::statements_of(routine).map_err(|error| SqlError { position: None, ..error })
}

/// Fails with 22P06 if a function body or dynamic SQL has a string that `backslash_quote` forbids.
pub fn check_quotes(cx: &StatementContext<'_>, text: &str) -> SqlResult<()> {
    const NAME: &str = "backslash_quote";
    let setting = || cx.open.assignments.shown(NAME).or_else(|| cx.session.settings.get(NAME));
    if !text.contains("\\'") || setting().as_deref() != Some("off") {
        return Ok(());
    }
    sql_parse::forbid_backslash_quote(text).map_err(|error| SqlError { position: None, ..error })
}

/// The query of a statement; 0A000 if it is something else.
pub fn query_of(statement: &Parsed) -> SqlResult<&sql_parse::Query> {
    match &statement.statement {
        Statement::Query(query) => Ok(query),
        _ => Err(nested::refusal(statement)),
    }
}

/// The names by which its statements may use a function's arguments.
pub fn arguments_of(name: &str, routine: &RoutineDescriptor) -> Arc<Arguments> {
    let names = routine.inputs().map(|input| input.name.clone()).collect();
    Arc::new(Arguments { function: name.to_owned(), names, ..Arguments::default() })
}

/// The number of nested calls, and the rules for the statements of the innermost one.
#[derive(Clone, Copy, Default)]
pub(crate) struct Depth {
    all: usize,
    /// The number of nested trigger calls.
    pub(crate) triggers: i32,
    /// The function is a trigger's, whose calls for further rows follow at once.
    pub(crate) is_repeated: bool,
    /// The function is STABLE or IMMUTABLE.
    pub(crate) is_read_only: bool,
    /// For such a function, the transaction's writes that the calling statement sees.
    pub(crate) pin: Option<OwnWrites>,
    /// Where the next statement gets its snapshot at READ COMMITTED.
    pub(crate) snapshot: SnapshotSource,
    /// Whether the client's statement can restart, if a plan or its triggers have made the call.
    pub(crate) may_restart: Option<bool>,
    /// The call is part of code that decides which rows a historical read may see (GUARDS-2).
    pub(crate) is_in_guard: bool,
}

impl Depth {
    /// True within a function or trigger.
    pub(crate) fn is_nested(&self) -> bool {
        self.all > 0
    }

    /// Adds a call level, or fails with 54001 at the limit.
    pub(crate) fn deeper(self, is_trigger: bool) -> SqlResult<Depth> {
        if self.all < MAX_CALLS {
            return Ok(Depth {
                all: self.all + 1,
                triggers: self.triggers + i32::from(is_trigger),
                is_repeated: false,
                is_read_only: false,
                pin: None,
                snapshot: SnapshotSource::Transaction,
                may_restart: self.may_restart,
                is_in_guard: self.is_in_guard,
            });
        }
        let text = "stack depth limit exceeded";
        Err(SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, text)
            .detail(format!("A function was called within {MAX_CALLS} others.")))
    }

    /// Charges a deep recursion to the node's memory. The call at this level holds the result.
    pub(crate) fn reserve(&self, session: &SessionContext<'_>) -> SqlResult<Option<Reservation>> {
        // A shallow call must not fail because others have filled the node.
        if self.all <= 100 || self.all % CHARGED_CALLS != 1 {
            return Ok(None);
        }
        let mut held = session.engine.memory.statement(usize::MAX).reserve();
        held.grow(CHARGED_CALLS * CALL_BYTES).map_err(|_| {
            SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
                .detail(format!("The node has no memory for {} nested calls.", self.all))
        })?;
        Ok(Some(held))
    }
}

/// The context for a statement's function calls.
pub(crate) struct StatementRoutines<'a> {
    pub(crate) session: &'a SessionContext<'a>,
    pub(crate) outer: &'a Outer<'a>,
    /// The enclosing function calls.
    pub(crate) calls: Depth,
    /// The calling statement.
    pub(crate) plan: &'a Plan,
    pub(crate) sequences: &'a StatementSequences<'a>,
    pub(crate) schema_locks: tokio::sync::Mutex<&'a mut SchemaLocks>,
    pub(crate) inner: Mutex<Progress>,
    pub(crate) has_changed_settings: AtomicBool,
    /// The client's statement can still restart.
    pub(crate) may_restart: AtomicBool,
}

/// The state that a statement keeps between its calls.
#[derive(Default)]
pub(crate) struct Progress {
    open: Option<Box<OpenTxn>>,
    /// Taken before the first call. It preserves the row versions that the statement still reads.
    savepoint: Option<Savepoint>,
}

/// The target of a call.
enum CallTarget<'c> {
    Written(UserFunctionCall),
    /// A set-returning function in a select list.
    Set(&'c mut OpenSet),
    /// A trigger function, which returns a row or nothing.
    Trigger(TriggerCall<'c>),
    Setting(SettingChange),
    LargeObject(LargeObjectRequest),
}

/// A borrowed transaction, returned on drop (ROUTINES-1).
struct BorrowedTxn<'t> {
    /// Meanwhile holds the placeholder of `open`.
    txn: Scope<'t, TxnHandle, (OwnWrites, At)>,
    open: &'t mut OpenTxn,
    /// The writes that the calling statement sees.
    pin: OwnWrites,
}

impl<'t> BorrowedTxn<'t> {
    fn new(txn: &'t mut TxnHandle, open: &'t mut OpenTxn) -> Self {
        // The calling statement must not see the function's writes, which the function itself does.
        txn.pin();
        let pin = txn.writes().visible;
        let mut txn = txn.with((OwnWrites::ALL, At::Transaction));
        std::mem::swap(&mut *txn, &mut *open.txn);
        BorrowedTxn { txn, open, pin }
    }
}

impl Drop for BorrowedTxn<'_> {
    fn drop(&mut self) {
        std::mem::swap(&mut *self.txn, &mut *self.open.txn);
    }
}

impl StatementRoutines<'_> {
    /// Returns the transaction state accumulated by the calls, if any ran.
    pub(crate) fn end(self, txn: &mut TxnHandle) -> Option<Box<OpenTxn>> {
        let progress = self.inner.into_inner().unwrap_or_else(PoisonError::into_inner);
        if let Some(savepoint) = progress.savepoint {
            txn.unpin();
            // The statement may already have released an earlier savepoint, and this one with it.
            drop(txn.release(savepoint));
        }
        progress.open
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn run(
        &self,
        txn: &mut TxnHandle,
        called: CallTarget<'_>,
        mut unwritten: Option<&mut BufferedWrites>,
    ) -> SqlResult<Vec<Datum>> {
        let mut calls = self.calls.deeper(matches!(called, CallTarget::Trigger(..)))?;
        let _stack = calls.reserve(self.session)?;
        calls.may_restart = Some(self.may_restart.load(Ordering::Relaxed));
        let mut inner = {
            let mut progress = self.progress();
            if progress.savepoint.is_none() {
                progress.savepoint = Some(txn.savepoint().or_sql()?);
            }
            progress.open.take().unwrap_or_else(|| {
                let mut open = OpenTxn::within(self.session.engine, self.outer);
                open.active_tables.extend(schema_change::tables_of(self.plan));
                open
            })
        };
        let mut schema_locks = self.schema_locks.lock().await;
        if let Some(unwritten) = unwritten.as_deref_mut() {
            unwritten.know_reads(self.plan.tables.iter().map(|(id, _)| *id));
            inner.unwritten = Some(std::mem::take(unwritten));
        }
        let latest_setting = self.outer.assignments.latest();
        let values = {
            let lent = BorrowedTxn::new(txn, &mut inner);
            calls.pin = Some(lent.pin);
            calls.snapshot = SnapshotSource::Caller;
            let mut cx = StatementContext {
                calls,
                ..StatementContext::new(*self.session, lent.open, &mut schema_locks)
            };
            match called {
                CallTarget::Written(call) => cx.run_written(call, None).await,
                CallTarget::Set(set) => match set.call.take() {
                    Some(call) => Box::pin(cx.run_written(call, Some(set))).await,
                    None => Box::pin(sql_result::next_value(&mut cx, set)).await,
                },
                CallTarget::LargeObject(request) => {
                    Box::pin(super::large_objects::run(&mut cx, request)).await.map(|it| vec![it])
                }
                CallTarget::Setting(change) => {
                    set_config::assign(&mut cx, change).await.map(|value| vec![Datum::text(value)])
                }
                CallTarget::Trigger(firing) => {
                    cx.run_trigger(&firing, &mut || None).await.map(|value| vec![value])
                }
            }
        };
        if let (Some(place), Some(unwritten)) = (unwritten, inner.unwritten.take()) {
            *place = unwritten;
        }
        if inner.catalog.has_nested_change() {
            self.sequences.note_changes(&inner.catalog);
        }
        let mut loaded = Ok(());
        if values.is_ok() && inner.catalog.has_nested_change() {
            // The statement's later expressions look objects up in the changed catalog.
            let lent = BorrowedTxn::new(txn, &mut inner);
            loaded = Box::pin(lent.open.catalog.load(&mut lent.open.txn, self.plan.looks_up)).await;
        }
        self.progress().open = Some(inner);
        let values = loaded.and(values)?;
        if self.outer.assignments.latest() != latest_setting {
            self.has_changed_settings.store(true, Ordering::Relaxed);
        }
        Ok(values)
    }
}

impl Routines for StatementRoutines<'_> {
    fn call<'f>(
        &'f self,
        txn: &'f mut TxnHandle,
        call: UserFunctionCall,
        unwritten: Option<&'f mut BufferedWrites>,
    ) -> BoxFuture<'f, SqlResult<Vec<Datum>>> {
        Box::pin(GrowStack::with(move || self.run(txn, CallTarget::Written(call), unwritten)))
    }

    fn next_of_set<'f>(
        &'f self,
        txn: &'f mut TxnHandle,
        set: &'f mut OpenSet,
        unwritten: Option<&'f mut BufferedWrites>,
    ) -> BoxFuture<'f, SqlResult<Vec<Datum>>> {
        Box::pin(GrowStack::new(self.run(txn, CallTarget::Set(set), unwritten)))
    }

    fn set_config<'f>(
        &'f self,
        txn: &'f mut TxnHandle,
        change: SettingChange,
    ) -> BoxFuture<'f, SqlResult<Datum>> {
        Box::pin(async move {
            Ok(self.run(txn, CallTarget::Setting(change), None).await?.pop().unwrap_or(Datum::Null))
        })
    }

    fn large_object<'f>(
        &'f self,
        txn: &'f mut TxnHandle,
        request: LargeObjectRequest,
    ) -> BoxFuture<'f, SqlResult<Datum>> {
        Box::pin(async move {
            let mut values = self.run(txn, CallTarget::LargeObject(request), None).await?;
            Ok(values.pop().unwrap_or(Datum::Null))
        })
    }

    fn emit_message<'f>(
        &'f self,
        txn: &'f mut TxnHandle,
        message: sql_catalog::function::LogicalMessage,
    ) -> BoxFuture<'f, SqlResult<Datum>> {
        let is_read_only = self.outer.modes.read_only;
        Box::pin(super::slots::emit_message(self.session.engine, txn, message, is_read_only))
    }

    fn transaction_id(&self, began: txn::Timestamp) -> BoxFuture<'_, SqlResult<u64>> {
        let session = self.session;
        let is_read_only = self.outer.modes.read_only;
        let assigned = session.resources.transaction_id.assign(session.engine, began, is_read_only);
        Box::pin(async { Ok(assigned.await) })
    }

    fn current_snapshot<'f>(
        &'f self,
        txn: &'f mut TxnHandle,
    ) -> BoxFuture<'f, SqlResult<Vec<u64>>> {
        Box::pin(self.session.resources.transaction_id.snapshot(self.session.engine, txn))
    }

    fn status_of(&self, id: u64) -> BoxFuture<'_, SqlResult<Datum>> {
        Box::pin(super::transaction_id::status(self.session.engine, id))
    }

    fn note_sent_rows(&self) {
        self.may_restart.store(false, Ordering::Relaxed);
    }

    fn has_changed_settings(&self) -> bool {
        self.has_changed_settings.load(Ordering::Relaxed)
    }

    fn with_current_settings(&self, eval: EvalContext<'_>, run: &mut dyn FnMut(EvalContext<'_>)) {
        let Ok(Some(settings)) = self.outer.assignments.current() else { return run(eval) };
        let present = settings.present();
        let identity = self.session.catalog_identity(present);
        let inner = self.progress().open.take();
        let changed = inner.as_ref().map(|open| &open.catalog).filter(|fork| {
            fork.has_nested_change() && self.plan.looks_up >= CatalogPreload::Objects
        });
        let catalog = StatementCatalog::new(changed.unwrap_or(self.outer.catalog), identity);
        run(EvalContext {
            time_zone: &present.time_zone,
            style: present.style,
            catalog: &catalog,
            ..eval
        });
        drop(catalog);
        self.progress().open = inner;
    }

    fn fire<'f>(
        &'f self,
        txn: &'f mut TxnHandle,
        firing: TriggerCall<'f>,
        unwritten: &'f mut BufferedWrites,
    ) -> BoxFuture<'f, SqlResult<Option<Vec<Datum>>>> {
        Box::pin(GrowStack::with(move || async move {
            let given = self.run(txn, CallTarget::Trigger(firing), Some(unwritten)).await?.pop();
            Ok(match given {
                Some(Datum::Record(values)) => Some(values.to_vec()),
                _ => None,
            })
        }))
    }
}

/// Calls a function between two statements of another one. `view` has the writes and the snapshot
/// that it sees unless it is volatile.
pub(crate) fn call_within<'f>(
    cx: &'f mut StatementContext<'_>,
    call: UserFunctionCall,
    view: (Option<OwnWrites>, SnapshotSource),
) -> GrowStack<'f, SqlResult<Datum>> {
    GrowStack::with(move || async move {
        let mut cx = cx.as_role(None);
        cx.calls = Depth { pin: view.0, snapshot: view.1, ..cx.calls.deeper(false)? };
        let _stack = cx.calls.reserve(&cx.session)?;
        Ok(cx.run_written(call, None).await?.into_iter().next().unwrap_or(Datum::Null))
    })
}

impl StatementContext<'_> {
    /// Runs a user-defined function and returns its results. With `set`, it may return only the
    /// first, and leave its state there.
    async fn run_written(
        mut self,
        call: UserFunctionCall,
        set: Option<&mut OpenSet>,
    ) -> SqlResult<Vec<Datum>> {
        let Body::UserFunction(ref written) = call.function.body else {
            return Err(SqlError::internal("a function without statements"));
        };
        if sql_catalog::function::CROSSTAB.contains(&call.function.oid) {
            for argument in &call.args {
                if let Datum::Text(text) = argument {
                    check_quotes(&self, text)?;
                }
            }
            return Box::pin(crosstab::run(&mut self, &call)).await;
        }
        let id = TableId(written.group);
        let group = self.open.catalog.descriptor_by_id(&mut self.open.txn, id).await?;
        if matches!(
            call.function.result,
            ParamType::Exact(SqlType::Trigger | SqlType::EventTrigger)
        ) {
            let text = "trigger functions can only be called as triggers";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
        }
        let found =
            group.as_ref().and_then(|group| Some((group, group.routine(call.function.oid)?)));
        // Another transaction may have dropped, moved or redefined the function since it was planned.
        let is_outdated = found.is_none_or(|(_, routine)| {
            let is_volatile = call.function.volatility == Volatility::Volatile;
            routine.strict && !call.function.strict
                || is_volatile && routine.writes && !written.writes
        });
        if is_outdated && !self.open.catalog.is_changed(id) {
            return Err(concurrent_change());
        }
        let (group, routine) = found.ok_or_else(|| {
            let text = format!("function {} does not exist any more", call.function.name);
            SqlError::new(SqlState::UNDEFINED_FUNCTION, text)
        })?;
        let pin = self.calls.pin;
        let snapshot = self.calls.snapshot;
        // The caller's privilege may have been checked before the function became SECURITY DEFINER.
        let definer = self.enter_routine(group, routine).await?.filter(|_| written.is_definer);
        // The function may have become VOLATILE since this statement or cursor was planned.
        if call.function.volatility != Volatility::Volatile || routine.writes && !written.writes {
            self.calls.is_read_only = true;
            self.calls.pin = pin;
            self.calls.snapshot = snapshot;
        }
        let mut cx = self.as_role(definer.as_ref());
        let _clauses = Clauses::apply(&mut cx, &routine.settings).await?;
        let row_domain = sql_result::row_domain(routine, &call);
        let mut values = match routine.language {
            Language::Sql => {
                let respelled = match routine.is_bound && may_need_respelling(group, &routine.text)
                {
                    true => Box::pin(cx.respelled(group, routine)).await?,
                    false => None,
                };
                let routine = respelled.as_deref().unwrap_or(routine);
                cx.arguments = Some(arguments_of(&call.function.name, routine));
                // SET clauses and the check below end with this request, so later rows would miss them.
                let set = set.filter(|_| routine.settings.is_empty() && row_domain.is_none());
                Box::pin(cx.run_statements(routine, &call, set)).await?
            }
            Language::Procedural => pin_in_place(|| cx.run_procedural(routine, &call)).await?,
        };
        if let Some(domain) = row_domain {
            Box::pin(sql_result::check_rows(&mut cx, &call, domain, &values)).await?;
        }
        // A last statement without rows gives NULL, which is still a row in FROM.
        if values.is_empty() && !routine.is_set && !routine.is_procedure {
            values.push(Datum::Null);
        }
        Ok(values)
    }

    /// Returns a function of an earlier release with the body that the migration would store, if that
    /// differs. A failed statement could not be respelled, because earlier ones may have had effects.
    async fn respelled(
        &mut self,
        group: &Descriptor,
        routine: &RoutineDescriptor,
    ) -> SqlResult<Option<Box<RoutineDescriptor>>> {
        let at = group.routines().iter().position(|it| it.oid == routine.oid).unwrap_or_default();
        let bind =
            |env: &Environment<'_>| bind_respelled(group, Site::Body(at), &routine.text, env);
        match self.bind_with(&[], bind).await {
            Ok((bound, is_respelled)) => Ok(is_respelled
                .then(|| Box::new(RoutineDescriptor { text: bound.text, ..routine.clone() }))),
            // The statement that has this error raises it, if the call gets that far.
            Err(error) if may_mend(&error) || error.state == SqlState::FEATURE_NOT_SUPPORTED => {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Applies a function's volatility, and returns its owner if it is SECURITY DEFINER.
    pub(crate) async fn enter_routine(
        &mut self,
        group: &Descriptor,
        routine: &RoutineDescriptor,
    ) -> SqlResult<Option<Definer>> {
        if !routine.is_bound {
            check_quotes(self, &routine.text)?;
        }
        if self.open.past().is_some() {
            self.calls.is_in_guard |= self.open.call_state.lock().guards.contains(&routine.oid);
        }
        self.calls.is_read_only = routine.volatility != Volatility::Volatile;
        if !self.calls.is_read_only {
            self.calls.pin = None;
            self.calls.snapshot = SnapshotSource::Transaction;
        }
        match routine.is_definer() {
            true => self.definer(group.rights.of_routine(routine.oid).owner).await.map(Some),
            false => Ok(None),
        }
    }

    async fn run_statements(
        &mut self,
        routine: &RoutineDescriptor,
        call: &UserFunctionCall,
        set: Option<&mut OpenSet>,
    ) -> SqlResult<Vec<Datum>> {
        let statements = statements_of(routine)?;
        let gives_nothing = routine.result == ParamType::Exact(SqlType::Void);
        let (last, before) = match statements.split_last() {
            Some((last, before)) if !gives_nothing => (Some(last), before),
            _ => (None, statements.as_slice()),
        };
        let frame = self.open.call_state.push(Location::Sql(call.function.clone(), 1));
        for (statement, next) in before.iter().zip(2..) {
            let done = nested::run(
                self,
                statement,
                Shape::Plain,
                (&call.types, &call.args),
                Wanted::Count,
            )
            .await;
            done.map_err(|error| frame.locate(error))?;
            frame.move_to(Location::Sql(call.function.clone(), next));
        }
        let Some(last) = last else { return Ok(vec![Datum::Null]) };
        let wanted = match (routine.is_set, &set) {
            (true, Some(_)) => Wanted::Fetched,
            (true, None) => Wanted::All,
            (false, _) => Wanted::First(1),
        };
        self.run_last(last, call, wanted, set).await.map_err(|error| frame.locate(error))
    }

    /// Runs the statement whose rows are the result of a SQL function.
    async fn run_last(
        &mut self,
        last: &Parsed,
        call: &UserFunctionCall,
        wanted: Wanted,
        set: Option<&mut OpenSet>,
    ) -> SqlResult<Vec<Datum>> {
        nested::check_allowed(self, last)?;
        let settings = set_config::current(self).await?;
        let settings = settings.as_deref();
        let (plan, names) = set_config::using(self, settings).plan_of_result(last, call).await?;
        let untyped = match (plan.columns.as_slice(), &names) {
            ([only], None) if only.ty == SqlType::Record => {
                UntypedRows::of(only, call, self.result_type(call).await?)
            }
            _ => None,
        };
        // Rows that are fetched later would miss the conversion.
        let wanted = if untyped.is_some() && set.is_some() { Wanted::All } else { wanted };
        let mut outcome =
            nested::run_plan(self, settings, query_of(last)?, plan, &call.args, wanted).await?;
        if let Some(untyped) = untyped {
            Box::pin(untyped.convert(self, &mut outcome.rows)).await?;
        }
        let shape = ResultShape {
            types: outcome.columns().iter().map(|column| column.ty).collect(),
            names,
            is_scalar: matches!(call.result.as_slice(), [ty] if !is_row(*ty)),
        };
        let (Some(rest), Some(set)) = (outcome.rest, set) else {
            return Ok(outcome.rows.into_iter().map(|row| shape.value(row)).collect());
        };
        set.state = Some(Box::new(PausedSet { shape, rest, given: 0 }));
        Box::pin(sql_result::next_value(self, set)).await
    }

    /// Returns the type of a call's result. A table's row type has the table's current columns.
    pub(crate) async fn result_type(&mut self, call: &UserFunctionCall) -> SqlResult<SqlType> {
        self.present_row_type(sql_result::declared_type(call)).await
    }

    /// Returns the present version of a table's row type. Any other type stays as it is.
    pub(crate) async fn present_row_type(&mut self, ty: SqlType) -> SqlResult<SqlType> {
        if let SqlType::Composite(row) = ty
            && let Some((id, _)) = system::table_of_row_type(row.oid())
            && id >= FIRST_USER_OID
            && let Some(table) =
                self.open.catalog.table_by_id(&mut self.open.txn, TableId(id)).await?
        {
            return system::type_of_rows(&table);
        }
        Ok(ty)
    }

    /// Plans the last statement. Also returns field names if its columns form the result row.
    async fn plan_of_result(
        &mut self,
        statement: &Parsed,
        call: &UserFunctionCall,
    ) -> SqlResult<(Arc<Plan>, Option<Names>)> {
        let query = query_of(statement)?;
        let function = &call.function;
        let source = (query, statement.text.as_str());
        let args = (&call.types[..], &call.args[..]);
        let result = self.result_type(call).await?;
        if !is_row(result) {
            let shape = Shape::As(vec![result.uncollated()]);
            return Ok((self.plan_run(source, args, shape).await?, None));
        }
        let plan = self.plan_run(source, args, Shape::Plain).await?;
        let is_whole = matches!(plan.columns.as_slice(), [only] if is_row(only.ty));
        if is_whole {
            plan.columns[0].ty.check_field_positions(result)?;
            return Ok((plan, None));
        }
        let declared: Option<Names> = match (result.underlying(), &function.body) {
            (SqlType::Composite(ty), _) => {
                Some(ty.get().fields.iter().map(|field| Arc::from(&*field.name)).collect())
            }
            (_, Body::UserFunction(written)) if !function.columns.is_empty() => {
                Some(written.columns.iter().map(|name| Arc::from(name.as_str())).collect())
            }
            _ => None,
        };
        let own = || plan.columns.iter().map(|column| Arc::from(column.name.as_str())).collect();
        let names = declared.unwrap_or_else(own);
        match columns_of(call, result) {
            Some(types) => {
                let shape = Shape::As(types);
                let plan = self.plan_run(source, args, shape).await?;
                Ok((plan, Some(names)))
            }
            None => Ok((plan, Some(names))),
        }
    }

    /// Casts a value.
    pub(crate) async fn cast(
        &mut self,
        value: Datum,
        from: SqlType,
        to: SqlType,
    ) -> SqlResult<Datum> {
        let is_same = from == to && !from.has_other_domain_than(to);
        if is_same || value.is_null() && !matches!(to, SqlType::Domain(_)) {
            return Ok(value);
        }
        if let (Datum::Record(values), SqlType::Record, SqlType::Composite(row)) =
            (&value, from, to.underlying())
            && values.len() == row.get().fields.len()
        {
            let mut fields = values.to_vec();
            let row = row.get();
            for (value, field) in fields.iter_mut().zip(row.fields.iter()) {
                *value = Box::pin(self.cast(value.clone(), value.natural_type(), field.ty)).await?;
            }
            return Box::pin(self.cast(row.row(fields), to.underlying(), to)).await;
        }
        if let (Datum::Array(items), Some(SqlType::Record), Some(element)) =
            (&value, from.element(), to.element().filter(|ty| is_row(*ty)))
            && element != SqlType::Record
        {
            let mut rows = Vec::with_capacity(items.len());
            for item in items.iter() {
                self.session.interrupt.spend(1)?;
                rows.push(Box::pin(self.cast(item.clone(), SqlType::Record, element)).await?);
            }
            let rows = Datum::Array(Array::shaped(rows, items.dimensions(1).into_owned())?);
            return Box::pin(self.cast(rows, to.underlying(), to)).await;
        }
        // The binder converts only a row constructor to a row type.
        let from = if value.is_null() { SqlType::Unknown } else { from };
        let bind = |environment: &Environment<'_>| {
            bind::bind_cast(Expr::Const(value.clone(), from), to, environment)
        };
        let settings = self.open.assignments.current()?;
        let mut cx = set_config::using(self, settings.as_deref());
        let cast = cx.bind_with(&[], bind).await?;
        cx.value_of(cast, to).await
    }
}
