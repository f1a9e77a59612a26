//! raft-rs's view of a group's log.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::storage::{GetEntriesContext, RaftState, Storage};
use raft::{Error, StorageError};

use super::entry_cache::{EntryCache, EntryCacheBytes};
use super::log_size::LogSize;
use crate::ids::RangeId;
use crate::log::{GroupState, INITIAL_INDEX, INITIAL_TERM, LogError, RaftLog};

/// A group's log with its bounds kept at hand, because raft-rs asks for them all the time.
pub struct GroupStorage {
    range: RangeId,
    log: Arc<dyn RaftLog>,
    conf_state: ConfState,
    hard_state: HardState,
    truncated: (u64, u64),
    last_index: u64,
    recent: EntryCache,
    weight: LogSize,
    /// Index and term of the last entry that was applied.
    applied: (u64, u64),
    gate: Arc<SnapshotGate>,
    /// The group does not ask for snapshots.
    is_paused: bool,
}

/// Whether Raft may ask for a snapshot: a store sends one small one at a time.
#[derive(Default)]
pub struct SnapshotGate {
    is_closed: AtomicBool,
}

impl SnapshotGate {
    pub(crate) fn set(&self, is_open: bool) {
        self.is_closed.store(!is_open, Ordering::Relaxed);
    }
}

impl GroupStorage {
    /// Opens storage at the given applied index and term. A missing log gets the initial state.
    pub fn open(
        log: Arc<dyn RaftLog>,
        range: RangeId,
        conf_state: ConfState,
        (applied, applied_term): (u64, u64),
        recent: Arc<EntryCacheBytes>,
        gate: Arc<SnapshotGate>,
    ) -> Result<Self, LogError> {
        let initial = || {
            let hard_state =
                HardState { term: INITIAL_TERM, commit: INITIAL_INDEX, ..HardState::default() };
            GroupState {
                hard_state,
                truncated: (INITIAL_INDEX, INITIAL_TERM),
                last_index: INITIAL_INDEX,
                ..GroupState::default()
            }
        };
        let mut state = log.state(range)?.unwrap_or_else(initial);
        if state.last_index == 0 {
            // Only a hard state was written so far.
            let start = initial();
            state.truncated = start.truncated;
            state.last_index = start.last_index;
        }
        if state.hard_state.term == 0 {
            state.hard_state = initial().hard_state;
        }
        // Applied entries are committed, even if the persisted commit index lags.
        state.hard_state.commit = state.hard_state.commit.max(applied);
        if applied > state.last_index || applied < state.truncated.0 {
            return Err(LogError::Corrupt(format!(
                "{range} has applied {applied}, but its log covers {} to {}",
                state.truncated.0, state.last_index
            )));
        }
        state.hard_state.commit = state.hard_state.commit.min(state.last_index);
        Ok(GroupStorage {
            range,
            log,
            conf_state,
            hard_state: state.hard_state,
            truncated: state.truncated,
            last_index: state.last_index,
            recent: EntryCache::new(recent),
            weight: LogSize::default(),
            applied: (applied, applied_term),
            gate,
            is_paused: false,
        })
    }

    /// Opens storage for an uninitialised replica: a hard state and an empty log that matches no
    /// append.
    pub fn uninitialised(
        log: Arc<dyn RaftLog>,
        range: RangeId,
        recent: Arc<EntryCacheBytes>,
    ) -> Result<Self, LogError> {
        let known = log.state(range)?.map(|state| state.hard_state).unwrap_or_default();
        Ok(GroupStorage {
            range,
            log,
            conf_state: ConfState::default(),
            hard_state: HardState { commit: 0, ..known },
            truncated: (0, 0),
            last_index: 0,
            recent: EntryCache::new(recent),
            weight: LogSize::default(),
            applied: (0, 0),
            gate: Arc::default(),
            is_paused: false,
        })
    }

    /// Term and vote as they were when the group was opened.
    pub(super) fn first_vote(&self) -> (u64, u64) {
        (self.hard_state.term, self.hard_state.vote)
    }

