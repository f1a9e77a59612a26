//! The extended protocol: parse, bind, describe, execute, close, sync.

use std::pin::pin;
use std::sync::Arc;

use sql_exec::Tag;
use sql_parse::{QueryKind, Statement};
use sql_plan::OutputColumn;
use sql_statement::context::transaction::State;
use sql_statement::sinks::Collected;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::buffer::Buffer;
use super::portal::{Description, Portal, Prepared, parameters};
use super::reply::unknown_cursor;
use super::retry::Attempts;
use super::row_buffer::RowBuffer;
use super::{Mode, ResultSink, Session, Step, TxnStatus, admission, as_of, procedure};

pub use parameters::Value;

impl Session {
    /// Prepares a statement. The binder infers parameters whose type OID is zero.
    #[txn::boxed]
    pub async fn parse(&mut self, name: &str, text: &str, oids: &[u32]) -> SqlResult<()> {
        self.query.is_block = false;
        self.follow_cluster_defaults();
        self.interrupt.set_timeout(self.settings.present().statement_timeout);
        let result = self.payer().charge(pin!(self.try_parse(name, text, oids))).await;
        self.interrupt.set_timeout(None);
        result.map_err(|error| self.failed(error))
    }

    async fn try_parse(&mut self, name: &str, text: &str, oids: &[u32]) -> SqlResult<()> {
        self.running.started = self.engine.now();
        self.statements.check_free(name)?;
        // A shared tree is not charged to the memory budget, so named statements get their own.
        // So does a text that `backslash_quote` may forbid.
        let may_share = name.is_empty() && !text.contains("\\'");
        let mut statement = if may_share { self.engine.shared_query(text) } else { None };
        if statement.is_none() {
            let mut statements = self.script(text)?;
            statement = statements.next().transpose()?;
            if !statements.is_empty() {
                let text = "cannot insert multiple commands into a prepared statement";
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
            }
        }
        if let Some(parsed) = &statement {
            self.adopt_executed(parsed).await?;
        }
        let types = parameters::declared_types(self, statement.as_ref(), oids).await?;
        let mut prepared = self.prepare(statement, types).await?;
        // Drivers parse the unnamed statement for each execution, so it keeps sharing its plan.
        if name.is_empty() {
            prepared.note_clock(self);
        } else {
            prepared.fix_clock(self);
        }
        self.statements.keep(name, prepared).map(drop)
    }

    /// Makes a portal of a statement and the values of its parameters.
    #[txn::boxed]
    pub async fn bind(&mut self, portal: &str, statement: &str, values: &[Value]) -> SqlResult<()> {
        self.follow_cluster_defaults();
        // Binding may plan the statement again, which parses views and function bodies.
        self.interrupt.set_timeout(self.settings.present().statement_timeout);
        let result = self.payer().charge(pin!(self.try_bind(portal, statement, values))).await;
        self.interrupt.set_timeout(None);
        result.map_err(|error| self.failed(error))
    }

    /// Like [`Session::bind`] for the unnamed portal. Returns `None`, without effect, if that may have
    /// to wait. `is_last` promises that the portal's Execute and a Sync follow.
    pub fn bind_at_once(
        &mut self,
        statement: &str,
        values: &[Value],
        is_last: bool,
    ) -> Option<SqlResult<()>> {
        self.follow_cluster_defaults();
        let prepared = self.statements.get(statement)?;
        if !prepared.binds_at_once(self.settings.present()) || self.lacks_schema_of_user() {
            return None;
        }
        let result = self.try_bind_at_once(statement, prepared, values, is_last);
        Some(result.map_err(|error| self.failed(error)))
    }

    fn try_bind_at_once(
        &mut self,
        name: &str,
        prepared: Arc<Prepared>,
        values: &[Value],
        is_last: bool,
    ) -> SqlResult<()> {
        let is_query = matches!(prepared.statement(),
            Some(Statement::Query(query)) if query.kind != QueryKind::Call);
        let is_unopened = is_last && is_query && matches!(self.state, State::Idle);
        self.begin_bind(("", name), &prepared, values, !is_unopened)?;
        let format = parameters::text_format(self, &prepared);
        let held = parameters::reserve(self, values, &prepared)?;
        let mut params = self.space_for_params(values.len());
        for (value, ty) in values.iter().zip(&prepared.types) {
            params.push(parameters::decode(value, *ty, &format, self.encoding())?);
        }
        let time = (!prepared.ignores_time).then_some(self.running.started);
        let mut bound = Portal::new(prepared, params);
        bound._reserved = held;
        bound.unopened = is_unopened.then_some(time);
        if !is_unopened {
            self.ensure_open_unless_failed();
        }
        self.keep_portal("", bound)
    }

