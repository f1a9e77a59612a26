//! Tests temporary schema cleanup after session ends and node crashes.

use std::mem;

use sql_catalog::descriptor::{RelationKind, TableDescriptor};

use super::*;
use crate::testing::World;

impl World {
    /// A temporary schema with a table in it.
    async fn temporary(&self) -> TemporarySchema {
        let schema = TemporarySchema::create(&self.here, DatabaseId::FIRST, 20_000).await.unwrap();
        let mut txn = self.db.begin(TxnOptions::default());
        schema.enter(&mut txn).await.unwrap();
        let table =
            TableDescriptor::new(TableId(20_001), schema.name(), "x", RelationKind::Table);
        TxnCatalog::new(self.here.clone(), DatabaseId::FIRST).create(&mut txn, table).unwrap();
        txn.commit().await.unwrap();
        schema
    }

    /// How many relations there are in the schema, if it is there.
    async fn left(&self) -> Option<usize> {
        let mut txn = self.db.begin(TxnOptions::default());
        let found = relations(&mut txn, DatabaseId::FIRST, "pg_temp_20000").await.unwrap().len();
        txn.get(keys::schema(DatabaseId::FIRST, "pg_temp_20000")).await.unwrap().map(|_| found)
    }
}

#[tokio::test(start_paused = true)]
async fn what_is_temporary_goes_with_its_session() {
    let world = World::new().await;
    let schema = world.temporary().await;
    world.sleep(10 * ALIVE).await;
    sweep(&world.there).await.unwrap();
    world.sleep(HEARTBEAT_INTERVAL).await;
    assert_eq!(world.left().await, Some(1), "its session lives");
    drop(schema);
    world.sleep(HEARTBEAT_RETRY).await;
    assert_eq!(world.left().await, None);
}

#[tokio::test(start_paused = true)]
async fn the_schema_of_a_dead_node_is_removed_by_others() {
    let world = World::new().await;
    let mut schema = world.temporary().await;
    // Simulate a crash: stop heartbeats and skip cleanup.
    schema.life = Arc::default();
    let mut late = world.db.begin(TxnOptions::default());
    schema.enter(&mut late).await.unwrap();
    late.put(keys::name(DatabaseId::FIRST, "pg_temp_20000", "late"), Bytes::from_static(b"\x01"))
        .unwrap();
    mem::forget(schema);
    sweep(&world.there).await.unwrap();
    world.sleep(ALIVE / 2).await;
    assert_eq!(world.left().await, Some(1), "it may yet live");
    world.sleep(ALIVE).await;
    sweep(&world.there).await.unwrap();
    world.sleep(HEARTBEAT_RETRY).await;
    assert_eq!(world.left().await, None);
    assert!(late.commit().await.is_err(), "nothing comes to be in a schema that is gone");
}
