//! The simulated cluster: nodes crash and restart on persistent simulated disks.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::world::{LinkProfile, SimNetwork, SimScope, SimTime, SimTransport, TraceSink};
use futures::future::{BoxFuture, LocalBoxFuture};
use kv::clock::{Clock, TimeSource};
use kv::engine::Engine;
use kv::env::{Env, TaskScope, Transport};
use kv::ids::NodeId;
use kv::log::RaftLog;
use kv::mutant::Mutant;
use kv::range::bootstrap::{IdentError, StoreIdent, bootstrap, join};
use kv::rpc::NodeReport;
use kv::store::OpenError;
use kv::version::{ClusterVersion, NodeVersion, UnsupportedVersion, VersionRange};
use kv_sim::disk::{SimDisk, SyncLatency};
use kv_sim::engine::SimEngine;
use kv_sim::log::SimLog;
use kv_sim::watermark::SimWatermark;
use node::node::{Node, NodeConfig};
use node::pg::{Limits, Server};
use node::sessions::{DEFAULT_NODE_BYTES, Memory, Sessions};
use sql::object_store::MemoryStore;
use tokio::io::DuplexStream;
use tokio::sync::oneshot;
use tokio::time::Instant;
use txn::db::Db;

use crate::level::Level;
use crate::nemesis::FaultKind;
use crate::observer::{Observer, Tap};
use crate::rng::SeedRng;
use crate::sim::settings::{self, ALL, Distances, Growth, NODES, PREVIOUS_BINARY};
use crate::sim::{mutant_bias, wan};
use crate::sql_client::{Pipe, Servers};

/// Largest difference between two clocks.
pub const MAX_OFFSET: Duration = Duration::from_millis(500);
/// When the simulated world begins, in Unix milliseconds: 2026-01-01.
pub(super) const EPOCH_MS: u64 = 1_767_225_600_000;
/// Bytes buffered in each direction of a client connection, as in a socket.
const PIPE_BYTES: usize = 64 << 10;
/// Maximum violations recorded.
const MAX_FAULTS: usize = 100;
/// Time limit for lease transfers during a drain, as in a real process.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// Share of starts that try the previous binary, while binaries are mixed.
const PREVIOUS_BINARY_PERCENT: u64 = 30;
const CLUSTER_ID: u64 = 0x006d_6572_6964_6961;

/// A node's persistent state, and its current process if it is running.
struct SimHost {
    id: NodeId,
    disk: Arc<SimDisk>,
    time: SimTime,
    /// See [`Growth::starts_alone`].
    watermark: Option<Arc<SimWatermark>>,
    lives: u64,
    life: Option<Incarnation>,
    /// A store failure is expected because of an injected fault.
    failing: bool,
    /// The node is permanently lost.
    is_lost: bool,
}

struct Incarnation {
    node: Node,
    scope: SimScope,
    engine: Arc<SimEngine>,
    /// The node's SQL server.
    server: Arc<Server<Sessions>>,
    /// The node has finished draining its leases.
    drained: Arc<AtomicBool>,
}

/// A cluster of [`NODES`], and some spare ones.
pub struct Cluster {
    /// The root of all randomness.
    pub seed: u64,
    mutant: Option<Mutant>,
    /// Checks the protocol rules in every process that starts while it is set.
    pub(super) observer: RefCell<Option<Observer>>,
    /// The network between them.
    pub network: Arc<SimNetwork>,
    /// Holds the backups of all nodes.
    pub(super) object_store: MemoryStore,
    chaos: Arc<SeedRng>,
    /// Randomness for lease and replica moves.
    pub(super) moves: SeedRng,
    /// A range is being moved.
    pub(super) is_moving: Arc<AtomicBool>,
    /// The cluster places its replicas itself.
    pub(super) growth: Option<Growth>,
    /// Each start of a founding node chooses between this binary and the previous one.
    pub mixes_binaries: Cell<bool>,
    binaries: SeedRng,
    start: Instant,
    sink: Option<TraceSink>,
    hosts: RefCell<Vec<SimHost>>,
    /// How far apart the nodes are: see [`Cluster::shape_links`].
    pub(crate) distances: Cell<Distances>,
    /// The distances of [`wan`] apply instead.
    are_regions_apart: Cell<bool>,
    /// The sum of the steps that all clocks have made together, in milliseconds.
    pub(super) clock_steps_ms: Cell<i64>,
    /// Clients ask for commit wait.
    pub(super) strict: Cell<bool>,
    /// All clients are at this level.
    pub(super) level: Cell<Option<Level>>,
    /// Violations outside the histories: damaged or failed stores, panics and unexpected errors.
    pub faults: RefCell<Vec<String>>,
    /// The first reported violation goes to the observer instead, which ends the seed.
    pub(super) ends_at_violation: Cell<bool>,
    /// Snapshots installed by processes that have ended.
    pub snapshots: Cell<u64>,
    /// The kind of each fault that the nemesis has injected.
    pub injected: RefCell<Vec<FaultKind>>,
    /// The row IDs that clients have drawn. Seeds that share a process must not share them.
    row_ids: RefCell<BTreeSet<u64>>,
}

