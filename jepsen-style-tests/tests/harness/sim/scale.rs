//! Counts per transaction and node, as the cluster grows.

use std::time::Duration;

use jepsen_style_tests::sim::scale::{Bench, Operation};

use super::in_the_world;

#[tokio::test(start_paused = true)]
async fn tpcb_on_one_node_takes_one_sync_and_no_message() {
    in_the_world(async {
        let bench = Bench::start(1).await.unwrap();
        let report = bench.run(Operation::Tpcb, 100, Duration::ZERO).await.unwrap();
        assert_eq!(report.total(|node| node.messages), 0.0);
        assert!((100.0..110.0).contains(&report.total(|node| node.syncs)), "{report:?}");
        bench.cluster.stop().await;
    })
    .await;
}
