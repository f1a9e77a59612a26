//! Reads keys and spans of several ranges in one round trip.
//!
//! Each range gets one attempt at the fixed read timestamp. A key or span stays unread if it needs
//! a refresh or a long wait, and is then read in the ordinary way.

use std::ops::Range;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use kv::api::Leaseholders;
use kv::keys::successor;
use kv::mutant::Mutant;

use super::{SPANS_BYTES, SpanPage, UNYIELDING_KEYS, covered, rows_of};
use crate::api::{BatchRequest, Get, RequestKind, Response, Scan, Span};
use crate::coordinator::error::TxnError;
use crate::coordinator::read_ahead::ReadView;
use crate::coordinator::row_lock::RowLock;
use crate::coordinator::sender::request;
use crate::coordinator::wait::LockWait;
use crate::coordinator::{Access, TxnHandle};
use crate::mvcc::Order;
use crate::rows::Rows;

/// The most batches of one read.
const MAX_BATCHES: usize = 64;
/// The rows that are requested of each span.
const SPAN_ROWS: u32 = 32;
/// A range that has not answered by then is left to the ordinary read.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The most ordinary reads of one [`TxnHandle::read_pages`], whose sizes nothing else bounds.
const MAX_ORDINARY_READS: usize = 32;

/// A plain read of one key, or of one end of a span.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PageRead {
    /// The row with this key.
    Key(Bytes),
    /// The first rows of `[start, end)`, which is not empty.
    Span {
        /// The lowest key.
        start: Bytes,
        /// The key above the span.
        end: Bytes,
        /// Reads from the end.
        reverse: bool,
        /// The most stored rows. As many buffered ones may come with them.
        limit: u32,
    },
}

impl PageRead {
    pub(super) fn ascending(span: &Range<Bytes>, limit: u32) -> Self {
        PageRead::Span { start: span.start.clone(), end: span.end.clone(), reverse: false, limit }
    }

    fn span(&self) -> Range<Bytes> {
        match self {
            PageRead::Key(key) => key.clone()..successor(key),
            PageRead::Span { start, end, .. } => start.clone()..end.clone(),
        }
    }

    fn is_reverse(&self) -> bool {
        matches!(self, PageRead::Span { reverse: true, .. })
    }

    /// Returns the request for the range that has the start, and ends at `range_end`.
    pub(super) fn request(&self, range_end: &Bytes) -> RequestKind {
        match self.clone() {
            PageRead::Key(key) => RequestKind::Get(Get { key, lock: false, mode: None }),
            PageRead::Span { start, end, reverse, limit } => {
                let span = Span { start, end: end.min(range_end.clone()) };
                RequestKind::Scan(Scan { span, limit, lock: false, mode: None, reverse })
            }
        }
    }
}

/// What a caller wants from [`TxnHandle::prefetch`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Prefetch {
    /// A plain read of every span.
    AllSpans,
    /// Plain reads, until one has a row.
    FirstRow,
    /// Like `FirstRow`, without the read set and the buffered writes. The rows may be incomplete.
    Hint,
    /// Like `Hint` for all spans, and the reads that follow use the responses (READ-AHEAD-1). With a
    /// lock, they are those of [`Access::Look`].
    Ahead(Option<RowLock>),
}

impl TxnHandle {
    /// Reads short spans concurrently. Returns all rows of each span, or `None` if it stays unread.
    #[kv::boxed]
    pub async fn prefetch(
        &mut self,
        spans: &[Range<Bytes>],
        goal: Prefetch,
    ) -> Result<Vec<Option<Rows>>, TxnError> {
        if spans.is_empty() {
            return Ok(Vec::new());
        }
        let reads: Vec<_> = spans.iter().map(|span| PageRead::ascending(span, SPAN_ROWS)).collect();
        self.begin_read(Access::Plain, [])?;
        let read = self.read_concurrently(&reads, goal).await;
        let complete = |(rows, rest): SpanPage| rest.is_none().then_some(rows);
        Ok(self.settle(read)?.into_iter().map(|page| page.and_then(complete)).collect())
    }

    pub(super) fn read_view(&self) -> ReadView {
        if self.mutation(Mutant::ReadAheadOutlivesView) {
            return ReadView::default();
        }
        let meta = &self.state.meta;
        ReadView {
            read_ts: meta.read_ts,
            global_limit: meta.global_limit,
            may_pass: self.may_pass(),
            writes: self
                .flushed
                .then(|| (meta.sequence, self.buffer.sequence(), self.buffer.len())),
        }
    }