impl Cluster {
    /// Bootstraps and starts all nodes. Within a paused runtime.
    pub async fn start(seed: u64, mutant: Option<Mutant>, sink: Option<TraceSink>) -> Cluster {
        Cluster::start_with(seed, mutant, sink, None).await
    }

    /// As [`Cluster::start`]; a cluster that grows places its replicas itself.
    pub async fn start_with(
        seed: u64,
        mutant: Option<Mutant>,
        sink: Option<TraceSink>,
        growth: Option<Growth>,
    ) -> Cluster {
        Cluster::start_observed(seed, mutant, sink, growth, None, ClusterVersion::NEWEST).await
    }

    /// As [`Cluster::start_with`], under an observer and at a chosen cluster version.
    pub async fn start_observed(
        seed: u64,
        mutant: Option<Mutant>,
        sink: Option<TraceSink>,
        growth: Option<Growth>,
        observer: Option<Observer>,
        version: ClusterVersion,
    ) -> Cluster {
        let rng = Arc::new(SeedRng::stream(seed, "network", 0));
        let network = SimNetwork::new(rng, sink.clone());
        if mutant_bias::keeps_clocks_apart(seed, mutant)
            || growth.as_ref().is_some_and(|growth| growth.keeps_clocks_apart)
        {
            network.keep_clocks_apart();
        }
        let start = Instant::now();
        let founders = growth.as_ref().map_or(&NODES[..], |growth| growth.founders);
        let is_alone = growth.as_ref().is_some_and(|growth| growth.starts_alone);
        let mut hosts = Vec::new();
        let size = growth.as_ref().and_then(|growth| growth.size).unwrap_or(ALL.len() as u64);
        for id in (1..=size).map(NodeId) {
            let disk = SimDisk::new();
            let engine = SimEngine::open(disk.clone()).expect("an empty disk opens");
            let ident = StoreIdent::first(CLUSTER_ID, id).at_version(version);
            let begun = match founders.contains(&id) {
                true => bootstrap(&engine, &ident, founders).await,
                false => join(&engine, &ident).await,
            };
            begun.expect("an empty disk takes writes");
            let time = SimTime::new(EPOCH_MS);
            let latency = SyncLatency {
                time: Arc::new(time.clone()),
                rng: Arc::new(SeedRng::stream(seed, "disk", id.0)),
                range: settings::sync_latency(seed, id),
            };
            disk.set_latency(Some(latency));
            hosts.push(SimHost {
                id,
                disk,
                time,
                watermark: is_alone.then(Arc::default),
                lives: 0,
                life: None,
                failing: false,
                is_lost: false,
            });
        }
        let cluster = Cluster {
            seed,
            mutant,
            observer: RefCell::new(observer),
            network,
            object_store: MemoryStore::default(),
            chaos: Arc::new(SeedRng::stream(seed, "crash", 0)),
            moves: SeedRng::stream(seed, "moves", 0),
            is_moving: Arc::default(),
            growth,
            mixes_binaries: Cell::new(version < ClusterVersion::NEWEST),
            binaries: SeedRng::stream(seed, "binaries", 0),
            start,
            sink,
            hosts: RefCell::new(hosts),
            distances: Cell::default(),
            are_regions_apart: Cell::default(),
            clock_steps_ms: Cell::default(),
            strict: Cell::default(),
            level: Cell::default(),
            faults: RefCell::default(),
            ends_at_violation: Cell::default(),
            snapshots: Cell::default(),
            injected: RefCell::default(),
            row_ids: RefCell::default(),
        };
        for id in cluster.ids().into_iter().filter(|id| !is_alone || founders.contains(id)) {
            cluster.restart(id);
        }
        cluster
    }

