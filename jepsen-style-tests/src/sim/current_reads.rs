//! Checks current reads at every node against acknowledged writes.
//!
//! At each node, one client increments a *fast* counter in bursts. These counters share a range,
//! which quiesces between bursts. Another writes a *held* counter as an intent and commits late,
//! outlasting some faults. Readers run at every node throughout, and some read the held counters at
//! past timestamps.
//!
//! - CURRENT-READS-1. A current read sees at least the value acknowledged before it began.
//! - CURRENT-READS-2. A read sees the newest commit at its timestamp: no later write lands below
//!   it. Indeterminate writes are exempt.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use kv::clock::{Clock, Timestamp};
use kv::env::Rng;
use kv::ids::NodeId;
use kv::range::bootstrap::DATA_PREFIX;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use txn::coordinator::TxnError;
use txn::db::{Db, SnapshotRule, TxnOptions, bulk};

use crate::activity::spawn_client;
use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sim::settings::NODES;

/// Start of the fast counters' range, after all other workloads' keys.
const FAST: &str = "g-fast/";
/// Among the keys of all workloads.
const HELD: &str = "5-held/";
/// Longest pause between reads or writes of fast counters.
const THINK: Duration = Duration::from_millis(60);
/// Average number of increments per burst.
const BURST: u64 = 20;
/// Longest pause between bursts. Ranges that quiesce do so within about a second.
const REST: Duration = Duration::from_secs(4);
/// One in this many fast writes is delayed after its transaction begins.
const SLOW: u64 = 4;
/// Maximum delay of such a write.
const LAG: Duration = Duration::from_secs(2);
/// Maximum hold time for half of the intents, longer than most faults. The rest use `LAG`.
const HOLD: Duration = Duration::from_secs(16);
/// Timeout for a held counter, in addition to its pause.
const TIMEOUT: Duration = Duration::from_secs(12);
/// Timeout for fast reads and writes. It is short so that a node with stale routing blocks neither,
/// and a new leaseholder writes while the old one may still believe it holds the lease.
const LOOK: Duration = Duration::from_millis(300);
/// Maximum age of a read, older than the closed timestamp.
const BACK: Duration = Duration::from_secs(7);
/// Maximum violations reported.
const MAX_LINES: usize = 5;

/// The recorded writes of a counter.
#[derive(Default)]
struct Number {
    committed: BTreeMap<Timestamp, u64>,
    unknown: BTreeSet<u64>,
    /// The latest that was acknowledged.
    acknowledged: u64,
}

/// One read of a counter.
struct CounterRead {
    key: Bytes,
    at: NodeId,
    ts: Timestamp,
    /// The minimum valid result: for a current read, the last value acknowledged before it.
    before: u64,
    seen: u64,
}

#[derive(Default)]
struct History {
    numbers: BTreeMap<Bytes, Number>,
    looks: Vec<CounterRead>,
}

/// The current read workload.
#[derive(Clone)]
pub(super) struct Watch {
    cluster: Rc<Cluster>,
    history: Rc<RefCell<History>>,
}

/// How a number is written.
struct WriteMethod {
    /// First as an intent.
    is_held: bool,
    /// The pause after beginning the transaction or writing the intent.
    pause: Duration,
}

fn key(name: &str, of: NodeId) -> Bytes {
    Bytes::from([&[DATA_PREFIX], name.as_bytes(), of.0.to_string().as_bytes()].concat())
}

impl Watch {
    /// Creates the workload.
    pub(super) fn new(cluster: &Rc<Cluster>) -> Self {
        let keys = [FAST, HELD].into_iter().flat_map(|name| NODES.map(|node| key(name, node)));
        let numbers = keys.map(|key| (key, Number::default())).collect();
        let history = History { numbers, looks: Vec::new() };
        Watch { cluster: cluster.clone(), history: Rc::new(RefCell::new(history)) }
    }

    /// Starts the clients.
    pub(super) fn start(&self, seed: u64, end: Instant) -> Vec<JoinHandle<()>> {
        let rng = |purpose: &str, node: NodeId| SeedRng::stream(seed, purpose, node.0);
        let mut tasks = vec![spawn_client("current reads", self.clone().part(end))];
        for node in NODES {
            let count = self.clone().count(node, rng("present count", node), end);
            let hold = self.clone().hold(node, rng("present hold", node), end);
            let look = self.clone().read_counters(node, rng("present look", node), end);
            tasks.extend([
                spawn_client("current reads", count),
                spawn_client("current reads", hold),
                spawn_client("current reads", look),
            ]);
        }
        let await_held = self.clone().await_held(SeedRng::stream(seed, "present held", 0), end);
        tasks.push(spawn_client("current reads", await_held));
        tasks
    }

