//! Tests that run the harness: its command line, the simulated world, scenarios and whole seeds.

#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
#![expect(clippy::disallowed_methods, reason = "the tests use files, threads and tokio's clock")]

mod check;
mod determinism;
mod scripts;
mod seeds;
mod sim;
mod world;

/// Simulation is allocation-heavy.
#[global_allocator]
static ALLOCATOR: allocator::Allocator = allocator::Allocator;
