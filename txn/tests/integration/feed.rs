//! Tests of feeds with random concurrent clients and oversized commits.

#![expect(clippy::disallowed_methods, reason = "plays the outside world, on tokio's paused clock")]

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::env::Rng;
use kv::mutant::Mutant;
use txn::db::{Config, Db, Flush, TxnOptions, bulk};
use txn::feed::{Change, FeedOptions, History};
use txn_testing::{LocalCluster, TestRng};

type State = BTreeMap<Bytes, Bytes>;

pub(crate) fn key(n: u64) -> Bytes {
    Bytes::from(vec![b'b' + n as u8])
}

pub(crate) fn db(cluster: &Arc<LocalCluster>) -> Db {
    Db::new(cluster.env.clone(), cluster.clone(), Config::default())
}

pub(crate) async fn pause(rng: &TestRng, millis: u64) {
    sleep(rng.below(millis)).await;
}

pub(crate) async fn sleep(millis: u64) {
    tokio::time::sleep(Duration::from_millis(millis)).await;
}

/// Runs random writes, deletions and span deletions.
pub(crate) async fn client(cluster: Arc<LocalCluster>, rng: TestRng) {
    let db = db(&cluster);
    for n in 0..30 {
        let mut txn = db.begin(TxnOptions::default());
        let (a, c) = (rng.below(12), rng.below(12));
        // Ignore errors: failed writes must not appear in the feed.
        let _ = match rng.below(8) {
            0 => bulk::delete_spans(&mut txn, [(key(a.min(c)), key(a.max(c) + 1))]),
            1 => txn.delete(key(a)),
            2 => txn.get(key(c)).await.and_then(|_| txn.put(key(a), format!("{n}").into())),
            _ => {
                txn.put(key(a), format!("{n}").into()).and_then(|()| txn.put(key(c), "both".into()))
            }
        };
        if rng.below(4) == 0 {
            let _ = txn.flush(Flush::Complete).await;
            pause(&rng, 20).await;
        }
        match rng.below(5) {
            0 => txn.rollback(),
            _ => drop(txn.commit().await),
        }
        pause(&rng, 8).await;
    }
}

/// Follows a feed, resubscribing at random. Returns whether it always matched a scan at the
/// resolved timestamp.
pub(crate) async fn follow(
    cluster: &Arc<LocalCluster>,
    rng: &TestRng,
    behind: Duration,
    spans: Vec<Range<Bytes>>,
) -> bool {
    let (db, options) = (db(cluster), FeedOptions { behind });
    let span = key(0)..key(20);
    let mut state = State::new();
    let mut feed = db.subscribe_spans(spans.clone(), Timestamp::ZERO, options).with_old_values();
    let mut last = (0, Bytes::new());
    for _ in 0..40 {
        if rng.below(4) == 0 {
            feed = db.subscribe_spans(spans.clone(), feed.resolved(), options).with_old_values();
        }
        let before = feed.resolved();
        let batch = feed.next().await.expect("nothing is collected");
        for Change { key, ts, value, old } in batch.changes {
            if old.as_ref() != state.get(&key) {
                return false;
            }
            let here = (ts, key.clone());
            if here <= last || ts <= before.raw() || batch.resolved.raw() < ts {
                return false;
            }
            last = here;
            match value {
                Some(value) => drop(state.insert(key, value)),
                None if state.remove(&key).is_some() => {}
                None => return false,
            }
        }
        let mut reader =
            db.begin(TxnOptions { as_of: Some(batch.resolved), ..TxnOptions::default() });
        let rows = reader.scan(span.start.clone(), span.end.clone(), 99).await.expect("read");
        let mut found: State = rows.into_iter().map(|row| (row.key, row.value)).collect();
        found.retain(|key, _| spans.iter().any(|span| span.contains(key)));
        if found != state {
            return false;
        }
    }
    true
}

async fn run(seed: u64, mutant: Option<Mutant>) -> bool {
    let cluster = mutant.map_or_else(LocalCluster::new, LocalCluster::with_mutant);
    let rng = TestRng::new(seed);
    cluster.set_apply_delay(Duration::from_millis(rng.below(4)));
    if rng.below(2) == 0 {
        cluster.split("f");
    }
    let clients: Vec<_> = (0..4)
        .map(|n| tokio::spawn(client(cluster.clone(), TestRng::new(seed * 7 + n + 1))))
        .collect();
    let faults = tokio::spawn({
        let (cluster, rng) = (cluster.clone(), TestRng::new(seed + 1));
        async move {
            for turn in 0..5 {
                pause(&rng, 60).await;
                match turn {
                    2 => cluster.split("i"),
                    _ => cluster.change_lease(if rng.below(2) == 0 { b"c" } else { b"k" }),
                }
            }
        }
    });
    let behind = Duration::from_millis([0, 0, 30][rng.below(3) as usize]);
    let bounds: &[(u64, u64)] = if seed < 20 { &[(0, 20)] } else { &[(0, 2), (3, 6), (8, 11)] };
    let spans = bounds.iter().map(|(start, end)| key(*start)..key(*end)).collect();
    let is_right = follow(&cluster, &rng, behind, spans).await;
    faults.await.expect("no panic");
    for client in clients {
        client.await.expect("no panic");
    }
    is_right
}

