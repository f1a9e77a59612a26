//! Messages between nodes, as protobuf. Fields are only ever added; tags are never reused.
//!
//! raft-rs's own protobuf 2 messages never cross the network, because their decoder recurses without a bound
//! on hostile input: [`RaftMessage`] carries the same content, and `crate::raft::wire` converts.

mod health;

use ::raft::eraftpb::MessageType;
use bytes::Bytes;
use protobuf::ProtobufEnum;

pub use self::health::{Obstacles, ProgressAnswer, ProgressRequest, ReplicaProgress};
use crate::range::descriptor::RangeDescriptor;
use crate::range::lease::Lease;
use crate::range::members::Place;
use crate::range::nodes::NodeDescriptor;

/// Bytes of an encoded message at most, of whatever kind. Transports send anything up to it, in both worlds, and nothing
/// beyond it. Whoever makes messages keeps them below: commands by [`crate::range::command::MAX_COMMAND_BYTES`], requests
/// and answers by their own bounds.
pub const MAX_MESSAGE_BYTES: usize = (32 << 20) - 1024;

// One entry and what a Raft message says besides it.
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
    /// Its store.
    #[prost(uint64, tag = "17")]
    pub from_store: u64,
    /// Node of the receiving replica.
    #[prost(uint64, tag = "18")]
    pub to_node: u64,
    /// Its store.
    #[prost(uint64, tag = "19")]
    pub to_store: u64,
    /// The range's first key, in appends to a replica of which the leader does not know what it has: that one may have
    /// nothing yet, and the range that it comes from may be with it.
    #[prost(bytes = "bytes", tag = "20")]
    pub start_key: Bytes,
    /// In messages of leaders that call or have called, and in the answers of whoever is pledged.
    #[prost(message, optional, tag = "21")]
    pub pledge: Option<Pledge>,
    /// With a vote, the request for one, or the end of a call: until when the sender has relied on others, or a former leader may rely on it.
    /// A timestamp.
    #[prost(fixed64, tag = "22")]
    pub promised: u64,
}

/// What a leader says of its calls, and whoever is pledged by one: see `store::support`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Pledge {
    /// The number of a call, in the leader's term.
    #[prost(uint64, tag = "1")]
    pub call: u64,
    /// This one and all before it are over.
    #[prost(bool, tag = "2")]
    pub is_over: bool,
    /// In an answer: the number of the support for the leader's node by which the replica is pledged.
    #[prost(fixed64, tag = "3")]
    pub support: u64,
}

impl RaftMessage {
    /// True iff it brings a part of a log, or says how far one is committed: such messages of a group are worth most in the
    /// order in which they were sent. All others (heartbeats, votes, acknowledgements) are small and pass them.
    pub fn is_append(&self) -> bool {
        self.kind == MessageType::MsgAppend.value()
    }

    /// True iff only a leader says it.
    pub fn is_leaders(&self) -> bool {
        self.is_append() || self.kind == MessageType::MsgHeartbeat.value()
    }

    /// True iff it asks for a vote.
    pub fn is_candidates(&self) -> bool {
        use MessageType::{MsgRequestPreVote, MsgRequestVote};
        [MsgRequestPreVote, MsgRequestVote].iter().any(|kind| kind.value() == self.kind)
    }

    /// True iff it answers something.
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

    /// True iff it says that a replica needs a snapshot: its leader has cut off what that lacks. It crosses no network;
    /// `crate::store` sends the snapshot itself.
    pub fn is_snapshot(&self) -> bool {
        self.kind == MessageType::MsgSnapshot.value()
    }

    /// True iff a leader or a candidate says it of its own accord: by such a message a replica may learn that it exists.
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
    /// The command of an entry that changes members, whose data are Raft's; empty otherwise.
    #[prost(bytes = "bytes", tag = "5")]
    pub context: Bytes,
}

/// A request to another node (or to the own one).
#[derive(Clone, PartialEq, prost::Message)]
pub struct RpcRequest {
    /// What is asked for. A request without a body comes from a newer version and is refused.
    #[prost(
        oneof = "RequestBody",
        tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 20, 21, 25, 26, 27, 28, 30, 31, 32, 33, 40, 41, 50"
    )]
    pub body: Option<RequestBody>,
}

