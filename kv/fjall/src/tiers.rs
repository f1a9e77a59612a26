//! Keeps a bulk load from rewriting level 1 again and again.
//!
//! lsm-tree flushes the memtable before each ingestion, and its strategies compact level 0 only as
//! a whole. Such a compaction spans nearly all keys, so it would rewrite all of level 1. A load's
//! tables are therefore merged into an empty level above it. The *tiers* are level 1 and the levels
//! above it, as far as they fit into [`TIERS_BYTES`]. They are folded into one when they are full, or
//! when other writes next fill level 0. Those include replica snapshots, which arrive one by one and
//! would leave no empty level for the next load.
//!
//! - FJALL-TIERS-1. A step merges two whole levels that have no table between them, while no other
//!   compaction of the engine runs. Each level thus stays one sorted run, above all older versions
//!   of its keys. Earlier releases read and compact such a tree like any other.
//!
//! Hazards, from the source of lsm-tree 3.1.10:
//!
//! - `PullDown` is hidden API. It checks neither the levels in between nor running compactions,
//!   apart from declining tables that one of them reads. This module's tests pin its behaviour.
//! - fjall's worker does not take the turn. It only moves level 0 into the highest used level,
//!   which keeps FJALL-TIERS-1. Nor does the rewrite of a crowded level, which moves no entry to
//!   another level.

use fjall::{AbstractTree, Keyspace, SeqNo};
use lsm_tree::compaction::PullDown;

use crate::levels::L1_BYTES;

/// The most bytes of all tiers. Level 0 cannot be compacted while they are folded.
const TIERS_BYTES: u64 = 4 * L1_BYTES;
/// After a fold, level 1 must shrink to this size before it gets a tier. Otherwise a few tables
/// would fill the tiers again.
const BASE_BYTES_MAX: u64 = L1_BYTES / 2 * 3;
/// Includes the level of the older data. Each tier adds a seek to a scan.
const TIERS_MAX: usize = 4;

/// The sizes of a tree's levels.
pub(crate) struct Shape {
    l0_tables: usize,
    l0_bytes: u64,
    /// The size of the tables in level 0 that belong to a load.
    loaded_bytes: u64,
    /// The number and size of each further level that has tables, from the top.
    levels: Vec<(u8, u64)>,
}

impl Shape {
    /// Ingested tables belong to a load if their sequence number is below `load_end`.
    pub(crate) fn of(space: &Keyspace, load_end: SeqNo) -> Shape {
        let version = space.tree.current_version();
        let first = version.l0();
        let further = (0_u8..).zip(version.iter_levels()).skip(1);
        let used = further.filter(|(_, level)| !level.is_empty());
        // Only an ingestion gives a whole table one sequence number.
        let tables = first.iter().flat_map(|run| run.iter());
        let loaded = tables.filter(|table| (1..load_end).contains(&table.global_seqno()));
        Shape {
            l0_tables: first.table_count(),
            l0_bytes: first.size(),
            loaded_bytes: loaded.map(|table| table.metadata.file_size).sum(),
            levels: used.map(|(number, level)| (number, level.size())).collect(),
        }
    }

    /// Returns the number of tiers and their total size.
    fn tiers(&self) -> (usize, u64) {
        // The tree gains a level whenever the last one has grown tenfold, and the highest one serves
        // as level 1. That number of levels therefore tells which are in excess.
        let last = self.levels.last().map_or(0, |(_, bytes)| *bytes);
        let sizes = std::iter::successors(Some(L1_BYTES), |bytes| bytes.checked_mul(10));
        let below = sizes.take_while(|bytes| *bytes < last).count();
        let (mut count, mut total) = (0, 0_u64);
        for (_, bytes) in self.levels.iter().take(self.levels.len().saturating_sub(below)) {
            if total + bytes > TIERS_BYTES {
                break;
            }
            (count, total) = (count + 1, total + bytes);
        }
        (count, total)
    }

    /// Returns whether the tiers can take level 0.
    fn has_room(&self) -> bool {
        let (count, bytes) = self.tiers();
        (count > 1 || count == 1 && bytes <= BASE_BYTES_MAX) && bytes + self.l0_bytes <= TIERS_BYTES
    }

    /// Returns the empty level for a new tier, if there is room for one and it would save work.
    fn next_tier(&self) -> Option<u8> {
        let ((count, bytes), (top, _)) = (self.tiers(), *self.levels.first()?);
        let is_free = count < TIERS_MAX && top > 1;
        (is_free && self.has_room() && bytes >= 2 * self.loaded_bytes).then(|| top - 1)
    }

    /// Estimates the older data that the next compaction of a load rewrites.
    pub(crate) fn rewritten_bytes(&self) -> u64 {
        let top = self.levels.first().filter(|_| self.next_tier().is_none());
        top.map_or(0, |(_, bytes)| *bytes)
    }

