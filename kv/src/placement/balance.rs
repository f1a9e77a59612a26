//! Measures imbalance between nodes, for both leases and replicas.
//!
//! Each [`Goal`] has a [`Scale`]: a total per node, and two bands around the mean.
//!
//! ```text
//!  ◀── too light ──[ -1/8    [ -1/16    mean    +1/16 ]    +1/8 ]── too heavy ──▶
//! ```
//!
//! - BALANCE-1. A move for a goal starts or ends outside the outer band, and narrows the gap
//!   between the two nodes by more than the noise of the measurement.
//! - BALANCE-2. No move increases the *excess* of an earlier goal: the sum of the nodes' squared
//!   distances from the inner band.
//!
//! Every move thus lowers one goal's excess and raises no earlier one, so placement under constant
//! load ends. The space between the bands keeps noise from undoing the move of a later goal.

use std::ops::Range;

use super::load::REQUEST_COST;

/// The weight of one lease or replica on a scale that counts them, so that means keep fractions.
pub(super) const UNIT: u64 = 1 << 10;
/// The outer band extends the mean divided by this to each side.
const BAND: u64 = 8;
/// A move must gain the giver's total divided by this.
const MARGIN_OF_TOTAL: u64 = 16;
/// It must also gain the moved weight divided by this.
const MARGIN_OF_WEIGHT: u64 = 4;
/// Load differences up to this many requests per second are ignored.
const REQUESTS_IGNORED: u64 = 8;
/// A node sheds load only if it can shed one part in this many.
const RELIEF_PART: u64 = 32;

/// What a move evens out, in order of priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    /// The CPU load.
    Load,
    /// The number of leases or replicas of the table with this index.
    Table(usize),
    /// The number of leases, or the bytes of replicas.
    Size,
}

/// The move of some weight between two nodes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shift {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) weight: u64,
}

/// One quantity's total on each node.
#[derive(Debug, Default)]
pub(super) struct Scale {
    /// Sorted by node. Absent nodes have nothing.
    totals: Vec<(usize, u64)>,
    /// The mean and the minimum of the nodes that can take more, as of [`Scale::settle`].
    mean: u64,
    least: u64,
    /// The load of an average request, or zero if the totals are exact counts.
    grain: u64,
}

impl Scale {
    /// Creates a scale that lists all nodes, which makes lookups direct.
    pub(super) fn dense(nodes: usize) -> Scale {
        Scale { totals: (0..nodes).map(|node| (node, 0)).collect(), ..Scale::default() }
    }

    fn position(&self, node: usize) -> Result<usize, usize> {
        match self.totals.get(node) {
            Some((own, _)) if *own == node => Ok(node),
            _ => self.totals.binary_search_by_key(&node, |(own, _)| *own),
        }
    }

    pub(super) fn of(&self, node: usize) -> u64 {
        self.position(node).map_or(0, |at| self.totals[at].1)
    }

    pub(super) fn add(&mut self, node: usize, weight: u64) {
        match self.position(node) {
            Ok(at) => self.totals[at].1 += weight,
            Err(at) => self.totals.insert(at, (node, weight)),
        }
    }

    pub(super) fn remove(&mut self, node: usize, weight: u64) {
        if let Ok(at) = self.position(node) {
            self.totals[at].1 = self.totals[at].1.saturating_sub(weight);
        }
    }

    /// Fixes the mean for this round. `takers` marks the `count` nodes that can take more.
    pub(super) fn settle(&mut self, takers: &[bool], count: usize) {
        let listed = self.totals.iter().filter(|(node, _)| takers[*node]).map(|(_, total)| *total);
        self.mean = listed.clone().sum::<u64>() / count.max(1) as u64;
        self.least = if listed.clone().count() < count { 0 } else { listed.min().unwrap_or(0) };
    }

    /// Declares that the totals are loads, measured from this many requests per second.
    pub(super) fn set_requests(&mut self, requests: u64) {
        let all: u64 = self.totals.iter().map(|(_, total)| total).sum();
        self.grain = (all / requests.max(1)).max(REQUEST_COST);
    }

