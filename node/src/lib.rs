//! node: a cluster node and its production environment.
//!
//! The modules up to [`sessions`] and the lower crates see only the traits of [`kv::env`], so the
//! test harness can run them in its simulated world. The modules from [`pki`] on use the operating
//! system's clock, randomness, tasks, files and sockets, and never run in the simulator.
//!
//! The modules are listed in reading order: each uses only those above it.

pub mod rng;
pub mod scope;
pub mod text;

pub mod auth;
pub mod discovery;
mod events;
pub mod inbound;
pub mod liveness;
pub mod pg;
mod settings;

pub mod drain;

pub mod node;
pub mod sessions;

// Simulated code must stay above this line, where it cannot use the modules below.
pub mod pki;
pub mod real;
pub mod rpc;

pub mod listener;
pub mod setup;
pub mod transport;

pub mod offline;
pub mod real_node;

pub mod monitor;

mod console;

pub mod server;

pub use sql::auth::audit;
pub use sql::session::spans;
