//! The scan drill: pushed-down scans around each event that must patch or remove cached chunks.
//!
//! The drill checks row counts, and the observer checks the rows of every chunk.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kv::ids::NodeId;
use kv::keys::successor;
use node::node::Node;
use tokio::time::Instant;
use txn::db::{ReadLog, ScanStream, SnapshotRule, Txn, TxnError, TxnHandle, TxnOptions, bulk};

use super::fixture::{Fixture, LEFT, RIGHT, key};

/// An SQL scan program of version 1, without columns or a filter. It accepts any rows.
const PROGRAM: Bytes = Bytes::from_static(&[0x08, 1]);
const CHUNK_ROWS: u32 = 3;
/// The initial rows in each of the two ranges.
const ROWS: u64 = 20;
/// A scan must survive a crash within this time, the default timeout of an operation.
const MAX_FAILOVER: Duration = Duration::from_secs(10);

/// The drill's keys lie next to the boundary of the ranges, where no other drill writes.
fn left(number: u64) -> Bytes {
    key(LEFT, &format!("~{number:02}"))
}

fn right(number: u64) -> Bytes {
    key(RIGHT, &format!("!{number:02}"))
}

fn end() -> Bytes {
    right(99)
}

/// A scan of the drill's keys that counts its rows.
struct Count {
    stream: ScanStream,
    rows: u64,
}

impl Count {
    fn starting_at(start: Bytes, rows: u64) -> Count {
        let mut stream = ScanStream::new((start, end()), PROGRAM, CHUNK_ROWS);
        stream.allow_read_ahead();
        Count { stream, rows }
    }

    /// Reads the first piece.
    async fn begin(txn: &mut TxnHandle) -> Result<Count> {
        let mut count = Count::starting_at(left(0), 0);
        count.step(txn).await?;
        Ok(count)
    }

    /// Reads a piece or, where the stream stops, one row. Returns false at the end.
    async fn step(&mut self, txn: &mut TxnHandle) -> Result<bool> {
        let Some(start) = self.stream.resume_key().cloned() else { return Ok(false) };
        ReadLog::exchange(txn, Some(Box::default()));
        if self.stream.next(txn, None).await?.is_some() {
            self.rows += ReadLog::exchange(txn, None).map_or(0, |log| log.processed_rows);
            return Ok(true);
        }
        let Some(row) = txn.scan(start, end(), 1).await?.pop() else { return Ok(false) };
        *self = Count::starting_at(successor(&row.key), self.rows + 1);
        Ok(true)
    }

    async fn total(mut self, txn: &mut TxnHandle) -> Result<u64> {
        while self.step(txn).await? {}
        Ok(self.rows)
    }

    async fn finish(self, txn: &mut TxnHandle, expected: u64) -> Result<()> {
        let rows = self.total(txn).await?;
        ensure!(rows == expected, "a scan counted {rows} of {expected} rows");
        Ok(())
    }
}

async fn expect_rows(txn: &mut TxnHandle, expected: u64) -> Result<()> {
    Count::begin(txn).await?.finish(txn, expected).await
}

fn is_timeout(error: &anyhow::Error) -> bool {
    let error = error.downcast_ref::<TxnError>();
    matches!(error, Some(TxnError::Unavailable | TxnError::RangeUnavailable(_)))
}

struct Drill<'a> {
    fixture: &'a Fixture,
    gateway: Node,
    /// The committed rows.
    rows: u64,
}

pub(super) async fn run(fixture: &Fixture) -> Result<()> {
    let holder = fixture.range(RIGHT).1;
    let [gateway, other] = fixture.others(holder);
    let (gateway, _) = fixture.cluster.node(gateway).context("the gateway is down")?;
    let mut drill = Drill { fixture, gateway, rows: 0 };
    drill.insert((0..ROWS).flat_map(|at| [left(2 * at), right(2 * at)]).collect()).await?;
    drill.late_build().await.context("late build")?;
    drill.older_reader().await.context("older reader")?;
    drill.fold().await.context("fold")?;
    drill.open_intent(right(25), false).await.context("aborted intent")?;
    drill.open_intent(right(27), true).await.context("committed intent")?;
    drill.older_writer().await.context("older writer")?;
    drill.own_write().await.context("own write")?;
    drill.refresh().await.context("refresh")?;
    drill.lease_round_trip(other, holder).await.context("lease transfer")?;
    drill.range_tombstone().await.context("range tombstone")?;
    drill.split_and_merge().await.context("split and merge")?;
    drill.crash(holder).await.context("crash")
}

