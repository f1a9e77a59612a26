//! `transaction_timeout`, which ends the session whose transaction lasts too long.

use std::time::Duration;

use sql_statement::context::transaction::State;
use sql_values::error::{SqlError, SqlState};

use super::Session;

/// The state of a session's limit.
#[derive(Default)]
pub(super) struct TransactionTimer {
    /// When the limit stops the running statement, in microseconds since 2000.
    deadline: Option<i64>,
    /// The limit has stopped a statement.
    has_expired: bool,
}

/// Timers and the wall clock may differ by this many microseconds.
const TOLERANCE: i64 = 1_000;

fn expired() -> SqlError {
    SqlError::new(SqlState::new("25P04"), "terminating connection due to transaction timeout")
}

impl Session {
    /// Returns the deadline of the open transaction, or else of one that begins now. The sessions
    /// of jobs have no client that could connect again, and no limit.
    fn transaction_deadline(&self) -> Option<i64> {
        let limit = self
            .settings
            .present()
            .transaction_timeout
            .filter(|_| self.client.connection_id != 0)?;
        let started = match &self.state {
            State::Open(open) | State::Failed(Some(open)) => open.started,
            State::Failed(None) | State::Idle => self.engine.now(),
        };
        Some(started.saturating_add(i64::try_from(limit.as_micros()).ok()?))
    }

    /// Shortens another limit to the time that the transaction has left.
    pub(super) fn within_transaction_timeout(&self, other: Option<Duration>) -> Option<Duration> {
        let Some(deadline) = self.transaction_deadline() else { return other };
        let left = Duration::from_micros(u64::try_from(deadline - self.engine.now()).unwrap_or(0));
        Some(other.map_or(left, |other| other.min(left)))
    }

    /// Records the deadline at a statement's start, since a failure ends the transaction.
    pub(super) fn start_transaction_timer(&mut self) {
        self.transaction_timer.deadline = self.transaction_deadline();
    }

    fn has_reached(&self, deadline: Option<i64>) -> bool {
        deadline.is_some_and(|deadline| self.engine.now() + TOLERANCE >= deadline)
    }

    /// Names the limit as the cause of a statement's cancellation, if it has passed.
    pub(super) fn with_transaction_timeout(&mut self, error: SqlError) -> SqlError {
        let deadline = self.transaction_timer.deadline.take();
        if error.state != SqlState::QUERY_CANCELED || !self.has_reached(deadline) {
            return error;
        }
        self.transaction_timer.has_expired = true;
        expired()
    }

    /// Returns the error that ends the session, if the limit has passed.
    pub(super) fn transaction_timeout_error(&self) -> Option<SqlError> {
        let is_open = matches!(self.state, State::Open(_) | State::Failed(Some(_)));
        let is_over = is_open && self.has_reached(self.transaction_deadline());
        (is_over || self.transaction_timer.has_expired).then(expired)
    }
}
