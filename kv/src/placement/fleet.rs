//! The nodes in one planning round, with their localities and loads, including planned moves.
//!
//! Nodes with the same locality form a *group* and differ only in load. Target selection considers
//! only each group's least loaded available node.

use std::collections::{BTreeMap, BTreeSet};

use super::Host;
use super::balance::Balance;
use super::locality::{Locality, TIERS_MAX};
use super::zone_config::ResolvedZoneConfig;
use crate::ids::NodeId;

/// Maximum concurrent incoming replicas per node.
const TAKES_MAX: usize = 2;
/// A node with this multiple of the average load is a last resort, which protects single-node
/// localities.
const FULL: u64 = 3;
/// Bits per tier for counting the replica pairs that share it.
const PAIRS_BITS: u32 = 7;

// 16 replicas at most: `service::PLACES_MAX`.
const _: () = assert!(16 * 15 / 2 < 1 << PAIRS_BITS && TIERS_MAX as u32 * PAIRS_BITS < 64);

/// A node.
#[derive(Clone, Debug)]
pub(super) struct Candidate {
    pub(super) node: NodeId,
    pub(super) is_up: bool,
    pub(super) stays: bool,
    /// The number of its group.
    pub(super) group: usize,
    /// The node accepts new replicas.
    pub(super) is_taker: bool,
    /// Total weight of its replicas.
    pub(super) weight: u64,
    /// Replicas that are on their way to it.
    takes: usize,
}

/// The nodes with one locality.
#[derive(Debug)]
struct Group {
    place: Locality,
    /// Numbers of its tiers, the widest first; zero where it has none.
    tiers: [u32; TIERS_MAX],
    /// The number of the first group in its region.
    region: Option<usize>,
    /// The number of the first group in its zone.
    zone: Option<usize>,
    /// Weight and index of each eligible node, lightest first. Empty until [`Fleet::settle`].
    takers: BTreeSet<(u64, usize)>,
}

/// A zone configuration evaluated against these nodes.
#[derive(Debug)]
pub(super) struct Fit {
    pub(super) replicas: usize,
    /// Required number of voters.
    pub(super) voters: usize,
    /// Whether a group may have replicas at all.
    allowed: Vec<bool>,
    /// For each counted constraint, the required replicas and the matching groups.
    shares: Vec<(usize, Vec<bool>)>,
    /// Nodes that may take a replica.
    pub(super) takers: usize,
    /// The best score that replicas could have.
    pub(super) ideal: Score,
    /// For each voter constraint, the required voters and the matching groups.
    voter_shares: Vec<(usize, Vec<bool>)>,
    must_survive_region: bool,
    must_survive_zone: bool,
    /// With voter constraints, the lowest cost that replicas could have.
    pub(super) ideal_cost: Cost,
}

impl Fit {
    /// Returns true if voters have constraints of their own.
    pub(super) fn has_roles(&self) -> bool {
        !self.voter_shares.is_empty()
    }
}

/// The faults of a placement with voter constraints, most serious first. Lower is better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cost {
    /// Voters beyond a minority in one region.
    pub(super) region_majority: usize,
    /// Voters that must leave their nodes. A dead one counts twice.
    departing_voters: usize,
    /// Voters beyond a minority in one zone.
    zone_majority: usize,
    /// Voters that are missing where they are demanded.
    voter_deficit: usize,
    departing: usize,
    deficit: usize,
    voter_crowd: u64,
    crowd: u64,
}

/// The quality of a placement. Lower is better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Score {
    /// Replicas that are missing where they are demanded.
    pub(super) deficit: usize,
    /// Lack of diversity. Pairs that share the widest tier count most.
    crowd: u64,
}

/// Maps node IDs to host indexes. Queried for every replica in every round.
#[derive(Debug)]
pub(super) struct CandidateIndex(Vec<(NodeId, usize)>);

impl CandidateIndex {
    pub(super) fn of(hosts: &[Host]) -> CandidateIndex {
        let mut numbers: Vec<_> = hosts.iter().map(|host| host.node).zip(0..).collect();
        numbers.sort_unstable();
        CandidateIndex(numbers)
    }

