//! Reads of the present at every node, beside what is acknowledged.
//!
//! At each node a client counts a number up, fast for a while, and then it rests. These numbers have a range of their own, which sleeps
//! whenever all of them rest. Another client of the node writes a number as an intent, and commits it long after: longer than some
//! faults last. And at each node somebody reads all the time, whatever befalls it; others read how the numbers that are held were some
//! seconds ago. From that follows
//!
//! - S1. a read of the present shows of each number what was acknowledged before it began, or something later;
//! - S2. a read shows what was the newest at its time, by the times of the commits: nothing is written beneath a read afterwards. But
//!   for numbers of which nobody knows whether, or when, they were committed.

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
use txn::db::{Db, TxnOptions};

use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sim::settings::NODES;

/// Behind the keys of all workloads: where the range of the fast numbers begins.
const FAST: &str = "g-fast/";
/// Among the keys of all workloads.
const HELD: &str = "5-held/";
/// Longest pause between two looks at the fast numbers, or two of them.
const THINK: Duration = Duration::from_millis(60);
/// One number of so many is followed by a rest.
const BURST: u64 = 20;
/// Longest rest: a range that sleeps does so after a second at most.
const REST: Duration = Duration::from_secs(4);
/// One of so many fast numbers is written long after its transaction began, and of so many held ones one is held for very long.
const SLOW: u64 = 4;
/// How long after at most.
const LAG: Duration = Duration::from_secs(2);
/// Half of the held numbers are held for a good second at most, the others for this: beyond most faults.
const HOLD: Duration = Duration::from_secs(16);
/// How long a number is waited for, beyond what it takes by itself.
const PATIENCE: Duration = Duration::from_secs(12);
/// How long a look at the fast numbers is waited for, or the writing of one: a node that does not know who serves them must keep neither.
/// Whoever gets their lease is to write them at once, for another one may believe that it still has it.
const LOOK: Duration = Duration::from_millis(300);
/// How far back is read at most: beyond what is closed.
const BACK: Duration = Duration::from_secs(7);
/// What is said of all reads.
const LINES_MAX: usize = 5;

/// What is known of a number that grows.
#[derive(Default)]
struct Number {
    committed: BTreeMap<Timestamp, u64>,
    unknown: BTreeSet<u64>,
    /// The latest that was acknowledged.
    acknowledged: u64,
}

/// What a read showed of a number.
struct Look {
    key: Bytes,
    at: NodeId,
    ts: Timestamp,
    /// What it has to show at least: what had been acknowledged before, if it is of the present.
    before: u64,
    seen: u64,
}

#[derive(Default)]
struct History {
    numbers: BTreeMap<Bytes, Number>,
    looks: Vec<Look>,
}

/// The numbers, and who writes and reads them.
#[derive(Clone)]
pub(super) struct Watch {
    cluster: Rc<Cluster>,
    history: Rc<RefCell<History>>,
}

/// How a number is written.
struct How {
    /// First as an intent.
    is_held: bool,
    /// Between the transaction's beginning, or the intent, and what follows.
    pause: Duration,
}

fn key(name: &str, of: NodeId) -> Bytes {
    Bytes::from([&[DATA_PREFIX], name.as_bytes(), of.0.to_string().as_bytes()].concat())
}

impl Watch {
    /// Nothing has been written yet.
    pub(super) fn new(cluster: &Rc<Cluster>) -> Self {
        let keys = [FAST, HELD].into_iter().flat_map(|name| NODES.map(|node| key(name, node)));
        let numbers = keys.map(|key| (key, Number::default())).collect();
        let history = History { numbers, looks: Vec::new() };
        Watch { cluster: cluster.clone(), history: Rc::new(RefCell::new(history)) }
    }

