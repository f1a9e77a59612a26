//! Amendments: what they pass, and what refuses them.

use std::sync::Arc;

use bytes::Bytes;
use txn::api::Amend;
use txn::db::{Access, Db, Isolation, StatementOptions, TxnHandle, TxnOptions, bulk};
use txn_testing::LocalCluster;

use super::end_to_end::{bytes, db, get};

async fn set(db: &Db, key: &'static str, value: Option<i64>) {
    let mut txn = db.begin(TxnOptions::default());
    match value {
        Some(value) => txn.put(key.into(), bytes(value)).expect("small"),
        None => txn.delete(key.into()).expect("small"),
    }
    txn.commit().await.expect("committed");
}

/// Returns two ranges whose keys `a` and `n` hold 1.
async fn start() -> (Arc<LocalCluster>, Db) {
    let cluster = LocalCluster::with_splits(&["m"]);
    let db = db(&cluster);
    set(&db, "a", Some(1)).await;
    set(&db, "n", Some(1)).await;
    (cluster, db)
}

/// Amends both keys from `old` to `new`, and returns the refused ones.
async fn amend(txn: &mut TxnHandle, old: i64, new: i64) -> Vec<Bytes> {
    let both = ["a", "n"].map(|key| Amend::new(key.into(), &bytes(old), bytes(new)));
    let (_, refused) = bulk::amend(txn, both.into()).await.expect("answered");
    refused.into_iter().map(|amend| amend.key).collect()
}

#[tokio::test(start_paused = true)]
async fn an_amendment_passes_locks_and_fails_no_holder() {
    for isolation in [Isolation::Serializable, Isolation::Snapshot, Isolation::ReadCommitted] {
        for loses_locks in [false, true] {
            let (cluster, db) = start().await;
            let mut holder = db.begin(TxnOptions { isolation, ..TxnOptions::default() });
            holder.configure(StatementOptions { protects_locks: true, ..holder.options() });
            for key in ["a", "b", "n"] {
                holder.read(key.into(), Access::FOR_UPDATE).await.unwrap();
            }
            if loses_locks {
                cluster.change_lease(b"n");
            }
            let mut builder = db.begin(TxnOptions::default());
            assert!(amend(&mut builder, 1, 2).await.is_empty());
            builder.rollback();
            assert_eq!((get(&db, "a").await, get(&db, "n").await), (2, 2));
            holder.put("a".into(), bytes(3)).unwrap();
            holder.commit().await.unwrap();
            assert_eq!((get(&db, "a").await, get(&db, "n").await), (3, 2));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_amendment_hides_no_earlier_change_from_a_refresh() {
    let (_cluster, db) = start().await;
    let mut reader = db.begin(TxnOptions::default());
    reader.get("a".into()).await.unwrap();
    set(&db, "a", Some(1)).await;
    assert!(amend(&mut db.begin(TxnOptions::default()), 1, 2).await.is_empty());
    assert!(!reader.try_catch_up().await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn an_amendment_keeps_earlier_snapshots_and_may_be_repeated() {
    let (cluster, db) = start().await;
    let mut builder = db.begin(TxnOptions::default());
    let as_of = Some(cluster.env.clock.now());
    let mut past = db.begin(TxnOptions { as_of, ..TxnOptions::default() });
    assert_eq!(past.get("a".into()).await.unwrap(), Some(bytes(1)));
    for _ in 0..2 {
        assert!(amend(&mut builder, 1, 2).await.is_empty());
    }
    assert_eq!(cluster.count(kv::keys::Space::History), 2);
    assert_eq!(past.get("a".into()).await.unwrap(), Some(bytes(1)));
    assert!(builder.try_catch_up().await.unwrap());
    assert_eq!(builder.get("a".into()).await.unwrap(), Some(bytes(2)));
}

#[tokio::test(start_paused = true)]
async fn an_amendment_undoes_no_write() {
    for value in [Some(1), Some(7), None] {
        let (_cluster, db) = start().await;
        let mut builder = db.begin(TxnOptions::default());
        set(&db, "a", value).await;
        assert_eq!(amend(&mut builder, 1, 2).await, ["a"], "{value:?}");
        assert_eq!((get(&db, "a").await, get(&db, "n").await), (value.unwrap_or(0), 2));
    }
    let (_cluster, db) = start().await;
    let (mut late, mut other) = (db.begin(TxnOptions::default()), db.begin(TxnOptions::default()));
    assert_eq!(amend(&mut other, 5, 6).await, ["a", "n"], "another value was read");
    assert!(amend(&mut other, 1, 1).await.is_empty());
    assert_eq!(amend(&mut late, 1, 2).await, ["a", "n"], "an equal value is a version too");
}

#[tokio::test(start_paused = true)]
async fn an_amendment_passes_no_intent_and_no_write_of_its_own() {
    let (_cluster, db) = start().await;
    let mut writer = db.begin(TxnOptions::default());
    bulk::write_through(&mut writer, [("a".into(), Some(bytes(1)))]).await.unwrap();
    assert_eq!(amend(&mut db.begin(TxnOptions::default()), 1, 1).await, ["a"]);
    assert!(writer.try_catch_up().await.unwrap());
    writer.put("n".into(), bytes(1)).unwrap();
    assert_eq!(amend(&mut writer, 1, 2).await, ["a", "n"]);
    writer.rollback();
    assert_eq!((get(&db, "a").await, get(&db, "n").await), (1, 1));
}
