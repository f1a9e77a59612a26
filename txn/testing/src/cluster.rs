//! A single-node test cluster for `txn` and the crates above it. It implements [`Ranges`] and
//! [`Routing`] over an in-memory map, without Raft, on tokio's paused clock. Tests can delay
//! application, change leases, drop responses and duplicate requests.

#![allow(clippy::disallowed_methods, reason = "plays the outside world, on tokio's paused clock")]
#![allow(clippy::unwrap_used, reason = "test support: a broken promise must stop the test")]

// `txn` includes this file by its path, which would change the default.
#[path = "cluster/faults.rs"]
mod faults;

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use kv::api::{
    Access, Eval, HeldRange, JointPart, MAX_BATCH_BYTES, ProposalCallbacks, ProposalOutcome,
    ProposeError, RangeEvent, RangeObserver, RangeService, RangeSnapshot, Ranges, ReadSummary,
    Routing, SendError, Size, WriteBatch,
};
use kv::clock::TimeSource;
use kv::clock::{Clock, Timestamp};
use kv::engine::{
    DiskSpace, Engine, EngineBatch, EngineError, EngineIter, EngineOp, EngineSnapshot,
};
use kv::env::{Env, Rng, RpcError, TaskScope, Transport};
use kv::ids::{NodeId, RangeId, ReplicaId};
use kv::keys::{self, Space};
use kv::mutant::Mutant;
use kv::placement::{ResolvedZoneConfig, ZoneConfig, ZoneConfigMap};
use kv::range::descriptor::{RangeDescriptor, Replica};
use kv::range::lease::Lease;
use kv::range::nodes::NodeDescriptor;
use kv::range::spans::SpanEntries;
use kv::range::tracker::Tracker;
use kv::rpc::{
    NodesAnswer, RaftMessage, RangeError, RangeErrorReason, RangeStatus, RpcRequest, RpcResponse,
};
use prost::Message;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use txn::api::{BatchError, BatchProtocol, BatchRequest, BatchResponse, RequestKind};
use txn::concurrency::CacheConfig;
use txn::mvcc::Version;
use txn::server::Server;

pub use self::faults::{FaultTrigger, ProposalFault, SendFault};
use crate::sync::Mutex;

/// Unix milliseconds at which every test begins.
pub const START_MS: u64 = 1_800_000_000_000;
/// The maximum clock offset of every test.
pub const MAX_OFFSET: Duration = Duration::from_millis(500);
const LEASE: Duration = Duration::from_secs(9);

/// Random numbers from a seed (SplitMix64).
pub struct TestRng(Mutex<u64>);

impl TestRng {
    /// A stream that only depends on the seed.
    pub fn new(seed: u64) -> Self {
        TestRng(Mutex::new(seed))
    }
}

impl Rng for TestRng {
    fn next_u64(&self) -> u64 {
        let mut state = self.0.lock().unwrap();
        *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = *state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}

struct TestTime(tokio::time::Instant);

/// Returns a time source that follows tokio's paused clock, from [`START_MS`].
pub fn paused_time() -> Arc<dyn TimeSource> {
    Arc::new(TestTime(tokio::time::Instant::now()))
}

impl TimeSource for TestTime {
    fn wall_ms(&self) -> u64 {
        START_MS + self.monotonic().as_millis() as u64
    }
    fn monotonic(&self) -> Duration {
        self.0.elapsed()
    }
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        tokio::time::sleep(duration).boxed()
    }
}

struct TestTasks;

impl TaskScope for TestTasks {
    fn spawn(&self, _: &'static str, task: BoxFuture<'static, ()>) {
        tokio::spawn(task);
    }
}

struct NoTransport;

impl Transport for NoTransport {
    fn send_raft(&self, _: NodeId, _: Vec<RaftMessage>) {}
    fn call(&self, _: NodeId, _: RpcRequest) -> BoxFuture<'static, Result<RpcResponse, RpcError>> {
        async { Err(RpcError::NotSent) }.boxed()
    }
}

/// Chunks of entries by their lower bounds. A write beside a snapshot copies only its own chunk.
type Chunks = BTreeMap<Bytes, Arc<BTreeMap<Bytes, Bytes>>>;

const MAX_CHUNK_ENTRIES: usize = 128;

/// Returns the lower bound of the chunk that a key belongs in.
fn chunk_start(chunks: &Chunks, key: &[u8]) -> Bytes {
    let mut below = chunks.range::<[u8], _>((Bound::Unbounded, Bound::Included(key)));
    below.next_back().map_or_else(Bytes::new, |(start, _)| start.clone())
}

/// An engine in memory.
#[derive(Default)]
pub struct TestEngine(Mutex<Arc<Chunks>>, Arc<WorkCounters>);

struct TestSnapshot(Arc<Chunks>, Arc<WorkCounters>);

/// What a cluster has read from its engine and proposed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Work<Count = usize> {
    /// Point reads.
    pub lookups: Count,
    /// Entries that scans have returned.
    pub scanned: Count,
    /// Bytes of the commands, without copies.
    pub log_bytes: Count,
    /// Entries that commands change one by one.
    pub single_entries: Count,
    /// Entries that commands change in sorted runs.
    pub run_entries: Count,
}

