//! A build by ingestion keeps its progress, whatever happens to its runner and however far it lags.

use std::sync::Arc;
use std::time::Duration;

use sql::catalog::descriptor::database::DatabaseId;
use sql::row::{DATA_PREFIX, prefix_span};
use sql::session::{Session, resume_jobs};
use sql_records::jobs::{self, Checkpoint};
use txn::db::TxnOptions;
use txn_testing::LocalCluster;

use super::jobs::{begin, comes_to, on_mortal_node, youngest};
use super::{db, engine, first, ok, pause, session};

/// The rows take five pages. The first is slow enough to end a piece of the scan, and the first attempt
/// at row 2,500 does not end.
const TABLE: &str = "alter database defaultdb set ingest_threshold = 40;
    create table t (a int primary key, b int unique, pad text);
    insert into t select g, g, repeat('x', 1000) from generate_series(1, 4000) g;
    create sequence early; create sequence late;
    create function slow(b int) returns bigint immutable language plpgsql as $$ begin
        if b = 10 then perform nextval('early'), pg_sleep(11); end if;
        if b = 2500 and nextval('late') = 1 then perform pg_sleep(9999); end if;
        return b % 5000;
    end $$";
const CHANGE: &str = "set ingest_threshold = 40; set autocommit_before_ddl = on;
    alter table t alter b type bigint using slow(b)";

async fn checkpoint(cluster: &Arc<LocalCluster>) -> Option<Checkpoint> {
    let job = jobs::active(&db(cluster)).await.expect("reads").pop()?;
    job.progress.checkpoint.map(|checkpoint| *checkpoint)
}

/// Returns whether `t` has the indexes that a checkpoint lists.
async fn has_published(cluster: &Arc<LocalCluster>, checkpoint: &Checkpoint) -> bool {
    let mut txn = db(cluster).begin(TxnOptions::default());
    let all = sql_catalog_store::store::descriptors_of(&mut txn, DatabaseId::FIRST).await;
    let table = all.expect("reads").into_iter().find(|it| it.name == "t").expect("a table");
    checkpoint.staged.iter().all(|id| table.indexes().iter().any(|index| index.id.0 == *id))
}

async fn keys(cluster: &Arc<LocalCluster>) -> usize {
    let span = prefix_span(&[DATA_PREFIX]);
    let mut txn = db(cluster).begin(TxnOptions::default());
    txn.scan(span.start, span.end, 99_999).await.expect("reads").len()
}

/// Starts [`CHANGE`] after `more`, and kills its node in the second piece of the scan.
async fn interrupted(cluster: &Arc<LocalCluster>, one: &mut Session, more: &str) -> Checkpoint {
    ok(one, &format!("{TABLE}; {more}")).await;
    let runner = on_mortal_node(cluster, CHANGE);
    pause(20_000).await;
    runner.crash();
    let checkpoint = checkpoint(cluster).await.expect("a checkpoint");
    assert!((10..2_500).contains(&checkpoint.totals.rows), "{checkpoint:?}");
    checkpoint
}

#[tokio::test(start_paused = true)]
async fn another_runner_continues_a_scan_after_a_long_pause() {
    let cluster = LocalCluster::new();
    let there = engine(&cluster);
    resume_jobs(&there);
    let mut one = session(&there);
    let stopped = interrupted(&cluster, &mut one, "").await;
    let (id, ..) = youngest(&mut one).await;
    ok(&mut one, &format!("pause job {id}")).await;
    let writes = "update t set b = -b where a in (5, 3000); delete from t where a in (6, 3001)";
    ok(&mut one, writes).await;
    pause(300_000).await;
    ok(&mut one, &format!("resume job {id}")).await;
    comes_to(&mut one, "succeeded").await;
    assert!(has_published(&cluster, &stopped).await);
    assert_eq!(first(&mut one, "select last_value from early").await, "1");
    assert_eq!(youngest(&mut one).await.2, 4_000);
    let expected = format!("3998,{}", 2_000 * 4_001 - 2 * 3_005 - 3_007);
    assert_eq!(first(&mut one, "select count(*), sum(b) from t where pad > ''").await, expected);
    ok(&mut one, "set enable_seqscan = off").await;
    assert_eq!(first(&mut one, "select count(*), sum(b) from t where b > -9999").await, expected);
}

#[tokio::test(start_paused = true)]
async fn a_key_that_repeats_in_two_pieces_is_reported_and_leaves_nothing() {
    let cluster = LocalCluster::new();
    let there = engine(&cluster);
    resume_jobs(&there);
    let mut one = session(&there);
    interrupted(&cluster, &mut one, "update t set b = 5007 where a = 3500").await;
    comes_to(&mut one, "failed").await;
    let shown = first(&mut one, "show jobs").await;
    assert!(shown.contains("could not create unique index \"t_b_key\""), "{shown}");
    pause(90_000).await;
    // The two sequences have a key each.
    assert_eq!(keys(&cluster).await, 2 * 4_000 + 2);
}

#[tokio::test(start_paused = true)]
async fn a_canceled_job_leaves_no_entries_of_a_dead_runner() {
    let cluster = LocalCluster::new();
    let there = engine(&cluster);
    resume_jobs(&there);
    let mut one = session(&there);
    interrupted(&cluster, &mut one, "").await;
    assert!(keys(&cluster).await > 2 * 4_000 + 100);
    let (id, ..) = youngest(&mut one).await;
    ok(&mut one, &format!("cancel job {id}")).await;
    comes_to(&mut one, "canceled").await;
    pause(90_000).await;
    assert_eq!(keys(&cluster).await, 2 * 4_000 + 2);
}

/// One commit has 40 MB of keys, and moves each unique value to the row at the other end.
#[tokio::test(start_paused = true)]
async fn a_round_of_any_size_keeps_the_build() {
    let cluster = LocalCluster::new();
    let there = engine(&cluster);
    let mut one = session(&there);
    ok(&mut one, "create table t (a text primary key, b int); set ingest_threshold = 40").await;
    let rows =
        "select lpad(g::text, 4, '0') || repeat('x', 7000), g from generate_series(1, 6000) g";
    ok(&mut one, &format!("insert into t {rows}")).await;
    cluster.set_apply_delay(Duration::from_millis(100));
    let change = "set ingest_threshold = 40; set autocommit_before_ddl = on;
        create unique index by_job on t (b)";
    let built = begin(&there, change);
    while checkpoint(&cluster).await.is_none() {
        pause(20).await;
    }
    // This transaction's lease keeps the job from publishing.
    ok(&mut one, "begin isolation level read committed; delete from t where a = ''").await;
    cluster.set_apply_delay(Duration::ZERO);
    pause(5_000).await;
    let scanned = checkpoint(&cluster).await.expect("a checkpoint");
    assert_eq!((&scanned.unread, scanned.totals.rows), (&None, 6_000));
    // Writers maintain the original index, in which no value may repeat.
    ok(&mut one, "update t set b = -b; update t set b = 6001 + b; commit").await;
    built.await.expect("ends").expect("succeeds");
    assert!(has_published(&cluster, &scanned).await);
    ok(&mut one, "set enable_seqscan = off").await;
    let agreeing = "select count(*) from t where b > 0 and left(a, 4)::int = 6001 - b";
    assert_eq!(first(&mut one, agreeing).await, "6000");
}
