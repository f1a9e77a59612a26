//! Commits that carry their checks, and locks that are requested together.

use std::sync::Arc;
use std::time::Duration;

use kv::api::RangeService;
use kv::keys::Space;
use kv::mutant::Mutant;
use tokio::time::sleep;
use txn::api::{ErrorKind, Request, RequestKind};
use txn::db::{
    Access, Db, Isolation, Prefetch, RowLock, StatementOptions, Txn, TxnError, TxnOptions,
    lock_ahead,
};
use txn_testing::{FaultTrigger, LocalCluster, SendFault};

use super::async_locks::{KEY_SHARE, block, commit, is_locked, set, start};
use super::end_to_end::{bytes, get};

/// Returns a transaction that has read `a` and locked `b`, and whose write of `c` will be pushed.
async fn pushed(db: &Db, isolation: Isolation, changes_read: bool) -> Txn {
    let mut txn = db.begin(TxnOptions { isolation, ..TxnOptions::default() });
    txn.configure(StatementOptions { protects_locks: true, ..txn.options() });
    txn.get("a".into()).await.unwrap();
    txn.read("b".into(), Access::Lock(KEY_SHARE)).await.unwrap();
    if changes_read {
        set(db, "a", Some(7)).await;
    }
    get(db, "c").await;
    txn
}

async fn is_clean(cluster: &Arc<LocalCluster>) -> bool {
    sleep(Duration::from_millis(10)).await;
    cluster.server().locked_keys() + cluster.count(Space::Held) == 0
}

