//! Logins, catalog queries, sequences and READ ONLY blocks stay in their region.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use futures::future::{join, join_all};
use jepsen_style_tests::sim::wan::{REGIONS, nodes_in};
use jepsen_style_tests::sim::wire_client::WireClient;
use kv::ids::NodeId;
use kv::mutant::Mutant;
use node::auth::Authenticator;
use tokio::time::sleep;

use super::{Client, DATABASE, Wan, round_trips};
use crate::sim::in_the_world;

const SECOND: Duration = Duration::from_secs(1);

/// The objects of each region, whose name replaces `@`.
const REGIONAL: [&str; 5] = [
    "CREATE TABLE wide_@ (k int PRIMARY KEY, v int) LOCALITY REGIONAL IN @",
    "INSERT INTO wide_@ SELECT k, 0 FROM generate_series(1, 1200) k",
    "CREATE TABLE log_@ (n int GENERATED ALWAYS AS IDENTITY, v int) LOCALITY REGIONAL IN @",
    "CREATE TABLE orders_@ PARTITION OF orders FOR VALUES IN ('@') LOCALITY REGIONAL IN @",
    "GRANT ALL ON wide_@, log_@, orders, orders_id_seq TO ann",
];

/// Statements that must stay in the region. A semicolon separates the client's messages.
const READS: [&str; 13] = [
    "SELECT v FROM wide_@ WHERE k = 1",
    "SELECT count(*) FROM orders WHERE region = '@'",
    "SELECT column_name FROM information_schema.columns WHERE table_name = 'orders'",
    // The queries of psql's \dt and \d, and of a driver that looks up a type.
    "SELECT relname, pg_get_userbyid(relowner) FROM pg_class c JOIN pg_namespace n \
     ON n.oid = relnamespace WHERE nspname = 'public' AND pg_table_is_visible(c.oid)",
    "SELECT attname, format_type(atttypid, atttypmod), col_description(attrelid, attnum) \
     FROM pg_attribute WHERE attrelid = 'orders'::regclass",
    "SELECT oid, typarray FROM pg_type WHERE typname = 'hstore'",
    "SELECT to_regclass('absent'), datname FROM pg_database",
    "SET search_path = absent, public; SELECT v FROM wide_@ WHERE k = 2; RESET search_path",
    "BEGIN READ ONLY; SELECT v FROM wide_@ WHERE k = 1; \
     SELECT count(*) FROM orders WHERE region = '@'; COMMIT",
    "PREPARE q AS SELECT id FROM orders WHERE region = $1; EXECUTE q('@')",
    "SELECT sum(v) FROM wide_@",
    "SELECT * FROM wide_@",
    "BEGIN ISOLATION LEVEL READ COMMITTED READ ONLY; SELECT * FROM wide_@; COMMIT",
];

/// Statements that cost only their commit.
const WRITES: [&str; 2] = [
    "INSERT INTO orders (region) VALUES ('@'); SELECT lastval()",
    "INSERT INTO log_@ (v) VALUES (1)",
];

async fn start(goal: &str) -> Wan {
    let mut statements = vec![
        "CREATE ROLE ann LOGIN",
        "CREATE ROLE bob LOGIN SUPERUSER PASSWORD 'first'",
        "CREATE TABLE orders (region text, id bigserial, PRIMARY KEY (region, id)) \
         PARTITION BY LIST (region)",
    ];
    let regional = REGIONS.map(|region| REGIONAL.map(|text| text.replace('@', region)));
    statements.extend(regional.iter().flatten().map(String::as_str));
    let wan = Wan::with_database(goal, &statements).await;
    let visit_all = async || {
        join_all(REGIONS.map(|region| visit(&wan, region, 0))).await;
        sleep(2 * SECOND).await;
    };
    wan.settle_under(visit_all).await;
    wan
}

/// Connects as a plain role.
async fn log_in(wan: &Wan, region: &'static str) -> Option<Client> {
    let wire = WireClient::open_as(&wan.cluster, nodes_in(region)[1], "ann", DATABASE).await?;
    Some(Client { wire, region })
}

/// Simulated ports ask for no password, so this calls the authenticator itself.
async fn accepts(wan: &Wan, region: &str, password: &str) -> bool {
    let (node, _) = wan.cluster.node(nodes_in(region)[1]).unwrap();
    let authenticator = Authenticator::new(node.db().clone(), node.env().clone());
    authenticator.check_operator("bob", password, Ipv4Addr::LOCALHOST.into()).await.is_ok()
}

