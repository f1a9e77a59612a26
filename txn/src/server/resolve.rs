//! Resolves a large transaction's intents by span, in batches.
//!
//! Each step finds a batch of the transaction's intents in a snapshot, resolves them under latches
//! on those keys only, and returns a resume key.
//!
//! - I1. Every intent acknowledged before the transaction ended is in the snapshot or already
//!   resolved. An acknowledged write may not be applied yet (I5 of `kv::store::core`) but holds its
//!   latches until then, so the snapshot is taken under span latches.
//! - I2. Each batch makes progress: it resolves at least one key or passes `VISITS` foreign
//!   intents.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::api::Access;
use kv::ids::RangeId;
use kv::rpc::{RangeError, RangeErrorReason};

use super::{ServerState, refusal};
use crate::api::{BatchError, BatchRequest, Request, RequestKind, Resolve, Span};
use crate::concurrency::LatchSpan;
use crate::mvcc::{Finished, Order, intent};

/// Maximum intents resolved per batch.
const BATCH_SIZE: usize = 1_000;
/// Maximum intents scanned per batch.
const VISITS: usize = 4_000;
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
        if let Err(message) = check(resolve) {
            return Ok(Err(BatchError { message, ..BatchError::default() }));
        }
        self.read_locks(range).await?;
        let read = |span: &Span| {
            let (start, end) = (span.start.clone(), span.end.clone());
            LatchSpan { start, end, write: false }
        };
        let spans: Vec<LatchSpan> = resolve.spans.iter().map(read).collect();
        // Wait until acknowledged writes are applied (I1).
        let latch = self.latch_in_time(&self.latches, &spans).await?;
        let (mut keys, mut resume) = self.find_intents(range, resolve)?;
        // The resolution below takes write latches on these keys, and would wait for this latch.
        drop(latch);
        self.add_locked(resolve, &mut keys, &mut resume);
        if !keys.is_empty() {
            let batch = Resolve { keys, spans: Vec::new(), ..resolve.clone() };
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

    /// Returns the next batch of the transaction's intent keys, and a resume key.
    fn find_intents(
        &self,
        range: RangeId,
        resolve: &Resolve,
    ) -> Result<(Vec<Bytes>, Bytes), RangeError> {
        let (Some(first), Some(last)) = (resolve.spans.first(), resolve.spans.last()) else {
            return Ok((Vec::new(), Bytes::new()));
        };
        let now = self.env.clock.now();
        let span = (&first.start[..], &last.end[..]);
        // Intents are found regardless of their timestamps.
        let access =
            Access { span, ts: now, oldest_read: None, min_write_ts: None, is_feed: false };
        let eval = self.ranges.begin(range, &access)?;
        let mut keys = Vec::new();
        let mut visits = 0;
        for span in &resolve.spans {
            for entry in intent::scan(&eval.snapshot, &span.start, &span.end, Order::Ascending) {
                let (key, found) = entry
                    .map_err(|error| refusal(RangeErrorReason::Unavailable, &error.to_string()))?;
                if keys.len() == BATCH_SIZE || visits == VISITS {
                    return Ok((keys, key));
                }
                visits += 1;
                if found.txn.id == resolve.txn_id {
                    keys.push(key);
                }
            }
        }
        Ok((keys, Bytes::new()))
    }

    /// Adds the keys of the transaction's replicated locks to a batch.
    fn add_locked(&self, resolve: &Resolve, keys: &mut Vec<Bytes>, resume: &mut Bytes) {
        let mut locked = Vec::new();
        for Span { start, end } in &resolve.spans {
            let end = if resume.is_empty() { end } else { end.min(resume) };
            let left = (BATCH_SIZE + 1).saturating_sub(locked.len());
            if start < end {
                locked.extend(self.locks.replicated_in((start, end), &resolve.txn_id, left));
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
        self.resolve_batches(range, id, finished, span, CONCURRENT_BATCHES).await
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
        let (inner, finished) = (self.clone(), finished.clone());
        let sweep = async move {
            inner.env.clock.sleep(SWEEP_DELAY).await;
            // After a failure, the next reader that meets the intents starts again.
            let _ = inner.resolve_batches(range, &id, &finished, span, SWEEP_BATCHES).await;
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
        batches: usize,
    ) -> Result<(), RangeError> {
        for _ in 0..batches {
            let resolve = Resolve {
                txn_id: id.clone(),
                commit_ts: finished.commit_ts.unwrap_or_default().raw(),
                spans: vec![span.clone()],
                ignored: finished.ignored.clone(),
                ..Resolve::default()
            };
            match self.resolve_spans(range, &resolve).await? {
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
