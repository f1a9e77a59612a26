//! A whole server: a node with its ports, its audit file and its life cycle. [`process`] assembles it.

#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "it owns the ports, files and threads of the process"
)]

mod alone;
mod audit_file;
mod audit_retention;
mod diagnostics;
pub mod embedded;
pub mod http;
mod https;
mod members;
mod ports;
pub mod process;
