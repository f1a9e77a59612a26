//! Tests schema locks under slow and crashed schema changes.

use std::time::Duration;

use bytes::Bytes;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog_store::codec;
use sql_catalog_store::level::Level;
use sql_catalog_store::schema_lock::{
    SchemaLockGuard, WaitOptions, WaitOutcome, is_cut_off, pass, release_in,
};
use sql_catalog_store::store::{SchemaLocks, TxnCatalog};
use sql_records::keys;
use sql_values::error::SqlState;

use crate::world::World;

const ALIVE: Duration = Duration::from_secs(10);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
const STANDOFF: Duration = Duration::from_secs(1);

/// A schema lock as builds without heartbeats store it.
#[derive(Clone, PartialEq, prost::Message)]
struct LockRow {
    #[prost(fixed64, tag = "1")]
    until: u64,
    #[prost(fixed64, tag = "2")]
    owner: u64,
}

fn wait_options(limit: Option<Duration>, holds: &[TableId]) -> WaitOptions {
    let mut options = WaitOptions::default();
    (options.limit, options.holds) = (limit, holds.to_vec());
    options
}

fn with_lock_timeout() -> WaitOptions {
    wait_options(Some(Duration::from_secs(1)), &[])
}

/// A slow change on a live node blocks new leases and other changes throughout.
#[tokio::test(start_paused = true)]
async fn a_long_change_keeps_its_lock() {
    let world = World::new().await;
    let schema_lock = world.close(&world.here).await;
    let (changed, refused) = futures::join!(world.change(&schema_lock, ALIVE * 5), async {
        world.sleep(ALIVE * 2).await;
        world.there.want(world.table.place());
        world.sleep(Duration::from_secs(1)).await;
        assert!(!world.has_lease(&world.there));
        world.try_close(&world.there, with_lock_timeout()).await.err()
    });
    changed.unwrap();
    assert_eq!(refused.unwrap().state, SqlState::LOCK_NOT_AVAILABLE);
    world.lease(&world.there).await;
}

/// Once a crashed change's heartbeat expires, others proceed and it can never commit.
#[tokio::test(start_paused = true)]
async fn a_dead_change_keeps_others_out_for_a_while_and_never_commits() {
    let world = World::new().await;
    let dead = world.close(&world.here).await;
    let mut txn = world.begin();
    txn.put(keys::name(DatabaseId::FIRST, "public", "mark"), Bytes::from_static(b"1")).unwrap();
    world.tasks.set_frozen(true);
    dead.enter(&mut txn).await.unwrap();
    // Its intent on the schema lock row eventually expires.
    let begin = world.time();
    let (schema_lock, refused) = futures::join!(world.close(&world.there), async {
        world.sleep(ALIVE + HEARTBEAT_INTERVAL).await;
        release_in(&mut txn, world.cluster_id()).unwrap();
        txn.commit().await
    });
    let taken = world.time() - begin;
    assert!(
        taken >= ALIVE - HEARTBEAT_INTERVAL && taken <= ALIVE + HEARTBEAT_INTERVAL * 2,
        "{taken:?}"
    );
    refused.unwrap_err();
    assert!(!dead.is_alive() && schema_lock.is_alive());
    world.change(&dead, Duration::ZERO).await.unwrap_err();
    drop(dead);
    world.sleep(Duration::from_millis(10)).await;
    world.change(&schema_lock, Duration::ZERO).await.unwrap();
}

/// This holds even without a competing change, because nodes may have acquired leases.
#[tokio::test(start_paused = true)]
async fn a_change_that_lost_its_heartbeat_does_not_commit() {
    let world = World::new().await;
    let dead = world.close(&world.here).await;
    // The renewal task has started its first pause.
    world.sleep(Duration::from_millis(10)).await;
    world.tasks.set_frozen(true);
    let (late, ()) = futures::join!(world.change(&dead, ALIVE * 2), async {
        world.sleep(ALIVE + HEARTBEAT_INTERVAL).await;
        world.lease(&world.there).await;
    });
    late.unwrap_err();
    // A late heartbeat cannot revive it.
    let stored = world.begin().get(keys::heartbeat(world.cluster_id())).await.unwrap();
    world.tasks.set_frozen(false);
    world.sleep(HEARTBEAT_INTERVAL).await;
    assert!(!dead.is_alive());
    assert_eq!(world.begin().get(keys::heartbeat(world.cluster_id())).await.unwrap(), stored);
}