type WorkCounters = Work<AtomicUsize>;

fn add(counter: &AtomicUsize, count: usize) {
    counter.fetch_add(count, Ordering::Relaxed);
}

impl TestSnapshot {
    fn entries(&self, range: Range<Bytes>) -> impl DoubleEndedIterator<Item = (&Bytes, &Bytes)> {
        let chunks = self.0.range(chunk_start(&self.0, &range.start)..range.end.clone());
        let entries = chunks.flat_map(move |(_, chunk)| chunk.range(range.clone()));
        entries.inspect(|_| add(&self.1.scanned, 1))
    }
}

impl EngineSnapshot for TestSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        add(&self.1.lookups, 1);
        let mut below = self.0.range::<[u8], _>((Bound::Unbounded, Bound::Included(key)));
        Ok(below.next_back().and_then(|(_, chunk)| chunk.get(key)).cloned())
    }
    fn scan(&self, range: Range<Bytes>) -> EngineIter<'_> {
        Box::new(self.entries(range).map(|(k, v)| Ok((k.clone(), v.clone()))))
    }
    fn scan_reverse(&self, range: Range<Bytes>) -> EngineIter<'_> {
        Box::new(self.entries(range).rev().map(|(k, v)| Ok((k.clone(), v.clone()))))
    }
}

impl Engine for TestEngine {
    fn space(&self) -> Option<DiskSpace> {
        None
    }

    fn apply(&self, batch: EngineBatch) -> Result<(), EngineError> {
        let ops = batch.into_ops(self)?;
        let mut chunks = self.0.lock().unwrap();
        let chunks = Arc::make_mut(&mut chunks);
        for op in ops {
            let (EngineOp::Put(key, _) | EngineOp::Delete(key)) = &op;
            let start = chunk_start(chunks, key);
            let chunk = Arc::make_mut(chunks.entry(start.clone()).or_default());
            match op {
                EngineOp::Put(key, value) => drop(chunk.insert(key, value)),
                EngineOp::Delete(key) => drop(chunk.remove(&key)),
            }
            if chunk.is_empty() {
                chunks.remove(&start);
            } else if chunk.len() > MAX_CHUNK_ENTRIES {
                let middle = chunk.keys().nth(MAX_CHUNK_ENTRIES / 2).unwrap().clone();
                let upper = chunk.split_off(&middle);
                chunks.insert(middle, Arc::new(upper));
            }
        }
        Ok(())
    }
    fn snapshot(&self) -> Arc<dyn EngineSnapshot> {
        Arc::new(TestSnapshot(self.0.lock().unwrap().clone(), self.1.clone()))
    }
    fn sync(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        async { Ok(()) }.boxed()
    }
}

/// One word for the last request of a batch.
fn kind_of(batch: &BatchRequest) -> &'static str {
    match batch.requests.last().and_then(|request| request.kind.as_ref()) {
        Some(RequestKind::Get(get)) if get.lock => "lock",
        Some(RequestKind::Get(_)) => "get",
        Some(RequestKind::Scan(_)) => "scan",
        Some(RequestKind::Put(_)) => "put",
        Some(RequestKind::PutRun(_)) => "put run",
        Some(RequestKind::Refresh(_)) => "refresh",
        Some(RequestKind::EndTxn(end)) if end.commit => "commit",
        Some(RequestKind::EndTxn(_)) => "abort",
        Some(RequestKind::Heartbeat(_)) => "heartbeat",
        Some(RequestKind::Resolve(_)) => "resolve",
        Some(RequestKind::QueryTxn(_)) => "query",
        Some(RequestKind::CollectTxn(_)) => "collect",
        Some(RequestKind::Changes(_)) => "changes",
        Some(RequestKind::Stage(_)) => "stage",
        Some(RequestKind::QueryWrites(_)) => "query writes",
        Some(RequestKind::Recover(_)) => "recover",
        _ => "other",
    }
}

/// A task scope that can simulate a crash.
#[derive(Default)]
pub struct CrashableScope {
    tasks: Mutex<Vec<AbortHandle>>,
    dead: AtomicBool,
}

impl TaskScope for CrashableScope {
    fn spawn(&self, _: &'static str, task: BoxFuture<'static, ()>) {
        if !self.dead.load(Ordering::Relaxed) {
            self.tasks.lock().expect("lock poisoned").push(tokio::spawn(task).abort_handle());
        }
    }
}

impl CrashableScope {
    /// Aborts all tasks and ignores later spawns.
    pub fn crash(&self) {
        self.dead.store(true, Ordering::Relaxed);
        for task in self.tasks.lock().expect("lock poisoned").drain(..) {
            task.abort();
        }
    }
}

/// The holder of a lost lease.
const ABSENT_NODE: NodeId = NodeId(9);

