//! A slow or full node of three costs the clients of the others no more than a dead one.

use std::time::Duration;

use futures::future::join_all;
use kv::api::Routing;
use kv::ids::NodeId;
use kv::range::bootstrap::DATA_PREFIX;
use kv::store::stats::{self, Totals};
use tokio::time::{Instant, sleep};

use super::costs::plain_seed;
use super::in_the_world;
use jepsen_style_tests::sim::cluster::Cluster;
use jepsen_style_tests::sim::settings::{Growth, NODES};
use jepsen_style_tests::sim::sickness::Sickness;
use jepsen_style_tests::sim::wire_client::WireClient;

const SICK: NodeId = NODES[0];
const OUT_OF_SPACE: Sickness = Sickness::Full(100 << 20);
const PAUSED: Sickness = Sickness::Paused(Duration::from_millis(500));
/// The time in which the cluster must react.
const REACTION: Duration = Duration::from_secs(15);

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

async fn query(client: &mut WireClient, text: &str) -> Vec<Vec<Option<String>>> {
    let responses = client.query(text).await.unwrap();
    assert_eq!(responses.error, None, "{text}");
    responses.rows
}

/// Starts `size` nodes with a table in two ranges, and gives [`SICK`] all leases.
async fn start(size: u64) -> Cluster {
    let growth = Growth::of_size(size, true);
    let cluster = Cluster::start_with(plain_seed(), None, None, Some(growth)).await;
    let mut client = WireClient::open(&cluster, NODES[1]).await.unwrap();
    query(&mut client, "CREATE TABLE t (k int PRIMARY KEY, v int)").await;
    query(&mut client, "INSERT INTO t SELECT k, 0 FROM generate_series(0, 19) k").await;
    query(&mut client, "ALTER TABLE t SPLIT AT VALUES (10)").await;
    sleep(seconds(6)).await;
    for id in &NODES[1..] {
        let store = cluster.node(*id).unwrap().0.store().clone();
        for range in store.held_ranges() {
            let given = store.transfer_lease_to(range.id(), Some(SICK)).await;
            assert!(given.is_ok() || size > 3, "{given:?}");
        }
    }
    sleep(Duration::from_millis(100)).await;
    cluster
}

async fn stop(cluster: Cluster) {
    cluster.stop().await;
    assert_eq!(*cluster.faults.borrow(), Vec::<String>::new());
}

fn totals(cluster: &Cluster, id: NodeId) -> Totals {
    stats::totals(cluster.node(id).unwrap().0.store())
}

/// Runs four clients of the other nodes for `time`, and returns the p99 of their transactions.
/// With `is_strict`, every statement must succeed.
async fn load(cluster: &Cluster, time: Duration, is_strict: bool) -> Duration {
    let end = Instant::now() + time;
    let client = async |k: usize| {
        let mut client = WireClient::open(cluster, NODES[1 + k % 2]).await.unwrap();
        let update = |k| format!("UPDATE t SET v = v + 1 WHERE k = {k}");
        let read = |k| format!("SELECT v FROM t WHERE k = {k}");
        let block = |one, other| vec!["BEGIN".to_owned(), one, other, "COMMIT".to_owned()];
        let kinds =
            [vec![update(k)], block(update(k), update(k + 10)), block(read(k), read(k + 10))];
        let mut times = Vec::new();
        for statements in kinds.iter().cycle().take_while(|_| Instant::now() < end) {
            let began = Instant::now();
            for text in statements {
                let error = client.query(text).await.unwrap().error;
                assert!(error.is_none() || !is_strict, "{text}: {error:?}");
            }
            times.push(began.elapsed());
            sleep(Duration::from_millis(70)).await;
        }
        times
    };
    let mut times = join_all((0..4).map(client)).await.concat();
    times.sort_unstable();
    times[times.len() * 99 / 100]
}

async fn p99_beside_a_dead_node() -> Duration {
    let cluster = start(3).await;
    cluster.crash(SICK).await;
    sleep(REACTION - seconds(1)).await;
    load(&cluster, seconds(1), false).await;
    let p99 = load(&cluster, seconds(5), true).await;
    stop(cluster).await;
    p99
}

