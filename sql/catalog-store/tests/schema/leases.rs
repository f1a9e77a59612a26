//! Tests lease races: late responses and consecutive schema changes.

use std::time::Duration;

use bytes::Bytes;
use futures::future::FutureExt;
use sql_catalog_store::codec;
use sql_catalog_store::level::Level;
use sql_catalog_store::store::TxnCatalog;
use sql_records::keys;
use sql_records::survey::Work;
use txn::db::Condition;

use crate::world::World;

/// The lifetime of a lease.
const DURATION: Duration = Duration::from_secs(10);

/// The stored form of a lease, without the ends of the narrower levels.
#[derive(Clone, PartialEq, prost::Message)]
struct LeaseRow {
    #[prost(uint64, tag = "1")]
    version: u64,
    #[prost(fixed64, tag = "2")]
    end: u64,
}

/// Returns the key and the end of the table's only lease row.
async fn stored_lease(world: &World) -> Option<(Bytes, u64)> {
    let (start, end) = keys::leases(world.cluster_id());
    let mut rows = world.begin().scan(start, end, 2).await.unwrap();
    assert!(rows.len() < 2);
    rows.pop().map(|row| (row.key, codec::decode::<LeaseRow>(&row.value).unwrap().end))
}

/// A local change revokes a lease before its acquisition returns. The change waits for the row to
/// expire, and the late response has no effect.
#[tokio::test(start_paused = true)]
async fn a_lease_whose_response_is_late_is_waited_for() {
    let world = World::new().await;
    let taken = world.here.take(world.table.place(), None).await.unwrap().unwrap();
    let end = taken.end;
    let schema_lock = world.close(&world.here).await;
    assert!(world.env.clock.now() >= end);
    world.here.install(&taken, Level::Structure);
    assert!(!world.has_lease(&world.here));
    world.change(&schema_lock, Duration::ZERO).await.unwrap();
    drop(schema_lock);
    world.sleep(Duration::from_millis(10)).await;
    world.lease(&world.here).await;
}

/// Releasing a lease keeps a row that was rewritten concurrently.
#[tokio::test(start_paused = true)]
async fn a_row_that_was_written_again_is_not_released() {
    let world = World::new().await;
    world.lease(&world.here).await;
    world.sleep(Duration::from_secs(1)).await;
    let taken = world.here.take(world.table.place(), None).await.unwrap().unwrap();
    world.here.release_unused(world.cluster_id(), Level::Structure).await;
    assert_eq!(stored_lease(&world).await.unwrap().1, taken.end.raw());
    world.here.install(&taken, Level::Structure);
    world.here.release_unused(world.cluster_id(), Level::Structure).await;
    assert_eq!(stored_lease(&world).await, None);
}

/// SCHEMA-LEASE-11: a renewal's response arrives after a later lease was released.
#[tokio::test(start_paused = true)]
async fn a_lease_whose_row_was_released_before_its_response_is_not_used() {
    let world = World::new().await;
    let late = world.here.take(world.table.place(), None).await.unwrap().unwrap();
    world.sleep(Duration::from_millis(10)).await;
    world.lease(&world.here).await;
    let schema_lock = world.close(&world.there).await;
    assert!(world.env.clock.now() < late.end && stored_lease(&world).await.is_none());
    world.change(&schema_lock, Duration::ZERO).await.unwrap();
    assert!(world.here.install(&late, Level::Structure).is_none());
    assert!(!world.has_lease(&world.here));
    world.lease(&world.here).await;
}

/// SURVEY-1.
#[tokio::test(start_paused = true)]
async fn a_survey_rules_out_only_work_that_it_has_recently_missed() {
    let world = World::new().await;
    let survey = world.here.survey();
    let found = || [Work::SchemaLocks, Work::Jobs].map(|work| survey.may_have(work));
    assert_eq!(found(), [true, true]);
    let before = world.cluster.sent().len();
    futures::join!(survey.refresh(), survey.refresh());
    assert_eq!((found(), world.cluster.sent().len() - before), ([false, false], 1));
    let _schema_lock = world.close(&world.there).await;
    world.sleep(Duration::from_secs(1)).await;
    survey.refresh().await;
    assert_eq!(found(), [true, false]);
    world.sleep(DURATION).await;
    assert_eq!(found(), [true, true]);
}

