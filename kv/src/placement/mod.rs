//! The replica and lease planner: a pure function from cluster state to moves.
//!
//! ```text
//!  nodes ─┐
//!  ranges ┼─▶ plan ─▶ a few moves: "put r7 on n1, n2, n4" ─▶ steps of `range::members`
//!  moving ┤
//!  rules ─┴─▶ plan_leases ─▶ "transfer r7's lease to n4"
//! ```
//!
//! - KV-PLACEMENT-1. A range gets its configured replica count, or the largest odd count that the
//!   nodes allow: with two voters, either failure blocks it. Missing nodes never reduce the count.
//! - KV-PLACEMENT-2. Replicas move off decommissioning and dead nodes as soon as a target exists.
//!   So do those of a node that is out of disk space, since they get no writes (DISK-RESERVE-5).
//! - KV-PLACEMENT-3. No move loses a live quorum, even temporarily. A range without one is left
//!   alone, since a missing replica may hold acknowledged writes.
//! - KV-PLACEMENT-4. A range has one move at a time. Concurrent moves are limited overall and per
//!   target node.
//! - KV-PLACEMENT-5. A move continues while [`is_possible`], and a new plan prefers existing
//!   learners.
//! - KV-PLACEMENT-6. Replicas even out the CPU load, then each table, then bytes and replica count
//!   ([`balance`]). Each rebalance must justify its cost. A new node receives its share without
//!   moves among the others.
//! - KV-PLACEMENT-7. Replicas are placed only where the zone configuration allows
//!   ([`zone_config`]). Counted constraints take priority over the following goals.
//! - KV-PLACEMENT-8. Replicas are spread over as many localities as possible, widest tier first
//!   ([`locality`]): three regions rather than two, or three zones in one region. A node with three
//!   times the average load is a last resort.
//! - KV-PLACEMENT-9. The zone configuration sets the voter count
//!   ([`zone_config::ResolvedZoneConfig::votes`]). Voters are spread too, and are all added before
//!   any non-voter.
//! - KV-PLACEMENT-10. Voter constraints select the voters (`voters`). A live voter elsewhere is
//!   better than a dead one that satisfies them.
//! - KV-PLACEMENT-11. If a range must survive a region, no move gives one region a majority of its
//!   voters. It keeps a dead or decommissioning voter instead.
//!
//! A round visits each range once, and each locality for ranges that move, so its cost is linear in
//! cluster size. `Fleet::taker` selects targets. See [`leases`] for lease placement, [`load`] for the
//! estimate of CPU load, [`affinity`] for the ranges that commit together, and [`planner`] for what
//! one round remembers of earlier ones.
//!
//! Not supported: weighting by disk size (a nearly full disk accepts no replicas), and
//! multiple stores per node.

pub mod affinity;
mod balance;
pub(crate) mod boundaries;
mod fleet;
pub mod leases;
pub mod load;
pub mod locality;
pub(crate) mod merges;
pub mod planner;
mod rebalance;
mod replicas;
pub mod survival;
mod voters;
pub mod zone_config;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use affinity::Group;
use fleet::{Fit, Fleet};
pub use leases::{LeaseMove, LeaseMoveReason, plan_leases};
pub use load::Usage;
pub use locality::Locality;
pub use planner::Planner;
use rebalance::Rebalance;
use replicas::{RangeInputs, has_voted};
pub use zone_config::{
    Constraint, ConstraintGroup, ConstraintGroups, ResolvedZoneConfig, SEGMENT_BYTES, ZoneConfig,
    ZoneConfigMap,
};

use crate::ids::{NodeId, RangeId};
use crate::range::descriptor::RangeDescriptor;
use crate::range::members::ReplicaTarget;
use crate::range::nodes::{DiskStatus, MembershipStatus, NodeDescriptor, Nodes};

/// A large cluster allows one concurrent move per this many nodes.
const MOVERS: usize = 4;
/// One in this many leases may move per round, which spreads one node's leases in half a minute.
const LEASES_PART: usize = 32;
/// Maximum lease transfers per allowed replica move.
const LEASES_FOR_A_MOVE: usize = 16;
/// Fewer requests a second than this may be the leaseholder's own maintenance.
const HOME_REQUESTS_MIN: u64 = 3;

/// Placement settings. Must match on all nodes, since the meta range's leaseholder applies its own.
#[derive(Clone, Debug)]
pub struct Policy {
    /// Default replica count. Must be odd.
    pub replicas: usize,
    /// Silence after which a node counts as dead.
    pub dead_after: Duration,
    /// Concurrent move limit, raised to a quarter of the node count if larger. Zero disables moves.
    pub moves_max: usize,
}

