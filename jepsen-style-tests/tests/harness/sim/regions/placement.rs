//! Where a database with regions places its replicas and leases.

use std::time::Duration;

use jepsen_style_tests::sim::regions::setup::leases;
use jepsen_style_tests::sim::wan::{nodes_in, region_of};
use kv::ids::NodeId;
use tokio::time::sleep;

use super::{Client, DATABASE, Wan};
use crate::sim::in_the_world;

fn by_region(nodes: &[NodeId]) -> [usize; 3] {
    ["us", "eu", "ap"].map(|region| nodes.iter().filter(|id| region_of(**id) == region).count())
}

/// Returns the leaseholders, replicas and voters of a table's range, each counted by region.
async fn placement(client: &mut Client, table: &str) -> Vec<[usize; 3]> {
    let row = client.run(&format!("SHOW RANGES FROM TABLE {table}")).await.remove(0);
    let count = |list: &str| {
        let ids = list.trim_matches(['{', '}']).split(',');
        by_region(&Vec::from_iter(ids.map(|id| NodeId(id.parse().unwrap()))))
    };
    row.split('|').skip(4).map(count).collect()
}

async fn await_goal(client: &mut Client, goal: &str) {
    let mut shown = Vec::new();
    for _ in 0..90 {
        shown = client.run("SHOW SURVIVAL GOAL FROM DATABASE").await;
        if shown == [format!("{DATABASE}|{goal}|t|NULL")] {
            return;
        }
        sleep(Duration::from_secs(1)).await;
    }
    panic!("the goal is not met: {shown:?}");
}

/// Returns the voters by region of all ranges outside `defaultdb`, up to the end of the database.
fn voters(wan: &Wan) -> Vec<[usize; 3]> {
    let mut ranges = leases(&wan.cluster);
    ranges.retain(|(_, range)| range.start[0] != 3 && range.end[0] != 0xff);
    let nodes = ranges.iter().map(|(_, range)| Vec::from_iter(range.voters().map(|it| it.node())));
    nodes.map(|nodes| by_region(&nodes)).collect()
}

#[tokio::test(start_paused = true)]
async fn placement_follows_the_goal_through_a_long_outage_of_the_primary_region() {
    in_the_world(async {
        let wan = Wan::start(None).await;
        let create = format!("CREATE DATABASE {DATABASE} PRIMARY REGION us REGIONS eu, ap");
        wan.connect_to(NodeId(1), "defaultdb").await.run(&create).await;
        let mut client = wan.connect("eu").await;
        client.run("CREATE TABLE t (k int); CREATE TABLE e (k int) LOCALITY REGIONAL IN eu").await;
        await_goal(&mut client, "zone").await;
        assert_eq!(placement(&mut client, "t").await, [[1, 0, 0], [3, 1, 1], [3, 0, 0]]);
        assert_eq!(placement(&mut client, "e").await, [[0, 1, 0], [1, 3, 1], [0, 3, 0]]);
        client.run("INSERT INTO t VALUES (1)").await;

        client.run(&format!("ALTER DATABASE {DATABASE} SURVIVE REGION FAILURE")).await;
        let shown = client.run("SHOW SURVIVAL GOAL").await.remove(0);
        assert!(shown.contains("|region|f|ranges that would not survive"), "{shown}");
        client.run("SET CLUSTER SETTING node.dead_after = '5s'").await;
        await_goal(&mut client, "region").await;

        wan.cluster.set_regions_apart(true);
        for node in nodes_in("us") {
            wan.cluster.crash(node).await;
        }
        sleep(Duration::from_secs(40)).await;
        let left = voters(&wan);
        assert!(left.len() >= 5 && left.iter().all(|it| *it == [1, 2, 2]), "{left:?}");
        client.run("INSERT INTO t VALUES (2)").await;
        assert!(client.run("SHOW SURVIVAL GOAL").await[0].contains("|f|"));

        for node in nodes_in("us") {
            wan.cluster.restart(node);
        }
        await_goal(&mut client, "region").await;
        let placed = placement(&mut client, "t").await;
        assert_eq!((placed[0], placed[2][0]), ([1, 0, 0], 2));
        assert_eq!(region_of(leases(&wan.cluster)[0].0), "us");
        assert_eq!(client.run("SELECT sum(k) FROM t").await, ["3"]);
        wan.stop().await;
    })
    .await;
}
