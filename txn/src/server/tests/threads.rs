//! Tests thread interleavings of latch-free reads (`server::direct`), intent tracking
//! (`server::intents`) and the timestamp cache. Each read must return the value committed as of its
//! timestamp, regardless of concurrent and later writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use kv::clock::{TimeSource, Timestamp};
use kv::env::TaskScope;
use kv::mutant::Mutant;
use shuttle::future::{JoinHandle, block_on, spawn, yield_now};

use crate::concurrency::CacheConfig;
use crate::db::{Config, Db, TxnOptions, bulk};
use crate::sync::in_orders;
use crate::testing::{LocalCluster, START_MS};

/// Each interleaving builds a cluster, which allocates much.
#[global_allocator]
static ALLOCATOR: allocator::Allocator = allocator::Allocator;

const KEY: Bytes = Bytes::from_static(b"k");
/// Enough for each of the deliberate bugs to show.
const ORDERS: usize = 3_000;
/// Sleeps of this length or more never end.
const SHORT: Duration = Duration::from_secs(1);

/// A frozen clock. A short sleep yields, and a long one never ends.
struct FrozenClock;

impl TimeSource for FrozenClock {
    fn wall_ms(&self) -> u64 {
        START_MS
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        if duration < SHORT { yield_now().boxed() } else { std::future::pending().boxed() }
    }
}

/// Each task has a thread of its own.
pub(super) struct Threads;

impl TaskScope for Threads {
    fn spawn(&self, _: &'static str, task: BoxFuture<'static, ()>) {
        drop(spawn(task));
    }
}

/// How a number is written.
#[derive(Clone, Copy, Debug)]
struct WriteMethod {
    /// First as an intent.
    is_held: bool,
    /// It is acknowledged before it is applied.
    is_late: bool,
}

const ALL: [WriteMethod; 4] = [
    WriteMethod { is_held: false, is_late: false },
    WriteMethod { is_held: false, is_late: true },
    WriteMethod { is_held: true, is_late: false },
    WriteMethod { is_held: true, is_late: true },
];

/// Values with their timestamps.
type Seen = Vec<(Timestamp, u8)>;

/// Writes, and starts readers at `here` when it is about to commit for the last time.
async fn write(db: Db, here: Db, is_held: bool) -> (Seen, Vec<JoinHandle<Seen>>) {
    let (mut written, mut readers) = (Vec::new(), Vec::new());
    for number in 1..=2 {
        let mut txn = db.begin(TxnOptions::default());
        let value = Bytes::from(vec![number]);
        match is_held {
            true => bulk::write_through(&mut txn, [(KEY, Some(value))]).await,
            false => txn.put(KEY, value),
        }
        .expect("there is room");
        if number == 2 {
            readers.extend((0..3).map(|_| spawn(read(here.clone()))));
        }
        written.push((txn.commit().await.expect("nobody else writes"), number));
        // This read marks the range free of intents again, possibly in the middle of another read.
        read(db.clone()).await;
    }
    (written, readers)
}

async fn read(db: Db) -> Seen {
    let mut seen = Vec::new();
    for _ in 0..2 {
        let mut txn = db.begin(TxnOptions::default());
        let value = txn.get(KEY).await.expect("a plain read waits, and comes to an end");
        let number = value.map_or(0, |value| value[0]);
        seen.push((txn.commit().await.expect("nothing is written"), number));
    }
    seen
}

/// Counts wrong reads from a gateway that uses the fast path and one that sends requests.
async fn race(mutant: Option<Mutant>, how: WriteMethod) -> usize {
    // Scan for intents on every read.
    let memory = CacheConfig { reads_unlooked: 0, read_spans: 3, ..CacheConfig::default() };
    let cluster =
        LocalCluster::within((Arc::new(FrozenClock), Arc::new(Threads), mutant), &[], memory);
    if how.is_late {
        cluster.answer_first();
        cluster.set_apply_delay(Duration::from_millis(1));
    }
    let away = Db::new(cluster.env.clone(), cluster.clone(), Config::default());
    let here = away.clone().beside(cluster.server().local_server());
    // The first regular request loads the range's replicated locks.
    read(away.clone()).await;
    let writer = spawn(write(away.clone(), here.clone(), how.is_held));
    let readers = [here.clone(), here, away].map(|db| spawn(read(db)));
    let (written, later) = writer.await.expect("no panic");
    let mut wrong = 0;
    for reader in readers.into_iter().chain(later) {
        for (ts, seen) in reader.await.expect("no panic") {
            let newest = written.iter().rev().find(|(at, _)| *at <= ts);
            wrong += usize::from(newest.map_or(0, |(_, number)| *number) != seen);
        }
    }
    wrong
}

fn finds_wrong_read(mutant: Option<Mutant>, how: WriteMethod) -> bool {
    let is_found = Arc::new(AtomicBool::new(false));
    let shared = is_found.clone();
    in_orders(ORDERS, move || {
        // One wrong read decides the test, so the remaining interleavings need not run.
        if !shared.load(Ordering::Relaxed) {
            shared.store(block_on(race(mutant, how)) > 0, Ordering::Relaxed);
        }
    });
    is_found.load(Ordering::Relaxed)
}

#[test]
fn reads_see_all_commits_up_to_their_timestamp() {
    for how in ALL {
        assert!(!finds_wrong_read(None, how), "{how:?}");
    }
}

#[test]
fn concurrency_mutants_are_detected() {
    let [plain, _, held, _] = ALL;
    for (mutant, how) in [
        (Mutant::FastReadRememberedLate, plain),
        (Mutant::FastReadOverIntents, held),
        (Mutant::IntentsUnderWay, held),
    ] {
        assert!(finds_wrong_read(Some(mutant), how), "{mutant:?}");
    }
}
