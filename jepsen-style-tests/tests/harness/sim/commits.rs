//! Joint commits on a real store.

use std::time::Duration;

use bytes::Bytes;
use jepsen_style_tests::sim::cluster::Cluster;
use jepsen_style_tests::sim::scale::{Bench, Layout, Operation};
use jepsen_style_tests::sim::wire_client::WireClient;
use kv::engine::Engine;
use kv::ids::NodeId;
use kv::keys::{self, Space};
use kv::range::bootstrap::{DATA_PREFIX, KEYSPACE_END};
use kv_sim::disk::Stall;
use tokio::time::{sleep, timeout};

use super::in_the_world;

const NODE: NodeId = NodeId(1);
const ADD: &str = "BEGIN; UPDATE accounts SET balance = balance + 1 WHERE id = 1; \
    UPDATE tellers SET balance = balance + 1 WHERE id = 1; \
    UPDATE branches SET balance = balance + 1 WHERE id = 1; \
    INSERT INTO history VALUES (1, 1); COMMIT";

/// Counts the intents and records among the tables.
fn provisional(cluster: &Cluster) -> usize {
    let snapshot = cluster.engine(NODE).unwrap().snapshot();
    let span = |space| keys::engine_span(space, &Bytes::from_static(&[DATA_PREFIX]), KEYSPACE_END);
    [Space::Lock, Space::RangeLocal].map(|space| snapshot.scan(span(space)).count()).iter().sum()
}

/// Returns whether all four tables show `count` transactions.
async fn shows(client: &mut WireClient, count: u32) -> bool {
    let sum = |table| format!("(SELECT sum(balance) FROM {table}) = {count}");
    let all = ["accounts", "tellers", "branches"].map(sum).join(" AND ");
    let text = format!("SELECT 1 / ({all} AND (SELECT count(*) FROM history) = {count})::int");
    let error = client.query(&text).await.unwrap().error;
    assert!(error.as_ref().is_none_or(|(state, _)| state == "22012"), "{error:?}");
    error.is_none()
}

#[tokio::test(start_paused = true)]
async fn a_joint_commit_leaves_no_intent_and_survives_a_crash_whole_or_not_at_all() {
    in_the_world(async {
        let bench = Bench::start(Layout { ranges: 2, ..Layout::even(1) }, &[Operation::Tpcb])
            .await
            .unwrap();
        let cluster = &bench.cluster;
        let mut client = WireClient::open(cluster, NODE).await.unwrap();
        let (mut count, mut outcomes) = (0, [0; 2]);
        for _ in 0..12 {
            assert_eq!(client.query(ADD).await.unwrap().error, None);
            assert_eq!(provisional(cluster), 0);
            count += 1;
            // The log has the next write but never syncs it, so the crash keeps a random part.
            cluster.disk(NODE).set_stalled(Some(Stall::All));
            assert!(timeout(Duration::from_millis(50), client.query(ADD)).await.is_err());
            cluster.crash(NODE).await;
            cluster.disk(NODE).set_stalled(None);
            cluster.restart(NODE);
            sleep(Duration::from_secs(5)).await;
            client = WireClient::open(cluster, NODE).await.unwrap();
            let has_survived = !shows(&mut client, count).await;
            count += u32::from(has_survived);
            assert!(shows(&mut client, count).await, "a part of a commit is missing");
            outcomes[usize::from(has_survived)] += 1;
        }
        assert!(outcomes[0] > 0, "no crash lost the write: {outcomes:?}");
        cluster.stop().await;
    })
    .await;
}
