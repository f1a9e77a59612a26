//! What the loops of a store leave for each other.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::oneshot;

use crate::ids::{RangeId, ReplicaId};
use crate::raft::Address;
use crate::range::descriptor::RangeDescriptor;
use crate::store::credit::Applying;
use crate::store::install_note::InstallNote;
use crate::store::shared::table::Published;

/// What the core must know of what the other loops have done. One place a range for each: however far the core is behind,
/// that is all that there is.
#[derive(Default)]
pub(crate) struct Notices {
    /// Ranges that have come into being on this store, as they began, with the ranges of which they were a part.
    pub(crate) created: BTreeMap<RangeId, (RangeId, Arc<Published>)>,
    /// What was applied.
    pub(crate) applied: BTreeMap<RangeId, Applied>,
    /// The engine is durable through these applied indexes.
    pub(crate) durable: BTreeMap<RangeId, u64>,
    /// Snapshots that are staged whole, durably. There is one at a time.
    pub(crate) staged: Vec<Staged>,
    /// Snapshots that are in the engine in the place of what replicas had, durably; or that could not be.
    pub(crate) installed: Vec<(RangeId, Option<Installed>)>,
    /// Ranges as their lease holders say that they are.
    pub(crate) members: Vec<RangeDescriptor>,
    /// Ranges that are no more, and were here until just now: their keys are others'.
    pub(crate) taken: Vec<RangeId>,
    /// What of their entries was on its way to the engine.
    pub(crate) skipped: Applying,
    /// The engine is durable without these: their logs can go, up to the replicas with these ids.
    pub(crate) ended: Vec<(RangeId, ReplicaId)>,
    /// A snapshot was sent, or was not.
    pub(crate) sent: Option<(RangeId, ReplicaId, bool)>,
}

/// What was applied since the engine was last asked to be durable.
#[derive(Default)]
pub(crate) struct Unsynced {
    /// Which question to the engine this goes with.
    pub(super) number: u64,
    /// How far each range is.
    pub(crate) applied: BTreeMap<RangeId, u64>,
    pub(crate) staged: Vec<Staged>,
    pub(crate) installed: Vec<(RangeId, Option<Installed>)>,
    /// Ranges that are no more, with the lowest ids that replicas of them could have.
    pub(crate) ended: Vec<(RangeId, ReplicaId)>,
}

impl Unsynced {
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.applied.is_empty()
            && self.staged.is_empty()
            && self.installed.is_empty()
            && self.ended.is_empty()
    }
}

/// What the apply loop has done with a range since the core last looked.
pub(crate) struct Applied {
    /// The range as it is now.
    pub(crate) state: Arc<Published>,
    /// What is no longer on its way.
    pub(crate) done: Applying,
    /// The log up to this index is no longer needed.
    pub(crate) truncate: Option<u64>,
}

impl Notices {
    /// A task of so many bytes was applied.
    pub(crate) fn applied(
        &mut self,
        range: RangeId,
        state: &Arc<Published>,
        bytes: usize,
        truncate: Option<u64>,
    ) {
        let applied = self.applied.entry(range).or_insert_with(|| Applied {
            state: state.clone(),
            done: Applying::default(),
            truncate: None,
        });
        applied.state = state.clone();
        applied.done.add(bytes);
        applied.truncate = applied.truncate.max(truncate);
    }
}

/// Who sends a snapshot hears whether the replica has it now, or why not.
pub(crate) type Answer = oneshot::Sender<Result<(), String>>;

/// A snapshot that is in the engine, in the place of what the replica had.
pub(crate) struct Installed {
    pub(crate) state: Arc<Published>,
    /// None waits after a restart.
    pub(crate) answer: Option<Answer>,
}

/// A snapshot that is staged whole.
pub(crate) struct Staged {
    pub(crate) range: RangeId,
    pub(crate) replica: ReplicaId,
    /// The leader that has sent it.
    pub(crate) from: ReplicaId,
    pub(crate) note: InstallNote,
    pub(crate) answer: Answer,
}

/// A snapshot that a leader owes to another replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Order {
    pub(crate) range: RangeId,
    pub(crate) from: ReplicaId,
    pub(crate) to: ReplicaId,
    pub(crate) address: Address,
    /// The log begins about here: an older snapshot would not do.
    pub(crate) index: u64,
}