/// One node with a server and one or more ranges. Everything happens in this process.
pub struct LocalCluster {
    /// The node's environment.
    pub env: Env,
    /// The storage engine.
    pub engine: Arc<TestEngine>,
    /// The calls of [`Ranges::note_blocked`].
    pub blocked: AtomicUsize,
    /// The range tombstones of all ranges.
    spans: Arc<Mutex<Arc<SpanEntries>>>,
    ranges: Mutex<Vec<(RangeDescriptor, Lease)>>,
    /// Tracks evaluations and the GC threshold for all ranges.
    tracker: Arc<Tracker>,
    server: OnceLock<Arc<Server>>,
    /// Another node, which serves the second range.
    second: OnceLock<Arc<LocalCluster>>,
    /// On the second node: the first.
    first: OnceLock<Arc<LocalCluster>>,
    /// The total size of all ranges' versions.
    size: Arc<Mutex<Size>>,
    rules: Mutex<Arc<ZoneConfigMap>>,
    nodes: Mutex<Vec<NodeDescriptor>>,
    /// The stored write bound of each range. Zero if absent.
    write_bounds: Mutex<BTreeMap<RangeId, Timestamp>>,
    /// How many batches were applied.
    applied: Arc<AtomicU64>,
    apply_delay_ms: AtomicU64,
    answers_first: AtomicBool,
    releases_early: AtomicBool,
    fates: Mutex<Vec<ProposalFault>>,
    lose_answers: AtomicU64,
    deliver_twice: AtomicBool,
    meetings: Mutex<Vec<FaultTrigger>>,
    sent: Mutex<Vec<BatchRequest>>,
}

impl LocalCluster {
    /// Makes the cluster list one node for each locality. They hold no data.
    pub fn set_localities(&self, localities: &[String]) {
        let nodes = (1..).zip(localities.iter().cloned());
        let node = |(node_id, locality)| NodeDescriptor { node_id, locality, ..Default::default() };
        *self.nodes.lock().unwrap() = nodes.map(node).collect();
    }

    /// Creates a cluster with one range from `\x01` to `\xff`. Call within a tokio runtime with
    /// paused time.
    pub fn new() -> Arc<LocalCluster> {
        Self::build(&[], None)
    }

    /// A cluster whose ranges are cut at the given keys.
    pub fn with_splits(splits: &[&str]) -> Arc<LocalCluster> {
        Self::build(splits, None)
    }

    /// A cluster with other cache sizes.
    pub fn with_memory(memory: CacheConfig) -> Arc<LocalCluster> {
        Self::within((paused_time(), Arc::new(TestTasks), None), &[], memory)
    }

    /// A cluster with a deliberate bug.
    pub fn with_mutant(mutant: Mutant) -> Arc<LocalCluster> {
        Self::build(&[], Some(mutant))
    }

    /// Creates two connected nodes with one range each, split at `split`. Returns the first, which
    /// acts as the gateway.
    pub fn pair(split: &str) -> Arc<LocalCluster> {
        Self::pair_with(split, None)
    }

    /// Like `pair`, with an optional deliberate bug.
    pub fn pair_with(split: &str, mutant: Option<Mutant>) -> Arc<LocalCluster> {
        let (first, second) = (Self::build(&[split], mutant), Self::build(&[split], mutant));
        // The second node refers to itself. The reference cycle lasts for the whole test.
        assert!(second.second.set(second.clone()).is_ok() && first.second.set(second).is_ok());
        let back = first.second.get().expect("just set");
        assert!(back.first.set(first.clone()).is_ok());
        first
    }

    fn server_of(&self, range: RangeId) -> Arc<Server> {
        let first = self.first.get().map_or(self, |first| first);
        match self.second.get() {
            Some(second) if range == RangeId(2) => second.server().clone(),
            _ => first.server().clone(),
        }
    }

    fn build(splits: &[&str], mutant: Option<Mutant>) -> Arc<LocalCluster> {
        Self::within((paused_time(), Arc::new(TestTasks), mutant), splits, CacheConfig::default())
    }