impl Drill<'_> {
    fn begin(&self) -> Txn {
        let mut txn = self.gateway.db().begin(TxnOptions::default());
        txn.set_snapshot(SnapshotRule::Stable);
        txn
    }

    async fn write(&self, change: impl Fn(&mut TxnHandle) -> Result<(), TxnError>) -> Result<()> {
        let db = self.gateway.db();
        db.run(TxnOptions::default(), |txn| Box::pin(std::future::ready(change(txn)))).await?;
        // Let the intents be resolved.
        self.fixture.pause(100, 200).await;
        Ok(())
    }

    async fn insert(&mut self, keys: Vec<Bytes>) -> Result<()> {
        self.rows += keys.len() as u64;
        self.write(|txn| keys.iter().try_for_each(|key| txn.put(key.clone(), key.clone()))).await
    }

    /// Counts the committed rows, which also fills the cache.
    async fn check(&self) -> Result<()> {
        expect_rows(&mut self.begin(), self.rows).await
    }

    /// The first scan builds the chunks, and must keep a write above its timestamp as a patch.
    async fn late_build(&mut self) -> Result<()> {
        let (mut older, before) = (self.begin(), self.rows);
        older.get(left(0)).await?;
        // The commit horizon may be ahead of the gateway's clock, which dates the insert.
        self.gateway.env().clock.reach(older.read_ts()).await;
        self.insert(vec![left(1)]).await?;
        expect_rows(&mut older, before).await?;
        self.check().await
    }

    async fn older_reader(&mut self) -> Result<()> {
        let (mut older, before) = (self.begin(), self.rows);
        expect_rows(&mut older, before).await?;
        self.insert(vec![right(1)]).await?;
        expect_rows(&mut older, before).await?;
        self.check().await?;
        expect_rows(&mut older, before).await
    }

    /// A scan folds two patches of a chunk, and leaves out a third that is too young.
    async fn fold(&mut self) -> Result<()> {
        let (mut older, before) = (self.begin(), self.rows);
        expect_rows(&mut older, before).await?;
        self.insert(vec![right(15), successor(&right(15))]).await?;
        self.fixture.pause(1_300, 1_400).await;
        self.insert(vec![successor(&right(14))]).await?;
        self.check().await?;
        self.check().await?;
        expect_rows(&mut older, before).await
    }

    /// A scan meets an insert into a cached chunk whose transaction ends a little later.
    async fn open_intent(&mut self, key: Bytes, commits: bool) -> Result<()> {
        self.check().await?;
        let mut writer = self.gateway.db().begin(TxnOptions::default());
        bulk::write_through(&mut writer, [(key, Some(Bytes::new()))]).await?;
        self.fixture.pause(100, 200).await;
        let mut reader = self.begin();
        let count = async { Count::begin(&mut reader).await?.total(&mut reader).await };
        let end = async {
            self.fixture.pause(300, 400).await;
            if commits {
                return writer.commit().await.map(Some);
            }
            writer.rollback();
            Ok(None)
        };
        let (rows, commit_ts) = futures::future::join(count, end).await;
        let (rows, commit_ts) = (rows?, commit_ts?);
        let expected = self.rows + u64::from(commit_ts.is_some_and(|ts| ts <= reader.read_ts()));
        ensure!(rows == expected, "a scan counted {rows} of {expected} rows");
        self.rows += u64::from(commits);
        self.fixture.pause(100, 200).await;
        self.check().await
    }

    async fn older_writer(&self) -> Result<()> {
        let mut writer = self.gateway.db().begin(TxnOptions::default());
        self.fixture.pause(20, 30).await;
        let mut reader = self.begin();
        expect_rows(&mut reader, self.rows).await?;
        writer.put(right(20), Bytes::new())?;
        let is_below = writer.commit().await.is_ok_and(|ts| ts <= reader.read_ts());
        ensure!(!is_below, "a write committed below a scan of its key");
        Ok(())
    }

    async fn own_write(&self) -> Result<()> {
        let mut txn = self.begin();
        let count = Count::begin(&mut txn).await?;
        txn.put(right(3), Bytes::new())?;
        count.finish(&mut txn, self.rows + 1).await?;
        expect_rows(&mut txn, self.rows + 1).await
    }

    /// A write to keys that were only read ahead does not prevent a refresh, and becomes visible.
    async fn refresh(&mut self) -> Result<()> {
        let mut txn = self.begin();
        let count = Count::begin(&mut txn).await?;
        self.insert(vec![right(5)]).await?;
        txn.catch_up().await?;
        count.finish(&mut txn, self.rows).await
    }

    async fn lease_round_trip(&mut self, other: NodeId, holder: NodeId) -> Result<()> {
        self.transfer(other).await;
        self.insert(vec![right(7)]).await?;
        self.transfer(holder).await;
        self.check().await
    }

    async fn transfer(&self, to: NodeId) {
        // A refused transfer only makes the drill weaker.
        let _ = self.gateway.router().give_lease(&self.fixture.range(RIGHT).0, to).await;
        self.fixture.pause(300, 500).await;
    }

    async fn range_tombstone(&mut self) -> Result<()> {
        self.write(|txn| bulk::delete_spans(txn, [(right(30), end())])).await?;
        self.rows -= ROWS - 15;
        self.check().await
    }

    async fn split_and_merge(&mut self) -> Result<()> {
        let (mut txn, before) = (self.begin(), self.rows);
        let count = Count::begin(&mut txn).await?;
        self.gateway.router().split(right(10)).await?;
        self.gateway.env().clock.reach(txn.read_ts()).await;
        self.insert(vec![right(11)]).await?;
        count.finish(&mut txn, before).await?;
        self.check().await?;
        let _ = self.gateway.router().merge(right(0)).await;
        self.insert(vec![right(13)]).await?;
        self.check().await
    }

    async fn crash(&self, holder: NodeId) -> Result<()> {
        let mut txn = self.begin();
        let mut count = Count::begin(&mut txn).await?;
        self.fixture.cluster.crash(holder).await;
        let deadline = Instant::now() + MAX_FAILOVER;
        while let Some(start) = count.stream.resume_key().cloned() {
            match count.step(&mut txn).await {
                Ok(true) => {}
                Ok(false) => break,
                // Some seeds have an operation timeout that is shorter than a failover.
                Err(error) if is_timeout(&error) && Instant::now() < deadline => {
                    self.fixture.pause(10, 20).await;
                    count = Count::starting_at(start, count.rows);
                }
                Err(error) => return Err(error),
            }
        }
        count.finish(&mut txn, self.rows).await
    }
}
