//! Runs one seed, from cluster start to verdict.

use std::collections::BTreeSet;
use std::io::Write;
use std::rc::Rc;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use crate::world::{LinkProfile, TraceSink};
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use kv::mutant::Mutant;
use kv_sim::disk::SimDisk;
use tokio::task::LocalSet;
use tokio::time::Instant;

use crate::activity::spawn_client;
use crate::checker::Verdict;
use crate::checker::transactions::Model;
use crate::client::{ClientInterface, Key, Workload};
use crate::generator;
use crate::history::{Counts, History};
use crate::judge::{Guarantees, judge};
use crate::level::Level;
use crate::nemesis::{Action, FaultKind, FaultPlan, Limits};
use crate::observer::{Observer, PathCounts};
use crate::report::{MIN_OPERATIONS, SeedReport};
use crate::rng::SeedRng;
use crate::sim::bulk_delete::BulkDeletes;
use crate::sim::cluster::{Cluster, MAX_OFFSET};
use crate::sim::current_reads::Watch;
use crate::sim::drills::Selection;
use crate::sim::feed::Follower;
use crate::sim::historical_reads::HistoricalReads;
use crate::sim::kv_client::{self, KvClient};
use crate::sim::library::Library;
use crate::sim::replicas::ReplicaCheck;
use crate::sim::reshaping::{merge, split};
use crate::sim::settings::{self, Growth, NODES};
use crate::sim::tally::Tally;
use crate::sim::wire_atomicity::Parcels;
use crate::sim::{
    backup, bad_blocks, bulk_load, changer, drills, growth, ingestion, mutant_bias, nemesis, night,
    recovery, regions, replication, schedules, schema, single_node, upgrade,
};
use crate::sql_client::SqlClient;
use crate::worker::{DbClient, Loads, Pace, drain};

/// Simulated time of a seed's faults and load, unless it is asked to be shorter.
const DURATION: Duration = Duration::from_secs(60);
/// Maximum extra rounds for a seed with too few operations.
const MAX_MORE_MINUTES: u32 = 9;
/// After the load, replicas that moved get this long to be back.
const MAX_SETTLE: Duration = Duration::from_secs(30);
/// Time for replicas to converge. Some seeds send snapshots of 100 MB at 1 MB/s.
const MAX_AGREE: Duration = Duration::from_secs(180);
/// Time limit for the initial load. Some seeds have high latency and one-key batches.
const MAX_LOAD: Duration = Duration::from_secs(600);
/// Time limit for clients to finish after the load. Exceeds every client timeout.
const MAX_DRAIN: Duration = Duration::from_secs(120);
/// Time after the last fault until leases, and so the locks held by leaseholders, are stable.
const LEASES_SETTLE: Duration = Duration::from_secs(5);
/// Client multiplier under commit wait, where each commit waits for the maximum offset plus clock
/// skew.
const STRICT_CROWD: usize = 6;
/// Operations that must succeed in the calm at the end.
const MIN_PROGRESS: u64 = 50;
/// Extra time for progress when the clients' tables are altered. They may all queue behind a change
/// that waits for a dead node's lease (10 s) and for paused transactions (6 s each).
const LONGER_CALM: Duration = Duration::from_secs(20);

/// Which parts of a seed run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parts {
    /// The drills and then the workloads, both under the observer. A seed with chosen workloads,
    /// faults or duration has no drills.
    All,
    /// Only the drills.
    Drills,
    /// Only the drill for scan pushdown and the column cache.
    ScanDrill,
    /// Only the drills for forwarding, deferred cleanup and lock handoff.
    CommitDrills,
    /// Only the drill for hot rows, on a cluster whose transactions commit in one phase.
    HotRows,
    /// Only the drill for asynchronous locks.
    LockDrill,
    /// Only the scenario of recovery from a lost majority.
    Recovery,
    /// Only the scenario of ingestion and span removal.
    Ingestion,
    /// Only the scenario of bulk loads and index builds.
    BulkLoad,
    /// Only the scenario of schedules and row-level TTL.
    Schedules,
    /// Only the scenario of logical replication.
    Replication,
    /// Only the scenario of backups, restores and database copies.
    Backup,
    /// Only the scenario of a single node that others join. It also follows the drills of every
    /// fourth seed.
    SingleNode,
    /// Only the scenario of nine nodes in three regions. It also follows the drills of every
    /// sixteenth seed.
    Regions,
    /// Only the workloads, without the observer, to show a violation's effect on clients.
    Unobserved,
}

