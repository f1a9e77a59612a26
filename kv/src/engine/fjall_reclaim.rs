//! Reclaims the disk space of deleted keys.
//!
//! A deleted entry stays on disk until a compaction merges it with its tombstone, which never
//! happens without further writes. This module compacts everything into the last level in steps,
//! using fjall's leveled strategy with zero-capacity upper levels. Only tables that overlap writes
//! or deletes are rewritten.
//!
//! That strategy cannot merge a table whose keys extend beyond those of the next level. Tombstones
//! are therefore cut into small tables first, and a small store is compacted whole if many remain.
//!
//! An obsolete table is deleted once no snapshot can read it. fjall does not expose its oldest
//! snapshot, so the engine approximates it with epochs (`SnapshotEpochs`), each with a first
//! sequence number and a count of open snapshots.

use std::collections::VecDeque;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fjall::compaction::Leveled;
use fjall::{AbstractTree, Database, Keyspace, SeqNo};

use super::fjall_repair::journals;
use super::{EngineBatch, EngineError};
use crate::keys;

/// The size of the tables into which a reclamation cuts level 0.
const L0_OUTPUT_BYTES: u64 = 1 << 20;
/// The size of its other tables. One step reads at most 50 times as much.
const TABLE_BYTES: u64 = 32 << 20;
/// The largest store that is compacted whole. Other compactions and flushes wait meanwhile.
const WHOLE_BYTES_MAX: u64 = 512 << 20;
/// The fewest tombstones that justify it.
const WHOLE_TOMBSTONES_MIN: u64 = 256;
/// fjall seals a journal at the first flush after it has reached 64,000,000 bytes.
const JOURNAL_FULL_BYTES: u64 = 64_200_000;
/// A smaller journal is not worth filling.
const JOURNAL_BYTES_MIN: u64 = 2 << 20;
const PADDING_BYTES: usize = 60_000;

/// Snapshot epochs. Each snapshot holds a reference to its epoch.
pub(super) struct SnapshotEpochs(Mutex<VecDeque<(SeqNo, Arc<()>)>>);

impl Default for SnapshotEpochs {
    fn default() -> Self {
        SnapshotEpochs(Mutex::new([(0, Arc::default())].into()))
    }
}

impl SnapshotEpochs {
    fn ages(&self) -> MutexGuard<'_, VecDeque<(SeqNo, Arc<()>)>> {
        // Poisoning is harmless: each update is a single operation.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Pins the current epoch. Call this before taking a snapshot.
    pub(super) fn enter(&self) -> Arc<()> {
        self.ages().back().map(|(_, age)| age.clone()).unwrap_or_default()
    }

    /// Starts an epoch. Returns the first sequence number of the oldest epoch still in use.
    pub(super) fn turn(&self, now: SeqNo) -> SeqNo {
        let mut ages = self.ages();
        ages.push_back((now, Arc::default()));
        while ages.len() > 1 && ages.front().is_some_and(|(_, age)| Arc::strong_count(age) == 1) {
            ages.pop_front();
        }
        ages.front().map_or(0, |(first, _)| *first)
    }
}

/// Returns batches without effect that fill the journal, if it takes a notable part of the store.
pub(super) fn journal_padding(
    dir: &Path,
    space: &Keyspace,
    free_bytes: u64,
) -> Result<impl Iterator<Item = EngineBatch>, EngineError> {
    // The file is sparse, so its blocks show how much was written.
    let journal = journals(dir)?.pop().and_then(|(_, path)| path.metadata().ok());
    let used = journal.map_or(0, |journal| journal.blocks() * 512);
    let is_due = used > JOURNAL_BYTES_MIN.max(space.disk_space() / 32)
        && free_bytes > 8 * JOURNAL_FULL_BYTES;
    let missing = if is_due { JOURNAL_FULL_BYTES.saturating_sub(used) } else { 0 };
    // The journal would compress a value, but not a key.
    let mut batch = EngineBatch::default();
    batch.delete(keys::store_key(&vec![b'~'; PADDING_BYTES]));
    Ok(std::iter::repeat_n(batch, missing as usize / PADDING_BYTES))
}

/// Runs one compaction step. Returns false when finished. `is_busy` reports other compactions,
/// whose tables this step cannot use.
pub(super) fn step(
    db: &Database,
    space: &Keyspace,
    ages: &SnapshotEpochs,
    free_bytes: u64,
    is_busy: impl Fn() -> bool,
) -> Result<bool, fjall::Error> {
    if space.sealed_memtable_count() > 0 {
        return Ok(true);
    }
    let tree = &space.tree;
    let before = tree.current_version().id();
    let is_l0_only = (1..6).all(|level| tree.level_table_count(level) == Some(0));
    let table_bytes = if is_l0_only { L0_OUTPUT_BYTES } else { TABLE_BYTES };
    // No level may hold anything but the last.
    let strategy = Leveled::default().with_l0_threshold(0).with_table_target_size(table_bytes);
    let oldest = ages.turn(db.visible_seqno());
    tree.compact(Arc::new(strategy), oldest)?;
    if is_busy() || tree.current_version().id() != before {
        return Ok(true);
    }
    let tombstones: u64 = tree.current_version().iter_tables().map(|it| it.tombstone_count()).sum();
    if tombstones >= WHOLE_TOMBSTONES_MIN
        && space.disk_space() <= WHOLE_BYTES_MAX.min(free_bytes / 2)
    {
        tree.major_compact(TABLE_BYTES, oldest)?;
    }
    delete_obsolete(db, space, ages)?;
    Ok(false)
}

/// Drops the tree's versions that no snapshot uses, and with them their tables and memtables.
pub(super) fn delete_obsolete(
    db: &Database,
    space: &Keyspace,
    ages: &SnapshotEpochs,
) -> Result<(), fjall::Error> {
    let oldest = ages.turn(db.visible_seqno());
    Ok(space.tree.get_version_history_lock().maintenance(space.path(), oldest)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_epoch_with_a_snapshot_counts() {
        let ages = SnapshotEpochs::default();
        let first = ages.enter();
        assert_eq!(ages.turn(10), 0);
        let second = ages.enter();
        assert_eq!(ages.turn(20), 0);
        drop(first);
        assert_eq!(ages.turn(30), 10);
        drop(second);
        assert_eq!(ages.turn(40), 40);
    }
}
