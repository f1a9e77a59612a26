//! Locks that protect the removal of a referenced key.

use std::time::Duration;

use bytes::Bytes;
use kv::mutant::Mutant;
use txn::db::{Access, Condition, Db, RowLock, Txn, TxnOptions, Unlocked};

use super::async_locks::{KEY_SHARE, block, commit, start};

/// Returns a block that has deleted and fenced the row `a`, and has also locked `c`.
async fn remover(db: &Db) -> Txn {
    let mut txn = block(db, &[("c", RowLock::UPDATE), ("a", RowLock::UPDATE)]).await;
    txn.delete("a".into()).expect("small");
    let rows = Bytes::from("a")..Bytes::from("b");
    assert!(txn.fence_removals(std::slice::from_ref(&rows)).await);
    assert_eq!(txn.try_catch_up().await, Ok(true));
    txn
}

#[tokio::test(start_paused = true)]
async fn a_fence_is_above_a_referrer_with_a_fast_clock() {
    for mutant in [None, Some(Mutant::WriteUnderReads)] {
        let (_cluster, db) = start(mutant).await;
        let mut referrer = db.begin(TxnOptions::default());
        let later = referrer.read_ts().saturating_add(Duration::from_millis(50));
        referrer.require(Condition::After(later));
        assert_eq!(referrer.try_catch_up().await, Ok(true));
        referrer.read("a".into(), Access::Lock(KEY_SHARE)).await.unwrap();
        let read = referrer.read_ts();
        referrer.rollback();
        referrer.released().await;
        assert_eq!(remover(&db).await.read_ts() > read, mutant.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_without_a_lock_breaks_a_lost_fence() {
    for mutant in [None, Some(Mutant::FenceUnchecked)] {
        let (cluster, db) = start(mutant).await;
        let (txn, row) = (remover(&db).await, Bytes::from("a"));
        let local = db.clone().beside(cluster.server().local_server());
        assert_eq!(local.begin(TxnOptions::default()).get_unlocked(&row, Unlocked::Read), Ok(None));
        cluster.change_lease(b"a");
        // A locking read makes the new leaseholder load its stored locks.
        let mut referrer = local.begin(TxnOptions::default());
        referrer.read("d".into(), Access::FOR_UPDATE).await.unwrap();
        assert!(referrer.get_unlocked(&row, Unlocked::Read).unwrap().is_some());
        assert_eq!(commit(txn, &[]).await.is_ok(), mutant.is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_id_keeps_a_fence_only_if_it_was_lost_with_the_anchor() {
    for mutant in [None, Some(Mutant::SecondFailureIgnored)] {
        let (cluster, db) = start(mutant).await;
        let txn = remover(&db).await;
        cluster.split("b");
        cluster.change_lease(b"c");
        // The referrer finds the transaction aborted, and the second failure erases its grant.
        commit(block(&db, &[("a", KEY_SHARE)]).await, &["n"]).await.unwrap();
        cluster.change_lease(b"a");
        assert_eq!(commit(txn, &[]).await.is_ok(), mutant.is_some());
    }
}
