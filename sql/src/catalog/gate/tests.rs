//! Tests gates under slow and crashed schema changes.

use std::time::Duration;

use sql_catalog::descriptor::database::DatabaseId;
use txn::db::TxnOptions;

use super::*;
use crate::catalog::store::{Gates, TxnCatalog};
use crate::catalog::testing::World;

/// Returns wait options with a lock timeout.
fn impatient() -> Patience {
    Patience { limit: Some(Duration::from_secs(1)), ..Patience::default() }
}

/// Simulates a crash by stopping the heartbeats.
fn die(gate: &mut ClosedGate) {
    gate.life = Arc::default();
}

/// A slow change on a live node blocks new leases and other changes throughout.
#[tokio::test(start_paused = true)]
async fn a_long_change_keeps_its_gate_closed() {
    let world = World::new().await;
    let gate = world.close(&world.here).await;
    let (changed, refused) = futures::join!(world.change(&gate, ALIVE * 5), async {
        world.sleep(ALIVE * 2).await;
        world.there.want(world.table.place());
        world.sleep(Duration::from_secs(1)).await;
        assert!(!world.has_lease(&world.there));
        world.try_close(&world.there, impatient()).await.err()
    });
    changed.unwrap();
    assert_eq!(refused.unwrap().state, SqlState::LOCK_NOT_AVAILABLE);
    world.lease(&world.there).await;
}

/// Once a crashed change's heartbeat expires, others proceed and it can never commit.
#[tokio::test(start_paused = true)]
async fn a_dead_change_keeps_others_out_for_a_while_and_never_commits() {
    let world = World::new().await;
    let mut dead = world.close(&world.here).await;
    let mut txn = world.db.begin(TxnOptions::default());
    txn.put(keys::name(DatabaseId::FIRST, "public", "mark"), Bytes::from_static(b"1")).unwrap();
    die(&mut dead);
    dead.enter(&mut txn).await.unwrap();
    // Its lock on the gate eventually expires.
    let begin = world.time();
    let (gate, refused) = futures::join!(world.close(&world.there), async {
        world.sleep(ALIVE + BEAT).await;
        open_with(&mut txn, world.id()).unwrap();
        txn.commit().await
    });
    let taken = world.time() - begin;
    assert!(taken >= ALIVE - BEAT && taken <= ALIVE + BEAT * 2, "{taken:?}");
    refused.unwrap_err();
    assert!(!dead.is_alive() && gate.is_alive());
    world.change(&dead, Duration::ZERO).await.unwrap_err();
    drop(dead);
    world.sleep(Duration::from_millis(10)).await;
    world.change(&gate, Duration::ZERO).await.unwrap();
}

/// This holds even without a competing change, because nodes may have acquired leases.
#[tokio::test(start_paused = true)]
async fn a_change_that_was_not_heard_of_does_not_commit() {
    let world = World::new().await;
    let mut dead = world.close(&world.here).await;
    die(&mut dead);
    let (late, ()) = futures::join!(world.change(&dead, ALIVE * 2), async {
        world.sleep(ALIVE + BEAT).await;
        world.lease(&world.there).await;
    });
    late.unwrap_err();
    // A late heartbeat cannot revive it.
    let beat = Beat { owner: dead.owner, until: u64::MAX };
    assert_eq!(renew(&world.here, &keys::beat(world.id()), beat).await, Ok(false));
}

