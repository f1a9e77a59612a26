//! The simulated world: a whole cluster, its clients and its faults on one thread and one seed.
//!
//! ```text
//!  seed ─▶ fault plan ─▶ nemesis ─┐
//!       ─▶ generators ─▶ clients ─┼─▶ cluster: five nodes, each with a disk, a clock, a scope ─▶ network
//!                                 ▼
//!                             histories ─▶ checkers ─▶ verdict
//! ```
//!
//! A seed is at least 60 simulated seconds. Faults come and go for four fifths of it; then everything is healed,
//! and the last fifth must show progress. At the end all replicas of a range must hold the same bytes at the
//! same applied index, and the checkers read the histories. A long seed has two such minutes, and a [`night`] between them.
//!
//! Before that, a seed runs its [`drills`]. The observer watches both parts and ends the seed at
//! its first violation.
//!
//! - I1. The same seed gives the same run: nothing here asks the operating system for time, order or chance.
//! - I2. A client reports `fail` only when the database said that nothing was committed; a crash, a timeout and
//!   an unknown outcome are `info`.
//! - I3. Every seed ends, whatever a bug does to the cluster: each wait has a bound in simulated time, and what comes to
//!   none of its ends by then is a violation.

#![expect(
    clippy::disallowed_methods,
    reason = "the world outside the nodes has no clock but tokio's"
)]

mod changer;
mod clock_faults;
pub(crate) mod cluster;
mod drills;
mod feed;
mod growth;
mod kv_client;
mod library;
mod linger;
mod log;
mod moves;
mod mutants;
mod nemesis;
mod night;
mod parcels;
mod past;
mod present;
mod replicas;
mod reshaped;
mod restore;
mod schema;
mod seed;
mod settings;
mod sought;
mod sweep;
mod talk;
#[cfg(test)]
mod tests;

pub use cluster::Cluster;
pub use mutants::Hunts;
pub use seed::{Parts, SeedOptions, SeedOutcome, run_seed};
pub use settings::NODES;
