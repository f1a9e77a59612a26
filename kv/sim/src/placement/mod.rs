//! A model of nodes and replica locations for testing [`kv::placement`] with 3 to 1,000 nodes.
//!
//! Moves execute immediately, in the steps that a leaseholder would take. Each step must keep a
//! live quorum (KV-PLACEMENT-3).

mod phases;
mod timeline;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use phases::{Phase, phases};
pub use timeline::Timeline;

use kv::ids::{NodeId, RangeId, ReplicaId};
use kv::placement::{
    Host, LeaseMove, Locality, Move, Policy, RangeStats, RangeView, ResolvedZoneConfig, Restraints,
    plan, plan_leases,
};
use kv::range::descriptor::{RangeDescriptor, Replica, ReplicaKind};
use kv::range::members::{NextStep, ReplicaTarget};

/// Rounds after which planning is assumed not to converge.
const ROUNDS_MAX: usize = 100_000;

/// A simulated range.
#[derive(Clone, Debug)]
pub struct SimRange {
    /// The descriptor.
    pub range: RangeDescriptor,
    /// The resolved zone configuration.
    pub terms: Arc<ResolvedZoneConfig>,
    /// The reported statistics.
    pub stats: RangeStats,
    /// Its table. A table's ranges have consecutive IDs.
    pub table: Option<u64>,
}

/// Nodes and ranges.
#[derive(Clone, Debug, Default)]
pub struct World {
    /// The nodes.
    pub hosts: BTreeMap<NodeId, Host>,
    /// The ranges.
    pub ranges: BTreeMap<RangeId, SimRange>,
    /// Moves that stay in progress forever.
    pub moving: BTreeMap<RangeId, Vec<ReplicaTarget>>,
    /// Placement settings.
    pub policy: Policy,
    /// What every round must respect.
    pub restraints: Restraints,
    /// The default configuration, shared between ranges as in a real cluster.
    usual: Arc<ResolvedZoneConfig>,
}

/// The cost of converging.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConvergenceCost {
    /// Replicas that were made.
    pub replicas: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Rounds of planning in which something moved.
    pub rounds: usize,
}

impl World {
    /// Adds or updates a node. `None` keeps its locality.
    pub fn host(&mut self, node: NodeId, is_up: bool, stays: bool, locality: Option<Locality>) {
        let known = self.hosts.get(&node).map(|host| host.locality.clone());
        let locality = locality.or(known).unwrap_or_default();
        self.hosts.insert(
            node,
            Host { node, is_up, stays, is_draining: false, has_room: true, locality },
        );
    }

    /// Adds a range with these members.
    pub fn range(&mut self, id: RangeId, replicas: Vec<Replica>) {
        let range = RangeDescriptor { range_id: id.0, replicas, ..RangeDescriptor::default() };
        let (terms, stats) = (self.usual.clone(), RangeStats::default());
        let known = SimRange { range, terms, stats, table: None };
        self.ranges.insert(id, known);
    }

    /// Adds a range with one voter on each node.
    pub fn range_on(&mut self, id: RangeId, nodes: &[NodeId]) {
        let voters = (1..).zip(nodes).map(|(id, node)| Replica::voter(ReplicaId(id), *node));
        self.range(id, voters.collect());
    }