/// SCHEMA-LOCK-5.
#[tokio::test(start_paused = true)]
async fn a_lock_without_a_heartbeat_is_open() {
    let world = World::new().await;
    let mut txn = world.begin();
    let schema_lock = LockRow { until: u64::MAX, owner: 7 };
    txn.put(keys::schema_lock(world.cluster_id()), codec::encode(&schema_lock)).unwrap();
    txn.commit().await.unwrap();
    let ours = world.try_close(&world.here, with_lock_timeout()).await.unwrap();
    world.change(&ours, Duration::ZERO).await.unwrap();
}

/// A change waits indefinitely for a lease in use on any node, and admits no new users.
#[tokio::test(start_paused = true)]
async fn a_change_waits_for_a_lease_in_use() {
    let world = World::new().await;
    let used = world.used_here().await;
    let free = world.time() + Duration::from_secs(100);
    let (schema_lock, ()) = futures::join!(world.close(&world.there), async {
        world.sleep(Duration::from_secs(50)).await;
        assert!(!world.has_lease(&world.here));
        assert!(world.here.extended(&used).await > Some(world.env.clock.now()));
        world.sleep(Duration::from_secs(50)).await;
        drop(used);
    });
    assert!(world.time() >= free && world.time() < free + Duration::from_secs(1));
    world.change(&schema_lock, Duration::ZERO).await.unwrap();
}

/// Nodes release idle leases on request.
#[tokio::test(start_paused = true)]
async fn idle_leases_are_released_at_once() {
    let world = World::new().await;
    world.lease(&world.here).await;
    world.lease(&world.there).await;
    let begin = world.time();
    let schema_lock = world.close(&world.here).await;
    assert!(world.time() - begin < Duration::from_secs(1), "{:?}", world.time() - begin);
    // A shut schema lock refuses even a queue-jumping lease.
    assert!(world.there.jump_queue(world.table.place(), Level::Structure).await.is_none());
    world.change(&schema_lock, Duration::ZERO).await.unwrap();
}

/// `lock_timeout` ends the wait for leases, and leaves the schema lock free.
#[tokio::test(start_paused = true)]
async fn a_change_waits_no_longer_than_its_lock_timeout() {
    let world = World::new().await;
    let used = world.used_here().await;
    let refused = world.try_close(&world.there, with_lock_timeout()).await.err().unwrap();
    assert_eq!(refused.state, SqlState::LOCK_NOT_AVAILABLE);
    world.sleep(Duration::from_millis(10)).await;
    let passed =
        pass(&world.here, world.cluster_id(), Level::Privileges, with_lock_timeout()).await;
    assert_eq!(passed, Ok(WaitOutcome::Open));
    drop(used);
}

/// A possibly mutual wait between a transaction and a schema lock's owner is bounded.
#[tokio::test(start_paused = true)]
async fn a_standoff_ends() {
    let world = World::new().await;
    let used = world.used_here().await;
    let holds = || wait_options(None, &[TableId(7)]);
    let (_schema_lock, ()) = futures::join!(world.close(&world.there), async {
        world.sleep(Duration::from_millis(500)).await;
        let begin = world.time();
        assert_eq!(
            pass(&world.here, world.cluster_id(), Level::Structure, holds()).await,
            Ok(WaitOutcome::Waited)
        );
        let waited = world.time() - begin;
        assert!(waited >= STANDOFF && waited < STANDOFF * 2, "{waited:?}");
        // A change that queues here is in no cycle, however long it waits.
        let long_wait = wait_options(Some(Duration::from_secs(30)), &[TableId(7)]);
        let refused = world.try_close(&world.here, long_wait).await.err().unwrap();
        assert_eq!(refused.state, SqlState::LOCK_NOT_AVAILABLE);
        // A transaction that holds nothing waits until the change ends.
        assert_eq!(
            pass(&world.here, world.cluster_id(), Level::Structure, with_lock_timeout())
                .await
                .unwrap_err()
                .state
                .as_str(),
            "55P03"
        );
        drop(used);
    });
}

