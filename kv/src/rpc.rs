//! Protobuf messages between nodes. Fields are only added, and tags are never reused.
//!
//! raft-rs's protobuf 2 messages never cross the network, because their decoder recurses without
//! bound on hostile input. [`RaftMessage`] carries the same content, and `crate::raft::wire`
//! converts it.

mod check;
mod health;
mod upgrade;

use ::raft::eraftpb::MessageType;
use bytes::Bytes;
use protobuf::ProtobufEnum;

pub use self::check::{CheckRequest, CheckResult, CheckScope, CheckStatus, KeySpan};
pub use self::health::{NodeHealth, Obstacles, ProgressAnswer, ProgressRequest, ReplicaProgress};
pub use self::upgrade::{NodeUpgrade, UpgradeStatus, VersionRequest};
use crate::engine::EngineError;
use crate::keys;
use crate::range::descriptor::RangeDescriptor;
use crate::range::lease::Lease;
use crate::range::members::ReplicaTarget;
use crate::range::nodes::NodeDescriptor;
use crate::range::segments::Segments;
use crate::version::{StoreVersions, VersionRange};

/// Maximum encoded message size in real and simulated transports. Commands stay below it through
/// [`crate::range::command::MAX_COMMAND_BYTES`], and other messages through their own limits.
pub const MAX_MESSAGE_BYTES: usize = (32 << 20) - 1024;

// One entry plus Raft message overhead must fit.
const _: () = assert!(crate::range::command::MAX_COMMAND_BYTES + (64 << 10) <= MAX_MESSAGE_BYTES);

/// A Raft message of one range. `kind` and the fields are those of the etcd family's messages.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RaftMessage {
    /// The group.
    #[prost(uint64, tag = "1")]
    pub range_id: u64,
    /// Sending replica.
    #[prost(uint64, tag = "2")]
    pub from: u64,
    /// Receiving replica.
    #[prost(uint64, tag = "3")]
    pub to: u64,
    /// Message type, in raft-rs's numbering.
    #[prost(int32, tag = "4")]
    pub kind: i32,
    /// Sender's term.
    #[prost(uint64, tag = "5")]
    pub term: u64,
    /// Term of the entry at `index`.
    #[prost(uint64, tag = "6")]
    pub log_term: u64,
    /// Index that the entries follow, or that is acknowledged.
    #[prost(uint64, tag = "7")]
    pub index: u64,
    /// Entries to append.
    #[prost(message, repeated, tag = "8")]
    pub entries: Vec<LogEntry>,
    /// Sender's commit index.
    #[prost(uint64, tag = "9")]
    pub commit: u64,
    /// Term of the commit index.
    #[prost(uint64, tag = "10")]
    pub commit_term: u64,
    /// True when the request is refused.
    #[prost(bool, tag = "11")]
    pub reject: bool,
    /// Where the refuser's log may match.
    #[prost(uint64, tag = "12")]
    pub reject_hint: u64,
    /// Opaque bytes that come back in the answer.
    #[prost(bytes = "bytes", tag = "13")]
    pub context: Bytes,
    /// Election priority.
    #[prost(int64, tag = "14")]
    pub priority: i64,
    /// Index of a requested snapshot.
    #[prost(uint64, tag = "15")]
    pub request_snapshot: u64,
    /// Node of the sending replica.
    #[prost(uint64, tag = "16")]
    pub from_node: u64,
    /// Store of the sending replica.
    #[prost(uint64, tag = "17")]
    pub from_store: u64,
    /// Node of the receiving replica.
    #[prost(uint64, tag = "18")]
    pub to_node: u64,
    /// Store of the receiving replica.
    #[prost(uint64, tag = "19")]
    pub to_store: u64,
    /// The range's start key, sent in probes so that an uninitialised replica can detect a pending
    /// split.
    #[prost(bytes = "bytes", tag = "20")]
    pub start_key: Bytes,
    /// Fortification state, from a leader or a fortified follower.
    #[prost(message, optional, tag = "21")]
    pub fortification: Option<Fortification>,
    /// Timestamp until which the sender relied on support, or a former leader may rely on the
    /// sender. Sent with votes, vote requests and the end of fortification.
    #[prost(fixed64, tag = "22")]
    pub promised: u64,
    /// The sender has lost some of its data: see `store::damage`.
    #[prost(bool, tag = "230")]
    pub is_damaged: bool,
    /// If not zero, the damaged sender asks for a snapshot at this index or a later one.
    #[prost(uint64, tag = "231")]
    pub refill_from: u64,
}

