//! A key is looked up once: the commit finds its version in the key's record
//! (`concurrency::records`), and a leaseholder on this node gets no request.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::keys::Space;
use tokio::time::timeout;
use txn::api::{LockStrength, RequestKind, WaitPolicy};
use txn::coordinator::RowLock;
use txn::db::{
    Access, Condition, Db, Isolation, StatementOptions, Txn, TxnOptions, Unlocked, bulk,
};
use txn::mvcc::Order;
use txn_testing::LocalCluster;

use super::end_to_end::{bytes, db, number};

const ROW: Bytes = Bytes::from_static(b"row");
const PARENT: Bytes = Bytes::from_static(b"parent");

/// Returns a node with both rows, whose range is known to have no intents.
async fn node() -> (Arc<LocalCluster>, Db) {
    let cluster = LocalCluster::new();
    let here = db(&cluster).beside(cluster.server().local_server());
    set(&here, ROW, 1).await;
    set(&here, PARENT, 1).await;
    for _ in 0..40 {
        here.begin(TxnOptions::default()).get(ROW).await.unwrap();
    }
    tokio::time::sleep(Duration::from_millis(10)).await;
    cluster.take_work();
    (cluster, here)
}

async fn set(db: &Db, key: Bytes, value: i64) {
    let mut txn = db.begin(TxnOptions::default());
    txn.put(key, bytes(value)).unwrap();
    txn.commit().await.unwrap();
}

fn lookups(cluster: &LocalCluster) -> usize {
    cluster.take_work().lookups
}

/// Begins a READ COMMITTED block that references the parent and inserts a row.
async fn reference(db: &Db, child: &'static str) -> Txn {
    let mut txn =
        db.begin(TxnOptions { isolation: Isolation::ReadCommitted, ..Default::default() });
    txn.configure(StatementOptions { protects_locks: true, ..txn.options() });
    assert_eq!(txn.read(child.into(), Access::FOR_UPDATE).await, Ok(None));
    let shared = RowLock { strength: LockStrength::KeyShare, ..RowLock::UPDATE };
    assert!(txn.read(PARENT, Access::Lock(shared)).await.unwrap().is_some());
    txn.put(child.into(), bytes(1)).unwrap();
    txn
}

#[tokio::test(start_paused = true)]
async fn an_update_takes_one_lookup_with_or_without_a_lock_and_from_any_node() {
    let (cluster, here) = node().await;
    for (gateway, locks, requests) in
        [(&here, false, 0), (&here, true, 0), (&db(&cluster), true, 2)]
    {
        let (mut txn, sent) = (gateway.begin(TxnOptions::default()), cluster.sent().len());
        let value = match locks {
            true => txn.read(ROW, Access::FOR_UPDATE).await.unwrap(),
            false => txn.get_unlocked(&ROW, Unlocked::Read).unwrap().expect("the row is free"),
        };
        txn.put(ROW, bytes(number(value) + 1)).unwrap();
        txn.commit().await.unwrap();
        assert_eq!((lookups(&cluster), cluster.sent().len() - sent), (1, requests));
    }
    assert_eq!(number(here.begin(TxnOptions::default()).get(ROW).await.unwrap()), 4);
    assert_eq!((cluster.count(Space::History), cluster.server().locked_keys()), (3, 0));
}

#[tokio::test(start_paused = true)]
async fn a_reference_needs_no_request_and_no_second_lookup_of_its_parent() {
    let (cluster, here) = node().await;
    let sent = cluster.sent().len();
    for (child, expected) in [("a", 2), ("b", 1)] {
        reference(&here, child).await.commit().await.unwrap();
        assert_eq!(lookups(&cluster), expected);
    }
    assert_eq!((cluster.sent().len(), cluster.server().locked_keys()), (sent, 0));
}

fn numbered(count: usize) -> Vec<Bytes> {
    (0..count).map(|n| format!("row {n:04}").into()).collect()
}

#[tokio::test(start_paused = true)]
async fn many_rows_are_locked_written_and_read_without_a_request_or_a_second_lookup() {
    let ((cluster, here), keys) = (node().await, numbered(1_200));
    let sent = cluster.sent().len();
    for round in 0..2 {
        let mut txn = here.begin(TxnOptions::default());
        cluster.take_work();
        let values = txn.read_many(&keys, Access::FOR_UPDATE).await.unwrap();
        assert_eq!(values, vec![(round > 0).then(|| bytes(0)); keys.len()]);
        assert_eq!(cluster.server().locked_keys(), keys.len());
        keys.iter().for_each(|key| txn.put(key.clone(), bytes(round)).unwrap());
        txn.commit().await.unwrap();
        let work = cluster.take_work();
        assert_eq!((work.lookups, work.scanned), (keys.len(), 0));
    }
    let values = here.begin(TxnOptions::default()).read_many(&keys, Access::Plain).await.unwrap();
    assert_eq!(values, vec![Some(bytes(1)); keys.len()]);
    assert_eq!((cluster.sent().len(), cluster.server().locked_keys()), (sent, 0));
}

