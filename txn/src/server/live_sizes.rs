//! The sizes of the spans that gateways have asked about, kept up to date as batches are proposed.
//!
//! A span's size counts the keys and values of its rows and of its intents. The first request scans
//! the span. Later ones add up *pieces*, so their cost does not depend on the rows.
//!
//! - LIVE-SIZES-1. A piece is added under a latch on its keys, together with the snapshot that its
//!   scan reads. A batch is noted under its latches. Each batch is therefore either in that snapshot
//!   or in the piece's growth. The scan itself holds no latch.
//! - LIVE-SIZES-2. A piece is dropped if its growth may be wrong: after a lease change, a range
//!   tombstone, or a batch that was noted and may not have applied.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt, Shared};
use kv::api::{Access, BatchOp, RangeEvent, RangeSnapshot, WriteBatch};
use kv::clock::Timestamp;
use kv::engine::EngineError;
use kv::env::Env;
use kv::ids::RangeId;
use kv::keys::{Space, successor};
use kv::range::bulk::Bulk;
use kv::rpc::RangeError;

use super::ServerState;
use crate::api::{BatchResponse, Span};
use crate::concurrency::LatchSpan;
use crate::mvcc::{Order, RangeTombstones, Version, intent};
use crate::sync::ShardedLock;

/// A node with more pieces drops them all. Each takes about 500 bytes.
const PIECES_MAX: usize = 1 << 16;
/// Entries scanned between yields, and as many KiB: about a millisecond.
const SLICE: usize = 4_096;
/// The longest wait of a request for the first scans of its rows. Well below its timeout.
const SCAN_WAIT: Duration = Duration::from_secs(1);

/// The result of a scan, which all requests that need it share.
type Count = Shared<BoxFuture<'static, Result<u64, EngineError>>>;

/// A span with a known size.
struct Piece {
    end: Bytes,
    /// The rows at the time of the scan.
    rows: Count,
    /// The change of the rows since.
    growth: AtomicI64,
    /// The versions under these are not rows.
    erased: Arc<RangeTombstones>,
    /// A batch does not say how large the intents are that it removes, so they are scanned again
    /// once they have changed.
    intents: Count,
    have_intents_changed: AtomicBool,
}

/// Disjoint pieces by their first key.
type Pieces = BTreeMap<Bytes, Piece>;

/// The pieces of all ranges that this node serves.
#[derive(Default)]
pub(super) struct LiveSizes(ShardedLock<Pieces>);

/// The terms of a span's size.
#[derive(Default)]
struct Sum {
    rows: Vec<Count>,
    intents: Vec<Count>,
    growth: i64,
}

/// Returns the bytes that a stored version adds to its span's rows.
fn row_bytes(key: &[u8], stored: &[u8], erased: &RangeTombstones) -> Result<u64, EngineError> {
    let (ts, len) = Version::peek_len(stored)?;
    let is_erased = erased.of(key).first().is_some_and(|newest| ts <= newest.ts);
    Ok(len.filter(|_| !is_erased).map_or(0, |len| (key.len() + len) as u64))
}

/// Returns the pieces that overlap a half-open span, descending.
fn overlapping<'p>(
    pieces: &'p Pieces,
    start: &[u8],
    end: &[u8],
) -> impl Iterator<Item = (&'p Bytes, &'p Piece)> {
    let before = pieces.range::<[u8], _>((Bound::Unbounded, Bound::Excluded(end)));
    before.rev().take_while(move |(_, piece)| piece.end[..] > *start)
}

fn piece_of<'p>(pieces: &'p Pieces, key: &[u8]) -> Option<(&'p Bytes, &'p Piece)> {
    let last = pieces.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back();
    last.filter(|(_, piece)| *key < piece.end[..])
}

