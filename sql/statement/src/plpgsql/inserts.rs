//! Runs consecutive executions of one INSERT, in a loop or a row trigger, as one statement.
//!
//! - INSERTS-1. An execution is queued only if the last instruction that could use the transaction
//!   was the same INSERT. That one has checked the plan and acquired its tables. A trigger
//!   with further rows does both in advance, and so queues its first execution too.
//! - INSERTS-2. The queue runs before any other such instruction, before an error is raised, and
//!   before the call ends. Nothing can therefore miss a queued row, or its error.
//! - INSERTS-3. A block with handlers queues nothing, because a handler would see the assignments
//!   that followed the failed INSERT.

use std::sync::Arc;

use sql_plan::Plan;
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::Interpreter;
use super::plans::Fragment;
use super::state::Control;
use crate::boxed::pin_in_place;
use crate::call_state::Location;
use crate::context::routines::nested::{self, Wanted};
use crate::plan_cache::Shape;
use crate::plpgsql_code::program::Op;

/// The queue runs once its parameters take this much memory.
const MAX_BYTES: usize = 64 << 10;
/// Bounds the sequence values that the successors of a failed row use up.
const MAX_ROWS: usize = 128;

/// The queued executions of an INSERT.
pub(super) struct Inserts {
    /// Its instruction.
    at: usize,
    text: Arc<str>,
    plan: Arc<Plan>,
    /// `width` values for each execution.
    params: Vec<Datum>,
    width: usize,
    bytes: usize,
}

impl Inserts {
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= MAX_BYTES || self.params.len() >= MAX_ROWS * self.width
    }
}

impl Interpreter<'_, '_> {
    /// Checks the plan of the current instruction, if it is an INSERT to queue (INSERTS-1).
    pub(super) async fn prepare_insert(&mut self, op: &Op) -> SqlResult<()> {
        let Op::Sql(sql) = op else { return Ok(()) };
        let source = &sql.source;
        let bound = self.instance.bindings.sites[source.site].bound.as_deref();
        // With INTO or in a STABLE function, it must run to report its error.
        let is_allowed = sql.into.is_none() && !self.cx.calls.is_read_only;
        if is_allowed && bound.is_some_and(|it| it.is_independent_insert) {
            self.mark();
            let frame = self.cx.open.call_state.push(Location::Statement(source.text.clone()));
            let plan = self.plan(Fragment::Source(source), &Shape::Plain).await;
            if plan.as_ref().is_err_and(|error| self.may_name_dropped(error)) {
                return Ok(());
            }
            plan.map_err(|error| frame.locate(error))?;
            self.last_step = Some(self.state.at);
        }
        Ok(())
    }

    /// Queues the current instruction, or returns false if it must run now.
    pub(super) fn queue_insert(&mut self, op: &Op) -> bool {
        let (Op::Sql(sql), state) = (op, &mut self.state) else { return false };
        if self.last_step != Some(state.at)
            || state.controls.iter().any(|it| matches!(it, Control::Guard(..)))
        {
            return false;
        }
        let source = &sql.source;
        let variables = &mut state.variables;
        let width = self.instance.program.width(source.scope).max(1);
        let bound = self.instance.bindings.candidate(source.site, None, variables.types());
        let Some(bound) = bound.filter(|it| it.is_independent_insert) else { return false };
        let Some(plan) = &bound.plan else { return false };
        let at = state.at;
        let text = &source.text;
        let queue = self.inserts.get_or_insert_with(|| Inserts {
            at,
            text: text.clone(),
            plan: plan.clone(),
            params: Vec::with_capacity(width * MAX_ROWS / 4),
            width,
            bytes: 0,
        });
        let first = queue.params.len();
        queue.params.resize(first + width, Datum::Null);
        queue.bytes += width * size_of::<Datum>();
        for input in &bound.inputs {
            queue.params[first + input.slot] = variables.get(input.of).clone();
            queue.bytes += variables.bytes(input.of);
        }
        self.count = 1;
        state.set_found(true);
        true
    }

    /// Runs the queued executions (INSERTS-2).
    pub(super) async fn flush_inserts(&mut self) -> SqlResult<()> {
        let Some(Inserts { at, text, plan, params, width, .. }) = self.inserts.take() else {
            return Ok(());
        };
        let current = std::mem::replace(&mut self.state.at, at);
        self.mark();
        self.state.at = current;
        let frame = self.cx.open.call_state.push(Location::Statement(text));
        let cx = &mut *self.cx;
        let settings = self.settings.as_deref();
        let params = &params[..];
        let run =
            pin_in_place(|| nested::run_allowed(cx, settings, plan, params, Wanted::Each(width)));
        run.await.map(drop).map_err(|error| frame.locate(error))
    }
}
