//! Tests lease races: late responses and consecutive schema changes.

use std::time::Duration;

use futures::future::FutureExt;
use txn::db::TxnOptions;

use super::*;
use crate::lease_state::MAX_KEPT;
use crate::store::TxnCatalog;
use crate::testing::World;

/// A local change revokes a lease before its acquisition returns. The change waits for the row to
/// expire, and the late response has no effect.
#[tokio::test(start_paused = true)]
async fn a_lease_whose_answer_comes_late_is_waited_for() {
    let world = World::new().await;
    let taken = world.here.take(world.table.place(), None).await.unwrap().unwrap();
    let end = taken.end;
    let schema_lock = world.close(&world.here).await;
    assert!(world.here.env().clock.now() >= end);
    world.here.install(&taken, Level::Structure);
    assert!(!world.has_lease(&world.here));
    world.change(&schema_lock, Duration::ZERO).await.unwrap();
    drop(schema_lock);
    world.sleep(Duration::from_millis(10)).await;
    world.lease(&world.here).await;
}

/// Releasing a lease keeps a row that was rewritten concurrently.
#[tokio::test(start_paused = true)]
async fn a_row_that_was_written_again_is_not_given_back() {
    let world = World::new().await;
    world.lease(&world.here).await;
    world.sleep(Duration::from_secs(1)).await;
    let taken = world.here.take(world.table.place(), None).await.unwrap().unwrap();
    world.here.release_unused(world.id(), Level::Structure).await;
    let mut txn = world.db.begin(TxnOptions::default());
    let row = txn.get(keys::lease(world.id(), world.here.holder)).await.unwrap().unwrap();
    assert_eq!(codec::decode::<LeaseRecord>(&row).unwrap().end, taken.end.raw());
    world.here.install(&taken, Level::Structure);
    world.here.release_unused(world.id(), Level::Structure).await;
    let mut txn = world.db.begin(TxnOptions::default());
    assert_eq!(txn.get(keys::lease(world.id(), world.here.holder)).await.unwrap(), None);
}

/// If a node's requests are reordered, the row keeps the later expiration.
#[tokio::test(start_paused = true)]
async fn a_lease_row_never_goes_back() {
    let world = World::new().await;
    let row = keys::lease(world.id(), world.here.holder);
    let later = world.here.env().clock.now().saturating_add(DURATION * 6).raw();
    let mut txn = world.db.begin(TxnOptions::default());
    let record = LeaseRecord { version: world.table.version, end: later, ..LeaseRecord::default() };
    txn.put(row.clone(), codec::encode(&record)).unwrap();
    txn.commit().await.unwrap();
    world.lease(&world.here).await;
    let mut txn = world.db.begin(TxnOptions::default());
    let found: LeaseRecord = codec::decode(&txn.get(row).await.unwrap().unwrap()).unwrap();
    assert_eq!(found.end, later);
}

/// A change also waits for a lease that an earlier, abandoned change revoked.
#[tokio::test(start_paused = true)]
async fn a_change_waits_for_transactions_whose_lease_another_one_asked_for() {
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
    let clock = world.here.env().clock.clone();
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
    let clock = world.here.env().clock.clone();
    world.sleep(DURATION * 2).await;
    // Evict expired entries.
    world.here.state().held.forget(clock.now());
    let end = world.here.extended(&used).await.unwrap();
    assert!(end > clock.now());
    let (_schema_lock, ()) = futures::join!(world.close(&world.here), async {
        world.sleep(DURATION * 2).await;
        assert!(
            world.here.state().held.unused(world.id(), Level::Structure, clock.now()).is_none()
        );
        drop(used);
    });
    assert!(world.time() > DURATION * 4);
}

/// The cache stays bounded as other nodes create and drop tables, and retains leases in use.
#[tokio::test(start_paused = true)]
async fn leases_that_ended_are_forgotten() {
    let world = World::new().await;
    let used = world.used_here().await;
    world.sleep(DURATION * 2).await;
    let now = world.here.env().clock.now();
    let mut state = world.here.state();
    for number in 0..MAX_KEPT as u32 * 3 {
        let mut table = (*world.table).clone();
        table.id = TableId(100_000 + number);
        table.name = format!("t{number}");
        let start = now.saturating_add(Duration::from_millis(number.into()));
        let end = start.saturating_add(Duration::from_millis(500));
        let level = Level::Structure;
        state.held.install(Taken {
            table: table.into(),
            level,
            start,
            end,
            shared: Some(level),
        });
        assert!(state.held.cached.len() <= MAX_KEPT && state.held.names.len() <= MAX_KEPT);
        assert!(state.held.uses.len() <= MAX_KEPT + Level::ALL.len());
    }
    let key = epoch_of(&(&world.table).into(), Level::Structure);
    assert!(state.held.uses.contains_key(&key), "a transaction may yet extend its lease");
    drop(state);
    drop(used);
}

/// Only leases in use are renewed. Polling stops when none remain.
#[tokio::test(start_paused = true)]
async fn a_lease_is_kept_while_it_is_used() {
    let world = World::new().await;
    let used = world.used_here().await;
    world.sleep(DURATION * 5).await;
    let now = world.here.env().clock.now();
    assert!(world.here.end_of(&used).is_some_and(|end| now < end));
    drop(used);
    world.sleep(DURATION * 2).await;
    assert!(world.here.state().held.uses.is_empty());
    assert!(!world.here.state().is_polling);
    world.lease(&world.here).await;
    assert!(world.here.state().is_polling);
}

/// A large commit may take longer than what remains of the lease when it begins.
#[tokio::test(start_paused = true)]
async fn renewals_extend_the_deadline_of_a_slow_commit() {
    let world = World::new().await;
    world.lease(&world.here).await;
    let mut catalog = TxnCatalog::new(world.here.clone(), DatabaseId::FIRST);
    let mut txn = world.db.begin(TxnOptions::default());
    catalog.table_for_writes(&mut txn, world.id()).await.unwrap().unwrap();
    txn.put(Bytes::from_static(b"\x03row"), Bytes::new()).unwrap();
    catalog.bind_commit(&mut txn).await.unwrap();
    world.sleep(DURATION * 2).await;
    txn.commit_after(world.here.env().clock.now());
    txn.commit().await.unwrap();
}
