//! Runs and retries one statement, dispatching to `control`, `copy_in`, `copy_out`, `sql_ddl` or
//! [`StatementContext`].

use sql_catalog_store::store;
use sql_exec::sink::ResultSink;
use sql_parse::{Ddl, Expression, Parsed, Query, QueryKind, Statement};
use sql_rows::OrSql;
use sql_statement::context::footprint::needs_values;
use sql_statement::context::routines::{nested, paused};
use sql_statement::context::transaction::{OpenTxn, State};
use sql_statement::context::{StatementContext, loads, prepared};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{OnDeadlock, SnapshotRule, StatementOptions, Validate, WithPolicy};

use super::context::session_context;
use super::cursor::plpgsql;
use super::portal::{self, check_same, current_of, listing, returns_rows};
use super::retry::{Attempts, CHANGE_LOCK_TIMEOUT};
use super::{
    Mode, Session, Step, admission, as_of, control, event_triggers, explain, nested_ddl, procedure,
};

impl Session {
    /// Runs a statement.
    pub(super) async fn run_statement(
        &mut self,
        parsed: &Parsed,
        mode: Mode<'_>,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<Step> {
        self.check_not_failed(&parsed.statement)?;
        if changes_schema(&parsed.statement) && self.settings.present().autocommit_before_ddl {
            return Box::pin(self.run_apart(parsed, mode, sink)).await;
        }
        let step = self.run_attempts(parsed, mode, sink).await;
        self.running.changes_schema = false;
        self.running.procedure = None;
        self.running.lone_plan = None;
        step
    }

    /// Runs a schema change in its own transaction, where it may start a job. Commits earlier work
    /// first; an enclosing block continues in a new transaction.
    async fn run_apart(
        &mut self,
        parsed: &Parsed,
        mode: Mode<'_>,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<Step> {
        let (block, has_run) = match &self.state {
            State::Open(open) => (open.explicit.then(|| open.modes()), open.statements > 0),
            _ => (None, false),
        };
        let mode = Mode { last: true, ..mode };
        if block.is_some_and(|modes| modes.read_only) {
            // Let the read-only block reject it.
            return self.run_attempts(parsed, mode, sink).await;
        }
        self.running.has_left_block = block.is_some();
        if block.is_some() || has_run {
            self.commit(sink).await?;
            let text = "committing the transaction before a schema change because autocommit_before_ddl is on";
            self.notify(SqlError::new(SqlState::SUCCESSFUL_COMPLETION, text), sink)?;
        }
        let step = self.run_attempts(parsed, mode, sink).await?;
        self.running.has_left_block = false;
        if let Some(modes) = block {
            self.state =
                State::Open(OpenTxn::begin(&self.engine, true, modes, self.running.started));
        }
        Ok(step)
    }

    /// Runs a statement, retrying serialization failures until output is sent
    /// (TRANSACTION-3).
    async fn run_attempts(
        &mut self,
        parsed: &Parsed,
        mode: Mode<'_>,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<Step> {
        self.find_schema_for(parsed).await?;
        self.adopt_executed(parsed).await?;
        self.configure(sink);
        self.record_start(parsed);
        self.audit.begin_statement(&self.client, &self.settings, parsed)?;
        admission::begin_statement(self, &parsed.statement);
        as_of::find_time(self, parsed).await?;
        self.record_side_effects(&parsed.statement);
        if self.run_text_alone(parsed, mode, sink).await? {
            return Ok(Step::Done);
        }
        if matches!(parsed.statement, Statement::Ddl(_)) {
            super::return_reserves(&self.engine).await;
        }
        let mut attempts = Attempts::for_statement(self, &parsed.statement);
        let takes_snapshot = match &parsed.statement {
            Statement::Control(sql_parse::Control::SetConstraints(_)) => {
                matches!(&self.state, State::Open(open) if open.constraints.are_waiting())
            }
            Statement::Control(_) | Statement::Fetch { .. } => false,
            _ => true,
        };
        if matches!(parsed.statement, Statement::Fetch { .. }) {
            self.resume_cursor();
        }
        if takes_snapshot {
            self.begin_statement(None).await?;
        } else if let State::Open(open) = &mut self.state {
            // SET ROLE and LOCK TABLE check current privileges too.
            open.catalog.begin_statement();
            open.txn.note_request(self.engine.env.clock.latest());
        }
        if streams_rows(&parsed.statement) {
            self.update_restartable();
        }
        loop {
            let error = match self.attempt(parsed, mode, sink).await {
                Ok(step) => {
                    if let State::Open(open) = &mut self.state
                        && !leaves_no_state(&parsed.statement)
                    {
                        open.statements += 1;
                        open.end_statement();
                    }
                    let is_committed = matches!(self.state, State::Idle);
                    self.audit.end_statement(&self.client, &self.settings, is_committed);
                    self.events.end_statement(
                        &self.engine.events,
                        &self.client,
                        &self.state,
                        parsed,
                    );
                    if step == Step::Done {
                        self.recorder.succeed(is_committed, &self.resources.tenant);
                    }
                    self.settle_locks().await;
                    return Ok(step);
                }
                Err(error) => self.retryable_lock_timeout(error),
            };
            if !attempts.restart_statement(self, &error, true, sink).await? {
                // Send the notices raised before the failure.
                self.send_notices(sink)?;
                return Err(sql_auth::redact::error(error, &parsed.text));
            }
            sink.discard();
            attempts.back_off(&self.engine.env).await;
        }
    }

