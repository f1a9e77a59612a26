//! Plans lease placement.
//!
//! Four criteria apply, in order of priority:
//!
//! 1. *Lease preferences* (`ResolvedZoneConfig::lease_preferences`): only replicas that match the
//!    first satisfiable preference are eligible. Planned here, and respected by other transfers.
//! 2. *Follow-the-workload*: a lease moves to a dominant gateway after four seconds
//!    (`store::follow_workload`).
//! 3. *Balance*: the other leases even out the CPU load, then each table's leases, then the number
//!    of leases ([`super::balance`]). Planned here.
//! 4. *Affinity*: the leases of ranges that commit together ([`super::affinity`]) gather on one
//!    node, as far as the balance allows. Planned here.
//!
//! A lease can only go to one of its range's voters. If none of them is light enough, the planner
//! exchanges two leases, or passes leases along a chain of nodes that ends at a light one.
//!
//! - LEASES-1. A transfer, exchange or chain as a whole satisfies BALANCE-1 and BALANCE-2.
//! - LEASES-2. A lease that moved for load has a cooldown ([`super::planner`]). Preferences do not
//!   depend on load, so they do not wait for it.
//! - LEASES-3. Balancing leaves a lease with its local clients ([`super::RangeStats::is_at_home`]),
//!   because follow-the-workload would bring it back.
//! - LEASES-4. Affinity is the last goal. Its transfers bring more leases together than they
//!   separate, a count that has no noise, and keep every scale clear of the outer band. They
//!   therefore end, and give the balance nothing to undo.
//! - LEASES-5. A group with more than one node's share of the load is ignored. It cannot gather,
//!   and moving a part of it would achieve little.

mod gather;

use std::cell::OnceCell;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

use self::gather::Groups;
use super::balance::{Balance, Goal, Holdings, Scale, Share, Shift, UNIT};
use super::fleet::CandidateIndex;
use super::{Host, RangeView, Restraints};
use crate::ids::{NodeId, RangeId};

/// Leases of each node that are tried for an exchange.
const EXCHANGE_TRIES: usize = 32;
/// Maximum chains per round, since each search can visit every lease.
const CHAINS_MAX: usize = 32;

/// Why a lease moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseMoveReason {
    /// A lease preference favours another node.
    Preferred,
    /// The CPU load is uneven.
    Load,
    /// A table's leases are unevenly spread.
    Table,
    /// The number of leases is uneven.
    Count,
    /// The range commits together with ranges on another node, or makes room for one that does.
    Affinity,
}

/// A planned lease transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseMove {
    /// The range.
    pub range: RangeId,
    /// The leaseholder.
    pub from: NodeId,
    /// The target node.
    pub to: NodeId,
    /// The reason for the transfer.
    pub why: LeaseMoveReason,
}

/// A lease that can move.
struct Lease<'r> {
    view: RangeView<'r>,
    holder: usize,
    share: Share,
    /// It may still move for balance in this round.
    is_free: bool,
    /// The index of its group of ranges that commit together.
    group: Option<usize>,
}

impl Lease<'_> {
    fn weight(&self, goal: Goal) -> u64 {
        match goal {
            Goal::Load => self.share.load,
            Goal::Table(table) => UNIT * u64::from(self.share.table == Some(table)),
            Goal::Size => UNIT,
        }
    }

    fn may_move(&self, goal: Goal) -> bool {
        self.is_free && (goal == Goal::Load || !self.view.stays_with_neighbours)
    }
}

/// The transfer of the lease at a position in `Round::leases` to a node.
#[derive(Clone, Copy)]
struct Transfer {
    at: usize,
    to: usize,
}

/// One round of planning. The scales include the transfers planned so far.
struct Round<'r> {
    hosts: &'r [Host],
    by_node: CandidateIndex,
    leases: Vec<Lease<'r>>,
    balance: Balance,
    counts: Scale,
    groups: Groups,
    /// The leases with load, which an exchange can return.
    loaded: OnceCell<Holdings>,
    moves: Vec<LeaseMove>,
    most: usize,
    chains: usize,
}

