//! Runs schedules on PostgreSQL, with results that do not depend on the machine's speed.
//!
//! A turn ends when the lock manager reports every running statement as blocked. The harness breaks
//! deadlocks itself, because PostgreSQL's victim depends on a timer.

#![expect(clippy::disallowed_types, reason = "a real server has a port")]

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::task::LocalSet;
use tokio_postgres::Config;
use tokio_postgres::config::Host;

use super::connection::Connection;
use super::driver::Driver;
use super::script::{ROLE, SESSIONS, Schedule, Setup};
use super::trace::{DEADLOCK, DISCONNECTED, Failure, Trace, WaitGraph, deadlocked};

const LOOK: Duration = Duration::from_millis(1);
/// Ends the run with an error, never with a verdict.
const TIMEOUT: Duration = Duration::from_secs(300);
/// Tables are truncated after this many runs, before a page fills up. PostgreSQL would then reuse
/// the space of dead rows, and the order of its scans would depend on other activity.
const RUNS_PER_TRUNCATE: u32 = 6;
/// New statistics would change plans at unpredictable times.
const NO_AUTOVACUUM: &str = "DO $$ DECLARE t regclass; BEGIN
    FOR t IN SELECT oid FROM pg_class WHERE relkind = 'r' AND relnamespace = 'public'::regnamespace
    LOOP EXECUTE format('ALTER TABLE %s SET (autovacuum_enabled = off)', t); END LOOP; END $$";

/// A database of this process's own, which is dropped with this value.
pub(super) struct Postgres {
    clients: Clients,
    /// A session in the database of the URL.
    creator: Connection,
    database: String,
    tasks: LocalSet,
    runtime: Runtime,
}

async fn connect(config: &Config) -> Result<Connection> {
    let Some(Host::Tcp(host)) = config.get_hosts().first() else {
        bail!("PostgreSQL's URL names no host");
    };
    let port = config.get_ports().first().copied().unwrap_or(5432);
    let stream = TcpStream::connect((&host[..], port)).await;
    let stream = stream.with_context(|| format!("no server is listening at {host}:{port}"))?;
    stream.set_nodelay(true)?;
    let connection = Connection::open(Box::new(stream), config).await?;
    let settings = "SET jit = off; SET synchronous_commit = off; SET deadlock_timeout = '1h'; \
                    SET log_min_messages = fatal";
    connection.must(settings).await.context("the comparison needs a superuser")?;
    Ok(connection)
}

impl Postgres {
    pub(super) fn connect(url: &str) -> Result<Postgres> {
        let mut config: Config = url.parse()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let tasks = LocalSet::new();
        let open = Box::pin(async {
            let creator = connect(&config).await?;
            let database = format!("harness_{}_{}", std::process::id(), creator.pid);
            let role = format!(
                "DO $$ BEGIN CREATE ROLE {ROLE}; \
                 EXCEPTION WHEN duplicate_object OR unique_violation THEN NULL; END $$"
            );
            creator.must(&role).await?;
            creator.must(&format!("CREATE DATABASE {database} TEMPLATE template0")).await?;
            config.dbname(&database);
            let (checker, mut sessions) = (connect(&config).await?, Vec::new());
            for _ in SESSIONS {
                sessions.push(connect(&config).await?);
            }
            anyhow::Ok((Clients { sessions, checker, schema: None, runs: 0 }, creator, database))
        });
        let (clients, creator, database) = tasks.block_on(&runtime, open)?;
        Ok(Postgres { clients, creator, database, tasks, runtime })
    }

    /// Runs a schedule. A deadlock fails one of the steps at `victims` if possible, and otherwise
    /// the latest one.
    pub(super) fn run(
        &mut self,
        setup: &Setup,
        schedule: &Schedule,
        victims: &[usize],
    ) -> Result<Trace> {
        let run = Box::pin(self.clients.run(setup, schedule, victims));
        let run = async { tokio::time::timeout(TIMEOUT, run).await? };
        self.tasks.block_on(&self.runtime, run).context("on PostgreSQL")
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        let sql = format!("DROP DATABASE {} WITH (FORCE)", self.database);
        let remove = async { tokio::time::timeout(TIMEOUT, self.creator.must(&sql)).await };
        // The server may be gone, which the run has reported.
        let _ = self.tasks.block_on(&self.runtime, remove);
    }
}

struct Clients {
    sessions: Vec<Connection>,
    checker: Connection,
    /// The statements that created the current tables.
    schema: Option<String>,
    /// Runs since the tables were created.
    runs: u32,
}

