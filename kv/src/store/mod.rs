//! One node's store: all its replicas, and how requests reach them.
//!
//! ```text
//!  messages, proposals, ticks          committed entries             results, events
//!  ───────────────▶ consensus loop ───────────────────▶ apply loop ───────────────────▶ waiters, observer
//!                    │  ▲ what is written                 │  one engine batch           (shared: who leads,
//!                    ▼  │                                 ▼  a task                      leases, bounds)
//!                   writer ─▶ raft log: one fsync        engine ◀── sync loop: durable applied indexes
//!                             for all that has come
//! ```
//!
//! - The *core* ([`core`]) is sans-I/O: inputs and the time go in, effects come out.
//! - The *consensus loop* ([`driver`]) carries the effects out, or whoever has just brought something does, where little happens. It never waits for the engine: what that has no room for
//!   stays in the log ([`credit`]), and leaders go on leading. Nor does a leader wait for its own log: [`writer`].
//!   What no commit waits for is sent together: [`thrift`].
//! - The *apply loop* ([`apply`]) owns the ranges' states and the engine.
//! - The *sync loop* ([`sync`]) makes the engine durable now and then, and tells the log how far.
//! - Leases change hands while they are good, as when a node is to end ([`hand_over`]), or when another one asks for what the
//!   range has ([`follow`]).
//! - What lies far enough back any replica shows, and hears of it from the lease holder: [`closing`].
//! - Whether the replicas hold the same is looked at now and then: [`check`].
//! - A lease lasts as long as others hear of its node, and a range on which nothing happens sleeps: [`support`].
//! - A durable [`clock_bound`] protects against clocks that are behind after a restart.
//! - Readers ask all nodes for the commit [`horizon`] to end their uncertainty.
//! - A replica whose leader has cut off what it lacks gets a [`snapshot`].
//! - Two neighbours become one range: [`merges`], with what is left of the other in [`gone`].
//! - A replica that was removed from its range ends: [`removal`]. What was removed leaves the disk: [`reclaim`].
//! - Old log files are deleted by [`purge`]; a damaged log is restarted by [`log_reset`].
//! - Peers refuse an outdated copy of a store by its [`stamps`].
//! - A disk that is nearly full takes no more rows: [`room`].
//! - [`StoreHandle`] is what everybody else holds: [`crate::seam::Ranges`] for the transaction server, and
//!   administration for the node.
//!
//! - I1. Nobody is answered before the command is committed, and before it is applied here only where that cannot fail any
//!   more (I5 of [`core`]); it is applied only once committed.
//! - I2. An event reaches the observer before the range serves under it (the shared state changes after).
//! - I3. Any failure of log or engine stops the store, be it in a write or in a read of whoever ([`watched`]): the loops
//!   end, nobody is served any more, [`StoreHandle::failure`] says why. So does a disk that does not answer ([`stall`]).

pub(crate) mod apply;
mod check;
mod clock_bound;
mod closing;
pub(crate) mod core;
mod credit;
pub(crate) mod driver;
mod follow;
mod gone;
mod hand_over;
mod handle;
pub(crate) mod horizon;
mod install_note;
mod log_reset;
mod looks;
mod merges;
mod moves;
mod open;
pub(crate) mod proposal;
mod purge;
mod reclaim;
mod removal;
mod room;
#[cfg(test)]
mod scripts;
mod shared;
mod snapshot;
mod stall;
mod stamps;
mod support;
mod sync;
#[cfg(test)]
mod tests;
mod thrift;
mod truncation;
mod watched;
pub(crate) mod writer;

use std::time::Duration;

pub use check::Difference;
pub use credit::QueuedBytes;
pub use hand_over::Kept;
pub(crate) use handle::Counts;
pub use handle::StoreHandle;
pub use log_reset::LogReset;
pub(crate) use looks::Looks;
pub(crate) use merges::{Apart, Pair};
pub use open::{OpenError, Store};
pub(crate) use shared::SharedRef;
pub use stall::{ENDED_AFTER, SUSPECTED_AFTER};

/// Settings of a store, the same on every node.
#[derive(Clone, Debug)]
pub struct StoreConfig {
    /// Raft's unit of time. Elections take 10 to 20 of it, heartbeats 2.
    pub tick: Duration,
    /// How long a lease lasts from its last extension. Its last maximum offset serves nobody.
    pub lease_duration: Duration,
    /// A lease is extended when so much is left of it: what the extension may take, and the maximum offset.
    pub lease_renewal: Duration,
    /// For how long a node asks the others for their support, twice a second: so long its leases last when it is gone. Less than
    /// a lease in the log.
    pub support_duration: Duration,
    /// A lease rests on support when its range has had nothing but batches for so long, and the range sleeps when it has had nothing at all.
    pub sleep_after: Duration,
    /// How far behind the present a lease holder closes timestamps. What is written later than that after its transaction
    /// began moves up in time.
    pub closed_lag: Duration,
    /// For so long a busy leader gathers appends to a replica that its commits do without. Zero: not at all.
    pub thrift_period: Duration,
    /// Pause between two engine syncs.
    pub sync_interval: Duration,
    /// Entries in a group's log beyond which the leader keeps nothing for replicas that are gone.
    pub log_entries_max: u64,
    /// The same in bytes.
    pub log_bytes_max: u64,
    /// Bytes of a snapshot's part, about.
    pub snapshot_part_bytes: usize,
    /// How fast a snapshot is sent.
    pub snapshot_bytes_per_second: u64,
    /// How often it is looked at who asks for the ranges held.
    pub follow_interval: Duration,
    /// Bytes of versions that a range has at most; a larger one is split.
    pub range_bytes_max: u64,
    /// Requests a second that a range has at most; one that has more for a while is split, if they are for several keys. Zero:
    /// however many. That is the default for as long as nobody moves leases for balance: until then both sides stay on one node, and
    /// transactions over both take two phases for nothing.
    pub range_requests_max: u64,
    /// Pause between a lease holder's looks at how large its ranges are, and how busy.
    pub split_interval: Duration,
    /// How often it is looked for neighbours that are small enough to be one range. Zero: never.
    pub merge_interval: Duration,
    /// Requests a second that two neighbours have at most when they become one by themselves.
    pub merge_requests_max: u64,
    /// How often the replicas of each range are compared. Zero: never.
    pub check_interval: Duration,
    /// How often lease holders tell the directory what they hold.
    pub report_interval: Duration,
}

impl StoreConfig {
    /// The defaults, with their reasons: elections end well within a second or two; a lease outlives an election, so that a leader
    /// that is back in time goes on serving, and not much more, since that is how long others wait for one that is not.
    pub fn recommended() -> Self {
        StoreConfig {
            tick: Duration::from_millis(100),
            lease_duration: Duration::from_secs(2),
            lease_renewal: Duration::from_millis(1_250),
            support_duration: Duration::from_millis(1_750),
            sleep_after: Duration::from_secs(1),
            closed_lag: Duration::from_secs(3),
            thrift_period: Duration::from_millis(8),
            sync_interval: Duration::from_millis(500),
            log_entries_max: 4_096,
            log_bytes_max: 16 << 20,
            snapshot_part_bytes: crate::range::snapshot::PART_BYTES_MAX,
            snapshot_bytes_per_second: 64 << 20,
            follow_interval: Duration::from_secs(2),
            range_bytes_max: 128 << 20,
            range_requests_max: 0,
            split_interval: Duration::from_secs(1),
            merge_interval: Duration::from_secs(10),
            merge_requests_max: 100,
            check_interval: Duration::from_secs(24 * 60 * 60),
            report_interval: Duration::from_secs(10),
        }
    }
}
