//! Tests of reads that pass an open writer, and of a commit's time after a slow client's write.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::keys::Space;
use kv::mutant::Mutant;
use txn::api::RequestKind;
use txn::db::{
    Access, Db, Isolation, StatementOptions, Txn, TxnError, TxnHandle, TxnOptions, Validate,
    Writers, bulk,
};
use txn::feed::{FeedOptions, History};
use txn_testing::{FaultTrigger, LocalCluster, SendFault};

use super::end_to_end::{bytes, db, get, number};

async fn pause(millis: u64) {
    tokio::time::sleep(Duration::from_millis(millis)).await;
}

async fn set(db: &Db, key: &'static str, value: i64) {
    let mut txn = db.begin(TxnOptions::default());
    txn.put(key.into(), bytes(value)).unwrap();
    txn.commit().await.unwrap();
}

/// Returns a transaction with an intent of 2 on `key`, over a committed 1.
async fn writer(db: &Db, key: &'static str, isolation: Isolation) -> Txn {
    set(db, key, 1).await;
    let mut txn = db.begin(TxnOptions { isolation, ..TxnOptions::default() });
    bulk::write_through(&mut txn, [(key.into(), Some(bytes(2)))]).await.unwrap();
    txn
}

fn reader(db: &Db) -> Txn {
    let mut txn = db.begin(TxnOptions::default());
    txn.configure(StatementOptions { lock_timeout: Some(Duration::from_secs(2)), ..txn.options() });
    txn
}

async fn read(txn: &mut TxnHandle, key: &'static str) -> Result<i64, TxnError> {
    txn.get(key.into()).await.map(number)
}

/// Returns whether a writer commits above a reader that has passed it.
async fn commits_above_reader(cluster: &Arc<LocalCluster>, is_staged: bool, idle_ms: u64) -> bool {
    let db = db(cluster);
    let mut writer = writer(&db, "a", Isolation::ReadCommitted).await;
    pause(idle_ms).await;
    let mut reader = reader(&db);
    assert_eq!(read(&mut reader, "a").await, Ok(1));
    if is_staged {
        writer.put("z".into(), bytes(2)).unwrap();
    }
    let committed = writer.commit().await.unwrap();
    assert_eq!(get(&db, "a").await, 2);
    pause(1_000).await;
    assert_eq!(cluster.count(Space::RangeLocal), 0, "the record is collected");
    committed > reader.read_ts()
}

