//! Chooses the target placement of one range.

use std::cmp::{Ordering, Reverse};

use super::fleet::{Fit, Fleet};
use super::{RangeView, Why};
use crate::ids::NodeId;
use crate::range::descriptor::{RangeDescriptor, Replica, ReplicaKind};
use crate::range::members::Place;

/// Fixed weight per replica, for its log and processing overhead.
pub(super) const REPLICA_WEIGHT: u64 = 16 << 20;

/// A range's inputs to this planning round.
pub(super) struct Case<'r> {
    pub(super) range: &'r RangeDescriptor,
    pub(super) fit: &'r Fit,
    pub(super) weight: u64,
    /// Node indexes of the members. Empty if any node is unknown.
    pub(super) seats: &'r [usize],
}

/// Returns the weight of one replica.
pub(super) fn weight(view: &RangeView<'_>) -> u64 {
    view.figures.bytes + REPLICA_WEIGHT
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

impl Case<'_> {
    fn members(&self) -> impl Iterator<Item = (&Replica, usize)> + Clone {
        self.range.replicas.iter().zip(self.seats.iter().copied())
    }

    fn voters(&self) -> usize {
        self.range.voters().count()
    }

    /// Returns true if the replica and voter counts are as configured and no change is pending.
    pub(super) fn is_settled(&self) -> bool {
        self.seats.len() == self.fit.replicas
            && self.voters() == self.fit.voters
            && !self.range.is_joint()
    }
}

impl Fleet {
    /// Returns true if a majority of the replicas matching `votes` is live.
    fn is_majority(&self, case: &Case<'_>, votes: fn(&Replica) -> bool) -> bool {
        let voters = case.members().filter(|(member, _)| votes(member));
        let up = voters.clone().filter(|(_, seat)| self.seat(*seat).is_up).count();
        up * 2 > voters.count()
    }

    /// Returns why the range must move, if it must. Skips ranges without a live quorum (D3).
    pub(super) fn need(&self, case: &Case<'_>) -> Option<Why> {
        if case.seats.is_empty()
            || !self.is_majority(case, has_voted)
            || !self.is_majority(case, will_vote)
        {
            return None;
        }
        let gone = || case.seats.iter().map(|seat| self.seat(*seat)).filter(|seat| !seat.stays);
        if gone().any(|seat| !seat.is_up) {
            return Some(Why::Lost);
        }
        let (voters, followers) = self.size(case);
        let vote = case.voters();
        let follow = case.seats.len() - vote;
        if case.range.is_joint() || follow > followers {
            return Some(Why::Unfinished);
        }
        if gone().next().is_some() {
            return Some(Why::Leaving);
        }
        match vote.cmp(&case.fit.voters) {
            Ordering::Less if voters > vote => return Some(Why::Grows),
            Ordering::Greater => return Some(Why::Shrinks),
            Ordering::Less | Ordering::Equal => {}
        }
        if follow < followers {
            return Some(Why::Grows);
        }
        if case.seats.iter().any(|seat| !self.is_allowed(case.fit, *seat)) {
            return Some(Why::Misplaced);
        }
        let (score, ideal) = (self.score(case.fit, case.seats), case.fit.ideal);
        if case.seats.len() < case.fit.replicas {
            return None;
        }
        if score <= ideal {
            let is_better = case.is_settled() && self.is_whole(case) && self.votes_better(case);
            return is_better.then_some(Why::Spreads);
        }
        match score.deficit > ideal.deficit {
            true => Some(Why::Misplaced),
            false => self.is_whole(case).then_some(Why::Spreads),
        }
    }

    /// Returns true if choosing other voters among the replicas improves the score (D9).
    fn votes_better(&self, case: &Case<'_>) -> bool {
        if case.fit.voters == case.fit.replicas {
            return false;
        }
        let vote = case.members().filter(|(member, _)| will_vote(member));
        let now: Vec<usize> = vote.map(|(_, seat)| seat).collect();
        let best = self.voting(case, case.seats, case.fit.voters);
        self.score(case.fit, &best) < self.score(case.fit, &now)
    }

    /// Returns true if all replicas are live.
    pub(super) fn is_whole(&self, case: &Case<'_>) -> bool {
        case.seats.iter().all(|seat| self.seat(*seat).is_up)
    }

    /// Returns the target numbers of voters and non-voters (D1 and D9).
    fn size(&self, case: &Case<'_>) -> (usize, usize) {
        let is_taker =
            |seat: &&usize| self.seat(**seat).is_taker && self.is_allowed(case.fit, **seat);
        let others = case.fit.takers - case.seats.iter().filter(is_taker).count();
        let possible = case.fit.replicas.min(case.seats.len() + others);
        let odd = possible.min(case.fit.voters);
        let odd = odd - usize::from(odd.is_multiple_of(2));
        let vote = case.members().filter(|(member, _)| will_vote(member)).count();
        let voters = odd.max(vote.min(case.fit.voters));
        let followers = match voters == case.fit.voters {
            true => possible.saturating_sub(voters).min(case.fit.replicas - voters),
            false => 0,
        };
        (voters, followers)
    }

