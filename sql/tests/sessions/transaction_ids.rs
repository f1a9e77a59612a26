//! Transaction IDs and `pg_xact_status`.

use std::collections::BTreeSet;

use sql::session::{FaultSequences, Session};
use txn::Env;
use txn::db::{Config, Db, TxnOptions};
use txn_testing::{LocalCluster, ProposalFault};

use super::{
    engine, first, new_session, ok, pause, run, session, session_in, sessions_on_two_nodes, state,
    two_sessions,
};

const ID: &str = "select pg_current_xact_id()";
const HOUR: u64 = 3_600_000;

async fn status(session: &mut Session, id: &str) -> String {
    first(session, &format!("select coalesce(pg_xact_status('{id}'), 'unknown')")).await
}

/// Begins a block that has its ID and has inserted it.
async fn begin_insert(session: &mut Session, level: &str) -> String {
    ok(session, &format!("begin isolation level {level}")).await;
    first(session, "insert into t values (txid_current()) returning id").await
}

#[tokio::test(start_paused = true)]
async fn the_status_follows_the_transaction() {
    let (mut client, mut other) = two_sessions();
    let (client, other) = (&mut client, &mut other);
    ok(client, "create table t (id bigint primary key)").await;
    for (end, expected) in [
        ("commit", "committed"),
        ("rollback", "aborted"),
        ("savepoint s; delete from t; rollback to s; commit", "committed"),
    ] {
        let id = begin_insert(client, "serializable").await;
        assert_eq!([status(client, &id).await, status(other, &id).await], ["in progress"; 2]);
        ok(client, end).await;
        assert_eq!(status(other, &id).await, expected, "{end}");
        assert_eq!(first(other, &format!("select txid_status({id})")).await, expected);
    }
    let id = begin_insert(client, "serializable").await;
    state(client, "select 1 / 0").await;
    assert_eq!(status(other, &id).await, "aborted");
    ok(client, "rollback").await;
    let id = first(client, ID).await;
    assert_eq!(status(other, &id).await, "committed");
    assert_eq!(status(other, "3").await, "unknown");
    assert_eq!(
        state(other, "select txid_status(txid_current() + (1::bigint << 40))").await,
        "22023"
    );

    // An inquiry must not abort a transaction that has yet to get the ID.
    pause(10).await;
    let next = first(other, "select txid_current() + (1 << 15)").await;
    assert_eq!(status(other, &next).await, "unknown");
    assert_eq!(begin_insert(client, "serializable").await, next);
    ok(client, "commit").await;

    let engine = engine(&LocalCluster::new());
    let here = &mut session(&engine);
    ok(here, "create database elsewhere").await;
    let id = first(here, ID).await;
    let there = &mut session_in(&engine, "elsewhere").await;
    assert_eq!(state(there, &format!("select pg_xact_status('{id}')")).await, "22023");
}

