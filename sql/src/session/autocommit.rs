//! Runs a prepared query that is a whole transaction with only a snapshot
//! (`sql_statement::context::autocommit`), or by repeating its call. The session stays idle meanwhile.

use std::pin::pin;
use std::sync::Arc;

use sql_exec::sink::ResultSink;
use sql_parse::{Query, Statement};
use sql_plan::Plan;
use sql_statement::context::autocommit::{self, LoneQuery};
use sql_statement::context::remote::{self, Site};
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::Session;
use super::context::session_context;
use super::portal::Prepared;
use super::reply::{report_parameters, statement_timeout, unknown_cursor};

/// How a query runs without a transaction of its session.
enum Shortcut {
    Here(LoneQuery),
    Call(Site),
}

impl Session {
    fn find_shortcut(&self, prepared: &Prepared) -> Option<(Arc<Plan>, Shortcut)> {
        let params = &self.portals.get("")?.params;
        let Some(Statement::Query(query)) = prepared.statement() else { return None };
        let generic = prepared.plan(query, self.settings.present()).filter(|plan| !plan.writes)?;
        let session = session_context!(self);
        let stays = |lone: &LoneQuery| {
            !self.may_call() || remote::other_site(&session, &lone.plan, params).is_none()
        };
        if let Some(lone) = LoneQuery::find(&session, generic.clone(), params).filter(stays) {
            return Some((lone.plan.clone(), Shortcut::Here(lone)));
        }
        if !self.calls.has_kept_calls() {
            return None;
        }
        let (plan, site) = self.calls.repeatable(&session, query, generic, params)?;
        // The call may be that of a statement which was prepared after the result type changed.
        (prepared.shown() == &plan.columns[..]).then_some((plan, Shortcut::Call(site)))
    }

    /// Runs and commits the unnamed portal, and returns the number of rows sent. Returns `None`,
    /// without effect, if it must run in the ordinary way.
    pub(super) async fn read_alone(
        &mut self,
        prepared: &Prepared,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<Option<u64>> {
        let Some((plan, shortcut)) = self.find_shortcut(prepared) else { return Ok(None) };
        self.recorder.note_plan(&plan);
        let limit = self.start_timer();
        let sent = {
            let params = &self.portals.get("").ok_or_else(|| unknown_cursor(""))?.params;
            let (session, blank, calls) =
                (session_context!(self), &mut self.blank, &mut self.calls);
            let send = pin!(async {
                let lone = match shortcut {
                    Shortcut::Here(lone) => lone,
                    Shortcut::Call(site) => {
                        return remote::repeat(&session, calls, &plan, site, params, sink).await;
                    }
                };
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
