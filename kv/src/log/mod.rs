//! The Raft log: entries and hard states of all groups on a node, with one fsync per turn.
//!
//! Every implementation guarantees:
//!
//! - LOG-1. After [`RaftLog::flush`] with `sync`, all previously appended batches survive a power
//!   loss. Batches are atomic.
//! - LOG-2. An append updates the group's state immediately, and its entries are readable after any
//!   flush. A crash may lose a suffix of unsynced batches. A newly opened log's contents are
//!   durable.
//! - LOG-3. Writing entries from index i replaces all entries at i and above.
//! - LOG-4. The log is never truncated beyond the durable applied index, so the engine's unsynced
//!   tail can be replayed.
//! - LOG-5. An invalid write, such as a gap or a truncation that violates LOG-4, rejects its entire
//!   batch.
//!
//! A group with engine state but no log is new, from bootstrap or a split. Its log starts at
//! [`INITIAL_INDEX`] and [`INITIAL_TERM`]. A group with a log but no engine state is removed or
//! uninitialised. An uninitialised replica keeps its votes while it awaits a split or its replay.

pub mod codec;
pub mod group;
pub mod raft_engine;
mod raft_engine_files;
mod raft_engine_repair;
mod raft_engine_shrink;
mod raft_engine_synced;

use futures::future::BoxFuture;
use raft::eraftpb::{Entry, HardState};

use crate::ids::RangeId;
use crate::pinned::Moved;

/// Starting index of every log. It represents the initial state and has no entry.
pub const INITIAL_INDEX: u64 = 10;
/// Term of the entry at [`INITIAL_INDEX`].
pub const INITIAL_TERM: u64 = 5;

/// The log can no longer be trusted. The node stops.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LogError {
    /// There is no room left on the disk.
    #[error("raft log failed: {0}")]
    Full(String),
    /// Reading or writing failed.
    #[error("raft log failed: {0}")]
    Io(String),
    /// The log is no longer where it was opened.
    #[error(transparent)]
    Moved(#[from] Moved),
    /// Stored data is corrupt.
    #[error("raft log is damaged: {0}")]
    Corrupt(String),
    /// The caller broke a rule of this interface; nothing was written. See LOG-5.
    #[error("raft log of {range} refuses a write: {reason}")]
    Refused {
        /// The group.
        range: RangeId,
        /// The broken rule.
        reason: &'static str,
    },
    /// The entry was truncated away or was never written.
    #[error("raft log of {range} has no entry {index}")]
    NoEntry {
        /// The group.
        range: RangeId,
        /// The missing index.
        index: u64,
    },
}

/// Changes of one group, made in the order of the fields.
#[derive(Clone, Debug, Default)]
pub struct GroupWrite {
    /// Deletes all of the group's state except `replica_floor`, the only other field that may be
    /// set.
    pub remove: bool,
    /// Lowest replica ID allowed on this store. Never decreases.
    pub replica_floor: Option<u64>,
    /// Drops all entries and restarts the log after this index and term, following a durable
    /// snapshot installation. Exempt from LOG-4.
    pub reset: Option<(u64, u64)>,
    /// Contiguous entries to append. They may replace a suffix of the log (LOG-3).
    pub entries: Vec<Entry>,
    /// The new hard state, if it changed.
    pub hard_state: Option<HardState>,
    /// The engine has made everything up to this applied index durable.
    pub durable_applied: Option<u64>,
    /// Drops entries through this index, keeping the last one's index and term.
    pub truncate_to: Option<u64>,
    /// That term. Without it, the log reads the entry, which may be damaged.
    pub truncated_term: Option<u64>,
}

/// The result of [`RaftLog::check`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogCheck {
    /// Files verified.
    pub files: u64,
    /// Their size.
    pub bytes: u64,
    /// The first damage found.
    pub damage: Option<String>,
    /// The groups with damaged entries, and the last such index of each.
    pub unreadable: Vec<(RangeId, u64)>,
}

/// Changes of several groups, written and synced together.
#[derive(Clone, Debug, Default)]
pub struct LogBatch {
    /// At most one write a group, in the order of range ids.
    pub groups: Vec<(RangeId, GroupWrite)>,
}

/// A group's log metadata.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GroupState {
    /// Last hard state written, or default.
    pub hard_state: HardState,
    /// Index and term of the last truncated entry: the entry before the first readable one.
    pub truncated: (u64, u64),
    /// Index of the last entry, or the truncated one's.
    pub last_index: u64,
    /// The engine was durable through this applied index. See LOG-4.
    pub durable_applied: u64,
    /// Lowest replica ID allowed on this store, or zero if unset.
    pub replica_floor: u64,
}

/// The log of all groups on a node. One task appends and reads, concurrently with at most one
/// flush.
pub trait RaftLog: Send + Sync {
    /// Groups that have anything here, ascending.
    fn groups(&self) -> Vec<RangeId>;
    /// The group's state, or `None` when nothing was ever written for it.
    fn state(&self, range: RangeId) -> Result<Option<GroupState>, LogError>;
    /// Entries with `low <= index < high`, cut to about `max_bytes` but at least one.
    fn entries(
        &self,
        range: RangeId,
        low: u64,
        high: u64,
        max_bytes: u64,
    ) -> Result<Vec<Entry>, LogError>;
    /// The term of the entry at `index`; of the truncated one too.
    fn term(&self, range: RangeId, index: u64) -> Result<u64, LogError>;
    /// Returns true if the group's oldest entries pin old files, so its leader should truncate
    /// soon.
    fn is_in_the_way(&self, _range: RangeId) -> bool {
        false
    }
    /// Deletes old files if that is due, after copying their live entries. Blocks its caller, but
    /// not appends, flushes or reads. One task calls it periodically.
    fn purge(&self) -> Result<(), LogError> {
        Ok(())
    }
    /// Verifies all files. Blocks like [`RaftLog::purge`].
    fn check(&self) -> Result<LogCheck, LogError> {
        Ok(LogCheck::default())
    }
    /// Replaces all files by a copy of the live records, unless one of those is unreadable or the
    /// disk lacks room. Blocks like [`RaftLog::purge`].
    fn rewrite(&self) -> Result<(), LogError> {
        Ok(())
    }
    /// Takes a batch to be written by the next flush. See LOG-2.
    fn append(&self, batch: LogBatch) -> Result<(), LogError>;
    /// Writes appended batches. With `sync`, makes them and all earlier ones durable.
    fn flush(&self, sync: bool) -> BoxFuture<'_, Result<(), LogError>>;
    /// Appends a batch and flushes.
    fn write(&self, batch: LogBatch, sync: bool) -> BoxFuture<'_, Result<(), LogError>> {
        Box::pin(async move {
            self.append(batch)?;
            self.flush(sync).await
        })
    }
}
