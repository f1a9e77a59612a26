//! Ends a session's transaction: by a commit, a rollback or an error.

use std::time::Duration;

use sql_auth::redact;
use sql_parse::IsolationLevel;
use sql_rows::notes::{self, CommitNote};
use sql_statement::context::privileges::conflict;
use sql_statement::context::transaction::{OpenTxn, State};
use sql_values::accounts;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::identifier::quoted_identifier;
use txn::Mutant;
use txn::db::StatementOptions;

use super::cursor::plpgsql;
use super::faults::INJECTED_RETRY;
use super::portal::Portal;
use super::reply::report_parameters;
use super::retry::Attempts;
use super::{ResultSink, Session, job, nested_ddl, spans};

/// The longest that an error waits for the release of its locks. A cancellation must stay prompt.
const RELEASE_WAIT: Duration = Duration::from_millis(250);

impl Session {
    /// Waits until a failed statement's locks are free. Call before reporting its error, so that
    /// NOWAIT and SKIP LOCKED do not meet them afterwards.
    #[txn::boxed]
    pub async fn await_release(&mut self) {
        let mut all = std::mem::take(&mut self.running.advisory_releases);
        all.extend(self.running.row_release.take());
        if !all.is_empty() {
            // After a timeout, the releases go on in the background.
            let _ =
                self.engine.env.clock.timeout(RELEASE_WAIT, futures::future::join_all(all)).await;
        }
    }

    /// Call before the session waits for its client, so that an idle block holds up nothing needlessly.
    pub(super) async fn become_idle(&mut self) {
        if let State::Open(open) = &mut self.state {
            open.txn.withdraw_announcements().await;
        }
        self.rest();
    }

    /// Lets garbage collection pass a block that has no snapshot.
    fn rest(&mut self) {
        let (State::Open(open) | State::Failed(Some(open))) = &mut self.state else { return };
        // A named portal may be a cursor, which has its snapshot before the first fetch.
        let may_read = |name: &String| {
            let is_open = |it: &Portal| !it.held && it.end.is_none();
            self.portals
                .get(name)
                .is_some_and(|it| is_open(it) && (it.run.is_some() || !name.is_empty()))
        };
        if open.explicit && !self.portals.keys().any(may_read) {
            open.rest();
        }
    }

    /// Like [`Session::failed`], after sending the notices that preceded the error.
    pub(super) fn failed_after_notices(
        &mut self,
        error: SqlError,
        sink: &mut dyn ResultSink,
    ) -> SqlError {
        // The statement's own error matters more than one of the sink.
        let _ = self.send_notices(sink);
        self.failed(error)
    }

    /// Handles an error: rolls back an implicit transaction or marks a block as failed
    /// (TRANSACTION-2 and TRANSACTION-4).
    pub(super) fn failed(&mut self, error: SqlError) -> SqlError {
        let error = self.with_transaction_timeout(error);
        let error = self.with_conflict(redact::error(error, ""));
        if accounts::is_full(&error) {
            self.engine.forget_typed_plans(&|_| true);
        }
        self.audit.failed(&error);
        // Unsent notices must not accompany a later statement, which may be another client's.
        drop(self.resources.advisory.notices());
        self.horizon.note_error(&self.engine, &self.state, &error);
        self.running.procedure = None;
        self.running.is_lone_query = false;
        self.running.lone_plan = None;
        nested_ddl::adopt_temporary(self);
        plpgsql::take_back_cursors(self);
        self.running.commits_apart = false;
        self.interrupt.set_timeout(None);
        self.running.parse_time = Default::default();
        self.running.awaits_unlock = false;
        self.copy = None;
        let isolation = match &self.state {
            State::Open(open) => open.modes().isolation,
            _ => self.settings.present().modes.isolation,
        };
        match std::mem::take(&mut self.state) {
            State::Open(open) if open.explicit && !open.is_ending() => {
                let mut open = open;
                let dead = !open.txn.take_survived_deadlock() && error.is_retryable();
                let savepoint = open.depth().checked_sub(1).filter(|_| !dead);
                self.failed_without_savepoint = open.depth() == 0;
                if dead || open.release_after_error() {
                    self.schema_locks.clear();
                    open.catalog.set_schema_locks(&self.schema_locks);
                } else {
                    open.release_denied(&error, &mut self.schema_locks);
                }
                if dead {
                    open.txn.rollback();
                }
                self.running.row_release = open.txn.release_signal();
                self.resources.advisory.roll_back(savepoint);
                if savepoint.is_none() {
                    self.resources.transaction_id.release();
                }
                self.state = State::Failed((!dead).then_some(open));
            }
            State::Failed(open) => self.state = State::Failed(open),
            State::Open(mut open) => {
                self.end_transaction(false);
                open.txn.rollback();
                self.running.row_release = open.txn.release_signal();
            }
            State::Idle => {
                self.end_transaction(false);
            }
        }
        if std::mem::take(&mut self.running.has_left_block) {
            self.state = State::Failed(None);
            self.failed_without_savepoint = false;
        }
        if self.statements.settle() || self.resources.advisory.has_changed_session() {
            self.forbid_scope_retry();
        }
        self.running.advisory_releases = self.resources.advisory.settle();
        self.rest();
        self.recorder.set_isolation(self.settings.present().modes.isolation);
        self.recorder.fail(&error, matches!(self.state, State::Idle));
        match error.state {
            SqlState::SERIALIZATION_FAILURE if error.message != INJECTED_RETRY => {
                error.hint(self.retry_hint(isolation))
            }
            _ => error,
        }
    }

