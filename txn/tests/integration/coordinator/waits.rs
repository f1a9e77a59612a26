//! Tests of lock waits, deadlocks and lock release.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use txn::db::{Access, Config, Db, StatementOptions, Txn, TxnError, TxnOptions};
use txn_testing::LocalCluster;

use super::end_to_end::{bytes, db, get, number};

fn b(text: &'static str) -> Bytes {
    text.into()
}

/// Begins a transaction without a lock timeout.
fn begin(db: &Db) -> Txn {
    let mut txn = db.begin(TxnOptions::default());
    txn.configure(StatementOptions { lock_timeout: None, ..txn.options() });
    txn
}

async fn pause(millis: u64) {
    tokio::time::sleep(Duration::from_millis(millis)).await;
}

async fn holding(db: &Db, keys: &[&'static str]) -> Txn {
    let mut txn = begin(db);
    for key in keys {
        txn.read(b(key), Access::FOR_UPDATE).await.expect("free");
    }
    txn
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_waited_for_as_long_as_it_is_held() {
    let cluster = LocalCluster::with_splits(&["m"]);
    let db = db(&cluster);
    let holder = holding(&db, &["a", "b", "c", "z"]).await;
    let (one, two, three) = (db.clone(), db.clone(), db.clone());
    let mut waiters = vec![
        tokio::spawn(async move { begin(&one).read(b("a"), Access::FOR_UPDATE).await.map(drop) }),
        // Commits of writes without locks: in one phase, and as intents.
        tokio::spawn(async move {
            let mut txn = begin(&two);
            txn.put(b("b"), bytes(1))?;
            txn.commit().await.map(drop)
        }),
        tokio::spawn(async move {
            let mut txn = begin(&three);
            for key in ["c", "d", "z"] {
                txn.put(b(key), bytes(1))?;
            }
            txn.commit().await.map(drop)
        }),
    ];
    pause(300_000).await;
    assert!(waiters.iter().all(|waiter| !waiter.is_finished()));
    drop(holder);
    let released = Instant::now();
    for waiter in waiters.drain(..) {
        waiter.await.expect("no panic").expect("waited");
    }
    assert!(released.elapsed() < Duration::from_millis(10), "{:?}", released.elapsed());
    assert_eq!((get(&db, "b").await, get(&db, "c").await, get(&db, "z").await), (1, 1, 1));
}

/// Each transaction increments three of ten keys in random order, so conflicts are frequent.
#[tokio::test(start_paused = true)]
async fn deadlocks_do_not_stop_the_others() {
    let cluster = LocalCluster::pair("k5");
    cluster.set_apply_delay(Duration::from_millis(1));
    let config = Config { max_restarts: 1_000, ..Config::default() };
    let db = Db::new(cluster.env.clone(), cluster.clone(), config);
    let began = Instant::now();
    let clients: Vec<_> = (0..8u64)
        .map(|client| {
            let (db, rng) = (db.clone(), Arc::new(txn_testing::TestRng::new(client)));
            tokio::spawn(async move {
                for _ in 0..50 {
                    let keys: Vec<u64> = (0..3).map(|_| kv::env::Rng::below(&*rng, 10)).collect();
                    let done = db.run(TxnOptions::default(), |txn| {
                        let keys = keys.clone();
                        Box::pin(async move {
                            for key in keys {
                                let key = Bytes::from(format!("k{key}"));
                                let value =
                                    number(txn.read(key.clone(), Access::FOR_UPDATE).await?);
                                pause(1).await;
                                txn.put(key, bytes(value + 1))?;
                            }
                            Ok::<_, TxnError>(())
                        })
                    });
                    done.await.expect("gets through");
                }
            })
        })
        .collect();
    for client in clients {
        client.await.expect("no panic");
    }
    let mut sum = 0;
    for key in ["k0", "k1", "k2", "k3", "k4", "k5", "k6", "k7", "k8", "k9"] {
        sum += get(&db, key).await;
    }
    assert_eq!(sum, 8 * 50 * 3);
    let rate = 400.0 / began.elapsed().as_secs_f64();
    assert!(rate > 50.0, "{rate} a second");
}

/// FOR UPDATE stays exclusive despite long waits and duplicate requests.
#[tokio::test(start_paused = true)]
async fn a_lock_is_exclusive_until_it_is_given_back() {
    for twice in [false, true] {
        let cluster = LocalCluster::pair("k1");
        if twice {
            cluster.deliver_twice();
        }
        cluster.set_apply_delay(Duration::from_millis(2));
        let db = db(&cluster);
        let inside = Arc::new(std::sync::Mutex::new(std::collections::BTreeSet::new()));
        let clients: Vec<_> = (0..8u64)
            .map(|client| {
                let (db, inside) = (db.clone(), inside.clone());
                let rng = txn_testing::TestRng::new(client);
                tokio::spawn(async move {
                    let below = |bound| kv::env::Rng::below(&rng, bound);
                    for _ in 0..25 {
                        let key = Bytes::from(format!("k{}", below(3)));
                        let mut txn = begin(&db);
                        let savepoint = txn.savepoint().expect("few");
                        if let Err(error) = txn.read(key.clone(), Access::FOR_UPDATE).await {
                            assert!(error.is_retry(), "{error}");
                            continue;
                        }
                        assert!(inside.lock().unwrap().insert(key.clone()), "not alone");
                        pause(below(500)).await;
                        let again = txn.read(key.clone(), Access::FOR_UPDATE).await;
                        inside.lock().unwrap().remove(&key);
                        match below(4) {
                            0 => drop(txn),
                            1 => txn.rollback(),
                            2 => {
                                txn.rollback_to(savepoint).expect("live");
                                pause(below(50)).await;
                                txn.commit().await.expect("nothing is written");
                            }
                            _ => {
                                txn.put(key, bytes(1)).expect("small");
                                txn.commit().await.expect("it is locked");
                            }
                        }
                        again.expect("it is locked");
                    }
                })
            })
            .collect();
        for client in clients {
            client.await.expect("no panic");
        }
    }
}

/// The first transaction gives up a lock, and then waits for one that had waited for that lock.
#[tokio::test(start_paused = true)]
async fn a_wait_that_has_ended_closes_no_cycle() {
    for (own, contended, is_queued) in
        [("b", "z", false), ("y", "c", false), ("b", "c", true), ("b", "z", true)]
    {
        for is_older in [false, true] {
            let cluster = LocalCluster::pair("m");
            let db = db(&cluster);
            let mut pair = [begin(&db), begin(&db)];
            pair.rotate_left(usize::from(is_older));
            let [mut first, mut second] = pair;
            first.read(b("a"), Access::FOR_UPDATE).await.expect("free");
            second.read(b(own), Access::FOR_UPDATE).await.expect("free");
            let savepoint = first.savepoint().expect("few");
            first.read(b(contended), Access::FOR_UPDATE).await.expect("free");
            // This one gets the lock next, so the second stays in the queue.
            let ahead = is_queued.then(|| {
                let db = db.clone();
                tokio::spawn(async move {
                    let _txn = holding(&db, &[contended]).await;
                    pause(500).await;
                })
            });
            pause(1).await;
            let second = tokio::spawn(async move {
                second.read(b(contended), Access::FOR_UPDATE).await?;
                pause(500).await;
                second.commit().await
            });
            pause(200).await;
            first.rollback_to(savepoint).expect("live");
            pause(1).await;
            let case = format!("{own} {contended} {is_queued} {is_older}");
            first.read(b(own), Access::FOR_UPDATE).await.expect(&case);
            second.await.expect("no panic").expect(&case);
            if let Some(ahead) = ahead {
                ahead.await.expect("no panic");
            }
        }
    }
}
