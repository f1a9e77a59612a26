//! Checks historical reads against the committed writes.
//!
//! One client writes each number to keys in several ranges and records the commit timestamp. Others
//! read the keys at a past timestamp, twice, through random nodes.
//!
//! - HISTORICAL-READS-1. A read sees one number in all keys: the newest at its timestamp, or an
//!   indeterminate one.
//! - HISTORICAL-READS-2. Reads at the same timestamp always agree.
//! - HISTORICAL-READS-3. A historical read never needs a retry.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use kv::clock::{Clock, Timestamp};
use kv::range::bootstrap::DATA_PREFIX;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use txn::coordinator::TxnError;
use txn::db::{Db, TxnOptions};

use crate::activity::spawn_client;
use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sim::settings::NODES;

/// On ranges of their own, once these are cut.
const KEYS: [&[u8]; 3] = [b"1-past", b"7-past", b"d-past"];
const READERS: u64 = 3;
/// Longest pause between two operations.
const THINK: Duration = Duration::from_millis(300);
/// Maximum age of a read. Reads fall on both sides of the closed timestamp.
const BACK: Duration = Duration::from_secs(7);
/// Longest that an operation is waited for.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum violations reported.
const MAX_LINES: usize = 5;

/// The recorded writes and reads.
#[derive(Default)]
struct History {
    /// Committed numbers by commit timestamp.
    committed: BTreeMap<Timestamp, i64>,
    /// Numbers of indeterminate writes.
    unknown: Vec<i64>,
    reads: Vec<(Timestamp, Option<i64>)>,
    wrong: Vec<String>,
}

/// The historical read workload.
#[derive(Clone)]
pub(super) struct HistoricalReads {
    cluster: Rc<Cluster>,
    history: Rc<RefCell<History>>,
}

impl HistoricalReads {
    /// Creates the workload.
    pub(super) fn new(cluster: &Rc<Cluster>) -> Self {
        HistoricalReads { cluster: cluster.clone(), history: Rc::default() }
    }

    /// Starts the clients.
    pub(super) fn start(&self, seed: u64, end: Instant) -> Vec<JoinHandle<()>> {
        let rng = |number| SeedRng::stream(seed, "past", number);
        let mut tasks = vec![spawn_client("historical reads", self.clone().write(rng(0), end))];
        for number in 1..=READERS {
            tasks.push(spawn_client("historical reads", self.clone().read(rng(number), end)));
        }
        tasks
    }

    async fn write(self, rng: SeedRng, end: Instant) {
        for number in 1.. {
            if Instant::now() >= end {
                return;
            }
            tokio::time::sleep(rng.duration_between(Duration::ZERO, THINK)).await;
            let value = Bytes::from(i64::to_string(&number));
            let work = move |db: Db, _| -> BoxFuture<'static, _> {
                Box::pin(async move {
                    let mut txn = db.begin(TxnOptions::default());
                    for key in keys() {
                        txn.put(key, value.clone())?;
                    }
                    txn.commit().await
                })
            };
            let outcome = self.cluster.run_at(*rng.pick(&NODES), TIMEOUT, work).await;
            let mut history = self.history.borrow_mut();
            match outcome {
                Some(Ok(ts)) => _ = history.committed.insert(ts, number),
                Some(Err(TxnError::Ambiguous)) | None => history.unknown.push(number),
                Some(Err(_)) => {}
            }
        }
    }

    async fn read(self, rng: SeedRng, end: Instant) {
        while Instant::now() < end {
            tokio::time::sleep(rng.duration_between(Duration::ZERO, THINK)).await;
            let back = rng.duration_between(Duration::ZERO, BACK);
            let first = self.read_snapshot(&rng, move |now| now.saturating_sub(back)).await;
            let Some((ts, seen)) = first else { continue };
            self.history.borrow_mut().reads.push((ts, seen));
            tokio::time::sleep(rng.duration_between(Duration::ZERO, BACK)).await;
            if let Some((_, again)) = self.read_snapshot(&rng, move |_| ts).await
                && again != seen
            {
                self.report_violation(format!(
                    "as of {ts} there was {seen:?}, and later {again:?}"
                ));
            }
        }
    }

    /// Reads at the timestamp that `when` derives from the gateway's clock. `None` if unanswered.
    async fn read_snapshot(
        &self,
        rng: &SeedRng,
        when: impl FnOnce(Timestamp) -> Timestamp + Send + 'static,
    ) -> Option<(Timestamp, Option<i64>)> {
        let work = move |db: Db, clock: Clock| -> BoxFuture<'static, _> {
            Box::pin(async move {
                let ts = when(clock.now());
                let mut txn = db.begin(TxnOptions { as_of: Some(ts), ..TxnOptions::default() });
                let mut values = Vec::new();
                for key in keys() {
                    values.push(txn.get(key).await?);
                }
                txn.commit().await.map(|_| (ts, values))
            })
        };
        match self.cluster.run_at(*rng.pick(&NODES), TIMEOUT, work).await? {
            Ok((ts, values)) => {
                let number = |value: &Option<Bytes>| {
                    let text = value.as_ref().map(|bytes| String::from_utf8_lossy(bytes));
                    text.map(|text| text.parse().unwrap_or(i64::MIN))
                };
                let numbers: Vec<Option<i64>> = values.iter().map(number).collect();
                if numbers.iter().any(|number| *number != numbers[0]) {
                    self.report_violation(format!(
                        "as of {ts} there was half of a transaction: {numbers:?}"
                    ));
                }
                Some((ts, numbers[0]))
            }
            Err(error) => {
                if error.is_retry() {
                    self.report_violation(format!("a historical read was asked to retry: {error}"));
                }
                None
            }
        }
    }

    fn report_violation(&self, what: String) {
        let mut history = self.history.borrow_mut();
        if history.wrong.len() < MAX_LINES {
            history.wrong.push(what);
        }
    }

    /// Returns the violations.
    pub(super) fn judge(&self) -> Vec<String> {
        let mut history = self.history.borrow_mut();
        let History { committed, unknown, reads, wrong } = &mut *history;
        for (ts, seen) in reads.iter() {
            let newest = committed.range(..=*ts).next_back().map(|(_, number)| *number);
            let may_be = *seen == newest || seen.is_some_and(|seen| unknown.contains(&seen));
            if !may_be && wrong.len() < MAX_LINES {
                wrong.push(format!("as of {ts} there was {newest:?}, and {seen:?} was read"));
            }
        }
        std::mem::take(wrong)
    }
}

fn keys() -> impl Iterator<Item = Bytes> {
    KEYS.iter().map(|key| Bytes::from([&[DATA_PREFIX], *key].concat()))
}
