//! Tests of fast-path point reads from a local leaseholder (`server::direct`).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use txn::Mutant;
use txn::api::{Draw, Drawn, Restock};
use txn::db::{Access, Db, Flush, Isolation, TxnHandle, TxnOptions, Unlocked, stock};
use txn_testing::LocalCluster;

use super::end_to_end::{bytes, db, number};

const KEY: Bytes = Bytes::from_static(b"a");

fn beside(cluster: &Arc<LocalCluster>) -> Db {
    db(cluster).beside(cluster.server().local_server())
}

async fn read(txn: &mut TxnHandle) -> i64 {
    number(txn.get(KEY).await.expect("read"))
}

async fn write(txn: &mut TxnHandle, value: i64) {
    txn.put(KEY, bytes(value)).expect("there is room");
}

#[tokio::test(start_paused = true)]
async fn fast_read_sends_a_request_only_on_conflict() {
    let cluster = LocalCluster::new();
    let gateway = beside(&cluster);
    let begin = || gateway.begin(TxnOptions::default());
    let mut first = begin();
    write(&mut first, 1).await;
    first.commit().await.expect("committed");
    let sent = cluster.sent().len();
    assert_eq!(read(&mut begin()).await, 1);
    assert_eq!(cluster.sent().len(), sent);
    // Acknowledged, and not applied yet: its latches are held.
    cluster.answer_first();
    cluster.set_apply_delay(Duration::from_millis(50));
    let mut second = begin();
    write(&mut second, 2).await;
    second.commit().await.expect("committed");
    let sent = cluster.sent().len();
    assert_eq!(read(&mut begin()).await, 2);
    assert_eq!(cluster.sent().len(), sent + 1);
    // Own writes are seen.
    let mut third = begin();
    write(&mut third, 3).await;
    assert_eq!(read(&mut third).await, 3);
}

#[tokio::test(start_paused = true)]
async fn later_writer_commits_above_a_fast_read() {
    let cluster = LocalCluster::new();
    let gateway = beside(&cluster);
    // The writer began first, and would commit at that time.
    let mut writer = gateway.begin(TxnOptions::default());
    tokio::time::sleep(Duration::from_millis(10)).await;
    let mut reader = gateway.begin(TxnOptions::default());
    assert_eq!(read(&mut reader).await, 0);
    write(&mut writer, 1).await;
    let committed = writer.commit().await.expect("committed");
    assert!(committed > reader.read_ts());
    assert_eq!(read(&mut reader).await, 0);
    reader.commit().await.expect("nothing that it has read has changed as of its time");
}

#[tokio::test(start_paused = true)]
async fn uncontended_read_for_update_takes_no_lock() {
    let cluster = LocalCluster::new();
    let gateway = beside(&cluster);
    let begin = || gateway.begin(TxnOptions::default());
    // The first regular request loads the range's replicated locks.
    assert_eq!(begin().get_unlocked(&KEY, Unlocked::Read), Ok(None));
    assert_eq!(read(&mut begin()).await, 0);
    let mut first = begin();
    assert_eq!(first.get_unlocked(&KEY, Unlocked::Read), Ok(Some(None)));
    let mut second = begin();
    assert_eq!(second.get_unlocked(&KEY, Unlocked::Read), Ok(Some(None)));
    write(&mut first, 1).await;
    first.commit().await.expect("the first to commit");
    write(&mut second, 2).await;
    let lost = second.commit().await.expect_err("it has not seen the first's");
    assert!(lost.is_retry());
    let mut holder = begin();
    holder.read(KEY, Access::FOR_UPDATE).await.expect("locked");
    assert_eq!(begin().get_unlocked(&KEY, Unlocked::Read), Ok(None), "somebody has it");
    assert_eq!(
        holder.get_unlocked(&KEY, Unlocked::Read),
        Ok(None),
        "with its own lock there is a way already"
    );
}

/// Reads must confirm that the transaction is live (TXN-READ-3).
#[tokio::test(start_paused = true)]
async fn possibly_aborted_transaction_distrusts_fast_reads() {
    let cluster = LocalCluster::new();
    let gateway = beside(&cluster);
    let mut lost = gateway.begin(TxnOptions::default());
    write(&mut lost, 1).await;
    lost.flush(Flush::Complete).await.expect("laid");
    // It has no record yet, so the next leaseholder treats it as aborted and removes its intent.
    cluster.change_lease(&KEY);
    let mut other = gateway.begin(TxnOptions::default());
    other.read(KEY, Access::FOR_UPDATE).await.expect("locked");
    other.commit().await.expect("committed");
    assert!(lost.get(KEY).await.expect_err("it has been given up").is_retry());
}

