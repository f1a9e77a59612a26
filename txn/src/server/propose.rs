//! Proposes an evaluated batch and applies its in-memory effects.
//!
//! ```text
//!  evaluated ─▶ proposed with latches ─▶ committed ─▶ locks released, remnants set ─▶ response
//!                                            └──────▶ applied ─▶ latches released
//! ```
//!
//! - PROPOSE-1. The proposal owns the latches until the batch is applied here or definitely never
//!   will be, even if the request is cancelled, because later evaluations must see it. A request
//!   that passes them sees its versions there ([`super::provisional`]).
//! - PROPOSE-2. In-memory effects precede both the latch release and the response, so the locks of
//!   an acknowledged commit are free.
//! - PROPOSE-3. After an unknown outcome, only the effects that are safe in both cases are applied.
//!   The latches are kept while the batch may still apply ([`super::quarantine`]).

use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use kv::api::{
    BatchOp, Eval, ProposalCallbacks, ProposalOutcome, ProposeError, Urgency, WriteBatch,
};
use kv::clock::Timestamp;
use kv::ids::RangeId;
use kv::keys::Space;
use kv::mutant::Mutant;
use kv::range::bulk::Bulk;

use super::ServerState;
use super::column_cache::Unconfirmed;
use super::evaluation::{Effect, Effects};
use super::quarantine::quarantine_time;
use crate::api::{BatchRequest, RequestKind};
use crate::concurrency::{Guards, LatchGuard, ProposedCommit, Wake};

/// The latches and effects attached to a proposal.
struct PendingProposal {
    /// First, so that it is dropped before the latches.
    patched: Unconfirmed,
    /// See [`super::live_sizes::LiveSizes::note`].
    measured: Option<crate::api::Span>,
    inner: Arc<ServerState>,
    range: RangeId,
    /// Expiration of the lease under which the batch was evaluated.
    expiration: Timestamp,
    /// Also dropped before the latches (STOCK-4).
    effects: Effects,
    guards: Guards,
    /// Watchers of the written keys.
    watchers: Vec<Wake>,
    /// The batch writes intents.
    has_intents: bool,
    urgency: Urgency,
    /// The term of its predecessors, if it is a dependent (SERVER-PROVISIONAL-4).
    required_term: Option<u64>,
    /// See [`ProposalCallbacks::has_successors`].
    has_successors: bool,
}

/// Returns the urgency of a batch's proposal. A gateway sends intents, the staging record and
/// resolutions to all their ranges at once.
pub(super) fn urgency_of(request: &BatchRequest) -> Urgency {
    match request.requests.last().and_then(|last| last.kind.as_ref()) {
        Some(RequestKind::Put(_) | RequestKind::Stage(_) | RequestKind::Resolve(_)) => {
            Urgency::Grouped
        }
        Some(RequestKind::CollectTxn(_)) => Urgency::Background,
        _ => Urgency::Immediate,
    }
}

fn refills_stock(effects: &[Effect]) -> bool {
    effects.iter().any(|effect| matches!(effect, Effect::Restock(..)))
}

impl PendingProposal {
    /// Returns the commit to release early. The latches of a batch's keys come first.
    fn commit(&self) -> Option<&ProposedCommit> {
        self.guards.first()?.commit()
    }
}

impl ProposalCallbacks for PendingProposal {
    fn urgency(&self) -> Urgency {
        self.urgency
    }

    fn required_term(&self) -> Option<u64> {
        self.required_term
    }

    fn appended(&mut self, term: u64) {
        if let Some(keys) = self.guards.first() {
            let sees_locks = self.inner.part_appended(keys, self.range, term);
            // The holders of those locks often await the refill, and so cannot share its sync.
            self.has_successors = sees_locks && !refills_stock(&self.effects);
        }
    }

    fn has_successors(&self) -> bool {
        self.has_successors
    }

    fn is_contended(&self) -> bool {
        self.required_term.is_some()
            || self.commit().is_some_and(|it| self.inner.holds_up_waiters(it))
    }

