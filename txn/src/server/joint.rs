//! Joint commits: one-phase commits over several ranges whose only replicas are on this node.
//!
//! The batch is latched as a whole and evaluated range by range. The anchor's range comes last, so
//! its `EndTxn` sees the final timestamp.
//!
//! - SERVER-JOINT-1. All ranges write at the one commit timestamp, and only if `EndTxn` committed.
//! - SERVER-JOINT-2. The latches are held until every range has applied its part.
//! - SERVER-JOINT-3. A commit that the store refuses is declined without effect, and the gateway
//!   writes intents instead. A retry here could starve, since any of the ranges may be changing its
//!   lease or log.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use kv::api::{Access, JointPart, MAX_BATCH_BYTES, ProposeError, Urgency};
use kv::clock::Timestamp;
use kv::keys::successor;
use kv::mutant::Mutant;
use kv::range::descriptor::RangeDescriptor;

use super::evaluation::{Evaluation, Stop, committed_answers, error};
use super::plan::Plan;
use super::provisional::{self, Release, Succession};
use super::{Attempt, Proposed, ServerState};
use crate::api::{
    BatchRequest, CheckVersion, EndTxn, ErrorKind, Put, Request, RequestKind, Response, TxnMeta,
};
use crate::concurrency::LatchGuard;

/// Maximum ranges in a joint commit. Each is a chance that the store must refuse it for now.
const MAX_RANGES: usize = 64;

/// One range's share of a joint commit.
struct Part {
    range: Arc<RangeDescriptor>,
    first: Bytes,
    last: Bytes,
    request: BatchRequest,
    /// Keys that are locked and not written.
    locked: Vec<Bytes>,
}

/// Tells the gateway to commit with intents.
fn declined() -> Stop {
    error(ErrorKind::TooLarge, Timestamp::ZERO, "the ranges cannot commit in one log write")
}

