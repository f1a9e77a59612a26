//! State sharded by key hash, to reduce mutex contention.
//!
//! A key belongs to one shard, and a wider span involves all shards. Sharding is by hash because
//! concurrent requests mostly target one range. Multiple shards must be locked in ascending order.
//!
//! Scans must not meet in every shard. They have shards of their own, chosen by their first key, and
//! writers visit all of those. Each shard's *hint* lets a writer skip it without its lock. Serial
//! threads bound the rate of writes anyway.

use std::sync::atomic::{AtomicU64, Ordering};

use xxhash_rust::xxh3::xxh3_64;

use crate::sync::{Mutex, MutexGuard};

/// The default. With few cores, more would slow span operations as much as they speed up others.
pub(super) const SHARDS: usize = 8;
pub(super) const SHARDS_MAX: usize = u32::BITS as usize;

/// Some of the shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ShardSet(u32);

impl ShardSet {
    pub(super) const ALL: ShardSet = ShardSet(u32::MAX);

    pub(super) fn of_bits(bits: u32) -> ShardSet {
        ShardSet(bits)
    }

    pub(super) fn bits(self) -> u32 {
        self.0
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
        let sets = std::iter::successors(Some(self.0), |set| Some(set & set.wrapping_sub(1)));
        sets.take_while(|set| *set != 0).map(|set| set.trailing_zeros() as usize)
    }
}

/// True iff a half-open span has one key, its start.
pub(super) fn is_key(start: &[u8], end: &[u8]) -> bool {
    end.split_last() == Some((&0, start))
}

/// A `T` for each shard.
#[derive(Debug)]
pub(super) struct Shards<T>(Box<[Shard<T>]>);

/// Aligned so that shards do not share a cache line.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Shard<T> {
    state: Mutex<T>,
    hint: AtomicU64,
}

impl<T: Default> Default for Shards<T> {
    fn default() -> Self {
        Shards::new(SHARDS)
    }
}

impl<T: Default> Shards<T> {
    /// Creates about `count` shards: a power of two from [`SHARDS`] to [`SHARDS_MAX`].
    pub(super) fn new(count: usize) -> Self {
        let count = count.clamp(SHARDS, SHARDS_MAX).next_power_of_two();
        Shards((0..count).map(|_| Shard::default()).collect())
    }
}

impl<T> Shards<T> {
    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    pub(super) fn number_of(&self, key: &[u8]) -> usize {
        xxh3_64(key) as usize & (self.count() - 1)
    }

    fn all(&self) -> u32 {
        u32::MAX >> (SHARDS_MAX - self.count())
    }

    pub(super) fn of_key(&self, key: &[u8]) -> ShardSet {
        ShardSet(1 << self.number_of(key))
    }

    /// Returns the shards that may hold keys of a half-open span.
    pub(super) fn of_span(&self, start: &[u8], end: &[u8]) -> ShardSet {
        if is_key(start, end) { self.of_key(start) } else { ShardSet(self.all()) }
    }

    /// Locks the shard of a key.
    pub(super) fn of(&self, key: &[u8]) -> MutexGuard<'_, T> {
        self.numbered(self.number_of(key))
    }

    /// Locks shards, one for each step.
    pub(super) fn each(&self, set: ShardSet) -> impl Iterator<Item = MutexGuard<'_, T>> {
        ShardSet(set.0 & self.all()).numbers().map(|number| self.numbered(number))
    }

    pub(super) fn numbered(&self, number: usize) -> MutexGuard<'_, T> {
        self.0[number].state.lock().expect("lock poisoned")
    }

    /// Sets a shard's hint. The caller must hold that shard's lock.
    pub(super) fn set_hint(&self, number: usize, hint: u64) {
        self.0[number].hint.store(hint, Ordering::SeqCst);
    }

    /// Locks the shards whose hint is at least `least`, one for each step. Skips those that have none.
    pub(super) fn hinted(&self, least: u64) -> impl Iterator<Item = MutexGuard<'_, T>> {
        let least = least.max(1);
        let shards = self.0.iter().filter(move |shard| shard.hint.load(Ordering::SeqCst) >= least);
        shards.map(|shard| shard.state.lock().expect("lock poisoned"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_covers_the_shards_of_all_keys_whatever_their_number() {
        for (wanted, count) in [(0, 8), (12, 16), (200, 32)] {
            let shards = Shards::<usize>::new(wanted);
            for key in 0..1_000_u32 {
                let key = key.to_be_bytes();
                let own = shards.of_span(&key, &[&key[..], &[0]].concat());
                assert!(own.numbers().eq([shards.number_of(&key)]));
                *shards.of(&key) += 1;
            }
            for set in [ShardSet::ALL, shards.of_span(b"a", b"z")] {
                let keys: Vec<usize> = shards.each(set).map(|keys| *keys).collect();
                assert_eq!((keys.len(), keys.iter().sum()), (count, 1_000));
                assert!(!keys.contains(&0));
            }
        }
    }
}
