//! Keeps a bulk load from rewriting older data again and again, and from waiting for its compaction.
//!
//! lsm-tree flushes the memtable before each ingestion, and its strategies compact level 0 only as
//! a whole. Such a compaction spans nearly all keys, so it would rewrite all of the top level. A
//! load's tables are therefore merged into an empty level above it. The *tiers* are the levels above
//! the *base*, which is the highest level that a tree of this size needs (`levels`).
//!
//! A *fold* merges two neighbours among the tiers and the base, which frees a level. A long load folds
//! its oldest tiers while it adds new ones. The others are folded after a large load, or when other
//! writes next fill level 0. Those include replica snapshots, which arrive one by one and would leave
//! no empty level for the next load.
//!
//! - FJALL-TIERS-1. A fold merges two whole levels that have no table between them, or moves a level
//!   into the empty one below it. No leveled compaction runs meanwhile. Each level thus stays one sorted
//!   run, above all older versions of its keys.
//! - FJALL-TIERS-2. Level 0 is merged into a new top level while no other compaction can take its
//!   tables. All others move entries down from the present top level or below, so they may run meanwhile.
//!
//! Hazards, from the source of lsm-tree 3.1.10:
//!
//! - `PullDown` and `MoveDown` are hidden API. They check neither the levels in between nor running
//!   compactions, apart from declining tables that one of them reads. This module's tests pin their
//!   behaviour.
//! - fjall's worker takes no lock of ours. It only moves level 0 into the highest used level, which
//!   keeps both rules. Nor does the rewrite of a crowded level, which moves no entry to another level.

use std::sync::Arc;

use fjall::{AbstractTree, Keyspace, SeqNo};
use lsm_tree::compaction::{MoveDown, PullDown};

use crate::levels::{L1_BYTES, TIER_FACTOR, base_level};

/// Above this size of the tiers and the base, a load folds its oldest tier into the base.
const TIERS_BYTES: u64 = TIER_FACTOR * L1_BYTES;
/// It first waits for the base to shrink to this size. Otherwise each fold would rewrite the last one.
const BASE_BYTES_MAX: u64 = L1_BYTES / 2 * 3;
/// The most bytes of one fold. Larger levels are left to the leveled strategy, which works in steps.
const FOLD_BYTES_MAX: u64 = 2 * TIERS_BYTES;
/// Tiers of this size are folded once the load has ended, so that the next one finds empty levels.
/// For smaller ones, most of that work would be the rewrite of the base.
const IDLE_BYTES_MIN: u64 = L1_BYTES / 4 * 3;
/// Includes the base. Each tier adds a seek to a scan.
const TIERS_MAX: usize = 4;

/// See FJALL-TIERS-1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fold {
    /// Merges the first level into the second.
    Merge(u8, u8),
    /// Moves a level into the empty one below it, without rewriting a table.
    Lower(u8),
}

impl Fold {
    pub(crate) fn run(self, space: &Keyspace, visible: SeqNo) -> lsm_tree::Result<()> {
        match self {
            Fold::Merge(from, to) => space.tree.compact(Arc::new(PullDown(from, to)), visible),
            Fold::Lower(from) => space.tree.compact(Arc::new(MoveDown(from, from + 1)), visible),
        }
    }
}

