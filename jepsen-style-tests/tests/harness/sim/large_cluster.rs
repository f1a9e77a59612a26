//! Delegates and paused links, in clusters that a small fan-out makes large.

use std::time::Duration;

use bytes::Bytes;
use futures::future::{join, join_all};
use jepsen_style_tests::sim::cluster::{Cluster, MAX_OFFSET};
use jepsen_style_tests::sim::scale::{Bench, Layout};
use kv::ids::NodeId;
use kv::mutant::Mutant;
use kv::range::bootstrap::{DATA_PREFIX, FIRST_DATA_RANGE};
use kv::range::members::ReplicaTarget;
use kv::store::stats;
use tokio::time::{Instant, sleep};
use txn::db::{Condition, SnapshotRule, Txn, TxnOptions};
use txn::zone_config::change_setting;

use super::{KEY, in_the_world};

const SECOND: Duration = Duration::from_secs(1);

/// Starts a cluster with all ranges on its first three nodes, and waits until its links pause.
async fn start(nodes: u64, fan_out: usize, mutant: Option<Mutant>) -> Bench {
    let layout = Layout { fan_out: Some(fan_out), mutant, ..Layout::even(nodes) };
    let bench = Bench::start(layout, &[]).await.unwrap();
    sleep(6 * SECOND).await;
    bench
}

fn begin(cluster: &Cluster, id: u64) -> Txn {
    cluster.node(NodeId(id)).unwrap().0.db().begin(TxnOptions::default())
}

/// Moves the data range to these nodes, and its lease to the first.
async fn move_data(cluster: &Cluster, nodes: [u64; 3]) {
    let (node, _) = cluster.node(NodeId(1)).unwrap();
    let range = node.store().descriptors().into_iter().find(|r| r.id() == FIRST_DATA_RANGE);
    let places = nodes.map(|id| ReplicaTarget::first_of(NodeId(id))).to_vec();
    let range = node.router().move_replicas(range.unwrap().start, places).await.unwrap();
    sleep(SECOND).await;
    node.router().give_lease(&range, NodeId(nodes[0])).await.unwrap();
}

/// Commits ahead of all clocks, and returns whether a stable snapshot at `reader` sees it.
async fn sees_commit(cluster: &Cluster, reader: u64, round: u8) -> bool {
    let (mut txn, value) = (begin(cluster, 1), Bytes::from(vec![round]));
    txn.put(KEY.into(), value.clone()).unwrap();
    let later = txn.read_ts().saturating_add(MAX_OFFSET / 2);
    txn.require(Condition::After(later));
    txn.commit().await.unwrap();
    let mut txn = begin(cluster, reader);
    txn.set_snapshot(SnapshotRule::Stable);
    txn.get(KEY.into()).await.unwrap() == Some(value)
}

#[tokio::test(start_paused = true)]
async fn the_horizon_covers_a_leaf_and_survives_inner_nodes() {
    in_the_world(async {
        for mutant in [None, Some(Mutant::HorizonOmitsBranch)] {
            let cluster = start(9, 2, mutant).await.cluster;
            move_data(&cluster, [9, 2, 3]).await;
            // Only the first poll of each reader is direct.
            let mut seen = Vec::new();
            for round in 0..3 {
                seen.push(sees_commit(&cluster, 8, round).await);
            }
            assert_eq!(seen, [true, mutant.is_none(), mutant.is_none()]);
            if mutant.is_none() {
                // The reader's parent, and then the head of the writer's branch.
                for down in [4, 6].map(NodeId) {
                    cluster.crash(down).await;
                    for round in 0..25 {
                        assert!(sees_commit(&cluster, 8, round).await, "without {down}");
                        sleep(SECOND / 5).await;
                    }
                    let start = Instant::now();
                    assert!(sees_commit(&cluster, 8, 99).await);
                    assert!(start.elapsed() < MAX_OFFSET / 2, "still waits for {down}");
                    cluster.restart(down);
                    sleep(5 * SECOND).await;
                }
            }
            cluster.stop().await;
        }
    })
    .await;
}

/// Returns the busiest node's messages while every node takes a snapshot every 10 ms.
async fn cost_of_snapshots(nodes: u64) -> f64 {
    let bench = start(nodes, 2, None).await;
    let read = async |id: NodeId, count: u32| {
        for _ in 0..count {
            let (node, _) = bench.cluster.node(id).unwrap();
            assert!(kv::api::Routing::commit_horizon(node.router()).await.is_some());
            sleep(SECOND / 100).await;
        }
    };
    let ids = bench.cluster.ids();
    join_all(ids.iter().map(|id| read(*id, 1))).await;
    let readers = join_all(ids.iter().map(|id| read(*id, 30)));
    let (_, report) = join(readers, bench.idle(Duration::ZERO, SECOND / 3)).await;
    bench.cluster.stop().await;
    report.busiest(|node| node.messages)
}