    /// Begins a statement or a portal's first execution. READ COMMITTED takes a new snapshot, which
    /// open cursors must not see.
    pub(super) async fn begin_statement(&mut self, portal: Option<&str>) -> SqlResult<()> {
        let is_begun = |name| self.portals.get(name).is_some_and(|portal| portal.is_begun());
        if portal.is_some_and(is_begun) || matches!(self.state, State::Failed(_)) {
            self.resume_cursor();
            return Ok(());
        }
        self.ensure_open();
        if matches!(&self.state, State::Open(open) if open.is_read_committed()) {
            self.read_ahead_except(portal).await?;
        }
        self.running.changes_schema = false;
        let State::Open(open) = &mut self.state else { return Ok(()) };
        open.catalog.begin_statement();
        // Execute has just read the clock for the statement's start time.
        let clock = &self.engine.env.clock;
        open.txn.note_request(if portal.is_some() { clock.latest() } else { clock.now() });
        if open.is_read_committed() {
            open.begin_statement().await?;
        } else if open.explicit && open.has_only_savepoints() && !open.txn.reads().has_read {
            // As in PostgreSQL, the first statement takes the snapshot, not BEGIN or SAVEPOINT.
            open.txn.try_catch_up().await.or_sql()?;
        }
        if portal.is_some() {
            self.update_restartable();
        }
        Ok(())
    }

    /// In a failed block, fails with 25P02 unless the statement ends or rewinds it
    /// (TRANSACTION-2).
    pub(super) fn check_not_failed(&self, statement: &Statement) -> SqlResult<()> {
        let cures =
            matches!(statement, Statement::Control(control) if control::ends_failed_block(control));
        if !matches!(self.state, State::Failed(_)) || cures {
            return Ok(());
        }
        Err(SqlError::new(
            SqlState::IN_FAILED_SQL_TRANSACTION,
            "current transaction is aborted, commands ignored until end of transaction block",
        ))
    }

    /// Opens an implicit transaction if none is open.
    pub(super) fn ensure_open(&mut self) {
        self.ensure_open_since(self.running.started);
    }

    /// As [`Session::ensure_open`], with `time` as the transaction's `now()`.
    pub(super) fn ensure_open_since(&mut self, time: i64) {
        if matches!(self.state, State::Idle) {
            let modes = self.settings.present().modes;
            self.state = State::Open(self.spare.begin(&self.engine, modes, time));
        }
    }

