//! The span cache: the current entries of recently scanned spans.
//!
//! A scan of the engine seeks in every sorted run, and passes over every write since the last flush,
//! so rows that were updated ten times cost ten times as much, as do resolved intents. This cache
//! keeps such spans as sorted chunks and updates them in place. Batches are numbered as in
//! `rows`.
//!
//! - FJALL-SPANS-1. A chunk has all entries of its span, and is valid from its batch to the
//!   present. A snapshot ignores chunks newer than itself.
//! - FJALL-SPANS-2. A scan adds a chunk only if no batch after its snapshot wrote to the span.
//! - FJALL-SPANS-3. A batch that bypasses [`SpanCache::write`] empties the cache.
//!
//! Point reads do not use this cache, in which a single row costs 256 bytes more than its data
//! instead of 96.

mod rows;

use std::collections::{BTreeMap, VecDeque};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use crossbeam_utils::sync::{ShardedLock, ShardedLockReadGuard, ShardedLockWriteGuard};
use kv::engine::{EngineError, EngineOp, Visit};
use kv::keys::successor;
use xxhash_rust::xxh3::xxh3_64;

use self::rows::Rows;
use crate::rows::{fits, is_cached};

/// Rows of a new chunk at most. A chunk that grows to twice as many is dropped.
const CHUNK_ROWS: usize = 128;
/// Neighbours are joined up to this size. A write copies its chunk if a scan is reading it.
const JOINED_BYTES_MAX: usize = 32 << 10;
/// The approximate overhead of a chunk.
const CHUNK_BYTES: usize = 256;
/// The most that a scan adds from one gap. A scan that needs no more counts as short.
const FILLED_ROWS: usize = 4 * CHUNK_ROWS;
const FILLED_BYTES: usize = 128 << 10;
/// The most that is read ahead. It leaves room to join the chunk of the scan.
const AHEAD_ROWS: usize = CHUNK_ROWS / 8 * 7;
const AHEAD_BYTES: usize = 8 << 10;
/// Each gap between chunks costs a seek. After this many, a scan reads the rest from the engine.
const GAPS_MAX: usize = 2;
/// Written keys that are remembered for FJALL-SPANS-2.
const RECENT_WRITES: usize = 256;
/// Slots for the keys at which recent misses began.
const MISSES: usize = 4_096;
/// A full cache admits one in this many short scans, which follows a moving working set and costs
/// little if nothing is read twice.
const MISSES_PER_ADMISSION: u64 = 8;

/// A cache for scans of newest versions and intents.
pub(crate) struct SpanCache(ShardedLock<State>);

#[derive(Default)]
struct State {
    capacity: usize,
    bytes: usize,
    /// Disjoint chunks by start key.
    chunks: BTreeMap<Bytes, Chunk>,
    /// The last batch that began.
    batch: u64,
    /// Every key that the batches after `forgotten` wrote, with its batch.
    recent: VecDeque<(u64, Bytes)>,
    forgotten: u64,
    misses: Vec<AtomicU64>,
    miss_count: AtomicU64,
    /// Where CLOCK eviction continues.
    hand: Bytes,
}

struct Chunk {
    end: Bytes,
    since: u64,
    rows: Arc<Rows>,
    is_used: AtomicBool,
}

/// How a scan reads its next part.
enum Source {
    /// The chunk also has keys before or after the part, if that flag is set.
    Cache {
        rows: Arc<Rows>,
        has_before: bool,
        has_after: bool,
    },
    Engine(Admission),
}

/// Whether the rows that a scan reads from the engine enter the cache.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Admission {
    Never,
    IfShort,
    /// A recent scan has missed at the same key.
    Always,
}

impl Chunk {
    fn weight(&self, start: &[u8]) -> usize {
        CHUNK_BYTES + start.len() + self.end.len() + self.rows.weight()
    }

