//! The schedules scenario: a scheduled statement and row-level TTL under all fault kinds, while an
//! operator pauses, resumes and cancels their jobs. It checks that:
//!
//! - each due time has at most one run;
//! - the statement took effect once for each successful run, and for no other;
//! - TTL keeps every row whose lifetime was extended;
//! - after the faults, the statement runs again and all expired rows are deleted.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use kv::env::Rng;
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::{NoTls, SimpleQueryMessage};

use crate::nemesis::{FaultPlan, Limits};
use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sim::nemesis;
use crate::sim::settings::NODES;
use crate::sql_client::Servers;

const FAULTS: Duration = Duration::from_secs(30);
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(60);
/// A healthy cluster must reach each expected state within this time.
const TIMEOUT: Duration = Duration::from_secs(600);

/// The sleeps widen the windows in which a fault or a client can interfere.
const SETUP: [&str; 3] = [
    "CREATE TABLE IF NOT EXISTS tick (n INT)",
    "CREATE TABLE IF NOT EXISTS token (id INT PRIMARY KEY, until DATE) WITH (
        ttl_expiration_expression =
            'CASE WHEN until IS NULL THEN NULL WHEN pg_sleep(0.6)::text = '''' THEN until END',
        ttl_job_cron = '*/2 * * * * *', ttl_delete_batch_size = 4)",
    "CREATE SCHEDULE IF NOT EXISTS ticker RECURRING '*/2 * * * * *'
        AS INSERT INTO tick SELECT 1 FROM pg_sleep(0.7)",
];

type Row = BTreeMap<String, String>;
/// The latest row of SHOW JOBS for each job ID.
type History = BTreeMap<u64, Row>;

struct Scenario {
    cluster: Rc<Cluster>,
    rng: SeedRng,
    is_healed: Cell<bool>,
}

/// Runs the scenario on a new cluster, and returns the first violation.
pub(super) async fn run(cluster: Rc<Cluster>) -> Result<(), String> {
    let rng = SeedRng::stream(cluster.seed, "schedules", 0);
    let scenario = Scenario { cluster, rng, is_healed: Cell::new(false) };
    Box::pin(scenario.run()).await.map_err(|error| format!("{error:#}"))
}

fn is_tick(job: &Row) -> bool {
    job["description"].starts_with("ticker")
}

fn note(history: &mut History, jobs: &[Row]) {
    history.extend(jobs.iter().filter_map(|job| Some((job["job_id"].parse().ok()?, job.clone()))));
}

impl Scenario {
    async fn run(&self) -> Result<()> {
        for statement in SETUP {
            self.until(statement, |_| true).await?;
        }
        self.until("TABLE tick", |rows| !rows.is_empty()).await?;
        let limits = Limits { last_phase: Duration::ZERO, ..Limits::new(FAULTS) };
        let plan = FaultPlan::generate(&self.rng, &NODES, &limits);
        let faults = Box::pin(async {
            nemesis::run(self.cluster.clone(), plan, Instant::now(), |_, _| {}).await;
            self.is_healed.set(true);
        });
        let ((), mut history, extended) = futures::join!(faults, self.steer(), self.extend());
        let newest = history.keys().max().copied().unwrap_or(0);
        let has_resumed = |jobs: &[Row]| {
            note(&mut history, jobs);
            history.range(newest + 1..).any(|(_, job)| is_tick(job) && job["status"] == "succeeded")
        };
        self.until("SHOW JOBS", has_resumed).await?;
        self.until("PAUSE SCHEDULE ticker", |_| true).await?;
        let has_stopped = |jobs: &[Row]| {
            note(&mut history, jobs);
            !jobs.iter().any(|job| is_tick(job) && job["finished"].is_empty())
        };
        self.until("SHOW JOBS", has_stopped).await?;
        self.until("SELECT id FROM token WHERE until IS NOT NULL", <[Row]>::is_empty).await?;
        let kept = self.until("TABLE token", |_| true).await?;
        for row in &extended {
            ensure!(kept.contains(row), "TTL deleted token {} after its extension", row["id"]);
        }
        let ticks = self.until("TABLE tick", |_| true).await?.len();
        self.cluster.note(&|| format!("{ticks} ticks, {} extended tokens", extended.len()));
        check_runs(&history, ticks)
    }

    /// Records the history, and takes running jobs away from their runners.
    async fn steer(&self) -> History {
        let mut history = History::new();
        while !self.is_healed.get() {
            self.pause().await;
            let jobs = self.query("SHOW JOBS").await.unwrap_or_default();
            note(&mut history, &jobs);
            for job in jobs.iter().filter(|job| job["status"] == "running") {
                let id = &job["job_id"];
                let text = match self.rng.below(10) {
                    0 => format!("CANCEL JOB {id}"),
                    1 | 2 => format!("PAUSE JOB {id}; RESUME JOB {id}"),
                    _ => continue,
                };
                // Any outcome will do.
                let _ = self.query(&text).await;
            }
        }
        history
    }

    /// Inserts expired tokens and extends some. Returns the acknowledged extensions.
    async fn extend(&self) -> Vec<Row> {
        let mut extended = Vec::new();
        for id in (1..i32::MAX).take_while(|_| !self.is_healed.get()) {
            // New tokens sort first, where each run begins.
            let _ = self.query(&format!("INSERT INTO token VALUES (-{id}, '1960-01-01')")).await;
            self.pause().await;
            if self.rng.percent(70) {
                let text = format!("UPDATE token SET until = NULL WHERE id = -{id} RETURNING *");
                extended.extend(self.query(&text).await.unwrap_or_default());
            }
        }
        extended
    }

    async fn pause(&self) {
        sleep(Duration::from_millis(self.rng.between(200, 1_200))).await;
    }

    /// Repeats a statement until its rows are as expected.
    async fn until(&self, text: &str, mut is_done: impl FnMut(&[Row]) -> bool) -> Result<Vec<Row>> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match self.query(text).await {
                Ok(rows) if is_done(&rows) => return Ok(rows),
                last if Instant::now() > deadline => bail!("{text} still gives {last:?}"),
                _ => self.pause().await,
            }
        }
    }

    /// Runs a statement on a new connection to any node. NULL is returned as empty text.
    async fn query(&self, text: &str) -> Result<Vec<Row>> {
        let exchange = Box::pin(async {
            let pipe =
                self.cluster.dial(*self.rng.pick(&NODES)).await.context("the node is down")?;
            let config = self.cluster.config();
            let (client, connection) = config.connect_raw(pipe, NoTls).await?;
            let reply = async move { client.simple_query(text).await };
            anyhow::Ok(futures::join!(reply, connection).0?)
        });
        let mut rows = Vec::new();
        for message in timeout(STATEMENT_TIMEOUT, exchange).await?? {
            let SimpleQueryMessage::Row(row) = message else { continue };
            let names = row.columns().iter().map(|column| column.name().to_owned());
            let values = (0..row.len()).map(|at| row.get(at).unwrap_or_default().to_owned());
            rows.push(names.zip(values).collect());
        }
        Ok(rows)
    }
}

fn check_runs(history: &History, ticks: usize) -> Result<()> {
    let runs = || history.values().filter(|job| is_tick(job));
    let mut periods = BTreeSet::new();
    for run in runs() {
        let (minute, seconds) = run["created"].split_at("2000-01-01 00:00:".len());
        let period = (minute, seconds[..2].parse::<u32>()? / 2);
        ensure!(periods.insert(period), "a second run was created at {}", run["created"]);
    }
    let succeeded = runs().filter(|run| run["status"] == "succeeded").count();
    // While the operator is cut off, runs can leave the history unseen. Run IDs are consecutive
    // and start at a round number.
    let started = history.keys().max().map_or(0, |id| id % 1_000_000 + 1) as usize;
    let unseen = started - history.len() + runs().filter(|run| run["finished"].is_empty()).count();
    ensure!(
        (succeeded..=succeeded + unseen).contains(&ticks),
        "the statement took effect {ticks} times in {succeeded} successful and {unseen} unseen runs"
    );
    Ok(())
}
