//! Automatic retry of multi-statement queries and pipelines.
//!
//! After a serialization failure, `statement` retries only a transaction's first statement, because
//! the client may have seen earlier results. Often it has not, as with
//! `BEGIN; UPDATE …; UPDATE …; COMMIT` in one query or a driver's pipeline. Until output is sent,
//! the whole sequence can be rolled back and retried.
//!
//! - R1. A retry scope (`Stretch`) begins when no transaction is open. It is retried only if none
//!   of its transactions can have committed, so each COMMIT starts a new scope.
//! - R2. Non-transactional effects are never repeated: prepared statements, COPY data, movement of
//!   held cursors and session advisory locks.
//! - R3. A retry has priority over transactions with fewer retries.

use sql_exec::sink::ResultSink;
use sql_parse::{Close, Control, Statement};
use sql_values::error::{SqlError, SqlResult};
use txn::Mutant;

use super::Session;
use crate::work::transaction::{OpenTxn, State};

/// Maximum attempts per retry scope.
pub(super) const MAX_REPEATS: u32 = 10;

/// A retry scope: the work since the session was last idle.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stretch {
    /// How many transactions the session had committed when it began.
    commits: u64,
    /// Number of the query's statements that precede the scope.
    pub(super) before: usize,
    /// The scope had a non-transactional effect.
    lasts: bool,
}

impl Session {
    /// Starts a retry scope. Returns false if a transaction is already open.
    pub fn begin_stretch(&mut self) -> bool {
        self.stretch = self.new_stretch(0);
        self.stretch.is_some()
    }

    pub(super) fn new_stretch(&self, before: usize) -> Option<Stretch> {
        let is_idle = matches!(self.state, State::Idle);
        is_idle.then_some(Stretch { commits: self.commits, before, lasts: false })
    }

    /// Records a statement's non-transactional effects before it runs. Advisory locks are checked
    /// afterwards.
    pub(super) fn note_lasting(&mut self, statement: &Statement) {
        let is_held = |name: &String| self.portals.get(name).is_some_and(|portal| portal.held);
        let lasts = match statement {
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
        if lasts {
            self.is_lasting();
        }
    }

    /// Tells the transaction whether the session can restart the statement that begins now.
    pub(super) fn note_restartable(&mut self) {
        let State::Open(open) = &mut self.state else { return };
        let repeats =
            self.stretch.is_some_and(|stretch| stretch.commits == self.commits && !stretch.lasts);
        let restarts = open.statements == 0 || open.is_read_committed();
        open.txn.set_restartable(restarts || repeats && !open.explicit);
    }

    /// Marks the scope as not retryable.
    pub(super) fn is_lasting(&mut self) {
        if let Some(stretch) = &mut self.stretch {
            stretch.lasts = true;
        }
    }

    /// Returns whether the scope may be retried after `error`, provided that no output was sent.
    pub fn can_repeat(&self, error: &SqlError) -> bool {
        let runs_again = self.engine.env.mutation(Mutant::CommittedRunAgain);
        let is_whole =
            |stretch: &Stretch| (stretch.commits == self.commits || runs_again) && !stretch.lasts;
        error.asks_for_another_attempt() && self.stretch.as_ref().is_some_and(is_whole)
    }

    /// Checks deferred constraints. At READ COMMITTED this acts as a statement, with a new snapshot
    /// and its own retries.
    pub(super) async fn settle_waiting(&mut self) -> SqlResult<()> {
        let waiting = match &mut self.state {
            State::Open(open) if open.is_read_committed() => {
                let waiting = open.constraints.clone();
                open.begin_statement().await?;
                waiting
            }
            _ => return self.work()?.settle_all().await,
        };
        let mut attempt = 0;
        loop {
            let Err(error) = self.work()?.settle_all().await else { break };
            attempt += 1;
            let again = error.asks_for_another_attempt() && attempt < self.attempts();
            match &mut self.state {
                State::Open(open) if again && open.can_repeat_statement() => {
                    open.constraints = waiting.clone();
                    open.repeat_statement().await?;
                }
                _ => return Err(error),
            }
            self.pause(attempt).await;
        }
        if let State::Open(open) = &mut self.state {
            open.end_statement();
        }
        Ok(())
    }

    /// Rolls back the scope and opens a higher-priority transaction for its retry.
    pub async fn repeat(&mut self, attempt: u32, sink: &mut dyn ResultSink) -> SqlResult<()> {
        self.roll_back(sink)?;
        self.pause(attempt).await;
        let modes = self.settings.present().modes;
        let now = self.engine.now();
        let open = OpenTxn::begin_again(&self.engine, false, modes, now, attempt);
        self.state = State::Open(open);
        Ok(())
    }
}