impl ServerState {
    /// Returns the part that holds `key`, adding it if needed.
    fn part_of<'p>(
        &self,
        parts: &'p mut Vec<Part>,
        (txn, can_forward): (&TxnMeta, bool),
        key: &Bytes,
    ) -> Result<&'p mut Part, Stop> {
        let at = parts.iter().position(|part| part.range.contains_key(key)).unwrap_or(parts.len());
        if at == parts.len() {
            let range = self.ranges.local_range(key);
            let range = range.filter(|range| range.replicas.len() == 1 && at < MAX_RANGES);
            parts.push(Part {
                range: range.ok_or_else(declined)?,
                first: key.clone(),
                last: key.clone(),
                request: BatchRequest { txn: Some(txn.clone()), can_forward, ..Default::default() },
                locked: Vec::new(),
            });
        }
        let part = &mut parts[at];
        if *key < part.first {
            part.first = key.clone();
        } else if *key > part.last {
            part.last = key.clone();
        }
        Ok(part)
    }

    /// Divides a joint commit by range. The anchor's part is the last.
    fn divide_commit(&self, request: &BatchRequest, txn: &TxnMeta) -> Result<Vec<Part>, Stop> {
        let (mut parts, owner) = (Vec::new(), (txn, request.can_forward));
        self.part_of(&mut parts, owner, &txn.anchor)?;
        for one in &request.requests {
            match &one.kind {
                Some(
                    RequestKind::Put(Put { key, .. })
                    | RequestKind::CheckVersion(CheckVersion { key, .. }),
                ) => {
                    self.part_of(&mut parts, owner, key)?.request.requests.push(one.clone());
                }
                Some(RequestKind::EndTxn(end)) if end.one_phase && end.commit => {
                    for key in &end.keys {
                        self.part_of(&mut parts, owner, key)?.locked.push(key.clone());
                    }
                    let end = EndTxn { keys: std::mem::take(&mut parts[0].locked), ..end.clone() };
                    parts[0]
                        .request
                        .requests
                        .push(Request { kind: Some(RequestKind::EndTxn(end)) });
                    parts.rotate_left(1);
                    return Ok(parts);
                }
                _ => break,
            }
        }
        Err(error(ErrorKind::Invalid, Timestamp::ZERO, "a joint batch must be a one-phase commit"))
    }

    /// Evaluates a joint commit once under its latches, and replicates it.
    pub(super) async fn evaluate_jointly(
        self: &Arc<Self>,
        (request, txn, plan): (&BatchRequest, &TxnMeta, &Plan),
        attempt: &mut Attempt,
        guards: Vec<LatchGuard>,
    ) -> Result<(Vec<Response>, Option<Proposed>), Stop> {
        let parts = self.divide_commit(request, txn)?;
        let now = self.env.clock.now();
        let predecessors = provisional::predecessors(&guards);
        let mut evals = Vec::with_capacity(parts.len());
        for part in &parts {
            let end = successor(&part.last);
            let first = part.request.requests.first().and_then(|first| first.kind.as_ref());
            let has_puts = matches!(first, Some(RequestKind::Put(_)));
            let access = Access {
                span: (&part.first, &end),
                ts: now.max(plan.acts.unwrap_or(now)),
                oldest_read: None,
                min_write_ts: Some(if has_puts { attempt.write_ts } else { now }),
                is_feed: false,
            };
            // A commit with intents follows a range that has moved or lacks a lease.
            let eval = self.ranges.begin(part.range.id(), &access).map_err(|_| declined())?;
            let Some(eval) = self.admit(eval) else {
                attempt.stopped_at = Some((part.range.id(), end));
                return Err(Stop::UnreadLocks);
            };
            evals.push(eval);
        }
        self.env.preemption().await;
        let (mut evaluations, mut ts) = (Vec::with_capacity(parts.len()), attempt.write_ts);
        for (part, eval) in parts.iter().zip(&evals) {
            let (place, others) = (attempt.place.as_ref(), (&attempt.alive, &attempt.owners));
            let times = (now, attempt.read_ts, ts);
            let mut evaluation =
                Evaluation::new(self, eval, &part.request, plan, place, others, times);
            evaluation.dependency.predecessors = &predecessors;
            if let Err(stop) = evaluation.run().await {
                self.report_evaluation(eval, request, (now, attempt.read_ts), Err(&stop));
                attempt.stopped_at = Some((part.range.id(), successor(&part.last)));
                return Err(stop);
            }
            ts = evaluation.write_ts;
            evaluations.push(evaluation);
        }
        let (anchor, others) = evaluations.split_last_mut().expect("the anchor has a part");
        // Otherwise an earlier delivery committed, and the gateway finds that out with its record
        // or marker (SERVER-JOINT-1).
        if !anchor.has_committed {
            let done = self.markers.creation(&txn.anchor, &txn.id, txn.min_ts);
            let super::markers::Creation::Committed(ts) = done else { return Err(declined()) };
            return Ok((committed_answers(request, ts), None));
        }
        for (evaluation, part) in others.iter_mut().zip(&parts) {
            if !self.env.mutation(Mutant::JointTimestampsDiffer) {
                evaluation.write_ts = ts;
            }
            evaluation.commit_in_one_phase(&txn.id, &part.locked)?;
        }
        let written = evaluations.iter().filter(|it| !it.batch.is_empty()).count();
        let release = Release::of(plan, &mut evaluations, written);
        let (mut effects, mut batches) = (Vec::new(), Vec::new());
        for mut evaluation in evaluations {
            effects.append(&mut evaluation.effects);
            batches.push((
                evaluation.batch,
                evaluation.batch_ts,
                evaluation.dependency.required_term,
            ));
        }
        if batches.iter().map(|(batch, ..)| batch.bytes()).sum::<usize>() > MAX_BATCH_BYTES {
            return Err(declined());
        }
        let responses = committed_answers(request, ts);
        self.report_evaluation(&evals[evals.len() - 1], request, (now, ts), Ok(&responses));
        (attempt.read_ts, attempt.write_ts) = (ts, ts);
        let mut proposed = Vec::new();
        for (eval, (batch, write_ts, required_term)) in evals.into_iter().zip(batches) {
            if batch.is_empty() {
                continue;
            }
            // The commit horizon must cover this write (HORIZON-1).
            self.env.clock.note_write(ts.max(write_ts));
            // One durable part proves all, so the first carries the effects. Each shares the
            // latches (SERVER-JOINT-2).
            let effects = std::mem::take(&mut effects);
            let shares = guards.iter().map(LatchGuard::share).collect();
            let succession = Succession { required_term, release: release.clone() };
            let callbacks =
                self.callbacks(&eval, &batch, (Urgency::Immediate, succession), effects, shares);
            proposed.push(JointPart { eval: eval.into_eval(), batch, write_ts, callbacks });
        }
        // Effects remain only if nothing is written.
        self.apply(effects);
        drop(guards);
        match self.ranges.propose_jointly(proposed).await {
            Err(ProposeError::Rejected(_)) => Err(declined()),
            outcome => Ok((responses, Some(std::future::ready(outcome).boxed()))),
        }
    }
}
