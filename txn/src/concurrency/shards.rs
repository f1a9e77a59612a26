//! State that is divided by the hashes of keys, so that threads which work on different keys take different locks.
//!
//! A key has one shard. Any other span may have keys in each, so what is asked of it goes over all: by hash and not by range, because
//! the keys that are asked for at one time mostly are of one range. Whoever holds several shards has taken them in ascending order.

use xxhash_rust::xxh3::xxh3_64;

use crate::sync::{Mutex, MutexGuard};

/// How many there are. More would cost spans what they save keys.
pub(super) const SHARDS: usize = 8;

/// Some of the shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ShardSet(u32);

impl ShardSet {
    pub(super) const ALL: ShardSet = ShardSet((1 << SHARDS) - 1);

    /// Those that may have keys of a half-open span.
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

    /// Their numbers, ascending.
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

/// No two of them share a cache line.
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
        self.0[number].0.lock().expect("no panic under a shard's lock")
    }
}
