//! Chooses the target placement of one range.

use std::cmp::{Ordering, Reverse};

use super::balance::Share;
use super::fleet::{Fit, Fleet};
use super::{MoveReason, RangeView};
use crate::ids::NodeId;
use crate::range::descriptor::{RangeDescriptor, Replica, ReplicaKind};
use crate::range::members::ReplicaTarget;

/// Fixed weight per replica, for its log and processing overhead.
pub(super) const REPLICA_WEIGHT: u64 = 16 << 20;

/// A range's inputs to this planning round.
pub(super) struct RangeInputs<'r> {
    pub(super) range: &'r RangeDescriptor,
    pub(super) fit: &'r Fit,
    pub(super) weight: u64,
    pub(super) share: Share,
    pub(super) view: &'r RangeView<'r>,
    /// Node indexes of the members. Empty if any node is unknown.
    pub(super) candidates: &'r [usize],
}

/// Returns the weight of one replica.
pub(super) fn weight(view: &RangeView<'_>) -> u64 {
    view.stats.bytes + REPLICA_WEIGHT
}

/// Returns the load of one replica. It includes an even part of the lease's load, because leases
/// can only be as well spread as their replicas. A lease at home stays where it is (LEASES-3).
pub(super) fn load(view: &RangeView<'_>) -> u64 {
    let lease = if view.stats.is_at_home() { 0 } else { view.stats.rates.lease_load() };
    view.stats.rates.replica_load() + lease / view.terms.replicas.max(1) as u64
}

/// Returns true unless the replica is outgoing.
fn comes_or_stays(member: &Replica) -> bool {
    member.kind() != ReplicaKind::Outgoing
}

pub(super) fn has_voted(member: &Replica) -> bool {
    !matches!(member.kind(), ReplicaKind::Learner | ReplicaKind::Incoming)
}

pub(super) fn will_vote(member: &Replica) -> bool {
    matches!(member.kind(), ReplicaKind::Voter | ReplicaKind::Incoming)
}

impl RangeInputs<'_> {
    pub(super) fn members(&self) -> impl Iterator<Item = (&Replica, usize)> + Clone {
        self.range.replicas.iter().zip(self.candidates.iter().copied())
    }

    fn voters(&self) -> usize {
        self.range.voters().count()
    }

    /// Returns true if the replica and voter counts are as configured and no change is pending.
    pub(super) fn is_settled(&self) -> bool {
        self.candidates.len() == self.fit.replicas
            && self.voters() == self.fit.voters
            && !self.range.is_joint()
    }
}

impl Fleet {
    /// Returns true if a majority of the replicas matching `votes` is live.
    fn is_majority(&self, case: &RangeInputs<'_>, votes: fn(&Replica) -> bool) -> bool {
        let voters = case.members().filter(|(member, _)| votes(member));
        let up = voters.clone().filter(|(_, candidate)| self.candidate(*candidate).is_up).count();
        up * 2 > voters.count()
    }

    /// Returns why the range must move, if it must. Skips ranges without a live quorum
    /// (KV-PLACEMENT-3).
    pub(super) fn need(&self, case: &RangeInputs<'_>) -> Option<MoveReason> {
        if case.candidates.is_empty()
            || !self.is_majority(case, has_voted)
            || !self.is_majority(case, will_vote)
        {
            return None;
        }
        let gone = || {
            case.candidates
                .iter()
                .map(|candidate| self.candidate(*candidate))
                .filter(|candidate| !candidate.stays)
        };
        // A lost replica reduces fault tolerance, so it comes before every other reason.
        if gone().any(|candidate| !candidate.is_up) {
            return Some(MoveReason::Lost);
        }
        if case.fit.has_roles() {
            return self.need_by_role(case);
        }
        let (voters, followers) = self.size(case);
        let vote = case.voters();
        let follow = case.candidates.len() - vote;
        if case.range.is_joint() || follow > followers {
            return Some(MoveReason::Unfinished);
        }
        if gone().next().is_some() {
            return Some(MoveReason::Leaving);
        }
        match vote.cmp(&case.fit.voters) {
            // Grow only if enough nodes exist to reach a larger voter count.
            Ordering::Less if voters > vote => return Some(MoveReason::Grows),
            Ordering::Greater => return Some(MoveReason::Shrinks),
            Ordering::Less | Ordering::Equal => {}
        }
        if follow < followers {
            return Some(MoveReason::Grows);
        }
        if case.candidates.iter().any(|candidate| !self.is_allowed(case.fit, *candidate)) {
            return Some(MoveReason::Misplaced);
        }
        let score = self.score(case.fit, case.candidates);
        let ideal = case.fit.ideal;
        if case.candidates.len() < case.fit.replicas {
            return None;
        }
        if score <= ideal {
            let is_better = case.is_settled() && self.is_whole(case) && self.votes_better(case);
            return is_better.then_some(MoveReason::Spreads);
        }
        match score.deficit > ideal.deficit {
            true => Some(MoveReason::Misplaced),
            false => self.is_whole(case).then_some(MoveReason::Spreads),
        }
    }

