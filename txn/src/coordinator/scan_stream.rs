//! The gateway's side of a processed scan ([`crate::processor`]).
//!
//! The first requests are small and sequential. A long scan then reads several ranges or segments at
//! once, each in a task that pauses while its results wait for the consumer.
//!
//! - SCAN-STREAM-1. Pieces are returned in key order without gaps. Each enters the read set when it
//!   is returned, so reading ahead adds nothing to the read set.
//! - SCAN-STREAM-2. A piece is returned only if it was read at the transaction's current snapshot,
//!   and the transaction has no visible write in its span. Otherwise it is discarded.
//! - SCAN-STREAM-3. The stream stops at anything unusual, and the caller continues with an ordinary
//!   scan. That scan waits for locks, refreshes and merges buffered writes.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::api::SendError;
use kv::mutant::Mutant;
use kv::range::descriptor::RangeDescriptor;
use kv::regions::trips::Background;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use super::error::TxnError;
use super::leased_spans::LeasedSpans;
use super::sender::{Sender, request};
use super::{TxnHandle, bound};
use crate::api::{BatchRequest, ProcessScan, RequestKind, Span, TxnMeta};
use crate::processor::{Output, Processed, ScanPiece};
use crate::task::spawn_owned;

/// Each request may read this many times the chunks of the previous one, up to `MAX_CHUNKS`.
const GROWTH: u32 = 4;
const MAX_CHUNKS: u32 = 256;
/// The chunks of a request that should cover its whole range.
const RANGE_CHUNKS: u32 = 8_192;
/// Ranges that one scan reads at a time for every `NODES_PER_STEP` nodes, up to `MAX_WINDOW`.
const PARALLEL_RANGES: usize = 4;
const NODES_PER_STEP: usize = 3;
const MAX_WINDOW: usize = 64;
/// A range's task pauses when its unconsumed responses reach this size or number.
const QUEUE_BYTES: usize = 1 << 20;
const QUEUE_RESPONSES: usize = 64;

/// A scan asks for a range's segments after this many of its responses, so a short one never does.
const RESPONSES_BEFORE_SEGMENTS: usize = 4;
const SEGMENTS_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs a program over a span, in ascending key order. Dropping it cancels its requests.
pub struct ScanStream {
    /// The next request, whose span is the part that has not been returned yet.
    scan: ProcessScan,
    /// The number of ranges that may be read in the background.
    window: usize,
    reading: Option<Reading>,
    last_rows: u32,
    last_cached_rows: u32,
}

/// The requests and results that belong to one snapshot.
struct Reading {
    /// Covers the keys that have not been requested yet.
    requester: Requester,
    ranges: VecDeque<RangeTask>,
    pieces: VecDeque<ScanPiece>,
    is_declined: bool,
    /// The nodes with replicas of the ranges that were read ahead.
    nodes: BTreeSet<u64>,
    /// The ends of the segments of the last range that was asked for them.
    segment_ends: Vec<Bytes>,
}

struct RangeTask {
    consumed: usize,
    end: Bytes,
    replies: mpsc::Receiver<(Reply, OwnedSemaphorePermit)>,
    _cancel_on_drop: oneshot::Receiver<()>,
}

/// A response with the ID of its range.
type Reply = Result<(u64, Processed), SendError>;

#[derive(Clone)]
struct Requester {
    sender: Sender,
    /// The transaction's state, without requests.
    batch: BatchRequest,
    leased: LeasedSpans,
    scan: ProcessScan,
    deadline: Duration,
}

impl ScanStream {
    /// The typical memory of a stream that reads ahead of a slow consumer.
    pub const READ_AHEAD_BYTES: usize = 4 * PARALLEL_RANGES * QUEUE_BYTES;

    /// Creates a stream over a half-open span. Sends nothing.
    pub fn new((start, end): (Bytes, Bytes), program: Bytes, chunk_rows: u32) -> Self {
        let span = Span { start: bound(start), end: bound(end) };
        let scan = ProcessScan { span, program, chunk_rows, max_chunks: 1, limit: None };
        ScanStream { scan, window: 0, reading: None, last_rows: 0, last_cached_rows: 0 }
    }

