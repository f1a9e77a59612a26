//! Rows near their users: list partitions with a region each.

use std::time::Duration;

use futures::future::join_all;
use jepsen_style_tests::sim::wan::REGIONS;
use tokio::time::sleep;

use super::{Client, Wan, round_trips};
use crate::sim::in_the_world;

/// From eu, one round trip to ap takes as long as this many to us. Asking both in turn takes one more.
const TO_AP: u64 = 3;

fn schema() -> Vec<String> {
    let mut all = Vec::new();
    for (table, keys) in
        [("users", "PRIMARY KEY (id), UNIQUE (name)"), ("events", "PRIMARY KEY (id, region)")]
    {
        let columns = "id int, name text, region text DEFAULT gateway_region(), note text";
        all.push(format!("CREATE TABLE {table} ({columns}, {keys}) PARTITION BY LIST (region)"));
        all.extend(REGIONS.map(|region| {
            format!(
                "CREATE TABLE {table}_{region} PARTITION OF {table} FOR VALUES IN ('{region}') \
                 LOCALITY REGIONAL IN {region}"
            )
        }));
    }
    let rest = [
        "CREATE TABLE posts (id int PRIMARY KEY, author int REFERENCES users) LOCALITY REGIONAL IN eu",
        "INSERT INTO users VALUES (1, 'a', 'us'), (2, 'b', 'eu'), (3, 'c', 'ap'), (4, 'd', 'eu')",
        "INSERT INTO events VALUES (1, 'a', 'us'), (1, 'b', 'eu'), (1, 'c', 'ap')",
        "INSERT INTO posts VALUES (1, 2)",
    ];
    all.extend(rest.map(String::from));
    all
}

/// Returns the rows and the cost of a statement with warm caches. `#` is the number of the run.
async fn warm(client: &mut Client, text: &str) -> (String, u64) {
    client.run(&text.replace('#', "1")).await;
    sleep(Duration::from_millis(600)).await;
    let (rows, cost) = round_trips("eu", client.run(&text.replace('#', "2"))).await;
    (rows.join(" "), cost)
}

async fn check_costs(wan: &Wan) {
    let mut eu = wan.connect("eu").await;
    eu.run("PREPARE own AS SELECT name FROM events WHERE id = $1 AND region = gateway_region()")
        .await;
    let mut wrong = Vec::new();
    for (text, rows, cost) in [
        ("EXECUTE own(1)", "b", 0),
        ("INSERT INTO events VALUES (1#) RETURNING region", "eu", 0),
        ("SELECT name FROM events WHERE id = 1 LIMIT 1", "b", 0),
        ("SELECT EXISTS (SELECT FROM events WHERE id = 1)", "t", 0),
        ("SELECT name FROM events WHERE id = 1 ORDER BY 1", "a b c", TO_AP),
        ("SELECT name FROM users WHERE id = 2", "b", 0),
        ("SELECT region FROM users WHERE name = 'b'", "eu", 0),
        ("SELECT name FROM users WHERE id IN (2, 4)", "b d", 0),
        ("SELECT name FROM users WHERE id = 1", "a", 1),
        ("SELECT region FROM users WHERE name = 'a'", "us", 2),
        ("SELECT name FROM users WHERE id = 3", "c", TO_AP),
        ("SELECT name FROM users WHERE id = 9", "", TO_AP),
        ("SELECT name FROM posts p JOIN users u ON u.id = author WHERE p.id = 1", "b", 0),
        ("UPDATE users SET note = '#' WHERE id = 2 RETURNING note", "2", 0),
        ("INSERT INTO posts VALUES (1#, 2)", "", 0),
        ("INSERT INTO users VALUES (2) ON CONFLICT (id) DO UPDATE SET note = '#'", "", 0),
        ("INSERT INTO users VALUES (1#, 'x#'), (2#, 'y#')", "", TO_AP),
        ("DELETE FROM users WHERE id = 1# RETURNING name", "x2", 0),
        // The gateway forwards this to the leaseholder in us.
        (
            "UPDATE users_us SET note = gateway_region() WHERE id = 1 RETURNING note, gateway_region()",
            "eu|eu",
            1,
        ),
    ] {
        let found = warm(&mut eu, text).await;
        if found != (rows.to_owned(), cost) {
            let plan =
                eu.run(&format!("EXPLAIN (ANALYZE, NETWORK) {}", text.replace('#', "3"))).await;
            wrong.push(format!("{text}: {found:?} {plan:?}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert_eq!(eu.run("UPDATE users SET note = '' WHERE id = 3 RETURNING name").await, ["c"]);
    let plan = eu.run("EXPLAIN SELECT * FROM users WHERE id = 2").await.join("\n");
    assert!(plan.contains("local region first") && plan.contains("Key: users_pkey"), "{plan}");
}

/// All regions insert one value at the same time.
async fn check_races(wan: &Wan) {
    let mut clients = join_all(REGIONS.map(|region| wan.connect(region))).await;
    for (id, level) in (100..).zip(["", "SERIALIZABLE", "REPEATABLE READ", "READ COMMITTED"]) {
        let attempts = clients.iter_mut().map(|client| async move {
            if !level.is_empty() {
                client.run(&format!("BEGIN ISOLATION LEVEL {level}")).await;
            }
            let inserted = client.query(&format!("INSERT INTO users VALUES ({id})")).await;
            inserted.error.or(client.query("COMMIT").await.error).map(|(state, _)| state)
        });
        let errors: Vec<String> = join_all(attempts).await.into_iter().flatten().collect();
        let stored = clients[0].run(&format!("SELECT 1 FROM users WHERE id + 0 = {id}")).await;
        assert!(stored.len() <= 1 && stored.len() + errors.len() == 3, "{level}: {errors:?}");
        if matches!(level, "" | "READ COMMITTED") {
            assert_eq!(errors, ["23505", "23505"], "{level}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn lookups_stop_in_their_region_and_keys_stay_unique() {
    in_the_world(async {
        let schema = schema();
        let wan =
            Wan::with_database("ZONE", &Vec::from_iter(schema.iter().map(String::as_str))).await;
        Box::pin(check_races(&wan)).await;
        Box::pin(check_costs(&wan)).await;
        wan.stop().await;
    })
    .await;
}
