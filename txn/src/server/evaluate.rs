//! Evaluates a latched batch once, and replicates the writes of an evaluation.

use std::mem::take;
use std::sync::Arc;

use kv::api::{Access, JointPart, ProposeError, Urgency, WriteBatch};
use kv::clock::Timestamp;
use kv::ids::RangeId;
use kv::mutant::Mutant;
use smallvec::SmallVec;

use super::deferred::{Carried, Carrier};
use super::evaluation::{Effects, Evaluation, Stop, Terms};
use super::plan::Plan;
use super::view::Leased;
use super::{Attempt, ServerState, propose, provisional, refused, watch};
use crate::api::{BatchRequest, RequestKind, Response};
use crate::concurrency::{Guards, LatchGuard};

/// All that is proposed besides the batches.
pub(super) struct Proposal {
    guards: Guards,
    effects: Effects,
    write_ts: Timestamp,
    /// See [`Plan::puts`].
    puts: bool,
    urgency: Urgency,
}

/// One range's writes.
pub(super) struct Writes {
    batch: WriteBatch,
    batch_ts: Timestamp,
    required_term: Option<u64>,
}

impl Proposal {
    pub(super) fn new(guards: Guards, write_ts: Timestamp, puts: bool, urgency: Urgency) -> Self {
        Proposal { guards, effects: Effects::new(), write_ts, puts, urgency }
    }

    /// Takes the results of an evaluation. Its effects precede those of the earlier ones.
    pub(super) fn take_from(&mut self, evaluation: &mut Evaluation<'_>) -> Writes {
        evaluation.effects.append(&mut self.effects);
        self.effects = take(&mut evaluation.effects);
        let batch_ts = evaluation.batch_ts;
        let required_term = evaluation.required_term();
        Writes { batch: take(&mut evaluation.batch), batch_ts, required_term }
    }
}

/// Returns whether a batch only continues a wait, or keeps a transaction alive.
fn is_waiting(request: &BatchRequest) -> bool {
    use RequestKind::{BreakWait, Heartbeat, PushTxn, ReportWait};
    let first = request.requests.first().and_then(|it| it.kind.as_ref());
    !request.tickets.is_empty()
        || matches!(first, Some(PushTxn(_) | ReportWait(_) | BreakWait(_) | Heartbeat(_)))
}

impl ServerState {
    /// Checks that this replica may serve an access, and takes its snapshot.
    pub(super) async fn begin(&self, range: RangeId, access: &Access<'_>) -> Result<Leased, Stop> {
        let eval = match self.env.tasks.preemption() {
            None => self.ranges.begin(range, access)?,
            Some(preemption) => self.ranges.begin_preempted(range, access, preemption).await?,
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
        mut guards: Guards,
    ) -> Result<Vec<Response>, Stop> {
        let times = attempt.times(self.env.clock.now());
        let predecessors = provisional::predecessors(&guards);
        let is_passive = watch::is_feed(request) || is_waiting(request);
        let access = plan.access((&plan.start, &plan.end), times, plan.puts, is_passive);
        let eval = self.begin(range, &access).await?;
        let terms = Terms::of_batch(self, request, attempt.arrived);
        let mut evaluation = Evaluation::new(self, &eval, terms, plan.puts, Some(attempt), times);
        evaluation.predecessors = &predecessors;
        let result = evaluation.run(&request.requests).await;
        let read_ts = evaluation.read_ts;
        let write_ts = evaluation.write_ts;
        if result.is_ok() {
            if evaluation.batch.is_empty() && self.env.mutation(Mutant::LatchesOffBeforeReads) {
                guards.clear();
                self.env.tasks.give_way().await;
            }
            self.env.preemption().await;
            // Record the reads while the latches are held, or a write could slip below them
            // (SERVER-1).
            for (start, end) in &evaluation.reads {
                self.reads.add(start, end, read_ts, request.txn.as_ref().map(|txn| &txn.id));
            }
        }
        self.report_evaluation(&eval, request, (times.now, read_ts), result.as_deref());
        let mut proposal = Proposal::new(guards, write_ts, plan.puts, propose::urgency_of(request));
        let writes = proposal.take_from(&mut evaluation);
        let mut locked = take(&mut evaluation.locked);
        drop(evaluation);
        drop(predecessors);
        attempt.locked.append(&mut locked);
        let responses = result?;
        self.env.preemption().await;
        attempt.read_ts = read_ts;
        attempt.write_ts = write_ts;
        self.replicate(proposal, [(eval, writes)].into_iter()).await.map_err(refused)?;
        Ok(responses)
    }

    /// Proposes the batches that are not empty, and returns when they have committed. Without any,
    /// the effects apply at once.
    pub(super) async fn replicate(
        self: &Arc<Self>,
        proposal: Proposal,
        parts: impl Iterator<Item = (Leased, Writes)>,
    ) -> Result<(), ProposeError> {
        let Proposal { mut guards, mut effects, write_ts, puts, urgency } = proposal;
        let mut parts: SmallVec<[_; 1]> = parts.collect();
        if parts.iter().all(|(_, writes)| writes.batch.is_empty()) {
            // The evaluations must last, because a lease transfer waits for them.
            self.apply(effects);
            drop(guards);
            return Ok(());
        }
        parts.retain(|(_, writes)| !writes.batch.is_empty());
        let count = parts.len();
        let mut carried = Carried::default();
        let mut proposed = SmallVec::<[JointPart; 1]>::new();
        for (eval, Writes { batch, batch_ts, required_term }) in parts {
            if puts {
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
            let callbacks =
                self.callbacks(&eval, &batch, (urgency, required_term), effects, guards);
            proposed.push(JointPart {
                eval: eval.into_eval(),
                batch,
                write_ts: batch_ts,
                callbacks,
            });
        }
        let outcome = match proposed.into_inner() {
            Ok([one]) => self.ranges.propose(one.eval, one.batch, one.write_ts, one.callbacks),
            Err(several) => self.ranges.propose_jointly(several.into_vec()),
        };
        outcome.await.map(|()| carried.answer())
    }
}