#[tokio::test(start_paused = true)]
async fn snapshots_on_all_nodes_cost_no_more_in_a_larger_cluster() {
    in_the_world(async {
        let (small, large) = (cost_of_snapshots(8).await, cost_of_snapshots(16).await);
        assert!(large <= 1.3 * small, "{small} and {large} messages");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_idle_node_costs_no_more_in_a_larger_cluster() {
    in_the_world(async {
        let mut mean = Vec::new();
        for nodes in [6, 12] {
            let bench = start(nodes, 2, None).await;
            let report = bench.idle(Duration::ZERO, 6 * SECOND).await;
            mean.push(report.total(|node| node.messages) / nodes as f64);
            for id in bench.cluster.ids() {
                let (node, _) = bench.cluster.node(id).unwrap();
                assert_eq!(stats::reachable(node.store()).len() as u64, nodes, "from {id}");
            }
            bench.cluster.stop().await;
        }
        assert!(mean[1] <= 1.3 * mean[0], "{mean:?}");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_node_stops_watching_the_members_of_a_range_that_it_has_left() {
    in_the_world(async {
        let cluster = start(5, 2, None).await.cluster;
        let (former, _) = cluster.node(NodeId(5)).unwrap();
        for (nodes, is_watched) in [([5, 2, 3], true), ([1, 2, 3], false)] {
            let places = nodes.map(|id| ReplicaTarget::first_of(NodeId(id))).to_vec();
            let start = Bytes::from_static(&[DATA_PREFIX]);
            former.router().move_replicas(start, places).await.unwrap();
            sleep(12 * SECOND).await;
            assert_eq!(former.store().keepalive_pause(NodeId(2)).is_none(), is_watched);
        }
        cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn settings_and_reports_pass_a_delegate_and_bypass_a_dead_one() {
    in_the_world(async {
        let cluster = start(9, 2, None).await.cluster;
        let node = |id| cluster.node(NodeId(id)).unwrap().0;
        // Node 4 is the delegate of nodes 8 and 9.
        for (value, limit) in [("1", SECOND * 11 / 10), ("2", SECOND * 21 / 10)] {
            let change = Some(("some.setting".to_owned(), Some(value.to_owned())));
            change_setting(node(1).db(), change).await.unwrap();
            sleep(limit).await;
            assert_eq!(node(9).db().settings().values()["some.setting"], value);
            cluster.crash(NodeId(4)).await;
        }
        sleep(16 * SECOND).await;
        let known = node(9).store().nodes();
        let silent = known.iter().filter(|node| node.silent_since_ms != 0);
        assert_eq!(silent.map(|node| node.node_id).collect::<Vec<_>>(), [4]);
        assert!(!stats::reachable(node(7).store()).contains(&NodeId(4)));
        cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_wrong_clock_stops_its_node_at_once() {
    in_the_world(async {
        for (mutant, error_ms) in [(None, 450), (None, -450), (Some(Mutant::DoubtUnresolved), -450)]
        {
            let cluster = start(16, 2, mutant).await.cluster;
            let wrong = NodeId(3);
            let clock = cluster.node(wrong).unwrap().0.env().clock.clone();
            // Any answer has a clock reading. These stay fresh for the rest of the test, and their
            // links have paused again before the clock goes wrong.
            let reports = cluster.node(wrong).unwrap().0.db().reports().clone();
            let peers = cluster.ids().into_iter().filter(|id| *id != wrong);
            join_all(peers.map(|id| reports.ask(id, "unknown", Bytes::new(), SECOND))).await;
            drop(reports);
            sleep(Duration::from_millis(2_200)).await;
            cluster.set_failing(wrong, true);
            cluster.set_clock_error(wrong, error_ms);
            sleep(SECOND).await;
            assert!(!clock.is_trusted(), "its neighbours disagree");
            sleep(SECOND).await;
            assert_eq!(cluster.is_running(wrong), mutant.is_some(), "{error_ms} ms");
            assert!(cluster.ids().into_iter().all(|id| id == wrong || cluster.is_running(id)));
            cluster.stop().await;
        }
    })
    .await;
}