impl Clients {
    async fn reset(&mut self, setup: &Setup, schedule: &Schedule) -> Result<()> {
        let shared = setup.definitions.iter().filter(|definition| definition.is_shared);
        let schema = shared.map(|it| it.sql.as_str()).collect::<Vec<_>>().join(";");
        self.runs += 1;
        if self.schema.as_ref() != Some(&schema) {
            let clear = "DROP SCHEMA public CASCADE; CREATE SCHEMA public; \
                         GRANT USAGE ON SCHEMA public TO PUBLIC";
            self.checker.must(&format!("{clear}; {schema}; {NO_AUTOVACUUM}")).await?;
            (self.schema, self.runs) = (Some(schema), 0);
        } else if self.runs.is_multiple_of(RUNS_PER_TRUNCATE) {
            self.checker.must(&format!("TRUNCATE {}", setup.tables().join(", "))).await?;
        }
        self.checker.must(&schedule.reset(setup)).await.map(drop)
    }

    async fn run(
        &mut self,
        setup: &Setup,
        schedule: &Schedule,
        victims: &[usize],
    ) -> Result<Trace> {
        self.reset(setup, schedule).await?;
        let (mut driver, mut race) = (Driver::new(&self.sessions, &schedule.steps, false), None);
        while driver.send_next() {
            self.settle(&mut driver, victims, &mut race).await?;
        }
        ensure!(driver.is_idle(), "a statement waits for a lock that no step releases");
        ensure!(driver.outcomes.iter().all(|it| it.code() != DISCONNECTED), "lost a connection");
        driver.restore_defaults().await?;
        let tables = setup.tables();
        let results = self.checker.batch(&format!("TABLE {}", tables.join("; TABLE "))).await?;
        let contents = tables.into_iter().map(str::to_owned).zip(results).collect();
        Ok(Trace { outcomes: driver.outcomes, contents, race })
    }

    /// Returns when each running statement waits, and none for itself.
    async fn settle(
        &self,
        driver: &mut Driver<'_>,
        victims: &[usize],
        race: &mut Option<usize>,
    ) -> Result<()> {
        let mut last = WaitGraph::new();
        while !driver.is_idle() {
            if driver.receive(LOOK).await {
                continue;
            }
            let (graph, busy) = (self.wait_graph(driver).await?, driver.busy());
            // A look at several sessions is not atomic.
            let is_stable = std::mem::replace(&mut last, graph.clone()) == graph || busy.len() == 1;
            if !is_stable || graph.values().any(Vec::is_empty) {
                continue;
            }
            if race.is_none() && busy.len() > 1 && self.has_race(&graph).await? {
                *race = busy.values().copied().max();
            }
            driver.note_waits(&graph);
            let rank = |session: &usize| (victims.contains(&busy[session]), busy[session]);
            let Some(victim) = deadlocked(&graph).into_iter().max_by_key(rank) else { break };
            let cancel = format!("SELECT pg_cancel_backend({})", self.sessions[victim].pid);
            self.checker.must(&cancel).await?;
            while driver.busy().contains_key(&victim) {
                driver.receive(TIMEOUT).await;
            }
            driver.outcomes[busy[&victim]].answer = Err(Failure::new(DEADLOCK, "deadlock"));
        }
        Ok(())
    }

    async fn wait_graph(&self, driver: &Driver<'_>) -> Result<WaitGraph> {
        let busy = driver.busy();
        let call = |session: &usize| format!("pg_blocking_pids({})", self.sessions[*session].pid);
        let calls: Vec<String> = busy.keys().map(call).collect();
        let arrays =
            self.checker.must(&format!("SELECT {}", calls.join(", "))).await?.rows.concat();
        let blockers = arrays.iter().map(|array| {
            let pids = array.split(['{', ',', '}']).filter_map(|pid| pid.parse().ok());
            pids.filter_map(|pid| driver.session_of(pid)).collect()
        });
        Ok(busy.into_keys().zip(blockers).collect())
    }

    /// Returns true if two statements will resume together: they wait for the same session, or one
    /// queues behind the other for a row.
    async fn has_race(&self, graph: &WaitGraph) -> Result<bool> {
        let blockers: Vec<&usize> = graph.values().flatten().collect();
        let queued = "SELECT FROM pg_locks l JOIN pg_database d ON d.oid = l.database \
                      WHERE locktype = 'tuple' AND NOT granted AND datname = current_database()";
        Ok((1..blockers.len()).any(|at| blockers[..at].contains(&blockers[at]))
            || self.checker.must(queued).await?.count > 0)
    }
}
