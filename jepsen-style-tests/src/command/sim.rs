//! `sim`: seeds in the simulated world, and the deliberate bugs that they must find.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use jepsen_style_tests::client::ClientInterface;
use jepsen_style_tests::level::Level;
use jepsen_style_tests::observer::PathCounts;
use jepsen_style_tests::report::Summary;
use jepsen_style_tests::sim::{Parts, SearchQueue, SeedOptions, SeedOutcome, run_seed};
use kv::mutant::Mutant;
use xxhash_rust::xxh3::xxh3_64;

use super::known_seeds;
use super::watchdog::{ThreadTimes, watch};

/// A seed that runs or blocks for this long counts as hung: dozens of times the slowest seed's duration.
const MAX_SEED: Duration = Duration::from_secs(600);

/// Minimum batch size that must reach every counted path.
const MIN_BATCH: u64 = 20;

#[derive(clap::Args)]
pub(crate) struct Sim {
    /// How many seeds. A batch of 20 or more fails unless it reaches every recovery path.
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// The first seed. Without --seeds, the only one.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The client interface: sql or kv. By default, odd seeds use sql.
    #[arg(long, value_parser = super::through)]
    through: Option<ClientInterface>,
    /// The cluster places its replicas itself, while nodes join, leave and are lost for good.
    #[arg(long)]
    grow: bool,
    /// Use SQL on a distributed database. Three seeds in four convert it, reverse that and move a tenant under faults.
    #[arg(long, conflicts_with_all = ["through", "mutants", "drills", "recovery", "ingestion", "bulk_load", "schedules", "backup", "single_node", "hot_rows", "replication", "regions"])]
    distribute: bool,
    /// Enable commit wait and check strict serializability.
    #[arg(long)]
    strict: bool,
    /// Use SQL at this level and check its model: read-committed, repeatable-read or serializable.
    #[arg(long, value_parser = super::level, conflicts_with_all = ["through", "strict", "mutants"])]
    isolation: Option<Level>,
    /// Write every message, fault and operation of the last seed to a file.
    #[arg(long)]
    trace: Option<PathBuf>,
    /// Show the last seed's node logs, with trace timestamps: error, warn, info or debug.
    #[arg(long, value_name = "LEVEL")]
    log: Option<tracing::Level>,
    /// Print each seed's trace hash and a combined hash. Moving code must not change them.
    #[arg(long)]
    hashes: bool,
    /// Write the histories of the last seed to this directory, as JSONL and EDN.
    #[arg(long)]
    histories: Option<PathBuf>,
    /// Switch on a deliberate bug, and stop at the first seed that finds it.
    #[arg(long, value_parser = parse_mutant)]
    mutant: Option<Mutant>,
    /// The number of seeds that must find each mutant. Above one, the table shows detection rates.
    #[arg(long, default_value_t = 1)]
    finds: usize,
    /// Run seeds until these mutants (by default, all) are found, and print how many it took.
    #[arg(long, conflicts_with = "mutant", num_args = 0.., value_delimiter = ',', value_parser = parse_mutant)]
    mutants: Option<Vec<Mutant>>,
    /// A file of the seeds that last found the mutants. They run first, and each find updates it.
    #[arg(long, value_name = "FILE", requires = "mutants", conflicts_with = "finds")]
    known_seeds: Option<PathBuf>,
    /// Run only each seed's drills: faults aimed at protocol steps, without the workloads.
    #[arg(long, conflicts_with_all = ["no_observer", "grow", "strict", "isolation", "histories"])]
    drills: bool,
    /// Run only the scenario of recovery from a lost majority.
    #[arg(long, conflicts_with_all = ["drills", "no_observer", "grow", "strict", "isolation", "histories"])]
    recovery: bool,
    /// Run only the scenario of ingestion and span removal.
    #[arg(long, conflicts_with_all = ["drills", "recovery", "no_observer", "grow", "strict", "isolation", "histories"])]
    ingestion: bool,
    /// Run only the scenario of bulk loads and index builds.
    #[arg(long, conflicts_with_all = ["drills", "recovery", "no_observer", "grow", "strict", "isolation", "histories"])]
    bulk_load: bool,
    /// Run only the scenario of schedules and row-level TTL.
    #[arg(long, conflicts_with_all = ["drills", "recovery", "ingestion", "bulk_load", "backup", "no_observer", "grow", "strict", "isolation", "histories"])]
    schedules: bool,
    /// Run only the scenario of backups, restores and database copies.
    #[arg(long, conflicts_with_all = ["drills", "recovery", "ingestion", "bulk_load", "no_observer", "grow", "strict", "isolation", "histories"])]
    backup: bool,
    /// Run only the scenario of a single node that others join.
    #[arg(long, conflicts_with_all = ["drills", "recovery", "ingestion", "bulk_load", "schedules", "backup", "no_observer", "grow", "strict", "isolation", "histories"])]
    single_node: bool,
    /// Run only the drill of hot rows whose commits are lost.
    #[arg(long, conflicts_with_all = ["drills", "recovery", "ingestion", "bulk_load", "schedules", "backup", "single_node", "no_observer", "grow", "strict", "isolation", "histories"])]
    hot_rows: bool,
    /// Run only the scenario of logical replication.
    #[arg(long, conflicts_with_all = ["drills", "recovery", "ingestion", "bulk_load", "schedules", "backup", "single_node", "hot_rows", "no_observer", "grow", "strict", "isolation", "histories"])]
    replication: bool,
    /// Run only the scenario of nine nodes in three regions.
    #[arg(long, conflicts_with_all = ["drills", "recovery", "ingestion", "bulk_load", "schedules", "backup", "single_node", "hot_rows", "replication", "no_observer", "grow", "strict", "isolation", "histories"])]
    regions: bool,
    /// Run without the observer and the drills, so that a seed goes on after a broken rule and
    /// only the clients' histories are judged.
    #[arg(long)]
    no_observer: bool,
    /// Seeds that run at once, each on a thread of its own.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
}

