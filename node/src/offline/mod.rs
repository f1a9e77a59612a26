//! Commands that inspect, repair or rebuild the stores of stopped nodes.

#![expect(clippy::disallowed_methods, reason = "these commands work on the files of a store")]

pub mod inspect;
pub mod migrate;
mod rebuild_error;
pub mod recover;
pub mod repair;
pub(crate) mod staging;

pub use rebuild_error::RebuildError;
