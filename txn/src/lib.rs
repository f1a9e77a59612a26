//! txn: MVCC storage and serializable transactions on top of kv.
//!
//! The modules in reading order, each using only those before it:
//!
//! - Mutexes that act as thread switch points in tests (`sync`), and cancellable tasks (`task`).
//! - A node's copy of the [`cluster_settings`].
//! - Messages between gateways and leaseholders: [`rows`], [`processor`], [`api`].
//! - The events that the simulator checks: [`observer`].
//! - A leaseholder's in-memory state ([`concurrency`]: latches, locks, the timestamp cache) and
//!   stored state ([`mvcc`]: versions, intents, records).
//! - The gateway side: transactions ([`coordinator`]), change feeds ([`feed`]) and the entry point
//!   ([`db`]).
//! - Bulk loads, which bypass transactions: [`ingest`].
//! - The records that hold back garbage collection: `protection`.
//! - The leaseholder side: the [`server`] evaluates batches. The two sides communicate only through
//!   [`api`].
//! - Background tasks that load zone configurations ([`zone_config`]) and collect [`garbage`].
//! - A consistent cut through the replicas that survive a lost majority: [`salvage`].
//!
//! An example conflict: A and B both write key k. A's `put` reaches the leaseholder first, latches
//! k and writes an intent. B's `put` finds the intent, releases its latch and waits in the lock
//! table, pushing A's record in case A is abandoned. A commits its record, which makes its writes
//! visible. Its intents are then resolved into versions, which frees k. B is evaluated again and
//! finds a version above its read timestamp. It refreshes if its earlier reads are unchanged, and
//! restarts otherwise. No uncommitted data was read, and B's write is above A's.

mod sync;
mod task;

pub mod cluster_settings;
pub mod rows;

pub mod processor;

pub mod api;

pub mod observer;

pub mod concurrency;
pub mod mvcc;

pub mod coordinator;
pub mod feed;
pub mod ingest;

pub mod db;

pub mod leaseholder_call;
mod protection;

pub mod server;

pub mod zone_config;

pub mod garbage;
pub mod salvage;

// The tests of thread interleavings need a cluster around this build of the crate, in which `sync`
// switches threads. The crate `txn-testing` is linked with the ordinary build.
#[cfg(test)]
extern crate self as txn;
#[cfg(test)]
#[path = "../testing/src/cluster.rs"]
#[allow(dead_code, unreachable_pub, reason = "unit tests use only a part of it")]
mod testing;

/// Re-exports of the node's clock and environment, for crates that use nothing else from kv.
pub use kv::clock::{Clock, Timestamp};
pub use kv::env::{Env, Rng};
pub use kv::ids::NodeId;
pub use kv::mutant::Mutant;
pub use kv::range::load::as_statement;
pub use kv::regions::trips;
pub use kv::{boxed, report, version};