/// The kinds of requests.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum RequestBody {
    /// To the lease holder of a range: evaluate a batch.
    #[prost(message, tag = "1")]
    Range(RangeRequest),
    /// To the lease holder of the meta range: which ranges hold the keys from here on?
    #[prost(message, tag = "2")]
    DirectoryLookup(DirectoryLookup),
    /// To the lease holder of the meta range: this is what a range says of itself.
    #[prost(message, tag = "3")]
    DirectoryUpsert(RangeDescriptor),
    /// To the lease holder of the meta range: hand out fresh range ids.
    #[prost(message, tag = "4")]
    AllocateIds(AllocateIds),
    /// To the lease holder of the range that holds the key: split there.
    #[prost(message, tag = "5")]
    Split(SplitRequest),
    /// To a replica of this range: would it take the lease?
    #[prost(uint64, tag = "6")]
    LeaseOffer(u64),
    /// To the store of a replica: a part of the snapshot that it needs.
    #[prost(message, tag = "7")]
    Snapshot(SnapshotPart),
    /// To the lease holder of this range: what is it now?
    #[prost(uint64, tag = "8")]
    Describe(u64),
    /// To the lease holder of a range: move its replicas.
    #[prost(message, tag = "9")]
    MoveReplicas(MoveReplicas),
    /// To the lease holder of this range: how is it?
    #[prost(uint64, tag = "20")]
    Status(u64),
    /// To the lease holder of the meta range: about the cluster's nodes.
    #[prost(message, tag = "21")]
    Nodes(NodesRequest),
    /// To a node with replicas of ranges on which nothing happens: what their lease holder, who sends it, has closed there.
    #[prost(message, tag = "25")]
    Closed(ClosedTimestamps),
    /// To the lease holder of a range: give the lease to another.
    #[prost(message, tag = "30")]
    GiveLease(GiveLease),
    /// To a node with which the sender shares ranges: until when is it supported?
    #[prost(message, tag = "26")]
    Support(SupportRequest),
    /// To a node with a replica: what does it hold? The lease holder compares.
    #[prost(message, tag = "27")]
    Digest(DigestRequest),
    /// To a node with a replica: that holds something else than a majority.
    #[prost(message, tag = "28")]
    Differs(Differs),
    /// To the lease holder of this range: take the right neighbour's keys.
    #[prost(uint64, tag = "31")]
    Merge(u64),
    /// To a node with a replica of this range: how much of its log is applied, and durable then?
    #[prost(uint64, tag = "32")]
    MakeDurable(u64),
    /// To any node: ask another one, which the sender cannot reach.
    #[prost(message, tag = "33")]
    Relay(Relay),
    /// To any node: report for the commit horizon.
    #[prost(message, tag = "50")]
    Horizon(()),
    /// To the gateway of a SQL session: cancel its statement. The node answers this, not kv.
    #[prost(message, tag = "40")]
    Cancel(CancelRequest),
    /// To any node: how far have its replicas applied their logs?
    #[prost(message, tag = "41")]
    Progress(ProgressRequest),
}

impl RpcRequest {
    /// True iff it brings much, and nobody waits for it: it must not stand before what somebody waits for.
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

/// A request that is to be passed on: see `router::detour`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Relay {
    /// Whom it is for.
    #[prost(uint64, tag = "1")]
    pub node_id: u64,
    /// An encoded [`RpcRequest`].
    #[prost(bytes = "bytes", tag = "2")]
    pub request: Bytes,
}

/// A node asks for support: leases of ranges that sleep rest on it.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct SupportRequest {
    /// Of the sender's life.
    #[prost(fixed64, tag = "1")]
    pub incarnation: u64,
    /// Until when, by its clock.
    #[prost(fixed64, tag = "2")]
    pub until: u64,
}

/// A node supports another.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct SupportAnswer {
    /// Another one after each break.
    #[prost(fixed64, tag = "1")]
    pub number: u64,
    /// Until when, at least as long as was asked for.
    #[prost(fixed64, tag = "2")]
    pub until: u64,
}

/// Asks for the digest of some of a replica's entries.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DigestRequest {
    /// The range.
    #[prost(uint64, tag = "1")]
    pub range_id: u64,
    /// As of the entry of its log with this index, which says that the replicas are compared.
    #[prost(uint64, tag = "2")]
    pub index: u64,
    /// First engine key.
    #[prost(bytes = "bytes", tag = "3")]
    pub from: Bytes,
    /// End engine key, exclusive.
    #[prost(bytes = "bytes", tag = "4")]
    pub to: Bytes,
}

/// What a replica holds.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DigestAnswer {
    /// CRC-32 of the entries, each with the lengths of its key and value (8 bytes, big-endian) before them.
    #[prost(fixed32, tag = "1")]
    pub digest: u32,
    /// The first of their engine keys; empty if there is none.
    #[prost(bytes = "bytes", tag = "2")]
    pub first: Bytes,
}

/// A replica holds something else than a majority of the others.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Differs {
    /// The range.
    #[prost(uint64, tag = "1")]
    pub range_id: u64,
    /// As of the entry of its log with this index.
    #[prost(uint64, tag = "2")]
    pub index: u64,
    /// What differs, for people.
    #[prost(string, tag = "3")]
    pub what: String,
}

