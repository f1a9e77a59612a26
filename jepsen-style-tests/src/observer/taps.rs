//! Connects one process to the observer by wrapping its injected interfaces.

use std::sync::Arc;

use crate::world::SimTime;
use futures::future::BoxFuture;
use kv::clock::{Clock, Timestamp};
use kv::engine::{
    DiskSpace, Engine, EngineBatch, EngineError, EngineSnapshot, EngineStats, FileCheck,
    FileChoice, RecordLoss, RepeatableRead,
};
use kv::env::{Env, Event, RpcError, TaskScope, Transport};
use kv::ids::{NodeId, RangeId};
use kv::log::{GroupState, LogBatch, LogError, RaftLog};
use kv::range::state::RangeState;
use kv::rpc::{RaftMessage, RequestBody, ResponseBody, RpcRequest, RpcResponse};
use kv::store::StoreHandle;
use raft::eraftpb::Entry;

use super::model::Model;
use super::paths::Path;
use super::{
    Check, Observer, application, closed, durability, elections, evaluations, fault_free, leases,
    proposals, store_liveness, upgrades,
};

/// The observer's connection to one process.
#[derive(Clone)]
pub(crate) struct Tap {
    observer: Observer,
    node: NodeId,
    clock: Clock,
    engine: Arc<dyn Engine>,
}

/// An injected interface that reports its calls.
struct Tapped<T: ?Sized> {
    tap: Tap,
    inner: Arc<T>,
}

impl Tap {
    /// Replaces the interfaces of a process that is about to start by observed ones.
    pub(crate) fn attach(
        observer: &Observer,
        time: &SimTime,
        env: &mut Env,
        engine: &mut Arc<dyn Engine>,
        log: &mut Arc<dyn RaftLog>,
    ) -> Tap {
        let (node, clock) = (env.node_id, env.clock.clone());
        let tap = Tap { observer: observer.clone(), node, clock, engine: engine.clone() };
        observer.model().clocks.insert(node, time.clone());
        tap.check(|model| durability::restarted(model, node, &**log));
        env.tasks = tap.wrap(&env.tasks);
        env.transport = tap.wrap(&env.transport);
        *engine = tap.wrap(engine);
        *log = tap.wrap(log);
        tap
    }

    /// Checks the store's recovered state. Call this before any of its tasks runs.
    pub(crate) fn started(&self, store: &StoreHandle) {
        let ranges: Vec<RangeId> = store.descriptors().iter().map(|range| range.id()).collect();
        self.check(|model| durability::recovered(model, self.node, &self.stored(&ranges)));
        self.check(|model| model.upgrades.started(self.node, store.versions()));
    }

    fn wrap<T: ?Sized>(&self, inner: &Arc<T>) -> Arc<Tapped<T>> {
        Arc::new(Tapped { tap: self.clone(), inner: inner.clone() })
    }

    fn check(&self, check: impl FnOnce(&mut Model) -> Check) {
        self.observer.check(self.node, check);
    }

    /// The stored states of these ranges; none while a fault or a snapshot makes one unreadable.
    fn stored(&self, ranges: &[RangeId]) -> Vec<RangeState> {
        if ranges.is_empty() {
            return Vec::new();
        }
        let mut states = RangeState::load_all(&*self.engine.snapshot()).unwrap_or_default();
        states.retain(|state| ranges.contains(&state.descriptor.id()));
        states
    }

    fn check_stored(&self, model: &mut Model, ranges: &[RangeId], rule: &str) -> Check {
        self.stored(ranges)
            .iter()
            .try_for_each(|state| durability::check_stored(model, state, rule))
    }
}

impl kv::env::Observer for Tap {
    fn observe(&self, event: Event<'_>) {
        self.check(|model| dispatch(model, self.node, event));
    }
}