impl Parts {
    /// Returns whether a short scenario runs in place of the drills and workloads.
    pub fn is_scenario(self) -> bool {
        self.drills() == Selection::All
            && !matches!(self, Parts::All | Parts::Drills | Parts::Unobserved)
    }

    /// Returns the drills that run, if any do.
    fn drills(self) -> Selection {
        match self {
            Parts::ScanDrill => Selection::Scans,
            Parts::CommitDrills => Selection::Commits,
            Parts::HotRows => Selection::HotRows,
            Parts::LockDrill => Selection::Locks,
            _ => Selection::All,
        }
    }
}

/// How to run a seed.
#[derive(Clone)]
pub struct SeedOptions {
    /// The root seed.
    pub seed: u64,
    /// A deliberate bug.
    pub mutant: Option<Mutant>,
    /// The client interface. By default it follows from the seed.
    pub through: Option<ClientInterface>,
    /// Collect a trace of every message and operation.
    pub trace: bool,
    /// Print node logs up to this level to standard error.
    pub log: Option<tracing::Level>,
    /// Simulated time of faults and load. A shorter seed than the default's does not count as one.
    pub duration: Duration,
    /// The workloads. By default, three fixed ones and a random one.
    pub workloads: Option<Vec<Workload>>,
    /// The fault kinds. By default, all.
    pub faults: Option<Vec<FaultKind>>,
    /// The cluster places its replicas itself: see [`growth`].
    pub grows: bool,
    /// Use SQL on a database that is distributed by tenant: see [`changer::distribute`].
    pub distributes: bool,
    /// Enable commit wait and check strict serializability.
    pub strict: bool,
    /// Use SQL at this level and check its model. The change feed workload also runs; clients that
    /// choose their own levels do not.
    pub level: Option<Level>,
    /// Which parts run.
    pub parts: Parts,
    /// End at the first violation that a client reports, without judging the histories. This needs
    /// the observer.
    pub ends_at_violation: bool,
    /// The histories get the SQL of their operations.
    pub records_sql: bool,
}

impl SeedOptions {
    fn is_plain(&self) -> bool {
        self.workloads.is_none()
            && self.mutant.is_none()
            && self.level.is_none()
            && !self.grows
            && !self.distributes
    }

    /// True if the seed simulates hours. Explicit workloads and mutant searches skip them.
    pub fn is_long(&self) -> bool {
        settings::is_long(self.seed)
            && self.is_plain()
            && self.duration == DURATION
            && matches!(self.parts, Parts::All | Parts::Unobserved)
    }

    fn has_drills(&self) -> bool {
        let is_whole = !self.distributes
            && self.workloads.is_none()
            && self.faults.is_none()
            && self.duration == DURATION;
        matches!(
            self.parts,
            Parts::Drills
                | Parts::ScanDrill
                | Parts::CommitDrills
                | Parts::HotRows
                | Parts::LockDrill
        ) || self.parts == Parts::All && is_whole
    }

    /// Returns the scenario that follows the drills.
    fn added_scenario(&self) -> Option<Parts> {
        if !self.has_drills() || self.parts.drills() != Selection::All || self.mutant.is_some() {
            return None;
        }
        if self.seed % 16 == 11 && self.parts == Parts::All && self.is_plain() && !self.strict {
            return Some(Parts::Regions);
        }
        (self.seed % 4 == 2).then_some(Parts::SingleNode)
    }

    fn chosen_workloads(&self) -> Vec<Workload> {
        self.workloads.clone().unwrap_or_else(|| match self.level {
            Some(level) => mutant_bias::workloads_at(self.seed, level),
            None if self.strict => OBSERVERS.to_vec(),
            None => mutant_bias::workloads_of(self.seed, self.mutant),
        })
    }

    fn model(&self) -> Model {
        match self.level.unwrap_or(Level::Serializable) {
            Level::Serializable if self.strict => Model::StrictSerializable,
            level => level.model(),
        }
    }

