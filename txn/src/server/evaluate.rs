//! Evaluates a latched batch once and replicates its writes, on one range or on several.

use std::mem::take;
use std::sync::Arc;

use kv::api::{Access, JointPart, MAX_BATCH_BYTES, ProposeError};
use kv::clock::Timestamp;
use kv::ids::RangeId;
use kv::mutant::Mutant;

use super::deferred::{Carried, Carrier};
use super::evaluation::{Evaluation, Stop};
use super::joint::{Part, declined};
use super::plan::Plan;
use super::provisional::{self, Release, Succession};
use super::view::Leased;
use super::{Attempt, ServerState, propose, refused, watch};
use crate::api::{BatchRequest, RequestKind, Response};
use crate::concurrency::LatchGuard;

/// Returns whether a batch only continues a wait, or keeps a transaction alive.
fn is_waiting(request: &BatchRequest) -> bool {
    use RequestKind::{BreakWait, Heartbeat, PushTxn, ReportWait};
    let first = request.requests.first().and_then(|it| it.kind.as_ref());
    !request.tickets.is_empty()
        || matches!(first, Some(PushTxn(_) | ReportWait(_) | BreakWait(_) | Heartbeat(_)))
}

impl ServerState {
    /// Checks that this replica may serve a part, and takes its snapshot.
    async fn begin_part(
        &self,
        part: &Part<'_>,
        plan: &Plan,
        (now, read_ts, write_ts): (Timestamp, Timestamp, Timestamp),
    ) -> Result<Leased, Stop> {
        // A transaction from a node with a fast clock may have a `min_ts` above `now`.
        let ts = match plan.acts.map(|at_least| now.max(at_least)) {
            Some(acts) if plan.reads => acts.max(read_ts),
            acts => acts.unwrap_or(read_ts),
        };
        let access = Access {
            span: (&part.start, &part.end),
            ts,
            // A refresh examines versions back to the original read, so the GC threshold must be
            // below that.
            oldest_read: plan.reads.then(|| plan.refreshes_from.unwrap_or(read_ts)),
            min_write_ts: plan.writes.then_some(if part.puts { write_ts } else { now }),
            is_feed: watch::is_feed(&part.request) || is_waiting(&part.request),
        };
        let eval = match self.env.tasks.preemption() {
            None => self.ranges.begin(part.range, &access)?,
            Some(preemption) => {
                self.ranges.begin_preempted(part.range, &access, preemption).await?
            }
        };
        self.env.preemption().await;
        self.admit(eval).ok_or(Stop::UnreadLocks)
    }