    /// Gives the fast numbers their own range.
    async fn part(self, end: Instant) {
        let at = Bytes::from([&[DATA_PREFIX], FAST.as_bytes()].concat());
        while Instant::now() < end {
            let at = at.clone();
            let split = move |db: Db, _| -> BoxFuture<'static, _> {
                Box::pin(async move { db.split(at).await })
            };
            if let Some(Ok(())) = self.cluster.run_at(NODES[0], TIMEOUT, split).await {
                return;
            }
            tokio::time::sleep(THINK).await;
        }
    }

    async fn count(self, at: NodeId, rng: SeedRng, end: Instant) {
        for number in 1.. {
            let rest = if rng.below(BURST) == 0 { REST } else { THINK };
            tokio::time::sleep(rng.duration_between(Duration::ZERO, rest)).await;
            if Instant::now() >= end {
                return;
            }
            let lag = if rng.below(SLOW) == 0 { LAG } else { Duration::ZERO };
            let pause = rng.duration_between(Duration::ZERO, lag);
            self.write(at, key(FAST, at), number, WriteMethod { is_held: false, pause }).await;
        }
    }

    async fn hold(self, at: NodeId, rng: SeedRng, end: Instant) {
        for number in 1.. {
            // Time for others to see the last one.
            tokio::time::sleep(rng.duration_between(Duration::ZERO, LAG)).await;
            if Instant::now() >= end {
                return;
            }
            let longest = if rng.below(2) == 0 { LAG } else { HOLD };
            let pause = rng.duration_between(Duration::ZERO, longest);
            self.write(at, key(HELD, at), number, WriteMethod { is_held: true, pause }).await;
        }
    }

    /// Writes the next value and records the outcome.
    async fn write(&self, at: NodeId, key: Bytes, number: u64, how: WriteMethod) {
        let value = Bytes::from(number.to_string());
        let timeout = how.pause + if how.is_held { TIMEOUT } else { LOOK };
        let place = key.clone();
        let work = move |db: Db, clock: Clock| -> BoxFuture<'static, _> {
            Box::pin(async move {
                // Let the transaction time out just before its caller does.
                let deadline = Some(clock.monotonic() + timeout - LOOK / 10);
                let mut txn = db.begin(TxnOptions { deadline, ..TxnOptions::default() });
                if how.is_held {
                    bulk::write_through(&mut txn, [(place, Some(value))]).await?;
                    clock.sleep(how.pause).await;
                } else {
                    clock.sleep(how.pause).await;
                    txn.put(place, value)?;
                }
                txn.commit().await
            })
        };
        let outcome = self.cluster.run_at(at, timeout, work).await;
        let mut history = self.history.borrow_mut();
        let known = history.numbers.entry(key).or_default();
        match outcome {
            Some(Ok(ts)) => {
                known.committed.insert(ts, number);
                known.acknowledged = number;
            }
            Some(Err(TxnError::Ambiguous)) | None => _ = known.unknown.insert(number),
            Some(Err(_)) => {}
        }
    }

    async fn read_counters(self, at: NodeId, rng: SeedRng, end: Instant) {
        while Instant::now() < end {
            tokio::time::sleep(rng.duration_between(Duration::ZERO, THINK)).await;
            self.read(at, NODES.map(|node| key(FAST, node)).to_vec(), LOOK, None).await;
        }
    }

    /// Reads random held counters through random nodes, at current or past timestamps.
    async fn await_held(self, rng: SeedRng, end: Instant) {
        while Instant::now() < end {
            tokio::time::sleep(rng.duration_between(Duration::ZERO, REST / 8)).await;
            let (at, whose) = (*rng.pick(&NODES), *rng.pick(&NODES));
            let back = (rng.below(2) == 0).then(|| rng.duration_between(Duration::ZERO, BACK));
            self.read(at, vec![key(HELD, whose)], TIMEOUT, back).await;
        }
    }

    /// Scans adjacent keys, now or `back` in the past.
    async fn read(&self, at: NodeId, keys: Vec<Bytes>, timeout: Duration, back: Option<Duration>) {
        let (Some(first), Some(last)) = (keys.first().cloned(), keys.last()) else { return };
        let end = kv::keys::successor(last);
        let acknowledged = |key: &Bytes| match back {
            None => self.history.borrow().numbers[key].acknowledged,
            Some(_) => 0,
        };
        let before: Vec<u64> = keys.iter().map(acknowledged).collect();
        let work = move |db: Db, clock: Clock| -> BoxFuture<'static, Result<_, TxnError>> {
            Box::pin(async move {
                let as_of = back.map(|back| clock.now().saturating_sub(back));
                let mut txn = db.begin(TxnOptions { as_of, ..TxnOptions::default() });
                if txn.meta().id[0].is_multiple_of(4) {
                    txn.set_snapshot(SnapshotRule::Stable);
                }
                let rows = txn.scan(first, end, usize::MAX).await?;
                Ok((txn.commit().await?, rows))
            })
        };
        let Some(Ok((ts, rows))) = self.cluster.run_at(at, timeout, work).await else { return };
        let mut history = self.history.borrow_mut();
        for (key, before) in keys.into_iter().zip(before) {
            let row = rows.iter().find(|row| row.key == key);
            let number = |value: &Bytes| String::from_utf8_lossy(value).parse().unwrap_or(u64::MAX);
            let seen = row.map_or(0, |row| number(&row.value));
            history.looks.push(CounterRead { key, at, ts, before, seen });
        }
    }

    /// Returns the violations.
    pub(super) fn judge(&self) -> Vec<String> {
        let History { numbers, looks } = &*self.history.borrow();
        let wrong = looks.iter().filter_map(|look| {
            let CounterRead { key, at, ts, before, seen } = look;
            let number = &numbers[key];
            if number.unknown.contains(seen) {
                return None;
            }
            let newest =
                number.committed.range(..=*ts).next_back().map_or(0, |(_, newest)| *newest);
            if seen < before {
                return Some(format!(
                    "{at} showed {seen} in {key:?}, when {before} was acknowledged"
                ));
            }
            (*seen != newest).then(|| {
                format!("{at} showed {seen} in {key:?} as of {ts}, when there was {newest}")
            })
        });
        wrong.take(MAX_LINES).collect()
    }
}
