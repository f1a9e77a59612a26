//! Deletions of whole spans: isolation under concurrency.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::env::Rng;
use kv::keys::Space;
use txn::db::{Access, Db, Txn, TxnError, TxnOptions, bulk};
use txn_testing::{LocalCluster, TestRng};

fn b(text: &'static str) -> Bytes {
    text.into()
}

/// A committed transaction's reads and writes.
struct Done {
    at: Timestamp,
    read: Vec<Bytes>,
    writes: bool,
    /// Keys written, applied after `deleted`.
    set: Vec<Bytes>,
    deleted: Vec<(Bytes, Bytes)>,
}

fn key(n: u64) -> Bytes {
    Bytes::from(vec![b'c' + n as u8])
}

async fn step(txn: &mut Txn, rng: &TestRng) -> Result<Done, TxnError> {
    let (a, c) = (rng.below(10), rng.below(10));
    let (start, end) = (key(a.min(c)), key(a.max(c) + 1));
    let what = rng.below(6);
    let mut done = Done {
        at: Timestamp::ZERO,
        read: Vec::new(),
        writes: what > 0,
        set: vec![],
        deleted: vec![],
    };
    let everything = (key(0), key(12));
    if rng.below(4) > 0 || what == 0 {
        let (from, to) = everything;
        done.read = txn.scan(from, to, 99).await?.into_iter().map(|row| row.key).collect();
        tokio::time::sleep(Duration::from_millis(rng.below(4))).await;
    } else {
        // Nothing was read.
        done.read.push(b("?"));
    }
    match what {
        0 => {}
        1..4 => {
            for key in [start, key(c)] {
                if what == 3 {
                    txn.read(key.clone(), Access::FOR_UPDATE).await?;
                }
                txn.put(key.clone(), b("v"))?;
                done.set.push(key);
            }
        }
        4 => {
            txn.delete(start.clone())?;
            done.deleted.push((start.clone(), kv::keys::successor(&start)));
        }
        _ => {
            bulk::delete_spans(txn, [(start.clone(), end.clone())])?;
            done.deleted.push((start, end));
        }
    }
    done.at = txn.commit().await?;
    Ok(done)
}

/// Clients scan, write, delete keys and delete spans while ranges split. Replaying the transactions
/// in commit order must reproduce their reads.
#[tokio::test(start_paused = true)]
async fn transactions_read_the_results_of_earlier_commits() {
    let mut erased = 0;
    for seed in 0..60 {
        let cluster = LocalCluster::new();
        let db = Db::new(cluster.env.clone(), cluster.clone(), txn::db::Config::default());
        let all = Arc::new(Mutex::new(Vec::new()));
        let mut clients = Vec::new();
        for client in 0..4 {
            let (db, all, cluster) = (db.clone(), all.clone(), cluster.clone());
            clients.push(tokio::spawn(async move {
                let rng = TestRng::new(seed * 10 + client);
                for _ in 0..25 {
                    cluster.set_apply_delay(Duration::from_millis(rng.below(3)));
                    let mut txn = db.begin(TxnOptions::default());
                    match step(&mut txn, &rng).await {
                        Ok(done) => all.lock().unwrap().push(done),
                        Err(TxnError::Retry { .. } | TxnError::Deadlock { .. }) => {}
                        Err(error) => panic!("{error}"),
                    }
                    tokio::time::sleep(Duration::from_millis(rng.below(3))).await;
                }
            }));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
        cluster.split("f");
        tokio::time::sleep(Duration::from_millis(20)).await;
        cluster.split("i");
        for client in clients {
            client.await.expect("no client fails");
        }
        erased += cluster.count(Space::Erased);
        let mut all = std::mem::take(&mut *all.lock().unwrap());
        all.sort_by_key(|done| (done.at, !done.writes));
        let mut state: BTreeMap<Bytes, ()> = BTreeMap::new();
        for done in all {
            if done.read != [b("?")] {
                let expected: Vec<_> = state.keys().cloned().collect();
                assert_eq!(done.read, expected, "seed {seed}, at {:?}", done.at);
            }
            for (start, end) in done.deleted {
                state.retain(|key, ()| *key < start || end <= *key);
            }
            state.extend(done.set.into_iter().map(|key| (key, ())));
        }
    }
    assert!(erased > 300, "{erased} deletions of spans");
}

/// Deletions of one span queue at two of its keys, which are then released together. If a queue
/// position counted only at its own key, each deletion would keep moving behind the others.
#[tokio::test(start_paused = true)]
async fn span_deletions_queued_at_different_keys_all_commit() {
    for queued in [[1, 1], [1, 2], [2, 1], [2, 2], [3, 3]] {
        let cluster = LocalCluster::new();
        let db = Db::new(cluster.env.clone(), cluster.clone(), txn::db::Config::default());
        let (mut holder, mut deletions) = (db.begin(TxnOptions::default()), Vec::new());
        // A deletion queues at the lowest locked key, so the higher one is locked first.
        for (key, count) in ["d", "c"].into_iter().zip(queued) {
            holder.read(b(key), Access::FOR_UPDATE).await.unwrap();
            for _ in 0..count {
                let mut txn = db.begin(TxnOptions::default());
                bulk::delete_spans(&mut txn, [(b("b"), b("z"))]).unwrap();
                deletions.push(tokio::spawn(async move { txn.commit().await }));
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(cluster.count(Space::Erased), 0, "they wait for the holder");
        holder.rollback();
        for deletion in deletions {
            assert_eq!(deletion.await.unwrap().map(drop), Ok(()), "{queued:?}");
        }
    }
}
