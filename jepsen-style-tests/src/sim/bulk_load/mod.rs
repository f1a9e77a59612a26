//! The bulk load scenario: SQL statements that ingest, on tiny tables, under all fault kinds.
//!
//! - BULK-LOAD-1. An index equals its table, although clients write while it is built.
//! - BULK-LOAD-2. A rewritten table equals a twin that gets the same writes and no schema changes.
//! - BULK-LOAD-3. Readers see all rows of a load or none. An acknowledged load is there and a
//!   failed one is not, also when two clients load one table.
//! - BULK-LOAD-4. ANALYZE counts each row of a table with several ranges once.
//! - BULK-LOAD-5. A search of a small vector index finds the same rows as a scan, although clients
//!   write.
//! - BULK-LOAD-6. Large changes of a table in use are atomic and lose no other write ([`changes`]).
//!
//! After the faults, each kind of statement must succeed and must have used ingestion.

mod changes;
mod indexes;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use kv::env::Rng;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout};
use txn::db::TxnError;

use crate::nemesis::{FaultPlan, Limits};
use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sim::nemesis;
use crate::sim::settings::NODES;
use crate::sql_client::{AttemptError, Link, MinIsolation, Servers, SqlClient};

const FAULTS: Duration = Duration::from_secs(30);
/// The limit for one operation. Some seeds have slow links and one-key batches.
const TIMEOUT: Duration = Duration::from_secs(300);
/// Attempts at an operation on a healthy cluster.
const ATTEMPTS: u32 = 60;
/// Enough rows for schema changes to run as jobs.
const ITEMS: u64 = 130;
/// More than the smallest sample.
const ANALYZED_ROWS: i64 = 400;
const LOAD_ROWS: i64 = 40;
/// The searches of each vector index.
const SEARCHES: u32 = 12;
/// A duplicate key, an unfinished job, a job whose index was dropped, or a missing table.
const REFUSALS: &[&str] = &["23505", "55006", "55000", "42P01"];

const CHANGES: [&str; 9] = [
    "CREATE INDEX IF NOT EXISTS item_extra ON item (weight)",
    "CREATE UNIQUE INDEX IF NOT EXISTS item_extra ON item (id, weight)",
    "CREATE INDEX IF NOT EXISTS item_extra ON item ((weight % 7)) WHERE weight > 9",
    "ALTER TABLE item ALTER weight TYPE INT USING weight + 0",
    "ALTER TABLE item ALTER id TYPE INT USING id + 0",
    "BEGIN; CREATE INDEX IF NOT EXISTS item_extra ON item (weight DESC); COMMIT",
    "CREATE INDEX IF NOT EXISTS item_extra ON item USING gin ((ARRAY[weight, weight / 2])) \
     WHERE weight > 50",
    "CREATE INDEX IF NOT EXISTS item_extra ON item USING gist (int4range(weight, weight + 2)) \
     WHERE weight > 50",
    "CREATE INDEX IF NOT EXISTS item_extra ON item USING ivfflat ((ARRAY[id, weight]::vector(2)))",
];

type Rows = Vec<Vec<Option<i64>>>;

struct Scenario {
    cluster: Rc<Cluster>,
    client: SqlClient,
    rng: SeedRng,
    is_healed: Cell<bool>,
    /// For each table, the loads with a known outcome and whether they committed.
    outcomes: RefCell<BTreeMap<u64, Vec<(i64, bool)>>>,
}

/// Runs the scenario on a new cluster, and returns the first violation.
pub(super) async fn run(cluster: Rc<Cluster>) -> Result<(), String> {
    let [rng, own] = [0, 1].map(|number| SeedRng::stream(cluster.seed, "bulk load", number));
    let client = SqlClient::new("loader".to_owned(), cluster.clone(), own);
    let scenario = Scenario {
        cluster,
        client,
        rng,
        is_healed: Cell::new(false),
        outcomes: RefCell::default(),
    };
    Rc::new(scenario).run().await.map_err(|error| format!("{error:#}"))
}

