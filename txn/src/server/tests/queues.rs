//! SKIP LOCKED beside other workers and their commits (SERVER-PROVISIONAL-6).

use std::sync::atomic::Ordering;
use std::time::Duration;

use kv::keys::successor;
use kv::mutant::Mutant;

use super::*;
use crate::concurrency::{DeadSpan, LatchGuard, LatchSpan, Passes, ProposedCommit, ProposedWrite};

/// Returns a queue with the jobs `k1` to `k3`.
async fn queue(mutant: Option<Mutant>) -> Arc<LocalCluster> {
    let cluster = mutant.map_or_else(LocalCluster::new, LocalCluster::with_mutant);
    for job in ["k1", "k2", "k3"] {
        seed(&cluster, job, "new").await;
    }
    cluster
}

/// Imitates a commit that is not appended yet. Its key serves as its transaction ID.
fn propose(cluster: &LocalCluster, at: &str, value: Option<&str>) -> LatchGuard {
    let latch = LatchSpan { start: key(at), end: successor(at.as_bytes()), write: true };
    let (guard, _) = cluster.server().0.latches.enter(&[latch]);
    let range = cluster.range_of(b"k").id();
    let writes =
        vec![ProposedWrite { key: key(at), value: value.map(key), range, is_locked: false }];
    guard.attach(ProposedCommit { txn_id: key(at), writes, ..ProposedCommit::default() });
    guard
}

/// Like [`propose`], for a commit that is appended and not applied.
fn append(cluster: &LocalCluster, at: &str, value: Option<&str>) -> LatchGuard {
    let guard = propose(cluster, at, value);
    guard.publish();
    guard
}

/// Locks the first free job with one request. Returns `None` if that waits.
async fn take(cluster: &Arc<LocalCluster>, id: u8) -> Option<Bytes> {
    let mut txn = TestTxn::new(cluster, id);
    txn.anchor("k");
    txn.meta.began = txn.meta.min_ts;
    let mode = Some(LockMode { policy: WaitPolicy::Skip as i32, ..LockMode::default() });
    let scan = Scan { span: span("k", "l"), limit: 1, lock: true, mode, reverse: false };
    let found = cluster.env.clock.timeout(Duration::from_millis(1), txn.scan_as(scan)).await?;
    Some(found.expect("no conflict").rows().remove(0).key)
}

