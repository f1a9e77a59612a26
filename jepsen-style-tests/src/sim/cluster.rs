//! The cluster: nodes that live, crash and come back on disks that outlive them.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, LocalBoxFuture};
use kv::clock::{Clock, TimeSource};
use kv::engine::Engine;
use kv::env::{Env, TaskScope, Transport};
use kv::ids::NodeId;
use kv::log::RaftLog;
use kv::mutant::Mutant;
use kv::range::bootstrap::{StoreIdent, bootstrap, join};
use kv::rpc::NodeReport;
use kv::sim::disk::{SimDisk, SyncLatency};
use kv::sim::engine::SimEngine;
use kv::sim::log::SimLog;
use node::node::{Node, NodeConfig};
use node::pg::{Limits, Server};
use node::sessions::{DEFAULT_NODE_BYTES, Sessions};
use node::sim::{LinkProfile, SimNetwork, SimScope, SimTime, SimTransport, TraceSink};
use tokio::io::DuplexStream;
use tokio::sync::oneshot;
use tokio::time::Instant;
use txn::db::Db;

use crate::level::Level;
use crate::observer::{Observer, Tap};
use crate::rng::SeedRng;
use crate::sim::settings::{self, ALL, Distances, Growth, NODES};
use crate::sim::sought;
use crate::sql_client::{Pipe, Servers};

/// Largest difference between two clocks.
pub(super) const MAX_OFFSET: Duration = Duration::from_millis(500);
/// When the simulated world begins, in Unix milliseconds: 2026-01-01.
pub(super) const EPOCH_MS: u64 = 1_767_225_600_000;
/// Bytes on their way between a client and its node, in either direction: as many as a socket holds.
const PIPE_BYTES: usize = 64 << 10;
/// What went wrong is kept up to this.
const FAULTS_MAX: usize = 100;
/// How long a node that is told to end tries to get rid of its leases, as in a real process.
const DRAIN_PATIENCE: Duration = Duration::from_secs(3);
const CLUSTER_ID: u64 = 0x006d_6572_6964_6961;

/// One place for a node: what survives a crash, and the present life if there is one.
struct Seat {
    id: NodeId,
    disk: Arc<SimDisk>,
    time: SimTime,
    lives: u64,
    life: Option<Life>,
    /// The store is made to fail: that it does is right.
    failing: bool,
    /// It never comes back.
    is_lost: bool,
}

struct Life {
    node: Node,
    scope: SimScope,
    engine: Arc<SimEngine>,
    /// Its SQL port.
    server: Arc<Server<Sessions>>,
    /// It was told to end, and others have its leases, as far as they would.
    drained: Arc<AtomicBool>,
}

/// A cluster of [`NODES`], and some spare ones.
pub struct Cluster {
    pub(super) seed: u64,
    mutant: Option<Mutant>,
    /// Checks the protocol rules in every process that starts while it is set.
    pub(super) observer: RefCell<Option<Observer>>,
    /// The network between them.
    pub network: Arc<SimNetwork>,
    chaos: Arc<SeedRng>,
    /// Which leases and replicas move.
    pub(super) moves: SeedRng,
    /// A range is being moved.
    pub(super) is_moving: Arc<AtomicBool>,
    /// The cluster places its replicas itself.
    pub(super) growth: Option<Growth>,
    start: Instant,
    sink: Option<TraceSink>,
    seats: RefCell<Vec<Seat>>,
    /// How far apart the nodes are: see [`Cluster::shape_links`].
    pub(super) distances: Cell<Distances>,
    /// The sum of the steps that all clocks have made together, in milliseconds.
    pub(super) clock_steps_ms: Cell<i64>,
    /// Clients ask for commit wait.
    pub(super) strict: Cell<bool>,
    /// All clients are at this level.
    pub(super) level: Cell<Option<Level>>,
    /// What went wrong and shows in no history: damaged stores, panics, failed stores, errors that no client should see.
    pub faults: RefCell<Vec<String>>,
    /// Snapshots that took the place of what a replica had, in the lives that are over.
    pub snapshots: Cell<u64>,
}

impl Cluster {
    /// Bootstraps and starts all nodes. Within a paused runtime.
    pub async fn start(seed: u64, mutant: Option<Mutant>, sink: Option<TraceSink>) -> Cluster {
        Cluster::start_with(seed, mutant, sink, None).await
    }

    /// As [`Cluster::start`]; a cluster that grows places its replicas itself.
    pub(super) async fn start_with(
        seed: u64,
        mutant: Option<Mutant>,
        sink: Option<TraceSink>,
        growth: Option<Growth>,
    ) -> Cluster {
        Cluster::start_observed(seed, mutant, sink, growth, None).await
    }