    /// Returns the planner's view of each range.
    pub fn views(&self) -> Vec<RangeView<'_>> {
        let views = self.ranges.values().map(|known| RangeView {
            range: &known.range,
            terms: &known.terms,
            stats: known.stats,
            table: known.table,
            stays_with_neighbours: false,
        });
        views.collect()
    }

    /// One round of planning.
    pub fn plan(&self) -> Vec<Move> {
        let hosts: Vec<Host> = self.hosts.values().cloned().collect();
        plan(&hosts, &self.views(), &self.moving, &self.restraints, &self.policy)
    }

    /// Plans one round of lease transfers.
    pub fn plan_leases(&self) -> Vec<LeaseMove> {
        let hosts: Vec<Host> = self.hosts.values().cloned().collect();
        let most = self.policy.lease_moves_among(hosts.len(), self.ranges.len());
        plan_leases(&hosts, &self.views(), &self.restraints, most)
    }

    fn is_up(&self, node: NodeId) -> bool {
        self.hosts.get(&node).is_some_and(|host| host.is_up)
    }

    /// Executes a move step by step and returns the number of replicas created.
    ///
    /// # Panics
    /// If a step is illegal or loses the quorum.
    pub fn carry_out(&mut self, planned: &Move) -> u64 {
        let mut range = self.ranges[&planned.range].range.clone();
        let votes = |member: &Replica| {
            !matches!(member.kind(), ReplicaKind::Learner | ReplicaKind::Incoming)
        };
        let will_vote =
            |member: &Replica| matches!(member.kind(), ReplicaKind::Voter | ReplicaKind::Incoming);
        let may_hold = |member: &&Replica| {
            range.may_lead(member.id()) && self.is_up(member.node()) && votes(member)
        };
        let holder = range.replicas.iter().rfind(may_hold);
        let mut holder = holder.expect("the range has a majority").id();
        let first = range.next_id();
        loop {
            match range.towards(&planned.places, holder) {
                NextStep::Nothing => break,
                NextStep::HandOver => {
                    let able = |member: &&Replica| {
                        let is_wanted = planned.places.contains(&ReplicaTarget::of(member));
                        self.is_up(member.node()) && range.may_lead(member.id()) && is_wanted
                    };
                    holder = range.replicas.iter().find(able).expect("somebody stays").id();
                }
                NextStep::Step(next) => {
                    assert!(range.may_become(&next), "{range:?} {next:?}");
                    for is_voter in [&votes as &dyn Fn(&Replica) -> bool, &will_vote] {
                        let voters = next.replicas.iter().filter(|member| is_voter(member));
                        let up = voters.clone().filter(|member| self.is_up(member.node())).count();
                        assert!(up * 2 > voters.count(), "{planned:?}: {range:?} {next:?}");
                    }
                    range = next;
                }
            }
        }
        let made = range.next_id().0 - first.0;
        if let Some(known) = self.ranges.get_mut(&planned.range) {
            let is_there = |node: &NodeId| range.replicas.iter().any(|m| m.node() == *node);
            if !known.stats.holder.as_ref().is_none_or(is_there) {
                known.stats.holder = range.node_of(holder);
            }
            known.range = range;
        }
        made
    }

    /// Plans and moves until nothing is left to do.
    ///
    /// # Panics
    /// When that never ends.
    pub fn settle(&mut self) -> ConvergenceCost {
        self.settle_by(&mut World::plan)
    }

    /// Like [`World::settle`], with a wrapper around [`World::plan`] to observe each round.
    pub fn settle_by(&mut self, plan: &mut dyn FnMut(&World) -> Vec<Move>) -> ConvergenceCost {
        let mut settled = ConvergenceCost::default();
        loop {
            let moves = plan(self);
            assert!(moves.len() <= self.policy.moves_among(self.hosts.len()));
            if moves.is_empty() {
                return settled;
            }
            settled.rounds += 1;
            assert!(settled.rounds < ROUNDS_MAX, "placement does not converge: {moves:?}");
            for planned in moves {
                let made = self.carry_out(&planned);
                settled.replicas += made;
                settled.bytes += made * self.ranges[&planned.range].stats.bytes;
            }
        }
    }

    /// Transfers leases until the plan is empty, and returns the count.
    ///
    /// # Panics
    /// If planning does not converge.
    pub fn settle_leases(&mut self) -> usize {
        let mut given = 0;
        for _ in 0..ROUNDS_MAX {
            let moves = self.plan_leases();
            if moves.is_empty() {
                return given;
            }
            given += moves.len();
            for LeaseMove { range, to, .. } in moves {
                if let Some(known) = self.ranges.get_mut(&range) {
                    known.stats.holder = Some(to);
                }
            }
        }
        panic!("lease placement does not converge: {:?}", self.plan_leases());
    }

    /// How many replicas each node has, and their bytes.
    pub fn loads(&self) -> BTreeMap<NodeId, (u64, u64)> {
        let mut loads: BTreeMap<NodeId, (u64, u64)> =
            self.hosts.keys().map(|node| (*node, (0, 0))).collect();
        for known in self.ranges.values() {
            for member in &known.range.replicas {
                let (replicas, bytes) = loads.entry(member.node()).or_default();
                *replicas += 1;
                *bytes += known.stats.bytes;
            }
        }
        loads
    }

    /// How many ranges each node serves, and how many requests a second.
    pub fn served(&self) -> BTreeMap<NodeId, (u64, u64)> {
        let mut served: BTreeMap<NodeId, (u64, u64)> =
            self.hosts.keys().map(|node| (*node, (0, 0))).collect();
        for stats in self.ranges.values().map(|known| known.stats) {
            if let Some(holder) = stats.holder {
                let (leases, requests) = served.entry(holder).or_default();
                *leases += 1;
                *requests += stats.rates.requests;
            }
        }
        served
    }
}
