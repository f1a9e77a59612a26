//! Copies of databases. They keep their template's OIDs and share nothing else with it. A test suite
//! copies and drops a database for each test, which must be quick and leave nothing.

use std::sync::Arc;
use std::time::Duration;

use sql::catalog::descriptor::TableId;
use sql::catalog::descriptor::database::DatabaseId;
use sql::session::{Session, SqlEngine};
use sql::types::SqlType;
use sql_catalog_store::store::TxnCatalog;
use tokio::time::Instant;
use txn::db::TxnOptions;
use txn_testing::LocalCluster;

use super::{engine, first, ok, pause, session, session_in, state};

/// Longer than a schema lease, in milliseconds.
const SETTLE: u64 = 30_000;

/// Creates the database `app`, and its copy `copy`.
async fn copy_of(node: &Arc<SqlEngine>, schema: &str) -> Session {
    let mut root = session(node);
    ok(&mut root, "CREATE DATABASE app").await;
    ok(&mut session_in(node, "app").await, schema).await;
    ok(&mut root, "CREATE DATABASE copy TEMPLATE app").await;
    root
}

#[tokio::test(start_paused = true)]
async fn every_node_frees_the_types_of_a_dropped_copy() {
    const QUERY: &str = "SELECT e, ARRAY[d], c, NULL::copied FROM copied";
    let cluster = LocalCluster::new();
    let nodes = [engine(&cluster), engine(&cluster)];
    let schema = "CREATE TYPE copied_e AS ENUM ('a'); CREATE DOMAIN copied_d AS copied_e;
        CREATE TYPE copied_c AS (d copied_d);
        CREATE TABLE copied (e copied_e, d copied_d, c copied_c);
        INSERT INTO copied VALUES ('a', 'a', ROW('a'))";
    let mut root = copy_of(&nodes[0], schema).await;
    let is_loaded = |ty: &SqlType| !format!("{ty:?}").contains("Unloaded");
    let mut types = Vec::new();
    for node in &nodes {
        let mut client = session_in(node, "copy").await;
        for name in ["first", "second", "third"] {
            ok(&mut client, QUERY).await;
            client.parse(name, QUERY, &[]).await.unwrap();
            client.sync().await.unwrap();
        }
        let columns = client.describe_statement("third").unwrap().columns.unwrap();
        types = columns.iter().map(|column| column.ty).collect();
        assert!(types.iter().all(is_loaded) && node.cached_plans() > 0);
    }
    ok(&mut root, "DROP DATABASE copy").await;
    pause(SETTLE).await;
    assert!(!types.iter().any(is_loaded), "{types:?}");
}

#[tokio::test(start_paused = true)]
async fn a_dropped_database_leaves_no_lease_rows_or_plans() {
    let node = engine(&LocalCluster::new());
    let mut root = copy_of(&node, "CREATE TABLE t (id int PRIMARY KEY)").await;
    let (mut tables, mut plans) = (Vec::new(), Vec::new());
    for database in ["app", "copy"] {
        let mut client = session_in(&node, database).await;
        ok(&mut client, "SELECT id FROM t").await;
        client.parse("", "SELECT id FROM t", &[]).await.unwrap();
        client.sync().await.unwrap();
        let oid = first(&mut client, "SELECT 't'::regclass::oid").await;
        let own = "SELECT oid FROM pg_database WHERE datname = current_database()";
        let database = DatabaseId(first(&mut client, own).await.parse().unwrap());
        tables.push(database.place(TableId(oid.parse().unwrap())).cluster_id());
        plans.push(node.cached_plans());
    }
    let leases = async |table| {
        let (start, end) = sql_records::keys::leases(table);
        node.db.begin(TxnOptions::default()).scan(start, end, 10).await.unwrap().len()
    };
    pause(10).await;
    assert_eq!(leases(tables[1]).await, 1);
    ok(&mut root, "DROP DATABASE copy").await;
    pause(1_000).await;
    assert_eq!((leases(tables[0]).await, leases(tables[1]).await), (1, 0));
    assert!(plans[0] < plans[1]);
    assert_eq!(node.cached_plans(), plans[0]);
}