#[tokio::test(start_paused = true)]
async fn a_lock_of_many_rows_keeps_the_free_ones_and_waits_for_the_holder_of_the_next() {
    let ((cluster, here), keys) = (node().await, numbered(40));
    let (mut holder, mut txn) =
        (here.begin(TxnOptions::default()), here.begin(TxnOptions::default()));
    holder.read(keys[25].clone(), Access::FOR_UPDATE).await.unwrap();
    let (values, ()) = tokio::join!(txn.read_many(&keys, Access::FOR_UPDATE), async {
        tokio::time::sleep(Duration::from_millis(10)).await;
        assert_eq!(cluster.server().locked_keys(), 26);
        holder.rollback();
    });
    assert_eq!((values, cluster.server().locked_keys()), (Ok(vec![None; 40]), 40));
    txn.rollback();
    txn.released().await;
    assert_eq!(cluster.server().locked_keys(), 0);
}

/// Returns the keys of the first two rows.
async fn first_rows(txn: &mut Txn, access: Access) -> Vec<Bytes> {
    let span = (Bytes::from_static(b"a"), Bytes::from_static(b"z"));
    let rows = txn.read_span(span, Order::Ascending, 2, access).await.unwrap();
    rows.to_vec().into_iter().map(|row| row.key).collect()
}

#[tokio::test(start_paused = true)]
async fn locking_scans_peeks_and_releases_need_no_request() {
    let (cluster, here) = node().await;
    let sent = cluster.sent().len();
    let skipping = RowLock { policy: WaitPolicy::Skip, ..RowLock::UPDATE };
    let (mut holder, mut txn) =
        (here.begin(TxnOptions::default()), here.begin(TxnOptions::default()));
    holder.read(PARENT, Access::FOR_UPDATE).await.unwrap();
    assert_eq!(txn.read(PARENT, Access::Peek).await, Ok(Some(bytes(1))));
    assert_eq!(first_rows(&mut txn, Access::Peek).await, [PARENT, ROW]);
    assert_eq!(first_rows(&mut txn, Access::Look(skipping)).await, [ROW]);
    let looked = txn.read_many(&[PARENT, ROW], Access::Look(skipping)).await;
    assert_eq!(looked, Ok(vec![None, Some(bytes(1))]));
    assert_eq!(cluster.server().locked_keys(), 1);
    let savepoint = txn.savepoint().unwrap();
    assert_eq!(first_rows(&mut txn, Access::Lock(skipping)).await, [ROW]);
    assert_eq!(cluster.server().locked_keys(), 2);
    txn.rollback_to(savepoint).unwrap();
    assert_eq!(cluster.server().locked_keys(), 1);
    holder.commit().await.unwrap();
    assert_eq!(cluster.server().locked_keys(), 0);
    assert_eq!(first_rows(&mut txn, Access::FOR_UPDATE).await, [PARENT, ROW]);
    txn.commit().await.unwrap();
    assert_eq!((cluster.sent().len(), cluster.server().locked_keys()), (sent, 0));
}

/// SERVER-2.
#[tokio::test(start_paused = true)]
async fn the_locks_of_a_scan_that_had_to_wait_end_with_its_transaction() {
    let (cluster, here) = node().await;
    let (mut holder, mut txn) =
        (here.begin(TxnOptions::default()), here.begin(TxnOptions::default()));
    holder.read(ROW, Access::FOR_UPDATE).await.unwrap();
    let span = (Bytes::from_static(b"a"), Bytes::from_static(b"z"));
    let at_once = Access::Lock(RowLock { policy: WaitPolicy::Error, ..RowLock::UPDATE });
    assert!(txn.read_span(span, Order::Ascending, 2, at_once).await.is_err());
    assert_eq!(cluster.server().locked_keys(), 2);
    txn.rollback();
    txn.released().await;
    assert_eq!(cluster.server().locked_keys(), 1);
}

/// CHECKED-COMMIT-3.
#[tokio::test(start_paused = true)]
async fn a_removal_of_the_parent_commits_above_a_reference_that_kept_its_lock() {
    let (_cluster, here) = node().await;
    let mut remover = here.begin(TxnOptions::default());
    let mut referrer = reference(&here, "a").await;
    tokio::time::sleep(Duration::from_millis(10)).await;
    referrer.require(Condition::After(here.begin(TxnOptions::default()).read_ts()));
    let referenced = referrer.commit().await.unwrap();
    remover.delete(PARENT).unwrap();
    assert!(remover.commit().await.unwrap() > referenced);
}

#[tokio::test(start_paused = true)]
async fn a_reference_fails_if_its_lock_was_lost_and_the_parent_removed() {
    let (cluster, here) = node().await;
    let mut referrer = reference(&here, "p").await;
    cluster.change_lease(&PARENT);
    let mut remover = here.begin(TxnOptions::default());
    remover.delete(PARENT).unwrap();
    remover.commit().await.unwrap();
    assert!(referrer.commit().await.unwrap_err().is_retry());
    assert_eq!(here.begin(TxnOptions::default()).get("p".into()).await, Ok(None));
}

