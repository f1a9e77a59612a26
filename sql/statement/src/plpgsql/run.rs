//! The interpreter's main loop, and exception handlers.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};
use sql_values::unsupported::is_outside_database;

use super::direct::{self, Direct};
use super::procedure::{self, Suspension};
use super::state::{Control, Items};
use super::{Interpreter, conditions, pace, raise};
use crate::call_state::Location;
use crate::context::routines::nested::Wanted;
use crate::context::routines::scalars::with_scalars;
use crate::plan_cache::Shape;
use crate::plpgsql_code::program::{Label, Op, Program, Variable};

/// The savepoint of a block with handlers. No client can use this name.
const SAVEPOINT: &str = "\0";

impl Interpreter<'_, '_> {
    /// Runs the program until it ends, or asks to end the transaction.
    pub(super) async fn body(&mut self) -> SqlResult<Option<Suspension>> {
        let suspension = self.run_program().await?;
        self.flush_inserts().await.map(|()| suspension)
    }

    /// Like [`Self::body`], but may leave INSERTs queued if it succeeds.
    pub(super) async fn run_program(&mut self) -> SqlResult<Option<Suspension>> {
        let program = self.instance.program.clone();
        loop {
            let error = match self.advance_program(&program).await {
                Ok(suspension) => return Ok(suspension),
                Err(error) => self.locate(error),
            };
            // A queued row's error came first (INSERTS-2). A cancelled call must not wait for it.
            if !error.state.as_str().starts_with("57") {
                self.flush_inserts().await?;
            }
            Box::pin(self.catch(&program, error)).await?;
        }
    }

    /// Records the running statement in the call stack. Only what can show the stack needs that.
    pub(super) fn mark(&mut self) {
        let place = self.instance.program.places.get(self.state.at).copied().unwrap_or((0, ""));
        if place.0 != self.place.0 || !std::ptr::eq(place.1, self.place.1) {
            self.place = place;
            let signature = self.instance.signature.clone();
            self.frame.move_to(Location::Procedural(signature, place.0, place.1));
        }
    }

    /// Adds the call stack to an error of the running statement.
    pub(super) fn locate(&mut self, error: SqlError) -> SqlError {
        self.mark();
        self.frame.locate(error)
    }

    /// Runs instructions until the first error.
    async fn advance_program(&mut self, program: &Program) -> SqlResult<Option<Suspension>> {
        let interrupt = self.cx.session.interrupt;
        while let Some(op) = program.ops.get(self.state.at) {
            pace(interrupt).await?;
            if direct::may_run(op) {
                self.follow_changes().await?;
                let state = &mut self.state;
                let bindings = &mut self.instance.bindings;
                let settings = self.settings.as_deref();
                let memory = state.held.pool().clone();
                let waits = with_scalars(self.cx, settings, &memory, &self.last_time, |scalars| {
                    Direct { state, bindings, scalars, interrupt }.run(program)
                })?;
                if !waits {
                    continue;
                }
            }
            let op = &program.ops[self.state.at];
            if self.cx.calls.is_repeated && self.last_step.is_none() {
                Box::pin(self.prepare_insert(op)).await?;
            }
            let is_queued = self.queue_insert(op);
            if self.inserts.as_ref().is_some_and(|queue| !is_queued || queue.is_full()) {
                self.flush_inserts().await?;
            }
            if is_queued {
                self.state.at += 1;
                continue;
            }
            self.last_step = Some(self.state.at);
            self.mark();
            if let Op::Procedural(sql) = op {
                match Box::pin(procedure::step(self, sql)).await? {
                    None => self.state.at += 1,
                    suspension => return Ok(suspension),
                }
            } else if let Op::Leave(_) = op {
                self.end_control()?;
            } else {
                let jump = self.step(op).await?;
                self.state.at = jump.map_or(self.state.at + 1, |label| program.labels[label.0]);
            }
        }
        Ok(None)
    }

