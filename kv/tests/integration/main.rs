//! The tests that reach much of `kv`. They link the library instead of compiling it again.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod common;
mod machine;
mod placement;
mod raft_group;
mod storage;
mod store;

#[global_allocator]
static ALLOCATOR: allocator::Allocator = allocator::Allocator;