    /// How its clients speak to the database.
    pub fn through(&self) -> ClientInterface {
        (self.level.is_some() || self.distributes)
            .then_some(ClientInterface::Sql)
            .or(self.through)
            .unwrap_or(ClientInterface::of_seed(self.seed))
    }
}

impl Default for SeedOptions {
    fn default() -> Self {
        SeedOptions {
            seed: 0,
            mutant: None,
            through: None,
            trace: false,
            log: None,
            duration: DURATION,
            workloads: None,
            faults: None,
            grows: false,
            distributes: false,
            strict: false,
            level: None,
            parts: Parts::All,
            ends_at_violation: false,
            records_sql: false,
        }
    }
}

/// The result of a seed.
pub struct SeedOutcome {
    /// The verdict and the counts.
    pub report: SeedReport,
    /// Every message, fault and operation, if asked for.
    pub trace: Vec<u8>,
    /// One history a workload.
    pub histories: Vec<(Workload, History)>,
    /// Violations found outside the histories, also included in the verdict.
    pub violations: Vec<String>,
    /// The history time from which locks cannot be lost.
    pub locks_from: Duration,
    /// Availability by fault kind.
    pub availability: Vec<String>,
    /// How often the mutated code was reached.
    pub reached: u64,
    /// How often each recovery and hand-over path ran.
    pub paths: PathCounts,
}

impl SeedOutcome {
    /// The outcome of a scenario, of the drills, or of a seed that ended before its workloads did.
    fn without_histories(
        options: &SeedOptions,
        cluster: &Cluster,
        counts: Counts,
        violation: Option<String>,
    ) -> Self {
        let violations: Vec<String> = violation.into_iter().chain(cluster.faults.take()).collect();
        let injected = cluster.injected.take();
        let report = SeedReport {
            seed: options.seed,
            through: options.through(),
            simulated: cluster.age(),
            counts,
            faults: injected.len(),
            kinds: injected.iter().collect::<BTreeSet<_>>().len(),
            snapshots: cluster.snapshots.get(),
            verdict: Verdict::of(violations.clone()),
            cpu: Duration::ZERO,
        };
        SeedOutcome {
            report,
            trace: Vec::new(),
            histories: Vec::new(),
            violations,
            locks_from: Duration::ZERO,
            availability: Vec::new(),
            reached: 0,
            paths: PathCounts::default(),
        }
    }
}

/// Workloads that can detect violations of real-time order.
const OBSERVERS: [Workload; 2] = [Workload::LongFork, Workload::ListAppend];

/// Runs `world` in simulated time, on a new runtime on this thread, and then drops its tasks.
pub(crate) fn simulate<T>(world: LocalBoxFuture<'_, T>) -> T {
    // Grow the stack once, or every poll and statement tree would allocate a segment.
    sql::stack::grow_stack(|| {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime without I/O needs nothing of the system");
        let clients = LocalSet::new();
        runtime.block_on(clients.run_until(world))
    })
}

/// Returns a sink that appends its lines to `trace`.
pub fn trace_into(trace: &Arc<Mutex<Vec<u8>>>) -> TraceSink {
    let trace = trace.clone();
    Arc::new(move |line: &str| {
        let mut trace = trace.lock().expect("no panic while the trace is held");
        writeln!(trace, "{line}").expect("Vec writes succeed");
    })
}

/// Runs a seed on this thread. The caller fills in the report's CPU time.
pub fn run_seed(options: &SeedOptions) -> SeedOutcome {
    let (mut outcome, disks) = simulate(Box::pin(run(options)));
    // A remaining reference to a disk means that a store leaked.
    let kept = disks.iter().filter(|disk| disk.strong_count() > 0).count();
    if kept > 0 {
        let text = format!("{kept} nodes are still in memory after their last handle was dropped");
        outcome.report.verdict = outcome.report.verdict.and(Verdict::Invalid(vec![text]));
    }
    outcome
}