/// A fortification request or response: see `store::store_liveness`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Fortification {
    /// The fortification round within the leader's term.
    #[prost(uint64, tag = "1")]
    pub call: u64,
    /// This round and all earlier ones have ended.
    #[prost(bool, tag = "2")]
    pub is_over: bool,
    /// In a response, the follower's support epoch for the leader's node.
    #[prost(fixed64, tag = "3")]
    pub support: u64,
}

impl RaftMessage {
    /// Returns true for appends, which are best delivered in order. Other messages are small and
    /// may overtake them.
    pub fn is_append(&self) -> bool {
        self.kind == MessageType::MsgAppend.value()
    }

    /// Returns true for appends and heartbeats.
    pub fn is_leaders(&self) -> bool {
        self.is_append() || self.kind == MessageType::MsgHeartbeat.value()
    }

    /// True iff it asks for a vote.
    pub fn is_candidates(&self) -> bool {
        use MessageType::{MsgRequestPreVote, MsgRequestVote};
        [MsgRequestPreVote, MsgRequestVote].iter().any(|kind| kind.value() == self.kind)
    }

    /// Returns true for responses.
    pub fn is_answer(&self) -> bool {
        use MessageType::{
            MsgAppendResponse, MsgHeartbeatResponse, MsgRequestPreVoteResponse,
            MsgRequestVoteResponse,
        };
        let answers = [
            MsgAppendResponse,
            MsgHeartbeatResponse,
            MsgRequestPreVoteResponse,
            MsgRequestVoteResponse,
        ];
        answers.iter().any(|kind| kind.value() == self.kind)
    }

    /// Returns true if Raft requests a snapshot. The message stays local; `crate::store` sends the
    /// data.
    pub fn is_snapshot(&self) -> bool {
        self.kind == MessageType::MsgSnapshot.value()
    }

    /// Returns true for requests from a leader or candidate, which may create a replica.
    pub fn is_unasked(&self) -> bool {
        use MessageType::{MsgAppend, MsgHeartbeat, MsgRequestPreVote, MsgRequestVote};
        [MsgAppend, MsgHeartbeat, MsgRequestPreVote, MsgRequestVote]
            .iter()
            .any(|kind| kind.value() == self.kind)
    }
}

/// One entry of a Raft log.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LogEntry {
    /// Entry type, in raft-rs's numbering.
    #[prost(int32, tag = "1")]
    pub kind: i32,
    /// Term in which a leader appended it.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// Position in the log.
    #[prost(uint64, tag = "3")]
    pub index: u64,
    /// The encoded command; empty for a leader's first entry.
    #[prost(bytes = "bytes", tag = "4")]
    pub data: Bytes,
    /// The command of a configuration change, whose `data` belongs to Raft. Otherwise empty.
    #[prost(bytes = "bytes", tag = "5")]
    pub context: Bytes,
}

/// A request to a local or remote node.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RpcRequest {
    /// The request. `None` indicates a newer version and is refused.
    #[prost(
        oneof = "RequestBody",
        tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 20, 21, 25, 26, 27, 28, 30, 31, 32, 33, 34, 40, 41, 42, 50, 60, 460, 461"
    )]
    pub body: Option<RequestBody>,
}

