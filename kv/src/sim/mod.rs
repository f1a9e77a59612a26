//! Simulated storage: a disk, a journal, an engine and a log.
//!
//! They are in this crate so that its tests can compare [`crate::sim::engine::SimEngine`] and
//! [`crate::sim::log::SimLog`] with the real implementations.

pub mod damage;
pub mod disk;
pub mod engine;
pub(crate) mod journal;
pub mod log;
pub mod placement;
#[cfg(test)]
pub(crate) mod testing;