    /// Returns an empty list for the parameters of a Bind, in the space of the last portal's.
    fn space_for_params(&mut self, count: usize) -> Vec<Datum> {
        // A named portal is charged for the length of its list, so that must fit it closely.
        let fits = |last: &mut Vec<Datum>| count > 0 && last.capacity() <= 2 * count.max(8);
        let mut params = self.retry.portal_params.take_if(fits).unwrap_or_default();
        params.clear();
        params.reserve_exact(count);
        params
    }

    /// Checks a Bind message. With `opens`, the message begins a transaction if none is open.
    fn begin_bind(
        &mut self,
        (portal, name): (&str, &str),
        prepared: &Prepared,
        values: &[Value],
        opens: bool,
    ) -> SqlResult<()> {
        // Neither a new transaction's `now()` nor a value's 'now' may be the last statement's time.
        if opens && matches!(self.state, State::Idle) || !prepared.ignores_time {
            self.running.started = self.engine.now();
        }
        if let Some(statement) = prepared.statement() {
            self.check_not_failed(statement)?;
        }
        if values.len() != prepared.types.len() {
            let text = format!(
                "bind message supplies {} parameters, but prepared statement \"{name}\" requires {}",
                values.len(),
                prepared.types.len()
            );
            return Err(SqlError::new(SqlState::PROTOCOL_VIOLATION, text));
        }
        if !portal.is_empty() && self.portals.contains_key(portal) {
            let text = format!("cursor \"{portal}\" already exists");
            return Err(SqlError::new(SqlState::DUPLICATE_CURSOR, text));
        }
        Ok(())
    }

    async fn try_bind(&mut self, portal: &str, name: &str, values: &[Value]) -> SqlResult<()> {
        let prepared = self.statements.named(name)?;
        self.begin_bind((portal, name), &prepared, values, true)?;
        if let Some(parsed) = prepared.parsed.as_ref().filter(|_| self.lacks_schema_of_user()) {
            Box::pin(self.find_schema_for(parsed)).await?;
        }
        let mut prepared = parameters::refreshed(self, name, prepared).await?;
        if let Some(fixed) = prepared.with_fixed_clock(&self.state) {
            prepared = self.statements.keep(name, fixed)?;
        }
        let format = parameters::text_format(self, &prepared);
        let held = parameters::reserve(self, values, &prepared)?;
        let mut params = self.space_for_params(values.len());
        for (value, ty) in values.iter().zip(&prepared.types) {
            let value = parameters::decode(value, *ty, &format, self.encoding())?;
            if parameters::contains_domain(*ty) {
                Box::pin(parameters::check_domains(self, &value, *ty)).await?;
            }
            params.push(value);
        }
        self.ensure_open_unless_failed();
        let mut bound = Portal::new(Arc::clone(&prepared), params);
        bound._reserved = held;
        self.keep_portal(portal, bound)
    }

    /// Opens the transaction that a portal needs, unless the block has failed.
    fn ensure_open_unless_failed(&mut self) {
        if !matches!(self.state, State::Failed(_)) {
            self.ensure_open();
        }
    }

    /// Describes a prepared statement.
    pub fn describe_statement(&mut self, name: &str) -> SqlResult<Description> {
        let found = self.statements.named(name);
        found.map(|prepared| prepared.description()).map_err(|error| self.failed(error))
    }

    /// Returns a portal's columns, or `None` if it returns no rows.
    pub fn describe_portal(&mut self, name: &str) -> SqlResult<Option<Vec<OutputColumn>>> {
        match self.portals.get(name) {
            Some(portal) => Ok(portal.prepared.columns.clone()),
            None => Err(self.failed(unknown_cursor(name))),
        }
    }

    /// Returns a portal's columns without copying them, if it exists and returns rows.
    pub fn portal_columns(&self, name: &str) -> Option<&[OutputColumn]> {
        self.portals.get(name)?.prepared.columns.as_deref()
    }

