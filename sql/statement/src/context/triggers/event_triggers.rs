//! Calls the functions of event triggers.

use std::sync::Arc;

use sql_catalog::descriptor::TableId;
use sql_catalog::function::Callable;
use sql_catalog_store::store::concurrent_change;
use sql_values::error::SqlResult;
use sql_values::stack::GrowStack;
use txn::db::{OwnWrites, WithPolicy};

use crate::call_state::DdlEvent;
use crate::context::StatementContext;
use crate::context::set_config::Clauses;

impl StatementContext<'_> {
    /// Calls an event trigger's function before or after a DDL statement.
    #[txn::boxed]
    pub async fn fire_event_trigger(
        &mut self,
        function: Callable,
        event: &Arc<DdlEvent>,
    ) -> SqlResult<()> {
        let around = self.calls;
        let within = self.calls.deeper(false)?;
        let _stack = within.reserve(&self.session)?;
        // The function's statements get their own queue (TRIGGERS-1).
        let own = self.open.constraints.fork();
        let outside = std::mem::replace(&mut self.open.constraints, own);
        let arguments = self.arguments.take();
        self.calls = within;
        let outer_event = self.open.call_state.lock().event.replace(event.clone());
        let done =
            GrowStack::new(self.with_policy(OwnWrites::ALL).run_event_trigger(function, event))
                .await;
        self.open.call_state.lock().event = outer_event;
        self.calls = around;
        self.arguments = arguments;
        let own = std::mem::replace(&mut self.open.constraints, outside);
        self.open.constraints.join(own);
        done
    }

    async fn run_event_trigger(&mut self, function: Callable, event: &DdlEvent) -> SqlResult<()> {
        let id = TableId(function.group);
        let group = self.open.catalog.descriptor_by_id(&mut self.open.txn, id).await?;
        let found = group.as_ref().and_then(|group| Some((group, group.routine(function.oid)?)));
        // Another transaction has dropped or moved the function since the trigger was read.
        let (group, routine) = found.ok_or_else(concurrent_change)?;
        let definer = self.enter_routine(group, routine).await?;
        let mut cx = self.as_role(definer.as_ref());
        let _clauses = Clauses::apply(&mut cx, &routine.settings).await?;
        Box::pin(cx.run_for_event(routine, group.routine_name(), event)).await
    }
}
