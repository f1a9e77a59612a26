//! Chooses the level to compact, and the size of the tables that it writes.
//!
//! Several costs of lsm-tree 3.1.10 grow faster than the number of tables in a level:
//!
//! | Operation | Cost | Blocks |
//! |---|---|---|
//! | Choosing tables | Cubic in the source level | Flushes |
//! | Adding tables to a level | Quadratic in that level | All reads and writes |
//! | Opening the tree | Quadratic in all levels | The start |
//!
//! Its strategies cannot be replaced, because the types of their arguments are private. This module
//! therefore keeps the number of tables low. It steers the leveled strategy to one level at a time
//! through that strategy's size limits.
//!
//! - FJALL-LEVELS-1. Tables grow with the square root of their level. A terabyte has about 2,000.
//! - FJALL-LEVELS-2. No compaction reads or extends a *crowded* level, which has too many small
//!   tables, as an earlier release may leave. It is first rewritten as a whole, if the disk has room.

use fjall::compaction::Leveled;
use fjall::{AbstractTree, Keyspace};
use lsm_tree::compaction::PullDown;

/// The size of level 1. Each further level is ten times as large.
pub(crate) const L1_BYTES: u64 = 64 << 20;
/// A tier (`tiers`) below the top one may be this many times as large as level 1.
pub(crate) const TIER_FACTOR: u64 = 4;
/// The number of the last level.
const LAST: u8 = 6;
/// The tables of a full level 1.
const L1_TABLES: u64 = 4;
/// The largest tables, as a multiple of those in level 1.
const TABLE_FACTOR_MAX: u64 = 64;
/// How much larger than a level's tables its new ones may be. The choice of tables costs the square.
const GROWTH_MAX: u64 = 4;
/// One compaction reads at most this many tables of its output's size from the next level.
const WINDOW_TABLES: u64 = 50;
/// Above this many tables, adding to the last level blocks the tree for about a second.
const LAST_TABLES_MAX: u64 = 8_192;
/// Above this many, choosing from another level takes seconds.
const UPPER_TABLES_MAX: u64 = 2_048;
/// So does choosing from the next level, above this product of its tables and the squared window.
const WINDOW_COST_MAX: u64 = 1 << 29;
/// A rewrite makes tables of 64 MB, so it would not help a level whose tables are larger than this.
const REWRITTEN_TABLE_BYTES_MAX: u64 = 32_000_000;

/// Returns the level that serves as level 1, given the number and size of the lowest used one. The tree
/// needs a further level whenever the last one has grown tenfold.
pub(crate) fn base_level(l1_bytes: u64, lowest: Option<(u8, u64)>) -> u8 {
    let last = lowest.filter(|(number, _)| *number == LAST).map_or(0, |(_, bytes)| bytes);
    let is_exceeded = |depth: &u8| l1_bytes * 10_u64.pow((*depth).into()) < last;
    LAST - (0..LAST - 1).take_while(is_exceeded).count() as u8
}

/// A level other than level 0 that has tables.
#[derive(Clone, Copy, Debug)]
struct Level {
    number: u8,
    tables: u64,
    bytes: u64,
}

/// A compaction that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    /// Of level 0 or of the highest other level, whichever is fuller.
    Top,
    /// Of level 0, although that other level is fuller. It may have no table that can be compacted.
    Level0,
    /// Of this level, which lies below those two.
    Deep(u8),
}

/// The levels of one version of a tree.
pub(crate) struct Levels {
    l1_bytes: u64,
    l0_tables: usize,
    /// From the top.
    used: Vec<Level>,
    /// See FJALL-LEVELS-2.
    crowded: Vec<u8>,
}

impl Levels {
    /// `has_room` tells whether a level of so many bytes can be rewritten.
    pub(crate) fn of(space: &Keyspace, l1_bytes: u64, has_room: impl Fn(u64) -> bool) -> Levels {
        let version = space.tree.current_version();
        let further = (0_u8..).zip(version.iter_levels()).skip(1);
        let used = further.filter(|(_, level)| !level.is_empty()).map(|(number, level)| Level {
            number,
            tables: level.table_count() as u64,
            bytes: level.size(),
        });
        Levels::new(l1_bytes, version.l0().table_count(), used.collect(), has_room)
    }

    fn new(
        l1_bytes: u64,
        l0_tables: usize,
        used: Vec<Level>,
        has_room: impl Fn(u64) -> bool,
    ) -> Levels {
        let mut levels = Levels { l1_bytes, l0_tables, used, crowded: Vec::new() };
        let crowded = levels.used.iter().filter(|it| levels.is_costly(it) && has_room(it.bytes));
        levels.crowded = crowded.map(|level| level.number).collect();
        levels
    }

    /// Returns true if a rewrite would make compactions of the level much cheaper.
    fn is_costly(&self, level: &Level) -> bool {
        let average = (level.bytes / level.tables).max(1);
        let window = (WINDOW_TABLES * self.table_bytes(level.number) / average).min(level.tables);
        let tables_max = if level.number == LAST { LAST_TABLES_MAX } else { UPPER_TABLES_MAX };
        average <= REWRITTEN_TABLE_BYTES_MAX
            && (level.tables > tables_max || level.tables * window * window > WINDOW_COST_MAX)
    }

    /// The numbers of the levels that have tables, from the top and without the last level.
    pub(crate) fn upper(&self) -> impl DoubleEndedIterator<Item = u8> {
        self.used.iter().map(|level| level.number).filter(|number| *number < LAST)
    }

