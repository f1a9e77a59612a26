//! The column cache: decoded columns of spans, which writes keep current.
//!
//! A chunk stands for the rows of one span. It has a base, whose columns are added when a scan first
//! needs them, and a short list of newer writes ([`patches`]). Scans merge the two, and from time to
//! time fold the patches into a new base ([`assembly`]).
//!
//! - COLUMN-CACHE-1. A chunk's patches include every intent of its span, and every version that is
//!   newer than the key's row in the base, unless a version at or below `valid_from` supersedes it.
//!   No row of the base is above `valid_from`. A read at or above `valid_from` thus finds the same
//!   rows, conflicts and uncertain versions as in the engine. A read below it does not use the
//!   chunk.
//! - COLUMN-CACHE-2. Scans register a chunk and take its patches under a read latch. A writer
//!   patches or removes the chunks that it touches before it proposes. It keeps its latches until
//!   the write is applied, and otherwise removes those chunks first. COLUMN-CACHE-1 thus holds for
//!   the keys that a request has latched, and no scan sees a patch that can still be lost.
//! - COLUMN-CACHE-3. A chunk is used only under the lease and descriptor that it was read under
//!   ([`LeaseEpoch`]), because COLUMN-CACHE-2 covers only local proposals. Lease changes, snapshots and
//!   merges end the epoch. A split continues the lease, so its two sides inherit the chunks.
//! - COLUMN-CACHE-4. The base of a chunk ID never changes, so columns may be added without a latch.
//!   A fold makes a new ID. It uses only patches that were taken with the whole chunk latched, and
//!   removes exactly those. A column's key determines how it is decoded, so a schema change needs
//!   no invalidation.
//! - COLUMN-CACHE-5. Chunks do not overlap, and their total size, with patches, is within the
//!   capacity.
//!
//! Eviction is pseudo-random: under LRU, repeated scans of a table slightly larger than the cache
//! would never hit. A hit therefore changes nothing, and takes only its thread's shard of the lock. So
//! does a write that touches no chunk.

mod assembly;
mod keys;
mod patches;

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use kv::api::{BatchOp, RangeEvent};
use kv::clock::Timestamp;
use kv::keys::Space;
use kv::range::descriptor::RangeDescriptor;
use xxhash_rust::xxh3::xxh3_64;

pub(super) use self::assembly::Assembler;
use self::keys::Keys;
use self::patches::Patches;
pub(super) use self::patches::{Patch, Sight, max_patches};
pub(super) use crate::concurrency::LeaseEpoch;
use crate::mvcc::{Intent, Version};
use crate::processor::Column;
use crate::rows::Rows;
use crate::sync::{ShardedLock, ShardedLockReadGuard, ShardedLockWriteGuard};

/// A new chunk ends once its keys and values have this size.
pub(super) const CHUNK_BYTES: usize = 512 << 10;
/// Folds may grow a chunk to this multiple of the limits for a new one.
pub(super) const MAX_GROWTH: usize = 2;
/// Approximate bookkeeping cost of a chunk or a column.
const ENTRY_BYTES: usize = 384;
/// The most small chunks that one new chunk absorbs.
const MAX_ABSORBED: usize = 1_024;
/// This many merges cost about as much as a fold.
const IDLE_MERGES: u32 = 16;
/// A large batch releases the cache's lock after this many operations.
pub(super) const OPS_PER_LOCK: usize = 128;

/// Identifies one base of a chunk (COLUMN-CACHE-4).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ChunkId(u64);

/// What a scan wants from the cache.
#[derive(Clone, Copy)]
pub(super) struct Lookup<'a> {
    pub(super) read_ts: Timestamp,
    /// The chunk size. A session that tests with tiny chunks must not slow down the others.
    pub(super) max_rows: usize,
    pub(super) columns: &'a [Bytes],
}

