//! Follower reads, and the counters of cross-region round trips.

use std::time::Duration;

use jepsen_style_tests::sim::regions::setup::leases;
use jepsen_style_tests::sim::wan::{REGIONS, nodes_in};
use jepsen_style_tests::sim::wire_client::Responses;
use kv::ids::NodeId;
use tokio::time::sleep;

use super::{Client, DATABASE, Wan, round_trips};
use crate::sim::in_the_world;

const SCHEMA: [&str; 8] = [
    "CREATE TABLE t (k int PRIMARY KEY, v int)",
    "INSERT INTO t SELECT k, k FROM generate_series(1, 50) k",
    "CREATE TABLE far (k int PRIMARY KEY) LOCALITY REGIONAL IN eu",
    "CREATE TABLE busy (k int PRIMARY KEY, v int) LOCALITY REGIONAL IN ap",
    "INSERT INTO busy VALUES (1, 0)",
    "CREATE SEQUENCE s",
    "CREATE ROLE ann",
    "GRANT SELECT ON t, busy TO ann",
];
const AS_OF: &str = "AS OF SYSTEM TIME follower_read_timestamp()";

/// Runs each kind of follower read. Returns the statements that left the region.
async fn remote_follower_reads(client: &mut Client) -> Vec<String> {
    let mut remote = Vec::new();
    for (statement, expected) in [
        (format!("SELECT v FROM t {AS_OF} WHERE k = 7"), "7"),
        (format!("SELECT k FROM t {AS_OF} WHERE v > 48 ORDER BY k"), "49,50"),
        (format!("SELECT count(*), sum(v) FROM t {AS_OF}"), "50|1275"),
        (format!("BEGIN READ ONLY {AS_OF}"), ""),
        ("SELECT lower(v::text) FROM t WHERE k = 8".into(), "8"),
        ("COMMIT".into(), ""),
    ] {
        let (rows, cost) = round_trips(client.region, client.run(&statement)).await;
        assert_eq!(rows.join(","), expected, "{statement}");
        remote.extend((cost > 0).then_some(statement));
    }
    remote
}

async fn follower_reads_stay_in_the_region(wan: &Wan) {
    let check = async |node: NodeId, role: &str| {
        let mut client = wan.connect_to(node, DATABASE).await;
        client.run(&format!("SET ROLE {role}")).await;
        remote_follower_reads(&mut client).await;
        // The pauses outlast the shortest caches, and together a schema lease.
        for _ in 0..4 {
            sleep(Duration::from_secs(3)).await;
            assert_eq!(remote_follower_reads(&mut client).await, [""; 0], "{role} on {node}");
        }
    };
    let nodes = REGIONS.into_iter().flat_map(nodes_in);
    futures::future::join_all(nodes.flat_map(|node| [check(node, "root"), check(node, "ann")]))
        .await;
}

/// Writes a range just often enough that it is seldom idle, and reads it 220 ms away.
async fn timestamps_close_in_time(wan: &Wan) {
    let (mut writer, mut reader) = (wan.connect("ap").await, wan.connect("eu").await);
    let read = format!("SELECT v FROM busy {AS_OF} WHERE k = 1");
    reader.run(&read).await;
    writer.run("UPDATE busy SET v = v + 1 WHERE k = 1").await;
    let writes = async {
        for pause in (400..1_000).step_by(50) {
            sleep(Duration::from_millis(pause)).await;
            writer.run("UPDATE busy SET v = v + 1 WHERE k = 1").await;
        }
    };
    let reads = async {
        for turn in 0..200 {
            sleep(Duration::from_millis(50)).await;
            assert_eq!(reader.cost(&[&read]).await, 0, "read {turn}");
        }
    };
    tokio::join!(writes, reads);
}

/// Returns the sum in `pg_stat_statements`, without this query's own.
async fn total(observer: &mut Client) -> u64 {
    let query = "SELECT sum(cross_region_round_trips) FROM pg_stat_statements \
        WHERE query NOT LIKE '%pg_stat_statements%'";
    observer.run(query).await[0].parse().unwrap()
}

/// Runs EXPLAIN ANALYZE, and returns its count, which must agree with the simulated time.
async fn explained(client: &mut Client, format: &str, statement: &str) -> u64 {
    let text = format!("EXPLAIN (ANALYZE, FORMAT {format}) {statement}");
    let (rows, cost) = round_trips(client.region, client.run(&text)).await;
    let expected = match format {
        "json" => format!("\"Cross-Region Round Trips\": {cost},"),
        _ => format!("Cross-Region Round Trips: {cost}\n"),
    };
    assert!(rows.join("\n").contains(&expected), "{text} took {cost}: {rows:#?}");
    cost
}

