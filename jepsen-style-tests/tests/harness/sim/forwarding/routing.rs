//! The choice of a host by key, on tables whose ranges have several leaseholders.

use std::time::Duration;

use jepsen_style_tests::sim::settings::NODES;
use jepsen_style_tests::sim::wire_client::WireClient;
use kv::ids::NodeId;
use tokio::time::sleep;

use super::{World, deal_leases, host_of, in_the_world, run};

const TABLES: [&str; 7] = [
    "CREATE TABLE item (tenant int, id int, n int, PRIMARY KEY (tenant, id))",
    "INSERT INTO item SELECT t, g, 0 FROM generate_series(1, 2) t, generate_series(1, 3) g",
    "CREATE TABLE part (tenant int, id int, PRIMARY KEY (tenant, id)) PARTITION BY LIST (tenant);
     CREATE TABLE part1 PARTITION OF part FOR VALUES IN (1);
     CREATE TABLE part2 PARTITION OF part FOR VALUES IN (2)",
    "CREATE ROLE app LOGIN; GRANT ALL ON item TO app; ALTER TABLE item ENABLE ROW LEVEL SECURITY;
     CREATE POLICY own ON item USING (tenant = current_setting('app.tenant')::int)",
    "ALTER TABLE item SPLIT AT VALUES (2)",
    "ALTER TABLE part1 SPLIT AT VALUES (0)",
    "ALTER TABLE part2 SPLIT AT VALUES (0)",
];

/// Returns a world, and the leaseholders of the tenants 1 and 2. Neither is the gateway.
async fn with_tenants() -> (World, [NodeId; 2]) {
    let world = World::start().await;
    let mut admin = world.open(world.host).await;
    for statement in TABLES {
        run(&mut admin, statement).await;
    }
    sleep(Duration::from_secs(1)).await;
    let third = NODES.into_iter().find(|id| ![world.host, world.gateway].contains(id)).unwrap();
    let holders = [world.host, third];
    deal_leases(&world.cluster, &holders).await;
    // The gateway locates the ranges.
    run(&mut world.open(world.gateway).await, "TABLE item; TABLE part").await;
    (world, holders)
}

/// Runs a block that begins with `text`, in which `#` stands for the tenant. Returns its host.
async fn host_for(client: &mut WireClient, text: &str, tenant: usize) -> Option<NodeId> {
    run(client, &format!("BEGIN; SET LOCAL app.tenant = {tenant}")).await;
    let text = text.replace('#', &tenant.to_string());
    if text.contains("$1") {
        client.put(b'P', &[&b"\0"[..], text.as_bytes(), b"\0\0\0"].concat());
        client.put(b'B', &[0, 0, 0, 0, 0, 1, 0, 0, 0, 1, b'0' + tenant as u8, 0, 0]);
        client.put(b'E', &[0; 5]);
        client.put(b'S', &[]);
        client.send().await.unwrap();
        assert_eq!(client.receive(|it| it.is_ready).await.unwrap().error, None, "{text}");
    } else {
        run(client, &text).await;
    }
    let host = host_of(client).await;
    run(client, "ROLLBACK").await;
    host
}

#[tokio::test(start_paused = true)]
async fn a_block_goes_to_the_keys_of_its_first_query() {
    in_the_world(async {
        let (world, holders) = with_tenants().await;
        for (role, text, is_bound) in [
            ("root", "SELECT sum(n) FROM item WHERE tenant = #", true),
            ("root", "SELECT n FROM item WHERE tenant = $1 AND id IN (1, 2) FOR UPDATE", true),
            ("root", "UPDATE item SET n = n + 1 WHERE tenant = $1 AND id > 1", true),
            ("root", "INSERT INTO item VALUES (#, 8), (#, 9)", true),
            ("root", "DELETE FROM item WHERE tenant = current_setting('app.tenant')::int", true),
            (
                "root",
                "SELECT FROM item a JOIN item b USING (id) WHERE a.tenant = $1 AND b.tenant = $1",
                true,
            ),
            ("root", "INSERT INTO part VALUES ($1, 1)", true),
            ("root", "SELECT FROM part WHERE tenant = current_setting('app.tenant')::int", true),
            ("app", "UPDATE item SET n = 1 WHERE id = 2", true),
            ("root", "UPDATE item SET n = 1 WHERE id = #", false),
            ("root", "SELECT FROM item WHERE tenant IN (#, 3 - #)", false),
        ] {
            let client = WireClient::open_as(&world.cluster, world.gateway, role, "defaultdb");
            let (mut client, mut hosts) = (client.await.unwrap(), Vec::new());
            for tenant in [1, 2].repeat(4) {
                hosts.push(host_for(&mut client, text, tenant).await);
            }
            assert_eq!(hosts[4..], holders.map(|it| is_bound.then_some(it)).repeat(2), "{text}");
        }
        world.cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn blocks_that_keep_needing_other_nodes_stay_on_the_gateway() {
    in_the_world(async {
        let (world, holders) = with_tenants().await;
        let (mut client, mut hosts) = (world.open(world.gateway).await, Vec::new());
        for _ in 0..8 {
            run(&mut client, "BEGIN").await;
            for tenant in [1, 2] {
                run(&mut client, &format!("UPDATE item SET n = n + 1 WHERE tenant = {tenant}"))
                    .await;
            }
            hosts.extend(host_of(&mut client).await);
            run(&mut client, "COMMIT").await;
        }
        assert_eq!(hosts, [holders[0]; 2]);
        assert_eq!(run(&mut client, "SELECT sum(n) FROM item").await.unwrap(), "48");
        world.cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_lone_write_follows_its_key_and_a_lone_read_of_one_index_stays() {
    in_the_world(async {
        let (world, holders) = with_tenants().await;
        let mut client = world.open(world.gateway).await;
        for (text, place) in [
            ("UPDATE item SET n = 1 WHERE tenant = 2", format!("node {}", holders[1].0)),
            ("TABLE item ORDER BY tenant, id LIMIT 1", "gateway".to_owned()),
        ] {
            let shown =
                client.query(&format!("EXPLAIN (NETWORK) {text}")).await.unwrap().rows.pop();
            let shown = shown.unwrap().pop().unwrap().unwrap();
            assert!(shown.starts_with(&format!("Runs On: {place}")), "{text}: {shown}");
        }
        world.cluster.stop().await;
    })
    .await;
}
