//! Cluster settings and events across nodes, and splitting by load.

use std::time::Duration;

use bytes::Bytes;
use kv::api::Ranges;
use kv::placement::Policy;
use tokio::time::sleep;
use txn::db::TxnOptions;

use super::costs::plain_seed;
use super::{KEY, holder, in_the_world};
use jepsen_style_tests::sim::cluster::Cluster;
use jepsen_style_tests::sim::settings::{NODES, growth_of};
use jepsen_style_tests::sim::wire_client::WireClient;

/// Returns a statement's rows, one on each line.
async fn rows(client: &mut WireClient, text: &str) -> String {
    let answer = client.query(text).await.unwrap();
    assert_eq!(answer.error, None, "{text}");
    let line = |row: Vec<Option<String>>| row.into_iter().flatten().collect::<Vec<_>>().join(" ");
    answer.rows.into_iter().map(line).collect::<Vec<_>>().join("\n")
}

/// Starts a cluster that keeps a registry of its nodes.
async fn start() -> Cluster {
    let mut growth = growth_of(plain_seed());
    // Replicas stay on the founders.
    (growth.founders, growth.policy) = (&NODES, Policy { moves_max: 0, ..Policy::default() });
    let cluster = Cluster::start_with(plain_seed(), None, None, Some(growth)).await;
    sleep(Duration::from_secs(8)).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn settings_and_events_reach_all_nodes_and_survive_failures() {
    in_the_world(async {
        let (cluster, [a, b, c]) = (start().await, NODES);
        let open = async |id| WireClient::open(&cluster, id).await.unwrap();
        let (mut admin, mut client) = (open(a).await, open(b).await);
        let gc_age = |id| Some(cluster.node(id)?.0.store().zone_configs()?.of(KEY).garbage_age);
        let two_days = Some(Some(Duration::from_secs(48 * 3_600)));
        rows(&mut admin, "ALTER SYSTEM SET timezone = 'Asia/Tokyo'").await;
        rows(&mut admin, "SET CLUSTER SETTING gc.age = '2d'").await;
        sleep(Duration::from_secs(2)).await;
        let epoch = "SELECT to_timestamp(0)";
        assert_eq!(rows(&mut client, epoch).await, "1970-01-01 09:00:00+09");
        assert_eq!(NODES.map(gc_age), [two_days; 3]);

        rows(&mut admin, "SET CLUSTER SETTING node.dead_after = '8s'").await;
        cluster.crash(c).await;
        sleep(Duration::from_secs(14)).await;
        cluster.restart(c);
        // The node never works with its own, shorter GC age.
        while gc_age(c).is_none() {
            sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(gc_age(c), two_days);
        assert_eq!(rows(&mut open(c).await, epoch).await, "1970-01-01 09:00:00+09");
        sleep(Duration::from_secs(4)).await;
        let events = rows(&mut client, "SHOW EVENTS").await;
        for event in ["3 node_joined", "setting root gc.age = 2d", "3 node_down", "3 node_up"] {
            assert_eq!(events.matches(event).count(), 1, "{event} in {events}");
        }

        cluster.crash(a).await;
        cluster.crash(c).await;
        sleep(Duration::from_secs(3)).await;
        assert_eq!(rows(&mut client, "SHOW CLUSTER SETTING gc.age").await, "2d");
        assert_eq!(rows(&mut client, "SHOW EVENTS").await, events);
        cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_idle_transaction_keeps_its_snapshot_and_lets_other_databases_collect() {
    in_the_world(async {
        let (cluster, [a, b, _]) = (start().await, NODES);
        let open = async |id, name| WireClient::open_in(&cluster, id, name).await.unwrap();
        let mut admin = WireClient::open(&cluster, a).await.unwrap();
        rows(&mut admin, "SET CLUSTER SETTING gc.age = '8s'").await;
        // The collectors adopt it within a minute.
        sleep(Duration::from_secs(62)).await;
        let mut writers = Vec::new();
        for name in ["before", "idle", "after"] {
            rows(&mut admin, &format!("CREATE DATABASE {name}")).await;
            let mut writer = open(a, name).await;
            rows(&mut writer, "CREATE TABLE t AS SELECT 'old' AS v").await;
            writers.push(writer);
        }
        let mut first = WireClient::open(&cluster, a).await.unwrap();
        rows(&mut first, "CREATE TABLE t AS SELECT 'old' AS v").await;
        // The first notification adds a zone configuration, which a change of regions validates.
        rows(&mut first, "NOTIFY c").await;
        sleep(Duration::from_secs(1)).await;
        writers.push(first);
        let mut idle = open(b, "idle").await;
        let mut placer = open(b, "idle").await;
        rows(&mut placer, "CREATE TABLE unchanged ()").await;
        rows(&mut placer, "BEGIN; SELECT FROM unchanged").await;
        rows(&mut idle, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM t").await;
        sleep(Duration::from_secs(1)).await;
        let time = rows(&mut admin, "SELECT now()").await;
        rows(&mut admin, "CREATE ROLE later").await;
        for writer in &mut writers {
            rows(writer, "UPDATE t SET v = 'new'").await;
            rows(writer, "CREATE TABLE later ()").await;
            rows(writer, "CREATE TABLE gone (a text, b text); NOTIFY c").await;
            rows(writer, "DROP TABLE gone").await;
        }
        sleep(Duration::from_secs(25)).await;
        let mut states = Vec::new();
        for writer in &mut writers {
            for from in ["t", "pg_tables"] {
                let past =
                    writer.query(&format!("SELECT FROM {from} AS OF SYSTEM TIME '{time}'")).await;
                states.push(past.unwrap().error.map(|(state, _)| state).unwrap_or_default());
            }
        }
        assert_eq!(states, ["72000", "72000", "", "", "72000", "72000", "72000", "72000"]);
        let query = "SELECT v, (SELECT count(*) FROM pg_tables WHERE tablename = 'later'),
            pg_database_size('after') > 0 FROM t";
        assert_eq!(rows(&mut idle, query).await, "old 0 t");
        let shared = "SELECT count(shobj_description(oid, 'pg_database')) FROM pg_database;
            SELECT count(*) FROM pg_roles WHERE rolname = 'later'";
        rows(&mut idle, shared).await;
        rows(&mut idle, "SHOW RANGES FROM DATABASE after").await;
        // This block has read a row that has since changed, so it cannot move to the present.
        rows(&mut idle, "SECURITY LABEL FOR meridian_regions ON DATABASE before IS NULL").await;
        assert_eq!(rows(&mut idle, "SELECT v FROM t").await, "old");
        rows(&mut idle, "INSERT INTO t VALUES ('own'); CREATE TABLE own (a serial); NOTIFY c")
            .await;
        rows(&mut idle, "COMMIT").await;
        // This reads the collected catalog of the other database.
        rows(&mut placer, "SECURITY LABEL FOR meridian_regions ON DATABASE after IS NULL").await;
        rows(&mut placer, "COMMIT").await;
        cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_busy_range_splits_unless_commits_would_span_both_halves() {
    in_the_world(async {
        let cluster = start().await;
        let at = holder(&cluster).await;
        let mut admin = WireClient::open(&cluster, at).await.unwrap();
        rows(&mut admin, "SET CLUSTER SETTING range.requests_max = 20").await;
        cluster.node(at).unwrap().1.saturate_cpu();
        let db = cluster.node(at).unwrap().0.db().clone();
        let key = |n: u8| Bytes::from([KEY, &[n]].concat());
        for (writes, ranges) in [(true, 1), (false, 2)] {
            for _ in 0..270 {
                let mut txn = db.begin(TxnOptions::default());
                for n in 0..8 {
                    txn.get(key(n)).await.unwrap();
                }
                if writes {
                    [0, 7].into_iter().for_each(|n| txn.put(key(n), "v".into()).unwrap());
                }
                txn.commit().await.unwrap();
                sleep(Duration::from_millis(250)).await;
            }
            assert_eq!(db.ranges(key(0)..key(8)).await.unwrap().len(), ranges);
        }
        cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn busy_advisory_locks_split_the_system_range_and_stay_held() {
    in_the_world(async {
        let (cluster, [a, b, _]) = (start().await, NODES);
        let open = async |id| WireClient::open(&cluster, id).await.unwrap();
        let (mut owner, mut busy) = (open(a).await, open(b).await);
        rows(&mut owner, "SET CLUSTER SETTING range.requests_max = 60").await;
        rows(&mut owner, "SET CLUSTER SETTING range.load_split = always").await;
        rows(&mut owner, "SELECT pg_advisory_lock(0), pg_advisory_lock(1000)").await;
        let db = cluster.node(a).unwrap().0.db().clone();
        let locks = Bytes::from_static(b"\x02a")..Bytes::from_static(b"\x02b");
        let mut rounds = 0;
        while db.ranges(locks.clone()).await.unwrap().len() == 1 {
            rounds += 1;
            assert!(rounds < 200, "the locks stay in one range");
            for lock in 1..=8 {
                rows(&mut busy, &format!("SELECT pg_advisory_xact_lock({lock})")).await;
            }
            sleep(Duration::from_millis(100)).await;
        }
        let taken = "SELECT pg_try_advisory_lock(0), pg_try_advisory_lock(1000)";
        assert_eq!(rows(&mut busy, taken).await, "f f");
        rows(&mut owner, "SELECT pg_advisory_unlock_all()").await;
        rows(&mut busy, "CREATE TABLE t (id serial); ALTER TABLE t ADD v int").await;
        assert_eq!(rows(&mut busy, taken).await, "t t");
        cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn busy_notifications_split_between_buckets_and_arrive_once_in_order() {
    in_the_world(async {
        let (cluster, [a, b, c]) = (start().await, NODES);
        let open = async |id| WireClient::open(&cluster, id).await.unwrap();
        let (mut sender, mut listeners) = (open(a).await, [open(b).await, open(c).await]);
        rows(&mut sender, "SET CLUSTER SETTING range.requests_max = 12").await;
        rows(&mut sender, "SET CLUSTER SETTING range.load_split = always").await;
        for listener in &mut listeners {
            rows(listener, "LISTEN c").await;
        }
        let db = cluster.node(a).unwrap().0.db().clone();
        let buckets = Bytes::from_static(b"\x02z\x00\x01")..Bytes::from_static(b"\x02z\x10");
        // Idle listeners and a few notifications make more requests than that, but split nothing.
        let mut sent = Vec::new();
        for (pause, count, ranges) in [(250, 32, 1..=1), (50, 200, 2..=3)] {
            for _ in 0..count {
                rows(&mut sender, &format!("NOTIFY c, '{}'", sent.len())).await;
                sent.push(sent.len().to_string());
                sleep(Duration::from_millis(pause)).await;
            }
            let found = db.ranges(buckets.clone()).await.unwrap().len();
            assert!(ranges.contains(&found), "{found} ranges after pauses of {pause} ms");
        }
        sleep(Duration::from_secs(1)).await;
        for listener in &mut listeners {
            assert_eq!(listener.query("SELECT 1").await.unwrap().notifications, sent);
        }
        cluster.stop().await;
    })
    .await;
}