/// Runs a seed. Also returns weak references to the disks, for leak detection.
async fn run(options: &SeedOptions) -> (SeedOutcome, Vec<Weak<SimDisk>>) {
    let trace: Arc<Mutex<Vec<u8>>> = Arc::default();
    let sink = options.trace.then(|| trace_into(&trace));
    // Clear any count left by an unfinished run on this thread.
    kv::mutant::take_reached();
    let mut disks = Vec::new();
    let mut outcome = run_part(options, options.has_drills(), &sink, &mut disks).await;
    if let Some(parts) = options.added_scenario()
        && outcome.report.verdict.is_valid()
    {
        let scenario = SeedOptions { parts, ..options.clone() };
        let drilled = outcome.paths;
        outcome = run_part(&scenario, false, &sink, &mut disks).await;
        outcome.paths.add(&drilled);
    }
    if options.has_drills() && options.parts == Parts::All && outcome.report.verdict.is_valid() {
        let drilled = outcome.paths;
        outcome = run_part(options, false, &sink, &mut disks).await;
        outcome.paths.add(&drilled);
    }
    outcome.trace = std::mem::take(&mut *trace.lock().expect("no panic while the trace is held"));
    for (_, history) in outcome.histories.iter().filter(|_| options.trace) {
        history.write_jsonl(&mut outcome.trace).expect("Vec writes succeed");
    }
    outcome.reached = kv::mutant::take_reached();
    (outcome, disks)
}

/// Runs the drills or the workloads on a new cluster, until the observer's first violation.
async fn run_part(
    options: &SeedOptions,
    is_drills: bool,
    sink: &Option<TraceSink>,
    disks: &mut Vec<Weak<SimDisk>>,
) -> SeedOutcome {
    let start = Instant::now();
    let _log = options.log.map(|level| super::log::show(level, start));
    let (seed, growth) = match (options.parts, options.seed) {
        (Parts::SingleNode, seed) => (single_node::cluster_seed(seed), Some(single_node::growth())),
        // The other seeds' election timeouts can be shorter than an election between regions.
        (Parts::Regions, seed) => {
            let growth = Growth { keeps_clocks_apart: seed % 2 == 1, ..Growth::in_regions() };
            (settings::production_seed(seed), Some(growth))
        }
        (Parts::HotRows, seed) => (single_node::cluster_seed(seed), None),
        (_, seed) => (seed, (options.grows && !is_drills).then(|| settings::growth_of(seed))),
    };
    let observer = Observer::new(options.mutant, MAX_OFFSET);
    let attached = (options.parts != Parts::Unobserved).then(|| observer.clone());
    let selection = options.parts.drills();
    let version =
        match selection != Selection::All || options.parts.is_scenario() || options.distributes {
            true => kv::version::ClusterVersion::NEWEST,
            false => settings::first_version(seed, is_drills),
        };
    let cluster =
        Cluster::start_observed(seed, options.mutant, sink.clone(), growth, attached, version)
            .await;
    cluster.strict.set(options.strict && options.parts != Parts::SingleNode);
    cluster.level.set(options.level);
    cluster.ends_at_violation.set(options.ends_at_violation);
    if !cluster.has_regions() {
        cluster.distances.set(mutant_bias::distances_of(seed, options.mutant));
    }
    cluster.shape_links(LinkProfile::default());
    let cluster = Rc::new(cluster);
    disks.extend(cluster.ids().into_iter().map(|node| Arc::downgrade(&cluster.disk(node))));
    let mut counts = Counts::default();
    let result = if options.parts == Parts::Recovery {
        let scenario = Box::pin(recovery::run(cluster.clone(), options.mutant));
        let result = observer.guard(scenario).await.flatten();
        result.map(|()| None).map_err(|violation| format!("{violation}; replay with --recovery"))
    } else if options.parts == Parts::Backup {
        let result = observer.guard(Box::pin(backup::run(cluster.clone()))).await.flatten();
        result.map(|()| None).map_err(|violation| format!("{violation}; replay with --backup"))
    } else if options.parts == Parts::BulkLoad {
        let result = observer.guard(Box::pin(bulk_load::run(cluster.clone()))).await.flatten();
        result.map(|()| None).map_err(|violation| format!("{violation}; replay with --bulk-load"))
    } else if options.parts == Parts::Schedules {
        let result = observer.guard(Box::pin(schedules::run(cluster.clone()))).await.flatten();
        result.map(|()| None).map_err(|violation| format!("{violation}; replay with --schedules"))
    } else if options.parts == Parts::Replication {
        let result = observer.guard(Box::pin(replication::run(cluster.clone()))).await.flatten();
        result.map(|()| None).map_err(|violation| format!("{violation}; replay with --replication"))
    } else if options.parts == Parts::Ingestion {
        let scenario = Box::pin(ingestion::run(cluster.clone()));
        let result = observer.guard(Box::pin(then_compare(&cluster, scenario))).await.flatten();
        result.map(|()| None).map_err(|violation| format!("{violation}; replay with --ingestion"))
    } else if options.parts == Parts::SingleNode {
        let scenario = Box::pin(single_node::run(cluster.clone(), observer.clone()));
        let result = observer.guard(Box::pin(then_compare(&cluster, scenario))).await.flatten();
        result.map(|()| None).map_err(|violation| format!("{violation}; replay with --single-node"))
    } else if options.parts == Parts::Regions {
        let scenario =
            Box::pin(async { regions::run(cluster.clone()).await.map(|all| counts = all) });
        let result = observer.guard(Box::pin(then_compare(&cluster, scenario))).await.flatten();
        result.map(|()| None).map_err(|violation| format!("{violation}; replay with --regions"))
    } else if is_drills {
        let drills = Box::pin(drills::run(cluster.clone(), observer.clone(), selection));
        let result = observer.guard(drills).await.flatten();
        let flag = if selection == Selection::HotRows { "--hot-rows" } else { "--drills" };
        result.map(|()| None).map_err(|violation| format!("{violation}; replay with {flag}"))
    } else {
        let workloads = run_workloads(options.clone(), cluster.clone(), sink.clone(), start);
        observer.guard(Box::pin(workloads)).await.map(Some)
    };
    cluster.stop().await;
    let outcome = match result {
        Ok(Some(outcome)) => outcome,
        other => SeedOutcome::without_histories(options, &cluster, counts, other.err()),
    };
    SeedOutcome { paths: observer.paths(), ..outcome }
}

