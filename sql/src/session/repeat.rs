//! Whole texts and pipelines that are run again.
//!
//! A statement that cannot be serialized is run again by itself, if it is the first of its transaction (`statement`). What comes later
//! cannot: the client has seen what was before. But often it has not, as in `BEGIN; UPDATE …; UPDATE …; COMMIT` sent as one text, or in the
//! pipelines that drivers make of many statements. As long as nothing has left, all of it can be undone and done again.
//!
//! - R1. A *stretch* begins where no transaction is open. It is run again only if no transaction of its was committed, and none may have
//!   been; so at a COMMIT within it the next one begins.
//! - R2. What no rollback undoes is not done twice: prepared statements, the data of a COPY, the place of a cursor that was held over a
//!   commit, advisory locks of the session.
//! - R3. The new attempt has precedence over transactions that were begun anew less often.

use sql_exec::sink::ResultSink;
use sql_parse::{Close, Control, Statement};
use sql_values::error::{SqlError, SqlResult};
use txn::Mutant;

use super::Session;
use crate::work::transaction::{OpenTxn, State};

/// Attempts of a stretch.
pub(super) const MAX_REPEATS: u32 = 10;

/// What has been done since no transaction was open.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stretch {
    /// How many transactions the session had committed when it began.
    commits: u64,
    /// Statements of the text that were before it.
    pub(super) before: usize,
    /// Something was done that no rollback undoes.
    lasts: bool,
}

impl Session {
    /// What is done from here on may be done again as a whole. False: a transaction is open, so that it cannot.
    pub fn begin_stretch(&mut self) -> bool {
        self.stretch = self.new_stretch(0);
        self.stretch.is_some()
    }

    pub(super) fn new_stretch(&self, before: usize) -> Option<Stretch> {
        let is_idle = matches!(self.state, State::Idle);
        is_idle.then_some(Stretch { commits: self.commits, before, lasts: false })
    }

    /// A statement is about to run. What it does to the session's advisory locks is known when it has.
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
            // Where a cursor stands is not undone, if it was there before.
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

    /// What is done is not to be done again.
    pub(super) fn is_lasting(&mut self) {
        if let Some(stretch) = &mut self.stretch {
            stretch.lasts = true;
        }
    }

    /// May all that was done since the stretch began succeed if it is done again? Of what it has given nothing may have left.
    pub fn can_repeat(&self, error: &SqlError) -> bool {
        let runs_again = self.engine.env.mutation(Mutant::CommittedRunAgain);
        let is_whole =
            |stretch: &Stretch| (stretch.commits == self.commits || runs_again) && !stretch.lasts;
        error.asks_for_another_attempt() && self.stretch.as_ref().is_some_and(is_whole)
    }

    /// Looks at the constraints that have waited for the commit. At READ COMMITTED that is a statement as others are: it sees the present,
    /// and begins anew by itself if that has changed.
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

    /// Undoes what was done since the stretch began. The next statement is its first again, in a transaction with precedence.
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