fn dispatch(model: &mut Model, node: NodeId, event: Event<'_>) -> Check {
    match event {
        Event::Opened { incarnation } => leases::opened(model, node, incarnation),
        Event::Applied { entry, state, is_accepted } => {
            if model.upgrades.applied(state.nodes())? {
                model.reach(node, Path::VersionCommitted);
            }
            application::applied(model, node, entry, state, is_accepted)
        }
        Event::Admitted(admission) => {
            leases::admitted(model, node, &admission)?;
            leases::check_clock(model, node)?;
            let below_write = admission.min_write_ts.prev().unwrap_or(Timestamp::MAX);
            let floor = admission.closed.min(below_write).raw();
            closed::check_holder(model, admission.range, admission.index, floor)
        }
        Event::Proposed(write) => {
            proposals::proposed(model, write);
            Ok(())
        }
        Event::Acknowledged(write) => proposals::acknowledged(model, write),
        Event::Refused(write) => proposals::refused(model, write),
        Event::ReadClosed { range, index, ts } => {
            if model.range(range)?.last().shape.lease().node_id != node.0 {
                model.reach(node, Path::FollowerRead);
            }
            closed::readable(model, range, index, ts.raw())
        }
        Event::Drained(range) => {
            let incarnation = model.process(node).incarnation;
            model.range(range)?.drained.insert(incarnation);
            Ok(())
        }
        Event::FellAsleep(range) => store_liveness::fell_asleep(model, node, range),
        Event::VersionActivated(version) => model.upgrades.activated(node, version.0),
        // The repair would otherwise hide the difference.
        Event::Differed(what) => Err(format!("CONSISTENCY-1: {what}")),
        Event::CopyDiffered(key) => {
            Err(format!("COPIES-2: {} is not what the log says", key.escape_ascii()))
        }
        Event::Refilled(_) => {
            model.reach(node, Path::Refilled);
            Ok(())
        }
        Event::Status(status) => {
            let (range, index) = (status.range, status.index);
            if let Some(end) = status.lease_end {
                leases::claimed(model, node, range, index, end.raw())?;
            }
            closed::readable(model, range, index, status.readable_through.raw())?;
            if status.lease_end.is_some() {
                closed::check_holder(model, range, index, status.closed.raw())?;
            }
            store_liveness::check_status(model, node, &status)?;
            durability::check_status(model, node, range)?;
            fault_free::check_status(model, node, &status)
        }
        Event::Upper(event) => {
            let event = event.downcast_ref().ok_or("an event has an unknown type")?;
            evaluations::observe(model, node, event)
        }
    }
}

#[warn(clippy::missing_trait_methods, reason = "a default would hide the wrapped method")]
impl TaskScope for Tapped<dyn TaskScope> {
    fn observer(&self) -> Option<&dyn kv::env::Observer> {
        Some(&self.tap)
    }

    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.inner.spawn(name, task);
    }

    fn spawn_urgent(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.inner.spawn_urgent(name, task);
    }

    fn spawn_blocking_loop(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.inner.spawn_blocking_loop(name, task);
    }

    fn enter(&self, call: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        self.inner.enter(call)
    }

    fn is_running(&self) -> bool {
        self.inner.is_running()
    }

    fn give_way(&self) -> BoxFuture<'static, ()> {
        self.inner.give_way()
    }

    fn pacer(&self) -> Option<&Arc<kv::env::Pacer>> {
        self.inner.pacer()
    }

    fn cpu_time_per_core(&self) -> std::time::Duration {
        self.inner.cpu_time_per_core()
    }

    fn is_saturated(&self) -> bool {
        self.inner.is_saturated()
    }

    fn hand_over(&self) {
        self.inner.hand_over();
    }

    fn preemption(&self) -> Option<BoxFuture<'static, ()>> {
        self.inner.preemption()
    }
}

#[warn(clippy::missing_trait_methods, reason = "a default would hide the wrapped method")]
impl Transport for Tapped<dyn Transport> {
    fn send_raft(&self, to: NodeId, messages: Vec<RaftMessage>) {
        let Tap { node, clock, .. } = &self.tap;
        self.tap.check(|model| {
            messages.iter().try_for_each(|message| elections::sent(model, *node, message, clock))
        });
        self.inner.send_raft(to, messages);
    }

    fn call(
        &self,
        to: NodeId,
        request: RpcRequest,
    ) -> BoxFuture<'static, Result<RpcResponse, RpcError>> {
        let (observer, node) = (self.tap.observer.clone(), self.tap.node);
        let path = match &request.body {
            Some(RequestBody::Report(report)) => match &*report.name {
                "sql.lock-notice" => Some(Path::LockNoticeAnswered),
                "sql.renewals" => Some(Path::RenewalShared),
                _ => None,
            },
            _ => None,
        };
        let call = self.inner.call(to, request);
        Box::pin(async move {
            let response = call.await?;
            if let Some(ResponseBody::Support(answer)) = &response.body {
                store_liveness::received(&mut observer.model(), node, to, *answer);
            }
            if let (Some(path), Some(ResponseBody::Payload(_))) = (path, &response.body) {
                observer.reach(to, path);
            }
            Ok(response)
        })
    }
}