#[tokio::test(start_paused = true)]
async fn feed_matches_reads() {
    // The later seeds follow several spans.
    for seed in 0..30 {
        assert!(run(seed, None).await, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn feed_that_does_not_stop_writers_misses_commits() {
    let mut missed = 0;
    for seed in 0..20 {
        missed += usize::from(!run(seed, Some(Mutant::FeedWithoutReads)).await);
    }
    assert!(missed > 1, "{missed}");
}

/// Oversized batches are split by timestamp, and an oversized commit into parts that resolve
/// together.
#[tokio::test(start_paused = true)]
async fn large_commits_come_in_parts() {
    let cluster = LocalCluster::with_splits(&["c"]);
    let db = db(&cluster);
    let value = Bytes::from(vec![b'x'; 3 << 20]);
    let span = key(0)..key(20);
    let from = cluster.env.clock.now();
    for commits in [10, 1] {
        let mut feed = db.subscribe(span.clone(), cluster.env.clock.now(), FeedOptions::default());
        for n in 0..commits {
            let mut txn = db.begin(TxnOptions::default());
            let keys = if commits == 1 { 0..10 } else { n..n + 1 };
            keys.for_each(|n| txn.put(key(n), value.clone()).expect("small enough"));
            txn.commit().await.expect("committed");
            sleep(1).await;
        }
        let (mut keys, mut batches, mut resolved) = (Vec::new(), 0, 0);
        while keys.len() < 10 {
            let before = feed.resolved();
            let batch = feed.next().await.expect("given out");
            batches += 1;
            resolved += usize::from(batch.resolved > before);
            keys.extend(batch.changes.into_iter().map(|change| change.key));
        }
        assert_eq!(keys, (0..10).map(key).collect::<Vec<_>>());
        assert!(batches > 1, "{batches}");
        assert_eq!(resolved, if commits == 1 { 1 } else { batches });
    }
    assert!(from < cluster.env.clock.now());
}

#[tokio::test(start_paused = true)]
async fn several_spans_take_one_long_poll_and_a_large_commit_comes_in_key_order() {
    let cluster = LocalCluster::new();
    let db = db(&cluster);
    let spans = vec![key(0)..key(4), key(5)..key(8), key(9)..key(12)];
    let mut feed = db.subscribe_spans(spans, cluster.env.clock.now(), FeedOptions::default());
    assert_eq!(feed.next().await.unwrap().changes, []);
    // An idle second has four polls.
    assert_eq!(cluster.sent().len(), 4);
    let mut txn = db.begin(TxnOptions::default());
    (0..12).for_each(|n| txn.put(key(n), vec![b'x'; 2 << 20].into()).unwrap());
    let (at, mut keys, mut batches) = (txn.commit().await.unwrap(), Vec::new(), 0);
    while feed.resolved() < at {
        keys.extend(feed.next().await.unwrap().changes.into_iter().map(|change| change.key));
        batches += 1;
    }
    assert_eq!(keys, [0, 1, 2, 3, 5, 6, 7, 9, 10, 11].map(key));
    assert!(batches > 1, "{batches}");
}

#[tokio::test(start_paused = true)]
async fn a_key_with_more_history_than_a_page_stays_in_order() {
    let cluster = LocalCluster::new();
    let db = Db::new(cluster.env.clone(), cluster.clone(), Config::default());
    let (from, mut written) = (cluster.env.clock.now(), Vec::new());
    for key in ["e", "b", "d", "d", "c", "d", "d", "d", "d", "e"] {
        let mut txn = db.begin(TxnOptions::default());
        txn.put(key.into(), vec![1; if key == "d" { 1 << 20 } else { 1 }].into()).unwrap();
        written.push((Bytes::from(key), txn.commit().await.unwrap().raw()));
    }
    let feed = db.subscribe("b".into().."z".into(), from, FeedOptions::default());
    let (mut history, mut read) = (History::new(feed, cluster.env.clock.now()), Vec::new());
    while let Some(page) = history.next_page().await.unwrap() {
        assert!(page.len() < 6);
        read.extend(page.into_iter().map(|change| (change.key, change.ts)));
        if let Some(resume) = history.resume_key() {
            assert_eq!(read.len(), written.iter().filter(|(key, _)| key < resume).count());
        }
    }
    written.sort();
    assert_eq!(read, written);
}

/// MVCC-CHANGES-3.
#[tokio::test(start_paused = true)]
async fn a_read_reports_the_writes_above_it() {
    let cluster = LocalCluster::new();
    let (db, clock) = (db(&cluster), &cluster.env.clock);
    let from = clock.now();
    let later_than = async |to| {
        let mut feed = db.subscribe_spans(vec![key(0)..key(2)], from, FeedOptions::default());
        assert_eq!(feed.catch_up(to).await.unwrap().changes, []);
        feed.later()
    };
    let before = clock.now();
    assert_eq!(later_than(before).await, Timestamp::ZERO);
    let mut txn = db.begin(TxnOptions::default());
    txn.put(key(0), "new".into()).unwrap();
    txn.flush(Flush::Complete).await.unwrap();
    let intent = later_than(before).await;
    assert!(before < intent);
    // Another key's reader pushes the commit above the first intent.
    sleep(50).await;
    db.begin(TxnOptions::default()).get(key(5)).await.unwrap();
    txn.put(key(5), "new".into()).unwrap();
    let commit = txn.commit().await.unwrap();
    assert!(intent < commit);
    assert_eq!(later_than(intent).await, commit);
}
