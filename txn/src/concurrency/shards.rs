//! State sharded by key hash, to reduce mutex contention.
//!
//! A key belongs to one shard, and a wider span involves all shards. Sharding is by hash because
//! concurrent requests mostly target one range. Multiple shards must be locked in ascending order.

use xxhash_rust::xxh3::xxh3_64;

use crate::sync::{Mutex, MutexGuard};

/// More shards would slow span operations as much as they speed up point operations.
pub(super) const SHARDS: usize = 8;

/// Some of the shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ShardSet(u32);

impl ShardSet {
    pub(super) const ALL: ShardSet = ShardSet((1 << SHARDS) - 1);

    /// Returns the shards that may hold keys of a half-open span.
    pub(super) fn of_span(start: &[u8], end: &[u8]) -> ShardSet {
        if is_key(start, end) { ShardSet(1 << number_of(start)) } else { ShardSet::ALL }
    }

    pub(super) fn union(self, other: ShardSet) -> ShardSet {
        ShardSet(self.0 | other.0)
    }

    /// True iff this is the first shard that both have.
    pub(super) fn meets_first_in(self, other: ShardSet, number: usize) -> bool {
        (self.0 & other.0).trailing_zeros() as usize == number
    }

    /// Returns the shard numbers in ascending order.
    pub(super) fn numbers(self) -> impl Iterator<Item = usize> {
        (0..SHARDS).filter(move |number| self.0 & (1 << number) != 0)
    }
}

/// True iff a half-open span has one key, its start.
pub(super) fn is_key(start: &[u8], end: &[u8]) -> bool {
    end.split_last() == Some((&0, start))
}

fn number_of(key: &[u8]) -> usize {
    xxh3_64(key) as usize % SHARDS
}

/// A `T` for each shard.
#[derive(Debug, Default)]
pub(super) struct Shards<T>(Box<[Shard<T>; SHARDS]>);

/// Aligned so that shards do not share a cache line.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Shard<T>(Mutex<T>);

impl<T> Shards<T> {
    /// Locks the shard of a key.
    pub(super) fn of(&self, key: &[u8]) -> MutexGuard<'_, T> {
        self.numbered(number_of(key))
    }

    /// Locks shards, one for each step.
    pub(super) fn each(&self, set: ShardSet) -> impl Iterator<Item = MutexGuard<'_, T>> {
        set.numbers().map(|number| self.numbered(number))
    }

    pub(super) fn numbered(&self, number: usize) -> MutexGuard<'_, T> {
        self.0[number].0.lock().expect("lock poisoned")
    }
}
