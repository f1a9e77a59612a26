//! The backup scenario: backups, restores and database copies beside writes and schema changes,
//! under all fault kinds and with an object store that fails.
//!
//! A restore or copy as of T must have the rows that `AS OF SYSTEM TIME` returned for T, and byte
//! for byte the same index entries. Every job must end, and may fail only for a full disk or a
//! timestamp that was collected before the job could protect it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use kv::clock::Timestamp;
use kv::env::Rng;
use sql::catalog::descriptor::database::{DatabaseId, FIRST_NAME};
use sql::catalog::descriptors_of;
use sql::row;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::{NoTls, SimpleQueryMessage};
use txn::db::{Db, TxnOptions};

use crate::nemesis::{FaultPlan, Limits};
use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sim::nemesis;
use crate::sim::settings::NODES;
use crate::sql_client::Servers;

const FAULTS: Duration = Duration::from_secs(30);
/// The limit for one statement. Some seeds have slow links and one-key batches.
const PATIENCE: Duration = Duration::from_secs(300);
/// Attempts at an operation on a healthy cluster.
const ATTEMPTS: u32 = 60;
/// Enough rows for schema changes to run as jobs.
const ITEMS: u64 = 130;

const CHANGES: [&str; 7] = [
    "CREATE INDEX IF NOT EXISTS item_extra ON item ((weight % 7)) WHERE weight > 9",
    "DROP INDEX IF EXISTS item_extra",
    "ALTER TABLE item ALTER weight TYPE INT USING weight + 0",
    "CREATE TABLE IF NOT EXISTS lot AS SELECT * FROM item WHERE id < 40",
    "DELETE FROM lot",
    "TRUNCATE lot",
    "DROP TABLE IF EXISTS lot",
];

type Rows = Vec<Vec<String>>;
/// The keys without their prefix, and the values, by table and index name.
type Entries = BTreeMap<(String, String), Vec<(Bytes, Bytes)>>;

/// The source database at one time.
struct Sample {
    /// A `timestamptz` in UTC. Such texts sort by time.
    time: String,
    rows: Rows,
    entries: Entries,
}

struct Scenario {
    cluster: Rc<Cluster>,
    rng: SeedRng,
    is_healed: Cell<bool>,
    samples: RefCell<Vec<Rc<Sample>>>,
    /// The samples within an acknowledged incremental backup.
    covered: RefCell<Vec<Rc<Sample>>>,
    /// What database `copyN` must hold, and whether its creation was acknowledged.
    copies: RefCell<Vec<(Rc<Sample>, bool)>>,
}

/// Runs the scenario on a new cluster, and returns the first violation.
pub(super) async fn run(cluster: Rc<Cluster>) -> Result<(), String> {
    let scenario = Scenario {
        rng: SeedRng::stream(cluster.seed, "backup", 0),
        cluster,
        is_healed: Cell::new(false),
        samples: RefCell::default(),
        covered: RefCell::default(),
        copies: RefCell::default(),
    };
    scenario.run().await.map_err(|error| format!("{error:#}"))
}

async fn read_entries(db: Db, database: DatabaseId, at: Option<Timestamp>) -> Result<Entries> {
    let (mut txn, mut entries) = (db.begin(TxnOptions::default()), Entries::new());
    at.map(|at| txn.look_back(at)).transpose()?;
    for table in descriptors_of(&mut txn, database).await? {
        for index in &table.indexes {
            let span = row::index_span(table.place(), index.id);
            let prefix = span.start.len();
            let rows = txn.scan(span.start, span.end, 100_000).await?;
            let rows = rows.into_iter().map(|row| (row.key.slice(prefix..), row.value));
            entries.insert((table.name.clone(), index.name.clone()), rows.collect());
        }
    }
    Ok(entries)
}

