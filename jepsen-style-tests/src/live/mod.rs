//! Runs the simulator's workloads, faults and checkers against real servers in real time.
//!
//! ```text
//!  workers ─▶ sql_client ─▶ Servers ─┬▶ url: external servers, with a user's fault command
//!                                    └▶ processes: three nodes with link, clock and disk faults
//! ```
//!
//! All clients run on one thread, so history order matches execution order.
//!
//! - LIVE-1. Server responses map to outcomes as in the simulator (SQL-CLIENT-1).
//! - LIVE-2. On external servers, a run touches only its own tables, apart from the user's command.
//! - LIVE-3. Processes started by a run always end with it.

#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "real servers have sockets, files and real time"
)]

mod commands;
mod configured;
pub mod failover;
mod links;
mod machine;
mod processes;
mod servers;

use std::cell::Cell;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context;
use futures::future::LocalBoxFuture;
use tokio::task::LocalSet;
use tokio::time::Instant;

use crate::client::{Key, Workload};
use crate::generator::{self, GeneratorConfig};
use crate::history::History;
use crate::nemesis::{Action, FaultKind, FaultPlan, Limits};
use crate::rng::SeedRng;
use crate::sql_client::{self, Servers, SqlClient};
use crate::worker::{DbClient, Loads, Pace, drain};

use commands::Commands;
use configured::ConfiguredServers;
pub use configured::MIXED;
pub use processes::Processes;
pub use servers::Url;

/// After the load every client must have come to its end within this.
const MAX_DRAIN: Duration = Duration::from_secs(60);
/// To save real time, only this percentage of transactions pause for seconds, and think time is
/// divided by `SPEEDUP`.
const SLOW_PERCENT: u64 = 1;
const SPEEDUP: u32 = 20;
/// Interval between progress reports.
const PROGRESS: Duration = Duration::from_secs(5);
/// Interval between process liveness checks.
const WATCH: Duration = Duration::from_millis(200);
/// Time after the last fault until leases, and so the locks held by leaseholders, are stable.
const LEASES_SETTLE: Duration = Duration::from_secs(8);

/// Where the servers are.
pub enum World {
    /// External servers: a PostgreSQL URL with one or more hosts, and the fault command.
    Url(String, Option<String>),
    /// Three processes of this binary, with their stores in a directory.
    Processes(PathBuf, PathBuf),
}

/// Options of a run.
pub struct Options {
    /// Determines operations and faults, but not their outcomes.
    pub seed: u64,
    /// The workloads to run.
    pub workloads: Vec<Workload>,
    /// The fault kinds to inject.
    pub faults: Vec<FaultKind>,
    /// The time of load and faults.
    pub duration: Duration,
    /// The isolation level that clients ask for, as SQL names it, or [`MIXED`].
    pub isolation: String,
    /// Whether clients enable commit wait.
    pub commit_wait: bool,
    /// Tables of a former run are dropped first.
    pub replace: bool,
}

/// The result of a run.
pub struct Outcome {
    /// One history per workload.
    pub histories: Vec<(Workload, History)>,
    /// Violations found outside the histories.
    pub violations: Vec<String>,
    /// The history time from which locks cannot be lost.
    pub locks_from: Duration,
    /// Availability by fault kind.
    pub availability: Vec<String>,
}

/// A fault injector.
trait Nemesis {
    /// Injects or heals a fault.
    fn apply<'a>(&'a self, action: &'a Action) -> LocalBoxFuture<'a, anyhow::Result<()>>;

    /// Handles unexpected process exits. Called periodically.
    fn reap_exited(&self) {}
}

/// Runs workloads on real servers and reports progress to `log`.
///
/// # Errors
/// When the servers cannot be reached or started, or the initial load fails.
pub fn run(world: World, options: &Options, log: &dyn Fn(String)) -> anyhow::Result<Outcome> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(LocalSet::new().run_until(async {
        match world {
            World::Url(url, command) => {
                let url = Rc::new(Url::parse(&url)?);
                url.make_room(&options.workloads, options.replace).await?;
                let command = command.map(Commands);
                let nemesis = command.as_ref().map(|command| command as &dyn Nemesis);
                let mut outcome = load(url.clone(), nemesis, options, log).await;
                url.clean(&options.workloads).await;
                if let Ok(outcome) = &mut outcome {
                    outcome.violations.extend(url.violations());
                }
                outcome
            }
            World::Processes(binary, directory) => {
                let processes = Processes::start(binary, directory, &options.faults);
                let processes = Rc::new(processes.await?);
                let outcome = load(processes.clone(), Some(&*processes), options, log).await;
                outcome.map(|mut outcome| {
                    outcome.violations.extend(processes.violations());
                    outcome
                })
            }
        }
    }))
}