/// B5: gates are compatible in both directions with builds that lack heartbeats.
#[tokio::test(start_paused = true)]
async fn gates_of_builds_without_beats_are_kept() {
    let world = World::new().await;
    let mut txn = world.db.begin(TxnOptions::default());
    let until = txn.read_ts().saturating_add(Duration::from_secs(300));
    let gate = Gate { until: until.raw(), owner: 7, ..Gate::default() };
    txn.put(keys::gate(world.id()), codec::encode(&gate)).unwrap();
    txn.commit().await.unwrap();
    world.there.want(world.table.place());
    world.sleep(Duration::from_secs(1)).await;
    assert!(!world.has_lease(&world.there));
    let refused = world.try_close(&world.here, impatient()).await.err();
    assert_eq!(refused.unwrap().state, SqlState::LOCK_NOT_AVAILABLE);
    world.sleep(Duration::from_secs(298)).await;
    let ours = world.close(&world.here).await;
    let mut txn = world.db.begin(TxnOptions::default());
    let found: Gate =
        codec::decode(&txn.get(keys::gate(world.id())).await.unwrap().unwrap()).unwrap();
    assert_eq!((found.until, found.owner), (u64::MAX, ours.owner));
    drop(txn);
    world.change(&ours, Duration::ZERO).await.unwrap();
}

/// A change waits indefinitely for a lease in use on any node, and admits no new users.
#[tokio::test(start_paused = true)]
async fn a_change_waits_for_who_uses_a_lease() {
    let world = World::new().await;
    let used = world.used_here().await;
    let free = world.time() + Duration::from_secs(100);
    let (gate, ()) = futures::join!(world.close(&world.there), async {
        world.sleep(Duration::from_secs(50)).await;
        assert!(!world.has_lease(&world.here));
        assert!(world.here.extended(&used).await > Some(world.here.env().clock.now()));
        world.sleep(Duration::from_secs(50)).await;
        drop(used);
    });
    assert!(world.time() >= free && world.time() < free + Duration::from_secs(1));
    world.change(&gate, Duration::ZERO).await.unwrap();
}

/// Nodes release idle leases on request.
#[tokio::test(start_paused = true)]
async fn leases_that_nobody_uses_are_given_back_at_once() {
    let world = World::new().await;
    world.lease(&world.here).await;
    world.lease(&world.there).await;
    let begin = world.time();
    let gate = world.close(&world.here).await;
    assert!(world.time() - begin < Duration::from_secs(1), "{:?}", world.time() - begin);
    // A shut gate refuses even a queue-jumping lease.
    assert!(world.there.jump_queue(world.table.place(), Level::Structure).await.is_none());
    world.change(&gate, Duration::ZERO).await.unwrap();
}

/// `lock_timeout` ends the wait for leases, and leaves an open gate.
#[tokio::test(start_paused = true)]
async fn a_change_waits_no_longer_than_its_lock_timeout() {
    let world = World::new().await;
    let used = world.used_here().await;
    let refused = world.try_close(&world.there, impatient()).await.err().unwrap();
    assert_eq!(refused.state, SqlState::LOCK_NOT_AVAILABLE);
    world.sleep(Duration::from_millis(10)).await;
    assert_eq!(look(&world.here, world.id(), &impatient()).await, Ok(None));
    drop(used);
}

/// A possibly mutual wait between a transaction and a gate's owner is bounded.
#[tokio::test(start_paused = true)]
async fn a_standoff_ends() {
    let world = World::new().await;
    let used = world.used_here().await;
    let holds = || Patience { holds: vec![TableId(7)], ..Patience::default() };
    let (_gate, ()) = futures::join!(world.close(&world.there), async {
        world.sleep(Duration::from_millis(500)).await;
        let begin = world.time();
        assert_eq!(
            pass(&world.here, world.id(), Level::Structure, holds()).await,
            Ok(Passage::Waited)
        );
        let waited = world.time() - begin;
        assert!(waited >= STANDOFF && waited < STANDOFF * 2, "{waited:?}");
        // A change that queues here is in no cycle, however long it waits.
        let patient = Patience { limit: Some(Duration::from_secs(30)), ..holds() };
        let refused = world.try_close(&world.here, patient).await.err().unwrap();
        assert_eq!(refused.state, SqlState::LOCK_NOT_AVAILABLE);
        // A transaction that holds nothing waits until the change ends.
        assert_eq!(
            pass(&world.here, world.id(), Level::Structure, impatient()).await.unwrap_err().state.0,
            "55P03"
        );
        drop(used);
    });
}

