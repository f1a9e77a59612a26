//! Writes committed entries to the engine, emits events and answers proposers.
//!
//! A turn of the consensus loop applies small commits itself ([`dispatch`]). The *apply loop* applies
//! all other entries. It also stages and installs snapshots, interleaving their batches with entries.

pub(crate) mod dispatch;
mod snapshots;
mod subsumed;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{Either, OptionFuture, pending, select};
use raft::eraftpb::Entry;
use smallvec::SmallVec;
use tokio::sync::Mutex;
use tokio::sync::mpsc::Receiver;

use crate::api::{RangeEvent, RangeObserver};
use crate::engine::{Engine, EngineBatch, EngineError, EngineOp};
use crate::env::{Env, Event};
use crate::ids::{NodeId, RangeId, StoreId};
use crate::keys::Space;
use crate::mutant::Mutant;
use crate::range::command::{Command, LeaseReplaced};
use crate::range::lease::Holder;
use crate::range::state::RangeState;
use crate::store::proposal::{ProposalResult, Waiter};
use crate::store::removal::PendingRemovals;
use crate::store::shared::{Answer, SharedRef, Staged, StopOnPanic};
use crate::store::snapshot::install::{self, Install};
use crate::store::snapshot::{Stage, Staging};
use crate::store::{copies, merge_tombstone};

/// Tasks that go into the engine together.
const TASKS_PER_BATCH_MAX: usize = 64;
/// Byte threshold that ends an engine batch, bounding the wait of its proposers.
const BYTES_PER_BATCH_MAX: usize = 256 << 10;
/// How often an idle loop checks on a paused installation or a large stream.
const POLL: Duration = Duration::from_millis(100);

/// Work from the core, executed in order.
pub enum Work {
    /// Apply committed entries.
    Apply(ApplyTask),
    /// Installs a snapshot. The group sends no other work until it completes.
    Install(Box<Staged>),
    /// Deletes a range's staged snapshot, which was declined.
    Discard(RangeId),
    /// Deletes the data of a removed replica whose log is already deleted.
    Remove(RangeId),
    /// Deletes the installation record after the log has been reset.
    Forget(RangeId),
}

/// Committed entries of one range, with their waiters.
pub struct ApplyTask {
    /// The range.
    pub range: RangeId,
    /// The entries in log order, with the waiters of local proposals.
    pub entries: Vec<(Entry, Option<Waiter>)>,
    /// Bytes charged to the apply budget.
    pub bytes: usize,
}

impl Work {
    /// Acknowledges the batches that are certain to apply, because they have to wait (CORE-5).
    pub fn acknowledge(&mut self) {
        let Work::Apply(task) = self else { return };
        task.entries.iter_mut().filter_map(|(_, it)| it.as_mut()).for_each(Waiter::committed);
    }
}

/// The applied state of a store.
pub struct Applier {
    pub(crate) env: Env,
    pub(crate) store: StoreId,
    pub(crate) holder: Holder,
    pub(crate) engine: Arc<dyn Engine>,
    /// The applied state of each local replica.
    pub states: BTreeMap<RangeId, RangeState>,
    pub(crate) shared: SharedRef,
    pub(crate) observer: Arc<dyn RangeObserver>,
    /// The snapshots being received, until they are installed or discarded.
    pub(crate) staging: BTreeMap<RangeId, Staging>,
    /// The snapshots being installed, with the store's count of losses when each began. The last
    /// one runs first.
    pub(crate) installing: Vec<(Install, Answer, u64)>,
    /// Removed replicas whose data awaits deletion.
    pub(crate) remains: PendingRemovals,
    /// Subsumed ranges, whose remaining entries are skipped.
    pub(crate) gone: BTreeSet<RangeId>,
}

/// The applier, which the turns share with the apply loop.
struct ApplierLock {
    applier: Mutex<Applier>,
    /// The work items that the apply loop has been sent and has not finished.
    unfinished: AtomicUsize,
}

/// The loop's next action.
enum Next {
    Work(Work),
    Stage(Stage),
    /// One batch of an installation or removal.
    Portion,
    Over,
}