    /// Selects diverse voters among `chosen`, with as few changes as possible (D9).
    pub(super) fn voting(&self, case: &Case<'_>, chosen: &[usize], count: usize) -> Vec<usize> {
        let votes =
            |seat: &usize| case.members().any(|(member, own)| own == *seat && will_vote(member));
        let price = |seats: &[usize]| {
            let silent = seats.iter().filter(|seat| !self.seat(**seat).is_up).count();
            (silent, self.score(case.fit, seats))
        };
        let mut voting: Vec<usize> = Vec::with_capacity(count);
        while voting.len() < count {
            let with = |seat: &usize| {
                (price(&[&voting[..], &[*seat]].concat()), !votes(seat), self.seat(*seat).node)
            };
            let others = chosen.iter().filter(|seat| !voting.contains(seat)).copied();
            let Some(next) = others.min_by_key(with) else { break };
            voting.push(next);
        }
        let now: Vec<usize> = chosen.iter().copied().filter(votes).collect();
        if now.len() == count && price(&now) <= price(&voting) { now } else { voting }
    }

    /// Returns the range's new targets, or `None` if it must wait or is already there.
    pub(super) fn places(&self, case: &Case<'_>, why: Why) -> Option<Vec<Place>> {
        let (fit, (voters, followers)) = (case.fit, self.size(case));
        let size = voters + followers;
        let remains = |(member, seat): &(&Replica, usize)| {
            comes_or_stays(member) && self.seat(*seat).stays && self.is_allowed(fit, *seat)
        };
        let (mut keep, mut go): (Vec<_>, Vec<_>) = case.members().partition(remains);
        while keep.len() > size {
            // Remove learners first, then unresponsive replicas, then the least useful.
            let price = |at: &usize| {
                let (member, seat) = keep[*at];
                let others = keep.iter().map(|(_, seat)| *seat).filter(|other| *other != seat);
                let others: Vec<usize> = others.collect();
                let node = self.seat(seat);
                let (weight, id) = (Reverse(node.weight), Reverse(node.node));
                (will_vote(member), node.is_up, self.score(fit, &others), weight, id)
            };
            let first = (0..keep.len()).min_by_key(price)?;
            keep.remove(first);
        }
        let mut chosen: Vec<usize> = keep.iter().map(|(_, seat)| *seat).collect();
        while chosen.len() < size
            && let Some(seat) = self.taker(fit, &chosen, case.seats, true)
        {
            chosen.push(seat);
        }
        if matches!(why, Why::Misplaced | Why::Spreads) {
            self.improve(case, &mut chosen);
        }
        if chosen.len() < size {
            // Keep departing replicas until replacements exist (D1).
            go.sort_by_key(|(member, seat)| (!self.seat(*seat).is_up, member.node_id));
            chosen.extend(go.iter().take(size - chosen.len()).map(|(_, seat)| *seat));
        }
        let voting = self.voting(case, &chosen, voters);
        let up = voting.iter().filter(|seat| self.seat(**seat).is_up).count();
        let place = |seat: &usize| {
            let follows = !voting.contains(seat);
            Place { follows, ..self.place(case, *seat) }
        };
        let mut places: Vec<Place> = chosen.iter().map(place).collect();
        places.sort_unstable();
        let mut now: Vec<Place> = case.range.replicas.iter().map(Place::of).collect();
        now.sort_unstable();
        let is_there = now == places && !case.range.is_joint();
        (!is_there && places.len() == size && up * 2 > voters).then_some(places)
    }

    /// Returns the existing or new replica target on a node.
    pub(super) fn place(&self, case: &Case<'_>, seat: usize) -> Place {
        let member = case.members().find(|(_, own)| *own == seat);
        member
            .map_or_else(|| Place::first_of(self.seat(seat).node), |(member, _)| Place::of(member))
    }

    /// Swaps nodes greedily while the score improves.
    fn improve(&self, case: &Case<'_>, chosen: &mut [usize]) {
        for _ in 0..chosen.len() {
            let now = self.score(case.fit, chosen);
            let swap = |at: usize| {
                let mut with = chosen.to_vec();
                with.remove(at);
                let seat = self.taker(case.fit, &with, &[case.seats, chosen].concat(), true)?;
                with.push(seat);
                let (score, weight) = (self.score(case.fit, &with), self.seat(chosen[at]).weight);
                (score < now).then_some((score, Reverse(weight), at, seat))
            };
            let Some((.., at, seat)) = (0..chosen.len()).filter_map(swap).min() else { return };
            chosen[at] = seat;
        }
    }

    /// Charges a moving range's weight to its targets.
    pub(super) fn count_move(&mut self, range: &RangeDescriptor, weight: u64, places: &[Place]) {
        for place in places {
            let node = NodeId(place.node_id);
            let comes = !range.replicas.iter().any(|member| member.node() == node);
            if let Some(seat) = self.find(node) {
                self.add(seat, weight, comes);
            }
        }
    }

    /// Shifts a range's weight from its current nodes to its targets.
    pub(super) fn begin(&mut self, case: &Case<'_>, places: &[Place]) {
        case.seats.iter().for_each(|seat| self.remove(*seat, case.weight));
        self.count_move(case.range, case.weight, places);
    }
}
