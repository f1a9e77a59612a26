//! Runs nodes and other programs as child processes, for benchmarks, the harness and tests.
//!
//! The crate has no dependencies, so that `cargo xtask` starts without a long build.

#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "processes use real files, sockets and time"
)]

mod port;

mod service;

mod node;

pub use node::{Node, Role};
pub use port::SparePort;
pub use service::{Service, Usage, append_to};
