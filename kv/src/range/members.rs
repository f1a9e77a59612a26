//! Membership changes. Each step is a command that carries the range's next descriptor.
//!
//! ```text
//!  1 2 3 ──▶ 1 2 3 (4) ── snapshot, then log ──▶ 1 2 [3] [4] ──▶ 1 2 4
//!            (4): learner                        [3] [4]: joint configuration
//! ```
//!
//! - MEMBERS-1. Quorums of consecutive configurations intersect. Learners change one at a time, and
//!   voters through a joint configuration that requires both majorities.
//! - MEMBERS-2. The leaseholder remains a voter, and must transfer its lease before removal. The
//!   range stays available, and no leader removes itself.
//! - MEMBERS-3. Replica IDs are never reused, and a store has at most one replica of a range.
//! - MEMBERS-4. Any leader with the lease leaves a joint configuration. No other change can follow
//!   one.
//!
//! HAZARD: when a range grows from one replica, that replica alone is the old quorum. If it is lost
//! before the others learn that the joint configuration ended, no leader can be elected. Applying a
//! membership change wakes the core, which limits this window to two Raft rounds.
//!
//! A target with `follows` set remains a learner. It serves nearby follower reads, and writes do
//! not wait for it.
//!
//! The next step depends only on the targets and current members, so any caller can resume an
//! interrupted move.

use crate::ids::{NodeId, ReplicaId, StoreId};
use crate::range::descriptor::{RangeDescriptor, Replica, ReplicaKind};

/// A target store for a replica.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct ReplicaTarget {
    /// The node.
    #[prost(uint64, tag = "1")]
    pub node_id: u64,
    /// Its store.
    #[prost(uint64, tag = "2")]
    pub store_id: u64,
    /// The replica there does not vote.
    #[prost(bool, tag = "3")]
    pub follows: bool,
}

impl ReplicaTarget {
    /// The first store of a node.
    pub fn first_of(node: NodeId) -> ReplicaTarget {
        ReplicaTarget { node_id: node.0, store_id: node.0, follows: false }
    }

    /// Returns the target that keeps a replica's store and its current or pending role.
    pub fn of(member: &Replica) -> ReplicaTarget {
        let follows = matches!(member.kind(), ReplicaKind::Learner | ReplicaKind::Demoting);
        ReplicaTarget { node_id: member.node_id, store_id: member.store().0, follows }
    }

    fn store(&self) -> StoreId {
        StoreId(self.store_id)
    }
}

/// The next step towards the target placement.
#[derive(Clone, Debug, PartialEq)]
pub enum NextStep {
    /// The placement is complete.
    Nothing,
    /// Change to this descriptor.
    Step(RangeDescriptor),
    /// Transfer the lease before removing or demoting its holder (MEMBERS-2).
    HandOver,
}

impl RangeDescriptor {
    /// Returns true in a joint configuration.
    pub fn is_joint(&self) -> bool {
        let settled = [ReplicaKind::Voter, ReplicaKind::Learner];
        self.replicas.iter().any(|member| !settled.contains(&member.kind()))
    }

    /// Returns the next unused replica ID (MEMBERS-3).
    pub fn next_id(&self) -> ReplicaId {
        let last = self.replicas.iter().map(|member| member.replica_id).max().unwrap_or(0);
        ReplicaId(self.next_replica_id.max(last + 1))
    }

    /// Returns the lowest possible ID of a successor replica on `store`.
    pub fn heir_on(&self, store: StoreId) -> ReplicaId {
        self.replica_on(store).map_or(self.next_id(), |member| ReplicaId(member.replica_id + 1))
    }

    /// If the later descriptor `now` proves removal from `store`, returns the new replica ID floor.
    pub fn removed_by(&self, now: &RangeDescriptor, store: StoreId) -> Option<ReplicaId> {
        let heir = now.replica_on(store).map_or(now.next_id(), Replica::id);
        let is_later = now.range_id == self.range_id && now.generation >= self.generation;
        (is_later && heir >= self.heir_on(store)).then_some(heir)
    }

