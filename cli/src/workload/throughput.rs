//! Runs a transaction mix on concurrent connections. Each client starts its next operation when
//! the previous one ends. An operation's latency includes its retries.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use fastrand::Rng;
use hdrhistogram::Histogram;
use serde_json::{Map, Value, json};
use tokio::task::JoinSet;

use super::connection::{Connection, Server, is_retryable};
use super::options::{Kind, Run};
use super::ycsb::Ycsb;
use super::{kv, tpcc};

/// The servers alternate, and progress is printed, after this many seconds.
const ROUND_SECONDS: u32 = 2;
const QUANTILES: [f64; 4] = [0.5, 0.95, 0.99, 1.0];

enum Driver {
    Kv { scale: f64, read_percent: u32 },
    Ycsb(Ycsb),
    Tpcc { scale: f64 },
}

/// Operation counts and latencies.
#[derive(Default)]
struct Tally {
    /// Microseconds, by operation.
    latencies: BTreeMap<&'static str, Histogram<u64>>,
    retries: u64,
    elapsed: Duration,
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
        for (operation, latencies) in other.latencies {
            *self.histogram(operation) += latencies;
        }
    }

    fn rate(&self) -> f64 {
        self.latencies.values().map(Histogram::len).sum::<u64>() as f64 / self.elapsed.as_secs_f64()
    }
}

fn percentiles_ms(latencies: &Histogram<u64>) -> [f64; 4] {
    QUANTILES.map(|quantile| latencies.value_at_quantile(quantile) as f64 / 1e3)
}

struct Worker {
    driver: Arc<Driver>,
    db: Connection,
    rng: Rng,
}

impl Worker {
    /// Runs the operation that `rng` selects, so a retry with a copy of it repeats the operation.
    async fn attempt(&mut self, mut rng: Rng) -> anyhow::Result<&'static str> {
        let (db, rng) = (&mut self.db, &mut rng);
        match &*self.driver {
            Driver::Kv { scale, read_percent } => {
                kv::operation(db, rng, *scale, *read_percent).await
            }
            Driver::Ycsb(ycsb) => ycsb.operation(db, rng).await,
            Driver::Tpcc { scale } => tpcc::operation(db, rng, *scale).await,
        }
    }

    async fn run_until(mut self, end: Instant) -> anyhow::Result<(Worker, Tally)> {
        const MAX_RETRIES: u64 = 10_000;
        let mut tally = Tally::default();
        while Instant::now() < end {
            let (start, rng, earlier) = (Instant::now(), self.rng.fork(), tally.retries);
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
        _ => Driver::Kv { scale, read_percent: run.read_percent },
    });
    let (mut workers, mut rng) = (Vec::new(), Rng::with_seed(run.seed));
    for _ in 0..run.clients {
        workers.push(Worker {
            driver: driver.clone(),
            db: server.connect().await?,
            rng: rng.fork(),
        });
    }
    Ok(workers)
}

async fn round(workers: &mut Vec<Worker>, length: Duration) -> anyhow::Result<Tally> {
    let (start, mut total) = (Instant::now(), Tally::default());
    let mut tasks: JoinSet<_> =
        workers.drain(..).map(|worker| worker.run_until(start + length)).collect();
    while let Some(outcome) = tasks.join_next().await {
        let (worker, tally) = outcome??;
        workers.push(worker);
        total.merge(tally);
    }
    Ok(Tally { elapsed: start.elapsed(), ..total })
}

/// Runs the mix on each server in turns, and then the workload's consistency checks.
pub(super) async fn run(servers: &[Server], scale: f64, run: &Run) -> anyhow::Result<Report> {
    let mut sides = Vec::new();
    for server in servers {
        sides.push((server.label, connect(server, scale, run).await?, Tally::default()));
    }
    for done in (0..run.seconds).step_by(ROUND_SECONDS as usize) {
        let seconds = ROUND_SECONDS.min(run.seconds - done);
        for (label, workers, total) in &mut sides {
            let tally =
                round(workers, Duration::from_secs(seconds.into())).await.context(*label)?;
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
    Ok(Report(sides.into_iter().map(|(label, _, total)| (label, total)).collect()))
}

/// The totals of each server.
pub(super) struct Report(Vec<(&'static str, Tally)>);

impl Report {
    fn ratio(&self) -> Option<f64> {
        self.0.get(1).map(|(_, peer)| self.0[0].1.rate() / peer.rate())
    }

    pub(super) fn to_json(&self) -> Value {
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
        }
        self.ratio().map_or(Ok(()), |ratio| writeln!(out, "rate of target / peer: {ratio:.2}"))
    }
}