    /// Runs a portal for up to `max_rows` rows (zero means all). If it is `last` in its pipeline,
    /// the implicit commit is part of the statement and is retried with it.
    #[txn::boxed]
    pub async fn execute(
        &mut self,
        name: &str,
        max_rows: u32,
        last: bool,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<Step> {
        self.query.is_block = false;
        self.report_cluster_defaults(sink)?;
        let result = self.payer().charge(pin!(self.try_execute(name, max_rows, last, sink))).await;
        result.map_err(|error| self.failed_after_notices(error, sink))
    }

    async fn try_execute(
        &mut self,
        name: &str,
        max_rows: u32,
        last: bool,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<Step> {
        let portal = self.portals.get_mut(name).ok_or_else(|| unknown_cursor(name))?;
        let prepared = portal.prepared.clone();
        let unopened = portal.unopened.take();
        let Some(parsed) = &prepared.parsed else {
            sink.empty()?;
            return Ok(Step::Done);
        };
        let statement = &parsed.statement;
        let copies_past_rows = as_of::copies_past_rows(self, parsed);
        if copies_past_rows {
            self.open_for(unopened);
        }
        if !matches!(statement, Statement::Query(_))
            || copies_past_rows
            || procedure::may_commit(self, statement)
        {
            let portal = self.portals.get(name).ok_or_else(|| unknown_cursor(name))?;
            let in_batches = max_rows > 0 && prepared.columns.is_some();
            if in_batches || portal.tag.is_some() {
                return Box::pin(self.execute_in_batches(name, max_rows, last, sink)).await;
            }
            let params = portal.params.clone();
            let Some(parsed) = &prepared.parsed else { return Ok(Step::Done) };
            let mode = Mode { types: &prepared.types, params: &params, last };
            return self.timed(parsed, mode, sink).await;
        }
        self.check_not_failed(statement)?;
        self.configure(sink);
        self.record_start(parsed);
        admission::begin_statement(self, statement);
        let max = (max_rows > 0).then_some(max_rows as usize);
        let is_alone = unopened.is_some() && last && max.is_none() && parsed.as_of.is_none();
        if !is_alone {
            self.open_for(unopened);
            as_of::find_time(self, parsed).await?;
        }
        self.record_side_effects(statement);
        self.update_was_alone();
        if let Some(columns) = &prepared.columns {
            sink.columns(columns)?;
        }
        if is_alone && self.run_portal_alone(&prepared, sink).await? {
            return Ok(Step::Done);
        }
        self.open_for(unopened);
        self.running.is_lone_query = is_alone;
        self.execute_query((name, &prepared, statement), max, last, sink).await
    }

    /// Opens the transaction that Bind has left to Execute, if it has.
    fn open_for(&mut self, unopened: Option<Option<i64>>) {
        if let Some(time) = unopened {
            self.ensure_open_since(time.unwrap_or(self.running.started));
        }
    }

    /// Runs and retries a portal's query in the session's transaction.
    async fn execute_query(
        &mut self,
        (name, prepared, statement): (&str, &Arc<Prepared>, &Statement),
        max: Option<usize>,
        last: bool,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<Step> {
        let mut attempts = Attempts::for_statement(self, statement);
        // A portal that has returned rows cannot be retried.
        let was_begun = self.portals.get(name).is_some_and(|portal| portal.is_begun());
        self.recorder.note_resumed(was_begun);
        self.begin_statement(Some(name)).await?;
        let tag = loop {
            let error = match self.attempt_portal(name, max, last, sink).await {
                Ok(tag) => break tag,
                Err(error) => error,
            };
            let params = self.retry.portal_params.take().filter(|_| !was_begun);
            let restarted =
                attempts.restart_statement(self, &error, params.is_some(), sink).await?;
            let Some(params) = params.filter(|_| restarted) else { return Err(error) };
            sink.discard();
            if let Some(columns) = &prepared.columns {
                sink.columns(columns)?;
            }
            // The failed attempt consumed the portal.
            self.keep_portal(name, Portal::new(prepared.clone(), params))?;
            attempts.back_off(&self.engine.env).await;
        };
        if let State::Open(open) = &mut self.state {
            open.statements += 1;
            if tag.is_some() {
                open.end_statement();
            }
        }
        tag.iter().for_each(|tag| self.recorder.note_tag(tag));
        self.recorder.succeed(matches!(self.state, State::Idle), &self.resources.tenant);
        self.settle_locks().await;
        match tag {
            Some(tag) => sink.complete(&tag)?,
            None => sink.suspended()?,
        }
        Ok(Step::Done)
    }

    /// Returns up to `max_rows` rows of a utility statement (FETCH, SHOW). As in PostgreSQL, the
    /// first call computes them all.
    async fn execute_in_batches(
        &mut self,
        name: &str,
        max_rows: u32,
        last: bool,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<Step> {
        let portal = self.portals.get(name).ok_or_else(|| unknown_cursor(name))?;
        let prepared = portal.prepared.clone();
        if portal.tag.is_none() {
            let Some(parsed) = &prepared.parsed else { return Ok(Step::Done) };
            let params = portal.params.clone();
            let mode = Mode { types: &prepared.types, params: &params, last: false };
            let held = self.memory.reserve();
            let mut buffer =
                Buffer { sink: &mut *sink, rows: RowBuffer::default(), held, tag: None };
            self.timed(parsed, mode, &mut buffer).await?;
            let Buffer { rows, held, tag, .. } = buffer;
            // A procedure's COMMIT closes the portal.
            let reopened = || Box::new(Portal::new(prepared.clone(), Vec::new()));
            let portal = self.portals.entry(name.to_owned()).or_insert_with(reopened);
            portal.kept = rows;
            portal.end = Some(Ok(()));
            portal.tag = Some(tag.unwrap_or_default());
            portal.rows_held = Some(held);
        }
        sink.columns(prepared.shown())?;
        let max = (max_rows > 0).then_some(max_rows as usize);
        let (_, more) = self.take_rows(name, max, sink).await?;
        if more {
            sink.suspended()?;
            return Ok(Step::Done);
        }
        let tag = self.portals.get(name).and_then(|portal| portal.tag.clone());
        if last {
            self.finish_implicit(sink).await?;
        }
        sink.complete(&tag.unwrap_or_default())?;
        Ok(Step::Done)
    }

    /// Sends a portal's rows and returns its tag if it finished.
    async fn attempt_portal(
        &mut self,
        name: &str,
        max: Option<usize>,
        last: bool,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<Option<Tag>> {
        let statement = self.portals.get(name).and_then(|portal| portal.prepared.statement());
        let kind = match statement {
            Some(Statement::Query(query)) => Some(query.kind),
            _ => None,
        };
        if kind.is_some_and(|kind| kind != QueryKind::Select) {
            self.ensure_open();
            self.set_alone(last);
        }
        let (given, more) = self.take_rows_timed(name, max, sink).await?;
        self.apply_call_effects(sink)?;
        if more {
            self.recorder.note_rows(given);
            if let Some(portal) = self.portals.get_mut(name) {
                portal.resolve_uncertainty(&mut self.state).await?;
            }
            return Ok(None);
        }
        let done = self.portals.get(name).and_then(|portal| match (&portal.run, &portal.ran) {
            (Some((plan, execution)), _) => Some((plan, execution.affected())),
            (None, ran) => ran.as_ref().map(|(plan, count)| (plan, *count)),
        });
        let tag = match done {
            _ if kind == Some(QueryKind::Call) => Tag::call(),
            Some((plan, written)) if plan.writes => Tag::of(plan, written),
            _ => Tag::select(given),
        };
        if last || as_of::is_single_statement(self) {
            self.note_last_tag(&tag);
            self.finish_implicit(sink).await?;
        }
        Ok(Some(tag))
    }

    async fn take_rows_timed(
        &mut self,
        name: &str,
        max: Option<usize>,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<(u64, bool)> {
        // A portal that runs at once hands its parameters over itself.
        let portal = self.portals.get(name).filter(|portal| !portal.runs_at_once(max));
        self.retry.portal_params = portal.map(|portal| portal.params.clone());
        let timer = self.start_timer();
        let timer =
            timer.map(|limit| (limit, self.engine.env.clock.clone(), self.interrupt.clone()));
        let taken = {
            let run = pin!(self.take_rows(name, max, sink));
            let Some((limit, clock, interrupt)) = timer else { return run.await };
            super::timeout::within(&clock, &interrupt, limit, run).await
        };
        self.interrupt.set_timeout(None);
        taken.unwrap_or_else(|| Err(self.timed_out()))
    }

    /// Forgets a statement, if there is one of this name.
    pub fn close_statement(&mut self, name: &str) {
        self.statements.remove(name);
    }

    /// Forgets a portal, if there is one of this name.
    pub fn close_portal(&mut self, name: &str) {
        self.portals.remove(name);
    }

    /// False if [`Session::end_batch`] would do nothing.
    pub fn needs_sync(&self) -> bool {
        self.copy.is_some()
            || match &self.state {
                State::Open(open) => !open.explicit,
                State::Failed(_) => false,
                State::Idle => self.resources.advisory.is_used(),
            }
    }

    /// Like [`Session::end_batch`], for a caller that wants no notices.
    pub async fn sync(&mut self) -> SqlResult<()> {
        self.end_batch(&mut Collected::default()).await
    }

    /// Commits the implicit transaction. `sink` receives the notices of deferred triggers, and the
    /// parameters that change with the transaction's end.
    #[txn::boxed]
    pub async fn end_batch(&mut self, sink: &mut dyn ResultSink) -> SqlResult<()> {
        self.copy = None;
        if self.status() != TxnStatus::Idle {
            // The unnamed portal ends with its batch; named ones live on in the block.
            self.become_idle().await;
            return Ok(());
        }
        let finished = match self.state {
            State::Idle => Ok(()),
            _ => self.payer().charge(pin!(self.finish_implicit(sink))).await,
        };
        self.settle_locks().await;
        finished.map_err(|error| self.failed_after_notices(error, sink))
    }

    /// Records an error outside the session, after which messages are skipped until Sync.
    pub fn batch_failed(&mut self) {
        let error = SqlError::new(SqlState::PROTOCOL_VIOLATION, "the batch has failed");
        self.failed(error);
    }
}