    /// Lists all nodes, running or not.
    pub fn ids(&self) -> Vec<NodeId> {
        self.hosts.borrow().iter().map(|host| host.id).collect()
    }

    /// Returns the node's current process.
    pub fn node(&self, id: NodeId) -> Option<(Node, SimScope)> {
        let hosts = self.hosts.borrow();
        let life = hosts.iter().find(|host| host.id == id)?.life.as_ref()?;
        Some((life.node.clone(), life.scope.clone()))
    }

    /// Connects to a running node's SQL port. The connection ends with the process.
    fn connect(&self, id: NodeId) -> Option<DuplexStream> {
        let hosts = self.hosts.borrow();
        let life = hosts.iter().find(|host| host.id == id)?.life.as_ref()?;
        let (near, far) = tokio::io::duplex(PIPE_BYTES);
        let server = life.server.clone();
        let serve = async move { Box::pin(server.serve(far)).await };
        life.scope.spawn("sql", Box::pin(serve));
        Some(near)
    }

    /// Returns the engine of the node's current process.
    pub fn engine(&self, id: NodeId) -> Option<Arc<SimEngine>> {
        let hosts = self.hosts.borrow();
        Some(hosts.iter().find(|host| host.id == id)?.life.as_ref()?.engine.clone())
    }

