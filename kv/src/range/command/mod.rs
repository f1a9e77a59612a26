//! Replicated commands: the payloads of Raft log entries.
//!
//! An entry is a version byte and a protobuf [`Command`]. Each kind has a line in `commands!` and a
//! submodule that defines its body, key span, checks and effect. Tags are never reused. An unknown
//! kind stops the node, because skipping it would make replicas diverge.
//!
//! Effects outside the engine are returned as [`SideEffects`], so the apply loop is independent of
//! command kinds.

mod batch;
mod checksum;
mod commit_merge;
mod directory;
mod freeze;
mod gc_threshold;
mod ids;
mod lease;
mod node;
mod prepare_merge;
mod recount;
mod replicas;
mod rollback_merge;
mod split;
mod truncate;

use bytes::Bytes;
use prost::Message;

use crate::engine::{EngineBatch, EngineError};
use crate::range::descriptor::RangeDescriptor;
use crate::range::lease::{Lease, ReadSummary};
use crate::range::nodes::NodeDescriptor;
use crate::range::rejection::Rejection;
use crate::range::state::RangeState;

pub use batch::{Batch, MAX_BATCH_BYTES};
pub use checksum::Checksum;
pub use commit_merge::CommitMerge;
pub use freeze::Freeze;
pub use lease::LeaseChange;
pub use prepare_merge::PrepareMerge;
pub use recount::Recount;
pub use rollback_merge::RollbackMerge;
pub use split::Split;
pub use truncate::Truncate;

const VERSION: u8 = 1;

/// Maximum encoded command size, at least 1 MiB below the message size limit. An entry too large to
/// send would block the log forever.
pub const MAX_COMMAND_BYTES: usize = 16 << 20;

/// A kind of command. Its functions depend only on the command and replicated state.
trait Kind {
    /// The payload.
    type Body;

    /// The command names the lease it replaces, and skips the lease sequence, lease index and GC
    /// threshold checks.
    const REPLACES_LEASE: bool = false;

    /// The command is proposed as a Raft configuration change.
    const CHANGES_MEMBERS: bool = false;

    /// The command is frequent, and neither reads the lease expiration nor changes the lease's
    /// supporters.
    const IS_ROUTINE: bool = false;

    /// The lowest and the highest of the user keys that it is about, if it is about keys.
    fn span(_body: &Self::Body) -> Option<(Bytes, Bytes)> {
        None
    }

    /// Runs the checks specific to this kind.
    fn check(_body: &Self::Body, _state: &RangeState) -> Result<(), Rejection> {
        Ok(())
    }

    /// Updates `state` and adds the corresponding writes to `batch`.
    ///
    /// # Errors
    /// [`EngineError::Corrupt`] if the command is invalid for this range. The node must stop.
    fn apply(
        body: Self::Body,
        state: &mut RangeState,
        batch: &mut EngineBatch,
    ) -> Result<SideEffects, EngineError>;
}

/// Effects of a command outside the engine, for waiters and observers.
#[derive(Debug, Default, PartialEq)]
pub struct SideEffects {
    /// A lease began or was extended.
    pub lease: Option<LeaseReplaced>,
    /// The right range created by a split.
    pub created: Option<Box<RangeState>>,
    /// The right range of a merge, to be passed to [`RangeState::absorb`].
    pub taken: Option<Box<SubsumedRange>>,
    /// Membership changed.
    pub members: bool,
    /// The log up to this index is no longer needed.
    pub truncate: Option<u64>,
    /// A consistency check was requested at this index.
    pub is_compared: bool,
    /// A whole span was removed, so its disk space should be reclaimed soon.
    pub is_span_cleared: bool,
    /// Result for the proposer: the first allocated ID, or the index of a consistency check.
    pub value: u64,
}

/// A range subsumed by a merge.
#[derive(Clone, Debug, PartialEq)]
pub struct SubsumedRange {
    /// The range's final descriptor.
    pub right: RangeDescriptor,
    /// A replica that has applied this lease index has all of the range's data.
    pub lease_index: u64,
}

/// The lease was replaced or extended.
#[derive(Clone, Debug, PartialEq)]
pub struct LeaseReplaced {
    /// The previous lease, if any.
    pub previous: Option<Lease>,
    /// The read summary, if the lease was transferred.
    pub summary: Option<ReadSummary>,
}

