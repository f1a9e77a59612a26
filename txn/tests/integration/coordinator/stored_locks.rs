//! Locks behave alike in the lock table, spilled to their range, and replaced by intents.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::api::RangeObserver;
use kv::env::{Env, Rng};
use kv::keys::Space;
use kv::mutant::Mutant;
use tokio::time::sleep;
use txn::db::LockStrength::{KeyShare, NoKeyUpdate, Share, Update};
use txn::db::{
    Access, Config, Db, Flush, Isolation, LockStrength, RowLock, StatementOptions, Txn, TxnError,
    TxnHandle, TxnOptions, WaitPolicy, bulk,
};
use txn::mvcc::Order;
use txn_testing::{CrashableScope, LocalCluster, TestRng, paused_time};

const LEVELS: [Isolation; 3] =
    [Isolation::Serializable, Isolation::Snapshot, Isolation::ReadCommitted];
const STRENGTHS: [LockStrength; 4] = [Update, NoKeyUpdate, Share, KeyShare];
const TABLE_KEYS: usize = 16;

fn key(n: usize) -> Bytes {
    format!("k{n:04}").into()
}

fn keys(numbers: impl Iterator<Item = usize>) -> Vec<Bytes> {
    numbers.map(key).collect()
}

fn waiting(strength: LockStrength) -> RowLock {
    RowLock { strength, policy: WaitPolicy::Block, ..RowLock::UPDATE }
}

fn config(lock_keys: usize, max_locks: usize) -> Config {
    let mut config = Config { max_locks, ..Config::default() };
    (config.memory.lock_keys, config.memory.run_keys) = (lock_keys, 2);
    config
}

async fn start(config: Config, rows: usize) -> (Arc<LocalCluster>, Db) {
    fill(LocalCluster::with_memory(config.memory), config, rows).await
}

async fn fill(cluster: Arc<LocalCluster>, config: Config, rows: usize) -> (Arc<LocalCluster>, Db) {
    let db = Db::new(cluster.env.clone(), cluster.clone(), config);
    let mut txn = db.begin(TxnOptions::default());
    (0..rows).for_each(|n| txn.put(key(n), "old".into()).expect("small"));
    txn.commit().await.expect("committed");
    (cluster, db)
}

fn begin(db: &Db, isolation: Isolation) -> Txn {
    let mut txn = db.begin(TxnOptions { isolation, ..TxnOptions::default() });
    txn.configure(StatementOptions { protects_locks: true, ..txn.options() });
    txn.configure(StatementOptions {
        lock_timeout: Some(Duration::from_millis(200)),
        ..txn.options()
    });
    txn
}

async fn lock_all(txn: &mut TxnHandle, lock: RowLock) -> Result<Vec<Bytes>, TxnError> {
    let rows =
        txn.read_span(("k".into(), "l".into()), Order::Ascending, usize::MAX, Access::Lock(lock));
    Ok(rows.await?.to_vec().into_iter().map(|row| row.key).collect())
}

/// Returns the rows that SKIP LOCKED gives to another transaction.
async fn free_rows(db: &Db, strength: LockStrength) -> Vec<Bytes> {
    let mut txn = db.begin(TxnOptions::default());
    let free =
        lock_all(&mut txn, RowLock { strength, policy: WaitPolicy::Skip, ..RowLock::UPDATE }).await;
    txn.rollback();
    txn.released().await;
    free.expect("it waits for no lock")
}

async fn assert_clean(cluster: &LocalCluster) {
    sleep(Duration::from_secs(2)).await;
    let stored = [Space::Held, Space::Lock, Space::RangeLocal].map(|space| cluster.count(space));
    assert_eq!((stored, cluster.server().locked_keys()), ([0; 3], 0));
}

