//! Blocks that only read busy rows of several regions, and the cost of their polls.

use std::time::Duration;

use kv::ids::NodeId;
use tokio::time::sleep;

use super::{DATABASE, Wan};
use crate::sim::in_the_world;
use crate::sim::reading_blocks::{alternate, beside_writers, session, writing_sessions};

const US: NodeId = NodeId(1);
const EU: NodeId = NodeId(4);
const AP: NodeId = NodeId(7);

const FILL: &str = "INSERT INTO accounts VALUES (0, 0), (1, 0), (40, 0), (80, 0), (120, 0)";
/// The blocks begin with a row in us.
const REGIONAL: [&str; 4] = [
    "CREATE TABLE accounts (id int PRIMARY KEY, balance int) PARTITION BY RANGE (id)",
    "CREATE TABLE low PARTITION OF accounts FOR VALUES FROM (0) TO (60) LOCALITY REGIONAL IN us",
    "CREATE TABLE high PARTITION OF accounts FOR VALUES FROM (60) TO (200) LOCALITY REGIONAL IN ap",
    FILL,
];

#[tokio::test(start_paused = true)]
async fn only_a_block_that_begins_in_its_region_needs_the_setting() {
    in_the_world(async {
        let wan = Wan::with_database("ZONE", &REGIONAL).await;
        let work = async {
            for (gateway, setting, execution, begin, succeeds) in [
                (EU, "on", "on", "BEGIN", true),
                (EU, "on", "off", "BEGIN", true),
                (EU, "on", "on", "BEGIN READ ONLY", true),
                (EU, "off", "on", "BEGIN", false),
                (US, "on", "on", "BEGIN", false),
                (US, "always", "on", "BEGIN", true),
            ] {
                let mut client = session(&wan.cluster, (DATABASE, gateway), setting).await;
                let begin = format!("{begin}; SET LOCAL remote_execution = {execution}");
                let case = format!("{begin} on {gateway} with {setting}");
                assert_eq!(alternate(&mut client, &begin).await, succeeds, "{case}");
            }
        };
        beside_writers(&wan.cluster, (DATABASE, [US, AP]), work).await;
        wan.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_block_that_reads_and_writes_local_rows_stays_in_its_region() {
    const TABLES: [&str; 5] = [
        "CREATE TABLE users (region text, id int PRIMARY KEY, n int) PARTITION BY LIST (region)",
        "CREATE TABLE users_us PARTITION OF users FOR VALUES IN ('us') LOCALITY REGIONAL IN us",
        "CREATE TABLE users_ap PARTITION OF users FOR VALUES IN ('ap') LOCALITY REGIONAL IN ap",
        "INSERT INTO users VALUES ('us', 1, 0), ('ap', 2, 0)",
        "CREATE FUNCTION own() RETURNS int LANGUAGE plpgsql
            AS 'BEGIN RETURN (SELECT n FROM users_ap WHERE id = 2); END'",
    ];
    in_the_world(async {
        let wan = Wan::with_database("ZONE", &TABLES).await;
        let mut client = wan.connect("ap").await;
        client.run("PREPARE q AS SELECT n FROM users WHERE region = $1").await;
        for first in [
            "EXECUTE q('ap')",
            "SELECT n FROM users WHERE id = 2",
            "SELECT n FROM users LIMIT 1",
            "SELECT own()",
        ] {
            let block = ["BEGIN", first, "UPDATE users_ap SET n = n + 1 WHERE id = 2", "COMMIT"];
            // The first runs take schema leases and read leases.
            for _ in 0..2 {
                client.cost(&block).await;
                sleep(Duration::from_secs(2)).await;
            }
            assert_eq!(client.cost(&block).await, 0, "{first}");
        }
        wan.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_database_without_regions_needs_no_setting() {
    in_the_world(async {
        let wan = Wan::start(None).await;
        let mut admin = wan.connect_to(US, "defaultdb").await;
        admin.run(REGIONAL[0]).await;
        // Preferences keep the two leases in different regions.
        for (name, from, to, region) in [("low", 0, 60, "us"), ("high", 60, 200, "eu")] {
            let bounds = format!("FOR VALUES FROM ({from}) TO ({to})");
            admin.run(&format!("CREATE TABLE {name} PARTITION OF accounts {bounds}")).await;
            let preference = format!("lease_preferences = '[[+region={region}]]'");
            admin.run(&format!("ALTER TABLE {name} CONFIGURE ZONE USING {preference}")).await;
        }
        admin.run(FILL).await;
        wan.settle().await;
        let holders = [US, EU];
        let [mut stable, mut unstable] = writing_sessions(&wan.cluster, holders[0]).await;
        let work = async {
            // A write across regions is slow, so not every block meets one.
            for (client, must_succeed) in [(&mut stable, true), (&mut unstable, false)] {
                let mut has_succeeded = true;
                for _ in 0..5 {
                    has_succeeded &= alternate(client, "BEGIN").await;
                }
                assert_eq!(has_succeeded, must_succeed);
            }
        };
        beside_writers(&wan.cluster, ("defaultdb", holders), work).await;
        wan.stop().await;
    })
    .await;
}
