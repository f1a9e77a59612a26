//! Replica moves through a stale range cache, and their duration.

use std::time::Duration;

use bytes::Bytes;
use kv::api::{Routing, SendError};
use kv::ids::NodeId;
use kv::range::bootstrap::DATA_PREFIX;
use kv::range::members::ReplicaTarget;
use kv::store::StoreConfig;
use tokio::time::{Instant, sleep};

use super::{holder, in_the_world};
use jepsen_style_tests::sim::cluster::Cluster;
use jepsen_style_tests::sim::settings::NODES;

const KEY: Bytes = Bytes::from_static(&[DATA_PREFIX, b'm']);
/// Time for the range directory to be updated.
const NEWS: Duration = Duration::from_secs(2);

async fn cluster() -> Cluster {
    let cluster = Cluster::start(super::costs::plain_seed(), None, None).await;
    holder(&cluster).await;
    cluster
}

/// Returns the initial placement plus one replica.
fn places() -> Vec<ReplicaTarget> {
    NODES.into_iter().chain([NodeId(4)]).map(ReplicaTarget::first_of).collect()
}

/// A request for a range that was merged away must not follow leaseholder redirects forever.
#[tokio::test(start_paused = true)]
async fn a_range_is_found_that_has_taken_the_place_of_a_merged_one() {
    in_the_world(async {
        let cluster = cluster().await;
        let [knows, asks] = [1, 5].map(|id| cluster.node(NodeId(id)).unwrap().0.router().clone());
        let left = asks.split(KEY).await.unwrap().remove(0);
        sleep(NEWS).await;
        let shows = cluster.node(NodeId(4)).unwrap().0.router().clone();
        shows.status(KEY).await.unwrap();
        knows.merge(left.start).await.unwrap();
        let right = knows.split(KEY).await.unwrap().remove(1);
        sleep(NEWS).await;
        assert_eq!(shows.status(KEY).await.unwrap().descriptor.id(), right.id());
        assert!(matches!(asks.move_replicas(KEY, places()).await, Err(SendError::Moved)));
        assert_eq!(asks.move_replicas(KEY, places()).await.unwrap().id(), right.id());
        cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_left_side_of_a_split_is_not_moved_for_the_right() {
    in_the_world(async {
        let cluster = cluster().await;
        let [knows, asks] = [1, 5].map(|id| cluster.node(NodeId(id)).unwrap().0.router().clone());
        asks.covering(KEY).await.unwrap();
        knows.split(KEY).await.unwrap();
        sleep(NEWS).await;
        assert_eq!(asks.move_replicas(KEY, places()).await.unwrap().start, KEY);
        cluster.stop().await;
    })
    .await;
}

/// Waiting for two periodic engine syncs would add about three seconds to each snapshot.
#[tokio::test(start_paused = true)]
async fn a_small_snapshot_waits_for_no_regular_sync() {
    in_the_world(async {
        let cluster = cluster().await;
        let router = cluster.node(NODES[0]).unwrap().0.router().clone();
        router.split(KEY).await.unwrap();
        sleep(NEWS).await;
        let begin = Instant::now();
        router.move_replicas(KEY, places()).await.unwrap();
        assert!(
            begin.elapsed() < StoreConfig::recommended().sync_interval,
            "{:?}",
            begin.elapsed()
        );
        cluster.stop().await;
    })
    .await;
}

/// A node that returns without leases gets no request that would show that it is back.
#[tokio::test(start_paused = true)]
async fn an_error_names_only_a_node_that_was_recently_unreachable() {
    in_the_world(async {
        let cluster = cluster().await;
        let (gone, (gateway, _)) = (holder(&cluster).await, cluster.node(NodeId(4)).unwrap());
        let router = gateway.router();
        let range = router.covering(KEY).await.unwrap();
        let missed_deadline = async || {
            router.describe(&range).await.unwrap();
            let now = gateway.env().clock.monotonic();
            let sent = router.send(range.clone(), Default::default(), true, now).await;
            // The failure has evicted the leaseholder, and a later search would ask every node.
            router.describe(&range).await.unwrap();
            sent.map(drop).unwrap_err().to_string()
        };
        cluster.crash(gone).await;
        let error = missed_deadline().await;
        assert!(error.contains(&format!("cannot reach {gone}")), "{error}");
        sleep(NEWS).await;
        cluster.restart(gone);
        sleep(Duration::from_secs(6)).await;
        let error = missed_deadline().await;
        assert!(error.ends_with("none served the request"), "{error}");
        cluster.stop().await;
    })
    .await;
}