/// Runs a scenario, and then compares the replicas.
pub(crate) async fn then_compare(
    cluster: &Cluster,
    scenario: LocalBoxFuture<'_, anyhow::Result<()>>,
) -> Result<(), String> {
    scenario.await.map_err(|error| format!("{error:#}"))?;
    let mut violations = Vec::new();
    if !cluster.has_regions() {
        violations.extend(cluster.await_original_placement(MAX_SETTLE).await);
    }
    violations.extend(compare_replicas(cluster).await);
    violations.into_iter().next().map_or(Ok(()), Err)
}

/// Runs the clients under the seed's faults and judges their histories.
async fn run_workloads(
    options: SeedOptions,
    cluster: Rc<Cluster>,
    sink: Option<TraceSink>,
    start: Instant,
) -> SeedOutcome {
    let (seed, through) = (options.seed, options.through());
    let mut violations = Vec::new();
    let is_long = options.is_long();
    let (workloads, model) = (options.chosen_workloads(), options.model());
    let loads = {
        let cluster = cluster.clone();
        let client = move |name: String, rng: SeedRng| -> Rc<dyn DbClient> {
            match through {
                ClientInterface::Kv => Rc::new(KvClient { cluster: cluster.clone(), rng }),
                ClientInterface::Sql => Rc::new(SqlClient::new(name, cluster.clone(), rng)),
            }
        };
        let pace = Pace {
            generator: settings::generator_config(seed),
            crowd: if options.strict { STRICT_CROWD } else { 1 },
            records_sql: options.records_sql,
            ..Pace::default()
        };
        Rc::new(Loads::new(seed, start, &workloads, pace, Box::new(client)))
    };
    let loaded =
        tokio::time::timeout(MAX_LOAD, load_rows(through, &cluster, seed, &workloads)).await;
    let splits = loaded.unwrap_or_else(|late| Err(late.to_string())).unwrap_or_else(|error| {
        violations.push(format!("a healthy cluster took no first rows: {error}"));
        Vec::new()
    });
    let mut tally = None;
    if through == ClientInterface::Sql {
        match tokio::time::timeout(MAX_LOAD, Tally::load(&cluster)).await {
            Ok(Ok(loaded)) => tally = Some(loaded),
            Ok(Err(error)) => violations.push(format!("a healthy cluster took no tally: {error}")),
            Err(_) => violations.push("a healthy cluster took no tally in time".into()),
        }
    }

    let mut distribution = None;
    if options.distributes {
        distribution = Some(Box::pin(changer::distribute(&cluster, seed)).await);
    }

    let load_start = start.elapsed();
    let end = load_start + options.duration;
    let limits = Limits { max_offset: MAX_OFFSET, ..Limits::new(options.duration) };
    let asked = options.faults.or_else(|| mutant_bias::faults_of(options.mutant));
    let asked = asked.or_else(|| cluster.growth.as_ref().map(|_| growth::faults()));
    let plan_of = |round| {
        let rng = SeedRng::stream(seed, "nemesis", round);
        match &asked {
            None => FaultPlan::generate(&rng, &NODES, &limits),
            Some(kinds) => FaultPlan::generate_of(&rng, &NODES, &limits, kinds),
        }
    };
    let mut tasks = loads.begin(end);
    tasks.push(spawn_client("reshaping", merge(cluster.clone(), seed, splits.clone(), end)));
    tasks.push(spawn_client("reshaping", split(cluster.clone(), seed, splits)));
    // Only nodes with placement register themselves, which finalization needs.
    if cluster.mixes_binaries.get() && options.grows {
        tasks.push(spawn_client("upgrade", upgrade::keep_finalizing(cluster.clone(), end)));
    }
    let historian = (through == ClientInterface::Kv).then(|| HistoricalReads::new(&cluster));
    let mixes_levels = through == ClientInterface::Sql && options.level.is_none();
    let follower = (!mixes_levels).then(|| Follower::new(&cluster));
    let watch = (through == ClientInterface::Kv).then(|| Watch::new(&cluster));
    if let Some(watch) = &watch {
        tasks.extend(watch.start(seed, start + end));
    }
    if let Some(historian) = &historian {
        tasks.extend(historian.start(seed, start + end));
    }
    if let Some(follower) = &follower {
        tasks.extend(follower.start(seed, start + end));
    }
    let sweeps = mixes_levels.then(|| BulkDeletes::new(&cluster));
    if let Some(sweeps) = &sweeps {
        let calm = start + load_start + limits.calm_from();
        tasks.extend(changer::disturb(&cluster, seed, calm, start + end));
        tasks.extend(sweeps.start(seed, start + end));
    }
    if let Some(statement) = distribution {
        let calm = start + load_start + limits.calm_from();
        tasks.extend(changer::convert(&cluster, seed, statement, [calm, start + end]));
    }
    let library = mixes_levels.then(|| Library::new(&cluster));
    if let Some(library) = &library {
        tasks.extend(library.start(seed, start + end));
    }
    let parcels = mixes_levels.then(|| Parcels::new(&cluster));
    if let Some(parcels) = &parcels {
        tasks.extend(parcels.start(seed, start + end));
    }
    tasks.extend(tally.iter().flat_map(|tally| tally.start(start + end)));
    let (nemesis_sink, noted) = (sink.clone(), loads.clone());
    let note = move |now: Duration, action: &Action| {
        noted.note_fault(action);
        if let Some(sink) = &nemesis_sink {
            sink(&format!("{:>10} {action:?}", now.as_micros()));
        }
    };
    let (mut rounds, mut faults, mut kinds) = (0, 0, BTreeSet::new());
    let mut inflict = async || {
        let plan = plan_of(rounds);
        rounds += 1;
        faults += plan.faults();
        kinds.extend(plan.kinds());
        nemesis::run(cluster.clone(), plan, Instant::now(), &note).await;
    };
    inflict().await;
    let (mut calm_from, mut ok_before) = (start.elapsed(), loads.counts().ok);
    violations.extend(drain(tasks, MAX_DRAIN).await);
    if is_long && violations.is_empty() {
        violations.extend(night::pass(&cluster, &loads, options.duration, &mut inflict).await);
    }
    // With high latency and long faults, one minute may give too few operations. Add rounds.
    for minute in 0..MAX_MORE_MINUTES {
        let is_thin = options.duration >= DURATION && loads.counts().known() < MIN_OPERATIONS;
        let is_morning = is_long && minute == 0;
        if !(is_thin || is_morning) || !violations.is_empty() {
            break;
        }
        let tasks = loads.begin(start.elapsed() + options.duration);
        inflict().await;
        (calm_from, ok_before) = (start.elapsed(), loads.counts().ok);
        violations.extend(drain(tasks, MAX_DRAIN).await);
    }
    drop(note);
    if workloads.contains(&Workload::SchemaChange) && loads.counts().ok < ok_before + MIN_PROGRESS {
        violations.extend(drain(loads.begin(start.elapsed() + LONGER_CALM), MAX_DRAIN).await);
    }
    violations.extend(cluster.await_original_placement(MAX_SETTLE).await);

    if let Some(sweeps) = sweeps {
        let rng = SeedRng::stream(seed, "final check", 0);
        violations.extend(changer::final_check(&cluster, rng).await);
        violations.extend(sweeps.judge(SeedRng::stream(seed, "last look", 0)).await);
    }
    if let Some(library) = library {
        violations.extend(library.judge(SeedRng::stream(seed, "last look", 1)).await);
    }
    if let Some(parcels) = parcels {
        violations.extend(parcels.judge(SeedRng::stream(seed, "last look", 2)).await);
    }
    if let Some(tally) = tally {
        violations.extend(tally.judge().await);
    }
    violations.extend(watch.iter().flat_map(Watch::judge));
    violations.extend(historian.iter().flat_map(HistoricalReads::judge));
    violations.extend(follower.iter().flat_map(Follower::judge));
    let loads = Rc::into_inner(loads).expect("the nemesis has ended");
    let availability = loads.availability();
    let (unanswered, histories) = loads.finish().await;
    violations.extend(unanswered);
    let promise = Guarantees { model, locks_from: calm_from + LEASES_SETTLE };
    let mut counts = Counts::default();
    let mut progress = 0;
    let mut verdict = Verdict::Valid;
    for (workload, history) in &histories {
        counts = counts + history.counts();
        progress += history
            .ops()
            .iter()
            .filter(|op| op.kind == crate::history::Kind::Ok)
            .filter(|op| u128::from(op.time_ns) > calm_from.as_nanos())
            .count() as u64;
        verdict = verdict.and(judge(*workload, history, &promise));
    }
    if progress < MIN_PROGRESS {
        violations.push(format!("only {progress} operations succeeded after all was healed"));
    }
    violations.extend(compare_replicas(&cluster).await);
    cluster.stop().await;
    // List node failures first, since they cause most other violations.
    violations.splice(0..0, cluster.faults.take());
    let report = SeedReport {
        seed,
        through,
        simulated: start.elapsed(),
        counts,
        faults,
        kinds: kinds.len(),
        snapshots: cluster.snapshots.get(),
        verdict: Verdict::of(violations.clone()).and(verdict),
        cpu: Duration::ZERO,
    };
    SeedOutcome {
        report,
        trace: Vec::new(),
        histories,
        violations,
        locks_from: promise.locks_from,
        availability,
        reached: 0,
        paths: PathCounts::default(),
    }
}

