//! Coordinators and the real server together: isolation under concurrency.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::keys::Space;
use txn::db::{Access, Config, Db, TxnError, TxnHandle, TxnOptions};
use txn_testing::LocalCluster;

fn b(text: &'static str) -> Bytes {
    text.into()
}

pub(super) fn db(cluster: &Arc<LocalCluster>) -> Db {
    let config = Config { max_restarts: 1_000, ..Config::default() };
    Db::new(cluster.env.clone(), cluster.clone(), config)
}

pub(super) fn number(value: Option<Bytes>) -> i64 {
    let read = |v: Bytes| i64::from_be_bytes(v[..].try_into().expect("eight bytes"));
    value.map_or(0, read)
}

pub(super) fn bytes(number: i64) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

async fn set(db: &Db, key: Bytes, value: i64) {
    let put = db.run(TxnOptions::default(), |txn| {
        let put = txn.put(key.clone(), bytes(value));
        Box::pin(async { put })
    });
    put.await.expect("committed");
}

pub(super) async fn get(db: &Db, key: &'static str) -> i64 {
    let read = db.run(TxnOptions::default(), |txn| Box::pin(txn.get(b(key))));
    number(read.await.expect("read"))
}

async fn seconds(count: u64) {
    tokio::time::sleep(Duration::from_secs(count)).await;
}

const ACCOUNTS: u64 = 6;

fn account(n: u64) -> Bytes {
    Bytes::from(format!("acc/{n}"))
}

async fn transfer(txn: &mut TxnHandle, from: u64, to: u64, locking: bool) -> Result<(), TxnError> {
    let mut balances = [0; 2];
    for (n, balance) in [from, to].into_iter().zip(&mut balances) {
        let read = match locking {
            true => txn.read(account(n), Access::FOR_UPDATE).await?,
            false => txn.get(account(n)).await?,
        };
        *balance = number(read);
        // Let other transactions interleave.
        tokio::time::sleep(Duration::from_millis(3)).await;
    }
    txn.put(account(from), bytes(balances[0] - 1))?;
    txn.put(account(to), bytes(balances[1] + 1))
}

async fn audit(txn: &mut TxnHandle) -> Result<i64, TxnError> {
    let mut rows = txn.scan(account(0), account(3), 99).await?;
    tokio::time::sleep(Duration::from_millis(2)).await;
    rows.extend(txn.scan(account(3), b("acc0"), 99).await?);
    Ok(rows.into_iter().map(|row| number(Some(row.value))).sum())
}

