//! Scripted three-node tests of elections, leases, proposals and splits, in `kv/testdata/store`.
//! `UPDATE_GOLDENFILES=1` updates their output.
//!
//! The stores are real, but this module replaces their loops so that scripts control timing.
//! Messages arrive within the same tick unless a node is partitioned.

mod consistency;
mod follower_read;
mod members;
mod merges;
mod quiesce;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::error::Error;
use std::fmt::Write as _;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use goldenscript::Command as Line;
use kv::api::{
    Access, Eval, LeaseTransferState, ProposeError, RangeEvent, RangeObserver, Ranges, ReadSummary,
    WriteBatch,
};
use kv::clock::{Clock, TimeSource, Timestamp};
use kv::engine::Engine;
use kv::env::{Env, RpcError, TaskScope, Transport};
use kv::ids::{NodeId, RangeId};
use kv::keys::{Space, decode_engine_key, engine_span};
use kv::log::RaftLog;
use kv::mutant::Mutant;
use kv::range::bootstrap::{FIRST_DATA_RANGE, StoreIdent, bootstrap};
use kv::range::command::{Command, CommandKind, Split};
use kv::range::descriptor::RangeDescriptor;
use kv::range::members::ReplicaTarget;
use kv::range::state::RangeState;
use kv::rpc::{Descriptors, RaftMessage, RequestBody, ResponseBody, RpcRequest, RpcResponse};
use kv::store::internals::{
    Applier, ClosedTsSender, Core, Effects, FailStopEngine, Input, OutgoingSnapshot, Proposal,
    ProposalResult, SnapshotRequest, Stage, Waiter, Work, Write, notify_synced,
};
use kv::store::{Store, StoreConfig, StoreHandle};
use kv_sim::disk::SimDisk;
use kv_sim::engine::SimEngine;
use kv_sim::log::SimLog;
use kv_sim::rng::Seeded;
use raft::eraftpb::MessageType;
use tokio::sync::{mpsc, oneshot};

use crate::common::{assert_finds, each_file};

type Answer<T> = Result<T, Box<dyn Error>>;

const TICK_MS: u64 = 100;
const BEGIN_MS: u64 = 1_800_000_000_000;

/// The time of all nodes, in milliseconds since the beginning.
struct Time(Arc<AtomicU64>, AtomicBool);

impl Time {
    /// Enables timers. Sleeps started before this call never complete.
    fn pass(&self) {
        self.1.store(true, Ordering::Relaxed);
    }
}

impl TimeSource for Time {
    fn wall_ms(&self) -> u64 {
        BEGIN_MS + self.0.load(Ordering::Relaxed)
    }
    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed))
    }
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        if !self.1.load(Ordering::Relaxed) {
            return Box::pin(std::future::pending());
        }
        let (time, end) = (self.0.clone(), self.monotonic() + duration);
        Box::pin(std::future::poll_fn(move |_| {
            let now = Duration::from_millis(time.load(Ordering::Relaxed));
            if now < end { Poll::Pending } else { Poll::Ready(()) }
        }))
    }
}

/// The nodes that run and are not cut off.
type Running = Arc<Mutex<BTreeMap<NodeId, StoreHandle>>>;

/// A test transport. The script delivers Raft messages, and RPCs are answered directly.
struct Reachable(NodeId, Running, Muted);

/// The node whose grants of support are lost on their way back.
type Muted = Arc<Mutex<Option<NodeId>>>;

impl Transport for Reachable {
    fn send_raft(&self, _: NodeId, _: Vec<RaftMessage>) {}
    fn call(
        &self,
        node: NodeId,
        request: RpcRequest,
    ) -> BoxFuture<'static, Result<RpcResponse, RpcError>> {
        let reachable = self.1.lock().unwrap();
        let asked = reachable.get(&node).filter(|_| reachable.contains_key(&self.0)).cloned();
        drop(reachable);
        let answer = match (asked, request.body) {
            (Some(handle), Some(RequestBody::LeaseOffer(range))) => {
                handle.answer_lease_offer(RangeId(range)).map(ResponseBody::LeaseTaker)
            }
            (Some(handle), Some(RequestBody::Support(request))) => {
                let answer = handle.support(self.0, request);
                if *self.2.lock().unwrap() == Some(node) {
                    return Box::pin(std::future::pending());
                }
                answer.map(ResponseBody::Support)
            }
            (Some(handle), Some(RequestBody::Digest(request))) => {
                return Box::pin(async move {
                    let answer = handle.digest(request).await.map(ResponseBody::Digest);
                    Ok(RpcResponse { body: Some(answer.unwrap_or_else(ResponseBody::Refused)) })
                });
            }
            (Some(handle), Some(RequestBody::MakeDurable(range))) => {
                return Box::pin(async move {
                    let answer = handle.make_durable(RangeId(range)).await;
                    let body = answer.map_or_else(ResponseBody::Refused, ResponseBody::Durable);
                    Ok(RpcResponse { body: Some(body) })
                });
            }
            (Some(handle), Some(RequestBody::Differs(mismatch))) => {
                handle.differs(&mismatch);
                Ok(ResponseBody::Descriptors(Descriptors::default()))
            }
            (Some(handle), Some(RequestBody::Closed(news))) => handle
                .receive_closed_timestamps(self.0, news)
                .map(|()| ResponseBody::Descriptors(Descriptors::default())),
            _ => return Box::pin(std::future::ready(Err(RpcError::NotSent))),
        };
        let body = Some(answer.unwrap_or_else(ResponseBody::Refused));
        Box::pin(std::future::ready(Ok(RpcResponse { body })))
    }
}