    /// Returns true if choosing other voters among the replicas improves the score
    /// (KV-PLACEMENT-9).
    fn votes_better(&self, case: &RangeInputs<'_>) -> bool {
        if case.fit.voters == case.fit.replicas {
            return false;
        }
        let vote = case.members().filter(|(member, _)| will_vote(member));
        let now: Vec<usize> = vote.map(|(_, candidate)| candidate).collect();
        let best = self.voting(case, case.candidates, case.fit.voters);
        self.score(case.fit, &best) < self.score(case.fit, &now)
    }

    /// Returns true if all replicas are live.
    pub(super) fn is_whole(&self, case: &RangeInputs<'_>) -> bool {
        case.candidates.iter().all(|candidate| self.candidate(*candidate).is_up)
    }

    /// Returns the target numbers of voters and non-voters (KV-PLACEMENT-1 and KV-PLACEMENT-9).
    fn size(&self, case: &RangeInputs<'_>) -> (usize, usize) {
        let is_taker = |candidate: &&usize| {
            self.candidate(**candidate).is_taker && self.is_allowed(case.fit, **candidate)
        };
        let others = case.fit.takers - case.candidates.iter().filter(is_taker).count();
        let possible = case.fit.replicas.min(case.candidates.len() + others);
        let odd = possible.min(case.fit.voters);
        // An even number of voters tolerates no more failures than one fewer.
        let odd = odd - usize::from(odd.is_multiple_of(2));
        let vote = case.members().filter(|(member, _)| will_vote(member)).count();
        // Never drop voters for lack of nodes, since a dead node may return.
        let voters = odd.max(vote.min(case.fit.voters));
        let followers = match voters == case.fit.voters {
            true => possible.saturating_sub(voters).min(case.fit.replicas - voters),
            false => 0,
        };
        (voters, followers)
    }

    /// Selects diverse voters among `chosen`, with as few changes as possible (KV-PLACEMENT-9).
    pub(super) fn voting(
        &self,
        case: &RangeInputs<'_>,
        chosen: &[usize],
        count: usize,
    ) -> Vec<usize> {
        let votes = |candidate: &usize| {
            case.members().any(|(member, own)| own == *candidate && will_vote(member))
        };
        let price = |candidates: &[usize]| {
            let silent =
                candidates.iter().filter(|candidate| !self.candidate(**candidate).is_up).count();
            (silent, self.score(case.fit, candidates))
        };
        let mut voting: Vec<usize> = Vec::with_capacity(count);
        while voting.len() < count {
            let with = |candidate: &usize| {
                (
                    price(&[&voting[..], &[*candidate]].concat()),
                    !votes(candidate),
                    self.candidate(*candidate).node,
                )
            };
            let others = chosen.iter().filter(|candidate| !voting.contains(candidate)).copied();
            let Some(next) = others.min_by_key(with) else { break };
            voting.push(next);
        }
        let now: Vec<usize> = chosen.iter().copied().filter(votes).collect();
        // On a tie, keep the current voters, so that equal choices cause no membership change.
        if now.len() == count && price(&now) <= price(&voting) { now } else { voting }
    }