impl LiveSizes {
    /// Drops the pieces that overlap a half-open span (LIVE-SIZES-2).
    pub(super) fn forget(&self, start: &[u8], end: &[u8]) {
        let mut pieces = self.0.write().expect("lock poisoned");
        let gone: Vec<_> = overlapping(&pieces, start, end).map(|(key, _)| key.clone()).collect();
        gone.iter().for_each(|key| drop(pieces.remove(key)));
    }

    /// Drops the pieces of keys that another node may have served, or will serve.
    pub(super) fn end_epoch(&self, event: &RangeEvent) {
        match event {
            RangeEvent::LeaseAcquired { descriptor, .. }
            | RangeEvent::LeaseLost { descriptor }
            | RangeEvent::Installed { descriptor }
            | RangeEvent::Merged { right: descriptor, .. } => {
                self.forget(&descriptor.start, &descriptor.end);
            }
            RangeEvent::Split { .. } => {}
        }
    }

    /// Counts a batch that is about to be proposed. Returns the span that must be forgotten unless
    /// the batch applies.
    pub(super) fn note(&self, batch: &WriteBatch) -> Option<Span> {
        let pieces = self.0.read().expect("lock poisoned");
        if pieces.is_empty() {
            return None;
        }
        let mut tally = Tally { pieces: &pieces, bounds: None, stored_growth: 0 };
        let is_exact = tally.add(batch).unwrap_or(false);
        let span = tally.bounds.map(|(start, end)| Span { start: start.clone(), end: end.clone() });
        drop(pieces);
        for (start, end) in batch.ops.iter().filter_map(|op| Some((&op.key, op.span_end()?))) {
            self.forget(start, &end);
        }
        if !is_exact && let Some(span) = &span {
            self.forget(&span.start, &span.end);
        }
        span
    }

    /// Returns the terms of each span's size, and adds the missing pieces. The caller has latched
    /// the spans and then taken `snapshot` (LIVE-SIZES-1).
    fn sums(
        &self,
        spans: &[Span],
        env: &Env,
        snapshot: &RangeSnapshot,
    ) -> Result<Vec<Sum>, EngineError> {
        let mut pieces = self.0.write().expect("lock poisoned");
        if pieces.len() > PIECES_MAX {
            pieces.clear();
        }
        let mut scans = Scans { env, snapshot, begun: Vec::new() };
        let sums = spans.iter().map(|span| sum_of(&mut pieces, span, &mut scans)).collect();
        drop(pieces);
        let begun = scans.begun;
        if !begun.is_empty() {
            // A scan holds its snapshot, so it must end even if its request is dropped.
            let finish = async move {
                for count in begun {
                    let _ = count.await;
                }
            };
            env.tasks.spawn("measure-spans", finish.boxed());
        }
        sums
    }
}

fn sum_of(pieces: &mut Pieces, span: &Span, scans: &mut Scans<'_>) -> Result<Sum, EngineError> {
    let has_failed = |count: &Count| count.peek().is_some_and(Result::is_err);
    let is_useless = |(start, piece): &(&Bytes, &Piece)| {
        **start < span.start
            || piece.end > span.end
            || has_failed(&piece.rows)
            || has_failed(&piece.intents)
    };
    let useless = overlapping(pieces, &span.start, &span.end).filter(is_useless);
    for start in Vec::from_iter(useless.map(|(start, _)| start.clone())) {
        pieces.remove(&start);
    }
    let mut sum = Sum::default();
    let mut next = span.start.clone();
    while next < span.end {
        let following = pieces.range::<Bytes, _>(&next..&span.end).next();
        let gap_end = following.map_or(&span.end, |(start, _)| start).clone();
        if next < gap_end {
            pieces.insert(next.clone(), scans.piece(&next, gap_end)?);
        }
        let piece = pieces.get_mut(&next).expect("it was there or has just been added");
        if std::mem::take(piece.have_intents_changed.get_mut()) {
            piece.intents = scans.intents(&next, &piece.end);
        }
        sum.rows.push(piece.rows.clone());
        sum.intents.push(piece.intents.clone());
        sum.growth += *piece.growth.get_mut();
        next = piece.end.clone();
    }
    Ok(sum)
}

