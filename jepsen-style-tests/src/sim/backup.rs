//! The backup scenario: backups, restores and database copies beside writes and schema changes,
//! under all fault kinds and with an object store that fails.
//!
//! A restore or copy must agree with what clients were told (`ledger`), have its schedules paused,
//! and accept further writes. One as of T must also have, byte for byte, the rows and index entries
//! that the source had at T. Every job must end, and may fail only for a full disk or a timestamp
//! that was collected before the job could protect it.

mod ledger;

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

use self::ledger::{Ids, Ledger, Restored, Target};
use crate::nemesis::{FaultPlan, Limits};
use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sim::nemesis;
use crate::sim::settings::NODES;
use crate::sql_client::Servers;

const FAULTS: Duration = Duration::from_secs(30);
/// The limit for one statement. Some seeds have slow links and one-key batches.
const TIMEOUT: Duration = Duration::from_secs(300);
/// Attempts at an operation on a healthy cluster.
const ATTEMPTS: u32 = 60;
const LOCATION: &str = "s3://bucket/backups";
/// The location of a backup that is taken as of an earlier time.
const PAST: &str = "s3://bucket/past";
/// Enough rows for schema changes to run as jobs.
const ITEMS: u64 = 130;

const CHANGES: [&str; 8] = [
    "ALTER TABLE item SPLIT AT VALUES (40), (90)",
    "CREATE INDEX IF NOT EXISTS item_extra ON item ((weight % 7)) WHERE weight > 9",
    "DROP INDEX IF EXISTS item_extra",
    "ALTER TABLE item ALTER weight TYPE INT USING weight + 0",
    "CREATE TABLE IF NOT EXISTS lot AS SELECT * FROM item WHERE id < 40",
    "DELETE FROM lot",
    "TRUNCATE lot",
    "DROP TABLE IF EXISTS lot",
];

const SCHEDULES: [&str; 2] = [
    "CREATE TABLE IF NOT EXISTS visit (id INT PRIMARY KEY) \
     WITH (ttl_expire_after = '1 day', ttl_job_cron = '@yearly')",
    "CREATE SCHEDULE IF NOT EXISTS purge RECURRING '@yearly' AS DELETE FROM visit",
];
/// Returns the time as text and in milliseconds.
const NOW: &str = "SELECT t, (extract(epoch FROM t) * 1000)::int8 \
                   FROM (SELECT date_trunc('milliseconds', now()) t) now";

type Rows = Vec<Vec<String>>;
/// The keys without their prefix, and the values, by table and index name.
type Entries = BTreeMap<(String, String), Vec<(Bytes, Bytes)>>;

/// The source database at one time.
struct Sample {
    /// A `timestamptz` in UTC. Such texts sort by time.
    time: String,
    time_ms: i64,
    rows: Rows,
    entries: Entries,
}

/// A restore or a copy into database `copyN`.
struct Restoration {
    /// `None` for the end of the last backup.
    sample: Option<Rc<Sample>>,
    issued: Ids,
    /// The number of schedules that it brings.
    schedules: usize,
    is_acknowledged: bool,
}

struct Scenario {
    cluster: Rc<Cluster>,
    rng: SeedRng,
    is_healed: Cell<bool>,
    samples: RefCell<Vec<Rc<Sample>>>,
    /// The samples within an acknowledged incremental backup, each with the values that had been
    /// issued when that backup was requested.
    covered: RefCell<Vec<(Rc<Sample>, Ids)>>,
    copies: RefCell<Vec<Restoration>>,
    ledger: RefCell<Ledger>,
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
        ledger: RefCell::default(),
    };
    scenario.run().await.map_err(|error| format!("{error:#}"))
}