    pub(super) fn find(&self, node: NodeId) -> Option<usize> {
        // Node IDs are consecutive and never unregistered, so direct indexing usually works.
        let guessed = self.0.get(node.0.wrapping_sub(1) as usize).filter(|(own, _)| *own == node);
        let searched = || self.0.get(self.0.binary_search_by_key(&node, |(own, _)| *own).ok()?);
        guessed.or_else(searched).map(|(_, candidate)| *candidate)
    }
}

#[derive(Debug)]
pub(super) struct Fleet {
    candidates: Vec<Candidate>,
    by_node: CandidateIndex,
    groups: Vec<Group>,
    /// Weight above which a node is overloaded.
    full: u64,
    /// The load and the tables of all replicas.
    pub(super) balance: Balance,
}

impl Fleet {
    pub(super) fn new(hosts: &[Host]) -> Fleet {
        let mut numbers: BTreeMap<&str, u32> = BTreeMap::new();
        let mut by_place: BTreeMap<&Locality, usize> = BTreeMap::new();
        let mut groups = Vec::new();
        let mut regions = BTreeMap::new();
        let mut zones = BTreeMap::new();
        let mut candidates = Vec::with_capacity(hosts.len());
        for host in hosts {
            let group = *by_place.entry(&host.locality).or_insert_with(|| {
                let mut tiers = [0; TIERS_MAX];
                for (number, tier) in tiers.iter_mut().zip(host.locality.tiers()) {
                    let next = numbers.len() as u32 + 1;
                    *number = *numbers.entry(tier).or_insert(next);
                }
                let place = host.locality.clone();
                let takers = BTreeSet::new();
                let own = groups.len();
                let region = host.locality.region().map(|name| *regions.entry(name).or_insert(own));
                let zone =
                    host.locality.zone().map(|name| *zones.entry((region, name)).or_insert(own));
                groups.push(Group { place, tiers, region, zone, takers });
                groups.len() - 1
            });
            let node = host.node;
            let is_up = host.is_up;
            let stays = host.stays;
            let is_taker = is_up && stays && host.has_room;
            candidates.push(Candidate { node, is_up, stays, group, is_taker, weight: 0, takes: 0 });
        }
        let by_node = CandidateIndex::of(hosts);
        let balance = Balance::new(hosts.len());
        Fleet { candidates, by_node, groups, full: u64::MAX, balance }
    }

    /// Returns a node's index, if known.
    pub(super) fn find(&self, node: NodeId) -> Option<usize> {
        self.by_node.find(node)
    }

    pub(super) fn candidate(&self, candidate: usize) -> &Candidate {
        &self.candidates[candidate]
    }

    pub(super) fn candidates(&self) -> &[Candidate] {
        &self.candidates
    }

    fn change(&mut self, at: usize, change: impl FnOnce(&mut Candidate)) {
        let candidate = &mut self.candidates[at];
        let before = candidate.weight;
        change(candidate);
        let group = candidate.group;
        let after = candidate.weight;
        if before != after && self.groups[group].takers.remove(&(before, at)) {
            self.groups[group].takers.insert((after, at));
        }
    }

    /// Adds a replica's weight to a node. `comes` marks it as incoming.
    pub(super) fn add(&mut self, candidate: usize, weight: u64, comes: bool) {
        self.change(candidate, |candidate| {
            candidate.weight += weight;
            candidate.takes += usize::from(comes);
        });
    }

    /// Removes a replica's weight from a node.
    pub(super) fn remove(&mut self, candidate: usize, weight: u64) {
        self.change(candidate, |candidate| {
            candidate.weight = candidate.weight.saturating_sub(weight)
        });
    }

    /// Indexes the eligible nodes and returns their average weight. Call after adding all replicas.
    pub(super) fn settle(&mut self) -> u64 {
        for (at, candidate) in
            self.candidates.iter().enumerate().filter(|(_, candidate)| candidate.is_taker)
        {
            self.groups[candidate.group].takers.insert((candidate.weight, at));
        }
        let takes: Vec<bool> = self.candidates.iter().map(|node| node.is_taker).collect();
        self.balance.settle(&takes);
        let takers = self.groups.iter().flat_map(|group| &group.takers);
        let count = takers.clone().count() as u64;
        let average = takers.map(|(weight, _)| weight).sum::<u64>() / count.max(1);
        self.full = average.saturating_mul(FULL);
        average
    }