impl Scenario {
    async fn run(self: Rc<Self>) -> Result<()> {
        for table in ["item", "twin"] {
            self.retry_until_ok(&format!(
                "CREATE TABLE IF NOT EXISTS {table} (id INT PRIMARY KEY, weight INT)"
            ))
            .await?;
            let rows = format!("SELECT g, g * 37 % 100 FROM generate_series(1, {ITEMS}) g");
            self.retry_until_ok(&format!("INSERT INTO {table} {rows} ON CONFLICT DO NOTHING"))
                .await?;
        }
        let rows = format!("SELECT generate_series(1, {ANALYZED_ROWS})");
        for text in [
            "CREATE TABLE IF NOT EXISTS fixed (id INT PRIMARY KEY)",
            &format!("INSERT INTO fixed {rows} ON CONFLICT DO NOTHING"),
            "ALTER TABLE fixed SPLIT AT VALUES (100), (250)",
        ] {
            self.retry_until_ok(text).await?;
        }
        self.create_shelf().await?;
        let limits = Limits { last_phase: Duration::ZERO, ..Limits::new(FAULTS) };
        let plan = FaultPlan::generate(&self.rng, &NODES, &limits);
        let faults = async {
            nemesis::run(self.cluster.clone(), plan, Instant::now(), |_, _| {}).await;
            self.is_healed.set(true);
            anyhow::Ok(())
        };
        let writers = [(); 2].map(|()| spawn_local(self.clone().write()));
        let done = futures::try_join!(
            faults,
            Box::pin(self.change()),
            Box::pin(self.load_tables()),
            Box::pin(self.change_lots()),
            Box::pin(self.analyze())
        );
        writers.iter().for_each(|writer| writer.abort());
        done?;
        for (table, outcomes) in self.outcomes.take() {
            let found = whole_loads(table, self.retry_until_ok(&counts(table)).await?)?;
            for (load, committed) in outcomes {
                let outcome =
                    if committed { "committed but is missing" } else { "failed but is there" };
                ensure!(found.contains(&load) == committed, "load {load} of lot{table} {outcome}");
            }
        }
        Ok(())
    }

    async fn pause(&self, most_ms: u64) {
        sleep(Duration::from_millis(self.rng.below(most_ms))).await;
    }

    /// Runs `work` on a connection to any node.
    async fn attempt<T>(
        &self,
        work: impl AsyncFnOnce(&mut Link) -> Result<T, AttemptError>,
    ) -> Result<T, AttemptError> {
        let link = self.client.link(*self.rng.pick(&NODES)).await;
        let mut link = link.ok_or_else(|| AttemptError::Fail("the node is down".into()))?;
        link.expect(REFUSALS);
        let whole = Box::pin(async {
            link.run("SET ingest_threshold = 20", &[]).await?;
            link.run(&format!("SET debug_force_spill = {}", self.rng.percent(30)), &[]).await?;
            let result = work(&mut link).await;
            link.leave_block().await;
            result
        });
        let result =
            timeout(TIMEOUT, whole).await.map_err(|_| AttemptError::Unknown("timeout".into()))?;
        self.client.keep(link);
        result
    }

    async fn query(&self, text: &str) -> Result<Rows, AttemptError> {
        self.attempt(async |link| match text.starts_with("BEGIN") {
            true => link.run_block(text).await.map(|()| Vec::new()),
            false => link.run(text, &[]).await.map(|reply| reply.rows),
        })
        .await
    }