impl Default for Policy {
    fn default() -> Self {
        Policy { replicas: 3, dead_after: Duration::from_secs(300), moves_max: 8 }
    }
}

impl Policy {
    /// Returns the concurrent move limit for a cluster of `nodes`.
    pub fn moves_among(&self, nodes: usize) -> usize {
        if self.moves_max == 0 { 0 } else { self.moves_max.max(nodes / MOVERS) }
    }

    /// Returns the lease transfer limit per round. A transfer costs one log entry and copies no
    /// data.
    pub fn lease_moves_among(&self, nodes: usize, ranges: usize) -> usize {
        let moves = self.moves_among(nodes);
        (ranges / LEASES_PART).clamp(moves, moves * LEASES_FOR_A_MOVE)
    }
}

/// A node, as far as placement cares.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// The node.
    pub node: NodeId,
    /// The node is live.
    pub is_up: bool,
    /// The node keeps its replicas: it is not decommissioning, dead or full (KV-PLACEMENT-2).
    pub stays: bool,
    /// The node is shedding its leases, before a stop or because it is sick.
    pub is_draining: bool,
    /// The node has enough disk space.
    pub has_room: bool,
    /// The node's locality.
    pub locality: Locality,
}

impl Host {
    /// Returns true if the node may hold leases.
    fn serves(&self) -> bool {
        self.is_up && self.stays && !self.is_draining
    }
}

/// Builds the planner's view of registered nodes. `responsive` lists the live ones.
pub fn hosts(
    nodes: &Nodes,
    responsive: &BTreeSet<NodeId>,
    draining: &BTreeSet<NodeId>,
    now_ms: u64,
    policy: &Policy,
) -> Vec<Host> {
    let has_room = |node: &NodeDescriptor| node.room() == DiskStatus::Enough;
    let roomy = nodes.iter().filter(|node| has_room(node) && responsive.contains(&node.id()));
    let evacuates = roomy.count() >= policy.replicas;
    let host = |node: &NodeDescriptor| {
        let silence = node.silence(now_ms);
        let is_up = responsive.contains(&node.id())
            && node.membership_status() != MembershipStatus::Removed;
        let is_dead = !is_up && silence.is_some_and(|silence| silence >= policy.dead_after);
        Host {
            node: node.id(),
            is_up,
            stays: node.membership_status() == MembershipStatus::Member
                && !is_dead
                && !(evacuates && node.room() == DiskStatus::Out),
            is_draining: draining.contains(&node.id()) || node.is_slow || !has_room(node),
            has_room: has_room(node),
            locality: Locality::known(&node.locality),
        }
    };
    nodes.iter().map(host).collect()
}

/// Range statistics reported by the leaseholder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RangeStats {
    /// The leaseholder, or `None` before any report.
    pub holder: Option<NodeId>,
    /// Bytes of versions.
    pub bytes: u64,
    /// The work per second.
    pub rates: Usage,
    /// The rates are still partly those of the previous leaseholder.
    pub is_provisional: bool,
}

impl RangeStats {
    /// Returns true if over two thirds of the requests come from the leaseholder's own clients.
    /// Follow-the-workload needs three quarters, so a lease that it has moved is at home.
    pub fn is_at_home(&self) -> bool {
        let Usage { requests, foreign, .. } = self.rates;
        requests >= HOME_REQUESTS_MIN && foreign.saturating_mul(3) < requests
    }
}

/// A range, as far as placement cares.
#[derive(Clone, Copy, Debug)]
pub struct RangeView<'r> {
    /// The descriptor in the directory.
    pub range: &'r RangeDescriptor,
    /// The resolved zone configuration.
    pub terms: &'r Arc<ResolvedZoneConfig>,
    /// The reported statistics.
    pub stats: RangeStats,
    /// Identifies the table in which the range starts.
    pub table: Option<u64>,
    /// The range is not spread by count, because it is about to merge or is an initial range of a
    /// small cluster.
    pub stays_with_neighbours: bool,
}

/// What earlier rounds forbid or ask for in this round.
#[derive(Clone, Debug, Default)]
pub struct Restraints {
    /// Ranges whose leases do not move.
    pub resting: BTreeSet<RangeId>,
    /// Ranges whose leases move only to satisfy a lease preference.
    pub cooling: BTreeSet<RangeId>,
    /// Ranges whose replicas do not move for load.
    pub copied: BTreeSet<RangeId>,
    /// Lease transfers have not ended a node's overload, so replicas may move for load.
    pub is_overloaded: bool,
    /// The ranges whose leases should share a node.
    pub groups: Vec<Group>,
    /// Differs between rounds, and selects where a bounded search starts.
    pub turn: u64,
}

