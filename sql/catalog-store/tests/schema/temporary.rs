//! Tests temporary schema cleanup after session ends and node crashes.

use std::mem;
use std::time::Duration;

use bytes::Bytes;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::{RelationKind, TableDescriptor, TableId};
use sql_catalog_store::store::TxnCatalog;
use sql_catalog_store::sweep;
use sql_catalog_store::temporary::TemporarySchema;
use sql_records::keys;

use crate::world::World;

const ALIVE: Duration = Duration::from_secs(60);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(20);
const HEARTBEAT_RETRY: Duration = Duration::from_secs(2);

impl World {
    /// A temporary schema with a table in it.
    async fn temporary(&self) -> TemporarySchema {
        let schema = TemporarySchema::create(&self.here, DatabaseId::FIRST, 20_000).await.unwrap();
        let mut txn = self.begin();
        schema.enter(&mut txn).await.unwrap();
        let table = TableDescriptor::new(TableId(20_001), schema.name(), "x", RelationKind::Table);
        TxnCatalog::of_session(self.here.clone(), None).create(&mut txn, table).unwrap();
        txn.commit().await.unwrap();
        schema
    }

    /// How many relations there are in the schema, if it is there.
    async fn left(&self) -> Option<usize> {
        let mut txn = self.begin();
        let (start, end) = keys::names_in(DatabaseId::FIRST, "pg_temp_20000");
        let found = txn.scan(start, end, 10).await.unwrap().len();
        txn.get(keys::schema(DatabaseId::FIRST, "pg_temp_20000")).await.unwrap().map(|_| found)
    }
}

#[tokio::test(start_paused = true)]
async fn a_schema_is_removed_when_its_session_ends() {
    let world = World::new().await;
    let schema = world.temporary().await;
    world.sleep(10 * ALIVE).await;
    sweep(&world.there).await;
    world.sleep(HEARTBEAT_INTERVAL).await;
    assert_eq!(world.left().await, Some(1), "its session lives");
    drop(schema);
    world.sleep(HEARTBEAT_RETRY).await;
    assert_eq!(world.left().await, None);
}

#[tokio::test(start_paused = true)]
async fn the_schema_of_a_dead_node_is_removed_by_others() {
    let world = World::new().await;
    let schema = world.temporary().await;
    // Simulate a crash: stop heartbeats and skip cleanup.
    world.tasks.set_frozen(true);
    let mut late = world.begin();
    schema.enter(&mut late).await.unwrap();
    late.put(keys::name(DatabaseId::FIRST, "pg_temp_20000", "late"), Bytes::from_static(b"\x01"))
        .unwrap();
    mem::forget(schema);
    sweep(&world.there).await;
    world.sleep(ALIVE / 2).await;
    assert_eq!(world.left().await, Some(1), "it may yet live");
    world.sleep(ALIVE).await;
    sweep(&world.there).await;
    world.sleep(HEARTBEAT_RETRY).await;
    assert_eq!(world.left().await, None);
    assert!(late.commit().await.is_err(), "no object appears in a removed schema");
}
