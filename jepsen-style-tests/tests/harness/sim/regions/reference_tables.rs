//! Reference tables are read locally and are never stale.

mod protocol;

use std::time::Duration;

use jepsen_style_tests::sim::cluster::Cluster;
use jepsen_style_tests::sim::wan::{REGIONS, nodes_in};
use kv::ids::NodeId;
use kv::mutant::Mutant;
use tokio::time::sleep;

use super::{Client, DATABASE, Wan, round_trips, setup};
use crate::sim::costs::plain_seed;
use crate::sim::in_the_world;

const SCHEMA: [&str; 6] = [
    "CREATE TABLE rates (id int PRIMARY KEY, code text UNIQUE, rate int) LOCALITY GLOBAL",
    "INSERT INTO rates SELECT n, 'c' || n, n FROM generate_series(1, 20) n",
    "CREATE TABLE cities (id int PRIMARY KEY, rate_id int) LOCALITY GLOBAL",
    "INSERT INTO cities SELECT n, n % 20 + 1 FROM generate_series(1, 1200) n",
    "CREATE TABLE orders_us (id bigserial PRIMARY KEY, rate_id int REFERENCES rates)",
    "CREATE TABLE orders_eu (id bigserial PRIMARY KEY, rate_id int REFERENCES rates) \
     LOCALITY REGIONAL IN eu",
];
const READS: [(&str, &str); 6] = [
    ("SELECT rate FROM rates WHERE id = 3", "3"),
    ("SELECT rate FROM rates WHERE code = 'c4'", "4"),
    ("SELECT id FROM rates ORDER BY id DESC LIMIT 1", "20"),
    ("SELECT code FROM cities c JOIN rates r ON r.id = rate_id WHERE c.id = 6", "c7"),
    ("SELECT (SELECT sum(rate) FROM rates)", "210"),
    ("SELECT count(*) FROM cities WHERE rate_id > 10", "600"),
];
const LEVELS: [&str; 2] = ["serializable", "read committed"];
/// Longer than the pause after a write, and than the round trip of a grant.
const WARM_UP: Duration = Duration::from_secs(2);
const READ_INTERVAL: Duration = Duration::from_millis(430);

async fn check_reads(wan: &Wan, clients: &mut [Client]) {
    let read_all = async || {
        for _ in 0..5 {
            for client in clients.iter_mut() {
                for (query, _) in READS {
                    client.run(query).await;
                }
            }
            sleep(READ_INTERVAL).await;
        }
    };
    wan.settle_under(read_all).await;
    for turn in 0..8 {
        for client in &mut *clients {
            let (region, level) = (client.region, LEVELS[turn % 2]);
            client.run(&format!("SET default_transaction_isolation = '{level}'")).await;
            for (query, expected) in READS {
                let (rows, cost) = round_trips(region, client.run(query)).await;
                assert_eq!(
                    (rows, cost),
                    (vec![expected.to_owned()], 0),
                    "{region} {turn}: {query}"
                );
            }
        }
        sleep(READ_INTERVAL).await;
    }
}

async fn check_inserts(client: &mut Client, cost: u64) {
    let insert = format!("INSERT INTO orders_{} (rate_id) VALUES (5)", client.region);
    client.run(&insert).await;
    sleep(WARM_UP).await;
    for level in LEVELS {
        client.run(&format!("SET default_transaction_isolation = '{level}'")).await;
        assert_eq!(client.cost(&[&insert]).await, cost, "{level}: {insert}");
        let block = ["BEGIN", &insert, &insert, "COMMIT"];
        assert_eq!(client.cost(&block).await, cost, "{level}: {block:?}");
    }
    assert_eq!(state_of(client, &insert.replace('5', "99")).await.as_deref(), Some("23503"));
}

