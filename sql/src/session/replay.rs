//! A gateway's session after the loss of its host (`docs/internals/calls.md`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use sql_settings::settings::Change;
use sql_statement::context::advisory::SessionAdvisory;
use sql_statement::context::forwarding::Draws;
use sql_statement::context::transaction::State;
use sql_statement::engine::SqlEngine;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Checkpoint, Replay};

use super::Session;

/// What a session has set aside while it repeats a host's draws.
pub struct Replaying {
    engine: Arc<SqlEngine>,
    advisory: SessionAdvisory,
}

impl Session {
    /// Drops what a lost host may have used or prepared without reporting it.
    pub fn forget_lost_host(&mut self) {
        self.resources.sequences.forget_cached();
        self.resources.listening.end(false);
        self.portals.arrivals.forget_unreported();
        self.forget_temporary_objects();
    }

    /// Ends the transaction that a lost host was running. Returns the parameters to report.
    pub fn end_lost_transaction(&mut self, committed: bool) -> Vec<Change> {
        self.give_up_block();
        self.resources.advisory.roll_back(None);
        self.settings.end_transaction(committed)
    }

    /// Fails the block that a lost host was running. No savepoint can recover it.
    pub fn fail_lost_block(&mut self) {
        self.give_up_block();
        self.resources.advisory.roll_back(None);
        self.state = State::Failed(None);
        self.failed_without_savepoint = false;
    }

    /// Opens the successor of a lost block that `started` then. Returns false if that has lost a lock.
    pub async fn begin_replay(&mut self, started: i64, last: &Checkpoint) -> bool {
        self.ensure_open_since(started);
        self.step_replay(Replay::Begin(last)).await
    }

    /// Returns false if the replay has ended its transaction.
    pub async fn step_replay(&mut self, step: Replay<'_>) -> bool {
        match &mut self.state {
            State::Open(open) | State::Failed(Some(open)) => {
                step.apply(&mut open.txn).await.is_ok()
            }
            State::Failed(None) | State::Idle => false,
        }
    }

    /// Makes the next statements use these values before they draw any, until [`Session::end_draws`].
    pub fn repeat_draws(&mut self, draws: Draws) -> Replaying {
        let empty = SessionAdvisory::new(self.engine.database, &self.memory);
        let advisory = std::mem::replace(&mut self.resources.advisory, empty);
        let engine = self.engine.clone();
        self.resources.repeat_draws(&mut self.engine, draws);
        Replaying { engine, advisory }
    }

    /// Discards the values that the statements have not used. Returns false if they have asked for other
    /// advisory locks than on the host.
    pub fn end_draws(&mut self, Replaying { engine, advisory }: Replaying) -> bool {
        self.engine = engine;
        self.resources.end_repeated_draws();
        std::mem::replace(&mut self.resources.advisory, advisory).has_repeated_all()
    }

    /// Rolls back a replay that has given other results.
    pub fn undo_replay(&mut self) {
        if let State::Open(open) | State::Failed(Some(open)) = &mut self.state {
            open.txn.rollback();
        }
        self.resources.transaction_id.release();
        self.schema_locks.clear();
        self.audit.end_transaction(false);
        self.events.end_transaction(&self.engine.events, &self.client, false);
        self.give_up_block();
    }

    /// Prepares for a batch that has run on a lost host for `time`. The session commits no write while
    /// `is_unverified` is true (FORWARDING-2).
    pub fn repeat_batch(&mut self, time: Duration, is_unverified: Option<Arc<AtomicBool>>) {
        self.running.lost_time = time;
        self.running.is_unverified = is_unverified;
    }

    pub(super) fn is_unverified(&self) -> bool {
        self.running.is_unverified.as_ref().is_some_and(|it| it.load(Ordering::Relaxed))
    }

    /// Fails a commit whose client may have acted on other results than this run's.
    pub(super) fn check_verified(&self) -> SqlResult<()> {
        if self.is_unverified()
            && matches!(&self.state, State::Open(it) if it.txn.writes().has_writes)
        {
            let text = "the repeated statements have given other results";
            return Err(SqlError::new(SqlState::SERIALIZATION_FAILURE, text));
        }
        Ok(())
    }

    /// Returns the `statement_timeout`.
    pub fn statement_timeout(&self) -> Option<Duration> {
        self.settings.present().statement_timeout
    }
}
