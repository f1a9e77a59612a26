//! The placement of a distributed database's shards and reference tables.

use std::collections::BTreeMap;
use std::time::Duration;

use jepsen_style_tests::sim::cluster::Cluster;
use jepsen_style_tests::sim::settings::Growth;
use jepsen_style_tests::sim::sickness::Sickness;
use jepsen_style_tests::sim::wire_client::WireClient;
use jepsen_style_tests::world::LinkProfile;
use kv::ids::NodeId;
use kv::range::nodes::MembershipStatus;
use kv::rpc::{MembershipChange, NodeOperation, NodesRequest};
use kv::store::StoreConfig;
use tokio::time::{Instant, sleep};

use super::costs::plain_seed;
use super::in_the_world;

const SECOND: Duration = Duration::from_secs(1);
const SCHEMA: &str = "CREATE TABLE plans (id int PRIMARY KEY, price int);
    CREATE TABLE tickets (id int PRIMARY KEY, account int, plan int REFERENCES plans, body text);
    INSERT INTO plans VALUES (1, 10);
    INSERT INTO tickets SELECT g, g % 100, 1, repeat('x', 300) FROM generate_series(1, 400) g";

async fn query(client: &mut WireClient, text: &str) -> Vec<Vec<String>> {
    let answer = client.query(text).await.unwrap();
    assert_eq!(answer.error, None, "{text}");
    let row = |row: Vec<Option<String>>| row.into_iter().map(Option::unwrap_or_default).collect();
    answer.rows.into_iter().map(row).collect()
}

/// Starts the first node, or all, and distributes a database that is larger than a segment.
async fn distributed(mut growth: Growth) -> (Cluster, WireClient) {
    growth.store = Some(StoreConfig { range_bytes_max: 64 << 10, ..StoreConfig::recommended() });
    let cluster = Cluster::start_with(plain_seed(), None, None, Some(growth)).await;
    sleep(5 * SECOND).await;
    let mut client = WireClient::open(&cluster, NodeId(1)).await.unwrap();
    query(&mut client, SCHEMA).await;
    query(&mut client, "ALTER DATABASE defaultdb DISTRIBUTE BY account").await;
    (cluster, client)
}

async fn stop(cluster: Cluster) {
    cluster.stop().await;
    assert_eq!(*cluster.faults.borrow(), Vec::<String>::new());
}

fn nodes(list: &str) -> Vec<u64> {
    list.trim_matches(['{', '}']).split(',').map(|id| id.parse().unwrap()).collect()
}

