//! Reads the chunks of a processed scan, from the column cache or from the engine.
//!
//! - K1. Each step is a complete read of part of the span. It latches that part, checks the lease
//!   and the GC threshold, and updates the timestamp cache, even if the rows are cached.
//! - K2. A step never waits for a lock or changes the read timestamp. It declines if it meets a
//!   conflicting intent or an uncertain version.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv::api::{Access, Eval, RangeSnapshot};
use kv::clock::Timestamp;
use kv::ids::RangeId;
use kv::mutant::Mutant;
use kv::rpc::RangeError;

use super::ServerState;
use super::column_cache::{Chunk, Epoch, Lookup};
use crate::api::{BatchRequest, Span, TxnMeta};
use crate::concurrency::LatchSpan;
use crate::mvcc::{Order, Outcome, Owners, Reader, Uncertainty};
use crate::observer::{self, TxnEvent};

/// A chunk ends once its keys and values have this size.
pub(super) const CHUNK_BYTES: usize = 512 << 10;
/// The most cached chunks that one step returns.
const STEP_CHUNKS: usize = 64;
/// Scanning this many rows costs about as much as a point read.
const ROWS_PER_READ: usize = 8;

pub(super) struct ChunkReader<'a> {
    pub(super) server: &'a ServerState,
    pub(super) range: RangeId,
    pub(super) request: &'a BatchRequest,
    pub(super) txn: &'a TxnMeta,
    pub(super) lookup: Lookup<'a>,
}

impl ChunkReader<'_> {
    /// Reads chunks from the start of a non-empty span. Returns none if it declines (K2).
    pub(super) async fn step(
        &self,
        (start, end): (&Bytes, &Bytes),
        max_chunks: usize,
    ) -> Result<Vec<Chunk>, RangeError> {
        let (server, read_ts) = (self.server, self.lookup.read_ts);
        if self.request.of_past
            && let Some(snapshot) = server.ranges.look_back(self.range, (start, end), read_ts)?
        {
            let outcome = self.scan(&snapshot, (start, end), Uncertainty::NONE, &[], true)?;
            let chunks = Vec::from_iter(self.chunk(outcome, end));
            self.report(start, &chunks, true);
            return Ok(chunks);
        }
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
        let mut chunks = server.columns.get((start, end), lookup, self.epoch(&eval));
        if chunks.is_empty() {
            chunks.extend(self.read_stored(&eval, (start, end))?);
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
        let end = self.server.columns.gap_end((start, end), self.lookup.max_rows);
        let writer = self.server.latches.written_within(start, &end).map(|(first, _)| first);
        writer.filter(|writer| writer > start).unwrap_or(end)
    }

    fn epoch(&self, eval: &Eval) -> Epoch {
        let is_ignored = self.server.env.mutation(Mutant::ChunkSurvivesLease);
        let lease_sequence = if is_ignored { 0 } else { eval.lease.sequence };
        Epoch { range: self.range, lease_sequence, generation: eval.descriptor.generation }
    }

    /// Reads one chunk of a latched span from the engine, and registers it if it can be cached.
    fn read_stored(
        &self,
        eval: &Eval,
        (start, end): (&Bytes, &Bytes),
    ) -> Result<Option<Chunk>, RangeError> {
        let (server, lookup) = (self.server, self.lookup);
        let end = &server.columns.gap_end((start, end), lookup.max_rows);
        let observed = self.request.observed.iter().find(|it| it.node_id == server.env.node_id.0);
        let observed = observed.map(|observed| Timestamp::from_raw(observed.ts));
        let uncertainty = server.uncertainty(self.txn, observed, &eval.lease);
        let dead = server.dead.within((start, end), lookup.read_ts);
        let has_intents = server.may_have_intents(&eval.descriptor);
        let mut outcome =
            self.scan(&eval.snapshot, (start, end), uncertainty, &dead, has_intents)?;
        server.intents.count_reads(self.range, outcome.rows.len() / ROWS_PER_READ);
        for span in std::mem::take(&mut outcome.dead) {
            server.dead.add(span, server.env.clock.now());
        }
        let is_current = !outcome.has_later_writes || server.env.mutation(Mutant::StaleChunkCached);
        let is_small = 2 * outcome.rows.len() < lookup.max_rows && 2 * outcome.bytes < CHUNK_BYTES;
        let mut chunk = self.chunk(outcome, end);
        if let Some(chunk) = chunk.as_mut().filter(|_| is_current) {
            server.columns.register(start, chunk, is_small, lookup, self.epoch(eval));
        }
        Ok(chunk)
    }

    fn scan(
        &self,
        snapshot: &RangeSnapshot,
        (start, end): (&Bytes, &Bytes),
        uncertainty: Uncertainty,
        dead: &[(Bytes, Bytes)],
        has_intents: bool,
    ) -> Result<Outcome, RangeError> {
        let reader = Reader {
            snapshot,
            has_intents,
            overlay: &BTreeMap::new(),
            txn_id: &self.txn.id,
            sequence: self.txn.sequence,
            ignored: &self.txn.ignored,
            owners: &Owners::default(),
            read_ts: self.lookup.read_ts,
            uncertainty,
            dead,
            dead_min: self.server.dead_min,
            locking: false,
        };
        let (order, rows) = (Order::Ascending, self.lookup.max_rows);
        self.server.report_damage(reader.scan_within(start, end, order, rows, Some(CHUNK_BYTES)))
    }

    fn chunk(&self, outcome: Outcome, end: &Bytes) -> Option<Chunk> {
        (outcome.conflicts.is_empty() && outcome.uncertain.is_none()).then(|| Chunk {
            end: outcome.resume.unwrap_or_else(|| end.clone()),
            len: outcome.rows.len(),
            columns: vec![None; self.lookup.columns.len()],
            rows: outcome.rows.finish(),
            id: None,
            is_hit: false,
        })
    }

    fn report(&self, start: &Bytes, chunks: &[Chunk], is_closed: bool) {
        let Some(last) = chunks.last() else { return };
        observer::report(&self.server.env, || TxnEvent::ChunksRead {
            txn: self.txn.clone(),
            span: Span { start: start.clone(), end: last.end.clone() },
            rows: chunks.iter().flat_map(|chunk| chunk.rows.iter()).collect(),
            is_cached: last.is_hit,
            is_closed,
        });
    }
}
