//! Follower reads: historical reads at closed timestamps, on any replica.
//!
//! A [`BatchRequest::of_past`] batch reads at a timestamp chosen by its caller. If that is closed,
//! no write can occur at or below it, so the read needs no latches, timestamp cache entry or lease.
//! If it is not closed, or an intent conflicts, the batch takes the normal path on the leaseholder.
//!
//! A batch under [read leases](super::read_lease) is evaluated in the same way. It also leaves an
//! uncertain version or a failed refresh to the leaseholder.
//!
//! - FOLLOWER-READ-1. All reads at that timestamp return the same data, at any time and on any
//!   replica. The batch has no uncertainty interval and never changes its timestamp.

use bytes::Bytes;
use kv::api::RangeSnapshot;
use kv::clock::Timestamp;
use kv::ids::RangeId;
use kv::mutant::Mutant;
use kv::rpc::RangeError;

use super::ServerState;
use super::command::{MAX_ANSWER_BYTES, answer_changes, find_changes, rows_limit};
use super::plan::Plan;
use super::read::answer;
use super::view::View;
use crate::api::{BatchRequest, Changes, RequestKind, Response};
use crate::mvcc::{self, ChangeQuery, Order, Outcome, Owners, Reader, Refreshed};
use crate::observer::{self, TxnEvent};

impl ServerState {
    /// Serves a batch at a closed timestamp or under read leases, if this replica can answer all of
    /// it alone.
    pub(super) fn read_as_follower(
        &self,
        range: RangeId,
        request: &BatchRequest,
        plan: &Plan,
    ) -> Result<Option<Vec<Response>>, RangeError> {
        let Some(txn) = &request.txn else { return Ok(None) };
        let ts = Timestamp::from_raw(txn.read_ts);
        let span = (&plan.start[..], &plan.end[..]);
        let oldest = plan.refreshes_from.map_or(ts, |from| from.min(ts));
        let Some(copy) = self.follow(range, (request, txn), span, oldest)? else { return Ok(None) };
        let reader = self.reader(View::Followed(&copy), txn);
        let view = reader.snapshot;
        let is_closed = copy.is_closed;
        let mut answers = Vec::with_capacity(request.requests.len());
        let mut bytes = 0;
        for one in &request.requests {
            let Some(kind) = &one.kind else { return Ok(None) };
            let start = match kind {
                RequestKind::Get(get) => Some(&get.key),
                RequestKind::Scan(scan) if !scan.reverse => Some(&scan.span.start),
                _ => None,
            };
            if let Some(start) = start.filter(|_| bytes >= MAX_ANSWER_BYTES) {
                answers.push(Response { resume: start.clone(), ..Response::default() });
                continue;
            }
            if let RequestKind::Changes(changes) = kind {
                let Some(answer) = self.followed_changes(range, (view, is_closed), changes, ts)?
                else {
                    return Ok(None);
                };
                answers.push(answer);
                continue;
            }
            if let (RequestKind::Refresh(refresh), false) = (kind, is_closed) {
                let span = (&refresh.span.start[..], &refresh.span.end[..]);
                let owners = Owners::default();
                let from = Timestamp::from_raw(refresh.from_ts);
                let refreshed = mvcc::refresh(view, (&txn.id, &owners), (span, &[]), from, ts);
                if !matches!(self.report_damage(refreshed)?, Refreshed::Unchanged) {
                    return Ok(None);
                }
                answers.push(Response::default());
                continue;
            }
            match self.report_damage(read(&reader, kind))? {
                Some(outcome) if outcome.uncertain.is_some() => return Ok(None),
                Some(outcome)
                    if outcome.conflicts.is_empty()
                        || self.env.mutation(Mutant::PastOverIntents) =>
                {
                    bytes += outcome.bytes;
                    answers.push(answer(request.packs_rows, outcome));
                }
                // Leave conflicts to the leaseholder.
                _ => return Ok(None),
            }
        }
        observer::report(&self.env, || {
            let event = if is_closed { TxnEvent::ReadPast } else { TxnEvent::ReadLeased };
            event(Box::new(request.clone()), answers.clone())
        });
        Ok(Some(answers))
    }

    /// Returns the changes up to `ts`, unless an intent conflicts or they are too large.
    fn followed_changes(
        &self,
        range: RangeId,
        (view, is_closed): (&RangeSnapshot, bool),
        changes: &Changes,
        ts: Timestamp,
    ) -> Result<Option<Response>, RangeError> {
        let start = &changes.span.start;
        let end = &changes.span.end;
        let from = Timestamp::from_raw(changes.from_ts);
        let owners = &Owners::default();
        let with_old_values = changes.with_old_values;
        let query = ChangeQuery { snapshot: view, owners, times: (from, ts), with_old_values };
        let found = self.report_damage(find_changes(&self.env, query, (start, end), None))?;
        // The GC threshold only rises, so if `from` is readable now, the snapshot was complete.
        if is_closed && self.ranges.look_back(range, (start, end), from)?.is_none() {
            return Ok(None);
        }
        Ok(found.is_whole().then(|| answer_changes(found)))
    }
}

/// Evaluates a non-locking get or scan. Returns `None` for other requests.
fn read(
    reader: &Reader<'_>,
    kind: &RequestKind,
) -> Result<Option<Outcome>, kv::engine::EngineError> {
    match kind {
        RequestKind::Get(get) if !get.lock => reader.get(&get.key).map(Some),
        RequestKind::Scan(scan) if !scan.lock => {
            let (start, end): (&Bytes, &Bytes) = (&scan.span.start, &scan.span.end);
            let order = if scan.reverse { Order::Descending } else { Order::Ascending };
            reader.scan(start, end, order, rows_limit(scan)).map(Some)
        }
        _ => Ok(None),
    }
}