#[tokio::test(start_paused = true)]
async fn locks_beyond_the_table_exclude_others_from_exactly_their_rows() {
    for (isolation, max_locks) in LEVELS.into_iter().flat_map(|it| [(it, 5), (it, 1_000)]) {
        let (cluster, db) = start(config(TABLE_KEYS, max_locks), 200).await;
        let mut large = begin(&db, isolation);
        large.read_many(&keys((0..200).step_by(2)), Access::FOR_UPDATE).await.unwrap();
        let events: [&dyn Fn(); 4] =
            [&|| {}, &|| cluster.split("k0100"), &|| cluster.change_lease(&key(0)), &|| {
                cluster.merge(&key(100))
            }];
        for event in events {
            event();
            // A check of the range comes due, and must keep its mark.
            sleep(Duration::from_secs(6)).await;
            assert_eq!(free_rows(&db, KeyShare).await, keys((1..200).step_by(2)));
            assert!(cluster.server().locked_keys() <= 2 * TABLE_KEYS);
            let (mut first, mut second) = (begin(&db, isolation), begin(&db, isolation));
            first.read(key(1), Access::FOR_UPDATE).await.unwrap();
            for n in [1, 198] {
                assert_eq!(
                    second.read(key(n), Access::FOR_UPDATE).await,
                    Err(TxnError::LockTimeout)
                );
            }
            first.put(key(1), "new".into()).unwrap();
            first.commit().await.unwrap();
        }
        large.commit().await.unwrap();
        assert_clean(&cluster).await;
    }
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_write_waits_for_a_spilled_lock() {
    for kind in ["commit", "window", "run", "span"] {
        let (cluster, db) = start(config(0, 0), 40).await;
        let mut holder = begin(&db, Isolation::Serializable);
        holder.read(key(0), Access::Lock(waiting(Share))).await.unwrap();
        assert_eq!(cluster.server().locked_keys(), 0);
        let mut writer = begin(&db, Isolation::Serializable);
        match kind {
            "commit" => writer.put(key(0), "new".into()).unwrap(),
            "window" => (0..40).for_each(|n| writer.delete(key(n)).unwrap()),
            "run" => {
                bulk::write_sorted(&mut writer, vec![(key(0), None), (key(1), None)]).await.unwrap()
            }
            _ => bulk::delete_spans(&mut writer, [(key(0), key(40))]).unwrap(),
        }
        assert!(writer.commit().await.is_err(), "{kind}");
        holder.commit().await.unwrap();
        assert_clean(&cluster).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_deadlock_over_spilled_locks_has_one_victim() {
    let (cluster, db) = start(config(0, 0), 2).await;
    let [mut a, mut b] = [(); 2].map(|()| begin(&db, Isolation::Serializable));
    a.read(key(0), Access::FOR_UPDATE).await.unwrap();
    b.read(key(1), Access::FOR_UPDATE).await.unwrap();
    let results =
        tokio::join!(a.read(key(1), Access::FOR_UPDATE), b.read(key(0), Access::FOR_UPDATE));
    assert!(matches!(results, (Ok(_), Err(TxnError::Deadlock { .. }))), "{results:?}");
    a.commit().await.unwrap();
    assert_clean(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn rollbacks_and_commits_release_several_batches_of_locks() {
    let (cluster, db) = start(config(TABLE_KEYS, 5), 2_100).await;
    let mut txn = begin(&db, Isolation::ReadCommitted);
    let savepoint = txn.savepoint().unwrap();
    for rolls_back in [true, false] {
        assert_eq!(lock_all(&mut txn, RowLock::UPDATE).await.unwrap().len(), 2_100);
        assert_eq!(
            (cluster.count(Space::Held), cluster.server().locked_keys() <= TABLE_KEYS),
            (2_100, true)
        );
        bulk::write_through(&mut txn, [5, 1_500, 2_099].map(|n| (key(n), None))).await.unwrap();
        if rolls_back {
            txn.rollback_to(savepoint).unwrap();
            txn.released().await;
            assert_eq!([Space::Held, Space::Lock].map(|space| cluster.count(space)), [0, 0]);
        }
    }
    txn.commit().await.unwrap();
    assert_clean(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_range_removes_the_spilled_locks_of_a_failed_gateway_and_then_stops_looking() {
    let (cluster, db) = start(config(TABLE_KEYS, 5), 100).await;
    let scope = Arc::new(CrashableScope::default());
    let env = Env { tasks: scope.clone(), ..cluster.env.clone() };
    let mut txn = begin(&Db::new(env, cluster.clone(), config(0, 0)), Isolation::Serializable);
    lock_all(&mut txn, RowLock::UPDATE).await.unwrap();
    scope.crash();
    let mut lookups = Vec::new();
    for _ in 0..4 {
        sleep(Duration::from_secs(6)).await;
        cluster.take_work();
        db.begin(TxnOptions::default()).read("k0050x".into(), Access::FOR_UPDATE).await.unwrap();
        lookups.push(cluster.take_work().lookups);
    }
    assert_eq!(cluster.count(Space::Held), 0);
    assert!(lookups[3] < lookups[1], "{lookups:?}");
}

#[tokio::test(start_paused = true)]
async fn for_key_share_passes_a_flushed_update_and_then_holds_off_a_deletion() {
    for isolation in LEVELS {
        let (_cluster, db) = start(Config::default(), 1).await;
        let (mut writer, mut referrer) = (begin(&db, isolation), begin(&db, isolation));
        writer.read(key(0), Access::Lock(waiting(NoKeyUpdate))).await.unwrap();
        bulk::write_through(&mut writer, [(key(0), Some("new".into()))]).await.unwrap();
        assert_eq!(
            referrer.read(key(0), Access::Lock(waiting(KeyShare))).await,
            Ok(Some("old".into()))
        );
        let savepoint = writer.savepoint().unwrap();
        assert_eq!(
            bulk::write_through(&mut writer, [(key(0), None)]).await,
            Err(TxnError::LockTimeout)
        );
        writer.rollback_to(savepoint).unwrap();
        writer.commit().await.unwrap();
        let mut later = begin(&db, isolation);
        assert_eq!(
            later.read(key(0), Access::Lock(waiting(KeyShare))).await,
            Ok(Some("new".into()))
        );
        referrer.put("child".into(), "row".into()).unwrap();
        referrer.commit().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_rollback_wakes_the_waiter_of_an_undone_intent() {
    let (_cluster, db) = start(Config::default(), 1).await;
    let [mut writer, mut waiter] = [(); 2].map(|()| begin(&db, Isolation::ReadCommitted));
    let savepoint = writer.savepoint().unwrap();
    bulk::write_through(&mut writer, [(key(0), None)]).await.unwrap();
    let roll_back = async {
        sleep(Duration::from_millis(100)).await;
        writer.rollback_to(savepoint).unwrap();
    };
    assert_eq!(
        tokio::join!(waiter.read(key(0), Access::FOR_UPDATE), roll_back).0,
        Ok(Some("old".into()))
    );
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_the_holders_admit_passes_a_waiter() {
    for strength in [KeyShare, Share, NoKeyUpdate] {
        let (_cluster, db) = start(Config::default(), 1).await;
        let [mut holder, mut waiter] = [(); 2].map(|()| begin(&db, Isolation::ReadCommitted));
        holder.read(key(0), Access::Lock(waiting(KeyShare))).await.unwrap();
        let pass = Box::pin(async {
            sleep(Duration::from_millis(50)).await;
            assert_eq!(free_rows(&db, strength).await, [key(0)]);
            holder.rollback();
        });
        tokio::join!(waiter.read(key(0), Access::FOR_UPDATE), pass).0.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_keeps_the_locks_that_do_not_fit_in_a_transfer() {
    let (cluster, db) = start(Config::default(), 1).await;
    let long: Vec<Bytes> = (0..100).map(|n| format!("k{n:04000}").into()).collect();
    let mut txn = begin(&db, Isolation::Serializable);
    txn.read(key(0), Access::FOR_UPDATE).await.unwrap();
    txn.read_many(&long, Access::FOR_UPDATE).await.unwrap();
    cluster.server().persist_for_transfer(&cluster.range_of(b"k")).await;
    cluster.take_over(b"k", cluster.prepare_transfer(b"k").await);
    assert_eq!((free_rows(&db, KeyShare).await.len(), cluster.count(Space::Held)), (0, 101));
    txn.put(key(0), "new".into()).unwrap();
    txn.commit().await.unwrap();
    assert_clean(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_rollback_removes_the_writes_that_were_in_flight() {
    let (cluster, db) = start(Config { batch_requests: 1, ..Config::default() }, 0).await;
    cluster.set_apply_delay(Duration::from_millis(5));
    let mut txn = begin(&db, Isolation::ReadCommitted);
    let savepoint = txn.savepoint().unwrap();
    (0..100).for_each(|n| txn.put(key(n), "new".into()).unwrap());
    txn.flush(Flush::Begin).await.unwrap();
    txn.rollback_to(savepoint).unwrap();
    sleep(Duration::from_secs(3)).await;
    assert_eq!(cluster.count(Space::Lock), 0);
}

#[tokio::test(start_paused = true)]
async fn skip_locked_leaves_out_an_own_update_of_a_referenced_row() {
    let (_cluster, db) = start(Config::default(), 2).await;
    let [mut referrer, mut writer] = [(); 2].map(|()| begin(&db, Isolation::ReadCommitted));
    referrer.read(key(0), Access::Lock(waiting(KeyShare))).await.unwrap();
    writer.read_many(&keys(0..3), Access::Lock(waiting(NoKeyUpdate))).await.unwrap();
    (0..3).for_each(|n| writer.put(key(n), "new".into()).unwrap());
    let skip = RowLock { strength: Update, policy: WaitPolicy::Skip, ..RowLock::UPDATE };
    for _ in 0..2 {
        assert_eq!(lock_all(&mut writer, skip).await, Ok(keys(1..3)));
        assert_eq!(writer.read(key(0), Access::Lock(skip)).await, Ok(None));
        let values = writer.read_many(&keys(0..2), Access::Lock(skip)).await;
        assert_eq!(values, Ok(vec![None, Some("new".into())]));
        writer.flush(Flush::Complete).await.unwrap();
    }
}

/// Compares what others may lock with a model, after each random step of one transaction.
#[tokio::test(start_paused = true)]
async fn flushes_and_spills_change_nothing_that_others_see() {
    const ROWS: usize = 4;
    for seed in 0..27 {
        let rng = TestRng::new(seed as u64 + 1);
        let pick = |count: usize| rng.below(count as u64) as usize;
        let (cluster, db) =
            start(config([0, 8, 999][seed % 3], [0, 2, 999][seed / 3 % 3]), ROWS).await;
        cluster.split("k0002");
        let mut txn = begin(&db, LEVELS[seed / 9 % 3]);
        let mut rows = vec![(None::<LockStrength>, Some(Bytes::from("old"))); ROWS];
        let (mut savepoints, mut steps) = (Vec::new(), Vec::new());
        for step in 0..30 {
            let (action, n, strength) = (pick(12), pick(ROWS), STRENGTHS[pick(4)]);
            steps.push((action, n, strength));
            txn.begin_statement().await.unwrap();
            match action {
                0..=4 => {
                    assert_eq!(
                        txn.read(key(n), Access::Lock(waiting(strength))).await.unwrap(),
                        rows[n].1
                    );
                    rows[n].0 = rows[n].0.into_iter().chain([strength]).min();
                    if action == 0 && strength == Update {
                        txn.delete(key(n)).unwrap();
                        rows[n].1 = None;
                    } else if action < 4 && strength <= NoKeyUpdate {
                        txn.put(key(n), key(step)).unwrap();
                        rows[n].1 = Some(key(step));
                    }
                }
                5 => txn.flush(Flush::Complete).await.unwrap(),
                6 => txn.flush(Flush::Begin).await.unwrap(),
                7 => cluster.take_over(&key(n), cluster.prepare_transfer(&key(n)).await),
                8 | 9 if !savepoints.is_empty() => {
                    savepoints.truncate(1 + n % savepoints.len());
                    let (savepoint, earlier) = savepoints.pop().unwrap();
                    if strength != KeyShare {
                        txn.rollback_to(savepoint).unwrap();
                        txn.released().await;
                        rows = earlier;
                    }
                    txn.release(savepoint).unwrap();
                }
                _ => savepoints.push((txn.savepoint().unwrap(), rows.clone())),
            }
            for wanted in STRENGTHS {
                let free = (0..ROWS).filter(|n| rows[*n].0.is_none_or(|it| !it.conflicts(wanted)));
                assert_eq!(free_rows(&db, wanted).await, keys(free), "{seed} {wanted:?} {steps:?}");
            }
        }
        txn.commit().await.unwrap();
        assert_clean(&cluster).await;
        let values =
            db.begin(TxnOptions::default()).read_many(&keys(0..ROWS), Access::Plain).await.unwrap();
        assert_eq!(values, Vec::from_iter(rows.into_iter().map(|row| row.1)), "{seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_rule_of_stored_locks_is_needed() {
    let mutants = [
        Mutant::SpilledLocksIgnored,
        Mutant::UnloadedLocksUnmarked,
        Mutant::SpillMarkEndsEarly,
        Mutant::RollbackDropsLocks,
    ];
    for mutant in mutants.map(Some).into_iter().chain([None]) {
        let (config, tasks) = (config(0, 0), Arc::new(CrashableScope::default()));
        let cluster = LocalCluster::within((paused_time(), tasks, mutant), &[], config.memory);
        let (cluster, db) = fill(cluster, config, 1).await;
        let mut txn = begin(&db, Isolation::ReadCommitted);
        txn.read(key(0), Access::FOR_UPDATE).await.unwrap();
        let savepoint = txn.savepoint().unwrap();
        bulk::write_through(&mut txn, [(key(0), None)]).await.unwrap();
        txn.rollback_to(savepoint).unwrap();
        txn.released().await;
        cluster.change_lease(&key(0));
        // The heartbeats start a check of the range.
        sleep(Duration::from_secs(8)).await;
        assert_eq!(free_rows(&db, Update).await.is_empty(), mutant.is_none(), "{mutant:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_stored_locks_of_a_page_are_looked_up_together() {
    let (cluster, db) = start(config(0, 0), 400).await;
    let mut txn = begin(&db, Isolation::ReadCommitted);
    txn.read("a".into(), Access::FOR_UPDATE).await.unwrap();
    cluster.take_work();
    txn.read_many(&keys(200..400), Access::FOR_UPDATE).await.unwrap();
    let lookups = cluster.take_work().lookups;
    assert!(lookups < 20, "{lookups}");
    let page =
        txn.read_span((key(0), key(200)), Order::Descending, 200, Access::Lock(RowLock::UPDATE));
    assert_eq!(page.await.unwrap().len(), 200);
    assert!(cluster.take_work().lookups < 20);
    txn.commit().await.unwrap();
    sleep(Duration::from_secs(2)).await;
    let lookups = cluster.take_work().lookups;
    assert!(lookups < 40, "the release took {lookups}");
    assert_clean(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn spilled_locks_cost_the_other_keys_of_their_range_nothing() {
    // Each round has keys of its own, because a key's record spares the second lookup.
    async fn lookups(cluster: &LocalCluster, db: &Db, round: u8) -> [usize; 2] {
        let mut counts = [0; 2];
        for (count, other) in counts.iter_mut().zip(["a", "x"].map(|it| format!("{it}{round}"))) {
            let mut txn = db.begin(TxnOptions::default());
            cluster.take_work();
            txn.read(other.into(), Access::FOR_UPDATE).await.unwrap();
            *count = cluster.take_work().lookups;
            txn.rollback();
            txn.released().await;
        }
        counts
    }
    let (cluster, db) = start(config(128, 5), 400).await;
    let alone = lookups(&cluster, &db, 1).await;
    let mut large = begin(&db, Isolation::Serializable);
    large.read_many(&keys(0..400), Access::FOR_UPDATE).await.unwrap();
    assert!(cluster.server().locked_keys() <= 128);
    assert_eq!(lookups(&cluster, &db, 2).await, alone);
    // The new leaseholder marks all that follows the loaded locks, until its first check.
    cluster.change_lease(&key(0));
    sleep(Duration::from_millis(8_500)).await;
    assert!(lookups(&cluster, &db, 3).await.iter().zip(alone).all(|(now, then)| *now <= then));
    assert!(free_rows(&db, Update).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_drain_catches_up_with_a_transaction_that_keeps_locking() {
    let (cluster, db) = start(Config::default(), 1).await;
    let long: Vec<Bytes> = (0..200).map(|n| format!("k{n:04000}").into()).collect();
    let (mut txn, range) = (begin(&db, Isolation::Serializable), cluster.range_of(b"k"));
    txn.read_many(&long[..100], Access::FOR_UPDATE).await.unwrap();
    assert!(!cluster.server().prepare_transfer(&range).await.is_whole);
    cluster.server().persist_for_transfer(&range).await;
    txn.read_many(&long[100..], Access::FOR_UPDATE).await.unwrap();
    assert!(cluster.server().prepare_transfer(&range).await.is_whole);
}

#[tokio::test(start_paused = true)]
async fn a_rollback_frees_the_keys_of_writes_that_have_waited() {
    let (cluster, db) = start(Config::default(), 4).await;
    let [mut holder, mut writer] = [(); 2].map(|()| begin(&db, Isolation::ReadCommitted));
    holder.read(key(3), Access::FOR_UPDATE).await.unwrap();
    writer.read(key(0), Access::FOR_UPDATE).await.unwrap();
    let savepoint = writer.savepoint().unwrap();
    writer.read(key(1), Access::FOR_UPDATE).await.unwrap();
    let release = async {
        sleep(Duration::from_millis(20)).await;
        holder.rollback();
    };
    let writes = [0, 1, 2, 3].map(|n| (key(n), None));
    tokio::join!(Box::pin(bulk::write_through(&mut writer, writes)), release).0.unwrap();
    writer.rollback_to(savepoint).unwrap();
    writer.released().await;
    assert_eq!(free_rows(&db, Update).await, keys(1..4));
    writer.commit().await.unwrap();
    assert_clean(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn skip_locked_passes_more_intents_than_the_table_holds() {
    let (_cluster, db) = start(config(8, 1_000), 100).await;
    let mut writers = [(); 2].map(|()| begin(&db, Isolation::ReadCommitted));
    for (writer, rows) in writers.iter_mut().zip([0..49, 49..98]) {
        let writes: Vec<_> = rows.map(|n| (key(n), None)).collect();
        bulk::write_through(writer, writes).await.unwrap();
    }
    assert_eq!(free_rows(&db, Update).await, keys(98..100));
}