/// Changes written in one engine batch.
#[derive(Default)]
struct Pass {
    batch: EngineBatch,
    /// Ranges whose applied state is written with the batch. Some may be listed twice.
    touched: SmallVec<[RangeId; 4]>,
}

/// Effects to deliver once a task's batch is in the engine.
struct Done {
    range: RangeId,
    bytes: usize,
    events: Vec<RangeEvent>,
    created: Vec<RangeId>,
    reports: Vec<RangeId>,
    truncate: Option<u64>,
    answers: SmallVec<[(Waiter, ProposalResult); 4]>,
    /// Subsumed ranges.
    ended: Vec<subsumed::SubsumedReplica>,
    /// It has a new leader's first entry.
    begins_term: bool,
}

/// The effects of the tasks of a [`Pass`], in order.
type AllDone = SmallVec<[Done; 1]>;

impl ApplierLock {
    /// Runs the apply loop until the store fails or the consensus loop ends.
    async fn run(self: Arc<Self>, mut tasks: Receiver<Work>, mut stages: Receiver<Stage>) {
        let mut was_work = false;
        let mut portion_at = Duration::ZERO;
        loop {
            let next = self.next((&mut tasks, &mut stages), was_work, portion_at).await;
            let mut applier = self.applier.lock().await;
            // A failure is recorded before the lock is free, so no turn uses a half-applied state.
            let stop = StopOnPanic { shared: applier.shared.clone(), what: "apply" };
            if matches!(next, Next::Portion) {
                portion_at = applier.env.clock.monotonic();
            }
            was_work = matches!(next, Next::Work(_));
            if let Some(backlog) = applier.engine.backlog() {
                backlog.await;
            }
            let done = match next {
                Next::Work(first) => applier.take(first, &mut tasks).await,
                Next::Stage(stage) => applier.stage(stage).map(|()| 0),
                Next::Portion => applier.chunk().map(|()| 0),
                Next::Over => return,
            };
            match done {
                Ok(count) => self.unfinished.fetch_sub(count, Ordering::Release),
                Err(error) => return stop.shared.fail((&error).into()),
            };
            // Yield during long background work.
            let pause = applier.has_batches().then(|| applier.env.tasks.give_way());
            drop(applier);
            OptionFuture::from(pause).await;
        }
    }

    /// Picks the next action. Entries and snapshot work alternate, so that neither starves.
    async fn next(
        &self,
        (tasks, stages): (&mut Receiver<Work>, &mut Receiver<Stage>),
        was_work: bool,
        portion_at: Duration,
    ) -> Next {
        loop {
            let applier = self.applier.lock().await;
            let is_portion_due = applier.is_portion_due(portion_at);
            if was_work || is_portion_due && tasks.is_empty() && !tasks.is_closed() {
                match stages.try_recv() {
                    Ok(stage) => return Next::Stage(stage),
                    Err(_) if is_portion_due => return Next::Portion,
                    Err(_) => {}
                }
            }
            let is_timed = applier.has_batches() || applier.staging.values().any(Staging::is_large);
            let poll = if is_timed { applier.env.clock.sleep(POLL) } else { pending().boxed() };
            drop(applier);
            // A queue closes when the consensus loop ends, or all handles are dropped.
            let work = pin!(tasks.recv().map(|work| work.map_or(Next::Over, Next::Work)));
            let stage = pin!(stages.recv().map(|stage| stage.map_or(Next::Over, Next::Stage)));
            if let Either::Left((next, _)) = select(select(work, stage), poll).await {
                return next.factor_first().0;
            }
        }
    }
}

impl Applier {
    /// Processes queued work, combining entries into one engine batch. Returns the number of items.
    async fn take(
        &mut self,
        first: Work,
        queue: &mut Receiver<Work>,
    ) -> Result<usize, EngineError> {
        let mut next = Some(first);
        let mut tasks = Vec::new();
        let mut bytes = 0;
        while let Some(Work::Apply(task)) = next {
            bytes += task.bytes;
            tasks.push(task);
            let is_full = tasks.len() >= TASKS_PER_BATCH_MAX || bytes >= BYTES_PER_BATCH_MAX;
            next = if is_full { None } else { queue.try_recv().ok() };
        }
        let count = tasks.len() + usize::from(next.is_some());
        if !tasks.is_empty() {
            let mut done = self.apply(tasks)?;
            self.env.preemption().await;
            // Deliver all events before publishing any range. Otherwise a request could be served
            // under a new lease before the timestamp cache covers the old one (KV-STORE-2).
            for task in done.iter_mut().filter(|task| !task.events.is_empty()) {
                self.deliver_events(task);
                self.env.preemption().await;
            }
            self.publish(done);
        }
        next.map_or(Ok(()), |order| self.work(order)).map(|()| count)
    }