    /// Returns the hint of every 40001 but an injected one, which no isolation level avoids.
    fn retry_hint(&self, isolation: IsolationLevel) -> String {
        const RETRY: &str = "The transaction might succeed if retried.";
        match isolation {
            IsolationLevel::ReadCommitted | IsolationLevel::ReadUncommitted => RETRY.to_owned(),
            IsolationLevel::Serializable | IsolationLevel::RepeatableRead => format!(
                "{RETRY} If the application does not retry, select READ COMMITTED for its new \
                 connections: ALTER DATABASE {} SET default_transaction_isolation = 'read committed'",
                quoted_identifier(&self.client.database)
            ),
        }
    }

    /// Names the table and key of a serialization failure, while the transaction still knows them.
    fn with_conflict(&self, error: SqlError) -> SqlError {
        let State::Open(open) = &self.state else { return error };
        conflict::describe(error, &open.catalog, &self.client.login, self.settings.present())
    }

    /// Resets transaction-scoped state. Returns the parameter changes to report.
    pub(super) fn end_transaction(&mut self, committed: bool) -> Vec<(String, String)> {
        self.retry.end_transaction(committed);
        if let Some(faults) = &mut self.faults {
            faults.has_run_ddl = false;
        }
        self.audit.end_transaction(committed);
        self.recorder.end_transaction(committed);
        self.client.activity.iter().for_each(|entry| entry.end_transaction());
        self.events.end_transaction(&self.engine.events, &self.client, committed);
        match std::mem::take(&mut self.state) {
            State::Open(open) if committed => self.spare.keep(open),
            State::Open(open) => self.running.row_release = open.txn.release_signal(),
            State::Idle | State::Failed(_) => {}
        }
        self.schema_locks.clear();
        self.resources.advisory.roll_back(None);
        self.resources.transaction_id.release();
        self.resources.listening.end(committed);
        self.portals.end_transaction(committed);
        self.end_settings(committed)
    }

    /// Commits the open transaction. The session is idle afterwards, even on failure.
    pub(super) async fn commit(&mut self, sink: &mut dyn ResultSink) -> SqlResult<()> {
        let State::Open(open) = &mut self.state else { return Ok(()) };
        open.begin_end();
        let commits = self.interrupt.commits();
        let prepared = match open.constraints.are_waiting() {
            true => {
                Box::pin(self.check_deferred()).await.and_then(|()| self.apply_call_effects(sink))
            }
            false => Ok(()),
        };
        let prepared = match prepared {
            Ok(()) => self.read_held().await,
            failed => failed,
        };
        let prepared = match prepared {
            Ok(()) if self.hosting.is_some() => self.send_held_cursors().await,
            prepared => prepared,
        };
        let prepared = match prepared {
            Ok(()) => self.apply_loads(true).await,
            failed => failed,
        };
        let prepared = match prepared {
            Ok(()) => self.end_temporary().await,
            failed => failed,
        };
        let prepared = match prepared {
            Ok(()) => self.prepare_notifications().await,
            failed => failed,
        };
        let prepared = match (prepared, self.run_identity) {
            (Ok(()), Some(run_identity)) => Box::pin(run_identity.mark(self)).await,
            (prepared, _) => prepared,
        };
        let prepared = match prepared {
            Ok(()) if self.resources.transaction_id.is_assigned() => self.add_outcome().await,
            prepared => prepared,
        };
        if let Err(error) =
            prepared.and_then(|()| self.check_verified()).and_then(|()| self.add_commit_note())
        {
            let error = self.with_conflict(error);
            self.roll_back(sink)?;
            return Err(error);
        }
        nested_ddl::log_changes(self);
        self.involve_gateway(sink);
        let fault = self.draw_fault();
        let State::Open(open) = &mut self.state else { return Ok(()) };
        if let Some(fault) = fault.filter(|fault| !fault.commits) {
            open.txn.rollback();
            // The client's retry must not meet the locks of this attempt.
            open.txn.released().await;
            self.roll_back(sink)?;
            return Err(self.inject(fault));
        }
        self.resources.advisory.bind(&mut open.txn, true);
        let has_commit_wait = self.settings.present().commit_wait;
        open.txn.configure(StatementOptions { has_commit_wait, ..open.txn.options() });
        // If the commit fails, dropping these cancels the jobs in case it applied after all.
        let jobs = job::PendingJob::all(&self.engine, &mut open.jobs);
        self.audit.may_have_committed = true;
        let span = spans::commit();
        let id = self.resources.transaction_id.get();
        let has_writes = open.txn.writes().has_writes;
        id.iter().filter(|_| has_writes).for_each(|id| id.begin_commit());
        let is_droppable = self.engine.env.mutation(Mutant::CancelledTakenForUndone);
        let result = open.commit((!is_droppable).then_some(&self.interrupt)).await;
        match id {
            Some(id) if has_writes => id.end_commit(&result),
            Some(id) if result.is_ok() => {
                let noted = self.engine.leases.transaction_ids().note_reader_committed(&id);
                self.interrupt.await_outcome(Box::pin(noted).as_mut()).await;
            }
            _ => {}
        }
        drop(span);
        self.audit.may_have_committed = result
            .as_ref()
            .is_err_and(|error| error.state == SqlState::STATEMENT_COMPLETION_UNKNOWN);
        drop(commits);
        if let Ok(ts) = &result {
            self.retry.commits += 1;
            if open.catalog.is_changing() {
                let catalog = &open.catalog;
                self.engine.forget_typed_plans(&|plan| {
                    plan.tables.iter().any(|(id, _)| catalog.is_changed(*id))
                });
            }
            self.resources.listening.committed(*ts, &open.notes);
        }
        let result = result.map_err(|error| self.with_conflict(error));
        // Keep the schema locks for a retry. Without a retry, `failed` releases them.
        let again = result.as_ref().is_err_and(SqlError::is_retryable);
        let schema_locks = again.then(|| std::mem::take(&mut self.schema_locks));
        let changes = self.end_transaction(result.is_ok());
        self.schema_locks = schema_locks.unwrap_or_default();
        report_parameters(sink, &changes)?;
        result?;
        self.send_notices(sink)?;
        for job in jobs {
            Box::pin(job.committed(self.client.connection_id)).await?;
        }
        fault.map_or(Ok(()), |fault| Err(self.inject(fault)))
    }