    /// Makes each request cover as much of a range as it can, for a program that searches.
    pub fn read_whole_ranges(&mut self) {
        self.scan.max_chunks = RANGE_CHUNKS;
    }

    /// Returns the number of rows that were read to produce the last output.
    pub fn last_rows(&self) -> u32 {
        self.last_rows
    }

    /// Returns how many of those rows came from the column cache.
    pub fn last_cached_rows(&self) -> u32 {
        self.last_cached_rows
    }

    /// True if the stream reads ahead, and its ranges lie on enough nodes to read more at once.
    pub fn wants_wider_window(&self) -> bool {
        let nodes = self.reading.as_ref().map_or(0, |reading| reading.nodes.len());
        self.window < (nodes.div_ceil(NODES_PER_STEP) * PARALLEL_RANGES).min(MAX_WINDOW)
    }

    /// Lets the stream read more ranges in the background. Each call costs
    /// [`Self::READ_AHEAD_BYTES`].
    pub fn allow_read_ahead(&mut self) {
        self.window += PARALLEL_RANGES;
    }

    /// Returns the first key that no returned output covers, or `None` at the end of the span.
    pub fn resume_key(&self) -> Option<&Bytes> {
        Some(&self.scan.span.start).filter(|start| **start < self.scan.span.end)
    }

    /// Begins to read the first range in the background, for a caller that will need all of the span.
    #[kv::boxed]
    pub async fn start(&mut self, txn: &mut TxnHandle) -> Result<(), TxnError> {
        if !self.prepare(txn)? {
            return Ok(());
        }
        self.window = self.window.max(1);
        self.scan.max_chunks = self.scan.max_chunks.max(GROWTH * GROWTH);
        let reading = self.reading.insert(Reading::new(txn, self.scan.clone()));
        // `next` meets the error again.
        let _ = reading.request_ranges(self.window).await;
        txn.settle(Ok(()))
    }

    /// Returns the next output, or `None` if the stream has stopped (SCAN-STREAM-3). `limit` is the
    /// number of matching rows that the caller still wants. The output may have more.
    #[kv::boxed]
    pub async fn next(
        &mut self,
        txn: &mut TxnHandle,
        limit: Option<u64>,
    ) -> Result<Option<Output>, TxnError> {
        if !self.prepare(txn)? {
            return Ok(None);
        }
        let output = self.advance(txn, limit).await;
        txn.settle(output)
    }

    /// Selects the snapshot and returns true, unless the stream must stop.
    fn prepare(&self, txn: &mut TxnHandle) -> Result<bool, TxnError> {
        txn.ensure_open()?;
        txn.ensure_no_span_deletion()?;
        txn.set_visible_sequence(txn.policy.own_writes.until);
        // A transaction with intents there would have to prove that it still has them (TXN-READ-3).
        // A successor does not know where the ignored intents of its host are.
        let Span { start, end } = &self.scan.span;
        if txn.may_have_sent(start, Bound::Excluded(end))
            || txn.flushed && !txn.state.meta.ignored.is_empty()
        {
            return Ok(false);
        }
        txn.select_snapshot();
        Ok(true)
    }

    async fn advance(
        &mut self,
        txn: &mut TxnHandle,
        limit: Option<u64>,
    ) -> Result<Option<Output>, TxnError> {
        while let Some(start) = self.resume_key().cloned() {
            if txn.must_end_uncertainty() {
                Box::pin(txn.reduce_uncertainty()).await?;
            }
            self.reading.take_if(|reading| {
                !reading.is_at(&txn.state.meta) && !txn.mutation(Mutant::ReadAheadSurvivesRefresh)
            });
            let reading = self.reading.get_or_insert_with(|| Reading::new(txn, self.scan.clone()));
            if let Some(piece) = reading.pieces.pop_front() {
                if txn.first_own_write(&start, &piece.end).is_some() {
                    break;
                }
                txn.note_read((start, piece.end.clone()), None, std::iter::empty());
                if let Some(log) = &mut txn.read_log {
                    log.note_piece(&piece);
                }
                self.scan.span.start = piece.end;
                self.last_rows = piece.rows;
                self.last_cached_rows = piece.cached_rows;
                return Ok(Some(piece.output));
            }
            reading.requester.scan.limit = limit;
            let reply = txn.unless_aborted(reading.receive(&start, self.window)).await?;
            let Some(reply) = reply else { break };
            let (range, processed) = reply.map_err(TxnError::from_send)?;
            if let Some(log) = &mut txn.read_log {
                log.note_batch(range, &[]);
            }
            // If these rows make the scan long, the transaction moves before they are returned.
            // Reading them again from the cache is cheaper than refreshing them.
            // The cached rows of a search do not count, because it would then always run twice.
            let is_search = self.scan.max_chunks == RANGE_CHUNKS;
            for piece in &processed.pieces {
                let exempt = if is_search { piece.cached_rows } else { 0 };
                txn.note_scanned(&start, piece.rows.saturating_sub(exempt) as usize);
            }
            reading.pieces = processed.pieces.into();
            reading.is_declined = processed.is_declined;
        }
        self.reading = None;
        Ok(None)
    }
}

