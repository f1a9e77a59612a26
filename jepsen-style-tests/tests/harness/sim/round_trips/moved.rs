//! A gateway's choice of a host follows leases, and the rows of a distributed database.

use std::time::Duration;

use jepsen_style_tests::sim::cluster::Cluster;
use jepsen_style_tests::sim::settings::{Growth, NODES};
use jepsen_style_tests::sim::wire_client::WireClient;
use kv::ids::NodeId;
use kv::store::StoreConfig;
use tokio::time::sleep;

use super::super::costs::plain_seed;
use super::super::in_the_world;
use super::super::shards::await_spread;
use super::{deal_leases, run};

const TENANTS: u32 = 40;
const SHARD_RANGES: usize = 8;

/// Starts three nodes that spread their shards.
async fn balanced_cluster() -> Cluster {
    let mut growth = Growth::of_size(3, true);
    growth.store = Some(StoreConfig { range_bytes_max: 64 << 10, ..StoreConfig::recommended() });
    let cluster = Box::pin(Cluster::start_with(plain_seed(), None, None, Some(growth))).await;
    sleep(Duration::from_secs(5)).await;
    cluster
}

/// Updates a row of each tenant, and returns the mean of the round trips.
async fn update_all(client: &mut WireClient) -> f64 {
    run(client, "SELECT pg_stat_statements_reset()").await;
    for n in 1..=TENANTS {
        run(client, &format!("UPDATE tickets SET n = n + 1 WHERE account = {n} AND id = {n}"))
            .await;
    }
    let trips = "SELECT sum(node_round_trips)::float8 / sum(calls) FROM pg_stat_statements
        WHERE query LIKE 'UPDATE tickets%'";
    run(client, trips).await.unwrap().parse().unwrap()
}

#[tokio::test(start_paused = true)]
async fn every_gateway_finds_the_shards_of_a_database_that_it_has_known_whole() {
    in_the_world(async {
        let cluster = balanced_cluster().await;
        let mut clients = Vec::new();
        for id in NODES {
            clients.push(WireClient::open(&cluster, id).await.unwrap());
        }
        let schema = format!(
            "CREATE TABLE tickets (account int, id int, n int, PRIMARY KEY (account, id));
            INSERT INTO tickets SELECT g, g, 0 FROM generate_series(1, {TENANTS}) g"
        );
        run(&mut clients[0], &schema).await;
        for client in &mut clients {
            run(client, "SET default_transaction_isolation = 'read committed'").await;
            update_all(client).await;
        }
        run(&mut clients[0], "ALTER DATABASE defaultdb DISTRIBUTE BY account").await;
        await_spread(&mut clients[0], SHARD_RANGES, NODES.len()).await;
        sleep(Duration::from_secs(10)).await;
        let mut means = Vec::new();
        for client in &mut clients {
            update_all(client).await;
            means.push(update_all(client).await);
        }
        cluster.stop().await;
        // Consensus takes one, and about two thirds of the tenants lie on another node.
        assert!(means.iter().all(|mean| (1.3..2.0).contains(mean)), "{means:?}");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_block_that_begins_with_a_child_runs_on_its_parents_shard() {
    in_the_world(async {
        let cluster = balanced_cluster().await;
        let mut client = WireClient::open(&cluster, NODES[0]).await.unwrap();
        let schema = format!(
            "CREATE TABLE tickets (id int PRIMARY KEY, account int NOT NULL, replies int);
            CREATE TABLE notes (id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
                ticket int NOT NULL REFERENCES tickets);
            INSERT INTO tickets SELECT g + 1000, g, 0 FROM generate_series(1, {TENANTS}) g"
        );
        run(&mut client, &schema).await;
        run(&mut client, "SET default_transaction_isolation = 'read committed'").await;
        run(&mut client, "ALTER DATABASE defaultdb DISTRIBUTE BY account WITH (ids = per_tenant)")
            .await;
        await_spread(&mut client, SHARD_RANGES, NODES.len()).await;
        sleep(Duration::from_secs(10)).await;
        for _ in 0..3 {
            run(&mut client, "SELECT pg_stat_statements_reset()").await;
            for id in 1001..=1000 + TENANTS {
                let insert = format!("INSERT INTO notes (ticket) VALUES ({id})");
                let update = format!("UPDATE tickets SET replies = replies + 1 WHERE id = {id}");
                for statement in ["BEGIN", &insert, &update, "COMMIT"] {
                    run(&mut client, statement).await;
                }
            }
        }
        let trips = "SELECT sum(node_round_trips) FROM pg_stat_statements";
        let trips: f64 = run(&mut client, trips).await.unwrap().parse().unwrap();
        cluster.stop().await;
        // Consensus takes one. Three statements are remote about two times in three, and the parent's read never.
        let mean = trips / f64::from(TENANTS);
        assert!((2.4..3.4).contains(&mean), "{mean}");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_gateway_without_a_replica_follows_the_lease() {
    in_the_world(async {
        let growth = Some(Growth::of_size(4, false));
        let cluster = Box::pin(Cluster::start_with(plain_seed(), None, None, growth)).await;
        sleep(Duration::from_secs(5)).await;
        let mut admin = WireClient::open(&cluster, NODES[0]).await.unwrap();
        let schema = format!(
            "CREATE TABLE tickets (account int, id int, n int, PRIMARY KEY (account, id));
            INSERT INTO tickets SELECT g, g, 0 FROM generate_series(1, {TENANTS}) g"
        );
        run(&mut admin, &schema).await;
        let range = admin.query("SHOW RANGES FROM TABLE tickets").await.unwrap().rows.remove(0);
        let replicas = range[5].clone().unwrap();
        let (holders, others): (Vec<_>, Vec<_>) =
            (1..=4).map(NodeId).partition(|id| replicas.contains(&id.0.to_string()));
        let mut client = WireClient::open(&cluster, others[0]).await.unwrap();
        run(&mut client, "SET default_transaction_isolation = 'read committed'").await;
        let mut means = Vec::new();
        for holder in holders {
            deal_leases(&cluster, &[holder]).await;
            update_all(&mut client).await;
            means.push(update_all(&mut client).await);
        }
        cluster.stop().await;
        // One round trip to the host, and one for consensus.
        assert!(means.iter().all(|mean| (2.0..2.2).contains(mean)), "{means:?}");
    })
    .await;
}