    /// Returns when the writes have committed. Their proposal owns the latches (PROPOSE-1).
    pub(super) async fn evaluate(
        self: &Arc<Self>,
        range: RangeId,
        request: &BatchRequest,
        plan: &Plan,
        attempt: &mut Attempt,
        mut guards: Vec<LatchGuard>,
    ) -> Result<Vec<Response>, Stop> {
        let parts = self.divide(range, request, plan)?;
        let (now, mut write_ts) = (self.env.clock.now(), attempt.write_ts);
        let predecessors = provisional::predecessors(&guards);
        let mut evals = Vec::with_capacity(parts.len());
        for part in &parts {
            attempt.stopped_at = request.is_joint.then(|| (part.range, part.end.clone()));
            match self.begin_part(part, plan, (now, attempt.read_ts, write_ts)).await {
                // A commit with intents follows a range that has moved or lacks a lease.
                Err(Stop::Refused(_)) if request.is_joint => return Err(declined()),
                eval => evals.push(eval?),
            }
        }

        let (mut evaluations, mut responses) = (Vec::with_capacity(parts.len()), Vec::new());
        for (part, eval) in parts.iter().zip(&evals) {
            attempt.stopped_at = request.is_joint.then(|| (part.range, part.end.clone()));
            let (place, others) = (attempt.place.as_ref(), (&attempt.alive, &attempt.owners));
            let (times, at) = ((now, attempt.read_ts, write_ts), evaluations.len());
            evaluations.push(Evaluation::new(
                self,
                eval,
                &part.request,
                plan,
                place,
                others,
                times,
            ));
            let evaluation = &mut evaluations[at];
            evaluation.arrived = attempt.arrived;
            evaluation.takes_handoff = attempt.takes_handoff;
            evaluation.predecessors = &predecessors;
            let result = evaluation.run().await;
            attempt.locked.append(&mut evaluation.locked);
            if let Err(stop) = &result {
                self.report_evaluation(eval, request, (now, evaluation.read_ts), Err(stop));
            }
            (responses, write_ts) = (result?, evaluation.write_ts);
        }
        let (last, others) = evaluations.split_last_mut().expect("a batch has a part");
        let mut bytes = 0;
        for (other, part) in others.iter_mut().zip(&parts) {
            responses.splice(..0, vec![Response::default(); part.request.requests.len()]);
            // An earlier delivery may have committed (SERVER-JOINT-1).
            if last.has_committed {
                if !self.env.mutation(Mutant::JointTimestampsDiffer) {
                    other.write_ts = write_ts;
                }
                other.commit_in_one_phase(&last.txn()?.id, &part.locked)?;
                last.effects.append(&mut other.effects);
            }
            bytes += other.batch.bytes();
            if bytes + last.batch.bytes() > MAX_BATCH_BYTES {
                return Err(declined());
            }
        }

        if others.is_empty()
            && last.batch.is_empty()
            && self.env.mutation(Mutant::LatchesOffBeforeReads)
        {
            guards.clear();
            self.env.tasks.give_way().await;
        }
        self.env.preemption().await;
        // Record the reads while the latches are held, or a write could slip below them (SERVER-1).
        for (start, end) in &last.reads {
            self.reads.add(start, end, last.read_ts, request.txn.as_ref().map(|txn| &txn.id));
        }
        self.report_evaluation(last.eval, request, (now, last.read_ts), Ok(&responses));
        self.env.preemption().await;
        (attempt.read_ts, attempt.write_ts) = (last.read_ts, write_ts);
        let count = evaluations.iter().filter(|it| !it.batch.is_empty()).count();
        let release = Release::of(plan, &mut evaluations, count);
        let mut effects = take(&mut evaluations[parts.len() - 1].effects);
        if count == 0 {
            self.apply(effects);
            drop(guards);
            return Ok(responses);
        }

        let mut batches = Vec::with_capacity(parts.len());
        for evaluation in &mut evaluations {
            batches.push((
                take(&mut evaluation.batch),
                evaluation.batch_ts,
                evaluation.required_term(),
            ));
        }
        drop(evaluations);
        drop(predecessors);
        let (mut proposed, mut carried) = (Vec::with_capacity(count), Carried::default());
        for (eval, (batch, batch_ts, required_term)) in evals.into_iter().zip(batches) {
            if batch.is_empty() {
                continue;
            }
            if plan.puts {
                self.deferred.note_write(eval.descriptor.id(), self.env.clock.monotonic());
            }
            // One durable part proves all, so the first has the effects. All share the latches
            // (SERVER-JOINT-2).
            let guards = match proposed.len() + 1 < count {
                true => guards.iter().map(LatchGuard::share).collect(),
                false => take(&mut guards),
            };
            let mut carrier = Carrier { batch, batch_ts, effects: take(&mut effects), guards };
            if !self.deferred.is_empty() {
                Box::pin(self.carry(&eval, &mut carrier, &mut carried)).await;
            }
            let Carrier { batch, batch_ts, effects, guards } = carrier;
            // The commit horizon must cover this write before it can be acknowledged (HORIZON-1).
            self.env.clock.note_write(write_ts.max(batch_ts));
            let succession = Succession { required_term, release: release.clone() };
            let order = (propose::urgency_of(request), succession);
            let callbacks = self.callbacks(&eval, &batch, order, effects, guards);
            proposed.push(JointPart {
                eval: eval.into_eval(),
                batch,
                write_ts: batch_ts,
                callbacks,
            });
        }
        match self.ranges.propose_jointly(proposed).await {
            Ok(()) => carried.answer(),
            // SERVER-JOINT-3.
            Err(ProposeError::Rejected(_)) if request.is_joint => return Err(declined()),
            Err(error) => return Err(refused(error).into()),
        }
        Ok(responses)
    }
}