    /// Returns the range's new targets, or `None` if it must wait or is already there.
    pub(super) fn places(
        &self,
        case: &RangeInputs<'_>,
        why: MoveReason,
    ) -> Option<Vec<ReplicaTarget>> {
        if case.fit.has_roles() {
            return self.places_by_role(case);
        }
        let (fit, (voters, followers)) = (case.fit, self.size(case));
        let size = voters + followers;
        let remains = |(member, candidate): &(&Replica, usize)| {
            comes_or_stays(member)
                && self.candidate(*candidate).stays
                && self.is_allowed(fit, *candidate)
        };
        let (mut keep, mut go): (Vec<_>, Vec<_>) = case.members().partition(remains);
        while keep.len() > size {
            // Remove learners first, then unresponsive replicas, then the least useful.
            let price = |at: &usize| {
                let (member, candidate) = keep[*at];
                let others = keep
                    .iter()
                    .map(|(_, candidate)| *candidate)
                    .filter(|other| *other != candidate);
                let others: Vec<usize> = others.collect();
                let node = self.candidate(candidate);
                let weight = Reverse(node.weight);
                let id = Reverse(node.node);
                (will_vote(member), node.is_up, self.score(fit, &others), weight, id)
            };
            let first = (0..keep.len()).min_by_key(price)?;
            keep.remove(first);
        }
        let mut chosen: Vec<usize> = keep.iter().map(|(_, candidate)| *candidate).collect();
        while chosen.len() < size
            && let Some(candidate) = self.taker(fit, &chosen, case.candidates, true)
        {
            chosen.push(candidate);
        }
        if matches!(why, MoveReason::Misplaced | MoveReason::Spreads) {
            self.improve(case, &mut chosen);
        }
        if chosen.len() < size {
            // Keep departing replicas until replacements exist (KV-PLACEMENT-1).
            go.sort_by_key(|(member, candidate)| {
                (!self.candidate(*candidate).is_up, member.node_id)
            });
            chosen.extend(go.iter().take(size - chosen.len()).map(|(_, candidate)| *candidate));
        }
        let voting = self.voting(case, &chosen, voters);
        let up = voting.iter().filter(|candidate| self.candidate(**candidate).is_up).count();
        let place = |candidate: &usize| {
            let follows = !voting.contains(candidate);
            ReplicaTarget { follows, ..self.place(case, *candidate) }
        };
        let mut places: Vec<ReplicaTarget> = chosen.iter().map(place).collect();
        places.sort_unstable();
        let mut now: Vec<ReplicaTarget> =
            case.range.replicas.iter().map(ReplicaTarget::of).collect();
        now.sort_unstable();
        let is_there = now == places && !case.range.is_joint();
        // A configuration without a live majority of voters would make the range unavailable.
        (!is_there && places.len() == size && up * 2 > voters).then_some(places)
    }

    /// Returns the existing or new replica target on a node.
    pub(super) fn place(&self, case: &RangeInputs<'_>, candidate: usize) -> ReplicaTarget {
        let member = case.members().find(|(_, own)| *own == candidate);
        member.map_or_else(
            || ReplicaTarget::first_of(self.candidate(candidate).node),
            |(member, _)| ReplicaTarget::of(member),
        )
    }

    /// Swaps nodes greedily while the score improves.
    fn improve(&self, case: &RangeInputs<'_>, chosen: &mut [usize]) {
        for _ in 0..chosen.len() {
            let now = self.score(case.fit, chosen);
            let swap = |at: usize| {
                let mut with = chosen.to_vec();
                with.remove(at);
                let candidate =
                    self.taker(case.fit, &with, &[case.candidates, chosen].concat(), true)?;
                with.push(candidate);
                let score = self.score(case.fit, &with);
                let weight = self.candidate(chosen[at]).weight;
                (score < now).then_some((score, Reverse(weight), at, candidate))
            };
            let Some((.., at, candidate)) = (0..chosen.len()).filter_map(swap).min() else {
                return;
            };
            chosen[at] = candidate;
        }
    }

    /// Charges a moving range's weight to its targets.
    pub(super) fn count_move(
        &mut self,
        range: &RangeDescriptor,
        (weight, share): (u64, Share),
        places: &[ReplicaTarget],
    ) {
        for place in places {
            let node = NodeId(place.node_id);
            let comes = !range.replicas.iter().any(|member| member.node() == node);
            if let Some(candidate) = self.find(node) {
                self.add(candidate, weight, comes);
                self.balance.add(candidate, share);
            }
        }
    }

    /// Shifts a range's weight from its current nodes to its targets.
    pub(super) fn begin(&mut self, case: &RangeInputs<'_>, places: &[ReplicaTarget]) {
        for candidate in case.candidates {
            self.remove(*candidate, case.weight);
            self.balance.remove(*candidate, case.share);
        }
        self.count_move(case.range, (case.weight, case.share), places);
    }
}