#[tokio::test(start_paused = true)]
async fn a_pushed_commit_is_one_request_even_if_it_is_delivered_twice() {
    for isolation in [Isolation::Serializable, Isolation::Snapshot, Isolation::ReadCommitted] {
        for is_duplicated in [false, true] {
            let (cluster, db) = start(None).await;
            let txn = pushed(&db, isolation, false).await;
            if is_duplicated {
                cluster.deliver_twice();
            }
            let before = cluster.sent().len();
            assert_eq!(commit(txn, &["a", "c"]).await, Ok(()), "{isolation:?}");
            assert!(is_clean(&cluster).await);
            assert_eq!(cluster.sent().len() - before, 1, "{isolation:?}");
            assert_eq!(get(&db, "c").await, 2);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_pushed_commit_fails_if_its_reads_have_changed() {
    for mutant in [None, Some(Mutant::PushedCommitUnchecked)] {
        let (_cluster, db) = start(mutant).await;
        let result = commit(pushed(&db, Isolation::Serializable, true).await, &["c"]).await;
        assert_eq!(result.is_err_and(|error| error.is_retry()), mutant.is_none());
        assert_eq!(get(&db, "c").await == 0, mutant.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn a_commit_in_flight_does_not_block_the_row_that_it_references() {
    let (cluster, db) = start(None).await;
    let first = block(&db, &[("a", KEY_SHARE)]).await;
    cluster.set_apply_delay(Duration::from_millis(50));
    let second = async {
        sleep(Duration::from_millis(1)).await;
        tokio::time::timeout(Duration::from_millis(5), block(&db, &[("a", KEY_SHARE)])).await
    };
    let (first, second) = tokio::join!(commit(first, &["b"]), second);
    assert!(first.is_ok() && second.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_lock_on_another_range_needs_no_intents() {
    for pause in [0, 150] {
        let (cluster, db) = start(None).await;
        let txn = block(&db, &[("a", RowLock::UPDATE), ("n", KEY_SHARE)]).await;
        sleep(Duration::from_millis(pause)).await;
        commit(txn, &["a"]).await.unwrap();
        assert_eq!(cluster.count(Space::Lock) + cluster.count(Space::RangeLocal), 0);
        assert!(is_clean(&cluster).await);
    }
}

#[tokio::test(start_paused = true)]
async fn locks_ahead_answer_their_reads_or_are_all_released() {
    let (cluster, db) = start(None).await;
    let wanted = || vec![("b".into(), RowLock::UPDATE), ("n".into(), KEY_SHARE)];
    let holder = block(&db, &[("b", RowLock::UPDATE)]).await;
    let mut txn = block(&db, &[]).await;
    lock_ahead::request_locks(&mut txn, wanted()).await.unwrap();
    assert!(!is_locked(&db, "n").await);
    commit(holder, &[]).await.unwrap();

    lock_ahead::request_locks(&mut txn, wanted()).await.unwrap();
    let before = cluster.sent().len();
    assert_eq!(txn.read("b".into(), Access::FOR_UPDATE).await, Ok(None));
    assert_eq!(txn.read("n".into(), Access::Lock(KEY_SHARE)).await, Ok(Some(bytes(1))));
    assert_eq!(cluster.sent().len(), before);
    assert!(is_locked(&db, "n").await);
    // The commit checks such a lock like any other.
    cluster.change_lease(b"n");
    set(&db, "n", None).await;
    assert!(commit(txn, &["b"]).await.is_err_and(|error| error.is_retry()));
}

/// The gateway's own refresh then fails on the transaction's write.
#[tokio::test(start_paused = true)]
async fn a_refused_commit_whose_duplicate_succeeds_is_not_reported_as_failed() {
    for (fails_over, expected) in [(false, Ok(())), (true, Err(TxnError::Ambiguous))] {
        let (cluster, db) = start(None).await;
        let txn = pushed(&db, Isolation::Serializable, false).await;
        sleep(Duration::from_millis(1)).await;
        for (request, fate) in
            [("commit", SendFault::Refused(ErrorKind::RetryAt)), ("refresh", SendFault::Late(10))]
        {
            cluster.meet(FaultTrigger { request: request.into(), fate, times: 1 });
        }
        let duplicate = async {
            sleep(Duration::from_millis(5)).await;
            let batch = cluster.sent().into_iter().find(|it| !it.checks.is_empty()).unwrap();
            let range = cluster.range_of(b"a").id();
            assert_eq!(cluster.server().execute(range, Arc::new(batch)).await.unwrap().error, None);
            if fails_over {
                cluster.change_lease(b"a");
            }
        };
        assert_eq!(tokio::join!(commit(txn, &["a", "c"]), duplicate).0, expected);
        assert_eq!(get(&db, "c").await, 2);
    }
}

#[tokio::test(start_paused = true)]
async fn reads_ahead_answer_only_at_their_timestamp() {
    for mutant in [None, Some(Mutant::ReadAheadOutlivesView)] {
        let (cluster, db) = start(mutant).await;
        let mut txn = db.begin(TxnOptions::default());
        txn.prefetch(&["a".into().."c".into(), "n".into().."n\0".into()], Prefetch::Ahead(None))
            .await
            .unwrap();
        assert!(!txn.reads().has_read);
        txn.put("b".into(), bytes(5)).unwrap();
        let before = cluster.sent().len();
        assert_eq!(txn.scan("a".into(), "c".into(), 9).await.unwrap().len(), 2);
        assert_eq!(txn.read("n".into(), Access::Peek).await, Ok(Some(bytes(1))));
        assert!(txn.reads().has_read && cluster.sent().len() == before);
        set(&db, "n", Some(2)).await;
        txn.catch_up().await.unwrap();
        assert_eq!(
            txn.read("n".into(), Access::Peek).await == Ok(Some(bytes(2))),
            mutant.is_none()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_one_phase_commit_removes_the_record_of_its_heartbeats_even_after_a_split() {
    for (mutant, splits) in
        [(None, false), (None, true), (Some(Mutant::RecordBoundForgotten), false)]
    {
        let (cluster, db) = start(mutant).await;
        sleep(Duration::from_secs(3)).await;
        let mut txn = db.begin(TxnOptions::default());
        txn.read("c".into(), Access::FOR_UPDATE).await.unwrap();
        sleep(Duration::from_millis(1_500)).await;
        assert_eq!(cluster.count(Space::RangeLocal), 1);
        if splits {
            cluster.split("b");
        }
        commit(txn, &["c"]).await.unwrap();
        assert_eq!(cluster.count(Space::RangeLocal), usize::from(mutant.is_some()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_commit_whose_next_attempt_is_lost_has_a_known_outcome() {
    let (cluster, db) = start(None).await;
    let txn = pushed(&db, Isolation::Serializable, false).await;
    for fate in [SendFault::Refused(ErrorKind::RetryAt), SendFault::Lost, SendFault::Lost] {
        cluster.meet(FaultTrigger { request: "commit".into(), fate, times: 1 });
    }
    assert!(commit(txn, &["a", "c"]).await.is_err_and(|error| error.is_retry()));
    assert_eq!(get(&db, "c").await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_commit_whose_refusal_is_lost_has_a_known_outcome() {
    let (cluster, db) = start(None).await;
    let txn = pushed(&db, Isolation::Serializable, true).await;
    cluster.meet(FaultTrigger { request: "commit".into(), fate: SendFault::Unanswered, times: 1 });
    assert!(commit(txn, &["c"]).await.is_err_and(|error| error.is_retry()));
    assert_eq!(get(&db, "c").await, 0);
}

/// A drained node gives its lease away and stops, while the gateway still takes it for the leaseholder.
#[tokio::test(start_paused = true)]
async fn a_commit_that_is_lost_after_a_lease_transfer_succeeds_once() {
    for isolation in [Isolation::Serializable, Isolation::Snapshot, Isolation::ReadCommitted] {
        for has_record in [false, true] {
            let (cluster, db) = start(None).await;
            let txn = pushed(&db, isolation, false).await;
            if has_record {
                sleep(Duration::from_millis(1_500)).await;
            }
            cluster.take_over(b"a", cluster.prepare_transfer(b"a").await);
            let (request, fate) = ("commit".into(), SendFault::Lost);
            cluster.meet(FaultTrigger { request, fate, times: 1 });
            assert_eq!(commit(txn, &["c"]).await, Ok(()), "{isolation:?} {has_record}");
            assert!(is_clean(&cluster).await);
            // The first delivery may still arrive.
            let commits =
                |it: &Request| matches!(&it.kind, Some(RequestKind::EndTxn(end)) if end.one_phase);
            let mut sent = cluster.sent().into_iter();
            let first = sent.rfind(|batch| batch.requests.iter().any(commits)).unwrap();
            assert_eq!(get(&db, "c").await, 2);
            set(&db, "c", Some(3)).await;
            cluster.server().execute(cluster.range_of(b"c").id(), Arc::new(first)).await.unwrap();
            assert_eq!(get(&db, "c").await, 3);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_commit_still_fails_if_its_reads_have_changed_or_its_locks_are_gone() {
    for is_failover in [false, true] {
        let (cluster, db) = start(None).await;
        let txn = pushed(&db, Isolation::Serializable, !is_failover).await;
        if is_failover {
            cluster.change_lease(b"a");
        }
        cluster.meet(FaultTrigger { request: "commit".into(), fate: SendFault::Lost, times: 1 });
        assert!(commit(txn, &["c"]).await.is_err_and(|error| error.is_retry()));
        assert_eq!(get(&db, "c").await, 0);
    }
}
