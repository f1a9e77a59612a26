//! READ COMMITTED beside SERIALIZABLE: what TPC-B costs, and the drill of lost locks.

use std::sync::Arc;
use std::time::Duration;

use jepsen_style_tests::rng::SeedRng;
use jepsen_style_tests::sim::scale::Operation::Tpcb;
use jepsen_style_tests::sim::scale::{Bench, Layout, Load};
use jepsen_style_tests::sim::wire_client::WireClient;
use jepsen_style_tests::sim::{Parts, SeedOptions, run_seed};
use kv::ids::NodeId;
use kv::mutant::Mutant;
use kv_sim::disk::SyncLatency;
use tokio::time::{Instant, sleep};

use super::in_the_world;

/// The last shows that the counts would reveal a replicated lock.
const SETTINGS: [&str; 3] = [
    "default_transaction_isolation = serializable",
    "default_transaction_isolation = 'read committed'",
    "synchronous_locks = on",
];

#[tokio::test(start_paused = true)]
async fn tpcb_on_one_node_takes_no_more_entries_or_syncs() {
    in_the_world(async {
        // With one range of each table, the sessions contend for 40 branches.
        let bench = Bench::start(Layout::even(1), &[Tpcb]).await.unwrap();
        for setting in SETTINGS {
            bench.time(&format!("ALTER DATABASE defaultdb SET {setting}")).await.unwrap();
            let report = bench.run(Load::busy(Tpcb, 8, 10)).await.unwrap();
            let counts = report.nodes[0];
            // A joint commit has an entry for each of four tables, and at most one sync. The node
            // may also renew a lease or a claim.
            let is_least = (320..=326).contains(&counts.entries) && counts.syncs <= 82;
            assert_eq!(is_least, setting != SETTINGS[2], "{setting}: {counts:?}");
        }
        bench.cluster.stop().await;
    })
    .await;
}

/// Syncs are so slow that a transaction's duration counts its waits for consensus.
#[tokio::test(start_paused = true)]
async fn tpcb_on_three_nodes_waits_for_consensus_only_at_its_commit() {
    const SYNC: Duration = Duration::from_millis(50);
    in_the_world(async {
        let bench = Bench::start(Layout::even(3), &[Tpcb]).await.unwrap();
        let cluster = &bench.cluster;
        for id in cluster.ids() {
            cluster.disk(id).set_latency(Some(SyncLatency {
                time: Arc::new(cluster.time(id)),
                rng: Arc::new(SeedRng::stream(cluster.seed, "slow disk", id.0)),
                range: SYNC..SYNC + Duration::from_millis(1),
            }));
        }
        let mut client = WireClient::open(cluster, NodeId(1)).await.unwrap();
        let add = |table, id| format!("UPDATE {table} SET balance = balance + 1 WHERE id = {id}");
        let text = format!(
            "BEGIN; {}; SELECT balance FROM accounts WHERE id = 1; {}; {}; \
             INSERT INTO history VALUES (1, 1); COMMIT",
            add("accounts", 1),
            add("tellers", 41),
            add("branches", 81)
        );
        let mut waits = Vec::new();
        for setting in SETTINGS {
            assert_eq!(client.query(&format!("SET {setting}")).await.unwrap().error, None);
            // The fastest run has not queued behind a sync of other work.
            let mut fastest = Duration::MAX;
            for _ in 0..16 {
                sleep(Duration::from_millis(1_130)).await;
                let start = Instant::now();
                assert_eq!(client.query(&text).await.unwrap().error, None);
                fastest = fastest.min(start.elapsed());
            }
            waits.push(fastest.as_millis() / SYNC.as_millis());
        }
        // The transaction locks three rows.
        assert!(waits[1] <= waits[0] && waits[2] >= waits[1] + 3, "{waits:?}");
        cluster.stop().await;
    })
    .await;
}

#[test]
fn the_lock_drill_passes_and_finds_each_of_its_mutants() {
    let violations = |seed, mutant| {
        let parts = Parts::LockDrill;
        run_seed(&SeedOptions { seed, mutant, parts, ..Default::default() }).violations.concat()
    };
    for seed in 1..=2 {
        assert_eq!(violations(seed, None), "", "seed {seed}");
    }
    let commit = "ASYNC-LOCKS-1 to ASYNC-LOCKS-3";
    for (mutant, rule) in [
        (Mutant::WriteOverLostLock, commit),
        (Mutant::LostLockUnverified, commit),
        (Mutant::LockRetakenAfterChange, "REFRESH-1"),
        (Mutant::LockReplicationUnawaited, commit),
    ] {
        let found = (1..=6).map(|seed| violations(seed, Some(mutant))).find(|it| !it.is_empty());
        assert!(found.as_ref().is_some_and(|it| it.starts_with(rule)), "{mutant:?}: {found:?}");
    }
}
