//! Measures a statement on one server.
//!
//! Both servers count a table's row and an index's entry as one row each. Meridian reports them in
//! EXPLAIN ANALYZE. PostgreSQL's plans show only rounded averages, so its counters serve instead.

#![expect(clippy::disallowed_methods, reason = "real servers take real time")]

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use xxhash_rust::xxh3::xxh3_64;

use super::text::Text;
use crate::compare::session::{Response, Session};

/// A prepared statement may change its plan after five executions.
const PREPARED_RUNS: usize = 7;
/// A statement runs at least twice, and no further once it has taken this long.
const ENOUGH_TIME: Duration = Duration::from_millis(20);
/// A server may apply a commit after it has answered, and the kernel accounts for a running thread late.
const SETTLING_TIME: Duration = Duration::from_millis(1);
const ISOLATION: &str = "SET default_transaction_isolation = 'read committed'";
const TIMEOUT: &str = "SET statement_timeout = '15s'";
const ROWS_READ: &str = "PREPARE rows_read AS SELECT \
    coalesce(sum(pg_stat_get_xact_tuples_returned(oid) + pg_stat_get_xact_tuples_fetched(oid)), 0) \
    FROM pg_class WHERE oid >= 16384 AND relnamespace <> 'pg_toast'::regnamespace";

#[derive(Clone, Copy)]
pub(super) struct Cost {
    pub(super) rows: u64,
    pub(super) time: Duration,
}

impl fmt::Display for Cost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} rows in {:.2} ms", self.rows, 1e3 * self.time.as_secs_f64())
    }
}

/// A statement's cost and sorted result, or its error.
pub(super) type Answer = Result<(Cost, Vec<String>), String>;

pub(super) struct Meter {
    pub(super) session: Session,
    is_postgres: bool,
    /// The server's process, if the CPU time of both servers can be read.
    pid: Option<u32>,
    began: Instant,
}

/// Returns the CPU time of a process's running threads, on Linux.
fn cpu_time(pid: u32) -> Option<Duration> {
    let of_thread = |thread: std::fs::DirEntry| -> Option<u64> {
        let text = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
        text.split(' ').next()?.parse().ok()
    };
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).ok()?;
    let nanos: u64 = threads.flatten().filter_map(of_thread).sum();
    (nanos > 0).then_some(Duration::from_nanos(nanos))
}

/// Returns the count in a line such as `Reads: ranges=1 keys=20`.
fn keys_read(line: &str) -> Option<u64> {
    let mut words = line.trim_start().strip_prefix("Reads:")?.split(' ');
    words.find_map(|word| word.strip_prefix("keys="))?.parse().ok()
}

impl Meter {
    /// Connects to Meridian, whose process is `pid`, and to PostgreSQL.
    pub(super) async fn connect(
        ours: &str,
        theirs: &str,
        pid: Option<u32>,
    ) -> Result<(Meter, Meter)> {
        let (ours, theirs) = (Session::connect(ours).await?, Session::connect(theirs).await?);
        for session in [&ours, &theirs] {
            session.rows(&format!("{TIMEOUT}; {ISOLATION}")).await?;
        }
        // Parallel workers would have their own counters.
        theirs.rows("SET max_parallel_workers_per_gather = 0").await?;
        theirs.rows(ROWS_READ).await?;
        let backend: u32 =
            theirs.rows("SELECT pg_backend_pid()").await?.concat().concat().parse()?;
        let name = std::fs::read_to_string(format!("/proc/{backend}/comm")).unwrap_or_default();
        let pid = pid.filter(|pid| name.trim() == "postgres" && cpu_time(*pid).is_some());
        let began = Instant::now();
        Ok((
            Meter { session: ours, is_postgres: false, pid, began },
            Meter { session: theirs, is_postgres: true, pid: pid.and(Some(backend)), began },
        ))
    }

    pub(super) fn has_cpu_times(&self) -> bool {
        self.pid.is_some()
    }