/// What a lease holder has closed on ranges on which nothing happens. Says what has changed since the message before.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ClosedTimestamps {
    /// Of the sender's life.
    #[prost(fixed64, tag = "1")]
    pub incarnation: u64,
    /// The message's number among those to this node: one more than that of the message before.
    #[prost(uint64, tag = "2")]
    pub number: u64,
    /// What was said before is void.
    #[prost(bool, tag = "3")]
    pub begins: bool,
    /// On all ranges that are quiet, nothing is written at or below it behind the ends of their logs.
    #[prost(fixed64, tag = "4")]
    pub closed_ts: u64,
    /// Ranges that have become quiet, or whose logs have other ends.
    #[prost(message, repeated, tag = "5")]
    pub quiet: Vec<QuietRange>,
    /// Ranges of which that is no longer said.
    #[prost(uint64, repeated, tag = "6")]
    pub busy: Vec<u64>,
}

/// A range on which nothing happens, and where its log ends.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct QuietRange {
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

/// A part of a snapshot of a range for one replica. Parts come one after the other: the next one when this is answered.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotPart {
    /// A random number of the whole snapshot.
    #[prost(fixed64, tag = "1")]
    pub snapshot: u64,
    /// The range.
    #[prost(uint64, tag = "2")]
    pub range_id: u64,
    /// The replica that needs it.
    #[prost(uint64, tag = "3")]
    pub replica_id: u64,
    /// Its store.
    #[prost(uint64, tag = "4")]
    pub store_id: u64,
    /// The part's number, from zero.
    #[prost(uint32, tag = "5")]
    pub number: u32,
    /// CRC-32 of the entries.
    #[prost(fixed32, tag = "6")]
    pub checksum: u32,
    /// Entries of the engine, as `crate::range::snapshot` says.
    #[prost(bytes = "bytes", tag = "7")]
    pub entries: Bytes,
    /// In the first part.
    #[prost(message, optional, tag = "8")]
    pub head: Option<SnapshotHead>,
    /// There are no more. The answer says whether the replica has it now.
    #[prost(bool, tag = "9")]
    pub is_last: bool,
}

/// What a snapshot is of.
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
}

/// Asks that a range has one replica at each of these places, and no others. Repeatable.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MoveReplicas {
    /// The addressed range.
    #[prost(uint64, tag = "1")]
    pub range_id: u64,
    /// Where its replicas are to be; one at least.
    #[prost(message, repeated, tag = "2")]
    pub places: Vec<Place>,
}

/// Asks a lease holder to give its lease away. Repeatable.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct GiveLease {
    /// The addressed range.
    #[prost(uint64, tag = "1")]
    pub range_id: u64,
    /// The node with the replica that is to have it.
    #[prost(uint64, tag = "2")]
    pub node_id: u64,
}

/// Says something about a node, or only asks who there is. Repeatable.
#[derive(Clone, PartialEq, prost::Message)]
pub struct NodesRequest {
    /// Whoever gets it asks the lease holder of the meta range, wherever that is.
    #[prost(bool, tag = "1")]
    pub pass_on: bool,
    /// The last change of nodes that the asker knows; zero for none.
    #[prost(uint64, tag = "2")]
    pub known_revision: u64,
    /// The answer is to say how the nodes are, too.
    #[prost(bool, tag = "3")]
    pub with_reports: bool,
    /// What is said or wanted; nothing if it only asks.
    #[prost(oneof = "NodeWish", tags = "4, 5, 6, 7, 8, 9")]
    pub wish: Option<NodeWish>,
}

/// What is said of a node, or wanted of it.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum NodeWish {
    /// By a node, of itself, again and again: it is there.
    #[prost(message, tag = "4")]
    Report(NodeReport),
    /// By an empty store: it wants to be a node. Its number is zero; the answer says which it has.
    #[prost(message, tag = "5")]
    Join(NodeReport),
    /// By an operator: whether a node stays.
    #[prost(message, tag = "6")]
    Stand(NodeStanding),
    /// By an operator: this node is to give its leases to others, and take none until it is started again.
    #[prost(uint64, tag = "7")]
    Drain(u64),
    /// By an operator: what prevents stopping this node?
    #[prost(uint64, tag = "8")]
    CheckStop(u64),
    /// By an operator: what prevents moving the replicas off this node?
    #[prost(uint64, tag = "9")]
    CheckRemoval(u64),
}

/// What a node says of itself.
#[derive(Clone, PartialEq, prost::Message)]
pub struct NodeReport {
    /// Its number.
    #[prost(uint64, tag = "1")]
    pub node_id: u64,
    /// Drawn when its store was created.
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
    /// Where it is: a `crate::placement::Locality`.
    #[prost(string, tag = "9")]
    pub locality: String,
    /// How those of the ranges are that it serves of which there is something new to say; or some of them.
    #[prost(message, repeated, tag = "10")]
    pub served: Vec<ServedRange>,
    /// How much room it has on its disk.
    #[prost(enumeration = "crate::range::nodes::Room", tag = "11")]
    pub room: i32,
}