/// Schema locks outlive a failed attempt. If the retry waited for its own schema lock, it would
/// hang while its heartbeats blocked all other transactions.
#[tokio::test(start_paused = true)]
async fn a_change_that_is_run_again_does_not_wait_for_itself() {
    let world = World::new().await;
    let mut schema_locks = SchemaLocks::default();
    let begin = world.time();
    for attempt in 1..=3 {
        let mut txn = world.begin();
        let mut catalog = TxnCatalog::of_session(world.here.clone(), None);
        catalog.set_schema_locks(&schema_locks);
        let found = catalog.table(&mut txn, &world.table.schema, &world.table.name);
        let clock = &world.env.clock;
        let table = clock.timeout(ALIVE, found).await.expect("it waits").unwrap().unwrap();
        let old = catalog.begin_change(&mut txn, &mut schema_locks, table.id).await.unwrap();
        let mut new = old.clone();
        new.name = format!("t{attempt}");
        catalog.update(&mut txn, &old, new).unwrap();
        if attempt == 3 {
            txn.commit().await.unwrap();
        } else {
            txn.rollback();
        }
    }
    assert!(world.time() - begin < ALIVE);
    schema_locks.clear();
    world.sleep(Duration::from_millis(50)).await;
    // Other nodes immediately see the last attempt's result.
    let mut txn = world.begin();
    let mut catalog = TxnCatalog::of_session(world.there.clone(), None);
    let table = catalog.table(&mut txn, &world.table.schema, "t3").await.unwrap().unwrap();
    assert_eq!(table.version, Level::Structure.next_version(world.table.version));
}

/// SCHEMA-LOCK-7: a dead owner's cutoff is invalid, even while the next owner holds the schema lock.
#[tokio::test(start_paused = true)]
async fn a_cutoff_counts_while_its_owner_has_the_lock() {
    let world = World::new().await;
    let counts = async || is_cut_off(&mut world.begin(), world.cluster_id()).await;
    let mut dead = world.close(&world.here).await;
    dead.cutoff().await.unwrap();
    assert_eq!(counts().await, Ok(true));
    world.tasks.set_frozen(true);
    let mut next = world.close(&world.there).await;
    assert_eq!(counts().await, Ok(false));
    next.cutoff().await.unwrap();
    drop(dead);
    world.sleep(Duration::from_millis(10)).await;
    assert_eq!(counts().await, Ok(true), "each removes only its own");
    drop(next);
    world.sleep(Duration::from_millis(10)).await;
    assert_eq!(world.begin().get(keys::cutoff(world.cluster_id())).await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn a_cutoff_of_an_unknown_version_is_not_taken_for_none() {
    let world = World::new().await;
    let mut txn = world.begin();
    txn.put(keys::cutoff(world.cluster_id()), Bytes::from_static(&[0xff])).unwrap();
    is_cut_off(&mut txn, world.cluster_id()).await.unwrap_err();
}

/// SCHEMA-LOCK-8: writers stay out while the owner of a schema lock that is shut for them waits for
/// readers.
#[tokio::test(start_paused = true)]
async fn raising_a_lock_keeps_it_shut_for_writers() {
    let world = World::new().await;
    let reader = world.used_here().await;
    let closing = SchemaLockGuard::close(
        &world.there,
        world.cluster_id(),
        Level::Writes,
        with_lock_timeout(),
        Vec::new(),
    );
    let mut schema_lock = closing.await.unwrap();
    assert!(world.has_lease(&world.here), "new readers are admitted");
    let refused = schema_lock.raise(Level::Structure, with_lock_timeout()).await.unwrap_err();
    assert_eq!(refused.state, SqlState::LOCK_NOT_AVAILABLE);
    assert!(world.here.jump_queue(world.table.place(), Level::Writes).await.is_none());
    drop(reader);
    schema_lock.raise(Level::Structure, with_lock_timeout()).await.unwrap();
    world.change(&schema_lock, Duration::ZERO).await.unwrap();
}