/// The kinds of requests.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum RequestBody {
    /// To the lease holder of a range: evaluate a batch.
    #[prost(message, tag = "1")]
    Range(RangeRequest),
    /// Asks a meta range replica for the descriptors from a key onwards.
    #[prost(message, tag = "2")]
    DirectoryLookup(DirectoryLookup),
    /// Reports a descriptor to the meta range's leaseholder.
    #[prost(message, tag = "3")]
    DirectoryUpsert(RangeDescriptor),
    /// To the lease holder of the meta range: hand out fresh range ids.
    #[prost(message, tag = "4")]
    AllocateIds(AllocateIds),
    /// To the lease holder of the range that holds the key: split there.
    #[prost(message, tag = "5")]
    Split(SplitRequest),
    /// Offers this range's lease to a replica.
    #[prost(uint64, tag = "6")]
    LeaseOffer(u64),
    /// To the store of a replica: a part of the snapshot that it needs.
    #[prost(message, tag = "7")]
    Snapshot(SnapshotPart),
    /// Asks this range's leaseholder for its descriptor.
    #[prost(uint64, tag = "8")]
    Describe(u64),
    /// To the lease holder of a range: move its replicas.
    #[prost(message, tag = "9")]
    MoveReplicas(MoveReplicas),
    /// Asks this range's leaseholder for its status.
    #[prost(uint64, tag = "20")]
    Status(u64),
    /// To the lease holder of the meta range: about the cluster's nodes.
    #[prost(message, tag = "21")]
    Nodes(NodesRequest),
    /// Sends a leaseholder's closed timestamps for idle ranges.
    #[prost(message, tag = "25")]
    Closed(ClosedTimestamps),
    /// To the lease holder of a range: give the lease to another.
    #[prost(message, tag = "30")]
    GiveLease(TransferLease),
    /// Requests store liveness support.
    #[prost(message, tag = "26")]
    Support(SupportRequest),
    /// Requests a replica's digest for a consistency check.
    #[prost(message, tag = "27")]
    Digest(DigestRequest),
    /// Tells a node that its replica differs from the majority.
    #[prost(message, tag = "28")]
    Differs(DigestMismatch),
    /// Asks this range's leaseholder to merge it with its right neighbour.
    #[prost(uint64, tag = "31")]
    Merge(u64),
    /// Like `Merge`, unless the boundary is needed.
    #[prost(uint64, tag = "34")]
    Rejoin(u64),
    /// Asks a replica of this range to sync and return its durable applied index.
    #[prost(uint64, tag = "32")]
    MakeDurable(u64),
    /// To any node: ask another one, which the sender cannot reach.
    #[prost(message, tag = "33")]
    Relay(Relay),
    /// To any node: report for the commit horizon.
    #[prost(message, tag = "50")]
    Horizon(()),
    /// To a node's parent: find the commit horizon.
    #[prost(message, tag = "460")]
    FindHorizon(()),
    /// To any node: report for the commit horizon, together with these nodes.
    #[prost(message, tag = "461")]
    GatherHorizon(Branch),
    /// To the gateway of a SQL session: cancel its statement. The node answers this, not kv.
    #[prost(message, tag = "40")]
    Cancel(CancelRequest),
    /// To any node: how far have its replicas applied their logs?
    #[prost(message, tag = "41")]
    Progress(ProgressRequest),
    /// To any node: produce a diagnostic report.
    #[prost(message, tag = "42")]
    Report(ReportRequest),
    /// To any node: report or raise the cluster versions in its store.
    #[prost(message, tag = "60")]
    Version(VersionRequest),
}

impl RpcRequest {
    /// Returns true for large background requests, which must not delay foreground traffic.
    pub fn is_bulk(&self) -> bool {
        matches!(self.body, Some(RequestBody::Snapshot(_)))
    }

    /// True if the request must not queue behind statements. It is answered from memory.
    pub fn is_urgent(&self) -> bool {
        use RequestBody::{Cancel, Closed, Progress, Support};
        matches!(self.body, Some(Support(_) | Closed(_) | Cancel(_) | Progress(_)))
    }
}

/// A client's cancel request, forwarded by the node that received it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CancelRequest {
    /// The session's process id.
    #[prost(uint32, tag = "1")]
    pub pid: u32,
    /// The session's secret key.
    #[prost(bytes = "bytes", tag = "2")]
    pub key: Bytes,
}

/// Asks a node for a diagnostic report: see `crate::report`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ReportRequest {
    /// The name under which the handler is registered.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The handler's input.
    #[prost(bytes = "bytes", tag = "2")]
    pub argument: Bytes,
}

/// A request that is to be passed on: see `router::relay`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Relay {
    /// The destination node.
    #[prost(uint64, tag = "1")]
    pub node_id: u64,
    /// An encoded [`RpcRequest`].
    #[prost(bytes = "bytes", tag = "2")]
    pub request: Bytes,
}

