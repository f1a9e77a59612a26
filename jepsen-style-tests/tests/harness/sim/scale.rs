//! Counts per transaction and node, as the cluster grows.

use std::time::Duration;

use jepsen_style_tests::sim::scale::Operation::{Pairs, PointRead, SerialInsert, Tpcb, Update};
use jepsen_style_tests::sim::scale::{Bench, Layout, Load, Operation};
use jepsen_style_tests::sim::wire_client::WireClient;
use kv::ids::NodeId;
use kv::mutant::Mutant;
use kv::range::bootstrap::META_RANGE;
use kv::range::descriptor::RangeDescriptor;
use kv::range::members::ReplicaTarget;
use kv::store::stats;
use tokio::time::{Instant, sleep};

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

#[tokio::test(start_paused = true)]
async fn the_system_ranges_get_little_of_a_modest_load() {
    in_the_world(async {
        let bench = Bench::start(Layout::even(3), &[PointRead]).await.unwrap();
        let load = Load { period: Duration::from_millis(10), ..Load::busy(PointRead, 1, 1_000) };
        // The first run outlasts the cleanup and the analysis that follow the setup.
        bench.run(Load { period: Duration::from_secs(1), each: 10, ..load }).await.unwrap();
        let report = bench.run(load).await.unwrap();
        assert!(report.system_share() < 0.02, "{report:?}");
        bench.cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_schema_change_calls_the_nodes_that_seldom_poll() {
    in_the_world(async {
        for mutant in [None, Some(Mutant::LockNotAnnounced)] {
            let layout = Layout { mutant, ..Layout::even(3) };
            let bench = Bench::start(layout, &[PointRead]).await.unwrap();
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
async fn delegates_renew_schema_leases_in_few_requests() {
    in_the_world(async {
        let mut requests = Vec::new();
        for fan_out in [None, Some(5)] {
            let layout = Layout { ranges: 1, fan_out, ..Layout::even(6) };
            let bench = Bench::start(layout, &[PointRead]).await.unwrap();
            let load = Load { period: Duration::from_secs(1), ..Load::busy(PointRead, 1, 20) };
            let report = bench.run(load).await.unwrap();
            requests.push((report.total(|node| node.entries), report.system_requests));
            bench.cluster.stop().await;
        }
        let [alone, shared] = [0, 1].map(|at| requests[at].1.values().sum::<u64>());
        assert!(shared * 5 < alone * 4 && requests[1].0 < requests[0].0, "{requests:?}");
    })
    .await;
}

async fn ok(client: &mut WireClient, text: &str) {
    assert_eq!(client.query(text).await.unwrap().error, None, "{text}");
}

/// Node 2 is the delegate of node 4, whose session holds a schema lease and a presence.
#[tokio::test(start_paused = true)]
async fn a_user_outlasts_its_delegate_and_lost_notices() {
    in_the_world(async {
        for mutant in [None, Some(Mutant::LockNotAnnounced)] {
            let layout = Layout { ranges: 1, fan_out: Some(2), mutant, ..Layout::even(4) };
            let bench = Bench::start(layout, &[]).await.unwrap();
            let cluster = &bench.cluster;
            let open = async |id, name| WireClient::open_in(cluster, NodeId(id), name).await;
            let mut admin = open(1, "defaultdb").await.unwrap();
            ok(&mut admin, "CREATE DATABASE other").await;
            let (mut changer, mut user) =
                (open(1, "other").await.unwrap(), open(4, "other").await.unwrap());
            ok(&mut changer, "CREATE TABLE t (k int PRIMARY KEY)").await;
            ok(&mut user, "SELECT * FROM t").await;
            ok(&mut user, "BEGIN; INSERT INTO t VALUES (1)").await;
            // Each phase is longer than both claims last without a renewal.
            let phase = Duration::from_secs(12);
            sleep(phase).await;
            cluster.crash(NodeId(2)).await;
            sleep(phase).await;
            let change = async {
                ok(&mut changer, "ALTER TABLE t ADD v int DEFAULT 7").await;
                Instant::now()
            };
            let finish = async {
                sleep(phase).await;
                let committing = Instant::now();
                ok(&mut user, "COMMIT").await;
                committing
            };
            let (changed, committing) = tokio::join!(change, finish);
            assert!(committing < changed && changed < committing + phase);
            let rows = user.query("SELECT v FROM t").await.unwrap().rows;
            assert_eq!(rows, [[Some("7".to_owned())]]);

            cluster.restart(NodeId(2));
            sleep(phase / 2).await;
            let start = Instant::now();
            ok(&mut admin, "DROP DATABASE other WITH (FORCE)").await;
            // The node deletes its row, which has at least 6 s left.
            assert!(start.elapsed() < phase / 2, "{:?}", start.elapsed());
            assert!(!user.query("SELECT 1").await.is_ok_and(|answer| answer.error.is_none()));
            cluster.stop().await;
        }
    })
    .await;
}

/// Checks the busiest node's messages per transaction, and the share of the system ranges.
async fn assert_scales(operation: Operation, sizes: [u64; 2]) {
    // The load must outlast its cleanup, during which only the system ranges get requests.
    let each = match operation {
        PointRead => 75,
        Update | Operation::ReadAndUpdate => 60,
        SerialInsert => 30,
        Tpcb | Pairs => 8,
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

/// Returns the ranges that each node serves.
fn leases(bench: &Bench) -> Vec<Vec<RangeDescriptor>> {
    let nodes = bench.cluster.ids().into_iter().filter_map(|id| bench.cluster.node(id));
    nodes.map(|(node, _)| node.store().held_ranges()).collect()
}

/// Load from a move would justify the next one, and an idle cluster would never settle.
#[tokio::test(start_paused = true)]
async fn a_move_is_no_load_on_its_range_or_on_the_meta_range() {
    in_the_world(async {
        for mutant in [None, Some(Mutant::MovesCountAsLoad)] {
            let layout = Layout { ranges: 1, mutant, ..Layout::even(4) };
            let bench = Bench::start(layout, &[PointRead]).await.unwrap();
            // This outlasts the cleanup and the analysis that follow the setup.
            sleep(Duration::from_secs(15)).await;
            let held = leases(&bench);
            let range = held.iter().flatten().max_by_key(|range| range.start.clone()).unwrap();
            let holder = 1 + held.iter().position(|own| own.contains(range)).unwrap() as u64;
            let mut nodes: Vec<u64> = range.replicas.iter().map(|member| member.node_id).collect();
            let unused = (1..=4).find(|node| !nodes.contains(node)).unwrap();
            *nodes.iter_mut().find(|node| **node != holder).unwrap() = unused;
            let places = nodes.iter().map(|node| ReplicaTarget::first_of(NodeId(*node))).collect();
            let work = || -> u64 {
                let all = bench.cluster.ids().into_iter().filter_map(|id| bench.cluster.node(id));
                all.flat_map(|(node, _)| stats::usage(node.store()))
                    .filter(|(id, _)| [META_RANGE, range.id()].contains(id))
                    .map(|(_, usage)| usage.requests + usage.entries)
                    .sum()
            };
            let before = work();
            let (gateway, _) = bench.cluster.node(NodeId(holder)).unwrap();
            let moved = gateway.router().move_replicas(range.start.clone(), places).await.unwrap();
            gateway.router().report(moved).await.unwrap();
            drop(gateway);
            // A move takes at least three commands. Garbage collection may add a request.
            let added = work() - before;
            assert_eq!(added >= 3, mutant.is_some(), "{added}");
            bench.cluster.stop().await;
        }
    })
    .await;
}

/// The tables are those of `meridian workload scale`.
#[tokio::test(start_paused = true)]
#[ignore = "100 ranges on six nodes take too long for CI"]
async fn an_idle_cluster_is_even_and_still_within_a_minute() {
    in_the_world(async {
        let layout = Layout { ranges: 24, balances: true, ..Layout::even(6) };
        // It takes up to 12 s to see that nothing moves.
        let deadline = Instant::now() + Duration::from_secs(60 + 12);
        let bench = Bench::start(layout, &[Tpcb]).await.unwrap();
        assert!(Instant::now() <= deadline, "{:?} late", deadline.elapsed());
        let before = leases(&bench);
        let report = bench.idle(Duration::ZERO, Duration::from_secs(30)).await;
        assert!(report.imbalance(|node| node.leases) <= 1.2, "{report:?}");
        assert_eq!(leases(&bench), before);
        bench.cluster.stop().await;
    })
    .await;
}

/// The rate is far too low for a lease to follow its requests.
#[tokio::test(start_paused = true)]
async fn ranges_that_commit_together_gather_within_a_minute() {
    in_the_world(async {
        let layout = Layout { ranges: 6, balances: true, ..Layout::even(3) };
        let bench = Bench::start(layout, &[Pairs]).await.unwrap();
        let load = |seconds: u32| Load {
            period: Duration::from_millis(125),
            ..Load::busy(Pairs, 1, seconds * 8)
        };
        let before = bench.run(load(4)).await.unwrap();
        bench.run(load(40)).await.unwrap();
        let gathered = leases(&bench);
        let after = bench.run(load(4)).await.unwrap();
        let calls = [&before, &after].map(|report| report.total(|node| node.calls));
        assert!(calls[1] * 3.0 <= calls[0] * 2.0, "{calls:?}");
        assert!(after.imbalance(|node| node.requests) <= 1.2, "{after:?}");
        assert!(after.imbalance(|node| node.leases) <= 1.2, "{after:?}");
        // The last twelve ranges are the two tables, whose orders are opposite.
        let mut held = Vec::new();
        for (node, ranges) in (1_u64..).zip(&gathered) {
            held.extend(ranges.iter().map(|range| (range.start.clone(), node)));
        }
        held.sort();
        let holders: Vec<u64> = held[held.len() - 12..].iter().map(|(_, node)| *node).collect();
        assert_eq!(holders, [1, 1, 2, 2, 3, 3, 3, 3, 2, 2, 1, 1]);
        bench.run(load(10)).await.unwrap();
        assert_eq!(leases(&bench), gathered);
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
