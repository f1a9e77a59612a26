//! Commits of one row share syncs (`server::provisional`).

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use jepsen_style_tests::rng::SeedRng;
use jepsen_style_tests::sim::cluster::Cluster;
use jepsen_style_tests::sim::scale::{Bench, Layout};
use jepsen_style_tests::sim::wire_client::{Responses, WireClient};
use kv::ids::NodeId;
use kv::store::stats;
use kv_sim::disk::{Stall, SyncLatency};
use tokio::time::{sleep, timeout};

use super::in_the_world;

const SESSIONS: u64 = 8;
const ROUNDS: u64 = 8;
const COMMITS: u64 = SESSIONS * ROUNDS;
/// Long beside a message, as on a real disk.
const SYNC: Duration = Duration::from_millis(20);

const ADD: &str = "UPDATE branches SET balance = balance + 1 WHERE id = 0";
const ADD_AND_SHOW: &str = "UPDATE branches SET balance = balance + 1 WHERE id = 0 RETURNING *";
const TPCB: &[&str] = &[
    "BEGIN",
    "UPDATE accounts SET balance = balance + 1 WHERE id = $id",
    "SELECT balance FROM accounts WHERE id = $id",
    "UPDATE tellers SET balance = balance + 1 WHERE id = $id",
    ADD,
    "INSERT INTO history VALUES ($id, 1)",
    "COMMIT",
];
/// The client sees the row, so each transaction must wait for the last one's sync.
const READS_FIRST: &[&str] =
    &["BEGIN", "SELECT * FROM branches WHERE id = 0 FOR UPDATE", ADD, "COMMIT"];

async fn succeed(client: &mut WireClient, text: &str) -> Responses {
    let responses = client.query(text).await.unwrap();
    assert_eq!(responses.error, None, "{text}");
    responses
}

async fn start(nodes: u64, is_split: bool) -> Cluster {
    let cluster = Bench::start(Layout::even(nodes), &[]).await.unwrap().cluster;
    let mut client = WireClient::open(&cluster, NodeId(1)).await.unwrap();
    for table in ["accounts", "tellers", "branches"] {
        succeed(&mut client, &format!("CREATE TABLE {table} (id int PRIMARY KEY, balance int)"))
            .await;
        succeed(&mut client, &format!("INSERT INTO {table} SELECT generate_series(0, 9), 0")).await;
        if is_split {
            succeed(&mut client, &format!("ALTER TABLE {table} SPLIT AT VALUES (0), (5)")).await;
        }
    }
    succeed(&mut client, "CREATE TABLE history (id int, delta int)").await;
    for id in cluster.ids() {
        let (time, rng) = (Arc::new(cluster.time(id)), Arc::new(SeedRng::stream(1, "disk", id.0)));
        cluster.disk(id).set_latency(Some(SyncLatency { time, rng, range: SYNC..SYNC * 11 / 10 }));
    }
    cluster
}

async fn balance(client: &mut WireClient) -> u64 {
    let rows = succeed(client, "SELECT balance FROM branches WHERE id = 0").await.rows;
    rows[0][0].as_ref().unwrap().parse().unwrap()
}

/// Runs `COMMITS` transactions from all nodes, and returns the syncs of the busiest one.
async fn syncs(cluster: &Cluster, level: &str, statements: &[&str]) -> u64 {
    let ids = cluster.ids();
    let mut clients = Vec::new();
    for (number, id) in (0..SESSIONS).zip(ids.iter().cycle()) {
        let mut client = WireClient::open(cluster, *id).await.unwrap();
        succeed(&mut client, &format!("SET default_transaction_isolation = '{level}'")).await;
        succeed(&mut client, "SELECT FROM accounts, tellers, branches, history LIMIT 0").await;
        clients.push((number.to_string(), client));
    }
    let count = |id: &NodeId| stats::totals(cluster.node(*id).unwrap().0.store()).log_syncs;
    let expected = balance(&mut clients[0].1).await + COMMITS;
    let before: Vec<u64> = ids.iter().map(count).collect();
    join_all(clients.iter_mut().map(|(id, client)| async move {
        for _ in 0..ROUNDS {
            for statement in statements {
                succeed(client, &statement.replace("$id", id)).await;
            }
        }
    }))
    .await;
    let most = ids.iter().zip(before).map(|(id, before)| count(id) - before).max().unwrap();
    assert_eq!(balance(&mut clients[0].1).await, expected);
    most
}

