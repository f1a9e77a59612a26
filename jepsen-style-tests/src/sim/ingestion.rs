//! The ingestion scenario: small loads into tiny ranges, under all faults.
//!
//! Each round loads a span in two interleaved passes beside a reader, offers a duplicate, compares
//! a scan and a feed with what it loaded, and clears the span. In every other round the passes are
//! the parts of a divided load, and the first is repeated. Interrupted loads are repeated once the
//! faults are healed. Finally, garbage collection must leave every range with a size of zero.
//! The observer checks the timestamp of each run, every read, and each removed span.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use futures::future::{join, join3};
use kv::clock::{Clock, Timestamp};
use kv::env::{Rng, TaskScope};
use kv::placement::ZoneConfig;
use kv::range::bootstrap::DATA_PREFIX;
use tokio::time::{Instant, sleep};
use txn::db::{Db, ScanStream, TxnError, TxnOptions};
use txn::feed::FeedOptions;
use txn::ingest::{Checksum, Existing, IngestError, IngestOptions, RunSource};

use crate::nemesis::{FaultPlan, Limits};
use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sim::nemesis;
use crate::sim::settings::{ALL, NODES};

const DURATION: Duration = Duration::from_secs(40);
/// Exceeds the timeouts of all steps of a round together.
const MAX_ROUND: Duration = Duration::from_secs(600);
const KEYS: u8 = 24;
/// One pass fills more than three quarters of this, so it splits ahead.
const RANGE_BYTES: u64 = 1_200;
const GC_SECONDS: u64 = 4;
/// An SQL scan program of version 1, without columns or a filter.
const PROGRAM: Bytes = Bytes::from_static(&[0x08, 1]);

/// A span, and the number that makes one round's values differ from the others'.
#[derive(Clone, Copy, Debug)]
struct Load {
    table: u8,
    round: u8,
}

impl Load {
    fn key(self, number: u8) -> Bytes {
        vec![DATA_PREFIX, b'i', self.table, number].into()
    }

    fn span(self) -> Range<Bytes> {
        self.key(0)..self.key(KEYS)
    }

    fn pair(self, number: u8) -> (Bytes, Bytes) {
        (self.key(number), [self.round, number].repeat(32).into())
    }

    async fn ingest(self, db: &Db, numbers: Vec<u8>, existing: Existing) -> Result<()> {
        self.ingest_part(db, numbers, existing, None).await
    }

    async fn ingest_part(
        self,
        db: &Db,
        numbers: Vec<u8>,
        existing: Existing,
        part: Option<u8>,
    ) -> Result<()> {
        let mut ingester = db.ingester(IngestOptions { existing });
        if let Some(part) = part {
            let load = u16::from_be_bytes([self.table, self.round]).into();
            ingester.set_source(RunSource { load, part: vec![part].into() });
        }
        let mut checksum = Checksum::default();
        for number in &numbers {
            let (key, value) = self.pair(*number);
            checksum.add(&key, &value);
            ingester.push(&key, &value)?;
            ingester.send().await?;
        }
        let totals = ingester.finish().await?;
        let is_whole = (totals.count, totals.checksum) == (numbers.len() as u64, checksum);
        ensure!(is_whole, "{} pairs were acknowledged as {totals:?}", numbers.len());
        Ok(())
    }

    /// Reads through the column cache. The observer checks the rows.
    async fn read_chunks(self, db: &Db) -> Result<()> {
        let mut txn = db.begin(TxnOptions::default());
        let mut stream = ScanStream::new((self.key(0), self.key(KEYS)), PROGRAM, 3);
        while stream.next(&mut txn, None).await?.is_some() {}
        Ok(())
    }

    async fn check_rows(self, db: &Db) -> Result<()> {
        let rows = db.begin(TxnOptions::default()).scan(self.key(0), self.key(KEYS), 99).await?;
        let found: Vec<_> = rows.into_iter().map(|row| (row.key, row.value)).collect();
        ensure!(found == self.pairs(), "a scan differs from the load: {} rows", found.len());
        Ok(())
    }

    async fn check_feed(self, db: &Db, from: Timestamp, to: Timestamp) -> Result<()> {
        let mut feed = db.subscribe(self.span(), from, FeedOptions::default());
        let mut found = Vec::new();
        while feed.resolved() < to {
            let changes = feed.catch_up(to).await?.changes;
            found.extend(changes.into_iter().filter_map(|it| Some((it.key, it.value?))));
        }
        found.sort();
        ensure!(found == self.pairs(), "a feed differs from the load: {} rows", found.len());
        Ok(())
    }

    fn pairs(self) -> Vec<(Bytes, Bytes)> {
        (0..KEYS).map(|number| self.pair(number)).collect()
    }

    async fn run(self, db: Db, clock: Clock) -> Result<()> {
        let began = clock.now();
        for first in 0..2 {
            let numbers: Vec<u8> = (first..KEYS).step_by(2).collect();
            let part = (self.round % 2 == 1).then_some(first);
            let pass = self.ingest_part(&db, numbers.clone(), Existing::Reject, part);
            let (loaded, read) = join(pass, self.read_chunks(&db)).await;
            loaded.and(read)?;
            self.read_chunks(&db).await?;
            if part == Some(0) {
                self.ingest_part(&db, numbers, Existing::AcceptEqual, part).await?;
            }
        }
        match self.ingest(&db, vec![self.round % KEYS], Existing::Reject).await {
            Ok(()) => bail!("a duplicate key was accepted"),
            Err(error) if is_interruption(&error) => return Err(error),
            Err(_) => {}
        }
        self.check_rows(&db).await?;
        self.check_feed(&db, began, clock.now()).await
    }
}

