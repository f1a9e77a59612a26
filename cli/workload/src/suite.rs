//! Times queries one at a time, and compares two servers' answers row by row.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use cli_client::Parameter;
use fastrand::Rng;
use serde_json::{Value, json};

use crate::connection::{Connection, Rows, Server};
use crate::options::{Kind, Run};
use crate::query::{BIND, Query, TIMED};
use crate::search;

/// One query's times on one server, in milliseconds.
struct Timing {
    first: f64,
    /// The median of the later runs, or the first run if it was the only one.
    p50: f64,
    p95: f64,
}

impl Timing {
    fn new(mut runs: Vec<f64>) -> Timing {
        let first = runs.remove(0);
        runs.sort_by(f64::total_cmp);
        let percentile = |percent: usize| *runs.get(runs.len() * percent / 100).unwrap_or(&first);
        Timing { first, p50: percentile(50), p95: percentile(95) }
    }
}

/// Each query's timings by server, or its failure.
pub(crate) struct Report {
    labels: Vec<&'static str>,
    queries: Vec<(String, anyhow::Result<Vec<Timing>>)>,
}

pub(crate) async fn run(
    servers: &[Server],
    mut queries: Vec<Query>,
    run: &Run,
) -> anyhow::Result<Report> {
    let names: Vec<&str> = queries.iter().map(|query| &*query.name).collect();
    for name in &run.queries {
        ensure!(names.contains(&&**name), "no query \"{name}\": choose from {}", names.join(", "));
    }
    queries.retain(|query| run.queries.is_empty() || run.queries.contains(&query.name));
    let repeat = run.repeat.unwrap_or(match run.target.workload {
        Kind::Orm | Kind::Catalog | Kind::Patterns => 20,
        Kind::Search => search::VARIANTS - 1,
        Kind::Bulk => 0,
        _ => 3,
    });
    let mut connections = Vec::new();
    let mut results = Vec::new();
    for server in servers {
        connections.push((server.label, server.connect().await?));
    }
    for (index, query) in queries.iter().enumerate() {
        eprintln!("{:>4}/{} {}", index + 1, queries.len(), query.name);
        let timings = time(&mut connections, query, repeat, Rng::with_seed(run.seed)).await;
        results.push((query.name.clone(), timings));
    }
    Ok(Report { labels: servers.iter().map(|server| server.label).collect(), queries: results })
}