    /// Makes independent reads, normally in one round trip. Returns the rows and the unread
    /// remainder of each, or `None` if the caller must ask again. At least one has a result.
    #[kv::boxed]
    pub async fn read_pages(
        &mut self,
        reads: &[PageRead],
    ) -> Result<Vec<Option<SpanPage>>, TxnError> {
        if let [PageRead::Key(key)] = reads {
            return Ok(vec![Some(page_of_key(key, self.get(key.clone()).await?))]);
        }
        let mut pages = vec![None; reads.len()];
        if reads.len() > 1 {
            self.begin_read(Access::Plain, [])?;
            let read = self.read_together(reads).await;
            pages = self.settle(read)?;
        }
        let unread = (0..reads.len()).filter(|at| pages[*at].is_none());
        let unread: Vec<usize> = unread.take(MAX_ORDINARY_READS).collect();
        let mut keys = Vec::new();
        let mut spans = Vec::new();
        let mut most = 0;
        for at in unread {
            match reads[at].clone() {
                PageRead::Key(key) => keys.push((at, key)),
                PageRead::Span { start, end, reverse: false, limit } => {
                    spans.push((at, start..end));
                    most = most.max(limit as usize);
                }
                PageRead::Span { start, end, reverse: true, limit } => {
                    let span = (start.clone(), end);
                    let limit = limit as usize;
                    let rows =
                        self.read_span(span, Order::Descending, limit, Access::Plain).await?;
                    let last = rows.last_key().filter(|_| rows.len() == limit);
                    let rest = last.map(|last| start..Bytes::copy_from_slice(last));
                    pages[at] = Some((rows, rest.filter(|rest| !rest.is_empty())));
                }
            }
        }
        if !keys.is_empty() {
            let (places, keys): (Vec<usize>, Vec<Bytes>) = keys.into_iter().unzip();
            let values = self.read_many(&keys, Access::Plain).await?;
            for ((at, key), value) in places.into_iter().zip(keys).zip(values) {
                pages[at] = Some(page_of_key(&key, value));
            }
        }
        if !spans.is_empty() {
            let (places, spans): (Vec<usize>, Vec<Range<Bytes>>) = spans.into_iter().unzip();
            let found = self.scan_spans(&spans, most).await?;
            for ((at, span), page) in places.into_iter().zip(spans).zip(found) {
                pages[at] = (page.1 != Some(span)).then_some(page);
            }
        }
        Ok(pages)
    }

    /// True if ascending keys are known to lie in several ranges, which other nodes may serve.
    pub(super) fn is_spread(&self, keys: &[Bytes]) -> bool {
        let [first, .., last] = keys else { return false };
        let range = || self.sender.lookup(first, self.op_deadline()).now_or_never();
        !self.sender.is_only_node()
            && matches!(range(), Some(Ok(range)) if !range.contains_key(last))
    }

    /// Makes one attempt at all reads.
    pub(super) async fn read_together(
        &mut self,
        reads: &[PageRead],
    ) -> Result<Vec<Option<SpanPage>>, TxnError> {
        Box::pin(self.read_concurrently(reads, Prefetch::AllSpans)).await
    }

