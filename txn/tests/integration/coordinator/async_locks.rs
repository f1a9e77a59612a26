//! Asynchronous locks: their cost, their replication, and what follows their loss.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::keys::Space;
use kv::mutant::Mutant;
use tokio::time::sleep;
use txn::api::LOCK_LOST;
use txn::db::{
    Access, Config, Db, Flush, Isolation, LockStrength, Replicate, RowLock, StatementOptions, Txn,
    TxnError, TxnOptions, WaitPolicy, bulk,
};
use txn::mvcc::Order;
use txn_testing::LocalCluster;

use super::end_to_end::{bytes, db, get};

pub(super) const KEY_SHARE: RowLock =
    RowLock { strength: LockStrength::KeyShare, policy: WaitPolicy::Block, ..RowLock::UPDATE };
const NOWAIT: RowLock = RowLock { policy: WaitPolicy::Error, ..RowLock::UPDATE };
/// Time for a background round.
const ROUND: Duration = Duration::from_millis(150);

/// Returns two ranges, with a row `a` on the first and a row `n` on the second.
pub(super) async fn start(mutant: Option<Mutant>) -> (Arc<LocalCluster>, Db) {
    let cluster = mutant.map_or_else(LocalCluster::new, LocalCluster::with_mutant);
    cluster.split("m");
    let db = db(&cluster);
    set(&db, "a", Some(1)).await;
    set(&db, "n", Some(1)).await;
    (cluster, db)
}

pub(super) async fn set(db: &Db, key: &'static str, value: Option<i64>) {
    let mut txn = db.begin(TxnOptions::default());
    match value {
        Some(value) => txn.put(key.into(), bytes(value)).expect("small"),
        None => txn.delete(key.into()).expect("small"),
    }
    txn.commit().await.expect("committed");
}