    /// Starts the clients.
    pub(super) fn start(&self, seed: u64, end: Instant) -> Vec<JoinHandle<()>> {
        let rng = |purpose: &str, node: NodeId| SeedRng::stream(seed, purpose, node.0);
        let mut tasks = vec![tokio::task::spawn_local(self.clone().part(end))];
        for node in NODES {
            let count = self.clone().count(node, rng("present count", node), end);
            let hold = self.clone().hold(node, rng("present hold", node), end);
            let look = self.clone().look(node, rng("present look", node), end);
            tasks.extend([
                tokio::task::spawn_local(count),
                tokio::task::spawn_local(hold),
                tokio::task::spawn_local(look),
            ]);
        }
        let await_held = self.clone().await_held(SeedRng::stream(seed, "present held", 0), end);
        tasks.push(tokio::task::spawn_local(await_held));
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
            if let Some(Ok(())) = self.cluster.run_at(NODES[0], PATIENCE, split).await {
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
            self.write(at, key(FAST, at), number, How { is_held: false, pause }).await;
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
            self.write(at, key(HELD, at), number, How { is_held: true, pause }).await;
        }
    }

    /// Writes the next number, and keeps what is known of it.
    async fn write(&self, at: NodeId, key: Bytes, number: u64, how: How) {
        let value = Bytes::from(number.to_string());
        let patience = how.pause + if how.is_held { PATIENCE } else { LOOK };
        let place = key.clone();
        let work = move |db: Db, clock: Clock| -> BoxFuture<'static, _> {
            Box::pin(async move {
                // It gives up by itself, too, before it is given up.
                let deadline = Some(clock.monotonic() + patience - LOOK / 10);
                let mut txn = db.begin(TxnOptions { deadline, ..TxnOptions::default() });
                if how.is_held {
                    txn.write_through([(place, Some(value))]).await?;
                    clock.sleep(how.pause).await;
                } else {
                    clock.sleep(how.pause).await;
                    txn.put(place, value)?;
                }
                txn.commit().await
            })
        };
        let outcome = self.cluster.run_at(at, patience, work).await;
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

    async fn look(self, at: NodeId, rng: SeedRng, end: Instant) {
        while Instant::now() < end {
            tokio::time::sleep(rng.duration_between(Duration::ZERO, THINK)).await;
            self.read(at, NODES.map(|node| key(FAST, node)).to_vec(), LOOK, None).await;
        }
    }

    /// Waits for the held numbers, one at a time, at any node; or looks how one was.
    async fn await_held(self, rng: SeedRng, end: Instant) {
        while Instant::now() < end {
            tokio::time::sleep(rng.duration_between(Duration::ZERO, REST / 8)).await;
            let (at, whose) = (*rng.pick(&NODES), *rng.pick(&NODES));
            let back = (rng.below(2) == 0).then(|| rng.duration_between(Duration::ZERO, BACK));
            self.read(at, vec![key(HELD, whose)], PATIENCE, back).await;
        }
    }

    /// Reads neighbouring keys at once, as they are or as they were so long ago.
    async fn read(&self, at: NodeId, keys: Vec<Bytes>, patience: Duration, back: Option<Duration>) {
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
                if txn.id()[0].is_multiple_of(4) {
                    txn.require_stable_snapshot();
                }
                let rows = txn.scan(first, end, usize::MAX).await?;
                Ok((txn.commit().await?, rows))
            })
        };
        let Some(Ok((ts, rows))) = self.cluster.run_at(at, patience, work).await else { return };
        let mut history = self.history.borrow_mut();
        for (key, before) in keys.into_iter().zip(before) {
            let row = rows.iter().find(|row| row.key == key);
            let number = |value: &Bytes| String::from_utf8_lossy(value).parse().unwrap_or(u64::MAX);
            let seen = row.map_or(0, |row| number(&row.value));
            history.looks.push(Look { key, at, ts, before, seen });
        }
    }

    /// What was wrong.
    pub(super) fn judge(&self) -> Vec<String> {
        let History { numbers, looks } = &*self.history.borrow();
        let wrong = looks.iter().filter_map(|look| {
            let Look { key, at, ts, before, seen } = look;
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
        wrong.take(LINES_MAX).collect()
    }
}