#[tokio::test(start_paused = true)]
async fn ids_ascend_on_a_node_and_differ_between_nodes() {
    let (here, there) = sessions_on_two_nodes();
    let mut all = BTreeSet::new();
    let mut sessions = [(here, 0), (there, 0)];
    for round in 0..100 {
        for (session, last) in &mut sessions {
            let is_read_only = round % 10 == 9;
            ok(session, if is_read_only { "begin read only" } else { "begin" }).await;
            let id: i64 = first(session, "select txid_current()").await.parse().expect("a bigint");
            assert_eq!(first(session, ID).await, id.to_string());
            ok(session, "rollback").await;
            assert!(id > std::mem::replace(last, id));
            assert!(is_read_only || all.insert(id));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_id_is_its_transactions_start_time_however_late_it_is_asked_for() {
    // The epoch of timestamps is 2024.
    const IS_START: &str =
        "select (txid_current() >> 22) + 1704067200000 = floor(extract(epoch from now()) * 1000)";
    for delay in [10, 120_000, HOUR] {
        let (mut early, mut late) = two_sessions();
        ok(&mut late, "begin").await;
        let first_id = first(&mut early, ID).await;
        pause(delay).await;
        ok(&mut early, ID).await;
        assert_eq!(first(&mut late, IS_START).await, "t");
        let id = first(&mut late, ID).await;
        assert_eq!(status(&mut early, &id).await, "in progress");
        ok(&mut late, "rollback").await;
        assert_eq!(
            [status(&mut early, &first_id).await, status(&mut early, &id).await],
            ["committed", "aborted"]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn read_only_blocks_get_an_id_without_a_status() {
    let client = &mut new_session();
    pause(1_000).await;
    for block in ["begin read only", "begin as of system time '-1ms'"] {
        ok(client, block).await;
        let id = first(client, ID).await;
        ok(client, "commit").await;
        assert_eq!(status(client, &id).await, "unknown", "{block}");
    }
}

/// The nodes of this cluster cannot reach each other's sessions, like nodes that are cut off.
#[tokio::test(start_paused = true)]
async fn an_aborted_answer_stops_a_late_commit() {
    for (level, delay) in [
        ("serializable", 0),
        ("repeatable read", 0),
        ("read committed", 0),
        ("read committed", 26 * HOUR),
    ] {
        let (mut client, mut other) = sessions_on_two_nodes();
        ok(&mut client, "create table t (id bigint primary key)").await;
        ok(&mut client, &format!("begin isolation level {level}")).await;
        let id = first(&mut client, ID).await;
        assert_eq!(status(&mut other, &id).await, "aborted");
        pause(delay).await;
        ok(&mut client, "insert into t values (1)").await;
        assert_eq!(state(&mut client, "commit").await, "40001", "{level}");
        assert_eq!(first(&mut other, "select count(*) from t").await, "0");
    }
}

#[tokio::test(start_paused = true)]
async fn the_status_resolves_injected_faults() {
    let engine = engine(&LocalCluster::new());
    let mut client =
        session(&engine).with_faults(Some(FaultSequences::default())).expect("allowed");
    let (other, mut seen) = (&mut session(&engine), BTreeSet::new());
    ok(other, "create table t (id bigint primary key)").await;
    ok(&mut client, "set inject_faults = 'retry=0.2, unknown=0.6, seed=3'").await;
    for _ in 0..30 {
        let id = begin_insert(&mut client, "read committed").await;
        let error = run(&mut client, "commit").await.err().map(|it| it.state.as_str().to_owned());
        let stored = first(other, &format!("select count(*) from t where id = {id}")).await;
        seen.insert(format!("{} {stored} {}", error.unwrap_or_default(), status(other, &id).await));
    }
    let expected = [" 1 committed", "40001 0 aborted", "40003 0 aborted", "40003 1 committed"];
    assert_eq!(Vec::from_iter(seen), expected);
}

#[tokio::test(start_paused = true)]
async fn a_gateway_finds_the_outcome_of_a_commit_that_has_an_id() {
    let cluster = LocalCluster::new();
    let client = &mut session(&engine(&cluster));
    ok(client, "create table t (id bigint primary key)").await;
    for (fate, expected) in
        [(ProposalFault::UnknownApplied, "committed"), (ProposalFault::UnknownLost, "aborted")]
    {
        let id = begin_insert(client, "serializable").await;
        cluster.next_proposal(fate);
        let error = run(client, "commit").await.err().map(|it| it.state.as_str().to_owned());
        assert_eq!(error.as_deref(), (expected == "aborted").then_some("40001"));
        assert_eq!(status(client, &id).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn only_transactions_with_an_id_store_an_outcome_and_it_expires() {
    let cluster = LocalCluster::new();
    let client = &mut session(&engine(&cluster));
    let env: &Env = &cluster.env;
    let stored = async || {
        let mut txn =
            Db::new(env.clone(), cluster.clone(), Config::default()).begin(TxnOptions::default());
        let slots = txn.scan("\x02X".into(), "\x02Y".into(), 10).await.expect("reads");
        let data = txn.scan("\x03".into(), "\x04".into(), 10).await.expect("reads");
        (slots.len(), data.len())
    };
    ok(client, "create table t (id bigint primary key)").await;
    ok(client, "insert into t values (1)").await;
    assert_eq!(stored().await, (0, 1));
    let id = first(client, "insert into t values (txid_current()) returning id").await;
    assert_eq!(stored().await, (1, 4));
    pause(23 * HOUR).await;
    assert_eq!(status(client, &id).await, "committed");
    pause(2 * HOUR).await;
    assert_eq!(status(client, &id).await, "unknown");
    // A node sweeps while it uses tables.
    for _ in 0..10 {
        ok(client, "table t").await;
        pause(1_000).await;
    }
    assert_eq!(stored().await, (0, 2));
}

const SNAPSHOT: &str = "select pg_current_snapshot()";
const OUTBOX: &str =
    "select count(*) from t where id < txid_snapshot_xmin(txid_current_snapshot())";

async fn is_visible(session: &mut Session, id: &str, snapshot: &str) -> bool {
    first(session, &format!("select pg_visible_in_snapshot('{id}', '{snapshot}')")).await == "t"
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_cannot_be_paired_with_a_position_in_the_stream() {
    let client = &mut new_session();
    for rest in ["", ", set_config('DateStyle', 'ISO, DMY', true)"] {
        let pair = format!("{SNAPSHOT}, pg_current_wal_lsn(){rest}");
        assert_eq!(state(client, &pair).await, "0A000", "{pair}");
    }
    // A monitor may read both.
    ok(client, "select pg_snapshot_xmin(pg_current_snapshot()), pg_current_wal_lsn()").await;
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_lists_the_transactions_that_it_does_not_see() {
    for level in ["serializable", "repeatable read", "read committed"] {
        let engine = engine(&LocalCluster::new());
        let [slow, quick, late, reader] = &mut [(); 4].map(|()| session(&engine));
        ok(reader, "create table t (id bigint primary key)").await;
        ok(late, "begin").await;
        pause(10).await;
        let slow_id = begin_insert(slow, level).await;
        pause(10).await;
        let quick_id = first(quick, "insert into t values (txid_current()) returning id").await;

        ok(reader, &format!("begin isolation level {level} read only")).await;
        let snapshot = first(reader, SNAPSHOT).await;
        assert!(snapshot.starts_with(&slow_id) && snapshot.ends_with(&format!(":{slow_id}")));
        assert!(is_visible(reader, &quick_id, &snapshot).await);
        assert_eq!(first(reader, OUTBOX).await, "0");
        // This one began first, and must not appear below `xmax`.
        let late_id = first(late, "insert into t values (txid_current()) returning id").await;
        assert!(!is_visible(reader, &late_id, &snapshot).await);

        ok(slow, "commit").await;
        let expected = if level == "read committed" { "2" } else { "0" };
        assert_eq!(first(reader, OUTBOX).await, expected, "{level}");
        ok(reader, "commit").await;
        ok(late, "rollback").await;
        assert_eq!(first(reader, OUTBOX).await, "2");

        // Its own ID holds back `xmin`, and is not listed.
        let own_id = begin_insert(slow, "read committed").await;
        pause(10).await;
        let own = first(slow, SNAPSHOT).await;
        assert!(own.starts_with(&format!("{own_id}:")) && own.ends_with(':'), "{own}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_earlier_snapshot_lists_what_has_committed_since() {
    let (mut writer, mut reader) = two_sessions();
    ok(&mut reader, "create table t (id bigint primary key)").await;
    let id = begin_insert(&mut writer, "serializable").await;
    pause(10).await;
    ok(&mut reader, "begin isolation level repeatable read; table t").await;
    ok(&mut writer, "commit").await;
    pause(120_000).await;
    assert!(first(&mut reader, SNAPSHOT).await.ends_with(&format!(":{id}")));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_stops_the_transactions_of_a_node_that_does_not_answer() {
    for level in ["serializable", "repeatable read", "read committed"] {
        let (mut client, mut other) = sessions_on_two_nodes();
        ok(&mut client, "create table t (id bigint primary key)").await;
        let id = begin_insert(&mut client, level).await;
        pause(10).await;
        assert_eq!(first(&mut other, OUTBOX).await, "0");
        let snapshot = first(&mut other, SNAPSHOT).await;
        assert!(is_visible(&mut other, &id, &snapshot).await);
        assert_eq!(state(&mut client, "commit").await, "40001", "{level}");
        // Nobody knows what the node had committed by then.
        ok(&mut other, "begin as of system time '-5ms'").await;
        assert_eq!(state(&mut other, SNAPSHOT).await, "72000");

        let id = begin_insert(&mut client, level).await;
        ok(&mut client, "commit").await;
        assert!(!is_visible(&mut client, &id, &snapshot).await);
    }
}

#[tokio::test(start_paused = true)]
async fn an_id_without_a_status_cannot_commit_behind_a_snapshot() {
    let mut client = new_session();
    ok(&mut client, "create table t (id bigint primary key)").await;
    ok(&mut client, "begin isolation level read committed").await;
    // The outcome of so old a transaction would have expired.
    pause(26 * HOUR).await;
    let id = first(&mut client, ID).await;
    ok(&mut client, "insert into t values (1)").await;
    pause(10).await;
    assert!(first(&mut client, SNAPSHOT).await.starts_with(&id));
    assert_eq!(state(&mut client, "commit").await, "40001");
}
