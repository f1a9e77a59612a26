//! The cross-region round trips of a transaction of five writes.

use std::time::Duration;

use jepsen_style_tests::sim::wan::{REGIONS, nodes_in};
use tokio::time::sleep;

use super::{DATABASE, Wan, round_trips};
use crate::sim::in_the_world;

async fn assert_five_writes_cost(survives: &str, expected: u64) {
    let tables = REGIONS.map(|home| {
        [
            format!("CREATE TABLE {home} (k INT PRIMARY KEY, v INT, u INT UNIQUE) LOCALITY REGIONAL IN {home}"),
            format!("INSERT INTO {home} VALUES (1, 0), (2, 0), (1000, 0)"),
            format!("ALTER TABLE {home} SPLIT AT VALUES (1000)"),
        ]
    });
    let tables: Vec<&str> = tables.iter().flatten().map(String::as_str).collect();
    let wan = Wan::with_database(survives, &tables).await;
    let from = async |home: &'static str| {
        let mut client = wan.connect_to(nodes_in(home)[2], DATABASE).await;
        let mut costs = Vec::new();
        // The pauses are an application's work between its statements.
        let cases = [0, 0, 25].map(|pause| [("SERIALIZABLE", pause), ("READ COMMITTED", pause)]);
        for (k, (level, pause)) in (10..).zip(cases.concat()) {
            let statements = [
                format!("BEGIN ISOLATION LEVEL {level}"),
                format!("UPDATE {home} SET v = v + 1 WHERE k = 1"),
                format!("INSERT INTO {home} VALUES ({k}, 1, {k})"),
                format!("UPDATE {home} SET v = v + 1 WHERE k = 1000"),
                format!("INSERT INTO {home} VALUES (10{k}, 1, 10{k})"),
                format!("UPDATE {home} SET v = v + 1 WHERE k = 2"),
                "COMMIT".to_owned(),
            ];
            let mut cost = 0;
            for statement in &statements {
                cost += round_trips(home, client.run(statement)).await.1;
                sleep(Duration::from_millis(pause)).await;
            }
            costs.push(cost);
            // The next transaction writes the same rows, and would wait for these intents.
            sleep(Duration::from_secs(1)).await;
        }
        assert_eq!(client.run(&format!("SELECT sum(v) FROM {home}")).await, ["30"]);
        // The first two fill the caches.
        costs.split_off(2)
    };
    let costs = futures::future::join_all(REGIONS.map(from)).await;
    assert_eq!(costs, [[expected; 4]; 3], "from {REGIONS:?}");
    wan.stop().await;
}

#[tokio::test(start_paused = true)]
async fn five_writes_that_survive_a_zone_stay_in_their_region() {
    in_the_world(assert_five_writes_cost("ZONE", 0)).await;
}

#[tokio::test(start_paused = true)]
async fn five_writes_that_survive_a_region_take_one_round_trip() {
    in_the_world(assert_five_writes_cost("REGION", 1)).await;
}