    /// Records appended entries, possibly not yet written: see [`GroupStorage::unwritten_from`].
    pub(super) fn note_appended(&mut self, entries: &[Entry]) {
        if let Some(last) = entries.last() {
            self.last_index = last.index;
        }
        self.weight.append(entries);
        self.recent.append(entries);
    }

    /// Marks entries before `index` as readable from the log. [`u64::MAX`] means all.
    pub(super) fn unwritten_from(&mut self, index: u64) {
        self.recent.unwritten_from(index);
    }

    /// Records the applied index. Followers may still need entries after `had`.
    pub(super) fn note_applied(&mut self, index: u64, term: u64, had: u64) {
        self.recent.applied(index, had);
        self.applied = (index, term);
    }

    /// Evicts all applied entries from the cache.
    pub(super) fn forget_applied(&mut self) {
        self.recent.applied(self.applied.0, u64::MAX);
    }

    /// Pauses or resumes snapshot requests.
    pub(super) fn pause_snapshots(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    /// Returns the configuration as of the last applied entry.
    pub(super) fn conf(&self) -> &ConfState {
        &self.conf_state
    }

    /// Records a new configuration.
    pub(super) fn note_conf(&mut self, conf_state: ConfState) {
        self.conf_state = conf_state;
    }

    /// The log now begins after `index`.
    pub(crate) fn note_truncated(&mut self, index: u64, term: u64) {
        self.truncated = (index, term);
        self.weight.truncate(index);
    }

    /// Returns the approximate log size.
    pub(super) fn bytes(&self) -> u64 {
        self.weight.bytes()
    }

    /// The entries of the half-open interval, up to `max_bytes` but one at least.
    pub(crate) fn read(&self, low: u64, high: u64, max_bytes: u64) -> Result<Vec<Entry>, LogError> {
        match self.recent.read(low, high, max_bytes) {
            Some(entries) => Ok(entries),
            // Callers accept a partial result.
            None => {
                let high = self.recent.readable_before(high);
                self.log.entries(self.range, low, high, max_bytes)
            }
        }
    }

    /// Index of the entry before the first one.
    pub(crate) fn truncated_index(&self) -> u64 {
        self.truncated.0
    }

    /// Converts the error of a read that begins at `index`.
    fn to_raft(&self, index: u64, error: LogError) -> Error {
        Error::Store(match error {
            LogError::NoEntry { .. } => StorageError::Unavailable,
            // A leader then sends a snapshot instead (LOG-REPAIR-1).
            LogError::Corrupt(_) if index <= self.applied.0 => StorageError::Compacted,
            other => StorageError::Other(Box::new(other)),
        })
    }
}

impl Storage for GroupStorage {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let hard_state = self.hard_state.clone();
        let conf_state = self.conf_state.clone();
        Ok(RaftState { hard_state, conf_state })
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.truncated.0 {
            return Err(Error::Store(StorageError::Compacted));
        }
        let max_bytes = max_size.into().unwrap_or(u64::MAX);
        self.read(low, high, max_bytes).map_err(|error| self.to_raft(low, error))
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.truncated.0 {
            return Ok(self.truncated.1);
        }
        if index < self.truncated.0 {
            return Err(Error::Store(StorageError::Compacted));
        }
        if index > self.last_index {
            return Err(Error::Store(StorageError::Unavailable));
        }
        match self.recent.term(index) {
            Some(term) => Ok(term),
            None => match self.log.term(self.range, index) {
                // Raft must know the term of a truncation point.
                Err(LogError::Corrupt(_)) if index == self.applied.0 => Ok(self.applied.1),
                read => read.map_err(|error| self.to_raft(index, error)),
            },
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.truncated.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last_index)
    }

    fn snapshot(&self, _request_index: u64, _to: u64) -> raft::Result<Snapshot> {
        let (index, term) = self.applied;
        if term == 0 || self.is_paused || self.gate.is_closed.load(Ordering::Relaxed) {
            return Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable));
        }
        // Only metadata: the store builds and sends a snapshot at this index or later.
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        metadata.index = index;
        metadata.term = term;
        metadata.set_conf_state(self.conf_state.clone());
        Ok(snapshot)
    }
}
