//! Counts the bytes that a write adds to the Raft log.

use std::time::Duration;

use jepsen_style_tests::sim::cluster::Cluster;
use jepsen_style_tests::sim::wire_client::WireClient;
use kv::store::stats;

use super::costs::plain_seed;
use super::{holder, in_the_world};

const ROW_BYTES: u64 = 100;
/// What the store counts for an entry besides its command.
const ENTRY_BYTES: u64 = 128;
/// The keys, timestamps and other fields of an update's command.
const COMMAND_BYTES: u64 = 120;
const UPDATES: u64 = 50;

#[tokio::test(start_paused = true)]
async fn the_log_holds_each_version_of_a_row_once() {
    in_the_world(async {
        let cluster = Cluster::start(plain_seed(), None, None).await;
        let at = holder(&cluster).await;
        let mut client = WireClient::open(&cluster, at).await.unwrap();
        let logged = || stats::totals(cluster.node(at).unwrap().0.store()).log_bytes;
        let mut cost = async |statement: &str, times: u64| {
            let before = logged();
            for _ in 0..times {
                assert_eq!(client.query(statement).await.unwrap().error, None, "{statement}");
            }
            // Lets the cleanup end.
            tokio::time::sleep(Duration::from_secs(2)).await;
            (logged() - before) / times
        };
        cost("CREATE TABLE t (k INT PRIMARY KEY, n INT, pad TEXT)", 1).await;
        cost("ALTER TABLE t SPLIT AT VALUES (5)", 1).await;
        let mut costs = Vec::new();
        for row_bytes in [ROW_BYTES, 3 * ROW_BYTES] {
            // The other columns and the tags take 20 bytes.
            let pad = format!("repeat('x', {})", row_bytes - 20);
            cost("DELETE FROM t", 1).await;
            cost(&format!("INSERT INTO t VALUES (1, 0, {pad}), (9, 0, {pad})"), 1).await;
            let one_phase = cost("UPDATE t SET n = n + 1 WHERE k = 1", UPDATES).await;
            costs.push((one_phase, cost("UPDATE t SET n = n + 1", UPDATES).await));
        }
        eprintln!("log bytes of an update in one range and in two: {costs:?}");
        let least = ENTRY_BYTES + ROW_BYTES;
        assert!((least..least + COMMAND_BYTES).contains(&costs[0].0), "{costs:?}");
        // Each version adds its bytes once, although intents are written, resolved and replaced.
        let added = 2 * ROW_BYTES;
        assert!((costs[1].0 - costs[0].0).abs_diff(added) < added / 4, "{costs:?}");
        assert!((costs[1].1 - costs[0].1).abs_diff(2 * added) < added / 2, "{costs:?}");
        cluster.stop().await;
    })
    .await;
}