/// Writes the first rows. Returns where the ranges may be cut.
async fn load_rows(
    through: ClientInterface,
    cluster: &Rc<Cluster>,
    seed: u64,
    workloads: &[Workload],
) -> Result<Vec<Bytes>, String> {
    let rows: Vec<(Key, i64)> =
        workloads.iter().flat_map(|workload| generator::initial_rows(*workload)).collect();
    match through {
        ClientInterface::Kv => {
            let (first, _) = cluster.node(NODES[0]).ok_or("a fresh cluster is down")?;
            kv_client::load(&first, &rows).await.map_err(|error| error.to_string())?;
            Ok(kv_client::split_keys())
        }
        ClientInterface::Sql => {
            let rng = SeedRng::stream(seed, "load", 0);
            schema::load(cluster, rng, workloads, &rows).await
        }
    }
}

async fn compare_replicas(cluster: &Cluster) -> Vec<String> {
    let mut check = ReplicaCheck::default();
    let mut found = Vec::new();
    let deadline = Instant::now() + MAX_AGREE;
    loop {
        if let Some(node) =
            cluster.ids().into_iter().find(|node| bad_blocks::is_damaged(cluster, *node))
        {
            if Instant::now() > deadline {
                found.push(format!("the damage on {node} is not repaired"));
                return found;
            }
            bad_blocks::reveal(cluster, node);
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        }
        found.extend(check.compare(cluster));
        let missing = check.missing();
        if missing.is_empty() {
            return found;
        }
        if Instant::now() > deadline {
            found.push(format!("the replicas of {missing:?} do not converge on one index"));
            return found;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