struct Nothing;

impl TaskScope for Nothing {
    fn spawn(&self, _: &'static str, _: BoxFuture<'static, ()>) {}
}

/// The event log.
#[derive(Clone, Default)]
struct EventLog(Arc<Mutex<Vec<String>>>);

impl EventLog {
    fn record_line(&self, line: String) {
        self.0.lock().unwrap().push(line);
    }
}

/// Records a node's range events.
struct Watcher {
    node: NodeId,
    time: Arc<Time>,
    event_log: EventLog,
    running: Running,
}

impl RangeObserver for Watcher {
    fn prepare_transfer(&self, range: &RangeDescriptor) -> BoxFuture<'static, LeaseTransferState> {
        self.event_log.record_line(format!("{}: {} is handed over", self.node, range.id()));
        let summary = ReadSummary(format!("what {} has served", self.node).into());
        Box::pin(std::future::ready(LeaseTransferState {
            summary,
            is_whole: true,
            held: Box::new(()),
        }))
    }

    fn on_event(&self, event: &RangeEvent) {
        let text = match event {
            RangeEvent::LeaseAcquired { descriptor, lease, summary, .. } => {
                let until = lease.expiration_ts().wall_ms() - BEGIN_MS;
                let with = summary.as_ref().map(|summary| summary.0.escape_ascii().to_string());
                let with = with.map_or_else(String::new, |with| format!(", with {with}"));
                let (range, number) = (descriptor.id(), lease.sequence);
                // The lease must not be published yet (KV-STORE-2).
                let handle = self.running.lock().unwrap().get(&self.node).cloned();
                let shown = handle.and_then(|handle| handle.shared().published(range));
                let is_shown = shown.is_some_and(|shown| shown.lease.as_ref() == Some(lease));
                let shown = if is_shown { ", and served under already" } else { "" };
                format!("{range} lease {number} acquired, until {until}{with}{shown}")
            }
            RangeEvent::LeaseLost { descriptor } => format!("{} lease lost", descriptor.id()),
            RangeEvent::Installed { descriptor } => format!("{} installed", descriptor.id()),
            RangeEvent::Merged { merged, right, served_until } => {
                let until = served_until.map(|until| until.wall_ms() - BEGIN_MS);
                let until = until.map_or("here".into(), |until| format!("elsewhere until {until}"));
                format!("{} has taken {}, which was served {until}", merged.id(), right.id())
            }
            RangeEvent::Split { left, right } => {
                format!("{} split at {}: {}", left.id(), right.start.escape_ascii(), right.id())
            }
        };
        let at = self.time.0.load(Ordering::Relaxed);
        self.event_log.record_line(format!("{at} ms {}: {text}", self.node));
    }
}

/// A node that runs.
struct Node {
    core: Core,
    log: Arc<SimLog>,
    engine: Arc<SimEngine>,
    /// The engine as the store sees it.
    watched: Arc<FailStopEngine>,
    applier: Applier,
    handle: StoreHandle,
    inputs: mpsc::Receiver<Input>,
    /// Apply work deferred by `hold`.
    held: Option<Vec<Work>>,
    /// Snapshot installation advances only on `chunk` commands.
    is_slow: bool,
    /// Log writes pending during a stall.
    writing: Option<Vec<Write>>,
    /// Log writes completed since the stall.
    written: Vec<Write>,
    /// The closed timestamp sender.
    sender: ClosedTsSender,
    /// An input would have woken the consensus loop.
    is_woken: bool,
    /// Pending proposals with their descriptions.
    waiting: Vec<(String, oneshot::Receiver<ProposalResult>)>,
}

/// The result of a fully staged snapshot.
type Arrival = oneshot::Receiver<Result<(), String>>;

