//! Removes obsolete versions and the leftovers of abandoned transactions, in batches.
//! [`crate::garbage`] schedules this.
//!
//! - SERVER-GARBAGE-1. Collection uses the range's already applied GC threshold, which `begin`
//!   reports and enforces on readers.
//! - SERVER-GARBAGE-2. A key's newest version is removed under the key's latch, so writers see a
//!   consistent state. Older versions need no key latch, since writers never read them. Collections
//!   of one span exclude each other, so no size is subtracted twice.
//! - SERVER-GARBAGE-3. An inactive transaction is aborted by an ordinary push
//!   (`command::push_txn`).
//! - SERVER-GARBAGE-4. A range tombstone is removed only after all versions that it hides. A
//!   concurrent write can move a hidden version into history that was already scanned, so the
//!   history is scanned again after the hidden newest versions are gone.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::api::{Access, Eval, RangeSnapshot, WriteBatch};
use kv::clock::Timestamp;
use kv::ids::RangeId;
use kv::keys;
use kv::mutant::Mutant;
use kv::range::descriptor::RangeDescriptor;
use kv::rpc::RangeError;

use super::{Server, ServerState, backpressure, refused};
use crate::api::{Span, TxnMeta, TxnRecord};
use crate::concurrency::{LatchGuard, LatchSpan};
use crate::mvcc::erased_spans::{clear_prefix, erased_by};
use crate::mvcc::garbage::{HistoryWalk, KEYS, dead_keys, remove_dead, remove_range_tombstones};
use crate::mvcc::{Finished, Order, intent, record};

/// Pause between batches, to let other requests run.
const PAUSE: Duration = Duration::from_millis(2);
/// Maximum intents or records scanned per pass.
const VISITS: usize = 10_000;
/// Maximum transactions pushed per pass.
const OWNERS: usize = 100;

/// A record, by its anchor and its transaction's id.
pub(crate) type Record = (Bytes, Bytes, TxnRecord);

impl Server {
    /// Removes the data that no read above the GC threshold can see. Returns the bytes freed.
    pub(crate) async fn collect(&self, range: &RangeDescriptor) -> Result<u64, RangeError> {
        self.0.collect(range).await
    }

    /// Like [`Server::collect`], but only for the keys that have older versions.
    pub(crate) async fn collect_history(&self, range: &RangeDescriptor) -> Result<u64, RangeError> {
        let whole = (&range.start, &range.end);
        let gc_threshold = self.0.begin_removal(range.id(), whole)?.gc_threshold;
        Ok(self.0.collect_history(range, gc_threshold).await?.unsigned_abs())
    }

    /// Like [`Server::collect`], but only under the range tombstones that the threshold has passed.
    pub async fn collect_erased(&self, range: &RangeDescriptor) -> Result<u64, RangeError> {
        let server = &self.0;
        let whole = (&range.start, &range.end);
        let gc_threshold = match server.env.mutation(Mutant::SpanClearedEarly) {
            true => server.env.clock.now(),
            false => server.begin_removal(range.id(), whole)?.gc_threshold,
        };
        let spans =
            erased_by(server.look(range.id(), whole)?.spans(whole.0, whole.1), gc_threshold);
        let mut bytes = 0;
        for (start, end) in spans {
            // The range may have grown by a merge.
            if range.contains_span(&start, &end) {
                let part = RangeDescriptor { start, end, ..range.clone() };
                bytes += server.clear(&part, gc_threshold).await?;
            }
        }
        Ok(bytes)
    }

    /// Resolves intents older than `before` whose transactions are finished or abandoned. Returns
    /// true if the range had no intents at all.
    pub(crate) async fn resolve_abandoned(
        &self,
        range: &RangeDescriptor,
        before: Timestamp,
    ) -> Result<bool, RangeError> {
        self.0.resolve_abandoned(range, before).await
    }