    /// Creates a cluster with a custom clock, task scope and optional deliberate bug.
    pub fn within(
        (time, tasks, mutant): (Arc<dyn TimeSource>, Arc<dyn TaskScope>, Option<Mutant>),
        splits: &[&str],
        memory: CacheConfig,
    ) -> Arc<LocalCluster> {
        let clock = Clock::new(time, MAX_OFFSET);
        let mut bounds = vec![Bytes::from_static(b"\x01")];
        bounds.extend(splits.iter().map(|key| Bytes::copy_from_slice(key.as_bytes())));
        bounds.push(Bytes::from_static(b"\xff"));
        let start = clock.now();
        let ranges = bounds.windows(2).zip(1..).map(|(pair, range_id)| {
            let replicas = vec![Replica::voter(ReplicaId(1), NodeId(1))];
            let descriptor = RangeDescriptor {
                range_id,
                start: pair[0].clone(),
                end: pair[1].clone(),
                generation: 1,
                replicas,
                ..RangeDescriptor::default()
            };
            let lease = Lease {
                sequence: 1,
                replica_id: 1,
                node_id: 1,
                incarnation: 1,
                start: start.raw(),
                expiration: start.saturating_add(LEASE).raw(),
            };
            (descriptor, lease)
        });
        let env = Env {
            node_id: NodeId(1),
            clock,
            rng: Arc::new(TestRng::new(1)),
            transport: Arc::new(NoTransport),
            tasks,
            version: Default::default(),
            regions: Default::default(),
            mutant,
        };
        let cluster = Arc::new(LocalCluster {
            env: env.clone(),
            engine: Arc::default(),
            spans: Arc::default(),
            ranges: Mutex::new(ranges.collect()),
            tracker: Arc::default(),
            server: OnceLock::new(),
            second: OnceLock::new(),
            first: OnceLock::new(),
            size: Arc::default(),
            rules: Mutex::default(),
            nodes: Mutex::default(),
            write_bounds: Mutex::default(),
            applied: Arc::default(),
            apply_delay_ms: AtomicU64::new(0),
            answers_first: AtomicBool::new(false),
            releases_early: AtomicBool::new(false),
            fates: Mutex::default(),
            lose_answers: AtomicU64::new(0),
            deliver_twice: AtomicBool::new(false),
            blocked: AtomicUsize::new(0),
            meetings: Mutex::default(),
            sent: Mutex::default(),
        });
        let server = Server::new(env, cluster.clone(), cluster.clone(), memory);
        for (descriptor, lease) in cluster.ranges.lock().unwrap().clone() {
            let (summary, previous_start) = (None, start);
            let event = RangeEvent::LeaseAcquired {
                descriptor,
                lease,
                summary,
                previous_start,
                previous_holder: 0,
            };
            server.on_event(&event);
        }
        assert!(cluster.server.set(server).is_ok());
        cluster
    }

    /// The node's server.
    pub fn server(&self) -> &Arc<Server> {
        self.server.get().expect("set when built")
    }

    /// The range that holds a key.
    pub fn range_of(&self, key: &[u8]) -> RangeDescriptor {
        let ranges = self.ranges.lock().unwrap();
        ranges.iter().find(|(d, _)| d.contains_key(key)).expect("the ranges cover all").0.clone()
    }

    /// Batches apply after `delay` from now on.
    pub fn set_apply_delay(&self, delay: Duration) {
        self.apply_delay_ms.store(delay.as_millis() as u64, Ordering::Relaxed);
    }

    /// Acknowledges subsequent batches before they apply.
    pub fn answer_first(&self) {
        self.answers_first.store(true, Ordering::Relaxed);
    }

    /// Tells proposals that they are appended, so that requests can pass their latches.
    pub fn release_early(&self) {
        self.releases_early.store(true, Ordering::Relaxed);
    }

    /// Injects an outcome for the next proposal. Repeated calls queue up.
    pub fn next_proposal(&self, fate: ProposalFault) {
        self.fates.lock().unwrap().push(fate);
    }

    /// Drops the next `count` responses in [`Routing::send`]. The requests still execute.
    pub fn lose_answers(&self, count: u64) {
        self.lose_answers.store(count, Ordering::Relaxed);
    }

    /// Makes [`Routing::send`] execute every subsequent request twice in a row.
    pub fn deliver_twice(&self) {
        self.deliver_twice.store(true, Ordering::Relaxed);
    }

    /// Injects a fault into [`Routing::send`]. Faults apply in the order added.
    pub fn meet(&self, meeting: FaultTrigger) {
        self.meetings.lock().unwrap().push(meeting);
    }

    /// Takes the next fault that matches this batch.
    fn met(&self, batch: &BatchRequest) -> Option<SendFault> {
        let mut meetings = self.meetings.lock().unwrap();
        let kind = kind_of(batch);
        let met = meetings.iter_mut().find(|meeting| meeting.request == kind && meeting.times > 0);
        let met = met?;
        met.times -= 1;
        Some(met.fate.clone())
    }

    /// All batches that went through [`Routing::send`] so far.
    pub fn sent(&self) -> Vec<BatchRequest> {
        self.sent.lock().unwrap().clone()
    }

    /// Moves the lease of a key's range away and back, which discards in-memory locks and reads.
    pub fn change_lease(&self, key: &[u8]) {
        self.begin_lease(key, 2);
    }

    /// Gives the lease of a key's range to a node outside this cluster.
    pub fn lose_lease(&self, key: &[u8]) {
        let descriptor = self.range_of(key);
        for (range, lease) in self.ranges.lock().unwrap().iter_mut() {
            if range.id() == descriptor.id() {
                (lease.sequence, lease.node_id) = (lease.sequence + 1, ABSENT_NODE.0);
            }
        }
        self.server().on_event(&RangeEvent::LeaseLost { descriptor });
    }

    /// Like [`LocalCluster::change_lease`], but the lease was lost by a second node.
    pub fn fail_second_node(&self, key: &[u8]) {
        self.begin_lease_with(key, 2, None, 2);
    }

    /// Returns the read summary for transferring the lease of a key's range.
    pub async fn prepare_transfer(&self, key: &[u8]) -> ReadSummary {
        self.server().prepare_transfer(&self.range_of(key)).await.summary
    }

