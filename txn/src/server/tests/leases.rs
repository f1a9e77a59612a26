use std::time::Duration;

use kv::api::{RangeObserver, ReadSummary};

use super::*;

/// A lease transfer waits for latch holders and blocks new requests until it is decided.
#[tokio::test(start_paused = true)]
async fn lease_transfer_drains_running_requests_and_blocks_new_ones() {
    use futures::FutureExt;
    let cluster = LocalCluster::new();
    cluster.set_apply_delay(Duration::from_millis(100));
    let mut writer = TestTxn::new(&cluster, 1);
    let mut first = Box::pin(writer.commit(&[("a", "v")]));
    assert!((&mut first).now_or_never().is_none());
    let range = cluster.range_of(b"a");
    let mut served = cluster.server().prepare_transfer(&range);
    assert!((&mut served).now_or_never().is_none());
    first.await.unwrap();
    let served = served.now_or_never().expect("nothing else is under way");
    let mut reader = TestTxn::new(&cluster, 2);
    let mut second = Box::pin(reader.get("b"));
    assert!((&mut second).now_or_never().is_none());
    drop(served);
    second.await.unwrap();
}

#[tokio::test(start_paused = true)]
#[should_panic = "undecodable read summary"]
async fn undecodable_summary_stops_the_store() {
    LocalCluster::new().take_over(b"k", ReadSummary(Bytes::from_static(b"\x09what is this")));
}

#[tokio::test(start_paused = true)]
async fn a_scan_of_the_bounds_before_a_merge_does_not_hide_intents() {
    let cluster = LocalCluster::with_splits(&["m"]);
    let mut writer = TestTxn::new(&cluster, 1);
    writer.anchor("x");
    writer.send("x", vec![put("x", "v", 1)]).await.unwrap();
    let left = Arc::new(cluster.range_of(b"a"));
    cluster.merge(b"x");
    // Evaluations that began before the merge trigger the scan.
    let server = &cluster.server().0;
    for _ in 0..crate::concurrency::CacheConfig::default().reads_unlooked {
        server.may_have_intents(&left);
    }
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert!(!server.may_have_intents(&left), "the scan has run");
    assert!(server.may_have_intents(&Arc::new(cluster.range_of(b"x"))));
}

#[tokio::test(start_paused = true)]
async fn an_evaluation_from_before_a_split_does_not_skip_the_right_sides_locks() {
    let cluster = LocalCluster::new();
    cluster.change_lease(b"a");
    let whole = cluster.range_of(b"a");
    cluster.split("m");
    TestTxn::new(&cluster, 1).get("a").await.unwrap();
    let unread = &cluster.server().0.unloaded;
    assert!(!unread.has(&cluster.range_of(b"a")));
    assert!(unread.has(&whole));
}

#[tokio::test(start_paused = true)]
async fn a_lock_holder_without_a_record_survives_a_lease_transfer_that_drops_remnants() {
    let cluster = LocalCluster::new();
    let [mut commits, mut aborts, mut outlives] = [1, 2, 3].map(|id| TestTxn::new(&cluster, id));
    for (txn, at) in [(&mut commits, "a"), (&mut aborts, "b"), (&mut outlives, "c")] {
        txn.anchor(at);
        txn.lock(at).await.unwrap();
    }
    let remnants = &cluster.server().0.remnants;
    for other in 0..2_000_u128 {
        remnants.refuse(b"busy", &other.to_be_bytes(), cluster.env.clock.now());
    }
    for _ in 0..2 {
        cluster.take_over(b"a", cluster.prepare_transfer(b"a").await);
    }
    let commit = |at: &str| vec![put(at, "v", 1), end(true, true, &[at])];
    for _delivery in 0..2 {
        commits.send("a", commit("a")).await.unwrap();
    }
    assert_eq!(cluster.count(kv::keys::Space::History), 0);
    aborts.send("b", vec![end(false, false, &[])]).await.unwrap();
    assert_eq!(kind_of(aborts.send("b", commit("b")).await), ErrorKind::Aborted);
    cluster.change_lease(b"c");
    assert_eq!(kind_of(outlives.send("c", commit("c")).await), ErrorKind::Aborted);
}
