//! The row cache: current values of recently read or written keys.
//!
//! A fjall lookup walks a skip list and each candidate table's filter, index and block. These
//! memory stalls take a third of a point read. As in RocksDB, the row cache replaces them with one
//! hash lookup. Batches are numbered, and each snapshot knows its last batch.
//!
//! - FJALL-ROWS-1. An entry is valid from its batch to the present. A batch updates the cache
//!   before any snapshot can see it.
//! - FJALL-ROWS-2. A snapshot ignores entries newer than itself.
//! - FJALL-ROWS-3. A read fills the cache only if no later batch wrote the key, tracked
//!   conservatively per hash stripe.

use std::hash::{BuildHasherDefault, Hasher};
use std::ops::Range;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};
use std::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;
use kv::engine::EngineOp;
use kv::keys::Space;
use quick_cache::Weighter;
use quick_cache::unsync::{Cache, DefaultLifecycle};
use xxhash_rust::xxh3::xxh3_64;

const SHARDS: usize = 16;
/// Stripes per shard.
const STRIPES: usize = 64;
/// Maximum size of a cached key and value. For larger rows, the lookup cost is minor.
pub(crate) const ROW_BYTES_MAX: usize = 1 << 10;
/// Approximate overhead per entry.
const ENTRY_BYTES: u64 = 96;
const CACHE_LINE: usize = 64;
/// Keys of a bulk load that leave a shard under one lock.
const INVALIDATED_TOGETHER: usize = 64;
/// Keys that are looked up under one set of locks.
const READ_TOGETHER: usize = 32;
/// A table's first misses cache no neighbours. Those cost as much as ten lookups, and most tables are
/// seldom used.
pub(crate) const MISSES_BEFORE_NEIGHBOURS: u8 = 64;
const MISS_COUNTERS: usize = 4_096;

/// A sharded cache of current row values.
pub(crate) struct RowCache {
    shards: [RwLock<Shard>; SHARDS],
    /// The misses of each table, up to [`MISSES_BEFORE_NEIGHBOURS`]. Tables may share a counter.
    misses: [AtomicU8; MISS_COUNTERS],
}

struct Shard {
    /// Rows by key hash. A collision keeps only one row.
    rows: Cache<u64, Row, ByBytes, BuildHasherDefault<Hashed>>,
    /// The last batch that has written a key of each stripe.
    written: [u64; STRIPES],
}

struct Row {
    since: u64,
    /// The key, then the value.
    bytes: Box<[u8]>,
    key_len: u16,
    has_value: bool,
}

impl RowCache {
    /// Creates a cache with a capacity of `bytes`.
    pub(crate) fn new(bytes: u64) -> Self {
        let bytes = bytes / SHARDS as u64;
        let shards = std::array::from_fn(|_| {
            let hasher = BuildHasherDefault::new();
            let lifecycle = DefaultLifecycle::default();
            let rows = Cache::with(bytes, ByBytes, hasher, lifecycle);
            RwLock::new(Shard { rows, written: [0; STRIPES] })
        });
        RowCache { shards, misses: [const { AtomicU8::new(0) }; MISS_COUNTERS] }
    }

    /// Picks the shard and stripe from hash bits that the hash table does not use.
    fn place(&self, hash: u64) -> (RwLockWriteGuard<'_, Shard>, usize) {
        let shard = self.shards[shard_of(hash)].write();
        (shard.expect("no panic while rows are cached"), stripe_of(hash))
    }

