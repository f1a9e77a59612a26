//! Mutexes for shared state: the standard library's, except in this crate's tests.
//!
//! Under `in_orders`, each lock acquisition is also a thread switch point. State here is shared
//! only through locks, so other switch points would add nothing. The simulator is single-threaded
//! and exercises none of these interleavings.

#[cfg(not(test))]
pub(crate) use crossbeam_utils::sync::{ShardedLock, ShardedLockReadGuard, ShardedLockWriteGuard};
#[cfg(not(test))]
pub(crate) use std::sync::{Mutex, MutexGuard};

#[cfg(test)]
pub(crate) use orders::{
    Mutex, Mutex as ShardedLock, MutexGuard, MutexGuard as ShardedLockReadGuard,
    MutexGuard as ShardedLockWriteGuard, in_orders,
};

#[cfg(test)]
mod orders;