/// Adds one to each key, with locks.
async fn count_up(
    txn: &mut TxnHandle,
    keys: [&'static str; 2],
    pause: Duration,
) -> Result<(), TxnError> {
    for key in keys {
        let old = number(txn.read(b(key), Access::FOR_UPDATE).await?);
        txn.put(b(key), bytes(old + 1))?;
        tokio::time::sleep(pause).await;
    }
    Ok(())
}

/// Runs transfers from four clients while a fifth audits. Returns the number of unknown outcomes.
async fn bank(cluster: &Arc<LocalCluster>, locking: bool) -> usize {
    let db = db(cluster);
    for n in 0..ACCOUNTS {
        set(&db, account(n), 100).await;
    }
    let mut clients = Vec::new();
    for client in 0..4 {
        let (db, rng) = (db.clone(), cluster.env.rng.clone());
        clients.push(tokio::spawn(async move {
            let mut unknown = 0;
            for _ in 0..25 {
                let from = rng.below(ACCOUNTS);
                let to = (from + 1 + rng.below(ACCOUNTS - 1)) % ACCOUNTS;
                let done =
                    db.run(TxnOptions::default(), |txn| Box::pin(transfer(txn, from, to, locking)));
                match done.await {
                    Ok(()) => {}
                    Err(TxnError::Ambiguous) => unknown += 1,
                    Err(error) => panic!("client {client}: {error}"),
                }
            }
            unknown
        }));
    }
    let auditor = tokio::spawn({
        let db = db.clone();
        async move {
            for _ in 0..40 {
                let sum = db.run(TxnOptions::default(), |txn| Box::pin(audit(txn)));
                assert_eq!(sum.await.expect("audited"), 100 * ACCOUNTS as i64);
                tokio::time::sleep(Duration::from_millis(7)).await;
            }
        }
    });
    let mut unknown = 0;
    for client in clients {
        unknown += client.await.expect("no panic");
    }
    auditor.await.expect("the sum never changes");
    unknown
}

#[tokio::test(start_paused = true)]
async fn money_is_neither_made_nor_lost() {
    for locking in [false, true] {
        for splits in [&[][..], &["acc/2", "acc/4"]] {
            let cluster = LocalCluster::with_splits(splits);
            cluster.set_apply_delay(Duration::from_millis(2));
            assert_eq!(bank(&cluster, locking).await, 0);
            seconds(10).await;
            assert_eq!(cluster.count(Space::Lock), 0, "no intent is left");
            assert_eq!(cluster.count(Space::RangeLocal), 0, "no record is left");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn money_survives_lost_answers_lease_changes_and_splits() {
    for locking in [false, true] {
        let cluster = LocalCluster::with_splits(&["acc/3"]);
        cluster.set_apply_delay(Duration::from_millis(2));
        let faults = tokio::spawn({
            let cluster = cluster.clone();
            async move {
                for turn in 0..20 {
                    tokio::time::sleep(Duration::from_millis(23)).await;
                    match turn % 3 {
                        0 => cluster.lose_answers(2),
                        1 => cluster.change_lease(b"acc/1"),
                        _ => cluster.change_lease(b"acc/5"),
                    }
                    if turn == 7 {
                        cluster.split("acc/1");
                    }
                }
            }
        });
        bank(&cluster, locking).await;
        faults.await.expect("no panic");
    }
}

#[tokio::test(start_paused = true)]
async fn everything_delivered_twice_happens_once() {
    let cluster = LocalCluster::with_splits(&["m"]);
    cluster.deliver_twice();
    let db = db(&cluster);
    let clients: Vec<_> = (0..4)
        .map(|_| {
            let db = db.clone();
            tokio::spawn(async move {
                for _ in 0..10 {
                    let done = db.run(TxnOptions::default(), |txn| {
                        Box::pin(count_up(txn, ["a", "z"], Duration::ZERO))
                    });
                    done.await.expect("committed");
                }
            })
        })
        .collect();
    for client in clients {
        client.await.expect("no panic");
    }
    assert_eq!((get(&db, "a").await, get(&db, "z").await), (40, 40));
}

#[tokio::test(start_paused = true)]
async fn remnants_forgotten_before_the_first_lock_or_write_abort_no_transaction() {
    let cluster = LocalCluster::with_splits(&["m"]);
    let db = db(&cluster);
    let [mut locker, mut writer] = [(); 2].map(|()| db.begin(TxnOptions::default()));
    locker.get(b("a")).await.unwrap();
    writer.get(b("a")).await.unwrap();
    for n in 0..1_200 {
        set(&db, format!("busy/{n}").into(), n).await;
    }
    cluster.take_over(b"a", cluster.prepare_transfer(b"a").await);
    locker.read(b("c"), Access::FOR_UPDATE).await.unwrap();
    locker.put(b("c"), bytes(1)).unwrap();
    locker.commit().await.unwrap();
    writer.put(b("d"), bytes(2)).unwrap();
    writer.put(b("x"), bytes(3)).unwrap();
    writer.commit().await.unwrap();
    assert_eq!([get(&db, "c").await, get(&db, "d").await, get(&db, "x").await], [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_one_phase_commit_below_its_min_ts_is_applied_once_and_keeps_its_timestamp() {
    let cluster = LocalCluster::new();
    let mut txn = db(&cluster).begin(TxnOptions::default());
    let began = txn.read_ts();
    seconds(1).await;
    txn.put(b("a"), bytes(1)).unwrap();
    cluster.deliver_twice();
    cluster.lose_answers(1);
    assert_eq!(txn.commit().await, Ok(began));
    seconds(1).await;
    assert_eq!((cluster.count(Space::Data), cluster.count(Space::History)), (1, 0));
}