    /// Returns the union with the chunk that begins at its end, unless that would be too large.
    fn join(&self, next: &Chunk) -> Option<Chunk> {
        let is_small = self.rows.len() + next.rows.len() <= CHUNK_ROWS
            && self.rows.bytes() + next.rows.bytes() <= JOINED_BYTES_MAX;
        is_small.then(|| Chunk {
            end: next.end.clone(),
            since: self.since.max(next.since),
            rows: Arc::new(Rows::of(self.rows.iter().chain(next.rows.iter()), 0)),
            is_used: (self.is_used.load(Relaxed) || next.is_used.load(Relaxed)).into(),
        })
    }
}

impl SpanCache {
    /// Creates a cache with a capacity of `bytes`.
    pub(crate) fn new(bytes: u64) -> Self {
        let capacity = bytes as usize;
        let misses = (0..MISSES).map(|_| 0.into()).collect();
        SpanCache(ShardedLock::new(State { capacity, misses, ..State::default() }))
    }

    /// Locks the state for a caller that knows `applied` to be complete.
    fn state(&self, applied: u64) -> ShardedLockWriteGuard<'_, State> {
        let mut state = self.0.write().expect("lock poisoned");
        if state.batch < applied {
            // The cache has missed a batch (FJALL-SPANS-3).
            state.chunks.clear();
            state.bytes = 0;
            state.batch = applied;
            state.forgotten = applied;
        }
        state
    }

    /// Like [`SpanCache::state`], but shares the state with other scans.
    fn shared(&self, applied: u64) -> ShardedLockReadGuard<'_, State> {
        let state = self.0.read().expect("lock poisoned");
        if state.batch >= applied {
            return state;
        }
        drop(state);
        drop(self.state(applied));
        self.0.read().expect("lock poisoned")
    }

    /// Updates the cache before any snapshot can see `batch`.
    pub(crate) fn write(&self, batch: u64, ops: &[EngineOp]) {
        self.state(batch - 1).batch = batch;
        // Release the lock regularly, so that a large batch does not block scans.
        for ops in ops.chunks(RECENT_WRITES) {
            let mut state = self.state(batch - 1);
            ops.iter().filter(|op| is_cached(op.key())).for_each(|op| state.write(op));
            state.evict();
        }
    }

    /// Visits a span as of `batch`. `read` visits the uncached parts, in the same direction.
    pub(crate) fn visit(
        &self,
        batch: u64,
        mut rest: Range<Bytes>,
        reverse: bool,
        visit: &mut Visit<'_>,
        mut read: impl FnMut(Range<Bytes>, &mut Visit<'_>) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        if !is_cached(&rest.start) || rest.start.first() != rest.end.first() {
            return read(rest, visit);
        }
        let mut gaps = 0;
        while rest.start < rest.end {
            let (source, part) = self.shared(batch).find(batch, &rest, reverse);
            let flow = match source {
                Source::Cache { rows, has_before, has_after } => {
                    let start = has_before.then_some(&part.start[..]);
                    let entries = rows.between(start, has_after.then_some(&part.end[..]));
                    if reverse {
                        visit_all(entries.rev(), visit)?
                    } else {
                        visit_all(entries, visit)?
                    }
                }
                Source::Engine(_) if gaps == GAPS_MAX => return read(rest, visit),
                Source::Engine(admission) => {
                    gaps += 1;
                    self.read_gap((batch, admission), &part, reverse, visit, &mut read)?
                }
            };
            match flow {
                ControlFlow::Break(()) => break,
                ControlFlow::Continue(()) if reverse => rest.end = part.start,
                ControlFlow::Continue(()) => rest.start = part.end,
            }
        }
        Ok(())
    }

    /// Continues the chunk that ends at `start` with the next rows, while the cache is half empty.
    /// Lookups of a few rows each, as by a foreign key, then share their seeks and their chunks.
    /// `read` visits the rows from `start` on, and may stop anywhere.
    pub(crate) fn read_ahead(&self, batch: u64, start: &Bytes, read: impl FnOnce(&mut Visit<'_>)) {
        let next = {
            let state = self.shared(batch);
            let last = state.chunks.range::<Bytes, _>(..=start).next_back();
            if state.bytes >= state.capacity / 2 || last.is_none_or(|(_, it)| it.end != *start) {
                return;
            }
            state.chunks.range::<Bytes, _>(start..).next().map(|(next, _)| next.clone())
        };
        let mut rows = Rows::default();
        let mut reached = None;
        read(&mut |key: &[u8], value: &[u8]| {
            reached = next.as_ref().filter(|next| next[..] <= *key).cloned();
            let is_full = rows.len() == AHEAD_ROWS || rows.bytes() >= AHEAD_BYTES;
            if reached.is_some() || is_full || !fits(key, value) {
                return Ok(ControlFlow::Break(()));
            }
            rows.push(key, value);
            Ok(ControlFlow::Continue(()))
        });
        let end = reached.or_else(|| rows.iter().next_back().map(|(last, _)| successor(last)));
        let Some(end) = end else { return };
        for (start, chunk) in cut(&rows, start.clone()..end, batch) {
            self.state(batch).fill(start, chunk);
        }
    }

    /// Visits a part in the engine, and caches its first rows if they are admitted.
    fn read_gap(
        &self,
        (batch, admission): (u64, Admission),
        part: &Range<Bytes>,
        reverse: bool,
        visit: &mut Visit<'_>,
        read: &mut impl FnMut(Range<Bytes>, &mut Visit<'_>) -> Result<(), EngineError>,
    ) -> Result<ControlFlow<()>, EngineError> {
        let mut rows = Rows::default();
        let mut flow = ControlFlow::Continue(());
        // `rows` has every entry so far.
        let mut is_whole = admission != Admission::Never;
        read(part.clone(), &mut |key, value| {
            is_whole &= rows.len() < FILLED_ROWS && rows.bytes() < FILLED_BYTES && fits(key, value);
            if is_whole {
                rows.push(key, value);
            }
            flow = visit(key, value)?;
            Ok(flow)
        })?;
        if !is_whole && admission != Admission::Always {
            return Ok(flow);
        }
        let mut covered = part.clone();
        if !is_whole || flow.is_break() {
            match rows.iter().next_back() {
                Some((last, _)) if reverse => covered.start = Bytes::copy_from_slice(last),
                Some((last, _)) => covered.end = successor(last),
                None => return Ok(flow),
            }
        }
        if reverse {
            rows.reverse();
        }
        for (start, chunk) in cut(&rows, covered, batch) {
            self.state(batch).fill(start, chunk);
        }
        Ok(flow)
    }
}

fn visit_all<'e>(
    entries: impl Iterator<Item = (&'e [u8], &'e [u8])>,
    visit: &mut Visit<'_>,
) -> Result<ControlFlow<()>, EngineError> {
    for (key, value) in entries {
        if visit(key, value)?.is_break() {
            return Ok(ControlFlow::Break(()));
        }
    }
    Ok(ControlFlow::Continue(()))
}