    /// Receives the lease of a key's range by transfer.
    pub fn take_over(&self, key: &[u8], summary: ReadSummary) {
        self.begin_lease_with(key, 1, Some(summary), 1);
    }

    /// Merges a key's range, as if served by another node, into its left neighbour.
    pub fn merge(&self, key: &[u8]) {
        let (merged, right) = {
            let mut ranges = self.ranges.lock().unwrap();
            let at = ranges.iter().position(|(d, _)| d.contains_key(key));
            let at = at.expect("the ranges cover all");
            let (right, _) = ranges.remove(at);
            let (left, _) = ranges.iter_mut().find(|(left, _)| left.end == right.start).unwrap();
            left.end = right.end.clone();
            left.generation = left.generation.max(right.generation) + 1;
            (left.clone(), right)
        };
        self.raise_write_bound(merged.id(), self.write_bound(right.id()));
        let served_until = Some(self.env.clock.now());
        self.server().on_event(&RangeEvent::Merged { merged, right, served_until });
    }

    /// The first lease that a key's range ever had begins only now.
    pub fn delay_first_lease(&self, key: &[u8]) {
        self.begin_lease(key, 0);
    }

    fn begin_lease(&self, key: &[u8], steps: u64) {
        self.begin_lease_with(key, steps, None, 1);
    }

    fn begin_lease_with(
        &self,
        key: &[u8],
        steps: u64,
        summary: Option<ReadSummary>,
        previous_holder: u64,
    ) {
        let (descriptor, lease, previous_start) = {
            let mut ranges = self.ranges.lock().unwrap();
            let found = ranges.iter_mut().find(|(d, _)| d.contains_key(key));
            let (descriptor, lease) = found.expect("the ranges cover all");
            lease.sequence += steps;
            let previous_start = lease.start_ts();
            lease.start = self.env.clock.now().raw();
            (descriptor.clone(), lease.clone(), previous_start)
        };
        let server = self.server();
        server.on_event(&RangeEvent::LeaseLost { descriptor: descriptor.clone() });
        server.on_event(&RangeEvent::LeaseAcquired {
            descriptor,
            lease,
            summary,
            previous_start,
            previous_holder,
        });
    }

    fn write_bound(&self, range: RangeId) -> Timestamp {
        self.write_bounds.lock().unwrap().get(&range).copied().unwrap_or_default()
    }

    fn raise_write_bound(&self, range: RangeId, ts: Timestamp) {
        let mut bounds = self.write_bounds.lock().unwrap();
        bounds.entry(range).and_modify(|bound| *bound = ts.max(*bound)).or_insert(ts);
    }

    /// Advances the closed timestamp to `ts`.
    pub fn close(&self, ts: Timestamp) {
        self.tracker.learn(ts);
    }

    /// Raises the GC threshold to `ts`.
    pub fn keep_since(&self, ts: Timestamp) {
        self.tracker.learn(ts);
        self.tracker.raise_gc_threshold(ts);
    }

    /// Splits a range at `key`.
    pub fn split(&self, key: &str) {
        self.split_at(Bytes::copy_from_slice(key.as_bytes()));
    }

    fn split_at(&self, key: Bytes) {
        let event = {
            let mut ranges = self.ranges.lock().unwrap();
            let range_id = ranges.iter().map(|(range, _)| range.range_id).max().unwrap() + 1;
            let at = ranges.iter().position(|(d, _)| d.contains_key(&key));
            let (left, lease) = &mut ranges[at.expect("the ranges cover all")];
            left.generation += 1;
            let mut right = left.clone();
            right.range_id = range_id;
            right.start = key;
            let mut batch = EngineBatch::default();
            let spans = self.spans.lock().unwrap().within(&right.start, &left.end);
            for entry in spans.under(&right.start) {
                let at = keys::engine_key(Space::Erased, &entry.start, &entry.suffix);
                batch.put(at, entry.stored());
            }
            self.engine.apply(batch).expect("memory does not fail");
            left.end = right.start.clone();
            let (left, lease) = (left.clone(), lease.clone());
            ranges.push((right.clone(), lease));
            self.raise_write_bound(right.id(), self.write_bound(left.id()));
            RangeEvent::Split { left, right }
        };
        self.server().on_event(&event);
    }

    /// Executes a batch on the range of `key`, as if it came over the network.
    pub async fn try_send(
        &self,
        key: &[u8],
        request: BatchRequest,
    ) -> Result<BatchResponse, RangeError> {
        let range = self.range_of(key).id();
        let answer = self.server_of(range).execute(range, Arc::new(sent(&request))).await?;
        Ok(sent(&answer))
    }

    /// Returns the work since the last call.
    pub fn take_work(&self) -> Work {
        let Work { lookups, scanned, log_bytes, single_entries, run_entries } = &*self.engine.1;
        let [lookups, scanned, log_bytes, single_entries, run_entries] =
            [lookups, scanned, log_bytes, single_entries, run_entries]
                .map(|counter| counter.swap(0, Ordering::Relaxed));
        Work { lookups, scanned, log_bytes, single_entries, run_entries }
    }

