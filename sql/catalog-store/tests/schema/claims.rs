//! Tests that each kind of claim lasts while its owner lives, and for its lifetime afterwards.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sql_catalog::descriptor::database::{Database, DatabaseId};
use sql_catalog_store::presence::{Presences, is_unused_now};
use sql_catalog_store::staging::{self, Staging};
use sql_catalog_store::store::{SchemaLocks, TxnCatalog};
use sql_catalog_store::{databases, sweep};
use sql_records::jobs::{self, Job, Task};
use sql_rows::row;

use crate::presence::NoSessions;
use crate::world::World;

const SECOND: Duration = Duration::from_secs(1);

async fn put_row(world: &World, prefix: Vec<u8>) -> Bytes {
    let (key, mut txn) = (Bytes::from([prefix, vec![1]].concat()), world.begin());
    txn.put(key.clone(), Bytes::from_static(b"row")).unwrap();
    txn.commit().await.unwrap();
    key
}

async fn exists(world: &World, key: &Bytes) -> bool {
    world.begin().get(key.clone()).await.unwrap().is_some()
}

#[tokio::test(start_paused = true)]
async fn a_replaced_job_runner_stops_and_leaves_its_successor_alone() {
    let world = World::new().await;
    let job = Job { id: 9, table: world.id().0, task: Some(Task::Index(2)), ..Job::default() };
    let mut txn = world.begin();
    jobs::put(&mut txn, &job).unwrap();
    txn.commit().await.unwrap();
    let (_, first) = jobs::adopt(world.here.claims(), job.key(), 1).await.unwrap().unwrap();
    let mut heartbeats = first.heartbeats();
    assert!(world.env.clock.timeout(SECOND * 61, &mut heartbeats).await.is_none());
    // The first runner stalls from here on.
    world.sleep(SECOND * 7).await;
    assert!(jobs::adopt(world.there.claims(), job.key(), 2).await.unwrap().is_none());
    world.sleep(SECOND * 3).await;
    let (adopted, _second) =
        jobs::adopt(world.there.claims(), job.key(), 2).await.unwrap().unwrap();
    assert_eq!(adopted.runner, Some(2));
    world.sleep(SECOND * 5).await;
    assert!(world.env.clock.timeout(SECOND, heartbeats).await.is_some());
    // The successor never renewed, so only the first runner could have extended the claim.
    world.sleep(SECOND * 6).await;
    assert_eq!(jobs::orphans(&world.db).await.unwrap(), [job.key()]);
}

#[tokio::test(start_paused = true)]
async fn staged_indexes_are_discarded_only_after_their_claim_expires() {
    let world = World::new().await;
    let replaced = vec![world.table.primary_id()];
    let staged = Staging::begin(&world.here, &world.table, replaced).await.unwrap();
    let key = put_row(&world, row::index_prefix(world.table.place(), staged.staged[0])).await;
    world.sleep(SECOND * 301).await;
    world.tasks.set_frozen(true);
    world.sleep(SECOND * 50).await;
    staging::sweep(&world.there).await.unwrap();
    staged.check_claimed(&mut world.begin()).await.unwrap();
    world.sleep(SECOND * 11).await;
    staging::sweep(&world.there).await.unwrap();
    world.tasks.set_frozen(false);
    world.sleep(SECOND).await;
    assert_eq!(staged.check_claimed(&mut world.begin()).await.unwrap_err().state.as_str(), "40001");
    assert!(!exists(&world, &key).await);
    assert_eq!(world.tasks.count(), 0, "a lost claim is not renewed");
}

#[tokio::test(start_paused = true)]
async fn a_load_keeps_its_claim_while_writes_are_slow() {
    let world = World::new().await;
    let replaced = vec![world.table.primary_id()];
    let staged = Staging::begin(&world.here, &world.table, replaced).await.unwrap();
    world.cluster.set_apply_delay(SECOND * 5);
    world.sleep(SECOND * 200).await;
    world.cluster.set_apply_delay(Duration::ZERO);
    staging::sweep(&world.there).await.unwrap();
    staged.check_claimed(&mut world.begin()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_presence_expires_with_its_node_and_returns_after_a_pause() {
    let (world, id) = (World::new().await, DatabaseId(7));
    let (database, mut txn) = (Database::new(id, "other"), world.begin());
    databases::put(&mut txn, &database).unwrap();
    txn.commit().await.unwrap();
    let presences = Presences::new(world.here.clone(), Arc::new(NoSessions));
    let presence = presences.enter(database).await.unwrap();
    world.sleep(SECOND * 60).await;
    world.tasks.set_frozen(true);
    world.sleep(SECOND * 6).await;
    assert!(!is_unused_now(&world.db, id, false).await.unwrap());
    world.sleep(SECOND * 5).await;
    assert!(is_unused_now(&world.db, id, false).await.unwrap());
    world.tasks.set_frozen(false);
    world.sleep(SECOND).await;
    assert!(presence.lost().is_none());
    assert!(!is_unused_now(&world.db, id, true).await.unwrap());
    world.sleep(SECOND).await;
    assert!(presence.lost().is_some(), "the eviction reaches the node");
}

#[tokio::test(start_paused = true)]
async fn another_node_deletes_the_rows_of_a_drop_whose_node_died() {
    let world = World::new().await;
    let key = put_row(&world, row::table_prefix(world.table.place())).await;
    let (mut txn, mut schema_locks) = (world.begin(), SchemaLocks::default());
    let mut catalog = TxnCatalog::of_session(world.here.clone(), None);
    let table = catalog.begin_change(&mut txn, &mut schema_locks, world.id()).await.unwrap();
    catalog.drop_table(&mut txn, table).unwrap();
    catalog.bind_commit(&mut txn).await.unwrap();
    txn.commit().await.unwrap();
    // The node dies before it learns the outcome, which would start the deletion.
    mem::forget(catalog);
    world.tasks.set_frozen(true);
    for (wait, is_left) in [(28, true), (2, false)] {
        world.sleep(SECOND * wait).await;
        sweep(&world.there).await;
        world.sleep(SECOND).await;
        assert_eq!(exists(&world, &key).await, is_left);
    }
}