#[tokio::test(start_paused = true)]
async fn a_passed_writer_commits_above_the_reader() {
    // The writer's first heartbeat creates its record after a second.
    for (is_staged, idle_ms) in [(false, 0), (true, 0), (false, 1_500), (true, 1_500)] {
        let cluster = LocalCluster::with_splits(&["m"]);
        assert!(commits_above_reader(&cluster, is_staged, idle_ms).await);
    }
    for (mutant, is_staged) in [(Mutant::CommitBelowPush, false), (Mutant::StageBelowPush, true)] {
        assert!(!commits_above_reader(&LocalCluster::with_mutant(mutant), is_staged, 0).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_push_survives_a_lease_change_and_a_lost_commit() {
    let cluster = LocalCluster::with_splits(&["m"]);
    let db = db(&cluster);
    let mut writer = writer(&db, "a", Isolation::Serializable).await;
    let mut reader = reader(&db);
    assert_eq!(read(&mut reader, "a").await, Ok(1));
    cluster.change_lease(b"a");
    cluster.meet(FaultTrigger { request: "commit".into(), fate: SendFault::Lost, times: 1 });
    assert!(writer.commit().await.unwrap() > reader.read_ts());
}

#[tokio::test(start_paused = true)]
async fn a_passed_writer_fails_if_its_reads_have_changed() {
    let db = db(&LocalCluster::new());
    let mut writer = writer(&db, "a", Isolation::Serializable).await;
    assert_eq!(read(&mut writer, "b").await, Ok(0));
    let mut other = reader(&db);
    assert_eq!(read(&mut other, "a").await, Ok(1));
    other.put("b".into(), bytes(1)).unwrap();
    other.commit().await.unwrap();
    assert!(writer.commit().await.unwrap_err().is_retry(), "write skew");
}

#[tokio::test(start_paused = true)]
async fn scans_refreshes_and_history_pass_many_writers() {
    let cluster = LocalCluster::with_splits(&["m"]);
    let (db, from) = (db(&cluster), cluster.env.clock.now());
    set(&db, "k", 1).await;
    let mut writers = Vec::new();
    for n in 0..40 {
        let mut txn = db.begin(TxnOptions::default());
        let rows = (0..20).map(|row| (Bytes::from(format!("l{row:02}/{n}")), Some(bytes(2))));
        bulk::write_through(&mut txn, rows.chain([(format!("x{n}").into(), None)])).await.unwrap();
        writers.push(txn);
    }
    let mut reader = reader(&db);
    assert_eq!(reader.scan("a".into(), "z".into(), 100).await.unwrap().len(), 1);
    pause(100).await;
    reader.catch_up().await.unwrap();
    let feed = db.subscribe("a".into().."z".into(), from, FeedOptions::default());
    let (mut history, mut changes) = (History::new(feed, cluster.env.clock.now()), 0);
    while let Some(page) = history.next_page().await.unwrap() {
        changes += page.len();
    }
    assert_eq!(changes, 1);
    for mut writer in writers {
        assert!(writer.commit().await.unwrap() > reader.read_ts());
    }
}

#[tokio::test(start_paused = true)]
async fn steady_readers_do_not_starve_a_slow_commit() {
    let cluster = LocalCluster::new();
    let db = db(&cluster);
    let mut writer = writer(&db, "a", Isolation::Serializable).await;
    read(&mut writer, "b").await.unwrap();
    let readers = db.clone();
    let reading = tokio::spawn(async move {
        while get(&readers, "a").await == 1 {
            pause(5).await;
        }
    });
    pause(200).await;
    cluster.meet(FaultTrigger { request: "refresh".into(), fate: SendFault::Late(100), times: 99 });
    writer.commit().await.unwrap();
    reading.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn locks_and_checks_still_wait() {
    let cluster = LocalCluster::new();
    let _writer = writer(&db(&cluster), "a", Isolation::Serializable).await;
    let [mut locks, mut relies, mut checks] = [(); 3].map(|()| reader(&db(&cluster)));
    assert_eq!(locks.read("a".into(), Access::FOR_UPDATE).await, Err(TxnError::LockTimeout));
    for txn in [&mut *relies.with(Validate::AtCommit), &mut *checks.with(Writers::Wait)] {
        assert_eq!(read(txn, "a").await, Err(TxnError::LockTimeout));
    }
    let requests = cluster.sent().into_iter().flat_map(|batch| batch.requests);
    let mut pushes = requests.filter_map(|request| match request.kind? {
        RequestKind::PushTxn(push) => Some(push.above),
        _ => None,
    });
    assert_eq!(pushes.next(), Some(0));
    assert!(pushes.all(|above| above == 0));
}

#[tokio::test(start_paused = true)]
async fn a_commit_follows_its_last_writing_request() {
    let cluster = LocalCluster::new();
    let db = db(&cluster);
    for (before_write, after_write, moves) in [(100, 0, false), (300, 0, true), (0, 1_000, false)] {
        let mut txn = db.begin(TxnOptions::default());
        read(&mut txn, "b").await.unwrap();
        let began = txn.read_ts();
        pause(before_write).await;
        let sent = cluster.env.clock.now();
        txn.note_request(cluster.env.clock.now());
        txn.put("a".into(), bytes(1)).unwrap();
        pause(after_write).await;
        txn.note_request(cluster.env.clock.now());
        let committed = txn.commit().await.unwrap();
        assert!(if moves { committed >= sent } else { committed == began }, "{before_write}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_will_pass_a_writer_is_in_no_deadlock_with_it() {
    let db = db(&LocalCluster::new());
    let mut writer = writer(&db, "a", Isolation::ReadCommitted).await;
    let mut holder = reader(&db);
    holder.read("b".into(), Access::FOR_UPDATE).await.unwrap();
    let waiting = tokio::spawn(async move { writer.read("b".into(), Access::FOR_UPDATE).await });
    pause(1).await;
    assert_eq!(read(&mut holder, "a").await, Ok(1));
    holder.rollback();
    assert_eq!(waiting.await.unwrap(), Ok(None));
}