/// Checks the latency beside the sick node, its status and events, and its recovery.
async fn check(sickness: Sickness, dead: Duration) {
    let cluster = start(3).await;
    assert!(totals(&cluster, SICK).leases >= 3);
    let inflicted = sickness.inflict(&cluster, SICK);
    load(&cluster, REACTION, true).await;
    assert_eq!(totals(&cluster, SICK).leases, 0, "{sickness:?}");
    let p99 = load(&cluster, seconds(5), true).await;
    eprintln!("{sickness:?}: p99 {p99:?}, beside a dead node {dead:?}");
    assert_eq!(totals(&cluster, SICK).leases, 0, "{sickness:?}");
    assert!(p99 <= 3 * dead, "{sickness:?}: {p99:?}, beside a dead node {dead:?}");

    let (status, events, resource) = match sickness {
        Sickness::Full(_) => ("live, disk full", ["disk_full", "disk_ok"], None),
        Sickness::Paused(_) => ("live, slow", ["node_slow", "node_fast"], Some("CPU")),
        Sickness::SlowDisk(_) => ("live, slow", ["node_slow", "node_fast"], Some("disk")),
        Sickness::SlowNetwork(_) => ("live, slow", ["node_slow", "node_fast"], Some("network")),
        Sickness::Backlog(_) => ("live, slow", ["node_slow", "node_fast"], Some("compaction")),
    };
    assert_eq!(NODES.map(|id| totals(&cluster, id).slow), [resource, None, None]);
    let mut client = WireClient::open(&cluster, NODES[1]).await.unwrap();
    let count = |rows: &[Vec<Option<String>>], text: &str| {
        rows.iter().flatten().filter(|cell| cell.as_deref() == Some(text)).count()
    };
    let nodes = query(&mut client, "SHOW CLUSTER").await;
    assert_eq!((count(&nodes[..1], status), count(&nodes, "live")), (1, 2), "{nodes:?}");

    inflicted.heal(&cluster);
    sleep(seconds(20)).await;
    let log = query(&mut client, "SHOW EVENTS").await;
    assert_eq!(events.map(|kind| count(&log, kind)), [1, 1], "{log:?}");
    // Only a replica that has caught up can serve.
    let store = cluster.node(NODES[1]).unwrap().0.store().clone();
    let range = store.descriptors().pop().unwrap();
    cluster.node(NODES[1]).unwrap().0.router().give_lease(&range, SICK).await.unwrap();
    load(&cluster, seconds(1), true).await;
    stop(cluster).await;
}