    /// Number of entries in a keyed space.
    pub fn count(&self, space: Space) -> usize {
        let span = keys::engine_span(space, b"\x01", b"\xff");
        self.engine.snapshot().scan(span).count()
    }
}

/// Encodes and decodes a message, as the network would.
fn sent<M: Message + Default>(message: &M) -> M {
    M::decode(Bytes::from(message.encode_to_vec())).expect("what is encoded can be decoded")
}

fn refusal(reason: RangeErrorReason) -> RangeError {
    RangeError { reason: reason as i32, message: format!("{reason:?}"), ..RangeError::default() }
}

impl Ranges for LocalCluster {
    fn look_back(
        &self,
        range: RangeId,
        (start, end): (&[u8], &[u8]),
        ts: Timestamp,
    ) -> Result<Option<RangeSnapshot>, RangeError> {
        if ts > self.tracker.close(Timestamp::ZERO) {
            return Ok(None);
        }
        if ts <= self.tracker.gc_threshold() {
            return Err(refusal(RangeErrorReason::BelowFloor));
        }
        let (start, end) = (Bytes::copy_from_slice(start), Bytes::copy_from_slice(end));
        let spans = self.spans.lock().unwrap().clone();
        let snapshot = RangeSnapshot::new(self.engine.snapshot(), start, end).with_spans(spans);
        Ok(Some(snapshot.with_write_bound(range, Some(self.write_bound(range)))))
    }

    fn held(&self) -> Vec<HeldRange> {
        let size = *self.size.lock().unwrap();
        let spans = self.spans.lock().unwrap().clone();
        let applied = self.applied.load(Ordering::Relaxed);
        let ranges = self.ranges.lock().unwrap();
        let held = |(range, _): &(RangeDescriptor, Lease)| {
            let descriptor = Arc::new(range.clone());
            let (gc_threshold, applied_index) = (self.tracker.gc_threshold(), applied);
            HeldRange { descriptor, gc_threshold, size, spans: spans.clone(), applied_index }
        };
        ranges.iter().map(held).collect()
    }

    fn note_blocked(&self) {
        add(&self.blocked, 1);
    }

    fn zone_configs(&self) -> Option<Arc<ZoneConfigMap>> {
        Some(self.rules.lock().unwrap().clone())
    }

    fn reload_zone_configs(&self, rules: Vec<(Range<Bytes>, ZoneConfig)>) {
        *self.rules.lock().unwrap() = Arc::new(ZoneConfigMap::new(Arc::default(), rules));
    }

