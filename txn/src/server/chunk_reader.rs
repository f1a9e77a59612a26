//! Reads the chunks of a processed scan, from the column cache or from the engine.
//!
//! - CHUNK-READER-1. Each step is a complete read of part of the span. It latches that part, checks
//!   the lease and the GC threshold, and updates the timestamp cache, even if the rows are cached.
//! - CHUNK-READER-2. A step never waits for a lock or changes the read timestamp. It declines if it
//!   meets a conflicting intent or an uncertain version.

use std::sync::Arc;

use bytes::Bytes;
use kv::api::{Access, Eval, RangeSnapshot};
use kv::clock::Timestamp;
use kv::engine::EngineError;
use kv::ids::RangeId;
use kv::mutant::Mutant;
use kv::rpc::RangeError;

use super::ServerState;
use super::column_cache::{
    CHUNK_BYTES, Chunk, LeaseEpoch, Lookup, MAX_GROWTH, Patch, Sight, max_patches,
};
use super::view::{Leased, View};
use crate::api::{BatchRequest, Span, TxnMeta};
use crate::concurrency::LatchSpan;
use crate::mvcc::{Order, Outcome, Reader, intent, versions_above};
use crate::observer::{self, TxnEvent};

/// The most cached chunks that one step returns. Each step may wait for the writes in flight.
const STEP_CHUNKS: usize = 256;
/// Scanning this many rows costs about as much as a point read.
const ROWS_PER_READ: usize = 8;

pub(super) struct ChunkReader<'a> {
    pub(super) server: &'a Arc<ServerState>,
    pub(super) range: RangeId,
    pub(super) request: &'a BatchRequest,
    pub(super) txn: &'a TxnMeta,
    pub(super) lookup: Lookup<'a>,
}

