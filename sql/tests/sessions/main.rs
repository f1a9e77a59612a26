//! Tests the session API: the extended protocol, COPY, retries, bulk statements and schema leases
//! on two nodes.

#![allow(clippy::disallowed_methods, reason = "plays clients, on tokio's paused clock")]

mod added_objects;
mod always_installed;
mod as_of;
mod authority;
mod backup_chains;
mod backup_outages;
mod backups;
mod buckets;
mod budgets;
mod bulk;
mod calls;
mod catalog;
mod clocks;
mod cluster_settings;
mod columns;
mod commit_times;
mod copy;
mod copy_files;
mod copy_input;
mod copy_lines;
mod cursors;
mod damage;
mod database_copies;
mod deferred_checks;
mod denials;
mod distributed_copies;
mod distributed_ids;
mod distributed_jobs;
mod distributed_locks;
mod distributed_reads;
mod distributed_through;
mod divided;
mod enums;
mod explain;
mod function_prepare;
mod global_keys;
mod idle_writers;
mod indexed;
mod ingestion;
mod interrupted_commits;
mod job_history;
mod job_queue;
mod jobs;
mod large_changes;
mod large_values;
mod limits;
mod loaded_types;
mod locales;
mod lock_levels;
mod lock_matrix;
mod lock_rights;
mod locking_snapshots;
mod locks;
mod logins;
mod many_locks;
mod monitoring;
mod moved_rows;
mod newer_writes;
mod notifications;
mod object_changes;
mod object_numbers;
mod object_oids;
mod one_tenant;
mod overloads;
mod parameters;
mod parsing_timeouts;
mod partition_changes;
mod partition_jobs;
mod partition_locks;
mod passwords;
mod procedural;
mod programs;
mod publications;
mod pushdown;
mod rebuilds;
mod recomputation;
mod renames;
mod replaced_rows;
mod replication;
mod reported_version;
mod restored_objects;
mod roles;
mod row_addresses;
mod schedules;
mod schema;
mod scripts;
mod sequences;
mod shares;
mod snapshots;
mod space;
mod sql_json;
mod statistics;
mod support;
mod survival_goals;
mod table_ranges;
mod templates;
mod temporary;
mod tenant_placement;
mod transaction_ids;
mod transcript;
mod transitions;
mod unblocked;
mod undo;
mod unqueued;
mod upgrade;
mod user_schema;
mod wait_cycles;
mod waits;
mod work;

use std::sync::Arc;
use std::time::Duration;

use sql::error::SqlError;
use sql::session::{Session, SqlEngine, Step, TxnStatus, Value};
use sql::types::SqlType;
use txn_testing::LocalCluster;

use support::*;
use transcript::Transcript;

/// The server's allocator, with which statements run faster. Some tests count its calls.
#[global_allocator]
static ALLOCATOR: allocator::counting::Counting = allocator::counting::Counting;

#[tokio::test(start_paused = true)]
async fn a_portal_returns_its_rows_in_batches() {
    let mut session = new_session();
    ok(&mut session, "create table t (a int primary key, b text)").await;
    ok(&mut session, "insert into t select g, 'x' || g from generate_series(1, 5) g").await;
    session.parse("s", "select a, b from t where a >= $1 order by a", &[]).await.unwrap();
    let described = session.describe_statement("s").unwrap();
    assert_eq!(described.parameters, [SqlType::Int4]);
    assert_eq!(described.columns.unwrap().len(), 2);
    session.bind("p", "s", &[text("2")]).await.unwrap();
    let mut output = Transcript::default();
    assert_eq!(session.execute("p", 3, false, &mut output).await.unwrap(), Step::Done);
    assert_eq!(output.lines, ["2,x2", "3,x3", "4,x4", "suspended"]);
    let mut output = Transcript::default();
    session.execute("p", 3, false, &mut output).await.unwrap();
    assert_eq!(output.lines, ["5,x5", "SELECT 1"]);
    session.sync().await.unwrap();
    assert_eq!(session.status(), TxnStatus::Idle);
    // The portal ended with its transaction, the statement lives on.
    assert_eq!(
        session.execute("p", 0, false, &mut output).await.unwrap_err().state.as_str(),
        "34000"
    );
    session.bind("", "s", &[Value::Binary(vec![0, 0, 0, 5].into())]).await.unwrap();
    let mut output = Transcript::default();
    session.execute("", 0, false, &mut output).await.unwrap();
    assert_eq!(output.lines, ["5,x5", "SELECT 1"]);
}