async fn time(
    connections: &mut [(&'static str, Connection)],
    query: &Query,
    repeat: u32,
    mut rng: Rng,
) -> anyhow::Result<Vec<Timing>> {
    let mut runs = vec![Vec::new(); connections.len()];
    for run in 0..=repeat {
        let texts = query.instances(run, &mut rng);
        let mut answers = Vec::new();
        for ((label, db), runs) in connections.iter_mut().zip(&mut runs) {
            let mut rows = Rows::new();
            let mut elapsed = Duration::ZERO;
            for text in &texts {
                let (answer, time) = run_once(db, text).await.context(*label)?;
                rows.extend(answer);
                elapsed += time;
            }
            answers.push(rows);
            runs.push(elapsed.as_secs_f64() * 1e3);
        }
        if let [target, peer] = &answers[..] {
            compare(target, peer)?;
        }
    }
    Ok(runs.into_iter().map(Timing::new).collect())
}

/// Returns the rows of all statements, and the time of the marked one, or else of the whole text.
async fn run_once(db: &mut Connection, text: &str) -> anyhow::Result<(Rows, Duration)> {
    if let Some((statement, values)) = text.split_once(BIND) {
        let values: Vec<&str> = values.split_whitespace().collect();
        let values: Vec<_> = values.iter().map(|value| value as Parameter<'_>).collect();
        let start = Instant::now();
        return Ok((db.execute(statement, &values).await?, start.elapsed()));
    }
    let is_script = text.contains(TIMED);
    let statements = if is_script { text.split(";\n").collect() } else { vec![text] };
    let mut rows = Rows::new();
    let mut copied = Vec::new();
    let mut elapsed = Duration::ZERO;
    for statement in statements {
        let start = Instant::now();
        let answer = db.query_with_copy(statement, &mut copied).await?;
        if !is_script || statement.starts_with(TIMED) {
            elapsed = start.elapsed();
        }
        rows.extend(answer);
    }
    Ok((rows, elapsed))
}

fn compare(target: &Rows, peer: &Rows) -> anyhow::Result<()> {
    if let Some(at) = target.iter().zip(peer).position(|(target, peer)| target != peer) {
        bail!("answers differ in row {}: target {:?}, peer {:?}", at + 1, target[at], peer[at]);
    }
    let target = target.len();
    let peer = peer.len();
    ensure!(target == peer, "answers differ: target has {target} rows, peer {peer}");
    Ok(())
}

impl Report {
    pub(crate) fn failures(&self) -> usize {
        self.queries.iter().filter(|(_, outcome)| outcome.is_err()).count()
    }

    /// Returns the geometric mean and the maximum of the target's times over the peer's. There are
    /// none if a query failed, because leaving it out would favour the server that failed.
    fn ratios(&self, time: fn(&Timing) -> f64) -> Option<(f64, f64)> {
        let ratios = self.queries.iter().map(|(_, outcome)| match outcome.as_deref() {
            Ok([target, peer]) => Some(time(target) / time(peer)),
            _ => None,
        });
        let ratios: Vec<f64> = ratios.collect::<Option<_>>()?;
        let mean = ratios.iter().map(|ratio| ratio.ln()).sum::<f64>() / ratios.len() as f64;
        Some((mean.exp(), ratios.into_iter().fold(0.0, f64::max)))
    }

    fn summary(&self) -> impl Iterator<Item = (&'static str, (f64, f64))> {
        [("first", self.ratios(|timing| timing.first)), ("p50", self.ratios(|timing| timing.p50))]
            .into_iter()
            .filter_map(|(name, ratios)| Some((name, ratios?)))
    }

    pub(crate) fn to_json(&self) -> Value {
        let queries = self.queries.iter().map(|(name, outcome)| {
            let error = outcome.as_ref().err().map(|error| format!("{error:#}"));
            let mut query = json!({ "name": name, "error": error });
            for (label, Timing { first, p50, p95 }) in
                self.labels.iter().zip(outcome.iter().flatten())
            {
                query[*label] = json!({ "first_ms": first, "p50_ms": p50, "p95_ms": p95 });
            }
            query
        });
        let mut report = json!({ "queries": queries.collect::<Vec<_>>() });
        for (name, (mean, worst)) in self.summary() {
            report["time_ratio"][name] = json!({ "geometric_mean": mean, "worst": worst });
        }
        report
    }
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:<24}", "query (times in ms)")?;
        for label in &self.labels {
            write!(out, "{label:>8} first       p50       p95")?;
        }
        writeln!(out, "{}", if self.labels.len() > 1 { " p50 ratio" } else { "" })?;
        for (name, outcome) in &self.queries {
            write!(out, "{name:<24}")?;
            for Timing { first, p50, p95 } in outcome.iter().flatten() {
                write!(out, "{first:>14.2}{p50:>10.2}{p95:>10.2}")?;
            }
            match outcome.as_deref() {
                Ok([target, peer]) => writeln!(out, "{:>10.2}", target.p50 / peer.p50)?,
                Ok(_) => writeln!(out)?,
                Err(error) => writeln!(out, "FAILED: {error:#}")?,
            }
        }
        for (name, (mean, worst)) in self.summary() {
            writeln!(
                out,
                "time of target / peer, {name}: geometric mean {mean:.2}, worst {worst:.2}"
            )?;
        }
        Ok(())
    }
}

#[test]
fn the_summary_covers_all_queries_or_none() {
    let query = |target, peer| (String::new(), Ok(vec![Timing::new(target), Timing::new(peer)]));
    let queries = vec![query(vec![90.0, 9.0, 1.0, 8.0], vec![1.0]), query(vec![1.0], vec![2.0])];
    let mut report = Report { labels: vec!["target", "peer"], queries };
    assert!(report.to_string().contains("p50: geometric mean 2.00, worst 8.00"), "{report}");
    report.queries.push((String::new(), Err(anyhow::anyhow!("timeout"))));
    assert_eq!((report.failures(), report.summary().count()), (1, 0));
}
