//! The tests that run whole transactions. They link the library instead of compiling it again.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod coordinator;
mod feed;
mod feed_costs;
mod ingest;
mod protection;
mod recent_writes;
mod scripts;
mod sizes;

#[global_allocator]
static ALLOCATOR: allocator::Allocator = allocator::Allocator;
