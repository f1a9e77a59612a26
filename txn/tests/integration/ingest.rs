//! Loads and span removal on one node, with injected retries, splits and late deliveries.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::api::Ranges;
use kv::clock::Timestamp;
use kv::engine::Engine;
use kv::keys::Space;
use kv::range::descriptor::RangeDescriptor;
use kv::range::size::SizeScan;
use txn::db::{Config, Db, TxnError, TxnOptions, bulk};
use txn::ingest::{Existing, IngestError, IngestOptions, Ingested, RunSource};
use txn_testing::{LocalCluster, ProposalFault};

fn open(splits: &[&str]) -> (Arc<LocalCluster>, Db) {
    let cluster = LocalCluster::with_splits(splits);
    let db = Db::new(cluster.env.clone(), cluster.clone(), Config::default());
    (cluster, db)
}

fn everything() -> std::ops::Range<Bytes> {
    "a".into().."z".into()
}

/// Ingests each letter as a key.
async fn load(
    db: &Db,
    keys: &str,
    value: &[u8],
    existing: Existing,
) -> Result<Ingested, IngestError> {
    let mut ingester = db.ingester(IngestOptions { existing });
    keys.bytes().try_for_each(|key| ingester.push(&[key], value))?;
    ingester.finish().await
}

/// Like [`load`], for one part of a divided load.
async fn load_part(
    db: &Db,
    (load, part): (u64, &'static str),
    keys: &str,
    existing: Existing,
) -> Result<Ingested, IngestError> {
    let mut ingester = db.ingester(IngestOptions { existing });
    ingester.set_source(RunSource { load, part: part.into() });
    keys.bytes().try_for_each(|key| ingester.push(&[key], b"v"))?;
    ingester.finish().await
}

async fn keys_at(db: &Db, as_of: Option<Timestamp>) -> String {
    let mut txn = db.begin(TxnOptions { as_of, ..TxnOptions::default() });
    let rows = txn.scan(everything().start, everything().end, 99).await.unwrap();
    rows.iter().map(|row| char::from(row.key[0])).collect()
}

fn assert_exact_size(cluster: &LocalCluster) {
    let (start, end) = (everything().start, everything().end);
    let range = RangeDescriptor { start, end, ..RangeDescriptor::default() };
    let mut scan = SizeScan::new(cluster.engine.snapshot(), &range, 1 << 20);
    while scan.slice(100).unwrap() {}
    assert_eq!(cluster.held()[0].size, scan.size());
}

#[tokio::test(start_paused = true)]
async fn retries_are_recognised_but_equal_pairs_of_other_runs_are_duplicates() {
    let (cluster, db) = open(&["c"]);
    cluster.next_proposal(ProposalFault::UnknownApplied);
    cluster.deliver_twice();
    assert_eq!(load(&db, "acebd", b"v", Existing::Reject).await.unwrap().count, 5);
    let duplicate = Err(IngestError::Duplicate { key: "e".into() });
    assert_eq!(load(&db, "ef", b"v", Existing::Reject).await, duplicate);
    assert_eq!(load(&db, "ef", b"other", Existing::AcceptEqual).await, duplicate);
    assert_eq!(keys_at(&db, None).await, "abcde");
    assert_eq!(load(&db, "ef", b"v", Existing::AcceptEqual).await.unwrap().count, 2);
    assert_eq!((cluster.count(Space::Data), cluster.count(Space::History)), (6, 0));
    assert_exact_size(&cluster);
}

#[tokio::test(start_paused = true)]
async fn a_sparse_run_finds_its_duplicate_and_the_failure_is_final() {
    let (_cluster, db) = open(&[]);
    load(&db, "bcdefghijklmnopqrst", b"v", Existing::Reject).await.unwrap();
    let mut ingester = db.ingester(IngestOptions::default());
    ingester.push(b"a", b"v").unwrap();
    ingester.push(b"t", b"v").unwrap();
    let duplicate = Err(IngestError::Duplicate { key: "t".into() });
    assert_eq!(ingester.flush().await, duplicate);
    assert_eq!(ingester.finish().await, duplicate);
}

#[tokio::test(start_paused = true)]
async fn a_run_waits_for_intents_and_stays_above_reads() {
    let (cluster, db) = open(&[]);
    let mut writer = db.begin(TxnOptions::default());
    bulk::write_through(&mut writer, [(Bytes::from("z"), Some(Bytes::new()))]).await.unwrap();
    let read_meanwhile = async {
        cluster.env.clock.sleep(Duration::from_secs(1)).await;
        let read_ts = cluster.env.clock.now();
        assert_eq!(keys_at(&db, Some(read_ts)).await, "");
        writer.rollback();
        read_ts
    };
    let (loaded, read_ts) = tokio::join!(load(&db, "az", b"v", Existing::Reject), read_meanwhile);
    assert_eq!(keys_at(&db, Some(read_ts)).await, "");
    assert_eq!(keys_at(&db, Some(loaded.unwrap().max_ts)).await, "a");
}

#[tokio::test(start_paused = true)]
async fn a_late_run_does_not_undo_a_deletion_even_after_collection() {
    let (cluster, db) = open(&[]);
    load(&db, "ab", b"v", Existing::Reject).await.unwrap();
    let late = cluster.sent().pop().unwrap();
    let cleared = db.clear_span(everything()).await.unwrap();
    let mut checked = db.ingester(IngestOptions::default());
    checked.set_source_ts(cleared);
    checked.push(b"a", b"v").unwrap();
    assert!(matches!(checked.finish().await, Err(IngestError::Txn(TxnError::Retry { .. }))));
    assert!(cluster.try_send(b"a", late.clone()).await.unwrap().error.is_some());
    cluster.keep_since(cleared);
    cluster.server().collect_erased(&cluster.range_of(b"a")).await.unwrap();
    assert!(cluster.try_send(b"a", late).await.unwrap().error.is_some());
    assert_eq!((cluster.count(Space::Data), cluster.count(Space::Erased)), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn reloading_keeps_the_history_and_collection_keeps_the_new_keys() {
    let (cluster, db) = open(&[]);
    // Three such values do not fit into one command when they move to the history.
    let first = load(&db, "abcde", &vec![7; 6 << 20], Existing::Reject).await.unwrap();
    let cleared = db.clear_span(everything()).await.unwrap();
    load(&db, "bcd", b"v", Existing::Reject).await.unwrap();
    assert_eq!(keys_at(&db, Some(first.max_ts)).await, "abcde");
    assert_exact_size(&cluster);
    cluster.keep_since(cleared);
    cluster.server().collect_erased(&cluster.range_of(b"a")).await.unwrap();
    assert_eq!(keys_at(&db, None).await, "bcd");
    assert_eq!([Space::Data, Space::History, Space::Erased].map(|it| cluster.count(it)), [3, 0, 0]);
    assert_exact_size(&cluster);
}

#[tokio::test(start_paused = true)]
async fn one_command_removes_a_cleared_span_with_its_history() {
    let (cluster, db) = open(&[]);
    let mut cleared = Timestamp::ZERO;
    for _ in 0..2 {
        let mut ingester = db.ingester(IngestOptions::default());
        (0..2_000).for_each(|n| ingester.push(format!("k{n:04}").as_bytes(), b"v").unwrap());
        ingester.finish().await.unwrap();
        cleared = db.clear_span(everything()).await.unwrap();
    }
    cluster.keep_since(cleared);
    let before = cluster.held()[0].applied_index;
    cluster.server().collect_erased(&cluster.range_of(b"a")).await.unwrap();
    assert_eq!((cluster.held()[0].applied_index, cluster.held()[0].size.total()), (before + 1, 0));
    assert_exact_size(&cluster);
}

#[tokio::test(start_paused = true)]
async fn overlapping_parts_are_written_once_despite_retries_and_repeats() {
    let (cluster, db) = open(&[]);
    load_part(&db, (1, "p"), "cfi", Existing::AcceptEqual).await.unwrap();
    cluster.next_proposal(ProposalFault::UnknownApplied);
    cluster.deliver_twice();
    let complete = load_part(&db, (1, "q"), "bdgk", Existing::AcceptEqual).await.unwrap().max_ts;
    // A repeat may cut its runs elsewhere, and a later division may give a key to another part.
    for (source, keys) in [((1, "p"), "f"), ((1, "q"), "dg"), ((2, "r"), "cd"), ((1, "p"), "ci")] {
        load_part(&db, source, keys, Existing::AcceptEqual).await.unwrap();
    }
    assert_eq!(keys_at(&db, Some(complete)).await, "bcdfgik");
    assert_exact_size(&cluster);
}

/// The parts break their promise here, which shows whether the leaseholder compared the keys.
#[tokio::test(start_paused = true)]
async fn a_part_is_compared_only_if_its_span_may_hold_foreign_keys() {
    let (_cluster, db) = open(&[]);
    let duplicate = |key: &'static str| Err(IngestError::Duplicate { key: key.into() });
    load(&db, "x", b"v", Existing::Reject).await.unwrap();
    load_part(&db, (1, "p"), "cf", Existing::Reject).await.unwrap();
    load_part(&db, (1, "q"), "bcg", Existing::Reject).await.unwrap();
    assert_eq!(load_part(&db, (1, "r"), "dx", Existing::Reject).await, duplicate("x"));
    load_part(&db, (1, "p"), "mp", Existing::Reject).await.unwrap();
    load(&db, "n", b"v", Existing::Reject).await.unwrap();
    assert_eq!(load_part(&db, (1, "q"), "no", Existing::Reject).await, duplicate("n"));
}

#[tokio::test(start_paused = true)]
async fn a_run_is_cut_at_every_range_boundary() {
    let (_cluster, db) = open(&["c", "d", "e", "f", "m", "t"]);
    assert_eq!(load(&db, "abcgmu", b"v", Existing::Reject).await.unwrap().count, 6);
    // This run has fewer keys than it crosses boundaries.
    assert_eq!(load(&db, "dy", b"v", Existing::Reject).await.unwrap().count, 2);
    assert_eq!(keys_at(&db, None).await, "abcdgmuy");
}

#[tokio::test(start_paused = true)]
async fn an_aligned_load_ends_its_runs_at_range_boundaries() {
    let (_cluster, db) = open(&["c", "d", "m", "x"]);
    let mut ingester = db.ingester(IngestOptions::default());
    ingester.align(Bytes::from("a")..Bytes::from("x")).await;
    for (key, ends_run) in [("a", false), ("b", false), ("e", true), ("f", false), ("m", true)] {
        ingester.push(key.as_bytes(), b"v").unwrap();
        assert_eq!(ingester.is_full(), ends_run, "{key}");
        ingester.send().await.unwrap();
    }
    assert_eq!(ingester.finish().await.unwrap().count, 5);
    assert_eq!(keys_at(&db, None).await, "abefm");
}
