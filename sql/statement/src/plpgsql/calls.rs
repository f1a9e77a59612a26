//! Calls the user-defined functions in an expression, without running the expression as a query.
//!
//! Such a query reads no table, so a volatile function can run as if its statements were the
//! caller's own. The others need the rules of `context::routines::nested`.

use sql_catalog::function::Volatility;
use sql_exec::scalar::{Attempt, Evaluation};
use sql_plan::Plan;
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;

use super::{Interpreter, pace};
use crate::context::routines::call_within;
use crate::context::routines::scalars::with_scalars;
use crate::context::set_config;
use crate::context::snapshots::SnapshotSource;
use crate::plpgsql_code::bindings::Bound;
use crate::plpgsql_code::program::Source;

impl Interpreter<'_, '_> {
    fn bound(&self, source: &Source) -> Option<&Bound> {
        self.instance.bindings.sites[source.site].bound.as_deref()
    }

    /// True if [`Self::value_with_calls`] can evaluate a source.
    pub(super) fn may_call_directly(&self, source: &Source) -> bool {
        let Some(volatility) = self.bound(source).and_then(|bound| bound.calls) else {
            return false;
        };
        let open = &*self.cx.open;
        let is_read_only = self.cx.calls.is_read_only;
        let has_own_rules = self.cx.session.identity.connected.is_unattended()
            || !open.catalog.staged.loads.is_empty()
            || self.cx.calls.pin.is_some() && !is_read_only;
        !has_own_rules
            && match volatility {
                Volatility::Volatile => !is_read_only,
                // At READ COMMITTED, a volatile caller's statement takes a snapshot for it.
                Volatility::Stable => is_read_only || !open.is_read_committed(),
                // As in PostgreSQL, it gets no snapshot of its own.
                Volatility::Immutable => true,
            }
    }

    /// Evaluates a source whose plan has been checked in this epoch.
    pub(super) async fn value_with_calls(
        &mut self,
        source: &Source,
        plan: &Plan,
    ) -> SqlResult<Datum> {
        let is_volatile = self.bound(source).and_then(|it| it.calls) == Some(Volatility::Volatile);
        let mut hidden = None;
        let mut view = (self.cx.calls.pin, self.cx.calls.snapshot);
        if !self.cx.calls.is_read_only {
            view.1 = SnapshotSource::Caller;
        }
        if !self.cx.calls.is_read_only && !is_volatile {
            // The functions see all earlier writes, and none by the functions that they call.
            self.cx.open.show_unwritten(plan)?;
            hidden = Some(self.cx.open.txn.savepoint().or_sql()?);
            view.0 = Some(self.cx.open.txn.writes().visible);
        }
        let mut evaluation = Evaluation::default();
        let bound = self.instance.bindings.sites[source.site].bound.as_deref();
        let inputs = &bound.ok_or_else(|| SqlError::internal("a plan without inputs"))?.inputs;
        let variables = &mut self.state.variables;
        let memory = self.state.held.pool();
        variables.show(inputs);
        let value = async {
            let mut settings = self.settings.clone();
            let mut latest = self.latest_change;
            loop {
                let attempt = with_scalars(
                    self.cx,
                    settings.as_deref(),
                    memory,
                    &self.last_time,
                    |scalars| scalars.attempt(plan, variables.parameters(), &mut evaluation),
                )?;
                match attempt {
                    Attempt::Done(value) => return Ok(value),
                    Attempt::Call(call) => {
                        evaluation.answer(call_within(self.cx, *call, view).await?)
                    }
                }
                pace(self.cx.session.interrupt).await?;
                // The rest of the expression sees the settings that the function has left.
                if latest != Some(self.cx.open.assignments.latest()) {
                    latest = Some(self.cx.open.assignments.latest());
                    settings = Box::pin(set_config::current(self.cx)).await?;
                }
            }
        }
        .await;
        variables.hide(inputs);
        if let Some(savepoint) = hidden {
            // A failure may already have dropped the savepoint.
            drop(self.cx.open.txn.release(savepoint));
        }
        value
    }
}