async fn check_goal(survives: &str, commit_cost: u64) {
    let wan = Wan::with_database(survives, &SCHEMA).await;
    let mut clients = Vec::new();
    for (zone, region) in REGIONS.into_iter().enumerate() {
        clients.push(wan.connect_to(nodes_in(region)[zone], DATABASE).await);
    }
    check_reads(&wan, &mut clients).await;
    for client in &mut clients[..2] {
        check_inserts(client, commit_cost).await;
    }
    let mut rate = 3;
    for writer in 0..clients.len() {
        // A move of a replica also ends the read leases, so a write counts only if none has moved.
        for attempt in 1.. {
            assert!(attempt <= 4, "the replicas do not settle");
            let placement = setup::leases(&wan.cluster);
            clients[writer].run("UPDATE rates SET rate = rate + 1 WHERE id = 3").await;
            rate += 1;
            for client in clients.iter_mut().rev() {
                assert_eq!(client.run(READS[0].0).await, [rate.to_string()]);
            }
            sleep(WARM_UP).await;
            if setup::leases(&wan.cluster) == placement {
                break;
            }
        }
        for client in &mut clients {
            assert_eq!(client.cost(&[READS[0].0]).await, 0, "{} after a write", client.region);
        }
    }
    wan.stop().await;
}

#[tokio::test(start_paused = true)]
async fn reads_and_foreign_keys_are_local_when_surviving_a_zone() {
    in_the_world(check_goal("ZONE", 0)).await;
}

#[tokio::test(start_paused = true)]
async fn reads_and_foreign_keys_are_local_when_surviving_a_region() {
    in_the_world(check_goal("REGION", 1)).await;
}

/// Returns the SQLSTATE of a text that fails.
async fn state_of(client: &mut Client, text: &str) -> Option<String> {
    client.query(text).await.error.map(|error| error.0)
}

/// Races an insert with the deletion of its parent, and returns the number of orphans.
async fn count_orphans(mutant: Option<Mutant>) -> usize {
    let wan = Wan { cluster: Cluster::start(plain_seed(), mutant, None).await.into() };
    let mut inserter = wan.connect_to(NodeId(1), "defaultdb").await;
    let mut deleter = wan.connect_to(NodeId(1), "defaultdb").await;
    inserter.run("CREATE TABLE parents (id int PRIMARY KEY) LOCALITY GLOBAL").await;
    inserter.run("INSERT INTO parents SELECT generate_series(1, 36)").await;
    let children = "CREATE TABLE children (plain int REFERENCES parents, \
        cascading int REFERENCES parents ON DELETE CASCADE)";
    inserter.run(children).await;
    let levels = ["SERIALIZABLE", "REPEATABLE READ", "READ COMMITTED"];
    let (mut id, mut orphans) = (0, 0);
    for (inserts_at, deletes_at) in levels.iter().flat_map(|a| levels.map(|b| (a, b))) {
        for case in 0..4 {
            let (column, insert_is_first) = (["plain", "cascading"][case / 2], case % 2 == 0);
            id += 1;
            inserter.run(&format!("BEGIN ISOLATION LEVEL {inserts_at}")).await;
            inserter.run(&format!("INSERT INTO children ({column}) VALUES ({id})")).await;
            deleter.run(&format!("BEGIN ISOLATION LEVEL {deletes_at}")).await;
            deleter.run(&format!("DELETE FROM parents WHERE id = {id}")).await;
            // A refresh passes an intent of this age.
            sleep(Duration::from_millis(100)).await;
            let (first, second) = match insert_is_first {
                true => (&mut inserter, &mut deleter),
                false => (&mut deleter, &mut inserter),
            };
            first.run("COMMIT").await;
            let state = state_of(second, "COMMIT").await;
            assert!(matches!(state.as_deref(), None | Some("40001")), "{state:?}");
            let query = format!(
                "SELECT 1 FROM children WHERE {column} = {id} AND {id} NOT IN (SELECT id FROM parents)"
            );
            orphans += inserter.run(&query).await.len();
        }
    }
    wan.stop().await;
    orphans
}

#[tokio::test(start_paused = true)]
async fn a_concurrent_deletion_leaves_no_orphan() {
    assert_eq!(in_the_world(count_orphans(None)).await, 0);
    assert_ne!(in_the_world(count_orphans(Some(Mutant::ReferenceRemovalUnchecked))).await, 0);
}