    /// Returns the statement context, opening a transaction if needed.
    pub(crate) fn statement_context(&mut self) -> SqlResult<StatementContext<'_>> {
        nested_ddl::adopt_temporary(self);
        self.ensure_open();
        let State::Open(open) = &mut self.state else {
            return Err(SqlError::internal("no open transaction"));
        };
        let present = self.settings.present();
        let lock_timeout = present.lock_timeout;
        let longest = self.running.changes_schema.then_some(CHANGE_LOCK_TIMEOUT);
        // A first statement restarts instead, and a schema change must give up its schema locks.
        let can_recover = open.depth() > 0 && open.statements > 0 && !self.running.changes_schema;
        let options = StatementOptions {
            connection: self.client.connection_id,
            lock_timeout: lock_timeout.into_iter().chain(longest).min(),
            on_deadlock: if can_recover {
                OnDeadlock::EndWait
            } else {
                OnDeadlock::FailTransaction
            },
            has_synchronous_locks: present.synchronous_locks,
            prefers_region: self.horizon.prefers_region(&self.engine, open, present.stable_reads),
            early_move: self.horizon.early_move(&self.engine, open, present.stable_reads),
            ..open.txn.options()
        };
        open.txn.configure(options);
        if let Some(entry) = &self.client.activity
            && let Some(locks) = open.catalog.table_locks()
        {
            entry.set_locks(locks);
        }
        if open.read_only && open.explicit {
            open.txn.set_snapshot(SnapshotRule::ReadOnly);
        }
        open.catalog.set_lock_timeout(lock_timeout);
        open.catalog.set_statement(store::Statement {
            changes_schema: self.running.changes_schema,
            is_first: open.statements == 0,
            is_read_only: open.read_only,
        });
        open.catalog.set_schema_locks(&self.schema_locks);
        let temporary = self.temporary.as_ref().map(|schema| (schema.name().clone(), schema.oid()));
        open.catalog.set_temporary_schema(temporary);
        if self.resources.advisory.bind(&mut open.txn, false) {
            open.catalog.session_waits().set_owner(self.resources.advisory.owner());
        }
        Ok(StatementContext::new(session_context!(self), open, &mut self.schema_locks))
    }

    async fn attempt(
        &mut self,
        parsed: &Parsed,
        mode: Mode<'_>,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<Step> {
        self.update_was_alone();
        self.running.changes_schema = changes_schema(&parsed.statement);
        if let Some(faults) = &mut self.faults {
            // DISCARD drops temporary tables, and pools that send it cannot retry.
            faults.has_run_ddl |= self.running.changes_schema
                || matches!(parsed.statement, Statement::Control(sql_parse::Control::Discard(_)));
        }
        let tag = match &parsed.statement {
            statement if procedure::may_commit(self, statement) => {
                Box::pin(procedure::run(self, parsed, mode, sink)).await?
            }
            Statement::Query(query) if as_of::copies_past_rows(self, parsed) => {
                Box::pin(as_of::insert(self, (parsed, query), mode)).await?
            }
            Statement::Query(query) => self.run_query(query, &parsed.text, mode, sink).await?,
            Statement::Execute { name, arguments } => {
                Box::pin(self.run_execute(name, arguments, mode.last, sink)).await?
            }
            Statement::Explain { options, statement } => {
                Box::pin(explain::run(self, options, (statement, &parsed.text), mode, sink))
                    .await?;
                "EXPLAIN".into()
            }
            Statement::Copy(copy) => {
                if copy.from {
                    return Box::pin(self.begin_copy(copy, mode)).await;
                }
                Box::pin(self.copy_out(copy, sink)).await?
            }
            Statement::DeclareCursor(declare) => {
                let tag = Box::pin(self.declare(declare, mode)).await?;
                // A FETCH cannot be restarted.
                self.state.resolve_uncertainty().await?;
                tag
            }
            Statement::Fetch { name, direction, only_move } => {
                Box::pin(self.fetch_cursor(name, *direction, *only_move, sink)).await?
            }
            Statement::Ddl(Ddl::CreateDatabase(create)) if create.template().is_some() => {
                let as_of = parsed.as_of.as_deref();
                Box::pin(control::backup::copy_database(self, create, as_of, sink)).await?
            }
            Statement::Ddl(change) => {
                let called = match change {
                    Ddl::CreateTableAs(create) => {
                        prepared::with_called(&mut self.statement_context()?, create).await?
                    }
                    _ => None,
                };
                let change = called.as_ref().map_or(change, |(change, _)| change);
                let timed = Box::pin(as_of::with_time(self, change)).await?;
                let change = timed.as_ref().unwrap_or(change);
                let mut command = None;
                if self.running.changes_schema {
                    let mut cx = self.statement_context()?;
                    command = sql_ddl::events::command(&mut cx.editor(), change).await?;
                }
                if let Some(what) = sql_ddl::runs_alone(change) {
                    self.forbid_transaction(what)?;
                    if command.is_some() && sql_ddl::has_first_step(change) {
                        // A trigger could not undo the first of the two transactions.
                        return Err(SqlError::unsupported(format!("{what} with an event trigger")));
                    }
                    Box::pin(self.commit_first_step(change, sink)).await?;
                }
                self.read_ahead().await?;
                if self.running.changes_schema {
                    paused::complete_all(&mut self.statement_context()?).await?;
                }
                self.ensure_open();
                self.set_alone(mode.last);
                if change.makes_temporary() || self.settings.creates_temporary() {
                    self.ensure_temporary().await?;
                }
                // At every isolation level, a schema change's catalog and row reads must hold at
                // commit.
                let validate = self.running.changes_schema.then_some(Validate::AtCommit);
                let mut cx = self.statement_context()?;
                let mut cx = cx.with_policy(validate);
                cx.open.change = cx.open.alone.then(|| parsed.text.clone());
                sql_ddl::migration::bind_remaining(&mut cx.editor()).await?;
                if let Some(command) = &mut command {
                    Box::pin(event_triggers::before(&mut cx, command, change)).await?;
                }
                let done = match &called {
                    Some((_, arguments)) => {
                        let done = Box::pin(sql_ddl::run(
                            &mut arguments.hiding_writes(&mut cx).editor_with(),
                            change,
                        ))
                        .await;
                        arguments.end(&mut cx);
                        done
                    }
                    None => Box::pin(sql_ddl::run(&mut cx.editor_with(), change)).await,
                };
                let (tag, notices) = match command {
                    Some(command) => {
                        Box::pin(event_triggers::after(&mut cx, command, change, done)).await?
                    }
                    None => done?,
                };
                drop(cx);
                self.apply_loads(false).await?;
                if self.temporary.is_some() {
                    self.settings.note_shadows();
                }
                for notice in notices {
                    self.notify(notice, sink)?;
                }
                self.has_changed_schemas |= sql_ddl::changes_schemas(change);
                tag
            }
            Statement::Control(control) => {
                Box::pin(self.control(control, sink)).await?.into_owned()
            }
            Statement::Unsupported(what) => return Err(SqlError::unsupported(what)),
        };
        self.apply_call_effects(sink)?;
        if mode.last || as_of::is_single_statement(self) {
            self.note_last_tag(&tag);
            self.finish_implicit(sink).await?;
        }
        self.recorder.note_tag(&tag);
        sink.complete(&tag)?;
        Ok(Step::Done)
    }

    /// Runs the first transaction of a schema change that needs two. A retry runs it again.
    async fn commit_first_step(
        &mut self,
        change: &Ddl,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<()> {
        if !sql_ddl::has_first_step(change) {
            return Ok(());
        }
        self.ensure_open();
        let mut cx = self.statement_context()?;
        sql_ddl::run_first_step(&mut cx.with_policy(Validate::AtCommit).editor(), change).await?;
        self.finish_implicit(sink).await?;
        self.begin_statement(None).await?;
        self.running.changes_schema = true;
        Ok(())
    }

    /// Applies the transaction's pending loads: all of them if it `commits`, and otherwise those
    /// that are due after a statement.
    pub(super) async fn apply_loads(&mut self, commits: bool) -> SqlResult<()> {
        if !matches!(&self.state, State::Open(open) if !open.catalog.staged.loads.is_empty()) {
            return Ok(());
        }
        let cx = &mut self.statement_context()?;
        match commits {
            true => loads::apply_loads(cx).await,
            false => loads::after_statement(cx).await,
        }
    }

    /// Records whether the running statement is the whole transaction.
    pub(super) fn set_alone(&mut self, last: bool) {
        if let State::Open(open) = &mut self.state {
            // An argument of EXECUTE may have asked for the ID. A leaseholder that committed the
            // statement would not store its outcome.
            let has_id = self.resources.transaction_id.is_assigned();
            open.set_alone(last && self.retry.was_alone && !has_id);
        }
    }

    pub(super) async fn run_query(
        &mut self,
        query: &Query,
        text: &str,
        Mode { types, params, last }: Mode<'_>,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<String> {
        self.ensure_open();
        self.set_alone(last);
        let (mut params, literal_values) = (params, &mut Vec::new());
        let plan = {
            let mut cx = self.statement_context()?;
            cx.defer_leaves();
            let plan;
            if let Some(literals) = &query.literals {
                (plan, *literal_values) = cx.plan_template(query, literals).await?;
                params = literal_values;
            } else {
                plan = cx.plan(query, text, types).await?;
            }
            if !needs_values(&plan) {
                plan
            } else if let Some(plan) = cx.plan_for_values(plan, params).await? {
                plan
            } else {
                let plan = cx.plan(query, text, types).await?;
                cx.custom_plan(plan, params).await?
            }
        };
        let positioned = current_of::with_position(&self.portals, query, &plan, params)?;
        let params = positioned.as_deref().unwrap_or(params);
        if plan.parameters.len() > params.len() {
            let text = format!("there is no parameter ${}", params.len() + 1);
            return Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, text));
        }
        if returns_rows(query, &plan.columns) {
            sink.columns(&plan.columns)?;
        }
        if plan.writes {
            self.read_ahead().await?;
        }
        listing::capture(self, &plan);
        self.recorder.note_plan(&plan);
        self.note_route(&plan, params);
        self.spare_lock(&plan, sink);
        let affected = self.statement_context()?.run(&plan, params, sink).await?;
        self.apply_loads(false).await?;
        let generic = self.running.lone_plan.take();
        self.remember_lone_query(generic, &plan, params).await?;
        Ok(match query.kind {
            QueryKind::Call => "CALL".into(),
            _ => sql_exec::Tag::of(&plan, affected).to_string(),
        })
    }

    /// Runs EXECUTE and returns the tag of the prepared statement.
    async fn run_execute(
        &mut self,
        name: &str,
        arguments: &[Expression],
        last: bool,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<String> {
        let (prepared, mut arguments) = self.prepared_call(name, arguments).await?;
        if let Some(parsed) = &prepared.parsed {
            self.recorder.attribute_to(parsed);
        }
        let Some(Statement::Query(query)) = prepared.statement() else {
            return Err(SqlError::unsupported("EXECUTE of this statement"));
        };
        let plan = portal::plan_for_values(self, &prepared, query, &arguments.values).await?;
        check_same(&prepared, query, &plan)?;
        // CALL takes no snapshot of its own.
        if !arguments.may_have_written() || query.kind == QueryKind::Call {
            arguments.end(&mut self.statement_context()?);
            // A leaseholder commits only a statement that is the whole transaction.
            let last = last && plan.writes && query.kind != QueryKind::Call;
            let mode = Mode { types: &prepared.types, params: &arguments.values, last };
            return self.run_query(query, prepared.text(), mode, sink).await;
        }
        if let Some(values) =
            current_of::with_position(&self.portals, query, &plan, &arguments.values)?
        {
            arguments.values = values;
        }
        self.set_alone(false);
        if returns_rows(query, &plan.columns) {
            sink.columns(&plan.columns)?;
        }
        listing::capture(self, &plan);
        self.recorder.note_plan(&plan);
        let cx = &mut self.statement_context()?;
        let affected = nested::run_prepared(cx, plan.clone(), arguments, sink).await?;
        self.apply_loads(false).await?;
        Ok(sql_exec::Tag::of(&plan, affected).to_string())
    }

    /// Sends the notices that functions raised.
    pub(super) fn send_notices(&self, sink: &mut dyn ResultSink) -> SqlResult<()> {
        self.resources
            .advisory
            .notices()
            .into_iter()
            .try_for_each(|notice| self.notify(notice, sink))
    }

    /// Hands the notices, setting changes and cursors of function calls to the session.
    pub(super) fn apply_call_effects(&mut self, sink: &mut dyn ResultSink) -> SqlResult<()> {
        self.send_notices(sink)?;
        nested_ddl::end_statement(self);
        let State::Open(open) = &mut self.state else { return Ok(()) };
        for assignment in open.assignments.replace(Vec::new()) {
            if let Some((name, value)) = assignment.apply(&mut self.settings)? {
                sink.parameter(&name, &value)?;
            }
        }
        plpgsql::publish_cursors(self)
    }
}

/// True for DDL. DO is dispatched like DDL, but each of its statements decides for itself.
fn changes_schema(statement: &Statement) -> bool {
    matches!(statement, Statement::Ddl(change) if !matches!(change, Ddl::DoBlock(_)))
}

/// True if the statement may send rows to the client while it is still reading.
fn streams_rows(statement: &Statement) -> bool {
    match statement {
        Statement::Query(_) | Statement::Execute { .. } | Statement::DeclareCursor(_) => true,
        Statement::Copy(copy) => !copy.from,
        // It must read as the statement itself would.
        Statement::Explain { options, .. } => options.analyze,
        _ => false,
    }
}

/// Returns whether a transaction that ran only this statement can restart.
fn leaves_no_state(statement: &Statement) -> bool {
    matches!(statement, Statement::Control(control) if control::leaves_no_state(control))
}