async fn load(
    servers: Rc<dyn Servers>,
    nemesis: Option<&dyn Nemesis>,
    options: &Options,
    log: &dyn Fn(String),
) -> anyhow::Result<Outcome> {
    let (seed, workloads) = (options.seed, &options.workloads);
    let (isolation, commit_wait) = (options.isolation.clone(), options.commit_wait);
    let servers: Rc<dyn Servers> = Rc::new(ConfiguredServers { servers, isolation, commit_wait });
    let rows = workloads.iter().flat_map(|workload| generator::initial_rows(*workload));
    let rows: Vec<(Key, i64)> = rows.collect();
    let creation = workloads.iter().flat_map(|workload| sql_client::creation(*workload));
    let mut statements: Vec<_> = creation.map(|text| ((*text).to_owned(), Vec::new())).collect();
    statements.extend(rows.iter().map(|(key, value)| sql_client::first_row(*key, *value)));
    let loading = sql_client::load(servers.clone(), SeedRng::stream(seed, "load", 0), statements);
    let link = loading.await.map_err(anyhow::Error::msg).context("initial load failed")?;
    link.close();

    let start = Instant::now();
    let nodes = servers.nodes();
    let clients = servers.clone();
    let client = move |name: String, rng: SeedRng| -> Rc<dyn DbClient> {
        Rc::new(SqlClient::new(name, clients.clone(), rng))
    };
    let generator = GeneratorConfig {
        slow_transfers_percent: SLOW_PERCENT,
        slow_pairs_percent: SLOW_PERCENT,
        slow_lists_percent: SLOW_PERCENT,
        ..GeneratorConfig::default()
    };
    let pace = Pace {
        generator,
        haste: SPEEDUP,
        has_witnesses: true,
        records_sql: true,
        ..Pace::default()
    };
    let loads = Loads::new(seed, start, workloads, pace, Box::new(client));
    let tasks = loads.begin(options.duration);
    let limits = Limits::new(options.duration);
    let rng = SeedRng::stream(seed, "nemesis", 0);
    let plan = match nemesis {
        Some(_) => FaultPlan::generate_of(&rng, &nodes, &limits, &options.faults),
        None => FaultPlan { steps: Vec::new() },
    };
    let last_logged = Cell::new(Instant::now());
    let watch = || {
        if last_logged.get().elapsed() >= PROGRESS {
            last_logged.set(Instant::now());
            let (ended, ok) = (loads.counts().total(), loads.counts().ok);
            log(format!("{} s: {ended} operations, {ok} ok", start.elapsed().as_secs()));
        }
    };
    let mut calm_from = Duration::ZERO;
    for step in plan.steps {
        wait(start + step.at, nemesis, &watch).await;
        let Some(nemesis) = nemesis else { continue };
        loads.note_fault(&step.action);
        log(format!(
            "{} s: {} {}",
            step.at.as_secs(),
            step.action.f(),
            step.action.fault().value().edn()
        ));
        nemesis.apply(&step.action).await?;
        calm_from = start.elapsed();
    }
    wait(start + options.duration, nemesis, &watch).await;
    let mut violations: Vec<String> = drain(tasks, MAX_DRAIN).await.into_iter().collect();
    log("reading everything once more".to_owned());
    let availability = loads.availability();
    let (unanswered, histories) = loads.finish().await;
    violations.extend(unanswered);
    let settle = if calm_from.is_zero() { Duration::ZERO } else { LEASES_SETTLE };
    Ok(Outcome { histories, violations, locks_from: calm_from + settle, availability })
}

/// Waits until `until`, monitoring the processes and reporting progress.
async fn wait(until: Instant, nemesis: Option<&dyn Nemesis>, watch: &dyn Fn()) {
    while Instant::now() < until {
        tokio::time::sleep_until(until.min(Instant::now() + WATCH)).await;
        nemesis.inspect(|nemesis| nemesis.reap_exited());
        watch();
    }
}
