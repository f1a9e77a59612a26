//! A node's store: its replicas and the loops that run them.
//!
//! ```text
//!  messages, proposals, ticks ─▶ turn ─▶ messages
//!                                 ├─▶ Raft log ─▶ one sync for all groups, here or by the writer
//!                                 ├─▶ small commits ─────────────────▶ engine ─▶ proposers
//!                                 └─▶ other entries ─▶ apply loop ─▶ engine ─▶ observer, proposers
//! ```
//!
//! - The [`core`] is sans-I/O: it turns inputs and time into effects.
//! - The *consensus loop* ([`driver`]) executes effects; a thread that brings an input may do so
//!   itself. The commits of a crowd share a turn ([`gathering`]). A turn does not wait for an engine
//!   that is behind: excess entries stay in the log ([`backpressure`]). A leader does not wait for
//!   its own log either ([`writer`]). Appends that the quorum does not need are batched
//!   ([`append_batching`]).
//! - A turn applies small commits to the engine. The *apply loop* ([`apply`]) applies large entries,
//!   changes of ranges, followers' batches and snapshots.
//! - The *sync loop* ([`sync`]) syncs the engine periodically and reports durable indexes to the
//!   log.
//! - Leases are transferred when draining ([`lease_transfer`]) or to follow the workload
//!   ([`follow_workload`]).
//! - Closed timestamps let any replica serve historical reads ([`closed_ts`]).
//! - A [`scrub`] verifies files and compares replicas ([`consistency`]). A bad block costs only its
//!   span ([`damage`]), until a [`repair`] and refill, or an [`accepted_loss`].
//! - Store liveness sustains leases and lets idle ranges quiesce ([`store_liveness`]).
//! - A durable [`clock_bound`] protects against clocks that are behind after a restart.
//! - In a [`large_cluster`], a node watches only some of its peers.
//! - Readers ask all nodes for the commit [`horizon`] to end their uncertainty.
//! - A replica that needs truncated entries receives a [`snapshot`].
//! - [`merges`] combines adjacent ranges, leaving merge tombstones ([`merge_tombstone`]).
//! - [`removal`] destroys removed replicas, and [`reclaim`] frees disk space.
//! - Old log files are deleted by [`purge`]; a damaged log is replaced by [`log_repair`], or
//!   restarted by [`log_reset`].
//! - After a lost majority, [`salvage`] reads the surviving stores and their [`closed_record`].
//! - Peers refuse an outdated copy of a store by its [`stamps`].
//! - The store records the cluster [`versions`] that a binary must support to open it.
//! - A nearly full disk ([`disk_reserve`]) or [`slowness`] is a [`sickness`], which ends in the
//!   [`shedding`] of leases. Before that, a replica's compaction backlog slows writers ([`pacing`]).
//! - [`StoreHandle`] provides [`crate::api::Ranges`] to the transaction server, and administration
//!   to the node.
//!
//! Invariants:
//!
//! - KV-STORE-1. A command is applied and acknowledged only after commit. It is acknowledged before
//!   local application only if that cannot fail (CORE-5).
//! - KV-STORE-2. The observer receives an event before the resulting state is published and served.
//! - KV-STORE-3. Apart from such a block, any failed log or engine operation ([`fail_stop`]) or
//!   disk stall ([`stall`]) stops the store's loops and all serving. [`StoreHandle::failure`]
//!   reports the cause.

mod accepted_loss;
mod append_batching;
pub(crate) mod apply;
mod backpressure;
mod clock_bound;
mod closed_record;
mod closed_ts;
mod consistency;
mod copies;
pub(crate) mod core;
mod damage;
mod disk_reserve;
pub(crate) mod driver;
mod fail_stop;
mod follow_workload;
mod gathering;
mod handle;
pub(crate) mod horizon;
mod install_note;
pub(crate) mod large_cluster;
mod lease_transfer;
mod log_repair;
mod log_reset;
mod merge_tombstone;
mod merges;
mod mirror;
mod moves;
mod open;
mod pacing;
pub(crate) mod proposal;
mod purge;
mod readable;
mod reclaim;
mod removal;
mod repair;
mod replica_view;
pub mod salvage;
mod scanner;
mod scrub;
mod shared;
mod shedding;
mod sickness;
mod slowness;
mod snapshot;
mod stall;
mod stamps;
pub mod stats;
mod store_liveness;
mod sync;
#[cfg(test)]
mod threads;
mod truncation;
mod tuner;
mod versions;
pub(crate) mod writer;

use std::time::Duration;

use crate::tuning::LoadSplit;

pub use backpressure::QueuedBytes;
pub use consistency::Difference;
pub(crate) use handle::Counts;
pub use handle::StoreHandle;
pub use lease_transfer::TransferError;
pub use log_reset::LogReset;
pub(crate) use merges::{MergeError, Pair};
pub use open::{OpenError, Store};
pub(crate) use scanner::RangeScanner;
pub use scrub::uncovered;
pub(crate) use shared::{Published, SharedRef};
pub use stall::{ENDED_AFTER, SUSPECTED_AFTER};
pub use tuner::Tuner;