/// A store liveness heartbeat, which requests support for the sender's leases.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct SupportRequest {
    /// The sender's incarnation.
    #[prost(fixed64, tag = "1")]
    pub incarnation: u64,
    /// Requested end of support, by the sender's clock.
    #[prost(fixed64, tag = "2")]
    pub until: u64,
}

/// A node supports another.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct SupportAnswer {
    /// The support epoch, which changes after each interruption.
    #[prost(fixed64, tag = "1")]
    pub number: u64,
    /// End of support. Earlier than requested only if the supporter's clock bound limits it.
    #[prost(fixed64, tag = "2")]
    pub until: u64,
    /// The supporter's health.
    #[prost(message, optional, tag = "3")]
    pub health: Option<NodeHealth>,
}

/// Asks for the digest of some of a replica's entries.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DigestRequest {
    /// The range.
    #[prost(uint64, tag = "1")]
    pub range_id: u64,
    /// Log index of the consistency check command.
    #[prost(uint64, tag = "2")]
    pub index: u64,
    /// First engine key.
    #[prost(bytes = "bytes", tag = "3")]
    pub from: Bytes,
    /// End engine key, exclusive.
    #[prost(bytes = "bytes", tag = "4")]
    pub to: Bytes,
}

/// A digest of a replica's entries.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DigestAnswer {
    /// CRC-32 of all keys and values, each prefixed by its length (8 bytes, big-endian).
    #[prost(fixed32, tag = "1")]
    pub digest: u32,
    /// The first of their engine keys; empty if there is none.
    #[prost(bytes = "bytes", tag = "2")]
    pub first: Bytes,
}

/// Reports that a replica differs from the majority.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DigestMismatch {
    /// The range.
    #[prost(uint64, tag = "1")]
    pub range_id: u64,
    /// Log index of the consistency check command.
    #[prost(uint64, tag = "2")]
    pub index: u64,
    /// A human-readable description of the difference.
    #[prost(string, tag = "3")]
    pub what: String,
}

/// A closed timestamp update for idle ranges, as a delta from the previous message.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ClosedTimestamps {
    /// The sender's incarnation.
    #[prost(fixed64, tag = "1")]
    pub incarnation: u64,
    /// The message's number among those to this node: one more than that of the message before.
    #[prost(uint64, tag = "2")]
    pub number: u64,
    /// Discards all earlier updates.
    #[prost(bool, tag = "3")]
    pub begins: bool,
    /// The closed timestamp of every idle range, valid at its announced log position.
    #[prost(fixed64, tag = "4")]
    pub closed_ts: u64,
    /// Ranges that became idle or have a new log position.
    #[prost(message, repeated, tag = "5")]
    pub quiet: Vec<IdleRange>,
    /// Ranges that are no longer idle.
    #[prost(uint64, repeated, tag = "6")]
    pub busy: Vec<u64>,
}

/// An idle range and its log position.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct IdleRange {
    /// The range.
    #[prost(uint64, tag = "1")]
    pub range_id: u64,
    /// The sequence of its lease.
    #[prost(uint64, tag = "2")]
    pub lease_sequence: u64,
    /// The last lease index that was given out.
    #[prost(uint64, tag = "3")]
    pub lease_index: u64,
}

/// One part of a snapshot. The sender awaits a response before sending the next.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotPart {
    /// Random ID of the snapshot.
    #[prost(fixed64, tag = "1")]
    pub snapshot: u64,
    /// The range.
    #[prost(uint64, tag = "2")]
    pub range_id: u64,
    /// The receiving replica.
    #[prost(uint64, tag = "3")]
    pub replica_id: u64,
    /// The receiving store.
    #[prost(uint64, tag = "4")]
    pub store_id: u64,
    /// The part's number, from zero.
    #[prost(uint32, tag = "5")]
    pub number: u32,
    /// CRC-32 of the entries.
    #[prost(fixed32, tag = "6")]
    pub checksum: u32,
    /// Engine entries in the format of `crate::range::snapshot`.
    #[prost(bytes = "bytes", tag = "7")]
    pub entries: Bytes,
    /// Metadata, set in the first part.
    #[prost(message, optional, tag = "8")]
    pub head: Option<SnapshotHead>,
    /// Marks the last part, whose response reports the installation result.
    #[prost(bool, tag = "9")]
    pub is_last: bool,
    /// Has no entries, and asks whether the installation is running.
    #[prost(bool, tag = "10")]
    pub is_probe: bool,
}

