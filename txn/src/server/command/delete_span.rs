//! Span deletions within a one-phase commit.
//!
//! The commit writes one range tombstone ([`RangeTombstone`]) per span. It needs no intents,
//! because its latches exclude other requests until it applies.
//!
//! - COMMAND-DELETE-SPAN-1. It acts as a write to every possible key of the span: no other
//!   transaction has a lock or intent there, and it commits above all others' reads, all versions
//!   and all range tombstones. It thus deletes exactly the rows visible just below it, and its
//!   reads are validated as for any commit.
//! - COMMAND-DELETE-SPAN-2. It conflicts with every lock in the span, as a row deletion would.
//!
//! Range tombstones are limited because every reader processes them, and keys per span because
//! other requests wait while they are checked. Beyond either limit the response is `TooLarge`, and
//! the caller deletes key by key.

use kv::clock::Timestamp;

use super::{BatchContext, Command};
use crate::api::{DeleteSpan, ErrorKind, LockStrength, MAX_DELETED_KEYS, Response, Span};
use crate::mvcc::{self, Order, RangeTombstone, Times, intent};
use crate::server::evaluation::{Conflict, Evaluation, Mode, Stop, error};
use crate::server::plan::Plan;

/// Maximum range tombstones for each segment of a range, and the most segments that count.
const MAX_RANGE_TOMBSTONES: usize = 1_024;
const MAX_SEGMENTS: u64 = 16;
/// Maximum range tombstones overlapping one span.
const MAX_OVER_SPAN: usize = 64;
/// Maximum size of each span bound. The range keeps the bounds in memory.
const MAX_BOUND_BYTES: usize = 1 << 10;
/// Keys scanned between yields: about a millisecond.
const SLICE: usize = 4_096;

/// The lock mode of a row deletion.
const DELETE: Mode = Mode { strength: LockStrength::Update, ..Mode::WRITE };

impl Command for DeleteSpan {
    fn declare(&self, _: &mut Plan, _: BatchContext<'_>) -> Result<(), String> {
        Err("a span deletion outside of a one-phase commit".into())
    }

    fn evaluate(&self, _: &mut Evaluation<'_>) -> Result<Response, Stop> {
        unreachable!("its declaration fails")
    }
}

/// Implements [`Evaluation::admit_deletion`].
async fn admit(span: &Span, evaluation: &mut Evaluation<'_>) -> Result<(), Stop> {
    let txn = evaluation.txn()?;
    let start = &span.start;
    let end = &span.end;
    let snapshot = &evaluation.eval.snapshot;
    if start.len().max(end.len()) > MAX_BOUND_BYTES
        || is_full(evaluation)
        || snapshot.spans(start, end).count() >= MAX_OVER_SPAN
    {
        return Err(key_by_key("range tombstone limit exceeded"));
    }
    if let Some(key) = evaluation.refused_in((start, end), &txn.id, DELETE.strength)? {
        return Err(Stop::Conflict(Conflict::Locked(key, DELETE)));
    }
    if let Some(entry) = intent::scan(snapshot, start, end, Order::Ascending).next() {
        let (key, intent) = entry?;
        if intent.txn.id == txn.id {
            let message = "a one-phase commit of a transaction that has intents";
            return Err(error(ErrorKind::Invalid, Timestamp::ZERO, message));
        }
        let found = vec![(key, intent)];
        evaluation.discovered(&found);
        return Err(Stop::Conflict(Conflict::Intents { found, mode: Some(DELETE) }));
    }
    let above_reads = match evaluation.server.reads.max_of_span(start, end, evaluation.write_ts) {
        // All other reads are below this transaction's read.
        (ts, Some(owner)) if owner == txn.id => ts,
        (ts, _) => ts.next(),
    };
    let mut newest = Timestamp::ZERO;
    let mut from = Some(start.clone());
    let mut slices = 0;
    while let Some(start) = from {
        if slices * SLICE >= MAX_DELETED_KEYS && !evaluation.terms.can_forward {
            return Err(key_by_key("there are too many keys in the span"));
        }
        if slices > 0 {
            evaluation.server.env.tasks.give_way().await;
        }
        slices += 1;
        let (ts, rest) = mvcc::newest_ts_of_span(snapshot, (&start, end), SLICE)?;
        newest = newest.max(ts);
        from = rest;
    }
    let above_closed = evaluation.above_closed();
    evaluation.write_ts = evaluation.write_ts.max(above_reads).max(newest.next()).max(above_closed);
    Ok(())
}

impl Evaluation<'_> {
    /// Checks a span deletion for conflicts, and raises the write timestamp as far as it must.
    pub(in crate::server) async fn admit_deletion(&mut self, span: &Span) -> Result<(), Stop> {
        admit(span, self).await
    }

    /// Writes a range tombstone at the commit timestamp.
    pub(in crate::server) fn delete_span(&mut self, span: &Span) {
        let start = span.start.clone();
        let end = span.end.clone();
        let at = Times::new(self.write_ts, self.written_by());
        self.batch.put_span(&RangeTombstone { start, end, at }.entry());
        self.batch_ts = self.batch_ts.max(self.write_ts);
    }
}

/// Returns true if the range has all the range tombstones that its size allows.
fn is_full(evaluation: &Evaluation<'_>) -> bool {
    let used = (evaluation.eval.snapshot.span_entries() / MAX_RANGE_TOMBSTONES) as u64;
    let has_room = |range: &kv::api::HeldRange| {
        range.descriptor.id() == evaluation.eval.descriptor.id()
            && used < range.size.total().div_ceil(kv::placement::SEGMENT_BYTES).min(MAX_SEGMENTS)
    };
    used > 0 && !evaluation.server.ranges.held().iter().any(has_room)
}

fn key_by_key(why: &str) -> Stop {
    error(ErrorKind::TooLarge, Timestamp::ZERO, why)
}