/// Three nodes.
pub(super) struct World {
    time: Arc<Time>,
    event_log: EventLog,
    disks: BTreeMap<NodeId, Arc<SimDisk>>,
    nodes: BTreeMap<NodeId, Node>,
    cut: BTreeSet<NodeId>,
    /// A node that receives no Raft messages or support responses.
    deaf: Option<NodeId>,
    reachable: Running,
    muted: Muted,
    /// Running operations, such as lease transfers, with their descriptions.
    busy: Vec<(String, BoxFuture<'static, String>)>,
    /// Evaluations under way, by name.
    evals: BTreeMap<String, Eval>,
    starts: u64,
    /// Fully sent snapshots awaiting a result.
    sending: Vec<(NodeId, SnapshotRequest, Arrival)>,
    config: StoreConfig,
    /// The deliberate bug of nodes that start.
    mutant: Option<Mutant>,
    /// Nodes ask each other for support, so that ranges can sleep.
    has_supports: bool,
    /// Messages between replicas.
    sent: usize,
    /// Message delay in ticks. `post` holds the messages in flight.
    late: u64,
    post: VecDeque<(u64, Mail)>,
}

/// Messages of one node for another.
type Mail = (NodeId, NodeId, Vec<RaftMessage>);

impl World {
    pub(super) fn new() -> World {
        World::with(None)
    }

    fn with(mutant: Option<Mutant>) -> World {
        let ids = [1, 2, 3].map(NodeId);
        let mut world = World {
            time: Arc::new(Time(Arc::default(), AtomicBool::new(false))),
            event_log: EventLog::default(),
            disks: ids.into_iter().map(|id| (id, SimDisk::new())).collect(),
            nodes: BTreeMap::new(),
            cut: BTreeSet::new(),
            deaf: None,
            reachable: Running::default(),
            muted: Muted::default(),
            busy: Vec::new(),
            evals: BTreeMap::new(),
            starts: 0,
            sending: Vec::new(),
            config: StoreConfig {
                snapshot_part_bytes: 64,
                lease_duration: Duration::from_secs(4),
                lease_renewal: Duration::from_secs(2),
                quiesce_after: Duration::from_secs(3),
                ..StoreConfig::recommended()
            },
            mutant,
            has_supports: false,
            sent: 0,
            late: 0,
            post: VecDeque::new(),
        };
        for id in ids {
            let engine = SimEngine::open(world.disks[&id].clone()).unwrap();
            let ident = StoreIdent::first(1, id);
            bootstrap(&engine, &ident, &ids).now_or_never().expect("no latency").unwrap();
            world.start(id);
        }
        world
    }

    fn start(&mut self, id: NodeId) {
        self.starts += 1;
        let disk = self.disks[&id].clone();
        let log = Arc::new(SimLog::open(disk.clone(), false).unwrap());
        let env = Env {
            node_id: id,
            clock: Clock::new(self.time.clone(), Duration::from_millis(500)),
            rng: Arc::new(Seeded::new(10 * self.starts + id.0)),
            transport: Arc::new(Reachable(id, self.reachable.clone(), self.muted.clone())),
            tasks: Arc::new(Nothing),
            version: Default::default(),
            regions: Default::default(),
            mutant: self.mutant,
        };
        let engine = Arc::new(SimEngine::open(disk).unwrap());
        let mut store =
            Store::open(env, self.config.clone(), engine.clone(), log.clone()).expect("it opens");
        let (handle, watched, watcher) = (store.handle(), store.engine(), self.watcher(id));
        // Tasks go to the applier by hand.
        let (applier, Store { core, inputs, .. }) = (store.take_applier(watcher), store);
        self.reachable.lock().unwrap().insert(id, handle.clone());
        self.nodes.insert(
            id,
            Node {
                core,
                log,
                engine,
                watched,
                applier,
                handle,
                inputs,
                held: None,
                is_slow: false,
                writing: None,
                written: Vec::new(),
                sender: ClosedTsSender::new(self.starts),
                is_woken: true,
                waiting: Vec::new(),
            },
        );
    }

    fn kill(&mut self, id: NodeId) {
        self.reachable.lock().unwrap().remove(&id);
        drop(self.nodes.remove(&id));
    }

    /// Drops a node's Raft messages and, unless it `keeps_calls`, its calls.
    fn cut_off(&mut self, id: NodeId, keeps_calls: bool) {
        self.cut.insert(id);
        if !keeps_calls {
            self.reachable.lock().unwrap().remove(&id);
        }
    }

    fn heal(&mut self) {
        self.cut.clear();
        self.deaf = None;
        let handles = self.nodes.iter().map(|(id, node)| (*id, node.handle.clone()));
        *self.reachable.lock().unwrap() = handles.collect();
        *self.muted.lock().unwrap() = None;
    }

    fn watcher(&self, node: NodeId) -> Arc<dyn RangeObserver> {
        Arc::new(Watcher {
            node,
            time: self.time.clone(),
            event_log: self.event_log.clone(),
            running: self.reachable.clone(),
        })
    }