    /// True iff the replica may lead, and hold the lease: it votes, and goes on voting.
    pub fn may_lead(&self, replica: ReplicaId) -> bool {
        let kind = self.member(replica).map(Replica::kind);
        matches!(kind, Some(ReplicaKind::Voter | ReplicaKind::Incoming))
    }

    fn with_members(&self, replicas: Vec<Replica>) -> RangeDescriptor {
        let next_replica_id = self.next_id().0;
        RangeDescriptor {
            generation: self.generation + 1,
            replicas,
            next_replica_id,
            ..self.clone()
        }
    }

    fn with_kinds(&self, kind: impl Fn(&Replica) -> ReplicaKind) -> RangeDescriptor {
        let changed = |member: &Replica| Replica { kind: kind(member) as i32, ..member.clone() };
        self.with_members(self.replicas.iter().map(changed).collect())
    }

    /// Returns the descriptor with a learner added.
    fn with_learner(&self, place: &ReplicaTarget) -> RangeDescriptor {
        let id = self.next_id();
        let learner = Replica {
            replica_id: id.0,
            node_id: place.node_id,
            store_id: place.store_id,
            kind: ReplicaKind::Learner as i32,
        };
        let mut next = self.with_members([&self.replicas[..], &[learner]].concat());
        next.next_replica_id = id.0 + 1;
        next
    }

    /// The range without one of its members.
    pub(crate) fn without(&self, replica: ReplicaId) -> RangeDescriptor {
        let others = self.replicas.iter().filter(|member| member.id() != replica);
        self.with_members(others.cloned().collect())
    }

    /// The range when it has left its joint configuration.
    pub fn after_joint(&self) -> RangeDescriptor {
        let mut next = self.with_kinds(|member| match member.kind() {
            ReplicaKind::Incoming => ReplicaKind::Voter,
            ReplicaKind::Demoting => ReplicaKind::Learner,
            kind => kind,
        });
        next.replicas.retain(|member| member.kind() != ReplicaKind::Outgoing);
        next
    }

    /// Returns true if `next` is a legal single step (MEMBERS-1 and MEMBERS-3).
    pub fn may_become(&self, next: &RangeDescriptor) -> bool {
        if self.is_joint() {
            return *next == self.after_joint();
        }
        let added = next.replicas.last().filter(|last| self.member(last.id()).is_none());
        if let Some(added) = added {
            let place = ReplicaTarget::of(added);
            return self.replica_on(place.store()).is_none() && *next == self.with_learner(&place);
        }
        let gone = self.replicas.iter().find(|member| next.member(member.id()).is_none());
        if let Some(gone) = gone {
            return gone.kind() == ReplicaKind::Learner && *next == self.without(gone.id());
        }
        let kind = |member: &Replica| next.member(member.id()).map_or(member.kind(), Replica::kind);
        let is_legal = |member: &Replica| match member.kind() {
            ReplicaKind::Voter => {
                !matches!(kind(member), ReplicaKind::Learner | ReplicaKind::Incoming)
            }
            _ => matches!(kind(member), ReplicaKind::Learner | ReplicaKind::Incoming),
        };
        next.is_joint() && self.replicas.iter().all(is_legal) && *next == self.with_kinds(kind)
    }