/// All trips here are between us and eu, so the simulated time gives their exact number. A commit
/// takes `quorum` of them.
async fn counters_agree_with_the_time(wan: &Wan, quorum: u64) {
    let mut observer = wan.connect("us").await;
    for (region, distance) in [("us", 0), ("eu", 1)] {
        let mut client = wan.connect(region).await;
        let k = 100 * (distance + 1);
        // The first runs also read the catalog and take schema leases.
        for statement in [
            "SELECT k FROM far WHERE k = 1".to_owned(),
            "SELECT nextval('s')".into(),
            "SELECT sum(v) FROM t".into(),
            format!("INSERT INTO t VALUES ({k}, 0)"),
        ] {
            explained(&mut client, "text", &statement).await;
        }
        assert_eq!(explained(&mut client, "text", "SELECT v FROM t WHERE k = 1").await, distance);
        let insert = format!("INSERT INTO t VALUES ({k} + 1, 0)");
        assert!(explained(&mut client, "json", &insert).await >= distance + quorum);
        for (statement, least) in [
            (format!("UPDATE t SET v = v + 1 WHERE k = {k}"), distance + quorum),
            ("BEGIN".into(), 0),
            (format!("INSERT INTO t VALUES ({k} + 2, 0)"), 0),
            (format!("INSERT INTO far VALUES ({k})"), 0),
            ("COMMIT".into(), 1 + quorum),
        ] {
            let before = total(&mut observer).await;
            // A wait for the previous statement's replication takes time, but is no trip.
            sleep(Duration::from_secs(1)).await;
            let cost = client.cost(&[&statement]).await;
            assert_eq!(total(&mut observer).await - before, cost, "{statement} from {region}");
            assert!(cost >= least, "{statement} from {region} took {cost}");
        }
        // A Flush separates this statement from its commit at the Sync.
        let before = total(&mut observer).await;
        let pipeline = async {
            client.wire.add(&format!("INSERT INTO t VALUES ({k} + 3, 0)"));
            client.wire.put(b'H', &[]);
            client.wire.put(b'S', &[]);
            client.wire.send().await.unwrap();
            client.wire.receive(Responses::is_over).await.unwrap().error
        };
        let (error, cost) = round_trips(region, pipeline).await;
        assert_eq!((error, total(&mut observer).await - before), (None, cost));
    }
    // A database without regions polls all nine nodes at once, and two readers share the polls.
    let mut first = wan.connect_to(NodeId(1), "defaultdb").await;
    let mut second = wan.connect_to(NodeId(1), "defaultdb").await;
    first.run("CREATE TABLE plain (k int PRIMARY KEY)").await;
    let plan = first.run("EXPLAIN ANALYZE TABLE plain").await.concat();
    assert!(!plan.contains("Cross-Region"), "{plan}");
    for client in [&mut first, &mut second] {
        client.run("TABLE plain").await;
    }
    let before = total(&mut observer).await;
    first.run("TABLE plain").await;
    let read = total(&mut observer).await - before;
    let block = "BEGIN READ ONLY; TABLE plain; COMMIT";
    tokio::join!(first.run(block), second.run(block));
    // The second reader waits for the poll that is under way, and then for its own.
    let spent = total(&mut observer).await - before;
    let each =
        "SELECT query, calls, cross_region_round_trips, max_exec_time FROM pg_stat_statements";
    assert_eq!(spent, 3 * read + 3, "{:#?}", observer.run(each).await);
}

/// Without a live replica in ap, its gateway must choose us, at 150 ms, over eu, at 220 ms.
async fn reads_pass_dead_replicas(wan: &Wan) {
    let mut client = wan.connect("us").await;
    let oid = client.run("SELECT 'far'::regclass::oid").await[0].parse::<u32>().unwrap();
    let is_far = |key: &[u8]| sql::row::table_of_key(key).is_some_and(|table| table.id.0 == oid);
    let ranges = leases(&wan.cluster);
    let (_, range) = ranges.iter().find(|(_, range)| is_far(&range.start)).unwrap();
    let has_replica = |node: &NodeId| range.replicas.iter().any(|it| it.node() == *node);
    let (dead, live): (Vec<_>, Vec<_>) = nodes_in("ap").into_iter().partition(has_replica);
    let (gateway, _) = wan.cluster.node(live[0]).unwrap();
    let read = async || {
        let (mut txn, clock) = (gateway.db().begin(Default::default()), &gateway.env().clock);
        txn.look_back(clock.now().saturating_sub(Duration::from_secs(5))).unwrap();
        let start = clock.monotonic();
        txn.get(range.start.clone()).await.unwrap();
        (clock.monotonic() - start).as_millis()
    };
    read().await;
    assert!(read().await < 20);
    for node in dead {
        wan.cluster.crash(node).await;
    }
    // A gateway that shares no range with a replica's node measures it with one read.
    for _ in &range.replicas {
        read().await;
    }
    let took = read().await;
    assert!((140..180).contains(&took), "{took} ms");
}

async fn check(survives: &str, quorum: u64) {
    let wan = Wan::with_database(survives, &SCHEMA).await;
    follower_reads_stay_in_the_region(&wan).await;
    timestamps_close_in_time(&wan).await;
    counters_agree_with_the_time(&wan, quorum).await;
    reads_pass_dead_replicas(&wan).await;
    wan.stop().await;
}

#[tokio::test(start_paused = true)]
async fn follower_reads_and_counters_when_surviving_a_zone() {
    in_the_world(check("ZONE", 0)).await;
}

#[tokio::test(start_paused = true)]
async fn follower_reads_and_counters_when_surviving_a_region() {
    in_the_world(check("REGION", 1)).await;
}

#[tokio::test(start_paused = true)]
async fn a_gateway_finds_a_replica_that_is_added_in_its_region() {
    in_the_world(async {
        let wan = Wan::start(None).await;
        let mut admin = wan.connect_to(NodeId(1), "defaultdb").await;
        admin.run(SCHEMA[0]).await;
        admin.run("ALTER TABLE t CONFIGURE ZONE USING constraints = '[+region=us]'").await;
        wan.settle().await;
        let mut client = wan.connect_to(nodes_in("ap")[0], "defaultdb").await;
        let read = format!("SELECT v FROM t {AS_OF} WHERE k = 7");
        client.run(&read).await;
        assert_eq!(client.cost(&[&read]).await, 1);
        // The three replicas in the gateway's cached descriptor stay, and go on serving.
        let zone =
            "num_replicas = 4, num_voters = 3, constraints = '{+region=us: 3, +region=ap: 1}'";
        admin.run(&format!("ALTER TABLE t CONFIGURE ZONE USING {zone}")).await;
        wan.settle().await;
        client.run(&read).await;
        assert_eq!(client.cost(&[&read]).await, 0);
        wan.stop().await;
    })
    .await;
}