    /// Runs an instruction that may wait, and returns where it jumps.
    async fn step(&mut self, op: &Op) -> SqlResult<Option<Label>> {
        match op {
            Op::Declare(declaration) => self.declare(declaration).await?,
            Op::Operand(source) => {
                let (value, ty) = self.value(source, None).await?;
                self.state.variables.declare(&Variable::default(), ty, value)?;
            }
            Op::Assign(target, value) => self.assign(target, value).await?,
            Op::Branch(condition, jumps_if, to) => {
                return Ok((self.holds(condition).await? == *jumps_if).then_some(*to));
            }
            Op::Count(count, next) => {
                self.begin_count(&count.0, count.1.as_ref(), count.2).await?;
                return Ok(Some(*next));
            }
            Op::Query(rows, next) => return self.begin_rows(rows).await.map(|()| Some(*next)),
            Op::NextRow(targets, body) => {
                return Ok(self.next_row(targets).await?.then_some(*body));
            }
            Op::Elements(array, slice, next) => {
                return self.begin_elements(array, *slice).await.map(|()| Some(*next));
            }
            Op::NextElement(targets, body) => {
                return Ok(self.next_element(targets).await?.then_some(*body));
            }
            Op::Cursor(opened, declares, next) => {
                Box::pin(self.begin_cursor_loop(&opened.0, &opened.1, *declares)).await?;
                return Ok(Some(*next));
            }
            Op::NextFetched(targets, body) => {
                return Ok(self.next_fetched(targets).await?.then_some(*body));
            }
            Op::Guard(_) => {
                self.cx.open.savepoint(SAVEPOINT, self.cx.session.settings.save())?;
                self.state
                    .controls
                    .push(Control::Guard(self.state.at, self.state.variables.count()));
            }
            Op::Return(value) => self.state.returned = Some(self.returned(value).await?),
            Op::ReturnNext(value) => self.return_next(value.as_ref()).await?,
            Op::ReturnQuery(rows) => Box::pin(self.return_query(rows)).await?,
            Op::Raise(raise) => Box::pin(self.raise(&raise.0, &raise.1, &raise.2)).await?,
            Op::Assert(assert) => self.assert(&assert.0, assert.1.as_ref()).await?,
            Op::Perform(query) => {
                let count = self.query(query, Shape::Plain, Wanted::Count).await?.count;
                self.set_row_count(count);
            }
            Op::Sql(sql) => self.sql(sql).await?,
            Op::Execute(it) => Box::pin(self.execute(&it.0, &it.1, it.2.as_ref())).await?,
            Op::Diagnostics(is_stacked, items) => {
                Box::pin(self.diagnostics(*is_stacked, items)).await?;
            }
            Op::Open(opened, scrolls) => {
                Box::pin(self.open(&opened.0, &opened.1, *scrolls)).await?
            }
            Op::Fetch(it, targets) => Box::pin(self.fetch(&it.0, &it.1, targets)).await?,
            Op::Close(cursor) => self.close(cursor.variable.slot, &cursor.variable.name)?,
            Op::Fail(error) => return Err(SqlError::clone(error)),
            Op::Jump(_) | Op::Leave(_) | Op::NextCount(_) | Op::Procedural(_) => {
                return Err(SqlError::internal("an instruction in the wrong place"));
            }
        }
        Ok(None)
    }

    /// Ends the innermost statement, which has a savepoint or a cursor.
    fn end_control(&mut self) -> SqlResult<()> {
        match self.state.controls.pop() {
            Some(Control::Guard(..)) => self.cx.open.release(SAVEPOINT).map(drop),
            Some(Control::Loop(Items::Cursor(own), was_run)) => {
                self.state.set_found(was_run);
                self.end_cursor_loop(*own)
            }
            _ => Err(SqlError::internal("expected a block with handlers or a cursor")),
        }
    }

    /// Continues at the innermost handler for an error, or returns the error.
    async fn catch(&mut self, program: &Program, mut error: SqlError) -> SqlResult<()> {
        while let Some(control) = self.state.controls.pop() {
            match control {
                Control::Guard(at, slots) => match self.handle(program, at, slots, error).await {
                    Ok(()) => return Ok(()),
                    Err(unhandled) => error = unhandled,
                },
                Control::Handler(outer) => self.state.caught = outer,
                Control::Loop(..) => {}
            }
        }
        Err(error)
    }

    /// Rolls back the block that began at instruction `at`, if it handles an error (PLPGSQL-2).
    async fn handle(
        &mut self,
        program: &Program,
        at: usize,
        slots: usize,
        error: SqlError,
    ) -> SqlResult<()> {
        let Op::Guard(handlers) = &program.ops[at] else { return Err(error) };
        let is_refusal = raise::is_refusal(&error);
        let fits = |condition: &String| {
            !(is_refusal && condition == "others")
                && conditions::catches(condition, error.state.as_str())
        };
        // Code for hosted PostgreSQL expects 42501 for the server's files. The error has 0A000,
        // like that of any missing feature, and a handler for that code comes first.
        let expects_denial = |condition: &String| {
            is_outside_database(&error)
                && condition != "others"
                && conditions::catches(condition, SqlState::INSUFFICIENT_PRIVILEGE.as_str())
        };
        let handler = handlers.iter().find(|(conditions, _)| conditions.iter().any(fits));
        let handler = handler.or_else(|| {
            handlers.iter().find(|(conditions, _)| conditions.iter().any(expects_denial))
        });
        let Some((_, start)) = handler.filter(|_| !error.is_retryable()) else {
            // An enclosing block must roll back to its own savepoint. If the release fails, the
            // transaction has ended and `error` says why.
            drop(self.cx.open.release(SAVEPOINT));
            return Err(error);
        };
        // The rollback may undo definitions and settings, and gives up leases.
        self.latest_change = None;
        self.cx.open.rollback_to(SAVEPOINT).await?;
        self.cx.open.release_denied(&error, self.cx.schema_locks);
        self.cx.open.release(SAVEPOINT)?;
        let state = &mut self.state;
        state.variables.truncate(slots);
        let ty = state.variables.collated(SqlType::Text)?;
        state.variables.push(ty, Datum::text(error.state.as_str()));
        state.variables.push(ty, Datum::text(error.message.as_str()));
        state.controls.push(Control::Handler(state.caught.replace(Box::new(error))));
        state.at = program.labels[start.0];
        state.returned = None;
        Ok(())
    }
}