/// Snapshot metadata.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotHead {
    /// The range's bounds and members at the applied index.
    #[prost(message, required, tag = "1")]
    pub descriptor: RangeDescriptor,
    /// The applied index.
    #[prost(uint64, tag = "2")]
    pub index: u64,
    /// The term of the entry there.
    #[prost(uint64, tag = "3")]
    pub term: u64,
    /// The size of a range of several segments, or zero.
    #[prost(uint64, tag = "5")]
    pub large_bytes: u64,
    /// The replica that sends it.
    #[prost(uint64, tag = "4")]
    pub from: u64,
}

/// A batch for one range. kv does not look into the payload.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RangeRequest {
    /// The addressed range.
    #[prost(uint64, tag = "1")]
    pub range_id: u64,
    /// The transaction layer's encoded request.
    #[prost(bytes = "bytes", tag = "2")]
    pub payload: Bytes,
}

/// Asks for the descriptors of the ranges at and after a key.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DirectoryLookup {
    /// The key.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
}

/// Asks for consecutive fresh range ids.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AllocateIds {
    /// How many; 1 to 1,000.
    #[prost(uint64, tag = "1")]
    pub count: u64,
}

/// Asks a range to split.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SplitRequest {
    /// The addressed range.
    #[prost(uint64, tag = "1")]
    pub range_id: u64,
    /// First key of the right side; moved to a legal boundary by the split key policy.
    #[prost(bytes = "bytes", tag = "2")]
    pub key: Bytes,
    /// When automatic merges may undo the split; never if absent.
    #[prost(uint64, optional, tag = "3")]
    pub kept_until_ms: Option<u64>,
}

/// Moves a range's replicas to exactly these targets. Idempotent.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MoveReplicas {
    /// The addressed range.
    #[prost(uint64, tag = "1")]
    pub range_id: u64,
    /// The targets. Must not be empty.
    #[prost(message, repeated, tag = "2")]
    pub places: Vec<ReplicaTarget>,
}

/// Asks a lease holder to give its lease away. Repeatable.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct TransferLease {
    /// The addressed range.
    #[prost(uint64, tag = "1")]
    pub range_id: u64,
    /// The target node.
    #[prost(uint64, tag = "2")]
    pub node_id: u64,
}

/// Queries or updates the node registry. Idempotent.
#[derive(Clone, PartialEq, prost::Message)]
pub struct NodesRequest {
    /// The recipient forwards the request to the meta range's leaseholder.
    #[prost(bool, tag = "1")]
    pub pass_on: bool,
    /// The latest revision that the caller knows, or zero.
    #[prost(uint64, tag = "2")]
    pub known_revision: u64,
    /// Include node reports in the response.
    #[prost(bool, tag = "3")]
    pub with_reports: bool,
    /// The recipient passes this status report on with others.
    #[prost(bool, tag = "460")]
    pub is_for_delegate: bool,
    /// With a status report, those of more nodes.
    #[prost(message, repeated, tag = "461")]
    pub more_reports: Vec<NodeReport>,
    /// The operation, or `None` for a plain query.
    #[prost(oneof = "NodeOperation", tags = "4, 5, 6, 7, 8, 9, 20, 21, 230")]
    pub operation: Option<NodeOperation>,
}

/// An operation on a node.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum NodeOperation {
    /// A node's periodic status report.
    #[prost(message, tag = "4")]
    Report(NodeReport),
    /// An empty store's join request, with node ID zero. The response assigns the ID.
    #[prost(message, tag = "5")]
    Join(NodeReport),
    /// Sets a node's membership status.
    #[prost(message, tag = "6")]
    Stand(MembershipChange),
    /// Drains a node: it sheds its leases and accepts none until restarted.
    #[prost(uint64, tag = "7")]
    Drain(u64),
    /// Checks whether a node can be stopped.
    #[prost(uint64, tag = "8")]
    CheckStop(u64),
    /// Checks whether a node's replicas can be moved away.
    #[prost(uint64, tag = "9")]
    CheckRemoval(u64),
    /// Asks every node for its versions.
    #[prost(message, tag = "20")]
    UpgradeStatus(()),
    /// Activates the next cluster version.
    #[prost(message, tag = "21")]
    FinalizeUpgrade(()),
    /// Verifies a node's files and compares its leased ranges.
    #[prost(message, tag = "230")]
    CheckStore(CheckRequest),
}

