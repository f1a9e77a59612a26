//! OIDs and column numbers across copies, restores, jobs and upgrades.

use sql::object_store::MemoryStore;
use txn::version::ClusterVersion;
use txn_testing::LocalCluster;

use super::backups::new_cluster;
use super::jobs::{comes_to, youngest};
use super::{engine, first, ok, pause, rows, session, session_in, state, unfinalized_session};

const NUMBERS: &str = "SELECT attnum FROM pg_attribute
    WHERE attrelid = 't'::regclass AND NOT attisdropped ORDER BY 1";

#[tokio::test(start_paused = true)]
async fn stored_oids_name_the_same_objects_in_a_copy() {
    let node = engine(&LocalCluster::new());
    let mut root = session(&node);
    ok(&mut root, "CREATE DATABASE app").await;
    let mut app = session_in(&node, "app").await;
    let schema = "CREATE TABLE item (n int);
        CREATE TABLE audit (relid oid PRIMARY KEY, types oid[], class regclass,
            number int8 GENERATED ALWAYS AS (class::oid::int8) STORED UNIQUE);
        CREATE INDEX ON audit ((relid::text)) WHERE relid = 'item'::regclass;
        INSERT INTO audit VALUES ('item'::regclass, ARRAY['item'::regtype], 'item');
        CREATE TABLE file (content oid);
        INSERT INTO file VALUES (lo_from_bytea('file'::regclass, 'abc'));
        CREATE TABLE dense (id oid PRIMARY KEY);
        INSERT INTO dense SELECT generate_series(16380, 16479) EXCEPT SELECT content::int FROM file";
    ok(&mut app, schema).await;
    let mut output = super::Transcript::default();
    root.simple_query("CREATE DATABASE copy TEMPLATE app", &mut output).await.unwrap();
    assert!(output.notices[0].message.contains("public.audit.relid, public.audit.types"));
    let mut copy = session_in(&node, "copy").await;
    for rest in [
        "audit WHERE relid = 'item'::regclass",
        "audit WHERE types[1] = 'item'::regtype",
        "audit WHERE number = 'item'::regclass::oid::int8",
        "audit WHERE relid = 'item'::regclass AND relid::text = 'item'::regclass::oid::text",
        "file WHERE lo_get(content) = 'abc'",
    ] {
        assert_eq!(first(&mut copy, &format!("SELECT count(*) FROM {rest}")).await, "1", "{rest}");
    }
    assert_eq!(first(&mut copy, "SELECT count(*) FROM dense").await, "99");

    ok(&mut app, "CREATE TABLE hashed (relid oid) PARTITION BY HASH (relid)").await;
    let mut output = super::Transcript::default();
    root.simple_query("CREATE DATABASE pinned TEMPLATE app", &mut output).await.unwrap();
    assert!(output.notices[0].message.starts_with("columns of type oid keep"));
    let (mut pinned, query) = (session_in(&node, "pinned").await, "SELECT relid FROM audit");
    assert_eq!(first(&mut pinned, query).await, first(&mut app, query).await);
}

#[tokio::test(start_paused = true)]
async fn a_failed_restore_removes_only_its_own_large_objects() {
    let store = MemoryStore::default();
    let (node, mut root) = new_cluster(&store);
    ok(&mut root, "CREATE DATABASE app").await;
    ok(&mut root, "CREATE DATABASE target").await;
    let objects = "SELECT lo_from_bytea(n, 'abc') FROM generate_series(1, 140) n";
    ok(&mut session_in(&node, "app").await, objects).await;
    ok(&mut root, "BACKUP DATABASE app INTO '/b'").await;
    let mut target = session_in(&node, "target").await;
    store.state().latency_ms = 500;
    let restore = "RESTORE FROM '/b' WITH new_db_name = target";
    ok(&mut root, &format!("{restore}, detached")).await;
    while youngest(&mut root).await.2 == 0 {
        pause(1).await;
    }
    // The job finds the database in use only when it publishes.
    ok(&mut target, "CREATE TABLE t (); SELECT lo_from_bytea(500, 'own')").await;
    comes_to(&mut root, "failed").await;
    assert_eq!(rows(&mut target, "SELECT oid FROM pg_largeobject_metadata").await, ["500"]);
    assert_eq!(rows(&mut target, "SELECT loid FROM pg_largeobject").await, ["500"]);
    ok(&mut target, "DROP TABLE t; SELECT lo_unlink(500)").await;
    ok(&mut root, restore).await;
    assert_eq!(first(&mut target, "SELECT sum(length(data)) FROM pg_largeobject").await, "420");
}

