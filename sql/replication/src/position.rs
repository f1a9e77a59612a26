//! Log sequence numbers (LSNs), and the position of a slot.
//!
//! There is no log to point into, so an LSN is computed from a commit timestamp. Its upper 42 bits
//! are the timestamp's millisecond, and its lower 22 bits number the messages of that millisecond.
//!
//! ```text
//!  boundary                       waypoint of counter 0       waypoint of counter 1       boundary
//!     ├──── ··· ──── Begin row row commit end ──── ··· ──── Begin row commit end ── ··· ──┤
//! ```
//!
//! - POSITION-1. A transaction has consecutive LSNs: Begin, each change, the commit, and its end.
//!   They lie above the end of the previous transaction and above the boundary of its millisecond.
//! - POSITION-2. A transaction ends at the *waypoint* of its timestamp if it fits below, and
//!   otherwise as early as POSITION-1 allows. Streams of different publications or plugins
//!   therefore agree on the end of every transaction that fits. Of several with one timestamp, that
//!   holds for the last, and the others lie just below it.
//! - POSITION-3. A transaction that does not fit in its millisecond *carries* into the next ones,
//!   by less than [`LOOK_BACK`]. A decoder starts to count that much earlier, so a slot stores no
//!   carry.
//! - POSITION-4. A stream from position `p` has exactly the transactions whose commit LSN is at
//!   least `p`, each from its Begin. This is PostgreSQL's rule.
//! - POSITION-5. The end of a transaction that does not fit depends on the publications. A slot
//!   that is read with other ones therefore gets a new start ([`crate::Decoder::new_start`]). It
//!   has the transactions after a timestamp, and no commit LSN lies below it.

use std::fmt;
use std::time::Duration;

use sql_rows::OrSql;
use sql_statement::engine::SqlEngine;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::Timestamp;
use txn::db::{TxnOptions, shared_snapshot};

/// The number of LSNs in a millisecond.
const PER_MILLISECOND: u64 = 1 << 22;
/// The distance between the waypoints of consecutive timestamps.
const WAYPOINT_SPACING: u64 = 1 << 10;
/// Timestamps with a higher counter share the last waypoint, which leaves them a million LSNs.
const LAST_WAYPOINT: u64 = 1 << 10;
/// Bounds the carry (POSITION-3) to about 400 million messages.
const LOOK_BACK: Duration = Duration::from_millis(100);

/// A position in the stream of changes, comparable across slots and nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lsn(pub u64);

impl Lsn {
    /// Returns the boundary at which the timestamp's millisecond begins.
    pub fn boundary_of(ts: Timestamp) -> Lsn {
        Lsn(ts.raw() - ts.counter())
    }

    /// Returns the end of a transaction that commits at this timestamp, if it fits (POSITION-2).
    pub fn waypoint_of(ts: Timestamp) -> Lsn {
        let offset = PER_MILLISECOND / 2 + ts.counter().min(LAST_WAYPOINT) * WAYPOINT_SPACING;
        Lsn(Lsn::boundary_of(ts).0 + offset)
    }

    /// Returns the last timestamp before this LSN's millisecond. For a boundary, a snapshot there
    /// has exactly the transactions that a slot starting at the boundary does not stream.
    pub fn snapshot(self) -> Timestamp {
        Timestamp::from_raw((self.0 - self.0 % PER_MILLISECOND).saturating_sub(1))
    }

    /// Returns the last timestamp whose waypoint is at most this LSN. Whatever the publications, no
    /// later commit lies below it.
    pub(crate) fn last_with_waypoint(self) -> Timestamp {
        let boundary = self.0 - self.0 % PER_MILLISECOND;
        match (self.0 - boundary).checked_sub(PER_MILLISECOND / 2).map(|it| it / WAYPOINT_SPACING) {
            None => self.snapshot(),
            Some(counter) if counter < LAST_WAYPOINT => Timestamp::from_raw(boundary + counter),
            Some(_) => Timestamp::from_raw(boundary + (PER_MILLISECOND - 1)),
        }
    }