    /// Repeats an idempotent statement until it succeeds.
    async fn retry_until_ok(&self, text: &str) -> Result<Rows> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            match self.query(text).await {
                Ok(rows) => return Ok(rows),
                Err(error) if attempts == ATTEMPTS => bail!("{text} keeps failing: {error:?}"),
                Err(_) => self.pause(3_000).await,
            }
        }
    }

    /// Checks the indexes of some tables (BULK-LOAD-1). Returns whether one is known to be
    /// ingested.
    async fn check_indexes(&self, prefix: &'static str) -> Result<bool> {
        let node = *self.rng.pick(&NODES);
        match self.cluster.run_at(node, TIMEOUT, |db, _| Box::pin(indexes::check(db, prefix))).await
        {
            Some(Err(error)) if !error.is::<TxnError>() => Err(error),
            checked => Ok(matches!(checked, Some(Ok(1..)))),
        }
    }

    async fn write(self: Rc<Self>) {
        loop {
            self.pause(300).await;
            let id = self.rng.below(ITEMS);
            let write = match self.rng.below(8) {
                0 => format!("DELETE FROM TABLE WHERE id = {}", id % 20),
                1 => format!("UPDATE TABLE SET id = -id WHERE id = {id}"),
                2 => format!("INSERT INTO TABLE VALUES ({id}, {id})"),
                _ => format!("UPDATE TABLE SET weight = weight + 1 WHERE id = {id}"),
            };
            let [twin, item] = ["twin", "item"].map(|table| write.replace("TABLE", table));
            // Any outcome will do.
            let _ = self.query(&format!("WITH other AS ({twin}) {item}")).await;
        }
    }

    /// Analyzes a table that does not change, until the faults end (BULK-LOAD-4).
    async fn analyze(&self) -> Result<()> {
        while !self.is_healed.get() {
            sleep(Duration::from_secs(5)).await;
            let counted = self.attempt(async |link| {
                link.run("SET default_statistics_target = 1", &[]).await?;
                link.run("ANALYZE fixed", &[]).await?;
                link.run("SELECT reltuples::int8 FROM pg_class WHERE relname = 'fixed'", &[]).await
            });
            // -1 means that ANALYZE has skipped a table whose statistics were locked.
            if let Ok(reply) = counted.await {
                let is_right = [ANALYZED_ROWS, -1].iter().any(|rows| reply.rows == [[Some(*rows)]]);
                ensure!(is_right, "ANALYZE counted {:?} rows", reply.rows);
            }
        }
        Ok(())
    }

    /// Changes the schema until a change on the healed cluster has been checked.
    async fn change(&self) -> Result<()> {
        let differences = "SELECT id::bigint FROM ((TABLE item EXCEPT TABLE twin) \
                           UNION ALL (TABLE twin EXCEPT TABLE item)) differences";
        for _ in 0..ATTEMPTS {
            let (is_last, change) = (self.is_healed.get(), *self.rng.pick(&CHANGES));
            if change.contains("INDEX") {
                self.retry_until_ok("DROP INDEX IF EXISTS item_extra").await?;
                if self.rng.percent(70) {
                    // Several nodes build the index of a table with several ranges.
                    let _ = self.query("ALTER TABLE item SPLIT AT VALUES (40), (90)").await;
                }
            }
            if change.contains("vector") {
                self.retry_until_ok("CREATE EXTENSION IF NOT EXISTS vector").await?;
            }
            let changed = self.query(change).await;
            if let Err(AttemptError::Fail(why)) = &changed {
                ensure!(!why.starts_with("23505"), "{change} found a false duplicate: {why}");
            }
            let is_ingested = self.check_indexes("item").await?;
            self.cluster.note(&|| format!("after {change}: ingested {is_ingested}"));
            if change.contains("vector") {
                self.search_vectors().await?;
            }
            let wrong = self.retry_until_ok(differences).await?;
            ensure!(wrong.is_empty(), "after {change}, items {wrong:?} differ from their twins");
            if is_last && changed.is_ok() && is_ingested {
                return Ok(());
            }
            self.pause(2_000).await;
        }
        bail!("no schema change ingests on the healed cluster")
    }

    /// Compares searches with scans (BULK-LOAD-5). Repeated searches build and use partitions.
    async fn search_vectors(&self) -> Result<()> {
        for _ in 0..SEARCHES {
            let (id, weight) = (self.rng.below(ITEMS), self.rng.below(100));
            let distance = format!("ARRAY[id, weight]::vector(2) <-> '[{id},{weight}]'");
            // The addition hides the distance from the index.
            let [found, scanned] = ["", "+ 0"]
                .map(|it| format!("(SELECT id FROM item ORDER BY ({distance}) {it}, id LIMIT 20)"));
            let text = format!("SELECT id::bigint FROM ({scanned} EXCEPT {found}) missed");
            let missed = self.query(&text).await.unwrap_or_default();
            ensure!(missed.is_empty(), "a search by {distance} missed the items {missed:?}");
        }
        Ok(())
    }

    /// Loads new tables until a load on the healed cluster has been checked.
    async fn load_tables(&self) -> Result<()> {
        for table in 0..u64::from(ATTEMPTS) {
            let is_last = self.is_healed.get();
            let columns = "id INT PRIMARY KEY, load INT, label INT UNIQUE";
            self.retry_until_ok(&format!("CREATE TABLE IF NOT EXISTS lot{table} ({columns})"))
                .await?;
            let second = async {
                self.pause(500).await;
                self.rng.percent(50) && self.load(table, 1).await
            };
            let reader = async {
                self.pause(1_000).await;
                whole_loads(table, self.query(&counts(table)).await.unwrap_or_default())
            };
            let (committed, _, seen) = futures::join!(self.load(table, 0), second, reader);
            seen?;
            if is_last && committed && self.check_indexes("lot").await? {
                return Ok(());
            }
            self.pause(3_000).await;
        }
        bail!("no load ingests on the healed cluster")
    }

    /// Runs one load and records its outcome. Returns whether it is known to have committed.
    async fn load(&self, table: u64, load: i64) -> bool {
        let (first, last) = (load * LOAD_ROWS, (load + 1) * LOAD_ROWS - 1);
        let loaded = self.attempt(async |link| {
            let in_block = self.rng.percent(50);
            if in_block {
                link.begin_at(MinIsolation::ReadCommitted).await?;
                let undone =
                    format!("INSERT INTO lot{table} SELECT -g, 9 FROM generate_series(1, 30) g");
                link.roll_back_savepoint(&undone, &[]).await?;
            }
            if self.rng.percent(50) {
                let rows = (first..=last).map(|id| format!("{id}\t{load}\t{}\n", -id)).collect();
                link.copy(&format!("COPY lot{table} FROM STDIN"), rows).await?;
            } else {
                let rows = format!("SELECT g, {load}, -g FROM generate_series({first}, {last}) g");
                link.run(&format!("INSERT INTO lot{table} {rows}"), &[]).await?;
            }
            if in_block {
                self.pause(1_500).await;
                link.commit().await?;
            }
            Ok(())
        });
        let loaded = loaded.await;
        let mut outcomes = self.outcomes.borrow_mut();
        let is_known = !matches!(loaded, Err(AttemptError::Unknown(_)));
        outcomes.entry(table).or_default().extend(is_known.then_some((load, loaded.is_ok())));
        loaded.is_ok()
    }
}

fn counts(table: u64) -> String {
    format!("SELECT load::bigint, count(*) FROM lot{table} GROUP BY 1")
}

/// Returns the loads in a result of [`counts`], and fails if one is incomplete (BULK-LOAD-3).
fn whole_loads(table: u64, counts: Rows) -> Result<Vec<i64>> {
    let whole = |row: &Vec<Option<i64>>| match row[..] {
        [Some(load), Some(LOAD_ROWS)] => Ok(load),
        _ => bail!("lot{table} shows a part of a load: {counts:?}"),
    };
    counts.iter().map(whole).collect()
}
