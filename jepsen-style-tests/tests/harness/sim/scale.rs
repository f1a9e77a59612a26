//! Counts per transaction and node, as the cluster grows.

use std::time::Duration;

use jepsen_style_tests::sim::scale::Operation::{PointRead, SerialInsert, Tpcb, Update};
use jepsen_style_tests::sim::scale::{Bench, Layout, Load, Operation};
use kv::ids::NodeId;
use kv::mutant::Mutant;
use tokio::time::sleep;

use super::in_the_world;

const SESSIONS: u32 = 8;

#[tokio::test(start_paused = true)]
async fn tpcb_on_one_node_takes_one_sync_and_no_intents() {
    in_the_world(async {
        let bench = Bench::start(Layout { ranges: 4, ..Layout::even(1) }, &[Tpcb]).await.unwrap();
        // An intent lasts for at least one sync, which takes a millisecond.
        let watch = async {
            while !bench.has_intents() {
                sleep(Duration::from_millis(1)).await;
            }
        };
        let report = tokio::select! {
            biased;
            () = watch => panic!("a transaction wrote an intent"),
            report = bench.run(Load::busy(Tpcb, 1, 50)) => report.unwrap(),
        };
        // The node may also renew a lease or a claim.
        assert!((50..=52).contains(&report.nodes[0].syncs), "{report:?}");
        bench.cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn tpcb_on_three_nodes_takes_five_entries() {
    in_the_world(async {
        let bench = Bench::start(Layout::even(3), &[Tpcb]).await.unwrap();
        for sessions in [SESSIONS, 2 * SESSIONS] {
            let report = bench.run(Load::busy(Tpcb, sessions, 10)).await.unwrap();
            let entries = report.busiest(|node| node.entries) / report.transactions as f64;
            assert!(entries <= 5.0, "{sessions} sessions, {entries} entries: {report:?}");
        }
        bench.cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_remote_row_takes_one_call() {
    in_the_world(async {
        let bench = Bench::start(Layout::even(3), &[Update]).await.unwrap();
        for operation in [PointRead, Update] {
            let mut calls = bench.calls_by_gateway(operation).await.unwrap();
            calls.sort_unstable();
            assert_eq!(calls, [0, 1, 1], "{operation:?} at the leaseholder and the two others");
        }
        bench.cluster.stop().await;
    })
    .await;
}

/// Returns the requests per node and second to the system ranges, under a light load.
async fn system_rate(bench: &Bench, operation: Operation) -> f64 {
    let load = Load { period: Duration::from_millis(500), ..Load::busy(operation, 1, 30) };
    let report = bench.run(load).await.unwrap();
    report.system_requests.values().sum::<u64>() as f64 / report.nodes.len() as f64 / 15.0
}

#[tokio::test(start_paused = true)]
async fn a_schema_change_calls_the_nodes_that_seldom_poll() {
    in_the_world(async {
        for mutant in [None, Some(Mutant::LockNotAnnounced)] {
            let layout = Layout { mutant, ..Layout::even(3) };
            let bench = Bench::start(layout, &[PointRead]).await.unwrap();
            // A poll every 150 ms would add 6.7.
            let rate = system_rate(&bench, PointRead).await;
            assert!(rate < 5.0, "{rate}");
            let mut slowest = Duration::ZERO;
            for column in 0..3 {
                bench.run(Load::busy(PointRead, 1, 1)).await.unwrap();
                let change = format!("ALTER TABLE accounts ADD c{column} int");
                slowest = slowest.max(bench.time(&change).await.unwrap());
            }
            assert_eq!(slowest < Duration::from_millis(300), mutant.is_none(), "{slowest:?}");
            bench.cluster.stop().await;
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn delegates_renew_schema_leases_in_few_entries() {
    in_the_world(async {
        let mut entries = Vec::new();
        for fan_out in [None, Some(8)] {
            let layout = Layout { ranges: 1, fan_out, ..Layout::even(9) };
            let bench = Bench::start(layout, &[PointRead]).await.unwrap();
            let load = Load { period: Duration::from_secs(1), ..Load::busy(PointRead, 1, 20) };
            entries.push(bench.run(load).await.unwrap().total(|node| node.entries));
            bench.cluster.stop().await;
        }
        assert!(entries[1] < 0.75 * entries[0], "{entries:?}");
    })
    .await;
}

/// Checks the busiest node's messages per transaction, and the share of the system ranges.
async fn assert_scales(operation: Operation, sizes: [u64; 2]) {
    // The load must outlast its cleanup, during which only the system ranges get requests.
    let each = match operation {
        PointRead => 75,
        Update => 60,
        SerialInsert => 30,
        Tpcb => 8,
    };
    let mut costs = Vec::new();
    for size in sizes {
        let bench = Bench::start(Layout::even(size), &[operation]).await.unwrap();
        let report = bench.run(Load::busy(operation, SESSIONS, each)).await.unwrap();
        let share = report.system_share();
        assert!(share < 0.02, "{operation:?}, {size} nodes: a system range has {share}");
        costs.push(report.busiest(|node| node.messages) / report.transactions as f64);
        bench.cluster.stop().await;
    }
    assert!(costs[1] > 0.0 && costs[1] * 2.5 <= costs[0], "{operation:?}, {sizes:?}: {costs:?}");
}

#[tokio::test(start_paused = true)]
async fn point_reads_scale_to_12_nodes() {
    in_the_world(assert_scales(PointRead, [3, 12])).await;
}

#[tokio::test(start_paused = true)]
async fn updates_scale_to_12_nodes() {
    in_the_world(assert_scales(Update, [3, 12])).await;
}

#[tokio::test(start_paused = true)]
async fn tpcb_scales_to_12_nodes() {
    in_the_world(assert_scales(Tpcb, [3, 12])).await;
}

#[tokio::test(start_paused = true)]
async fn serial_inserts_scale_to_12_nodes() {
    in_the_world(assert_scales(SerialInsert, [3, 12])).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "48 nodes take too long for CI"]
async fn all_workloads_scale_to_48_nodes() {
    for operation in [PointRead, Update, Tpcb, SerialInsert] {
        in_the_world(assert_scales(operation, [12, 48])).await;
    }
}

#[tokio::test(start_paused = true)]
async fn load_is_even_a_minute_after_it_starts_and_after_a_node_joins() {
    in_the_world(async {
        let late = NodeId(6);
        let layout = Layout { ranges: 60, balances: true, absent: Some(late), ..Layout::even(6) };
        let bench = Bench::start(layout, &[PointRead]).await.unwrap();
        let load = |seconds: u32| Load {
            period: Duration::from_millis(10),
            ..Load::busy(PointRead, 1, seconds * 100)
        };
        for (size, seconds) in [(5, 25), (6, 53)] {
            bench.run(load(seconds)).await.unwrap();
            let mut report = bench.run(load(5)).await.unwrap();
            report.nodes.truncate(size);
            assert!(report.imbalance(|node| node.requests) <= 1.2, "{report:?}");
            assert!(report.imbalance(|node| node.leases) <= 1.2, "{report:?}");
            if size == 5 {
                bench.join(late);
            }
        }
        bench.cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
#[ignore = "100 nodes take too long for CI"]
async fn an_idle_nodes_traffic_does_not_grow_with_the_cluster() {
    in_the_world(async {
        let (mut mean, mut busiest) = (Vec::new(), Vec::new());
        for size in [50, 100] {
            let layout = Layout { ranges: size * 10 / 3, ..Layout::even(size) };
            let bench = Bench::start(layout, &[PointRead]).await.unwrap();
            let report = bench.idle(Duration::from_secs(15), Duration::from_secs(13)).await;
            mean.push(report.total(|node| node.messages) / size as f64);
            busiest.push(report.busiest(|node| node.messages));
            bench.cluster.stop().await;
        }
        for messages in [mean, busiest] {
            assert!(messages[0] > 0.0 && messages[1] <= 1.3 * messages[0], "{messages:?}");
        }
    })
    .await;
}