    /// Evaluates a zone configuration against these nodes.
    pub(super) fn fit(&self, terms: &ResolvedZoneConfig) -> Fit {
        let places = || self.groups.iter().map(|group| &group.place);
        let allowed: Vec<bool> = places().map(|place| terms.allows(place)).collect();
        let some = terms.constraints.iter().filter(|demand| demand.replicas > 0);
        let share = |demand: &super::ConstraintGroup| {
            let met = places().map(|place| demand.is_met_by(place)).collect();
            (demand.replicas as usize, met)
        };
        let shares = some.map(share).collect();
        let takers = self.groups.iter().zip(&allowed).filter(|(_, allowed)| **allowed);
        let takers = takers.map(|(group, _)| group.takers.len()).sum();
        let replicas = terms.replicas;
        let voters = terms.votes();
        let mut fit = Fit {
            replicas,
            voters,
            allowed,
            shares,
            takers,
            ideal: Score::default(),
            voter_shares: terms
                .voter_demands()
                .map(|(wanted, demand)| (wanted, share(demand).1))
                .collect(),
            must_survive_region: terms.must_survive_region(),
            must_survive_zone: terms.is_derived,
            ideal_cost: Cost::default(),
        };
        let mut chosen = Vec::with_capacity(terms.replicas);
        while chosen.len() < terms.replicas
            && let Some(best) = self.taker(&fit, &chosen, &[], false)
        {
            chosen.push(best);
        }
        fit.ideal = self.score(&fit, &chosen);
        fit
    }

    pub(super) fn is_allowed(&self, fit: &Fit, candidate: usize) -> bool {
        fit.allowed[self.candidates[candidate].group]
    }

    /// Scores a placement on the given nodes.
    pub(super) fn score(&self, fit: &Fit, candidates: &[usize]) -> Score {
        let group = |candidate: &usize| self.candidates[*candidate].group;
        let mut crowd = 0;
        for (at, one) in candidates.iter().enumerate() {
            for other in &candidates[..at] {
                crowd += self.nearness(group(one), group(other));
            }
        }
        let missing = fit.shares.iter().map(|(wanted, there)| {
            wanted.saturating_sub(
                candidates.iter().filter(|candidate| there[group(candidate)]).count(),
            )
        });
        Score { deficit: missing.sum(), crowd }
    }

    /// Rates a possibly incomplete placement whose first `voters` nodes vote.
    pub(super) fn cost(&self, fit: &Fit, nodes: &[usize], voters: usize) -> Cost {
        let voting = &nodes[..voters.min(nodes.len())];
        let group = |node: &usize| self.candidates[*node].group;
        let minority = (voters.saturating_sub(1) / 2).max(1);
        let majority = |domain: fn(&Group) -> Option<usize>| {
            let of = |node: &usize| domain(&self.groups[group(node)]);
            let is_beyond = |at: &usize| {
                let own = of(&voting[*at]);
                own.is_some() && voting[..*at].iter().filter(|it| of(it) == own).count() >= minority
            };
            (0..voting.len()).filter(is_beyond).count()
        };
        let departs = |node: &usize| {
            let host = &self.candidates[*node];
            if host.stays && fit.allowed[host.group] { 0 } else { 1 + usize::from(!host.is_up) }
        };
        let missing = fit.voter_shares.iter().map(|(wanted, there)| {
            wanted.saturating_sub(voting.iter().filter(|node| there[group(node)]).count())
        });
        let Score { deficit, crowd } = self.score(fit, nodes);
        Cost {
            region_majority: if fit.must_survive_region { majority(|it| it.region) } else { 0 },
            departing_voters: voting.iter().map(departs).sum(),
            zone_majority: if fit.must_survive_zone { majority(|it| it.zone) } else { 0 },
            voter_deficit: missing.sum(),
            departing: nodes.iter().map(departs).sum(),
            deficit,
            voter_crowd: self.score(fit, voting).crowd,
            crowd,
        }
    }

