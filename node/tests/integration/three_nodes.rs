//! Three nodes in one process, with real sockets and disks.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use kv::api::Routing;
use kv::clock::TimeSource;
use kv::failure::FailureKind;
use kv::ids::NodeId;
use kv::rpc::{NodeOperation, NodesRequest};
use kv::service::HealthMonitor;
use kv::store::StoreConfig;
use node::real::RealTime;
use txn::db::TxnOptions;

use crate::cluster::{Cluster, NODES};

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn an_acknowledged_put_outlives_its_leader_and_every_restart() {
    let mut cluster = Cluster::start().await;
    cluster.put(NODES[0], "\x03a", "1").await;
    for node in NODES {
        assert_eq!(cluster.get(node, "\x03a").await, Some(Bytes::from("1")));
    }

    let leader = cluster.leader().expect("a put was acknowledged, so somebody leads");
    let other = NODES.into_iter().find(|node| *node != leader).expect("three nodes");
    cluster.nodes.remove(&leader).expect("it runs").stop().await;
    assert_eq!(cluster.get(other, "\x03a").await, Some(Bytes::from("1")));
    cluster.put(other, "\x03b", "2").await;

    cluster.restart(leader).await;
    assert_eq!(cluster.get(leader, "\x03b").await, Some(Bytes::from("2")));

    for node in NODES {
        cluster.nodes.remove(&node).expect("it runs").stop().await;
    }
    for node in NODES {
        cluster.restart(node).await;
    }
    assert_eq!(cluster.get(leader, "\x03a").await, Some(Bytes::from("1")));
    assert_eq!(cluster.get(other, "\x03b").await, Some(Bytes::from("2")));
    assert_eq!(cluster.get(other, "\x03c").await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_transaction_spans_ranges_after_a_split() {
    let cluster = Cluster::start().await;
    cluster.put(NODES[0], "\x03a", "1").await;
    let sides = cluster.nodes[&NODES[1]].node().router().split(Bytes::from("\x03m")).await.unwrap();
    assert_eq!(sides.len(), 2);
    loop {
        let mut txn = cluster.nodes[&NODES[2]].node().db().begin(TxnOptions::default());
        txn.put(Bytes::from("\x03b"), Bytes::from("left")).unwrap();
        txn.put(Bytes::from("\x03x"), Bytes::from("right")).unwrap();
        if txn.commit().await.is_ok() {
            break;
        }
    }
    let mut txn = cluster.nodes[&NODES[0]].node().db().begin(TxnOptions::default());
    let rows = txn.scan(Bytes::from("\x03"), Bytes::from("\x04"), 10).await.unwrap();
    let keys: Vec<&[u8]> = rows.iter().map(|row| &row.key[..]).collect();
    assert_eq!(keys, [&b"\x03a"[..], b"\x03b", b"\x03x"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn stale_range_cache_finds_both_sides_of_a_split_at_the_first_attempt() {
    let cluster = Cluster::start().await;
    cluster.put(NODES[0], "\x03a", "1").await;
    for node in NODES {
        assert_eq!(cluster.get(node, "\x03a").await, Some(Bytes::from("1")));
    }
    cluster.nodes[&NODES[1]].node().router().split(Bytes::from("\x03m")).await.unwrap();
    for (node, key) in [(NODES[0], "\x03x"), (NODES[2], "\x03x"), (NODES[2], "\x03b")] {
        let mut txn = cluster.nodes[&node].node().db().begin(TxnOptions::default());
        assert_eq!(txn.get(Bytes::from(key)).await, Ok(None));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_range_that_has_grown_splits_by_itself_and_all_of_it_is_served() {
    let config = StoreConfig {
        range_bytes_max: 50_000,
        segments_max: 1,
        split_interval: Duration::from_millis(20),
        ..StoreConfig::recommended()
    };
    let cluster = Cluster::start_with(config).await;
    let value = "x".repeat(10_000);
    for n in 0..30 {
        cluster.put(NODES[n % 3], format!("\x03{n:02}"), value.clone()).await;
    }
    let time = RealTime::new();
    let deadline = time.monotonic() + Duration::from_secs(60);
    let ranges = loop {
        let db = cluster.nodes[&NODES[0]].node().db();
        let ranges = db.ranges(Bytes::from("\x03")..Bytes::from("\x04")).await.unwrap();
        // A size counts a commit once it is applied, which can follow its acknowledgement.
        let is_counted = ranges.iter().map(|range| range.bytes).sum::<u64>() > 300_000;
        if is_counted && ranges.iter().all(|range| range.bytes <= 50_000) {
            break ranges;
        }
        assert!(time.monotonic() < deadline, "{ranges:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    assert!((7..=15).contains(&ranges.len()), "{ranges:?}");
    assert!(ranges.windows(2).all(|pair| pair[0].end == pair[1].start));
    for n in 0..30 {
        assert_eq!(cluster.get(NODES[1], format!("\x03{n:02}")).await, Some(value.clone().into()));
    }
}

/// The system clock with an adjustable offset.
struct Moved(RealTime, AtomicI64);

impl TimeSource for Moved {
    fn wall_ms(&self) -> u64 {
        self.0.wall_ms().saturating_add_signed(self.1.load(Ordering::SeqCst))
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        self.0.sleep(duration)
    }
}

fn moved(ms: i64) -> Arc<Moved> {
    Arc::new(Moved(RealTime::new(), AtomicI64::new(ms)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn only_the_node_with_a_wrong_clock_stops() {
    let mut cluster = Cluster::start().await;
    cluster.put(NODES[0], "\x03a", "1").await;
    for wrong_ms in [45_000, -45_000, 450] {
        cluster.nodes.remove(&NODES[2]).expect("it runs").stop().await;
        cluster.restart_by(NODES[2], moved(wrong_ms)).await;
        let failure = loop {
            if let Some(failure) = cluster.nodes[&NODES[2]].node().store().failure() {
                break failure;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        };
        assert_eq!(failure.kind, FailureKind::Clock);
        let direction = if wrong_ms > 0 { "ahead of n1's" } else { "behind n1's" };
        assert!(failure.what.contains(direction), "{failure}");
        // The failed node's gateway returns an error immediately; the other nodes keep working.
        let mut txn = cluster.nodes[&NODES[2]].node().db().begin(TxnOptions::default());
        let error = txn.get(Bytes::from("\x03a")).await.unwrap_err();
        assert_eq!(error.sqlstate(), "57P02");
        cluster.put(NODES[0], "\x03b", "2").await;
        assert_eq!(cluster.get(NODES[1], "\x03b").await, Some(Bytes::from("2")));
        cluster.nodes.remove(&NODES[2]).expect("it runs").stop().await;
        cluster.restart(NODES[2]).await;
        assert_eq!(cluster.get(NODES[2], "\x03b").await, Some(Bytes::from("2")));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_clock_that_is_ahead_for_a_while_changes_nothing() {
    let mut cluster = Cluster::start().await;
    let mut clocks = Vec::new();
    for node in NODES {
        cluster.nodes.remove(&node).expect("it runs").stop().await;
        clocks.push(moved(0));
        cluster.restart_by(node, clocks[clocks.len() - 1].clone()).await;
    }
    for (clock, node) in clocks.iter().zip(NODES) {
        cluster.put(node, "\x03a", "before").await;
        for ahead_ms in [45_000, 300_000, 0] {
            clock.1.store(ahead_ms, Ordering::SeqCst);
            for gateway in NODES {
                cluster.put(gateway, "\x03a", "meanwhile").await;
                let found = cluster.get(gateway, "\x03a").await;
                assert_eq!(found, Some(Bytes::from("meanwhile")), "{node} {ahead_ms}");
            }
        }
        assert_eq!(cluster.nodes[&node].node().unavailable_reason(), None);
    }
    for node in NODES {
        assert_eq!(cluster.nodes[&node].node().store().failure(), None);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_node_recovers_from_a_long_outage_by_a_snapshot() {
    let mut cluster = Cluster::start_with(StoreConfig {
        log_entries_max: 16,
        log_budget_bytes: 0,
        snapshot_part_bytes: 64 << 10,
        ..StoreConfig::recommended()
    })
    .await;
    let value = Bytes::from(vec![b'x'; 20_000]);
    cluster.put(NODES[0], "\x03a", "1").await;
    cluster.nodes.remove(&NODES[2]).expect("it runs").stop().await;
    // Write at least 1 MB, and until the leader has truncated its log past the stopped node.
    let begin = std::time::Instant::now();
    let mut count = 0;
    while count < 50 || begin.elapsed() < Duration::from_secs(6) {
        cluster.put(NODES[0], format!("\x03b{count}"), value.clone()).await;
        count += 1;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    cluster.restart(NODES[2]).await;
    while cluster.nodes[&NODES[2]].node().store().snapshots_installed() == 0 {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    // Every quorum now needs the restored node.
    cluster.nodes.remove(&NODES[1]).expect("it runs").stop().await;
    for node in [NODES[0], NODES[2]] {
        cluster.put(node, "\x03c", "2").await;
    }
    cluster.nodes.remove(&NODES[0]).expect("it runs").stop().await;
    cluster.restart(NODES[1]).await;
    for n in 0..count {
        assert_eq!(cluster.get(NODES[2], format!("\x03b{n}")).await, Some(value.clone()));
    }
    assert_eq!(cluster.get(NODES[1], "\x03c").await, Some(Bytes::from("2")));
    // Restart from the installed snapshot.
    cluster.nodes.remove(&NODES[2]).expect("it runs").stop().await;
    cluster.restart(NODES[2]).await;
    cluster.put(NODES[2], "\x03d", "3").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_lease_goes_to_the_gateway_that_asks_for_its_range() {
    let cluster = Cluster::start().await;
    cluster.put(NODES[0], "\x03a", "1").await;
    let holds = |node: NodeId| {
        let held = cluster.nodes[&node].node().store().held_ranges();
        held.iter().any(|range| range.contains_key(b"\x03a"))
    };
    for node in NODES {
        while !holds(node) {
            for _ in 0..100 {
                assert_eq!(cluster.get(node, "\x03a").await, Some(Bytes::from("1")));
            }
        }
    }
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    let holds = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), holds).await.expect(what);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn timestamps_are_closed_while_statements_occupy_every_thread() {
    let cluster = Cluster::start().await;
    cluster.put(NODES[0], "\x03a", "1").await;
    let busy = Arc::new(());
    for node in cluster.nodes.values() {
        for _ in 0..std::thread::available_parallelism().unwrap().get() {
            let busy = Arc::downgrade(&busy);
            let statement = async move {
                while busy.strong_count() > 0 {
                    std::thread::sleep(Duration::from_millis(50));
                }
            };
            node.node().env().tasks.spawn("statement", Box::pin(statement));
        }
    }
    let first = cluster.nodes[&NODES[0]].node().env();
    let begun = first.clock.now();
    for node in cluster.nodes.values() {
        until("time is closed", || node.node().router().closed_here() > Some(begun)).await;
    }
    // A request for endless support is refused without side effects, but it must be answered.
    let request = kv::rpc::SupportRequest { incarnation: 0, until: u64::MAX };
    let request = kv::rpc::RpcRequest { body: Some(kv::rpc::RequestBody::Support(request)) };
    let call = first.transport.call(NODES[1], request);
    tokio::time::timeout(Duration::from_secs(30), call).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_lagging_node_is_not_ready_and_its_peers_may_not_stop() {
    let mut cluster = Cluster::start_with(StoreConfig {
        log_entries_max: 16,
        log_budget_bytes: 0,
        snapshot_part_bytes: 16 << 10,
        snapshot_bytes_per_second: 16 << 10,
        ..StoreConfig::recommended()
    })
    .await;
    cluster.put(NODES[0], "\x03a", "1").await;
    cluster.nodes.remove(&NODES[2]).expect("it runs").stop().await;
    // The leader truncates its log meanwhile, and the snapshot will take more than two minutes.
    for key in 0..120 {
        cluster.put(NODES[0], format!("\x03b{key}"), vec![b'x'; 20_000]).await;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    cluster.restart(NODES[2]).await;
    let nodes = NODES.map(|id| cluster.nodes[&id].node());
    let [current, _, lagging] = nodes.map(|node| HealthMonitor::start(node.env(), node.store()));
    // With so short a log, a system range may need a snapshot too, which then waits behind this one.
    let names_the_range = |reason: String| {
        reason.starts_with("catching up: this node lags behind in ")
            && (reason.ends_with("range r3") || reason.ends_with(", r3)"))
    };
    until("the lag is reported", || lagging.report().not_ready.is_some_and(names_the_range)).await;
    until("the others are ready", || current.report().not_ready.is_none()).await;
    let check_stop = async |node| {
        let request =
            NodesRequest { operation: Some(NodeOperation::CheckStop(node)), ..Default::default() };
        nodes[0].router().nodes(request).await.unwrap().obstacles.unwrap().waiting
    };
    // The peers need up to a second to dial the restarted node.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let waiting = check_stop(2).await;
    assert!(waiting.concat().contains("n3 is catching up, so stopping n2"), "{waiting:?}");
    assert_eq!(check_stop(3).await, [""; 0]);
    assert!(lagging.report().not_ready.is_some());
}
