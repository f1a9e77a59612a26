//! Lock handoff: the next writer of a key reads and resolves a committed intent.

use std::sync::Arc;
use std::time::Duration;

use kv::api::Ranges;
use kv::clock::Timestamp;
use kv::engine::Engine;
use kv::keys::Space;
use kv::mutant::Mutant;
use kv::range::descriptor::RangeDescriptor;
use kv::range::size::SizeScan;
use tokio::time::{Instant, sleep};
use txn::api::{LockStrength, TXN_EXPIRY, WaitPolicy};
use txn::db::{Access, Db, RowLock, Txn, TxnOptions};
use txn::feed::FeedOptions;
use txn_testing::{FaultTrigger, LocalCluster, SendFault};

use super::deferred::{MOMENT, leftovers, warm_up};
use super::end_to_end::{bytes, db, get, number};

async fn increment(txn: &mut Txn, key: &'static str) {
    let value = number(txn.read(key.into(), Access::FOR_UPDATE).await.expect("locked"));
    txn.put(key.into(), bytes(value + 1)).expect("small");
}

/// Lets a transaction that increments `keys` wait for one that sets `a` and `z` to 1. Returns it
/// before its commit, and the other's commit timestamp.
async fn successor(cluster: &Arc<LocalCluster>, keys: &[&'static str]) -> (Db, Txn, Timestamp) {
    cluster.split("m");
    let db = db(cluster);
    // The range must be busy even before the first transaction writes.
    for _ in 0..2 {
        warm_up(&db).await;
    }
    let (mut holder, mut next) = (db.begin(TxnOptions::default()), db.begin(TxnOptions::default()));
    for key in ["a", "z"] {
        increment(&mut holder, key).await;
    }
    let wait = async {
        for key in keys {
            increment(&mut next, key).await;
        }
    };
    let commit = async {
        sleep(MOMENT).await;
        holder.commit().await.expect("committed")
    };
    let ((), first_ts) = tokio::join!(wait, commit);
    assert_eq!(cluster.count(Space::Lock), 1, "the intent on z is not resolved");
    (db, next, first_ts)
}

/// The cluster keeps one size for all its ranges.
fn assert_exact_size(cluster: &LocalCluster) {
    let all = RangeDescriptor { start: "a".into(), end: "zz".into(), ..RangeDescriptor::default() };
    let mut scan = SizeScan::new(cluster.engine.snapshot(), &all, 1 << 20);
    while scan.slice(100).expect("memory does not fail") {}
    assert_eq!(cluster.held()[0].size, scan.size());
}

/// The successor commits in one phase, or with intents.
#[tokio::test(start_paused = true)]
async fn the_next_write_commits_the_intent_in_its_own_entry() {
    let (one, two) = (&["z"][..], &["c", "z"][..]);
    for (keys, mutant) in [(one, None), (two, None), (two, Some(Mutant::HandoffDropsWrite))] {
        let cluster = mutant.map_or_else(LocalCluster::new, LocalCluster::with_mutant);
        let (db, mut next, first_ts) = successor(&cluster, keys).await;
        let before = cluster.held()[0].applied_index;
        next.commit().await.expect("committed");
        assert_eq!(cluster.held()[0].applied_index - before, keys.len() as u64);
        sleep(Duration::from_secs(3)).await;
        if mutant.is_none() {
            assert_exact_size(&cluster);
        }
        assert_eq!((get(&db, "z").await, leftovers(&cluster)), (2, 0));
        let mut past = db.begin(TxnOptions { as_of: Some(first_ts), ..TxnOptions::default() });
        let first = number(past.get("z".into()).await.expect("read"));
        assert_eq!(first, i64::from(mutant.is_none()), "{keys:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_intent_survives_a_successor_that_rolls_back() {
    let cluster = LocalCluster::new();
    let (db, mut next, _) = successor(&cluster, &["z"]).await;
    assert_eq!(get(&db, "z").await, 1);
    next.rollback();
    next.released().await;
    // A shared lock takes no handoff, so it resolves the intent.
    let share =
        RowLock { strength: LockStrength::Share, policy: WaitPolicy::Block, ..RowLock::UPDATE };
    let mut reader = db.begin(TxnOptions::default());
    assert_eq!(number(reader.read("z".into(), Access::Lock(share)).await.expect("locked")), 1);
    assert_eq!(cluster.count(Space::Lock), 0);
}

#[tokio::test(start_paused = true)]
async fn a_successor_excludes_other_writers() {
    let cluster = LocalCluster::new();
    let (db, mut next, _) = successor(&cluster, &["z"]).await;
    let third = async {
        let mut txn = db.begin(TxnOptions::default());
        increment(&mut txn, "z").await;
        txn.commit().await.expect("committed");
    };
    let commit = async {
        sleep(MOMENT).await;
        next.commit().await.expect("committed");
    };
    tokio::join!(third, commit);
    assert_eq!(get(&db, "z").await, 3);
}

#[tokio::test(start_paused = true)]
async fn a_feed_reports_both_versions_of_one_entry() {
    for (mutant, last) in [(None, 2), (Some(Mutant::HandoffReadsStale), 1)] {
        let cluster = mutant.map_or_else(LocalCluster::new, LocalCluster::with_mutant);
        let start = cluster.env.clock.now();
        let (db, mut next, _) = successor(&cluster, &["z"]).await;
        next.commit().await.expect("committed");
        let mut feed = db.subscribe("z".into().."zz".into(), start, FeedOptions::default());
        let mut values = Vec::new();
        for _ in 0..10 {
            let changes = feed.next().await.expect("read").changes;
            values.extend(changes.into_iter().map(|change| number(change.value)));
        }
        values.sort_unstable();
        assert_eq!(values, [1, last]);
    }
}

/// The gateway of the first transaction never commits its record, so a recovery must.
#[tokio::test(start_paused = true)]
async fn a_successor_waits_for_the_record_of_a_staged_commit() {
    let cluster = LocalCluster::new();
    cluster.meet(FaultTrigger { request: "recover".into(), fate: SendFault::Silent, times: 1 });
    cluster.split("m");
    let db = db(&cluster);
    for _ in 0..2 {
        warm_up(&db).await;
    }
    let (mut first, mut next) = (db.begin(TxnOptions::default()), db.begin(TxnOptions::default()));
    for key in ["a", "z"] {
        increment(&mut first, key).await;
    }
    let began = Instant::now();
    let commit = async {
        sleep(MOMENT).await;
        first.commit().await.expect("committed");
    };
    tokio::join!(increment(&mut next, "z"), commit);
    assert!(began.elapsed() >= TXN_EXPIRY, "it awaits the recovery");
    next.commit().await.expect("committed");
    assert_eq!((get(&db, "a").await, get(&db, "z").await), (1, 2));
}