#[tokio::test(start_paused = true)]
async fn a_batch_is_one_transaction() {
    let mut session = new_session();
    ok(&mut session, "create table t (a int primary key)").await;
    session.parse("i", "insert into t values ($1)", &[]).await.unwrap();
    let mut output = Transcript::default();
    for value in ["1", "2", "2"] {
        session.bind("", "i", &[text(value)]).await.unwrap();
        if let Err(error) = session.execute("", 0, false, &mut output).await {
            assert_eq!((value, error.state.as_str()), ("2", "23505"));
        }
    }
    session.sync().await.unwrap();
    assert_eq!(ok(&mut session, "select count(*) from t").await, ["0", "SELECT 1"]);
    session.parse("", "", &[]).await.unwrap();
    session.bind("", "", &[]).await.unwrap();
    let mut output = Transcript::default();
    session.execute("", 0, false, &mut output).await.unwrap();
    assert_eq!(output.lines, ["empty"]);
}

#[tokio::test(start_paused = true)]
async fn copy_takes_and_gives_lines() {
    let mut session = new_session();
    ok(&mut session, "create table t (a int primary key, b text)").await;
    let mut output = Transcript::default();
    let step = session.simple_query("copy t from stdin; select count(*) from t", &mut output).await;
    assert!(matches!(step, Ok(Step::CopyIn { columns: 2, .. })));
    // Chunks need not end at line boundaries.
    for piece in ["1\to", "ne\n2\t", "\\N\n3\ta\\tb", "\n\\.\n"] {
        session.copy_data(piece.as_bytes()).await.unwrap();
    }
    assert_eq!(session.copy_done(&mut output).await.unwrap(), Step::Done);
    assert_eq!(output.lines, ["COPY 3", "3", "SELECT 1"]);
    assert_eq!(
        ok(&mut session, "copy (select * from t order by a) to stdout").await,
        ["1\tone", "2\t\\N", "3\ta\\tb", "COPY 3"]
    );
    assert_eq!(
        ok(&mut session, "copy t (b, a) to stdout with (format csv, header)").await,
        ["b,a", "one,1", ",2", "a\tb,3", "COPY 3"]
    );
    session.simple_query("copy t from stdin", &mut output).await.unwrap();
    let error = session.copy_data(b"4\tx\ty\n").await.unwrap_err();
    let context = error.object.and_then(|object| object.context);
    assert_eq!(
        (error.state.as_str(), context.as_deref()),
        ("22P04", Some("COPY t, line 1: \"4\tx\ty\""))
    );
    assert_eq!(ok(&mut session, "select count(*) from t").await, ["3", "SELECT 1"]);
}