/// The rows of a span, before an [`Assembler`] makes them the input of a program.
pub(super) struct Chunk {
    pub(super) end: Bytes,
    /// The engine was not read.
    pub(super) is_hit: bool,
    /// The rows from the engine.
    rows: Rows,
    /// `None` if the chunk cannot be cached.
    cached: Option<Cached>,
}

impl Chunk {
    pub(super) fn from_engine(end: Bytes, rows: Rows) -> Chunk {
        Chunk { end, is_hit: false, rows, cached: None }
    }

    /// Returns the approximate size of the input for a task.
    pub(super) fn bytes(&self) -> usize {
        let Some(Cached { columns, patches, .. }) = &self.cached else { return self.rows.bytes() };
        let columns = columns.iter().flatten().map(|column| column.unpacked_bytes);
        self.rows.bytes() + patches.bytes() + columns.sum::<usize>()
    }

    /// Returns false if a hit has a conflicting intent or an uncertain version.
    pub(super) fn admit(&mut self, sight: &Sight<'_>) -> bool {
        self.cached.as_mut().is_none_or(|cached| cached.patches.admit(sight))
    }
}

/// A scan's snapshot of an [`Entry`].
struct Cached {
    id: ChunkId,
    base: Arc<Base>,
    /// The requested columns of the base, where cached.
    columns: Vec<Option<Column>>,
    patches: Patches,
    decoded: Option<Arc<DecodedPatches>>,
    /// The rows of the base that the scan wants, if its span covers only part of the chunk.
    part: Option<Range<usize>>,
    /// See [`IDLE_MERGES`].
    is_idle: bool,
}

struct Base {
    keys: Arc<Keys>,
    /// The number of rows when the chunk was read from the engine.
    first_len: usize,
    /// The undecoded rows. The cache keeps them only for the simulator's observer.
    observed: Rows,
}

/// Columns and their keys, by the hashes of those. A search thus loads only one key from memory. Of two
/// columns with the same hash, only the first is cached.
#[derive(Clone, Default)]
struct Columns {
    by_hash: BTreeMap<u64, (Bytes, Column)>,
    bytes: usize,
}

impl Columns {
    fn get(&self, key: &Bytes) -> Option<&Column> {
        let (known, column) = self.by_hash.get(&xxh3_64(key))?;
        (known == key).then_some(column)
    }

    fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.by_hash.values().map(|(key, _)| key)
    }

    fn select(&self, keys: &[Bytes]) -> Vec<Option<Column>> {
        keys.iter().map(|key| self.get(key).cloned()).collect()
    }

    /// Adds a column, unless it is there. Copies the key, which may share a large message buffer.
    fn insert(&mut self, key: &Bytes, column: Column) {
        self.by_hash.entry(xxh3_64(key)).or_insert_with(|| {
            self.bytes += ENTRY_BYTES + key.len() + column.bytes;
            (Bytes::copy_from_slice(key), column)
        });
    }
}

/// The columns of the patches with these serials.
struct DecodedPatches {
    serials: Vec<u64>,
    columns: Columns,
}

/// A new base, and the patches that it includes.
struct Fold {
    base: Arc<Base>,
    columns: Columns,
    serials: Vec<u64>,
    valid_from: Timestamp,
}

struct Entry {
    id: ChunkId,
    end: Bytes,
    epoch: LeaseEpoch,
    valid_from: Timestamp,
    max_rows: usize,
    /// A new chunk on its left may absorb it, which keeps inserts from fragmenting the cache.
    is_small: bool,
    base: Arc<Base>,
    columns: Columns,
    patches: Patches,
    decoded: Option<Arc<DecodedPatches>>,
    /// The hits since the last write, up to about [`IDLE_MERGES`].
    merges: AtomicU32,
}