impl Sim {
    /// Returns the chosen parts, and the flag that a replay needs for them.
    fn selection(&self) -> (Parts, &'static str) {
        match (self.drills, self.no_observer) {
            _ if self.ingestion => (Parts::Ingestion, " --ingestion"),
            _ if self.recovery => (Parts::Recovery, " --recovery"),
            _ if self.backup => (Parts::Backup, " --backup"),
            _ if self.bulk_load => (Parts::BulkLoad, " --bulk-load"),
            _ if self.schedules => (Parts::Schedules, " --schedules"),
            _ if self.single_node => (Parts::SingleNode, " --single-node"),
            _ if self.hot_rows => (Parts::HotRows, " --hot-rows"),
            _ if self.replication => (Parts::Replication, " --replication"),
            _ if self.regions => (Parts::Regions, " --regions"),
            (true, _) => (Parts::Drills, " --drills"),
            (_, true) => (Parts::Unobserved, " --no-observer"),
            _ => (Parts::All, ""),
        }
    }

    fn parts(&self) -> Parts {
        self.selection().0
    }

    fn options(&self, seed: u64) -> SeedOptions {
        SeedOptions {
            records_sql: self.histories.is_some(),
            seed,
            mutant: self.mutant,
            through: self.through,
            grows: self.grow,
            distributes: self.distribute,
            strict: self.strict,
            level: self.isolation,
            parts: self.parts(),
            ..SeedOptions::default()
        }
    }
}

pub(super) fn parse_mutant(name: &str) -> Result<Mutant, String> {
    Mutant::ALL.iter().copied().find(|mutant| mutant.name() == name).ok_or_else(|| {
        let known: Vec<&str> = Mutant::ALL.iter().map(|mutant| mutant.name()).collect();
        format!("known mutants: {}", known.join(", "))
    })
}

