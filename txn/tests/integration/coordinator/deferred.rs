//! Deferred cleanup: it saves entries, ends in time and delays no other transaction.

use std::sync::Arc;
use std::time::Duration;

use kv::api::Ranges;
use kv::env::Env;
use kv::keys::Space;
use kv::mutant::Mutant;
use tokio::time::{Instant, sleep};
use txn::api::{BatchRequest, Request, RequestKind};
use txn::concurrency::CacheConfig;
use txn::db::{Access, Config, Db, RowLock, TxnOptions, WaitPolicy};
use txn::feed::FeedOptions;
use txn_testing::{
    CrashableScope, FaultTrigger, LocalCluster, ProposalFault, SendFault, paused_time,
};

use super::end_to_end::{bytes, db, get, number};

pub(super) const MOMENT: Duration = Duration::from_millis(1);

async fn set(db: &Db, keys: &[&str]) {
    let mut txn = db.begin(TxnOptions::default());
    for key in keys {
        txn.put(key.as_bytes().to_vec().into(), bytes(1)).expect("small");
    }
    txn.commit().await.expect("committed");
    sleep(MOMENT).await;
}

/// Makes both ranges busy.
pub(super) async fn warm_up(db: &Db) {
    set(db, &["b"]).await;
    set(db, &["y"]).await;
}

pub(super) fn leftovers(cluster: &LocalCluster) -> usize {
    cluster.count(Space::Lock) + cluster.count(Space::RangeLocal)
}

/// Returns two ranges with the deferred cleanup of a transaction that wrote `a` and `z`.
async fn deferred(cluster: Arc<LocalCluster>) -> (Arc<LocalCluster>, Db) {
    let db = db(&cluster);
    warm_up(&db).await;
    set(&db, &["a", "z"]).await;
    assert_eq!(cluster.count(Space::RangeLocal), 1);
    (cluster, db)
}

#[tokio::test(start_paused = true)]
async fn a_commit_costs_one_entry_for_each_busy_range() {
    let cluster = LocalCluster::with_splits(&["m"]);
    let (db, entries) = (db(&cluster), || cluster.held()[0].applied_index);
    set(&db, &["a", "z"]).await;
    assert_eq!((entries(), leftovers(&cluster)), (5, 0), "idle ranges defer nothing");
    for n in 0..50 {
        set(&db, &[&format!("a{n}"), &format!("z{n}")]).await;
    }
    assert_eq!(entries(), 5 + 2 * 50);
    sleep(Duration::from_millis(350)).await;
    assert_eq!((leftovers(&cluster), cluster.count(Space::Data)), (0, 2 + 2 * 50));
}

#[tokio::test(start_paused = true)]
async fn held_answers_delay_only_the_deletion_of_the_record() {
    let cleanup_answer_period = Duration::from_millis(30);
    let memory = CacheConfig { cleanup_answer_period, ..CacheConfig::default() };
    let cluster = LocalCluster::within(
        (paused_time(), LocalCluster::new().env.tasks.clone(), None),
        &["m"],
        memory,
    );
    let (cluster, db) = deferred(cluster).await;
    for carrier in ["c", "x", "d"] {
        set(&db, &[carrier]).await;
    }
    assert_eq!((cluster.count(Space::Lock), leftovers(&cluster)), (0, 1));
    sleep(2 * cleanup_answer_period).await;
    set(&db, &["e"]).await;
    assert_eq!(leftovers(&cluster), 0);
}

#[tokio::test(start_paused = true)]
async fn a_range_with_few_writes_defers_only_the_deletion_of_records() {
    let cluster = LocalCluster::with_splits(&["m"]);
    let (db, entries) = (db(&cluster), || cluster.held()[0].applied_index);
    for n in 0..20 {
        sleep(Duration::from_millis(600)).await;
        set(&db, &[&format!("a{n}"), &format!("z{n}")]).await;
        assert_eq!(cluster.count(Space::Lock), 0);
    }
    assert_eq!((entries(), leftovers(&cluster)), (5 + 4 * 19, 1));
    sleep(Duration::from_secs(2)).await;
    assert_eq!(leftovers(&cluster), 0);
}

#[tokio::test(start_paused = true)]
async fn a_commit_costs_one_entry_for_each_steady_range() {
    let cluster = LocalCluster::with_splits(&["m"]);
    let (db, entries) = (db(&cluster), || cluster.held()[0].applied_index);
    let mut before = 0;
    for n in 0..30 {
        if n == 10 {
            before = entries();
        }
        sleep(Duration::from_millis(300)).await;
        set(&db, &[&format!("a{n}"), &format!("z{n}")]).await;
    }
    assert_eq!(entries() - before, 2 * 20);
    let began = Instant::now();
    assert_eq!((get(&db, "z28").await, began.elapsed()), (1, Duration::ZERO));
    sleep(Duration::from_secs(3)).await;
    assert_eq!((leftovers(&cluster), cluster.count(Space::Data)), (0, 2 * 30));
}

