//! Sends the requests of a feed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kv::api::SendError;
use kv::clock::Timestamp;
use kv::ids::{NodeId, RangeId};
use kv::range::descriptor::RangeDescriptor;

use crate::api::{
    BatchRequest, BatchResponse, Change, Changes, ErrorKind, RequestKind, Span, TxnMeta,
    spans_covering,
};
use crate::coordinator::sender::{Answer, FanOutDeadline, Piece, Sender, request};
use crate::coordinator::{TxnError, new_id};

/// Changes, and the unread remainders of the requested spans.
pub(super) type Changed = (Vec<Change>, Vec<Span>);

/// The commits after the first timestamp, up to and including the second.
pub(super) type Interval = (Timestamp, Timestamp);

/// The node that last served each range.
pub(super) type Holders = BTreeMap<RangeId, NodeId>;

/// The spans of one request.
#[derive(Clone)]
pub(super) struct Call {
    /// The range of the first span.
    pub(super) range: RangeDescriptor,
    /// Ascending, and each within one range.
    pub(super) spans: Vec<Span>,
    /// See [`BatchRequest::is_node_wide`].
    pub(super) is_node_wide: bool,
}

/// Reads changes. Cheap to clone.
#[derive(Clone)]
pub(super) struct Reader {
    pub(super) sender: Sender,
    /// The transaction ID used for the reads.
    id: Bytes,
    /// See [`BatchRequest::of_past`].
    of_past: bool,
    /// See [`Changes::with_old_values`].
    pub(super) with_old_values: bool,
    /// See [`super::Feed::through_read_leases`].
    pub(super) leased_spans: Vec<Span>,
    /// The highest [`crate::api::Response::later_ts`] that any clone has received.
    later: Arc<AtomicU64>,
}

impl Reader {
    pub(super) fn new(sender: Sender, of_past: bool) -> Self {
        let id = new_id(&sender.env);
        let later = Arc::default();
        Reader { id, sender, of_past, with_old_values: false, leased_spans: Vec::new(), later }
    }

    /// Returns whether one request may cover a node's ranges. Any replica serves a lagging feed, and
    /// the nearest one serves leased spans.
    pub(super) fn asks_nodes(&self) -> bool {
        !self.of_past && self.leased_spans.is_empty()
    }

    /// Returns the calls for ascending spans, one for each range.
    pub(super) async fn by_range(&self, spans: &[Span]) -> Result<Vec<Call>, TxnError> {
        let deadline = self.sender.deadline_in(self.sender.config.op_timeout);
        let divided = self.sender.divide(spans.to_vec(), deadline).await;
        let call = |(range, spans)| Call { range, spans, is_node_wide: false };
        Ok(divided.map_err(TxnError::from_send)?.into_iter().map(call).collect())
    }

    /// Joins the calls for each node, within the bounds of a batch. Those of ranges whose holder is
    /// unknown stay as they are.
    pub(super) fn by_node(&self, calls: &[Call], holders: &Holders) -> Vec<Call> {
        let config = &self.sender.config;
        let mut joined = Vec::<Call>::new();
        let mut open = BTreeMap::new();
        for call in calls {
            let Some(node) = holders.get(&call.range.id()) else {
                joined.push(call.clone());
                continue;
            };
            let more: usize = call.spans.iter().map(Piece::size).sum();
            let fits = |(at, bytes): &&mut (usize, usize)| {
                joined[*at].spans.len() + call.spans.len() <= config.batch_requests
                    && bytes + more <= config.batch_bytes
            };
            if let Some((at, bytes)) = open.get_mut(node).filter(fits) {
                joined[*at].spans.extend_from_slice(&call.spans);
                *bytes += more;
            } else {
                open.insert(*node, (joined.len(), more));
                joined.push(Call { is_node_wide: true, ..call.clone() });
            }
        }
        joined
    }

    /// Sends a call, which may wait for changes. Returns `None` if its range has changed.
    pub(super) async fn send(
        &self,
        call: &Call,
        interval: Interval,
        wait: Duration,
    ) -> Result<Option<Answer>, TxnError> {
        let batch = self.batch(&call.spans, interval, wait);
        let batch = Arc::new(BatchRequest { is_node_wide: call.is_node_wide, ..batch });
        let deadline = self.sender.deadline_in(self.sender.config.op_timeout);
        match self.sender.send(call.range.clone(), batch, true, deadline).await {
            Ok(answer) => Ok(Some(answer)),
            Err(SendError::Moved) => Ok(None),
            Err(error) => Err(TxnError::from_send(error)),
        }
    }

