//! node: a cluster node and its production and simulated environments.
//!
//! This crate supplies all nondeterminism. [`real`] uses the operating system's clock, randomness,
//! tasks and sockets. [`sim`] runs a whole cluster on one thread from one seed. Lower crates see
//! only the traits of [`kv::env`].
//!
//! The modules are listed in reading order: each uses only those above it.

mod rng;
pub mod scope;

pub mod auth;
pub mod discovery;
mod events;
pub mod inbound;
pub mod liveness;
pub mod pg;
mod settings;

pub mod node;
pub mod sessions;

pub mod real;
pub mod sim;

pub use sql::auth::audit;
pub use sql::session::spans;
