//! Queues proposals for the consensus loop, and awaits their outcomes.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use prost::Message;
use smallvec::SmallVec;

use super::StoreHandle;
use crate::api::{Eval, JointPart, ProposalCallbacks, ProposeError, Urgency, WriteBatch};
use crate::clock::Timestamp;
use crate::env::{Env, Event, WriteId};
use crate::failure::{Failure, FailureKind};
use crate::ids::RangeId;
use crate::keys;
use crate::mutant::Mutant;
use crate::range::command::{Batch, Command, CommandKind, MAX_COMMAND_BYTES};
use crate::range::rejection::Rejection;
use crate::range::tracker::Slot;
use crate::rpc::RangeErrorReason;
use crate::store::backpressure::Reservation;
use crate::store::core::Input;
use crate::store::gathering::Arrival;
use crate::store::proposal::{Proposal, ProposalResult, Waiter};

/// With more proposers than this, none of them runs a turn (STORE-DRIVER-3).
const CROWD: usize = 3;
/// How long a background proposal waits before it starts a turn (STORE-DRIVER-4).
const BACKGROUND_DELAY: Duration = Duration::from_millis(3);
/// The longest pause after one proposal. With a run's other delays, it stays below a request's timeout.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A timer would lengthen a shorter pause.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// What an engine needs for an operation besides its key and value, approximately.
const OP_OVERHEAD: usize = 64;
/// A sync writes whole pages. Without followers, a shorter batch therefore saves less by copying values
/// than their checksums and lookups cost.
const WHOLE_BYTES_MAX: usize = 2 << 10;

/// Returns how long the proposer of `bytes` must pause to keep to a rate (`store::pacing`).
fn pause(bytes: usize, rate: u64) -> Option<Duration> {
    let pause = Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
    (pause >= PAUSE_MIN).then_some(pause.min(PAUSE_MAX))
}

/// One value for each range of a proposal.
type Parts<T> = SmallVec<[T; 1]>;

/// A [`Proposal`] that can still be dropped without an unknown outcome.
pub(super) struct Prepared {
    pub(super) range: RangeId,
    pub(super) command: Box<Command>,
    pub(super) slot: Slot,
    pub(super) callbacks: Option<Box<dyn ProposalCallbacks>>,
    pub(super) queued: Option<Reservation>,
}

impl StoreHandle {
    fn rejected(&self, range: RangeId, reason: RangeErrorReason) -> ProposeError {
        ProposeError::Rejected(self.refuse(range, self.shared.published(range).as_deref(), reason))
    }

