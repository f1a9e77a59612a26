//! kv: an ordered byte map, divided into ranges, each a Raft group with a lease.
//!
//! It replicates write batches and knows nothing of versions, transactions or SQL.
//! The modules in reading order, each depending only on earlier ones:
//!
//! - Basics: [`transient`] byte strings, [`ids`], [`keys`], `sync` (locks and atomics), [`pinned`]
//!   paths, [`torn`] (repair of torn files), [`clock`], cluster [`version`]s, live settings
//!   ([`tuning`]), and deliberate bugs for testing ([`mutant`]). A large cluster arranges its nodes in
//!   a [`tree`].
//! - Storage: the [`engine`] holds applied state and the Raft [`log`] holds entries. [`failure`]
//!   classifies their errors, and [`lineage`] detects outdated copies.
//! - The [`range`] model, replica [`placement`], node messages ([`rpc`]), status output
//!   ([`node_status`]) and offline dumps ([`inspect`]).
//! - The [`regions`] of the nodes, and the distances between them.
//! - The injected environment ([`env`](mod@env)), and operations that callers share (`rounds`).
//! - A Raft group (`raft`), and the [`store`] that runs many and implements the API in [`api`].
//! - Diagnostics from every node ([`report`]).
//! - Routing to the leaseholder ([`router`]) and request handling ([`service`]).
//!
//! A gateway's `router` sends a write to the leaseholder's `service`, which passes it to the
//! transaction server. The server begins an evaluation in the `store`, with a valid lease and an
//! `engine` snapshot, and proposes a batch. The `raft` group commits it once a majority has it in
//! the `log`. The store then runs it through the `range` state machine into the engine, which
//! releases its latches, and acknowledges it. If that must wait, the acknowledgement can come first
//! (CORE-5).

pub mod transient;

pub mod ids;
pub mod keys;
pub mod mutant;
pub mod pinned;
mod sync;
pub mod torn;
pub mod tuning;
pub mod version;

pub mod clock;
pub mod tree;

pub mod engine;
pub mod log;

pub mod failure;
pub mod lineage;

pub mod range;

pub mod placement;
pub mod rpc;

pub mod inspect;
pub mod node_status;

pub mod regions;

pub mod env;
mod rounds;

pub mod api;
pub mod raft;
pub mod store;

pub mod report;
pub mod router;
pub mod service;

// Unit tests need simulated storage for this build of the crate, in which `sync` switches threads.
// The crate `kv-sim` is linked with the ordinary build.
#[cfg(test)]
extern crate self as kv;
#[cfg(test)]
#[path = "../sim/src/lib.rs"]
#[allow(dead_code, unused_imports, unreachable_pub, reason = "unit tests use only a part of it")]
mod sim;

pub use boxed::boxed;
