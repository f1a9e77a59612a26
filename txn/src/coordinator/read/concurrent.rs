//! Reads short spans from distant ranges in one round trip.
//!
//! Each range gets one attempt at the fixed read timestamp. A span stays unread if it needs a
//! refresh, a long wait or a second page, and the caller then reads it in the ordinary way.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;

use super::rows_of;
use crate::api::{BatchRequest, MAX_KEY_BYTES, RequestKind, Scan, Span};
use crate::coordinator::Txn;
use crate::coordinator::error::TxnError;
use crate::coordinator::sender::request;
use crate::coordinator::wait::LockWait;
use crate::rows::Rows;

/// The most batches of one read.
const MAX_BATCHES: usize = 64;
/// The rows that are requested of each span.
const SPAN_ROWS: u32 = 32;
/// A range that has not answered by then is left to the ordinary read.
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq)]
enum Goal {
    AllSpans,
    FirstRow,
    /// Like `FirstRow`, without the read set and the buffered writes.
    Hint,
}

impl Txn {
    /// Reads short spans concurrently. Returns all rows of each span, or `None` if it stays unread.
    /// With `stops_at_row`, it awaits no further range once it has a row.
    #[kv::boxed]
    pub async fn try_scan_concurrently(
        &mut self,
        spans: &[Range<Bytes>],
        stops_at_row: bool,
    ) -> Result<Vec<Option<Rows>>, TxnError> {
        let goal = if stops_at_row { Goal::FirstRow } else { Goal::AllSpans };
        let read = self.read_concurrently(spans, goal).await;
        self.settle(read)
    }

    /// Returns the position of a span that appears to have a row. Adds nothing to the read set.
    #[kv::boxed]
    pub async fn locate_row(&mut self, spans: &[Range<Bytes>]) -> Result<Option<usize>, TxnError> {
        let read = self.read_concurrently(spans, Goal::Hint).await;
        Ok(self.settle(read)?.iter().position(has_row))
    }

    async fn read_concurrently(
        &mut self,
        spans: &[Range<Bytes>],
        goal: Goal,
    ) -> Result<Vec<Option<Rows>>, TxnError> {
        self.ensure_open()?;
        self.ensure_no_span_deletion()?;
        self.set_visible_sequence(self.statement.pinned);
        self.select_snapshot();
        self.confirm_before_read(|it| spans.iter().any(|span| span.contains(it))).await?;
        if self.must_end_uncertainty() {
            Box::pin(self.reduce_uncertainty()).await?;
        }
        let is_readable = |Range { start, end }: &Range<Bytes>| {
            start.len().max(end.len()) <= MAX_KEY_BYTES && !self.has_in_flight(start, end)
        };
        let mut order: Vec<usize> =
            (0..spans.len()).filter(|at| is_readable(&spans[*at])).collect();
        order.sort_by_key(|at| &spans[*at].start);
        let starts: Vec<Bytes> = order.iter().map(|at| spans[*at].start.clone()).collect();
        let span_at =
            |at: usize| Span { start: spans[at].start.clone(), end: spans[at].end.clone() };
        let deadline = self.op_deadline().min(self.sender.deadline_in(TIMEOUT));
        let (mut sends, mut done, wait) = (FuturesUnordered::new(), 0, LockWait::default());
        while done < order.len() && sends.len() < MAX_BATCHES {
            let Ok(range) = self.sender.lookup(&starts[done], deadline).await else { break };
            let count = self.chunk(&starts[done..]).partition_point(|key| range.contains_key(key));
            let mut places = order[done..done + count].to_vec();
            done += count.max(1);
            places.retain(|at| spans[*at].end <= range.end);
            if places.is_empty() {
                continue;
            }
            let scan =
                |span| Scan { span, limit: SPAN_ROWS, lock: false, mode: None, reverse: false };
            let scans =
                places.iter().map(|at| request(RequestKind::Scan(scan(span_at(*at))))).collect();
            let batch = BatchRequest { may_pass: self.may_pass(), ..self.state.fixed_batch(scans) };
            let batch = Arc::new(wait.complete(batch, self.wait_budget(&wait)?));
            let (sender, range_id) = (self.sender.clone(), range.range_id);
            sends.push(async move {
                (places, range_id, sender.send(range, batch, true, deadline).await)
            });
        }
        let mut found = vec![None; spans.len()];
        while let Some((places, range_id, answer)) = sends.next().await {
            let Ok(answer) = answer else { continue };
            self.state.learn(&answer);
            // An aborted transaction may miss its own writes (R3 of `coordinator::read`).
            if answer.response.error.is_some() || !self.has_its_intents() {
                continue;
            }
            if let Some(log) = &mut self.read_log {
                log.note_batch(range_id, &answer.response.responses);
            }
            for (at, response) in places.into_iter().zip(answer.response.responses) {
                if goal == Goal::Hint {
                    found[at] = Some(rows_of(response)?);
                } else if response.resume.is_empty() {
                    let (rows, rest) =
                        self.page_of(rows_of(response)?, span_at(at), &spans[at].end, SPAN_ROWS);
                    found[at] = rest.is_none().then_some(rows);
                }
            }
            if goal != Goal::AllSpans && found.iter().any(has_row) {
                break;
            }
        }
        Ok(found)
    }
}

fn has_row(read: &Option<Rows>) -> bool {
    read.as_ref().is_some_and(|rows| !rows.is_empty())
}