    /// The size of new tables in a level (FJALL-LEVELS-1).
    pub(crate) fn table_bytes(&self, number: u8) -> u64 {
        let least = self.l1_bytes / L1_TABLES;
        let Some(level) = self.used.iter().find(|level| level.number == number) else {
            return least;
        };
        let factor = (level.bytes as f64 / (10 * self.l1_bytes) as f64).sqrt();
        let ideal = (least as f64 * factor) as u64;
        ideal.min(GROWTH_MAX * level.bytes / level.tables).clamp(least, self.table_bytes_max())
    }

    pub(crate) fn table_bytes_max(&self) -> u64 {
        self.l1_bytes / L1_TABLES * TABLE_FACTOR_MAX
    }

    /// The bytes above which a level is compacted. They grow tenfold from the base, so that a load's
    /// tiers do not halt the compactions below them.
    fn capacity(&self, number: u8) -> u64 {
        let lowest = self.used.last().map(|level| (level.number, level.bytes));
        match number.checked_sub(base_level(self.l1_bytes, lowest)) {
            Some(depth) => self.l1_bytes * 10_u64.pow(depth.into()),
            None if number == self.used[0].number => self.l1_bytes,
            None => TIER_FACTOR * self.l1_bytes,
        }
    }

    /// Returns true if a compaction out of this level would meet a crowded one.
    fn is_blocked(&self, number: u8) -> bool {
        self.crowded.contains(&number) || self.crowded.contains(&(number + 1))
    }

    /// Returns the compaction that rewrites a crowded level (FJALL-LEVELS-2).
    pub(crate) fn rewrite(&self) -> Option<PullDown> {
        self.crowded.first().map(|number| PullDown(*number, *number))
    }

    /// Returns the merge of level 0 into a new top level, if level 0 has `due_tables` and the present
    /// top level cannot take it cheaply. See FJALL-TIERS-2 for the caller's duty.
    pub(crate) fn new_top(&self, due_tables: u8) -> Option<PullDown> {
        let top = self.used.first().filter(|top| top.number > 1)?;
        // The leveled strategy itself adds a level above the only one.
        let is_full = self.used.len() > 1
            && top.bytes > self.l1_bytes
            && self.capacity(top.number) > self.l1_bytes;
        let is_due = self.l0_tables >= due_tables.into();
        (is_due && (is_full || self.is_blocked(top.number))).then(|| PullDown(0, top.number - 1))
    }

    /// Returns the due compactions, the most urgent first, each with its level's size as a multiple
    /// of the capacity.
    pub(crate) fn due(&self, due_tables: u8) -> Vec<(Due, f64)> {
        let l0_fullness = self.l0_tables as f64 / f64::from(due_tables);
        let mut due = vec![(Due::Top, l0_fullness)];
        for (at, level) in self.used.iter().enumerate() {
            let capacity = self.capacity(level.number);
            let fullness = level.bytes as f64 / capacity as f64;
            match (at, self.is_blocked(level.number)) {
                (0, true) => due.clear(),
                (_, true) => {}
                _ if level.number == LAST => {}
                (0, false) if capacity == self.l1_bytes => due[0].1 = due[0].1.max(fullness),
                // It waits for a new top level.
                (0, false) => {}
                (_, false) => due.push((Due::Deep(level.number), fullness)),
            }
        }
        let is_outranked = |top: &Level| {
            top.number < LAST
                && !self.is_blocked(top.number)
                && top.bytes as f64 / self.l1_bytes as f64 >= l0_fullness
        };
        if self.used.first().is_some_and(is_outranked) {
            due.push((Due::Level0, l0_fullness));
        }
        due.retain(|(_, fullness)| *fullness >= 1.0);
        due.sort_by(|(_, a), (_, b)| b.total_cmp(a));
        due
    }

    /// Returns the strategy that runs a due compaction.
    pub(crate) fn strategy(&self, due: Due, due_tables: u8) -> Leveled {
        match due {
            // The size of level 1 is the product of the first two. No deeper level is ever full.
            Due::Top => Leveled::default()
                .with_l0_threshold(due_tables)
                .with_table_target_size(self.l1_bytes / u64::from(due_tables))
                .with_level_ratio_policy(vec![1e6]),
            // Level 0 ranks first if it has more tables than the top level would have of this size.
            Due::Level0 => {
                let bytes = self.used[0].bytes / (self.l0_tables as u64 - 1).max(1);
                Leveled::default()
                    .with_l0_threshold(1)
                    .with_table_target_size(bytes.max(self.l1_bytes / L1_TABLES))
                    .with_level_ratio_policy(vec![1e6])
            }
            Due::Deep(number) => {
                self.deep_strategy(number, self.capacity(number), self.table_bytes(number + 1))
            }
        }
    }

    /// Returns the strategy that compacts only this level, which lies below the top one, while it has
    /// more than `capacity` bytes.
    pub(crate) fn deep_strategy(&self, number: u8, capacity: u64, table_bytes: u64) -> Leveled {
        let between = number - self.used[0].number - 1;
        // Each ratio gives a level's capacity from that of the level above.
        let above = f32::from(u8::MAX) * table_bytes as f32 * 1e3_f32.powi(between.into());
        let mut ratios = vec![1e3; between.into()];
        ratios.extend([capacity.max(1) as f32 / above, 1e18, 1.0]);
        let strategy = Leveled::default().with_l0_threshold(u8::MAX);
        strategy.with_table_target_size(table_bytes).with_level_ratio_policy(ratios)
    }
}

#[cfg(test)]
mod tests;