    /// Returns true if a node is at its limit of incoming replicas.
    pub(super) fn is_busy(&self, node: usize) -> bool {
        self.candidates[node].takes >= TAKES_MAX
    }

    /// Returns the best node outside `members` of each allowed group, even if it is busy.
    pub(super) fn newcomers(&self, fit: &Fit, members: &[usize]) -> Vec<usize> {
        let allowed = self.groups.iter().zip(&fit.allowed).filter(|(_, allowed)| **allowed);
        let best = allowed.filter_map(|(group, _)| {
            self.lightest(group, members, true).or_else(|| self.lightest(group, members, false))
        });
        best.map(|(_, node)| node).collect()
    }

    /// Returns true if moving a replica from `from` to `to` does not worsen the score.
    pub(super) fn keeps_score(
        &self,
        fit: &Fit,
        candidates: &[usize],
        from: usize,
        to: usize,
    ) -> bool {
        let before = self.candidates[from].group;
        let after = self.candidates[to].group;
        if fit.shares.is_empty() {
            let others = candidates.iter().filter(|candidate| **candidate != from);
            let near = |group| {
                others.clone().map(move |candidate| (group, self.candidates[*candidate].group))
            };
            let crowd = |group| near(group).map(|(a, b)| self.nearness(a, b)).sum::<u64>();
            return crowd(after) <= crowd(before);
        }
        let then =
            candidates.iter().map(|candidate| if *candidate == from { to } else { *candidate });
        self.score(fit, &then.collect::<Vec<_>>()) <= self.score(fit, candidates)
    }

    /// Returns a value with 1 in the bit field of each tier that two groups share.
    fn nearness(&self, one: usize, other: usize) -> u64 {
        let tiers = self.groups[one].tiers.iter().zip(&self.groups[other].tiers);
        let shared = tiers.take_while(|(one, other)| one == other).count() as u32;
        let field = |tier: u32| 1_u64 << (PAIRS_BITS * (TIERS_MAX as u32 - 1 - tier));
        (0..shared).map(field).sum()
    }

    /// Picks the best node to add to `chosen`, excluding `members`. With `now`, skips nodes at
    /// their incoming limit.
    pub(super) fn taker(
        &self,
        fit: &Fit,
        chosen: &[usize],
        members: &[usize],
        now: bool,
    ) -> Option<usize> {
        let taken = [members, chosen].concat();
        let mut with = chosen.to_vec();
        with.push(0);
        let best = self.groups.iter().enumerate().filter_map(|(number, group)| {
            let (weight, candidate) = self.lightest(group, &taken, now)?;
            if !fit.allowed[number] {
                return None;
            }
            *with.last_mut()? = candidate;
            let Score { deficit, crowd } = self.score(fit, &with);
            Some((deficit, weight > self.full, crowd, weight, candidate))
        });
        best.min().map(|(.., candidate)| candidate)
    }

    fn lightest(&self, group: &Group, members: &[usize], now: bool) -> Option<(u64, usize)> {
        let has_room = |candidate: usize| !now || self.candidates[candidate].takes < TAKES_MAX;
        let mut takers = group.takers.iter();
        takers.find(|(_, candidate)| !members.contains(candidate) && has_room(*candidate)).copied()
    }

    /// Returns each group's nodes that can accept a replica now, with their `total`s. Nodes are
    /// ordered by total and then by weight, and groups by their first nodes.
    pub(super) fn openings(&self, total: &dyn Fn(usize) -> u64) -> Vec<Vec<(u64, usize)>> {
        let open = |group: &Group| {
            let nodes = group.takers.iter().map(|(_, node)| *node);
            let nodes = nodes.filter(|node| self.candidates[*node].takes < TAKES_MAX);
            let mut nodes: Vec<(u64, usize)> = nodes.map(|node| (total(node), node)).collect();
            nodes.sort_by_key(|(total, _)| *total);
            (!nodes.is_empty()).then_some(nodes)
        };
        let mut openings: Vec<_> = self.groups.iter().filter_map(open).collect();
        openings.sort_by_key(|nodes| nodes[0].0);
        openings
    }
}