    fn raise_gc_threshold(
        &self,
        _: RangeId,
        gc_threshold: Timestamp,
    ) -> BoxFuture<'static, Result<Timestamp, ProposeError>> {
        let gc_threshold = gc_threshold.min(self.tracker.close(gc_threshold));
        self.tracker.raise_gc_threshold(gc_threshold);
        async move { Ok(gc_threshold) }.boxed()
    }

    fn may_serve(&self, key: &[u8]) -> bool {
        let ranges = self.ranges.lock().unwrap();
        !ranges.iter().any(|(it, lease)| it.contains_key(key) && lease.node_id == ABSENT_NODE.0)
    }

    fn local_range(&self, key: &[u8]) -> Option<Arc<RangeDescriptor>> {
        self.second.get().is_none().then(|| Arc::new(self.range_of(key)))
    }

    fn propose_jointly(
        &self,
        parts: Vec<JointPart>,
    ) -> BoxFuture<'static, Result<(), ProposeError>> {
        // An injected outcome applies to every part.
        let mut fates = self.fates.lock().unwrap();
        if let Some(fate) = fates.first().copied() {
            (1..parts.len()).for_each(|_| fates.insert(0, fate));
        }
        drop(fates);
        let propose = |it: JointPart| self.propose(it.eval, it.batch, it.write_ts, it.callbacks);
        let all = futures::future::join_all(parts.into_iter().map(propose).collect::<Vec<_>>());
        all.map(|results| results.into_iter().collect::<Result<(), _>>()).boxed()
    }

    fn damaged(&self, error: &EngineError) {
        panic!("the store stops: {error}");
    }

    fn begin(&self, range: RangeId, access: &Access<'_>) -> Result<Eval, RangeError> {
        let (start, end) = access.span;
        let mut ranges = self.ranges.lock().unwrap();
        let found = ranges.iter_mut().find(|(d, _)| d.id() == range);
        let (descriptor, lease) = found.ok_or_else(|| refusal(RangeErrorReason::WrongRange))?;
        if !descriptor.contains_span(start, end) {
            return Err(refusal(RangeErrorReason::WrongRange));
        }
        if lease.node_id == ABSENT_NODE.0 {
            return Err(refusal(RangeErrorReason::NotLeaseHolder));
        }
        lease.expiration = self.env.clock.now().saturating_add(LEASE).raw();
        if access.ts >= lease.expiration_ts().saturating_sub(MAX_OFFSET) {
            return Err(refusal(RangeErrorReason::Unavailable));
        }
        let gc_threshold = self.tracker.gc_threshold();
        if access.oldest_read.is_some_and(|ts| ts <= gc_threshold) {
            return Err(refusal(RangeErrorReason::BelowFloor));
        }
        let (start, end) = (Bytes::copy_from_slice(start), Bytes::copy_from_slice(end));
        let slot = self.tracker.enter(lease.sequence, access.min_write_ts);
        let engine = self.engine.snapshot();
        let spans = Arc::new(self.spans.lock().unwrap().within(&descriptor.start, &descriptor.end));
        let snapshot = RangeSnapshot::new(engine, start, end).with_spans(spans);
        Ok(Eval {
            lease: lease.clone(),
            descriptor: Arc::new(descriptor.clone()),
            snapshot: snapshot.with_write_bound(range, Some(self.write_bound(range))),
            slot: slot.expect("no test revokes a lease"),
            gc_threshold,
        })
    }

    fn begin_here(&self, access: &Access<'_>) -> Option<Eval> {
        self.begin(self.range_of(access.span.0).id(), access).ok()
    }

    fn propose(
        &self,
        eval: Eval,
        mut batch: WriteBatch,
        write_ts: Timestamp,
        mut callbacks: Box<dyn ProposalCallbacks>,
    ) -> BoxFuture<'static, Result<(), ProposeError>> {
        assert!(batch.bytes() <= MAX_BATCH_BYTES, "evaluation stops at the bound");
        assert!(write_ts >= eval.min_write_ts(), "a write at a time that is closed");
        assert_ne!(eval.min_write_ts(), Timestamp::ZERO, "a read-only evaluation writes");
        let range = eval.descriptor.id();
        let lease = {
            let ranges = self.ranges.lock().unwrap();
            ranges.iter().find(|(d, _)| d.id() == range).map(|(_, lease)| lease.clone())
        };
        let valid = lease.is_some_and(|lease| {
            lease.sequence == eval.lease.sequence && write_ts < lease.expiration_ts()
        });
        let fate = {
            let mut fates = self.fates.lock().unwrap();
            if fates.is_empty() { None } else { Some(fates.remove(0)) }
        };
        if !valid || fate == Some(ProposalFault::Rejected) {
            callbacks.settled(ProposalOutcome::Never);
            let refused = refusal(RangeErrorReason::NotLeaseHolder);
            return async { Err(ProposeError::Rejected(refused)) }.boxed();
        }
        let written = batch.ops.iter().filter(|op| op.space == Space::Data as u32);
        let newest =
            written.filter_map(|op| Some(Version::decode(op.value.clone()?).ok()?.ts)).max();
        assert!(newest <= Some(write_ts), "a version is above its command's timestamp");
        if newest.is_some() || batch.bulk.as_ref().is_some_and(|bulk| bulk.may_write_versions()) {
            self.raise_write_bound(range, write_ts);
        }
        let (work, unpacked) = (&self.engine.1, batch.ops.len());
        batch.pack();
        let single: usize = batch.ops.iter().map(Message::encoded_len).sum();
        add(&work.log_bytes, single + batch.bulk.as_ref().map_or(0, |bulk| bulk.encoded_len()));
        add(&work.single_entries, batch.ops.len());
        add(&work.run_entries, unpacked - batch.ops.len());
        let mut changes = EngineBatch::default();
        batch.bulk.iter().for_each(|bulk| bulk.write_to(&mut changes));
        for op in &batch.ops {
            let space = Space::keyed_from(op.space).expect("a keyed space");
            let key = keys::engine_key(space, &op.key, &op.suffix);
            match op.value.clone() {
                Some(value) => changes.put(key, value),
                None => changes.delete(key),
            }
        }
        let (engine, spans) = (self.engine.clone(), self.spans.clone());
        let (size, growth) = (self.size.clone(), batch.growth());
        let applied = self.applied.clone();
        let answers_first = self.answers_first.load(Ordering::Relaxed) && fate.is_none();
        if self.releases_early.load(Ordering::Relaxed) {
            callbacks.appended(1);
        }
        if answers_first {
            callbacks.certain();
        }
        let apply = move || {
            if fate != Some(ProposalFault::UnknownLost) {
                engine.apply(changes).expect("memory does not fail");
                applied.fetch_add(1, Ordering::Relaxed);
                *size.lock().unwrap() += growth;
                let mut spans = spans.lock().unwrap();
                batch.bulk.iter().for_each(|bulk| spans.note_bulk(bulk));
                batch.ops.iter().for_each(|op| spans.note(op).expect("made by the server"));
            }
            match fate {
                None => {
                    callbacks.settled(ProposalOutcome::Applied);
                    Ok(())
                }
                Some(_) => {
                    callbacks.settled(ProposalOutcome::Unknown);
                    Err(ProposeError::Unknown)
                }
            }
        };
        let delay = Duration::from_millis(self.apply_delay_ms.load(Ordering::Relaxed));
        if delay.is_zero() {
            let result = apply();
            return async { result }.boxed();
        }
        let (done, outcome) = oneshot::channel();
        let clock = self.env.clock.clone();
        let task = async move {
            clock.sleep(delay).await;
            // The batch applies even if the receiver was dropped.
            let _ = done.send(apply());
        };
        self.env.tasks.spawn("apply", task.boxed());
        if answers_first {
            return async { Ok(()) }.boxed();
        }
        async { outcome.await.expect("applies") }.boxed()
    }
}