    async fn read_concurrently(
        &mut self,
        reads: &[PageRead],
        goal: Prefetch,
    ) -> Result<Vec<Option<SpanPage>>, TxnError> {
        let spans: Vec<Range<Bytes>> = reads.iter().map(PageRead::span).collect();
        self.confirm_before_read(|it| spans.iter().any(|span| span.contains(it))).await?;
        if self.must_end_uncertainty() {
            Box::pin(self.reduce_uncertainty()).await?;
        }
        if matches!(goal, Prefetch::Ahead(_)) {
            // A cascade follows the first intents at once. Its responses need a heartbeat (TXN-READ-3).
            if !self.has_its_intents() {
                Box::pin(self.confirm_liveness(self.op_deadline())).await?;
            }
            let view = self.read_view();
            self.locks.reads_ahead.get_or_insert_default().begin(view);
        }
        let is_readable = |at: &usize| match &reads[*at] {
            PageRead::Key(key) if self.buffer.get(key).is_some() => false,
            // A scan that resumes at the empty key would look complete.
            _ => !spans[*at].start.is_empty() && self.is_ready_for(&spans[*at]),
        };
        let mut order: Vec<usize> = (0..spans.len()).filter(is_readable).collect();
        order.sort_by_key(|at| &spans[*at].start);
        let starts: Vec<Bytes> = order.iter().map(|at| spans[*at].start.clone()).collect();
        let deadline = self.op_deadline().min(self.sender.deadline_in(TIMEOUT));
        let mut sends = Vec::new();
        let mut done = 0;
        let wait = LockWait::default();
        let mut found = vec![None; spans.len()];
        let mut bytes = 0;
        while done < order.len() && sends.len() < MAX_BATCHES {
            let Ok(range) = self.sender.lookup(&starts[done], deadline).await else { break };
            let count = self.chunk(&starts[done..]).partition_point(|key| range.contains_key(key));
            let mut places = order[done..done + count].to_vec();
            done += count.max(1);
            places.retain(|at| spans[*at].end <= range.end || !reads[*at].is_reverse());
            // A leaseholder on this node needs no request for keys.
            let is_elsewhere = places.len() > 1
                && !self.sender.is_only_node()
                && matches!(self.sender.routing().leaseholders(&spans[places[0]]),
                    Leaseholders::One(node) if node != self.sender.env.node_id);
            let leading = places.iter().take(if is_elsewhere { 0 } else { UNYIELDING_KEYS });
            let leading = leading.take_while(|at| matches!(reads[**at], PageRead::Key(_)));
            let keys: Vec<Bytes> = leading.map(|at| spans[*at].start.clone()).collect();
            let values = self.read_many_here(&keys).unwrap_or_default();
            for (at, value) in places.drain(..values.len()).zip(values) {
                found[at] = Some(page_of_key(&spans[at].start, value));
            }
            if places.is_empty() {
                continue;
            }
            let scan = |at: &usize| match (reads[*at].request(&range.end), goal) {
                (RequestKind::Scan(scan), Prefetch::Ahead(look)) => {
                    let mode = look.and_then(RowLock::look_mode);
                    request(RequestKind::Scan(Scan { mode, ..scan }))
                }
                (kind, _) => request(kind),
            };
            let scans = places.iter().map(scan).collect();
            let may_pass = self.may_pass();
            let yields = self.policy.yields();
            let awaits_until = self.policy.awaits_until.0.raw();
            let batch =
                BatchRequest { may_pass, awaits_until, yields, ..self.state.fixed_batch(scans) };
            let batch = Arc::new(wait.complete(batch, self.wait_budget(&wait)?));
            let sender = self.sender.clone();
            let range_id = range.range_id;
            let end = range.end.clone();
            sends.push(Box::pin(async move {
                (places, range_id, end, sender.send(range, batch, true, deadline).await)
            }));
        }
        while let Some((places, range_id, end, answer)) = next_done(&mut sends).await {
            let Ok(answer) = answer else { continue };
            self.state.learn(&answer);
            // An aborted transaction may miss its own writes (TXN-READ-3).
            if answer.response.error.is_some() || !self.has_its_intents() {
                continue;
            }
            if let Some(log) = &mut self.read_log {
                log.note_batch(range_id, &answer.response.responses);
            }
            for (at, response) in places.into_iter().zip(answer.response.responses) {
                let page = match goal {
                    Prefetch::Hint => Some((rows_of(response)?, None)),
                    Prefetch::Ahead(_) if !response.resume.is_empty() || end < spans[at].end => {
                        None
                    }
                    Prefetch::Ahead(look) => {
                        let rows = rows_of(response.clone())?;
                        if let Some(ahead) = &mut self.locks.reads_ahead {
                            let mode = look.and_then(RowLock::look_mode);
                            ahead.keep(spans[at].clone(), mode, response, rows.len());
                        }
                        Some((rows, None))
                    }
                    _ => self.accept_page(&reads[at], &spans[at], &end, response)?,
                };
                bytes += page.as_ref().map_or(0, |(rows, _)| rows.bytes());
                found[at] = page;
            }
            if bytes >= SPANS_BYTES
                || matches!(goal, Prefetch::FirstRow | Prefetch::Hint) && found.iter().any(has_row)
            {
                break;
            }
        }
        Ok(found)
    }

    /// Records the read of `span` that a response answers. Returns `None` if it made no progress,
    /// because earlier reads had filled the batch's response.
    pub(super) fn accept_page(
        &mut self,
        read: &PageRead,
        span: &Range<Bytes>,
        range_end: &Bytes,
        response: Response,
    ) -> Result<Option<SpanPage>, TxnError> {
        let &PageRead::Span { reverse, limit, .. } = read else {
            if !response.resume.is_empty() {
                return Ok(None);
            }
            self.note_read((span.start.clone(), span.end.clone()), None, std::iter::empty());
            return Ok(Some((rows_of(response)?, None)));
        };
        let order = if reverse { Order::Descending } else { Order::Ascending };
        let asked = Span { start: span.start.clone(), end: range_end.min(&span.end).clone() };
        let Some(covered) = covered(asked, &response.resume, order) else { return Ok(None) };
        Ok(Some(self.page_of(rows_of(response)?, covered, span, order, limit)))
    }
}

/// Removes the first future that completes. `FuturesUnordered` would wake its own task whenever all
/// are pending, for which the runtime wakes another thread.
async fn next_done<F: Future + Unpin>(pending: &mut Vec<F>) -> Option<F::Output> {
    std::future::poll_fn(|context| {
        for (at, future) in pending.iter_mut().enumerate() {
            if let Poll::Ready(output) = future.poll_unpin(context) {
                drop(pending.remove(at));
                return Poll::Ready(Some(output));
            }
        }
        if pending.is_empty() { Poll::Ready(None) } else { Poll::Pending }
    })
    .await
}

fn page_of_key(key: &Bytes, value: Option<Bytes>) -> SpanPage {
    (value.map(|value| (key, value)).into_iter().collect(), None)
}

fn has_row(read: &Option<SpanPage>) -> bool {
    read.as_ref().is_some_and(|(rows, _)| !rows.is_empty())
}