/// Gates outlive a failed attempt. If the retry waited at its own gate, it would hang while its
/// heartbeats blocked all other transactions.
#[tokio::test(start_paused = true)]
async fn a_change_that_is_run_again_does_not_wait_for_itself() {
    let world = World::new().await;
    let mut gates = Gates::default();
    let begin = world.time();
    for attempt in 1..=3 {
        let mut txn = world.db.begin(TxnOptions::default());
        let mut catalog = TxnCatalog::new(world.here.clone(), DatabaseId::FIRST);
        catalog.know_gates(&gates);
        let found = catalog.table(&mut txn, &world.table.schema, &world.table.name);
        let clock = &world.here.env().clock;
        let table = clock.timeout(ALIVE, found).await.expect("it waits").unwrap().unwrap();
        let old = catalog.begin_change(&mut txn, &mut gates, table.id).await.unwrap();
        let mut new = (*old).clone();
        new.name = format!("t{attempt}");
        catalog.update(&mut txn, &old, new).unwrap();
        if attempt == 3 {
            txn.commit().await.unwrap();
        } else {
            txn.rollback();
        }
    }
    assert!(world.time() - begin < ALIVE);
    gates.clear();
    world.sleep(Duration::from_millis(50)).await;
    // Other nodes immediately see the last attempt's result.
    let mut txn = world.db.begin(TxnOptions::default());
    let mut catalog = TxnCatalog::new(world.there.clone(), DatabaseId::FIRST);
    let table = catalog.table(&mut txn, &world.table.schema, "t3").await.unwrap().unwrap();
    assert_eq!(table.version, Level::Structure.next_version(world.table.version));
}

/// B7: a dead owner's fence is invalid, even while the next owner holds the gate.
#[tokio::test(start_paused = true)]
async fn a_fence_counts_while_its_owner_has_the_gate() {
    let world = World::new().await;
    let counts = async || is_fenced(&mut world.db.begin(TxnOptions::default()), world.id()).await;
    let mut dead = world.close(&world.here).await;
    dead.fence().await.unwrap();
    assert_eq!(counts().await, Ok(true));
    die(&mut dead);
    let mut next = world.close(&world.there).await;
    assert_eq!(counts().await, Ok(false));
    next.fence().await.unwrap();
    drop(dead);
    world.sleep(Duration::from_millis(10)).await;
    assert_eq!(counts().await, Ok(true), "each removes only its own");
    drop(next);
    world.sleep(Duration::from_millis(10)).await;
    assert_eq!(fence_of(&mut world.db.begin(TxnOptions::default()), world.id()).await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn a_fence_of_an_unknown_version_is_not_taken_for_none() {
    let world = World::new().await;
    let mut txn = world.db.begin(TxnOptions::default());
    txn.put(keys::fence(world.id()), Bytes::from_static(&[0xff])).unwrap();
    is_fenced(&mut txn, world.id()).await.unwrap_err();
}

/// B8: writers stay out while the owner of a gate that is shut for them waits for readers.
#[tokio::test(start_paused = true)]
async fn raising_a_gate_keeps_it_shut_for_writers() {
    let world = World::new().await;
    let reader = world.used_here().await;
    let closing =
        ClosedGate::close(&world.there, world.id(), Level::Writes, impatient(), Vec::new());
    let mut gate = closing.await.unwrap();
    assert!(world.has_lease(&world.here), "new readers are admitted");
    let refused = gate.raise(Level::Structure, impatient()).await.unwrap_err();
    assert_eq!(refused.state, SqlState::LOCK_NOT_AVAILABLE);
    assert!(world.here.jump_queue(world.table.place(), Level::Writes).await.is_none());
    drop(reader);
    gate.raise(Level::Structure, impatient()).await.unwrap();
    world.change(&gate, Duration::ZERO).await.unwrap();
}