impl TxnHandle {
    fn first_own_write(&self, start: &Bytes, end: &Bytes) -> Option<&Bytes> {
        let key = self.buffer.first_key_in(start, end, self.last_visible())?;
        (!self.mutation(Mutant::PushdownSkipsOwnWrites)).then_some(key)
    }
}

impl Reading {
    fn new(txn: &TxnHandle, mut scan: ProcessScan) -> Self {
        if let Some(key) = txn.first_own_write(&scan.span.start, &scan.span.end) {
            scan.span.end = key.clone();
        }
        let requester = Requester {
            sender: txn.sender.clone(),
            batch: txn.state.fixed_batch(Vec::new()),
            leased: txn.state.leased.clone(),
            scan,
            deadline: txn.deadline.unwrap_or(Duration::MAX),
        };
        let ranges = VecDeque::new();
        let pieces = VecDeque::new();
        Reading {
            requester,
            ranges,
            pieces,
            is_declined: false,
            nodes: BTreeSet::new(),
            segment_ends: Vec::new(),
        }
    }

    fn is_at(&self, now: &TxnMeta) -> bool {
        self.requester.batch.txn.as_ref().is_some_and(|then| {
            (&then.id, then.read_ts, then.global_limit) == (&now.id, now.read_ts, now.global_limit)
        })
    }

    /// Starts again at `position` with a task for each segment, if the first task has several left.
    async fn divide_long_range(&mut self, position: &Bytes) {
        let Some(task) = self.ranges.front_mut() else { return };
        task.consumed += 1;
        if task.consumed < RESPONSES_BEFORE_SEGMENTS || self.segment_ends.last() > Some(position) {
            return;
        }
        let end = task.end.clone();
        let sender = &self.requester.sender;
        let status = sender.routing().status(position.clone());
        self.segment_ends = match sender.env.clock.timeout(SEGMENTS_TIMEOUT, status).await {
            Some(Ok(range)) => {
                let segments = range.segments.within(&range.descriptor, range.bytes);
                segments.into_iter().map(|(span, _)| span.end).collect()
            }
            _ => vec![end.clone()],
        };
        if self.segment_ends.iter().any(|cut| position < cut && *cut < end) {
            self.ranges.clear();
            // The dropped tasks have not returned their keys yet (SCAN-STREAM-1).
            let skips = sender.env.mutation(Mutant::SegmentsSkipRows);
            let wrong = self.segment_ends.iter().find(|cut| skips && *cut > position);
            self.requester.scan.span.start = wrong.unwrap_or(position).clone();
        }
    }

    /// Starts tasks for the next ranges or segments, until there are `window`.
    async fn request_ranges(&mut self, window: usize) -> Result<(), SendError> {
        let requester = &mut self.requester;
        while self.ranges.len() < window && !requester.is_done() {
            let span = &requester.scan.span;
            let range = requester.sender.lookup(&span.start, requester.op_deadline()).await?;
            self.nodes.extend(range.replicas.iter().map(|replica| replica.node_id));
            let segment = self.segment_ends.iter().find(|end| **end > span.start);
            let end = segment.unwrap_or(&span.end).min(&range.end).min(&span.end).clone();
            self.ranges.push_back(RangeTask::spawn(requester.clone(), end.clone()));
            requester.scan.span.start = end;
        }
        Ok(())
    }

