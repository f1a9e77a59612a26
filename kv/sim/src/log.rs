//! `SimLog`: an in-memory Raft log with a journal on a [`SimDisk`].
//!
//! Each batch is one checksummed record, so batches are atomic and a crash keeps all synced ones
//! plus a prefix of the rest. A flush cancelled by a crash syncs and acknowledges nothing.
//!
//! The *ack before fsync* mutant models a missing fsync by performing only every eighth sync. Only
//! a crash reveals it.

mod mem_group;
pub mod record;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, RwLock};

use futures::future::BoxFuture;
use kv::ids::RangeId;
use kv::log::{GroupState, GroupWrite, LogBatch, LogError, RaftLog, group};
use protobuf::Message;
use raft::eraftpb::Entry;

use self::mem_group::MemGroup;
use self::record::{decode_batch, encode_batch};
use super::disk::{DiskError, SimDisk};
use super::journal::Journal;

const FILE: &str = "raft-log";
/// Below this a journal is never rewritten.
const REWRITE_FLOOR: usize = 256 << 10;
/// How seldom the mutant syncs.
const MUTANT_SYNC_EVERY: u64 = 8;

/// A Raft log in memory, as durable as its simulated disk.
pub struct SimLog {
    state: RwLock<State>,
    journal: Journal,
    rewrite_floor: usize,
    mutant_ack_before_fsync: bool,
    syncs_asked: AtomicU64,
}

#[derive(Default)]
struct State {
    groups: BTreeMap<RangeId, MemGroup>,
    /// Length of the journal after its last rewrite.
    rewritten_len: usize,
}

impl SimLog {
    /// Opens the log and replays its journal.
    pub fn open(disk: Arc<SimDisk>, mutant_ack_before_fsync: bool) -> Result<Self, LogError> {
        Self::open_with(disk, mutant_ack_before_fsync, REWRITE_FLOOR)
    }

    /// Opens with a chosen length below which the journal is not rewritten.
    pub fn open_with(
        disk: Arc<SimDisk>,
        mutant_ack_before_fsync: bool,
        rewrite_floor: usize,
    ) -> Result<Self, LogError> {
        let (journal, records) = Journal::open(disk, FILE)?;
        let mut state = State::default();
        for record in records {
            let batch = decode_batch(record)?;
            state.check(&batch).map_err(|error| LogError::Corrupt(error.to_string()))?;
            state.apply(batch);
        }
        Ok(Self {
            state: RwLock::new(state),
            journal,
            rewrite_floor,
            mutant_ack_before_fsync,
            syncs_asked: AtomicU64::new(0),
        })
    }

    /// Rewrites the journal when it is much larger than the live state.
    fn keep_short(&self, state: &mut State) -> Result<(), LogError> {
        if self.journal.len() > self.rewrite_floor + 3 * state.rewritten_len {
            let batches =
                state.groups.iter().map(|(range, group)| encode_batch(&whole(*range, group)));
            self.journal.rewrite(batches.collect::<Result<Vec<_>, _>>()?)?;
            state.rewritten_len = self.journal.len();
        }
        Ok(())
    }
}

impl RaftLog for SimLog {
    fn groups(&self) -> Vec<RangeId> {
        self.state.read().expect("lock poisoned").groups.keys().copied().collect()
    }

    fn state(&self, range: RangeId) -> Result<Option<GroupState>, LogError> {
        let state = self.state.read().expect("lock poisoned");
        Ok(state.groups.get(&range).map(|group| group.state.clone()))
    }

    fn entries(
        &self,
        range: RangeId,
        low: u64,
        high: u64,
        max_bytes: u64,
    ) -> Result<Vec<Entry>, LogError> {
        let state = self.state.read().expect("lock poisoned");
        if low >= high {
            return Ok(Vec::new());
        }
        let group = state.groups.get(&range).ok_or(LogError::NoEntry { range, index: low })?;
        // Require the entire interval, even if the byte limit would stop before a missing entry.
        for index in [low, high - 1] {
            if group.entry(index).is_none() {
                return Err(LogError::NoEntry {
                    range,
                    index: index.min(low.max(group.state.last_index + 1)),
                });
            }
        }
        let (mut found, mut bytes) = (Vec::new(), 0);
        for entry in (low..high).filter_map(|index| group.entry(index)) {
            bytes += u64::from(entry.compute_size());
            if bytes > max_bytes && !found.is_empty() {
                break;
            }
            found.push(entry.clone());
        }
        Ok(found)
    }

    fn term(&self, range: RangeId, index: u64) -> Result<u64, LogError> {
        let state = self.state.read().expect("lock poisoned");
        let group = state.groups.get(&range).ok_or(LogError::NoEntry { range, index })?;
        if index == group.state.truncated.0 {
            return Ok(group.state.truncated.1);
        }
        Ok(group.entry(index).ok_or(LogError::NoEntry { range, index })?.term)
    }

    fn append(&self, batch: LogBatch) -> Result<(), LogError> {
        let mut state = self.state.write().expect("lock poisoned");
        state.check(&batch)?;
        if batch.groups.is_empty() {
            return Ok(());
        }
        self.journal.append(&encode_batch(&batch)?)?;
        state.apply(batch);
        self.keep_short(&mut state)
    }

    fn flush(&self, sync: bool) -> BoxFuture<'_, Result<(), LogError>> {
        Box::pin(async move {
            if !sync {
                return Ok(());
            }
            let asked = self.syncs_asked.fetch_add(1, Ordering::Relaxed) + 1;
            if self.mutant_ack_before_fsync && !asked.is_multiple_of(MUTANT_SYNC_EVERY) {
                return Ok(());
            }
            Ok(self.journal.sync().await?)
        })
    }
}

impl State {
    fn check(&self, batch: &LogBatch) -> Result<(), LogError> {
        for (range, write) in &batch.groups {
            group::check(*range, self.groups.get(range).map(|group| &group.state), write)?;
        }
        Ok(())
    }

    fn apply(&mut self, batch: LogBatch) {
        for (range, write) in batch.groups {
            let group = self.groups.get(&range).map(|group| &group.state);
            match write.remove.then(|| group::removed(group, &write)) {
                Some(None) => drop(self.groups.remove(&range)),
                Some(Some(state)) => {
                    self.groups.insert(range, MemGroup { state, entries: VecDeque::new() });
                }
                None => self.groups.entry(range).or_default().apply(write),
            }
        }
    }
}

/// Returns a batch that recreates the group.
fn whole(range: RangeId, group: &MemGroup) -> LogBatch {
    let write = GroupWrite {
        reset: Some(group.state.truncated),
        entries: group.entries.iter().cloned().collect(),
        hard_state: Some(group.state.hard_state.clone()),
        durable_applied: Some(group.state.durable_applied),
        replica_floor: Some(group.state.replica_floor),
        ..GroupWrite::default()
    };
    LogBatch { groups: vec![(range, write)] }
}

impl From<DiskError> for LogError {
    fn from(error: DiskError) -> Self {
        match error.full {
            true => LogError::Full(error.to_string()),
            false => LogError::Io(error.to_string()),
        }
    }
}