    /// As [`Cluster::start_with`], under an observer.
    pub(super) async fn start_observed(
        seed: u64,
        mutant: Option<Mutant>,
        sink: Option<TraceSink>,
        growth: Option<Growth>,
        observer: Option<Observer>,
    ) -> Cluster {
        let rng = Arc::new(SeedRng::stream(seed, "network", 0));
        let network = SimNetwork::new(rng, sink.clone());
        if sought::keeps_clocks_apart(seed, mutant) {
            network.keep_clocks_apart();
        }
        let start = Instant::now();
        let founders = growth.as_ref().map_or(&NODES[..], |growth| growth.founders);
        let mut seats = Vec::new();
        for id in ALL {
            let disk = SimDisk::new();
            let engine = SimEngine::open(disk.clone()).expect("an empty disk opens");
            let ident = StoreIdent::first(CLUSTER_ID, id);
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
            seats.push(Seat {
                id,
                disk,
                time,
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
            chaos: Arc::new(SeedRng::stream(seed, "crash", 0)),
            moves: SeedRng::stream(seed, "moves", 0),
            is_moving: Arc::default(),
            growth,
            start,
            sink,
            seats: RefCell::new(seats),
            distances: Cell::default(),
            clock_steps_ms: Cell::default(),
            strict: Cell::default(),
            level: Cell::default(),
            faults: RefCell::default(),
            snapshots: Cell::default(),
        };
        for id in ALL {
            cluster.restart(id);
        }
        cluster
    }

    /// The node's present life.
    pub fn node(&self, id: NodeId) -> Option<(Node, SimScope)> {
        let seats = self.seats.borrow();
        let life = seats.iter().find(|seat| seat.id == id)?.life.as_ref()?;
        Some((life.node.clone(), life.scope.clone()))
    }

    /// A connection to the node's SQL port, unless the node is down. It ends with the node's present life.
    fn connect(&self, id: NodeId) -> Option<DuplexStream> {
        let seats = self.seats.borrow();
        let life = seats.iter().find(|seat| seat.id == id)?.life.as_ref()?;
        let (near, far) = tokio::io::duplex(PIPE_BYTES);
        let server = life.server.clone();
        let serve = async move { server.serve(far).await };
        life.scope.spawn("sql", Box::pin(serve));
        Some(near)
    }

    /// The engine of the node's present life.
    pub fn engine(&self, id: NodeId) -> Option<Arc<SimEngine>> {
        let seats = self.seats.borrow();
        Some(seats.iter().find(|seat| seat.id == id)?.life.as_ref()?.engine.clone())
    }

    /// Runs something as a task of a node: a crash ends it where it stands. None: the node is down, or nobody knows what came of it.
    pub(super) async fn run_at<T: Send + 'static>(
        &self,
        id: NodeId,
        patience: Duration,
        work: impl FnOnce(Db, Clock) -> BoxFuture<'static, T>,
    ) -> Option<T> {
        let (node, scope) = self.node(id)?;
        let (sender, answer) = oneshot::channel();
        let work = work(node.db().clone(), node.env().clock.clone());
        drop(node);
        let task = async move {
            // Nobody may wait any more.
            let _ = sender.send(work.await);
        };
        scope.spawn("client", Box::pin(task));
        tokio::time::timeout(patience, answer).await.ok()?.ok()
    }

    /// From now on every link is like this, and takes as much longer as its nodes are apart.
    pub(super) fn shape_links(&self, profile: LinkProfile) {
        self.network.set_profile_all(profile);
        let distances = self.distances.get();
        if distances == Distances::default() {
            return;
        }
        let pairs = ALL.iter().flat_map(|from| ALL.iter().map(move |to| (*from, *to)));
        for (from, to) in pairs.filter(|(from, to)| from != to) {
            let base = profile.base + distances.between(from, to);
            self.network.set_profile(from, to, LinkProfile { base, ..profile });
        }
    }

    /// The node's clock.
    pub fn time(&self, id: NodeId) -> SimTime {
        let seats = self.seats.borrow();
        seats.iter().find(|seat| seat.id == id).expect("one of ALL").time.clone()
    }

    /// The node's clock shows the true time from now on, moved by `error_ms`, whatever its rate was before.
    pub fn set_clock_error(&self, id: NodeId, error_ms: i64) {
        let time = self.time(id);
        let node_ms = i64::try_from(time.monotonic().as_millis()).expect("a short simulation");
        let true_ms = i64::try_from(self.start.elapsed().as_millis()).expect("a short simulation");
        time.set_offset_ms(true_ms + self.clock_steps_ms.get() - node_ms + error_ms);
    }

    /// The node's disk.
    pub fn disk(&self, id: NodeId) -> Arc<SimDisk> {
        let seats = self.seats.borrow();
        seats.iter().find(|seat| seat.id == id).expect("one of ALL").disk.clone()
    }

    /// From now on the node's store may fail, or not any more. Meanwhile its process ends when it does: see
    /// [`Cluster::end_failed`].
    pub fn set_failing(&self, id: NodeId, failing: bool) {
        let mut seats = self.seats.borrow_mut();
        seats.iter_mut().find(|seat| seat.id == id).expect("one of ALL").failing = failing;
    }

    /// Tells the node to end: see [`Cluster::end_failed`].
    pub fn drain(&self, id: NodeId) {
        let seats = self.seats.borrow();
        let life = seats.iter().find(|seat| seat.id == id).and_then(|seat| seat.life.as_ref());
        let Some(life) = life else { return };
        let (store, drained) = (life.node.store().clone(), life.drained.clone());
        let drain = async move {
            store.drain(DRAIN_PATIENCE).await;
            drained.store(true, Ordering::SeqCst);
        };
        life.scope.spawn("drain", Box::pin(drain));
    }

    /// One of the leases that a node holds is handed over.
    pub fn move_a_lease(&self, id: NodeId) {
        let Some((node, scope)) = self.node(id) else { return };
        let held = node.store().held_ranges();
        if held.is_empty() {
            return;
        }
        let (store, range) = (node.store().clone(), self.moves.pick(&held).id());
        let hand_over = async move {
            // Those who would not take it have their reasons.
            let _ = store.hand_over(range).await;
        };
        scope.spawn("hand-over", Box::pin(hand_over));
    }

    /// Ends the processes of nodes that were told to, and of those whose stores have failed as they were made to. As a process
    /// does, not as a loss of power.
    pub async fn end_failed(&self) {
        for id in ALL {
            let failed = {
                let seats = self.seats.borrow();
                seats.iter().any(|seat| {
                    let failure = seat.life.as_ref().and_then(|life| life.node.store().failure());
                    let drained =
                        seat.life.as_ref().is_some_and(|life| life.drained.load(Ordering::SeqCst));
                    seat.id == id && (drained || seat.failing && failure.is_some())
                })
            };
            if failed {
                self.crash(id).await;
            }
        }
    }

    /// The node's clock has been beyond the offset: it must have noticed. That a mutant does not is to show in what clients
    /// read.
    pub fn expect_stopped(&self, id: NodeId) {
        if self.mutant.is_none() && self.is_running(id) {
            self.complain(format!("{id} did not stop, though its clock went beyond the offset"));
        }
    }

    /// True iff the node lives and its store runs.
    pub fn is_running(&self, id: NodeId) -> bool {
        self.node(id).is_some_and(|(node, _)| node.store().failure().is_none())
    }

    /// The node loses power: its tasks at their present awaits, and what its disk had not synced.
    pub async fn crash(&self, id: NodeId) {
        let Some((life, disk)) = self.take_life(id) else { return };
        self.note_trouble(id, &life);
        life.scope.crash();
        self.network.crash(id);
        let scope = life.scope.clone();
        drop(life);
        scope.gone().await;
        disk.crash(&*self.chaos);
    }

    fn take_life(&self, id: NodeId) -> Option<(Life, Arc<SimDisk>)> {
        let mut seats = self.seats.borrow_mut();
        let seat = seats.iter_mut().find(|seat| seat.id == id)?;
        Some((seat.life.take()?, seat.disk.clone()))
    }

    /// Starts the node from what its disk holds. A node that is up is left alone.
    pub fn restart(&self, id: NodeId) {
        let mut seats = self.seats.borrow_mut();
        let seat = seats.iter_mut().find(|seat| seat.id == id).expect("one of ALL");
        if seat.life.is_some() || seat.is_lost {
            return;
        }
        seat.lives += 1;
        let observer = self.observer.borrow().clone();
        match live((self.seed, self.mutant), &self.network, seat, self.growth.as_ref(), observer) {
            Ok(life) => seat.life = Some(life),
            Err(why) => self.complain(format!("{id} does not start: {why}")),
        }
    }

    /// A deletion of many rows leaves something that stays: its span is on one range, and nothing is collected before the end.
    pub fn keeps_erasures(&self) -> bool {
        settings::keeps_erasures(self.seed)
    }

    /// How long the world has been there.
    pub(super) fn age(&self) -> Duration {
        self.start.elapsed()
    }

    /// From now on a node does not come back. False: it did not before.
    pub(super) fn lose(&self, id: NodeId) -> bool {
        let mut seats = self.seats.borrow_mut();
        let seat = seats.iter_mut().find(|seat| seat.id == id).expect("one of ALL");
        !std::mem::replace(&mut seat.is_lost, true)
    }

    /// Looks for panics and failed stores.
    fn note_trouble(&self, id: NodeId, life: &Life) {
        let installed = life.node.store().snapshots_installed();
        self.snapshots.set(self.snapshots.get() + installed);
        let mut faults = self.faults.borrow_mut();
        for task in life.scope.panicked() {
            faults.push(format!("{id}: a task panicked: {task}"));
        }
        let failing = self.seats.borrow().iter().any(|seat| seat.id == id && seat.failing);
        if let Some(why) = life.node.store().failure().filter(|_| !failing) {
            faults.push(format!("{id}: the store failed: {why}"));
        }
    }

    /// Ends the world: what every life has to say for itself, and then none is left.
    pub async fn stop(&self) {
        for id in ALL {
            if let Some((life, _)) = self.take_life(id) {
                self.note_trouble(id, &life);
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
    fn nodes(&self) -> Vec<NodeId> {
        match self.growth {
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

    /// At READ COMMITTED a key that one statement has found free may be taken before the next one.
    fn bears(&self, code: &str) -> bool {
        self.level.get() == Some(Level::ReadCommitted) && code == "23505"
    }

    /// The first hundred will do.
    fn complain(&self, what: String) {
        self.note(&|| format!("complaint {what}"));
        let mut faults = self.faults.borrow_mut();
        if faults.len() < FAULTS_MAX {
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
    seat: &Seat,
    growth: Option<&Growth>,
    observer: Option<Observer>,
) -> Result<Life, String> {
    let unsafe_log = mutant == Some(Mutant::AckBeforeFsync);
    let engine = Arc::new(SimEngine::open(seat.disk.clone()).map_err(|error| error.to_string())?);
    let log = SimLog::open(seat.disk.clone(), unsafe_log).map_err(|error| error.to_string())?;
    let rng = SeedRng::stream(seed, &format!("preemptions {}", seat.id), seat.lives);
    let scope = SimScope::new().preempted(Arc::new(rng), settings::preemptions_per_mille(seed));
    let clock = Clock::new(Arc::new(seat.time.clone()), MAX_OFFSET);
    let transport = SimTransport::connect(network, seat.id, clock.clone(), Arc::new(scope.clone()));
    let mut env = Env {
        node_id: seat.id,
        clock: clock.clone(),
        // Every life has its own stream: incarnations and transaction ids must not repeat.
        rng: Arc::new(SeedRng::stream(seed, &format!("node {}", seat.id), seat.lives)),
        transport: transport.clone() as Arc<dyn Transport>,
        tasks: Arc::new(scope.clone()),
        mutant,
    };
    let mut log: Arc<dyn RaftLog> = Arc::new(log);
    let mut store_engine: Arc<dyn Engine> = engine.clone();
    let tap = observer
        .map(|observer| Tap::attach(&observer, &seat.time, &mut env, &mut store_engine, &mut log));
    let mut store = settings::store_config(seed);
    if growth.is_some_and(|growth| growth.has_slow_snapshots) {
        (store.snapshot_part_bytes, store.snapshot_bytes_per_second) = (1_000, 1_000);
    }
    let config = NodeConfig {
        store,
        txn: settings::txn_config(seed),
        garbage: settings::garbage_config(seed),
        members: ALL.to_vec(),
        own: NodeReport {
            identity: seat.id.0,
            locality: growth.map(|growth| growth.locality(seat.id)).unwrap_or_default(),
            ..NodeReport::default()
        },
        placement: growth.map(|growth| growth.policy.clone()),
    };
    let node = Node::start(env, config, store_engine, log).map_err(|error| error.to_string())?;
    if let Some(tap) = tap {
        tap.started(node.store());
    }
    transport.register(node.inbound());
    let (rng, limits) = (node.env().rng.clone(), Limits::recommended());
    let server =
        Arc::new(Server::new(Sessions::new(&node, DEFAULT_NODE_BYTES), clock, rng, limits));
    Ok(Life { node, scope, engine, server, drained: Arc::default() })
}
