//! Runs and retries one statement, dispatching to `control`, `copy_in`, `copy_out`, `ddl` or
//! [`Work`].

use std::time::Duration;

use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_exec::sink::ResultSink;
use sql_exec::{OrSql, from_txn};
use sql_parse::{Change, IsolationLevel, Parsed, Query, QueryKind, Statement};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};
use txn::db::TxnError;

use super::portal::{check_same, gives_rows};
use super::reply::text_rows;
use super::{Session, Step, control};
use crate::catalog::store::{self, Gates, schema_exists};
use crate::ddl;
use crate::work::Work;
use crate::work::authority::{Acting, Who};
use crate::work::routines::Depth;
use crate::work::transaction::{OpenTxn, State};

/// Maximum attempts after serialization failures.
const MAX_ATTEMPTS: u32 = 10;
/// The limit at READ COMMITTED, where clients expect no retry errors. Attempts keep their locks.
const MAX_COMMITTED_ATTEMPTS: u32 = 1_000;
/// The limit for a schema change, which under its gate conflicts only with earlier unleased
/// transactions.
const MAX_CHANGE_ATTEMPTS: u32 = 100;

/// Row lock wait after which a schema change restarts, since its gates and leases may block others.
const CHANGE_LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// How a statement is run.
#[derive(Clone, Copy)]
pub(super) struct Mode<'a> {
    /// Types of the parameters, as far as they are known.
    pub(super) types: &'a [SqlType],
    /// Parameter values.
    pub(super) params: &'a [Datum],
    /// The statement ends an implicit transaction, whose commit is retried with it.
    pub(super) last: bool,
}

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
        self.changing = false;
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
        self.has_left_block = block.is_some();
        if block.is_some() || has_run {
            self.commit(sink).await?;
            let text = "committing the transaction before a schema change because autocommit_before_ddl is on";
            self.notify(SqlError::new(SqlState::SUCCESSFUL_COMPLETION, text), sink)?;
        }
        let step = self.run_attempts(parsed, mode, sink).await?;
        self.has_left_block = false;
        if let Some(modes) = block {
            self.state =
                State::Open(OpenTxn::begin(&self.engine, true, modes, self.statement_time));
        }
        Ok(step)
    }

    /// Runs a statement, retrying serialization failures until output is sent
    /// (T3 of `work::transaction`).
    async fn run_attempts(
        &mut self,
        parsed: &Parsed,
        mode: Mode<'_>,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<Step> {
        if !matches!(parsed.statement, Statement::Control(_)) {
            self.find_schema_of_user().await?;
        }
        sink.text_style(self.settings.present().style);
        self.note_statement(&parsed.text);
        self.find_time(parsed).await?;
        self.note_lasting(&parsed.statement);
        let most = match parsed.statement {
            Statement::Change(_) => MAX_CHANGE_ATTEMPTS.max(self.attempts()),
            _ => self.attempts(),
        };
        if !matches!(parsed.statement, Statement::Control(_) | Statement::Fetch { .. }) {
            self.begin_statement(None).await?;
        } else if let State::Open(open) = &mut self.state {
            // SET ROLE and LOCK TABLE check current privileges too.
            open.catalog.begin_statement();
        }
        if streams_rows(&parsed.statement) {
            self.note_restartable();
        }
        let mut attempt = 0;
        loop {
            let error = match self.attempt(parsed, mode, sink).await {
                Ok(step) => {
                    if let State::Open(open) = &mut self.state
                        && !leaves_no_trace(&parsed.statement)
                    {
                        open.statements += 1;
                        open.end_statement();
                    }
                    self.settle_locks().await;
                    return Ok(step);
                }
                Err(error) => self.given_way(error),
            };
            attempt += 1;
            let again = self.is_worth_another(&error)
                && attempt < most
                && self.is_unheard(sink)
                && Box::pin(self.restart(attempt)).await?;
            if !again {
                // Send the notices raised before the failure.
                self.tell_notices(sink)?;
                return Err(error);
            }
            sink.discard();
            self.pause(attempt).await;
        }
    }

    /// Converts a schema change's internal lock timeout to a retryable error.
    fn given_way(&self, error: SqlError) -> SqlError {
        let client = self.settings.present().lock_timeout;
        // The client's `lock_timeout` spans all attempts.
        let waited = Duration::from_micros(self.engine.now().abs_diff(self.statement_time));
        let own = client.is_none_or(|client| client > CHANGE_LOCK_TIMEOUT.max(waited));
        if !self.changing || !own || error != from_txn(TxnError::LockTimeout) {
            return error;
        }
        let text = "could not serialize access due to concurrent transactions";
        SqlError::new(SqlState::SERIALIZATION_FAILURE, text)
            .detail("A row that the schema change needs stayed locked.")
            .hint("The transaction might succeed if retried.")
    }

    /// Remembers whether the statement that begins now is the first of an implicit transaction.
    pub(super) fn note_whether_alone(&mut self) {
        self.was_alone = match &self.state {
            State::Open(open) => !open.explicit && open.statements == 0,
            State::Idle => true,
            State::Failed(_) => false,
        };
    }

    /// Returns the attempt limit for the isolation level.
    pub(super) fn attempts(&self) -> u32 {
        let modes = match &self.state {
            State::Open(open) => open.modes(),
            _ => self.settings.present().modes,
        };
        match modes.isolation {
            IsolationLevel::Serializable | IsolationLevel::RepeatableRead => MAX_ATTEMPTS,
            IsolationLevel::ReadCommitted | IsolationLevel::ReadUncommitted => {
                MAX_COMMITTED_ATTEMPTS
            }
        }
    }

    /// Returns whether a retry could succeed.
    pub(super) fn is_worth_another(&mut self, error: &SqlError) -> bool {
        let was_victim = self.advisory.was_victim();
        if was_victim {
            self.is_lasting();
        }
        if let State::Open(open) = &mut self.state
            && error.state == SqlState::DEADLOCK_DETECTED
        {
            // Only a transaction that releases everything lets the others go on.
            open.is_deadlock_victim = !was_victim && open.statements == 0;
            return open.is_deadlock_victim;
        }
        !was_victim && error.asks_for_another_attempt()
    }

    /// Begins a statement or a portal's first execution. READ COMMITTED takes a new snapshot, which
    /// open cursors must not see.
    pub(super) async fn begin_statement(&mut self, portal: Option<&str>) -> SqlResult<()> {
        let is_begun = |name| self.portals.get(name).is_some_and(|portal| portal.is_begun());
        if portal.is_some_and(is_begun) || matches!(self.state, State::Failed(_)) {
            return Ok(());
        }
        self.ensure_open();
        if matches!(&self.state, State::Open(open) if open.is_read_committed()) {
            self.read_ahead_but(portal).await?;
        }
        self.changing = false;
        let State::Open(open) = &mut self.state else { return Ok(()) };
        open.catalog.begin_statement();
        if open.is_read_committed() {
            Box::pin(open.begin_statement()).await?;
        } else if open.explicit && open.statements == 0 && !open.txn.has_read() {
            // As in PostgreSQL, the first statement takes the snapshot, not BEGIN.
            Box::pin(open.txn.try_catch_up()).await.or_sql()?;
        }
        if portal.is_some() {
            self.note_restartable();
        }
        Ok(())
    }

    /// Ensures that the remaining reads need no retry, which is impossible once rows are sent.
    pub(super) async fn make_certain(&mut self) -> SqlResult<()> {
        match &mut self.state {
            State::Open(open) => Box::pin(open.txn.make_certain()).await.or_sql(),
            _ => Ok(()),
        }
    }

    /// Restarts the statement, or the transaction if it has run nothing else. A failed implicit
    /// commit leaves no transaction open.
    pub(super) async fn restart(&mut self, attempt: u32) -> SqlResult<bool> {
        self.advisory.undo();
        if let State::Open(open) = &mut self.state
            && open.is_deadlock_victim
        {
            open.give_back();
            if self.changing {
                self.gates.clear();
                self.engine.env.clock.sleep(Gates::GIVE_WAY).await;
            }
        }
        match &mut self.state {
            State::Open(open) if open.can_repeat_statement() => open.repeat_statement().await?,
            State::Open(open) if open.statements == 0 => {
                *open = open.restarted(&self.engine, attempt);
                open.begin_statement().await?;
            }
            State::Idle if self.was_alone => {
                let modes = self.settings.present().modes;
                let time = self.statement_time;
                let mut open = OpenTxn::begin_again(&self.engine, false, modes, time, attempt);
                open.begin_statement().await?;
                self.state = State::Open(open);
            }
            _ => return Ok(false),
        }
        if !self.changing {
            self.note_restartable();
        }
        Ok(true)
    }

    /// Backs off exponentially with jitter. The first retry is immediate: it takes the locks that
    /// the first attempt lacked and waits there.
    pub(super) async fn pause(&self, attempt: u32) {
        if attempt == 1 {
            return;
        }
        let longest = 1_000u64 << attempt.min(8);
        let micros = longest / 2 + self.engine.env.rng.below(longest / 2 + 1);
        self.engine.env.clock.sleep(Duration::from_micros(micros)).await;
    }

    /// In a failed block, fails with 25P02 unless the statement ends or rewinds it
    /// (T2 of `work::transaction`).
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

    /// Checks whether the `$user` schema exists, once per session and after its schema changes.
    /// Uses a separate transaction to avoid fixing the snapshot.
    pub(super) async fn find_schema_of_user(&mut self) -> SqlResult<()> {
        self.load_defaults().await?;
        if self.settings.lacks_schema_of_user() {
            let exists =
                schema_exists(&self.engine.db, self.engine.database, self.settings.user()).await?;
            self.settings.set_schema_of_user(Some(exists));
        }
        Ok(())
    }

    /// Opens an implicit transaction if none is open.
    pub(super) fn ensure_open(&mut self) {
        if matches!(self.state, State::Idle) {
            let modes = self.settings.present().modes;
            let open = OpenTxn::begin(&self.engine, false, modes, self.statement_time);
            self.state = State::Open(open);
        }
    }

    /// Returns the statement context, opening a transaction if needed.
    pub(crate) fn work(&mut self) -> SqlResult<Work<'_>> {
        self.ensure_open();
        let State::Open(open) = &mut self.state else {
            return Err(SqlError::internal("no open transaction"));
        };
        let lock_timeout = open.patience(self.settings.present().lock_timeout);
        let longest = self.changing.then_some(CHANGE_LOCK_TIMEOUT);
        open.txn.set_lock_timeout(lock_timeout.into_iter().chain(longest).min());
        open.txn.set_connection(self.number);
        if open.read_only && open.explicit {
            open.txn.declare_read_only();
        }
        open.catalog.set_lock_timeout(lock_timeout);
        open.catalog.know_statement(store::Statement {
            changes_schema: self.changing,
            is_first: open.statements == 0,
            is_read_only: open.read_only,
        });
        open.catalog.know_gates(&self.gates);
        let temporary = self.temporary.as_ref().map(|schema| (schema.name().clone(), schema.oid()));
        open.catalog.know_temporary(temporary);
        self.advisory.bind(&mut open.txn, false);
        Ok(Work {
            engine: &self.engine,
            settings: &self.settings,
            open,
            gates: &mut self.gates,
            who: Who { connected: &self.connected, definer: None },
            acting: Acting { role: BOOTSTRAP_ROLE, bound: None },
            database: &self.database,
            number: self.number,
            time: self.statement_time,
            interrupt: &self.interrupt,
            sequences: &self.sequences,
            generator: &self.generator,
            advisory: &self.advisory,
            listening: &self.listening,
            temporary: self.temporary.as_ref(),
            arguments: None,
            calls: Depth::default(),
        })
    }

    async fn attempt(
        &mut self,
        parsed: &Parsed,
        mode: Mode<'_>,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<Step> {
        self.note_whether_alone();
        self.changing = changes_schema(&parsed.statement);
        let tag = match &parsed.statement {
            Statement::Query(query) => self.run_query(query, &parsed.text, mode, sink).await?,
            Statement::Execute { name, arguments } => {
                let (prepared, params) = self.prepared_call(name, arguments).await?;
                let mode = Mode { types: &prepared.types, params: &params, last: false };
                match prepared.statement() {
                    Some(Statement::Query(query)) => {
                        let mut work = self.work()?;
                        let plan = work.plan_of(&prepared, query).await?;
                        check_same(&prepared, query, &plan)?;
                        self.run_query(query, prepared.text(), mode, sink).await?
                    }
                    _ => return Err(SqlError::unsupported("EXECUTE of this statement")),
                }
            }
            Statement::Explain { analyze, query, .. } => {
                let explain = self.explain(query, &parsed.text, mode.types, *analyze);
                let lines = Box::pin(explain).await?;
                text_rows(sink, "QUERY PLAN", &lines)?;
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
                self.make_certain().await?;
                tag
            }
            Statement::Fetch { name, direction, only_move } => {
                Box::pin(self.fetch_cursor(name, *direction, *only_move, sink)).await?
            }
            Statement::Change(change) => {
                let called = match change {
                    Change::CreateTableAs(create) => Box::pin(self.with_called(create)).await?,
                    _ => None,
                };
                let change = called.as_ref().unwrap_or(change);
                if let Some(what) = ddl::runs_alone(change) {
                    self.forbid_transaction(what)?;
                }
                self.read_ahead().await?;
                self.ensure_open();
                self.note_whole(mode.last);
                if change.makes_temporary() {
                    self.ensure_temporary().await?;
                }
                // At every isolation level, a schema change's catalog and row reads must hold at
                // commit.
                self.rely(self.changing);
                let work = self.work()?;
                work.open.change = work.open.alone.then(|| parsed.text.clone());
                let (tag, notices) = Box::pin(ddl::run(work, change)).await?;
                self.rely(false);
                if self.temporary.is_some() {
                    self.settings.note_shadows();
                }
                for notice in notices {
                    self.notify(notice, sink)?;
                }
                self.has_changed_schemas |= ddl::changes_schemas(change);
                tag
            }
            Statement::Control(control) => {
                Box::pin(self.control(control, sink)).await?.into_owned()
            }
            Statement::Unsupported(what) => return Err(SqlError::unsupported(what)),
        };
        self.settle_asked(sink)?;
        if mode.last || self.is_alone_in_the_past() {
            self.finish_implicit(sink).await?;
        }
        sink.complete(&tag)?;
        Ok(Step::Done)
    }

    /// Sets whether the commit must validate subsequent reads.
    pub(super) fn rely(&mut self, rely: bool) {
        if let State::Open(open) = &mut self.state {
            open.txn.rely(rely);
        }
    }

    /// Records whether the running statement is the whole transaction.
    pub(super) fn note_whole(&mut self, last: bool) {
        if let State::Open(open) = &mut self.state {
            open.note_whole(last && self.was_alone);
        }
    }

    async fn run_query(
        &mut self,
        query: &Query,
        text: &str,
        Mode { types, params, last }: Mode<'_>,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<String> {
        self.ensure_open();
        self.note_whole(last);
        let plan = self.work()?.plan(query, text, types).await?;
        let positioned = self.with_position(query, &plan, params)?;
        let params = positioned.as_deref().unwrap_or(params);
        if plan.parameters.len() > params.len() {
            let text = format!("there is no parameter ${}", params.len() + 1);
            return Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, text));
        }
        if gives_rows(query, &plan.columns) {
            sink.columns(&plan.columns)?;
        }
        if plan.writes {
            self.read_ahead().await?;
        }
        self.note_shown(&plan);
        let affected = self.work()?.run(&plan, params, sink).await?;
        Ok(match query.kind {
            QueryKind::Call => "CALL".into(),
            _ => sql_exec::tag(&plan, affected),
        })
    }

    /// Sends the notices that functions raised.
    pub(super) fn tell_notices(&self, sink: &mut dyn ResultSink) -> SqlResult<()> {
        self.advisory.notices().into_iter().try_for_each(|notice| self.notify(notice, sink))
    }

    /// Hands the notices, setting changes and cursors of function calls to the session.
    pub(super) fn settle_asked(&mut self, sink: &mut dyn ResultSink) -> SqlResult<()> {
        self.tell_notices(sink)?;
        let State::Open(open) = &mut self.state else { return Ok(()) };
        for assignment in open.asked.replace(Vec::new()) {
            if let Some((name, value)) = assignment.apply(&mut self.settings)? {
                sink.parameter(&name, &value)?;
            }
        }
        self.publish_cursors()
    }

    async fn explain(
        &mut self,
        query: &Query,
        text: &str,
        types: &[SqlType],
        analyze: bool,
    ) -> SqlResult<Vec<String>> {
        if analyze {
            return Err(SqlError::unsupported("EXPLAIN ANALYZE"));
        }
        let mut work = self.work()?;
        let plan = work.plan(query, text, types).await?;
        work.check_needs(&plan).await?;
        Ok(sql_plan::explain::explain(&plan, sql_functions::registry()))
    }
}

/// True for DDL. DO is dispatched like DDL, but only runs queries.
fn changes_schema(statement: &Statement) -> bool {
    matches!(statement, Statement::Change(change) if !matches!(change, Change::DoBlock(_)))
}

/// True if the statement may send rows to the client while it is still reading.
fn streams_rows(statement: &Statement) -> bool {
    match statement {
        Statement::Query(_) | Statement::Execute { .. } | Statement::DeclareCursor(_) => true,
        Statement::Copy(copy) => !copy.from,
        _ => false,
    }
}

/// Returns whether a transaction that ran only this statement can restart.
fn leaves_no_trace(statement: &Statement) -> bool {
    matches!(statement, Statement::Control(control) if control::leaves_no_trace(control))
}
