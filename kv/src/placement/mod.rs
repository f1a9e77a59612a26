//! The replica and lease planner: a pure function from cluster state to moves.
//!
//! ```text
//!  nodes ─┐
//!  ranges ┼─▶ plan ─▶ a few moves: "put r7 on n1, n2, n4" ─▶ steps of `range::members`
//!  moving ┤
//!  rules ─┴─▶ plan_leases ─▶ "transfer r7's lease to n4"
//! ```
//!
//! - D1. A range gets its configured replica count, or the largest odd count that the nodes allow:
//!   with two voters, either failure blocks it. Missing nodes never reduce the count.
//! - D2. Replicas move off decommissioning and dead nodes as soon as a target exists.
//! - D3. No move loses a live quorum, even temporarily. A range without one is left alone, since a
//!   missing replica may hold acknowledged writes.
//! - D4. A range has one move at a time. Concurrent moves are limited overall and per target node.
//! - D5. A move continues while [`is_possible`], and a new plan prefers existing learners.
//! - D6. Nodes are balanced by bytes and replica count, and each rebalance must justify its cost. A
//!   new node receives its share without moves among the others.
//! - D7. Replicas are placed only where the zone configuration allows ([`zone_config`]). Counted
//!   constraints take priority over the following goals.
//! - D8. Replicas are spread over as many localities as possible, widest tier first ([`locality`]):
//!   three regions rather than two, or three zones in one region. A node with three times the
//!   average load is a last resort.
//! - D9. The zone configuration sets the voter count ([`zone_config::ResolvedZoneConfig::votes`]).
//!   Voters are spread too, and are all added before any non-voter.
//!
//! A round visits each range once, and each locality for ranges that move, so its cost is linear in
//! cluster size. `Fleet::taker` selects targets. See [`leases`] for lease placement.
//!
//! Not supported: weighting by disk size (a nearly full disk just accepts no replicas), and
//! multiple stores per node.

mod fleet;
pub mod leases;
pub mod locality;
mod rebalance;
mod replicas;
pub mod zone_config;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use fleet::{Fit, Fleet};
pub use leases::{LeaseMove, LeaseMoveReason, plan_leases};
pub use locality::Locality;
use replicas::{RangeInputs, has_voted};
pub use zone_config::{
    Constraint, ConstraintGroup, ConstraintGroups, ResolvedZoneConfig, ZoneConfig, ZoneConfigMap,
};

use crate::ids::{NodeId, RangeId};
use crate::range::descriptor::RangeDescriptor;
use crate::range::members::ReplicaTarget;
use crate::range::nodes::{DiskStatus, MembershipStatus, NodeDescriptor, Nodes};

/// A large cluster allows one concurrent move per this many nodes.
const MOVERS: usize = 4;
/// One in this many leases may move per round, which spreads a node's new splits within two
/// minutes.
const LEASES_PART: usize = 100;
/// Maximum lease transfers per allowed replica move.
const LEASES_FOR_A_MOVE: usize = 16;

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
    /// The node keeps its replicas: it is neither decommissioning nor dead (D2).
    pub stays: bool,
    /// The node is shedding its leases.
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
    let host = |node: &NodeDescriptor| {
        let silence = node.silence(now_ms);
        let is_up = responsive.contains(&node.id())
            && node.membership_status() != MembershipStatus::Removed;
        let is_dead = !is_up && silence.is_some_and(|silence| silence >= policy.dead_after);
        Host {
            node: node.id(),
            is_up,
            stays: node.membership_status() == MembershipStatus::Member && !is_dead,
            is_draining: draining.contains(&node.id()),
            has_room: node.room() == DiskStatus::Enough,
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
    /// Requests a second.
    pub requests: u64,
    /// The part of `requests` that comes from other nodes.
    pub foreign: u64,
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
    /// Rebalancing to a less loaded node.
    Levels,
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

/// Plans the next moves, given the targets of the ranges already `moving`.
pub fn plan<'r>(
    hosts: &[Host],
    ranges: impl Iterator<Item = RangeView<'r>>,
    moving: &BTreeMap<RangeId, Vec<ReplicaTarget>>,
    policy: &Policy,
) -> Vec<Move> {
    let mut fleet = Fleet::new(hosts);
    let mut resting = Vec::with_capacity(ranges.size_hint().0);
    // Store all ranges' node indexes in one vector. Adjacent ranges usually share a configuration.
    let mut candidates = Vec::with_capacity(resting.capacity() * policy.replicas);
    let mut terms: Vec<&Arc<ResolvedZoneConfig>> = Vec::new();
    for view in ranges {
        let weight = replicas::weight(&view);
        if let Some(places) = moving.get(&view.range.id()) {
            fleet.count_move(view.range, weight, places);
            continue;
        }
        let first = candidates.len();
        candidates
            .extend(view.range.replicas.iter().filter_map(|member| fleet.find(member.node())));
        candidates[first..].iter().for_each(|candidate| fleet.add(*candidate, weight, false));
        if candidates.len() - first < view.range.replicas.len() {
            candidates.truncate(first);
        }
        if terms.last() != Some(&view.terms) {
            terms.push(view.terms);
        }
        resting.push((view.range, terms.len() - 1, weight, first..candidates.len()));
    }
    let average = fleet.settle();
    let fits: Vec<Fit> = terms.iter().map(|terms| fleet.fit(terms)).collect();
    let cases = resting.into_iter().map(|(range, terms, weight, own)| RangeInputs {
        range,
        fit: &fits[terms],
        weight,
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
    if moves.is_empty() {
        let levels = fleet.level(&cases, average, room);
        moves.extend(levels.into_iter().map(|(number, places)| Move {
            range: cases[number].range.id(),
            places,
            why: MoveReason::Levels,
        }));
    }
    moves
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