/// Returns true for an error that a fault explains.
fn is_interruption(error: &anyhow::Error) -> bool {
    let cause = match error.downcast_ref() {
        Some(IngestError::Txn(cause)) => Some(cause),
        _ => error.downcast_ref::<TxnError>(),
    };
    cause.is_some_and(|cause| !matches!(cause, TxnError::Invalid(_)))
}

fn all_tables() -> Range<Bytes> {
    Bytes::from_static(&[DATA_PREFIX, b'i'])..Bytes::from_static(&[DATA_PREFIX, b'j'])
}

/// Runs the scenario. An error describes a violation.
pub(super) async fn run(cluster: Rc<Cluster>) -> Result<()> {
    retry(&cluster, configure_zone).await?;
    let rng = SeedRng::stream(cluster.seed, "ingestion faults", 0);
    let plan = FaultPlan::generate(&rng, &NODES, &Limits::new(DURATION));
    let faults = nemesis::run(cluster.clone(), plan, Instant::now(), |_, _| {});
    let (one, other, ()) = join3(rounds(&cluster, 0), rounds(&cluster, 128), faults).await;
    for load in one?.into_iter().chain(other?) {
        let resume = move |db: Db| async move {
            load.ingest(&db, (0..KEYS).collect(), Existing::AcceptEqual).await?;
            load.check_rows(&db).await
        };
        retry(&cluster, resume).await.with_context(|| format!("resuming {load:?}"))?;
    }
    retry(&cluster, |db| async move { Ok(db.clear_span(all_tables()).await?) }).await?;
    let deadline = Instant::now() + Duration::from_secs(120);
    loop {
        sleep(Duration::from_secs(GC_SECONDS)).await;
        let mut left =
            retry(&cluster, |db| async move { Ok(db.ranges(all_tables()).await?) }).await?;
        left.retain(|range| range.bytes > 0);
        if left.is_empty() {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "cleared data was not collected: {left:?}");
    }
}

async fn configure_zone(db: Db) -> Result<()> {
    let (range_bytes_max, garbage_seconds) = (Some(RANGE_BYTES), Some(GC_SECONDS));
    let zone = ZoneConfig { range_bytes_max, garbage_seconds, ..ZoneConfig::default() };
    let mut txn = db.begin(TxnOptions::default());
    txn::zone_config::set(&mut txn, all_tables(), Some(zone)).await?;
    txn.commit().await?;
    Ok(())
}

/// Runs rounds on the tables from `table` on. Returns the loads that remain to be repeated.
async fn rounds(cluster: &Cluster, table: u8) -> Result<Vec<Load>> {
    let rng = SeedRng::stream(cluster.seed, "ingestion", table.into());
    let (end, mut load, mut unfinished) =
        (Instant::now() + DURATION, Load { table, round: 0 }, vec![]);
    while Instant::now() < end {
        sleep(Duration::from_millis(rng.between(600, 2_400))).await;
        let gateway = *rng.pick(&ALL);
        let Some((node, scope)) = cluster.node(gateway) else { continue };
        if rng.percent(30) {
            let key = load.key(rng.below(KEYS.into()) as u8);
            scope.spawn("merge", Box::pin(async move { drop(node.router().merge(key).await) }));
        } else {
            drop(node);
        }
        load.round += 1;
        let began = Instant::now();
        let loaded = cluster.run_at(gateway, MAX_ROUND, |db, clock| Box::pin(load.run(db, clock)));
        let is_empty = match loaded.await {
            Some(Ok(())) => {
                let cleared = cluster.run_at(gateway, MAX_ROUND, |db, _| {
                    Box::pin(async move { db.clear_span(load.span()).await.is_ok() })
                });
                cleared.await == Some(true)
            }
            Some(Err(error)) if !is_interruption(&error) => bail!("{error:#} in {load:?}"),
            _ => {
                unfinished.push(load);
                false
            }
        };
        ensure!(began.elapsed() < MAX_ROUND, "{load:?} hangs");
        load.table += u8::from(!is_empty || rng.percent(15));
    }
    // At least one load must succeed, however the faults fell.
    unfinished.push(load);
    Ok(unfinished)
}

/// Runs `work` on a healed cluster until it is not interrupted.
async fn retry<T, F>(cluster: &Cluster, work: impl Fn(Db) -> F) -> Result<T>
where
    T: Send + 'static,
    F: Future<Output = Result<T>> + Send + 'static,
{
    for node in NODES.into_iter().cycle().take(12) {
        match cluster.run_at(node, MAX_ROUND, |db, _| Box::pin(work(db))).await {
            Some(result) if !result.as_ref().is_err_and(is_interruption) => return result,
            _ => sleep(Duration::from_secs(2)).await,
        }
    }
    bail!("a healed cluster keeps failing requests")
}
