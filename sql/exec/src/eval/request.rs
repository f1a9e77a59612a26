//! Asynchronous calls, such as sequence operations, advisory locks and user-defined functions. The
//! driver executes each once per row.
//!
//! - REQUEST-1. A result is cached per row under the call's address (as for subqueries,
//!   SUBQUERY-2), so a restarted evaluation does not repeat the call.
//! - REQUEST-2. A row's calls run from left to right, also across expressions (`op::parts`
//!   evaluates those row by row), so `currval` returns the value of the preceding `nextval`.

use std::time::Duration;

use smallvec::SmallVec;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::distribution::Slot;
use sql_catalog::descriptor::{IndexId, TableId};
use sql_catalog::function::{
    ExecutorRequest, Function, FunctionRef, RequestFn, SetRows, SizeTarget, SlotCall, SlotFunction,
    UserFunctionCall,
};
use sql_plan::Expr;
use sql_rows::{OrSql, Spans, row};
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType, snapshot_from};
use txn::db::{At, Condition, OwnWrites, bytes_in};

use super::{Evaluator, Stop, Value};
use crate::context::{OpenSet, Run};
use crate::pending::BufferedWrites;

/// Returns the address that identifies a call.
pub(super) fn address(call: &Expr) -> usize {
    std::ptr::from_ref(call).addr()
}

impl Evaluator<'_> {
    /// Returns a call's cached result, or stops with the request to execute.
    pub(super) fn request<'e>(
        &self,
        call: &'e Expr,
        function: &Function,
        body: RequestFn,
        args: &'e [Expr],
        row: &[Datum],
    ) -> Value<'e> {
        if let Some(answer) = self.answers.of_call(address(call)) {
            // `set_limit` returns the setting that it changed as a number.
            if let (Datum::Text(_), ty @ SqlType::Float4) = (answer, call.ty()) {
                return Ok(self.ctx.eval.cast(answer.clone(), SqlType::Text, ty, true)?);
            }
            return Ok(answer.clone());
        }
        let args = args.iter().map(|arg| self.eval(arg, row));
        let args = args.collect::<Result<SmallVec<[Datum; 2]>, _>>()?;
        if function.strict && args.iter().any(Datum::is_null) {
            return Ok(Datum::Null);
        }
        Err(Stop::Request(call, body(&self.ctx.eval, &args)?))
    }

    /// Evaluates a built-in call whose value may change between two evaluations. An expression
    /// is evaluated again after each wait, and must then see the first value.
    pub(super) fn call_once<'e>(
        &self,
        call: &'e Expr,
        function: &Function,
        args: &'e [Expr],
        row: &[Datum],
    ) -> Value<'e> {
        if let Some(value) = self.answers.of_call(address(call)) {
            return Ok(value.clone());
        }
        let value = self.call(function, args, row)?;
        if let Some(evaluated) = self.evaluated {
            evaluated.borrow_mut().push((address(call), value.clone()));
        }
        Ok(value)
    }

    /// Returns a user-defined function's cached result, or stops with a request to call it.
    pub(super) fn written<'e>(
        &self,
        call: &'e Expr,
        function: &FunctionRef,
        args: &'e [Expr],
        ty: SqlType,
        row: &[Datum],
    ) -> Value<'e> {
        if let Some(answer) = self.answers.of_call(address(call)) {
            return Ok(answer.clone());
        }
        let types = args.iter().map(Expr::ty).collect();
        let args = self.all(args, row)?;
        if function.strict && args.iter().any(Datum::is_null) {
            return Ok(Datum::Null);
        }
        let call_of =
            UserFunctionCall { function: function.clone(), args, types, result: vec![ty] };
        Err(Stop::Request(call, ExecutorRequest::Written(Box::new(call_of))))
    }
}