    fn certain(&mut self) {
        self.inner.apply(std::mem::take(&mut self.effects));
        if let Some(commit) = self.commit() {
            self.inner.unlock_written(commit);
        }
        if self.inner.env.mutation(Mutant::LatchesOffAtCommit) {
            self.guards.clear();
        }
    }

    fn settled(mut self: Box<Self>, outcome: ProposalOutcome) {
        self.patched.settle(outcome == ProposalOutcome::Applied);
        if let Some(span) = self.measured.take().filter(|_| outcome != ProposalOutcome::Applied) {
            self.inner.sizes.forget(&span.start, &span.end);
        }
        // The range must not count as intent-free on the strength of a scan that ran while this
        // batch was in flight (INTENTS-1).
        if self.has_intents && !self.inner.env.mutation(Mutant::IntentsUnderWay) {
            self.inner.intents.note(self.range, outcome == ProposalOutcome::Unknown);
        }
        match outcome {
            ProposalOutcome::Applied => {
                self.certain();
                // Release the latches first, because the watchers read immediately.
                self.guards.clear();
                self.watchers.iter().for_each(|watcher| watcher.notify_one());
            }
            ProposalOutcome::Never => {}
            ProposalOutcome::Unknown if self.inner.env.mutation(Mutant::LatchesOffWhenUnknown) => {}
            ProposalOutcome::Unknown => {
                // The batch may still apply. Releasing its latches would let a request evaluate
                // without seeing it (PROPOSE-3).
                self.inner.assume_applied(std::mem::take(&mut self.effects));
                let guards = std::mem::take(&mut self.guards);
                self.inner.quarantine(self.range, self.expiration, guards.into_vec());
            }
        }
    }
}

