//! Events for the simulator's observer, which checks the protocol rules across all nodes.
//!
//! An event reports what a node did or what it would allow. It never says that a rule holds: the
//! observer decides that from its own model. A real node has no observer and builds no events.

use std::any::Any;

use raft::eraftpb::Entry;

use crate::clock::Timestamp;
use crate::ids::RangeId;
use crate::range::command::Command;
use crate::range::lease::Lease;
use crate::range::state::RangeState;
use crate::version::ClusterVersion;

/// Receives the events of one process.
pub trait Observer: Send + Sync {
    /// Called synchronously at the step that `event` describes.
    fn observe(&self, event: Event<'_>);
}

/// A protocol step.
pub enum Event<'a> {
    /// The store was opened.
    Opened {
        /// The number by which leases name this process.
        incarnation: u64,
    },
    /// A replica applied a log entry.
    Applied {
        /// The entry.
        entry: &'a Entry,
        /// The replica's state after it.
        state: &'a RangeState,
        /// False if the state machine rejected the command.
        is_accepted: bool,
    },
    /// A replica admitted an evaluation under its lease.
    Admitted(Admission<'a>),
    /// An evaluation proposed a write.
    Proposed(WriteId),
    /// The proposer was told that the write takes effect.
    Acknowledged(WriteId),
    /// The proposer was told that the write never takes effect.
    Refused(WriteId),
    /// A replica served a read at a closed timestamp, without a lease.
    ReadClosed {
        /// The range.
        range: RangeId,
        /// The replica's applied index.
        index: u64,
        /// The read timestamp.
        ts: Timestamp,
    },
    /// A lease holder finished waiting for evaluations before a lease transfer or a freeze.
    Drained(RangeId),
    /// A leader stopped ticking its group.
    FellAsleep(RangeId),
    /// The node opened the gates of a new cluster version.
    VersionActivated(ClusterVersion),
    /// A consistency check found the difference that the text describes.
    Differed(&'a str),
    /// A command could not copy the value under this engine key, which is not known to be lost.
    CopyDiffered(&'a [u8]),
    /// A damaged replica installed a snapshot.
    Refilled(RangeId),
    /// A periodic report on each replica.
    Status(ReplicaStatus),
    /// An event of the layer above, whose types this crate does not know.
    Upper(&'a dyn Any),
}

/// Identifies a proposed write. Retries and concurrent writes of one transaction may share an id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteId {
    /// The range.
    pub range: RangeId,
    lease_sequence: u64,
    ts: u64,
}

impl WriteId {
    /// The id of a command in a range's log.
    pub fn of(range: RangeId, command: &Command) -> Self {
        WriteId { range, lease_sequence: command.lease_sequence, ts: command.write_ts }
    }
}

/// The terms on which an evaluation was admitted.
pub struct Admission<'a> {
    /// The range.
    pub range: RangeId,
    /// The replica's applied index.
    pub index: u64,
    /// The lease, with the expiration that the holder relies on.
    pub lease: &'a Lease,
    /// The half-open span of keys.
    pub span: (&'a [u8], &'a [u8]),
    /// The highest timestamp that the evaluation acts on.
    pub ts: Timestamp,
    /// The holder's clock.
    pub now: Timestamp,
    /// The lowest timestamp that the evaluation may write; zero for a read.
    pub min_write_ts: Timestamp,
    /// The holder would move any write above this timestamp.
    pub closed: Timestamp,
}

/// What a replica would serve if it were asked now.
pub struct ReplicaStatus {
    /// The range.
    pub range: RangeId,
    /// The replica's applied index.
    pub index: u64,
    /// The expiration that it relies on, if it holds the lease and has not revoked it.
    pub lease_end: Option<Timestamp>,
    /// It would serve reads up to this timestamp without a lease.
    pub readable_through: Timestamp,
    /// As [`Admission::closed`].
    pub closed: Timestamp,
    /// It leads the range and does not tick.
    pub is_quiesced: bool,
}
