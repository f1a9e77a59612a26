//! Values that users' functions compute from OIDs, in copies and restores.

use sql::object_store::MemoryStore;

use super::Transcript;
use super::backups::new_cluster;
use super::support::*;

const SCHEMA: &str = "CREATE TABLE item (n int);
    CREATE FUNCTION number(r regclass) RETURNS int8 LANGUAGE plpgsql IMMUTABLE AS
        'BEGIN ASSERT current_user = ''bob''; RETURN r::oid::int8; END';
    CREATE TABLE stored (class regclass, n int8 GENERATED ALWAYS AS (number(class)) STORED UNIQUE);
    CREATE INDEX ON stored ((n + 1));
    CREATE TABLE indexed (class regclass, k int) PARTITION BY LIST (k);
    CREATE TABLE part PARTITION OF indexed DEFAULT;
    CREATE UNIQUE INDEX ON part (number(class));
    CREATE TABLE fixed (k int, n int8 GENERATED ALWAYS AS (number('item') + k) STORED);
    CREATE TABLE plain (relid oid, n int8 GENERATED ALWAYS AS (number(relid)) STORED);
    INSERT INTO stored VALUES ('item'); INSERT INTO indexed VALUES ('item', 1);
    INSERT INTO fixed VALUES (0); INSERT INTO plain VALUES ('item'::regclass)";

#[tokio::test(start_paused = true)]
async fn a_copy_and_a_restore_run_the_functions_again_as_the_owner() {
    let (node, mut root) = new_cluster(&MemoryStore::default());
    ok(&mut root, "CREATE ROLE bob").await;
    ok(&mut root, "CREATE DATABASE app OWNER bob").await;
    ok(&mut session_in(&node, "app").await, &format!("SET ROLE bob; {SCHEMA}")).await;
    ok(&mut root, "BACKUP DATABASE app INTO '/b'").await;
    for (name, statement) in [
        ("copy", "CREATE DATABASE copy TEMPLATE app"),
        ("restored", "RESTORE FROM '/b' WITH new_db_name = restored"),
    ] {
        ok(&mut root, statement).await;
        let mut client = session_in(&node, name).await;
        ok(&mut client, "SET ROLE bob").await;
        for rest in [
            "stored WHERE n = number('item')",
            "stored WHERE n + 1 = number('item') + 1",
            "part WHERE number(class) = number('item')",
            "fixed WHERE n = number('item')",
            "plain WHERE n = relid::int8",
        ] {
            let count = first(&mut client, &format!("SELECT count(*) FROM {rest}")).await;
            assert_eq!(count, "1", "{name}: {rest}");
        }
        assert_eq!(state(&mut client, "INSERT INTO indexed VALUES ('item', 2)").await, "23505");
    }
    let query = "SELECT count(*) FROM plain WHERE relid = 'item'::regclass";
    assert_eq!(first(&mut session_in(&node, "copy").await, query).await, "1");
}

#[tokio::test(start_paused = true)]
async fn a_value_that_the_copy_cannot_recompute_causes_a_warning() {
    let (node, mut root) = new_cluster(&MemoryStore::default());
    ok(&mut root, "CREATE DATABASE app").await;
    let schema = "CREATE FUNCTION f(r regclass) RETURNS int LANGUAGE plpgsql IMMUTABLE AS
            'BEGIN ASSERT current_database() = ''app'', ''elsewhere''; RETURN 1; END';
        CREATE TABLE t (class regclass, n int GENERATED ALWAYS AS (f(class)) STORED);
        INSERT INTO t VALUES ('t');
        CREATE TABLE parted (class regclass) PARTITION BY LIST ((class::oid::int8 % 2))";
    ok(&mut session_in(&node, "app").await, schema).await;
    let mut output = Transcript::default();
    root.simple_query("CREATE DATABASE copy TEMPLATE app", &mut output).await.unwrap();
    assert_eq!(
        output.notices[0].message,
        "rows of table \"parted\" may lie in the wrong partitions"
    );
    assert_eq!(
        output.notices[1].message,
        "could not recompute public.t for its new OIDs: elsewhere"
    );
    assert_eq!(first(&mut session_in(&node, "copy").await, "SELECT n FROM t").await, "1");
}
