//! DROP and TRUNCATE of large tables delete by span.

use kv::keys::Space;
use txn::db::{Config, Db, TxnOptions};
use txn_testing::LocalCluster;

use super::{Session, engine, ok, pause, session, two_sessions};

const CREATE: &str = "create table t (a int primary key, b int unique); \
    insert into t select i, i from generate_series(1, 600) i";
const COUNT: &str = "select count(*) from t";

/// Only a node that holds leases sweeps, so this uses a table after the pause.
async fn sweep_after(session: &mut Session, seconds: u64) {
    pause(1_000 * seconds).await;
    ok(session, "create table if not exists other (a int)").await;
    ok(session, "begin; select * from other").await;
    pause(12_000).await;
    ok(session, "commit").await;
}

#[tokio::test(start_paused = true)]
async fn truncate_by_span_is_transactional() {
    let cluster = LocalCluster::new();
    let mut session = session(&engine(&cluster));
    ok(&mut session, CREATE).await;
    ok(&mut session, "set ingest_threshold = 100").await;
    ok(&mut session, "begin; truncate t; rollback").await;
    ok(&mut session, "begin; savepoint s; truncate t; rollback to s; commit").await;
    pause(20_000).await;
    assert_eq!(ok(&mut session, COUNT).await[0], "600");
    assert_eq!(cluster.count(Space::Erased), 0);
    ok(&mut session, "begin; insert into t values (0, 0); truncate t").await;
    ok(&mut session, "insert into t values (1, 2); commit").await;
    pause(5_000).await;
    assert_eq!(ok(&mut session, "select a from t where b < 9").await, ["1", "SELECT 1"]);
    assert_eq!(ok(&mut session, &format!("{COUNT} as of system time '-15s'")).await[0], "600");
    assert_eq!(cluster.count(Space::Erased), 2);
    assert!(cluster.count(Space::History) < 600);
}

#[tokio::test(start_paused = true)]
async fn truncate_does_not_wait_for_a_reader() {
    let (mut writer, mut reader) = two_sessions();
    ok(&mut writer, CREATE).await;
    ok(&mut reader, &format!("begin; {COUNT}")).await;
    ok(&mut writer, "set ingest_threshold = 100").await;
    ok(&mut writer, "truncate t").await;
    assert_eq!(ok(&mut reader, COUNT).await[0], "600");
    assert_eq!(ok(&mut writer, COUNT).await[0], "0");
}

#[tokio::test(start_paused = true)]
async fn a_dropped_table_keeps_its_gc_age_until_that_has_passed() {
    let cluster = LocalCluster::new();
    let mut session = session(&engine(&cluster));
    let db = Db::new(cluster.env.clone(), cluster.clone(), Config::default());
    let zones = async || {
        let all = vec![0].into()..vec![0xff].into();
        txn::zone_config::list(&mut db.begin(TxnOptions::default()), all).await.unwrap().len()
    };
    ok(&mut session, CREATE).await;
    ok(&mut session, "alter table t configure zone using gc.ttlseconds = 60").await;
    ok(&mut session, "drop table t").await;
    sweep_after(&mut session, 180).await;
    assert_eq!((cluster.count(Space::Erased), zones().await), (1, 1));
    sweep_after(&mut session, 400).await;
    assert_eq!((cluster.count(Space::Erased), zones().await), (1, 0));
}
