//! Within one system catalog, an OID names one object, however many IDs a cluster has allocated.

use std::sync::Arc;

use sql::session::{Session, SqlEngine};
use sql_catalog_store::store::TxnCatalog;
use txn_testing::LocalCluster;

use super::{engine, first, ok, rows, session};

/// Each subobject's catalog, owner and OID.
const ALL: &str = "(SELECT 'constraint' AS class, conname::text AS name, oid FROM pg_constraint
    UNION ALL SELECT 'default', adrelid::regclass || '.' || adnum, oid FROM pg_attrdef
    UNION ALL SELECT 'rule', ev_class::regclass::text, oid FROM pg_rewrite
        WHERE ev_class::oid >= 16384) x";

/// IDs that differ by this number have the same derived OIDs.
const PERIOD: u32 = 1 << 21;

async fn client_of(node: &Arc<SqlEngine>) -> Session {
    let mut client = session(node);
    ok(&mut client, "SET postgres_version = 18").await;
    client
}

/// Makes `id` the next ID of a node whose block is the last one.
async fn skip_to(node: &SqlEngine, id: u32) {
    let catalog = TxnCatalog::of_session(node.leases.clone(), None);
    let next = catalog.allocate(1).await.expect("allocates") + 1;
    assert_eq!(catalog.allocate(id - next).await.expect("allocates"), next);
}

/// Creates a table and a view with every kind of subobject, and returns the table's ID.
async fn create(client: &mut Session, name: &str) -> u32 {
    let schema = format!(
        "CREATE TABLE {name} (n int NOT NULL DEFAULT 1 CHECK (n <> length('{name}')));
        CREATE VIEW {name}_view AS SELECT '{name}'::text AS n"
    );
    ok(client, &schema).await;
    first(client, &format!("SELECT '{name}'::regclass::oid")).await.parse().expect("is an OID")
}

async fn shared(client: &mut Session) -> Vec<String> {
    let query =
        format!("SELECT class FROM {ALL} GROUP BY class, oid HAVING count(*) > 1 ORDER BY 1");
    rows(client, &query).await
}

async fn oids(client: &mut Session, prefix: &str) -> Vec<String> {
    rows(client, &format!("SELECT name, oid FROM {ALL} WHERE name LIKE '{prefix}%' ORDER BY 1"))
        .await
}

/// Checks that the functions of an OID describe the objects of [`create`].
async fn check_described(client: &mut Session, name: &str) {
    let query = format!(
        "SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = '{name}'::regclass
        UNION ALL SELECT pg_describe_object(2604, oid, 0) FROM pg_attrdef
            WHERE adrelid = '{name}'::regclass
        UNION ALL SELECT substring(pg_get_ruledef(oid) FROM 'TO \\S+') FROM pg_rewrite
            WHERE ev_class = '{name}_view'::regclass"
    );
    let mut found = rows(client, &query).await;
    found.sort();
    let expected = [
        format!("CHECK ((n <> length('{name}'::text)))"),
        "NOT NULL n".to_owned(),
        format!("TO public.{name}_view"),
        format!("default value for column n of table {name}"),
    ];
    assert_eq!(found, expected);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_long_created_nothing_reuses_no_oid() {
    let cluster = LocalCluster::new();
    let (idle, busy) = (engine(&cluster), engine(&cluster));
    let next = TxnCatalog::of_session(idle.leases.clone(), None).allocate(1).await.unwrap() + 1;
    skip_to(&busy, next + PERIOD).await;
    let high = create(&mut client_of(&busy).await, "high").await;
    let mut client = client_of(&idle).await;
    assert_eq!(create(&mut client, "low").await + PERIOD, high);
    assert_eq!(shared(&mut client).await, [""; 0]);
    check_described(&mut client, "low").await;
    check_described(&mut client, "high").await;
}

#[tokio::test(start_paused = true)]
async fn keys_and_not_null_constraints_share_no_oids_after_33_million_ids() {
    let node = engine(&LocalCluster::new());
    let mut client = client_of(&node).await;
    ok(&mut client, "CREATE TABLE early (a int NOT NULL, b int NOT NULL, c int, d int)").await;
    let early: u32 = first(&mut client, "SELECT 'early'::regclass::oid").await.parse().unwrap();
    let before = oids(&mut client, "early").await;
    skip_to(&node, early << 11).await;
    ok(&mut client, "CREATE TABLE late (a int PRIMARY KEY, b int UNIQUE, c int UNIQUE)").await;
    ok(&mut client, "ALTER TABLE early RENAME d TO e").await;
    assert_eq!(oids(&mut client, "early").await, before);
    ok(&mut client, "ALTER TABLE early ALTER c SET NOT NULL, ALTER e SET NOT NULL").await;
    assert_eq!(shared(&mut client).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn oids_stay_from_their_statement_on() {
    let mut client = client_of(&engine(&LocalCluster::new())).await;
    ok(&mut client, "BEGIN").await;
    create(&mut client, "item").await;
    let before = oids(&mut client, "item").await;
    assert_eq!(before.len(), 4);
    for change in [
        "SAVEPOINT s; ALTER TABLE item ALTER n DROP DEFAULT, ALTER n DROP NOT NULL; ROLLBACK TO s",
        "COMMIT",
        "INSERT INTO item SELECT 1 FROM generate_series(1, 150)",
        "ALTER TABLE item ALTER n SET DEFAULT 2",
        "CREATE TABLE other (LIKE item INCLUDING DEFAULTS); CREATE TABLE child () INHERITS (other)",
        "CREATE INDEX ON item (n)",
    ] {
        ok(&mut client, change).await;
        assert_eq!(oids(&mut client, "item").await, before, "{change}");
        assert_eq!(shared(&mut client).await, [""; 0], "{change}");
    }
    // A job adds this column.
    ok(&mut client, "ALTER TABLE item ADD r float8 NOT NULL DEFAULT random()").await;
    let derived = format!("SELECT count(*) FROM {ALL} WHERE oid > 100000");
    assert_eq!(first(&mut client, &derived).await, "0");
}
