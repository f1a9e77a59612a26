//! Compares every answer that used the list of recent writes with a scan, under faults.

#![expect(clippy::disallowed_methods, reason = "plays the outside world, on tokio's paused clock")]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use kv::api::{RangeEvent, RangeObserver, RangeService};
use kv::env::{Event, Observer, Rng, TaskScope};
use kv::mutant::Mutant;
use txn::api::{BatchRequest, EndTxn, Put, Request, RequestKind, TxnMeta};
use txn::concurrency::CacheConfig;
use txn::db::{Flush, TxnOptions, bulk};
use txn::feed::FeedOptions;
use txn::ingest::{Existing, IngestOptions};
use txn::observer::TxnEvent;
use txn::server::Server;
use txn_testing::{FaultTrigger, LocalCluster, ProposalFault, SendFault, TestRng, paused_time};

use crate::feed::{client, db, follow, key, pause, sleep};

/// Counts the listed answers that have changes, and those that differ from the scan.
#[derive(Default)]
struct Comparison {
    listed: AtomicUsize,
    wrong: AtomicUsize,
}

impl Observer for Comparison {
    fn observe(&self, event: Event<'_>) {
        if let Event::Upper(event) = event
            && let Some(TxnEvent::ChangesListed { listed, scanned, .. }) = event.downcast_ref()
        {
            self.listed.fetch_add(usize::from(!listed.is_empty()), Ordering::Relaxed);
            self.wrong.fetch_add(usize::from(scanned.as_ref() != Some(listed)), Ordering::Relaxed);
        }
    }
}

impl TaskScope for Comparison {
    fn spawn(&self, _: &'static str, task: BoxFuture<'static, ()>) {
        tokio::spawn(task);
    }

    fn observer(&self) -> Option<&dyn Observer> {
        Some(self)
    }
}

/// Commits a value through another server, which then passes the lease back.
fn write_elsewhere(cluster: &Arc<LocalCluster>, key: Bytes) {
    let env = cluster.env.clone();
    let ts = env.clock.now().raw();
    let other = Server::new(env, cluster.clone(), cluster.clone(), CacheConfig::default());
    let (id, anchor) = (Bytes::from([ts.to_be_bytes(); 2].concat()), key.clone());
    let txn = TxnMeta { id, anchor, min_ts: ts, read_ts: ts, write_ts: ts, ..TxnMeta::default() };
    let value = Some(ts.to_string().into());
    let put = RequestKind::Put(Put { key: key.clone(), value, sequence: 1, ..Put::default() });
    let end = RequestKind::EndTxn(EndTxn { commit: true, one_phase: true, ..EndTxn::default() });
    let requests = [put, end].map(|kind| Request { kind: Some(kind) }).into();
    let batch = BatchRequest { txn: Some(txn), requests, ..BatchRequest::default() };
    cluster.set_apply_delay(Duration::ZERO);
    // An injected outcome may fail it.
    drop(other.execute(cluster.range_of(&key).id(), Arc::new(batch)).now_or_never().unwrap());
    cluster.change_lease(&key);
}

async fn faults(cluster: Arc<LocalCluster>, rng: TestRng) {
    let db = db(&cluster);
    for _ in 0..25 {
        pause(&rng, 25).await;
        let some = key(1 + rng.below(19));
        let range = cluster.range_of(&some);
        match rng.below(10) {
            0 | 1 => db.split(some).await.unwrap(),
            2 if range.start > key(0) => cluster.merge(&some),
            3 => write_elsewhere(&cluster, key(13)),
            4 => {
                cluster.server().on_event(&RangeEvent::Installed { descriptor: range });
                cluster.change_lease(&some);
            }
            5 => cluster.next_proposal(ProposalFault::Rejected),
            // Committed intents stay until a reader resolves them.
            6 => cluster.meet(FaultTrigger {
                request: "resolve".into(),
                fate: SendFault::Late(300),
                times: 3,
            }),
            7 | 8 => {
                let mut ingester = db.ingester(IngestOptions { existing: Existing::AcceptEqual });
                let first = 14 + rng.below(4);
                (first..first + 3).for_each(|n| ingester.push(&key(n), b"loaded").unwrap());
                drop(ingester.finish().await);
            }
            _ => drop(db.clear_span(key(14)..key(20)).await),
        }
        cluster.set_apply_delay(Duration::from_millis(rng.below(4)));
    }
}

/// Returns the number of listed answers with changes, and whether all answers and feeds were right.
async fn run(seed: u64, mutant: Option<Mutant>) -> (usize, bool) {
    let comparison = Arc::new(Comparison::default());
    // The smaller lists evict writes, and drop the spans that have several intents.
    let recent_write_bytes = [1 << 20, 4_000, 1_400][seed as usize % 3];
    let run_keys = [2_048, 1][seed as usize % 2];
    let memory = CacheConfig { recent_write_bytes, run_keys, ..CacheConfig::default() };
    let cluster = LocalCluster::within((paused_time(), comparison.clone(), mutant), &[], memory);
    let rng = |stream: u64| TestRng::new(seed * 16 + stream);
    let mut tasks: Vec<_> = (0..3).map(|n| tokio::spawn(client(cluster.clone(), rng(n)))).collect();
    tasks.push(tokio::spawn(faults(cluster.clone(), rng(4))));
    // A slow reader starts below the lists that the others have renewed.
    let slow = async {
        let spans = vec![key(2)..key(9), key(10)..key(17)];
        let now = || cluster.env.clock.now();
        let mut feed = db(&cluster).subscribe_spans(spans, now(), FeedOptions::default());
        for _ in 0..12 {
            sleep(30).await;
            feed.catch_up(now()).await.unwrap();
        }
    };
    let stream = rng(5);
    let fast = follow(&cluster, &stream, Duration::ZERO, vec![key(0)..key(20)]);
    let (is_right, ()) = tokio::join!(fast, slow);
    for task in tasks {
        task.await.unwrap();
    }
    assert!(cluster.server().recent_write_bytes() <= recent_write_bytes + 4_000);
    let Comparison { listed, wrong } = &*comparison;
    let wrong = wrong.load(Ordering::Relaxed);
    // A mutant must fail the comparison itself.
    (listed.load(Ordering::Relaxed), wrong == 0 && (is_right || mutant.is_some()))
}