#[tokio::test(start_paused = true)]
async fn a_worker_passes_locks_and_commits_in_one_request() {
    for (mutant, job) in [(None, "k3"), (Some(Mutant::CommittingRowUnskipped), "k2")] {
        let cluster = queue(mutant).await;
        assert_eq!(take(&cluster, 1).await, Some(key("k1")));
        let _commits = [append(&cluster, "k2", None), append(&cluster, "k4", Some("new"))];
        assert_eq!(take(&cluster, 2).await, Some(key(job)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_does_not_wait_for_commits_that_a_window_holds() {
    let cluster = queue(None).await;
    let commits = [propose(&cluster, "k1", None), propose(&cluster, "k4", Some("new"))];
    assert_eq!(take(&cluster, 1).await, Some(key("k2")));
    assert_eq!(cluster.blocked.load(Ordering::Relaxed), 0);
    // Both proposals fail.
    drop(commits);
    assert_eq!(take(&cluster, 2).await, Some(key("k1")));
}

#[tokio::test(start_paused = true)]
async fn a_wait_for_an_evaluation_closes_no_window() {
    let cluster = queue(None).await;
    let (latches, row) = (&cluster.server().0.latches, [LatchSpan::key(key("k1"), true)]);
    let lock = latches.try_enter(&row, Passes::Nothing).expect("the row is free");
    let (commit, _wait) = latches.enter_passing(&row, Passes::All);
    let evaluate = async {
        tokio::task::yield_now().await;
        drop(lock);
        let range = cluster.range_of(b"k").id();
        let writes = vec![ProposedWrite { key: key("k1"), value: None, range, is_locked: false }];
        commit.attach(ProposedCommit { txn_id: key("k1"), writes, ..ProposedCommit::default() });
    };
    assert_eq!(futures::future::join(take(&cluster, 1), evaluate).await.0, Some(key("k2")));
    assert_eq!(cluster.blocked.load(Ordering::Relaxed), 0);
}

/// A large commit cannot be passed, so a blocked request closes its window (GATHERING-4).
#[tokio::test(start_paused = true)]
async fn a_worker_tells_the_store_when_it_waits_for_a_latch_or_a_lock() {
    let cluster = queue(None).await;
    let blocked = || cluster.blocked.load(Ordering::Relaxed);
    let _appended = append(&cluster, "k4", Some("new"));
    assert_eq!((take(&cluster, 1).await, blocked()), (Some(key("k1")), 0));
    let gathered = cluster.server().0.latches.enter(&[LatchSpan::key(key("k2"), true)]);
    assert_eq!((take(&cluster, 2).await, blocked()), (None, 1));
    drop(gathered);
    let mut txn = TestTxn::new(&cluster, 3);
    txn.anchor("k");
    let mode = Some(LockMode::default());
    let scan = Scan { span: span("k", "k2"), limit: 1, lock: true, mode, reverse: false };
    let found = cluster.env.clock.timeout(Duration::from_millis(1), txn.scan_as(scan)).await;
    assert_eq!((found.is_none(), blocked()), (true, 2));
}

#[tokio::test(start_paused = true)]
async fn a_worker_waits_only_for_an_acknowledged_row_of_its_page() {
    let cases = [
        ("k0", Some("new"), None),
        ("k1", Some("again"), None),
        ("k1", None, Some("k2")),
        ("k4", Some("new"), Some("k1")),
    ];
    for (at, value, job) in cases {
        let cluster = queue(None).await;
        let _commit = append(&cluster, at, value);
        cluster.server().0.ended.add(at.as_bytes());
        assert_eq!(take(&cluster, 1).await, job.map(key), "{at} {value:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_passed_insertion_stays_out_of_the_dead_spans() {
    let cluster = queue(None).await;
    let mut worker = TestTxn::new(&cluster, 1);
    worker.anchor("k1");
    let delete = RequestKind::Put(Put { key: key("k1"), value: None, sequence: 1, lock: None });
    worker.send("k1", vec![delete, end(true, true, &[])]).await.unwrap();
    let (dead, now) = (&cluster.server().0.dead, cluster.env.clock.now());
    dead.add(DeadSpan { start: key("k"), end: key("k0"), ts: now }, now);
    let _commit = append(&cluster, "k05", Some("new"));
    assert_eq!(take(&cluster, 2).await, Some(key("k2")));
    let expected = [(key("k"), key("k05")), (key("k05\0"), key("k1\0"))];
    assert_eq!(dead.within((b"k", b"l"), Timestamp::MAX), expected);
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_waits_for_one_row_waits_for_no_other_commit() {
    let cluster = queue(None).await;
    let (acknowledged, _in_flight) =
        (append(&cluster, "k1", Some("again")), append(&cluster, "k4", Some("new")));
    cluster.server().0.ended.add(b"k1");
    let apply = async {
        tokio::task::yield_now().await;
        drop(acknowledged);
    };
    assert_eq!(futures::future::join(take(&cluster, 1), apply).await.0, Some(key("k1")));
}

#[tokio::test(start_paused = true)]
async fn a_worker_pushes_a_holder_only_if_it_may_have_ended() {
    let cluster = queue(None).await;
    assert_eq!(take(&cluster, 1).await, Some(key("k1")));
    let sent = cluster.sent().len();
    assert_eq!(take(&cluster, 2).await, Some(key("k2")));
    let mut requests = cluster.sent().into_iter().skip(sent).flat_map(|batch| batch.requests);
    assert!(!requests.any(|it| matches!(it.kind, Some(RequestKind::PushTxn(_)))));
    cluster.env.clock.sleep(2 * TXN_EXPIRY).await;
    assert_eq!(take(&cluster, 3).await, Some(key("k1")));
}