impl ChunkReader<'_> {
    /// Reads chunks from the start of a non-empty span. Returns none if it declines
    /// (CHUNK-READER-2).
    pub(super) async fn step(
        &self,
        (start, end): (&Bytes, &Bytes),
        max_chunks: usize,
    ) -> Result<Vec<Chunk>, RangeError> {
        let server = self.server;
        let read_ts = self.lookup.read_ts;
        // Only the leaseholder keeps its column cache up to date, so a follower reads the engine.
        if let Some(copy) =
            server.follow(self.range, (self.request, self.txn), (start, end), read_ts)?
        {
            let reader = server.reader(View::Followed(&copy), self.txn);
            let rows = self.lookup.max_rows;
            let found = reader.scan_within(start, end, Order::Ascending, rows, Some(CHUNK_BYTES));
            let chunks = Vec::from_iter(self.chunk(server.report_damage(found)?, end));
            self.report(start, &chunks, copy.is_closed);
            return Ok(chunks);
        }
        server.read_locks(self.range).await?;
        let mut lookup = self.lookup;
        if server.env.mutation(Mutant::ChunkServesOlderRead) {
            lookup.read_ts = Timestamp::MAX;
        }
        let hits_end = server.columns.hits_end((start, end), lookup, max_chunks.min(STEP_CHUNKS));
        let end = &hits_end.unwrap_or_else(|| self.miss_end(start, end));
        let latch = [LatchSpan { start: start.clone(), end: end.clone(), write: false }];
        let _guard = server.latch_in_time(&server.latches, &latch).await?;
        server.env.preemption().await;
        let eval = server.ranges.begin(self.range, &Access::read((start, end), read_ts))?;
        server.env.preemption().await;
        let Some(eval) = server.admit(eval) else { return Ok(Vec::new()) };
        let mut chunks = server.columns.get((start, end), lookup, self.epoch(&eval));
        if chunks.is_empty() {
            chunks.extend(self.read_stored(&eval, (start, end))?);
        } else {
            self.keep_admitted(&eval, &mut chunks);
        }
        if let Some(last) = chunks.last()
            && !(last.is_hit && server.env.mutation(Mutant::CachedReadUntracked))
        {
            server.reads.add(start, &last.end, read_ts, Some(&self.txn.id));
        }
        self.report(start, &chunks, false);
        Ok(chunks)
    }

    /// Bounds an engine read. It stops before the first writer, which is probably beyond the chunk.
    fn miss_end(&self, start: &Bytes, end: &Bytes) -> Bytes {
        if let Some(end) = self.server.columns.chunk_end((start, end), self.lookup.max_rows) {
            return end;
        }
        let end = self.server.columns.gap_end((start, end), self.lookup.max_rows);
        let writer = self.server.latches.written_within(start, &end).map(|(first, _)| first);
        writer.filter(|writer| writer > start).unwrap_or(end)
    }

    fn epoch(&self, eval: &Eval) -> LeaseEpoch {
        let is_ignored = self.server.env.mutation(Mutant::ChunkSurvivesLease);
        let lease_sequence = if is_ignored { 0 } else { eval.lease.sequence };
        LeaseEpoch { range: self.range, lease_sequence, generation: eval.descriptor.generation }
    }

    fn reader<'e>(&'e self, eval: &'e Leased) -> Reader<'e> {
        self.server.reader(View::Leased(eval, self.server.observed(self.request)), self.txn)
    }

    /// Cuts hits off at the first whose patches make the reader decline (CHUNK-READER-2).
    fn keep_admitted(&self, eval: &Leased, hits: &mut Vec<Chunk>) {
        let outcome_of = |id: &Bytes| match self.server.env.mutation(Mutant::PatchedIntentIgnored) {
            true => Some(Default::default()),
            false => self.server.finished.recall(id),
        };
        let sight = Sight {
            txn_id: &self.txn.id,
            read_ts: self.lookup.read_ts,
            uncertainty: self.reader(eval).uncertainty,
            outcome_of: &outcome_of,
        };
        if let Some(at) = hits.iter_mut().position(|hit| !hit.admit(&sight)) {
            hits.truncate(at);
        }
    }

    /// Reads one chunk of a latched span from the engine, and registers it if it can be cached.
    fn read_stored(
        &self,
        eval: &Leased,
        (start, end): (&Bytes, &Bytes),
    ) -> Result<Option<Chunk>, RangeError> {
        let server = self.server;
        let lookup = self.lookup;
        // A chunk that lacks a column is read whole, although inserts may have grown it.
        let (end, growth) = match server.columns.chunk_end((start, end), lookup.max_rows) {
            Some(end) => (end, MAX_GROWTH),
            None => (server.columns.gap_end((start, end), lookup.max_rows), 1),
        };
        let limits = (growth * lookup.max_rows, Some(growth * CHUNK_BYTES));
        let found =
            server.scan_latched(self.reader(eval), (start, &end), Order::Ascending, limits, &[]);
        let (mut outcome, _) = server.report_damage(found)?;
        server.intents.count_reads(self.range, outcome.rows.len() / ROWS_PER_READ);
        let mut keys = std::mem::take(&mut outcome.written_later);
        keys.dedup();
        if server.env.mutation(Mutant::StaleChunkCached) {
            keys.clear();
        }
        let Some(mut chunk) = self.chunk(outcome, &end) else { return Ok(None) };
        let later = self.later_writes(&eval.snapshot, &keys, eval.has_intents);
        if let Some(later) = server.report_damage(later)? {
            server.columns.register(start, &mut chunk, later, lookup, self.epoch(eval));
        }
        Ok(Some(chunk))
    }

    /// Returns the intents of `keys` and their versions above the read timestamp, or `None` if the
    /// chunk cannot be cached with them.
    fn later_writes(
        &self,
        snapshot: &RangeSnapshot,
        keys: &[Bytes],
        has_intents: bool,
    ) -> Result<Option<Vec<Patch>>, EngineError> {
        let mut patches = Vec::new();
        let most = max_patches(self.lookup.max_rows);
        if keys.len() > most {
            return Ok(None);
        }
        for key in keys {
            if has_intents && let Some(intent) = intent::get(snapshot, key)? {
                // The rows show this write, which other readers must not see.
                if intent.txn.id == self.txn.id {
                    return Ok(None);
                }
                patches.push(Patch::of_intent(key, &intent));
            }
            let versions = versions_above(snapshot, key, self.lookup.read_ts, most + 1)?;
            patches.extend(versions.iter().map(|version| Patch::of_version(key, version)));
            if patches.len() > most {
                return Ok(None);
            }
        }
        Ok(Some(patches))
    }

    fn chunk(&self, outcome: Outcome, end: &Bytes) -> Option<Chunk> {
        let end = outcome.resume.as_ref().unwrap_or(end).clone();
        outcome.is_final().then(|| Chunk::from_engine(end, outcome.rows.finish()))
    }

    fn report(&self, start: &Bytes, chunks: &[Chunk], is_closed: bool) {
        let Some(last) = chunks.last() else { return };
        let env = &self.server.env;
        let rows = chunks.iter().map(|chunk| chunk.observed_rows(env, self.lookup.read_ts));
        observer::report(env, || TxnEvent::ChunksRead {
            txn: self.txn.clone(),
            span: Span { start: start.clone(), end: last.end.clone() },
            rows: rows.flat_map(|rows| rows.to_vec()).map(|row| (row.key, row.value)).collect(),
            is_cached: last.is_hit,
            is_closed,
        });
    }
}
