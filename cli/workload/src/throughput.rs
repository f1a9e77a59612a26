//! Runs a transaction mix on concurrent connections. Each client starts its next operation when
//! the previous one ends, or when `--rate` allows. An operation's latency includes its retries.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use fastrand::Rng;
use hdrhistogram::Histogram;
use serde_json::{Map, Value, json};
use tokio::task::JoinSet;

use crate::connection::{Connection, Server, is_retryable};
use crate::options::{Kind, Operation, Request, Run, TicketAction, Variant, scaled};
use crate::ycsb::Ycsb;
use crate::{kv, oltp, tenants, tpcc, vector, web};

/// The servers alternate, and progress is printed, after this many seconds.
const ROUND_SECONDS: u32 = 2;
const QUANTILES: [f64; 4] = [0.5, 0.95, 0.99, 1.0];

pub(crate) enum Driver {
    Kv {
        scale: f64,
        read_percent: u32,
    },
    Ycsb(Ycsb),
    Tpcc {
        scale: f64,
    },
    Oltp {
        scale: f64,
        operation: Operation,
    },
    /// TPC-B with a chosen number of branches.
    Tpcb {
        scale: f64,
        branches: u64,
    },
    SerialInsert,
    Tenants {
        scale: f64,
        action: Option<TicketAction>,
        variant: Variant,
    },
    Vector,
    Web {
        scale: f64,
        request: Option<Request>,
    },
    /// Background updates, ten times a second.
    Churn {
        scale: f64,
        percent: f64,
    },
    /// Background statements, without pauses.
    Beside(String),
}

/// Operation counts and latencies.
#[derive(Default)]
pub(crate) struct Tally {
    /// Microseconds, by operation.
    latencies: BTreeMap<&'static str, Histogram<u64>>,
    retries: u64,
    elapsed: Duration,
    /// Completed operations of background clients.
    background: u64,
    recall: Option<f64>,
}

impl Tally {
    fn histogram(&mut self, operation: &'static str) -> &mut Histogram<u64> {
        self.latencies
            .entry(operation)
            .or_insert_with(|| Histogram::new(2).expect("valid precision"))
    }

    fn merge(&mut self, other: Tally) {
        self.retries += other.retries;
        self.elapsed += other.elapsed;
        self.background += other.background;
        for (operation, latencies) in other.latencies {
            *self.histogram(operation) += latencies;
        }
    }

    pub(crate) fn count(&self) -> u64 {
        self.latencies.values().map(Histogram::len).sum()
    }

    fn rate(&self) -> f64 {
        self.count() as f64 / self.elapsed.as_secs_f64()
    }
}

fn percentiles_ms(latencies: &Histogram<u64>) -> [f64; 4] {
    QUANTILES.map(|quantile| latencies.value_at_quantile(quantile) as f64 / 1e3)
}

pub(crate) struct Worker {
    pub driver: Arc<Driver>,
    db: Connection,
    rng: Rng,
    /// The delay of its first operation in a round, and the interval between the starts of two.
    pub pace: Option<(Duration, Duration)>,
}

impl Worker {
    pub(crate) fn new(driver: Driver, db: Connection, rng: Rng) -> Worker {
        Worker { driver: Arc::new(driver), db, rng, pace: None }
    }