#[tokio::test(start_paused = true)]
async fn contended_commits_of_one_row_share_syncs() {
    in_the_world(async {
        let mut counts = Vec::new();
        for (nodes, is_split) in [(1, false), (1, true), (3, false)] {
            let cluster = start(nodes, is_split).await;
            for level in ["serializable", "read committed"] {
                for statements in [&[ADD][..], &[ADD_AND_SHOW], TPCB] {
                    let syncs = syncs(&cluster, level, statements).await;
                    let case =
                        format!("{nodes} nodes, split {is_split}, {level}, {}", statements[0]);
                    counts.push((case, syncs));
                }
            }
            let syncs = syncs(&cluster, "serializable", READS_FIRST).await;
            assert!(syncs > COMMITS / 2, "{nodes} nodes: {syncs} syncs");
            cluster.stop().await;
        }
        assert!(counts.iter().all(|(_, syncs)| *syncs <= COMMITS / 2), "{counts:#?}");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_dependent_of_a_joint_commit_survives_a_power_loss_only_with_it() {
    in_the_world(async {
        let (cluster, node) = (start(1, true).await, NodeId(1));
        let first = format!("UPDATE accounts SET balance = balance + 1 WHERE id = 0; {ADD}");
        let mut lost = 0;
        for _ in 0..6 {
            let mut clients = Vec::new();
            for _ in 0..4 {
                clients.push(WireClient::open(&cluster, node).await.unwrap());
            }
            let [predecessor, dependent, last, reader] = &mut clients[..] else { unreachable!() };
            succeed(reader, "UPDATE accounts SET balance = 0; UPDATE branches SET balance = 0")
                .await;
            sleep(SYNC * 5).await;
            cluster.disk(node).set_stalled(Some(Stall::All));
            assert!(timeout(SYNC, predecessor.query(&first)).await.is_err());
            let block = "BEGIN; UPDATE branches SET balance = balance + 10 WHERE id = 0";
            timeout(SYNC, succeed(dependent, block)).await.expect("the row is released");
            assert!(timeout(SYNC, dependent.query("COMMIT")).await.is_err());
            assert!(timeout(SYNC, last.query(ADD)).await.is_err());
            assert!(timeout(SYNC, balance(reader)).await.is_err());
            cluster.crash(node).await;
            cluster.disk(node).set_stalled(None);
            cluster.restart(node);
            sleep(Duration::from_secs(5)).await;
            let mut client = WireClient::open(&cluster, node).await.unwrap();
            let account = succeed(&mut client, "SELECT FROM accounts WHERE balance = 1").await;
            let state = (account.rows.len(), balance(&mut client).await);
            assert!(matches!(state, (0, 0) | (1, 1 | 11 | 12)), "{state:?}");
            lost += u32::from(state == (0, 0));
        }
        assert!(lost > 0, "no power loss lost the commit");
        cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_block_commits_on_a_provisional_version() {
    in_the_world(async {
        let (cluster, node) = (start(1, true).await, NodeId(1));
        let mut predecessor = WireClient::open(&cluster, node).await.unwrap();
        let mut slow = WireClient::open(&cluster, node).await.unwrap();
        succeed(&mut slow, "UPDATE accounts SET balance = 0; UPDATE branches SET balance = 0")
            .await;
        succeed(&mut slow, "BEGIN").await;
        sleep(SYNC * 5).await;
        cluster.disk(node).set_stalled(Some(Stall::All));
        assert!(timeout(SYNC, predecessor.query(ADD)).await.is_err());
        timeout(SYNC, succeed(&mut slow, ADD)).await.expect("the row is released");
        cluster.disk(node).set_stalled(None);
        // The late write moves the commit while the version is still unconfirmed.
        sleep(Duration::from_millis(300)).await;
        succeed(&mut slow, "UPDATE accounts SET balance = 1 WHERE id = 0; COMMIT").await;
        assert_eq!(balance(&mut slow).await, 2);
        cluster.stop().await;
    })
    .await;
}