    /// Returns the finalized records older than `before`, and whether the range had no records at
    /// all. Pushes unfinished transactions inactive since then.
    pub(crate) async fn old_records(
        &self,
        range: &RangeDescriptor,
        before: Timestamp,
    ) -> Result<(Vec<Record>, bool), RangeError> {
        self.0.old_records(range, before).await
    }
}

impl ServerState {
    /// Begins an evaluation that removes data from a span, if the range still contains it.
    fn begin_removal(
        &self,
        range: RangeId,
        (start, end): (&Bytes, &Bytes),
    ) -> Result<Eval, RangeError> {
        let now = self.env.clock.now();
        let span = (&start[..], &end[..]);
        let access =
            Access { span, ts: now, oldest_read: None, min_write_ts: Some(now), is_passive: false };
        self.ranges.begin(range, &access)
    }

    /// Returns a snapshot of a span, without a GC threshold check.
    pub(super) fn look(
        &self,
        range: RangeId,
        (start, end): (&Bytes, &Bytes),
    ) -> Result<RangeSnapshot, RangeError> {
        let span = (&start[..], &end[..]);
        let ts = self.env.clock.now();
        let access = Access { span, ts, oldest_read: None, min_write_ts: None, is_passive: false };
        Ok(self.ranges.begin(range, &access)?.snapshot)
    }

    async fn remove(
        self: &Arc<Self>,
        eval: Eval,
        batch: WriteBatch,
        guards: Vec<LatchGuard>,
    ) -> Result<(), RangeError> {
        if batch.is_empty() {
            return Ok(());
        }
        let ts = self.env.clock.now().max(eval.min_write_ts());
        self.propose(eval, (batch, ts), guards).await.map_err(refused)
    }

    async fn collect(self: &Arc<Self>, range: &RangeDescriptor) -> Result<u64, RangeError> {
        let id = range.id();
        let whole = (&range.start, &range.end);
        let gc_threshold = match self.env.mutation(Mutant::CollectVisible) {
            true => self.env.clock.now(),
            false => self.begin_removal(id, whole)?.gc_threshold,
        };
        self.collect_keys(range, gc_threshold).await
    }

    /// Removes the garbage in `part` of a range, and its range tombstones. Works by span up to the
    /// first key that was written after them, and key by key from there.
    async fn clear(
        self: &Arc<Self>,
        part: &RangeDescriptor,
        gc_threshold: Timestamp,
    ) -> Result<u64, RangeError> {
        let id = part.id();
        let whole = (&part.start, &part.end);
        let mut start = part.start.clone();
        let mut bytes = 0;
        loop {
            backpressure::wait_for_compactions(&*self.ranges, &self.env.clock).await;
            // Clearing a span removes newest versions and history alike, so it needs both latches
            // (SERVER-GARBAGE-2).
            let span = [LatchSpan { start: start.clone(), end: part.end.clone(), write: true }];
            let history = self.latch_in_time(&self.collections, &span).await?;
            let newest = self.latch_in_time(&self.latches, &span).await?;
            let eval = self.begin_removal(id, whole)?;
            let view = &eval.snapshot;
            let mut batch = WriteBatch::default();
            let next = self.report_damage(clear_prefix(
                view,
                &mut batch,
                (&start, &part.end),
                gc_threshold,
            ))?;
            if next == start {
                break;
            }
            if next == part.end {
                self.report_damage(remove_range_tombstones(view, &mut batch, whole, gc_threshold))?;
            }
            bytes += (batch.growth().data + batch.growth().history).unsigned_abs();
            self.remove(eval, batch, vec![history, newest]).await?;
            if next == part.end {
                return Ok(bytes);
            }
            start = next;
            self.env.clock.sleep(PAUSE).await;
            self.env.throttle().await;
        }
        Ok(bytes + self.collect_keys(part, gc_threshold).await?)
    }

