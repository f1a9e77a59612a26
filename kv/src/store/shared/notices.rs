//! Notices between a store's loops.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::oneshot;

use crate::ids::{RangeId, ReplicaId};
use crate::raft::Address;
use crate::range::descriptor::RangeDescriptor;
use crate::store::backpressure::Applying;
use crate::store::install_note::InstallNote;
use crate::store::shared::table::Published;

/// Notices for the core. They coalesce per range, so their size is bounded however far the core
/// lags.
#[derive(Default)]
pub struct Notices {
    /// Ranges created by splits, with their parent and initial state.
    pub(crate) created: BTreeMap<RangeId, (RangeId, Arc<Published>)>,
    /// Apply progress per range.
    pub(crate) applied: BTreeMap<RangeId, Applied>,
    /// The engine is durable through these applied indexes.
    pub durable: BTreeMap<RangeId, u64>,
    /// Snapshots that are staged whole, durably.
    pub staged: Vec<Staged>,
    /// Durably installed snapshots, or `None` for rejected ones.
    pub(crate) installed: Vec<(RangeId, Option<Installed>)>,
    /// Current descriptors fetched from leaseholders.
    pub(crate) members: Vec<RangeDescriptor>,
    /// Newly subsumed ranges.
    pub(crate) taken: Vec<RangeId>,
    /// Apply budget of their skipped entries.
    pub(crate) skipped: Applying,
    /// Durably subsumed ranges whose logs can be deleted, with their replica ID floors.
    pub(crate) ended: Vec<(RangeId, ReplicaId)>,
    /// The index and term through which damaged logs are to be truncated.
    pub(crate) cuts: BTreeMap<RangeId, (u64, u64)>,
    /// The outcomes of outgoing snapshots.
    pub sent: Vec<(RangeId, ReplicaId, bool)>,
}

/// Changes since the last engine sync began.
#[derive(Default)]
pub struct Unsynced {
    /// Number of the sync that covers them.
    pub(super) number: u64,
    /// Applied index per range.
    pub(crate) applied: BTreeMap<RangeId, u64>,
    /// Snapshots whose parts are all staged.
    pub staged: Vec<Staged>,
    /// Finished installations.
    pub installed: Vec<(RangeId, Option<Installed>)>,
    /// Subsumed ranges with their replica ID floors.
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

/// A range's apply progress since the core last read notices.
pub(crate) struct Applied {
    /// The range as it is now.
    pub(crate) state: Arc<Published>,
    /// Apply budget to release.
    pub(crate) done: Applying,
    /// The log up to this index is no longer needed.
    pub(crate) truncate: Option<u64>,
}

impl Notices {
    /// Records an applied task of size `bytes`.
    pub fn applied(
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

/// Reports a snapshot's outcome to its sender.
pub(crate) type Answer = oneshot::Sender<Result<(), String>>;

/// An installed snapshot.
pub struct Installed {
    pub(crate) state: Arc<Published>,
    /// `None` after a restart.
    pub(crate) answer: Option<Answer>,
}

/// A snapshot that is staged whole.
pub struct Staged {
    /// The range.
    pub range: RangeId,
    /// The receiving replica.
    pub replica: ReplicaId,
    /// The leader that has sent it.
    pub from: ReplicaId,
    /// What to install.
    pub note: InstallNote,
    /// Receives the result of the installation.
    pub answer: Answer,
}

/// A request to send a snapshot to a follower.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotRequest {
    /// The range.
    pub range: RangeId,
    pub(crate) from: ReplicaId,
    /// The receiving replica.
    pub to: ReplicaId,
    /// That replica's node and store.
    pub address: Address,
    /// Minimum snapshot index, so that the log can continue from it.
    pub(crate) index: u64,
    /// It takes the slot for ranges of several segments.
    pub(crate) is_large: bool,
}
