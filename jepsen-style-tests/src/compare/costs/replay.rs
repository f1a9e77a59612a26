//! Replays an application's statements on both servers, and ranks them by their time.
//!
//! A statement runs with the application's changing values and in its form of the protocol, because
//! both decide which plans a server can reuse. It commits, because the commit is most of a write's cost.
//! The two databases must start with the same data.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tokio_postgres::Statement;

use super::log::{self, Logged, Protocol};
use super::meter::Meter;
use crate::compare::Run;
use crate::compare::session::{Request, Response};

/// The executions of each shape. A prepared statement may change its plan after five.
const RUNS: usize = 12;
/// A shape runs at least twice, and no further once it has taken this long.
const ENOUGH_TIME: Duration = Duration::from_millis(200);
/// A statement is slow if it runs at less than this share of PostgreSQL's rate.
const SLOW_RATE: f64 = 0.5;
/// Keeps a rate finite if a clock has not advanced.
const MIN_TIME: Duration = Duration::from_micros(1);

/// The result for one shape of statement.
enum Verdict {
    /// Meridian's time, and PostgreSQL's.
    Timed([Duration; 2]),
    /// PostgreSQL refuses it, as it does an insert whose row exists.
    Refused,
    /// The row counts differ, as for a catalog query with one of PostgreSQL's OIDs. The times are then
    /// not comparable.
    Unlike,
    /// It fails only on Meridian.
    Failed(String),
}

/// A statement that both servers have run.
struct Timed {
    number: u64,
    sql: String,
    ours: Duration,
    theirs: Duration,
    /// The rows that Meridian and PostgreSQL read for one execution with literals, unless that failed.
    rows: Option<[u64; 2]>,
}

impl Timed {
    /// Returns Meridian's rate over PostgreSQL's.
    fn rate(&self) -> f64 {
        self.theirs.max(MIN_TIME).div_duration_f64(self.ours.max(MIN_TIME))
    }
}

/// The result of a replay.
#[derive(Default)]
pub struct Outcome {
    /// The slowest comes first.
    ranking: Vec<Timed>,
    refused: u64,
    unlike: u64,
    failures: Vec<String>,
    has_cpu_times: bool,
    shown: usize,
}

impl Outcome {
    /// Returns true if a statement was timed, and none failed only on Meridian.
    pub fn has_passed(&self) -> bool {
        !self.ranking.is_empty() && self.failures.is_empty()
    }

    fn add(&mut self, number: u64, sql: String, rows: Option<[u64; 2]>, verdict: Verdict) {
        match verdict {
            Verdict::Refused => self.refused += 1,
            Verdict::Unlike => self.unlike += 1,
            Verdict::Failed(error) => {
                self.failures.push(format!("statement {number}: {error}\n    {}", one_line(&sql)));
            }
            Verdict::Timed([ours, theirs]) => {
                let timed = Timed { number, sql, ours, theirs, rows };
                let at = self.ranking.partition_point(|other| other.rate() <= timed.rate());
                self.ranking.insert(at, timed);
            }
        }
    }
}

/// A logged statement may have any characters.
fn one_line(sql: &str) -> String {
    sql.replace(char::is_control, " ").split_whitespace().collect::<Vec<_>>().join(" ")
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for timed in self.ranking.iter().take(self.shown) {
            let [ours, theirs] = [timed.ours, timed.theirs].map(|time| time.as_micros());
            let (number, rate) = (timed.number, timed.rate());
            write!(f, "statement {number}: rate {rate:.3}, {ours} µs against {theirs}")?;
            if let Some([ours, theirs]) = timed.rows {
                write!(f, ", {ours} rows read against {theirs}")?;
            }
            writeln!(f, "\n    {}", one_line(&timed.sql))?;
        }
        self.failures.iter().try_for_each(|it| writeln!(f, "{it}"))?;
        let (timed, failed) = (self.ranking.len(), self.failures.len());
        write!(f, "{timed} statements timed, {} refused by PostgreSQL, ", self.refused)?;
        write!(f, "{} with other row counts, {failed} failed", self.unlike)?;
        if timed == 0 {
            return Ok(());
        }
        let rates = || self.ranking.iter().map(Timed::rate);
        let mean = (rates().map(f64::ln).sum::<f64>() / timed as f64).exp();
        let slow = 100.0 * rates().filter(|rate| *rate < SLOW_RATE).count() as f64 / timed as f64;
        let kind = if self.has_cpu_times { "CPU" } else { "elapsed" };
        write!(f, "\nrate over PostgreSQL's by {kind} time: geometric mean {mean:.2}, ")?;
        write!(f, "{slow:.1}% under {SLOW_RATE}")
    }
}

/// One server, and the statements that are prepared there.
struct Server {
    meter: Meter,
    prepared: BTreeMap<String, Statement>,
}