    async fn collect_keys(
        self: &Arc<Self>,
        range: &RangeDescriptor,
        gc_threshold: Timestamp,
    ) -> Result<u64, RangeError> {
        let id = range.id();
        let whole = (&range.start, &range.end);
        let mut bytes = self.collect_history(range, gc_threshold).await?;
        let (dead_bytes, is_clean) = self.collect_dead(range, gc_threshold).await?;
        bytes += dead_bytes;
        // A range tombstone must stay while any version that it hides remains, or that version
        // would reappear (SERVER-GARBAGE-4).
        if is_clean {
            let mut batch = WriteBatch::default();
            self.report_damage(remove_range_tombstones(
                &self.look(id, whole)?,
                &mut batch,
                whole,
                gc_threshold,
            ))?;
            if !batch.is_empty() {
                // Concurrent writes may have moved hidden versions into the history
                // (SERVER-GARBAGE-4).
                if !self.env.mutation(Mutant::ErasuresGoFirst) {
                    bytes += self.collect_history(range, gc_threshold).await?;
                }
                let eval = self.begin_removal(id, whole)?;
                self.remove(eval, batch, Vec::new()).await?;
            }
        }
        Ok(u64::try_from(bytes).unwrap_or(0))
    }

    /// Removes the deleted keys of a span whose history was just collected. Returns the bytes freed,
    /// and whether it removed them all.
    async fn collect_dead(
        self: &Arc<Self>,
        range: &RangeDescriptor,
        gc_threshold: Timestamp,
    ) -> Result<(i64, bool), RangeError> {
        let id = range.id();
        let mut bytes = 0;
        let mut from = Some(range.start.clone());
        let mut is_clean = true;
        while let Some(start) = from {
            let snapshot = self.look(id, (&start, &range.end))?;
            let (keys, next) =
                self.report_damage(dead_keys(&snapshot, (&start, &range.end), gc_threshold))?;
            drop(snapshot);
            let (freed, are_gone) = self.remove_keys(id, &keys, gc_threshold).await?;
            (bytes, is_clean) = (bytes + freed, is_clean && are_gone);
            from = next;
            self.env.clock.sleep(PAUSE).await;
            self.env.throttle().await;
        }
        Ok((bytes, is_clean))
    }

    /// Removes the newest versions of ascending keys, if they are garbage. Returns the bytes freed,
    /// and false if older versions keep one of them.
    async fn remove_keys(
        self: &Arc<Self>,
        range: RangeId,
        keys: &[Bytes],
        gc_threshold: Timestamp,
    ) -> Result<(i64, bool), RangeError> {
        let (Some(first), Some(last)) = (keys.first(), keys.last()) else { return Ok((0, true)) };
        let end = keys::successor(last);
        let spans = keys.iter().map(|key| LatchSpan {
            start: key.clone(),
            end: keys::successor(key),
            write: true,
        });
        let guard = self.latch_in_time(&self.latches, &spans.collect::<Vec<_>>()).await?;
        let eval = self.begin_removal(range, (first, &end))?;
        let mut batch = WriteBatch::default();
        let mut are_gone = true;
        for key in keys {
            are_gone &=
                self.report_damage(remove_dead(&eval.snapshot, &mut batch, key, gc_threshold))?;
        }
        let bytes = -batch.growth().data;
        self.remove(eval, batch, vec![guard]).await?;
        Ok((bytes, are_gone))
    }

    /// Waits until the removals from a range's history are applied. One can be acknowledged before
    /// that, but holds its latch until then.
    async fn await_removals(&self, range: &RangeDescriptor) -> Result<(), RangeError> {
        let span = LatchSpan { start: range.start.clone(), end: range.end.clone(), write: true };
        self.latch_in_time(&self.collections, &[span]).await.map(drop)
    }

