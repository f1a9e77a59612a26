//! The column cache: decoded columns of spans that have not changed since they were read.
//!
//! A chunk stands for the rows of one span. Each column is added when a scan first needs it.
//!
//! - C1. A chunk's span has no intent, and no version or range tombstone above `valid_from` affects
//!   its rows. Every read at or above `valid_from` thus sees the same rows, with no conflict and no
//!   uncertainty. A read below it does not use the chunk.
//! - C2. Scans register and use a chunk under a read latch on its span. A writer removes the chunks
//!   that it touches before it proposes, and keeps its latches until the write is applied. C1 thus
//!   holds for the snapshot of any request that has latched the span.
//! - C3. A chunk is used only under the lease and descriptor that it was read under ([`Epoch`]),
//!   because C2 covers only local proposals. Lease changes, snapshots, splits and merges all change
//!   the epoch.
//! - C4. The rows of a chunk ID never change, so columns may be added without a latch. A column's
//!   key determines how it is decoded, so a schema change needs no invalidation.
//! - C5. Chunks do not overlap, and their total size is within the capacity.
//!
//! Eviction is pseudo-random: under LRU, repeated scans of a table slightly larger than the cache
//! would never hit.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use bytes::Bytes;
use kv::api::RangeEvent;
use kv::clock::Timestamp;
use kv::ids::RangeId;
use xxhash_rust::xxh3::xxh3_64;

use crate::processor::Column;
use crate::rows::Rows;
use crate::sync::{Mutex, MutexGuard};

/// Approximate bookkeeping cost of a chunk or a column.
const ENTRY_BYTES: usize = 384;
/// The most small chunks that one new chunk absorbs.
const MAX_ABSORBED: usize = 1_024;

/// A period in which only this node proposes a range's writes (C3).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Epoch {
    pub(super) range: RangeId,
    pub(super) lease_sequence: u64,
    pub(super) generation: u64,
}

/// Identifies one registration of a chunk (C4).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ChunkId(u64);

/// What a scan wants from the cache.
#[derive(Clone, Copy)]
pub(super) struct Lookup<'a> {
    pub(super) read_ts: Timestamp,
    /// The chunk size. A session that tests with tiny chunks must not slow down the others.
    pub(super) max_rows: usize,
    pub(super) columns: &'a [Bytes],
}

/// The rows of a span, as the input of a program.
pub(super) struct Chunk {
    pub(super) end: Bytes,
    pub(super) len: usize,
    /// The requested columns, where cached.
    pub(super) columns: Vec<Option<Column>>,
    /// The undecoded rows. The cache keeps them only for the simulator's observer.
    pub(super) rows: Rows,
    /// `None` if the chunk cannot be cached.
    pub(super) id: Option<ChunkId>,
    /// The engine was not read.
    pub(super) is_hit: bool,
}

struct Entry {
    id: ChunkId,
    end: Bytes,
    epoch: Epoch,
    valid_from: Timestamp,
    len: usize,
    max_rows: usize,
    /// A new chunk on its left may absorb it, which keeps inserts from fragmenting the cache.
    is_small: bool,
    columns: BTreeMap<Bytes, Column>,
    observed_rows: Rows,
    bytes: usize,
}

impl Entry {
    fn columns(&self, keys: &[Bytes]) -> Vec<Option<Column>> {
        keys.iter().map(|key| self.columns.get(key).cloned()).collect()
    }
}

#[derive(Default)]
struct State {
    by_start: BTreeMap<Bytes, Entry>,
    starts: BTreeMap<ChunkId, Bytes>,
    bytes: usize,
    /// A limit below the capacity, while the node needs the memory.
    limit: Option<usize>,
    /// The source of IDs and of eviction choices.
    counter: u64,
}

