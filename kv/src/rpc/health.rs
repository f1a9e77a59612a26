//! Messages about the health of nodes and replicas: see `store::sickness` and `service::health`.

use crate::range::nodes::DiskStatus;

/// What a node tells its neighbours about itself.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct NodeHealth {
    /// The worst recent delay of its CPU, disk, network or compactions, in percent of that resource's
    /// limit.
    #[prost(uint32, tag = "1")]
    pub slowness: u32,
    /// It has lately waited for the CPU, so a round trip to it does not measure the network.
    #[prost(bool, tag = "2")]
    pub is_starved: bool,
    /// It is much slower than most of its neighbours.
    #[prost(bool, tag = "3")]
    pub is_slow: bool,
    /// Disk space status.
    #[prost(enumeration = "DiskStatus", tag = "4")]
    pub room: i32,
    /// It may refuse a lease for another reason: it is draining, stalled or damaged.
    #[prost(bool, tag = "5")]
    pub is_impaired: bool,
    /// Its engine's [rate for writers](crate::engine::Engine::write_rate), or zero for none.
    #[prost(uint64, tag = "6")]
    pub write_rate: u64,
}

impl NodeHealth {
    /// Returns true if the node is slow or lacks disk space.
    pub fn is_sick(&self) -> bool {
        self.is_slow || self.room() != DiskStatus::Enough
    }

    /// Returns the rate at which the node paces the writers of its ranges (PACING-2).
    pub(crate) fn pace(&self) -> Option<u64> {
        (self.write_rate > 0 && !self.is_sick()).then_some(self.write_rate)
    }
}

/// Asks a node about its replicas. The default request selects none and serves as a probe.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ProgressRequest {
    /// Selects the ranges in which this node votes, if they changed after `cursor`.
    #[prost(uint64, tag = "1")]
    pub voter: u64,
    /// The cursor of an earlier answer, or zero for all ranges.
    #[prost(uint64, tag = "2")]
    pub cursor: u64,
    /// Also selects these ranges.
    #[prost(uint64, repeated, tag = "3")]
    pub ranges: Vec<u64>,
    /// Omits the ranges that the answering node does not lead.
    #[prost(bool, tag = "4")]
    pub leaders_only: bool,
}

/// The answer to a [`ProgressRequest`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct ProgressAnswer {
    /// The selected replicas, ordered by range id.
    #[prost(message, repeated, tag = "1")]
    pub replicas: Vec<ReplicaProgress>,
    /// Counts the changes to the node's ranges since it started.
    #[prost(uint64, tag = "2")]
    pub cursor: u64,
    /// The node is about to be stopped.
    #[prost(bool, tag = "3")]
    pub is_draining: bool,
}

/// The applied state of one replica.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ReplicaProgress {
    /// The range.
    #[prost(uint64, tag = "1")]
    pub range_id: u64,
    /// The last log index that the replica has applied.
    #[prost(uint64, tag = "2")]
    pub applied_index: u64,
    /// The replica is the Raft leader.
    #[prost(bool, tag = "3")]
    pub is_leader: bool,
    /// The nodes that vote.
    #[prost(uint64, repeated, tag = "4")]
    pub voters: Vec<u64>,
    /// In a joint configuration, the nodes that voted before. They also need a majority.
    #[prost(uint64, repeated, tag = "5")]
    pub outgoing_voters: Vec<u64>,
    /// The number of voters that the range is configured to have.
    #[prost(uint32, tag = "6")]
    pub wanted_voters: u32,
}

/// What stands in the way of stopping or removing a node, as sentences for the operator.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Obstacles {
    /// Conditions that may pass by themselves.
    #[prost(string, repeated, tag = "1")]
    pub waiting: Vec<String>,
    /// Conditions that last until the operator adds a node or changes the configuration.
    #[prost(string, repeated, tag = "2")]
    pub blocking: Vec<String>,
    /// Consequences that waiting cannot avoid.
    #[prost(string, repeated, tag = "3")]
    pub warnings: Vec<String>,
    /// In a check before a stop: the node has already begun to drain.
    #[prost(bool, tag = "4")]
    pub is_draining: bool,
}