    /// Applies tasks in one engine batch, and answers their proposers.
    fn apply_now(&mut self, tasks: impl IntoIterator<Item = ApplyTask>) -> Result<(), EngineError> {
        let done = self.apply(tasks)?;
        done.iter().for_each(|task| self.deliver_events(task));
        self.publish(done);
        Ok(())
    }

    /// Executes one work item.
    pub fn work(&mut self, work: Work) -> Result<(), EngineError> {
        match work {
            Work::Apply(task) => self.apply_now([task]),
            Work::Install(staged) => self.install(*staged),
            Work::Discard(range) => self.discard(range),
            Work::Forget(range) => install::forget(&*self.engine, range),
            Work::Remove(range) => {
                // Unpublish the replica before deleting its data.
                self.shared.hide(range);
                if let Some(state) = self.states.remove(&range) {
                    let bytes = state.applied.size.total();
                    self.shared.removed.fetch_add(bytes, Ordering::Relaxed);
                    self.remains.add(state);
                }
                self.gone.remove(&range);
                merge_tombstone::forget(&*self.engine, range)
            }
        }
    }

    /// Applies tasks of any ranges in one engine batch and returns their effects.
    fn apply(
        &mut self,
        tasks: impl IntoIterator<Item = ApplyTask>,
    ) -> Result<AllDone, EngineError> {
        let mut pass = Pass::default();
        let mut done = AllDone::new();
        for task in tasks {
            match self.gone.contains(&task.range) {
                true => self.skip(task.bytes),
                false => done.push(self.apply_task(task, &mut pass)?),
            }
        }
        self.write(&mut pass)?;
        Ok(done)
    }

    /// Writes the accumulated batch with the applied states.
    fn write(&mut self, pass: &mut Pass) -> Result<(), EngineError> {
        let Pass { mut batch, mut touched } = std::mem::take(pass);
        touched.sort_unstable();
        touched.dedup();
        copies::fill(&self.env, &*self.engine, &self.shared, &mut batch)?;
        // The applied index goes into the same batch as the changes, so that a crash replays each
        // entry exactly once.
        for range in touched {
            self.states[&range].save_applied(&mut batch);
        }
        let flips = self.env.mutation(Mutant::ValuesFlipped) && self.env.node_id == NodeId(2);
        if flips && self.env.rng.below(20) == 0 {
            batch = flipped(batch.into_ops(&*self.engine)?);
        }
        self.engine.apply(batch)
    }