/// Under write skew, one block commits and the other fails with 40001. Implicit transactions are
/// retried instead.
#[tokio::test(start_paused = true)]
async fn conflicts_are_retried_while_nobody_has_seen_anything() {
    let engine = engine(&LocalCluster::new());
    let (mut one, mut two) = (session(&engine), session(&engine));
    ok(&mut one, "create table t (a int primary key, n int)").await;
    ok(&mut one, "insert into t values (1, 0), (2, 0)").await;
    ok(&mut one, "begin").await;
    ok(&mut two, "begin").await;
    ok(&mut one, "select sum(n) from t").await;
    ok(&mut two, "select sum(n) from t").await;
    ok(&mut one, "insert into t values (3, 1)").await;
    ok(&mut two, "insert into t values (4, 1)").await;
    ok(&mut one, "commit").await;
    assert_eq!(run(&mut two, "commit").await.unwrap_err().state.as_str(), "40001");
    assert_eq!(two.status(), TxnStatus::Idle);
    // Increments of one row from many sessions all count.
    let tasks = (0..10).map(|_| {
        let mut session = session(&engine);
        async move { run(&mut session, "update t set n = n + 1 where a = 1").await }
    });
    for result in futures::future::join_all(tasks).await {
        result.unwrap();
    }
    assert_eq!(ok(&mut one, "select n from t where a = 1").await, ["10", "SELECT 1"]);
}

/// A single-statement pipeline, as drivers send for autocommit, is retried with its commit.
#[tokio::test(start_paused = true)]
async fn the_commit_of_a_batch_is_retried_with_its_last_statement() {
    let engine = engine(&LocalCluster::new());
    let mut one = session(&engine);
    ok(&mut one, "create table t (a int primary key)").await;
    ok(&mut one, "insert into t values (0)").await;
    let tasks = (0..5).map(|_| {
        let mut session = session(&engine);
        async move {
            let text = "insert into t select max(a) + 1 from t returning a";
            session.parse("", text, &[]).await?;
            session.bind("", "", &[]).await?;
            let mut output = Transcript::default();
            session.execute("", 0, true, &mut output).await?;
            session.sync().await?;
            Ok::<_, SqlError>(output.lines)
        }
    });
    let mut rows = Vec::new();
    for result in futures::future::join_all(tasks).await {
        let lines = result.unwrap();
        // Output from failed attempts was discarded.
        assert_eq!((lines.len(), lines[1].as_str()), (2, "INSERT 0 1"));
        rows.push(lines[0].clone());
    }
    rows.sort();
    assert_eq!(rows, ["1", "2", "3", "4", "5"]);
}

/// A prepared statement is replanned when any object that it names changes.
#[tokio::test(start_paused = true)]
async fn a_prepared_statement_is_planned_anew_when_what_it_names_has_changed() {
    async fn execute(session: &mut Session, name: &str) -> Result<Vec<String>, SqlError> {
        let mut output = Transcript::default();
        session.bind("", name, &[]).await?;
        session.execute("", 0, false, &mut output).await?;
        session.sync().await?;
        Ok(output.lines)
    }
    let (mut one, mut two) = two_sessions();
    ok(&mut one, "create table t (a int primary key, n int default 1)").await;
    ok(&mut one, "insert into t values (1, 10)").await;
    one.parse("s", "select n from t where a = 1", &[]).await.unwrap();
    for _ in 0..3 {
        assert_eq!(execute(&mut one, "s").await.unwrap(), ["10", "SELECT 1"]);
    }
    // A rolled-back change's version number is reused by another session's change.
    ok(&mut two, "alter table t add column m int").await;
    assert_eq!(execute(&mut one, "s").await.unwrap(), ["10", "SELECT 1"]);
    ok(&mut one, "begin").await;
    ok(&mut one, "alter table t add column k int").await;
    assert_eq!(execute(&mut one, "s").await.unwrap(), ["10", "SELECT 1"]);
    ok(&mut one, "rollback").await;
    ok(&mut two, "alter table t drop column n").await;
    assert_eq!(execute(&mut one, "s").await.unwrap_err().state.as_str(), "42703");
    ok(&mut two, "alter table t add column n text default 'x'").await;
    assert_eq!(execute(&mut one, "s").await.unwrap_err().state.as_str(), "0A000");
    // Names resolve with the current search path.
    ok(&mut one, "set search_path to information_schema").await;
    one.parse("p", "select count(*) > 0 from schemata", &[]).await.unwrap();
    assert_eq!(execute(&mut one, "p").await.unwrap(), ["t", "SELECT 1"]);
    ok(&mut one, "set search_path to public").await;
    assert_eq!(execute(&mut one, "p").await.unwrap_err().state.as_str(), "42P01");
}