    /// Returns the next step towards `places`, which must include a voter. `holder` has the lease.
    pub fn towards(&self, places: &[ReplicaTarget], holder: ReplicaId) -> NextStep {
        if self.is_joint() {
            return NextStep::Step(self.after_joint());
        }
        let operation =
            |member: &Replica| places.iter().find(|place| place.store() == member.store());
        let is_to_vote = |member: &Replica| operation(member).is_some_and(|place| !place.follows);
        let learns = |member: &Replica| member.kind() == ReplicaKind::Learner;
        let stray =
            self.replicas.iter().find(|member| learns(member) && operation(member).is_none());
        if let Some(stray) = stray {
            return NextStep::Step(self.without(stray.id()));
        }
        if let Some(place) = places.iter().find(|place| self.replica_on(place.store()).is_none()) {
            return NextStep::Step(self.with_learner(place));
        }
        let next = self.with_kinds(|member| match (learns(member), is_to_vote(member)) {
            (true, true) => ReplicaKind::Incoming,
            (true, false) => ReplicaKind::Learner,
            (false, true) => ReplicaKind::Voter,
            (false, false) if member.id() == holder => ReplicaKind::Voter,
            (false, false) if operation(member).is_some() => ReplicaKind::Demoting,
            (false, false) => ReplicaKind::Outgoing,
        });
        if next.is_joint() {
            return NextStep::Step(next);
        }
        match self.member(holder).is_some_and(is_to_vote) {
            true => NextStep::Nothing,
            false => NextStep::HandOver,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::Rng;
    use crate::sim::rng::Seeded;

    fn range(nodes: &[u64]) -> RangeDescriptor {
        let replicas =
            (1..).zip(nodes).map(|(id, node)| Replica::voter(ReplicaId(id), NodeId(*node)));
        RangeDescriptor {
            generation: 1,
            replicas: replicas.collect(),
            ..RangeDescriptor::default()
        }
    }

    /// Members as `id@node` with the first letter of their kinds.
    fn shown(range: &RangeDescriptor) -> String {
        let member = |member: &Replica| {
            let kind = format!("{:?}", member.kind()).remove(0);
            format!("{kind}{}@{}", member.replica_id, member.node_id)
        };
        range.replicas.iter().map(member).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_replica_is_replaced_step_by_step_and_the_leaseholder_is_removed_last() {
        let places = [2, 3, 4].map(|node| ReplicaTarget::first_of(NodeId(node)));
        let mut range = range(&[1, 2, 3]);
        let mut holder = ReplicaId(1);
        let mut steps = Vec::new();
        loop {
            match range.towards(&places, holder) {
                NextStep::Nothing => break,
                NextStep::Step(next) => {
                    assert!(range.may_become(&next), "{range:?} {next:?}");
                    steps.push(shown(&next));
                    range = next;
                }
                NextStep::HandOver => {
                    holder = ReplicaId(2);
                    steps.push("hand over".into());
                }
            }
        }
        let expected = [
            "V1@1 V2@2 V3@3 L4@4",
            "V1@1 V2@2 V3@3 I4@4",
            "V1@1 V2@2 V3@3 V4@4",
            "hand over",
            "O1@1 V2@2 V3@3 V4@4",
            "V2@2 V3@3 V4@4",
        ];
        assert_eq!(steps, expected);
        assert_eq!((range.next_id(), range.generation), (ReplicaId(5), 6));
    }

    /// Even as targets change, steps are legal, quorums intersect and the move terminates.
    #[test]
    fn membership_changes_terminate_and_quorums_intersect() {
        let rng = Seeded::new(3);
        for _ in 0..500 {
            let mut range = range(&[1, 2, 3]);
            let mut holder = ReplicaId(1);
            let mut places = vec![ReplicaTarget::first_of(NodeId(1))];
            let mut steps = 0;
            for turn in 0..60 {
                if turn < 20 && rng.below(4) == 0 {
                    let mut nodes: Vec<u64> = (1..=5).filter(|_| rng.below(2) == 0).collect();
                    nodes.push(1 + rng.below(5));
                    nodes.sort_unstable();
                    nodes.dedup();
                    places =
                        nodes.iter().map(|node| ReplicaTarget::first_of(NodeId(*node))).collect();
                    // Keep at least one voter.
                    let follows = |place: &mut ReplicaTarget| place.follows = rng.below(3) == 0;
                    places.iter_mut().skip(1).for_each(follows);
                }
                match range.towards(&places, holder) {
                    NextStep::Nothing => continue,
                    NextStep::HandOver => {
                        let mut others = range
                            .replicas
                            .iter()
                            .filter(|member| member.id() != holder && range.may_lead(member.id()));
                        holder = others.next_back().expect("somebody is to vote").id();
                    }
                    NextStep::Step(next) => {
                        assert!(range.may_become(&next) && next.may_lead(holder));
                        assert!(
                            quorums_intersect(&range, &next),
                            "{} {}",
                            shown(&range),
                            shown(&next)
                        );
                        range = next;
                        steps += 1;
                    }
                }
            }
            let mut there: Vec<ReplicaTarget> =
                range.replicas.iter().map(ReplicaTarget::of).collect();
            there.sort_unstable();
            assert_eq!(there, places);
            assert!(steps > 0 && !range.is_joint());
        }
    }

    /// Returns true if all quorums of the two configurations intersect.
    fn quorums_intersect(one: &RangeDescriptor, other: &RangeDescriptor) -> bool {
        let decides = |range: &RangeDescriptor, set: u64| {
            let conf = range.conf_state();
            let has = |voters: &[u64]| {
                let there = voters.iter().filter(|id| set & (1 << *id) != 0).count();
                voters.is_empty() || there * 2 > voters.len()
            };
            has(&conf.voters) && has(&conf.voters_outgoing)
        };
        let ids =
            one.replicas.iter().chain(&other.replicas).fold(0, |ids, m| ids | 1 << m.replica_id);
        // Try every subset against its complement.
        let mut set: u64 = ids;
        loop {
            if decides(one, set) && decides(other, ids & !set) {
                return false;
            }
            if set == 0 {
                return true;
            }
            set = (set - 1) & ids;
        }
    }

    #[test]
    fn later_descriptor_proves_removal() {
        let old = range(&[1, 2, 3]);
        let learns = old.with_learner(&ReplicaTarget::first_of(NodeId(4)));
        let gone = learns.without(ReplicaId(4));
        let again = gone.with_learner(&ReplicaTarget::first_of(NodeId(4)));
        let store = StoreId(4);
        assert_eq!(learns.removed_by(&learns, store), None);
        assert_eq!(learns.removed_by(&old, store), None, "that was before it came");
        assert_eq!(learns.removed_by(&gone, store), Some(ReplicaId(5)));
        assert_eq!(learns.removed_by(&again, store), Some(ReplicaId(5)));
        assert_eq!(gone.removed_by(&gone, store), Some(ReplicaId(5)), "it has applied that itself");
        assert_eq!(again.removed_by(&again, store), None);
        assert_eq!(again.heir_on(store), ReplicaId(6));
    }

    #[test]
    fn invalid_steps_are_rejected() {
        let old = range(&[1, 2, 3]);
        let mut swapped = old.clone();
        swapped.generation += 1;
        swapped.next_replica_id = 4;
        swapped.replicas[2].node_id = 4;
        assert!(!old.may_become(&swapped), "a replica lives on one store");
        assert!(
            !old.may_become(&old.without(ReplicaId(3))),
            "a voter goes by way of a joint configuration"
        );
        let learner = old.with_learner(&ReplicaTarget::first_of(NodeId(4)));
        assert!(old.may_become(&learner));
        assert!(!old.may_become(&RangeDescriptor { generation: 3, ..learner.clone() }));
        assert!(!old.may_become(&RangeDescriptor { next_replica_id: 4, ..learner.clone() }));
        assert!(
            !old.may_become(&old.with_learner(&ReplicaTarget::first_of(NodeId(3)))),
            "one a store"
        );
        let voter = learner.with_kinds(|_| ReplicaKind::Voter);
        assert!(!learner.may_become(&voter), "nor does one come at once");
    }
}