impl Server {
    /// Runs a statement as a transaction of its own. Returns its row count and time, or its error.
    async fn commit(&mut self, logged: &Logged) -> Result<Result<(u64, Duration), String>> {
        let (Logged { protocol, sql, values }, session) = (logged, &self.meter.session);
        let run = async {
            let request = match protocol {
                Protocol::Simple => Request::Simple(sql),
                Protocol::Unnamed => Request::Unnamed(sql, values),
                Protocol::Named => {
                    if !self.prepared.contains_key(sql) {
                        self.prepared.insert(sql.clone(), session.prepare_untyped(sql).await?);
                    }
                    Request::Named(&self.prepared[sql], values)
                }
            };
            let (count, time) = self.meter.timed(session.count(request)).await;
            Ok((count?, time))
        };
        match run.await {
            Ok(timed) => Ok(Ok(timed)),
            Err(Response::Refused(state, message)) => Ok(Err(format!("{state} {message:?}"))),
            Err(other) => bail!("{other:?}"),
        }
    }
}

/// Runs the executions of one shape in turn, and repeats them if they are few.
async fn replay(executions: &[Logged], ours: &mut Server, theirs: &mut Server) -> Result<Verdict> {
    let (mut times, mut counts, mut verdict) = (Vec::new(), BTreeMap::new(), Verdict::Refused);
    for (at, logged) in executions.iter().enumerate().cycle().take(RUNS) {
        let Ok((expected, their_time)) = theirs.commit(logged).await? else { continue };
        match ours.commit(logged).await? {
            Err(error) => return Ok(Verdict::Failed(error)),
            Ok((count, _)) if count != expected => verdict = Verdict::Unlike,
            // A repeated DELETE finds no row, and so does less than the application's.
            Ok((count, _)) if *counts.entry(at).or_insert(count) != count => {}
            Ok((_, our_time)) => times.push([our_time, their_time]),
        }
        if times.iter().flatten().sum::<Duration>() > ENOUGH_TIME && times.len() > 1 {
            break;
        }
    }
    Ok(if times.is_empty() { verdict } else { Verdict::Timed(typical(&times)) })
}

/// Returns each server's median over the later half of the runs. The earlier ones fill its caches.
fn typical(times: &[[Duration; 2]]) -> [Duration; 2] {
    [0, 1].map(|server| {
        let mut later: Vec<_> = times[times.len() / 2..].iter().map(|run| run[server]).collect();
        later.sort();
        later[(later.len() - 1) / 2]
    })
}

/// Replays a log that PostgreSQL wrote under `log_statement = all`. `pid` is Meridian's process, and
/// the report has the `shown` slowest statements.
///
/// # Errors
/// When a server is unreachable.
pub async fn run(run: &Run, log: &str, pid: Option<u32>, shown: usize) -> Result<Outcome> {
    let postgres = run.theirs.as_ref().context("a replay needs PostgreSQL")?;
    let meters: [Meter; 2] = Meter::connect(&run.ours, postgres, pid).await?.into();
    let [mut ours, mut theirs] = meters.map(|meter| Server { meter, prepared: BTreeMap::new() });
    let mut outcome =
        Outcome { has_cpu_times: ours.meter.has_cpu_times(), shown, ..Outcome::default() };
    let shapes = (0..).zip(log::statements(log, RUNS)).skip(run.first as usize);
    for (number, executions) in shapes.take(run.statements as usize) {
        let (sql, context) = (executions[0].with_literals(), || format!("statement {number}"));
        // This also loads the tables' definitions, for a statement that can commit only once.
        let mut rows = Vec::new();
        for server in [&ours, &theirs] {
            rows.extend(server.meter.rows_read(&sql).await.with_context(context)?);
        }
        let verdict = replay(&executions, &mut ours, &mut theirs).await.with_context(context)?;
        outcome.add(number, sql, rows.try_into().ok(), verdict);
    }
    Ok(outcome)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mean_covers_the_warm_runs_of_comparable_statements() {
        let timed = |runs: &[[u64; 2]]| {
            let runs: Vec<_> = runs.iter().map(|run| run.map(Duration::from_micros)).collect();
            Verdict::Timed(typical(&runs))
        };
        let mut outcome = Outcome { has_cpu_times: true, shown: 1, ..Outcome::default() };
        outcome.add(0, "a".to_owned(), None, Verdict::Unlike);
        outcome.add(1, "b".to_owned(), None, Verdict::Refused);
        assert!(!outcome.has_passed());
        outcome.add(2, "c".to_owned(), None, timed(&[[900, 900], [50, 100]]));
        outcome.add(
            3,
            "d\n\x1b".to_owned(),
            None,
            timed(&[[1, 1], [1, 1], [900, 100], [800, 500], [700, 90]]),
        );
        outcome.add(4, "e".to_owned(), None, timed(&[[200, 100]]));
        let expected = "statement 3: rate 0.125, 800 µs against 100\n    d\n\
            3 statements timed, 1 refused by PostgreSQL, 1 with other row counts, 0 failed\n\
            rate over PostgreSQL's by CPU time: geometric mean 0.50, 33.3% under 0.5";
        assert_eq!(outcome.to_string(), expected);
        assert!(outcome.has_passed());
        outcome.add(5, "f".to_owned(), None, Verdict::Failed("0A000".to_owned()));
        assert!(!outcome.has_passed());
    }
}
