//! Runs a prepared query that is a whole transaction with only a snapshot
//! (`sql_statement::context::execute::autocommit`). The session stays idle meanwhile.

use std::pin::pin;

use sql_exec::sink::ResultSink;
use sql_parse::{Query, Statement};
use sql_plan::Plan;
use sql_statement::context::execute::autocommit::{self, LoneQuery};
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::Session;
use super::context::session_context;
use super::portal::Prepared;
use super::reply::{report_parameters, statement_timeout, unknown_cursor};

impl Session {
    fn find_lone_query(&self, prepared: &Prepared) -> Option<LoneQuery> {
        // Only a transaction's catalog shows where a statement has its data.
        let params = &self.portals.get("").filter(|_| !self.is_surveying())?.params;
        let Some(Statement::Query(query)) = prepared.statement() else { return None };
        let generic = prepared.plan(query, self.settings.present()).filter(|plan| !plan.writes)?;
        LoneQuery::find(&session_context!(self), generic, params)
    }

    /// Runs and commits the unnamed portal, and returns the number of rows sent. Returns `None`,
    /// without effect, if it must run in the ordinary way.
    pub(super) async fn read_alone(
        &mut self,
        prepared: &Prepared,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<Option<u64>> {
        let Some(lone) = self.find_lone_query(prepared) else { return Ok(None) };
        self.recorder.note_plan(&lone.plan);
        let limit = self.start_timer();
        let sent = {
            let params = &self.portals.get("").ok_or_else(|| unknown_cursor(""))?.params;
            let session = session_context!(self);
            let blank = &mut self.blank;
            let send = pin!(async {
                let Some(rows) = lone.read(&session, blank, params).await? else {
                    return Ok(None);
                };
                for at in 0..rows.len() {
                    sink.row(rows.row(at))?;
                    if sink.is_full() {
                        sink.ready().await?;
                    }
                }
                SqlResult::Ok(Some(rows.len() as u64))
            });
            match limit {
                None => send.await,
                Some(limit) => {
                    let sent = self.engine.env.clock.timeout(limit, send).await;
                    self.interrupt.set_timeout(None);
                    sent.unwrap_or_else(|| Err(statement_timeout()))
                }
            }
        };
        match sent {
            Ok(Some(count)) => {
                self.send_notices(sink)?;
                self.retry.commits += 1;
                report_parameters(sink, &self.end_transaction(true))?;
                return Ok(Some(count));
            }
            Ok(None) => {}
            // Rows are sent only after the last read, so the client has seen none.
            Err(error) if error.is_retryable() => self.recorder.retry_statement(&error),
            Err(error) => return Err(error),
        }
        // The ordinary execution raises the notices again.
        self.resources.advisory.undo();
        Ok(None)
    }

    /// Lets later executions of a statement that has just run alone do without a transaction.
    pub(super) async fn remember_lone_query(
        &mut self,
        (prepared, query): (&Prepared, &Query),
        plan: &Plan,
        params: &[Datum],
    ) -> SqlResult<()> {
        match prepared.plan(query, self.settings.present()) {
            Some(generic) => {
                autocommit::remember(&mut self.statement_context()?, generic, params, plan).await
            }
            None => Ok(()),
        }
    }
}
