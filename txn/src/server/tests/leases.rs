use std::time::Duration;

use kv::seam::{RangeObserver, ReadSummary};

use super::*;

/// Whoever is being served has latches; whoever comes waits, until it is known who serves.
#[tokio::test(start_paused = true)]
async fn a_hand_over_waits_for_what_is_under_way_and_keeps_off_what_comes() {
    use futures::FutureExt;
    let cluster = LocalCluster::new();
    cluster.set_apply_delay(Duration::from_millis(100));
    let mut writer = Txn::new(&cluster, 1);
    let mut first = Box::pin(writer.commit(&[("a", "v")]));
    assert!((&mut first).now_or_never().is_none());
    let range = cluster.range_of(b"a");
    let mut served = cluster.server().hand_over(&range);
    assert!((&mut served).now_or_never().is_none());
    first.await.unwrap();
    let served = served.now_or_never().expect("nothing else is under way");
    let mut reader = Txn::new(&cluster, 2);
    let mut second = Box::pin(reader.get("b"));
    assert!((&mut second).now_or_never().is_none());
    drop(served);
    second.await.unwrap();
}

#[tokio::test(start_paused = true)]
#[should_panic = "undecodable read summary"]
async fn a_summary_that_nobody_understands_stops_the_store() {
    LocalCluster::new().take_over(b"k", ReadSummary(Bytes::from_static(b"\x09what is this")));
}

#[tokio::test(start_paused = true)]
async fn a_scan_of_the_bounds_before_a_merge_does_not_hide_intents() {
    let cluster = LocalCluster::with_splits(&["m"]);
    let mut writer = Txn::new(&cluster, 1);
    writer.anchor("x");
    writer.send("x", vec![put("x", "v", 1)]).await.unwrap();
    let left = Arc::new(cluster.range_of(b"a"));
    cluster.merge(b"x");
    // Evaluations that began before the merge trigger the scan.
    let server = &cluster.server().0;
    for _ in 0..crate::concurrency::Memory::default().reads_unlooked {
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
    Txn::new(&cluster, 1).get("a").await.unwrap();
    let unread = &cluster.server().0.unread;
    assert!(!unread.has(&cluster.range_of(b"a")));
    assert!(unread.has(&whole));
}
