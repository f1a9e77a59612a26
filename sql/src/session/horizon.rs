//! Decides whether a session's read-only work polls its region or the whole cluster.
//!
//! A poll of the region leaves some versions uncertain (U3 of `coordinator::certainty`), so a later
//! statement of the block can fail with 40001. A transaction that cannot fail so in PostgreSQL
//! therefore polls the cluster. So does a session that has seen the error, or its retries could starve.

use std::time::Duration;

use sql_parse::IsolationLevel;
use sql_statement::context::transaction::{OpenTxn, State};
use sql_statement::engine::SqlEngine;
use sql_values::error::{SqlError, SqlState};

/// How long a session polls the cluster after such an error.
const FALLBACK: Duration = Duration::from_secs(60);

/// A session's choice of polls.
#[derive(Default)]
pub(super) struct HorizonChoice {
    /// The monotonic time until which it polls the cluster.
    global_until: Duration,
}

impl HorizonChoice {
    /// Applies the choice to the statement that begins.
    pub(super) fn apply(&self, engine: &SqlEngine, open: &mut OpenTxn) {
        let modes = open.modes();
        // `pg_dump` runs in one of these modes.
        let must_not_fail = modes.deferrable
            || open.explicit && matches!(modes.isolation, IsolationLevel::RepeatableRead);
        open.txn.prefer_region(
            !must_not_fail
                && engine.regions().is_some()
                && engine.env.clock.monotonic() >= self.global_until,
        );
    }

    /// Learns from an error that the statement could not hide by a restart.
    pub(super) fn note_error(&mut self, engine: &SqlEngine, state: &State, error: &SqlError) {
        if error.state == SqlState::SERIALIZATION_FAILURE
            && matches!(state, State::Open(open) if open.txn.has_regional_snapshot())
        {
            self.global_until = engine.env.clock.monotonic() + FALLBACK;
        }
    }
}