    fn shard(&self, number: usize) -> RwLockReadGuard<'_, Shard> {
        self.shards[number].read().expect("lock poisoned")
    }

    /// Updates the cache before `batch` is applied (FJALL-ROWS-1).
    pub(crate) fn write(&self, batch: u64, ops: &[EngineOp]) {
        for op in ops.iter().filter(|op| is_cached(op.key())) {
            let hash = xxh3_64(op.key());
            let (mut shard, stripe) = self.place(hash);
            // Intents and deletions only update an entry, so that bulk work adds none for them.
            let row = match op {
                EngineOp::Put(key, value) if key[0] == Space::Data as u8 => {
                    Row::new(batch, key, Some(value))
                }
                _ if shard.rows.peek(&hash).is_none() => None,
                EngineOp::Put(key, value) => Row::new(batch, key, Some(value)),
                EngineOp::Delete(key) => Row::new(batch, key, None),
            };
            shard.written[stripe] = batch;
            match row {
                Some(row) => shard.rows.insert(hash, row),
                None => drop(shard.rows.remove(&hash)),
            }
        }
    }

    /// Like [`RowCache::write`], for the key hashes that `write` passes to its argument. The new values
    /// are not worth caching. No snapshot may see `batch` before this returns.
    pub(crate) fn invalidate<T>(
        &self,
        batch: u64,
        write: impl FnOnce(&mut dyn FnMut(u64)) -> T,
    ) -> T {
        // Locking a shard for many keys at once lets their memory stalls overlap.
        let remove = |number: usize, hashes: &mut Vec<u64>| {
            let mut shard = self.shards[number].write().expect("lock poisoned");
            for hash in hashes.drain(..) {
                shard.written[stripe_of(hash)] = batch;
                shard.rows.remove(&hash);
            }
        };
        let mut pending = [const { Vec::new() }; SHARDS];
        let result = write(&mut |hash| {
            let hashes = &mut pending[shard_of(hash)];
            hashes.push(hash);
            if hashes.len() == INVALIDATED_TOGETHER {
                remove(shard_of(hash), hashes);
            }
        });
        pending.iter_mut().enumerate().for_each(|(number, hashes)| remove(number, hashes));
        result
    }

    /// Like [`RowCache::invalidate`], for all keys.
    pub(crate) fn invalidate_all(&self, batch: u64) {
        for shard in &self.shards {
            let mut shard = shard.write().expect("lock poisoned");
            shard.written.fill(batch);
            shard.rows.clear();
        }
    }

    /// Returns a buffer of the cached values as of `batch`, and each key's place in it.
    ///
    /// The lookups run in short loops with no lock between them, so that their memory stalls overlap.
    pub(crate) fn get_cached(
        &self,
        batch: u64,
        keys: &[&[u8]],
    ) -> (Vec<u8>, Vec<Option<Range<usize>>>) {
        let mut values = Vec::new();
        let mut places = Vec::with_capacity(keys.len());
        for group in keys.chunks(READ_TOGETHER) {
            let hashes: Vec<u64> = group.iter().map(|key| xxh3_64(key)).collect();
            let used = hashes.iter().fold(0_u32, |used, hash| used | (1 << shard_of(*hash)));
            // The order of the locks ascends, and a writer holds only one.
            let shards: [_; SHARDS] =
                std::array::from_fn(|at| (used & (1 << at) != 0).then(|| self.shard(at)));
            let rows_of = |hash: &u64| Some(&shards[shard_of(*hash)].as_ref()?.rows);
            // Unlike `get`, `peek` has no atomic write that would wait for earlier loads.
            let rows: Vec<_> = hashes.iter().map(|hash| rows_of(hash)?.peek(hash)).collect();
            let lines = rows.iter().flatten().flat_map(|row| row.bytes.iter().step_by(CACHE_LINE));
            std::hint::black_box(lines.fold(0, |all: u8, byte| all ^ byte));
            places.extend(group.iter().zip(&hashes).map(|(key, hash)| {
                let row = rows_of(hash)?.get(hash)?;
                let (known, value) = row.bytes.split_at(row.key_len.into());
                (row.since <= batch && row.has_value && known == *key).then(|| {
                    if values.is_empty() {
                        values.reserve(keys.len() * row.bytes.len());
                    }
                    values.extend_from_slice(value);
                    values.len() - value.len()..values.len()
                })
            }));
        }
        (values, places)
    }

    /// Returns the value as of `batch`, calling `read` on a miss.
    pub(crate) fn get<E>(
        &self,
        batch: u64,
        key: &[u8],
        read: impl FnOnce() -> Result<Option<Bytes>, E>,
    ) -> Result<Option<Bytes>, E> {
        if !is_cached(key) {
            return read();
        }
        let hash = xxh3_64(key);
        if let Some(row) = self.shard(shard_of(hash)).rows.get(&hash)
            && let (known, value) = row.bytes.split_at(row.key_len.into())
            && row.since <= batch
            && known == key
        {
            return Ok(row.has_value.then(|| Bytes::copy_from_slice(value)));
        }
        let value = read()?;
        self.place(hash).0.fill(batch, hash, key, value.as_deref());
        Ok(value)
    }

    /// True if the rows that follow a missed one should be cached too. They never evict any.
    pub(crate) fn wants_neighbours(&self, batch: u64, key: &[u8], value: &[u8]) -> bool {
        let hash = xxh3_64(key);
        let shard = self.shard(shard_of(hash));
        let misses = &self.misses[xxh3_64(neighbourhood(key)) as usize % MISS_COUNTERS];
        let count = |misses: u8| (misses < MISSES_BEFORE_NEIGHBOURS).then(|| misses + 1);
        key[0] == Space::Data as u8
            && fits(key, value)
            && shard.has_room()
            && misses.try_update(Relaxed, Relaxed, count).is_err()
            // An old snapshot cannot fill the cache (FJALL-ROWS-3), and would try again at each
            // read.
            && shard.written[stripe_of(hash)] <= batch
    }

    /// Caches a row as of `batch` that nobody has asked for. Returns false if it was not added.
    pub(crate) fn add_neighbour(&self, batch: u64, key: &[u8], value: &[u8]) -> bool {
        let hash = xxh3_64(key);
        let (mut shard, _) = self.place(hash);
        shard.has_room()
            && shard.rows.peek(&hash).is_none()
            && shard.fill(batch, hash, key, Some(value))
    }
}

impl Shard {
    fn has_room(&self) -> bool {
        self.rows.weight() < self.rows.capacity() / 8 * 7
    }