    /// Implements [`crate::api::Ranges::propose_jointly`].
    pub(super) fn propose_batches(
        &self,
        parts: Parts<JointPart>,
    ) -> BoxFuture<'static, Result<(), ProposeError>> {
        let ranges = parts.iter().map(|part| &*part.eval.descriptor);
        let pause = self.shared.write_rate(self.engine.write_rate(), ranges).and_then(|rate| {
            let size = |batch: &WriteBatch| batch.bytes() + OP_OVERHEAD * batch.ops.len();
            pause(parts.iter().map(|part| size(&part.batch)).sum(), rate)
        });
        let mut prepared = Parts::new();
        let mut writes = Parts::new();
        for JointPart { eval, batch, write_ts, callbacks } in parts {
            let range = eval.descriptor.id();
            let callbacks = Some(callbacks);
            let command = match batch_command(&self.env, &eval, batch, write_ts) {
                Ok(command) => Box::new(command),
                Err(why) => return Box::pin(std::future::ready(Err(self.rejected(range, why)))),
            };
            writes.push(WriteId::of(range, &command));
            prepared.push(Prepared { range, command, slot: eval.slot, callbacks, queued: None });
        }
        let handle = self.clone();
        Box::pin(async move {
            let report = |event: fn(WriteId) -> Event<'static>| {
                writes.iter().for_each(|write| handle.env.observe(|| event(*write)));
            };
            report(Event::Proposed);
            let result = handle.replicate(prepared).await;
            match &result {
                Ok(_) => report(Event::Acknowledged),
                Err(ProposeError::Rejected(_)) => report(Event::Refused),
                Err(ProposeError::Unknown) => {}
            }
            // Only the answer waits. A pause before the proposal would hold its latches, and one in
            // the engine would delay the small writes behind it.
            if let Some(pause) = pause.filter(|_| result.is_ok()) {
                handle.env.clock.sleep(pause).await;
            }
            result.map(|_| ())
        })
    }

    /// Replicates one command, or those of several ranges together (`core::joint`).
    pub(super) async fn replicate(&self, mut parts: Parts<Prepared>) -> Result<u64, ProposeError> {
        let Some(range) = parts.first().map(|first| first.range) else { return Ok(0) };
        let rejected = |reason| self.rejected(range, reason);
        for Prepared { command, queued, .. } in &mut parts {
            let bytes = command.encoded_len();
            if bytes > MAX_COMMAND_BYTES {
                // Evaluation should prevent this. An oversized entry would block the log forever.
                tracing::error!(%range, bytes, "command too large");
                let published = self.shared.published(range);
                let mut refusal =
                    self.refuse(range, published.as_deref(), RangeErrorReason::Invalid);
                refusal.message = format!("a command of {bytes} bytes for {range}");
                return Err(ProposeError::Rejected(refusal));
            }
            *queued = self.shared.credits.proposed.take(bytes);
            // Refuse while the command is certainly not in the log, so that the caller can retry. Once
            // queued behind a stalled disk, its outcome could become unknown.
            if queued.is_none() || self.shared.disk.is_suspected() {
                return Err(rejected(RangeErrorReason::Unavailable));
            }
        }
        let Ok(place) = self.inputs.try_reserve() else {
            return Err(rejected(RangeErrorReason::Unavailable));
        };
        let callbacks = parts[0].callbacks.as_deref();
        let urgency = callbacks.map_or(Urgency::Immediate, ProposalCallbacks::urgency);
        let is_contended = callbacks.is_some_and(ProposalCallbacks::is_contended);
        let mut proposals = Parts::new();
        let mut results = Parts::new();
        for Prepared { range, command, slot, callbacks, queued } in parts {
            let span = command.kind.as_ref().and_then(CommandKind::span);
            let (waiter, result) = Waiter::new(callbacks);
            proposals.push(Proposal { range, command, span, waiter, slot: Some(slot), queued });
            results.push(result);
        }
        // Keep the span to report its new ranges if the command races with a split.
        let span = proposals[0].span.clone();
        let mut result = results.swap_remove(0);
        place.send(match results.is_empty() {
            true => Input::Propose(proposals.remove(0)),
            false => Input::ProposeJointly(proposals.into_vec()),
        });
        let _round = self.remote_round(range);
        let _counted = (urgency != Urgency::Background).then(|| self.proposers.clone());
        let proposers = Arc::strong_count(&self.proposers) - 1;
        let arrival = match urgency {
            Urgency::Immediate => self.shared.gathering.arrive(proposers, is_contended),
            Urgency::Grouped | Urgency::Background => Arrival::Alone,
        };
        let mut early = None;
        match arrival {
            Arrival::Gathered => {}
            Arrival::Last => self.shared.wake.notify_one(),
            Arrival::Alone if urgency == Urgency::Immediate && proposers <= CROWD => {
                self.take_turn();
            }
            // Other proposals get a chance to share the turn (STORE-DRIVER-4). The guard wakes the
            // loop if no turn has come, even if this future is dropped.
            Arrival::Alone => {
                let turn = WakeGuard(self);
                match urgency {
                    Urgency::Background => {
                        early = self.env.clock.timeout(BACKGROUND_DELAY, &mut result).await;
                    }
                    _ => self.env.tasks.give_way().await,
                }
                if proposers <= CROWD && turn.has_inputs() {
                    self.take_turn();
                }
            }
        }
        let result = match early {
            Some(result) => result,
            None => result.await,
        };
        let is_applied = |result: &ProposalResult| matches!(result, ProposalResult::Applied(_));
        for other in results {
            if other.await.as_ref().map(is_applied).ok() != result.as_ref().map(is_applied).ok() {
                return Err(ProposeError::Unknown);
            }
        }
        match result {
            Ok(ProposalResult::Applied(value)) => Ok(value),
            // The range changed its bounds after the evaluation. Name the new ranges.
            Ok(ProposalResult::Rejected(Rejection::Bounds)) => {
                let published = self.shared.published(range);
                let (start, last) = span.unwrap_or_default();
                let span = (&start[..], &keys::successor(&last)[..]);
                Err(ProposeError::Rejected(self.refuse_span(range, published.as_deref(), span)))
            }
            Ok(ProposalResult::Rejected(Rejection::Floor)) => {
                Err(rejected(RangeErrorReason::Invalid))
            }
            Ok(ProposalResult::Rejected(Rejection::Closed)) => {
                // This store violated its closed timestamp and cannot be trusted
                // (MACHINE-6).
                let what = format!("a write to {range} at a timestamp that was closed");
                self.shared.fail(Failure::new(FailureKind::Bug, what));
                Err(rejected(RangeErrorReason::Unavailable))
            }
            // The command can never apply, and the range may now be served elsewhere.
            Ok(
                ProposalResult::Rejected(Rejection::Lease | Rejection::Members)
                | ProposalResult::Superseded,
            ) => Err(rejected(RangeErrorReason::NotLeaseHolder)),
            // The command can never apply, but a retry on this node may succeed.
            Ok(
                ProposalResult::Rejected(Rejection::LeaseIndex | Rejection::Merging)
                | ProposalResult::Overloaded,
            ) => Err(rejected(RangeErrorReason::Unavailable)),
            Err(_) if self.env.mutation(Mutant::UnknownTakenForRefused) => {
                Err(rejected(RangeErrorReason::NotLeaseHolder))
            }
            // The waiter was dropped without a result, and the entry may still commit. A refusal
            // would let the caller apply the command twice.
            Err(_) => Err(ProposeError::Unknown),
        }
    }
}

