//! The retry policy: which failures are retried, how often, and from which point. The loops that
//! run statements ask this module after each failure.
//!
//! | Unit of work | Decision | Resumes from |
//! |---|---|---|
//! | statement or portal | [`Attempts::restart_statement`] | statement or transaction start |
//! | internal step at READ COMMITTED | [`Attempts::may_repeat_step`] | the step's start |
//! | multi-statement query or pipeline | [`Session::can_retry`] | the retry scope's start |
//! | CALL or DO | [`Attempts::restart_statement`] | its last COMMIT or ROLLBACK |
//! | job step | [`is_transient`] | the job's checkpoint |
//!
//! After a serialization failure, `statement` retries only a transaction's first statement, because
//! the client may have seen earlier results. Often it has not, as with
//! `BEGIN; UPDATE …; UPDATE …; COMMIT` in one query or a driver's pipeline. Until output is sent,
//! the whole sequence can be rolled back and retried.
//!
//! - RETRY-1. A retry scope (`RetryScope`) begins when no transaction is open. It is retried only
//!   if none of its transactions can have committed, so each COMMIT starts a new scope.
//! - RETRY-2. Non-transactional effects are never repeated: prepared statements, COPY data,
//!   movement of held cursors, session advisory locks and changes of replication slots.
//! - RETRY-3. A retry has priority over transactions with fewer retries.
//! - RETRY-4. A statement is retried with the role and settings that it had. A failed commit undoes
//!   the transaction's SET statements, so only the whole scope can be retried after one.

use std::time::Duration;

use sql_catalog_store::store::SchemaLocks;
use sql_exec::sink::ResultSink;
use sql_parse::{Close, Control, IsolationLevel, Statement};
use sql_rows::from_txn;
use sql_statement::context::transaction::{OpenTxn, State};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;
use txn::db::{StatementOptions, TxnError};
use txn::{Env, Mutant};

use super::Session;

/// Maximum attempts per retry scope.
pub const MAX_SCOPE_ATTEMPTS: u32 = 10;
/// Maximum attempts after serialization failures.
const MAX_ATTEMPTS: u32 = 10;
/// The limit at READ COMMITTED, where clients expect no retry errors. Attempts keep their locks.
const MAX_COMMITTED_ATTEMPTS: u32 = 1_000;
/// The limit for a schema change, which under its schema lock conflicts only with earlier unleased
/// transactions.
const MAX_CHANGE_ATTEMPTS: u32 = 100;
/// Row lock wait after which a schema change restarts, since its schema locks and leases may block
/// others.
pub(super) const CHANGE_LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// The session state that retry decisions depend on.
#[derive(Default)]
pub(super) struct RetryState {
    /// The current retry scope.
    pub(super) scope: Option<RetryScope>,
    /// Number of committed transactions.
    pub(super) commits: u64,
    /// The running statement is the first of an implicit transaction.
    pub(super) was_alone: bool,
    /// A copy of the running portal's parameters, which an attempt consumes.
    pub(super) portal_params: Option<Vec<Datum>>,
    /// The open transaction has run SET.
    has_set: bool,
    /// A SET preceded the running statement in its transaction (RETRY-4).
    pub(super) follows_set: bool,
}

impl RetryState {
    /// Records the end of a transaction.
    pub(super) fn end_transaction(&mut self, committed: bool) {
        self.has_set = false;
        self.follows_set &= !committed;
    }
}

/// A retry scope: the work since the session was last idle.
#[derive(Clone, Copy, Debug)]
pub(super) struct RetryScope {
    /// How many transactions the session had committed when it began.
    commits: u64,
    /// Number of the query's statements that precede the scope.
    before: usize,
    /// The scope had a non-transactional effect.
    has_side_effects: bool,
    /// The session's count of slot changes when it began.
    slot_changes: u64,
}

/// Counts the failed attempts of one statement or internal step.
pub(super) struct Attempts {
    failed: u32,
    limit: u32,
    /// The session's count of slot changes before the first attempt.
    slot_changes: u64,
}

impl Attempts {
    /// Starts counting, with the limit for the session's isolation level.
    pub(super) fn new(session: &Session) -> Self {
        let modes = match &session.state {
            State::Open(open) => open.modes(),
            _ => session.settings.present().modes,
        };
        let limit = match modes.isolation {
            IsolationLevel::Serializable | IsolationLevel::RepeatableRead => MAX_ATTEMPTS,
            IsolationLevel::ReadCommitted | IsolationLevel::ReadUncommitted => {
                MAX_COMMITTED_ATTEMPTS
            }
        };
        Attempts { failed: 0, limit, slot_changes: session.slots.changes() }
    }

    /// Starts counting for a client's statement. Schema changes get a higher limit.
    pub(super) fn for_statement(session: &Session, statement: &Statement) -> Self {
        let mut attempts = Self::new(session);
        if matches!(statement, Statement::Ddl(_)) {
            attempts.limit = attempts.limit.max(MAX_CHANGE_ATTEMPTS);
        }
        attempts
    }

