//! Reads of several spans at once, with the real server.

use std::ops::Range;

use bytes::Bytes;
use txn::db::{Config, Db, PageRead, TxnHandle, TxnOptions};
use txn_testing::LocalCluster;

fn key(n: u64) -> Bytes {
    format!("k{n:03}").into()
}

async fn fill(db: &Db, count: u64, value: Bytes) {
    for n in 0..count {
        let mut txn = db.begin(TxnOptions::default());
        txn.put(key(2 * n), value.clone()).unwrap();
        txn.commit().await.unwrap();
    }
}

/// Reads the spans to their ends, compares them with single scans, and returns the rounds needed.
async fn compare(txn: &mut TxnHandle, spans: &[Range<Bytes>], limit: usize) -> usize {
    let (mut rest, mut found, mut rounds) = (spans.to_vec(), vec![Vec::new(); spans.len()], 0);
    while rest.iter().any(|span| !span.is_empty()) {
        let pages = txn.scan_spans(&rest, limit).await.unwrap();
        for (at, (rows, unread)) in pages.into_iter().enumerate() {
            found[at].extend(rows.to_vec());
            rest[at] = unread.unwrap_or_default();
        }
        rounds += 1;
    }
    for (span, found) in spans.iter().zip(found) {
        assert!(found == txn.scan(span.start.clone(), span.end.clone(), 1_000).await.unwrap());
    }
    rounds
}

#[tokio::test(start_paused = true)]
async fn spans_cross_ranges_and_show_own_writes() {
    let cluster = LocalCluster::with_splits(&["k020", "k041"]);
    let db = Db::new(cluster.env.clone(), cluster.clone(), Config::default());
    fill(&db, 30, "old".into()).await;
    let mut txn = db.begin(TxnOptions::default());
    let spans =
        [(50, 55), (0, 60), (18, 22), (18, 22), (7, 8), (9, 3)].map(|(a, b)| key(a)..key(b));
    let before = cluster.sent().len();
    txn.scan_spans(&spans, 10).await.unwrap();
    assert_eq!(cluster.sent().len() - before, 2, "one request for each range");
    for n in 5..25 {
        if n % 3 == 0 { txn.delete(key(n)) } else { txn.put(key(n), "new".into()) }.unwrap();
    }
    for limit in [1, 2, 100] {
        compare(&mut txn, &spans, limit).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_response_leaves_spans_unread() {
    let cluster = LocalCluster::new();
    let db = Db::new(cluster.env.clone(), cluster.clone(), Config::default());
    fill(&db, 1, vec![7; 1 << 19].into()).await;
    let spans = vec![key(0)..key(1); 12];
    assert_eq!(compare(&mut db.begin(TxnOptions::default()), &spans, 10).await, 2);
}

#[tokio::test(start_paused = true)]
async fn only_writes_within_the_spans_conflict() {
    for (written, commits) in [(11, false), (5, true)] {
        let cluster = LocalCluster::new();
        let db = Db::new(cluster.env.clone(), cluster.clone(), Config::default());
        let mut reader = db.begin(TxnOptions::default());
        reader.scan_spans(&[key(0)..key(2), key(10)..key(12)], 10).await.unwrap();
        let mut writer = db.begin(TxnOptions::default());
        writer.get(key(99)).await.unwrap();
        writer.put(key(written), "x".into()).unwrap();
        writer.commit().await.unwrap();
        reader.put(key(99), "y".into()).unwrap();
        assert_eq!(reader.commit().await.is_ok(), commits);
    }
}

#[tokio::test(start_paused = true)]
async fn pages_of_either_end_show_own_writes() {
    let cluster = LocalCluster::with_splits(&["k020", "k041"]);
    let db = Db::new(cluster.env.clone(), cluster.clone(), Config::default());
    fill(&db, 30, "old".into()).await;
    let mut txn = db.begin(TxnOptions::default());
    for n in 5..25 {
        if n % 3 == 0 { txn.delete(key(n)) } else { txn.put(key(n), "new".into()) }.unwrap();
    }
    for (reverse, limit) in [(false, 2), (true, 1), (true, 2), (true, 100)] {
        let (mut rest, mut found) = (Some(key(1)..key(50)), Vec::new());
        while let Some(Range { start, end }) = rest {
            let span = PageRead::Span { start, end, reverse, limit };
            let reads = [PageRead::Key(key(6)), PageRead::Key(key(44)), span];
            let pages: Vec<_> =
                txn.read_pages(&reads).await.unwrap().into_iter().flatten().collect();
            assert_eq!((pages[0].0.len(), pages[1].0.len()), (0, 1));
            found.extend(pages[2].0.to_vec());
            rest = pages[2].1.clone();
        }
        if reverse {
            found.reverse();
        }
        assert!(found == txn.scan(key(1), key(50), 1_000).await.unwrap(), "{reverse}, {limit}");
    }
}

#[tokio::test(start_paused = true)]
async fn keys_that_are_read_concurrently_conflict() {
    for (written, commits) in [(30, false), (5, true)] {
        let cluster = LocalCluster::with_splits(&["k020"]);
        let db = Db::new(cluster.env.clone(), cluster.clone(), Config::default());
        let mut reader = db.begin(TxnOptions::default());
        reader.read_pages(&[PageRead::Key(key(1)), PageRead::Key(key(30))]).await.unwrap();
        let mut writer = db.begin(TxnOptions::default());
        writer.get(key(99)).await.unwrap();
        writer.put(key(written), "x".into()).unwrap();
        writer.commit().await.unwrap();
        reader.put(key(99), "y".into()).unwrap();
        assert_eq!(reader.commit().await.is_ok(), commits);
    }
}