/// The parts of a store, for tests that replace its loops.
#[doc(hidden)]
pub mod internals {
    pub use crate::store::apply::{Applier, ApplyTask, Work};
    pub use crate::store::closed_ts::ClosedTsSender;
    pub use crate::store::core::{Core, Effects, Input};
    pub use crate::store::driver::check_size;
    pub use crate::store::fail_stop::FailStopEngine;
    pub use crate::store::install_note::InstallNote;
    pub use crate::store::merge_tombstone::{
        load_all as load_merge_tombstones, note as note_merge_tombstone,
    };
    pub use crate::store::proposal::{Proposal, ProposalResult, Waiter};
    pub use crate::store::shared::{SnapshotRequest, Staged};
    pub use crate::store::snapshot::{OutgoingSnapshot, Stage};
    pub use crate::store::store_liveness::ask;
    pub use crate::store::sync::notify_synced;
    pub use crate::store::writer::Write;
}

/// Settings of a store, the same on every node.
#[derive(Clone, Debug)]
pub struct StoreConfig {
    /// The Raft tick. The election timeout is 10 to 20 ticks, and the heartbeat interval is 2.
    pub tick: Duration,
    /// Lease duration from the last extension. The final maximum clock offset is not served.
    pub lease_duration: Duration,
    /// Remaining time at which a lease is extended. Covers the extension's latency and the maximum
    /// offset.
    pub lease_renewal: Duration,
    /// Duration of store liveness support, requested twice a second. A dead node's leases last this
    /// long. Shorter than `lease_duration`.
    pub support_duration: Duration,
    /// A leader fortifies after this long with only batches, and quiesces after this long idle.
    pub quiesce_after: Duration,
    /// Lag of the closed timestamp. Writes of older transactions are pushed to a later timestamp.
    pub closed_lag: Duration,
    /// The base period for which a busy leader batches appends to followers that the quorum does not
    /// need. Zero disables it.
    pub append_batch_period: Duration,
    /// The longest that a commit of a crowd waits for others to share its turn.
    pub commit_window: Duration,
    /// The largest entry that a turn applies itself. The apply loop applies a larger one while its
    /// client goes on.
    pub small_entry_bytes: usize,
    /// Pause between two engine syncs.
    pub sync_interval: Duration,
    /// Log length above which the leader truncates.
    pub log_entries_max: u64,
    /// Like `log_entries_max`, in bytes.
    pub log_bytes_max: u64,
    /// What all logs together may keep beyond those limits, for replicas that are behind.
    pub log_budget_bytes: u64,
    /// Approximate size of a snapshot part.
    pub snapshot_part_bytes: usize,
    /// How fast a snapshot is sent.
    pub snapshot_bytes_per_second: u64,
    /// Interval between follow-the-workload checks.
    pub follow_interval: Duration,
    /// Bytes of versions that a range has at most; a larger one is split.
    pub range_bytes_max: u64,
    /// A range within one database may be this many times larger.
    pub segments_max: u64,
    /// Sustained requests per second above which a range splits, if they span several keys. Zero
    /// disables this.
    pub range_requests_max: u64,
    /// Further conditions for such a split.
    pub load_split: LoadSplit,
    /// Interval between checks for size- and load-based splits.
    pub split_interval: Duration,
    /// Interval between checks for merges. Zero disables them.
    pub merge_interval: Duration,
    /// Maximum requests per second on two ranges for an automatic merge.
    pub merge_requests_max: u64,
    /// How often all files are verified and the replicas of each range compared. Zero: never.
    pub check_interval: Duration,
    /// Interval at which leaseholders report descriptors to the directory.
    pub report_interval: Duration,
    /// A cluster of more nodes than this is large, and forms a [`crate::tree`] in which a node has
    /// this many children. At least 2.
    pub fan_out: usize,
}

impl StoreConfig {
    /// Returns the defaults. Elections take a second or two. A lease outlasts an election so that a
    /// returning leader keeps serving, but only slightly, because failover waits for it.
    pub fn recommended() -> Self {
        StoreConfig {
            tick: Duration::from_millis(100),
            lease_duration: Duration::from_secs(2),
            lease_renewal: Duration::from_millis(1_250),
            support_duration: Duration::from_millis(1_750),
            quiesce_after: Duration::from_secs(1),
            closed_lag: Duration::from_secs(3),
            append_batch_period: Duration::from_millis(8),
            commit_window: Duration::from_millis(2),
            small_entry_bytes: 8 << 10,
            sync_interval: Duration::from_millis(500),
            log_entries_max: 4_096,
            log_bytes_max: 16 << 20,
            log_budget_bytes: 8 << 30,
            snapshot_part_bytes: crate::range::snapshot::PART_BYTES_MAX,
            snapshot_bytes_per_second: 64 << 20,
            follow_interval: Duration::from_secs(2),
            range_bytes_max: crate::placement::SEGMENT_BYTES,
            segments_max: 64,
            range_requests_max: 2_500,
            load_split: LoadSplit::Auto,
            split_interval: Duration::from_secs(1),
            merge_interval: Duration::from_secs(10),
            merge_requests_max: 100,
            check_interval: Duration::from_secs(24 * 60 * 60),
            report_interval: Duration::from_secs(10),
            fan_out: 16,
        }
    }
}