impl Scenario {
    async fn run(&self) -> Result<()> {
        self.cluster.object_store.state().latency_ms = self.rng.below(60);
        let rows = format!("SELECT g, g * 37 % 100 FROM generate_series(1, {ITEMS}) g");
        for text in [
            "CREATE TABLE IF NOT EXISTS item (id INT PRIMARY KEY, weight INT, UNIQUE (weight, id))",
            &format!("INSERT INTO item {rows} ON CONFLICT DO NOTHING"),
        ] {
            self.insist(async || self.query(FIRST_NAME, text).await).await?;
        }
        let limits = Limits { last_phase: Duration::ZERO, ..Limits::new(FAULTS) };
        let faults = async {
            // Half of the seeds take even their full backup under faults.
            if self.rng.percent(50) {
                sleep(Duration::from_secs(5)).await;
            }
            self.cluster.object_store.state().failure_percent = self.rng.below(20);
            let plan = FaultPlan::generate(&self.rng, &NODES, &limits);
            nemesis::run(self.cluster.clone(), plan, Instant::now(), |_, _| {}).await;
            self.cluster.object_store.state().failure_percent = 0;
            self.is_healed.set(true);
        };
        let change = async || {
            self.query(FIRST_NAME, CHANGES[self.rng.below(CHANGES.len() as u64) as usize]).await
        };
        futures::join!(
            Box::pin(faults),
            Box::pin(self.repeat(400, async || self.write().await)),
            Box::pin(self.repeat(5_000, change)),
            Box::pin(self.repeat(2_000, async || self.sample().await)),
            Box::pin(self.repeat(3_000, async || self.back_up().await)),
            Box::pin(self.repeat(5_000, async || self.copy(self.rng.percent(70)).await)),
        );
        self.insist(async || self.ended_jobs().await).await?;
        self.insist(async || self.back_up().await).await?;
        self.insist(async || self.sample().await).await?;
        self.insist(async || self.write().await).await?;
        self.insist(async || self.copy(false).await).await?;
        sleep(Duration::from_secs(1)).await;
        let kind = self.insist(async || self.back_up().await).await?;
        ensure!(kind == "incremental", "the history since a protected backup was collected");
        for _ in 0..2 {
            self.insist(async || self.copy(true).await).await?;
        }
        self.check().await
    }

    /// Repeats an operation, which may fail, until the faults end.
    async fn repeat<T>(&self, pause_ms: u64, operation: impl AsyncFn() -> Result<T>) {
        while !self.is_healed.get() {
            let _ = Box::pin(operation()).await;
            sleep(Duration::from_millis(1 + self.rng.below(pause_ms))).await;
        }
    }

    /// Repeats an operation until it succeeds.
    async fn insist<T>(&self, operation: impl AsyncFn() -> Result<T>) -> Result<T> {
        for _ in 1..ATTEMPTS {
            if let Ok(result) = Box::pin(operation()).await {
                return Ok(result);
            }
            sleep(Duration::from_secs(2)).await;
        }
        Box::pin(operation()).await.context("a healthy cluster keeps failing")
    }

    /// Runs a statement on a new connection to any node.
    async fn query(&self, database: &str, text: &str) -> Result<Rows> {
        let pipe = self.cluster.dial(*self.rng.pick(&NODES)).await.context("the node is down")?;
        let mut config = self.cluster.config();
        config.dbname(database).options("-c ingest_threshold=20");
        let (client, connection) = timeout(PATIENCE, config.connect_raw(pipe, NoTls)).await??;
        let connection = spawn_local(connection);
        let result = timeout(PATIENCE, client.simple_query(text)).await;
        connection.abort();
        let result = result.with_context(|| text.to_owned())?;
        self.cluster.note(&|| format!("{text}: {:?}", result.as_ref().map(Vec::len)));
        if let Some(error) = result.as_ref().err().and_then(|error| error.as_db_error())
            && error.code().code().starts_with("XX")
            && !crate::sql_client::bears(error.code().code(), error.message())
        {
            self.cluster.complain(format!("{text}: {error}"));
        }
        let mut rows = Vec::new();
        for message in result.with_context(|| text.to_owned())? {
            if let SimpleQueryMessage::Row(row) = message {
                rows.push((0..row.len()).map(|at| row.get(at).unwrap_or("").to_owned()).collect());
            }
        }
        Ok(rows)
    }

    async fn entries(&self, database: DatabaseId, at: Option<Timestamp>) -> Result<Entries> {
        let read = self.cluster.run_at(*self.rng.pick(&NODES), PATIENCE, |db, _| {
            Box::pin(read_entries(db, database, at))
        });
        read.await.context("the node is down")?
    }

    async fn write(&self) -> Result<Rows> {
        let [one, other] = [(); 2].map(|()| self.rng.below(ITEMS));
        let text = format!(
            "DELETE FROM item WHERE id = {one}; INSERT INTO item VALUES ({other}, {one}), \
             ({ITEMS} + {one}, 0) ON CONFLICT (id) DO UPDATE SET weight = item.weight + 1"
        );
        self.query(FIRST_NAME, &text).await
    }

