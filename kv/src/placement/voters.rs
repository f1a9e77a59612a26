//! Places a range that has voter constraints (KV-PLACEMENT-10 and KV-PLACEMENT-11).
//!
//! Such a range's voters and non-voters are not interchangeable. The planner selects the voters
//! first and the non-voters second, and moves the range only if that lowers its [`Cost`].

use super::MoveReason;
use super::fleet::{Cost, Fit, Fleet};
use super::replicas::{RangeInputs, will_vote};
use crate::range::members::ReplicaTarget;

/// The nodes of a range, with the voters first.
#[derive(Default)]
struct Roles {
    nodes: Vec<usize>,
    voters: usize,
}

impl Roles {
    fn of(case: &RangeInputs<'_>) -> Roles {
        let mut roles = Roles::default();
        for (member, node) in case.members() {
            roles.nodes.insert(roles.voters, node);
            roles.voters += usize::from(will_vote(member));
        }
        roles
    }

    fn voting(&self) -> &[usize] {
        &self.nodes[..self.voters]
    }

    fn exchanged(mut self, from: usize, to: usize) -> Roles {
        self.nodes.iter_mut().filter(|node| **node == from).for_each(|node| *node = to);
        self
    }
}

impl Fleet {
    /// Returns the cost of the best placement on the nodes that accept replicas.
    pub(super) fn ideal_cost(&self, fit: &Fit) -> Cost {
        let best = self.select(fit, &Roles::default(), fit.voters);
        // An incomplete placement is no standard for a complete one.
        if best.nodes.len() == fit.replicas { self.cost_of(fit, &best) } else { Cost::default() }
    }

    fn cost_of(&self, fit: &Fit, roles: &Roles) -> Cost {
        self.cost(fit, &roles.nodes, roles.voters)
    }

    /// Selects up to `voters` voters and then the non-voters. Current roles win ties.
    fn select(&self, fit: &Fit, now: &Roles, voters: usize) -> Roles {
        let mut nodes: Vec<usize> = Vec::with_capacity(fit.replicas);
        while nodes.len() < voters + fit.replicas - fit.voters {
            let votes = nodes.len() < voters;
            let is_eligible = |node: &usize| {
                let host = self.candidate(*node);
                let remains = host.stays && self.is_allowed(fit, *node);
                // A departing voter stays until it has a replacement (KV-PLACEMENT-1), and a silent
                // non-voter cannot be promoted.
                if votes { now.voting().contains(node) || remains && host.is_up } else { remains }
            };
            let members = now.nodes.iter().copied().filter(|node| !nodes.contains(node));
            let mut pool = self.newcomers(fit, &[&now.nodes[..], &nodes[..]].concat());
            pool.extend(members.filter(is_eligible));
            let best = pool.into_iter().min_by_key(|node| {
                nodes.push(*node);
                let cost = self.cost(fit, &nodes, voters);
                nodes.pop();
                let host = self.candidate(*node);
                let is_new = !now.nodes.contains(node);
                let changes_role = now.voting().contains(node) != votes;
                (cost, is_new, changes_role, !host.is_up, self.is_busy(*node), host.weight, *node)
            });
            let Some(best) = best else { break };
            nodes.push(best);
        }
        Roles { voters: voters.min(nodes.len()), nodes }
    }

    /// Returns why a range that has a live quorum and no dead replica may have to move.
    pub(super) fn need_by_role(&self, case: &RangeInputs<'_>) -> Option<MoveReason> {
        if case.range.is_joint() || case.candidates.len() > case.fit.replicas {
            Some(MoveReason::Unfinished)
        } else if case.candidates.iter().any(|node| !self.candidate(*node).stays) {
            Some(MoveReason::Leaving)
        } else if !case.is_settled() {
            Some(MoveReason::Grows)
        } else {
            let is_worse = self.cost_of(case.fit, &Roles::of(case)) > case.fit.ideal_cost;
            is_worse.then_some(MoveReason::Misplaced)
        }
    }

    /// Returns the range's new targets, or `None` if it must wait or cannot improve.
    pub(super) fn places_by_role(&self, case: &RangeInputs<'_>) -> Option<Vec<ReplicaTarget>> {
        let fit = case.fit;
        let now = Roles::of(case);
        let cost = self.cost_of(fit, &now);
        // Fewer voters are better than a majority in one region, but the count never drops
        // (KV-PLACEMENT-1).
        let counts = (now.voters.min(fit.voters)..=fit.voters).rev();
        let mut counts = counts.filter(|count| count % 2 == 1 || *count == now.voters);
        let best = counts.find_map(|count| {
            let best = self.select(fit, &now, count);
            let gathers = self.cost_of(fit, &best).region_majority > cost.region_majority;
            (best.voters == count && !gathers).then_some(best)
        })?;
        let is_resized = (best.voters, best.nodes.len()) != (now.voters, now.nodes.len());
        let is_better = is_resized || case.range.is_joint() || self.cost_of(fit, &best) < cost;
        // Settling for a node that is free now would copy the range twice.
        let waits = best.nodes.iter().any(|node| !now.nodes.contains(node) && self.is_busy(*node));
        let up = best.voting().iter().filter(|node| self.candidate(**node).is_up).count();
        (is_better && !waits && up * 2 > best.voters).then(|| self.targets(case, &best))
    }

    /// Returns true if `to` can take over the role of `from` at no higher cost.
    pub(super) fn keeps_cost(&self, case: &RangeInputs<'_>, from: usize, to: usize) -> bool {
        let now = Roles::of(case);
        self.cost_of(case.fit, &now) >= self.cost_of(case.fit, &now.exchanged(from, to))
    }

    /// Returns the range's targets after `to` has taken over the role of `from`.
    pub(super) fn exchanged_by_role(
        &self,
        case: &RangeInputs<'_>,
        from: usize,
        to: usize,
    ) -> Vec<ReplicaTarget> {
        self.targets(case, &Roles::of(case).exchanged(from, to))
    }

    fn targets(&self, case: &RangeInputs<'_>, roles: &Roles) -> Vec<ReplicaTarget> {
        let target = |(at, node): (usize, &usize)| ReplicaTarget {
            follows: at >= roles.voters,
            ..self.place(case, *node)
        };
        let mut places: Vec<ReplicaTarget> = roles.nodes.iter().enumerate().map(target).collect();
        places.sort_unstable();
        places
    }
}
