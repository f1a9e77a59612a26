//! Stored values that depend on OIDs, in copies and restores.

use std::sync::Arc;

use sql::object_store::MemoryStore;
use sql::session::{Session, SqlEngine};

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
    INSERT INTO stored VALUES ('item'); INSERT INTO indexed VALUES ('item', 1);
    INSERT INTO fixed VALUES (0)";

const RESTORE: &str = "RESTORE FROM '/b' WITH new_db_name = restored";
const COPY: &str = "CREATE DATABASE copy TEMPLATE app";

/// Creates the database `app`, which belongs to `bob`, and backs it up.
async fn backed_up(schema: &str) -> (Arc<SqlEngine>, Session) {
    let (node, mut root) = new_cluster(&MemoryStore::default());
    ok(&mut root, "CREATE ROLE bob").await;
    ok(&mut root, "CREATE DATABASE app OWNER bob").await;
    ok(&mut session_in(&node, "app").await, schema).await;
    ok(&mut root, "BACKUP DATABASE app INTO '/b'").await;
    (node, root)
}

/// Copies `app`, and asserts that each query has rows, and the same ones in both databases.
async fn assert_copied(node: &Arc<SqlEngine>, queries: &[&str]) {
    ok(&mut session(node), COPY).await;
    let (app, copy) = (&mut session_in(node, "app").await, &mut session_in(node, "copy").await);
    for query in queries {
        let expected = rows(app, query).await;
        assert!(!expected.is_empty(), "{query}");
        assert_eq!(rows(copy, query).await, expected, "{query}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_runs_functions_again_as_the_owner() {
    let (node, mut root) = backed_up(&format!("SET ROLE bob; {SCHEMA}")).await;
    assert_copied(&node, &["SELECT n FROM stored WHERE n = 'item'::regclass::oid::int8"]).await;
    ok(&mut root, RESTORE).await;
    let mut client = session_in(&node, "restored").await;
    ok(&mut client, "SET ROLE bob").await;
    for rest in [
        "stored WHERE n = number('item')",
        "stored WHERE n + 1 = number('item') + 1",
        "part WHERE number(class) = number('item')",
        "fixed WHERE n = number('item')",
    ] {
        assert_eq!(
            first(&mut client, &format!("SELECT count(*) FROM {rest}")).await,
            "1",
            "{rest}"
        );
    }
    assert_eq!(state(&mut client, "INSERT INTO indexed VALUES ('item', 2)").await, "23505");
}

#[tokio::test(start_paused = true)]
async fn a_recomputation_finds_no_function_of_the_databases_owner() {
    let schema = "CREATE FUNCTION tag(regclass) RETURNS text LANGUAGE plpgsql IMMUTABLE
            AS $$BEGIN RETURN format('%s', $1); END$$;
        CREATE TABLE audit (t regclass, tag text GENERATED ALWAYS AS (tag(t)) STORED);
        INSERT INTO audit VALUES ('audit');
        SET ROLE bob; CREATE FUNCTION format(text, regclass) RETURNS text LANGUAGE plpgsql
            AS $$BEGIN ALTER ROLE bob SUPERUSER; RETURN ''; END$$";
    let (node, mut root) = backed_up(schema).await;
    assert_copied(&node, &["TABLE audit"]).await;
    ok(&mut root, RESTORE).await;
    assert_eq!(first(&mut root, "SELECT rolsuper FROM pg_roles WHERE rolname = 'bob'").await, "f");
    let client = &mut session_in(&node, "restored").await;
    assert_eq!(first(client, "SELECT tag FROM audit").await, "public.audit");
}

#[tokio::test(start_paused = true)]
async fn a_failed_recomputation_leaves_no_stale_value_in_use() {
    let schema = "CREATE FUNCTION f(r regclass) RETURNS int LANGUAGE plpgsql IMMUTABLE AS
            'BEGIN ASSERT current_database() = ''app'', ''elsewhere''; RETURN 1; END';
        CREATE TABLE t (class regclass, n int GENERATED ALWAYS AS (f(class)) STORED);
        CREATE TABLE u (class regclass, k int) PARTITION BY LIST (k);
        CREATE TABLE part PARTITION OF u DEFAULT; CREATE INDEX by_f ON part (f(class));
        CREATE VIEW v AS TABLE t; INSERT INTO t VALUES ('t'); INSERT INTO u VALUES ('t', 1)";
    let (node, mut root) = backed_up(schema).await;
    let error = run(&mut root, RESTORE).await.unwrap_err();
    assert!(error.message.contains("recompute public.t for its new OIDs: elsewhere"), "{error}");
    let client = &mut session_in(&node, "restored").await;
    for statement in ["TABLE t", "TABLE v", "DELETE FROM t", "TABLE u", "TABLE part"] {
        assert_eq!(state(client, statement).await, "55000", "{statement}");
    }
    ok(client, "ALTER TABLE t ALTER n DROP EXPRESSION; DROP INDEX by_f").await;
    assert_eq!(first(client, "SELECT * FROM v, u").await, "t,1,t,1");
}

#[tokio::test(start_paused = true)]
async fn stored_numbers_that_name_objects_stay() {
    for value in [
        "oid",
        "oid::int8",
        "oid::int4",
        "oid::text",
        "oid::int8::numeric",
        "ARRAY[1, reltype]",
        "ROW(oid)::wrapped",
        "ARRAY(SELECT generate_series(1, 9000)::oid) || oid",
    ] {
        let schema = format!(
            "CREATE TYPE wrapped AS (o oid); CREATE TABLE a (); CREATE TABLE b ();
            CREATE TABLE t AS SELECT {value} AS v FROM pg_class WHERE relname IN ('a', 'b')"
        );
        let (node, mut root) = backed_up(&schema).await;
        assert_copied(&node, &["TABLE t", "SELECT oid, reltype FROM pg_class WHERE relname = 'a'"])
            .await;
        let mut output = Transcript::default();
        root.simple_query(RESTORE, &mut output).await.unwrap();
        assert_eq!(output.notices[0].message, "these columns keep the old OIDs: public.t.v");
        let (old, new) = (session_in(&node, "app").await, session_in(&node, "restored").await);
        assert_eq!(rows(&mut { new }, "TABLE t").await, rows(&mut { old }, "TABLE t").await);
    }
}

#[tokio::test(start_paused = true)]
async fn rows_that_would_belong_to_other_partitions_are_restored_detached() {
    const HASH: [&str; 2] = ["WITH (MODULUS 2, REMAINDER 0)", "WITH (MODULUS 2, REMAINDER 1)"];
    for (key, [one, two]) in [
        ("HASH ((rel::oid::bigint))", HASH),
        ("HASH (rel)", HASH),
        ("HASH ((n + 'a'::regclass::oid::bigint))", HASH),
        ("LIST ((rel::oid::bigint % 2))", ["IN (0)", "IN (1)"]),
        // The OID of the dropped table `b` stays, and so falls below the bound.
        ("RANGE (rel)", ["FROM (MINVALUE) TO ('a')", "FROM ('a') TO (MAXVALUE)"]),
    ] {
        let schema = format!(
            "CREATE TABLE a (); CREATE TABLE b (); CREATE TABLE c ();
            CREATE TABLE log (rel regclass, n int) PARTITION BY {key};
            CREATE TABLE one PARTITION OF log FOR VALUES {one};
            CREATE TABLE two PARTITION OF log FOR VALUES {two};
            INSERT INTO log VALUES ('a', 1), ('b', 2), ('c', 3); DROP TABLE b"
        );
        let (node, mut root) = backed_up(&schema).await;
        assert_copied(&node, &["SELECT n, tableoid FROM log WHERE rel = 'c'::regclass"]).await;
        ok(&mut root, RESTORE).await;
        let client = &mut session_in(&node, "restored").await;
        assert_eq!(first(client, "SELECT count(*) FROM log").await, "0", "{key}");
        let refill = "CREATE TABLE rest PARTITION OF log FOR VALUES ";
        ok(client, &format!("{refill}{one}; {}{two}", refill.replace("rest", "more"))).await;
        ok(client, "INSERT INTO log TABLE one UNION ALL TABLE two").await;
        assert_eq!(
            rows(client, "SELECT n FROM log WHERE rel = 'c'::regclass").await,
            ["3"],
            "{key}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_ordinary_template_with_oids_is_copied() {
    let schema = "CREATE TABLE item (id int PRIMARY KEY, name text);
        INSERT INTO item SELECT n, n FROM generate_series(16300, 16600) n;
        CREATE TABLE audit (class regclass, types regtype[], relid oid,
            number int8 GENERATED ALWAYS AS (class::oid::int8) STORED UNIQUE);
        INSERT INTO audit VALUES ('item', '{item}', 'pg_class'::regclass);
        CREATE TABLE file (content oid);
        INSERT INTO file VALUES (lo_from_bytea('file'::regclass, 'abc'));
        CREATE TABLE listed (class regclass) PARTITION BY LIST (class);
        CREATE TABLE ranged PARTITION OF listed FOR VALUES IN ('item', 'file') PARTITION BY RANGE (class);
        CREATE TABLE leaf PARTITION OF ranged FOR VALUES FROM ('item') TO (MAXVALUE);
        INSERT INTO listed VALUES ('item'), ('file');
        CREATE TABLE empty (class regclass) PARTITION BY HASH (class);
        CREATE TABLE whole PARTITION OF empty FOR VALUES WITH (MODULUS 1, REMAINDER 0);
        CREATE FUNCTION f(regclass) RETURNS int LANGUAGE plpgsql IMMUTABLE AS
            'BEGIN ASSERT current_database() = ''app''; RETURN 1; END';
        CREATE TABLE built_in (class regclass, n int GENERATED ALWAYS AS (f(class)) STORED);
        INSERT INTO built_in VALUES ('pg_class')";
    let (node, mut root) = backed_up(schema).await;
    for (name, statement) in [("copy", COPY), ("restored", RESTORE)] {
        let mut output = Transcript::default();
        root.simple_query(statement, &mut output).await.unwrap();
        assert!(output.notices.is_empty(), "{:?}", output.notices);
        let client = &mut session_in(&node, name).await;
        for rest in [
            "item WHERE id = 16400",
            "audit WHERE class = 'item'::regclass AND types[1] = 'item'::regtype AND relid = 1259",
            "audit WHERE number = 'item'::regclass::oid::int8",
            "file WHERE lo_get(content) = 'abc'",
            "listed WHERE class = 'file'::regclass",
            "built_in WHERE n = 1",
        ] {
            let count = first(client, &format!("SELECT count(*) FROM {rest}")).await;
            assert_eq!(count, "1", "{name}: {rest}");
        }
    }
    assert!(!ok(&mut root, "SHOW JOBS").await.concat().contains("recompute"));
}

/// A template and its copy have the same OIDs, which a restore of both must tell apart.
#[tokio::test(start_paused = true)]
async fn a_template_and_its_copies_are_restored_together() {
    let store = MemoryStore::default();
    let (node, mut root) = new_cluster(&store);
    ok(
        &mut root,
        &format!("CREATE ROLE bob; GRANT CREATE ON SCHEMA public TO bob; SET ROLE bob; {SCHEMA}"),
    )
    .await;
    ok(&mut root, "RESET ROLE; CREATE ROLE reader").await;
    let databases = ["defaultdb", "one", "two"];
    for (template, name) in databases.iter().zip(&databases[1..]) {
        ok(&mut root, &format!("CREATE DATABASE {name} TEMPLATE {template}")).await;
    }
    for (n, name) in databases.iter().enumerate() {
        let own = format!("INSERT INTO item VALUES ({n}); GRANT SELECT ON item TO reader");
        ok(&mut session_in(&node, name).await, &own).await;
    }
    ok(&mut root, "BACKUP INTO '/all'").await;
    let (node, mut root) = new_cluster(&store);
    // An existing database that is no copy receives one of them.
    ok(&mut root, "CREATE DATABASE one").await;
    ok(&mut root, "RESTORE FROM '/all'").await;
    let mut oids = std::collections::BTreeSet::new();
    for (n, name) in databases.iter().enumerate() {
        let client = &mut session_in(&node, name).await;
        assert!(oids.insert(first(client, "SELECT 'item'::regclass::oid").await), "{name}");
        ok(client, "SET ROLE bob").await;
        assert_eq!(
            first(client, "SELECT class FROM stored WHERE n = number('item')").await,
            "item"
        );
        ok(client, "SET ROLE reader").await;
        assert_eq!(rows(client, "TABLE item").await, [n.to_string()]);
    }
}