    /// Runs `work` as a node task, which a crash aborts. Returns `None` if the node is down or the
    /// outcome is unknown.
    pub(super) async fn run_at<T: Send + 'static>(
        &self,
        id: NodeId,
        timeout: Duration,
        work: impl FnOnce(Db, Clock) -> BoxFuture<'static, T>,
    ) -> Option<T> {
        let (node, scope) = self.node(id)?;
        let (sender, answer) = oneshot::channel();
        let work = work(node.db().clone(), node.env().clock.clone());
        drop(node);
        let task = async move {
            // The caller may have timed out.
            let _ = sender.send(work.await);
        };
        scope.spawn("client", Box::pin(task));
        tokio::time::timeout(timeout, answer).await.ok()?.ok()
    }

    /// Applies `profile` to every link, adding the latency between its nodes.
    pub fn shape_links(&self, profile: LinkProfile) {
        self.network.set_profile_all(profile);
        let (distances, is_wide) = (self.distances.get(), self.are_regions_apart.get());
        if distances == Distances::default() && !is_wide {
            return;
        }
        let ids = self.ids();
        let pairs = ids.iter().flat_map(|from| ids.iter().map(move |to| (*from, *to)));
        for (from, to) in pairs.filter(|(from, to)| from != to) {
            let distance = match is_wide {
                true => wan::round_trip(wan::region_of(from), wan::region_of(to)) / 2,
                false => distances.between(from, to),
            };
            let base = profile.base + distance;
            self.network.set_profile(from, to, LinkProfile { base, ..profile });
        }
    }

    /// Returns true if the nodes are in several regions.
    pub(super) fn has_regions(&self) -> bool {
        self.growth.as_ref().is_some_and(|growth| growth.has_regions)
    }

    /// Adds or removes the latency between the regions of [`Growth::in_regions`].
    pub fn set_regions_apart(&self, are_apart: bool) {
        self.are_regions_apart.set(are_apart);
        self.shape_links(LinkProfile::LAN);
    }

    /// The node's clock.
    pub fn time(&self, id: NodeId) -> SimTime {
        let hosts = self.hosts.borrow();
        hosts.iter().find(|host| host.id == id).expect("one of ALL").time.clone()
    }

    /// Sets the node's clock to true time plus `error_ms`, discarding accumulated drift.
    pub fn set_clock_error(&self, id: NodeId, error_ms: i64) {
        let time = self.time(id);
        let node_ms = i64::try_from(time.monotonic().as_millis()).expect("a short simulation");
        let true_ms = i64::try_from(self.start.elapsed().as_millis()).expect("a short simulation");
        time.set_offset_ms(true_ms + self.clock_steps_ms.get() - node_ms + error_ms);
    }

    /// The node's disk.
    pub fn disk(&self, id: NodeId) -> Arc<SimDisk> {
        let hosts = self.hosts.borrow();
        hosts.iter().find(|host| host.id == id).expect("one of ALL").disk.clone()
    }

    /// Sets whether a store failure is expected. If so, [`Cluster::end_failed`] ends the failed
    /// process.
    pub fn set_failing(&self, id: NodeId, failing: bool) {
        let mut hosts = self.hosts.borrow_mut();
        hosts.iter_mut().find(|host| host.id == id).expect("one of ALL").failing = failing;
    }

    /// Starts draining the node. [`Cluster::end_failed`] then ends its process.
    pub fn drain(&self, id: NodeId) {
        let hosts = self.hosts.borrow();
        let life = hosts.iter().find(|host| host.id == id).and_then(|host| host.life.as_ref());
        let Some(life) = life else { return };
        let (store, drained) = (life.node.store().clone(), life.drained.clone());
        let drain = async move {
            store.drain(DRAIN_TIMEOUT).await;
            drained.store(true, Ordering::SeqCst);
        };
        life.scope.spawn("drain", Box::pin(drain));
    }

    /// Transfers a random lease away from the node.
    pub fn move_a_lease(&self, id: NodeId) {
        let Some((node, scope)) = self.node(id) else { return };
        let held = node.store().held_ranges();
        if held.is_empty() {
            return;
        }
        let (store, range) = (node.store().clone(), self.moves.pick(&held).id());
        let transfer_lease = async move {
            // The transfer may legitimately be refused.
            let _ = store.transfer_lease(range).await;
        };
        scope.spawn("hand-over", Box::pin(transfer_lease));
    }

    /// Ends drained processes and those with an expected store failure, as an exit without power
    /// loss.
    pub async fn end_failed(&self) {
        for id in self.ids() {
            let failed = {
                let hosts = self.hosts.borrow();
                hosts.iter().any(|host| {
                    let failure = host.life.as_ref().and_then(|life| life.node.store().failure());
                    let drained =
                        host.life.as_ref().is_some_and(|life| life.drained.load(Ordering::SeqCst));
                    host.id == id && (drained || host.failing && failure.is_some())
                })
            };
            if failed {
                self.crash(id).await;
            }
        }
    }

    /// Checks that a node stopped after exceeding the clock offset. Skipped for mutants, which must
    /// be caught through client reads.
    pub fn expect_stopped(&self, id: NodeId) {
        if self.mutant.is_none() && self.is_running(id) {
            self.report_violation(format!(
                "{id} did not stop, though its clock went beyond the offset"
            ));
        }
    }

    /// True iff the node lives and its store runs.
    pub fn is_running(&self, id: NodeId) -> bool {
        self.node(id).is_some_and(|(node, _)| node.store().failure().is_none())
    }

    /// Simulates power loss: aborts the node's tasks and drops unsynced writes.
    pub async fn crash(&self, id: NodeId) {
        let Some((life, disk)) = self.take_incarnation(id) else { return };
        self.record_failures(id, &life);
        life.scope.crash();
        self.network.crash(id);
        let scope = life.scope.clone();
        drop(life);
        scope.gone().await;
        disk.crash(&*self.chaos);
    }

    /// Like [`Cluster::crash`], and the node also loses its watermark.
    pub async fn reboot(&self, id: NodeId) {
        self.crash(id).await;
        let hosts = self.hosts.borrow();
        let host = hosts.iter().find(|host| host.id == id).expect("one of ALL");
        host.watermark.iter().for_each(|watermark| watermark.reboot());
    }

    fn take_incarnation(&self, id: NodeId) -> Option<(Incarnation, Arc<SimDisk>)> {
        let mut hosts = self.hosts.borrow_mut();
        let host = hosts.iter_mut().find(|host| host.id == id)?;
        Some((host.life.take()?, host.disk.clone()))
    }

    /// Starts the node from its disk, unless it is running or permanently lost.
    pub fn restart(&self, id: NodeId) {
        // Spare nodes seldom restart, so they would prevent most finalizations. A restored store
        // needs a link to learn that it is outdated.
        let rolls_back = self.mixes_binaries.get()
            && NODES.contains(&id)
            && !self.hosts.borrow().iter().any(|host| host.id == id && host.failing)
            && self.binaries.percent(PREVIOUS_BINARY_PERCENT);
        if rolls_back && self.restart_with(id, PREVIOUS_BINARY).is_ok() {
            return;
        }
        if let Err(why) = self.restart_with(id, VersionRange::BUILD) {
            self.report_violation(format!("{id} does not start: {why}"));
        }
    }

    /// As [`Cluster::restart`], with a chosen binary. Fails if the store refuses that binary.
    pub(super) fn restart_with(
        &self,
        id: NodeId,
        binary: VersionRange,
    ) -> Result<(), UnsupportedVersion> {
        let mut hosts = self.hosts.borrow_mut();
        let host = hosts.iter_mut().find(|host| host.id == id).expect("one of ALL");
        if host.life.is_some() || host.is_lost {
            return Ok(());
        }
        host.lives += 1;
        let observer = self.observer.borrow().clone();
        match live(
            (self.seed, self.mutant),
            &self.network,
            &self.object_store,
            host,
            binary,
            self.growth.as_ref(),
            observer,
        ) {
            Ok(life) => host.life = Some(life),
            Err(OpenError::Ident(IdentError::Version(refusal))) => {
                self.network.crash(id);
                return Err(refusal);
            }
            Err(why) => self.report_violation(format!("{id} does not start: {why}")),
        }
        Ok(())
    }

    /// Returns true if bulk deletes leave range tombstones: spans stay in one range and GC does not
    /// run.
    pub fn keeps_range_tombstones(&self) -> bool {
        settings::keeps_range_tombstones(self.seed)
    }

    /// Returns the elapsed simulated time.
    pub fn age(&self) -> Duration {
        self.start.elapsed()
    }

    /// Marks a node as permanently lost. Returns false if it already was.
    pub fn lose(&self, id: NodeId) -> bool {
        let mut hosts = self.hosts.borrow_mut();
        let host = hosts.iter_mut().find(|host| host.id == id).expect("one of ALL");
        !std::mem::replace(&mut host.is_lost, true)
    }

    /// Looks for panics and failed stores.
    fn record_failures(&self, id: NodeId, life: &Incarnation) {
        let installed = life.node.store().snapshots_installed();
        self.snapshots.set(self.snapshots.get() + installed);
        let mut faults = self.faults.borrow_mut();
        for task in life.scope.panicked() {
            faults.push(format!("{id}: a task panicked: {task}"));
        }
        let failing = self.hosts.borrow().iter().any(|host| host.id == id && host.failing);
        if let Some(why) = life.node.store().failure().filter(|_| !failing) {
            faults.push(format!("{id}: the store failed: {why}"));
        }
    }

    /// Stops all nodes and collects their panics and failures.
    pub async fn stop(&self) {
        for id in self.ids() {
            if let Some((life, _)) = self.take_incarnation(id) {
                self.record_failures(id, &life);
                life.scope.crash();
                self.network.crash(id);
                let scope = life.scope.clone();
                drop(life);
                scope.gone().await;
            }
        }
    }
}