/// The sizes of a tree's levels.
pub(crate) struct Shape {
    l0_tables: usize,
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
            loaded_bytes: loaded.map(|table| table.metadata.file_size).sum(),
            levels: used.map(|(number, level)| (number, level.size())).collect(),
        }
    }

    fn base(&self) -> u8 {
        base_level(L1_BYTES, self.levels.last().copied())
    }

    /// Returns the tiers, followed by the base unless that is empty.
    fn upper(&self) -> &[(u8, u64)] {
        let base = self.base();
        &self.levels[..self.levels.partition_point(|(number, _)| *number <= base)]
    }

    /// Returns the empty level for a new tier, if there is one and it would save work.
    fn next_tier(&self) -> Option<u8> {
        let (top, _) = *self.upper().first()?;
        let is_free = self.upper().len() < TIERS_MAX && top > 1;
        (is_free && size(self.upper()) >= 2 * self.loaded_bytes).then(|| top - 1)
    }

    /// Estimates the older data that the next compaction of a load rewrites.
    pub(crate) fn rewritten_bytes(&self) -> u64 {
        let top = self.levels.first().filter(|_| self.next_tier().is_none());
        top.map_or(0, |(_, bytes)| *bytes)
    }

    /// Returns the merge of level 0 into a new tier, if it has `due_tables` and belongs to a load. See
    /// FJALL-TIERS-2 for the caller's duty.
    pub(crate) fn new_tier(&self, due_tables: u8) -> Option<PullDown> {
        let is_due = self.l0_tables >= due_tables.into() && self.loaded_bytes > 0;
        self.next_tier().filter(|_| is_due).map(|level| PullDown(0, level))
    }

    /// Returns true if level 0 is not due yet, and a load could then give it a new tier.
    pub(crate) fn expects_tier(&self, due_tables: u8) -> bool {
        self.l0_tables < due_tables.into() && self.next_tier().is_some()
    }

    /// Returns the fold that is due. See FJALL-TIERS-1 for the caller's duty.
    pub(crate) fn fold(&self, due_tables: u8, is_loading: bool) -> Option<Fold> {
        let base = self.base();
        let upper = self.upper();
        let tiers = &upper[..upper.partition_point(|(number, _)| *number < base)];
        let is_used = |number: u8| upper.iter().any(|(used, _)| *used == number);
        if let Some((number, _)) = tiers.iter().rfind(|(number, _)| !is_used(number + 1)) {
            return Some(Fold::Lower(*number));
        }
        // Without a gap, any tier implies a base.
        let oldest = upper.last_chunk::<2>()?;
        let is_l0_due = self.l0_tables >= due_tables.into();
        let is_over = match is_l0_due {
            // Tiers that stayed would keep tombstones from reaching the last level, which drops them.
            // A load that has paused may only be waiting for level 0.
            true => self.loaded_bytes == 0,
            false => !is_loading && size(tiers) >= IDLE_BYTES_MIN,
        };
        // Without a free level, the top tier grows until it is as large as the next one.
        let needs_level = is_l0_due
            && self.next_tier().is_none()
            && upper[0].1 >= upper[1].1.max(2 * self.loaded_bytes);
        if is_over {
            // The base comes last, so that it is rewritten once.
            cheapest_fold(tiers).or_else(|| cheapest_fold(oldest))
        } else if needs_level {
            cheapest_fold(upper)
        } else if size(upper) > TIERS_BYTES && oldest[1].1 <= BASE_BYTES_MAX {
            cheapest_fold(oldest)
        } else {
            None
        }
    }
}

fn size(levels: &[(u8, u64)]) -> u64 {
    levels.iter().map(|(_, bytes)| bytes).sum()
}

fn cheapest_fold(levels: &[(u8, u64)]) -> Option<Fold> {
    let pair = levels.windows(2).min_by_key(|pair| size(pair))?;
    (size(pair) <= FOLD_BYTES_MAX).then(|| Fold::Merge(pair[0].0, pair[1].0))
}

#[cfg(test)]
mod tests {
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
            let shape = Shape::of(space, SeqNo::MAX);
            match (shape.new_tier(1), shape.fold(1, true)) {
                (Some(tier), _) => space.tree.compact(Arc::new(tier), u64::MAX).unwrap(),
                (None, Some(fold)) => fold.run(space, u64::MAX).unwrap(),
                (None, None) => return false,
            }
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

    /// Level 0 has four tables. The sizes are in MiB.
    fn shape(loaded_mib: u64, levels: &[(u8, u64)]) -> Shape {
        let levels = levels.iter().map(|(number, mib)| (*number, mib << 20)).collect();
        Shape { l0_tables: 4, loaded_bytes: loaded_mib << 20, levels }
    }