    /// Counts a failure, and returns true after restarting the statement if it may run again. That
    /// requires its input (`has_input`) and that no output was sent
    /// (TRANSACTION-3).
    pub(super) async fn restart_statement(
        &mut self,
        session: &mut Session,
        error: &SqlError,
        has_input: bool,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<bool> {
        if session.running.procedure.as_mut().is_some_and(|call| std::mem::take(&mut call.is_new)) {
            self.failed = 0;
        }
        if !session.schema_locks.is_empty() {
            // A function may have changed the schema.
            self.limit = self.limit.max(MAX_CHANGE_ATTEMPTS);
        }
        self.failed += 1;
        let restarts = session.may_succeed_on_retry(error)
            && has_input
            && self.slot_changes == session.slots.changes()
            && self.failed < self.limit
            && (sink.can_discard() || session.mutation(Mutant::RowsSentAgain))
            && Box::pin(session.restart(self.failed)).await?;
        if restarts {
            session.recorder.retry_statement(error);
            if session.client.login.has_renames() {
                // The failure may be that of a search path for the role's old name.
                Box::pin(session.find_schema_of_user()).await?;
            }
        }
        Ok(restarts)
    }

    /// Counts a failure of a step without output, such as planning or a deferred check. Returns
    /// whether the step may run again within its transaction.
    pub(super) fn may_repeat_step(&mut self, open: &OpenTxn, error: &SqlError) -> bool {
        self.failed += 1;
        error.is_retryable() && self.failed < self.limit && open.can_repeat_statement()
    }

    /// Waits before the next attempt.
    pub(super) async fn back_off(&self, env: &Env) {
        back_off(env, self.failed).await;
    }
}

/// Backs off exponentially with jitter. The first retry is immediate: it takes the locks that the
/// first attempt lacked and waits there.
async fn back_off(env: &Env, attempt: u32) {
    if attempt == 1 {
        return;
    }
    let longest = 1_000u64 << attempt.min(8);
    let micros = longest / 2 + env.rng.below(longest / 2 + 1);
    env.clock.sleep(Duration::from_micros(micros)).await;
}

/// Returns whether a job retries its step after `error`, instead of failing.
pub(super) fn is_transient(error: &SqlError) -> bool {
    let transient = [
        SqlState::STATEMENT_COMPLETION_UNKNOWN,
        SqlState::SYSTEM_ERROR,
        SqlState::LOCK_NOT_AVAILABLE,
        SqlState::SNAPSHOT_TOO_OLD,
    ];
    error.is_retryable() || transient.contains(&error.state)
}

impl Session {
    /// Starts a retry scope. Returns false if a transaction is already open.
    pub fn begin_retry_scope(&mut self) -> bool {
        self.retry.scope = self.new_retry_scope(0);
        self.retry.scope.is_some()
    }

    pub(super) fn new_retry_scope(&self, before: usize) -> Option<RetryScope> {
        let is_idle = matches!(self.state, State::Idle);
        is_idle.then_some(RetryScope {
            commits: self.retry.commits,
            before,
            has_side_effects: false,
            slot_changes: self.slots.changes(),
        })
    }

    /// Records a statement's non-transactional effects before it runs. Advisory locks are checked
    /// afterwards.
    pub(super) fn record_side_effects(&mut self, statement: &Statement) {
        self.retry.follows_set = self.retry.has_set;
        self.retry.has_set |=
            matches!(statement, Statement::Control(Control::Set(_) | Control::SetTransaction(_)));
        let is_held = |name: &String| self.portals.get(name).is_some_and(|portal| portal.held);
        let has_side_effects = match statement {
            Statement::Control(control) => {
                matches!(
                    control,
                    Control::Prepare(_)
                        | Control::Deallocate(_)
                        | Control::Discard(_)
                        | Control::Vacuum(_)
                        | Control::Analyze(_)
                ) || matches!(control, Control::Close(Close(name))
                if name.as_ref().map_or_else(|| self.portals.keys().any(is_held), is_held))
            }
            Statement::Copy(copy) => copy.from,
            // A rollback does not restore a held cursor's position.
            Statement::Fetch { name, .. } => is_held(name),
            _ => false,
        };
        // The previous statement's functions may have changed the prepared statements.
        if self.statements.settle() || has_side_effects {
            self.forbid_scope_retry();
        }
    }

    /// Tells the transaction whether the session can restart the statement that begins now.
    pub(super) fn update_restartable(&mut self) {
        let State::Open(open) = &mut self.state else { return };
        let repeats = self
            .retry
            .scope
            .is_some_and(|scope| scope.commits == self.retry.commits && !scope.has_side_effects);
        let restarts = open.statements == 0 || open.is_read_committed();
        let is_restartable = restarts || repeats && !open.explicit;
        open.txn.configure(StatementOptions { is_restartable, ..open.txn.options() });
    }