#[tokio::test(start_paused = true)]
async fn fast_lock_blocks_other_writers_and_loses_no_update() {
    let cluster = LocalCluster::new();
    let gateway = beside(&cluster);
    let begin = || gateway.begin(TxnOptions::default());
    assert_eq!(read(&mut begin()).await, 0);
    let (mut stale, mut waiter, mut holder) = (begin(), begin(), begin());
    let sent = cluster.sent().len();
    assert_eq!(holder.read(KEY, Access::FOR_UPDATE).await, Ok(None));
    assert_eq!(cluster.sent().len(), sent);
    let commit = async {
        tokio::time::sleep(Duration::from_millis(10)).await;
        write(&mut holder, 1).await;
        holder.commit().await.expect("committed");
    };
    let (seen, ()) = futures::future::join(waiter.read(KEY, Access::FOR_UPDATE), commit).await;
    assert_eq!(number(seen.expect("locked")), 1);
    waiter.commit().await.expect("committed");
    // The key is free, but its version is above the read timestamp.
    assert_eq!(number(stale.read(KEY, Access::FOR_UPDATE).await.expect("locked")), 1);
    stale.commit().await.expect("committed");
    assert_eq!(cluster.server().locked_keys(), 0);
}

#[tokio::test(start_paused = true)]
async fn fast_read_of_several_keys_protects_each_of_them() {
    let keys = ["c", "a", "b", "c"].map(Bytes::from);
    for written in &keys {
        let cluster = LocalCluster::new();
        let gateway = beside(&cluster);
        let begin = || gateway.begin(TxnOptions::default());
        // The first regular request loads the range's replicated locks.
        read(&mut begin()).await;
        let mut writer = begin();
        tokio::time::sleep(Duration::from_millis(10)).await;
        let (mut reader, sent) = (begin(), cluster.sent().len());
        assert_eq!(reader.read_many(&keys, Access::Plain).await, Ok(vec![None; 4]));
        assert_eq!(cluster.sent().len(), sent);

        // The write is acknowledged before it is applied, so the next read must wait for its latch.
        cluster.answer_first();
        cluster.set_apply_delay(Duration::from_millis(50));
        writer.put(written.clone(), bytes(1)).expect("there is room");
        assert!(writer.commit().await.expect("committed") > reader.read_ts());
        let expected: Vec<_> = keys.iter().map(|key| (key == written).then(|| bytes(1))).collect();
        assert_eq!(begin().read_many(&keys, Access::Plain).await, Ok(expected.clone()));
        let sent = cluster.sent().len();
        assert_eq!(begin().read_many(&keys, Access::Plain).await, Ok(expected));
        assert_eq!(cluster.sent().len(), sent);
        assert!(reader.catch_up().await.expect_err("a key that it read has changed").is_retry());
    }
}