/// Applies one batch to the pieces.
struct Tally<'p> {
    pieces: &'p Pieces,
    /// The bounds of the pieces that it has changed.
    bounds: Option<(&'p Bytes, &'p Bytes)>,
    /// The growth of all newest versions that it has seen, as [`WriteBatch::growth`] counts it.
    stored_growth: i64,
}

impl<'p> Tally<'p> {
    fn touch(&mut self, (start, piece): (&'p Bytes, &'p Piece)) -> &'p Piece {
        let (first, last) = self.bounds.unwrap_or((start, &piece.end));
        self.bounds = Some((first.min(start), last.max(&piece.end)));
        piece
    }

    fn piece(&mut self, key: &[u8]) -> Option<&'p Piece> {
        piece_of(self.pieces, key).map(|found| self.touch(found))
    }

    /// Counts a version that becomes its key's newest (`sign` is 1), or stops being that (-1).
    fn version(&mut self, key: &[u8], stored: &[u8], sign: i64) -> Result<(), EngineError> {
        self.stored_growth += sign * (key.len() + stored.len()) as i64;
        if let Some(piece) = self.piece(key) {
            piece.growth.fetch_add(sign * row_bytes(key, stored, &piece.erased)? as i64, Relaxed);
        }
        Ok(())
    }

    /// Returns false if the batch has replaced a version without showing it.
    fn add(&mut self, batch: &WriteBatch) -> Result<bool, EngineError> {
        let is_in = |op: &BatchOp, space: Space| op.space == space as u32;
        let mut is_run = false;
        let mut collects = false;
        match &batch.bulk {
            Some(Bulk::Ingest(ingested)) => {
                let run = &ingested.run;
                let header = ingested.value_prefix.len() as u64;
                self.stored_growth += (run.bytes + run.count * header) as i64;
                is_run = true;
                if overlapping(self.pieces, &run.start, &run.end).next().is_some() {
                    run.try_for_each(|key, value| {
                        if let Some(piece) = self.piece(key) {
                            piece.growth.fetch_add((key.len() + value.len()) as i64, Relaxed);
                        }
                        Ok::<_, EngineError>(())
                    })?;
                }
            }
            Some(Bulk::Clear(_)) => collects = true,
            Some(Bulk::Changes(_)) => unreachable!("a batch is packed when it is proposed"),
            None => {}
        }
        for (at, op) in batch.ops.iter().enumerate() {
            let is_replaced = || {
                let next = batch.ops.get(at + 1);
                is_run || next.is_some_and(|next| is_in(next, Space::Data) && next.key == op.key)
            };
            match &op.value {
                _ if is_in(op, Space::Lock)
                    && let Some(piece) = self.piece(&op.key) =>
                {
                    piece.have_intents_changed.store(true, Relaxed);
                }
                Some(stored) if is_in(op, Space::Data) => self.version(&op.key, stored, 1)?,
                // A newest version moves to the history just before its successor is written.
                Some(stored) if is_in(op, Space::History) && is_replaced() => {
                    self.version(&op.key, stored, -1)?;
                }
                None if is_in(op, Space::Data) => collects = true,
                _ => {}
            }
        }
        // Garbage collection removes only versions that are not rows, and does not give their size.
        Ok(collects || self.stored_growth == batch.growth().data)
    }
}

/// Starts scans of one snapshot.
struct Scans<'s> {
    env: &'s Env,
    snapshot: &'s RangeSnapshot,
    begun: Vec<Count>,
}

/// The bytes that a slice of a scan has found, and the key at which the scan goes on.
type Sliced = Result<(u64, Option<Bytes>), EngineError>;

