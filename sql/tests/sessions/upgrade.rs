//! Upgrades a catalog whose definitions are unbound text, and holds back newer definitions.

use std::sync::Arc;

use bytes::Bytes;
use sql::session::{SqlEngine, resume_jobs};
use txn::db::TxnOptions;
use txn::version::ClusterVersion;
use txn_testing::LocalCluster;

use super::{db, engine, first, ok, pause, session, state, unfinalized_session};

/// Loads the keys and values that release 9695701 wrote for `version-16.sql`.
async fn old_store() -> Arc<SqlEngine> {
    let bytes = |hex: &str| -> Bytes {
        let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex digits");
        (0..hex.len()).step_by(2).map(byte).collect()
    };
    let cluster = LocalCluster::new();
    let mut txn = db(&cluster).begin(TxnOptions::default());
    for line in include_str!("../../testdata/upgrade/version-16.hex").lines() {
        let (key, value) = line.split_once(' ').expect("a key and a value");
        txn.put(bytes(key), bytes(value)).expect("a small write");
    }
    txn.commit().await.expect("no conflict");
    engine(&cluster)
}

#[tokio::test(start_paused = true)]
async fn a_starting_node_binds_old_definitions() {
    let engine = old_store().await;
    resume_jobs(&engine);
    pause(120_000).await;
    let mut client = session(&engine);
    ok(&mut client, "create function score(int) returns int language sql as 'select 2'").await;
    ok(&mut client, "set timezone = 'Asia/Tokyo'; set datestyle = 'ISO, DMY'").await;
    let insert = "insert into seat default values
        returning n, at = '2024-01-01 00:00+00', day, due(), currency, seen = now()";
    assert_eq!(first(&mut client, insert).await, "1,t,2024-01-02,2024-01-02,USD,t");
    assert_eq!(first(&mut client, "select count(*), max(score) from late").await, "2,1");
    // A session in New York had left the row with n = 7 out of the partial index.
    assert_eq!(state(&mut client, "insert into seat (n) values (7)").await, "23505");
    assert_eq!(state(&mut client, "alter table seat drop constraint seat_pkey").await, "2BP01");
    assert_eq!(first(&mut client, "select label from pg_seclabel").await, "gc.ttlseconds = 77");
    // A table whose index cannot be rebuilt keeps its rows and stays usable.
    ok(&mut client, "drop index twice_once").await;
    assert_eq!(first(&mut client, "select count(*) from twice").await, "2");
}

#[tokio::test(start_paused = true)]
async fn renames_reach_definitions_that_are_not_yet_bound() {
    for change in [
        "alter type mood rename to feeling",
        "alter type mood set schema app",
        "alter type mood rename value 'sad' to 'low'",
        "alter function score rename to rank_of",
    ] {
        let mut client = session(&old_store().await);
        ok(&mut client, change).await;
        let insert = "insert into seat default values returning n, m";
        assert_eq!(first(&mut client, insert).await, "1,glad", "{change}");
        assert_eq!(first(&mut client, "select count(mood) from late").await, "2", "{change}");
    }
    let mut client = session(&old_store().await);
    assert_eq!(state(&mut client, "drop function score").await, "2BP01");
}

#[tokio::test(start_paused = true)]
async fn views_with_newly_accepted_forms_wait_for_the_upgrade() {
    let (mut root, version) = unfinalized_session(ClusterVersion(2));
    let queries = [
        "select name from pg_timezone_names()",
        "select * from coalesce(null, 1)",
        "with recursive r(n) as (select 1 union all select k from (r join (select 2 k) s on k > n)) \
         search depth first by n set o select n from r",
        "with recursive r(n) as (select 1 union all select k from (r join (select 2 k) s on k > n)) \
         cycle n set seen using way select n from r",
        "select j from (select 2 j) b full join lateral (select 1 k) c on true",
        "select '{a}'::text[] = '{a}' collate \"C\" as same",
        "select case when pg_is_in_recovery() then pg_is_wal_replay_paused() end as paused",
        "select case when pg_is_in_recovery() then pg_get_wal_replay_pause_state() end as paused",
    ];
    for query in queries {
        ok(&mut root, &format!("{query} limit 1")).await;
        assert_eq!(state(&mut root, &format!("create view v as {query}")).await, "55000");
    }
    ok(&mut root, "create view earlier as select name from pg_show_all_settings()").await;
    version.activate(ClusterVersion::NEWEST);
    for query in queries {
        ok(&mut root, &format!("create view v as {query}; drop view v")).await;
    }
}
