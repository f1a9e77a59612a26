//! Restarts with clocks that have moved.

use std::time::Duration;

use kv::mutant::Mutant;
use kv::rpc::{NodeOperation, NodeReport, NodesRequest};
use kv::version::VersionRange;
use tokio::time::{Instant, sleep};
use txn::db::TxnOptions;

use super::costs::plain_seed;
use super::{KEY, holder, in_the_world};
use jepsen_style_tests::sim::clock_faults::step_across_restart;
use jepsen_style_tests::sim::cluster::Cluster;
use jepsen_style_tests::sim::settings::{self, ALL, NODES};

/// Enough writes for the lease to outlive its expiration in the log.
const WRITES: u8 = 80;

async fn count_up(cluster: &Cluster) {
    let (node, _) = cluster.node(holder(cluster).await).unwrap();
    for value in 1..=WRITES {
        sleep(Duration::from_millis(100)).await;
        let mut txn = node.db().begin(TxnOptions::default());
        txn.put(KEY.into(), vec![value].into()).unwrap();
        txn.commit().await.unwrap();
    }
}

/// The result of the first read that succeeds, and the simulated time until then.
async fn first_read(cluster: &Cluster) -> (Option<u8>, Duration) {
    let (start, (node, _)) = (Instant::now(), cluster.node(NODES[0]).unwrap());
    while start.elapsed() < Duration::from_secs(30) {
        if let Ok(value) = node.db().begin(TxnOptions::default()).get(KEY.into()).await {
            return (value.map(|value| value[0]), start.elapsed());
        }
        sleep(Duration::from_millis(100)).await;
    }
    panic!("the cluster does not recover");
}

async fn read_after_step(step_ms: i64, mutant: Option<Mutant>) -> (Option<u8>, Duration) {
    let cluster = Cluster::start(plain_seed(), mutant, None).await;
    count_up(&cluster).await;
    step_across_restart(&cluster, step_ms).await;
    let read = first_read(&cluster).await;
    cluster.stop().await;
    assert_eq!(*cluster.faults.borrow(), Vec::<String>::new());
    read
}

#[tokio::test(start_paused = true)]
async fn acknowledged_writes_are_read_after_all_clocks_went_back() {
    in_the_world(async {
        for back_ms in [0, 1_000, 10_000] {
            let (value, wait) = read_after_step(-back_ms, None).await;
            assert_eq!(value, Some(WRITES), "{back_ms} ms back");
            assert!(wait < Duration::from_millis(back_ms as u64 + 3_200), "{back_ms}: {wait:?}");
        }
        assert!(read_after_step(-10_000, Some(Mutant::ClockBoundIgnored)).await.0 < Some(WRITES));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn nodes_refuse_a_clock_that_is_far_behind_and_start_when_it_is_corrected() {
    in_the_world(async {
        let cluster = Cluster::start(plain_seed(), None, None).await;
        count_up(&cluster).await;
        step_across_restart(&cluster, -3_600_000).await;
        assert!(NODES.iter().all(|id| cluster.node(*id).is_none()));
        assert!(cluster.faults.take()[0].contains("the clock is 3602 s behind"));
        step_across_restart(&cluster, 3_600_000).await;
        assert_eq!(first_read(&cluster).await.0, Some(WRITES));
        cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn one_start_with_a_clock_in_the_future_does_not_block_the_next() {
    in_the_world(async {
        let cluster = Cluster::start(plain_seed(), None, None).await;
        count_up(&cluster).await;
        ALL.iter().for_each(|other| cluster.network.cut(*other, NODES[0]));
        for error_ms in [3_600_000, 0] {
            sleep(Duration::from_secs(2)).await;
            cluster.crash(NODES[0]).await;
            cluster.set_clock_error(NODES[0], error_ms);
            cluster.restart(NODES[0]);
        }
        cluster.network.heal_all();
        assert_eq!(first_read(&cluster).await.0, Some(WRITES));
        cluster.stop().await;
    })
    .await;
}

/// Restarts a single node that has counted up, with its clock set back.
async fn single_node_after_step(back_ms: i64) -> Cluster {
    let mut growth = settings::growth_of(1);
    growth.founders = &NODES[..1];
    let cluster = Cluster::start_with(plain_seed(), None, None, Some(growth)).await;
    for id in &ALL[1..] {
        cluster.lose(*id);
        cluster.crash(*id).await;
    }
    count_up(&cluster).await;
    step_across_restart(&cluster, -back_ms).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_single_node_continues_from_its_bound_without_waiting() {
    in_the_world(async {
        let cluster = single_node_after_step(3_600_000).await;
        assert_eq!(first_read(&cluster).await.0, Some(WRITES));
        cluster.stop().await;
    })
    .await;
}

/// The newcomer's reads would miss the writes that are ahead of its clock.
#[tokio::test(start_paused = true)]
async fn a_single_node_admits_no_other_until_its_clock_has_caught_up() {
    in_the_world(async {
        let cluster = single_node_after_step(20_000).await;
        assert_eq!(first_read(&cluster).await.0, Some(WRITES));
        let (start, (node, _)) = (Instant::now(), cluster.node(NODES[0]).unwrap());
        let lead_ms = || {
            let clock = &node.env().clock;
            let present = clock.passed_everywhere().saturating_add(clock.max_offset());
            clock.now().wall_ms().saturating_sub(present.wall_ms())
        };
        assert!(lead_ms() > 10_000, "the node is only {} ms ahead", lead_ms());
        let supported = Some(VersionRange::BUILD);
        let newcomer = NodeReport { identity: u64::MAX, supported, ..NodeReport::default() };
        let operation = Some(NodeOperation::Join(newcomer));
        let request = NodesRequest { operation, ..NodesRequest::default() };
        while let Err(error) = node.router().nodes(request.clone()).await {
            assert!(start.elapsed() < Duration::from_secs(60), "never admitted: {error}");
            sleep(Duration::from_millis(100)).await;
        }
        assert!(lead_ms() <= 1, "admitted {} ms before the clock had caught up", lead_ms());
        drop(node);
        cluster.stop().await;
    })
    .await;
}