/// KEY-RECORDS-1.
#[tokio::test(start_paused = true)]
async fn a_record_forgets_its_version_at_a_write_and_with_the_lease() {
    let (cluster, here) = node().await;
    let peek = || {
        here.begin(TxnOptions::default()).get_unlocked(&ROW, Unlocked::Read).unwrap().map(number)
    };
    assert_eq!((peek(), peek(), lookups(&cluster)), (Some(1), Some(1), 1));
    set(&db(&cluster), ROW, 2).await;
    assert_eq!(peek(), Some(2));
    cluster.change_lease(&ROW);
    for _ in 0..40 {
        here.begin(TxnOptions::default()).get(PARENT).await.unwrap();
    }
    tokio::time::sleep(Duration::from_millis(10)).await;
    cluster.take_work();
    assert_eq!((peek(), lookups(&cluster)), (Some(2), 1));
    // The version goes with the resolution of an intent, too.
    let mut large = here.begin(TxnOptions::default());
    bulk::write_through(&mut large, [(ROW, Some(bytes(3)))]).await.unwrap();
    large.commit().await.unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(peek(), Some(3));
}

/// VACANCIES-1.
#[tokio::test(start_paused = true)]
async fn an_ascending_key_needs_no_lookup_and_no_stored_key_counts_as_vacant() {
    let (cluster, here) = node().await;
    let id = |n: u16| Bytes::from([&b"id"[..], &n.to_be_bytes()].concat());
    let peek = |n| {
        here.begin(TxnOptions::default()).get_unlocked(&id(n), Unlocked::Read).unwrap().unwrap()
    };
    set(&here, id(300), 1).await;
    for n in 0..100 {
        set(&here, id(n), 1).await;
        // The family's eighth absent key starts the scan.
        assert_eq!(lookups(&cluster), [2, 1, 1, 1, 1, 1, 1].get(n as usize).copied().unwrap_or(0));
    }
    assert_eq!([99, 100, 299, 300].map(peek), [Some(bytes(1)), None, None, Some(bytes(1))]);
    // Another gateway's commit, and the resolution of an intent.
    set(&db(&cluster), id(150), 2).await;
    let mut large = here.begin(TxnOptions::default());
    bulk::write_through(&mut large, [(id(200), Some(bytes(3)))]).await.unwrap();
    large.commit().await.unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!([150, 200, 201].map(peek), [Some(bytes(2)), Some(bytes(3)), None]);
    set(&here, id(200), 4).await;
    assert_eq!(cluster.count(Space::History), 1);
}

#[tokio::test(start_paused = true)]
async fn a_commit_that_this_node_refuses_goes_to_the_router() {
    let (cluster, here) = node().await;
    let sent = cluster.sent().len();
    cluster.next_proposal(txn_testing::ProposalFault::Rejected);
    set(&here, ROW, 2).await;
    let last =
        cluster.sent()[sent..].iter().map(|it| it.requests.last().cloned()).collect::<Vec<_>>();
    assert!(matches!(&last[..], [Some(it)] if matches!(it.kind, Some(RequestKind::EndTxn(_)))));
    assert_eq!(cluster.count(Space::History), 1);
}

/// The gateway does not know those keys, so their waiters must learn of the end at the anchor.
#[tokio::test(start_paused = true)]
async fn the_locks_of_an_unanswered_scan_end_with_its_transaction() {
    for commits in [false, true] {
        let (_cluster, here) = node().await;
        let (unknown, last) = (Bytes::from_static(b"rows"), Bytes::from_static(b"sibling"));
        let begin = || here.begin(TxnOptions::default());
        set(&here, unknown.clone(), 1).await;
        set(&here, last.clone(), 1).await;
        let (mut brief, mut lasting, mut txn) = (begin(), begin(), begin());
        brief.read(ROW, Access::FOR_UPDATE).await.unwrap();
        lasting.read(last, Access::FOR_UPDATE).await.unwrap();
        let span = (PARENT, Bytes::from_static(b"z"));
        let savepoint = txn.savepoint().unwrap();
        let scan = txn.read_span(span, Order::Ascending, 9, Access::FOR_UPDATE);
        let release = async {
            tokio::time::sleep(Duration::from_millis(10)).await;
            brief.commit().await.unwrap();
        };
        let (scanned, ()) = tokio::join!(timeout(Duration::from_millis(50), scan), release);
        assert!(scanned.is_err());
        if commits {
            txn.rollback_to(savepoint).unwrap();
            txn.commit().await.unwrap();
        } else {
            txn.rollback();
        }
        let mut next = begin();
        let locked = timeout(Duration::from_secs(1), next.read(unknown, Access::FOR_UPDATE)).await;
        assert_eq!(locked, Ok(Ok(Some(bytes(1)))), "{commits}");
    }
}