    /// Runs all nodes until they are idle.
    fn settle(&mut self) -> Answer<()> {
        let mut mail: VecDeque<Mail> = VecDeque::new();
        let (mut idle, now) = (false, self.time.0.load(Ordering::Relaxed));
        loop {
            let event_log = self.event_log.clone();
            self.busy.retain_mut(|(what, future)| {
                let Some(outcome) = future.now_or_never() else { return true };
                event_log.record_line(format!("{what}: {outcome}"));
                false
            });
            for (&from, node) in &mut self.nodes {
                while let Ok(input) = node.inputs.try_recv() {
                    node.core.step(node.handle.env.clock.now(), input)?;
                    node.is_woken = true;
                }
                for Write { persisting, after_sync, .. } in node.written.drain(..) {
                    node.core.persisted(persisting);
                    mail.extend(after_sync.into_iter().map(|(to, mail)| (from, to, mail)));
                    node.is_woken = true;
                }
                // As in the real loop, the core reads notices only when woken.
                let notice = node.handle.shared().wake.notified().now_or_never();
                if std::mem::take(&mut node.is_woken) || notice.is_some() {
                    node.core.notices()?;
                }
                while let Some(effects) = node.core.turn()? {
                    mail.extend(effects.messages.into_iter().map(|(to, mail)| (from, to, mail)));
                    let write = node.log.write(effects.log, effects.must_sync);
                    write.now_or_never().expect("no latency")?;
                    let Effects { persisting, after_sync, .. } = effects;
                    if let Some(writing) = &mut node.writing {
                        assert!(!effects.is_alone, "the store would wait");
                        writing.push(Write { persisting, after_sync, ..Write::default() });
                    } else {
                        node.core.persisted(persisting);
                        node.core.logs_are_reset()?;
                        mail.extend(after_sync.into_iter().map(|(to, mail)| (from, to, mail)));
                    }
                    for mut work in effects.apply {
                        work.acknowledge();
                        match &mut node.held {
                            Some(held) => held.push(work),
                            None => node.applier.work(work)?,
                        }
                    }
                }
                node.core.publish_leaders();
                while !node.is_slow && node.applier.has_batches() {
                    node.applier.chunk()?;
                }
                let event_log = &self.event_log;
                node.waiting.retain_mut(|(what, result)| {
                    let result = match result.try_recv() {
                        Err(oneshot::error::TryRecvError::Empty) => return true,
                        Err(oneshot::error::TryRecvError::Closed) => "unknown".into(),
                        Ok(result) => format!("{result:?}"),
                    };
                    event_log.record_line(format!("{from}: {what}: {result}"));
                    false
                });
            }
            self.sent += mail.iter().map(|(_, _, messages)| messages.len()).sum::<usize>();
            let at = now + self.late * TICK_MS;
            self.post.extend(mail.drain(..).map(|mail| (at, mail)));
            let has_come = self.post.front().is_some_and(|(at, _)| *at <= now);
            let next = has_come.then(|| self.post.pop_front()).flatten().map(|(_, mail)| mail);
            let Some((from, to, messages)) = next else {
                if self.snapshots()? || self.sync_where_due()? {
                    idle = false;
                    continue;
                }
                // Poll once more, since the last pass may have unblocked an operation.
                if self.busy.is_empty() || std::mem::replace(&mut idle, true) {
                    return Ok(());
                }
                continue;
            };
            idle = false;
            let is_cut =
                self.cut.contains(&from) || self.cut.contains(&to) || self.deaf == Some(to);
            if let Some(node) = self.nodes.get_mut(&to).filter(|_| !is_cut) {
                let now = node.handle.env.clock.now();
                node.core.step(now, Input::Raft(messages, None))?;
                node.is_woken = true;
            }
        }
    }

    /// Sends scheduled snapshots and reports finished ones. Returns false if there were none.
    fn snapshots(&mut self) -> Answer<bool> {
        let mut has_news = false;
        for (from, order, mut result) in std::mem::take(&mut self.sending) {
            let what = match result.try_recv() {
                Err(oneshot::error::TryRecvError::Empty) => {
                    self.sending.push((from, order, result));
                    continue;
                }
                Ok(Ok(())) => Ok(()),
                Ok(Err(why)) => Err(why),
                Err(oneshot::error::TryRecvError::Closed) => Err("no answer".into()),
            };
            self.snapshot_ended(from, &order, what);
            has_news = true;
        }
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        for id in ids {
            if let Some(order) = self.nodes[&id].handle.shared().take_snapshot_order(false) {
                has_news = true;
                self.send_snapshot(id, order)?;
            }
        }
        Ok(has_news)
    }

