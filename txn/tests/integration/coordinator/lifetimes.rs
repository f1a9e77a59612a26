//! Heartbeats, drops, savepoints and restarts.

use std::time::Duration;

use bytes::Bytes;
use kv::api::SendError;
use txn::api::TxnStatus;
use txn::db::{Access, Config, Db, RetryCause, TxnError, TxnOptions};

use super::fake::{Fate, World, ends_with};

fn b(text: &'static str) -> Bytes {
    text.into()
}

async fn seconds(count: u64) {
    tokio::time::sleep(Duration::from_millis(count * 1_000 + 20)).await;
}

#[tokio::test(start_paused = true)]
async fn an_abort_by_others_reaches_the_next_operation_and_one_that_waits() {
    let world = World::new(&[]);
    let mut txn = world.db().begin(TxnOptions::default());
    txn.read(b("a"), Access::FOR_UPDATE).await.expect("fine");
    seconds(1).await;
    for record in world.state.lock().expect("no panic").records.values_mut() {
        record.status = TxnStatus::Aborted as i32;
    }
    seconds(1).await;
    assert!(txn.put(b("a"), b("1")).expect_err("aborted").is_retry());

    let mut txn = world.db().begin(TxnOptions::default());
    txn.read(b("a"), Access::FOR_UPDATE).await.expect("fine");
    let aborter = world.clone();
    world.hook(move |batch| {
        if ends_with(batch, "lock") {
            return Fate::Silent;
        }
        for record in aborter.state.lock().expect("no panic").records.values_mut() {
            record.status = TxnStatus::Aborted as i32;
        }
        Fate::Normal
    });
    let begun = world.env.clock.monotonic();
    assert!(
        txn.read(b("b"), Access::FOR_UPDATE).await.expect_err("a deadlock's victim").is_retry()
    );
    assert!(world.env.clock.monotonic() - begun < Duration::from_secs(3));
}

#[tokio::test(start_paused = true)]
async fn drop_rolls_back_unless_the_commit_was_sent() {
    let world = World::new(&["m"]);
    world.hook(|batch| match batch.txn.is_some() && ends_with(batch, "refresh") {
        true => Fate::Silent,
        false => Fate::Normal,
    });
    let mut txn = world.db().begin(TxnOptions::default());
    txn.get(b("b")).await.expect("fine");
    for key in ["a", "z"] {
        txn.put(b(key), b("1")).expect("small");
        world.write(key, "theirs");
    }
    assert!(tokio::time::timeout(Duration::from_millis(500), txn.commit()).await.is_err());
    assert_eq!(world.state.lock().expect("no panic").intents.len(), 2);
    // The writes can no longer change, now that some of them are visible to others as intents.
    assert!(txn.put(b("c"), b("1")).expect_err("interrupted").is_retry());
    assert!(txn.commit().await.expect_err("interrupted").is_retry());
    drop(txn);
    seconds(0).await;
    let state = world.state.lock().expect("no panic");
    assert!(state.intents.is_empty() && state.records.is_empty());
}

#[tokio::test(start_paused = true)]
async fn limit_errors_are_distinct_from_conflicts() {
    let world = World::new(&[]);
    for key in ["a", "b", "c"] {
        world.write(key, "1");
    }
    let db = world.db_with(Config { max_buffer_keys: 2, ..Config::default() });
    let mut txn = db.begin(TxnOptions::default());
    for key in ["a", "b"] {
        txn.put(b(key), b("1")).expect("small");
    }
    assert_eq!(txn.put(b("c"), b("1")), Err(TxnError::TooLarge));
    assert_eq!(TxnError::TooLarge.sqlstate(), "54000");
    assert_eq!(TxnError::Ambiguous.sqlstate(), "40003");
    assert_eq!(retry_error().sqlstate(), "40001");
}

fn retry_error() -> TxnError {
    TxnError::Retry { reason: "for the test".into(), cause: Box::new(RetryCause::Other) }
}

async fn increment(db: &Db) -> Result<(), TxnError> {
    db.run(TxnOptions::default(), |txn| {
        Box::pin(async move {
            let old = txn.get(b("n")).await?.map_or(0, |value| value[0]);
            tokio::task::yield_now().await;
            txn.put(b("n"), Bytes::copy_from_slice(&[old + 1]))
        })
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn run_retries_with_new_transactions_until_success() {
    let world = World::new(&[]);
    let db = world.db();
    // Spawned: the future must be `Send`.
    let tasks: Vec<_> = (0..8)
        .map(|_| {
            let db = db.clone();
            tokio::spawn(async move { increment(&db).await })
        })
        .collect();
    for task in tasks {
        task.await.expect("no panic").expect("restarted");
    }
    assert_eq!(world.read("n"), Some(Bytes::from_static(&[8])));
    let state = world.state.lock().expect("no panic");
    let priorities: Vec<u32> =
        state.log.iter().filter_map(|(_, batch)| Some(batch.txn.as_ref()?.priority)).collect();
    assert!(priorities.iter().any(|p| *p > 0), "someone had to start anew");
}

#[tokio::test(start_paused = true)]
async fn run_limits_retries_and_never_retries_unknown_outcomes() {
    let world = World::new(&[]);
    let db = world.db_with(Config { max_restarts: 3, ..Config::default() });
    let mut runs = 0;
    let never: Result<(), TxnError> = db
        .run(TxnOptions::default(), |_| {
            runs += 1;
            Box::pin(async { Err(retry_error()) })
        })
        .await;
    assert!(never.expect_err("gave up").is_retry());
    assert_eq!(runs, 4);

    world.hook(|batch| match ends_with(batch, "query") {
        true => Fate::Lost(SendError::Unavailable),
        false => Fate::Executed(SendError::Unknown),
    });
    let mut runs = 0;
    let unknown = db
        .run(TxnOptions::default(), |txn| {
            runs += 1;
            Box::pin(async { txn.put(b("a"), b("1")) })
        })
        .await;
    assert_eq!((unknown, runs), (Err(TxnError::Ambiguous), 1));
}