    /// Removes garbage from the history, and the deleted keys that it leads to. Waits until the former
    /// is applied. Returns the bytes freed.
    async fn collect_history(
        self: &Arc<Self>,
        range: &RangeDescriptor,
        gc_threshold: Timestamp,
    ) -> Result<i64, RangeError> {
        let mut bytes = 0;
        let mut walk = HistoryWalk::new((&range.start, &range.end), gc_threshold);
        let mut is_over = false;
        while !is_over {
            let (start, end) = walk.rest();
            let span = LatchSpan { start: start.clone(), end: end.clone(), write: true };
            let guard = self.latch_in_time(&self.collections, &[span]).await?;
            let eval = self.begin_removal(range.id(), (&start, &end))?;
            let mut batch = WriteBatch::default();
            is_over = !self.report_damage(walk.chunk(&eval.snapshot, &mut batch))?;
            bytes -= batch.growth().history;
            self.remove(eval, batch, vec![guard]).await?;
            for keys in walk.take_dead().chunks(KEYS) {
                // A key's newest version goes last (MVCC-GARBAGE-2).
                self.await_removals(range).await?;
                bytes += self.remove_keys(range.id(), keys, gc_threshold).await?.0;
                self.env.clock.sleep(PAUSE).await;
            }
            self.env.clock.sleep(PAUSE).await;
            self.env.throttle().await;
        }
        self.await_removals(range).await?;
        Ok(bytes)
    }

    async fn resolve_abandoned(
        self: &Arc<Self>,
        range: &RangeDescriptor,
        before: Timestamp,
    ) -> Result<bool, RangeError> {
        let id = range.id();
        let whole = (&range.start, &range.end);
        // Each transaction with the first key on which it has an intent.
        let mut owners: BTreeMap<Bytes, (TxnMeta, Timestamp, Bytes)> = BTreeMap::new();
        let snapshot = self.look(id, whole)?;
        let mut has_none = true;
        for entry in intent::scan(&snapshot, whole.0, whole.1, Order::Ascending).take(VISITS) {
            let (key, intent) = self.report_damage(entry)?;
            has_none = false;
            let written = intent.local_ts();
            if written < before && owners.len() < OWNERS {
                owners.entry(intent.txn.id.clone()).or_insert((intent.txn, written, key));
            }
        }
        drop(snapshot);
        for (owner, (txn, written, start)) in owners {
            // Age alone proves nothing, since the owner may still be sending heartbeats. Its record
            // decides (SERVER-GARBAGE-3).
            let record = self.push(None, &txn, written).await.map(|(record, _)| record);
            if let Some(finished) = record.as_ref().and_then(Finished::of_record) {
                let span = Span { start, end: range.end.clone() };
                self.resolve_for(id, &owner, &finished, span).await?;
            }
        }
        Ok(has_none)
    }

    async fn old_records(
        self: &Arc<Self>,
        range: &RangeDescriptor,
        before: Timestamp,
    ) -> Result<(Vec<Record>, bool), RangeError> {
        let whole = (&range.start, &range.end);
        let snapshot = self.look(range.id(), whole)?;
        let mut has_none = true;
        let mut old = Vec::new();
        for entry in record::scan(&snapshot, whole).take(VISITS) {
            let (anchor, id, record) = self.report_damage(entry)?;
            has_none = false;
            let active = record.commit_ts.max(record.heartbeat_ts).max(record.min_ts);
            if active < before.raw() && old.len() < OWNERS {
                old.push((anchor, id, record));
            }
        }
        drop(snapshot);
        let mut ended = Vec::new();
        for (anchor, id, record) in old {
            if super::records::is_finished(&record) {
                ended.push((anchor, id, record));
                continue;
            }
            // The push finalizes the record, and the next pass cleans it up.
            let min_ts = record.min_ts;
            let priority = record.priority;
            let txn = TxnMeta { id, anchor, min_ts, priority, ..TxnMeta::default() };
            self.push(None, &txn, Timestamp::from_raw(record.heartbeat_ts)).await;
        }
        Ok((ended, has_none))
    }

    /// Reports a failed engine read to the store.
    pub(super) fn report_damage<T>(
        &self,
        read: Result<T, kv::engine::EngineError>,
    ) -> Result<T, RangeError> {
        read.map_err(|error| {
            self.ranges.damaged(&error);
            RangeError::from(&error)
        })
    }
}
