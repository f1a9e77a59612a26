//! The sizes of spans, compared with scans.

#![expect(clippy::disallowed_methods, reason = "plays the outside world, on tokio's paused clock")]

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::env::Rng;
use txn::db::{Config, Db, Flush, TxnOptions, bytes_in};
use txn::ingest::{Existing, IngestOptions};
use txn_testing::{LocalCluster, ProposalFault, TestRng};

fn open(splits: &[&str]) -> (Arc<LocalCluster>, Db) {
    let cluster = LocalCluster::with_splits(splits);
    let db = Db::new(cluster.env.clone(), cluster.clone(), Config::default());
    (cluster, db)
}

fn key(table: u8, row: u64) -> Bytes {
    format!("{}{row:05}", char::from(table)).into()
}

fn tables(first: u8, last: u8) -> Range<Bytes> {
    vec![first].into()..vec![last + 1].into()
}

async fn sizes(db: &Db, spans: &[Range<Bytes>]) -> Vec<u64> {
    bytes_in(&mut db.begin(TxnOptions::default()), spans).await.unwrap()
}

async fn scanned(db: &Db, span: &Range<Bytes>) -> u64 {
    let mut txn = db.begin(TxnOptions::default());
    let rows = txn.scan(span.start.clone(), span.end.clone(), 100_000).await.unwrap();
    rows.iter().map(|row| (row.key.len() + row.value.len()) as u64).sum()
}

async fn fill(db: &Db, table: u8, rows: Range<u64>) {
    let mut txn = db.begin(TxnOptions::default());
    rows.into_iter().for_each(|row| txn.put(key(table, row), "1234".into()).unwrap());
    txn.commit().await.unwrap();
}

/// Lets the intents of finished transactions be resolved.
async fn settle() {
    tokio::time::sleep(Duration::from_secs(1)).await;
}

#[tokio::test(start_paused = true)]
async fn only_the_first_request_reads_rows() {
    let (cluster, db) = open(&[]);
    let spans = [tables(b'c', b'c'), tables(b'b', b'b'), tables(b'd', b'd')];
    fill(&db, b'b', 0..5_000).await;
    settle().await;
    assert_eq!(sizes(&db, &spans).await, [0, 50_000, 0]);
    fill(&db, b'b', 4_000..6_000).await;
    let mut ingester = db.ingester(IngestOptions { existing: Existing::Reject });
    (0..3_000).try_for_each(|row| ingester.push(&key(b'c', row), b"12")).unwrap();
    ingester.finish().await.unwrap();
    settle().await;
    cluster.take_work();
    assert_eq!(sizes(&db, &spans).await, [24_000, 60_000, 0]);
    let work = cluster.take_work();
    assert_eq!((work.scanned, work.lookups), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn uncommitted_writes_count_and_make_no_request_wait() {
    let (_cluster, db) = open(&[]);
    let spans = [tables(b'b', b'b')];
    assert_eq!(sizes(&db, &spans).await, [0]);
    let mut txn = db.begin(TxnOptions::default());
    txn.put(key(b'b', 1), "1234".into()).unwrap();
    txn.flush(Flush::Begin).await.unwrap();
    txn.put(key(b'b', 2), "1234".into()).unwrap();
    settle().await;
    assert_eq!(sizes(&db, &spans).await, [10]);
    assert_eq!(bytes_in(&mut txn, &spans).await.unwrap(), [20]);
    txn.rollback();
    settle().await;
    assert_eq!(sizes(&db, &spans).await, [0]);
}

#[tokio::test(start_paused = true)]
async fn sizes_equal_scans_after_any_writes_faults_and_splits() {
    let ((cluster, db), rng) = (open(&["c00010"]), TestRng::new(7));
    let any_table = || b'b' + rng.below(3) as u8;
    for round in 0..400 {
        match rng.below(24) {
            0 => cluster.change_lease(&[any_table()]),
            1 => drop(db.clear_span(tables(b'b', any_table())).await),
            2 => cluster.next_proposal(ProposalFault::UnknownApplied),
            3 => cluster.next_proposal(ProposalFault::Rejected),
            4..=7 => {
                // It fails if a key has a value, and replaces deleted versions otherwise.
                let mut ingester = db.ingester(IngestOptions { existing: Existing::Reject });
                ingester.push(&key(any_table(), rng.below(20)), b"loaded").unwrap();
                let _ = ingester.finish().await;
            }
            _ => {
                let mut txn = db.begin(TxnOptions::default());
                for _ in 0..=rng.below(3) {
                    let key = key(any_table(), rng.below(20));
                    match rng.below(40) {
                        len @ 0..30 => txn.put(key, vec![7; len as usize].into()).unwrap(),
                        _ => txn.delete(key).unwrap(),
                    }
                }
                let _ = txn.commit().await;
            }
        }
        if round == 200 {
            cluster.split("d00005");
        }
        let table = any_table();
        let span = if rng.below(8) == 0 { tables(b'b', b'c') } else { tables(table, table) };
        let expected = scanned(&db, &span).await;
        settle().await;
        assert_eq!(sizes(&db, &[span]).await, [expected], "round {round}");
    }
}
