//! Reads in the past: of what is closed, on any replica.
//!
//! A batch [`BatchRequest::of_past`] reads as of a time that its caller has chosen. Where that is closed nothing is written at or
//! below it any more: it is read from a view of the range, without latches, and nobody has to remember that it was read. So a
//! replica that holds no lease can do it as well. Whatever is not to be had so goes the common way, which the lease holder alone
//! can go: a time that is not closed yet, and intents that may belong to what the reader is to see.
//!
//! - H1. What such a batch shows is what everybody is shown who reads as of that time, whenever and wherever. So nothing is
//!   uncertain to it, and it never moves in time.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::ids::RangeId;
use kv::mutant::Mutant;
use kv::rpc::Refusal;
use kv::seam::RangeSnapshot;

use super::Inner;
use super::command::{MAX_ANSWER_BYTES, answer_changes, rows_limit};
use super::plan::Plan;
use super::read::answer;
use crate::api::{BatchRequest, Changes, RequestKind, Response, TxnMeta};
use crate::mvcc::{Order, Outcome, Reader, Uncertainty};
use crate::observer::{self, TxnEvent};

impl Inner {
    /// The answers to a batch that reads the past, if all of it can be read here without asking anybody.
    pub(super) fn look_back(
        &self,
        range: RangeId,
        request: &BatchRequest,
        plan: &Plan,
    ) -> Result<Option<Vec<Response>>, Refusal> {
        let (Some(txn), true) = (&request.txn, request.of_past) else { return Ok(None) };
        let ts = Timestamp::from_raw(txn.read_ts);
        let Some(view) = self.ranges.look_back(range, (&plan.start, &plan.end), ts)? else {
            return Ok(None);
        };
        let mut answers = Vec::with_capacity(request.requests.len());
        let mut bytes = 0;
        for one in &request.requests {
            let Some(kind) = &one.kind else { return Ok(None) };
            if let RequestKind::Get(get) = kind
                && bytes >= MAX_ANSWER_BYTES
            {
                answers.push(Response { resume: get.key.clone(), ..Response::default() });
                continue;
            }
            if let RequestKind::Changes(changes) = kind {
                let Some(answer) = self.changes_of_past(range, &view, changes, ts)? else {
                    return Ok(None);
                };
                answers.push(answer);
                continue;
            }
            match self.sound(read(&view, txn, kind))? {
                Some(outcome)
                    if outcome.conflicts.is_empty()
                        || self.env.mutation(Mutant::PastOverIntents) =>
                {
                    bytes += outcome.bytes;
                    answers.push(answer(request, outcome));
                }
                // Who is in the way, the lease holder finds out.
                _ => return Ok(None),
            }
        }
        observer::report(&self.env, || {
            TxnEvent::ReadPast(Box::new(request.clone()), answers.clone())
        });
        Ok(Some(answers))
    }
}

impl Inner {
    /// What was committed up to `ts`, if none of it is undecided.
    fn changes_of_past(
        &self,
        range: RangeId,
        view: &RangeSnapshot,
        changes: &Changes,
        ts: Timestamp,
    ) -> Result<Option<Response>, Refusal> {
        let (start, end) = (&changes.span.start, &changes.span.end);
        let from = Timestamp::from_raw(changes.from_ts);
        let found = crate::mvcc::changes(view, &BTreeMap::new(), (start, end), (from, ts));
        let found = self.sound(found)?;
        // What is missing since was there when the view was taken: the floor only rises.
        if self.ranges.look_back(range, (start, end), from)?.is_none() {
            return Ok(None);
        }
        let is_whole = found.conflicts.is_empty() && !found.is_too_much;
        Ok(is_whole.then(|| answer_changes(found)))
    }
}

/// What a request finds; none if it does not only read.
fn read(
    view: &RangeSnapshot,
    txn: &TxnMeta,
    kind: &RequestKind,
) -> Result<Option<Outcome>, kv::engine::EngineError> {
    let reader = Reader {
        snapshot: view,
        has_intents: true,
        overlay: &BTreeMap::new(),
        txn_id: &txn.id,
        sequence: txn.sequence,
        ignored: &[],
        finished: &BTreeMap::new(),
        read_ts: Timestamp::from_raw(txn.read_ts),
        uncertainty: Uncertainty::NONE,
        dead: &[],
        dead_min: usize::MAX,
        locking: false,
    };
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