impl State {
    /// Iterates over the adjacent chunks from `start` that have all that a scan wants.
    fn run<'s>(
        &'s self,
        (start, end): (&'s Bytes, &'s Bytes),
        lookup: Lookup<'s>,
    ) -> impl Iterator<Item = &'s Entry> {
        let mut next = start;
        self.by_start.range::<Bytes, _>(start..end).map_while(move |(start, entry)| {
            let has = |key| entry.columns.contains_key::<Bytes>(key);
            let is_usable = start == std::mem::replace(&mut next, &entry.end)
                && entry.end <= *end
                && entry.valid_from <= lookup.read_ts
                && entry.max_rows == lookup.max_rows
                && (entry.len == 0 || lookup.columns.iter().all(has));
            is_usable.then_some(entry)
        })
    }

    fn remove(&mut self, start: &Bytes) {
        if let Some(entry) = self.by_start.remove(start) {
            self.starts.remove(&entry.id);
            self.bytes -= entry.bytes;
        }
    }

    /// Removes the chunks that overlap the span from `start` to `end`.
    fn remove_overlapping(&mut self, start: &Bytes, end: std::ops::Bound<&Bytes>) {
        while let Some((key, entry)) = self.by_start.range::<Bytes, _>((Unbounded, end)).next_back()
            && entry.end > *start
        {
            let key = key.clone();
            self.remove(&key);
        }
    }

    fn evict_to(&mut self, capacity: usize) {
        while self.bytes > capacity.min(self.limit.unwrap_or(capacity)) {
            self.counter += 1;
            let from = ChunkId(xxh3_64(&self.counter.to_le_bytes()));
            let victim = self.starts.range(from..).next().or(self.starts.first_key_value());
            let start = victim.expect("only chunks count as bytes").1.clone();
            self.remove(&start);
        }
    }
}

/// The column cache of a node.
pub(super) struct ColumnCache {
    state: Mutex<State>,
    capacity: usize,
    is_observed: bool,
}

impl ColumnCache {
    pub(super) fn new(capacity: usize, is_observed: bool) -> Self {
        ColumnCache { state: Mutex::default(), capacity, is_observed }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("lock poisoned")
    }

    pub(super) fn set_limit(&self, bytes: usize) {
        let mut state = self.state();
        state.limit = Some(bytes);
        state.evict_to(self.capacity);
    }

    /// Predicts where the result of [`Self::get`] ends, so that the caller can latch it.
    pub(super) fn hits_end(
        &self,
        span: (&Bytes, &Bytes),
        lookup: Lookup<'_>,
        max_chunks: usize,
    ) -> Option<Bytes> {
        self.state().run(span, lookup).take(max_chunks).last().map(|entry| entry.end.clone())
    }

    /// Returns the cached chunks at the start of a latched span.
    pub(super) fn get(
        &self,
        span: (&Bytes, &Bytes),
        lookup: Lookup<'_>,
        epoch: Epoch,
    ) -> Vec<Chunk> {
        let chunk = |entry: &Entry| Chunk {
            end: entry.end.clone(),
            len: entry.len,
            columns: entry.columns(lookup.columns),
            rows: entry.observed_rows.clone(),
            id: Some(entry.id),
            is_hit: true,
        };
        self.state().run(span, lookup).take_while(|entry| entry.epoch == epoch).map(chunk).collect()
    }

    /// Returns where a new chunk at the start of a span should end, to keep later chunks usable.
    pub(super) fn gap_end(&self, (start, end): (&Bytes, &Bytes), max_rows: usize) -> Bytes {
        let state = self.state();
        let mut later =
            state.by_start.range::<Bytes, _>((Excluded(start), Excluded(end))).take(MAX_ABSORBED);
        let kept = later.find(|(_, entry)| !entry.is_small && entry.max_rows == max_rows);
        kept.map_or(end, |(start, _)| start).clone()
    }

    /// Registers a latched chunk that satisfies C1 at the read timestamp. Sets its ID and the
    /// columns that are already cached.
    pub(super) fn register(
        &self,
        start: &Bytes,
        chunk: &mut Chunk,
        is_small: bool,
        lookup: Lookup<'_>,
        epoch: Epoch,
    ) {
        let mut state = self.state();
        if let Some(entry) = state.by_start.get_mut(start)
            && (&entry.end, entry.epoch, entry.max_rows) == (&chunk.end, epoch, lookup.max_rows)
        {
            entry.valid_from = entry.valid_from.min(lookup.read_ts);
            (chunk.id, chunk.columns) = (Some(entry.id), entry.columns(lookup.columns));
            return;
        }
        state.remove_overlapping(start, Excluded(&chunk.end));
        state.counter += 1;
        // An odd factor spreads the IDs evenly and keeps them unique.
        let id = ChunkId(state.counter.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        // Copy the keys, which may share a large message buffer.
        let start = Bytes::copy_from_slice(start);
        let entry = Entry {
            id,
            end: Bytes::copy_from_slice(&chunk.end),
            epoch,
            valid_from: lookup.read_ts,
            len: chunk.len,
            max_rows: lookup.max_rows,
            is_small,
            columns: BTreeMap::new(),
            observed_rows: if self.is_observed { chunk.rows.clone() } else { Rows::default() },
            bytes: ENTRY_BYTES + start.len() + chunk.end.len(),
        };
        chunk.id = Some(id);
        state.bytes += entry.bytes;
        state.starts.insert(id, start.clone());
        state.by_start.insert(start, entry);
        state.evict_to(self.capacity);
    }

    /// Adds a column to a chunk, unless the chunk has been removed.
    pub(super) fn add_column(&self, id: ChunkId, key: &Bytes, column: &Column) {
        let state = &mut *self.state();
        let entry = state.starts.get(&id).and_then(|start| state.by_start.get_mut(start));
        if let Some(entry) = entry.filter(|entry| !entry.columns.contains_key(key)) {
            let bytes = ENTRY_BYTES + key.len() + column.bytes;
            entry.columns.insert(Bytes::copy_from_slice(key), column.clone());
            entry.bytes += bytes;
            state.bytes += bytes;
            state.evict_to(self.capacity);
        }
    }

    /// Removes the chunks that contain any of the keys.
    pub(super) fn invalidate_keys<'k>(&self, keys: impl Iterator<Item = &'k Bytes>) {
        let mut state = self.state();
        if !state.by_start.is_empty() {
            keys.for_each(|key| state.remove_overlapping(key, Included(key)));
        }
    }