async fn read_entries(db: Db, database: DatabaseId, at: Option<Timestamp>) -> Result<Entries> {
    let (mut txn, mut entries) = (db.begin(TxnOptions::default()), Entries::new());
    at.map(|at| txn.look_back(at)).transpose()?;
    for table in descriptors_of(&mut txn, database).await? {
        for index in table.indexes() {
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
        self.cluster.object_store.state().is_write_once = self.cluster.seed % 4 == 1;
        let rows = format!("SELECT g, g * 37 % 100 FROM generate_series(1, {ITEMS}) g");
        for text in [
            "CREATE TABLE IF NOT EXISTS item (id INT PRIMARY KEY, weight INT, UNIQUE (weight, id))",
            &format!("INSERT INTO item {rows} ON CONFLICT DO NOTHING"),
        ]
        .into_iter()
        .chain(ledger::TABLES)
        .chain(SCHEDULES)
        {
            self.retry_until_ok(async || self.query(FIRST_NAME, text).await).await?;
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
            Box::pin(self.repeat(400, async || self.write(FIRST_NAME).await)),
            Box::pin(self.repeat(300, async || self.transact().await)),
            Box::pin(self.repeat(5_000, change)),
            Box::pin(self.repeat(2_000, async || self.sample().await)),
            Box::pin(self.repeat(3_000, async || self.back_up(self.rng.percent(15)).await)),
            Box::pin(self.repeat(5_000, async || self.copy(self.rng.percent(70)).await)),
        );
        self.retry_until_ok(async || self.ended_jobs().await).await?;
        self.retry_until_ok(async || self.back_up(false).await).await?;
        self.retry_until_ok(async || self.sample().await).await?;
        self.retry_until_ok(async || self.write(FIRST_NAME).await).await?;
        self.retry_until_ok(async || self.transact().await).await?;
        self.retry_until_ok(async || self.copy(false).await).await?;
        sleep(Duration::from_secs(1)).await;
        let kind = self.retry_until_ok(async || self.back_up(false).await).await?;
        ensure!(kind == "incremental", "the history since a protected backup was collected");
        for _ in 0..2 {
            self.retry_until_ok(async || self.copy(true).await).await?;
        }
        Box::pin(self.restore_at_the_ends_of_chains()).await?;
        Box::pin(self.check()).await
    }

    /// Restores a time between two chains, the end of a backup that ran later than its timestamp,
    /// and the end of the last backup.
    async fn restore_at_the_ends_of_chains(&self) -> Result<()> {
        let sample = self.retry_until_ok(async || self.sample().await).await?;
        sleep(Duration::from_secs(1)).await;
        self.retry_until_ok(async || self.transact().await).await?;
        let (issued, encryption) = (self.ledger.borrow().issued(), self.encryption());
        let text = format!(
            "BACKUP DATABASE defaultdb INTO '{PAST}' AS OF SYSTEM TIME '{}' WITH keep = 9{encryption}",
            sample.time
        );
        self.retry_until_ok(async || self.query(FIRST_NAME, &text).await).await?;
        self.retry_until_ok(async || self.back_up(true).await).await?;
        for (location, sample) in
            [(LOCATION, Some(sample.clone())), (PAST, Some(sample)), (LOCATION, None)]
        {
            self.retry_until_ok(async || {
                self.restore(Some(location), sample.clone(), issued).await
            })
            .await?;
        }
        Ok(())
    }

    /// Repeats an operation, which may fail, until the faults end.
    async fn repeat<T>(&self, pause_ms: u64, operation: impl AsyncFn() -> Result<T>) {
        while !self.is_healed.get() {
            let _ = Box::pin(operation()).await;
            sleep(Duration::from_millis(1 + self.rng.below(pause_ms))).await;
        }
    }

    /// Repeats an operation until it succeeds.
    async fn retry_until_ok<T>(&self, operation: impl AsyncFn() -> Result<T>) -> Result<T> {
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
        let (client, connection) = timeout(TIMEOUT, config.connect_raw(pipe, NoTls)).await??;
        let connection = spawn_local(connection);
        let result = timeout(TIMEOUT, client.simple_query(text)).await;
        connection.abort();
        let result = result.with_context(|| text.to_owned())?;
        self.cluster.note(&|| format!("{text}: {:?}", result.as_ref().map(Vec::len)));
        if let Some(error) = result.as_ref().err().and_then(|error| error.as_db_error())
            && error.code().code().starts_with("XX")
            && !crate::sql_client::tolerates(error.code().code(), error.message())
        {
            self.cluster.report_violation(format!("{text}: {error}"));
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
        let read = self.cluster.run_at(*self.rng.pick(&NODES), TIMEOUT, |db, _| {
            Box::pin(read_entries(db, database, at))
        });
        read.await.context("the node is down")?
    }

    async fn write(&self, database: &str) -> Result<Rows> {
        let [one, other] = [(); 2].map(|()| self.rng.below(ITEMS));
        let text = format!(
            "DELETE FROM item WHERE id = {one}; INSERT INTO item VALUES ({other}, {one}), \
             ({ITEMS} + {one}, 0) ON CONFLICT (id) DO UPDATE SET weight = item.weight + 1"
        );
        self.query(database, &text).await
    }

    /// Runs the ledger's next transaction.
    async fn transact(&self) -> Result<()> {
        let began_ms = self.query(FIRST_NAME, NOW).await?[0][1].parse()?;
        let (idle_ms, spends) = (self.rng.below(1_500), self.rng.percent(50));
        let (number, text) = self.ledger.borrow_mut().begin(began_ms, idle_ms, spends);
        let values = self.query(FIRST_NAME, &format!("{text}; {NOW}")).await?.concat();
        let [id, code, _, ended_ms] = &values[..] else {
            bail!("a transaction returned {values:?}")
        };
        self.ledger.borrow_mut().acknowledge(
            number,
            [id.parse()?, code.parse()?],
            ended_ms.parse()?,
        );
        Ok(())
    }

    async fn sample(&self) -> Result<Rc<Sample>> {
        let now = self.query(FIRST_NAME, NOW).await?.concat();
        let (time, time_ms) = (now[0].clone(), now[1].parse::<i64>()?);
        let at = Timestamp::from_wall_ms(time_ms.cast_unsigned());
        let text = format!("SELECT * FROM item AS OF SYSTEM TIME '{time}' ORDER BY id");
        let rows = self.query(FIRST_NAME, &text).await?;
        let entries = self.entries(DatabaseId::FIRST, Some(at)).await?;
        let sample = Rc::new(Sample { time, time_ms, rows, entries });
        self.samples.borrow_mut().push(sample.clone());
        Ok(sample)
    }

    fn encryption(&self) -> &'static str {
        if self.cluster.seed.is_multiple_of(2) { ", encryption_passphrase = 'secret'" } else { "" }
    }

    /// Returns the backup's kind.
    async fn back_up(&self, starts_chain: bool) -> Result<String> {
        let targets = if self.cluster.seed.is_multiple_of(3) { "" } else { "DATABASE defaultdb" };
        let age = if starts_chain { "0" } else { "1 day" };
        let options = format!("protect_for = '1 day', full_after = '{age}'{}", self.encryption());
        let text = format!("BACKUP {targets} INTO LATEST IN '{LOCATION}' WITH {options}");
        let issued = self.ledger.borrow().issued();
        let row = self.query(FIRST_NAME, &text).await?.concat();
        let [_, kind, _, start, end, ..] = &row[..] else { bail!("BACKUP returned {row:?}") };
        for sample in self.samples.borrow().iter() {
            if kind == "incremental" && *start < sample.time && sample.time < *end {
                self.covered.borrow_mut().push((sample.clone(), issued));
            }
        }
        Ok(kind.clone())
    }

    /// Restores any covered sample, or copies the database as of the last sample.
    async fn copy(&self, is_restore: bool) -> Result<()> {
        let covered = self.covered.borrow().clone();
        let chosen = match is_restore {
            true => (!covered.is_empty()).then(|| self.rng.pick(&covered).clone()),
            false => self
                .samples
                .borrow()
                .last()
                .map(|last| (last.clone(), self.ledger.borrow().issued())),
        };
        let (sample, issued) = chosen.context("there is no sample")?;
        self.restore(is_restore.then_some(LOCATION), Some(sample), issued).await
    }

    /// Restores the database from a location, or else copies it.
    async fn restore(
        &self,
        location: Option<&str>,
        sample: Option<Rc<Sample>>,
        issued: Ids,
    ) -> Result<()> {
        let number = self.copies.borrow().len();
        let as_of = sample.as_ref().map(|sample| format!("AS OF SYSTEM TIME '{}'", sample.time));
        let (name, as_of) = (format!("copy{number}"), as_of.unwrap_or_default());
        let options = format!("new_db_name = {name}{}", self.encryption());
        let text = match location {
            Some(from) => {
                format!("RESTORE DATABASE defaultdb FROM '{from}' {as_of} WITH {options}")
            }
            None => format!("CREATE DATABASE {name} TEMPLATE defaultdb {as_of}"),
        };
        // A copy has only the schedule of row-level TTL.
        let schedules = if location.is_some() { SCHEDULES.len() } else { 1 };
        self.copies.borrow_mut().push(Restoration {
            sample,
            issued,
            schedules,
            is_acknowledged: false,
        });
        self.query(FIRST_NAME, &text).await?;
        self.copies.borrow_mut()[number].is_acknowledged = true;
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
        for job in self.retry_until_ok(async || self.ended_jobs().await).await? {
            // A fault may fail a statement before its job starts. A job that has started outlasts it.
            let is_excused = job[1] == "SCHEMA CHANGE"
                || job[6] == "never started"
                || ["nearly full", "garbage-collected"].iter().any(|why| job[11].contains(why));
            ensure!(job[5] != "failed" || is_excused, "a job failed: {job:?}");
        }
        let verify = format!("VERIFY BACKUP IN '{LOCATION}'");
        self.retry_until_ok(async || self.query(FIRST_NAME, &verify).await).await?;
        let list = "SELECT datname, oid FROM pg_database";
        let databases = self.retry_until_ok(async || self.query(FIRST_NAME, list).await).await?;
        for (number, copy) in self.copies.take().into_iter().enumerate() {
            let name = format!("copy{number}");
            let Some(database) = databases.iter().find(|row| row[0] == name) else {
                ensure!(!copy.is_acknowledged, "{name} was acknowledged but does not exist");
                continue;
            };
            if let Some(Sample { time, rows, entries, .. }) = copy.sample.as_deref() {
                let found = self.read(&name, "SELECT * FROM item ORDER BY id").await?;
                ensure!(found == *rows, "the rows of {name} differ from those as of {time}");
                let id = DatabaseId(database[1].parse()?);
                let found = self.retry_until_ok(async || self.entries(id, None).await).await?;
                ensure!(found == *entries, "an index of {name} differs from that as of {time}");
            }
            Box::pin(self.check_use(&name, &copy)).await.with_context(|| format!("in {name}"))?;
        }
        Ok(())
    }

    async fn read(&self, database: &str, text: &str) -> Result<Rows> {
        self.retry_until_ok(async || self.query(database, text).await).await
    }

    async fn numbers(&self, database: &str, text: &str) -> Result<Vec<i64>> {
        let values = self.read(database, text).await?.concat();
        values.iter().map(|value| Ok(value.parse()?)).collect()
    }

    /// Compares a restored database with the ledger, and then writes to it.
    async fn check_use(&self, name: &str, copy: &Restoration) -> Result<()> {
        let position = |sequence| format!("SELECT last_value * is_called::int FROM {sequence}");
        let positions = ["receipt_id_seq", "receipt_code_seq"].map(position).join(";");
        let positions = self.numbers(name, &positions).await?;
        let receipts = self.numbers(name, "SELECT number, id, code FROM receipt").await?;
        let tokens = self.numbers(name, "SELECT number FROM token").await?;
        let restored = Restored {
            receipts: receipts.chunks(3).map(|row| (row[0] as usize, [row[1], row[2]])).collect(),
            tokens: tokens.into_iter().map(|number| number as usize).collect(),
            positions: [positions[0], positions[1]],
        };
        ensure!(3 * restored.receipts.len() == receipts.len(), "a transaction has two receipts");
        let time_ms = copy.sample.as_ref().map(|sample| sample.time_ms);
        self.ledger.borrow().check(Target { time_ms, issued: copy.issued }, &restored)?;

        let schedules = self.read(name, "SHOW SCHEDULES").await?;
        let statuses: Vec<_> = schedules.iter().map(|row| row[3].as_str()).collect();
        ensure!(statuses == vec!["paused"; copy.schedules], "the schedules are {statuses:?}");

        // A repeated statement would hide a duplicate key, so conflicts must not be errors.
        let insert = "INSERT INTO receipt (number) SELECT -1 FROM generate_series(1, 3) \
                      ON CONFLICT DO NOTHING RETURNING id";
        let added = self.numbers(name, insert).await?;
        ensure!(added.len() == 3, "new receipts collide with restored ones");
        self.retry_until_ok(async || self.write(name).await).await?;
        let stored = self.numbers(name, "SELECT id FROM receipt").await?;
        let mut expected = restored.receipts.values().map(|ids| &ids[0]).chain(&added);
        ensure!(expected.all(|id| stored.contains(id)), "a receipt was lost after the restore");
        Ok(())
    }
}
