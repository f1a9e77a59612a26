//! Gateway-wide transaction limits and per-transaction options.

use std::time::Duration;

use kv::clock::Timestamp;

use super::isolation::Isolation;
use super::policy::LockTimeout;
use super::running::KeyScope;
use crate::api::{MAX_ONE_PHASE_BYTES, MAX_ONE_PHASE_WRITES};
use crate::concurrency::CacheConfig;

/// Bounds and intervals of a gateway's transactions.
#[derive(Clone, Debug)]
pub struct Config {
    /// Timeout for an operation, or for each batch of a large one. Settling an unknown commit may
    /// take as long again.
    pub op_timeout: Duration,
    /// How long a server waits for locks before it answers `Waiting`. Must be well below the
    /// timeout of one RPC attempt.
    pub lock_poll: Duration,
    /// The default of [`TxnOptions::lock_timeout`].
    pub lock_timeout: Duration,
    /// Timeout for each cleanup step.
    pub cleanup_timeout: Duration,
    /// Interval between heartbeats: a fifth of `TXN_EXPIRY`.
    pub heartbeat_interval: Duration,
    /// Maximum timestamp refreshes per request.
    pub max_refreshes: u32,
    /// Maximum restarts in [`crate::db::Db::run`].
    pub max_restarts: u32,
    /// Keys that a transaction may buffer, and savepoints it may have at a time.
    pub max_buffer_keys: usize,
    /// Bytes of keys and values that a transaction may buffer.
    pub max_buffer_bytes: usize,
    /// Buffered keys beyond which [`crate::db::Flush::IfFull`] sends them.
    pub flush_keys: usize,
    /// Replaces `flush_keys` for a transaction whose locks are replicated.
    pub flush_locks: usize,
    /// Buffered bytes beyond which [`crate::db::Flush::IfFull`] sends them.
    pub flush_bytes: usize,
    /// Minimum number of keys for which a range tombstone is used
    /// ([`crate::db::bulk::delete_spans`]).
    pub erase_from: usize,
    /// Locked keys that a transaction lists. It stores further locks, and tracks only their spans.
    pub max_locks: usize,
    /// Maximum spans in the read set. Beyond this, nearby spans are merged.
    pub max_read_spans: usize,
    /// Maximum key bytes in the read set.
    pub max_read_span_bytes: usize,
    /// Maximum requests per batch.
    pub batch_requests: usize,
    /// Caps the page sizes and thresholds of higher layers, so that tests reach them with few rows.
    pub max_page_rows: usize,
    /// Maximum bytes per batch.
    pub batch_bytes: usize,
    /// Maximum writes in a one-phase commit, and further keys that it unlocks.
    pub one_phase_writes: usize,
    /// Maximum size of a one-phase commit's writes and unlocked keys.
    pub one_phase_bytes: usize,
    /// Maximum in-flight writes of a parallel commit. Larger commits take two phases.
    pub staged_writes: usize,
    /// Maximum key bytes listed in a record. Beyond this, it stores covering spans.
    pub max_record_bytes: usize,
    /// Approximate memory limit for one batch of a change feed.
    pub feed_bytes: usize,
    /// Cache settings for this node as a leaseholder.
    pub memory: CacheConfig,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            op_timeout: Duration::from_secs(10),
            lock_poll: Duration::from_millis(300),
            lock_timeout: Duration::from_secs(10),
            cleanup_timeout: Duration::from_secs(30),
            heartbeat_interval: Duration::from_secs(1),
            max_refreshes: 5,
            max_restarts: 20,
            max_buffer_keys: 1_000_000,
            max_buffer_bytes: 64 << 20,
            flush_keys: 100_000,
            flush_locks: 10_000,
            flush_bytes: 16 << 20,
            erase_from: 1_000,
            max_locks: 220_000,
            max_read_spans: 10_000,
            max_read_span_bytes: 4 << 20,
            batch_requests: 1_000,
            max_page_rows: usize::MAX,
            batch_bytes: 2 << 20,
            one_phase_writes: MAX_ONE_PHASE_WRITES,
            one_phase_bytes: MAX_ONE_PHASE_BYTES,
            staged_writes: 256,
            max_record_bytes: 256 << 10,
            feed_bytes: 16 << 20,
            memory: CacheConfig::default(),
        }
    }
}

impl Config {
    /// Returns a page size or threshold, within [`Config::max_page_rows`].
    #[inline]
    pub fn page_rows(&self, rows: usize) -> usize {
        rows.min(self.max_page_rows)
    }

    /// Returns the keys and bytes that one sorted write should have, if its transaction has not
    /// locked those keys.
    pub fn sorted_room(&self) -> (usize, usize) {
        (self.flush_keys.max(self.memory.run_keys), self.flush_bytes)
    }
}

/// Options for one transaction.
#[derive(Clone, Copy, Debug, Default)]
pub struct TxnOptions {
    /// Higher wins where two transactions block each other.
    pub priority: u32,
    /// Deadline for all operations on the node's monotonic clock, in addition to their timeouts.
    pub deadline: Option<Duration>,
    /// Replaces [`Config::lock_timeout`].
    pub lock_timeout: Option<LockTimeout>,
    /// The isolation level.
    pub isolation: Isolation,
    /// Reads as of this time and writes nothing: [`crate::db::Txn::look_back`].
    pub as_of: Option<Timestamp>,
    /// See [`crate::db::StatementOptions::has_commit_wait`].
    pub commit_wait: bool,
    /// The keys that it protects from garbage collection. `None` stands for all.
    pub scope: Option<KeyScope>,
}

impl TxnOptions {
    /// Returns the default options with another lock timeout. `None` waits indefinitely.
    pub fn waiting_at_most(lock_timeout: Option<Duration>) -> Self {
        TxnOptions { lock_timeout: Some(LockTimeout(lock_timeout)), ..TxnOptions::default() }
    }
}
