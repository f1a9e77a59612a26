//! kv-sim: simulated storage and placement for tests. The product does not depend on this crate.
//!
//! The modules in reading order:
//!
//! - Seeded random numbers ([`rng`]) and corrupted inputs for decoders ([`damage`]).
//! - A [`disk`] that loses unsynced pages, and a `journal` of checksummed records on it.
//! - An [`engine`] and a Raft [`log`](mod@log), which each keep such a journal.
//! - A model of nodes and ranges for the [`placement`] planner.
//! - A [`store`] of a single node on such a disk.
//!
//! `kv` also compiles these files into its unit tests, so they name each other through `super`.

pub mod damage;
pub mod rng;

pub mod disk;
mod journal;

pub mod engine;
pub mod log;

pub mod placement;
pub mod store;
pub mod watermark;