/// If a node's requests are reordered, the row keeps the later expiration.
#[tokio::test(start_paused = true)]
async fn a_lease_row_never_goes_back() {
    let world = World::new().await;
    world.here.take(world.table.place(), None).await.unwrap().unwrap();
    let (row, _) = stored_lease(&world).await.unwrap();
    let later = world.env.clock.now().saturating_add(DURATION * 6).raw();
    let mut txn = world.begin();
    let record = LeaseRow { version: world.table.version, end: later };
    txn.put(row.clone(), codec::encode(&record)).unwrap();
    txn.commit().await.unwrap();
    world.lease(&world.here).await;
    assert_eq!(stored_lease(&world).await, Some((row, later)));
}

/// A change also waits for a lease that an earlier, abandoned change revoked.
#[tokio::test(start_paused = true)]
async fn a_change_waits_for_transactions_whose_lease_another_change_revoked() {
    let world = World::new().await;
    let used = world.used_here().await;
    assert!(Box::pin(world.close(&world.here)).now_or_never().is_none());
    world.sleep(Duration::from_millis(10)).await;
    let free = world.time() + Duration::from_secs(3);
    let (schema_lock, ()) = futures::join!(world.close(&world.here), async {
        world.sleep(Duration::from_secs(3)).await;
        drop(used);
    });
    assert!(world.time() >= free);
    world.change(&schema_lock, Duration::ZERO).await.unwrap();
}

/// A commit becomes ambiguous while a change waits for its transaction.
#[tokio::test(start_paused = true)]
async fn a_change_waits_for_a_commit_that_ends_in_doubt_meanwhile() {
    let world = World::new().await;
    let used = world.used_here().await;
    let clock = world.env.clock.clone();
    let end = used.end;
    let (_schema_lock, ()) = futures::join!(world.close(&world.here), async {
        world.sleep(Duration::from_secs(1)).await;
        world.here.doubt(&used);
        drop(used);
    });
    assert!(clock.now() >= end);
}

/// A transaction that extends an expired lease blocks changes until it ends.
#[tokio::test(start_paused = true)]
async fn a_change_waits_for_a_transaction_that_extended_its_lease() {
    let world = World::new().await;
    let used = world.used_here().await;
    let clock = world.env.clock.clone();
    world.sleep(DURATION * 2).await;
    let end = world.here.extended(&used).await.unwrap();
    assert!(end > clock.now());
    let (_schema_lock, ()) = futures::join!(world.close(&world.here), async {
        world.sleep(DURATION * 2).await;
        world.here.release_unused(world.cluster_id(), Level::Structure).await;
        assert!(stored_lease(&world).await.unwrap().1 > clock.now().raw());
        drop(used);
    });
    assert!(world.time() > DURATION * 4);
}

/// Only leases in use are renewed. Polling stops when none remain.
#[tokio::test(start_paused = true)]
async fn a_lease_is_kept_while_it_is_used() {
    let world = World::new().await;
    let used = world.used_here().await;
    world.sleep(DURATION * 5).await;
    let now = world.env.clock.now();
    assert!(now < used.deadline.get());
    drop(used);
    world.sleep(DURATION * 2).await;
    assert_eq!(world.tasks.count(), 0);
    world.lease(&world.here).await;
    assert_eq!(world.tasks.count(), 1);
}

/// A large commit may take longer than what remains of the lease when it begins.
#[tokio::test(start_paused = true)]
async fn renewals_extend_the_deadline_of_a_slow_commit() {
    let world = World::new().await;
    world.lease(&world.here).await;
    let mut catalog = TxnCatalog::of_session(world.here.clone(), None);
    let mut txn = world.begin();
    catalog.table_for_writes(&mut txn, world.id()).await.unwrap().unwrap();
    txn.put(Bytes::from_static(b"\x03row"), Bytes::new()).unwrap();
    catalog.bind_commit(&mut txn).await.unwrap();
    world.sleep(DURATION * 2).await;
    txn.require(Condition::After(world.env.clock.now()));
    txn.commit().await.unwrap();
}