    /// Returns four standard deviations of a measured total, if requests arrive at random.
    fn noise(&self, total: u64) -> u64 {
        total.saturating_mul(self.grain).isqrt()
    }

    /// Returns the distance from the mean to the outer band.
    fn slack(&self) -> u64 {
        (self.mean / BAND).max(self.noise(self.mean)).max(REQUESTS_IGNORED * self.grain)
    }

    /// Returns the least gain for which a node with this total gives up `weight`.
    pub(super) fn margin(&self, total: u64, weight: u64) -> u64 {
        // The difference of two totals is noisier than one.
        let noise = (self.noise(total) * 3 / 2).max(REQUESTS_IGNORED * self.grain);
        noise.max(total / MARGIN_OF_TOTAL).max(weight / MARGIN_OF_WEIGHT)
    }

    /// Returns true if moving `weight` between nodes with these totals satisfies BALANCE-1.
    pub(super) fn is_worthwhile(&self, from: u64, to: u64, weight: u64) -> bool {
        to + weight < from
            && (from > self.mean + self.slack() || to + self.slack() < self.mean)
            && to + weight + self.margin(from, weight) < from
    }

    /// Returns the nodes for which giving `weight` to the lightest node would be worthwhile.
    pub(super) fn givers(&self, weight: u64) -> Vec<usize> {
        let gives = |(_, total): &&(usize, u64)| self.is_worthwhile(*total, self.least, weight);
        self.totals.iter().filter(gives).map(|(node, _)| *node).collect()
    }

    /// Returns true if any node is above the outer band.
    pub(super) fn has_overload(&self) -> bool {
        let limit = self.mean + self.slack();
        self.totals.iter().any(|(_, total)| *total > limit)
    }

    /// Returns true if moving some of `weights` would relieve a node noticeably. That fails where
    /// one range causes nearly all of the load.
    pub(super) fn can_relieve(&self, node: usize, weights: &mut dyn Iterator<Item = u64>) -> bool {
        let total = self.of(node);
        let movable = weights.filter(|weight| self.is_worthwhile(total, self.least, *weight));
        movable.sum::<u64>() >= total / RELIEF_PART
    }

    /// Returns true if one node could have `total` without standing out.
    pub(super) fn fits_one_node(&self, total: u64) -> bool {
        total <= self.mean + self.mean / BAND
    }

    /// Returns the change of the excess (BALANCE-2) that these shifts would cause together.
    pub(super) fn change(&self, shifts: &[Shift]) -> i128 {
        self.change_beyond(self.slack() / 2, shifts)
    }

    /// Returns true if these shifts satisfy BALANCE-2 for a band midway between the two bands.
    pub(super) fn stays_clear_of_outer_band(&self, shifts: &[Shift]) -> bool {
        self.change_beyond(self.slack() / 4 * 3, shifts) <= 0
    }

    fn change_beyond(&self, band: u64, shifts: &[Shift]) -> i128 {
        let band = i128::from(band);
        let excess = |total: i128| ((total - i128::from(self.mean)).abs() - band).max(0).pow(2);
        let ends = || shifts.iter().flat_map(|shift| [shift.from, shift.to]);
        let mut change = 0;
        for (at, node) in ends().enumerate() {
            if ends().take(at).any(|earlier| earlier == node) {
                continue;
            }
            let gained = shifts.iter().map(|shift| {
                let sign = i128::from(shift.to == node) - i128::from(shift.from == node);
                sign * i128::from(shift.weight)
            });
            let before = i128::from(self.of(node));
            change += excess(before + gained.sum::<i128>()) - excess(before);
        }
        change
    }
}

/// What a lease or replica adds to a [`Balance`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Share {
    pub(super) load: u64,
    /// The index of its table.
    pub(super) table: Option<usize>,
}

/// A table's scale, and the positions of its ranges in the planner's list.
#[derive(Debug)]
pub(super) struct Table {
    id: u64,
    pub(super) scale: Scale,
    pub(super) ranges: Range<usize>,
}