    /// Marks the scope as not retryable.
    pub(super) fn forbid_scope_retry(&mut self) {
        if let Some(scope) = &mut self.retry.scope {
            scope.has_side_effects = true;
        }
    }

    /// Passes the failure of a commit that has just ended on to the client, without any retry.
    pub(super) fn forbid_commit_retry(&mut self) {
        self.retry.was_alone = false;
        self.forbid_scope_retry();
    }

    /// Returns whether the scope may be retried after `error`, provided that no output was sent.
    pub fn can_retry(&self, error: &SqlError) -> bool {
        let runs_again = self.engine.env.mutation(Mutant::CommittedRunAgain);
        let is_whole = |scope: &RetryScope| {
            (scope.commits == self.retry.commits || runs_again)
                && !scope.has_side_effects
                && scope.slot_changes == self.slots.changes()
        };
        error.is_retryable() && self.retry.scope.as_ref().is_some_and(is_whole)
    }

    /// Returns the index of the statement from which a failed simple query is retried, if it is.
    pub(super) fn retry_position(
        &self,
        error: &SqlError,
        attempt: u32,
        sink: &dyn ResultSink,
    ) -> Option<usize> {
        let again = attempt < MAX_SCOPE_ATTEMPTS && self.can_retry(error) && sink.can_take_back();
        // A single statement has already been retried.
        self.retry.scope.filter(|_| again && self.query.is_block).map(|scope| scope.before)
    }

    /// Converts a schema change's internal lock timeout to a retryable error.
    pub(super) fn retryable_lock_timeout(&self, error: SqlError) -> SqlError {
        let client = self.settings.present().lock_timeout;
        // The client's `lock_timeout` spans all attempts.
        let waited = Duration::from_micros(self.engine.now().abs_diff(self.running.started));
        let own = client.is_none_or(|client| client > CHANGE_LOCK_TIMEOUT.max(waited));
        if !self.running.changes_schema || !own || error != from_txn(TxnError::LockTimeout) {
            return error;
        }
        let text = "could not serialize access due to concurrent transactions";
        SqlError::new(SqlState::SERIALIZATION_FAILURE, text)
            .detail("A row that the schema change needs stayed locked.")
            .hint("The transaction might succeed if retried.")
    }

    /// Remembers whether the statement that begins now is the first of an implicit transaction.
    pub(super) fn update_was_alone(&mut self) {
        self.retry.was_alone = match &self.state {
            State::Open(open) => !open.explicit && open.statements == 0,
            State::Idle => true,
            State::Failed(_) => false,
        };
    }

    /// Returns whether a retry could succeed.
    fn may_succeed_on_retry(&mut self, error: &SqlError) -> bool {
        let was_victim = self.resources.advisory.was_victim();
        if was_victim {
            self.forbid_scope_retry();
        }
        if let State::Open(open) = &mut self.state
            && error.state == SqlState::DEADLOCK_DETECTED
        {
            // Only a transaction that releases everything lets the others go on.
            open.is_deadlock_victim = !was_victim && open.statements == 0;
            return open.is_deadlock_victim;
        }
        !was_victim && error.is_retryable()
    }

    /// Restarts the statement, or the transaction if it has run nothing else. A failed implicit
    /// commit leaves no transaction open.
    async fn restart(&mut self, attempt: u32) -> SqlResult<bool> {
        self.resources.advisory.undo();
        if let State::Open(open) = &mut self.state
            && open.is_deadlock_victim
        {
            open.release_after_error();
            if self.running.changes_schema || !self.schema_locks.is_empty() {
                self.schema_locks.clear();
                self.engine.env.clock.sleep(SchemaLocks::DEADLOCK_BACKOFF).await;
            }
        }
        match &mut self.state {
            State::Open(open) if open.can_repeat_statement() => open.repeat_statement().await?,
            State::Open(open) if open.statements == 0 => {
                *open = open.restarted(&self.engine, attempt);
                open.begin_statement().await?;
            }
            State::Idle if self.retry.was_alone && !self.retry.follows_set => {
                let (modes, time) = match &self.running.procedure {
                    Some(call) => (call.modes, call.started),
                    None => (self.settings.present().modes, self.running.started),
                };
                let mut open = OpenTxn::begin_again(&self.engine, false, modes, time, attempt);
                open.begin_statement().await?;
                self.state = State::Open(open);
            }
            _ => return Ok(false),
        }
        self.statements.undo();
        if !self.running.changes_schema {
            self.update_restartable();
        }
        Ok(true)
    }

    /// Rolls back the scope and opens a higher-priority transaction for its retry.
    #[txn::boxed]
    pub async fn retry_scope(&mut self, attempt: u32, sink: &mut dyn ResultSink) -> SqlResult<()> {
        self.recorder.retry_scope();
        self.roll_back(sink)?;
        back_off(&self.engine.env, attempt).await;
        let modes = self.settings.present().modes;
        let now = self.engine.now();
        let open = OpenTxn::begin_again(&self.engine, false, modes, now, attempt);
        self.state = State::Open(open);
        Ok(())
    }
}