/// Runs all statements in a new session, and describes those that cost too much.
async fn visit(wan: &Wan, region: &'static str, commit: u64) -> Vec<String> {
    let (client, cost) = round_trips(region, log_in(wan, region)).await;
    let (mut client, mut costs) = (client.unwrap(), vec![("login", cost, 0)]);
    for (texts, allowed) in [(&READS[..], 0), (&WRITES[..], commit)] {
        for &text in texts {
            let own = text.replace('@', region);
            costs.push((text, client.cost(&own.split(';').collect::<Vec<_>>()).await, allowed));
        }
    }
    // A late write moves the commit, which then refreshes the marker of new partitions.
    client.run(&format!("BEGIN; SELECT count(*) FROM orders WHERE region = '{region}'")).await;
    sleep(SECOND / 4).await;
    let insert = format!("INSERT INTO orders (region) VALUES ('{region}')");
    costs.push(("late write", client.cost(&[&insert, "COMMIT"]).await, commit));
    costs.retain(|(_, cost, allowed)| cost > allowed);
    costs.iter().map(|(text, cost, _)| format!("{cost} from {region}: {text}")).collect()
}

/// Warms the caches, and then visits all regions after each pause, in which no session is open.
async fn stays_local(wan: &Wan, commit: u64, pauses: &[u32]) {
    let visit_all = || join_all(REGIONS.map(|region| visit(wan, region, commit)));
    for _ in 0..2 {
        visit_all().await;
        sleep(2 * SECOND).await;
    }
    for &pause in pauses {
        sleep(pause * SECOND).await;
        assert_eq!(visit_all().await.concat(), Vec::<String>::new(), "after {pause} s");
    }
}

async fn changes_apply_at_once(wan: &Wan) {
    let (mut admin, mut far) = (wan.connect("us").await, log_in(wan, "ap").await.unwrap());
    assert_eq!(round_trips("ap", accepts(wan, "ap", "first")).await, (true, 0));
    admin.run("CREATE TABLE absent (k int)").await;
    assert_eq!(far.run("SELECT to_regclass('absent')").await, ["absent"]);
    admin.run("ALTER ROLE bob PASSWORD 'second'").await;
    assert!(!accepts(wan, "ap", "first").await);
    for (change, undo) in [
        ("REVOKE CONNECT ON DATABASE app FROM PUBLIC", "GRANT CONNECT ON DATABASE app TO PUBLIC"),
        ("DROP OWNED BY ann; DROP ROLE ann", "CREATE ROLE ann LOGIN"),
    ] {
        for _ in 0..2 {
            assert!(log_in(wan, "ap").await.is_some());
            sleep(2 * SECOND).await;
        }
        assert_eq!(round_trips("ap", log_in(wan, "ap")).await.1, 0, "before {change}");
        admin.run(change).await;
        assert!(log_in(wan, "ap").await.is_none(), "after {change}");
        admin.run(undo).await;
    }
}

async fn sequences_keep_their_rules(wan: &Wan) {
    let (mut near, mut far) = (wan.connect("us").await, wan.connect("eu").await);
    near.run("CREATE SEQUENCE s; CREATE SEQUENCE ring CYCLE; CREATE SEQUENCE two MAXVALUE 2").await;
    let (next, many) = ("SELECT nextval('s')", "SELECT nextval('s') FROM generate_series(1, 300)");
    let mut seen = BTreeSet::new();
    for round in 0..12 {
        for client in [&mut near, &mut far] {
            let (values, cost) = round_trips(client.region, client.run(many)).await;
            assert!(values.into_iter().all(|value| seen.insert(value)));
            assert!(round < 4 || cost == 0, "{cost} in round {round} from {}", client.region);
        }
        sleep(SECOND).await;
    }
    near.run("SELECT setval('s', 50000)").await;
    assert_eq!(far.run(next).await, ["50001"]);
    near.run("ALTER SEQUENCE s RESTART 7").await;
    assert_eq!(far.run(next).await, ["7"]);
    let strict = "SELECT nextval('ring'), nextval('two')";
    assert_eq!([near.run(strict).await, far.run(strict).await], [["1|1"], ["2|2"]]);
    assert_eq!(near.query(strict).await.error.unwrap().0, "2200H");
    for (client, expected) in [(&mut near, "1007"), (&mut far, "1008")] {
        client.run("SET sequence_node_cache = 0").await;
        assert_eq!(client.run(next).await, [expected]);
    }
}

/// Moves amounts within a region's table, whose sum stays zero.
async fn keep_writing(wan: &Wan, region: &str, is_done: &Cell<bool>) {
    let mut client = wan.connect(region).await;
    let update = format!("UPDATE wide_{region} SET v = v + sign(k - 2) WHERE k IN (1, 1200)");
    while !is_done.get() {
        client.run(&update).await;
        sleep(SECOND / 200).await;
    }
}

/// Reads a local and then a remote table in a block. Returns the SQLSTATE of a failure.
async fn read_both(client: &mut Client, begin: &str) -> Option<String> {
    client.run(begin).await;
    client.run("SELECT v FROM wide_eu WHERE k = 1").await;
    let error = client.query("SELECT v FROM wide_us WHERE k = 1").await.error;
    client.run("ROLLBACK").await;
    error.map(|(state, _)| state)
}

