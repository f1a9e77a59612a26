//! Resolves a large transaction's intents by span, in batches.
//!
//! Each step finds a batch of the transaction's intents in a snapshot, resolves them under latches
//! on those keys, and returns a resume key. Background work takes larger batches, which latch the
//! spans of their keys and become sorted runs.
//!
//! - SERVER-RESOLVE-1. Every intent acknowledged before the transaction ended is in the snapshot or
//!   already resolved. An acknowledged write may not be applied yet (CORE-5) but holds its latches
//!   until then, so the snapshot is taken under span latches.
//! - SERVER-RESOLVE-2. Each batch makes progress: it resolves at least one key or passes its share
//!   of foreign intents.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::api::{Access, RangeSnapshot};
use kv::engine::EngineError;
use kv::ids::RangeId;
use kv::keys::Space;
use kv::rpc::{RangeError, RangeErrorReason};

use super::{ServerState, backpressure, refusal};
use crate::api::{BatchError, BatchRequest, Request, RequestKind, Resolve, Span};
use crate::concurrency::{LatchGuard, LatchSpan};
use crate::mvcc::{Finished, intent, lock};

/// Maximum intents resolved per batch.
const BATCH_SIZE: usize = 1_000;
/// Replaces that limit if no request waits for the batch.
const RUN_SIZE: usize = 64_000;
/// Maximum bytes of a batch's intents.
const BATCH_BYTES: usize = 8 << 20;
/// Maximum intents scanned for each that a batch may resolve.
const VISITS_PER_KEY: usize = 4;
/// Batches that a blocked request resolves before it retries.
const CONCURRENT_BATCHES: usize = 10;
/// Delay before background resolution, so that the owner's gateway can go first and the reader can
/// finish.
const SWEEP_DELAY: Duration = Duration::from_secs(1);
/// Maximum concurrent background resolutions.
const MAX_SWEEPS: usize = 16;
/// Maximum batches per background resolution.
const SWEEP_BATCHES: usize = 1_000;

/// A resolution's resume key (empty when complete) or error.
type Answer = Result<Bytes, BatchError>;

impl ServerState {
    /// Returns the request if the batch is a single span resolution.
    pub(super) fn resolved_spans(request: &BatchRequest) -> Option<&Resolve> {
        match &request.requests[..] {
            [Request { kind: Some(RequestKind::Resolve(resolve)) }]
                if !resolve.spans.is_empty() =>
            {
                Some(resolve)
            }
            _ => None,
        }
    }

    /// Resolves one batch of a transaction's intents and locks in spans of a range.
    pub(super) async fn resolve_spans(
        self: &Arc<Self>,
        range: RangeId,
        resolve: &Resolve,
    ) -> Result<Answer, RangeError> {
        self.resolve_batch(range, resolve, RUN_SIZE).await
    }

    /// Like [`ServerState::resolve_spans`], for at most `size` intents.
    async fn resolve_batch(
        self: &Arc<Self>,
        range: RangeId,
        resolve: &Resolve,
        size: usize,
    ) -> Result<Answer, RangeError> {
        if let Err(message) = check(resolve) {
            return Ok(Err(BatchError { message, ..BatchError::default() }));
        }
        self.read_locks(range).await?;
        let read = |span: &Span| {
            let start = span.start.clone();
            let end = span.end.clone();
            LatchSpan { start, end, write: false }
        };
        let spans: Vec<LatchSpan> = resolve.spans.iter().map(read).collect();
        // Wait until acknowledged writes are applied (SERVER-RESOLVE-1).
        let latch = self.latch_in_time(&self.latches, &spans).await?;
        // A rollback rewrites intents, so it is no sorted run.
        let size = if resolve.rolled_back.is_some() { BATCH_SIZE } else { size };
        let (mut keys, mut resume) = self.find_stored(range, resolve, size, latch)?;
        self.add_locked(resolve, &mut keys, &mut resume);
        if !keys.is_empty() {
            let is_run = size > BATCH_SIZE && keys.len() >= self.run_keys;
            if is_run {
                backpressure::wait_for_compactions(&*self.ranges, &self.env.clock).await;
            }
            let batch = Resolve { keys, spans: Vec::new(), is_run, ..resolve.clone() };
            let answer = self.run_boxed(range, &of_one(batch)).await?;
            if let Some(error) = answer.error {
                return Ok(Err(error));
            }
            let full_at = answer.responses.into_iter().next().unwrap_or_default().resume;
            // The command filled up before the end of the batch, so resume from there.
            if !full_at.is_empty() {
                resume = full_at;
            }
        }
        // The transaction goes on, and the batch has covered its locks in the table too.
        if resolve.rolled_back.is_some() {
            return Ok(Ok(resume));
        }
        // Unreplicated locks exist only in the lock table.
        for Span { start, end } in &resolve.spans {
            // Keys from the resume key on are not resolved yet, so their locks must stay.
            let end = if resume.is_empty() { end } else { end.min(&resume) };
            if start < end {
                self.locks.release_span(start, end, &resolve.txn_id);
            }
        }
        self.finished.learn(&resolve.txn_id, &Finished::of_resolution(resolve));
        Ok(Ok(resume))
    }