impl Routing<BatchProtocol> for LocalCluster {
    fn zone_config(&self, key: &[u8]) -> Arc<ResolvedZoneConfig> {
        self.rules.lock().unwrap().of(key).clone()
    }

    fn nodes(&self) -> BoxFuture<'static, Result<NodesAnswer, SendError>> {
        let nodes = self.nodes.lock().unwrap().clone();
        std::future::ready(Ok(NodesAnswer { nodes, ..NodesAnswer::default() })).boxed()
    }

    fn commit_horizon(&self) -> BoxFuture<'static, Option<Timestamp>> {
        std::future::ready(Some(self.env.clock.latest_write())).boxed()
    }

    fn split(&self, key: Bytes) -> BoxFuture<'static, Result<(), SendError>> {
        if self.range_of(&key).start != key {
            self.split_at(key);
        }
        async { Ok(()) }.boxed()
    }

    fn status(&self, key: Bytes) -> BoxFuture<'static, Result<RangeStatus, SendError>> {
        let descriptor = self.range_of(&key);
        // Sizes are not tracked per range.
        async move { Ok(RangeStatus { descriptor, lease_holder: 1, ..RangeStatus::default() }) }
            .boxed()
    }

    fn lookup(
        &self,
        key: Bytes,
        _: Duration,
    ) -> BoxFuture<'static, Result<RangeDescriptor, SendError>> {
        let found = self.range_of(&key);
        async { Ok(found) }.boxed()
    }

    fn send(
        &self,
        descriptor: RangeDescriptor,
        request: Arc<BatchRequest>,
        repeatable: bool,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<(BatchResponse, NodeId), SendError>> {
        let request = Arc::new(sent(&*request));
        self.sent.lock().unwrap().push(BatchRequest::clone(&request));
        let mut met = self.met(&request);
        let mut repeated = 0;
        while met == Some(SendFault::Lost) && repeatable {
            // The router sends it again.
            (met, repeated) = (self.met(&request), repeated + 1);
        }
        if let Some(SendFault::Cut(key)) = &met {
            self.split_at(key.clone());
        }
        let lost = |n: u64| n.checked_sub(1);
        let order = Ordering::Relaxed;
        let is_lost = self.lose_answers.try_update(order, order, lost).is_ok();
        let twice = self.deliver_twice.load(order) || (is_lost && repeatable);
        let server = self.server_of(descriptor.id());
        let clock = self.env.clock.clone();
        async move {
            if repeated > 0 {
                clock.sleep(Duration::from_millis(10) * repeated).await;
            }
            let left = deadline.saturating_sub(clock.monotonic());
            match &met {
                Some(SendFault::Lost) => return Err(SendError::Unknown),
                Some(SendFault::Unreachable) => return Err(SendError::Unavailable),
                Some(SendFault::Silent) => {
                    clock.sleep(left).await;
                    return Err(SendError::Unknown);
                }
                Some(SendFault::Refused(kind)) => {
                    let now = clock.now().raw();
                    let message = "for the test".into();
                    let (kind, retry_ts) = (*kind as i32, now);
                    let error = BatchError { kind, retry_ts, message, ..BatchError::default() };
                    let error = Some(error);
                    return Ok((
                        BatchResponse { now, error, ..BatchResponse::default() },
                        NodeId(1),
                    ));
                }
                Some(SendFault::Late(millis)) => clock.sleep(Duration::from_millis(*millis)).await,
                Some(SendFault::Unanswered | SendFault::Cut(_)) | None => {}
            }
            let call = async {
                let first = server.execute(descriptor.id(), request.clone()).await;
                if twice { server.execute(descriptor.id(), request).await } else { first }
            };
            let answer = match clock.timeout(left, call).await {
                None => return Err(SendError::Unknown),
                Some(_) if met == Some(SendFault::Unanswered) => return Err(SendError::Unknown),
                Some(_) if is_lost && !repeatable => return Err(SendError::Unknown),
                Some(answer) => answer,
            };
            answer.map(|answer| (sent(&answer), NodeId(1))).map_err(|refused| {
                match refused.reason() {
                    RangeErrorReason::WrongRange => SendError::Moved,
                    RangeErrorReason::Unknown => SendError::Unknown,
                    RangeErrorReason::Invalid => SendError::Invalid(refused.message),
                    RangeErrorReason::BelowFloor => SendError::TooOld,
                    RangeErrorReason::Unavailable
                    | RangeErrorReason::NotLeaseHolder
                    | RangeErrorReason::Damaged => SendError::Unavailable,
                }
            })
        }
        .boxed()
    }
}
