//! A Raft group, built on raft-rs.
//!
//! raft-rs runs with pre-vote and check-quorum, and without proposal forwarding. This module adds
//! storage, a wire format, deterministic election timeouts and tracking of proposal outcomes.
//!
//! - KV-RAFT-1. An acknowledgement is sent only after the log write is durable. A leader may send
//!   appends earlier, but counts its own copy only once synced.
//! - KV-RAFT-2. The peer ID is the replica ID, which a range never reuses.
//! - KV-RAFT-3. A proposal is reported as rejected only if it can never apply: a higher-term entry
//!   was *committed* before its index, or a different entry at it. A local overwrite proves
//!   nothing.
//! - KV-RAFT-4. A proposer learns the outcome as soon as this replica does, unless the store stops.
//! - KV-RAFT-5. Committed entries are delivered in log order, within the apply budget. The rest
//!   stay in the log, with only their waiters in memory.
//! - KV-RAFT-6. A membership change is delivered alone. Later entries wait until it has applied and
//!   the group has the new configuration.
//! - KV-RAFT-7. A replica that persists a membership change also persists a commit index covering
//!   the previous change, which applied before this one was proposed. No replica therefore
//!   campaigns in a configuration two changes old, whose quorums may not intersect the current
//!   ones.
//! - KV-RAFT-8. After applying a membership change, a replica persists its commit index without
//!   waiting for the engine. Removed replicas soon delete their state, so the old configuration
//!   might have no quorum after a cluster-wide crash.
//!
//! HAZARD: raft-rs silently replaces a rejected membership change with an empty entry, so this
//! module checks the same conditions first.
//!
//! HAZARD: raft-rs delivers all committed entries and stops counting them as uncommitted, so this
//! module counts those that await apply budget.
//!
//! HAZARD: raft-rs draws a timeout from OS randomness on every reset, during a tick or step.
//! [`Group`] overwrites the election timeout after each such call.
//!
//! HAZARD: raft-rs's `batch_append` adds entries to a pending empty append regardless of its index.
//! The follower misplaces them and at best panics. [`wire::join_appends`] replaces that option.

mod conf;
mod contradiction;
mod entry_cache;
mod group;
mod log_size;
mod peers;
mod storage;
pub mod wire;

pub(crate) use entry_cache::EntryCacheBytes;
pub use group::{CAMPAIGN_BACKLOG_MAX, ELECTION_TICKS, ENTRY_OVERHEAD, Group};
pub(crate) use group::{Follower, FollowerState, UNCOMMITTED_BYTES_MAX, bytes_of};
pub(crate) use peers::{Address, Peers};
pub use storage::GroupStorage;
pub(crate) use storage::SnapshotGate;
