//! Counts per transaction and node, as the cluster grows.

use std::time::Duration;

use jepsen_style_tests::sim::scale::{Bench, Operation};

use kv::ids::NodeId;
use tokio::time::Instant;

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

#[tokio::test(start_paused = true)]
async fn a_remote_row_takes_one_call_and_tpcb_five_entries() {
    in_the_world(async {
        let bench = Bench::start(3).await.unwrap();
        for operation in [Operation::PointRead, Operation::Update] {
            let start = Instant::now();
            let report = bench.run(operation, 200, Duration::ZERO).await.unwrap();
            let background = bench.idle(start.elapsed()).await.total(|node| node.calls);
            // Two of three gateways are remote from any key.
            let remote = report.transactions as f64 * 2.0 / 3.0;
            let calls = (report.total(|node| node.calls) - background) / remote;
            assert_eq!(calls.round(), 1.0, "{operation:?}: {calls}");
        }
        let report = bench.run(Operation::Tpcb, 50, Duration::ZERO).await.unwrap();
        assert!(report.busiest(|node| node.entries) <= 5.0 * 150.0, "{report:?}");
        bench.cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_busiest_node_does_less_per_transaction_in_a_larger_cluster() {
    use Operation::{PointRead, SerialInsert, Tpcb, Update};
    in_the_world(async {
        let mut smaller = [f64::INFINITY; 4];
        for size in [3, 12, 48] {
            let bench = Bench::start(size).await.unwrap();
            let loads = [(PointRead, 400), (Update, 100), (Tpcb, 30), (SerialInsert, 100)];
            for ((operation, each), before) in loads.into_iter().zip(&mut smaller) {
                let report = bench.run(operation, each, Duration::ZERO).await.unwrap();
                let cost = report.busiest(|node| node.messages) / report.transactions as f64;
                assert!(cost * 2.5 <= *before, "{operation:?}, {size}: {cost} after {before}");
                assert!(report.system_share() < 0.02, "{operation:?}, {size}: {report:?}");
                *before = cost;
            }
            bench.cluster.stop().await;
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn load_is_even_a_minute_after_it_starts_and_after_a_node_joins() {
    in_the_world(async {
        let (late, period) = (NodeId(6), Duration::from_millis(20));
        let bench = Bench::start_without(6, Some(late)).await.unwrap();
        for size in [5, 6] {
            bench.run(Operation::PointRead, 3_000, period).await.unwrap();
            let mut report = bench.run(Operation::PointRead, 1_000, Duration::ZERO).await.unwrap();
            report.nodes.truncate(size);
            assert!(report.imbalance(|node| node.requests) <= 1.2, "{report:?}");
            assert!(report.imbalance(|node| node.leases) <= 1.2, "{report:?}");
            bench.cluster.restart(late);
        }
        bench.cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_idle_nodes_traffic_does_not_grow_with_the_cluster() {
    in_the_world(async {
        let mut messages = Vec::new();
        for size in [50, 100] {
            let bench = Bench::start(size).await.unwrap();
            let report = bench.idle(Duration::from_secs(4)).await;
            messages.push(report.total(|node| node.messages) / size as f64);
            bench.cluster.stop().await;
        }
        assert!(messages[0] > 0.0 && messages[1] <= 1.3 * messages[0], "{messages:?}");
    })
    .await;
}