impl Entry {
    fn bytes(&self) -> usize {
        let decoded = self.decoded.as_ref();
        let decoded = decoded.map_or(0, |it| size_of_val(&it.serials[..]) + it.columns.bytes);
        // The start key is about as long as the end key.
        let bounds = 2 * self.end.len();
        let base = self.base.keys.bytes() + self.columns.bytes;
        2 * ENTRY_BYTES + bounds + base + self.patches.bytes() + decoded
    }

    fn serves(&self, lookup: Lookup<'_>) -> bool {
        let has = |key| self.columns.get(key).is_some();
        self.valid_from <= lookup.read_ts
            && self.max_rows == lookup.max_rows
            && (self.base.keys.len() == 0 || lookup.columns.iter().all(has))
    }

    fn is_idle(&self) -> bool {
        self.merges.load(Ordering::Relaxed) >= IDLE_MERGES
    }

    fn snapshot(&self, columns: &[Bytes]) -> Cached {
        Cached {
            id: self.id,
            base: self.base.clone(),
            columns: self.columns.select(columns),
            patches: self.patches.clone(),
            decoded: self.decoded.clone(),
            part: None,
            is_idle: self.is_idle(),
        }
    }

    /// Applies an operation on the data or lock space. Returns false if the chunk must go.
    fn patch(&mut self, op: &BatchOp) -> bool {
        *self.merges.get_mut() = 0;
        let patch = match op.value.clone() {
            None => {
                self.patches.remove_intent(&op.key);
                return true;
            }
            Some(stored) if op.space == Space::Lock as u32 => {
                Intent::decode_stored(stored).map(|intent| Patch::of_intent(&op.key, &intent))
            }
            Some(stored) => Version::decode(stored).map(|it| Patch::of_version(&op.key, &it)),
        };
        if !patch.is_ok_and(|patch| self.patches.insert(patch, &self.base.keys)) {
            return false;
        }
        if !self.patches.exceeds(self.max_rows, 1) {
            return true;
        }
        // No scan has folded them in time. The chunk is still worth keeping if few rows are hot.
        self.valid_from = self.valid_from.max(self.patches.drop_superseded());
        !self.patches.exceeds(self.max_rows, 2)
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
    /// Returns the start of the chunk that contains a key.
    fn start_of(&self, key: &Bytes) -> Option<&Bytes> {
        let (start, entry) = self.by_start.range::<Bytes, _>(..=key).next_back()?;
        (*key < entry.end).then_some(start)
    }

    /// Returns true if a chunk has a key between two inclusive bounds.
    fn meets(&self, (low, high): (&Bytes, &Bytes)) -> bool {
        let last = self.by_start.range::<Bytes, _>(..=high).next_back();
        last.is_some_and(|(_, entry)| *low < entry.end)
    }

    /// Iterates over the adjacent chunks from the one that contains `start`, while they have all
    /// that a scan wants.
    fn run<'s>(
        &'s self,
        (start, end): (&'s Bytes, &'s Bytes),
        lookup: Lookup<'s>,
    ) -> impl Iterator<Item = (&'s Bytes, &'s Entry)> {
        let mut next = self.start_of(start).unwrap_or(start).clone();
        self.by_start.range::<Bytes, _>(&next..end).take_while(move |(start, entry)| {
            **start == std::mem::replace(&mut next, entry.end.clone()) && entry.serves(lookup)
        })
    }

