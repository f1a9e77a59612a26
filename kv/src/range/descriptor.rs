//! A range's bounds and members.
//!
//! - DESCRIPTOR-1. The replica kinds alone define the Raft configuration
//!   ([`RangeDescriptor::conf_state`]). The descriptor is written with the applied index, so it is
//!   the configuration at that index.
//! - DESCRIPTOR-2. Replica IDs are never reused. See [`crate::range::members`] for membership
//!   changes.

use ::raft::eraftpb::ConfState;
use bytes::Bytes;

use crate::ids::{NodeId, RangeId, ReplicaId, StoreId};

/// A replica's role in its Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum ReplicaKind {
    /// Votes and counts towards the commit quorum.
    Voter = 0,
    /// Has the log and applies it, but does not vote.
    Learner = 1,
    /// In a joint configuration: votes in the new one alone.
    Incoming = 2,
    /// In a joint configuration: votes in the old one alone, and is gone with it.
    Outgoing = 3,
    /// In a joint configuration: votes in the old one alone, and stays as a learner.
    Demoting = 4,
}

/// One copy of a range and where it lives.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Replica {
    /// The Raft peer id: unique in the range for ever.
    #[prost(uint64, tag = "1")]
    pub replica_id: u64,
    /// The node that holds this copy.
    #[prost(uint64, tag = "2")]
    pub node_id: u64,
    /// The replica's store. Zero, written by earlier builds, means the node's first store.
    #[prost(uint64, tag = "3")]
    pub store_id: u64,
    /// The replica's role.
    #[prost(enumeration = "ReplicaKind", tag = "4")]
    pub kind: i32,
}

impl Replica {
    /// A voter on the first store of a node.
    pub fn voter(id: ReplicaId, node: NodeId) -> Self {
        let kind = ReplicaKind::Voter as i32;
        Replica { replica_id: id.0, node_id: node.0, store_id: node.0, kind }
    }

    /// The Raft peer id.
    pub fn id(&self) -> ReplicaId {
        ReplicaId(self.replica_id)
    }

    /// The node that holds this copy.
    pub fn node(&self) -> NodeId {
        NodeId(self.node_id)
    }

    /// The store that holds this copy.
    pub fn store(&self) -> StoreId {
        StoreId(if self.store_id == 0 { self.node_id } else { self.store_id })
    }
}

/// A contiguous span of keys that one Raft group replicates.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RangeDescriptor {
    /// The range.
    #[prost(uint64, tag = "1")]
    pub range_id: u64,
    /// First key, inclusive.
    #[prost(bytes = "bytes", tag = "2")]
    pub start: Bytes,
    /// End key, exclusive.
    #[prost(bytes = "bytes", tag = "3")]
    pub end: Bytes,
    /// Grows with every change of bounds or members.
    #[prost(uint64, tag = "4")]
    pub generation: u64,
    /// The members, ascending by replica id.
    #[prost(message, repeated, tag = "5")]
    pub replicas: Vec<Replica>,
    /// Next replica ID to allocate. Zero before any membership change: use the last ID plus one.
    #[prost(uint64, tag = "6")]
    pub next_replica_id: u64,
    /// After a manual split, prevents automatic merges with the left neighbour until this Unix time
    /// in milliseconds. `u64::MAX` means forever.
    #[prost(uint64, tag = "7")]
    pub kept_until_ms: u64,
}

impl RangeDescriptor {
    /// The range's id.
    pub fn id(&self) -> RangeId {
        RangeId(self.range_id)
    }

    /// True iff `key` lies in the range.
    pub fn contains_key(&self, key: &[u8]) -> bool {
        self.start <= key && key < &self.end[..]
    }

    /// True iff the whole half-open span lies in the range.
    pub fn contains_span(&self, start: &[u8], end: &[u8]) -> bool {
        self.start <= start && start < end && end <= &self.end[..]
    }

    /// True iff some key lies in both ranges.
    pub fn overlaps(&self, other: &RangeDescriptor) -> bool {
        self.start < other.end && other.start < self.end
    }

    /// The replica on a store, if it has one.
    pub fn replica_on(&self, store: StoreId) -> Option<&Replica> {
        self.replicas.iter().find(|replica| replica.store() == store)
    }

    /// Derives the Raft configuration from the replica kinds (DESCRIPTOR-1).
    pub fn conf_state(&self) -> ConfState {
        let mut conf = ConfState::default();
        let is_joint = |kind| !matches!(kind, ReplicaKind::Voter | ReplicaKind::Learner);
        let joint = self.replicas.iter().any(|replica| is_joint(replica.kind()));
        for replica in &self.replicas {
            let id = replica.replica_id;
            let (votes, voted) = match replica.kind() {
                ReplicaKind::Voter => (true, joint),
                ReplicaKind::Incoming => (true, false),
                ReplicaKind::Outgoing => (false, true),
                ReplicaKind::Demoting => {
                    conf.learners_next.push(id);
                    (false, true)
                }
                ReplicaKind::Learner => {
                    conf.learners.push(id);
                    (false, false)
                }
            };
            if votes {
                conf.voters.push(id);
            }
            if voted {
                conf.voters_outgoing.push(id);
            }
        }
        conf
    }

    /// Returns the voters that are neither incoming nor outgoing.
    pub fn voters(&self) -> impl Iterator<Item = &Replica> + Clone {
        self.replicas.iter().filter(|member| member.kind() == ReplicaKind::Voter)
    }

    /// The member with this id.
    pub fn member(&self, replica: ReplicaId) -> Option<&Replica> {
        self.replicas.iter().find(|member| member.replica_id == replica.0)
    }

    /// The node of `replica`, if it is a member.
    pub fn node_of(&self, replica: ReplicaId) -> Option<NodeId> {
        self.member(replica).map(Replica::node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_kinds_determine_voters() {
        let conf = |kinds: &[ReplicaKind]| {
            let replica = |(id, kind): (u64, &ReplicaKind)| Replica {
                kind: *kind as i32,
                ..Replica::voter(ReplicaId(id), NodeId(id))
            };
            let replicas = (1..).zip(kinds).map(replica).collect();
            let conf = RangeDescriptor { replicas, ..RangeDescriptor::default() }.conf_state();
            (conf.voters, conf.voters_outgoing, conf.learners, conf.learners_next)
        };
        use ReplicaKind::{Demoting, Incoming, Learner, Outgoing, Voter};
        assert_eq!(conf(&[Voter, Voter, Learner]), (vec![1, 2], vec![], vec![3], vec![]));
        assert_eq!(
            conf(&[Voter, Incoming, Outgoing, Demoting, Learner]),
            (vec![1, 2], vec![1, 3, 4], vec![5], vec![4])
        );
    }

    #[test]
    fn a_replica_of_an_earlier_build_is_a_voter_on_its_nodes_first_store() {
        let old = Replica { store_id: 0, ..Replica::voter(ReplicaId(3), NodeId(7)) };
        assert_eq!((old.store(), old.kind()), (StoreId(7), ReplicaKind::Voter));
    }
}