    /// Returns the reply that begins at `position`, or `None` if the stream stops there.
    async fn receive(&mut self, position: &Bytes, window: usize) -> Option<Reply> {
        let requester = &mut self.requester;
        if self.is_declined || *position >= requester.scan.span.end {
            return None;
        }
        if window == 0 {
            return Some(requester.fetch().await);
        }
        if self.ranges.front().is_some_and(|range| range.end <= *position) {
            self.ranges.pop_front();
        }
        self.divide_long_range(position).await;
        if let Err(error) = self.request_ranges(window).await {
            return Some(Err(error));
        }
        let replies = &mut self.ranges.front_mut()?.replies;
        let _wait = Background::Scans.wait();
        match replies.try_recv() {
            // The range may have recovered since this failure.
            Ok((Err(_), _)) => None,
            Ok((reply, _)) => Some(reply),
            Err(_) => Some(replies.recv().await?.0),
        }
    }
}

impl RangeTask {
    fn spawn(mut requester: Requester, end: Bytes) -> Self {
        requester.scan.span.end = end.clone();
        let env = requester.sender.env.clone();
        let (queue, replies) = mpsc::channel(QUEUE_RESPONSES);
        let room = Arc::new(Semaphore::new(QUEUE_BYTES));
        let work = async move {
            // Taking and dropping one permit waits until the queue is not full.
            while !requester.is_done() && room.acquire().await.is_ok() {
                let reply = requester.fetch().await;
                let goes_on = reply.as_ref().is_ok_and(|(_, processed)| !processed.is_declined);
                let pieces = reply.as_ref().map_or(&[][..], |(_, processed)| &processed.pieces);
                let bytes: usize = pieces.iter().map(|piece| piece.output.bytes()).sum();
                let permits = bytes.min(QUEUE_BYTES) as u32;
                let Ok(permit) = room.clone().acquire_many_owned(permits).await else { return };
                if queue.send((reply, permit)).await.is_err() || !goes_on {
                    return;
                }
            }
        };
        let work = Background::Scans.task(Box::pin(work));
        RangeTask {
            consumed: 0,
            end,
            replies,
            _cancel_on_drop: spawn_owned(&env, "scan-range", work),
        }
    }
}

impl Requester {
    fn is_done(&self) -> bool {
        self.scan.span.start >= self.scan.span.end
    }

    fn op_deadline(&self) -> Duration {
        self.sender.deadline_in(self.sender.config.op_timeout).min(self.deadline)
    }

    /// Sends one request, and advances the span past its pieces.
    async fn fetch(&mut self) -> Reply {
        let mut range_id = 0;
        let batch = |range: &RangeDescriptor| {
            range_id = range.range_id;
            let mut scan = Box::new(self.scan.clone());
            scan.span.end = (&scan.span.end).min(&range.end).clone();
            let requests = vec![request(RequestKind::ProcessScan(scan))];
            Arc::new(self.leased.mark(BatchRequest { requests, ..self.batch.clone() }))
        };
        let start = &self.scan.span.start;
        let deadline = self.op_deadline();
        let mut answer = self.sender.send_to_range_of(start, batch, true, deadline).await?;
        let processed = answer.response.responses.pop().and_then(|response| response.processed);
        let mut processed = *processed.unwrap_or_default();
        processed.is_declined |= processed.pieces.is_empty();
        let span = &mut self.scan.span;
        for piece in &processed.pieces {
            if piece.end <= span.start || span.end < piece.end {
                return Err(SendError::Invalid("a scan resumes outside of its span".into()));
            }
            span.start = piece.end.clone();
        }
        // The read set keeps the keys, which must not keep the whole response alive.
        for piece in &mut processed.pieces {
            piece.end = Bytes::copy_from_slice(&piece.end);
        }
        let chunks = self.scan.max_chunks;
        self.scan.max_chunks = (chunks * GROWTH).min(MAX_CHUNKS).max(chunks);
        Ok((range_id, processed))
    }
}
