//! Tables that name one colocation group get neighbouring keys.

use sql::catalog::descriptor::TableId;
use sql::catalog::descriptor::database::DatabaseId;
use sql::row::{colocated_span, table_prefix};
use sql::session::Session;
use txn_testing::LocalCluster;

use super::{engine, first, ok, session, session_in, state};

const SCHEMA: &str = "CREATE TABLE shared (k int);
    CREATE TABLE a (t int, k int DEFAULT 7 CHECK (k > 0), PRIMARY KEY (t, k))
        PARTITION BY LIST (t) WITH (colocate = 'tenants');
    CREATE TABLE b (t bigint, k int, FOREIGN KEY (t, k) REFERENCES a)
        PARTITION BY LIST (t) WITH (colocate = 'tenants');
    CREATE TABLE a1 PARTITION OF a FOR VALUES IN (1);
    CREATE TABLE a2 PARTITION OF a FOR VALUES IN (2);
    CREATE TABLE b1 PARTITION OF b FOR VALUES IN (1);
    CREATE TABLE b2 PARTITION OF b FOR VALUES IN (2) PARTITION BY RANGE (k);
    CREATE TABLE b2x PARTITION OF b2 DEFAULT;
    INSERT INTO a VALUES (1), (2); INSERT INTO b SELECT * FROM a";
/// As a dump creates a partition.
const LATER: &str = "CREATE TABLE c1 (t int) WITH (colocate = 'tenants FOR VALUES IN (1)')";

async fn oid(client: &mut Session, table: &str) -> u32 {
    first(client, &format!("SELECT '{table}'::regclass::oid")).await.parse().expect("an OID")
}

/// Returns for each table the position of the first one that it stays with.
async fn groups(client: &mut Session, tables: &str) -> Vec<usize> {
    let mut spans = Vec::new();
    for table in tables.split(' ') {
        let place = DatabaseId::FIRST.place(TableId(oid(client, table).await));
        spans.push(colocated_span(&table_prefix(place)).expect("a table key"));
    }
    spans.iter().map(|span| spans.iter().position(|other| other == span).expect("listed")).collect()
}

#[tokio::test(start_paused = true)]
async fn matching_partitions_stay_together_also_in_a_copy() {
    let (node, mut root) = super::backups::new_cluster(&Default::default());
    ok(&mut root, "CREATE DATABASE app").await;
    ok(&mut session_in(&node, "app").await, SCHEMA).await;
    // The copy must not give this table's ID to another one.
    ok(&mut session_in(&node, "app").await, &format!("{LATER}; DROP TABLE c1")).await;
    ok(&mut root, "CREATE DATABASE copy TEMPLATE app").await;
    ok(&mut root, "BACKUP DATABASE app INTO '/b'").await;
    ok(&mut root, "RESTORE FROM '/b' WITH new_db_name = restored").await;
    let mut ids = Vec::new();
    for database in ["app", "restored", "copy"] {
        let client = &mut session_in(&node, database).await;
        ok(client, LATER).await;
        assert_eq!(groups(client, "shared a1 b1 c1 a2 b2x").await, [0, 1, 1, 1, 4, 4]);
        assert_eq!(first(client, "SELECT count(*) FROM a JOIN b USING (t, k)").await, "2");
        assert_eq!(first(client, "SELECT (ARRAY[a1])::text FROM a1").await, r#"{"(1,7)"}"#);
        for table in ["a1", "b1", "c1", "a2", "b2x"] {
            let id = oid(client, table).await;
            assert_eq!(ids.contains(&id), database == "copy", "{table} of {database}");
            ids.push(id);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_group_never_reuses_an_id_and_needs_a_privilege() {
    let cluster = LocalCluster::new();
    let client = &mut session(&engine(&cluster));
    let mut ids = Vec::new();
    for end in ["ROLLBACK", "DROP TABLE c1; COMMIT", "ROLLBACK"] {
        ok(client, &format!("BEGIN; {LATER}")).await;
        ids.push(oid(client, "c1").await);
        ok(client, end).await;
    }
    assert!(ids[0] < ids[1] && ids[1] < ids[2], "{ids:?}");
    ok(client, "CREATE ROLE plain; GRANT CREATE ON SCHEMA public TO plain; SET ROLE plain").await;
    assert_eq!(state(client, LATER).await, "42501");
}
