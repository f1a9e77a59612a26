//! Tests the records of a node's sessions in a database.

use std::sync::Arc;
use std::time::Duration;

use sql_catalog::descriptor::database::{Database, DatabaseId};
use sql_catalog_store::databases;
use sql_catalog_store::presence::{LocalSessions, Presences, is_unused, is_unused_now};

use crate::world::World;

pub(crate) struct NoSessions;

impl LocalSessions for NoSessions {
    fn terminate_in(&self, _: DatabaseId) {}
}

/// PRESENCE-2: the last session leaves after a commit that was pushed ahead of its node's clock.
#[tokio::test(start_paused = true)]
async fn a_database_is_not_unused_below_its_last_commit() {
    let (world, id) = (World::new().await, DatabaseId(7));
    let database = Database::new(id, "other");
    let mut txn = world.begin();
    databases::put(&mut txn, &database).unwrap();
    txn.commit().await.unwrap();
    let presences = Presences::new(world.here.clone(), Arc::new(NoSessions));
    let presence = presences.enter(database).await.unwrap();
    let committed = world.env.clock.now().saturating_add(Duration::from_millis(400));
    world.here.relied_on_at(committed);
    drop(presence);
    world.sleep(Duration::from_secs(1)).await;
    assert!(is_unused_now(&world.db, id, false).await.unwrap());
    let mut before = world.begin();
    before.look_back(committed.prev().unwrap()).unwrap();
    assert_eq!(is_unused(&mut before, id, false).await, Ok(false));
}
