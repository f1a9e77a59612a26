//! Tests of protocol choice, pushed timestamps and unknown commit outcomes.

use std::time::Duration;

use bytes::Bytes;
use kv::api::SendError;
use kv::clock::Timestamp;
use txn::api::{ErrorKind, RequestKind, TxnStatus};
use txn::db::{CommitDeadline, Condition, Config, Db, Txn, TxnError, TxnOptions};

use super::fake::{Fate, World, ends_with};

fn b(text: &'static str) -> Bytes {
    text.into()
}

/// Returns a transaction that has written each key with itself as the value.
fn writing(world: &World, keys: &[&'static str]) -> Txn {
    let mut txn = world.db().begin(TxnOptions::default());
    for key in keys {
        txn.put(b(key), b(key)).expect("small");
    }
    txn
}

async fn settle() {
    tokio::time::sleep(Duration::from_millis(20)).await;
}

#[tokio::test(start_paused = true)]
async fn only_an_aborted_record_proves_an_unknown_commit_failed() {
    let world = World::new(&["m"]);
    let aborter = world.clone();
    world.hook(move |batch| {
        if ends_with(batch, "commit2") {
            let id = batch.txn.as_ref().expect("a transaction").id.clone();
            let mut state = aborter.state.lock().expect("no panic");
            state.records.entry(id).or_default().status = TxnStatus::Aborted as i32;
            return Fate::Lost(SendError::Unknown);
        }
        Fate::Normal
    });
    assert!(writing(&world, &["a", "z"]).commit().await.expect_err("aborted").is_retry());
    settle().await;
    assert!(world.state.lock().expect("no panic").intents.is_empty());
}

/// A commit pushed past its deadline succeeds only if the deadline was extended meanwhile.
#[tokio::test(start_paused = true)]
async fn commit_deadline_can_be_extended() {
    for (moves, keys) in
        [(false, &["a"][..]), (true, &["a"]), (false, &["a", "z"]), (true, &["a", "z"])]
    {
        let world = World::new(&["m"]);
        let mut txn = writing(&world, keys);
        let deadline = CommitDeadline::new(txn.read_ts().next_millisecond());
        txn.require(Condition::Before(deadline.clone()));
        let pushed = txn.read_ts().saturating_add(Duration::from_secs(5));
        let mut push = true;
        world.hook(move |_| match std::mem::take(&mut push) {
            true if moves => {
                deadline.extend(pushed.next());
                deadline.extend(Timestamp::ZERO);
                Fate::Refused(ErrorKind::RetryAt, pushed.raw())
            }
            true => Fate::Refused(ErrorKind::RetryAt, pushed.raw()),
            false => Fate::Normal,
        });
        let expected = if moves { Ok(pushed) } else { Err(TxnError::DeadlineExceeded) };
        assert_eq!(txn.commit().await, expected, "{keys:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn large_commits_are_divided_and_too_large_ones_refused() {
    let world = World::new(&[]);
    let (batch_bytes, one_phase_bytes, max_buffer_bytes) = (8, 8, 16);
    let config = Config { batch_bytes, one_phase_bytes, max_buffer_bytes, ..Config::default() };
    let mut txn = world.db_with(config).begin(TxnOptions::default());
    for key in ["a", "b", "c"] {
        txn.put(b(key), b("123")).expect("small");
    }
    assert_eq!(txn.put(b("d"), b("12345")), Err(TxnError::TooLarge));
    txn.commit().await.expect("in pieces");
    let batches: Vec<usize> = {
        let state = world.state.lock().expect("no panic");
        state.log.iter().map(|(_, batch)| batch.requests.len()).collect()
    };
    assert_eq!(batches, [2, 1, 1]);
}

/// The batches together take longer than the operation timeout.
#[tokio::test(start_paused = true)]
async fn a_large_commit_has_time_for_each_of_its_batches() {
    let cluster = txn_testing::LocalCluster::new();
    let config = Config { batch_requests: 2, one_phase_writes: 10, ..Config::default() };
    let db = Db::new(cluster.env.clone(), cluster.clone(), config);
    let mut txn = db.begin(TxnOptions::default());
    let key = |n: u8| Bytes::from(vec![b'k', n]);
    for n in 0..200 {
        txn.put(key(n), b("v")).expect("small");
    }
    cluster.set_apply_delay(Duration::from_secs(2));
    let began = cluster.env.clock.monotonic();
    txn.commit().await.expect("each batch is quick enough");
    assert!(cluster.env.clock.monotonic() - began > Duration::from_secs(20));
    cluster.set_apply_delay(Duration::ZERO);
    let mut txn = db.begin(TxnOptions::default());
    let rows = txn.scan(b("k"), b("l"), 1_000).await.expect("fine");
    assert_eq!(rows.len(), 200);
}

/// A stalled commit fails when its first batches time out, however many remain.
#[tokio::test(start_paused = true)]
async fn a_large_commit_stops_at_the_first_batch_that_fails() {
    let world = World::new(&[]);
    let config = Config { batch_requests: 1, one_phase_writes: 10, ..Config::default() };
    let limit = config.op_timeout;
    let mut txn = world.db_with(config).begin(TxnOptions::default());
    for n in 0..100u8 {
        txn.put(Bytes::from(vec![b'k', n]), b("v")).expect("small");
    }
    world.hook(|_| Fate::Silent);
    let began = world.env.clock.monotonic();
    assert_eq!(txn.commit().await, Err(TxnError::Unavailable));
    assert!(world.env.clock.monotonic() - began <= limit);
    let puts = world.take_log().into_iter().filter(|word| word.starts_with("put")).count();
    assert!(puts < 20, "{puts} of 100 were sent");
}

/// The record of a large transaction has spans over its keys, and no answer carries either.
#[tokio::test(start_paused = true)]
async fn a_large_transaction_has_a_small_record() {
    let world = World::new(&[]);
    let config = Config { one_phase_writes: 10, max_record_bytes: 100, ..Config::default() };
    let mut txn = world.db_with(config).begin(TxnOptions::default());
    for n in 0..200u8 {
        txn.put(Bytes::from(vec![b'k', n]), b("v")).expect("small");
    }
    txn.commit().await.expect("fine");
    let state = world.state.lock().expect("no panic");
    let end =
        state.log.iter().find_map(|(_, batch)| match batch.requests.last()?.kind.as_ref()? {
            RequestKind::EndTxn(end) => Some(end.clone()),
            _ => None,
        });
    let end = end.expect("two phases");
    assert!(end.keys.is_empty() && !end.spans.is_empty());
    let bytes: usize = end.spans.iter().map(|span| span.start.len() + span.end.len()).sum();
    assert!(bytes <= 100);
    for n in 0..200u8 {
        let key = [b'k', n];
        let covers = |span: &txn::api::Span| span.start[..] <= key[..] && key[..] < span.end[..];
        assert!(end.spans.iter().any(covers));
    }
}