impl Servers for Cluster {
    fn reserve_id(&self, id: u64) -> bool {
        self.row_ids.borrow_mut().insert(id)
    }

    fn nodes(&self) -> Vec<NodeId> {
        match self.growth {
            Some(_) if self.has_regions() => self.ids(),
            // Some of the others have not joined yet.
            Some(_) => NODES.to_vec(),
            None => settings::gateways(self.seed, self.strict.get()).to_vec(),
        }
    }

    fn dial(&self, at: NodeId) -> LocalBoxFuture<'_, Option<Box<dyn Pipe>>> {
        let pipe = self.connect(at).map(|pipe| Box::new(pipe) as Box<dyn Pipe>);
        Box::pin(std::future::ready(pipe))
    }

    fn config(&self) -> tokio_postgres::Config {
        let mut config = tokio_postgres::Config::new();
        config.user("root").dbname("defaultdb");
        if self.strict.get() {
            config.options("-c commit_wait=on");
        }
        config
    }

    fn isolation(&self) -> Option<&str> {
        self.level.get().map(Level::name)
    }

    fn mixes_levels(&self) -> bool {
        self.level.get().is_none()
    }

    /// At READ COMMITTED, another transaction may insert a key between two statements.
    fn tolerates(&self, code: &str) -> bool {
        self.level.get() == Some(Level::ReadCommitted) && code == "23505"
    }

    /// Records a violation, up to `MAX_FAULTS`.
    fn report_violation(&self, what: String) {
        self.note(&|| format!("complaint {what}"));
        if self.ends_at_violation.get()
            && let Some(observer) = &*self.observer.borrow()
        {
            return observer.report_violation(what);
        }
        let mut faults = self.faults.borrow_mut();
        if faults.len() < MAX_FAULTS {
            faults.push(what);
        }
    }

    fn note(&self, line: &dyn Fn() -> String) {
        if let Some(sink) = &self.sink {
            sink(&format!("{:>10} {}", self.start.elapsed().as_micros(), line()));
        }
    }
}

