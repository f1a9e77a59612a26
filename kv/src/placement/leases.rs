//! Plans lease placement.
//!
//! Three criteria apply, in order of priority:
//!
//! 1. *Lease preferences* (`Terms::lease_preferences`): only replicas that match the first
//!    satisfiable preference are eligible. Planned here, and respected by other transfers.
//! 2. *Follow-the-workload*: a lease moves to a dominant gateway after four seconds
//!    (`store::follow`). It is not rebalanced while over half of its requests are local.
//! 3. *Balance*: the remaining shared or idle ranges' leases move to less loaded nodes. Planned
//!    here.
//!
//! Invariants:
//!
//! - L1. A lease moves only if the target's new load is below the source's old load by more than a
//!   fifth of the average. This prevents oscillation and leaves small clusters alone. Busy ranges
//!   are balanced by request rate and idle ones by count, since moving an idle lease sheds no work.
//! - L2. A moved lease has a cooldown (`service::placement`) while its load is measured again.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::fleet::SeatNumbers;
use super::{Host, RangeView};
use crate::ids::{NodeId, RangeId};
use crate::range::descriptor::Replica;

/// With fewer requests a second a range is idle.
const BUSY: u64 = 10;
/// The tolerated imbalance is the average load divided by this.
const SLACK: u64 = 5;
/// Minimum tolerated imbalance, in requests per second and in idle ranges.
const SLACK_MIN: [u64; 2] = [500, 50];

/// Why a lease moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseWhy {
    /// A lease preference favours another node.
    Preferred,
    /// Rebalancing to a less loaded node.
    Levels,
}

/// A planned lease transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseMove {
    /// The range.
    pub range: RangeId,
    /// The target node.
    pub to: NodeId,
    /// The reason for the transfer.
    pub why: LeaseWhy,
}

/// A range with a known leaseholder and other replicas.
struct Held<'r> {
    view: RangeView<'r>,
    holder: usize,
    /// The load dimension: 0 for requests, 1 for idle ranges.
    by: usize,
    weight: u64,
}

/// Lease load per node, including planned transfers.
struct Serving<'h> {
    hosts: &'h [Host],
    by_node: SeatNumbers,
    /// Requests a second, and idle ranges.
    loads: Vec<[u64; 2]>,
    /// Tolerated imbalance in each dimension.
    slack: [u64; 2],
}

/// Plans up to `most` lease transfers, skipping the `resting` ranges.
pub fn plan_leases<'r>(
    hosts: &[Host],
    ranges: impl Iterator<Item = RangeView<'r>>,
    resting: &BTreeSet<RangeId>,
    most: usize,
) -> Vec<LeaseMove> {
    let by_node = SeatNumbers::of(hosts);
    let mut serving = Serving { hosts, by_node, loads: vec![[0; 2]; hosts.len()], slack: [0; 2] };
    let held: Vec<Held<'r>> = ranges.filter_map(|view| serving.count(view)).collect();
    serving.settle();
    let mut moves = Vec::new();
    let free = || held.iter().filter(|held| !resting.contains(&held.view.range.id()));
    for held in free() {
        if moves.len() == most {
            return moves;
        }
        if let Some(to) = serving.preferred(held) {
            moves.push(serving.give(held, to, LeaseWhy::Preferred));
        }
    }
    let moved: BTreeSet<RangeId> = moves.iter().map(|lease| lease.range).collect();
    let gain = |(at, held): (usize, &Held<'r>)| {
        if held.is_at_home() || moved.contains(&held.view.range.id()) {
            return None;
        }
        let (gain, _) = serving.lighter(held)?;
        Some((held.by, Reverse(gain), Reverse(held.weight), at))
    };
    let mut gains: Vec<_> = free().enumerate().filter_map(gain).collect();
    gains.sort_unstable();
    let free: Vec<&Held<'r>> = free().collect();
    for (.., at) in gains {
        if moves.len() == most {
            break;
        }
        if let Some((_, to)) = serving.lighter(free[at]) {
            moves.push(serving.give(free[at], to, LeaseWhy::Levels));
        }
    }
    moves
}

impl Held<'_> {
    /// Returns true if most requests come from the leaseholder's own clients.
    fn is_at_home(&self) -> bool {
        let figures = &self.view.figures;
        figures.foreign * 2 < figures.requests
    }
}

impl Serving<'_> {
    /// Adds a range to its leaseholder's load, and returns it if the lease can move.
    fn count<'r>(&mut self, view: RangeView<'r>) -> Option<Held<'r>> {
        let holder = self.by_node.find(view.figures.holder?)?;
        let (by, weight) = match view.figures.requests {
            0..BUSY => (1, 1),
            requests => (0, requests),
        };
        self.loads[holder][by] += weight;
        let is_member = |member: &Replica| member.node() == self.hosts[holder].node;
        (view.range.replicas.len() > 1 && view.range.replicas.iter().any(is_member))
            .then_some(Held { view, holder, by, weight })
    }

    /// Computes the tolerated imbalance after all ranges are counted.
    fn settle(&mut self) {
        let able = || self.hosts.iter().zip(&self.loads).filter(|(host, _)| host.serves());
        let count = able().count().max(1) as u64;
        let slack = |by: usize| {
            let all: u64 = able().map(|(_, load)| load[by]).sum();
            (all / count / SLACK).max(SLACK_MIN[by])
        };
        self.slack = [slack(0), slack(1)];
    }

    /// The others that could serve a range.
    fn others(&self, held: &Held<'_>) -> impl Iterator<Item = usize> {
        let voters = held.view.range.voters();
        let seats = voters.filter_map(|member| self.by_node.find(member.node()));
        seats.filter(move |seat| *seat != held.holder && self.hosts[*seat].serves())
    }

    /// Returns a node that matches the lease preferences better than the leaseholder.
    fn preferred(&self, held: &Held<'_>) -> Option<usize> {
        if held.view.terms.lease_preferences.is_empty() {
            return None;
        }
        let rank = |seat: usize| held.view.terms.rank(&self.hosts[seat].locality);
        let best = self.others(held).min_by_key(|seat| (rank(*seat), self.loads[*seat], *seat))?;
        (rank(best) < rank(held.holder)).then_some(best)
    }

    /// Returns the load difference and target of a worthwhile rebalance (L1).
    fn lighter(&self, held: &Held<'_>) -> Option<(u64, usize)> {
        let rank = |seat: usize| held.view.terms.rank(&self.hosts[seat].locality);
        let load = |seat: usize| self.loads[seat][held.by];
        let alike = self.others(held).filter(|seat| rank(*seat) <= rank(held.holder));
        let lightest = alike.min_by_key(|seat| (load(*seat), *seat))?;
        let gain = load(held.holder).saturating_sub(load(lightest));
        (gain > held.weight + self.slack[held.by]).then_some((gain, lightest))
    }

    fn give(&mut self, held: &Held<'_>, to: usize, why: LeaseWhy) -> LeaseMove {
        self.loads[held.holder][held.by] -= held.weight;
        self.loads[to][held.by] += held.weight;
        LeaseMove { range: held.view.range.id(), to: self.hosts[to].node, why }
    }
}