    /// Returns the step that must precede or replace the compaction of level 0, which is due at
    /// `due_tables`. See FJALL-TIERS-1 for the caller's duty.
    pub(crate) fn step(&self, due_tables: u8) -> Option<PullDown> {
        if self.l0_tables < usize::from(due_tables) {
            return None;
        }
        // Tiers that stayed would keep tombstones from reaching the last level, which drops them.
        let fold = (self.tiers().0 > 1).then(|| PullDown(self.levels[0].0, self.levels[1].0));
        if self.loaded_bytes == 0 || !self.has_room() {
            return fold;
        }
        // Without a free level, the top tier grows until it is as large as the next one.
        let is_due = |_: &PullDown| self.levels[0].1 >= self.levels[1].1.max(2 * self.loaded_bytes);
        self.next_tier().map(|level| PullDown(0, level)).or(fold.filter(is_due))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use fjall::compaction::Leveled;
    use fjall::{Database, KeyspaceCreateOptions};

    use super::*;
    use crate::compactor::idle_strategy;

    #[test]
    fn tiers_spare_older_tables_and_hide_their_versions_until_they_are_folded() {
        let dir = tempfile::tempdir().unwrap();
        let open = || {
            let db = Database::builder(dir.path()).open().unwrap();
            let options = || KeyspaceCreateOptions::default().compaction_strategy(idle_strategy());
            (db.keyspace("test", options).unwrap(), db)
        };
        let key = |number: u64| number.to_be_bytes();
        let step = |space: &Keyspace| {
            let Some(step) = Shape::of(space, SeqNo::MAX).step(1) else { return false };
            space.tree.compact(Arc::new(step), u64::MAX).unwrap();
            true
        };
        let check = |space: &Keyspace| {
            let found = [0, 1, 2, 3].map(|number| space.get(key(number)).unwrap().map(|it| it[0]));
            assert_eq!(found, [Some(3), None, None, None]);
            assert_eq!(space.len().unwrap(), 4_997);
        };
        let (space, db) = open();
        (0..5_000).for_each(|number| space.insert(key(number), [0_u8; 9]).unwrap());
        space.tree.flush_active_memtable(0).unwrap();
        space.tree.compact(Arc::new(Leveled::default().with_l0_threshold(1)), 0).unwrap();
        let oldest = |space: &Keyspace| {
            let version = space.tree.current_version();
            version.iter_tables().map(|table| table.id()).min()
        };
        let before = oldest(&space);
        for round in 1..=3_u8 {
            let mut tables = space.tree.ingestion().unwrap();
            tables.write(&key(0)[..], &[round][..]).unwrap();
            tables.write_tombstone(&key(round.into())[..]).unwrap();
            tables.finish().unwrap();
            assert_eq!(Shape::of(&space, 0).loaded_bytes, 0);
            assert!(step(&space));
        }
        assert_eq!((Shape::of(&space, 0).levels.len(), oldest(&space)), (4, before));
        check(&space);
        drop((space, db));

        let (space, _db) = open();
        check(&space);
        space.insert(key(0), [3_u8]).unwrap();
        space.tree.flush_active_memtable(0).unwrap();
        while step(&space) {
            check(&space);
        }
        assert_eq!(Shape::of(&space, 0).levels.len(), 1);
    }

    #[test]
    fn loads_open_tiers_and_other_writes_fold_them() {
        let step = |is_load: bool, l0_mib: u64, levels: &[(u8, u64)]| {
            let levels = levels.iter().map(|(number, mib)| (*number, mib << 20)).collect();
            let (l0_bytes, loaded_bytes) = (l0_mib << 20, u64::from(is_load) * (l0_mib << 20));
            let shape = Shape { l0_tables: 4, l0_bytes, loaded_bytes, levels };
            assert!(shape.step(5).is_none());
            shape.step(4).map(|step| (step.0, step.1))
        };
        assert_eq!(step(true, 3, &[(6, 20)]), Some((0, 5)));
        assert_eq!(step(true, 3, &[(4, 3), (5, 20), (6, 500)]), Some((0, 3)));
        assert_eq!(step(false, 3, &[(4, 3), (5, 20), (6, 500)]), Some((4, 5)));
        assert_eq!(step(true, 3, &[(5, 63), (6, 500)]), Some((0, 4)));
        assert_eq!(step(true, 10, &[(4, 90), (5, 60), (6, 500)]), Some((0, 3)));
        assert_eq!(step(true, 10, &[(2, 30), (3, 30), (4, 60), (5, 60), (6, 500)]), Some((2, 3)));
        assert_eq!(step(true, 30, &[(4, 180), (5, 60), (6, 500)]), Some((4, 5)));
        assert_eq!(step(false, 3, &[(4, 60), (5, 60), (6, 500)]), Some((4, 5)));
        // The leveled strategy handles all other cases.
        assert_eq!(step(true, 3, &[]), None);
        assert_eq!(step(true, 3, &[(6, 5)]), None);
        assert_eq!(step(true, 3, &[(6, 100)]), None);
        assert_eq!(step(true, 30, &[(4, 20), (6, 20)]), None);
        assert_eq!(step(true, 3, &[(1, 20), (2, 500)]), None);
        assert_eq!(step(true, 3, &[(3, 3), (4, 3), (5, 3), (6, 20)]), None);
        assert_eq!(step(true, 3, &[(5, 200), (6, 500)]), None);
        assert_eq!(step(false, 3, &[(5, 20), (6, 500)]), None);
        assert_eq!(step(false, 3, &[(4, 60), (5, 100), (6, 900)]), None);
    }

    /// Follows the steps, and merges level 0 into the top level where there is none.
    #[test]
    fn a_load_beside_a_full_level_1_is_rewritten_less_than_three_times() {
        const BATCH: u64 = 10 << 20;
        let (mut levels, mut written) = (vec![(5, 60 << 20), (6, 500 << 20)], 0);
        let mut batches = 0;
        while batches < 12 {
            let (l0_bytes, loaded_bytes) = (BATCH, BATCH);
            let shape = Shape { l0_tables: 4, l0_bytes, loaded_bytes, levels: levels.clone() };
            let (from, to) = shape.step(4).map_or((0, levels[0].0), |step| (step.0, step.1));
            let moved = if from == 0 { BATCH } else { levels.remove(0).1 };
            if levels[0].0 != to {
                levels.insert(0, (to, 0));
            }
            levels[0].1 += moved;
            (written, batches) = (written + levels[0].1, batches + u64::from(from == 0));
        }
        assert!(written < 3 * batches * BATCH, "{written} bytes: {levels:?}");
    }
}