/// Waits until the tickets lie in `count` ranges, of which each of `size` nodes has its share of the
/// leases and the replicas. Returns the ranges' IDs.
pub(super) async fn await_spread(
    client: &mut WireClient,
    count: usize,
    size: usize,
) -> Vec<String> {
    let start = Instant::now();
    loop {
        let ranges = query(client, "SHOW RANGES FROM TABLE tickets").await;
        let is_even = |column: usize, each: usize, slack: usize| {
            let mut counts = BTreeMap::<u64, usize>::new();
            for node in ranges.iter().flat_map(|range| nodes(&range[column])) {
                *counts.entry(node).or_default() += 1;
            }
            let most = (count * each).div_ceil(size) + slack;
            counts.len() == size && counts.values().all(|own| *own <= most)
        };
        if ranges.len() == count && is_even(4, 1, 0) && is_even(5, 3, 1) {
            return ranges.into_iter().map(|mut range| range.remove(2)).collect();
        }
        assert!(start.elapsed() < 60 * SECOND, "{ranges:?}");
        sleep(SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn shards_share_a_range_on_one_node_and_spread_as_nodes_join_and_leave() {
    in_the_world(async {
        let mut growth = Growth::of_size(6, true);
        (growth.founders, growth.starts_alone) = (&[NodeId(1)], true);
        let (cluster, mut client) = Box::pin(distributed(growth)).await;
        sleep(10 * SECOND).await;
        assert_eq!(query(&mut client, "SHOW RANGES").await.len(), 1);

        (2..=6).for_each(|id| cluster.restart(NodeId(id)));
        let ranges = await_spread(&mut client, 16, 6).await;
        let gateway = cluster.node(NodeId(1)).unwrap().0;
        let membership_status = MembershipStatus::Leaving as i32;
        let operation =
            Some(NodeOperation::Stand(MembershipChange { node_id: 6, membership_status }));
        gateway.router().nodes(NodesRequest { operation, ..Default::default() }).await.unwrap();
        assert_eq!(await_spread(&mut client, 16, 5).await, ranges);
        assert_eq!(query(&mut client, "SELECT count(*) FROM tickets").await, [["400"]]);
        stop(cluster).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn shards_stay_spread_under_the_load_of_one_gateway_and_without_any() {
    in_the_world(async {
        let (cluster, mut client) = Box::pin(distributed(Growth::of_size(3, true))).await;
        let ranges = await_spread(&mut client, 8, 3).await;
        let holders = async |client: &mut WireClient| {
            let all = query(client, "SHOW RANGES FROM TABLE tickets").await;
            all.iter().filter(|range| range[4] == "1").count()
        };
        cluster.shape_links(LinkProfile::LAN);
        // Each of the ranges gets more than 100 requests a second.
        let start = Instant::now();
        while start.elapsed() < 8 * SECOND {
            query(&mut client, "SELECT count(*) FROM tickets WHERE id > 1000").await;
            sleep(SECOND / 200).await;
        }
        assert!(holders(&mut client).await <= 4);
        sleep(60 * SECOND).await;
        assert_eq!(await_spread(&mut client, 8, 3).await, ranges);
        stop(cluster).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_busy_shards_of_one_node_spread() {
    in_the_world(async {
        let (cluster, mut client) = Box::pin(distributed(Growth::of_size(3, true))).await;
        await_spread(&mut client, 8, 3).await;
        let read = |tenant: &str| format!("SELECT id FROM tickets WHERE account = {tenant}");
        for tenant in 1..=40 {
            query(&mut client, &read(&tenant.to_string())).await;
        }
        // The loads of the conversion and of these reads fade meanwhile.
        sleep(60 * SECOND).await;
        let together = "SELECT string_agg(tenant, ',') FROM meridian_tenants
            GROUP BY node ORDER BY count(*) DESC LIMIT 1";
        let busy = query(&mut client, together).await.remove(0).remove(0);
        let holders = format!(
            "SELECT count(DISTINCT node) FROM meridian_tenants WHERE tenant::int IN ({busy})"
        );
        sleep(30 * SECOND).await;
        assert_eq!(query(&mut client, &holders).await, [["1"]], "idle shards stay");
        // No gateway dominates, so only the balance can move a lease.
        let mut gateways = Vec::new();
        for id in 1..=3 {
            gateways.push(WireClient::open(&cluster, NodeId(id)).await.unwrap());
        }
        let start = Instant::now();
        while query(&mut client, &holders).await == [["1"]] {
            assert!(start.elapsed() < 60 * SECOND, "the tenants {busy} still share a node");
            for tenant in busy.split(',') {
                for gateway in &mut gateways {
                    query(gateway, &read(tenant)).await;
                    sleep(SECOND / 200).await;
                }
            }
        }
        stop(cluster).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn shards_leave_a_full_disk_and_return_when_it_has_room() {
    in_the_world(async {
        let (cluster, mut client) = Box::pin(distributed(Growth::of_size(4, true))).await;
        let ranges = await_spread(&mut client, 16, 4).await;
        let full = Sickness::Full(100 << 20).inflict(&cluster, NodeId(4));
        assert_eq!(await_spread(&mut client, 16, 3).await, ranges);
        let shown = query(&mut client, "SHOW RANGES FROM TABLE tickets").await;
        assert!(shown.iter().all(|range| !nodes(&range[5]).contains(&4)), "{shown:?}");
        full.heal(&cluster);
        assert_eq!(await_spread(&mut client, 16, 4).await, ranges);
        stop(cluster).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn every_node_reads_a_reference_table_without_a_round_trip() {
    in_the_world(async {
        const ROUND: Duration = Duration::from_millis(10);
        const PRICE: &str = "SELECT price FROM plans WHERE id = 1";
        let (cluster, mut client) = Box::pin(distributed(Growth::of_size(6, true))).await;
        await_spread(&mut client, 16, 6).await;
        let ranges = query(&mut client, "SHOW RANGES FROM TABLE plans").await;
        assert_eq!((nodes(&ranges[0][5]).len(), nodes(&ranges[0][6]).len()), (6, 3));
        cluster.shape_links(LinkProfile {
            base: ROUND / 2,
            tail: Duration::ZERO,
            ..LinkProfile::LAN
        });
        for id in 1..=6 {
            let mut reader = WireClient::open(&cluster, NodeId(id)).await.unwrap();
            let price = 10 + id - 1;
            let mut fastest = Duration::MAX;
            for _ in 0..10 {
                let start = Instant::now();
                assert_eq!(query(&mut reader, PRICE).await, [[price.to_string()]]);
                fastest = fastest.min(start.elapsed());
                sleep(SECOND / 5).await;
            }
            assert!(fastest < ROUND, "node {id} takes {fastest:?}");
            query(&mut client, "UPDATE plans SET price = price + 1").await;
            assert_eq!(query(&mut reader, PRICE).await, [[(price + 1).to_string()]]);
        }
        stop(cluster).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_tenant_with_a_zone_lies_there_when_the_statement_returns() {
    in_the_world(async {
        let (cluster, mut client) = Box::pin(distributed(Growth::in_regions())).await;
        query(&mut client, "ALTER TENANT 8 CONFIGURE ZONE USING constraints = '[+region=eu]'")
            .await;
        let tenants = "SELECT shard, node FROM meridian_tenants WHERE isolated AND bytes > 0";
        let tenant = query(&mut client, tenants).await.remove(0);
        let ranges = query(&mut client, "SHOW RANGES FROM TABLE tickets").await;
        let own = ranges.iter().find(|range| range[0] == format!("shard {}.15", tenant[0]));
        assert_eq!(own.map(|range| nodes(&range[5])), Some(vec![4, 5, 6]), "{ranges:?}");
        assert!(["4", "5", "6"].contains(&tenant[1].as_str()), "{tenant:?}");
        let count = "SELECT count(*) FROM tickets WHERE account = 8";
        assert_eq!(query(&mut client, count).await, [["4"]]);
        stop(cluster).await;
    })
    .await;
}