/// A node's status report.
#[derive(Clone, PartialEq, prost::Message)]
pub struct NodeReport {
    /// The node ID.
    #[prost(uint64, tag = "1")]
    pub node_id: u64,
    /// Random identity assigned when the store was created.
    #[prost(fixed64, tag = "2")]
    pub identity: u64,
    /// Where it listens for other nodes.
    #[prost(string, tag = "3")]
    pub address: String,
    /// The version of its build.
    #[prost(string, tag = "4")]
    pub build: String,
    /// Ranges that have a replica on it.
    #[prost(uint64, tag = "5")]
    pub replicas: u64,
    /// Ranges of which it is the lease holder.
    #[prost(uint64, tag = "6")]
    pub leases: u64,
    /// Bytes of versions in its replicas.
    #[prost(uint64, tag = "7")]
    pub bytes: u64,
    /// It gives its leases away, and takes none.
    #[prost(bool, tag = "8")]
    pub is_draining: bool,
    /// The node's `crate::placement::Locality`.
    #[prost(string, tag = "9")]
    pub locality: String,
    /// Changed statistics for some or all ranges leased to the node.
    #[prost(message, repeated, tag = "10")]
    pub served: Vec<ServedRange>,
    /// Disk space status.
    #[prost(enumeration = "crate::range::nodes::DiskStatus", tag = "11")]
    pub room: i32,
    /// See [`NodeHealth::is_slow`].
    #[prost(bool, tag = "12")]
    pub is_slow: bool,
    /// The free space above the disk's reserve, which is at least 1, or zero if it is unknown.
    #[prost(uint64, tag = "13")]
    pub spare_bytes: u64,
    /// In a join request, the cluster versions that the binary supports.
    #[prost(message, optional, tag = "20")]
    pub supported: Option<VersionRange>,
    /// Some of the commits that the node has coordinated since its last report.
    #[prost(message, repeated, tag = "750")]
    pub commits: Vec<CommitSample>,
}

/// A commit over several ranges.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CommitSample {
    /// The ranges that it wrote or locked.
    #[prost(uint64, repeated, tag = "751")]
    pub ranges: Vec<u64>,
    /// The number of commits that it stands for.
    #[prost(uint64, tag = "752")]
    pub weight: u64,
}

/// Range statistics reported by the leaseholder.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct ServedRange {
    /// The range.
    #[prost(uint64, tag = "1")]
    pub range_id: u64,
    /// Bytes of versions.
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    /// Requests a second, of late.
    #[prost(uint64, tag = "3")]
    pub requests: u64,
    /// The part of `requests` that comes from other nodes.
    #[prost(uint64, tag = "4")]
    pub foreign: u64,
    /// The lease sequence.
    #[prost(uint64, tag = "5")]
    pub sequence: u64,
    /// Log entries a second.
    #[prost(uint64, tag = "440")]
    pub entries: u64,
    /// Bytes read by scans a second.
    #[prost(uint64, tag = "441")]
    pub read: u64,
    /// Bytes written a second.
    #[prost(uint64, tag = "442")]
    pub written: u64,
}

/// A membership status change.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct MembershipChange {
    /// The node.
    #[prost(uint64, tag = "1")]
    pub node_id: u64,
    /// The new `crate::range::nodes::MembershipStatus`.
    #[prost(int32, tag = "2")]
    pub membership_status: i32,
}