#[tokio::test(start_paused = true)]
async fn a_drop_does_not_wait_for_the_timers_of_its_own_node() {
    const BRIEF: Duration = Duration::from_millis(30);
    let node = engine(&LocalCluster::new());
    let mut root = copy_of(&node, "CREATE TABLE t ()").await;
    drop(session_in(&node, "copy").await);
    let began = Instant::now();
    ok(&mut root, "DROP DATABASE copy").await;
    assert!(began.elapsed() < BRIEF, "{:?}", began.elapsed());

    let mut client = session_in(&node, "app").await;
    assert_eq!(state(&mut root, "DROP DATABASE app").await, "55006");
    ok(&mut client, "INSERT INTO t DEFAULT VALUES").await;
    let leaves = async move {
        while client.fatal_error().is_none() {
            pause(1).await;
        }
    };
    let began = Instant::now();
    tokio::join!(Box::pin(ok(&mut root, "DROP DATABASE app WITH (FORCE)")), Box::pin(leaves));
    assert!(began.elapsed() < BRIEF, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_copy_sends_no_request_for_each_table() {
    let mut requests = Vec::new();
    for count in [2, 22] {
        let cluster = LocalCluster::new();
        let table = |n| format!("CREATE TABLE t{n} (id serial); INSERT INTO t{n} DEFAULT VALUES;");
        let mut root = copy_of(&engine(&cluster), &(0..count).map(table).collect::<String>()).await;
        pause(SETTLE).await;
        let before = cluster.sent().len();
        ok(&mut root, "CREATE DATABASE counted TEMPLATE app").await;
        requests.push(cluster.sent().len() - before);
    }
    assert!(requests[1] < requests[0] + 10, "{requests:?}");
}

/// Some thousand copies use up the IDs that fit into the OID of a check.
#[tokio::test(start_paused = true)]
async fn constraints_and_rules_are_described_after_millions_of_ids() {
    let schema = "CREATE TABLE t (n int NOT NULL CONSTRAINT c CHECK (n > 0));
        COMMENT ON CONSTRAINT c ON t IS 'kept'; CREATE VIEW v AS SELECT 1";
    let queries = [
        "SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conname = 'c'",
        "SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conname = 't_n_not_null'",
        "SELECT obj_description(oid, 'pg_constraint') FROM pg_constraint WHERE conname = 'c'",
        "SELECT pg_describe_object(2606, oid, 0) FROM pg_constraint WHERE conname = 'c'",
        "SELECT left(pg_get_ruledef(oid), 11) FROM pg_rewrite WHERE ev_class = 'v'::regclass",
    ];
    let answers =
        ["CHECK ((n > 0))", "NOT NULL n", "kept", "constraint c on table t", "CREATE RULE"];
    for used in [1 << 20, (1 << 21) - 16_000, 5 << 21] {
        let node = engine(&LocalCluster::new());
        TxnCatalog::of_session(node.leases.clone(), None).allocate(used).await.unwrap();
        copy_of(&node, schema).await;
        let mut client = session_in(&node, "copy").await;
        ok(&mut client, "SET postgres_version = 18").await;
        for (query, answer) in queries.into_iter().zip(answers) {
            assert_eq!(first(&mut client, query).await, answer, "{query} after {used} IDs");
        }
    }
}

/// Returns a session in `app` and one in `copy`.
async fn twins(node: &Arc<SqlEngine>, schema: &str) -> (Session, Session) {
    copy_of(node, schema).await;
    (session_in(node, "app").await, session_in(node, "copy").await)
}

#[tokio::test(start_paused = true)]
async fn a_copy_keeps_the_oids_in_any_value() {
    let schema =
        "CREATE SCHEMA s; CREATE TYPE s.e AS ENUM ('a'); CREATE FUNCTION f() RETURNS int RETURN 1;
        CREATE TABLE t (id serial PRIMARY KEY CHECK (id > 0));
        CREATE VIEW oids AS SELECT oid FROM pg_class UNION ALL SELECT oid FROM pg_type
            UNION ALL SELECT oid FROM pg_namespace UNION ALL SELECT oid FROM pg_proc
            UNION ALL SELECT oid FROM pg_constraint UNION ALL SELECT oid FROM pg_attrdef
            UNION ALL SELECT oid FROM pg_enum;
        CREATE TABLE log AS SELECT jsonb_build_object('rel', 't'::regclass::oid) AS doc,
            'table ' || 't'::regclass::oid AS line, ARRAY[1, 't'::regclass::oid::int8] AS numbers";
    let (mut app, mut copy) = twins(&engine(&LocalCluster::new()), schema).await;
    let all = "SELECT array_agg(oid ORDER BY oid) FROM oids WHERE oid >= 16384";
    assert_eq!(first(&mut copy, all).await, first(&mut app, all).await);
    let named = "SELECT relname FROM log, pg_class
        WHERE oid = (doc->>'rel')::oid AND line = 'table ' || oid AND oid = numbers[2]";
    assert_eq!(first(&mut copy, named).await, "t");
}

#[tokio::test(start_paused = true)]
async fn objects_with_the_same_oid_change_apart() {
    let schema = "CREATE TYPE e AS ENUM ('a'); CREATE TABLE t (id serial, v e);
        CREATE FUNCTION f() RETURNS text LANGUAGE plpgsql AS $$BEGIN RETURN 'old'; END$$";
    let (mut app, mut copy) = twins(&engine(&LocalCluster::new()), schema).await;
    // Both descriptors of each pair reach the same version.
    for (client, name) in [(&mut app, "app"), (&mut copy, "copy")] {
        ok(client, &format!("ALTER TYPE e ADD VALUE '{name}'")).await;
        ok(client, &format!(
            "ALTER TABLE t ADD {name}_note text DEFAULT '{name}'; SET sequence_node_cache = 100;
            CREATE OR REPLACE FUNCTION f() RETURNS text LANGUAGE plpgsql AS $$BEGIN RETURN '{name}'; END$$"
        )).await;
    }
    for id in 1..=3 {
        for (client, name) in [(&mut app, "app"), (&mut copy, "copy")] {
            let insert = "INSERT INTO t (v) VALUES (f()::e) RETURNING *";
            assert_eq!(first(client, insert).await, format!("{id},{name},{name}"));
        }
    }
    ok(&mut app, "INSERT INTO t (v) SELECT 'a' FROM generate_series(1, 997); ANALYZE t").await;
    ok(&mut copy, "ANALYZE t").await;
    let size = "SELECT reltuples FROM pg_class WHERE relname = 't'";
    assert_eq!([first(&mut app, size).await, first(&mut copy, size).await], ["1000", "3"]);
    ok(&mut app, "DROP TABLE t").await;
    assert_eq!(first(&mut copy, "SELECT count(*) FROM t").await, "3");
}

#[tokio::test(start_paused = true)]
async fn objects_with_the_same_oid_are_locked_apart() {
    let cluster = LocalCluster::new();
    let (node, other) = (engine(&cluster), engine(&cluster));
    copy_of(&node, "CREATE TABLE t (id int)").await;
    let uses =
        ["TABLE t", "INSERT INTO t VALUES (1)", "LOCK t", "ALTER TABLE t ALTER id SET DEFAULT 1"];
    for held in ["LOCK t", "ALTER TABLE t ADD n int", "INSERT INTO t VALUES (1)"] {
        for (one, twin) in [("app", "copy"), ("copy", "app")] {
            let holder = &mut session_in(&node, one).await;
            ok(holder, &format!("BEGIN; {held}")).await;
            let client = &mut session_in(&other, twin).await;
            for statement in uses {
                ok(client, &format!("BEGIN; SET lock_timeout = '2s'; {statement}; COMMIT")).await;
            }
            let client = &mut session_in(&other, one).await;
            let change = "SET lock_timeout = '2s'; ALTER TABLE t ADD m int";
            assert_eq!(state(client, change).await, "55P03", "{held} in {one}");
            ok(holder, "ROLLBACK").await;
        }
    }
}
