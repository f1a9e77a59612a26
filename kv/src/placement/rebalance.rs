//! Rebalances replicas from heavily to lightly loaded nodes (KV-PLACEMENT-6).
//!
//! The goals are those of [`super::balance`]: the CPU load, each table's replicas, and bytes. Each
//! step moves the first eligible replica off the heaviest node.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::balance::{Goal, Holdings, UNIT};
use super::fleet::Fleet;
use super::load::{REQUEST_COST, repays_copy};
use super::replicas::{REPLICA_WEIGHT, RangeInputs};
use super::{Move, MoveReason, Restraints};
use crate::range::members::ReplicaTarget;

/// The tolerated imbalance of bytes is the average weight divided by this.
const SLACK: u64 = 20;
/// The lightest nodes of each locality that are tried as a replica's target.
const TARGET_TRIES: usize = 4;

/// One round of rebalancing.
pub(super) struct Rebalance<'r> {
    fleet: Fleet,
    cases: &'r [RangeInputs<'r>],
    restraints: &'r Restraints,
    /// The tolerated imbalance of bytes.
    slack: u64,
    moves: Vec<Move>,
    most: usize,
}

impl<'r> Rebalance<'r> {
    /// Plans up to `most` single-replica moves, given the `average` node weight.
    pub(super) fn plan(
        fleet: Fleet,
        cases: &'r [RangeInputs<'r>],
        restraints: &'r Restraints,
        average: u64,
        most: usize,
    ) -> Vec<Move> {
        let slack = average / SLACK;
        let mut round = Rebalance { fleet, cases, restraints, slack, moves: Vec::new(), most };
        for goal in round.fleet.balance.goals() {
            // A lease transfer copies nothing, so it has the first turn at evening out the load.
            if round.moves.len() < most && (goal != Goal::Load || restraints.is_overloaded) {
                round.level(goal);
            }
        }
        round.moves
    }

    fn total(&self, goal: Goal, node: usize) -> u64 {
        match goal {
            Goal::Load => self.fleet.balance.load.of(node),
            Goal::Table(table) => self.fleet.balance.tables[table].scale.of(node),
            Goal::Size => self.fleet.candidate(node).weight,
        }
    }

    fn is_worthwhile(&self, goal: Goal, from: u64, to: u64, weight: u64) -> bool {
        let balance = &self.fleet.balance;
        match goal {
            Goal::Load => balance.load.is_worthwhile(from, to, weight),
            Goal::Table(table) => balance.tables[table].scale.is_worthwhile(from, to, weight),
            // Sizes are exact and no later goal disturbs them, so they need no bands.
            Goal::Size => to + weight + self.slack < from,
        }
    }

    /// Returns the nodes that may have too much, in ascending order.
    fn givers(&self, goal: Goal) -> Vec<usize> {
        match goal {
            Goal::Load => self.fleet.balance.load.givers(1),
            Goal::Table(table) => self.fleet.balance.tables[table].scale.givers(UNIT),
            Goal::Size => {
                let nodes = self.fleet.candidates();
                let least = nodes.iter().filter(|node| node.is_taker).map(|node| node.weight).min();
                let gives = |at: &usize| {
                    let has = nodes[*at].weight;
                    least.is_some_and(|least| self.is_worthwhile(goal, has, least, REPLICA_WEIGHT))
                };
                (0..nodes.len()).filter(gives).collect()
            }
        }
    }

    /// Returns true if a range's replica on `node` may move for a goal.
    fn may_move(&self, goal: Goal, case: &RangeInputs<'_>, node: usize) -> bool {
        let stats = &case.view.stats;
        let is_home = stats.is_at_home() && stats.holder == Some(self.fleet.candidate(node).node);
        match goal {
            Goal::Load => {
                !is_home
                    // Less may be the first measurement of a new leaseholder's own maintenance.
                    && case.share.load > REQUEST_COST
                    && repays_copy(case.share.load, stats.bytes)
                    && !self.restraints.copied.contains(&case.range.id())
            }
            Goal::Table(_) => !is_home && !case.view.stays_with_neighbours,
            Goal::Size => true,
        }
    }

    /// Groups the replicas that may move for a goal by node.
    fn holdings(&self, goal: Goal, givers: &[usize]) -> Holdings {
        let positions = match goal {
            Goal::Table(table) => self.fleet.balance.tables[table].ranges.clone(),
            Goal::Load | Goal::Size => 0..self.cases.len(),
        };
        let mut pairs = Vec::new();
        for at in positions {
            let case = &self.cases[at];
            let gives = |node: &&usize| {
                givers.binary_search(*node).is_ok() && self.may_move(goal, case, **node)
            };
            pairs.extend(case.candidates.iter().filter(gives).map(|node| (*node, at)));
        }
        if goal == Goal::Load {
            pairs.sort_by_key(|(_, at)| Reverse(self.cases[*at].share.load));
        }
        Holdings::new(pairs)
    }

    /// Plans the moves of one goal.
    fn level(&mut self, goal: Goal) {
        let mut givers = self.givers(goal);
        if givers.is_empty() {
            return;
        }
        let cases = self.cases;
        let held = self.holdings(goal, &givers);
        let why = match goal {
            Goal::Load => MoveReason::Load,
            Goal::Table(_) => MoveReason::Table,
            Goal::Size => MoveReason::Levels,
        };
        givers.retain(|node| {
            let mut loads = held.of(*node).map(|at| cases[at].share.load);
            goal != Goal::Load || self.fleet.balance.load.can_relieve(*node, &mut loads)
        });
        let mut queues: Vec<_> = givers.iter().map(|node| held.of(*node)).collect();
        let totals = givers.iter().map(|node| self.total(goal, *node));
        let mut heaviest: BinaryHeap<(u64, Reverse<usize>)> =
            totals.zip((0..).map(Reverse)).collect();
        let mut openings = self.fleet.openings(&|node| self.total(goal, node));
        while self.moves.len() < self.most
            && let Some((_, Reverse(giver))) = heaviest.pop()
        {
            // A replica without a target will not find one later in this round: light nodes only
            // gain load.
            let from = givers[giver];
            let found = queues[giver].find_map(|at| {
                let case = &cases[at];
                let id = cases[at].range.id();
                let to = self.lighter(goal, case, from, &openings)?;
                self.moves.iter().all(|planned| planned.range != id).then_some((case, to))
            });
            let Some((case, to)) = found else { continue };
            let places = self.fleet.exchanged(case, from, to);
            self.fleet.begin(case, &places);
            self.moves.push(Move { range: case.range.id(), places, why });
            openings = self.fleet.openings(&|node| self.total(goal, node));
            heaviest.push((self.total(goal, from), Reverse(giver)));
        }
    }

    /// Returns the lightest worthwhile target for the replica on `from` that keeps the score.
    fn lighter(
        &self,
        goal: Goal,
        case: &RangeInputs<'_>,
        from: usize,
        openings: &[Vec<(u64, usize)>],
    ) -> Option<usize> {
        let fleet = &self.fleet;
        let has = self.total(goal, from);
        let weight = match goal {
            Goal::Load => case.share.load,
            Goal::Table(_) => UNIT,
            Goal::Size => case.weight,
        };
        let is_light = |total: u64| self.is_worthwhile(goal, has, total, weight);
        let best_of = |nodes: &Vec<(u64, usize)>| {
            // The nodes of a group share a locality, so one of them answers for all.
            let (_, first) = nodes[0];
            let is_as_good = || match case.fit.has_roles() {
                true => fleet.keeps_cost(case, from, first),
                false => fleet.keeps_score(case.fit, case.candidates, from, first),
            };
            if !fleet.is_allowed(case.fit, first) || !is_as_good() {
                return None;
            }
            let others = nodes.iter().filter(|(_, node)| !case.candidates.contains(node));
            let mut light = others.take(TARGET_TRIES).take_while(|(total, _)| is_light(*total));
            light.find(|(_, to)| fleet.balance.tolerates(goal, &[(from, *to, case.share)])).copied()
        };
        let groups = openings.iter().take_while(|nodes| is_light(nodes[0].0));
        let price = |(total, to): &(u64, usize)| (*total, fleet.candidate(*to).weight);
        let (_, to) = groups.filter_map(best_of).min_by_key(price)?;
        // An under-replicated range waits for more nodes. Spreading such ranges would only make the
        // data depend on more nodes.
        (case.is_settled() && fleet.is_whole(case)).then_some(to)
    }
}

impl Fleet {
    /// Returns the range's targets after replacing `from` with `to`.
    fn exchanged(&self, case: &RangeInputs<'_>, from: usize, to: usize) -> Vec<ReplicaTarget> {
        if case.fit.has_roles() {
            return self.exchanged_by_role(case, from, to);
        }
        let candidates = case
            .candidates
            .iter()
            .map(|candidate| if *candidate == from { to } else { *candidate });
        let candidates: Vec<usize> = candidates.collect();
        // The new replica need not inherit the old one's vote.
        let voting = self.voting(case, &candidates, case.fit.voters);
        let place = |candidate: &usize| ReplicaTarget {
            follows: !voting.contains(candidate),
            ..self.place(case, *candidate)
        };
        let mut places: Vec<ReplicaTarget> = candidates.iter().map(place).collect();
        places.sort_unstable();
        places
    }
}
