//! The span cache: the current entries of repeatedly scanned spans.
//!
//! A fjall scan passes over every write since the last flush, so rows that were updated ten times
//! cost ten times as much, as do resolved intents. This cache keeps such spans as sorted chunks and
//! updates them in place. Batches are numbered as in `fjall_rows`.
//!
//! - P1. A chunk has all entries of its span, and is valid from its batch to the present. A
//!   snapshot ignores chunks newer than itself.
//! - P2. A scan adds a chunk only if no batch after its snapshot wrote to the span.
//! - P3. A batch that bypasses [`SpanCache::write`] empties the cache.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{ControlFlow, Range};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::{EngineError, EngineOp, Visit};
use crate::keys::{Space, successor};

/// Rows of a new chunk at most. A chunk that grows to twice as many is dropped.
const CHUNK_ROWS: usize = 128;
/// Maximum size of a cached key and value.
const ROW_BYTES_MAX: usize = 1 << 10;
/// Approximate overheads.
const ROW_BYTES: usize = 48;
const CHUNK_BYTES: usize = 256;
/// Each gap between chunks costs a seek. After this many, a scan reads the rest from the engine.
const GAPS_MAX: usize = 2;
/// Written keys that are remembered for P2.
const RECENT_WRITES: usize = 256;
/// Slots for the start keys of recent misses. The second miss at a key fills the cache.
const MISSES: usize = 4_096;

/// A cache for ascending scans of newest versions and intents.
pub(super) struct SpanCache(Mutex<State>);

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
    misses: Vec<u64>,
    /// Where CLOCK eviction continues.
    hand: Bytes,
}

struct Chunk {
    end: Bytes,
    since: u64,
    rows: Arc<Vec<Row>>,
    is_used: bool,
}

#[derive(Clone)]
struct Row {
    /// The key, then the value.
    bytes: Arc<[u8]>,
    key_len: usize,
}

/// How a scan reads its next part.
enum Source {
    Cache(Arc<Vec<Row>>),
    Engine { fills: bool },
}

impl Row {
    /// Returns `None` if the row is too large.
    fn new(key: &[u8], value: &[u8]) -> Option<Row> {
        (key.len() + value.len() <= ROW_BYTES_MAX)
            .then(|| Row { bytes: [key, value].concat().into(), key_len: key.len() })
    }

    fn key(&self) -> &[u8] {
        &self.bytes[..self.key_len]
    }

    fn weight(&self) -> usize {
        ROW_BYTES + self.bytes.len()
    }
}

impl Chunk {
    fn weight(&self, start: &[u8]) -> usize {
        let rows: usize = self.rows.iter().map(Row::weight).sum();
        CHUNK_BYTES + start.len() + self.end.len() + rows
    }
}

fn is_cached(key: &[u8]) -> bool {
    key.first().is_some_and(|space| [Space::Data as u8, Space::Lock as u8].contains(space))
}

impl SpanCache {
    /// Creates a cache with a capacity of `bytes`.
    pub(super) fn new(bytes: u64) -> Self {
        let (capacity, misses) = (bytes as usize, vec![0; MISSES]);
        SpanCache(Mutex::new(State { capacity, misses, ..State::default() }))
    }

