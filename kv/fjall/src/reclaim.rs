//! Reclaims the disk space of deleted keys.
//!
//! A deleted entry stays on disk until a compaction merges it with its tombstone, which never
//! happens without further writes. This module compacts everything into the last level in steps,
//! using fjall's leveled strategy with zero-capacity upper levels. Only tables that overlap writes
//! or deletes are rewritten.
//!
//! That strategy cannot merge a table whose keys extend beyond those of the next level. Levels are
//! therefore emptied from the bottom, and the last level ends with [`LAST_KEY`]. A store created
//! without that key is compacted whole if it is small.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use fjall::compaction::Leveled;
use fjall::{AbstractTree, Database, Keyspace};
use kv::engine::{EngineBatch, EngineError};
use kv::keys;

use crate::levels::Levels;
use crate::repair::journals;

/// Sorts after every other key, and is never deleted.
pub(crate) const LAST_KEY: &[u8] = &[0xff; 32];
/// The size of the tables into which a reclamation cuts level 0.
const L0_OUTPUT_BYTES: u64 = 1 << 20;
/// The least size of its other tables. One step reads at most 50 times their size.
const TABLE_BYTES: u64 = 32 << 20;
/// Multiplies that size for a table that overlaps more.
const WIDE_FACTOR: u64 = 8;
/// The largest store that is compacted whole. Other compactions and flushes wait meanwhile.
const WHOLE_BYTES_MAX: u64 = 512 << 20;
/// The fewest tombstones that justify it.
const WHOLE_TOMBSTONES_MIN: u64 = 256;
/// fjall seals a journal at the first flush after it has reached 64,000,000 bytes.
const JOURNAL_FULL_BYTES: u64 = 64_200_000;
/// A smaller journal is not worth filling.
const JOURNAL_BYTES_MIN: u64 = 2 << 20;
const PADDING_BYTES: usize = 60_000;

/// The journal size that is a notable part of the store.
pub(crate) fn notable_journal_bytes(space: &Keyspace) -> u64 {
    JOURNAL_BYTES_MIN.max(space.disk_space() / 32)
}

/// Returns batches without effect that fill the journal, if it has more than `used_min` bytes.
pub(crate) fn journal_padding(
    dir: &Path,
    used_min: u64,
    free_bytes: u64,
) -> Result<impl Iterator<Item = EngineBatch>, EngineError> {
    // The file is sparse, so its blocks show how much was written.
    let journal = journals(dir)?.pop().and_then(|(_, path)| path.metadata().ok());
    let used = journal.map_or(0, |journal| journal.blocks() * 512);
    let is_due = used > used_min && free_bytes > 8 * JOURNAL_FULL_BYTES;
    let missing = if is_due { JOURNAL_FULL_BYTES.saturating_sub(used) } else { 0 };
    // The journal would compress a value, but not a key.
    let mut batch = EngineBatch::default();
    batch.delete(keys::store_key(&vec![b'~'; PADDING_BYTES]));
    Ok(std::iter::repeat_n(batch, missing as usize / PADDING_BYTES))
}

/// Runs one compaction step. Returns false when finished. `is_busy` reports other compactions,
/// whose tables this step cannot use.
pub(crate) fn step(
    db: &Database,
    space: &Keyspace,
    levels: &Levels,
    free_bytes: u64,
    is_busy: impl Fn() -> bool,
) -> Result<bool, fjall::Error> {
    if space.sealed_memtable_count() > 0 || levels.rewrite().is_some() {
        return Ok(true);
    }
    let tree = &space.tree;
    let before = tree.current_version().id();
    let now = db.visible_seqno();
    let has_room = |table_bytes: u64| free_bytes / 2 > space.disk_space().min(50 * table_bytes);
    for strategy in strategies(levels, has_room) {
        tree.compact(Arc::new(strategy), now)?;
        if is_busy() || tree.current_version().id() != before {
            return Ok(true);
        }
    }
    let tombstones: u64 = tree.current_version().iter_tables().map(|it| it.tombstone_count()).sum();
    if tombstones >= WHOLE_TOMBSTONES_MIN
        && space.disk_space() <= WHOLE_BYTES_MAX.min(free_bytes / 2)
    {
        tracing::info!(tombstones, "compacting the whole store");
        tree.major_compact(TABLE_BYTES, now)?;
    }
    // fjall deletes a sealed journal only at a later flush.
    if db.journal_count() > 1 {
        space.rotate_memtable()?;
    }
    delete_obsolete(db, space)?;
    Ok(false)
}

/// Returns strategies that each move tables out of one level, the deepest first. `has_room` tells
/// whether the disk can take a step that writes tables of a size.
fn strategies(levels: &Levels, has_room: impl Fn(u64) -> bool) -> Vec<Leveled> {
    // No level may hold anything but the last.
    let all_levels = Leveled::default().with_l0_threshold(0);
    let Some(top) = levels.upper().next() else {
        return vec![all_levels.with_table_target_size(L0_OUTPUT_BYTES)];
    };
    let mut strategies = Vec::new();
    for level in levels.upper().rev() {
        let usual = levels.table_bytes(level + 1).max(TABLE_BYTES);
        let wide = Some(levels.table_bytes_max().min(WIDE_FACTOR * usual));
        for bytes in [usual].into_iter().chain(wide.filter(|bytes| has_room(*bytes))) {
            strategies.push(match level == top {
                true => all_levels.clone().with_table_target_size(bytes),
                false => levels.deep_strategy(level, 0, bytes),
            });
        }
    }
    strategies
}

/// Drops the tree's earlier states, and with them the tables and memtables that no view owns.
pub(crate) fn delete_obsolete(db: &Database, space: &Keyspace) -> Result<(), fjall::Error> {
    // The lock is exclusive, and all requests would queue behind a wait for it.
    if space.tree.version_free_list_len() == 0 {
        return Ok(());
    }
    let now = db.visible_seqno();
    Ok(space.tree.get_version_history_lock().maintenance(space.path(), now)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::levels::L1_BYTES;

    #[test]
    fn steps_empty_all_upper_levels_without_a_whole_compaction() {
        let dir = tempfile::tempdir().unwrap();
        let db = Database::builder(dir.path()).open().unwrap();
        let space = db.keyspace("test", Default::default).unwrap();
        let tree = &space.tree;
        // Each table above the last level extends beyond the table below it.
        for (level, last) in [6, 5, 4, 0].into_iter().zip([LAST_KEY, b"x", b"y", b"z"]) {
            space.insert("a", "").unwrap();
            space.insert(last, "").unwrap();
            tree.flush_active_memtable(0).unwrap();
            if level > 0 {
                // Level 0 scores highest if the others exceed their capacity only slightly.
                let bytes =
                    tree.current_version().iter_tables().map(|it| it.metadata.file_size).min();
                let push =
                    Leveled::default().with_l0_threshold(1).with_level_ratio_policy(vec![1.0]);
                for _ in 0..2 {
                    space.insert("a", "").unwrap();
                    tree.flush_active_memtable(0).unwrap();
                }
                tree.compact(Arc::new(push.with_table_target_size(bytes.unwrap() * 2 / 3)), 0)
                    .unwrap();
            }
            assert!(tree.level_table_count(level) > Some(0), "level {level} is empty");
        }
        while step(&db, &space, &Levels::of(&space, L1_BYTES, |_| true), 0, || false).unwrap() {}
        assert_eq!(tree.level_table_count(6), Some(tree.table_count()));
        assert_eq!(space.len().unwrap(), 5);
    }
}