    /// Caches what a read has found as of `batch` (FJALL-ROWS-3). Returns false if that is not
    /// possible.
    fn fill(&mut self, batch: u64, hash: u64, key: &[u8], value: Option<&[u8]>) -> bool {
        let written = self.written[stripe_of(hash)];
        let row = (written <= batch).then(|| Row::new(written, key, value)).flatten();
        row.map(|row| self.rows.insert(hash, row)).is_some()
    }
}

/// Returns the prefix that a key shares with its neighbours. Random keys share only their table's.
pub(crate) fn neighbourhood(key: &[u8]) -> &[u8] {
    const MOST_BYTES: usize = 6;
    &key[..(key.len() / 2).clamp(1, MOST_BYTES)]
}

fn shard_of(hash: u64) -> usize {
    (hash >> 32) as usize % SHARDS
}

fn stripe_of(hash: u64) -> usize {
    (hash >> 40) as usize % STRIPES
}

/// Returns true for newest versions and intents, the targets of point lookups.
pub(crate) fn is_cached(key: &[u8]) -> bool {
    key.first().is_some_and(|space| [Space::Data as u8, Space::Lock as u8].contains(space))
}

/// Returns false if an entry is too large to be cached.
pub(crate) fn fits(key: &[u8], value: &[u8]) -> bool {
    key.len() + value.len() <= ROW_BYTES_MAX
}

impl Row {
    /// Returns `None` if the row is too large.
    fn new(since: u64, key: &[u8], value: Option<&[u8]>) -> Option<Row> {
        let has_value = value.is_some();
        let value = value.unwrap_or_default();
        fits(key, value).then(|| {
            let bytes = [key, value].concat().into();
            Row { since, bytes, key_len: key.len() as u16, has_value }
        })
    }
}

struct ByBytes;

impl Weighter<u64, Row> for ByBytes {
    fn weight(&self, _: &u64, row: &Row) -> u64 {
        ENTRY_BYTES + row.bytes.len() as u64
    }
}

/// Identity hasher for keys that are already hashes.
#[derive(Default)]
struct Hashed(u64);

impl Hasher for Hashed {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = xxh3_64(bytes);
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use kv::env::Rng;
    use kv_sim::rng::Seeded;

    #[test]
    fn a_bulk_load_removes_all_its_keys_and_older_readers_do_not_restore_them() {
        let cache = RowCache::new(8 << 20);
        let keys = (0..3_000_u16).map(|n| [&[Space::Data as u8][..], &n.to_be_bytes()].concat());
        let read_all = |batch: u64, value: &'static str| {
            for key in keys.clone() {
                let found = cache.get(batch, &key, || Ok::<_, ()>(Some(value.into())));
                assert_eq!(found, Ok(Some(value.into())));
            }
        };
        read_all(0, "old");
        cache.invalidate(1, |note| keys.clone().for_each(|key| note(xxh3_64(&key))));
        read_all(0, "old");
        read_all(1, "new");
    }

    #[test]
    fn row_cache_does_not_change_snapshot_reads() {
        const BYTES: u64 = 8 << 10;
        let (rng, cache) = (Seeded::new(1), RowCache::new(BYTES));
        let key = || Bytes::from(vec![Space::Lock as u8 + rng.below(2) as u8, rng.below(40) as u8]);
        let mut states = vec![BTreeMap::new()];
        let write = |states: &mut Vec<BTreeMap<Bytes, Bytes>>, key: Bytes| {
            let (mut next, batch) = (states[states.len() - 1].clone(), states.len());
            let repeats = [0, 1, 1, ROW_BYTES_MAX][rng.below(4) as usize];
            let value = Bytes::from(batch.to_string().repeat(repeats));
            let (op, _) = match rng.below(4) {
                0 => (EngineOp::Delete(key.clone()), next.remove(&key)),
                _ => (EngineOp::Put(key.clone(), value.clone()), next.insert(key, value)),
            };
            cache.write(batch as u64, &[op]);
            states.push(next);
        };
        let (mut misses, mut batched_hits) = (0, 0);
        for _ in 0..20_000 {
            if rng.below(8) == 0 {
                write(&mut states, key());
            }
            let (key, batch) = (key(), states.len().saturating_sub(1 + rng.below(10) as usize));
            let found = cache.get(batch as u64, &key, || {
                misses += 1;
                if rng.below(8) == 0 {
                    // Simulate a write concurrent with the read.
                    write(&mut states, key.clone());
                }
                Ok::<_, ()>(states[batch].get(&key).cloned())
            });
            assert_eq!(found, Ok(states[batch].get(&key).cloned()));
            let keys: [&[u8]; 3] = [&key, &[Space::Data as u8, 7], &key];
            let (values, places) = cache.get_cached(batch as u64, &keys);
            for (key, place) in keys.into_iter().zip(places) {
                let Some(place) = place else { continue };
                assert_eq!(states[batch][key], values[place]);
                batched_hits += 1;
            }
        }
        assert!(batched_hits > 5_000, "{batched_hits}");
        assert!(misses < 12_000, "{misses}");
        assert!(
            cache.shards.iter().map(|of| of.read().unwrap().rows.weight()).sum::<u64>() <= BYTES
        );
    }
}
