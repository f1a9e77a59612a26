//! Tests of the scans that a local leaseholder answers without a batch
//! (`server::direct`).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use txn::db::{Access, Db, TxnHandle, TxnOptions};
use txn::mvcc::Order;
use txn_testing::LocalCluster;

use super::end_to_end::{bytes, db};

async fn commit(gateway: &Db, keys: &[&'static str]) {
    let mut txn = gateway.begin(TxnOptions::default());
    keys.iter().for_each(|key| txn.put(Bytes::from(*key), bytes(1)).expect("there is room"));
    txn.commit().await.expect("committed");
}

async fn scan(txn: &mut TxnHandle, order: Order, limit: usize) -> String {
    let rows =
        txn.read_span(("a".into(), "z".into()), order, limit, Access::Plain).await.expect("read");
    rows.iter().map(|(key, _)| String::from_utf8_lossy(key).into_owned()).collect()
}

/// Two ranges with the keys b, d, p and r.
async fn gateway() -> (Arc<LocalCluster>, Db) {
    let cluster = LocalCluster::with_splits(&["m"]);
    let gateway = db(&cluster).beside(cluster.server().local_server());
    commit(&gateway, &["b", "d"]).await;
    commit(&gateway, &["p", "r"]).await;
    tokio::time::sleep(Duration::from_millis(10)).await;
    (cluster, gateway)
}

#[tokio::test(start_paused = true)]
async fn a_short_scan_crosses_ranges_and_sees_own_writes_without_a_request() {
    let (cluster, gateway) = gateway().await;
    let (mut txn, sent) = (gateway.begin(TxnOptions::default()), cluster.sent().len());
    assert_eq!(scan(&mut txn, Order::Ascending, 3).await, "bdp");
    txn.put("q".into(), bytes(1)).expect("there is room");
    txn.delete("d".into()).expect("there is room");
    assert_eq!(scan(&mut txn, Order::Descending, 9).await, "rqpb");
    let pages = txn.scan_spans(&["n".into().."z".into(), "a".into().."e".into()], 9).await;
    let pages: Vec<_> = pages.expect("read").into_iter().map(|it| (it.0.len(), it.1)).collect();
    assert_eq!(pages, [(3, None), (1, None)]);
    assert_eq!(cluster.sent().len(), sent);
}

#[tokio::test(start_paused = true)]
async fn a_short_scan_protects_exactly_the_part_that_it_has_read() {
    for (order, key, is_covered) in [
        (Order::Ascending, "c", true),
        (Order::Ascending, "e", false),
        (Order::Descending, "q", true),
        (Order::Descending, "o", false),
    ] {
        let (_cluster, gateway) = gateway().await;
        let mut writer = gateway.begin(TxnOptions::default());
        tokio::time::sleep(Duration::from_millis(10)).await;
        let mut reader = gateway.begin(TxnOptions::default());
        assert_eq!(scan(&mut reader, order, 2).await.len(), 2);
        writer.put(key.into(), bytes(1)).expect("there is room");
        assert_eq!(
            writer.commit().await.expect("committed") > reader.read_ts(),
            is_covered,
            "{key}"
        );
        assert_eq!(reader.catch_up().await.is_err(), is_covered, "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_scan_waits_only_for_a_write_that_it_reaches() {
    let (cluster, gateway) = gateway().await;
    // The write is acknowledged before it is applied, so it still holds its latch.
    cluster.answer_first();
    cluster.set_apply_delay(Duration::from_millis(50));
    commit(&gateway, &["e"]).await;
    let (mut txn, sent) = (gateway.begin(TxnOptions::default()), cluster.sent().len());
    assert_eq!(scan(&mut txn, Order::Ascending, 2).await, "bd");
    assert_eq!(cluster.sent().len(), sent);
    assert_eq!(scan(&mut txn, Order::Ascending, 4).await, "bdep");
}