    async fn sample(&self) -> Result<()> {
        let now = "SELECT t, (extract(epoch FROM t) * 1000)::int8 \
                   FROM (SELECT date_trunc('milliseconds', now()) t) now";
        let now = self.query(FIRST_NAME, now).await?.concat();
        let (time, at) = (now[0].clone(), Timestamp::from_wall_ms(now[1].parse()?));
        let text = format!("SELECT * FROM item AS OF SYSTEM TIME '{time}' ORDER BY id");
        let rows = self.query(FIRST_NAME, &text).await?;
        let entries = self.entries(DatabaseId::FIRST, Some(at)).await?;
        self.samples.borrow_mut().push(Rc::new(Sample { time, rows, entries }));
        Ok(())
    }

    fn encryption(&self) -> &'static str {
        if self.cluster.seed.is_multiple_of(2) { ", encryption_passphrase = 'secret'" } else { "" }
    }

    /// Returns the backup's kind.
    async fn back_up(&self) -> Result<String> {
        let targets = if self.cluster.seed.is_multiple_of(3) { "" } else { "DATABASE defaultdb" };
        let options = format!("protect_for = '1 day'{}", self.encryption());
        let text = format!("BACKUP {targets} INTO LATEST IN '/backups' WITH {options}");
        let row = self.query(FIRST_NAME, &text).await?.concat();
        let [_, kind, _, start, end, ..] = &row[..] else { bail!("BACKUP returned {row:?}") };
        for sample in self.samples.borrow().iter() {
            if kind == "incremental" && *start < sample.time && sample.time < *end {
                self.covered.borrow_mut().push(sample.clone());
            }
        }
        Ok(kind.clone())
    }

    /// Restores any covered sample, or copies the database as of the last sample.
    async fn copy(&self, is_restore: bool) -> Result<()> {
        let covered = self.covered.borrow().clone();
        let sample = match is_restore {
            true => (!covered.is_empty()).then(|| self.rng.pick(&covered).clone()),
            false => self.samples.borrow().last().cloned(),
        };
        let (sample, number) = (sample.context("there is no sample")?, self.copies.borrow().len());
        let (name, as_of) =
            (format!("copy{number}"), format!("AS OF SYSTEM TIME '{}'", sample.time));
        let options = format!("new_db_name = {name}{}", self.encryption());
        let text = match is_restore {
            true => format!("RESTORE DATABASE defaultdb FROM '/backups' {as_of} WITH {options}"),
            false => format!("CREATE DATABASE {name} TEMPLATE defaultdb {as_of}"),
        };
        self.copies.borrow_mut().push((sample, false));
        self.query(FIRST_NAME, &text).await?;
        self.copies.borrow_mut()[number].1 = true;
        Ok(())
    }

    /// Returns the rows of SHOW JOBS, or fails if a job has not ended.
    async fn ended_jobs(&self) -> Result<Rows> {
        let jobs = self.query(FIRST_NAME, "SHOW JOBS").await?;
        for job in &jobs {
            ensure!(!["running", "reverting"].contains(&job[5].as_str()), "unfinished: {job:?}");
        }
        Ok(jobs)
    }

    async fn check(&self) -> Result<()> {
        for job in self.insist(async || self.ended_jobs().await).await? {
            let is_excused = job[1] == "SCHEMA CHANGE"
                || ["nearly full", "garbage-collected"].iter().any(|why| job[11].contains(why));
            ensure!(job[5] != "failed" || is_excused, "a job failed: {job:?}");
        }
        self.insist(async || self.query(FIRST_NAME, "VERIFY BACKUP IN '/backups'").await).await?;
        let list = "SELECT datname, oid FROM pg_database";
        let databases = self.insist(async || self.query(FIRST_NAME, list).await).await?;
        for (number, (sample, is_acknowledged)) in self.copies.take().into_iter().enumerate() {
            let (name, time) = (format!("copy{number}"), &sample.time);
            let Some(database) = databases.iter().find(|row| row[0] == name) else {
                ensure!(!is_acknowledged, "{name} was acknowledged but does not exist");
                continue;
            };
            let id = DatabaseId(database[1].parse()?);
            let text = "SELECT * FROM item ORDER BY id";
            let rows = self.insist(async || self.query(&name, text).await).await?;
            ensure!(rows == sample.rows, "the rows of {name} differ from those as of {time}");
            let entries = self.insist(async || self.entries(id, None).await).await?;
            ensure!(entries == sample.entries, "an index of {name} differs from that as of {time}");
        }
        Ok(())
    }
}
