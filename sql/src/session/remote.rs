//! The session's part in running a statement at its leaseholder ([`remote`]).

use sql_exec::sink::ResultSink;
use sql_parse::Query;
use sql_plan::Plan;
use sql_statement::context::remote::{self, Request, Sent};
use sql_statement::context::transaction::State;
use sql_statement::sinks::Collected;
use sql_values::encoding::Encoding;
use sql_values::error::SqlResult;
use txn::db::StatementOptions;

use super::{Mode, Session};

impl Session {
    /// False if every statement runs on this node.
    pub(super) fn may_call(&self) -> bool {
        self.recorder.counts_round_trips() || self.settings.present().always_runs_remotely
    }

    /// True if the running statement is its whole transaction, and can simply run again.
    fn is_repeatable(&self, is_alone: bool, sink: &dyn ResultSink) -> bool {
        let State::Open(open) = &self.state else { return false };
        // A job writes its fence in the same transaction.
        (is_alone || open.alone)
            && !self.retry.follows_set
            && self.fence.is_none()
            && sink.can_discard()
    }

    /// Lets an UPDATE that could run again skip its lock, which the commit then replaces.
    pub(super) fn spare_lock(&mut self, plan: &Plan, sink: &dyn ResultSink) {
        if sql_exec::is_pure_update(plan)
            && self.is_repeatable(false, sink)
            && let State::Open(open) = &mut self.state
        {
            open.txn.configure(StatementOptions { is_optimistic: true, ..open.txn.options() });
        }
    }

    /// True if the running statement's output must be discarded unless it commits, because it may
    /// show a version that is not durable (TXN-PROVISIONAL-1).
    pub fn withholds_result(&self) -> bool {
        matches!(&self.state, State::Open(open) if open.txn.is_optimistic())
    }

    /// Describes a statement for a call. `last` marks a CALL or a portal's SELECT that is its whole transaction.
    pub(super) fn request<'a>(
        &self,
        (query, text, plan): (&'a Query, &'a str, &'a Plan),
        Mode { types, params, last }: Mode<'a>,
        sink: &dyn ResultSink,
    ) -> Request<'a> {
        let present = self.settings.present();
        let is_whole = self.is_repeatable(last, sink)
            && present.faults.is_none()
            && !present.commit_wait
            // A value that the client's encoding lacks must undo the statement.
            && (plan.columns.is_empty() || present.encoding == Encoding::UTF8);
        let has_cursors = self.portals.keys().any(|name| !name.is_empty());
        let timeout = self.within_transaction_timeout(present.statement_timeout);
        Request {
            query,
            text,
            types,
            plan,
            params,
            explain: None,
            max_rows: None,
            is_whole,
            has_cursors,
            timeout,
        }
    }

    /// Runs a statement at its leaseholder, if that saves round trips.
    #[txn::boxed]
    pub(super) async fn call(
        &mut self,
        request: Request<'_>,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<Sent> {
        let routed = remote::route(&mut self.statement_context()?, &request).await?;
        let site = match routed {
            Ok(site) => site,
            Err(reason) => return Ok(Err(reason)),
        };
        // The history is only a cache, so a cancelled statement may lose it.
        let mut history = std::mem::take(&mut self.calls);
        let sent =
            remote::send(&mut self.statement_context()?, &mut history, &request, site, sink).await;
        self.calls = history;
        sent
    }

    /// Returns whether a leaseholder has run a CALL outside a block. It declines one that reaches
    /// COMMIT or ROLLBACK.
    pub(super) async fn call_procedure(
        &mut self,
        (query, text, plan): (&Query, &str, &Plan),
        mode: Mode<'_>,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<bool> {
        let last = mode.last && self.retry.was_alone;
        let request = self.request((query, text, plan), Mode { last, ..mode }, sink);
        let mut rows = Collected::default();
        let has_run = self.call(request, &mut rows).await?.is_ok();
        if let Some(outputs) = rows.0.first() {
            sink.columns(&plan.columns)?;
            sink.row(outputs)?;
        }
        Ok(has_run)
    }

    /// Runs all deferred checks and triggers, the checks at their leaseholder if possible.
    pub(super) async fn settle_deferred(&mut self) -> SqlResult<()> {
        if self.may_call() {
            let mut history = std::mem::take(&mut self.calls);
            let sent = remote::send_checks(&mut self.statement_context()?, &mut history).await;
            self.calls = history;
            sent?;
        }
        self.statement_context()?.settle_all().await
    }
}