    /// Locks the state for a caller that knows `applied` to be complete.
    fn state(&self, applied: u64) -> MutexGuard<'_, State> {
        let mut state = self.0.lock().expect("lock poisoned");
        if state.batch < applied {
            // The cache has missed a batch (P3).
            state.chunks.clear();
            (state.bytes, state.batch, state.forgotten) = (0, applied, applied);
        }
        state
    }

    /// Updates the cache before any snapshot can see `batch`.
    pub(super) fn write(&self, batch: u64, ops: &[EngineOp]) {
        self.state(batch - 1).batch = batch;
        // Release the lock regularly, so that a large batch does not block scans.
        for ops in ops.chunks(RECENT_WRITES) {
            let mut state = self.state(batch - 1);
            ops.iter().filter(|op| is_cached(op.key())).for_each(|op| state.write(op));
            state.evict();
        }
    }

    /// Visits a span in ascending order as of `batch`, calling `read` for the uncached parts.
    pub(super) fn visit(
        &self,
        batch: u64,
        Range { mut start, end }: Range<Bytes>,
        visit: &mut Visit<'_>,
        mut read: impl FnMut(Range<Bytes>, &mut Visit<'_>) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        if !is_cached(&start) || start.first() != end.first() {
            return read(start..end, visit);
        }
        let mut gaps = 0;
        while start < end {
            let (source, until) = self.state(batch).find(batch, &start, &end);
            match source {
                Source::Cache(rows) => {
                    let position = |key: &[u8]| rows.partition_point(|row| row.key() < key);
                    for row in &rows[position(&start)..position(&until)] {
                        if visit(row.key(), &row.bytes[row.key_len..])?.is_break() {
                            return Ok(());
                        }
                    }
                }
                Source::Engine { .. } if gaps == GAPS_MAX => return read(start..end, visit),
                Source::Engine { fills } => {
                    gaps += 1;
                    let (mut rows, mut is_whole, mut is_over) = (Vec::new(), fills, false);
                    read(start.clone()..until.clone(), &mut |key, value| {
                        if is_whole {
                            match Row::new(key, value).filter(|_| rows.len() < CHUNK_ROWS) {
                                Some(row) => rows.push(row),
                                None => is_whole = false,
                            }
                        }
                        let flow: ControlFlow<()> = visit(key, value)?;
                        is_over = flow.is_break();
                        Ok(flow)
                    })?;
                    let covered = match is_whole && !is_over {
                        true => Some(until.clone()),
                        false => rows.last().map(|last| successor(last.key())),
                    };
                    if let Some(covered) = covered {
                        self.state(batch).fill(batch, start..covered, rows);
                    }
                    if is_over {
                        return Ok(());
                    }
                }
            }
            start = until;
        }
        Ok(())
    }
}

impl State {
    /// Returns the source and the end of the first part of a non-empty span.
    fn find(&mut self, batch: u64, start: &Bytes, end: &Bytes) -> (Source, Bytes) {
        if let Some((_, chunk)) = self.chunks.range_mut::<Bytes, _>(..=start).next_back()
            && *start < chunk.end
        {
            chunk.is_used = true;
            let source = match chunk.since <= batch {
                true => Source::Cache(chunk.rows.clone()),
                false => Source::Engine { fills: false },
            };
            return (source, end.min(&chunk.end).clone());
        }
        let hash = xxh3_64(start);
        let fills = std::mem::replace(&mut self.misses[hash as usize % MISSES], hash) == hash;
        let next = self.chunks.range::<Bytes, _>(start..end).next();
        (Source::Engine { fills }, next.map_or(end, |(next, _)| next).clone())
    }

    /// Adds the rows that a span had at `since`, unless it was written or filled meanwhile (P2).
    fn fill(&mut self, mut since: u64, span: Range<Bytes>, mut rows: Vec<Row>) {
        let mut later = self.recent.iter().rev().take_while(|(batch, _)| *batch > since);
        let left = self.chunks.range::<Bytes, _>(..&span.end).next_back();
        if since < self.forgotten
            || later.any(|(_, key)| span.contains(key))
            || left.is_some_and(|(_, left)| left.end > span.start)
        {
            return;
        }
        let Range { mut start, end } = span;
        if let Some((left_start, left)) = left
            && left.end == start
            && left.rows.len() + rows.len() <= CHUNK_ROWS
        {
            rows.splice(..0, left.rows.iter().cloned());
            (start, since) = (left_start.clone(), since.max(left.since));
            self.remove(&start);
        }
        let chunk = Chunk { end, since, rows: Arc::new(rows), is_used: false };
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
        chunk.since = self.batch;
        let rows = Arc::make_mut(&mut chunk.rows);
        let at = rows.partition_point(|row| row.key() < &key[..]);
        if rows.get(at).is_some_and(|row| row.key() == &key[..]) {
            self.bytes -= rows.remove(at).weight();
        }
        let EngineOp::Put(_, value) = op else { return };
        match Row::new(key, value).filter(|_| rows.len() < 2 * CHUNK_ROWS) {
            Some(row) => {
                self.bytes += row.weight();
                rows.insert(at, row);
            }
            None => {
                let start = start.clone();
                self.remove(&start);
            }
        }
    }

    fn remove(&mut self, start: &Bytes) {
        self.bytes -= self.chunks.remove(start).map_or(0, |chunk| chunk.weight(start));
    }

    fn evict(&mut self) {
        while self.bytes > self.capacity && !self.chunks.is_empty() {
            let hand = std::mem::take(&mut self.hand);
            let Some((start, chunk)) = self.chunks.range_mut(hand..).next() else { continue };
            self.hand = chunk.end.clone();
            if !std::mem::take(&mut chunk.is_used) {
                let start = start.clone();
                self.remove(&start);
            }
        }
    }
}

#[cfg(test)]
mod tests;
