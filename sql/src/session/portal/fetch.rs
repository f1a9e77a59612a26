//! Runs a portal, at once or for some rows at a time.

use std::sync::Arc;

use sql_exec::Execution;
use sql_parse::{Query, Statement};
use sql_plan::Plan;
use sql_rows::Row;
use sql_statement::context::routines::paused;
use sql_statement::context::transaction::State;
use sql_statement::sinks::RowDisplay;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::open::Portal;
use super::{Prepared, check_same, current_of, listing, plan_for_values};
use crate::session::reply::unknown_cursor;
use crate::session::row_buffer::{MAX_KEPT_BYTES, SizedRows};
use crate::session::{ResultSink, Session};

/// Default batch size in rows.
const BATCH_ROWS: usize = 1_024;

impl Session {
    /// Fetches up to `max` rows, or all. Returns the count and whether more may follow.
    pub(in crate::session) async fn take_rows(
        &mut self,
        name: &str,
        max: Option<usize>,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<(u64, bool)> {
        if self.portals.get(name).is_some_and(|portal| portal.runs_at_once(max)) {
            return Ok((self.run_at_once(name, sink).await?, false));
        }
        let mut portal = self.portals.take(name)?;
        let max = max.map(|max| max as u64);
        let given = Box::pin(self.forward(&mut portal, max, Some(sink))).await?;
        let more = !portal.is_past_end();
        self.portals.insert(name.to_owned(), portal);
        Ok((given, more))
    }

    /// Runs a portal to completion, the common case. Returns the rows returned or written.
    async fn run_at_once(&mut self, name: &str, sink: &mut dyn ResultSink) -> SqlResult<u64> {
        let portal = self.portals.get_mut(name).ok_or_else(|| unknown_cursor(name))?;
        // The portal stays broken if this future is dropped (SQL-SESSION-1).
        portal.broken = true;
        let prepared = portal.prepared.clone();
        let params = std::mem::take(&mut portal.params);
        let count = self.run_with(name, &prepared, &params, sink).await;
        self.retry.portal_params = Some(params);
        count
    }

    async fn run_with(
        &mut self,
        name: &str,
        prepared: &Prepared,
        params: &[Datum],
        sink: &mut dyn ResultSink,
    ) -> SqlResult<u64> {
        let Some(Statement::Query(query)) = prepared.statement() else {
            return Err(SqlError::internal("a portal without a query"));
        };
        let is_lone_query = std::mem::take(&mut self.running.is_lone_query);
        let (plan, positioned) = self.plan_for(prepared, query, params).await?;
        let params = positioned.as_deref().unwrap_or(params);
        self.spare_lock(&plan, sink);
        let count = self.statement_context()?.run(&plan, params, sink).await?;
        self.apply_loads(false).await?;
        if is_lone_query && !plan.writes {
            let generic = prepared.plan(query, self.settings.present());
            self.remember_lone_query(generic, &plan, params).await?;
        }
        if let Some(portal) = self.portals.get_mut(name) {
            portal.broken = false;
            portal.at = 1;
            portal.end = Some(Ok(()));
            portal.ran = Some((plan, count));
        }
        Ok(count)
    }

    /// Plans a statement and prepares the session to run it. For WHERE CURRENT OF, also returns the
    /// parameters to use.
    async fn plan_for(
        &mut self,
        prepared: &Prepared,
        query: &Query,
        params: &[Datum],
    ) -> SqlResult<(Arc<Plan>, Option<Vec<Datum>>)> {
        let plan = plan_for_values(self, prepared, query, params).await?;
        check_same(prepared, query, &plan)?;
        listing::capture(self, &plan);
        self.recorder.note_plan(&plan);
        self.note_route(&plan, params);
        if plan.writes {
            self.read_ahead().await?;
        }
        let positioned = current_of::with_position(&self.portals, query, &plan, params)?;
        Ok((plan, positioned))
    }

    /// Sends the next `max` rows, or all remaining ones, to the sink. Returns the count.
    pub(in crate::session) async fn forward(
        &mut self,
        portal: &mut Portal,
        max: Option<u64>,
        mut sink: Option<&mut dyn ResultSink>,
    ) -> SqlResult<u64> {
        let display = RowDisplay::new(portal.prepared.shown());
        let mut given = 0;
        while max.is_none_or(|max| given < max) {
            let left = max.map_or(u64::MAX, |max| max - given);
            let batch_rows = usize::try_from(left).unwrap_or(BATCH_ROWS).min(BATCH_ROWS);
            let mut count = 0;
            while count < batch_rows
                && let Some(row) = portal.kept.get(portal.at + 1)
            {
                if let Some(sink) = &mut sink {
                    display.send(*sink, row)?;
                }
                (portal.at, count) = (portal.at + 1, count + 1);
            }
            if count > 0 && portal.source.is_some() {
                portal.save_key();
            }
            portal.kept.forget(portal.scroll, portal.at);
            given += count as u64;
            if let Some(sink) = &mut sink {
                if sink.is_full() && sink.can_discard() {
                    portal.resolve_uncertainty(&mut self.state).await?;
                }
                sink.ready().await?;
            }
            if count == batch_rows {
                continue;
            }
            match &portal.end {
                None => self.read_more(portal, batch_rows - count).await?,
                Some(Ok(())) => {
                    portal.at = portal.kept.last() + 1;
                    portal.kept.forget(portal.scroll, portal.at);
                    break;
                }
                Some(Err(error)) => return Err(error.clone()),
            }
        }
        self.charge_rows(portal, 0)?;
        Ok(given)
    }

    /// Reads more rows into the portal's buffer.
    pub(in crate::session) async fn read_more(
        &mut self,
        portal: &mut Portal,
        count: usize,
    ) -> SqlResult<()> {
        if portal.reclaim() {
            return Ok(());
        }
        let others: usize = self.portals.values().map(|portal| portal.kept.bytes()).sum();
        let rows = self.next_rows(portal, count).await?;
        let rows = SizedRows::new(rows);
        self.charge_rows(portal, rows.bytes())?;
        // A short batch may only mean that the rows are large.
        if rows.is_empty() || portal.run.as_ref().is_none_or(|(_, run)| run.is_done()) {
            portal.end = Some(Ok(()));
        }
        portal.kept.append(rows);
        if others + portal.kept.bytes() > MAX_KEPT_BYTES && portal.kept.is_more_than(BATCH_ROWS) {
            return Err(SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory")
                .detail(format!(
                    "The cursors of a session keep at most {MAX_KEPT_BYTES} bytes of rows."
                ))
                .hint(
                    "Close other cursors, or declare this one with NO SCROLL and without HOLD.",
                ));
        }
        Ok(())
    }

    /// Charges what a portal keeps until its next fetch, with rows of `added` bytes.
    fn charge_rows(&self, portal: &mut Portal, added: usize) -> SqlResult<()> {
        let running = portal.run.as_ref().map_or(0, |(_, run)| run.memory().uncharged());
        let held = portal.rows_held.get_or_insert_with(|| self.memory.reserve());
        held.set(portal.kept.bytes() + added + running)
    }

    /// Plans a portal's query, unless it has begun.
    pub(in crate::session) async fn start_portal(&mut self, portal: &mut Portal) -> SqlResult<()> {
        let prepared = portal.prepared.clone();
        let Some(Statement::Query(query)) = prepared.statement() else {
            return Err(SqlError::internal("a portal without a query"));
        };
        if portal.run.is_none() {
            let (plan, positioned) = self.plan_for(&prepared, query, &portal.params).await?;
            if let Some(params) = positioned {
                portal.params = params;
            }
            if let State::Open(open) = &mut self.state
                && portal.depth < open.depth()
            {
                // The portal outlives a rollback to the current savepoint.
                open.catalog.keep_leases();
            }
            portal.source.clone_from(&plan.cursor_source);
            portal.converts_xmin = plan.converts_xmin;
            let cx = &mut self.statement_context()?;
            let mut execution = Execution::new(&plan, &cx.memory());
            // The query must not see what its own functions write. A cursor cannot restart, and its
            // snapshot is as old as its DECLARE.
            let is_cursor = prepared.returns_keys && cx.open.is_read_committed();
            if (plan.writes || is_cursor) && sql_exec::has_fetch_effects(&plan) {
                paused::pause(cx, &plan, &mut execution).await?;
            }
            portal.run = Some((plan, Box::new(execution)));
        }
        Ok(())
    }

    async fn next_rows(&mut self, portal: &mut Portal, max: usize) -> SqlResult<Vec<Row>> {
        if portal.run.as_ref().is_some_and(|(plan, _)| plan.writes) {
            // Its functions may write, which cursors opened since its last fetch must not see.
            self.read_ahead().await?;
        }
        self.start_portal(portal).await?;
        let Some((plan, execution)) = &mut portal.run else {
            return Err(SqlError::internal("portal is not running"));
        };
        self.statement_context()?.fetch_rows(plan, execution, &portal.params, max).await
    }
}