/// The scales of the load and of each table.
#[derive(Debug)]
pub(super) struct Balance {
    pub(super) load: Scale,
    pub(super) tables: Vec<Table>,
    requests: u64,
}

impl Balance {
    pub(super) fn new(nodes: usize) -> Balance {
        Balance { load: Scale::dense(nodes), tables: Vec::new(), requests: 0 }
    }

    /// Registers the next range in key order, and returns its share. `position` is its index in
    /// the planner's list, if it is listed.
    pub(super) fn enter(
        &mut self,
        (load, requests): (u64, u64),
        table: Option<u64>,
        position: Option<usize>,
    ) -> Share {
        self.requests = self.requests.saturating_add(requests);
        let table = table.map(|id| {
            if self.tables.last().is_none_or(|last| last.id != id) {
                self.tables.push(Table { id, scale: Scale::default(), ranges: 0..0 });
            }
            let index = self.tables.len() - 1;
            if let Some(position) = position {
                let ranges = &mut self.tables[index].ranges;
                let first = if ranges.start == ranges.end { position } else { ranges.start };
                *ranges = first..position + 1;
            }
            index
        });
        Share { load, table }
    }

    pub(super) fn add(&mut self, node: usize, share: Share) {
        self.load.add(node, share.load);
        if let Some(table) = share.table {
            self.tables[table].scale.add(node, UNIT);
        }
    }

    pub(super) fn remove(&mut self, node: usize, share: Share) {
        self.load.remove(node, share.load);
        if let Some(table) = share.table {
            self.tables[table].scale.remove(node, UNIT);
        }
    }

    /// Fixes the means, after all ranges are added. `takers` marks the nodes that can take more.
    pub(super) fn settle(&mut self, takers: &[bool]) {
        let count = takers.iter().filter(|takes| **takes).count();
        self.load.set_requests(self.requests);
        self.load.settle(takers, count);
        self.tables.iter_mut().for_each(|table| table.scale.settle(takers, count));
    }

    /// Returns all goals in order of priority.
    pub(super) fn goals(&self) -> impl Iterator<Item = Goal> + use<> {
        let tables = (0..self.tables.len()).map(Goal::Table);
        [Goal::Load].into_iter().chain(tables).chain([Goal::Size])
    }

    /// Returns true if moving these shares between nodes satisfies BALANCE-2 for a move of `goal`.
    /// All tables have the same priority, so none may gain at another's expense.
    pub(super) fn tolerates(&self, goal: Goal, moves: &[(usize, usize, Share)]) -> bool {
        if goal == Goal::Load {
            return true;
        }
        let worsens = |scale: &Scale, weight: &dyn Fn(Share) -> u64| {
            let shift = |&(from, to, share): &(usize, usize, Share)| Shift {
                from,
                to,
                weight: weight(share),
            };
            scale.change(&moves.iter().map(shift).collect::<Vec<_>>()) > 0
        };
        let tables = moves.iter().filter_map(|(.., share)| share.table);
        !worsens(&self.load, &|share| share.load)
            && !tables.filter(|table| goal != Goal::Table(*table)).any(|table| {
                let weight = |share: Share| if share.table == Some(table) { UNIT } else { 0 };
                worsens(&self.tables[table].scale, &weight)
            })
    }
}

/// Positions in the planner's list of ranges, grouped by node.
#[derive(Debug)]
pub(super) struct Holdings(Vec<(usize, usize)>);

impl Holdings {
    /// Groups pairs of node and position. Each node's positions keep their order.
    pub(super) fn new(mut pairs: Vec<(usize, usize)>) -> Holdings {
        pairs.sort_by_key(|(node, _)| *node);
        Holdings(pairs)
    }

    pub(super) fn of(&self, node: usize) -> impl Iterator<Item = usize> + '_ {
        let first = self.0.partition_point(|(own, _)| *own < node);
        self.0[first..].iter().take_while(move |(own, _)| *own == node).map(|(_, at)| *at)
    }
}