    /// Reads the first changes of a span in key order, and returns the key to resume at. Returns
    /// `None` if one key has too many versions.
    pub(super) async fn page(
        &self,
        mut span: Span,
        interval: Interval,
    ) -> Result<Option<(Vec<Change>, Bytes)>, TxnError> {
        let each = self.sender.config.op_timeout;
        let range = self.sender.lookup(&span.start, self.sender.deadline_in(each)).await;
        span.cut(&range.map_err(TxnError::from_send)?.end);
        let bound = FanOutDeadline { each, end: Duration::MAX };
        let mut resume = span.end.clone();
        let batch_of = |spans: &[Span]| self.batch(spans, interval, Duration::ZERO);
        let answers = self.sender.fan_out(vec![span], bound, batch_of).await;
        let mut changes = Vec::new();
        // Several ranges answer if this one has just split.
        for (spans, answer) in answers.map_err(TxnError::from_send)? {
            let Some((found, unread)) = self.found_in(answer.response, &spans)? else {
                return Ok(None);
            };
            changes.extend(found);
            resume = unread.into_iter().map(|span| span.start).fold(resume, Bytes::min);
        }
        changes.retain(|change| change.key < resume);
        changes.sort_by(|a, b| (&a.key, a.ts).cmp(&(&b.key, b.ts)));
        Ok(Some((changes, resume)))
    }

    fn batch(&self, spans: &[Span], (from, to): Interval, wait: Duration) -> BatchRequest {
        let id = self.id.clone();
        let ts = to.raw();
        let txn = TxnMeta {
            id,
            min_ts: ts,
            read_ts: ts,
            write_ts: ts,
            global_limit: ts,
            ..TxnMeta::default()
        };
        let from_ts = from.raw();
        let wait_ms = u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
        let with_old_values = self.with_old_values;
        let ask = |span: &Span| {
            RequestKind::Changes(Changes { span: span.clone(), from_ts, wait_ms, with_old_values })
        };
        let requests: Vec<_> = spans.iter().map(ask).map(request).collect();
        BatchRequest {
            txn: Some(txn),
            leased_spans: spans_covering(&self.leased_spans, &requests).unwrap_or_default(),
            requests,
            max_wait_ms: Some(self.sender.config.lock_poll.as_millis() as u32),
            packs_rows: true,
            may_pass: true,
            of_past: self.of_past,
            ..BatchRequest::default()
        }
    }

    /// Extracts the changes and unread remainders from a response. Returns `None` if one key has too
    /// many versions.
    pub(super) fn found_in(
        &self,
        answer: BatchResponse,
        spans: &[Span],
    ) -> Result<Option<Changed>, TxnError> {
        match &answer.error {
            Some(error) if error.kind == ErrorKind::TooLarge as i32 => return Ok(None),
            Some(error) if error.kind == ErrorKind::Waiting as i32 => {
                return Ok(Some((Vec::new(), spans.to_vec())));
            }
            Some(error) => return Err(TxnError::from_server(error)),
            None => {}
        }
        if answer.responses.len() != spans.len() {
            return Err(TxnError::Invalid("a span of a feed has no response".into()));
        }
        let mut changes = Vec::new();
        let mut rest = Vec::new();
        for (span, response) in spans.iter().zip(answer.responses) {
            changes.extend(response.changes);
            self.later.fetch_max(response.later_ts, Ordering::Relaxed);
            let resume = response.resume;
            if !resume.is_empty() {
                if resume < span.start || span.end <= resume {
                    return Err(TxnError::Invalid("changes resume outside of their span".into()));
                }
                rest.push(Span { start: resume, end: span.end.clone() });
            }
        }
        Ok(Some((changes, rest)))
    }

    /// See [`super::Feed::later`].
    pub(super) fn later(&self) -> Timestamp {
        Timestamp::from_raw(self.later.load(Ordering::Relaxed))
    }
}