#[tokio::test(start_paused = true)]
async fn the_list_gives_the_answers_of_a_scan() {
    let mut listed = 0;
    for seed in 0..24 {
        let (count, is_right) = run(seed, None).await;
        assert!(is_right, "seed {seed}");
        listed += count;
    }
    assert!(listed > 300, "{listed}");
}

#[tokio::test(start_paused = true)]
async fn the_comparison_detects_an_incomplete_list() {
    'mutants: for mutant in
        [Mutant::ListOmitsIntents, Mutant::ListSurvivesLease, Mutant::ListEvictsSilently]
    {
        for seed in 0..12 {
            if !run(seed, Some(mutant)).await.1 {
                continue 'mutants;
            }
        }
        panic!("{mutant:?} was not detected");
    }
}

#[tokio::test(start_paused = true)]
async fn an_intent_from_before_the_list_is_delivered_before_it_is_resolved() {
    let cluster = LocalCluster::with_splits(&["f"]);
    let (db, now) = (db(&cluster), || cluster.env.clock.now());
    let mut txn = db.begin(TxnOptions::default());
    [1, 9].into_iter().for_each(|n| txn.put(key(n), "late".into()).unwrap());
    txn.flush(Flush::Complete).await.unwrap();
    sleep(100).await;
    let mut feed = db.subscribe(key(5)..key(20), now(), FeedOptions::default());
    for _ in 0..3 {
        assert_eq!(feed.catch_up(now()).await.unwrap().changes, []);
    }
    cluster.meet(FaultTrigger { request: "resolve".into(), fate: SendFault::Silent, times: 99 });
    let ts = txn.commit().await.unwrap();
    assert!(ts > feed.resolved());
    let changes = feed.catch_up(now().max(ts)).await.unwrap().changes;
    assert_eq!(Vec::from_iter(changes.into_iter().map(|it| (it.key, it.ts))), [(key(9), ts.raw())]);
    sleep(20_000).await;
    assert_eq!(feed.catch_up(now()).await.unwrap().changes, []);
}

/// Returns the `n`th of many keys that follow `key(1)`.
fn many(n: u32) -> Bytes {
    [&key(1)[..], &n.to_be_bytes()].concat().into()
}

#[tokio::test(start_paused = true)]
async fn idle_writers_cost_a_feed_few_reads_and_lose_no_change() {
    const WRITES: u32 = 9_000;
    let comparison = Arc::new(Comparison::default());
    let observed = LocalCluster::within(
        (paused_time(), comparison.clone(), None),
        &[],
        CacheConfig::default(),
    );
    // The comparison scans, so the reads are counted without it.
    for (cluster, counts_reads) in [(LocalCluster::new(), true), (observed, false)] {
        let (db, now) = (db(&cluster), || cluster.env.clock.now());
        let mut feed = db.subscribe(key(0)..key(20), now(), FeedOptions::default());
        let mut changes = async || {
            let (until, mut keys) = (now(), Vec::new());
            while feed.resolved() < until {
                keys.extend(
                    feed.catch_up(until).await.unwrap().changes.into_iter().map(|it| it.key),
                );
            }
            keys.sort();
            keys
        };
        // Two idle transactions take turns in one span, and leave every third key to short ones.
        let [mut kept, mut undone] = [(); 2].map(|()| db.begin(TxnOptions::default()));
        for (first, txn) in [(0, &mut kept), (1, &mut undone)] {
            let writes = (first..WRITES).step_by(3).map(|n| (many(n), Some("idle".into())));
            bulk::write_through(txn, writes).await.unwrap();
        }
        for round in 0..6 {
            if round == 2 {
                db.split(many(WRITES / 2 + 2)).await.unwrap();
                bulk::write_through(&mut kept, [(many(WRITES), Some("late".into()))])
                    .await
                    .unwrap();
            }
            let mut short = db.begin(TxnOptions::default());
            bulk::write_through(&mut short, [(many(3 * round + 2), Some("short".into()))])
                .await
                .unwrap();
            short.commit().await.unwrap();
            sleep(100).await;
            cluster.take_work();
            assert_eq!(changes().await, [many(3 * round + 2)]);
            let work = cluster.take_work();
            let reads = work.lookups + work.scanned;
            assert!(!counts_reads || round < 4 || reads < 100, "{reads} reads");
        }
        // The intents stay, so only their spans tell the feed where to look.
        cluster.meet(FaultTrigger {
            request: "resolve".into(),
            fate: SendFault::Silent,
            times: 999,
        });
        kept.commit().await.unwrap();
        assert!(changes().await == Vec::from_iter((0..=WRITES).step_by(3).map(many)));
        undone.rollback();
        sleep(20_000).await;
        assert!(changes().await.is_empty());
    }
    assert!(comparison.listed.load(Ordering::Relaxed) > 3);
    assert_eq!(comparison.wrong.load(Ordering::Relaxed), 0);
}