#[tokio::test(start_paused = true)]
async fn a_job_recomputes_a_virtual_column_and_uses_no_column_number() {
    let mut client = session(&engine(&LocalCluster::new()));
    let table = "CREATE TABLE t (n int, third numeric(4,1) GENERATED ALWAYS AS (n / 3.0) VIRTUAL);
        INSERT INTO t SELECT 1 FROM generate_series(1, 150)";
    ok(&mut client, table).await;
    ok(&mut client, "ALTER TABLE t ALTER third TYPE numeric(6,3)").await;
    assert_eq!(youngest(&mut client).await.1, "succeeded");
    ok(&mut client, "ALTER TABLE t ADD later int").await;
    assert_eq!(rows(&mut client, "SELECT DISTINCT third, later IS NULL FROM t").await, ["0.333,t"]);
    assert_eq!(rows(&mut client, NUMBERS).await, ["1", "2", "3"]);
}

#[tokio::test(start_paused = true)]
async fn objects_from_before_the_upgrade_keep_their_numbers_and_meanings() {
    let (mut client, version) = unfinalized_session(ClusterVersion(3));
    let schema = "CREATE TABLE t (a int CONSTRAINT one CHECK (a > 0) CONSTRAINT two CHECK (a > 1));
        ALTER TABLE t ADD b int; INSERT INTO t VALUES (5, 6); COMMENT ON CONSTRAINT two ON t IS '2';
        CREATE DOMAIN ids AS int[] CONSTRAINT needed NOT NULL;
        CREATE VIEW v AS SELECT ARRAY['{1}'::ids]";
    ok(&mut client, schema).await;
    assert_eq!(state(&mut client, "CREATE TABLE batches (a ids[])").await, "55000");
    version.activate(ClusterVersion(4));
    let changes =
        "CREATE TABLE batches (a ids[]); INSERT INTO batches VALUES (ARRAY['{1}'::ids]::ids[]);
        CREATE INDEX ON t ((a + b)); ALTER TABLE t ADD c int CONSTRAINT three CHECK (c > 2);
        COMMENT ON CONSTRAINT three ON t IS '3'; ALTER TABLE t DROP CONSTRAINT one";
    ok(&mut client, changes).await;
    assert_eq!(rows(&mut client, NUMBERS).await, ["1", "3", "4"]);
    assert_eq!(first(&mut client, "SELECT b FROM t WHERE a + b = 11").await, "6");
    assert_eq!(first(&mut client, "TABLE v").await, "{{1}}");
    let checks = "SELECT obj_description(oid, 'pg_constraint'), pg_get_constraintdef(oid)
        FROM pg_constraint ORDER BY 1";
    assert_eq!(rows(&mut client, checks).await, ["2,CHECK ((a > 1))", "3,CHECK ((c > 2))"]);
}

