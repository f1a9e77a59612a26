//! Plans lease placement.
//!
//! Three criteria apply, in order of priority:
//!
//! 1. *Lease preferences* (`ResolvedZoneConfig::lease_preferences`): only replicas that match the
//!    first satisfiable preference are eligible. Planned here, and respected by other transfers.
//! 2. *Follow-the-workload*: a lease moves to a dominant gateway after four seconds
//!    (`store::follow_workload`). It is not rebalanced while over half of its requests are local.
//! 3. *Balance*: the remaining shared or idle ranges' leases move to less loaded nodes. Planned
//!    here. Adjacent large idle ranges, which usually belong to one table, are spread first, so
//!    that a scan runs on several nodes.
//!
//! Invariants:
//!
//! - L1. A lease moves only if the target's new load is below the source's old load by more than a
//!   fifth of the average. This prevents oscillation and leaves small clusters alone. Busy ranges
//!   are balanced by request rate and idle ones by count, since moving an idle lease sheds no work.
//! - L2. A moved lease has a cooldown (`service::placement`) while its load is measured again.
//!   Preferences do not depend on load, so they do not wait for it.
//! - L3. Balancing never makes a run of large ranges less evenly spread, so the two cannot undo each
//!   other.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::fleet::CandidateIndex;
use super::{Host, RangeView};
use crate::ids::{NodeId, RangeId};
use crate::range::descriptor::Replica;

/// With fewer requests a second a range is idle.
const BUSY: u64 = 10;
/// The tolerated imbalance is the average load divided by this.
const SLACK: u64 = 5;
/// Minimum tolerated imbalance, in requests per second and in idle ranges.
const SLACK_MIN: [u64; 2] = [500, 50];
/// Size from which an idle range's lease is spread. Smaller ranges gain little from a parallel scan.
const LARGE_BYTES: u64 = 16 << 20;

/// Why a lease moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseMoveReason {
    /// A lease preference favours another node.
    Preferred,
    /// Rebalancing to a less loaded node.
    Levels,
    /// The leaseholder serves too many of the adjacent large ranges.
    Spreads,
}

/// A planned lease transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseMove {
    /// The range.
    pub range: RangeId,
    /// The target node.
    pub to: NodeId,
    /// The reason for the transfer.
    pub why: LeaseMoveReason,
}

/// A range with a known leaseholder and other replicas.
struct LeasedRange<'r> {
    view: RangeView<'r>,
    holder: usize,
    /// The load dimension: 0 for requests, 1 for idle ranges.
    by: usize,
    weight: u64,
    /// Its position in `LeaseLoad::runs`, if it is large and idle.
    run: Option<usize>,
}

/// The lease counts by node of adjacent ranges that are large and idle.
type Run = BTreeMap<usize, u64>;

/// Lease load per node, including planned transfers.
struct LeaseLoad<'h> {
    hosts: &'h [Host],
    by_node: CandidateIndex,
    /// Requests a second, and idle ranges.
    loads: Vec<[u64; 2]>,
    /// Tolerated imbalance in each dimension.
    slack: [u64; 2],
    runs: Vec<Run>,
}

/// Plans up to `most` lease transfers, skipping the `resting` ranges. The `cooling` ones move only
/// to satisfy a lease preference.
pub fn plan_leases<'r>(
    hosts: &[Host],
    ranges: impl Iterator<Item = RangeView<'r>>,
    resting: &BTreeSet<RangeId>,
    cooling: &BTreeSet<RangeId>,
    most: usize,
) -> Vec<LeaseMove> {
    let by_node = CandidateIndex::of(hosts);
    let mut serving = LeaseLoad {
        hosts,
        by_node,
        loads: vec![[0; 2]; hosts.len()],
        slack: [0; 2],
        runs: Vec::new(),
    };
    let mut held: Vec<LeasedRange<'r>> = ranges.filter_map(|view| serving.count(view)).collect();
    serving.settle();
    serving.find_runs(&mut held);
    let mut moves = Vec::new();
    let free = || held.iter().filter(|held| !resting.contains(&held.view.range.id()));
    for held in free() {
        if moves.len() == most {
            return moves;
        }
        if let Some(to) = serving.preferred(held) {
            moves.push(serving.give(held, to, LeaseMoveReason::Preferred));
        }
    }
    let mut moved: BTreeSet<RangeId> = moves.iter().map(|lease| lease.range).collect();
    moved.extend(cooling);
    for held in free() {
        if moves.len() < most
            && let Some(to) = serving.spread(held)
            && moved.insert(held.view.range.id())
        {
            moves.push(serving.give(held, to, LeaseMoveReason::Spreads));
        }
    }
    let gain = |(at, held): (usize, &LeasedRange<'r>)| {
        // Follow-the-workload would move such a lease straight back to its clients' node.
        if held.is_at_home() || moved.contains(&held.view.range.id()) {
            return None;
        }
        let (gain, _) = serving.lighter(held)?;
        Some((held.by, Reverse(gain), Reverse(held.weight), at))
    };
    let mut gains: Vec<_> = free().enumerate().filter_map(gain).collect();
    gains.sort_unstable();
    let free: Vec<&LeasedRange<'r>> = free().collect();
    for (.., at) in gains {
        if moves.len() == most {
            break;
        }
        // Choose the target again, because the transfers planned so far have changed the loads.
        if let Some((_, to)) = serving.lighter(free[at]) {
            moves.push(serving.give(free[at], to, LeaseMoveReason::Levels));
        }
    }
    moves
}

