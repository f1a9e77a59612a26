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