    /// Returns the time of this position in Unix milliseconds, for reporting lag as time.
    pub fn unix_millis(self) -> u64 {
        Timestamp::from_raw(self.0).wall_ms()
    }

    /// Returns the first boundary above every acknowledged commit, and waits until the node's clock
    /// has reached it. This is `pg_current_wal_lsn()`, and the start of a new slot.
    #[txn::boxed]
    pub async fn current(engine: &SqlEngine) -> SqlResult<Lsn> {
        let horizon =
            shared_snapshot::export(&mut engine.db.begin(TxnOptions::default())).await.or_sql()?;
        let boundary = horizon.next_millisecond();
        engine.env.clock.reach(boundary).await;
        Ok(Lsn(boundary.raw()))
    }
}

impl fmt::Display for Lsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:X}/{:X}", self.0 >> 32, self.0 as u32)
    }
}

/// Where a stream begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The boundary at which the slot was created, from [`Lsn::current`], or the position at which
    /// its publications last changed (POSITION-5).
    pub start: Lsn,
    /// The slot has the transactions after this timestamp.
    pub after: Timestamp,
    /// Of those at the very next timestamp, it has only the members from this tag on.
    pub first_tag: u32,
    /// The client has every transaction whose commit LSN is lower (POSITION-4). Any value is valid.
    pub confirmed: Lsn,
}

impl Position {
    /// Returns the position of a new slot.
    pub fn new(start: Lsn) -> Position {
        Position { start, after: start.snapshot(), first_tag: 0, confirmed: start }
    }

    /// Returns the oldest timestamp that a decoder from here reads. A slot must protect its
    /// database's descriptors and all its tables there, since any of them may be published later.
    pub fn oldest_read(&self) -> Timestamp {
        self.confirmed.snapshot().saturating_sub(LOOK_BACK).max(self.after)
    }
}

/// The LSNs of one transaction. Its changes follow `begin`.
#[derive(Clone, Copy)]
pub(crate) struct Numbers {
    pub(crate) begin: Lsn,
    pub(crate) commit: Lsn,
    pub(crate) end: Lsn,
}

/// Numbers transactions in commit order.
pub(crate) struct Numbering {
    /// See [`Position::start`].
    start: Lsn,
    last_end: Lsn,
}

impl Numbering {
    pub(crate) fn new(start: Lsn) -> Self {
        Numbering { start, last_end: Lsn(0) }
    }

    /// Returns the LSNs of the next transactions, which share a timestamp. Each has its number of
    /// `changes` between its Begin and its Commit.
    pub(crate) fn assign(&mut self, ts: Timestamp, changes: &[u64]) -> SqlResult<Vec<Numbers>> {
        /// Begin, the commit and its end.
        const FRAME: u64 = 3;
        let Some(first) = changes.first() else { return Ok(Vec::new()) };
        let all: u64 = changes.iter().map(|count| count + FRAME).sum();
        let boundary = Lsn::boundary_of(ts).0;
        let waypoint = Lsn::waypoint_of(ts).0;
        // Not even the first commit may lie below the start (POSITION-5).
        let least = self.start.0 + 1 + all - (first + FRAME);
        let last_end = waypoint.max(self.last_end.0.max(boundary) + all).max(least);
        if last_end >= Lsn::boundary_of(ts.saturating_add(LOOK_BACK)).0 {
            let changes: u64 = changes.iter().sum();
            let text = format!("a transaction of {changes} changes is too large to be decoded");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        self.last_end = Lsn(last_end);
        let mut end = last_end - all;
        let number = |count: &u64| {
            end += count + FRAME;
            Numbers { begin: Lsn(end - count - 2), commit: Lsn(end - 1), end: Lsn(end) }
        };
        Ok(changes.iter().map(number).collect())
    }

    /// Returns a position below all later messages, once every transaction up to `resolved` has
    /// been numbered.
    pub(crate) fn progress(&self, resolved: Timestamp) -> Lsn {
        self.last_end.max(Lsn::boundary_of(resolved.next()))
    }
}