/// Divides the ascending rows of a span into chunks, each with its start key.
fn cut(rows: &Rows, span: Range<Bytes>, since: u64) -> Vec<(Bytes, Chunk)> {
    let mut start = span.start;
    let chunk = |first: usize| {
        let next = rows.iter().nth(first + CHUNK_ROWS);
        let end = next.map_or_else(|| span.end.clone(), |(key, _)| Bytes::copy_from_slice(key));
        let rows = Arc::new(Rows::of(rows.iter().skip(first).take(CHUNK_ROWS), 0));
        (
            std::mem::replace(&mut start, end.clone()),
            Chunk { end, since, rows, is_used: false.into() },
        )
    };
    (0..rows.len().max(1)).step_by(CHUNK_ROWS).map(chunk).collect()
}

impl State {
    /// Returns the part of a non-empty span that a scan reads first, and its source.
    fn find(&self, batch: u64, span: &Range<Bytes>, reverse: bool) -> (Source, Range<Bytes>) {
        let Range { start, end } = span;
        let nearest = match reverse {
            true => self.chunks.range::<Bytes, _>(..end).next_back(),
            false => self.chunks.range::<Bytes, _>(..=start).next_back(),
        };
        let reaches = |until: &Bytes| if reverse { end <= until } else { start < until };
        let gap = match nearest {
            Some((from, chunk)) if reaches(&chunk.end) => {
                // A write would take the cache line from the other cores.
                if !chunk.is_used.load(Relaxed) {
                    chunk.is_used.store(true, Relaxed);
                }
                let has_before = from < start;
                let has_after = *end < chunk.end;
                let source = match chunk.since <= batch {
                    true => Source::Cache { rows: chunk.rows.clone(), has_before, has_after },
                    false => Source::Engine(Admission::Never),
                };
                return (source, start.max(from).clone()..end.min(&chunk.end).clone());
            }
            Some((_, chunk)) if reverse => start.max(&chunk.end).clone()..end.clone(),
            None if reverse => span.clone(),
            _ => {
                let next = self.chunks.range::<Bytes, _>(start..end).next();
                start.clone()..next.map_or(end, |(next, _)| next).clone()
            }
        };
        (Source::Engine(self.admit(if reverse { end } else { start })), gap)
    }