#[tokio::test(start_paused = true)]
async fn fast_read_of_several_ranges_sends_a_request_only_to_one_with_a_writer() {
    let keys = ["z", "a", "n", "b", "p", "y"].map(Bytes::from);
    for isolation in [Isolation::Serializable, Isolation::Snapshot, Isolation::ReadCommitted] {
        let cluster = LocalCluster::with_splits(&["m", "x"]);
        let gateway = beside(&cluster);
        let begin = || gateway.begin(TxnOptions { isolation, ..TxnOptions::default() });
        let mut expected = Vec::new();
        for (key, value) in keys.iter().zip(1..) {
            let mut writer = begin();
            writer.put(key.clone(), bytes(value)).expect("there is room");
            writer.commit().await.expect("committed");
            expected.push(Some(bytes(value)));
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
        let (mut reader, sent) = (begin(), cluster.sent().len());
        assert_eq!(reader.read_many(&keys, Access::Plain).await, Ok(expected.clone()));
        assert_eq!(cluster.sent().len(), sent);

        // The write in the middle range is acknowledged before it is applied.
        cluster.answer_first();
        cluster.set_apply_delay(Duration::from_millis(50));
        let mut writer = begin();
        writer.put(keys[4].clone(), bytes(9)).expect("there is room");
        writer.commit().await.expect("committed");
        expected[4] = Some(bytes(9));
        let sent = cluster.sent().len();
        assert_eq!(begin().read_many(&keys, Access::Plain).await, Ok(expected));
        assert_eq!(cluster.sent().len(), sent + 1);
        assert!(reader.catch_up().await.expect_err("a key that it read has changed").is_retry());
    }
}

#[tokio::test(start_paused = true)]
async fn fast_read_of_ranges_without_intents_agrees_with_requests_at_every_timestamp() {
    let keys = ["z", "a", "n", "b", "p", "y", "c"].map(Bytes::from);
    let cluster = LocalCluster::with_splits(&["m", "x"]);
    let (local, remote) = (beside(&cluster), db(&cluster));
    let mut readers = Vec::new();
    // The last key is never written, and every fourth write is a deletion.
    for (key, value) in keys[..6].iter().cycle().zip(1..20) {
        let mut writer = local.begin(TxnOptions::default());
        let written = match value % 4 {
            0 => writer.delete(key.clone()),
            _ => writer.put(key.clone(), bytes(value)),
        };
        written.expect("there is room");
        writer.commit().await.expect("committed");
        tokio::time::sleep(Duration::from_millis(10)).await;
        let expected = remote.begin(TxnOptions::default()).read_many(&keys, Access::Plain).await;
        readers.push((local.begin(TxnOptions::default()), expected.expect("read")));
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    // The first pass makes the server find out that the ranges have no intents.
    for _ in 0..2 {
        for (reader, expected) in &mut readers {
            let sent = cluster.sent().len();
            assert_eq!(reader.read_many(&keys, Access::Plain).await.as_ref(), Ok(&*expected));
            assert_eq!(cluster.sent().len(), sent);
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_draw_passes_only_the_commit_of_its_stock() {
    for mutant in [None, Some(Mutant::DrawPassesProposal)] {
        let cluster = mutant.map_or_else(LocalCluster::new, LocalCluster::with_mutant);
        let gateway = beside(&cluster);
        let begin = || gateway.begin(TxnOptions::default());
        cluster.answer_first();
        cluster.set_apply_delay(Duration::from_millis(50));
        cluster.release_early();
        // Both commits are acknowledged before they are applied. The second voids the stock.
        for (value, stock, waits) in [(10, 5, false), (20, 0, mutant.is_none())] {
            let mut txn = begin();
            write(&mut txn, value).await;
            if stock > 0 {
                stock::restock_at_commit(
                    &mut txn,
                    Restock { key: KEY, count: stock, ..Restock::default() },
                );
            }
            txn.commit().await.expect("committed");
            let sent = cluster.sent().len();
            let drawn = stock::draw(&mut begin(), Draw { key: KEY, count: 1, label: None }).await;
            assert_eq!(drawn, Ok(Some(Drawn { value: bytes(value), stock })));
            assert_eq!(cluster.sent().len() > sent, waits, "{mutant:?} at {value}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn draws_go_on_during_a_refill_that_inherits_the_rest() {
    // Each case has the values of a draw during the second commit, and of one after it.
    for (inherits, expected) in [(true, [5, 6]), (false, [10, 11])] {
        let cluster = LocalCluster::new();
        let gateway = beside(&cluster);
        cluster.set_apply_delay(Duration::from_millis(50));
        let fill = async |last: i64, count: u64| {
            let mut txn = gateway.begin(TxnOptions::default());
            write(&mut txn, last).await;
            stock::restock_at_commit(&mut txn, Restock { key: KEY, count, label: 0, inherits });
            txn.commit().await.expect("committed");
        };
        let next = async || {
            cluster.env.clock.sleep(Duration::from_millis(1)).await;
            let (mut txn, sent) = (gateway.begin(TxnOptions::default()), cluster.sent().len());
            let drawn = stock::draw(&mut txn, Draw { key: KEY, count: 1, label: None }).await;
            let Drawn { value, stock } = drawn.expect("served").expect("a value");
            (number(Some(value)) - stock.cast_signed(), cluster.sent().len() == sent)
        };
        fill(10, 5).await;
        let ((), during) = futures::future::join(fill(20, 10), next()).await;
        assert_eq!([during, next().await], [(expected[0], inherits), (expected[1], true)]);
    }
}