    /// Makes a transaction that has asked for its ID commit its outcome with its other writes.
    async fn add_outcome(&mut self) -> SqlResult<()> {
        match (&mut self.state, self.resources.transaction_id.get()) {
            (State::Open(open), Some(id)) if open.txn.writes().has_writes => {
                id.join_commit(&self.engine.db, &mut open.txn, self.engine.env.clock.now()).await
            }
            _ => Ok(()),
        }
    }

    /// Tells change streams the transaction's ID, and which schema changes are its own (NOTES-5).
    fn add_commit_note(&mut self) -> SqlResult<()> {
        let State::Open(open) = &mut self.state else { return Ok(()) };
        let (OpenTxn { txn, catalog, .. }, id) = (&mut **open, &self.resources.transaction_id);
        if !(id.is_assigned() || catalog.is_changing()) || !txn.writes().has_writes {
            return Ok(());
        }
        let mut tables = catalog.changed().filter_map(|id| catalog.known_by_id(id)?.relation());
        if txn.writes().last_change == 0 && !tables.any(|table| notes::is_recorded(txn, table)) {
            return Ok(());
        }
        let objects = catalog.changed().map(|id| id.0).collect();
        CommitNote::put(txn, self.engine.database, id.get().map(|id| id.get()), objects)
    }

    /// Checks deferred constraints. At READ COMMITTED this acts as a statement, with a new snapshot
    /// and its own retries.
    async fn check_deferred(&mut self) -> SqlResult<()> {
        match &mut self.state {
            State::Open(open) if open.is_read_committed() => open.begin_statement().await?,
            _ => return self.statement_context()?.settle_all().await,
        }
        let mut attempts = Attempts::new(self);
        loop {
            let Err(error) = self.statement_context()?.settle_all().await else { break };
            let State::Open(open) = &mut self.state else { return Err(error) };
            if !attempts.may_repeat_step(open, &error) {
                return Err(error);
            }
            open.repeat_statement().await?;
            attempts.back_off(&self.engine.env).await;
        }
        if let State::Open(open) = &mut self.state {
            open.end_statement();
        }
        Ok(())
    }

    /// Runs the ON COMMIT actions of temporary tables.
    async fn end_temporary(&mut self) -> SqlResult<()> {
        match &self.state {
            State::Open(open) if !open.temporary.is_empty() => {
                Box::pin(sql_ddl::end_temporary(&mut self.statement_context()?.editor())).await?;
                self.settings.note_shadows();
                Ok(())
            }
            _ => Ok(()),
        }
    }

    pub(super) fn roll_back(&mut self, sink: &mut dyn ResultSink) -> SqlResult<()> {
        if let State::Open(open) | State::Failed(Some(open)) = &mut self.state {
            open.txn.rollback();
        }
        let changes = self.end_transaction(false);
        report_parameters(sink, &changes)
    }

    /// Commits an implicit transaction.
    pub(super) async fn finish_implicit(&mut self, sink: &mut dyn ResultSink) -> SqlResult<()> {
        match &self.state {
            State::Open(open) if !open.explicit => {
                let is_withheld = self.withholds_result();
                let committed = self.commit(sink).await;
                if is_withheld && committed.is_err() && sink.can_discard() {
                    sink.discard();
                }
                committed
            }
            _ => Ok(()),
        }
    }
}