/// Builds the command for an evaluated batch, or the reason to refuse it.
fn batch_command(
    env: &Env,
    eval: &Eval,
    mut batch: WriteBatch,
    write_ts: Timestamp,
) -> Result<Command, RangeErrorReason> {
    // A key that no engine takes would stop every replica: it must not get into the log.
    let too_long = batch.ops.iter().any(|op| {
        keys::engine_key_len_max(op.key.len(), op.suffix.len()) > crate::engine::MAX_KEY_LEN
    });
    // The next lease may have served reads from the expiration on, and followers may have
    // served them below the minimum write timestamp. A write must invalidate neither.
    let too_late = write_ts >= eval.lease.expiration_ts()
        || env.clock.cover(write_ts.max(env.clock.latest_write())).is_err();
    let too_early = write_ts < eval.min_write_ts();
    // An evaluation that declared no write does not hold back the closed timestamp.
    let is_read = eval.min_write_ts() == Timestamp::ZERO;
    batch.pack();
    let has_followers = eval.descriptor.replicas.len() > 1;
    let is_unsynced = batch.is_expendable;
    let saves = has_followers || batch.bytes() > WHOLE_BYTES_MAX;
    let batch = match saves {
        true => Batch::copying(batch, has_followers),
        false => batch.into(),
    };
    let command = Command {
        lease_sequence: eval.lease.sequence,
        write_ts: write_ts.raw(),
        is_unsynced,
        kind: Some(CommandKind::Batch(batch)),
        ..Command::default()
    };
    match (too_long || is_read, too_late, too_early) {
        (true, ..) => Err(RangeErrorReason::Invalid),
        (_, true, _) => Err(RangeErrorReason::NotLeaseHolder),
        (.., true) => Err(RangeErrorReason::Unavailable),
        _ => Ok(command),
    }
}

/// Wakes the consensus loop on drop if inputs remain queued.
struct WakeGuard<'h>(&'h StoreHandle);

impl WakeGuard<'_> {
    fn has_inputs(&self) -> bool {
        self.0.inputs.capacity() < self.0.inputs.max_capacity()
    }
}

impl Drop for WakeGuard<'_> {
    fn drop(&mut self) {
        if self.has_inputs() {
            self.0.shared.wake.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_writes_pause_and_none_for_long() {
        let pauses = [500, 1 << 18, 1 << 30].map(|bytes| pause(bytes, 1 << 20));
        assert_eq!(pauses, [None, Some(Duration::from_millis(250)), Some(PAUSE_MAX)]);
    }
}