    /// Notes a miss at a key.
    fn admit(&self, key: &[u8]) -> Admission {
        let hash = xxh3_64(key);
        let count = self.miss_count.fetch_add(1, Relaxed) + 1;
        if self.misses[hash as usize % MISSES].swap(hash, Relaxed) == hash {
            Admission::Always
        } else if self.bytes < self.capacity / 8 * 7 || count.is_multiple_of(MISSES_PER_ADMISSION) {
            Admission::IfShort
        } else {
            Admission::Never
        }
    }

    /// Adds a chunk, unless its span was written or filled since its batch (FJALL-SPANS-2).
    fn fill(&mut self, mut start: Bytes, mut chunk: Chunk) {
        let mut later = self.recent.iter().rev().take_while(|(batch, _)| *batch > chunk.since);
        let left = self.chunks.range::<Bytes, _>(..&chunk.end).next_back();
        if chunk.since < self.forgotten
            || later.any(|(_, key)| start <= *key && *key < chunk.end)
            || left.is_some_and(|(_, left)| left.end > start)
        {
            return;
        }
        if let Some((left_start, left)) = left.filter(|(_, left)| left.end == start)
            && let Some(joined) = left.join(&chunk)
        {
            start = left_start.clone();
            chunk = joined;
            self.remove(&start);
        }
        if let Some(joined) = self.chunks.get(&chunk.end).and_then(|right| chunk.join(right)) {
            self.remove(&chunk.end);
            chunk = joined;
        }
        self.bytes += chunk.weight(&start);
        self.chunks.insert(start, chunk);
        self.evict();
    }

    fn write(&mut self, op: &EngineOp) {
        let key = op.key();
        if self.recent.len() == RECENT_WRITES
            && let Some((batch, _)) = self.recent.pop_front()
        {
            self.forgotten = self.forgotten.max(batch);
        }
        self.recent.push_back((self.batch, key.clone()));
        let found = self.chunks.range_mut::<Bytes, _>(..=key).next_back();
        let Some((start, chunk)) = found.filter(|(_, chunk)| *key < chunk.end) else { return };
        let value = if let EngineOp::Put(_, value) = op { Some(&value[..]) } else { None };
        if value.is_some_and(|value| !fits(key, value) || chunk.rows.len() >= 2 * CHUNK_ROWS) {
            let start = start.clone();
            return self.remove(&start);
        }
        chunk.since = self.batch;
        self.bytes -= chunk.rows.weight();
        Arc::make_mut(&mut chunk.rows).set(key, value);
        self.bytes += chunk.rows.weight();
    }

    fn remove(&mut self, start: &Bytes) {
        self.bytes -= self.chunks.remove(start).map_or(0, |chunk| chunk.weight(start));
    }

    fn evict(&mut self) {
        while self.bytes > self.capacity && !self.chunks.is_empty() {
            let hand = std::mem::take(&mut self.hand);
            let Some((start, chunk)) = self.chunks.range_mut(hand..).next() else { continue };
            self.hand = chunk.end.clone();
            if !std::mem::take(chunk.is_used.get_mut()) {
                let start = start.clone();
                self.remove(&start);
            }
        }
    }
}

#[cfg(test)]
mod tests;