    #[test]
    fn a_load_gets_a_new_tier_however_large_the_older_ones_are() {
        let tier = |loaded, levels: &[(u8, u64)]| {
            assert!(shape(loaded, levels).new_tier(5).is_none());
            shape(loaded, levels).new_tier(4).map(|step| step.1)
        };
        assert_eq!(tier(3, &[(6, 20)]), Some(5));
        assert_eq!(tier(3, &[(4, 3), (5, 20), (6, 500)]), Some(3));
        assert_eq!(tier(45, &[(3, 192), (4, 35), (5, 33), (6, 625)]), Some(2));
        assert_eq!(tier(68, &[(5, 260), (6, 625)]), Some(4));
        // The leveled strategy handles all other cases.
        assert_eq!(tier(0, &[(5, 20), (6, 500)]), None);
        assert_eq!(tier(3, &[]), None);
        assert_eq!(tier(3, &[(6, 5)]), None);
        assert_eq!(tier(3, &[(6, 100)]), None);
        assert_eq!(tier(3, &[(1, 20), (2, 500)]), None);
        assert_eq!(tier(3, &[(3, 3), (4, 3), (5, 3), (6, 20)]), None);
    }

    #[test]
    fn tiers_are_folded_when_they_are_full_or_the_load_has_ended() {
        use Fold::{Lower, Merge};
        let loading = |loaded, levels: &[(u8, u64)]| shape(loaded, levels).fold(4, true);
        assert_eq!(loading(10, &[(4, 90), (5, 60), (6, 500)]), None);
        assert_eq!(loading(10, &[(2, 10), (3, 30), (4, 60), (5, 60), (6, 500)]), None);
        let full = [(2, 50), (3, 30), (4, 20), (5, 60), (6, 500)];
        assert_eq!(loading(10, &full), Some(Merge(3, 4)));
        assert_eq!(loading(10, &[(3, 20), (4, 180), (5, 60), (6, 500)]), Some(Merge(4, 5)));
        assert_eq!(loading(10, &[(4, 20), (5, 240), (6, 500)]), None);
        assert_eq!(loading(10, &[(2, 20), (3, 20), (5, 60), (6, 500)]), Some(Lower(3)));
        assert_eq!(loading(10, &[(3, 20), (5, 600), (6, 900)]), Some(Lower(3)));
        // Other writes have filled level 0.
        assert_eq!(loading(0, &[(4, 3), (5, 20), (6, 500)]), Some(Merge(4, 5)));
        assert_eq!(loading(0, &[(4, 60), (5, 600), (6, 500)]), None);
        assert_eq!(loading(0, &[(4, 60), (5, 100), (6, 900)]), None);

        let idle = |levels: &[(u8, u64)]| shape(1, levels).fold(5, false);
        assert_eq!(idle(&[(3, 10), (4, 10), (5, 60), (6, 500)]), None);
        assert_eq!(idle(&[(3, 25), (4, 25), (5, 5), (6, 500)]), Some(Merge(3, 4)));
        assert_eq!(idle(&[(4, 50), (5, 5), (6, 500)]), Some(Merge(4, 5)));
        assert_eq!(shape(1, &[(4, 50), (5, 5), (6, 500)]).fold(4, false), None);
    }

    /// Follows the steps for a load of equal batches, and returns the MiB that it writes.
    fn written_by(batches: u64, levels: &mut Vec<(u8, u64)>) -> u64 {
        const BATCH: u64 = 10;
        let (mut left, mut written) = (batches, 0);
        while left > 0 {
            let shape = shape(BATCH, levels);
            let at = |number: u8| levels.iter().position(|(used, _)| *used == number).unwrap();
            match (shape.new_tier(4), shape.fold(4, true)) {
                (_, Some(Fold::Lower(from))) => {
                    let from = at(from);
                    levels[from].0 += 1;
                }
                (None, Some(Fold::Merge(from, _))) => {
                    let from = at(from);
                    let (_, moved) = levels.remove(from);
                    levels[from].1 += moved;
                    written += levels[from].1;
                }
                (tier, _) => {
                    levels.splice(..0, tier.map(|step| (step.1, 0)));
                    levels[0].1 += BATCH;
                    (written, left) = (written + levels[0].1, left - 1);
                }
            }
        }
        written
    }

    #[test]
    fn a_load_beside_a_full_base_is_rewritten_less_than_three_times() {
        let mut levels = vec![(5, 60), (6, 500)];
        assert_eq!(written_by(3, &mut levels), 30);
        let written = 30 + written_by(9, &mut levels);
        assert!(written < 3 * 120, "{written} MiB: {levels:?}");
    }
}