    fn send_snapshot(&mut self, id: NodeId, order: SnapshotRequest) -> Answer<()> {
        let (range, to) = (order.range, order.address.node);
        let view = self.nodes[&id].engine.snapshot();
        self.starts += 1;
        let bytes_max = self.config.snapshot_part_bytes;
        let sending = OutgoingSnapshot::begin(view, &order, self.starts, bytes_max)?;
        let mut sending = sending.ok_or("nothing to send")?;
        let is_cut = self.cut.contains(&id) || self.cut.contains(&to);
        loop {
            let part = sending.next_part()?;
            let (number, is_last) = (part.number, part.is_last);
            let Some(node) = self.nodes.get_mut(&to).filter(|_| !is_cut) else {
                self.snapshot_ended(id, &order, Err("no answer".into()));
                return Ok(());
            };
            let (answer, mut result) = oneshot::channel();
            node.applier.stage(Stage { part: part.clone(), answer })?;
            if is_last {
                self.event_log
                    .record_line(format!("{id}: {range} in {} parts for {to}", number + 1));
                self.sending.push((id, order, result));
                return Ok(());
            }
            let mut taken = result.try_recv().unwrap_or(Err("no answer".into()));
            if taken.is_ok() && number > 0 {
                // Resend the part as if its response was lost.
                let (answer, mut result) = oneshot::channel();
                node.applier.stage(Stage { part, answer })?;
                taken = result.try_recv().unwrap_or(Err("no answer".into()));
            }
            if let Err(why) = taken {
                self.snapshot_ended(id, &order, Err(why));
                return Ok(());
            }
        }
    }

    fn snapshot_ended(&mut self, from: NodeId, order: &SnapshotRequest, what: Result<(), String>) {
        let (range, to) = (order.range, order.to);
        let description = match &what {
            Ok(()) => format!("{from}: {range} has arrived at {to}"),
            Err(why) => format!("{from}: {range} has not arrived at {to}: {why}"),
        };
        self.event_log.record_line(description);
        if let Some(node) = self.nodes.get(&from) {
            node.handle.shared().notify(|n| n.sent.push((range, to, what.is_ok())));
        }
    }

    fn stall(&mut self, id: NodeId, stalls: bool) -> Answer<()> {
        let node = self.node_mut(id)?;
        let unwritten = std::mem::replace(&mut node.writing, stalls.then(Vec::new));
        node.written.extend(unwritten.into_iter().flatten());
        self.settle()
    }

    /// Syncs a node's engine and notifies its core.
    fn sync(&mut self, id: NodeId) -> Answer<()> {
        let node = self.node_mut(id)?;
        let unsynced = node.handle.shared().take_unsynced();
        node.engine.sync().now_or_never().expect("no latency")?;
        notify_synced(&node.handle.shared(), unsynced);
        self.settle()
    }

    fn propose(
        &mut self,
        id: NodeId,
        range: RangeId,
        what: String,
        kind: CommandKind,
        key: Option<Bytes>,
    ) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let shared = node.handle.shared();
        let lease = shared.published(range).and_then(|published| published.lease.clone());
        let lease_sequence = lease.map_or(0, |lease| lease.sequence);
        let now = node.handle.env.clock.now();
        let write_ts = if key.is_some() { now.raw() } else { 0 };
        let command = Command { lease_sequence, write_ts, kind: Some(kind), ..Command::default() };
        let (waiter, result) = Waiter::new(None);
        let mut proposal = Proposal::of_store(range, command, waiter);
        proposal.span = key.map(|key| (key.clone(), key));
        node.core.notices().expect("nothing comes into being");
        node.core.step(now, Input::Propose(proposal)).expect("a proposal reads no log");
        node.waiting.push((what, result));
    }

    /// All nodes start anew, with a deliberate bug.
    fn mutate(&mut self, name: &str) -> Answer<()> {
        let named = |mutant: &&Mutant| mutant.name() == name;
        self.mutant = Some(*Mutant::ALL.iter().find(named).ok_or("no such mutant")?);
        self.evals.clear();
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        ids.into_iter().for_each(|id| self.start(id));
        Ok(())
    }

    /// Tries to begin an evaluation that writes at or above `ms`.
    fn begin(&mut self, id: NodeId, range: RangeId, name: String, ms: u64) -> Answer<String> {
        let handle = &self.nodes[&id].handle;
        let state = handle.shared().published(range).ok_or("no such range")?;
        let span = (&state.descriptor.start[..], &state.descriptor.end[..]);
        let at = Timestamp::from_wall_ms(BEGIN_MS + ms);
        let Ok(eval) = handle.begin(range, &Access::write(span, at)) else {
            return Ok("refused\n".into());
        };
        let min = eval.min_write_ts();
        self.evals.insert(name, eval);
        let after = if min > at { "after " } else { "" };
        Ok(format!("writes from {after}{}\n", min.wall_ms() - BEGIN_MS))
    }