impl LeasedRange<'_> {
    /// Returns true if most requests come from the leaseholder's own clients.
    fn is_at_home(&self) -> bool {
        let stats = &self.view.stats;
        stats.foreign * 2 < stats.requests
    }
}

impl LeaseLoad<'_> {
    /// Adds a range to its leaseholder's load, and returns it if the lease can move.
    fn count<'r>(&mut self, view: RangeView<'r>) -> Option<LeasedRange<'r>> {
        let holder = self.by_node.find(view.stats.holder?)?;
        let (by, weight) = match view.stats.requests {
            0..BUSY => (1, 1),
            requests => (0, requests),
        };
        self.loads[holder][by] += weight;
        let is_member = |member: &Replica| member.node() == self.hosts[holder].node;
        (view.range.replicas.len() > 1 && view.range.replicas.iter().any(is_member))
            .then_some(LeasedRange { view, holder, by, weight, run: None })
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

    /// Groups the large idle ranges into runs.
    fn find_runs(&mut self, held: &mut [LeasedRange<'_>]) {
        let mut large: Vec<_> = held.iter_mut().collect();
        large
            .retain(|held| held.view.stats.requests < BUSY && held.view.stats.bytes >= LARGE_BYTES);
        large.sort_by(|a, b| a.view.range.start.cmp(&b.view.range.start));
        for ranges in large.chunk_by_mut(|a, b| a.view.range.end == b.view.range.start) {
            let mut run = Run::new();
            for held in ranges {
                held.run = Some(self.runs.len());
                *run.entry(held.holder).or_default() += 1;
            }
            self.runs.push(run);
        }
    }

    /// Counts a node's leases in a range's run.
    fn in_run(&self, held: &LeasedRange<'_>, node: usize) -> u64 {
        held.run.and_then(|run| self.runs[run].get(&node).copied()).unwrap_or(0)
    }

    /// Returns a node with clearly fewer leases of the range's run. Scans send few requests, so the
    /// request rate does not show their load.
    fn spread(&self, held: &LeasedRange<'_>) -> Option<usize> {
        held.run.filter(|_| !held.is_at_home())?;
        let load = |node: &usize| (self.in_run(held, *node), self.loads[*node], *node);
        let target = self.eligible(held).min_by_key(load)?;
        let least = self.in_run(held, target);
        (self.in_run(held, held.holder) > least + 1 + least / SLACK).then_some(target)
    }

    /// The others that match the lease preferences at least as well as the leaseholder.
    fn eligible(&self, held: &LeasedRange<'_>) -> impl Iterator<Item = usize> {
        let rank = move |node: usize| held.view.terms.rank(&self.hosts[node].locality);
        self.others(held).filter(move |node| rank(*node) <= rank(held.holder))
    }

    /// The others that could serve a range.
    fn others(&self, held: &LeasedRange<'_>) -> impl Iterator<Item = usize> {
        let voters = held.view.range.voters();
        let candidates = voters.filter_map(|member| self.by_node.find(member.node()));
        candidates
            .filter(move |candidate| *candidate != held.holder && self.hosts[*candidate].serves())
    }

    /// Returns a node that matches the lease preferences better than the leaseholder.
    fn preferred(&self, held: &LeasedRange<'_>) -> Option<usize> {
        if held.view.terms.lease_preferences.is_empty() {
            return None;
        }
        let rank = |candidate: usize| held.view.terms.rank(&self.hosts[candidate].locality);
        let best = self
            .others(held)
            .min_by_key(|candidate| (rank(*candidate), self.loads[*candidate], *candidate))?;
        (rank(best) < rank(held.holder)).then_some(best)
    }

    /// Returns the load difference and target of a worthwhile rebalance (L1).
    fn lighter(&self, held: &LeasedRange<'_>) -> Option<(u64, usize)> {
        let load = |candidate: usize| self.loads[candidate][held.by];
        let alike = self.eligible(held).filter(|candidate| {
            held.run.is_none() || self.in_run(held, *candidate) < self.in_run(held, held.holder)
        });
        let lightest = alike.min_by_key(|candidate| (load(*candidate), *candidate))?;
        let gain = load(held.holder).saturating_sub(load(lightest));
        // The gap must exceed the lease's own load, or the transfer would only reverse the
        // imbalance (L1).
        (gain > held.weight + self.slack[held.by]).then_some((gain, lightest))
    }

    fn give(&mut self, held: &LeasedRange<'_>, to: usize, why: LeaseMoveReason) -> LeaseMove {
        self.loads[held.holder][held.by] -= held.weight;
        self.loads[to][held.by] += held.weight;
        if let Some(run) = held.run {
            *self.runs[run].entry(held.holder).or_default() -= 1;
            *self.runs[run].entry(to).or_default() += 1;
        }
        LeaseMove { range: held.view.range.id(), to: self.hosts[to].node, why }
    }
}