fn live(
    (seed, mutant): (u64, Option<Mutant>),
    network: &Arc<SimNetwork>,
    object_store: &MemoryStore,
    host: &SimHost,
    binary: VersionRange,
    growth: Option<&Growth>,
    observer: Option<Observer>,
) -> Result<Incarnation, OpenError> {
    let unsafe_log = mutant == Some(Mutant::AckBeforeFsync);
    let engine = Arc::new(SimEngine::open(host.disk.clone())?);
    let log = SimLog::open(host.disk.clone(), unsafe_log)?;
    let rng = SeedRng::stream(seed, &format!("preemptions {}", host.id), host.lives);
    let scope = SimScope::new().preempted(Arc::new(rng), settings::preemptions_per_mille(seed));
    let clock = Clock::new(Arc::new(host.time.clone()), MAX_OFFSET);
    if let Some(watermark) = host.watermark.clone().filter(|kept| !kept.is_retired()) {
        clock.keep_watermark_in(watermark);
    }
    let transport = SimTransport::connect(network, host.id, clock.clone(), Arc::new(scope.clone()));
    let mut env = Env {
        node_id: host.id,
        clock: clock.clone(),
        // Each process has its own stream: incarnations and transaction ids must not repeat.
        rng: Arc::new(SeedRng::stream(seed, &format!("node {}", host.id), host.lives)),
        transport: transport.clone() as Arc<dyn Transport>,
        tasks: Arc::new(scope.clone()),
        version: NodeVersion::new(binary),
        regions: Default::default(),
        mutant,
    };
    let mut log: Arc<dyn RaftLog> = Arc::new(log);
    let mut store_engine: Arc<dyn Engine> = engine.clone();
    let tap = observer
        .map(|observer| Tap::attach(&observer, &host.time, &mut env, &mut store_engine, &mut log));
    let mut store =
        growth.and_then(|it| it.store.clone()).unwrap_or_else(|| settings::store_config(seed));
    if growth.is_some_and(|growth| growth.has_slow_snapshots) {
        (store.snapshot_part_bytes, store.snapshot_bytes_per_second) = (1_000, 1_000);
    }
    let fan_out = growth.and_then(|growth| growth.fan_out).or(mutant_bias::fan_out(mutant));
    store.fan_out = fan_out.unwrap_or(store.fan_out);
    let config = NodeConfig {
        store,
        txn: growth.and_then(|it| it.txn.clone()).unwrap_or_else(|| settings::txn_config(seed)),
        garbage: settings::garbage_config(seed),
        members: growth
            .filter(|growth| growth.size.is_some())
            .map_or(&ALL[..], |growth| growth.founders)
            .to_vec(),
        own: NodeReport {
            identity: host.id.0,
            locality: growth.map(|growth| growth.locality(host.id)).unwrap_or_default(),
            ..NodeReport::default()
        },
        placement: growth.map(|growth| growth.policy.clone()),
        audit: node::audit::AuditLog::default(),
        engine: Default::default(),
        skips_fsync: false,
    };
    let node = Node::start(env, config, store_engine, log)?;
    if let Some(tap) = tap {
        tap.started(node.store());
    }
    transport.register(node.inbound());
    let (rng, limits) = (node.env().rng.clone(), Limits::recommended());
    let server = Arc::new(
        Server::new(
            Sessions::new(&node, Memory::new(DEFAULT_NODE_BYTES))
                .with_object_stores(object_store.client(node.env())),
            clock,
            rng,
            limits,
        )
        .with_cancels(node.cancels().clone()),
    );
    Ok(Incarnation { node, scope, engine, server, drained: Arc::default() })
}