#[warn(clippy::missing_trait_methods, reason = "a default would hide the wrapped method")]
impl Engine for Tapped<dyn Engine> {
    fn apply(&self, batch: EngineBatch) -> Result<(), EngineError> {
        let tap = &self.tap;
        let indexes = durability::applied_indexes(&batch);
        let required = upgrades::required_version(&batch);
        self.inner.apply(batch)?;
        tap.check(|model| {
            if required.is_some_and(|required| model.upgrades.write(tap.node, required)) {
                model.reach(tap.node, Path::VersionRequired);
            }
            durability::engine_written(model, tap.node, indexes);
            let reshaped = std::mem::take(&mut model.process(tap.node).reshaped);
            tap.check_stored(model, &reshaped, "DESCRIPTOR-1")
        });
        Ok(())
    }

    fn sync(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        let Tap { observer, node, .. } = &self.tap;
        let mut model = observer.model();
        let (step, delay) = (model.step, model.sync_delay);
        let written = model.process(*node).written.clone();
        let required = model.upgrades.written(*node);
        Box::pin(async move {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            self.inner.sync().await?;
            let mut model = observer.model();
            model.upgrades.synced(*node, required);
            let process = model.process(*node);
            if step >= process.durable_step {
                (process.durable, process.durable_step) = (written, step);
            }
            Ok(())
        })
    }

    fn load(&self, batch: EngineBatch, is_last: bool) -> Result<(), EngineError> {
        self.inner.load(batch, is_last)
    }

    fn is_congested(&self) -> bool {
        self.inner.is_congested()
    }

    fn write_rate(&self) -> Option<u64> {
        self.inner.write_rate()
    }

    fn progress(&self) -> u64 {
        self.inner.progress()
    }

    fn may_pause(&self) -> bool {
        self.inner.may_pause()
    }

    fn backlog(&self) -> Option<BoxFuture<'_, ()>> {
        self.inner.backlog()
    }

    fn snapshot(&self) -> Arc<dyn EngineSnapshot> {
        self.inner.snapshot()
    }

    fn stats(&self) -> EngineStats {
        self.inner.stats()
    }

    fn space(&self) -> Option<DiskSpace> {
        self.inner.space()
    }

    fn reclaim(&self, begins: bool) -> Result<bool, EngineError> {
        self.inner.reclaim(begins)
    }

    fn check_file(
        &self,
        choice: FileChoice,
        record: &mut RecordLoss<'_>,
    ) -> Result<Option<FileCheck>, EngineError> {
        self.inner.check_file(choice, record)
    }

    fn read_through(&self, read: &mut RepeatableRead<'_>) -> Result<(), EngineError> {
        self.inner.read_through(read)
    }
}

#[warn(clippy::missing_trait_methods, reason = "a default would hide the wrapped method")]
impl RaftLog for Tapped<dyn RaftLog> {
    fn append(&self, batch: LogBatch) -> Result<(), LogError> {
        let tap = &self.tap;
        tap.check(|model| {
            batch.groups.iter().try_for_each(|(range, write)| {
                if let Some((index, _)) = write.reset {
                    durability::check_reset(model, *range, index, &*self.inner)?;
                    tap.check_stored(model, &[*range], "STORE-SNAPSHOT-1")?;
                }
                durability::log_written(model, tap.node, *range, write)
            })
        });
        self.inner.append(batch)
    }

    fn flush(&self, sync: bool) -> BoxFuture<'_, Result<(), LogError>> {
        let step = self.tap.observer.model().step;
        Box::pin(async move {
            self.inner.flush(sync).await?;
            if sync {
                self.tap.check(|model| durability::log_synced(model, self.tap.node, step));
            }
            Ok(())
        })
    }

    fn write(&self, batch: LogBatch, sync: bool) -> BoxFuture<'_, Result<(), LogError>> {
        Box::pin(async move {
            self.append(batch)?;
            self.flush(sync).await
        })
    }

    fn purge(&self) -> Result<(), LogError> {
        self.inner.purge()
    }

    fn check(&self) -> Result<kv::log::LogCheck, LogError> {
        self.inner.check()
    }

    fn rewrite(&self) -> Result<(), LogError> {
        self.inner.rewrite()
    }

    fn groups(&self) -> Vec<RangeId> {
        self.inner.groups()
    }

    fn state(&self, range: RangeId) -> Result<Option<GroupState>, LogError> {
        self.inner.state(range)
    }

    fn entries(
        &self,
        range: RangeId,
        low: u64,
        high: u64,
        max_bytes: u64,
    ) -> Result<Vec<Entry>, LogError> {
        self.inner.entries(range, low, high, max_bytes)
    }

    fn term(&self, range: RangeId, index: u64) -> Result<u64, LogError> {
        self.inner.term(range, index)
    }

    fn is_in_the_way(&self, range: RangeId) -> bool {
        self.inner.is_in_the_way(range)
    }
}