    fn apply_task(&mut self, task: ApplyTask, pass: &mut Pass) -> Result<Done, EngineError> {
        let range = task.range;
        if !self.states.contains_key(&range) {
            return Err(EngineError::Corrupt(format!("committed entries of unknown {range}")));
        }
        pass.touched.push(range);
        let mut done = Done {
            range,
            bytes: task.bytes,
            events: Vec::new(),
            created: Vec::new(),
            reports: Vec::new(),
            truncate: None,
            answers: SmallVec::new(),
            ended: Vec::new(),
            begins_term: task.entries.iter().any(|(entry, _)| entry.data.is_empty()),
        };
        let mut created = Vec::new();
        for (entry, mut waiter) in task.entries {
            // The engine cannot ingest a change run that other changes of its batch overlap.
            let is_apart = pass.batch.has_change_run()
                || entry.data.len() >= BYTES_PER_BATCH_MAX && !pass.batch.ops().is_empty();
            if is_apart || pass.batch.copied_bytes() >= copies::COPIED_BYTES_MAX {
                self.write(pass)?;
                pass.touched.push(range);
            }
            let state = self.states.get_mut(&range).expect("it was just there");
            let before = state.applied.size.versions();
            let command = waiter.as_mut().and_then(|waiter| waiter.command.take()).map(|it| *it);
            let mutation = |bug| self.env.mutation(bug);
            let outcome = state.apply_known(&entry, command, &mut pass.batch, &mutation)?;
            let is_accepted = outcome.is_ok();
            self.env.observe(|| Event::Applied { entry: &entry, state, is_accepted });
            let gone = before.saturating_sub(state.applied.size.versions());
            if let Some(waiter) = waiter {
                let result = match &outcome {
                    Ok(effects) => ProposalResult::Applied(effects.value),
                    Err(rejection) if waiter.is_certain => {
                        // Its proposer or its dependents may have relied on its success (CORE-5),
                        // and other logs have the entry.
                        let what = format!("{range} rejected an acknowledged write: {rejection:?}");
                        return Err(EngineError::Corrupt(what));
                    }
                    Err(rejection) => ProposalResult::Rejected(*rejection),
                };
                // A batch is certain only under the lease that its proposer holds (MACHINE-2).
                let is_held = state.lease.as_ref().is_some_and(|it| it.is_held_by(self.holder));
                debug_assert!(!waiter.is_certain || is_held || self.env.mutant.is_some());
                done.answers.push((waiter, result));
            }
            let Ok(effects) = outcome else { continue };
            if effects.is_compared {
                // Take the snapshot at exactly this entry.
                self.write(pass)?;
                pass.touched.push(range);
                let view = self.engine.snapshot();
                let now = self.env.clock.monotonic();
                self.shared.views().keep(range, entry.index, view, now);
                continue;
            }
            if let Some(taken) = effects.taken {
                let (ended, event) = self.take_keys(range, *taken, pass)?;
                done.ended.push(ended);
                done.events.extend(event);
                done.reports.push(range);
                continue;
            }
            // A split or a recount shrinks the range but deletes nothing.
            if gone > 0 && Command::is_batch(&entry.data) {
                self.shared.removed.fetch_add(gone, Ordering::Relaxed);
            }
            if effects.is_span_cleared {
                self.shared.cleared.fetch_add(gone, Ordering::Relaxed);
            }
            done.truncate = done.truncate.max(effects.truncate);
            if effects.members {
                done.reports.push(range);
            }
            if let Some(replaced) = effects.lease
                && let Some(event) = lease_event(self.holder, state, replaced)
            {
                if matches!(event, RangeEvent::LeaseAcquired { .. }) {
                    done.reports.push(range);
                }
                done.events.push(event);
            }
            if let Some(right) = effects.created {
                let sides = (state.descriptor.clone(), right.descriptor.clone());
                done.reports.extend([range, sides.1.id()]);
                done.events.push(RangeEvent::Split { left: sides.0, right: sides.1 });
                created.push(*right);
            }
        }
        for right in created {
            done.created.push(right.descriptor.id());
            self.states.insert(right.descriptor.id(), right);
        }
        Ok(done)
    }

    /// Delivers the events of an applied task to the observer.
    fn deliver_events(&self, done: &Done) {
        if let Some(state) = self.states.get(&done.range)
            && self.env.mutation(Mutant::ServedBeforeTold)
        {
            self.shared.publish(state, |_, _| {});
        }
        for event in &done.events {
            match event {
                RangeEvent::LeaseAcquired { lease, .. } => {
                    let range = done.range;
                    tracing::debug!(%range, sequence = lease.sequence, "this node has the lease");
                    // A transferred lease starts by another node's clock. If it is too far ahead,
                    // serving waits.
                    let _ = self.env.clock.update(lease.start_ts());
                }
                RangeEvent::LeaseLost { .. } => {
                    tracing::debug!(range = %done.range, "this node had the lease");
                }
                RangeEvent::Split { .. }
                | RangeEvent::Merged { .. }
                | RangeEvent::Installed { .. } => {}
            }
            self.observer.on_event(event);
        }
    }

