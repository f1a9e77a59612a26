//! Reclaims the disk space of deleted keys.
//!
//! A deleted entry stays on disk until a compaction merges it with its tombstone, which never
//! happens without further writes. This module compacts everything into the last level in steps,
//! using fjall's leveled strategy with zero-capacity upper levels. Only tables that overlap writes
//! or deletes are rewritten.
//!
//! An obsolete table is deleted once no snapshot can read it. fjall does not expose its oldest
//! snapshot, so the engine approximates it with epochs (`SnapshotEpochs`), each with a first
//! sequence number and a count of open snapshots.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fjall::compaction::Leveled;
use fjall::{AbstractTree, Database, Keyspace, SeqNo};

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
    fn turn(&self, now: SeqNo) -> SeqNo {
        let mut ages = self.ages();
        ages.push_back((now, Arc::default()));
        while ages.len() > 1 && ages.front().is_some_and(|(_, age)| Arc::strong_count(age) == 1) {
            ages.pop_front();
        }
        ages.front().map_or(0, |(first, _)| *first)
    }
}

/// Starts reclamation by sealing the memtable, so that its tombstones are flushed.
pub(super) fn begin(space: &Keyspace) -> Result<(), fjall::Error> {
    space.rotate_memtable().map(drop)
}

/// Runs one compaction step. Returns false when finished.
pub(super) fn step(
    db: &Database,
    space: &Keyspace,
    ages: &SnapshotEpochs,
) -> Result<bool, fjall::Error> {
    if space.sealed_memtable_count() > 0 {
        return Ok(true);
    }
    // No level may hold anything but the last.
    let strategy = Arc::new(Leveled::default().with_l0_threshold(0));
    let before = space.tree.current_version().id();
    let oldest = ages.turn(db.visible_seqno());
    space.tree.compact(strategy, oldest)?;
    if space.tree.current_version().id() != before {
        return Ok(true);
    }
    // Dropping old versions deletes the tables that only they reference.
    let oldest = ages.turn(db.visible_seqno());
    space.tree.get_version_history_lock().maintenance(space.path(), oldest)?;
    Ok(false)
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