    /// Runs set-up statements in a schema of their own, unless an earlier run has completed them.
    pub(super) async fn load(&self, setup: &[&str]) -> Result<()> {
        let schema = format!("costs_{:08x}", xxh3_64(setup.concat().as_bytes()) as u32);
        self.session
            .rows(&format!("SET search_path = {schema}; SET statement_timeout = 0"))
            .await?;
        if self.session.rows("TABLE is_loaded").await.is_err() {
            let clear = format!("DROP SCHEMA IF EXISTS {schema} CASCADE; CREATE SCHEMA {schema}");
            self.session.rows(&clear).await?;
            for sql in setup.iter().chain(&["VACUUM ANALYZE", "CREATE TABLE is_loaded ()"]) {
                self.session.rows(sql).await.with_context(|| (*sql).to_owned())?;
            }
        }
        self.session.rows(TIMEOUT).await.map(drop)
    }

    fn clock(&self) -> Duration {
        self.pid.map_or(self.began.elapsed(), |pid| cpu_time(pid).unwrap_or_default())
    }

    /// Returns the result of `work` and the server's time for it.
    pub(super) async fn timed<T>(&self, work: impl Future<Output = T>) -> (T, Duration) {
        tokio::time::sleep(SETTLING_TIME).await;
        let before = self.clock();
        let result = work.await;
        if self.has_cpu_times() {
            tokio::time::sleep(SETTLING_TIME).await;
        }
        (result, self.clock().saturating_sub(before))
    }

    pub(super) async fn measure(&self, text: &Text) -> Result<Answer> {
        let Some(prepare) = &text.prepare else { return self.repeat(&text.run, 2).await };
        if let Response::Refused(state, message) = self.session.submit(prepare).await {
            return Ok(Err(format!("{state} {message:?}")));
        }
        let answer = self.repeat(&text.run, PREPARED_RUNS).await?;
        self.session.rows("DEALLOCATE q").await?;
        Ok(answer)
    }

    async fn repeat(&self, sql: &str, runs: usize) -> Result<Answer> {
        let (mut times, mut result) = (Vec::<Duration>::new(), Vec::new());
        while times.len() < 2 || times.len() < runs && times.iter().sum::<Duration>() < ENOUGH_TIME
        {
            self.session.rows("BEGIN").await?;
            let before = self.clock();
            let response = self.session.submit(sql).await;
            // The kernel accounts for a running thread late, so the time includes the rollback.
            if !matches!(response, Response::Nothing(_)) {
                self.session.rows("ROLLBACK").await?;
            }
            times.push(self.clock().saturating_sub(before));
            match response {
                Response::Rows(rows) => result = rows.concat(),
                Response::Refused(state, message) => {
                    return Ok(Err(format!("{state} {message:?}")));
                }
                Response::Nothing(why) => bail!("{why}"),
            }
        }
        result.sort();
        // Only the last runs have the final plan, and background work may have slowed one of them.
        let time = times.into_iter().rev().take(2).min().unwrap_or_default();
        Ok(self.rows_read(sql).await?.map(|rows| (Cost { rows, time }, result)))
    }

    /// Returns the rows that a statement reads, or its error. It is rolled back.
    pub(super) async fn rows_read(&self, sql: &str) -> Result<Result<u64, String>> {
        self.session.rows("BEGIN").await?;
        let rows = self.count_reads(sql).await;
        self.session.rows("ROLLBACK").await?;
        Ok(rows.map_err(|error| format!("{error:#}")))
    }

    async fn count_reads(&self, sql: &str) -> Result<u64> {
        if !self.is_postgres {
            let plan = self.session.rows(&format!("EXPLAIN ANALYZE {sql}")).await?.concat();
            return Ok(plan.iter().filter_map(|line| keys_read(line)).sum());
        }
        let before = self.counter().await?;
        self.session.rows(sql).await?;
        Ok(self.counter().await?.saturating_sub(before))
    }

    async fn counter(&self) -> Result<u64> {
        Ok(self.session.rows("EXECUTE rows_read").await?.concat().concat().parse()?)
    }
}
