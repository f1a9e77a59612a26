//! A SERIALIZABLE block that only reads gets no 40001, although it begins like its session's writers.
//!
//! Each test also runs with `stable_reads = off`, to show that its load can fail such a block.

use std::cell::Cell;
use std::time::Duration;

use futures::future::{join, join_all};
use jepsen_style_tests::sim::cluster::{Cluster, MAX_OFFSET};
use jepsen_style_tests::sim::scale::{Bench, Layout, Operation};
use jepsen_style_tests::sim::wire_client::WireClient;
use kv::ids::NodeId;
use tokio::time::{Instant, sleep};

use super::in_the_world;
use super::read_only::{run, total};

/// Each writer moves amounts between the accounts of one pair, so the sum of the four stays zero.
const PAIRS: [[u32; 2]; 2] = [[0, 40], [80, 120]];
const PAUSE: Duration = Duration::from_millis(20);

fn read(id: u32) -> String {
    format!("SELECT balance FROM accounts WHERE id = {id}")
}

/// Runs `work` while a writer on each of the nodes changes a pair of `accounts`.
pub(super) async fn beside_writers(
    cluster: &Cluster,
    (database, nodes): (&str, [NodeId; 2]),
    work: impl Future<Output = ()>,
) {
    let is_done = &Cell::new(false);
    let write = |(node, [from, to]): (NodeId, [u32; 2])| async move {
        let mut client = WireClient::open_in(cluster, node, database).await.unwrap();
        let amount = format!("CASE id WHEN {from} THEN -1 ELSE 1 END");
        let text =
            format!("UPDATE accounts SET balance = balance + {amount} WHERE id IN ({from}, {to})");
        while !is_done.get() {
            run(&mut client, &text).await;
            sleep(PAUSE).await;
        }
    };
    let work = async {
        work.await;
        is_done.set(true);
    };
    join(join_all(nodes.into_iter().zip(PAIRS).map(write)), work).await;
}

/// Opens a session with this value of `stable_reads`, and fills its node's caches.
pub(super) async fn session(
    cluster: &Cluster,
    (database, node): (&str, NodeId),
    setting: &str,
) -> WireClient {
    let mut client = WireClient::open_in(cluster, node, database).await.unwrap();
    run(&mut client, &format!("SET stable_reads = {setting}")).await;
    run(&mut client, "SELECT count(*) FROM accounts").await;
    client
}

/// Opens a session with `on` and one with `off`. Many blocks of each have written, and none has only read.
pub(super) async fn writing_sessions(cluster: &Cluster, node: NodeId) -> [WireClient; 2] {
    let open = async |setting| {
        let mut client = session(cluster, ("defaultdb", node), setting).await;
        for _ in 0..17 {
            writing_block(&mut client).await;
        }
        client
    };
    [open("on").await, open("off").await]
}

async fn writing_block(client: &mut WireClient) {
    run(client, &format!("BEGIN; {}", read(0))).await;
    run(client, "UPDATE accounts SET balance = 0 WHERE id = 1; ROLLBACK").await;
}

/// Sums the busy accounts, one by one. Returns false after a 40001.
async fn reading_block(client: &mut WireClient, begin: &str) -> bool {
    run(client, begin).await;
    let mut sum = 0;
    for id in [0, 80, 40, 120] {
        let responses = client.query(&read(id)).await.unwrap();
        if responses.error.as_ref().is_some_and(|(state, _)| state == "40001") {
            run(client, "ROLLBACK").await;
            return false;
        }
        sum += total(responses);
        sleep(2 * PAUSE).await;
    }
    run(client, "COMMIT").await;
    assert_eq!(sum, 0);
    true
}

/// Alternates writing and reading blocks. Returns whether all of them have succeeded.
pub(super) async fn alternate(client: &mut WireClient, begin: &str) -> bool {
    for _ in 0..2 {
        writing_block(client).await;
        if !reading_block(client, begin).await {
            return false;
        }
    }
    true
}

/// Four nodes each get the lease of one busy account.
async fn start(nodes: u64, fan_out: Option<usize>) -> Cluster {
    let layout = Layout { ranges: 4, fan_out, ..Layout::even(nodes) };
    Bench::start(layout, &[Operation::Update]).await.unwrap().cluster
}

const WRITERS: (&str, [NodeId; 2]) = ("defaultdb", [NodeId(1), NodeId(2)]);

#[tokio::test(start_paused = true)]
async fn on_twelve_nodes() {
    // The small fan-out sends the polls through a tree.
    for fan_out in [None, Some(3)] {
        in_the_world(async move {
            let cluster = start(12, fan_out).await;
            let [mut stable, mut unstable] = writing_sessions(&cluster, NodeId(12)).await;
            let work = async {
                assert!(alternate(&mut stable, "BEGIN").await);
                assert!(!alternate(&mut unstable, "BEGIN").await);
            };
            beside_writers(&cluster, WRITERS, work).await;
            cluster.stop().await;
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn beside_a_silent_node() {
    in_the_world(async {
        let (cluster, silent) = (start(5, None).await, NodeId(5));
        let [mut stable, mut unstable] = writing_sessions(&cluster, NodeId(3)).await;
        let work = async {
            for other in (1..silent.0).map(NodeId) {
                cluster.network.black_hole(silent, other);
                cluster.network.black_hole(other, silent);
            }
            assert!(alternate(&mut stable, "BEGIN").await, "just after the failure");
            assert!(!alternate(&mut unstable, "BEGIN").await);
            sleep(4 * MAX_OFFSET).await;
            let begun = Instant::now();
            writing_block(&mut stable).await;
            assert!(begun.elapsed() < MAX_OFFSET / 10, "the poll still waits for {silent}");
            assert!(alternate(&mut stable, "BEGIN").await);
        };
        beside_writers(&cluster, WRITERS, work).await;
        cluster.stop().await;
    })
    .await;
}