impl ServerState {
    /// Proposes a batch of no transaction, holding its latches until it is settled.
    pub(super) fn propose(
        self: &Arc<Self>,
        eval: Eval,
        (batch, batch_ts): (WriteBatch, Timestamp),
        guards: Vec<LatchGuard>,
    ) -> BoxFuture<'static, Result<(), ProposeError>> {
        let order = (Urgency::Immediate, None);
        let callbacks = self.callbacks(&eval, &batch, order, Effects::new(), guards.into());
        self.ranges.propose(eval, batch, batch_ts, callbacks)
    }

    /// Invalidates the caches for a batch that is about to be proposed, and returns its callbacks.
    pub(super) fn callbacks(
        self: &Arc<Self>,
        eval: &Eval,
        batch: &WriteBatch,
        (urgency, required_term): (Urgency, Option<u64>),
        effects: Effects,
        guards: Guards,
    ) -> Box<dyn ProposalCallbacks> {
        let range = eval.descriptor.id();
        let is_written = |op: &&BatchOp| {
            op.value.is_some() && [Space::Data as u32, Space::Lock as u32].contains(&op.space)
        };
        // Invalidate the caches before proposing, while the latches still exclude readers. If the
        // proposal fails, that costs only a cache miss.
        if !self.env.mutation(Mutant::DeadSpansStay) {
            self.dead.revive(batch.ops.iter().filter(is_written).map(|op| &op.key));
        }
        if !self.env.mutation(Mutant::NewestVersionForgotten) {
            self.newest.note(range, batch);
        }
        self.forget_versions(batch);
        self.recent.note(range, batch);
        let is_missed = self.env.mutation(Mutant::ChunkSurvivesWrite);
        let patched = self.columns.patch(if is_missed { &[] } else { &batch.ops });
        let is_committed = |op: &&BatchOp| op.space == Space::Data as u32;
        let mut watchers =
            self.watchers.of(batch.ops.iter().filter(is_committed).map(|op| &op.key));
        for op in &batch.ops {
            let Some(end) = op.span_end() else { continue };
            if !self.env.mutation(Mutant::ChunkSurvivesRangeTombstone) {
                self.columns.invalidate_span(&op.key, &end);
            }
            watchers.extend(self.watchers.within(&op.key, &end));
        }
        if let Some(bulk @ Bulk::Ingest(_)) = &batch.bulk {
            let (start, end) = bulk.span();
            self.dead.forget(start, end);
            if !self.env.mutation(Mutant::ChunkSurvivesRun) {
                self.columns.invalidate_span(start, end);
            }
            watchers.extend(self.watchers.within(start, end));
        }
        let expiration = eval.lease.expiration_ts();
        let is_intent = |op: &BatchOp| op.value.is_some() && op.space == Space::Lock as u32;
        let has_intents = batch.ops.iter().any(is_intent);
        if has_intents {
            self.intents.note(range, false);
        }
        let inner = self.clone();
        let hanging = PendingProposal {
            patched,
            measured: self.sizes.note(batch),
            inner,
            range,
            expiration,
            effects,
            guards,
            watchers,
            has_intents,
            urgency,
            required_term,
            has_successors: false,
        };
        Box::new(hanging)
    }

    /// Applies the in-memory effects of a successful batch.
    pub(super) fn apply(&self, effects: Effects) {
        for effect in effects {
            match effect {
                Effect::Refuse { anchor, id, ts } => self.remnants.refuse(&anchor, &id, ts),
                Effect::Committed { anchor, id, ts, min_ts } => {
                    self.remnants.committed(&anchor, &id, ts, min_ts);
                }
                Effect::Restock(stock, refill) => self.stocks.insert(stock, refill),
                Effect::Finished { id, finished } => self.finished.learn(&id, &finished),
                Effect::Release { id, keys } => {
                    self.ended.add(&id);
                    keys.iter().for_each(|key| self.locks.release(key, &id));
                }
                Effect::Replicated { id, key } => self.locks.replicated(&key, &id),
                Effect::Unreplicated { id, key } => self.locks.unreplicate(&key, &id),
                Effect::Spilled { id, key } => self.locks.spill(&key, &id),
                Effect::Replaced { id, keys } => {
                    keys.iter().for_each(|key| self.locks.unpin(key, &id))
                }
                Effect::IntentUndone { id, key } => self.locks.forget_intent(&key, &id),
                Effect::RollBack { id, keys, numbers, keeps_numbers } => {
                    if !keeps_numbers {
                        self.ended.add_numbers(&id, numbers);
                    }
                    keys.iter().for_each(|key| self.locks.roll_back(key, &id, numbers));
                }
            }
        }
    }

    /// After an unknown outcome, applies the restrictions needed in case the batch takes effect.
    fn assume_applied(&self, effects: Effects) {
        for effect in effects {
            match effect {
                Effect::Refuse { anchor, id, ts } => self.remnants.refuse(&anchor, &id, ts),
                Effect::Committed { anchor, id, ts, min_ts } => {
                    // The commit is unconfirmed, so the remnant must not claim it. It only keeps a
                    // second delivery from committing again.
                    self.remnants.refuse(&anchor, &id, ts.max(min_ts));
                }
                Effect::Replicated { id, key } => self.locks.replicated(&key, &id),
                // These effects lift restrictions, which is unsafe if the batch never applies.
                Effect::Release { .. }
                | Effect::Spilled { .. }
                | Effect::Replaced { .. }
                | Effect::IntentUndone { .. }
                | Effect::RollBack { .. }
                | Effect::Unreplicated { .. }
                | Effect::Restock(..)
                | Effect::Finished { .. } => {}
            }
        }
    }

    fn quarantine(
        self: &Arc<Self>,
        range: RangeId,
        expiration: Timestamp,
        guards: Vec<LatchGuard>,
    ) {
        let number = self.quarantine.keep(range, guards);
        let now = self.env.clock.now();
        let left_ms = expiration.wall_ms().saturating_sub(now.wall_ms());
        let inner = self.clone();
        // Create the timer inside the task, since this thread may have no runtime.
        let release = async move {
            inner.env.clock.sleep(quarantine_time(left_ms)).await;
            inner.quarantine.release(range, number);
        };
        self.env.tasks.spawn("release-quarantine", release.boxed());
    }
}