    /// Proposes a write for an open evaluation.
    fn write(&mut self, id: NodeId, name: &str, key: &str) -> Answer<()> {
        let eval = self.evals.remove(name).ok_or("no such evaluation")?;
        let ts = eval.min_write_ts();
        let mut batch = WriteBatch::default();
        batch.put(Space::Data, Bytes::copy_from_slice(key.as_bytes()), Bytes::new(), "v".into());
        let proposed = self.node_mut(id)?.handle.propose(eval, batch, ts, Box::new(()));
        let outcome = async {
            match proposed.await {
                Ok(()) => "done".into(),
                Err(ProposeError::Rejected(refusal)) => format!("{:?}", refusal.reason()),
                Err(ProposeError::Unknown) => "unknown".into(),
            }
        };
        self.busy.push((format!("{id}: {name} writes {key}"), Box::pin(outcome)));
        self.settle()
    }

    fn node_mut(&mut self, id: NodeId) -> Answer<&mut Node> {
        Ok(self.nodes.get_mut(&id).ok_or("no such node")?)
    }

    /// Lists the range's keys on each node.
    fn keys(&self, range: RangeId) -> Answer<String> {
        let mut out = String::new();
        for (id, node) in &self.nodes {
            let view = node.engine.snapshot();
            let Some(state) = RangeState::load(&*view, range)? else { continue };
            let (start, end) = (&state.descriptor.start, &state.descriptor.end);
            let entries = view.scan(engine_span(Space::Data, start, end));
            let keys: Result<Vec<_>, _> = entries.map(|entry| entry.map(|(key, _)| key)).collect();
            let name = |key: &Bytes| decode_engine_key(key).map(|(key, _)| key);
            let keys: Vec<_> = keys?.iter().filter_map(name).collect();
            let keys: Vec<_> = keys.iter().map(|key| key.escape_ascii().to_string()).collect();
            writeln!(out, "{id}: applied {}: {}", state.applied.index, keys.join(" "))?;
        }
        Ok(out)
    }

    /// Describes the range's replica and log on each node.
    fn replicas(&self, range: RangeId) -> Answer<String> {
        let mut out = String::new();
        for (id, node) in &self.nodes {
            let runs = node.core.describe_replica(range).unwrap_or("no replica".into());
            write!(out, "{id}: {runs}")?;
            if let Some(state) = node.log.state(range)? {
                let (term, vote) = (state.hard_state.term, state.hard_state.vote);
                let (first, last) = (state.truncated.0 + 1, state.last_index);
                write!(out, "; log {first} to {last}, term {term}, vote {vote}, floor ")?;
                write!(out, "{}", state.replica_floor)?;
            }
            writeln!(out)?;
        }
        Ok(out)
    }

    fn state(&self, range: RangeId) -> Answer<String> {
        let mut out = String::new();
        for (id, node) in &self.nodes {
            let Some(state) = node.handle.shared().published(range) else { continue };
            let now = node.handle.env.clock.now();
            let lease = state.lease.as_ref().map_or("none".into(), |lease| {
                let until = lease.expiration_ts().wall_ms() - BEGIN_MS;
                format!("{} of n{} until {until}", lease.sequence, lease.node_id)
            });
            let leader = node.handle.leader_of(range).map_or("none".into(), |id| id.to_string());
            let (start, end) = (&state.descriptor.start, &state.descriptor.end);
            let serves = match node.handle.begin(range, &Access::read((start, end), now)) {
                Ok(_) => ", serves",
                Err(_) => "",
            };
            writeln!(out, "{id}: leader {leader}, lease {lease}{serves}")?;
        }
        Ok(out)
    }
}

impl World {
    /// Marks a node as draining.
    fn drain(&mut self, id: NodeId) {
        self.nodes[&id].handle.shared().draining.store(true, Ordering::SeqCst);
    }

    fn receive_message(
        &mut self,
        range: RangeId,
        from: NodeId,
        (to, replica): (NodeId, u64),
        template: RaftMessage,
    ) -> Answer<()> {
        let message = RaftMessage {
            range_id: range.0,
            from: from.0,
            from_node: from.0,
            from_store: from.0,
            to: replica,
            to_node: to.0,
            to_store: to.0,
            ..template
        };
        let node = self.node_mut(to)?;
        node.core.step(node.handle.env.clock.now(), Input::Raft(vec![message], None))?;
        self.settle()
    }
}

/// Builds a heartbeat, an append, or the vote request of a leadership transfer.
fn raft_message(what: &str, term: u64, log_term: u64) -> RaftMessage {
    match what {
        "heartbeat" => {
            RaftMessage { kind: MessageType::MsgHeartbeat as i32, term, ..RaftMessage::default() }
        }
        "append" => {
            let kind = MessageType::MsgAppend as i32;
            RaftMessage { kind, term, log_term, ..RaftMessage::default() }
        }
        _ => RaftMessage {
            kind: MessageType::MsgRequestVote as i32,
            term,
            log_term,
            index: 1_000,
            context: raft::CAMPAIGN_TRANSFER.into(),
            ..RaftMessage::default()
        },
    }
}

impl goldenscript::Runner for World {
    type Command = Line;