/// The answer to a [`NodesRequest`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct NodesAnswer {
    /// Nodes changed since the caller's revision.
    #[prost(message, repeated, tag = "1")]
    pub nodes: Vec<NodeDescriptor>,
    /// If requested, the latest reports received by this meta leaseholder. Replica counts come from
    /// the directory and cover all nodes.
    #[prost(message, repeated, tag = "2")]
    pub reports: Vec<NodeReport>,
    /// The ID assigned to a joining node.
    #[prost(uint64, tag = "3")]
    pub joined_as: u64,
    /// Changes when the responder has lost all earlier reports.
    #[prost(fixed64, tag = "4")]
    pub node_reports: u64,
    /// With reports: the nodes whose report is overdue and that did not answer a probe.
    #[prost(uint64, repeated, tag = "5")]
    pub suspects: Vec<u64>,
    /// The result of [`NodeOperation::CheckStop`] or [`NodeOperation::CheckRemoval`].
    #[prost(message, optional, tag = "6")]
    pub obstacles: Option<Obstacles>,
    /// The result of [`NodeOperation::UpgradeStatus`] or [`NodeOperation::FinalizeUpgrade`].
    #[prost(message, optional, tag = "20")]
    pub upgrade: Option<UpgradeStatus>,
    /// The result of [`NodeOperation::CheckStore`].
    #[prost(message, optional, boxed, tag = "230")]
    pub check: Option<Box<CheckStatus>>,
}

/// The answer to an [`RpcRequest`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct RpcResponse {
    /// The result. `None` indicates a newer version and an unknown outcome.
    #[prost(oneof = "ResponseBody", tags = "1, 2, 3, 4, 5, 20, 21, 26, 27, 32, 33, 41, 50, 60")]
    pub body: Option<ResponseBody>,
}

/// The kinds of answers.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum ResponseBody {
    /// The transaction layer's encoded response.
    #[prost(bytes = "bytes", tag = "1")]
    Payload(Bytes),
    /// Directory entries in key order, or both sides of a split. Empty for a plain acknowledgement.
    #[prost(message, tag = "2")]
    Descriptors(Descriptors),
    /// First of the allocated ids.
    #[prost(uint64, tag = "3")]
    FirstId(u64),
    /// The request failed or has an unknown outcome.
    #[prost(message, tag = "4")]
    Refused(RangeError),
    /// The replica accepts a lease offer.
    #[prost(message, tag = "5")]
    LeaseTaker(LeaseCandidate),
    /// A range's status.
    #[prost(message, tag = "20")]
    Status(RangeStatus),
    /// The node registry.
    #[prost(message, tag = "21")]
    Nodes(NodesAnswer),
    /// The node that asked is supported.
    #[prost(message, tag = "26")]
    Support(SupportAnswer),
    /// A digest for a consistency check.
    #[prost(message, tag = "27")]
    Digest(DigestAnswer),
    /// The log is applied through this index, durably.
    #[prost(uint64, tag = "32")]
    Durable(u64),
    /// The encoded [`RpcResponse`] of the node to which a request was passed on.
    #[prost(bytes = "bytes", tag = "33")]
    Relayed(Bytes),
    /// A node's part of the commit horizon.
    #[prost(message, tag = "50")]
    Horizon(HorizonReport),
    /// How far the node's replicas have applied their logs.
    #[prost(message, tag = "41")]
    Progress(ProgressAnswer),
    /// A node's versions after a [`VersionRequest`].
    #[prost(message, tag = "60")]
    Version(StoreVersions),
}

/// A node's part of the commit horizon: see `store::horizon`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct HorizonReport {
    /// A timestamp at or above every write that the node has proposed.
    #[prost(fixed64, tag = "1")]
    pub latest: u64,
    /// The nodes that it has heard from recently.
    #[prost(uint64, repeated, tag = "2")]
    pub recent_peers: Vec<u64>,
    /// The other nodes that it knows of.
    #[prost(uint64, repeated, tag = "3")]
    pub silent_peers: Vec<u64>,
    /// The largest number of nodes that is a minority of every range, if known.
    #[prost(uint64, optional, tag = "4")]
    pub tolerated: Option<u64>,
    /// The nodes of a [`Branch`] that did not report.
    #[prost(uint64, repeated, tag = "460")]
    pub missing: Vec<u64>,
    /// Replaces `recent_peers` on the wire, as runs of consecutive IDs.
    #[prost(uint64, repeated, tag = "691")]
    pub recent_runs: Vec<u64>,
    /// Likewise replaces `silent_peers`, and includes the recent ones.
    #[prost(uint64, repeated, tag = "692")]
    pub known_runs: Vec<u64>,
    /// The clock of a node that reports for itself in a cluster with several regions, or zero.
    #[prost(fixed64, tag = "1530")]
    pub clock: u64,
    /// The cross-region round trips that the sender waited for.
    #[prost(uint32, tag = "761")]
    pub round_trips: u32,
    /// If not zero, the node proposes no write before its clock reads this.
    #[prost(fixed64, tag = "5")]
    pub abstains_until: u64,
}