    /// Returns the next batch of keys with the transaction's intents or spilled locks, and a resume
    /// key.
    fn find_stored(
        &self,
        range: RangeId,
        resolve: &Resolve,
        size: usize,
        latch: LatchGuard,
    ) -> Result<(Vec<Bytes>, Bytes), RangeError> {
        let (Some(first), Some(last)) = (resolve.spans.first(), resolve.spans.last()) else {
            return Ok((Vec::new(), Bytes::new()));
        };
        let now = self.env.clock.now();
        let span = (&first.start[..], &last.end[..]);
        // Intents are found regardless of their timestamps.
        let access =
            Access { span, ts: now, oldest_read: None, min_write_ts: None, is_passive: false };
        let eval = self.ranges.begin(range, &access)?;
        // The snapshot has all acknowledged writes, so writers need not wait for the scan.
        drop(latch);
        let unavailable =
            |error: EngineError| refusal(RangeErrorReason::Unavailable, &error.to_string());
        let (mut spilled, mut resume) = match self.locks.has_spilled(span.0, span.1) {
            true => find_spilled(&eval.snapshot, resolve).map_err(unavailable)?,
            false => (Vec::new(), Bytes::new()),
        };
        let mut keys = Vec::new();
        let mut visits = 0;
        let mut bytes = 0;
        for Span { start, end } in &resolve.spans {
            let end = if resume.is_empty() { end } else { end.min(&resume) }.clone();
            if *start >= end {
                break;
            }
            let scanned =
                eval.snapshot.visit(Space::Lock, (start, &end), false, &mut |key, stored| {
                    if keys.len() == size || visits == VISITS_PER_KEY * size || bytes >= BATCH_BYTES
                    {
                        resume = Bytes::copy_from_slice(key);
                        return Ok(ControlFlow::Break(()));
                    }
                    visits += 1;
                    if visits == VISITS_PER_KEY * BATCH_SIZE {
                        self.env.tasks.hand_over();
                    }
                    if intent::owner(stored)? == &resolve.txn_id[..] {
                        keys.push(Bytes::copy_from_slice(key));
                        bytes += key.len() + stored.len();
                    }
                    Ok(ControlFlow::Continue(()))
                });
            scanned.map_err(unavailable)?;
        }
        if !spilled.is_empty() {
            // Each check would pass over all the locks that have been removed so far.
            self.postpone_spill_check(&eval.descriptor);
            spilled.retain(|key| resume.is_empty() || *key < resume);
            keys.extend(spilled);
            keys.sort_unstable();
            keys.dedup();
        }
        Ok((keys, resume))
    }

    /// Adds the keys of the transaction's replicated locks to a batch, or for a rollback all its locks.
    fn add_locked(&self, resolve: &Resolve, keys: &mut Vec<Bytes>, resume: &mut Bytes) {
        let mut locked = Vec::new();
        let only_replicated = resolve.rolled_back.is_none();
        for Span { start, end } in &resolve.spans {
            let end = if resume.is_empty() { end } else { end.min(resume) };
            let left = (BATCH_SIZE + 1).saturating_sub(locked.len());
            if start < end {
                locked.extend(self.locks.held_in(
                    (start, end),
                    &resolve.txn_id,
                    only_replicated,
                    left,
                ));
            }
        }
        if locked.is_empty() {
            return;
        }
        if locked.len() > BATCH_SIZE
            && let Some(next) = locked.pop()
        {
            // There are more locks than fit. The batch ends at the first excess lock, and later
            // intents wait for the next one.
            *resume = next;
            keys.retain(|key| key < resume);
        }
        keys.extend(locked);
        keys.sort_unstable();
        keys.dedup();
    }