/// The second node knows nothing of the record, so its waiter must push at once.
#[tokio::test(start_paused = true)]
async fn no_request_waits_for_deferred_cleanup() {
    for key in ["a", "z"] {
        // With a carrier, the record is committed and only the resolution of `z` is deferred.
        for (locks, has_carrier) in [(false, false), (true, false), (false, true), (true, true)] {
            let (_, db) = deferred(LocalCluster::pair("m")).await;
            if has_carrier {
                set(&db, &["c"]).await;
            }
            let (began, mut txn) = (Instant::now(), db.begin(TxnOptions::default()));
            let found = match locks {
                true => txn.read(key.into(), Access::FOR_UPDATE).await,
                false => txn.get(key.into()).await,
            };
            assert_eq!(number(found.expect("read")), 1);
            assert_eq!(began.elapsed(), Duration::ZERO, "{key}, {locks}, {has_carrier}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_leaves_the_resolution_of_other_ranges_deferred() {
    let (cluster, db) = deferred(LocalCluster::with_splits(&["m"])).await;
    assert_eq!(get(&db, "a").await, 1);
    sleep(MOMENT).await;
    assert_eq!(cluster.count(Space::Lock), 1);
}

#[tokio::test(start_paused = true)]
async fn a_pushed_commit_defers_its_resolutions() {
    let cluster = LocalCluster::with_splits(&["m"]);
    let db = db(&cluster);
    warm_up(&db).await;
    let mut txn = db.begin(TxnOptions::default());
    for key in ["a", "z"] {
        txn.put(key.into(), bytes(1)).expect("small");
    }
    let first_ts = txn.read_ts();
    assert_eq!(get(&db, "z").await, 0);
    assert!(txn.commit().await.expect("committed") > first_ts);
    sleep(MOMENT).await;
    assert_eq!(cluster.count(Space::Lock), 1);
    sleep(Duration::from_millis(250)).await;
    assert_eq!((leftovers(&cluster), get(&db, "z").await), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn a_scan_waits_one_round_for_all_deferred_records() {
    let anchors = ["a", "c", "e", "g"];
    let cluster = LocalCluster::with_splits(&["c", "e", "g", "m"]);
    let db = db(&cluster);
    set(&db, &["y"]).await;
    for anchor in anchors {
        set(&db, &[&format!("{anchor}0")]).await;
        set(&db, &[anchor, &format!("z{anchor}")]).await;
    }
    assert_eq!(cluster.count(Space::Lock), 2 * anchors.len());
    let round = 5 * MOMENT;
    cluster.set_apply_delay(round);
    let (began, mut txn) = (Instant::now(), db.begin(TxnOptions::default()));
    let rows = txn.scan("z".into(), "zz".into(), 100).await.expect("read");
    assert_eq!(rows.len(), anchors.len());
    assert!(began.elapsed() <= 2 * round, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_queued_waiter_prevents_the_deferral() {
    let db = db(&LocalCluster::pair("m"));
    warm_up(&db).await;
    let mut holder = db.begin(TxnOptions::default());
    for key in ["a", "z"] {
        holder.read(key.into(), Access::FOR_UPDATE).await.expect("free");
        holder.put(key.into(), bytes(1)).expect("small");
    }
    let mut waiter = db.begin(TxnOptions::default());
    let waiter = tokio::spawn(async move { waiter.read("z".into(), Access::FOR_UPDATE).await });
    sleep(MOMENT).await;
    let began = Instant::now();
    holder.commit().await.expect("committed");
    assert_eq!(waiter.await.expect("no panic"), Ok(Some(bytes(1))));
    assert_eq!(began.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_waiting_feed_prevents_the_deferral() {
    let cluster = LocalCluster::with_splits(&["m"]);
    let db = db(&cluster);
    warm_up(&db).await;
    let mut feed =
        db.subscribe("z".into().."zz".into(), cluster.env.clock.now(), FeedOptions::default());
    let changed =
        tokio::spawn(async move { while feed.next().await.expect("read").changes.is_empty() {} });
    sleep(5 * MOMENT).await;
    let began = Instant::now();
    set(&db, &["a", "z"]).await;
    changed.await.expect("no panic");
    assert!(began.elapsed() < 20 * MOMENT, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_deferred_record_is_committed_although_its_gateway_dies() {
    let cluster = LocalCluster::with_splits(&["m"]);
    let scope = Arc::new(CrashableScope::default());
    let env = Env { tasks: scope.clone(), ..cluster.env.clone() };
    let gateway = Db::new(env, cluster.clone(), Config::default());
    warm_up(&gateway).await;
    set(&gateway, &["a", "z"]).await;
    assert_eq!(cluster.count(Space::Lock), 2);
    scope.crash();
    sleep(MOMENT).await;
    let began = Instant::now();
    assert_eq!(get(&db(&cluster), "z").await, 1);
    assert_eq!(began.elapsed(), Duration::ZERO);
}

/// An early answer would let the gateway delete the record of an unresolved intent.
#[tokio::test(start_paused = true)]
async fn a_request_runs_alone_if_its_carrier_fails() {
    for mutant in [None, Some(Mutant::CarriedAnsweredEarly)] {
        let cluster = mutant.map_or_else(LocalCluster::new, LocalCluster::with_mutant);
        cluster.split("m");
        let (cluster, db) = deferred(cluster).await;
        set(&db, &["c"]).await;
        cluster.next_proposal(ProposalFault::Rejected);
        let mut txn = db.begin(TxnOptions::default());
        txn.put("x".into(), bytes(1)).expect("small");
        assert!(txn.commit().await.is_err());
        sleep(Duration::from_secs(1)).await;
        let mut requests = cluster.sent().into_iter().flat_map(|batch| batch.requests);
        assert!(requests.any(|one| matches!(one.kind, Some(RequestKind::CollectTxn(_)))));
        assert_eq!(cluster.count(Space::Lock), usize::from(mutant.is_some()));
    }
}

#[tokio::test(start_paused = true)]
async fn deferred_cleanup_follows_a_split_and_a_lease_change() {
    for splits in [false, true] {
        let (cluster, db) = deferred(LocalCluster::with_splits(&["m"])).await;
        set(&db, &["c"]).await;
        match splits {
            true => cluster.split("yy"),
            false => cluster.change_lease(b"z"),
        }
        set(&db, &["x"]).await;
        // The gateway pauses before it follows a split.
        sleep(5 * MOMENT).await;
        assert_eq!(cluster.count(Space::Lock), 0);
        assert_eq!(get(&db, "z").await, 1);
    }
}

/// A gateway may not know the new leaseholder yet, whose waiters could not end the delay.
#[tokio::test(start_paused = true)]
async fn a_former_leaseholder_refuses_cleanup_at_once() {
    let (cluster, _db) = deferred(LocalCluster::with_splits(&["m"])).await;
    let is_cleanup = |one: &Request| matches!(one.kind, Some(RequestKind::Recover(_)));
    let is_deferred = |it: &BatchRequest| it.may_defer && it.requests.iter().any(is_cleanup);
    let cleanup = cluster.sent().into_iter().find(is_deferred).expect("sent");
    cluster.lose_lease(b"a");
    let began = Instant::now();
    assert!(cluster.try_send(b"a", cleanup).await.is_err());
    assert_eq!(began.elapsed(), Duration::ZERO);
}

/// The gateway deletes the record once a carried resolution is answered.
#[tokio::test(start_paused = true)]
async fn a_carried_resolution_is_part_of_its_carrier() {
    for mutant in [None, Some(Mutant::CarriedChangesDropped)] {
        let cluster = mutant.map_or_else(LocalCluster::new, LocalCluster::with_mutant);
        cluster.split("m");
        let (cluster, db) = deferred(cluster).await;
        // These carry the record with the resolution of `a`, and then the resolution of `z`.
        set(&db, &["c"]).await;
        set(&db, &["x"]).await;
        assert_eq!(cluster.count(Space::Lock), if mutant.is_none() { 0 } else { 2 });
    }
}

#[tokio::test(start_paused = true)]
async fn skip_locked_finds_a_committed_row_although_its_push_meets_a_split() {
    let (cluster, db) = deferred(LocalCluster::with_splits(&["m"])).await;
    let fate = SendFault::Cut("a".into());
    cluster.meet(FaultTrigger { request: "other".into(), fate, times: 1 });
    let lock = RowLock { policy: WaitPolicy::Skip, ..RowLock::UPDATE };
    let mut txn = db.begin(TxnOptions::default());
    assert_eq!(txn.read("z".into(), Access::Lock(lock)).await, Ok(Some(bytes(1))));
}
