//! Tests that a read policy holds exactly within its scope.

use std::time::Duration;

use txn::db::{
    At, Db, Isolation, OwnWrites, StatementSnapshot, Txn, TxnOptions, Validate, Writers, bulk,
};
use txn_testing::LocalCluster;

use super::end_to_end::{bytes, db, number};

async fn set(db: &Db, key: &'static str, value: i64) {
    let mut txn = db.begin(TxnOptions::default());
    txn.put(key.into(), bytes(value)).unwrap();
    txn.commit().await.unwrap();
}

fn read_committed(db: &Db) -> Txn {
    db.begin(TxnOptions { isolation: Isolation::ReadCommitted, ..TxnOptions::default() })
}

#[tokio::test(start_paused = true)]
async fn a_dropped_read_leaves_no_policy_behind() {
    let db = db(&LocalCluster::new());
    set(&db, "a", 1).await;
    let mut writer = db.begin(TxnOptions::default());
    bulk::write_through(&mut writer, [("a".into(), Some(bytes(2)))]).await.unwrap();
    let mut reader = db.begin(TxnOptions::default());
    let waiting = async { reader.with(Writers::Wait).get("a".into()).await };
    assert!(tokio::time::timeout(Duration::from_secs(1), waiting).await.is_err());
    assert_eq!(reader.get("a".into()).await.map(number), Ok(1), "the next read passes the writer");
}

#[tokio::test(start_paused = true)]
async fn a_rollback_within_a_scope_keeps_its_reads_validated() {
    for (validate, commits) in [(Validate::ByLevel, true), (Validate::AtCommit, false)] {
        let db = db(&LocalCluster::new());
        set(&db, "a", 1).await;
        let mut txn = read_committed(&db);
        {
            let mut txn = txn.with(validate);
            let savepoint = txn.savepoint().unwrap();
            txn.rollback_to(savepoint).unwrap();
            assert_eq!(txn.get("a".into()).await.map(number), Ok(1));
        }
        set(&db, "a", 2).await;
        // This read moves the commit above the change.
        db.begin(TxnOptions::default()).get("b".into()).await.unwrap();
        txn.put("b".into(), bytes(1)).unwrap();
        assert_eq!(txn.commit().await.is_ok(), commits, "{validate:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_nested_statement_enters_no_snapshot_if_its_caller_reads_the_latest_rows() {
    let db = db(&LocalCluster::new());
    set(&db, "a", 1).await;
    let mut txn = read_committed(&db);
    let mut snapshot = StatementSnapshot::take(&mut txn);
    set(&db, "a", 2).await;
    txn.catch_up().await.unwrap();
    for (outer, expected) in [(At::Latest, 2), (At::Transaction, 1)] {
        let mut txn = txn.with(outer);
        let found = txn.with((At::Snapshot, &mut snapshot)).get("a".into()).await;
        assert_eq!(found.map(number), Ok(expected), "{outer:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_scope_restores_only_the_parts_that_it_names() {
    let db = db(&LocalCluster::new());
    let mut txn = db.begin(TxnOptions::default());
    txn.put("a".into(), bytes(1)).unwrap();
    txn.savepoint().unwrap();
    txn.with(Validate::AtCommit).pin();
    txn.put("a".into(), bytes(2)).unwrap();
    assert_eq!(txn.with(OwnWrites::ALL).get("a".into()).await.map(number), Ok(2));
    assert_eq!(txn.get("a".into()).await.map(number), Ok(1));
}