/// Plans up to `most` lease transfers for ranges in key order.
pub fn plan_leases(
    hosts: &[Host],
    ranges: &[RangeView<'_>],
    restraints: &Restraints,
    most: usize,
) -> Vec<LeaseMove> {
    let by_node = CandidateIndex::of(hosts);
    let mut round = Round {
        hosts,
        groups: Groups::new(&restraints.groups, &by_node),
        by_node,
        leases: Vec::with_capacity(ranges.len()),
        balance: Balance::new(hosts.len()),
        counts: Scale::dense(hosts.len()),
        loaded: OnceCell::new(),
        moves: Vec::new(),
        most,
        chains: 0,
    };
    ranges.iter().for_each(|view| round.enter(*view, restraints));
    let takers: Vec<bool> = hosts.iter().map(Host::serves).collect();
    round.balance.settle(&takers);
    round.counts.settle(&takers, takers.iter().filter(|takes| **takes).count());
    for lease in &mut round.leases {
        // See LEASES-5.
        lease.group =
            lease.group.filter(|group| round.balance.load.fits_one_node(round.groups.load(*group)));
    }
    for at in 0..round.leases.len() {
        if round.room() > 0
            && let Some(to) = round.preferred(&round.leases[at])
        {
            round.give(&[Transfer { at, to }], LeaseMoveReason::Preferred);
        }
    }
    for goal in round.balance.goals() {
        if round.room() > 0 {
            round.level(goal);
        }
    }
    round.gather(restraints.turn);
    round.moves
}

impl<'r> Round<'r> {
    /// Adds a range to its leaseholder's totals, and lists it if the lease can move.
    fn enter(&mut self, view: RangeView<'r>, restraints: &Restraints) {
        let Some(node) = view.stats.holder else { return };
        let Some(holder) = self.by_node.find(node) else { return };
        let range = view.range;
        let rates = view.stats.rates;
        let load = rates.lease_load();
        let is_listed = range.replicas.len() > 1
            && range.replicas.iter().any(|member| member.node() == node)
            && !restraints.resting.contains(&range.id());
        let position = is_listed.then_some(self.leases.len());
        let share = self.balance.enter((load, rates.requests), view.table, position);
        self.balance.add(holder, share);
        self.counts.add(holder, UNIT);
        let group = self.groups.enter(range.id(), holder, load);
        if is_listed {
            let is_free = self.hosts[holder].serves()
                && !view.stats.is_at_home()
                && !view.stats.is_provisional
                && !restraints.cooling.contains(&range.id());
            self.leases.push(Lease { view, holder, share, is_free, group });
        }
    }

    fn room(&self) -> usize {
        self.most.saturating_sub(self.moves.len())
    }

    fn scale(&self, goal: Goal) -> &Scale {
        match goal {
            Goal::Load => &self.balance.load,
            Goal::Table(table) => &self.balance.tables[table].scale,
            Goal::Size => &self.counts,
        }
    }

    /// The others that could serve a range.
    fn others(&self, lease: &Lease<'_>) -> impl Iterator<Item = usize> {
        let voters = lease.view.range.voters();
        let nodes = voters.filter_map(|member| self.by_node.find(member.node()));
        nodes.filter(move |node| *node != lease.holder && self.hosts[*node].serves())
    }

    /// The others that match the lease preferences at least as well as the leaseholder.
    fn eligible(&self, lease: &Lease<'_>) -> impl Iterator<Item = usize> {
        let rank = move |node: usize| lease.view.terms.rank(&self.hosts[node].locality);
        self.others(lease).filter(move |node| rank(*node) <= rank(lease.holder))
    }

    /// Returns a node that matches the lease preferences better than the leaseholder.
    fn preferred(&self, lease: &Lease<'_>) -> Option<usize> {
        if lease.view.terms.lease_preferences.is_empty() {
            return None;
        }
        let rank = |node: usize| lease.view.terms.rank(&self.hosts[node].locality);
        let price =
            |node: &usize| (rank(*node), self.balance.load.of(*node), self.counts.of(*node), *node);
        let best = self.others(lease).min_by_key(price)?;
        (rank(best) < rank(lease.holder)).then_some(best)
    }

    /// Plans the transfers of one goal.
    fn level(&mut self, goal: Goal) {
        let (positions, least, why) = match goal {
            Goal::Load => (0..self.leases.len(), 1, LeaseMoveReason::Load),
            Goal::Table(table) => {
                (self.balance.tables[table].ranges.clone(), UNIT, LeaseMoveReason::Table)
            }
            Goal::Size => (0..self.leases.len(), UNIT, LeaseMoveReason::Count),
        };
        let mut givers = self.scale(goal).givers(least);
        if givers.is_empty() {
            return;
        }
        let held = self.holdings(goal, positions);
        let can_shed = |node: &usize| {
            let mut weights = held.of(*node).map(|at| self.leases[at].share.load);
            goal != Goal::Load || self.balance.load.can_relieve(*node, &mut weights)
        };
        let shedders: Vec<usize> = givers.iter().copied().filter(can_shed).collect();
        let planned = self.moves.len();
        self.transfer(goal, &shedders, &held, why);
        // The next round sees whether single transfers were enough.
        if self.moves.len() > planned {
            return;
        }
        givers.sort_by_key(|node| Reverse(self.scale(goal).of(*node)));
        let mut searched = vec![false; self.hosts.len()];
        for from in givers {
            if self.room() < 2 || self.chains == CHAINS_MAX {
                return;
            }
            let chain = match shedders.binary_search(&from) {
                Ok(_) => self.chain(goal, from, &held, &mut searched),
                Err(_) => None,
            };
            // Without load, an exchange achieves nothing that a single transfer would not.
            let has_load = || held.of(from).any(|at| self.leases[at].share.load > 0);
            let found = match chain {
                None if goal != Goal::Size && has_load() => self.exchange(goal, from, &held),
                chain => chain,
            };
            if let Some(transfers) = found {
                self.chains += 1;
                self.give(&transfers, why);
                searched.fill(false);
            }
        }
    }

    /// Groups the leases that may move for a goal by node. For load the heaviest come first, which
    /// takes the fewest transfers. Otherwise the lightest do, which disturbs the fewest requests.
    /// Leases at their group's anchor come last.
    fn holdings(&self, goal: Goal, positions: std::ops::Range<usize>) -> Holdings {
        let counts = |at: &usize| {
            let lease = &self.leases[*at];
            lease.may_move(goal) && lease.weight(goal) > 0
        };
        let mut pairs: Vec<(usize, usize)> =
            positions.filter(counts).map(|at| (self.leases[at].holder, at)).collect();
        pairs.sort_by_key(|(_, at)| {
            let Lease { share: Share { load, .. }, group, holder, .. } = self.leases[*at];
            let order = if goal == Goal::Load { u64::MAX - load } else { load };
            (self.groups.is_anchored(group, holder), order)
        });
        Holdings::new(pairs)
    }

    /// Plans single transfers, each from the heaviest node that has one.
    fn transfer(&mut self, goal: Goal, givers: &[usize], held: &Holdings, why: LeaseMoveReason) {
        let mut queues: Vec<_> = givers.iter().map(|node| held.of(*node)).collect();
        let totals = givers.iter().map(|node| self.scale(goal).of(*node));
        let mut heaviest: BinaryHeap<(u64, Reverse<usize>)> =
            totals.zip((0..).map(Reverse)).collect();
        while self.room() > 0
            && let Some((_, Reverse(giver))) = heaviest.pop()
        {
            // A lease without a target finds none later in this round: light nodes only gain.
            if let Some(transfer) = queues[giver].find_map(|at| self.lighter(goal, at)) {
                self.give(&[transfer], why);
                heaviest.push((self.scale(goal).of(givers[giver]), Reverse(giver)));
            }
        }
    }

    /// Returns the transfer of a lease to the lightest node for which that is worthwhile.
    fn lighter(&self, goal: Goal, at: usize) -> Option<Transfer> {
        let lease = &self.leases[at];
        let scale = self.scale(goal);
        let helps = |to: &usize| {
            scale.is_worthwhile(scale.of(lease.holder), scale.of(*to), lease.weight(goal))
                && self.tolerates(goal, &[Transfer { at, to: *to }])
        };
        let price = |to: &usize| (scale.of(*to), self.counts.of(*to), *to);
        let to = self.eligible(lease).filter(helps).min_by_key(price)?;
        Some(Transfer { at, to })
    }

    /// Searches breadth first for the shortest chain of transfers from `from` to a light node.
    /// `searched` marks the nodes that earlier searches have left without success.
    fn chain(
        &self,
        goal: Goal,
        from: usize,
        held: &Holdings,
        searched: &mut [bool],
    ) -> Option<Vec<Transfer>> {
        let scale = self.scale(goal);
        let total = scale.of(from);
        searched[from] = true;
        let mut paths = VecDeque::from([Vec::<Transfer>::new()]);
        while let Some(path) = paths.pop_front() {
            let node = path.last().map_or(from, |last| last.to);
            let weight_of = |transfer: &Transfer| self.leases[transfer.at].weight(goal);
            let received = path.last().map_or(0, weight_of);
            for at in held.of(node).filter(|at| self.leases[*at].is_free) {
                let weight = self.leases[at].weight(goal);
                let first = path.first().map_or(weight, weight_of);
                // A node in between must not end up as heavy as the first one was.
                let is_passable = received <= weight
                    || scale.of(node) + received - weight + scale.margin(total, first) < total;
                if !is_passable || !scale.is_worthwhile(total, 0, first) {
                    continue;
                }
                for to in self.eligible(&self.leases[at]) {
                    let ends = scale.is_worthwhile(total, scale.of(to), first.max(weight));
                    let is_behind = to == from || path.iter().any(|earlier| earlier.to == to);
                    if is_behind || (searched[to] && !ends) {
                        continue;
                    }
                    let longer = [&path[..], &[Transfer { at, to }]].concat();
                    if !self.tolerates(goal, &longer) {
                        continue;
                    }
                    if ends && self.improves(goal, &longer) {
                        return Some(longer);
                    }
                    if longer.len() < self.room() && !std::mem::replace(&mut searched[to], true) {
                        paths.push_back(longer);
                    }
                }
            }
        }
        None
    }

    /// Finds a lease of `from` to exchange for a lighter one, or for one of another table.
    fn exchange(&self, goal: Goal, from: usize, held: &Holdings) -> Option<Vec<Transfer>> {
        let returns = self.loaded.get_or_init(|| self.holdings(Goal::Load, 0..self.leases.len()));
        let scale = self.scale(goal);
        let total = scale.of(from);
        let may_move = |at: &usize| self.leases[*at].may_move(goal);
        for at in held.of(from).filter(may_move).take(EXCHANGE_TRIES) {
            let weight = self.leases[at].weight(goal);
            // Two leases of equal load differ by noise, which must not count as a gain.
            let noise = if goal == Goal::Load { scale.margin(total, weight) } else { 0 };
            let limit = weight.saturating_sub(noise);
            let differs = |back: &usize| self.leases[*back].weight(goal) < limit;
            let is_light = |to: &usize| scale.is_worthwhile(total, scale.of(*to), 1);
            for to in self.eligible(&self.leases[at]).filter(is_light) {
                for back in returns.of(to).filter(may_move).filter(differs).take(EXCHANGE_TRIES) {
                    let gain = weight - self.leases[back].weight(goal);
                    let both = [Transfer { at, to }, Transfer { at: back, to: from }];
                    if scale.is_worthwhile(total, scale.of(to), gain)
                        && self.eligible(&self.leases[back]).any(|node| node == from)
                        && self.tolerates(goal, &both)
                    {
                        return Some(both.to_vec());
                    }
                }
            }
        }
        None
    }

    /// Returns what the transfers move on the goal's scale.
    fn shifts(&self, goal: Goal, transfers: &[Transfer]) -> Vec<Shift> {
        let shift = |&Transfer { at, to }: &Transfer| {
            let lease = &self.leases[at];
            Shift { from: lease.holder, to, weight: lease.weight(goal) }
        };
        transfers.iter().map(shift).collect()
    }

    /// Returns true if the transfers lower the goal's excess.
    fn improves(&self, goal: Goal, transfers: &[Transfer]) -> bool {
        self.scale(goal).change(&self.shifts(goal, transfers)) < 0
    }

    /// Returns true if the transfers worsen no earlier goal.
    fn tolerates(&self, goal: Goal, transfers: &[Transfer]) -> bool {
        let moved =
            |&Transfer { at, to }: &Transfer| (self.leases[at].holder, to, self.leases[at].share);
        self.balance.tolerates(goal, &transfers.iter().map(moved).collect::<Vec<_>>())
    }

    fn give(&mut self, transfers: &[Transfer], why: LeaseMoveReason) {
        for &Transfer { at, to } in transfers {
            let lease = &mut self.leases[at];
            let from = std::mem::replace(&mut lease.holder, to);
            lease.is_free = false;
            self.balance.remove(from, lease.share);
            self.balance.add(to, lease.share);
            self.counts.remove(from, UNIT);
            self.counts.add(to, UNIT);
            if let Some(group) = lease.group {
                self.groups.shift(group, from, to);
            }
            let from = self.hosts[from].node;
            let to = self.hosts[to].node;
            self.moves.push(LeaseMove { range: lease.view.range.id(), from, to, why });
        }
    }
}
