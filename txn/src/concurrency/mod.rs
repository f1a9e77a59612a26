//! Concurrency control on one node. Latches isolate evaluations, the lock table isolates running
//! transactions, and the timestamp cache protects past reads. The last two share one
//! [record](records) for each key, which also holds its newest version. The module also has the
//! wait-for graph, the caches of dead spans and vacancies, and write watchers.
//!
//! The state is keyed by user key and belongs to the node, so a range split moves nothing. State
//! that every request touches is divided into [`shards`]. It is deterministic: ordered maps, FIFO
//! order, no clocks. It lives only in memory: the lease start covers lost reads (`TimestampCache`),
//! and evaluation rediscovers intents ([`LockTable`]).

mod epoch;
mod key;
mod proposed;
mod records;
mod shards;
mod span_map;
mod vacancies;

mod dead_spans;
mod ended;
mod latches;
mod lock_table;
mod timestamp_cache;
mod waits;
mod watchers;

pub use dead_spans::{DeadSpan, DeadSpans, without};
pub use ended::EndedTxns;
pub(crate) use epoch::LeaseEpoch;
pub(crate) use latches::{Guards, Predecessor};
pub use latches::{LatchGuard, LatchSpan, Latches};
pub use lock_table::{Blocked, GrantHistory, Holder, LockTable, QueueGuard, TxnLocks, owned};
pub(crate) use proposed::{Passes, ProposedCommit, ProposedWrite};
pub(crate) use records::Newest;
pub use timestamp_cache::{Mark, Marked, TimestampCache};
pub(crate) use vacancies::Vacancies;
pub use waits::{Search, Waiting, Waits, order};
pub use watchers::{Wake, Watch, Watchers};

use std::time::Duration;

use crate::api::MAX_ONE_PHASE_WRITES;

/// The default and maximum number of rows in a chunk of a processed scan.
pub const CHUNK_ROWS: u32 = 1_024;

/// Settings for a leaseholder's in-memory caches.
#[derive(Clone, Copy, Debug)]
pub struct CacheConfig {
    /// Timestamp cache capacity. It exceeds the number of keys in a one-phase commit: evicting that
    /// transaction's own reads would push its timestamp and force a full refresh.
    pub read_spans: usize,
    /// Keys in the lock table. Further locks are kept only in their ranges.
    pub lock_keys: usize,
    /// Shards of the latches, the lock table and the timestamp cache, from 8 to 32.
    pub shards: usize,
    /// Minimum run of deleted keys that is recorded as a dead span.
    pub dead_keys: usize,
    /// Number of reads after which a range is checked for intents again. If it has none, later reads
    /// skip the intent lookup.
    pub reads_unlooked: u64,
    /// Capacity of the column cache.
    pub column_bytes: usize,
    /// Capacity of the list of recent writes, for change feeds.
    pub recent_write_bytes: usize,
    /// Rows per chunk in the processed scans that this node requests.
    pub chunk_rows: u32,
    /// The fewest writes that this node sends, and intents that it resolves, as a sorted run.
    pub run_keys: usize,
    /// Tasks that one processed scan request runs at a time.
    pub scan_tasks: usize,
    /// The base of the time that a cleanup request may wait for another write to its range
    /// (`server::deferred`).
    pub cleanup_delay: Duration,
    /// The period at which carried cleanup requests are answered together (DEFERRED-5). Zero suits a
    /// network whose messages cost no system calls.
    pub cleanup_answer_period: Duration,
}

impl Default for CacheConfig {
    fn default() -> Self {
        CacheConfig {
            read_spans: 3 * MAX_ONE_PHASE_WRITES / 2,
            lock_keys: lock_table::DEFAULT_KEYS,
            shards: shards::SHARDS,
            dead_keys: 32,
            reads_unlooked: 1_000,
            column_bytes: 256 << 20,
            recent_write_bytes: 32 << 20,
            chunk_rows: CHUNK_ROWS,
            run_keys: 2_048,
            scan_tasks: 4,
            cleanup_delay: Duration::from_millis(100),
            cleanup_answer_period: Duration::ZERO,
        }
    }
}
