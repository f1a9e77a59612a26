//! Orders the updates of one stage so that a subscriber's constraints hold after each one.
//!
//! Its deletes precede all updates and inserts follow them, so only an update that changes a
//! constrained value can meet a conflict, and only with another such update.
//!
//! - ORDER-1. An update that takes a unique value is *deeper* than the update that releases it.
//!   Updates are sent by ascending depth.
//! - ORDER-2. An update that is *split* into a delete and an insert releases its values first and
//!   takes them last, so it conflicts with nothing. One update of each cycle is split. So are all
//!   but one of the updates that change an exclusion constraint's columns, whose conflicts are not
//!   equalities, and those that would exceed [`MAX_WAITS`].
//! - ORDER-3. Depths order only the updates of one table. An update that takes a value of a global
//!   key from another partition is therefore split.

use std::collections::BTreeSet;

use sql_values::error::SqlResult;
use sql_values::memory::{Pool, Reservation};
use sql_values::types::Datum;

use crate::source::Source;
use crate::spill::Sorter;

/// The most dependencies between updates that are kept in memory. It is a constant because the
/// messages must not depend on the available memory (DECODING-3).
const MAX_WAITS: usize = 1 << 20;
/// The memory for one dependency: itself, a depth and an entry of the search's stack.
const WAIT_BYTES: usize = 20;

const RELEASES: u8 = 0;
const TAKES: u8 = 1;

/// The depth of an update that the search has not reached, and of one that it has not left.
const UNVISITED: u32 = u32::MAX;
const VISITING: u32 = u32::MAX - 1;

/// The constrained values that a transaction's updates release and take.
pub(crate) struct Order {
    /// Keys are a constraint, a value and [`RELEASES`] or [`TAKES`]. Each holds its table's number.
    values: Sorter,
    /// The tables that have had an update of an exclusion constraint's columns.
    excluding: BTreeSet<u32>,
    /// One bit for each row.
    split: Vec<u64>,
    /// Pairs of an update and one that it must follow, in order.
    waits: Vec<(u32, u32)>,
    /// The depth of an update, at the position of its first wait.
    depths: Vec<u32>,
    held: Reservation,
}

impl Order {
    pub(crate) fn new(pool: &Pool) -> Self {
        Order {
            values: Sorter::new(pool),
            excluding: BTreeSet::new(),
            split: Vec::new(),
            waits: Vec::new(),
            depths: Vec::new(),
            held: pool.reserve(),
        }
    }

    /// Records update number `row` of table number `table`. Returns whether its place depends on
    /// other updates.
    pub(crate) fn add(
        &mut self,
        (table, source): (u32, &Source),
        stage: u64,
        row: u32,
        old: &[Datum],
        new: &[Datum],
    ) -> SqlResult<bool> {
        let mut is_dependent = false;
        let mut excludes = false;
        for (number, constraint) in (0u32..).zip(&source.constraints) {
            if !constraint.may_differ(old, new) {
                continue;
            }
            if constraint.is_exclusion {
                excludes = true;
                continue;
            }
            let released = constraint.value(old)?;
            let taken = constraint.value(new)?;
            if released == taken {
                continue;
            }
            // Partitions share the values of their parent's key (ORDER-3).
            let shared = |oid| [1, (stage >> 32) as u32, stage as u32, oid];
            let scope = constraint.parent.map_or([0, 0, table, number], shared);
            let scope = scope.map(u32::to_be_bytes);
            for (value, role) in [(released, RELEASES), (taken, TAKES)] {
                let Some(value) = value else { continue };
                let key = [scope.as_flattened(), &value, &[role]].concat();
                self.values.push(&key, &table.to_be_bytes(), row.into())?;
            }
            is_dependent = true;
        }
        if excludes && !self.excluding.insert(table) {
            self.split(row)?;
            is_dependent = true;
        }
        Ok(is_dependent)
    }

    fn split(&mut self, row: u32) -> SqlResult<()> {
        let word = row as usize / 64;
        if word >= self.split.len() {
            self.held.grow((word + 1 - self.split.len()) * size_of::<u64>())?;
            self.split.resize(word + 1, 0);
        }
        self.split[word] |= 1 << (row % 64);
        Ok(())
    }

    /// Computes the depths, after the last [`Order::add`].
    pub(crate) async fn solve(&mut self, env: &txn::Env) -> SqlResult<()> {
        let mut values = self.values.take_sorted()?;
        let mut released = Vec::new();
        let mut releaser = 0;
        let mut table: Vec<u8> = Vec::new();
        for step in 1u64.. {
            let Some(record) = values.peek() else { break };
            let (value, role) = record.key.split_at(record.key.len() - 1);
            if role == [RELEASES] {
                value.clone_into(&mut released);
                record.value.clone_into(&mut table);
                releaser = record.row as u32;
            } else if value == released && record.value == table && self.waits.len() < MAX_WAITS {
                self.held.grow(WAIT_BYTES)?;
                self.waits.push((record.row as u32, releaser));
            } else if value == released {
                self.split(record.row as u32)?;
            }
            values.advance()?;
            if step.is_multiple_of(4_096) {
                env.tasks.give_way().await;
            }
        }
        self.waits.sort_unstable();
        self.depths = vec![UNVISITED; self.waits.len()];
        for at in 0..self.waits.len() {
            let is_first = at == 0 || self.waits[at - 1].0 != self.waits[at].0;
            if is_first && self.depths[at] == UNVISITED {
                self.search(at)?;
            }
            if at % 4_096 == 4_095 {
                env.tasks.give_way().await;
            }
        }
        Ok(())
    }

    fn first_wait(&self, row: u32) -> Option<usize> {
        let at = self.waits.partition_point(|(taker, _)| *taker < row);
        self.waits.get(at).filter(|(taker, _)| *taker == row).map(|_| at)
    }

    /// Searches depth first from the update with this first wait. A chain can have a million
    /// updates, so the search keeps its own stack, of first waits and next waits.
    fn search(&mut self, start: usize) -> SqlResult<()> {
        let mut stack = vec![(start as u32, start as u32)];
        self.depths[start] = VISITING;
        while let Some((first, next)) = stack.pop() {
            let (row, _) = self.waits[first as usize];
            let Some((_, releaser)) = self.waits.get(next as usize).filter(|wait| wait.0 == row)
            else {
                let waits = &self.waits[first as usize..next as usize];
                let depths = waits.iter().filter_map(|(_, releaser)| self.depth(*releaser));
                let deepest = depths.filter(|depth| *depth != VISITING).max();
                self.depths[first as usize] = deepest.map_or(0, |depth| depth + 1);
                continue;
            };
            stack.push((first, next + 1));
            match self.first_wait(*releaser).map(|at| (at, self.depths[at])) {
                Some((at, UNVISITED)) => {
                    self.depths[at] = VISITING;
                    stack.push((at as u32, at as u32));
                }
                Some((_, VISITING)) if self.depth(*releaser).is_some() => self.split(row)?,
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the depth of an update, or `None` if it is split.
    pub(crate) fn depth(&self, row: u32) -> Option<u32> {
        let is_split =
            self.split.get(row as usize / 64).is_some_and(|word| word >> (row % 64) & 1 == 1);
        (!is_split).then(|| self.first_wait(row).map_or(0, |at| self.depths[at]))
    }
}