/// The reason for a move, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MoveReason {
    /// A replica is on a node that is dead.
    Lost,
    /// An earlier move was interrupted.
    Unfinished,
    /// A replica is on a decommissioning node.
    Leaving,
    /// There are nodes for more replicas.
    Grows,
    /// The placement violates a constraint.
    Misplaced,
    /// The range is over-replicated.
    Shrinks,
    /// Locality diversity can improve.
    Spreads,
    /// The CPU load is uneven.
    Load,
    /// A table's replicas are unevenly spread.
    Table,
    /// Rebalancing to a node with fewer bytes.
    Levels,
    /// The range is about to merge with a larger neighbour.
    Merges,
}

/// A planned replica move.
#[derive(Clone, Debug, PartialEq)]
pub struct Move {
    /// The range.
    pub range: RangeId,
    /// The target placement.
    pub places: Vec<ReplicaTarget>,
    /// The reason for the move.
    pub why: MoveReason,
}

/// Plans the next moves for ranges in key order, given the targets of those already `moving`.
pub fn plan(
    hosts: &[Host],
    ranges: &[RangeView<'_>],
    moving: &BTreeMap<RangeId, Vec<ReplicaTarget>>,
    restraints: &Restraints,
    policy: &Policy,
) -> Vec<Move> {
    let mut fleet = Fleet::new(hosts);
    let mut resting = Vec::with_capacity(ranges.len());
    // Store all ranges' node indexes in one vector. Adjacent ranges usually share a configuration.
    let mut candidates = Vec::with_capacity(resting.capacity() * policy.replicas);
    let mut terms: Vec<&Arc<ResolvedZoneConfig>> = Vec::new();
    for view in ranges {
        let weight = replicas::weight(view);
        let places = moving.get(&view.range.id());
        let requests = view.stats.rates.requests.saturating_mul(view.terms.replicas as u64);
        let position = places.is_none().then_some(resting.len());
        let share = fleet.balance.enter((replicas::load(view), requests), view.table, position);
        if let Some(places) = places {
            fleet.count_move(view.range, (weight, share), places);
            continue;
        }
        let first = candidates.len();
        candidates
            .extend(view.range.replicas.iter().filter_map(|member| fleet.find(member.node())));
        for candidate in &candidates[first..] {
            fleet.add(*candidate, weight, false);
            fleet.balance.add(*candidate, share);
        }
        if candidates.len() - first < view.range.replicas.len() {
            candidates.truncate(first);
        }
        if terms.last() != Some(&view.terms) {
            terms.push(view.terms);
        }
        resting.push((view, terms.len() - 1, weight, share, first..candidates.len()));
    }
    let average = fleet.settle();
    let mut fits: Vec<Fit> = terms.iter().map(|terms| fleet.fit(terms)).collect();
    for fit in fits.iter_mut().filter(|fit| fit.has_roles()) {
        fit.ideal_cost = fleet.ideal_cost(fit);
    }
    let cases = resting.into_iter().map(|(view, terms, weight, share, own)| RangeInputs {
        range: view.range,
        fit: &fits[terms],
        weight,
        share,
        view,
        candidates: &candidates[own],
    });
    let cases: Vec<RangeInputs<'_>> = cases.collect();
    let mut needs: Vec<(MoveReason, usize)> = cases
        .iter()
        .enumerate()
        .filter_map(|(number, case)| Some((fleet.need(case)?, number)))
        .collect();
    needs.sort_unstable();
    let room = policy.moves_among(hosts.len()).saturating_sub(moving.len());
    let mut moves = Vec::new();
    for (why, number) in needs {
        if moves.len() == room {
            break;
        }
        let case = &cases[number];
        if let Some(places) = fleet.places(case, why) {
            fleet.begin(case, &places);
            moves.push(Move { range: case.range.id(), places, why });
        }
    }
    if moves.is_empty() { Rebalance::plan(fleet, &cases, restraints, average, room) } else { moves }
}

/// Returns true if a move can still finish: all targets are live and staying, and new ones have
/// space.
pub fn is_possible(hosts: &[Host], range: &RangeDescriptor, places: &[ReplicaTarget]) -> bool {
    places.iter().all(|place| {
        let node = NodeId(place.node_id);
        let has_data = || range.replicas.iter().any(|own| own.node() == node && has_voted(own));
        let host = hosts.iter().find(|host| host.node == node);
        host.is_some_and(|host| host.is_up && host.stays && (host.has_room || has_data()))
    })
}