/// How a range is, as its lease holder says.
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
    /// Of these, those that other nodes have asked.
    #[prost(uint64, tag = "4")]
    pub foreign: u64,
    /// Of the lease under which it is served.
    #[prost(uint64, tag = "5")]
    pub sequence: u64,
}

/// Whether a node is to stay.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct NodeStanding {
    /// The node.
    #[prost(uint64, tag = "1")]
    pub node_id: u64,
    /// How it stands from now on: a `crate::range::nodes::Standing`.
    #[prost(int32, tag = "2")]
    pub standing: i32,
}

/// The answer to a [`NodesRequest`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct NodesAnswer {
    /// The nodes that have changed since what the asker knows.
    #[prost(message, repeated, tag = "1")]
    pub nodes: Vec<NodeDescriptor>,
    /// What they have last said of themselves, if that was asked for: of those that were heard since the meta range's lease has
    /// this holder. How many replicas they have is said by the directory, of all.
    #[prost(message, repeated, tag = "2")]
    pub reports: Vec<NodeReport>,
    /// The number of whoever wanted to join.
    #[prost(uint64, tag = "3")]
    pub joined_as: u64,
    /// Another number than before, and nothing is remembered of earlier reports.
    #[prost(fixed64, tag = "4")]
    pub census: u64,
    /// With reports: the nodes whose report is overdue and that did not answer a probe.
    #[prost(uint64, repeated, tag = "5")]
    pub suspects: Vec<u64>,
    /// The result of [`NodeWish::CheckStop`] or [`NodeWish::CheckRemoval`].
    #[prost(message, optional, tag = "6")]
    pub obstacles: Option<Obstacles>,
}

/// The answer to an [`RpcRequest`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct RpcResponse {
    /// What came of it. No body comes from a later version, and then nobody knows.
    #[prost(oneof = "ResponseBody", tags = "1, 2, 3, 4, 5, 20, 21, 26, 27, 32, 33, 41, 50")]
    pub body: Option<ResponseBody>,
}

/// The kinds of answers.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum ResponseBody {
    /// The transaction layer's encoded response.
    #[prost(bytes = "bytes", tag = "1")]
    Payload(Bytes),
    /// Directory entries, in key order; also the answer to a split: both sides. None: it is done.
    #[prost(message, tag = "2")]
    Descriptors(Descriptors),
    /// First of the allocated ids.
    #[prost(uint64, tag = "3")]
    FirstId(u64),
    /// It was not done, or nobody knows.
    #[prost(message, tag = "4")]
    Refused(Refusal),
    /// It would take the lease.
    #[prost(message, tag = "5")]
    LeaseTaker(LeaseTaker),
    /// How a range is.
    #[prost(message, tag = "20")]
    Status(RangeStatus),
    /// Who there is.
    #[prost(message, tag = "21")]
    Nodes(NodesAnswer),
    /// The node that asked is supported.
    #[prost(message, tag = "26")]
    Support(SupportAnswer),
    /// What a replica holds.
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
}

/// A node's part of the commit horizon: see `store::horizon`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct HorizonReport {
    /// A timestamp at or above every write that the node has proposed.
    #[prost(fixed64, tag = "1")]
    pub latest: u64,
    /// The nodes that it has heard from recently.
    #[prost(uint64, repeated, tag = "2")]
    pub heard: Vec<u64>,
    /// The other nodes that it knows of.
    #[prost(uint64, repeated, tag = "3")]
    pub unheard: Vec<u64>,
    /// The largest number of nodes that is a minority of every range, if known.
    #[prost(uint64, optional, tag = "4")]
    pub tolerated: Option<u64>,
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
}

/// A replica that would take its range's lease.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct LeaseTaker {
    /// Of its process's life. No other life may have the lease.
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

/// Why a node did not do what it was asked.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Refusal {
    /// The reason, which says what the caller should do.
    #[prost(enumeration = "RefusalReason", tag = "1")]
    pub reason: i32,
    /// Who may hold the lease, if known.
    #[prost(message, optional, tag = "2")]
    pub lease: Option<Lease>,
    /// Node of the Raft leader, or zero when unknown.
    #[prost(uint64, tag = "3")]
    pub leader_node: u64,
    /// What this node knows of the ranges around the addressed key.
    #[prost(message, repeated, tag = "4")]
    pub descriptors: Vec<RangeDescriptor>,
    /// For people.
    #[prost(string, tag = "5")]
    pub message: String,
}

/// What a caller does after a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum RefusalReason {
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
    /// Certainly not executed: what was to be read is below the range's floor.
    BelowFloor = 5,
}
