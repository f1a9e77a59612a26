//! The replicated command: what an entry of a range's Raft log says.
//!
//! An entry is a version byte and a protobuf [`Command`]. A kind of command is a file below and a line in the list at
//! `commands!`: the file says what the command holds, which keys it is about, what it is checked against, and what it does.
//! Tags are never reused. A kind that a node does not
//! know stops the node, because skipping it would make its copy differ from the others'.
//!
//! What a command does beyond the engine is a [`SideEffects`]: whoever applies commands carries those out, and knows no
//! kinds.

mod batch;
mod checksum;
mod commit_merge;
mod directory;
mod floor;
mod freeze;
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

/// Bytes of an encoded command at most, with a mebibyte and more to spare in the largest message that nodes send to each
/// other: what could not be sent must not get into the log, because everything behind it would wait for it for ever.
pub const MAX_COMMAND_BYTES: usize = 16 << 20;

/// What all kinds of commands have. The functions are pure: of the command and of replicated state alone.
trait Kind {
    /// What the command holds.
    type Body;

    /// The command names the lease that it replaces, and is checked against nothing else that proposals are: no sequence,
    /// no index, no floor.
    const REPLACES_LEASE: bool = false;

    /// The command makes Raft's configuration another one: its entry is of Raft's kind for that.
    const CHANGES_MEMBERS: bool = false;

    /// A range in use has such commands all the time, and they neither read the lease's end nor change on whom it may rest.
    const IS_ROUTINE: bool = false;

    /// The lowest and the highest of the user keys that it is about, if it is about keys.
    fn span(_body: &Self::Body) -> Option<(Bytes, Bytes)> {
        None
    }

    /// May it be applied? Beside what every proposal is checked against.
    fn check(_body: &Self::Body, _state: &RangeState) -> Result<(), Rejection> {
        Ok(())
    }

    /// Changes the state, and adds to the engine's batch what that means there.
    ///
    /// # Errors
    /// [`EngineError::Corrupt`] when it makes no sense on this range: the node must stop.
    fn apply(
        body: Self::Body,
        state: &mut RangeState,
        batch: &mut EngineBatch,
    ) -> Result<SideEffects, EngineError>;
}

/// What applying a command did beyond the engine, for those who wait or listen.
#[derive(Debug, Default, PartialEq)]
pub struct SideEffects {
    /// A lease began or was extended.
    pub lease: Option<LeaseReplaced>,
    /// A range has come into being beside this one.
    pub created: Option<Box<RangeState>>,
    /// A range beside this one is no more: this one has its keys, once it has [`RangeState::absorb`]ed it.
    pub taken: Option<Box<Taken>>,
    /// The range has other members than before.
    pub members: bool,
    /// The log up to this index is no longer needed.
    pub truncate: Option<u64>,
    /// What the range holds now is to be compared.
    pub is_compared: bool,
    /// What the proposer is told: the first of the ids that it has allocated, or where the replicas are compared.
    pub value: u64,
}

/// A range that is no more.
#[derive(Clone, Debug, PartialEq)]
pub struct Taken {
    /// As it was.
    pub right: RangeDescriptor,
    /// Whoever has applied its log up to this lease index has all of its keys.
    pub lease_index: u64,
}

/// The current lease is another than before, or a longer one.
#[derive(Clone, Debug, PartialEq)]
pub struct LeaseReplaced {
    /// What was current before, if anything ever was.
    pub previous: Option<Lease>,
    /// What its holder has served, if it was handed over.
    pub summary: Option<ReadSummary>,
}

