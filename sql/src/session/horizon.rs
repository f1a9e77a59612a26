//! Decides when a session polls for the commit horizon, and whether in its region or the cluster.
//!
//! A poll of the region leaves some versions uncertain (CERTAINTY-3), so a later statement of the
//! block can fail with 40001. Transactions that must not fail therefore poll the cluster. So does a
//! session that has seen the error, or its retries could starve.
//!
//! A block that may write must poll before its first plain read, or it could fail although it only
//! reads. A SERIALIZABLE block that begins with a lock or write polls only before a full scan, so
//! that it involves only the nodes of its rows.

use std::time::Duration;

use sql_parse::IsolationLevel;
use sql_settings::settings::StableReads;
use sql_statement::context::transaction::{OpenTxn, State};
use sql_statement::engine::SqlEngine;
use sql_values::error::{SqlError, SqlState};
use txn::db::EarlyMove;

/// How long a session polls earlier or farther after such an error.
const FALLBACK: Duration = Duration::from_secs(60);

/// A session's choice of polls.
#[derive(Default)]
pub(super) struct HorizonChoice {
    /// The monotonic time until which it polls the cluster.
    global_until: Duration,
    /// The monotonic time until which its blocks poll at their first statement.
    early_until: Option<Duration>,
}

impl HorizonChoice {
    /// Returns whether the statement that begins may poll only its region.
    pub(super) fn prefers_region(
        &self,
        engine: &SqlEngine,
        open: &OpenTxn,
        setting: StableReads,
    ) -> bool {
        let modes = open.modes();
        // `pg_dump` runs in one of these modes.
        let must_not_fail = modes.deferrable
            || open.explicit && matches!(modes.isolation, IsolationLevel::RepeatableRead)
            || setting == StableReads::Always;
        !must_not_fail
            && engine.regions().is_some()
            && engine.env.clock.monotonic() >= self.global_until
    }

    /// Returns when that statement polls before it reads.
    pub(super) fn early_move(
        &self,
        engine: &SqlEngine,
        open: &OpenTxn,
        setting: StableReads,
    ) -> EarlyMove {
        // These statements can restart, or have a stable snapshot.
        if !open.explicit || open.read_only || open.is_read_committed() {
            return EarlyMove::Never;
        }
        // With regions, the poll would make every local writer wait for the farthest one.
        let must_not_fail =
            open.modes().isolation == IsolationLevel::RepeatableRead && engine.regions().is_none();
        let has_failed = self.early_until.is_some_and(|end| engine.env.clock.monotonic() < end);
        match must_not_fail || has_failed {
            true => EarlyMove::BeforeAnyPlan,
            false if setting == StableReads::Off => EarlyMove::BeforeFullScan,
            false => EarlyMove::BeforePlainRead,
        }
    }

    /// Learns from an error that the statement could not hide by a restart.
    pub(super) fn note_error(&mut self, engine: &SqlEngine, state: &State, error: &SqlError) {
        let State::Open(open) = state else { return };
        if error.state != SqlState::SERIALIZATION_FAILURE || !open.txn.reads().is_uncertain_reader {
            return;
        }
        let end = engine.env.clock.monotonic() + FALLBACK;
        if open.txn.reads().has_polled_region {
            self.global_until = end;
        }
        if open.explicit && !open.read_only {
            self.early_until = Some(end);
        }
    }
}
