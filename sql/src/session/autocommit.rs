//! Runs a repeated query that is a whole transaction with only a snapshot
//! (`sql_statement::context::execute::autocommit`). The session stays idle meanwhile.

use std::pin::pin;
use std::sync::Arc;

use sql_exec::Tag;
use sql_exec::sink::ResultSink;
use sql_parse::{Parsed, QueryKind, Statement};
use sql_plan::Plan;
use sql_statement::context::SessionContext;
use sql_statement::context::execute::autocommit::{self, BlankState, LoneQuery};
use sql_statement::context::transaction::State;
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::context::session_context;
use super::portal::Prepared;
use super::reply::{report_parameters, statement_timeout, unknown_cursor};
use super::{Mode, Session};

/// Reads and sends the rows, and returns their number. With `describes`, the columns precede the rows or
/// the error, but not a repetition in the ordinary way.
async fn send(
    (lone, params): (&LoneQuery, &[Datum]),
    (session, blank): (&SessionContext<'_>, &mut BlankState),
    (sink, describes): (&mut dyn ResultSink, bool),
) -> SqlResult<Option<u64>> {
    let read = lone.read(session, blank, params).await;
    if describes && read.as_ref().map_or_else(|error| !error.is_retryable(), Option::is_some) {
        sink.columns(&lone.plan.columns)?;
    }
    let Some(rows) = read? else { return Ok(None) };
    for at in 0..rows.len() {
        sink.row(rows.row(at))?;
        if sink.is_full() {
            sink.ready().await?;
        }
    }
    Ok(Some(rows.len() as u64))
}

impl Session {
    fn find_lone_query(&self, prepared: &Prepared) -> Option<LoneQuery> {
        // Only a transaction's catalog shows where a statement has its data.
        let params = &self.portals.get("").filter(|_| !self.is_surveying())?.params;
        let Some(Statement::Query(query)) = prepared.statement() else { return None };
        let generic = prepared.plan(query, self.settings.present()).filter(|plan| !plan.writes)?;
        LoneQuery::find(&session_context!(self), generic, params)
    }

    /// Runs and completes the unnamed portal. Returns false, without effect, if it must run in the
    /// ordinary way.
    pub(super) async fn run_portal_alone(
        &mut self,
        prepared: &Prepared,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<bool> {
        let Some(lone) = self.find_lone_query(prepared) else { return Ok(false) };
        self.recorder.note_plan(&lone.plan);
        let limit = self.start_timer();
        let sent = {
            let params = &self.portals.get("").ok_or_else(|| unknown_cursor(""))?.params;
            let session = session_context!(self);
            let send =
                pin!(send((&lone, params), (&session, &mut self.blank), (&mut *sink, false)));
            match limit {
                None => send.await,
                Some(limit) => {
                    let sent = self.engine.env.clock.timeout(limit, send).await;
                    self.interrupt.set_timeout(None);
                    sent.unwrap_or_else(|| Err(statement_timeout()))
                }
            }
        };
        self.end_alone(sent, sink).await
    }

    /// Like [`Session::run_portal_alone`], for a statement of a simple query.
    pub(super) async fn run_text_alone(
        &mut self,
        parsed: &Parsed,
        mode: Mode<'_>,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<bool> {
        let Statement::Query(query) = &parsed.statement else { return Ok(false) };
        let is_whole = mode.last && !self.query.is_block && matches!(self.state, State::Idle);
        // A scheduled statement marks its run when it commits.
        let is_plain = parsed.as_of.is_none() && self.run_identity.is_none();
        if query.kind != QueryKind::Select || !is_whole || !is_plain || self.is_surveying() {
            return Ok(false);
        }
        let session = session_context!(self);
        let Some((generic, params)) = session.unchecked_plan((query, &parsed.text), mode.types)
        else {
            return Ok(false);
        };
        self.running.lone_plan = Some(generic.clone());
        let Some(lone) = LoneQuery::find(&session, generic, &params) else { return Ok(false) };
        self.recorder.note_plan(&lone.plan);
        let sent = send((&lone, &params), (&session, &mut self.blank), (&mut *sink, true)).await;
        self.end_alone(sent, sink).await
    }

    async fn end_alone(
        &mut self,
        sent: SqlResult<Option<u64>>,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<bool> {
        match sent {
            Ok(Some(count)) => {
                self.send_notices(sink)?;
                self.retry.commits += 1;
                report_parameters(sink, &self.end_transaction(true))?;
                self.recorder.note_rows(count);
                self.recorder.succeed(true, &self.resources.tenant);
                if self.resources.advisory.is_used() {
                    self.settle_locks().await;
                }
                sink.complete(&Tag::select(count))?;
                return Ok(true);
            }
            Ok(None) => {}
            // Rows are sent only after the last read, so the client has seen none.
            Err(error) if error.is_retryable() => self.recorder.retry_statement(&error),
            Err(error) => return Err(error),
        }
        // The ordinary execution raises the notices again.
        self.resources.advisory.undo();
        Ok(false)
    }

    /// Lets later executions of a statement that has just run alone do without a transaction.
    pub(super) async fn remember_lone_query(
        &mut self,
        generic: Option<Arc<Plan>>,
        plan: &Plan,
        params: &[Datum],
    ) -> SqlResult<()> {
        match generic.filter(|_| !plan.writes) {
            Some(generic) => {
                autocommit::remember(&mut self.statement_context()?, generic, params, plan).await
            }
            None => Ok(()),
        }
    }
}