async fn check_all(all: &[Sickness]) {
    in_the_world(async {
        let dead = Box::pin(p99_beside_a_dead_node()).await;
        for sickness in all {
            Box::pin(check(*sickness, dead)).await;
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_full_node_costs_no_more_than_a_dead_one() {
    check_all(&[OUT_OF_SPACE]).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_mostly_paused_costs_no_more_than_a_dead_one() {
    check_all(&[PAUSED, Sickness::Paused(Duration::from_millis(100))]).await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_disk_or_network_costs_no_more_than_a_dead_node() {
    let time = Duration::from_millis(200);
    check_all(&[Sickness::SlowDisk(2 * time), Sickness::SlowNetwork(time)]).await;
}

/// PACING-3.
#[tokio::test(start_paused = true)]
async fn a_node_whose_engine_is_about_to_halt_costs_no_more_than_a_dead_one() {
    check_all(&[Sickness::Backlog(4 << 10)]).await;
}

/// PACING-1 to PACING-3.
#[tokio::test(start_paused = true)]
async fn a_followers_backlog_paces_large_writes_until_that_node_counts_as_slow() {
    in_the_world(async {
        let cluster = start(3).await;
        let (holder, follower) = (NODES[0], NODES[2]);
        let mut client = WireClient::open(&cluster, holder).await.unwrap();
        query(&mut client, "CREATE TABLE large (k serial PRIMARY KEY, v text)").await;
        query(&mut client, "INSERT INTO large (v) VALUES ('')").await;
        // 512 KiB take a quarter of a second at the follower's rate.
        let (rate, pause) = (2 << 20, Duration::from_millis(250));
        let mut are_paced = async || {
            // Placement may have given the follower leases, under which it would pace by itself.
            let store = cluster.node(follower).unwrap().0.store().clone();
            for range in store.held_ranges() {
                store.transfer_lease_to(range.id(), Some(holder)).await.unwrap();
            }
            let mut are_paced = Vec::new();
            for bytes in [10, 512 << 10] {
                let began = Instant::now();
                let insert = format!("INSERT INTO large (v) VALUES (repeat('x', {bytes}))");
                query(&mut client, &insert).await;
                are_paced.push(began.elapsed() >= pause);
            }
            are_paced
        };
        assert_eq!(are_paced().await, [false, false]);

        let inflicted = Sickness::Backlog(rate).inflict(&cluster, follower);
        sleep(seconds(1)).await;
        assert_eq!(are_paced().await, [false, true]);
        inflicted.heal(&cluster);
        sleep(seconds(1)).await;
        assert_eq!(are_paced().await, [false, false]);

        let _lasting = Sickness::Backlog(rate).inflict(&cluster, follower);
        sleep(seconds(25)).await;
        assert_eq!(totals(&cluster, follower).slow, None);
        assert_eq!(are_paced().await, [false, true]);
        sleep(REACTION).await;
        let Totals { slow, leases, .. } = totals(&cluster, follower);
        assert_eq!((slow, leases), (Some("compaction"), 0));
        assert_eq!(are_paced().await, [false, false]);
        stop(cluster).await;
    })
    .await;
}

/// SLOWNESS-1 and SICKNESS-1.
#[tokio::test(start_paused = true)]
async fn a_sick_majority_is_not_called_slow_and_keeps_serving() {
    in_the_world(async {
        let slow_disk = Sickness::SlowDisk(Duration::from_millis(200));
        let slow_network = Sickness::SlowNetwork(Duration::from_millis(80));
        let paused = Sickness::Paused(Duration::from_millis(100));
        let backlog = Sickness::Backlog(256 << 10);
        let cases = [(slow_disk, 2), (paused, 2), (paused, 3), (slow_network, 3), (backlog, 2)];
        for (sickness, count) in cases {
            let cluster = start(3).await;
            let all: Vec<_> =
                NODES[..count].iter().map(|id| sickness.inflict(&cluster, *id)).collect();
            for _ in 0..4 {
                load(&cluster, seconds(3), true).await;
                assert_eq!(NODES.map(|id| totals(&cluster, id).slow), [None; 3], "{sickness:?}");
            }
            all.into_iter().for_each(|inflicted| inflicted.heal(&cluster));
            stop(cluster).await;
        }
        let cluster = start(3).await;
        let leases = || NODES.map(|id| totals(&cluster, id).leases);
        let _full = [NODES[0], NODES[1]].map(|id| OUT_OF_SPACE.inflict(&cluster, id));
        sleep(seconds(3)).await;
        let before = leases();
        sleep(REACTION).await;
        assert_eq!(leases(), before);
        stop(cluster).await;
    })
    .await;
}

/// DISK-RESERVE-5.
#[tokio::test(start_paused = true)]
async fn a_full_follower_gets_entries_only_while_the_quorum_needs_it() {
    in_the_world(async {
        let cluster = start(3).await;
        let _full = OUT_OF_SPACE.inflict(&cluster, SICK);
        sleep(seconds(3)).await;
        let applied = |id| {
            let ranges = stats::ranges(cluster.node(id).unwrap().0.store());
            let data = ranges.iter().filter(|range| range.descriptor.start[0] >= DATA_PREFIX);
            data.map(|range| range.applied_index).sum::<u64>()
        };
        let before = applied(SICK);
        load(&cluster, seconds(3), true).await;
        let written = applied(NODES[1]);
        assert!(applied(SICK) == before && written > before + 100);

        cluster.crash(NODES[2]).await;
        sleep(seconds(10)).await;
        assert!(applied(SICK) >= written);
        let mut client = WireClient::open(&cluster, NODES[1]).await.unwrap();
        query(&mut client, "SELECT sum(v) FROM t").await;
        let error = client.query("UPDATE t SET v = 0").await.unwrap().error;
        assert_eq!(error.unwrap().0, "53100");
        stop(cluster).await;
    })
    .await;
}

/// KV-PLACEMENT-2.
#[tokio::test(start_paused = true)]
async fn a_spare_node_takes_the_replicas_of_a_full_one() {
    in_the_world(async {
        let cluster = start(4).await;
        assert!(totals(&cluster, SICK).replicas > 0);
        let _full = OUT_OF_SPACE.inflict(&cluster, SICK);
        load(&cluster, seconds(5), true).await;
        sleep(seconds(30)).await;
        assert_eq!(totals(&cluster, SICK).replicas, 0);
        stop(cluster).await;
    })
    .await;
}

/// HORIZON-6: a node that polls leave out writes nothing, even when it is needed again.
#[tokio::test(start_paused = true)]
async fn the_horizon_covers_the_writes_of_a_node_that_was_slow() {
    in_the_world(async {
        let cluster = start(3).await;
        let inflicted = PAUSED.inflict(&cluster, SICK);
        sleep(REACTION).await;
        inflicted.heal(&cluster);
        // The others drain, which leaves only the node that still counts as slow.
        let (sick, other) = (cluster.node(SICK).unwrap().0, cluster.node(NODES[1]).unwrap().0);
        let mut client = WireClient::open(&cluster, SICK).await.unwrap();
        let end = Instant::now() + seconds(6);
        let write = async {
            while Instant::now() < end {
                query(&mut client, "UPDATE t SET v = v + 1 WHERE k = 19").await;
                sleep(Duration::from_millis(20)).await;
            }
        };
        let drain = async |id| {
            let store = cluster.node(id).unwrap().0.store().clone();
            while Instant::now() < end {
                store.drain(seconds(1)).await;
                sleep(Duration::from_millis(50)).await;
            }
        };
        let poll = async {
            let mut covered = 0;
            let first = sick.env().clock.latest_write();
            while Instant::now() < end {
                let written = sick.env().clock.latest_write();
                let horizon = other.router().commit_horizon().await.unwrap();
                assert!(horizon >= written);
                covered += u32::from(written > first);
                sleep(Duration::from_millis(10)).await;
            }
            covered
        };
        let (.., covered) = tokio::join!(write, drain(NODES[1]), drain(NODES[2]), poll);
        assert!(covered > 0, "the node has served again");
        drop((sick, other));
        stop(cluster).await;
    })
    .await;
}