    /// Runs the operation that `rng` selects, so a retry with a copy of it repeats the operation.
    async fn attempt(&mut self, mut rng: Rng) -> anyhow::Result<&'static str> {
        let db = &mut self.db;
        let rng = &mut rng;
        match &*self.driver {
            Driver::Kv { scale, read_percent } => {
                kv::operation(db, rng, *scale, *read_percent).await
            }
            Driver::Ycsb(ycsb) => ycsb.operation(db, rng).await,
            Driver::Tpcc { scale } => tpcc::operation(db, rng, *scale).await,
            Driver::Oltp { scale, operation } => {
                oltp::run(db, rng, *scale, *operation).await.map(|()| "operation")
            }
            Driver::Tpcb { scale, branches } => {
                let account = rng.u64(1..=scaled(oltp::ROWS, *scale));
                oltp::tpcb(db, rng, account, *branches).await.map(|()| "tpcb")
            }
            Driver::SerialInsert => {
                db.execute("INSERT INTO events (value) VALUES (1)", &[]).await.map(|_| "insert")
            }
            Driver::Tenants { scale, action, variant } => {
                tenants::run(db, rng, *scale, *action, *variant).await
            }
            Driver::Web { scale, request } => web::run(db, rng, *scale, *request).await,
            Driver::Vector => vector::search(db, rng).await.map(|()| "search"),
            Driver::Churn { scale, percent } => {
                let next = tokio::time::sleep(Duration::from_millis(100));
                oltp::churn(db, rng, *scale, *percent).await?;
                next.await;
                Ok("churn")
            }
            Driver::Beside(script) => {
                for statement in script.split(";\n") {
                    db.query(statement).await?;
                }
                Ok("beside")
            }
        }
    }

    async fn run_until(mut self, end: Instant) -> anyhow::Result<(Worker, Tally)> {
        const MAX_RETRIES: u64 = 10_000;
        let mut tally = Tally::default();
        let mut due = self.pace.map(|(delay, period)| (Instant::now() + delay, period));
        while Instant::now() < end {
            if let Some((at, period)) = &mut due {
                tokio::time::sleep_until(end.min(*at).into()).await;
                if *at >= end {
                    break;
                }
                *at += *period;
            }
            let start = Instant::now();
            let rng = self.rng.fork();
            let earlier = tally.retries;
            let operation = loop {
                match self.attempt(rng.clone()).await {
                    Err(error) if is_retryable(&error) && tally.retries - earlier < MAX_RETRIES => {
                        tally.retries += 1;
                        self.db.roll_back().await?;
                    }
                    outcome => break outcome?,
                }
            };
            *tally.histogram(operation) += start.elapsed().as_micros() as u64;
        }
        Ok((self, tally))
    }
}

async fn connect(server: &Server, scale: f64, run: &Run) -> anyhow::Result<Vec<Worker>> {
    let driver = Arc::new(match run.target.workload {
        Kind::Ycsb => Driver::Ycsb(Ycsb::new(&mut server.connect().await?, scale, run.mix).await?),
        Kind::Tpcc => Driver::Tpcc { scale },
        Kind::Oltp => Driver::Oltp { scale, operation: run.operation },
        Kind::Web => Driver::Web { scale, request: run.request },
        Kind::Tenants => Driver::Tenants { scale, action: run.action, variant: run.variant },
        Kind::Vector => Driver::Vector,
        _ => Driver::Kv { scale, read_percent: run.read_percent },
    });
    let mut workers = Vec::new();
    let mut rng = Rng::with_seed(run.seed);
    for number in 0..run.clients {
        let mut db = server.connect_client(number).await?;
        tenants::enter(&mut db, run.variant).await?;
        let step = run.rate.map(|rate| Duration::from_secs(1) / rate);
        let pace = step.map(|step| (step * number, step * run.clients));
        workers.push(Worker { driver: driver.clone(), db, rng: rng.fork(), pace });
    }
    let mut background = Vec::from_iter(run.churn.map(|percent| Driver::Churn { scale, percent }));
    if let Some(script) = run.beside.as_ref().filter(|_| server.label == "target") {
        background.extend((0..run.beside_clients).map(|_| Driver::Beside(script.clone())));
    }
    for driver in background {
        workers.push(Worker::new(driver, server.connect().await?, rng.fork()));
    }
    Ok(workers)
}

pub(crate) async fn round(workers: &mut Vec<Worker>, seconds: u32) -> anyhow::Result<Tally> {
    let start = Instant::now();
    let mut total = Tally::default();
    let end = start + Duration::from_secs(seconds.into());
    let mut tasks: JoinSet<_> = workers.drain(..).map(|worker| worker.run_until(end)).collect();
    while let Some(outcome) = tasks.join_next().await {
        let (worker, tally) = outcome??;
        // A background statement may outlast the round, which must not lower the rate.
        if matches!(*worker.driver, Driver::Churn { .. } | Driver::Beside(_)) {
            total.background += tally.count();
        } else {
            total.merge(tally);
            total.elapsed = start.elapsed();
        }
        workers.push(worker);
    }
    Ok(total)
}