#[tokio::test(start_paused = true)]
async fn types_follow_a_row_type_or_the_statement_warns() {
    let mut client = session(&engine(&LocalCluster::new()));
    let schema = "CREATE TABLE item (a int, gone int); INSERT INTO item VALUES (1, 0);
        CREATE DOMAIN one AS item; CREATE TYPE hit AS (found one, rank int);
        CREATE FUNCTION best() RETURNS hit LANGUAGE sql AS 'SELECT item::one, 9 FROM item';
        ALTER TABLE item DROP gone; ALTER TABLE item RENAME a TO b;
        CREATE TABLE saved AS SELECT best()";
    ok(&mut client, schema).await;
    ok(&mut client, "ALTER TABLE item ADD c int; UPDATE item SET c = 2").await;
    assert_eq!(first(&mut client, "SELECT ((best()).found).c").await, "2");
    let saved = "SELECT ((best).found).b, ((best).found).c IS NULL FROM saved";
    for (statement, warning) in [
        ("ALTER TABLE item ALTER b TYPE text", "keeps the earlier columns"),
        ("ALTER TABLE item DROP b", "keeps the earlier columns"),
        ("ALTER TABLE item ADD d text", "keeps the earlier columns"),
        ("DROP TABLE item", "keeps the earlier columns"),
        ("CREATE UNLOGGED VIEW v AS SELECT 1", "cannot be unlogged"),
        ("CREATE TABLE p (a int) PARTITION BY RANGE (a no_ops)", "\"no_ops\" does not exist"),
    ] {
        let mut output = super::Transcript::default();
        client.simple_query(statement, &mut output).await.unwrap();
        assert!(output.notices.iter().any(|it| it.message.contains(warning)), "{statement}");
        assert_eq!(rows(&mut client, saved).await, ["1,t"], "{statement}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_type_that_keeps_earlier_columns_puts_no_value_into_another_field() {
    let mut client = session(&engine(&LocalCluster::new()));
    let schema = "CREATE TABLE item (a int, b int, c int); INSERT INTO item VALUES (1, 2, 3);
        CREATE DOMAIN one AS item; CREATE TYPE hit AS (found item);
        CREATE DOMAIN many AS item[]; CREATE TYPE hits AS (found item[]);
        CREATE TABLE saved AS SELECT item::one AS d, ROW(item)::hit AS h FROM item";
    ok(&mut client, schema).await;
    ok(&mut client, "ALTER TABLE item ALTER c TYPE bigint").await;
    assert_eq!(first(&mut client, "SELECT (item::one).b FROM item").await, "2");
    ok(&mut client, "ALTER TABLE item DROP a; ALTER TABLE item ADD e int").await;
    for query in [
        "SELECT (item::one).b FROM item",
        "SELECT ((ROW(item)::hit).found).b FROM item",
        "SELECT (d::item).b FROM saved",
        "SELECT ARRAY[item]::many FROM item",
        "SELECT ROW(ARRAY[item])::hits FROM item",
        "SELECT item FROM item UNION ALL SELECT (h).found FROM saved",
        "SELECT coalesce(item, (h).found) FROM item, saved",
        "CREATE TABLE holder (i item); INSERT INTO holder SELECT (h).found FROM saved",
        "DO 'DECLARE h hit; i item; BEGIN SELECT * INTO i FROM item; h.found := i; END'",
        "CREATE FUNCTION f() RETURNS item LANGUAGE sql AS 'SELECT (h).found FROM saved'; SELECT f()",
    ] {
        let error = super::run(&mut client, query).await.expect_err(query);
        assert!(error.message.contains("earlier and present columns"), "{query}: {error}");
    }
    assert_eq!(first(&mut client, "SELECT (d).b, ((h).found).b FROM saved").await, "2,2");
    assert_eq!(first(&mut client, "SELECT (ROW(0, b, 0)::one).b FROM item").await, "2");
}

#[tokio::test(start_paused = true)]
async fn a_type_from_before_the_upgrade_follows_its_table_afterwards() {
    let (node, version) = super::unfinalized(&LocalCluster::new(), ClusterVersion(3));
    let mut client = session(&node);
    let schema = "CREATE TABLE item (a int, b int); CREATE DOMAIN one AS item;
        CREATE TABLE saved (value one); INSERT INTO saved VALUES (ROW(1, 2))";
    ok(&mut client, schema).await;
    version.activate(ClusterVersion(4));
    sql::session::resume_jobs(&node);
    pause(1_000).await;
    ok(&mut client, "ALTER TABLE item DROP a").await;
    assert_eq!(first(&mut client, "SELECT to_json(value) FROM saved").await, r#"{"b":2}"#);
}