impl Run<'_> {
    async fn size(&mut self, of: SizeTarget) -> SqlResult<Datum> {
        let spans: Vec<_> = match of {
            SizeTarget::Nothing => return Ok(Datum::Null),
            SizeTarget::Indexes { database, table, indexes, slots } => {
                let place = DatabaseId(database).place(TableId(table));
                let slots: Vec<Slot> = slots.into_iter().map(Slot).collect();
                let ids = indexes.into_iter().map(IndexId).flat_map(|id| [id, id.side()]);
                ids.flat_map(|id| Spans::around_slots(row::index_span(place, id), &slots)).collect()
            }
            SizeTarget::Database(id) => {
                vec![row::prefix_span(&row::database_prefix(DatabaseId(id)))]
            }
        };
        let bytes: u64 = bytes_in(self.txn, &spans).await.or_sql()?.into_iter().sum();
        Ok(Datum::Int8(i64::try_from(bytes).unwrap_or(i64::MAX)))
    }

    /// Calls a user-defined function. The statement's pending writes are lent to it.
    pub(crate) async fn call_function(&mut self, call: UserFunctionCall) -> SqlResult<Vec<Datum>> {
        if !self.shared.writes {
            return self.ctx.routines.call(self.txn, call, None).await;
        }
        self.shared.pending.send_deferred(self.txn, self.ctx.eval.interrupt).await?;
        let mut unwritten = self.shared.pending.lend(None);
        let values = self.ctx.routines.call(self.txn, call, Some(&mut unwritten)).await;
        self.reclaim_writes(unwritten, values).await
    }

    /// Like [`Run::call_function`], for the next values of a set.
    pub(crate) async fn next_of_set(&mut self, set: &mut OpenSet) -> SqlResult<Vec<Datum>> {
        if !self.shared.writes {
            return self.ctx.routines.next_of_set(self.txn, set, None).await;
        }
        self.shared.pending.send_deferred(self.txn, self.ctx.eval.interrupt).await?;
        let mut unwritten = self.shared.pending.lend(None);
        let values = self.ctx.routines.next_of_set(self.txn, set, Some(&mut unwritten)).await;
        self.reclaim_writes(unwritten, values).await
    }

    async fn reclaim_writes(
        &mut self,
        unwritten: BufferedWrites,
        values: SqlResult<Vec<Datum>>,
    ) -> SqlResult<Vec<Datum>> {
        if unwritten.is_given() {
            self.shared.pending.keep_own();
        }
        let returned = self.shared.pending.reclaim(unwritten, self.txn).await;
        values.and_then(|values| returned.map(|()| values))
    }

    /// Calls a function for replication slots.
    pub(crate) async fn call_slot(&mut self, call: SlotCall) -> SqlResult<SetRows> {
        let has_written = !self.txn.writes().has_only_read || self.shared.pending.has_entries();
        let writes_since = has_written.then(|| self.txn.meta().began().raw());
        let is_message = call.function == SlotFunction::Emit;
        let rows = self.ctx.eval.session.slot(call, writes_since, self.ctx.eval.memory).await?;
        // The message has committed by itself, and a stream has commits in timestamp order.
        if is_message {
            self.txn.require(Condition::AfterPresent);
        }
        Ok(rows)
    }

    /// Executes an asynchronous request.
    pub(super) async fn execute_request(&mut self, request: ExecutorRequest) -> SqlResult<Datum> {
        match request {
            ExecutorRequest::Sequence(request) => {
                // A sequence that this transaction created keeps its state among its writes.
                let txn = &mut *self.txn.with((OwnWrites::ALL, At::Transaction));
                self.ctx.sequences.ask(txn, request).await
            }
            ExecutorRequest::TenantId(request) => {
                let txn = &mut *self.txn.with((OwnWrites::ALL, At::Transaction));
                self.ctx.sequences.tenant_id(txn, *request).await
            }
            ExecutorRequest::ParentTenant(request) => {
                let txn = &mut *self.txn.with((OwnWrites::ALL, At::Transaction));
                self.ctx.sequences.parent_tenant(txn, *request).await
            }
            ExecutorRequest::Setting(change) => {
                self.ctx.routines.set_config(self.txn, *change).await
            }
            ExecutorRequest::LargeObject(request) => {
                self.ctx.routines.large_object(self.txn, *request).await
            }
            ExecutorRequest::Message(message) => {
                self.ctx.routines.emit_message(self.txn, *message).await
            }
            ExecutorRequest::Advisory(request) => self.ctx.locks.ask(self.txn, request).await,
            ExecutorRequest::Monitor(request) => self.ctx.eval.session.monitor(*request).await,
            ExecutorRequest::Slot(call) => {
                let row = self.call_slot(*call).await?.next().transpose()?;
                Ok(row.and_then(|row| row.into_iter().next()).unwrap_or(Datum::Null))
            }
            ExecutorRequest::TransactionStatus(id) => self.ctx.routines.status_of(id).await,
            ExecutorRequest::Snapshot(ty) => {
                Ok(snapshot_from(ty, &self.ctx.routines.current_snapshot(self.txn).await?))
            }
            ExecutorRequest::Sleep(micros) => {
                self.ctx.eval.interrupt.wait(Duration::from_micros(micros)).await?;
                Ok(Datum::text(""))
            }
            ExecutorRequest::Transaction { as_xid8, if_assigned } => {
                let is_assigned = self.txn.writes().is_marked_as_writer
                    || !self.txn.writes().has_only_read
                    || self.shared.pending.has_entries();
                if if_assigned && !is_assigned {
                    return Ok(Datum::Null);
                }
                self.txn.note(txn::db::Event::Writer);
                let id = self.ctx.routines.transaction_id(self.txn.meta().began()).await?;
                Ok(if as_xid8 { Datum::xid8(id) } else { Datum::Int8(id as i64) })
            }
            ExecutorRequest::Size(of) => Box::pin(self.size(of)).await,
            ExecutorRequest::Statistic(wanted) => super::statistic::read(*wanted, self.ctx),
            ExecutorRequest::Written(call) => {
                let values = self.call_function(*call).await?;
                Ok(values.into_iter().next().unwrap_or(Datum::Null))
            }
        }
    }
}
