//! Decides when a session polls for the commit horizon, and whether in its region or the cluster.
//!
//! A poll of the region leaves some versions uncertain (CERTAINTY-3), so a later statement of the
//! block can fail with 40001. A transaction that cannot fail so in PostgreSQL therefore polls the
//! cluster. So does a session that has seen the error, or its retries could starve.
//!
//! A block that may write must poll before its first plain read, or it could fail although it only
//! reads. But a poll involves every node, and short writers should involve only the nodes of their
//! rows. A SERIALIZABLE block therefore polls only before a full scan if it begins with a write.
//! Where polls are costly, so does one whose first query has always led the session to a write.

use std::collections::BTreeMap;
use std::time::Duration;

use sql_auth::normalize;
use sql_parse::{IsolationLevel, Parsed, Statement};
use sql_statement::context::transaction::{OpenTxn, State};
use sql_statement::engine::SqlEngine;
use sql_values::error::{SqlError, SqlState};
use txn::db::EarlyMove;

/// How long a session polls earlier or farther after such an error.
const FALLBACK: Duration = Duration::from_secs(60);
/// After this many blocks that began with one query and all wrote, the next is taken for a writer.
const WRITING_BLOCKS: u8 = 16;
/// The most first queries that a session remembers. Blocks that begin with others always poll.
const MAX_FIRST_QUERIES: usize = 256;

/// What the session's blocks have done after one first query.
#[derive(Clone, Copy)]
enum History {
    /// All have locked or written. Holds their number.
    AlwaysWrote(u8),
    /// At least one has only read.
    OnlyRead,
}

/// A session's choice of polls.
#[derive(Default)]
pub(super) struct HorizonChoice {
    /// The monotonic time until which it polls the cluster.
    global_until: Duration,
    /// The monotonic time until which its blocks poll at their first statement.
    early_until: Option<Duration>,
    /// The query ID of the statement with the open block's first read.
    first_query: Option<i64>,
    histories: BTreeMap<i64, History>,
}

impl HorizonChoice {
    /// Notes a statement that begins, which may make a block's first read.
    pub(super) fn note_statement(&mut self, state: &State, parsed: &Parsed) {
        if let State::Open(open) = state
            && open.explicit
            && !open.read_only
            && !open.is_read_committed()
            && !matches!(parsed.statement, Statement::Control(_))
            && (self.first_query.is_none() || open.txn.is_unused())
            && !open.txn.is_on_single_node()
        {
            let id = parsed.query_id.get_or_init(|| normalize::query_id(&parsed.text));
            self.first_query = Some(*id);
        }
    }

    /// Learns from a block that ends. A failed one does not show whether it would have written.
    pub(super) fn end_transaction(&mut self, state: &State) {
        let (Some(id), State::Open(open)) = (self.first_query.take(), state) else { return };
        if self.histories.len() >= MAX_FIRST_QUERIES && !self.histories.contains_key(&id) {
            return;
        }
        let history = self.histories.entry(id).or_insert(History::AlwaysWrote(0));
        *history = match *history {
            History::AlwaysWrote(count) if !open.txn.has_only_read() => {
                History::AlwaysWrote(count.saturating_add(1))
            }
            _ => History::OnlyRead,
        };
    }

    fn expects_write(&self) -> bool {
        let history = self.first_query.and_then(|id| self.histories.get(&id));
        matches!(history, Some(History::AlwaysWrote(WRITING_BLOCKS..)))
    }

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
        open.txn.set_early_move(self.early_move(engine, open));
    }

    fn early_move(&self, engine: &SqlEngine, open: &OpenTxn) -> EarlyMove {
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
            false if self.expects_write() && !open.txn.is_move_cheap() => EarlyMove::BeforeFullScan,
            false => EarlyMove::BeforePlainRead,
        }
    }

    /// Learns from an error that the statement could not hide by a restart.
    pub(super) fn note_error(&mut self, engine: &SqlEngine, state: &State, error: &SqlError) {
        let State::Open(open) = state else { return };
        if error.state != SqlState::SERIALIZATION_FAILURE || !open.txn.is_uncertain_reader() {
            return;
        }
        let end = engine.env.clock.monotonic() + FALLBACK;
        if open.txn.has_regional_snapshot() {
            self.global_until = end;
        }
        if open.explicit && !open.read_only {
            self.early_until = Some(end);
        }
    }
}