impl Scans<'_> {
    fn piece(&mut self, start: &Bytes, end: Bytes) -> Result<Piece, EngineError> {
        let erased = Arc::new(RangeTombstones::over(self.snapshot, start, &end)?);
        let parts = erased.rest_of((start, &end), Timestamp::MAX);
        let own = erased.clone();
        let rows = self.count(parts, move |snapshot, span| {
            let mut bytes = 0;
            let mut left = SLICE;
            let mut next = None;
            snapshot.visit(Space::Data, span, false, &mut |key, stored| {
                bytes += row_bytes(key, stored, &own)?;
                left = left.saturating_sub(1 + (stored.len() >> 10));
                next = (left == 0).then(|| successor(key));
                Ok(if left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
            })?;
            Ok((bytes, next))
        });
        let intents = self.intents(start, &end);
        let (growth, have_intents_changed) = Default::default();
        Ok(Piece { end, rows, growth, erased, intents, have_intents_changed })
    }

    fn intents(&mut self, start: &Bytes, end: &Bytes) -> Count {
        self.count(vec![(start.clone(), end.clone())], |snapshot, (start, end)| {
            let mut bytes = 0;
            let mut left = SLICE;
            for found in intent::scan(snapshot, start, end, Order::Ascending) {
                let (key, intent) = found?;
                let len = intent.value.map_or(0, |value| key.len() + value.len());
                (bytes, left) = (bytes + len as u64, left.saturating_sub(1 + (len >> 10)));
                if left == 0 {
                    return Ok((bytes, Some(successor(&key))));
                }
            }
            Ok((bytes, None))
        })
    }

    fn count(
        &mut self,
        spans: Vec<(Bytes, Bytes)>,
        slice: impl Fn(&RangeSnapshot, (&[u8], &[u8])) -> Sliced + Send + 'static,
    ) -> Count {
        let env = self.env.clone();
        let snapshot = self.snapshot.clone();
        let scan = async move {
            let mut total = 0;
            for (mut start, end) in spans {
                while start < end {
                    let (bytes, next) = slice(&snapshot, (&start, &end))?;
                    total += bytes;
                    let Some(next) = next else { break };
                    start = next;
                    env.pace().await;
                }
            }
            Ok(total)
        };
        let count = scan.boxed().shared();
        self.begun.push(count.clone());
        count
    }
}

/// Answers with the size of each span, or with no sizes if the gateway must ask again.
pub(super) async fn serve(
    server: &ServerState,
    range: RangeId,
    spans: &[Span],
) -> Result<BatchResponse, RangeError> {
    let failed = |error: EngineError| {
        server.ranges.damaged(&error);
        RangeError::from(&error)
    };
    let start = spans.iter().map(|span| &span.start).min().cloned().unwrap_or_default();
    let end = spans.iter().map(|span| &span.end).max().cloned().unwrap_or_default();
    if start >= end {
        return Ok(BatchResponse { sizes: vec![0; spans.len()], ..BatchResponse::default() });
    }
    let sums = {
        let latched = [LatchSpan { start: start.clone(), end: end.clone(), write: false }];
        let _guard = server.latch_in_time(&server.latches, &latched).await?;
        // Like a feed, a monitor would ask both sides of any split.
        let access = Access::read((&start, &end), server.env.clock.now());
        let eval = server.ranges.begin(range, &Access { is_passive: true, ..access })?;
        server.sizes.sums(spans, &server.env, &eval.snapshot).map_err(failed)?
    };
    let rows: Vec<Count> = sums.iter().flat_map(|sum| sum.rows.clone()).collect();
    let scanned = async move {
        for count in rows {
            let _ = count.await;
        }
    };
    // The scans go on. Those of intents get no such limit, because another request may repeat them.
    if server.env.clock.timeout(SCAN_WAIT, scanned).await.is_none() {
        return Ok(BatchResponse::default());
    }
    let mut sizes = Vec::with_capacity(sums.len());
    for Sum { rows, intents, growth } in sums {
        let mut scanned = 0_u64;
        for count in rows.into_iter().chain(intents) {
            scanned += count.await.map_err(failed)?;
        }
        sizes.push(scanned.saturating_add_signed(growth));
    }
    Ok(BatchResponse { sizes, ..BatchResponse::default() })
}
