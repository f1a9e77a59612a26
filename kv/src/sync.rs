//! Locks and atomics for state that threads share.
//!
//! These are the standard library's types, and a `ShardedLock` for state that every request reads.
//! Its readers lock only their thread's shard. In this crate's unit tests, each operation is also a
//! point at which shuttle can switch threads. The simulator has one thread and cannot do that.
//!
//! Every lock in `kv` and `txn` propagates poisoning, with `expect`. A panic under a lock may have
//! left protocol state half updated, and a node must stop rather than serve from it.

#[cfg(not(test))]
pub(crate) use crossbeam_utils::sync::ShardedLock;
#[cfg(not(test))]
pub(crate) use std::sync::{
    Mutex,
    atomic::{AtomicBool, AtomicU64},
};

#[cfg(test)]
pub(crate) use scheduled::{AtomicBool, AtomicU64, Mutex, ShardedLock, explore};

#[cfg(test)]
mod scheduled;