/// Runs the seeds. True iff the outcome is the desired one.
pub(crate) fn run(sim: &Sim) -> anyhow::Result<bool> {
    if let Some(these) = &sim.mutants {
        return hunt(sim, if these.is_empty() { Mutant::ALL } else { these });
    }
    let next = AtomicU64::new(sim.seed);
    let last = sim.seed + sim.seeds - 1;
    let found = AtomicUsize::new(0);
    let summary = Mutex::new(Summary::default());
    let paths = Mutex::new(PathCounts::default());
    let files: Mutex<Option<SeedOutcome>> = Mutex::new(None);
    let hashes: Mutex<BTreeMap<u64, u64>> = Mutex::default();
    std::thread::scope(|scope| {
        for _ in 0..sim.jobs.clamp(1, 64) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    let is_enough = || found.load(Ordering::Relaxed) >= sim.finds;
                    if seed > last || (sim.mutant.is_some() && is_enough()) {
                        return;
                    }
                    let trace = sim.hashes || (sim.trace.is_some() && seed == last);
                    let log = sim.log.filter(|_| seed == last);
                    let begin = ThreadTimes::current().running();
                    let mut outcome = run_watched(&SeedOptions { trace, log, ..sim.options(seed) });
                    outcome.report.cpu = ThreadTimes::current().running().saturating_sub(begin);
                    report(&outcome, sim);
                    let hash = xxh3_64(&outcome.trace);
                    hashes.lock().expect("reporting does not panic").insert(seed, hash);
                    if !outcome.report.verdict.violations().is_empty() {
                        found.fetch_add(1, Ordering::Relaxed);
                    }
                    summary.lock().expect("reporting does not panic").add(&outcome.report);
                    paths.lock().expect("reporting does not panic").add(&outcome.paths);
                    if seed == last {
                        *files.lock().expect("reporting does not panic") = Some(outcome);
                    }
                }
            });
        }
    });
    if let Some(outcome) = files.into_inner().expect("reporting does not panic") {
        if let Some(path) = &sim.trace {
            std::fs::write(path, &outcome.trace)?;
        }
        if let Some(directory) = &sim.histories {
            super::write_histories(directory, &outcome.histories)?;
        }
    }
    if sim.hashes {
        print_hashes(&hashes.into_inner().expect("reporting does not panic"));
    }
    let is_covered = report_paths(&paths.into_inner().expect("reporting does not panic"), sim);
    let mut summary = summary.into_inner().expect("reporting does not panic");
    if sim.drills || sim.hot_rows || sim.parts().is_scenario() {
        // The minimum size of a seed is about its workloads.
        summary.short.clear();
    }
    println!("{summary}");
    match sim.mutant {
        None => Ok(summary.is_clean() && is_covered),
        Some(mutant) => {
            match summary.violated.iter().min() {
                Some(&seed) => {
                    let through = sim.options(seed).through().name();
                    println!("{mutant:?} found by seed {seed} through {through}");
                }
                None => println!("{mutant:?} not found"),
            }
            Ok(found.into_inner() > 0)
        }
    }
}

/// Prints the path counters. Returns false if a batch has missed a path.
fn report_paths(paths: &PathCounts, sim: &Sim) -> bool {
    if sim.no_observer || sim.parts().is_scenario() || sim.mutant.is_some() {
        return true;
    }
    println!("{paths}");
    let unreached = paths.unreached();
    let is_covered =
        sim.seeds < MIN_BATCH || sim.hot_rows || sim.distribute || unreached.is_empty();
    if !is_covered {
        println!("NEVER REACHED: {}", unreached.join("; "));
    }
    is_covered
}