/// Returns a READ COMMITTED block that has locked each key in a statement of its own.
pub(super) async fn block(db: &Db, locks: &[(&'static str, RowLock)]) -> Txn {
    let mut txn =
        db.begin(TxnOptions { isolation: Isolation::ReadCommitted, ..Default::default() });
    txn.configure(StatementOptions { protects_locks: true, ..txn.options() });
    for (key, lock) in locks {
        txn.begin_statement().await.expect("open");
        txn.read((*key).into(), Access::Lock(*lock)).await.expect("free");
    }
    txn
}

async fn both_rows(db: &Db) -> Txn {
    block(db, &[("a", RowLock::UPDATE), ("n", RowLock::UPDATE)]).await
}

pub(super) async fn commit(mut txn: Txn, written: &[&'static str]) -> Result<(), TxnError> {
    for key in written {
        txn.put((*key).into(), bytes(2))?;
    }
    txn.commit().await.map(drop)
}

pub(super) async fn is_locked(db: &Db, key: impl Into<Bytes>) -> bool {
    let mut txn = db.begin(TxnOptions::default());
    let is_locked = txn.read(key.into(), Access::Lock(NOWAIT)).await == Err(TxnError::Locked);
    txn.rollback();
    txn.released().await;
    is_locked
}

fn is_lost(result: &Result<(), TxnError>) -> bool {
    matches!(result, Err(TxnError::Retry { reason, .. }) if reason == LOCK_LOST)
}

#[tokio::test(start_paused = true)]
async fn a_short_transaction_sends_only_its_locks_and_its_commit() {
    let (cluster, db) = start(None).await;
    let before = cluster.sent().len();
    let txn = block(&db, &[("a", RowLock::UPDATE), ("b", RowLock::UPDATE)]).await;
    assert_eq!((cluster.count(Space::Held), cluster.count(Space::RangeLocal)), (0, 0));
    commit(txn, &["a", "b"]).await.unwrap();
    sleep(10 * ROUND).await;
    assert_eq!((cluster.sent().len() - before, cluster.server().locked_keys()), (3, 0));
}

#[tokio::test(start_paused = true)]
async fn replicated_locks_survive_a_failure_and_need_no_check() {
    let (cluster, db) = start(None).await;
    let txn = both_rows(&db).await;
    sleep(ROUND).await;
    assert_eq!((cluster.count(Space::Held), cluster.count(Space::RangeLocal)), (2, 1));
    ["a", "n"].iter().for_each(|key| cluster.change_lease(key.as_bytes()));
    assert!(is_locked(&db, "a").await && is_locked(&db, "n").await);
    commit(txn, &["a"]).await.unwrap();
    sleep(10 * ROUND).await;
    assert_eq!((cluster.count(Space::Held), cluster.server().locked_keys()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn the_commit_awaits_a_round_in_flight() {
    let (cluster, db) = start(None).await;
    let txn = block(&db, &[("a", RowLock::UPDATE), ("b", KEY_SHARE)]).await;
    cluster.set_apply_delay(ROUND);
    sleep(ROUND).await;
    commit(txn, &["a"]).await.unwrap();
    sleep(10 * ROUND).await;
    assert_eq!((cluster.count(Space::Held), cluster.server().locked_keys()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_single_node_replicates_no_lock_until_another_joins() {
    let (cluster, db) = start(None).await;
    let is_single = Arc::new(std::sync::atomic::AtomicBool::new(true));
    let shared = is_single.clone();
    db.detect_single_node(move || shared.load(std::sync::atomic::Ordering::SeqCst));
    let mut txn = both_rows(&db).await;
    sleep(10 * ROUND).await;
    assert_eq!(cluster.count(Space::Held), 0);
    is_single.store(false, std::sync::atomic::Ordering::SeqCst);
    txn.begin_statement().await.unwrap();
    sleep(ROUND).await;
    assert_eq!(cluster.count(Space::Held), 2);
}

/// The loss of `a` also aborts the transaction, whose record would be there.
#[tokio::test(start_paused = true)]
async fn a_lost_lock_fails_the_commit_exactly_if_its_row_has_changed() {
    for (lost, waits) in [("a", false), ("a", true), ("n", false), ("n", true)] {
        for written in [&[][..], &["a"], &["n"], &["a", "n"]] {
            for change in [None, Some(Some(7)), Some(None)] {
                let (cluster, db) = start(None).await;
                let txn = both_rows(&db).await;
                cluster.change_lease(lost.as_bytes());
                if let Some(value) = change {
                    set(&db, lost, value).await;
                }
                if waits {
                    sleep(ROUND).await;
                }
                let result = commit(txn, written).await;
                let case = format!("{lost} {waits} {written:?} {change:?}: {result:?}");
                assert_eq!(
                    (result.is_ok(), is_lost(&result)),
                    (change.is_none(), change.is_some()),
                    "{case}"
                );
                let unchanged = if written.contains(&lost) { 2 } else { 1 };
                let expected = change.map_or(unchanged, |value| value.unwrap_or(0));
                assert_eq!(get(&db, lost).await, expected, "{case}");
                sleep(10 * ROUND).await;
                let left = [Space::Held, Space::Lock].map(|space| cluster.count(space));
                assert_eq!((left, cluster.server().locked_keys()), ([0, 0], 0), "{case}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_check_of_a_lost_lock_is_needed() {
    for (mutant, waits, written) in [
        (Mutant::WriteOverLostLock, false, "n"),
        (Mutant::LostLockUnverified, false, "a"),
        (Mutant::LockRetakenAfterChange, true, "n"),
        (Mutant::LockReplicationUnawaited, true, "n"),
    ] {
        let (cluster, db) = start(Some(mutant)).await;
        let txn = both_rows(&db).await;
        cluster.change_lease(b"n");
        set(&db, "n", Some(7)).await;
        if waits {
            sleep(ROUND).await;
        }
        assert_eq!(commit(txn, &[written]).await, Ok(()), "{mutant:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_lock_is_taken_again_before_the_next_statement() {
    for lost in ["a", "n"] {
        let (cluster, db) = start(None).await;
        let mut txn = both_rows(&db).await;
        let first_id = txn.meta().id.clone();
        cluster.change_lease(lost.as_bytes());
        sleep(ROUND).await;
        txn.begin_statement().await.unwrap();
        assert_eq!(txn.meta().id != first_id, lost == "a");
        assert!(is_locked(&db, "a").await && is_locked(&db, "n").await);
        sleep(ROUND).await;
        assert_eq!(cluster.count(Space::Held), 2);
        commit(txn, &["a", "n"]).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_another_has_taken_fails_the_next_statement_unless_it_is_rolled_back() {
    for rolls_back in [false, true] {
        let (cluster, db) = start(None).await;
        let mut txn = block(&db, &[("a", RowLock::UPDATE)]).await;
        let savepoint = txn.savepoint().unwrap();
        txn.read("n".into(), Access::FOR_UPDATE).await.unwrap();
        cluster.change_lease(b"n");
        let _other = block(&db, &[("n", RowLock::UPDATE)]).await;
        sleep(ROUND).await;
        if rolls_back {
            txn.rollback_to(savepoint).unwrap();
        }
        let result = txn.begin_statement().await;
        assert_eq!((result.is_ok(), is_lost(&result)), (rolls_back, !rolls_back));
    }
}

#[tokio::test(start_paused = true)]
async fn an_abort_is_final_with_an_intent_or_a_lock_of_another_kind() {
    for has_intent in [false, true] {
        let (cluster, db) = start(None).await;
        let mut txn = block(&db, &[("a", RowLock::UPDATE)]).await;
        if has_intent {
            bulk::write_through(&mut txn, [("n".into(), Some(bytes(2)))]).await.unwrap();
        } else {
            txn.with(Replicate::Always).read("n".into(), Access::FOR_UPDATE).await.unwrap();
        }
        cluster.change_lease(b"a");
        assert!(commit(txn, &["a"]).await.unwrap_err().is_retry());
        assert_eq!([get(&db, "a").await, get(&db, "n").await], [1, 1]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_grant_does_not_hide_the_loss_of_the_first() {
    for lock in [RowLock::UPDATE, KEY_SHARE] {
        let (cluster, db) = start(None).await;
        let mut txn = block(&db, &[("a", RowLock::UPDATE), ("n", lock)]).await;
        cluster.change_lease(b"n");
        set(&db, "n", None).await;
        txn.begin_statement().await.unwrap();
        assert_eq!(txn.read("n".into(), Access::Lock(lock)).await, Ok(None));
        assert!(is_lost(&commit(txn, &["a"]).await));
    }
}

/// The second grant comes after the replication of the first, if the test waits.
#[tokio::test(start_paused = true)]
async fn for_key_share_admits_updates_across_transfers_and_splits() {
    for waits in [false, true] {
        let (cluster, db) = start(None).await;
        let mut txn = block(&db, &[("n", KEY_SHARE), ("a", RowLock::UPDATE)]).await;
        if waits {
            sleep(ROUND).await;
        }
        txn.read("n".into(), Access::Lock(KEY_SHARE)).await.unwrap();
        set(&db, "n", Some(5)).await;
        cluster.split("n");
        for key in [b"a", b"n"] {
            cluster.take_over(key, cluster.prepare_transfer(key).await);
        }
        let mut writer = db.begin(TxnOptions::default());
        bulk::write_through(&mut writer, [("n".into(), Some(bytes(6)))]).await.unwrap();
        assert!(is_locked(&db, "n").await);
        let id = txn.meta().id.clone();
        txn.put("a".into(), bytes(2)).unwrap();
        txn.commit().await.unwrap();
        assert_eq!(txn.meta().id, id);
    }
}

/// An update of a referenced column has lost its lock, or a deletion has taken none.
#[tokio::test(start_paused = true)]
async fn the_removal_of_a_key_waits_for_a_lock_that_was_granted_meanwhile() {
    for (has_locked, is_async) in [(false, false), (true, false), (true, true)] {
        let (cluster, db) = start(None).await;
        let mut remover = block(&db, &[("a", RowLock::UPDATE)]).await;
        remover.configure(StatementOptions { protects_locks: is_async, ..remover.options() });
        if has_locked {
            remover.read("n".into(), Access::FOR_UPDATE).await.unwrap();
            remover.put("n".into(), bytes(9)).unwrap();
            cluster.change_lease(b"n");
        } else {
            remover.delete("n".into()).unwrap();
        }
        let _referrer = block(&db, &[("n", KEY_SHARE)]).await;
        remover.configure(StatementOptions {
            lock_timeout: Some(Duration::from_millis(50)),
            ..remover.options()
        });
        assert_eq!(remover.flush(Flush::Complete).await, Err(TxnError::LockTimeout));
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_update_that_changes_the_key_waits_for_a_referrer() {
    for is_batch in [false, true] {
        let (_cluster, db) = start(None).await;
        let _referrer = block(&db, &[("n", KEY_SHARE)]).await;
        let weak = RowLock { strength: LockStrength::NoKeyUpdate, ..RowLock::UPDATE };
        let mut writer = block(&db, &[("n", weak)]).await;
        writer.put("n".into(), bytes(9)).unwrap();
        writer.configure(StatementOptions {
            lock_timeout: Some(Duration::from_millis(50)),
            ..writer.options()
        });
        let result = match is_batch {
            true => writer.read_many(&["n".into()], Access::FOR_UPDATE).await.map(drop),
            false => writer.read("n".into(), Access::FOR_UPDATE).await.map(drop),
        };
        assert_eq!(result, Err(TxnError::LockTimeout));
        assert_eq!(writer.read("n".into(), Access::Lock(NOWAIT)).await, Err(TxnError::Locked));
    }
}

/// A locking read of an absent key does not move above a range tombstone.
#[tokio::test(start_paused = true)]
async fn an_earlier_span_deletion_is_no_change_of_an_absent_row() {
    for written in [&["b"][..], &[]] {
        let (_cluster, db) = start(None).await;
        let mut txn = block(&db, &[]).await;
        let mut eraser = db.begin(TxnOptions::default());
        bulk::delete_spans(&mut eraser, [("a".into(), "c".into())]).unwrap();
        eraser.commit().await.unwrap();
        assert_eq!(txn.read("b".into(), Access::FOR_UPDATE).await, Ok(None));
        commit(txn, written).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_lock_fails_the_commit_exactly_if_a_rival_has_held_it() {
    // The failure of the anchor's range also frees the lock on the other one.
    let cases = [
        (Isolation::ReadCommitted, "a", "a"),
        (Isolation::ReadCommitted, "a", "n"),
        (Isolation::ReadCommitted, "n", "n"),
        (Isolation::Snapshot, "n", "n"),
        (Isolation::Serializable, "n", "n"),
    ];
    let weak = RowLock { strength: LockStrength::NoKeyUpdate, ..RowLock::UPDATE };
    for (isolation, failed, taken) in cases {
        for written in [&[][..], &["a"], &["n"]] {
            for (lock, transfers) in
                [(weak, false), (weak, true), (KEY_SHARE, false), (KEY_SHARE, true)]
            {
                let (cluster, db) = start(None).await;
                commit(both_rows(&db).await, &[]).await.unwrap();
                let mut txn = db.begin(TxnOptions { isolation, ..Default::default() });
                txn.configure(StatementOptions { protects_locks: true, ..txn.options() });
                txn.read_many(&["a".into(), "n".into()], Access::Lock(weak)).await.unwrap();
                cluster.change_lease(failed.as_bytes());
                commit(block(&db, &[(taken, lock)]).await, &[]).await.unwrap();
                assert_eq!(get(&db, taken).await, 1);
                if transfers {
                    let key = taken.as_bytes();
                    cluster.take_over(key, cluster.prepare_transfer(key).await);
                }
                if transfers || isolation == Isolation::ReadCommitted {
                    sleep(ROUND).await;
                }
                let result = commit(txn, written).await;
                assert_eq!(
                    (result.is_ok(), is_lost(&result)),
                    (lock == KEY_SHARE, lock == weak),
                    "{isolation:?} {failed} {taken} {written:?} {transfers}: {result:?}"
                );
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_failure_does_not_hide_a_rival() {
    let (cluster, db) = start(None).await;
    // This keeps the locks pending.
    db.detect_single_node(|| true);
    let txn = both_rows(&db).await;
    sleep(10 * ROUND).await;
    cluster.change_lease(b"n");
    assert!(!is_locked(&db, "n").await);
    cluster.change_lease(b"n");
    assert!(is_lost(&commit(txn, &["a"]).await));
}

#[tokio::test(start_paused = true)]
async fn the_failure_of_a_second_node_does_not_hide_the_rival_of_an_aborted_transaction() {
    for mutant in [None, Some(Mutant::SecondFailureIgnored)] {
        for (waits, written) in [(false, "a"), (false, "n"), (true, "a"), (true, "n")] {
            let (cluster, db) = start(mutant).await;
            let mut txn = both_rows(&db).await;
            cluster.change_lease(b"a");
            assert!(!is_locked(&db, "n").await);
            cluster.fail_second_node(b"n");
            sleep(if waits { ROUND } else { Duration::ZERO }).await;
            let result = match txn.begin_statement().await {
                Ok(()) => commit(txn, &[written]).await,
                failed => failed,
            };
            let found = (is_lost(&result), result.is_ok());
            assert_eq!(found, (mutant.is_none(), mutant.is_some()), "{waits} {written} {result:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn one_failure_of_both_ranges_keeps_the_locks() {
    let (cluster, db) = start(None).await;
    let txn = both_rows(&db).await;
    ["a", "n"].iter().for_each(|key| cluster.change_lease(key.as_bytes()));
    commit(txn, &["a", "n"]).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_setting_replicates_each_lock_at_once() {
    let cluster = LocalCluster::new();
    let db = Db::new(cluster.env.clone(), cluster.clone(), Config::default());
    let mut txn = block(&db, &[]).await;
    txn.configure(StatementOptions { has_synchronous_locks: true, ..txn.options() });
    txn.read("a".into(), Access::FOR_UPDATE).await.unwrap();
    assert_eq!(cluster.count(Space::Held), 1);
}

/// The anchor is chosen before the lease begins, as it appears to be on a slow clock.
#[tokio::test(start_paused = true)]
async fn a_first_lock_under_a_lease_that_is_newer_than_the_transaction_excludes_others() {
    for scans in [false, true] {
        let (cluster, db) = start(None).await;
        let mut txn = block(&db, &[]).await;
        txn.begin_statement().await.unwrap();
        let mut holder = block(&db, &[("a", RowLock::UPDATE)]).await;
        let lock = async {
            if scans {
                let span = ("a".into(), "b".into());
                txn.read_span(span, Order::Ascending, 9, Access::Lock(RowLock::UPDATE))
                    .await
                    .unwrap();
            } else {
                txn.read("a".into(), Access::FOR_UPDATE).await.unwrap();
            }
        };
        let failover = async {
            sleep(Duration::from_millis(10)).await;
            cluster.change_lease(b"a");
            holder.rollback();
        };
        tokio::join!(Box::pin(lock), Box::pin(failover));
        assert!(is_locked(&db, "a").await, "{scans}");
        commit(txn, &["a"]).await.unwrap();
        assert_eq!(get(&db, "a").await, 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_later_lock_on_the_range_of_the_anchor_is_granted_after_a_lease_change() {
    let (cluster, db) = start(None).await;
    set(&db, "b", Some(1)).await;
    let mut txn = block(&db, &[("a", RowLock::UPDATE)]).await;
    cluster.change_lease(b"a");
    txn.begin_statement().await.unwrap();
    txn.read("b".into(), Access::FOR_UPDATE).await.unwrap();
    commit(txn, &["a", "b"]).await.unwrap();
    assert_eq!((get(&db, "a").await, get(&db, "b").await), (2, 2));
}

#[tokio::test(start_paused = true)]
async fn the_lock_on_the_anchor_costs_no_request_and_admits_no_rival() {
    for (fails, written) in [(false, &["b"][..]), (true, &["b"]), (true, &["n"]), (true, &[])] {
        let (cluster, db) = start(None).await;
        let mut txn = db.begin(TxnOptions::default());
        txn.configure(StatementOptions { protects_locks: true, ..txn.options() });
        txn.read("a".into(), Access::FOR_UPDATE).await.unwrap();
        if fails {
            cluster.change_lease(b"a");
            assert!(!is_locked(&db, "a").await);
        }
        let before = cluster.sent().len();
        assert_eq!(commit(txn, written).await.is_err(), fails, "{written:?}");
        assert!(fails || cluster.sent().len() == before + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_does_not_hide_the_rival_of_a_lost_key_share_lock() {
    for case in 0..8 {
        let [has_rival, locks_again, rolls_back] = [1, 2, 4].map(|bit| case & bit != 0);
        let (cluster, db) = start(None).await;
        let mut txn = block(&db, &[("a", RowLock::UPDATE), ("n", KEY_SHARE)]).await;
        cluster.change_lease(b"n");
        assert!(!has_rival || !is_locked(&db, "n").await);
        txn.begin_statement().await.unwrap();
        if locks_again {
            txn.read("n".into(), Access::Lock(KEY_SHARE)).await.unwrap();
        }
        let savepoint = txn.savepoint().unwrap();
        txn.read("n".into(), Access::FOR_UPDATE).await.unwrap();
        bulk::write_through(&mut txn, [("n".into(), Some(bytes(5)))]).await.unwrap();
        if rolls_back {
            txn.rollback_to(savepoint).unwrap();
            txn.released().await;
        }
        let result = commit(txn, &["a"]).await;
        assert_eq!((is_lost(&result), result.is_ok()), (has_rival, !has_rival), "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_rule_of_the_grant_history_is_needed() {
    for mutant in [None, Some(Mutant::SecondHolderIgnored), Some(Mutant::GrantsStayBehind)] {
        for written in ["a", "n"] {
            let (cluster, db) = start(mutant).await;
            let txn = both_rows(&db).await;
            cluster.change_lease(b"n");
            assert!(!is_locked(&db, "n").await);
            cluster.take_over(b"n", cluster.prepare_transfer(b"n").await);
            assert_eq!(commit(txn, &[written]).await.is_ok(), mutant.is_some(), "{mutant:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_single_node_logs_only_the_session_locks_that_last() {
    let (cluster, db) = start(None).await;
    db.detect_single_node(|| true);
    let (key, other) = (Bytes::from("b"), Bytes::from("c"));
    cluster.take_work();
    let session = db.session_locks(1);
    session.lock(&key, RowLock::UPDATE, None, None).await.unwrap();
    assert!(session.lasts().unwrap().get() > cluster.env.clock.now());
    assert_eq!(db.session_locks(2).lock(&key, NOWAIT, None, None).await, Err(TxnError::Locked));
    session.end().unwrap().await.unwrap();
    sleep(10 * ROUND).await;
    assert_eq!((cluster.take_work().log_bytes, cluster.server().locked_keys()), (0, 0));

    let session = db.session_locks(1);
    session.lock(&key, RowLock::UPDATE, None, None).await.unwrap();
    let brief = session.lock(&other, RowLock::UPDATE, None, None).await.unwrap();
    session.unlock(brief, &other).await.unwrap();
    sleep(2 * ROUND).await;
    cluster.change_lease(&key);
    assert!(is_locked(&db, "b").await && !is_locked(&db, "c").await && !session.is_lost());

    session.lock(&other, RowLock::UPDATE, None, None).await.unwrap();
    cluster.change_lease(&key);
    assert!(!is_locked(&db, "c").await);
    sleep(2 * ROUND).await;
    assert!(session.is_lost());
}

#[tokio::test(start_paused = true)]
async fn brief_session_locks_on_a_single_node_need_no_batch() {
    let (cluster, remote) = start(None).await;
    let local = db(&cluster).beside(cluster.server().local_server());
    local.detect_single_node(|| true);
    let (session, key, before) = (local.session_locks(1), Bytes::from("b"), cluster.sent().len());
    for _ in 0..3 {
        session.lock(&key, RowLock::UPDATE, None, None).await.unwrap();
        assert_eq!(cluster.server().locked_keys(), 1);
        assert!(session.end().is_none() && session.is_reusable());
        assert_eq!((cluster.sent().len(), cluster.server().locked_keys()), (before, 0));
    }
    session.lock(&key, RowLock::UPDATE, None, None).await.unwrap();
    sleep(2 * ROUND).await;
    cluster.change_lease(&key);
    assert!(is_locked(&remote, "b").await);
    session.end().unwrap().await.unwrap();
    assert!(!is_locked(&remote, "b").await && !session.is_reusable());
}