/// Declares the command, its kinds, and who answers for each.
macro_rules! commands {
    (tags $tags:tt; $($(#[$doc:meta])* $form:ident($tag:tt) $name:ident($body:ty) by $kind:ty;)+) => {
        /// One replicated command with what its application is checked against.
        #[derive(Clone, PartialEq, prost::Message)]
        pub struct Command {
            /// Sequence of the lease it was proposed under. Lease commands name their previous lease instead.
            #[prost(uint64, tag = "1")]
            pub lease_sequence: u64,
            /// Greater than every index applied before, or the command is a repetition. Zero for lease commands.
            #[prost(uint64, tag = "2")]
            pub max_lease_index: u64,
            /// Highest timestamp written; must be above the range's floor.
            #[prost(fixed64, tag = "3")]
            pub write_ts: u64,
            /// Nothing proposed after it is written at or below this timestamp, nor is what it writes itself.
            #[prost(fixed64, tag = "15")]
            pub closed_ts: u64,
            /// What to do.
            #[prost(oneof = "CommandKind", tags = $tags)]
            pub kind: Option<CommandKind>,
        }

        /// The kinds of commands.
        #[derive(Clone, PartialEq, prost::Oneof)]
        pub enum CommandKind {
            $($(#[$doc])* #[prost($form, tag = $tag)] $name($body),)+
        }

        impl CommandKind {
            /// What it is called.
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

            /// True iff it may be proposed under a lease that lasts longer than the log says.
            pub fn is_routine(&self) -> bool {
                match self { $(Self::$name(_) => <$kind as Kind>::IS_ROUTINE,)+ }
            }

            /// True iff it changes who votes, or learns.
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
    /// Writes at or below a timestamp are refused from now on. Never goes down.
    fixed64("8") SetFloor(u64) by floor::SetFloor;
    /// On the meta range: what a range says of itself.
    message("9") DirectoryUpsert(RangeDescriptor) by directory::DirectoryUpsert;
    /// On the meta range: takes this many fresh ids.
    uint64("10") AllocateIds(u64) by ids::AllocateIds;
    /// The range's next descriptor, with other members.
    message("11") ChangeReplicas(RangeDescriptor) by replicas::ChangeReplicas;
    /// The replicas are compared as of here.
    message("12") Checksum(Checksum) by Checksum;
    /// The range is of another size than was believed.
    message("13") Recount(Recount) by Recount;
    /// On the meta range: a node as it is from now on.
    message("14") ChangeNode(NodeDescriptor) by node::ChangeNode;
    /// The range is to take its right neighbour.
    message("16") PrepareMerge(PrepareMerge) by PrepareMerge;
    /// The range is to be taken by its left neighbour: nothing is applied any more.
    message("17") Freeze(Freeze) by Freeze;
    /// The range has its right neighbour's keys from here on.
    message("18") CommitMerge(CommitMerge) by CommitMerge;
    /// The range does not take its right neighbour.
    message("19") RollbackMerge(RollbackMerge) by RollbackMerge;
}

impl Command {
    /// True iff it changes who votes, or learns.
    pub fn changes_members(&self) -> bool {
        self.kind.as_ref().is_some_and(CommandKind::changes_members)
    }

    /// The bytes of a log entry.
    pub fn to_entry_data(&self) -> Bytes {
        let mut out = Vec::with_capacity(1 + self.encoded_len());
        out.push(VERSION);
        self.encode(&mut out).expect("the buffer grows");
        out.into()
    }

    /// True iff a log entry is a [`Batch`]. What that holds is not read.
    pub fn is_batch(data: &Bytes) -> bool {
        #[derive(Message)]
        struct Glimpse {
            #[prost(bytes = "bytes", optional, tag = "4")]
            batch: Option<Bytes>,
        }
        data.first() == Some(&VERSION)
            && Glimpse::decode(data.slice(1..)).is_ok_and(|glimpse| glimpse.batch.is_some())
    }

    /// Reads a log entry. `None` means that it was written by a newer version or is damaged: either way this
    /// node cannot go on with the range. Keys and values share the entry's buffer.
    pub fn from_entry_data(data: &Bytes) -> Option<Command> {
        if data.first() != Some(&VERSION) {
            return None;
        }
        Command::decode(data.slice(1..)).ok().filter(|command| command.kind.is_some())
    }
}
