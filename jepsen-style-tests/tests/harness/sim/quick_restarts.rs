//! Restarts of a store that has never had a peer (`kv::clock::watermark`).

use std::time::Duration;

use kv::clock::{TimeSource, Timestamp};
use kv::ids::NodeId;
use kv::mutant::Mutant;
use kv::rpc::{NodeOperation, NodeReport, NodesRequest};
use kv::version::VersionRange;
use node::node::Node;
use tokio::time::{Instant, sleep};
use txn::db::{Flush, TxnOptions};

use super::costs::plain_seed;
use super::{KEY, in_the_world};
use jepsen_style_tests::sim::cluster::Cluster;
use jepsen_style_tests::sim::settings::{self, NODES};

const ALONE: NodeId = NODES[0];
/// A few syncs. An election or a lease takes more than a second.
const AT_ONCE: Duration = Duration::from_millis(100);

async fn single_node(mutant: Option<Mutant>) -> Cluster {
    let mut growth = settings::growth_of(1);
    (growth.founders, growth.starts_alone) = (&NODES[..1], true);
    let cluster = Cluster::start_with(plain_seed(), mutant, None, Some(growth)).await;
    assert!(time_to_leases(&cluster).await < AT_ONCE);
    cluster
}

fn node(cluster: &Cluster) -> Node {
    cluster.node(ALONE).unwrap().0
}

async fn time_to_leases(cluster: &Cluster) -> Duration {
    let (start, store) = (Instant::now(), node(cluster).store().clone());
    while store.held_ranges().len() < store.descriptors().len() {
        assert!(start.elapsed() < Duration::from_secs(30), "the node takes no leases");
        sleep(Duration::from_millis(1)).await;
    }
    start.elapsed()
}

/// Crashes the node if it runs, steps its clock, and returns how long it takes to start.
async fn restart(cluster: &Cluster, step_ms: i64) -> Duration {
    cluster.crash(ALONE).await;
    let time = cluster.time(ALONE);
    time.set_offset_ms(time.offset_ms() + step_ms);
    cluster.restart(ALONE);
    time_to_leases(cluster).await
}

async fn write(cluster: &Cluster, value: u8) -> Timestamp {
    let mut txn = node(cluster).db().begin(TxnOptions::default());
    txn.put(KEY.into(), vec![value].into()).unwrap();
    txn.commit().await.unwrap()
}

async fn read(cluster: &Cluster) -> (Option<u8>, Timestamp) {
    let mut txn = node(cluster).db().begin(TxnOptions::default());
    (txn.get(KEY.into()).await.unwrap().map(|value| value[0]), txn.read_ts())
}

/// Returns whether a write after the step follows a read before it, which has left no trace in the
/// store. Also returns the time to start.
async fn step(step_ms: i64, reboots: bool, mutant: Option<Mutant>) -> (bool, Duration) {
    let cluster = single_node(mutant).await;
    write(&cluster, 1).await;
    // The lease outlives its expiration in the log, and the read falls between two ticks.
    sleep(Duration::from_millis(4_250)).await;
    let (_, read_ts) = read(&cluster).await;
    if reboots {
        cluster.reboot(ALONE).await;
        // A process that dies before it has its leases must leave no watermark.
        let time = cluster.time(ALONE);
        time.set_offset_ms(time.offset_ms() + step_ms);
        cluster.restart(ALONE);
        sleep(Duration::from_millis(if step_ms < 0 { 150 } else { 0 })).await;
    }
    let wait = restart(&cluster, if reboots { 0 } else { step_ms }).await;
    let is_safe = read(&cluster).await.0 == Some(1) && write(&cluster, 2).await > read_ts;
    cluster.stop().await;
    assert_eq!(cluster.faults.take(), Vec::<String>::new());
    (is_safe, wait)
}

#[tokio::test(start_paused = true)]
async fn a_restart_is_quick_and_follows_all_earlier_reads_whatever_the_clock_does() {
    in_the_world(async {
        for step_ms in [-3_600_000, -2_000, -300, 0, 5_000, 3_600_000] {
            let (is_safe, wait) = step(step_ms, false, None).await;
            assert!(is_safe && wait < AT_ONCE, "{step_ms} ms: {wait:?}");
            let (is_safe, wait) = step(step_ms, true, None).await;
            assert!(is_safe && (step_ms <= 0 || wait < AT_ONCE), "{step_ms} ms, reboot: {wait:?}");
        }
        assert!(!step(-300, false, Some(Mutant::WatermarkIgnored)).await.0);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn rapid_restarts_keep_the_clock_near_until_a_peer_ends_them() {
    in_the_world(async {
        let cluster = single_node(None).await;
        for value in 0..100 {
            write(&cluster, value).await;
            assert!(restart(&cluster, 0).await < AT_ONCE);
            let (found, ts) = read(&cluster).await;
            assert_eq!(found, Some(value));
            assert!(ts.wall_ms() <= cluster.time(ALONE).wall_ms() + 20, "after {value} restarts");
        }
        let (start, supported) = (Instant::now(), Some(VersionRange::BUILD));
        let newcomer = NodeReport { identity: u64::MAX, supported, ..NodeReport::default() };
        let operation = Some(NodeOperation::Join(newcomer));
        let request = NodesRequest { operation, ..NodesRequest::default() };
        node(&cluster).router().nodes(request).await.unwrap();
        assert!(start.elapsed() < AT_ONCE);
        sleep(Duration::from_secs(1)).await;
        assert!(restart(&cluster, 0).await > Duration::from_secs(1));
        cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_transaction_of_the_previous_process_delays_no_writer() {
    in_the_world(async {
        let cluster = single_node(None).await;
        let mut open = node(&cluster).db().begin(TxnOptions::default());
        open.put(KEY.into(), vec![1].into()).unwrap();
        open.flush(Flush::Begin).await.unwrap();
        // Its heartbeat writes a record.
        sleep(Duration::from_secs(2)).await;
        restart(&cluster, 0).await;
        let start = Instant::now();
        write(&cluster, 2).await;
        assert!(start.elapsed() < AT_ONCE, "{:?}", start.elapsed());
        drop(open);
        cluster.stop().await;
    })
    .await;
}