    fn run(&mut self, line: &Line, _: &goldenscript::Context) -> Answer<String> {
        let mut args = line.consume_args();
        let node = |text: Option<&str>| -> Answer<NodeId> {
            let number = text.and_then(|text| text.strip_prefix('n')).ok_or("which node?")?;
            Ok(NodeId(number.parse()?))
        };
        let here = args.take_key("on");
        let range = args.take_key("range").map(str::parse).transpose()?;
        let range = range.map_or(FIRST_DATA_RANGE, RangeId);
        match &line.name[..] {
            // Advance by the given number of ticks.
            "tick" => {
                let count: u64 = args.next_pos().map_or(Ok(1), str::parse)?;
                for _ in 0..count {
                    self.time.0.fetch_add(TICK_MS, Ordering::Relaxed);
                    for node in self.nodes.values_mut() {
                        let now = node.handle.env.clock.now();
                        node.core.notices()?;
                        node.core.step(now, Input::Tick)?;
                    }
                    self.ask_for_support();
                    self.settle()?;
                }
            }
            // Partition a node in both directions.
            "cut" => self.cut_off(node(args.next_pos())?, args.take_key("but") == Some("calls")),
            // Drop only a node's incoming messages.
            "deafen" => self.deaf = Some(node(args.next_pos())?),
            "mute" => *self.muted.lock().unwrap() = Some(node(args.next_pos())?),
            "heal" => self.heal(),
            "late" => self.late = args.next_pos().ok_or("how late?")?.parse()?,
            // Transfer the lease, optionally to a given node.
            "hand-over" => {
                let id = node(here)?;
                let handle = self.nodes[&id].handle.clone();
                let to = args.take_key("to").map(|to| node(Some(to))).transpose()?;
                let future = async move {
                    match handle.transfer_lease_to(range, to).await {
                        Ok(node) => format!("to {node}"),
                        Err(why) => format!("{why:?}"),
                    }
                };
                self.busy.push((format!("{id}: {range} handed over"), Box::pin(future)));
                self.settle()?;
            }
            "merge" => self.merge(node(here)?, range)?,
            "merge-step" => self.merge_step(node(here)?, range, args.next_pos())?,
            // The lease holder compares the replicas.
            "check" => self.check(node(here)?, range)?,
            "failures" => return Ok(self.failures()),
            "flip" | "damage" => self.corrupt(line, node(here)?, args.next_pos())?,
            "get" => return Ok(self.get(args.next_pos().unwrap_or_default())),
            // Kill the process, keeping its disk contents.
            "kill" => self.kill(node(args.next_pos())?),
            // Power loss: the engine loses all unsynced data, or a seeded part. The log is fully
            // synced.
            "lose" => {
                let id = node(args.next_pos())?;
                self.kill(id);
                if let Some(seed) = args.take_key("seed") {
                    self.disks[&id].crash(&Seeded::new(seed.parse()?));
                    return Ok(String::new());
                }
                let (_, synced) = self.disks[&id].lengths("engine");
                self.disks[&id].truncate("engine", synced)?;
            }
            // Sync one engine, or all.
            "sync" => {
                let ids = match args.next_pos() {
                    Some(text) => vec![node(Some(text))?],
                    None => self.nodes.keys().copied().collect(),
                };
                for id in ids {
                    self.sync(id)?;
                }
            }
            // Restart all nodes with this log length limit.
            "logs" => {
                self.config.log_entries_max = args.next_pos().ok_or("how long?")?.parse()?;
                let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
                ids.into_iter().for_each(|id| self.start(id));
            }
            // All nodes start anew, with a deliberate bug.
            "mutant" => self.mutate(args.next_pos().unwrap_or_default())?,
            "slow" => self.node_mut(node(args.next_pos())?)?.is_slow = true,
            // Advance a snapshot installation on a `slow` node.
            "portion" => {
                let id = node(args.next_pos())?;
                let count: u64 = args.next_pos().map_or(Ok(1), str::parse)?;
                for _ in 0..count {
                    self.node_mut(id)?.applier.chunk()?;
                }
                self.settle()?;
            }
            "start" => self.start(node(args.next_pos())?),
            // Defer application, as with a slow engine.
            "hold" => self.node_mut(node(args.next_pos())?)?.held = Some(Vec::new()),
            "release" => {
                let node = self.node_mut(node(args.next_pos())?)?;
                for work in node.held.take().ok_or("it is not held")? {
                    node.applier.work(work)?;
                }
                self.settle()?;
            }
            // The node's log is not written, until its disk answers again.
            "stall" | "unstall" => self.stall(node(args.next_pos())?, line.name == "stall")?,
            // Inject a heartbeat, an append, or the vote request of a leadership transfer.
            "heartbeat" | "append" | "told-to-lead" => {
                let from = node(args.take_key("from"))?;
                let replica: u64 = args.take_key("replica").ok_or("which replica?")?.parse()?;
                let term = args.take_key("term").map_or(Ok(6), str::parse)?;
                let log_term = args.take_key("log").map_or(Ok(term), str::parse)?;
                let mut message = raft_message(&line.name, term, log_term);
                message.index = args.take_key("index").map_or(Ok(message.index), str::parse)?;
                message.commit = args.take_key("commit").map_or(Ok(0), str::parse)?;
                self.receive_message(range, from, (node(here)?, replica), message)?;
            }
            "drain" => self.drain(node(args.next_pos())?),
            "put" | "delete" => {
                let key = args.next_pos().unwrap_or_default().to_owned();
                let (mut batch, at) = (WriteBatch::default(), Bytes::from(key.clone()));
                match line.name == "put" {
                    true => batch.put(Space::Data, at.clone(), Bytes::new(), "v".into()),
                    false => batch.delete(Space::Data, at.clone(), Bytes::new()),
                }
                let (what, kind) =
                    (format!("{} {key}", line.name), CommandKind::Batch(batch.into()));
                self.propose(node(here)?, range, what, kind, Some(at));
                self.settle()?;
            }
            "split" => {
                let id = node(here)?;
                let key: Bytes = args.next_pos().unwrap_or_default().to_owned().into();
                let new = args.take_key("new").map_or(Ok(100), str::parse)?;
                let state = self.nodes[&id].handle.shared().published(range);
                let old = (*state.ok_or("no such range")?.descriptor).clone();
                let generation = old.generation + 1;
                let left = RangeDescriptor { end: key.clone(), generation, ..old.clone() };
                let right = RangeDescriptor { range_id: new, start: key, generation, ..old };
                let kind = CommandKind::Split(Split { left, right });
                self.propose(id, range, "split".into(), kind, None);
                self.settle()?;
            }
            // Begin a range-wide evaluation that writes at or above the given millisecond.
            "begin" => {
                let name = args.next_pos().unwrap_or_default().to_owned();
                let ms: u64 = args.take_key("at").ok_or("at what time?")?.parse()?;
                return self.begin(node(here)?, range, name, ms);
            }
            "write" => {
                let name = args.next_pos().unwrap_or_default().to_owned();
                let key = args.next_pos().unwrap_or_default().to_owned();
                self.write(node(here)?, &name, &key)?;
            }
            "end" => {
                drop(self.evals.remove(args.next_pos().unwrap_or_default()));
                self.settle()?;
            }
            // Show each node's applied closed timestamp.
            "closed" => return self.closed(range),
            // Send closed timestamp updates for idle ranges.
            "tell" => self.send_closed_timestamps(),
            // Try a follower read on each node at the given millisecond.
            "past" => return self.past(range, args.next_pos().ok_or("at what time?")?.parse()?),
            "floor" => {
                self.gc_threshold(node(here)?, range, args.next_pos().unwrap_or("?").parse()?)?
            }
            "join" => self.join(node(args.next_pos())?)?,
            // Take one step towards replicas on exactly these nodes, with an optional non-voter.
            "step" => {
                let mut places = Vec::new();
                if let Some(name) = args.take_key("follows") {
                    let target = ReplicaTarget::first_of(node(Some(name))?);
                    places.push(ReplicaTarget { follows: true, ..target });
                }
                while let Some(name) = args.next_pos() {
                    places.push(ReplicaTarget::first_of(node(Some(name))?));
                }
                return self.step(node(here)?, range, &places);
            }
            "ask" => self.ask(node(args.next_pos())?)?,
            // Nodes ask each other for support from now on.
            "support" => self.has_supports = true,
            // Show quiescence state and message counts.
            "rest" => return self.rest(range),
            "members" => return self.members(range),
            "state" => return self.state(range),
            "replicas" => return self.replicas(range),
            "keys" => return self.keys(range),
            other => return Err(format!("no command {other}").into()),
        }
        let lines: Vec<String> = std::mem::take(&mut *self.event_log.0.lock().unwrap());
        Ok(lines.into_iter().map(|line| line + "\n").collect())
    }
}

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/store");

#[test]
fn scripts() {
    each_file(SCRIPTS, |path| goldenscript::run(&mut World::new(), path));
}

#[test]
fn scripts_find_deliberate_bugs() {
    for (mutant, script) in [
        (Mutant::VotesUnsynced, "vote_survives_the_power"),
        (Mutant::ElectionsUnchecked, "snapshot_brings_back"),
        (Mutant::DamageServed, "replicas_refilled"),
        (Mutant::DamageForgotten, "replicas_refilled"),
        (Mutant::RefillResetsLog, "replicas_refilled"),
        (Mutant::SplitWithoutLease, "split_serves_at_once"),
        (Mutant::LeaseLeftResting, "range_sleeps_and_is_changed"),
        (Mutant::ServedBeforeTold, "lease_begins_and_goes_on"),
    ] {
        assert_finds(SCRIPTS, script, World::with(Some(mutant)));
    }
}
