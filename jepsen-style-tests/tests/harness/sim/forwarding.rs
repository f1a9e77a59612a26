//! Transactions that a gateway forwards to the leaseholder of their data.

mod control;
mod effects;
mod failures;
mod holdings;
mod routing;
mod sessions;
mod statements;

use std::time::Duration;

use jepsen_style_tests::sim::cluster::Cluster;
use jepsen_style_tests::sim::settings::NODES;
use jepsen_style_tests::sim::wire_client::{Responses, WireClient};
use jepsen_style_tests::world::LinkProfile;
use kv::ids::NodeId;
use tokio::time::{Instant, sleep};

use super::costs::plain_seed;
use super::round_trips::deal_leases;
use super::{holder, in_the_world};

/// A round trip between two nodes. Nothing else takes simulated time.
const ROUND: Duration = Duration::from_millis(10);

const SCHEMA: &str = "CREATE TABLE account (id int PRIMARY KEY, n int NOT NULL);
    CREATE TABLE ledger (id serial PRIMARY KEY, uid uuid DEFAULT gen_random_uuid(),
        at timestamptz DEFAULT now(), note text);
    INSERT INTO account SELECT g, 0 FROM generate_series(1, 5) g";

/// Three nodes, of which `host` has the leases of the data.
struct World {
    cluster: Cluster,
    host: NodeId,
    gateway: NodeId,
}

impl World {
    async fn start() -> World {
        let cluster = Cluster::start(plain_seed(), None, None).await;
        NODES.into_iter().for_each(|id| cluster.disk(id).set_latency(None));
        cluster.shape_links(LinkProfile::LAN);
        let host = holder(&cluster).await;
        let gateway = NODES.into_iter().find(|id| *id != host).unwrap();
        let world = World { cluster, host, gateway };
        let mut client = world.open(host).await;
        for statement in SCHEMA.split(';') {
            run(&mut client, statement).await;
        }
        sleep(Duration::from_secs(1)).await;
        deal_leases(&world.cluster, &[host]).await;
        let link = LinkProfile { base: ROUND / 2, tail: Duration::ZERO, ..LinkProfile::LAN };
        world.cluster.shape_links(link);
        world
    }

    async fn open(&self, node: NodeId) -> WireClient {
        WireClient::open(&self.cluster, node).await.unwrap()
    }

    /// Opens a session on the gateway whose transactions go to the host if they begin with `first`.
    async fn client_for(&self, first: &str) -> WireClient {
        let mut client = self.open(self.gateway).await;
        for _ in 0..20 {
            run(&mut client, "BEGIN").await;
            run(&mut client, first).await;
            let node = host_of(&mut client).await;
            run(&mut client, "ROLLBACK").await;
            if node == Some(self.host) {
                return client;
            }
            sleep(Duration::from_millis(200)).await;
        }
        panic!("the gateway does not forward {first}");
    }

    /// Restarts a node that has crashed, and gives the leases back to the host.
    async fn recover(&self, node: NodeId) {
        self.cluster.restart(node);
        sleep(Duration::from_secs(4)).await;
        deal_leases(&self.cluster, &[self.host]).await;
    }
}

/// Returns the node that is running the session's block, unless that is the client's own.
async fn host_of(client: &mut WireClient) -> Option<NodeId> {
    let place = client.query("EXPLAIN (NETWORK) SELECT 1").await.unwrap().rows.pop()?.pop()??;
    Some(NodeId(place.strip_prefix("Runs On: node ")?.parse().unwrap()))
}

fn first_value(responses: &Responses) -> Option<String> {
    responses.rows.first()?.first()?.clone()
}

/// Runs a statement that must succeed, and returns its first value.
async fn run(client: &mut WireClient, text: &str) -> Option<String> {
    let responses = client.query(text).await.unwrap();
    assert_eq!(responses.error, None, "{text}");
    first_value(&responses)
}

/// Runs a statement, and returns its SQLSTATE if it fails.
async fn state_of(client: &mut WireClient, text: &str) -> Option<String> {
    client.query(text).await.unwrap().error.map(|(state, _)| state)
}

/// Sends a block without waiting, with a Sync after each statement or only at its end. Returns the
/// round trips until its last answer.
async fn pipeline(client: &mut WireClient, statements: &[&str], syncs_each: bool) -> u128 {
    for (at, statement) in statements.iter().enumerate() {
        client.add(statement);
        if syncs_each || at + 1 == statements.len() {
            client.put(b'S', &[]);
        }
    }
    let begun = Instant::now();
    client.send().await.unwrap();
    let is_over = |it: &Responses| it.error.is_some() || it.is_ready && !it.is_in_block;
    let responses = client.receive(is_over).await.unwrap();
    assert_eq!((responses.error, responses.done.len()), (None, statements.len()));
    begun.elapsed().as_micros() / ROUND.as_micros()
}

#[tokio::test(start_paused = true)]
async fn a_pipelined_block_costs_one_round_trip_more_than_on_the_leaseholder() {
    let block = [
        "BEGIN ISOLATION LEVEL READ COMMITTED",
        "SELECT n FROM account WHERE id = 1",
        "INSERT INTO ledger (note) VALUES ('a') RETURNING id",
        "UPDATE account SET n = n + 1 WHERE id = 1",
        "COMMIT",
    ];
    in_the_world(async {
        let world = World::start().await;
        for syncs_each in [false, true] {
            let mut medians = Vec::new();
            for node in [world.host, world.gateway] {
                let (mut client, mut trips) = (world.open(node).await, Vec::new());
                for _ in 0..15 {
                    trips.push(pipeline(&mut client, &block, syncs_each).await);
                }
                trips[8..].sort_unstable();
                medians.push(trips[11]);
            }
            assert_eq!(medians, [1, 2], "with a Sync after each statement: {syncs_each}");
        }
        let mut client = world.open(world.host).await;
        assert_eq!(run(&mut client, "SELECT n FROM account WHERE id = 1").await.unwrap(), "60");
        world.cluster.stop().await;
    })
    .await;
}