    /// Publishes each range of a pass once, then answers the proposers.
    ///
    /// `self.states` holds the result of the whole pass, so the caller must first deliver the
    /// events of every task in it (KV-STORE-2).
    fn publish(&self, pass: AllDone) {
        for done in &pass {
            // The right sides of splits go first, so that every key has a published range.
            for id in &done.created {
                self.shared.publish(&self.states[id], |notices, state| {
                    notices.created.insert(*id, (done.range, state.clone()));
                });
            }
        }
        let mut by_range: SmallVec<[&Done; 4]> = pass.iter().collect();
        by_range.sort_by_key(|done| done.range);
        for tasks in by_range.chunk_by(|a, b| a.range == b.range) {
            let range = tasks[0].range;
            match self.states.get(&range) {
                Some(state) => self.shared.publish(state, |notices, state| {
                    for done in tasks {
                        notices.applied(range, state, done.bytes, done.truncate);
                    }
                }),
                // The range was merged into its neighbour in this pass.
                None => tasks.iter().for_each(|done| self.skip(done.bytes)),
            }
        }
        drop(by_range);
        pass.into_iter().for_each(|done| self.complete(done));
    }

    /// Answers the proposers of a published task and wakes the loops that depend on it.
    fn complete(&self, done: Done) {
        // The core must react at once to a split, a membership change, a lease or a new term.
        let is_awaited = !done.reports.is_empty() || !done.events.is_empty() || done.begins_term;
        subsumed::notify_subsumed(&self.shared, done.ended);
        let begins = |event: &RangeEvent| matches!(event, RangeEvent::LeaseAcquired { .. });
        let state = self.states.get(&done.range);
        // The previous leaseholder may have left a merge unfinished, and frozen keys are
        // unavailable until it ends (STORE-MERGES-1).
        if done.events.iter().any(begins) && state.is_some_and(|s| s.applied.merging.is_some()) {
            self.shared.merge_due.notify_one();
        }
        // A proposer that hears of its application can read its writes.
        let shown = || self.shared.published(done.range).map(|it| it.applied_index);
        debug_assert!(done.answers.is_empty() || shown() == state.map(|it| it.applied.index));
        // Answer first: proposers are waiting, while the core's work is rarely urgent.
        for (waiter, result) in done.answers {
            waiter.settle(result);
        }
        match is_awaited {
            true => self.shared.wake.notify_one(),
            false => self.shared.wake_for_room(),
        }
        done.reports.into_iter().for_each(|range| self.shared.report(range));
    }
}

/// A deliberate bug: corrupts written values.
fn flipped(ops: Vec<EngineOp>) -> EngineBatch {
    let mut flipped = EngineBatch::default();
    for op in ops {
        match op {
            EngineOp::Put(key, value) if key.first() == Some(&(Space::Data as u8)) => {
                let mut value = value.to_vec();
                value.iter_mut().next_back().into_iter().for_each(|byte| *byte ^= 1);
                flipped.put(key, value.into());
            }
            EngineOp::Put(key, value) => flipped.put(key, value),
            EngineOp::Delete(key) => flipped.delete(key),
        }
    }
    flipped
}

/// Returns the local event for a lease change, if any.
fn lease_event(holder: Holder, state: &RangeState, replaced: LeaseReplaced) -> Option<RangeEvent> {
    let lease = state.lease.clone().expect("a lease was just applied");
    let is_ours = lease.is_held_by(holder);
    let previous = replaced.previous;
    let is_extension = previous.as_ref().is_some_and(|p| p.sequence == lease.sequence);
    let previous_start = previous.as_ref().unwrap_or(&lease).start_ts();
    let previous_holder = previous.as_ref().map_or(0, |previous| previous.incarnation);
    let was_ours = previous.is_some_and(|previous| previous.is_held_by(holder));
    let descriptor = state.descriptor.clone();
    match is_ours {
        // An extension continues the same sequence, so the in-memory state is still complete.
        true if !is_extension => {
            let summary = replaced.summary;
            Some(RangeEvent::LeaseAcquired {
                descriptor,
                lease,
                summary,
                previous_start,
                previous_holder,
            })
        }
        false if was_ours => Some(RangeEvent::LeaseLost { descriptor }),
        _ => None,
    }
}