async fn readers_survive_writers(wan: &Wan) {
    let (mut client, is_done) = (wan.connect_to(NodeId(5), DATABASE).await, Cell::new(false));
    client.run("SELECT v FROM wide_us WHERE k = 1").await;
    let read = async {
        sleep(SECOND).await;
        let sum = "SELECT sum(v) FROM wide_eu";
        for _ in 0..5 {
            assert_eq!(round_trips("eu", client.run(sum)).await, (vec!["0".to_owned()], 0));
            assert_eq!(client.cost(&["BEGIN READ ONLY", sum, sum, "COMMIT"]).await, 0);
            assert_eq!(client.cost(&["SELECT * FROM wide_eu"]).await, 0);
        }
        let both = "SELECT * FROM wide_eu UNION ALL SELECT * FROM wide_us";
        assert_eq!(client.run(both).await.len(), 2400);
        for begin in [
            "BEGIN READ ONLY DEFERRABLE",
            "BEGIN; SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY",
            "BEGIN READ ONLY; SELECT pg_export_snapshot()",
        ] {
            assert_eq!(read_both(&mut client, begin).await, None, "{begin}");
        }
        // Any other block can fail, but its retry cannot.
        assert_eq!(read_both(&mut client, "BEGIN READ ONLY").await.as_deref(), Some("40001"));
        assert_eq!(read_both(&mut client, "BEGIN READ ONLY").await, None);
        is_done.set(true);
    };
    join(read, join_all(["us", "eu"].map(|region| keep_writing(wan, region, &is_done)))).await;
}

/// Bounds the cost of the work that must reach the system ranges, from a region 70 ms away.
async fn other_work_crosses_regions(wan: &Wan) {
    let mut client = wan.connect_to(NodeId(5), DATABASE).await;
    for (text, most) in [
        ("SELECT pg_advisory_lock(1)", 2),
        ("SELECT pg_advisory_unlock(1)", 2),
        ("NOTIFY news", 3),
        ("CREATE TABLE fresh (k int PRIMARY KEY)", 12),
        ("ALTER TABLE wide_eu ADD COLUMN extra int", 40),
    ] {
        let cost = client.cost(&[text]).await;
        eprintln!("{cost} round trips: {text}");
        assert!(cost <= most, "{cost} round trips: {text}");
    }
}

#[tokio::test(start_paused = true)]
async fn everyday_work_is_local_if_the_database_survives_a_zone() {
    in_the_world(async {
        let wan = start("ZONE").await;
        stays_local(&wan, 0, &[1, 4, 61]).await;
        // The change revokes the catalog's read leases with one round trip to the farthest region.
        let cost = wan.connect("us").await.cost(&["CREATE TABLE near (k int PRIMARY KEY)"]).await;
        eprintln!("{cost} round trips: CREATE TABLE in the primary region");
        assert!(cost <= 8, "{cost} round trips");
        stays_local(&wan, 0, &[1]).await;
        readers_survive_writers(&wan).await;
        other_work_crosses_regions(&wan).await;
        // The presences that outlast their sessions must not prevent this.
        wan.connect_to(NodeId(1), "defaultdb").await.run("DROP DATABASE app").await;
        assert!(log_in(&wan, "ap").await.is_none());
        wan.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn everyday_work_is_local_if_the_database_survives_a_region() {
    in_the_world(async {
        let wan = start("REGION").await;
        stays_local(&wan, 1, &[1, 2, 3, 4, 5]).await;
        changes_apply_at_once(&wan).await;
        sequences_keep_their_rules(&wan).await;
        wan.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_regional_snapshot_sees_a_remote_commit_by_a_fast_clock() {
    in_the_world(async {
        for mutant in [None, Some(Mutant::RegionalHorizonTrusted)] {
            let wan = Wan::start(mutant).await;
            let table = [
                "CREATE TABLE t (k int PRIMARY KEY, v int)",
                "INSERT INTO t VALUES (1, 0)",
                "CREATE TABLE near (k int PRIMARY KEY) LOCALITY REGIONAL IN ap",
            ];
            wan.create_database("ZONE", &table).await;
            let (mut writer, mut reader) = (wan.connect("us").await, wan.connect("ap").await);
            reader.run("TABLE near; SELECT v FROM t").await;
            wan.cluster.set_clock_error(NodeId(1), 200);
            let mut missed = 0;
            for round in 0..10 {
                // A statement at its leaseholder takes its snapshot there, which hides the mutant.
                let setting = ["SET remote_execution = off", "RESET remote_execution"][round / 5];
                reader.run(setting).await;
                let written = writer.run("UPDATE t SET v = v + 1 RETURNING v").await;
                // Only a block that begins with a local read polls its region.
                let first = ["TABLE near;", ""][round % 2];
                let block = format!("BEGIN READ ONLY; {first} SELECT v FROM t; COMMIT");
                let seen = reader.run(&block).await;
                missed += u32::from(seen != written);
            }
            assert_eq!(missed > 0, mutant.is_some(), "{missed} missed commits");
            wan.cluster.stop().await;
        }
    })
    .await;
}