/// Declares `Command`, its kinds and their implementations.
macro_rules! commands {
    (tags $tags:tt; $($(#[$doc:meta])* $form:ident($tag:tt) $name:ident($body:ty) by $kind:ty;)+) => {
        /// A replicated command with the fields checked at apply time.
        #[derive(Clone, PartialEq, prost::Message)]
        pub struct Command {
            /// Sequence of the proposer's lease. Lease commands name the previous lease instead.
            #[prost(uint64, tag = "1")]
            pub lease_sequence: u64,
            /// Replay protection: must exceed the applied lease index. Zero for lease commands.
            #[prost(uint64, tag = "2")]
            pub max_lease_index: u64,
            /// Highest timestamp written. Must be above the GC threshold.
            #[prost(fixed64, tag = "3")]
            pub write_ts: u64,
            /// Closed timestamp: neither this command nor a later one writes at or below it.
            #[prost(fixed64, tag = "15")]
            pub closed_ts: u64,
            /// The proposer did not sync the log for this batch (`store::core::unsynced`).
            #[prost(bool, tag = "20")]
            pub is_unsynced: bool,
            /// The operation.
            #[prost(oneof = "CommandKind", tags = $tags)]
            pub kind: Option<CommandKind>,
        }

        /// The kinds of commands.
        #[derive(Clone, PartialEq, prost::Oneof)]
        pub enum CommandKind {
            $($(#[$doc])* #[prost($form, tag = $tag)] $name($body),)+
        }

        impl CommandKind {
            /// Returns the name of the kind.
            pub fn name(&self) -> &'static str {
                match self { $(Self::$name(_) => stringify!($name),)+ }
            }

            /// The lowest and the highest of the user keys that it is about, if it is about keys.
            pub fn span(&self) -> Option<(Bytes, Bytes)> {
                match self { $(Self::$name(body) => <$kind as Kind>::span(body),)+ }
            }

            /// True iff it names the lease that it replaces.
            pub fn replaces_lease(&self) -> bool {
                match self { $(Self::$name(_) => <$kind as Kind>::REPLACES_LEASE,)+ }
            }

            /// Returns true if the command may be proposed under a lease extended by store
            /// liveness.
            pub fn is_routine(&self) -> bool {
                match self { $(Self::$name(_) => <$kind as Kind>::IS_ROUTINE,)+ }
            }

            /// Returns true for a membership change.
            pub fn changes_members(&self) -> bool {
                match self { $(Self::$name(_) => <$kind as Kind>::CHANGES_MEMBERS,)+ }
            }

            pub(super) fn check(&self, state: &RangeState) -> Result<(), Rejection> {
                match self { $(Self::$name(body) => <$kind as Kind>::check(body, state),)+ }
            }

            pub(super) fn apply(
                self,
                state: &mut RangeState,
                batch: &mut EngineBatch,
            ) -> Result<SideEffects, EngineError> {
                match self { $(Self::$name(body) => <$kind as Kind>::apply(body, state, batch),)+ }
            }
        }
    };
}

commands! {
    tags "4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 16, 17, 18, 19";
    /// Changes to keys of the range.
    message("4") Batch(Batch) by Batch;
    /// A new or extended lease.
    message("5") Lease(LeaseChange) by LeaseChange;
    /// Divides the range.
    message("6") Split(Split) by Split;
    /// The log up to an index is no longer needed by any replica.
    message("7") Truncate(Truncate) by Truncate;
    /// Raises the GC threshold, at or below which writes are rejected.
    fixed64("8") SetGcThreshold(u64) by gc_threshold::SetGcThreshold;
    /// Records a descriptor in the meta range's directory.
    message("9") DirectoryUpsert(RangeDescriptor) by directory::DirectoryUpsert;
    /// On the meta range: takes this many fresh ids.
    uint64("10") AllocateIds(u64) by ids::AllocateIds;
    /// The range's next descriptor, with other members.
    message("11") ChangeReplicas(RangeDescriptor) by replicas::ChangeReplicas;
    /// Starts a consistency check at this index.
    message("12") Checksum(Checksum) by Checksum;
    /// Corrects the recorded range size.
    message("13") Recount(Recount) by Recount;
    /// Updates a node descriptor in the meta range.
    message("14") ChangeNode(NodeDescriptor) by node::ChangeNode;
    /// Prepares a merge with the right neighbour.
    message("16") PrepareMerge(PrepareMerge) by PrepareMerge;
    /// Freezes the right range of a merge.
    message("17") Freeze(Freeze) by Freeze;
    /// Commits a merge with the right neighbour.
    message("18") CommitMerge(CommitMerge) by CommitMerge;
    /// Aborts a prepared merge.
    message("19") RollbackMerge(RollbackMerge) by RollbackMerge;
}

impl Command {
    /// Returns true for a membership change.
    pub fn changes_members(&self) -> bool {
        self.kind.as_ref().is_some_and(CommandKind::changes_members)
    }

    /// The bytes of a log entry.
    pub fn to_entry_data(&self) -> Bytes {
        self.to_entry_data_in(Vec::with_capacity(1 + self.encoded_len()))
    }

    /// Like [`Command::to_entry_data`], for a caller that can size the empty buffer itself.
    pub(crate) fn to_entry_data_in(&self, mut out: Vec<u8>) -> Bytes {
        out.push(VERSION);
        // `encode` would first measure every operation again.
        self.encode_raw(&mut out);
        out.into()
    }

    /// Returns true if the entry is a [`Batch`], without decoding its operations.
    pub fn is_batch(data: &Bytes) -> bool {
        #[derive(Message)]
        struct PartialCommand {
            #[prost(bytes = "bytes", optional, tag = "4")]
            batch: Option<Bytes>,
        }
        data.first() == Some(&VERSION)
            && PartialCommand::decode(data.slice(1..)).is_ok_and(|glimpse| glimpse.batch.is_some())
    }

    /// Decodes an entry, sharing its buffer. Returns `None` if it is corrupt or from a newer
    /// version, in which case this replica cannot continue.
    pub fn from_entry_data(data: &Bytes) -> Option<Command> {
        if data.first() != Some(&VERSION) {
            return None;
        }
        Command::decode(data.slice(1..)).ok().filter(|command| command.kind.is_some())
    }
}