/// Runs the mix on each server in turns, and then the workload's consistency checks.
pub(crate) async fn run(servers: &[Server], scale: f64, run: &Run) -> anyhow::Result<Report> {
    let mut sides = Vec::new();
    for server in servers {
        sides.push((server.label, connect(server, scale, run).await?, Tally::default()));
    }
    for done in (0..run.seconds).step_by(ROUND_SECONDS as usize) {
        let seconds = ROUND_SECONDS.min(run.seconds - done);
        for (label, workers, total) in &mut sides {
            let tally = round(workers, seconds).await.context(*label)?;
            eprintln!(
                "{:>4}/{} s {label:<6} {:>9.1} ops/s",
                done + seconds,
                run.seconds,
                tally.rate()
            );
            total.merge(tally);
        }
    }
    if run.target.workload == Kind::Tpcc {
        for (label, workers, _) in &mut sides {
            tpcc::check(&mut workers[0].db).await.context(*label)?;
            eprintln!("{label}: the consistency checks passed");
        }
    }
    if run.target.workload == Kind::Web {
        for (label, workers, _) in &mut sides {
            web::check(&mut workers[0].db, scale).await.context(*label)?;
        }
    }
    if run.target.workload == Kind::Tenants {
        // The clients' role may see only one tenant.
        for server in servers {
            tenants::check(&mut server.connect().await?).await.context(server.label)?;
        }
    }
    if run.target.workload == Kind::Vector {
        for (label, workers, total) in &mut sides {
            let recall = vector::recall(&mut workers[0].db, Rng::with_seed(run.seed)).await;
            total.recall = Some(recall.context(*label)?);
        }
    }
    Ok(Report(sides.into_iter().map(|(label, _, total)| (label, total)).collect()))
}

/// The totals of each server.
pub(crate) struct Report(Vec<(&'static str, Tally)>);

impl Report {
    fn ratio(&self) -> Option<f64> {
        self.0.get(1).map(|(_, peer)| self.0[0].1.rate() / peer.rate())
    }

    pub(crate) fn to_json(&self) -> Value {
        let mut report = json!({ "rate_ratio": self.ratio() });
        for (label, tally) in &self.0 {
            let operations = tally.latencies.iter().map(|(name, latencies)| {
                let [p50, p95, p99, max] = percentiles_ms(latencies);
                let figures = json!({
                    "count": latencies.len(),
                    "p50_ms": p50, "p95_ms": p95, "p99_ms": p99, "max_ms": max,
                });
                (name.to_string(), figures)
            });
            report[*label] = json!({
                "seconds": tally.elapsed.as_secs_f64(),
                "ops_per_second": tally.rate(),
                "retries": tally.retries,
                "operations": operations.collect::<Map<_, _>>(),
            });
            if tally.background > 0 {
                report[*label]["background_operations"] = tally.background.into();
            }
            if let Some(recall) = tally.recall {
                report[*label]["recall"] = recall.into();
            }
        }
        report
    }
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (label, tally) in &self.0 {
            writeln!(out, "{label}: {:.1} ops/s, {} retries", tally.rate(), tally.retries)?;
            writeln!(
                out,
                "  operation              count    p50 ms    p95 ms    p99 ms    max ms"
            )?;
            for (name, latencies) in &tally.latencies {
                let figures = percentiles_ms(latencies).map(|ms| format!("{ms:>10.2}")).concat();
                writeln!(out, "  {name:<18}{:>10}{figures}", latencies.len())?;
            }
            if tally.background > 0 {
                writeln!(out, "  {:<18}{:>10}", "background", tally.background)?;
            }
            if let Some(recall) = tally.recall {
                writeln!(out, "  {:<18}{recall:>10.3}", "recall")?;
            }
        }
        self.ratio().map_or(Ok(()), |ratio| writeln!(out, "rate of target / peer: {ratio:.2}"))
    }
}