/// A point read in the steady state is one request: its table's descriptor is leased.
#[tokio::test(start_paused = true)]
async fn a_leased_descriptor_is_not_read() {
    let cluster = LocalCluster::new();
    let engine = engine(&cluster);
    let mut session = session(&engine);
    ok(&mut session, "create table t (a int primary key, n int)").await;
    ok(&mut session, "insert into t values (1, 10)").await;
    ok(&mut session, "select n from t where a = 1").await;
    pause(10).await;
    let before = cluster.sent().len();
    assert_eq!(ok(&mut session, "select n from t where a = 1").await, ["10", "SELECT 1"]);
    assert_eq!(cluster.sent().len() - before, 1);
}

/// A block can outlive its initial leases if its tables do not change.
#[tokio::test(start_paused = true)]
async fn a_block_may_stay_open_for_longer_than_a_lease() {
    let mut session = new_session();
    ok(&mut session, "create table t (a int primary key)").await;
    ok(&mut session, "select * from t").await;
    pause(10).await;
    ok(&mut session, "begin; insert into t values (1)").await;
    pause(60_000).await;
    ok(&mut session, "commit").await;
    assert_eq!(ok(&mut session, "select * from t").await, ["1", "SELECT 1"]);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_statement_fails_its_block() {
    let (mut one, mut two) = two_sessions();
    ok(&mut one, "create table t (a int primary key, n int)").await;
    ok(&mut one, "insert into t values (1, 0)").await;
    ok(&mut one, "begin").await;
    ok(&mut one, "update t set n = 1 where a = 1").await;
    ok(&mut two, "begin").await;
    {
        let waits = run(&mut two, "update t set n = 2 where a = 1");
        let timeout = tokio::time::timeout(Duration::from_millis(100), waits).await;
        assert!(timeout.is_err(), "it waits for the other's lock");
    }
    assert_eq!(two.cancelled().state.as_str(), "57014");
    assert_eq!(two.status(), TxnStatus::Failed);
    ok(&mut two, "rollback").await;
    ok(&mut one, "commit").await;
    ok(&mut two, "set statement_timeout = '50ms'").await;
    ok(&mut one, "begin; update t set n = 3 where a = 1").await;
    let error = run(&mut two, "update t set n = 2 where a = 1").await.unwrap_err();
    assert_eq!(error.state.as_str(), "57014");
    assert_eq!(two.status(), TxnStatus::Idle);
}

/// A COMMIT cancelled before it is sent does not commit. Like any failed COMMIT, it ends the block.
#[tokio::test(start_paused = true)]
async fn a_cancelled_commit_ends_its_block() {
    let cluster = LocalCluster::new();
    let engine = engine(&cluster);
    let mut session = session(&engine);
    ok(&mut session, "create table t (a int primary key)").await;
    ok(&mut session, "select * from t").await;
    pause(10).await;
    ok(&mut session, "begin; insert into t values (1)").await;
    // Stall writes until the lease expires, so the commit must renew it first.
    cluster.set_apply_delay(Duration::from_secs(20));
    pause(60_000).await;
    {
        let commit = run(&mut session, "commit");
        assert!(tokio::time::timeout(Duration::from_millis(100), commit).await.is_err());
    }
    assert_eq!(session.cancelled().state.as_str(), "57014");
    assert_eq!(session.status(), TxnStatus::Idle);
    cluster.set_apply_delay(Duration::ZERO);
    pause(60_000).await;
    assert_eq!(ok(&mut session, "select * from t").await, ["SELECT 0"]);
}

#[tokio::test(start_paused = true)]
async fn a_session_knows_the_number_of_its_connection() {
    let mut session = new_session().with_connection_id(7);
    assert_eq!(ok(&mut session, "select pg_backend_pid()").await, ["7", "SELECT 1"]);
}