/// Looks for deliberate bugs. True iff each was found.
fn hunt(sim: &Sim, mutants: &[Mutant]) -> anyhow::Result<bool> {
    let mut queue = SearchQueue::new(mutants, sim.finds);
    if let Some(path) = &sim.known_seeds {
        queue.try_first(&known_seeds::read(path)?);
    }
    let hunts = Mutex::new(queue);
    std::thread::scope(|scope| {
        for _ in 0..sim.jobs.clamp(1, 64) {
            scope.spawn(|| {
                loop {
                    let next = hunts.lock().expect("lock is not poisoned").next_seed();
                    let Some(options) = next else { return };
                    let parts =
                        if options.parts == Parts::All { sim.parts() } else { options.parts };
                    let options = SeedOptions { parts, ..options };
                    let outcome = run_watched(&options);
                    let mut hunts = hunts.lock().expect("lock is not poisoned");
                    if let Some(found) = hunts.note(options.mutant, &outcome) {
                        eprintln!("{found}");
                        if let (Some(path), Some(mutant)) = (&sim.known_seeds, options.mutant)
                            && let Err(error) = known_seeds::update(path, mutant, options.seed)
                        {
                            eprintln!("{error:#}");
                        }
                    }
                }
            });
        }
    });
    let hunts = hunts.into_inner().expect("lock is not poisoned");
    println!("{hunts}");
    Ok(hunts.unnoticed().is_empty())
}

/// Runs a seed under a watchdog. A loop that never advances simulated time hits no timeout and its
/// thread cannot be stopped, so the watchdog prints the seed and exits.
fn run_watched(options: &SeedOptions) -> SeedOutcome {
    let (seed, mutant) = (options.seed, options.mutant);
    let through = options.through().name();
    if options.is_long() {
        eprintln!("seed {seed} simulates eight hours, which takes minutes");
    }
    let _running = watch(MAX_SEED, move || {
        let mutant = mutant.map_or(String::new(), |mutant| format!(" with {}", mutant.name()));
        println!(
            "VIOLATED: seed {seed} through {through}{mutant} has not ended after {MAX_SEED:?}"
        );
        std::process::exit(1);
    });
    run_seed(options)
}

fn report(outcome: &SeedOutcome, sim: &Sim) {
    let mutant = sim.mutant;
    let mut lines = outcome.report.to_string();
    for shortfall in outcome.report.shortfalls().iter().filter(|_| !outcome.histories.is_empty()) {
        lines.push_str(&format!("\n  too thin: {shortfall}"));
    }
    for violation in outcome.report.verdict.violations() {
        lines.push_str(&format!("\n  {}", violation.replace('\n', "\n  ")));
    }
    if let Some(mutant) = mutant {
        lines
            .push_str(&format!("\n  the code of {mutant:?} was reached {} times", outcome.reached));
    }
    if !outcome.report.verdict.is_valid() {
        let (seed, through) = (outcome.report.seed, outcome.report.through.name());
        let mutant = mutant.map_or(String::new(), |mutant| format!(" --mutant {}", mutant.name()));
        let grow = if sim.grow { " --grow" } else { "" };
        let strict = if sim.strict { " --strict" } else { "" };
        let way = match sim.isolation {
            Some(level) => format!("--isolation {}", level.name().replace(' ', "-")),
            None if sim.distribute => String::new(),
            None => format!("--through {through}"),
        };
        let way = if sim.distribute { format!("--distribute {way}") } else { way };
        let way = way.trim_end();
        let (parts, flag) = sim.selection();
        let histories =
            if matches!(parts, Parts::All | Parts::Unobserved) { " --histories DIR" } else { "" };
        let replay = format!("sim --seed {seed} {way}{mutant}{grow}{strict}{flag}");
        lines.push_str(&format!("\n  replay: {replay} --trace FILE{histories}"));
    }
    println!("{lines}");
}

fn print_hashes(hashes: &BTreeMap<u64, u64>) {
    let mut all = Vec::new();
    for (seed, hash) in hashes {
        println!("trace of seed {seed}: {hash:016x}");
        all.extend(hash.to_be_bytes());
    }
    println!("traces of all: {:016x}", xxh3_64(&all));
}