    /// Resolves up to `CONCURRENT_BATCHES` batches of a finished transaction's intents in a span.
    pub(super) async fn resolve_for(
        self: &Arc<Self>,
        range: RangeId,
        id: &Bytes,
        finished: &Finished,
        span: Span,
    ) -> Result<(), RangeError> {
        self.deferred.note_wait(range);
        self.resolve_batches(range, id, finished, span, (CONCURRENT_BATCHES, BATCH_SIZE)).await
    }

    /// Like [`ServerState::resolve_for`], in the background. The reader does not need this, but
    /// unresolved intents slow every later reader.
    pub(super) fn sweep(
        self: &Arc<Self>,
        range: RangeId,
        id: &Bytes,
        finished: &Finished,
        span: Span,
    ) {
        let id = Bytes::copy_from_slice(id);
        {
            let mut sweeps = self.sweeps.lock().expect("lock poisoned");
            // Many readers may meet the same transaction's intents, and one sweep is enough.
            if sweeps.len() >= MAX_SWEEPS || !sweeps.insert(id.clone()) {
                return;
            }
        }
        let inner = self.clone();
        let finished = finished.clone();
        let sweep = async move {
            inner.env.clock.sleep(SWEEP_DELAY).await;
            // After a failure, the next reader that meets the intents starts again.
            let limits = (SWEEP_BATCHES, RUN_SIZE);
            let _ = inner.resolve_batches(range, &id, &finished, span, limits).await;
            inner.sweeps.lock().expect("lock poisoned").remove(&id);
        };
        self.env.tasks.spawn("resolve-met-intents", Box::pin(sweep));
    }

    async fn resolve_batches(
        self: &Arc<Self>,
        range: RangeId,
        id: &Bytes,
        finished: &Finished,
        mut span: Span,
        (batches, size): (usize, usize),
    ) -> Result<(), RangeError> {
        for _ in 0..batches {
            let resolve = Resolve {
                txn_id: id.clone(),
                commit_ts: finished.commit_ts.unwrap_or_default().raw(),
                spans: vec![span.clone()],
                ignored: finished.ignored.clone(),
                ..Resolve::default()
            };
            match self.resolve_batch(range, &resolve, size).await? {
                Ok(resume) if !resume.is_empty() => span.start = resume,
                Ok(_) => break,
                // The intents remain. Refuse the request, so that it retries later instead of
                // spinning.
                Err(error) => return Err(refusal(RangeErrorReason::Unavailable, &error.message)),
            }
        }
        Ok(())
    }
}

/// Returns the next batch of keys with the transaction's stored locks, and a resume key.
fn find_spilled(
    snapshot: &RangeSnapshot,
    resolve: &Resolve,
) -> Result<(Vec<Bytes>, Bytes), EngineError> {
    let mut keys = Vec::new();
    let mut previous = Bytes::new();
    let all = resolve.spans.iter().flat_map(|span| lock::scan(snapshot, &span.start, &span.end));
    for (visits, entry) in all.enumerate() {
        let (key, held) = entry?;
        // A batch cannot resume between the holders of one key.
        if (keys.len() == BATCH_SIZE || visits >= VISITS_PER_KEY * BATCH_SIZE) && key != previous {
            return Ok((keys, key));
        }
        if held.txn.id == resolve.txn_id {
            keys.push(key.clone());
        }
        previous = key;
    }
    Ok((keys, Bytes::new()))
}

fn of_one(resolve: Resolve) -> BatchRequest {
    let requests = vec![Request { kind: Some(RequestKind::Resolve(Box::new(resolve))) }];
    BatchRequest { requests, ..BatchRequest::default() }
}

fn check(resolve: &Resolve) -> Result<(), String> {
    let is_ascending = resolve.spans.windows(2).all(|pair| pair[0].end <= pair[1].start);
    if !is_ascending || resolve.spans.iter().any(|span| span.start >= span.end) {
        return Err("spans must be non-empty and ascending".into());
    }
    if !resolve.keys.is_empty() {
        return Err("resolution specifies both keys and spans".into());
    }
    Ok(())
}