/// The nodes whose horizon reports the recipient gathers.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Branch {
    /// Their IDs.
    #[prost(uint64, repeated, tag = "1")]
    pub nodes: Vec<u64>,
}

/// A range as its lease holder has it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RangeStatus {
    /// Bounds and members.
    #[prost(message, required, tag = "1")]
    pub descriptor: RangeDescriptor,
    /// Bytes of its versions.
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    /// The lease holder.
    #[prost(uint64, tag = "3")]
    pub lease_holder: u64,
    /// Empty unless the range is large.
    #[prost(message, required, tag = "4")]
    pub segments: Segments,
}

impl RangeStatus {
    /// Narrows the bounds and the size to the segment that holds `key`.
    pub fn segment_at(mut self, key: &[u8]) -> RangeStatus {
        let all = std::mem::take(&mut self.segments).within(&self.descriptor, self.bytes);
        if let Some((span, bytes)) = all.into_iter().find(|(span, _)| key < &span.end[..]) {
            self.descriptor.start = span.start;
            self.descriptor.end = span.end;
            self.bytes = bytes;
        }
        self
    }
}

/// A replica that would take its range's lease.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct LeaseCandidate {
    /// The only process incarnation that may receive the lease.
    #[prost(fixed64, tag = "1")]
    pub incarnation: u64,
    /// How far it has applied its log.
    #[prost(uint64, tag = "2")]
    pub applied_index: u64,
}

/// A list of descriptors.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Descriptors {
    /// The descriptors.
    #[prost(message, repeated, tag = "1")]
    pub items: Vec<RangeDescriptor>,
}

/// Why a request failed.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RangeError {
    /// The reason, which determines the caller's next step.
    #[prost(enumeration = "RangeErrorReason", tag = "1")]
    pub reason: i32,
    /// The last known lease.
    #[prost(message, optional, boxed, tag = "2")]
    pub lease: Option<Box<Lease>>,
    /// Node of the Raft leader, or zero when unknown.
    #[prost(uint64, tag = "3")]
    pub leader_node: u64,
    /// Known descriptors around the requested key.
    #[prost(message, repeated, tag = "4")]
    pub descriptors: Vec<RangeDescriptor>,
    /// A human-readable description.
    #[prost(string, tag = "5")]
    pub message: String,
    /// With [`RangeErrorReason::Damaged`], the first lost key that the request reached.
    #[prost(message, optional, boxed, tag = "230")]
    pub lost: Option<Box<KeySpan>>,
}

/// The refusal of a request that could not read the engine.
impl From<&EngineError> for RangeError {
    fn from(error: &EngineError) -> Self {
        let lost = match error {
            EngineError::Lost(key) => keys::decode_engine_key(key)
                .map(|(start, _)| Box::new(KeySpan { end: keys::successor(&start), start })),
            _ => None,
        };
        let reason =
            lost.as_ref().map_or(RangeErrorReason::Unavailable, |_| RangeErrorReason::Damaged);
        RangeError {
            reason: reason as i32,
            message: error.to_string(),
            lost,
            ..RangeError::default()
        }
    }
}

/// Refusal reasons, by the caller's next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum RangeErrorReason {
    /// Certainly not executed. Try again after a pause, here or elsewhere.
    Unavailable = 0,
    /// Certainly not executed. Ask the lease holder or leader named.
    NotLeaseHolder = 1,
    /// Certainly not executed. The range is not here, or does not cover the keys: look it up again.
    WrongRange = 2,
    /// It may have been executed.
    Unknown = 3,
    /// Certainly not executed, and no other node will do it either.
    Invalid = 4,
    /// Certainly not executed: the read is at or below the GC threshold.
    BelowFloor = 5,
    /// Certainly not executed: the replica has lost the data. Another may be about to take over.
    Damaged = 6,
}
