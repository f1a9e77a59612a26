//! The simulator: a cluster, its clients and its faults on one thread, driven by one seed.
//!
//! ```text
//!  seed ─▶ fault plan ─▶ nemesis ─┐
//!       ─▶ generators ─▶ clients ─┼─▶ five nodes (disk, clock, task scope) ─▶ network
//!                                 ▼
//!                             histories ─▶ checkers ─▶ verdict
//! ```
//!
//! A seed lasts at least 60 simulated seconds. Faults occur in the first four fifths, and the last
//! fifth must show progress. Finally, a range's replicas must be identical at the same applied
//! index, and the histories are checked. A long seed has two such minutes with a [`night`] between.
//!
//! A seed first runs its [`drills`]. The observer watches both parts and stops at the first
//! violation.
//!
//! - SIM-1. Runs are deterministic: no time, ordering or randomness comes from the operating
//!   system.
//! - SIM-2. A client reports `fail` only if the database said that nothing was committed. Crashes,
//!   timeouts and unknown outcomes are `info`.
//! - SIM-3. Every seed terminates: each wait is bounded in simulated time, and exceeding the bound
//!   is a violation.

#![expect(
    clippy::disallowed_methods,
    reason = "the world outside the nodes has no clock but tokio's"
)]

mod backup;
pub mod bad_blocks;
mod bulk_delete;
mod bulk_load;
mod changer;
pub mod clock_faults;
pub mod cluster;
mod current_reads;
pub mod drills;
mod feed;
mod growth;
mod historical_reads;
mod ingestion;
pub mod kv_client;
mod library;
mod log;
mod long_txns;
mod moves;
mod mutant_bias;
mod mutants;
pub mod nemesis;
mod night;
mod partitions;
mod recovery;
pub mod regions;
mod replicas;
mod replication;
pub(crate) mod reshaping;
pub mod restore;
pub mod scale;
mod schedules;
pub mod schema;
pub(crate) mod seed;
pub mod settings;
pub mod sickness;
mod single_node;
mod table_rewrite;
mod tally;
mod upgrade;
pub mod wan;
mod wire_atomicity;
pub mod wire_client;

pub use cluster::Cluster;
pub use mutants::SearchQueue;
pub use seed::{Parts, SeedOptions, SeedOutcome, run_seed, trace_into};
pub use settings::NODES;