    fn new_id(&mut self) -> ChunkId {
        self.counter += 1;
        // An odd factor spreads the IDs evenly and keeps them unique.
        ChunkId(self.counter.wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    fn insert(&mut self, start: Bytes, entry: Entry) {
        self.bytes += entry.bytes();
        self.starts.insert(entry.id, start.clone());
        self.by_start.insert(start, entry);
    }

    fn remove(&mut self, start: &Bytes) -> Option<Entry> {
        let entry = self.by_start.remove(start)?;
        self.starts.remove(&entry.id);
        self.bytes -= entry.bytes();
        Some(entry)
    }

    /// Removes a chunk and a small one on its left. The next scan then joins the two, so a queue
    /// leaves no trail of empty chunks.
    fn retire(&mut self, start: &Bytes) {
        self.remove(start);
        if let Some((left, entry)) = self.by_start.range::<Bytes, _>(..start).next_back()
            && entry.is_small
            && entry.end == *start
        {
            let left = left.clone();
            self.remove(&left);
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

    /// Patches the chunk that contains an operation's key. Returns false if there is none left.
    /// `rest` is the batch from this operation on.
    fn patch(&mut self, op: &BatchOp, rest: &[BatchOp]) -> bool {
        let found = self.by_start.range_mut::<Bytes, _>(..=&op.key).next_back();
        let Some((start, entry)) = found.filter(|(_, entry)| op.key < entry.end) else {
            return false;
        };
        self.bytes -= entry.bytes();
        // A batch's intents ascend. If they would overflow the patches, it saves making any.
        let is_intent = |op: &BatchOp| op.space == Space::Lock as u32 && op.value.is_some();
        let last = rest.get(max_patches(entry.max_rows)).filter(|last| is_intent(last));
        let overflows =
            is_intent(op) && last.is_some_and(|it| op.key < it.key && it.key < entry.end);
        let is_kept = !overflows && entry.patch(op);
        self.bytes += entry.bytes();
        if !is_kept {
            let start = start.clone();
            self.retire(&start);
        }
        is_kept
    }

    /// Passes the chunks of a split range to its sides (COLUMN-CACHE-3).
    fn split(&mut self, left: &RangeDescriptor, right: &RangeDescriptor) {
        let mut lost = Vec::new();
        for (start, entry) in self.by_start.range_mut::<Bytes, _>(&left.start..&right.end) {
            let side = if *start < right.start { left } else { right };
            if entry.end > side.end || !entry.epoch.split(left, side) {
                lost.push(start.clone());
            }
        }
        for start in lost {
            self.remove(&start);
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

/// The keys that a proposal has patched. Dropping it removes their chunks, unless the proposal has
/// been applied (COLUMN-CACHE-2).
#[derive(Default)]
pub(super) struct Unconfirmed(Option<(Arc<ShardedLock<State>>, Vec<Bytes>)>);

impl Unconfirmed {
    /// Keeps the patches or removes their chunks. The proposal must still hold its latches.
    pub(super) fn settle(&mut self, is_applied: bool) {
        if let Some((state, keys)) = self.0.take()
            && !is_applied
        {
            let mut state = state.write().expect("lock poisoned");
            keys.iter().for_each(|key| state.remove_overlapping(key, Included(key)));
        }
    }
}

impl Drop for Unconfirmed {
    fn drop(&mut self) {
        self.settle(false);
    }
}

/// The column cache of a node.
pub(super) struct ColumnCache {
    state: Arc<ShardedLock<State>>,
    capacity: usize,
    is_observed: bool,
}

impl ColumnCache {
    pub(super) fn new(capacity: usize, is_observed: bool) -> Self {
        ColumnCache { state: Arc::default(), capacity, is_observed }
    }

    fn state(&self) -> ShardedLockReadGuard<'_, State> {
        self.state.read().expect("lock poisoned")
    }

    fn state_mut(&self) -> ShardedLockWriteGuard<'_, State> {
        self.state.write().expect("lock poisoned")
    }

    pub(super) fn set_limit(&self, bytes: usize) {
        let mut state = self.state_mut();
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
        let state = self.state();
        let (_, last) = state.run(span, lookup).take(max_chunks).last()?;
        Some((&last.end).min(span.1).clone())
    }

    /// Returns the cached chunks at the start of a latched span, cut to that span.
    pub(super) fn get(
        &self,
        (start, end): (&Bytes, &Bytes),
        lookup: Lookup<'_>,
        epoch: LeaseEpoch,
    ) -> Vec<Chunk> {
        let chunk = |(first, entry): (&Bytes, &Entry)| {
            if !entry.is_idle() {
                entry.merges.fetch_add(1, Ordering::Relaxed);
            }
            let mut cached = entry.snapshot(lookup.columns);
            if first < start || *end < entry.end {
                let row = |key: &Bytes| entry.base.keys.search(key).unwrap_or_else(|row| row);
                cached.part = Some(row(start)..row(end));
                cached.patches.restrict((start, end));
            }
            let end = (&entry.end).min(end).clone();
            Chunk { end, is_hit: true, rows: Rows::default(), cached: Some(cached) }
        };
        let state = self.state();
        let run = state.run((start, end), lookup);
        run.take_while(|(_, entry)| entry.epoch == epoch).map(chunk).collect()
    }

    /// Returns the end of the chunk that begins at a span's start and lies within it. A scan that
    /// reads exactly this chunk from the engine keeps its columns.
    pub(super) fn chunk_end(
        &self,
        (start, end): (&Bytes, &Bytes),
        max_rows: usize,
    ) -> Option<Bytes> {
        let state = self.state();
        let entry = state.by_start.get(start)?;
        (entry.max_rows == max_rows && entry.end <= *end).then(|| entry.end.clone())
    }

    /// Returns where a new chunk at the start of a span should end, to keep later chunks usable.
    pub(super) fn gap_end(&self, (start, end): (&Bytes, &Bytes), max_rows: usize) -> Bytes {
        let state = self.state();
        let mut later =
            state.by_start.range::<Bytes, _>((Excluded(start), Excluded(end))).take(MAX_ABSORBED);
        let kept = later.find(|(_, entry)| !entry.is_small && entry.max_rows == max_rows);
        kept.map_or(end, |(start, _)| start).clone()
    }

    /// Registers a chunk that was read from the engine under its latch. `later` has all its intents
    /// and all its versions above the read timestamp.
    pub(super) fn register(
        &self,
        start: &Bytes,
        chunk: &mut Chunk,
        later: Vec<Patch>,
        lookup: Lookup<'_>,
        epoch: LeaseEpoch,
    ) {
        let Lookup { read_ts, max_rows, columns } = lookup;
        if let Some(entry) = self.state_mut().by_start.get_mut(start)
            && (&entry.end, entry.epoch, entry.max_rows) == (&chunk.end, epoch, max_rows)
        {
            // Otherwise the base has rows that this reader does not see.
            if !later.iter().any(|patch| patch.is_stored_by(entry.valid_from)) {
                entry.valid_from = entry.valid_from.min(read_ts);
                chunk.cached = Some(entry.snapshot(columns));
            }
            return;
        }
        let keys = Arc::new(Keys::new(chunk.rows.iter().map(|(key, _)| key)));
        let mut patches = Patches::default();
        let first_len = keys.len();
        if !later.into_iter().all(|patch| patches.insert(patch, &keys))
            || patches.exceeds(max_rows, 1)
        {
            return;
        }
        let observed = if self.is_observed { chunk.rows.clone() } else { Rows::default() };
        let mut state = self.state_mut();
        state.remove_overlapping(start, Excluded(&chunk.end));
        // Copy the bounds, which may share a large message buffer.
        let entry = Entry {
            id: state.new_id(),
            end: Bytes::copy_from_slice(&chunk.end),
            epoch,
            valid_from: read_ts,
            max_rows,
            is_small: 2 * first_len < max_rows && 2 * chunk.rows.bytes() < CHUNK_BYTES,
            base: Arc::new(Base { keys, first_len, observed }),
            columns: Columns::default(),
            patches,
            decoded: None,
            merges: AtomicU32::new(0),
        };
        chunk.cached = Some(entry.snapshot(columns));
        state.insert(Bytes::copy_from_slice(start), entry);
        state.evict_to(self.capacity);
    }

    /// Changes a chunk, unless it has been removed or folded.
    fn update(&self, id: ChunkId, change: impl FnOnce(&mut Entry)) {
        let state = &mut *self.state_mut();
        if let Some(entry) = state.starts.get(&id).and_then(|start| state.by_start.get_mut(start)) {
            state.bytes -= entry.bytes();
            change(entry);
            state.bytes += entry.bytes();
            state.evict_to(self.capacity);
        }
    }

    fn add_column(&self, id: ChunkId, key: &Bytes, column: &Column) {
        self.update(id, |entry| entry.columns.insert(key, column.clone()));
    }

    fn set_decoded(&self, id: ChunkId, decoded: DecodedPatches) {
        self.update(id, |entry| entry.decoded = Some(Arc::new(decoded)));
    }

    fn columns_of(&self, id: ChunkId) -> Option<Columns> {
        let state = self.state();
        Some(state.by_start.get(state.starts.get(&id)?)?.columns.clone())
    }

    /// Replaces the base with the ID `old`. Returns the new ID.
    fn install(&self, old: ChunkId, fold: Fold) -> Option<ChunkId> {
        let mut state = self.state_mut();
        let start = state.starts.get(&old)?.clone();
        let mut entry = state.remove(&start)?;
        let id = state.new_id();
        entry.patches.rebase(&fold.serials, &fold.base.keys);
        entry.valid_from = entry.valid_from.max(fold.valid_from);
        entry.is_small &= 2 * fold.base.keys.len() < entry.max_rows;
        let Fold { base, columns, .. } = fold;
        state.insert(
            start,
            Entry { id, base, columns, decoded: None, merges: AtomicU32::new(0), ..entry },
        );
        state.evict_to(self.capacity);
        Some(id)
    }

    fn retire(&self, id: ChunkId) {
        let mut state = self.state_mut();
        if let Some(start) = state.starts.get(&id).cloned() {
            state.retire(&start);
        }
    }

    /// Patches the chunks that a latched batch writes to, before it is proposed (COLUMN-CACHE-2).
    pub(super) fn patch(&self, ops: &[BatchOp]) -> Unconfirmed {
        // Garbage collection removes only versions that no reader sees.
        let is_write = |op: &BatchOp| {
            op.space == Space::Lock as u32 || op.space == Space::Data as u32 && op.value.is_some()
        };
        let mut keys = Vec::new();
        for first in (0..ops.len()).step_by(OPS_PER_LOCK) {
            let (state, some) = (self.state(), &ops[first..ops.len().min(first + OPS_PER_LOCK)]);
            if state.by_start.is_empty() {
                break;
            }
            // The batch's latches keep scans from registering a chunk over its keys.
            let mut written = some.iter().filter(|op| is_write(op)).map(|op| &op.key);
            if !kv::keys::bounds(written.clone()).is_some_and(|bounds| state.meets(bounds))
                || !written.any(|key| state.meets((key, key)))
            {
                continue;
            }
            drop(state);
            let mut state = self.state_mut();
            for (at, op) in ops.iter().enumerate().skip(first).take(OPS_PER_LOCK) {
                if is_write(op) && state.patch(op, &ops[at..]) {
                    keys.push(op.key.clone());
                }
            }
            state.evict_to(self.capacity);
        }
        Unconfirmed((!keys.is_empty()).then(|| (self.state.clone(), keys)))
    }

    /// Frees the chunks that an event makes unusable (COLUMN-CACHE-3).
    pub(super) fn end_epoch(&self, event: &RangeEvent) {
        match event {
            RangeEvent::LeaseAcquired { descriptor, .. }
            | RangeEvent::LeaseLost { descriptor }
            | RangeEvent::Installed { descriptor }
            | RangeEvent::Merged { merged: descriptor, .. } => {
                self.invalidate_span(&descriptor.start, &descriptor.end);
            }
            RangeEvent::Split { left, right } => self.state_mut().split(left, right),
        }
    }

    /// Removes the chunks that overlap a half-open span.
    pub(super) fn invalidate_span(&self, start: &Bytes, end: &Bytes) {
        self.state_mut().remove_overlapping(start, Excluded(end));
    }
}

#[cfg(test)]
mod tests {
    use kv::ids::RangeId;

    use super::*;

    const EPOCH: LeaseEpoch = LeaseEpoch { range: RangeId(1), lease_sequence: 1, generation: 1 };
    const LOOKUP: Lookup<'static> = Lookup { read_ts: Timestamp::ZERO, max_rows: 4, columns: &[] };

    fn key(number: u8) -> Bytes {
        vec![number].into()
    }

    fn add(cache: &ColumnCache, start: u8, end: u8, is_small: bool) -> ChunkId {
        let rows = (0..if is_small { 1 } else { 2 }).map(|at| ([start, at], b"")).collect();
        let mut chunk = Chunk::from_engine(key(end), rows);
        cache.register(&key(start), &mut chunk, Vec::new(), LOOKUP, EPOCH);
        chunk.cached.unwrap().id
    }

    fn write(cache: &ColumnCache, at: u8, ts: u64, bytes: usize) -> Unconfirmed {
        let ts = Timestamp::from_raw(ts);
        let value = Some(Version::new(ts, ts, Some(vec![0; bytes].into())).encode());
        cache.patch(&[BatchOp {
            space: Space::Data as u32,
            key: key(at),
            value,
            ..BatchOp::default()
        }])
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
        assert!(cache.get(all, LOOKUP, LeaseEpoch { generation: 2, ..EPOCH }).is_empty());
        assert!(write(&cache, 50, 1, 0).0.is_none(), "an uncached key needs no bookkeeping");
        write(&cache, 0, 1, 0).settle(true);
        drop(write(&cache, 10, 1, 0));
        assert_eq!(starts(&cache), [0, 20, 30, 40]);
        assert_eq!(cache.get(all, LOOKUP, EPOCH).len(), 1, "hits end at the gap");
        assert_eq!(cache.gap_end((&key(10), &key(99)), LOOKUP.max_rows), key(30));
        add(&cache, 10, 25, false);
        cache.invalidate_span(&key(39), &key(40));
        assert_eq!(starts(&cache), [0, 10, 40]);
    }

    #[test]
    fn the_size_is_bounded_and_late_columns_are_dropped() {
        let cache = ColumnCache::new(22_000, false);
        let column = Column { values: Arc::new(()), bytes: 4_000, unpacked_bytes: 8_000 };
        for start in 0..100 {
            cache.add_column(add(&cache, start, start + 1, false), &key(0), &column);
            assert!(cache.state().bytes <= 22_000);
        }
        assert_eq!(starts(&cache).len(), 4);
        let old = add(&cache, 0, 100, false);
        write(&cache, 5, 1, 15_000).settle(true);
        assert!(cache.state().bytes > 15_000);
        write(&cache, 6, 1, 15_000).settle(true);
        assert_eq!(cache.state().bytes, 0, "patches count towards the capacity");
        add(&cache, 0, 100, false);
        cache.add_column(old, &key(0), &column);
        assert!(cache.state().bytes < column.bytes);
    }

    #[test]
    fn a_chunk_without_scans_outlives_a_hot_row_but_not_many_changed_rows() {
        let cache = ColumnCache::new(usize::MAX, false);
        add(&cache, 0, 100, false);
        (1..=1_000).for_each(|ts| write(&cache, 5, ts, 100).settle(true));
        assert!((1..5_000).contains(&cache.state().bytes));
        assert!(cache.get((&key(0), &key(99)), LOOKUP, EPOCH).is_empty(), "old versions are gone");
        (10..30).for_each(|at| write(&cache, at, 1, 100).settle(true));
        assert_eq!(cache.state().bytes, 0);
    }
}