    /// Frees the chunks that an event makes unusable (C3).
    pub(super) fn end_epoch(&self, event: &RangeEvent) {
        let (first, last) = match event {
            RangeEvent::LeaseAcquired { descriptor, .. }
            | RangeEvent::LeaseLost { descriptor }
            | RangeEvent::Installed { descriptor }
            | RangeEvent::Merged { merged: descriptor, .. } => (descriptor, descriptor),
            RangeEvent::Split { left, right } => (left, right),
        };
        self.invalidate_span(&first.start, &last.end);
    }

    /// Removes the chunks that overlap a half-open span.
    pub(super) fn invalidate_span(&self, start: &Bytes, end: &Bytes) {
        self.state().remove_overlapping(start, Excluded(end));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    const EPOCH: Epoch = Epoch { range: RangeId(1), lease_sequence: 1, generation: 1 };
    const LOOKUP: Lookup<'static> = Lookup { read_ts: Timestamp::ZERO, max_rows: 4, columns: &[] };

    fn key(number: u8) -> Bytes {
        vec![number].into()
    }

    fn add(cache: &ColumnCache, start: u8, end: u8, is_small: bool) -> ChunkId {
        let (columns, rows) = (Vec::new(), Rows::default());
        let mut chunk = Chunk { end: key(end), len: 1, columns, rows, id: None, is_hit: false };
        cache.register(&key(start), &mut chunk, is_small, LOOKUP, EPOCH);
        chunk.id.unwrap()
    }

    fn starts(cache: &ColumnCache) -> Vec<u8> {
        cache.state().by_start.keys().map(|start| start[0]).collect()
    }

    #[test]
    fn invalidation_removes_exactly_the_overlapping_chunks() {
        let cache = ColumnCache::new(usize::MAX, false);
        for start in [0, 10, 20, 30, 40] {
            add(&cache, start, start + 10, start == 20);
        }
        let all = (&key(0), &key(99));
        assert!(cache.get(all, LOOKUP, Epoch { generation: 2, ..EPOCH }).is_empty());
        cache.invalidate_keys([key(10), key(50)].iter());
        assert_eq!(starts(&cache), [0, 20, 30, 40]);
        assert_eq!(cache.get(all, LOOKUP, EPOCH).len(), 1, "hits end at the gap");
        assert_eq!(cache.gap_end((&key(10), &key(99)), LOOKUP.max_rows), key(30));
        add(&cache, 10, 25, false);
        cache.invalidate_span(&key(39), &key(40));
        assert_eq!(starts(&cache), [0, 10, 40]);
    }

    #[test]
    fn the_size_is_bounded_and_late_columns_are_dropped() {
        let cache = ColumnCache::new(20_000, false);
        let column = Column { values: Arc::new(()), bytes: 4_000, unpacked_bytes: 8_000 };
        for start in 0..100 {
            cache.add_column(add(&cache, start, start + 1, false), &key(0), &column);
            assert!(cache.state().bytes <= 20_000);
        }
        assert_eq!(starts(&cache).len(), 4);
        let old = add(&cache, 0, 100, false);
        cache.invalidate_keys([key(5)].iter());
        assert_eq!(cache.state().bytes, 0);
        add(&cache, 0, 100, false);
        cache.add_column(old, &key(0), &column);
        assert!(cache.state().bytes < column.bytes);
    }
}
