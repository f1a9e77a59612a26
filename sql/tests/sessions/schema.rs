//! Tests schema changes with concurrent local and remote sessions.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use sql::catalog::descriptor::database::DatabaseId;
use sql::catalog::descriptor::{FIRST_INDEX, IndexId, TableId};
use sql::error::SqlError;
use sql::row::{encode_key_datum, index_prefix};
use sql::session::Session;
use sql::types::{Datum, SqlType};
use tokio::time::Instant;
use txn::Env;
use txn::db::{Access, Config, Db, Flush, Txn, TxnOptions};
use txn_testing::{CrashableScope, LocalCluster};

use super::{
    code_of, configured, engine, engine_over, new_session, ok, pause, run, session,
    sessions_on_two_nodes,
};

/// Time limit for an unblocked change: schema lock polling and a few requests.
const SHORT: Duration = Duration::from_secs(2);

/// A change waits only for another node's open block, and new statements wait for the change.
/// Nothing fails, and the index is complete.
#[tokio::test(start_paused = true)]
async fn a_change_waits_for_open_blocks_and_new_statements_for_the_change() {
    let cluster = LocalCluster::new();
    // Two engines: each has its own leases, as two nodes would.
    let (here, there) = (engine(&cluster), engine(&cluster));
    let (mut one, mut two) = (session(&here), session(&there));
    ok(&mut one, "create table t (a int primary key, b int)").await;
    for session in [&mut one, &mut two] {
        ok(session, "select * from t").await;
    }
    pause(10).await;
    ok(&mut two, "begin; insert into t values (1, 1)").await;
    let (begun, committed) = (Instant::now(), Cell::new(None));
    let ((), late, ()) = futures::join!(
        async {
            ok(&mut one, "create index t_b on t (b)").await;
            assert!(committed.get().is_some(), "the block had the old version");
        },
        async {
            pause(20_000).await;
            ok(&mut session(&there), "insert into t values (2, 2)").await;
            Instant::now()
        },
        async {
            // Longer than any lease.
            pause(30_000).await;
            ok(&mut two, "insert into t values (3, 3)").await;
            ok(&mut two, "commit").await;
            committed.set(Some(Instant::now()));
        }
    );
    let committed = committed.get().unwrap();
    assert!(late >= committed, "it came after the change");
    assert!(late - committed < SHORT && begun.elapsed() < Duration::from_secs(32));
    for value in [1, 2, 3] {
        let query = format!("select a from t where b = {value}");
        for session in [&mut one, &mut two] {
            assert_eq!(ok(session, &query).await, [value.to_string(), "SELECT 1".into()]);
        }
    }
}

/// A node whose lease expired must not read newer rows with a stale descriptor
/// (SCHEMA-STORE-4).
#[tokio::test(start_paused = true)]
async fn a_reader_outlives_its_lease_only_if_the_table_is_unchanged() {
    let cluster = LocalCluster::new();
    let life = Arc::new(CrashableScope::default());
    let env = Env { tasks: life.clone(), ..cluster.env.clone() };
    let cut_off = engine_over(super::db(&cluster), &env);
    let (mut changer, mut reader) = (session(&engine(&cluster)), session(&cut_off));
    ok(&mut changer, "create table t (a int primary key, b int); create index t_b on t (b)").await;
    ok(&mut changer, "insert into t values (1, 7)").await;
    let query = "select a from t where b = 7";
    ok(&mut reader, "begin isolation level read committed").await;
    assert_eq!(ok(&mut reader, query).await, ["1", "SELECT 1"]);
    // Stop lease renewal.
    life.crash();
    pause(30_000).await;
    assert_eq!(ok(&mut reader, query).await, ["1", "SELECT 1"]);
    ok(&mut changer, "drop index t_b").await;
    ok(&mut changer, "insert into t values (2, 7)").await;
    assert_eq!(run(&mut reader, query).await.map_err(|error| code_of(error.state)), Err("40001"));
}

/// Every node holds an idle lease on the table.
#[tokio::test(start_paused = true)]
async fn a_change_of_an_idle_table_is_quick() {
    let cluster = LocalCluster::new();
    let engines = [engine(&cluster), engine(&cluster), engine(&cluster)];
    let mut one = session(&engines[0]);
    ok(&mut one, "create table t (a int primary key, b int)").await;
    ok(&mut one, "insert into t select g, g from generate_series(1, 100) g").await;
    for change in [
        "create index t_b on t (b)",
        "alter table t add column c int not null default 7",
        "drop index t_b",
        "alter table t rename to u",
        "alter table u rename to t",
        "alter table t drop column c",
    ] {
        for engine in &engines {
            run(&mut session(engine), "select * from t").await.ok();
        }
        pause(10).await;
        let begun = Instant::now();
        ok(&mut one, change).await;
        assert!(begun.elapsed() < SHORT, "{change} took {:?}", begun.elapsed());
    }
}

async fn write_until(session: &mut Session, first: u32, end: &Cell<bool>) -> Result<u32, SqlError> {
    let mut next = first;
    while !end.get() {
        run(session, &format!("insert into t (a, b) values ({next}, {next} % 7)")).await?;
        run(session, &format!("update t set b = b + 1 where a = {}", next % 100 + 1)).await?;
        next += 1;
        pause(3).await;
    }
    Ok(next - first)
}

/// Under continuous writes on every node, changes finish promptly and no statement fails.
#[tokio::test(start_paused = true)]
async fn changes_under_load_end_and_fail_nobody() {
    let cluster = LocalCluster::new();
    cluster.set_apply_delay(Duration::from_millis(2));
    let engines = [engine(&cluster), engine(&cluster), engine(&cluster)];
    let mut one = session(&engines[0]);
    ok(&mut one, "create table t (a int primary key, b int)").await;
    ok(&mut one, "insert into t select g, g from generate_series(1, 2000) g").await;
    let end = Cell::new(false);
    let mut writers: Vec<Session> = engines.iter().map(session).collect();
    let writing = writers
        .iter_mut()
        .zip(1..)
        .map(|(session, number)| write_until(session, number * 1_000_000, &end));
    let changing = async {
        pause(200).await;
        for change in [
            "create index t_b on t (b)",
            "alter table t add column c int not null default 7",
            "create unique index t_c on t (c, a)",
            "alter table t add check (c > 0)",
            "drop index t_b",
            "alter table t add d uuid default gen_random_uuid()",
            "begin; create index t_b on t (b); alter table t add e int default 5; commit",
        ] {
            let begun = Instant::now();
            ok(&mut session(&engines[0]), change).await;
            assert!(begun.elapsed() < 3 * SHORT, "{change} took {:?}", begun.elapsed());
            pause(300).await;
        }
        end.set(true);
    };
    let (written, ()) = futures::join!(futures::future::try_join_all(writing), changing);
    let written = written.unwrap();
    let rows = (2_000 + written.iter().sum::<u32>()).to_string();
    assert!(written.iter().all(|count| *count > 50), "{written:?}");
    assert_eq!(ok(&mut one, "select count(*) from t").await, [rows.as_str(), "SELECT 1"]);
    let by_index = "select count(*) from t where b in (select distinct b from t)";
    assert_eq!(ok(&mut one, by_index).await, [rows.as_str(), "SELECT 1"]);
    let nulls = ok(&mut one, "select count(*) from t where d is null").await;
    assert_eq!(nulls, ["0", "SELECT 1"]);
}

/// Mutual waits between multi-table blocks and schema changes always end.
#[tokio::test(start_paused = true)]
async fn blocks_and_changes_that_wait_for_each_other_end() {
    let (mut one, mut two) = sessions_on_two_nodes();
    ok(&mut one, "create table t (a int primary key); create table u (a int primary key)").await;
    ok(&mut two, "select * from t, u").await;
    pause(10).await;
    ok(&mut one, "begin; alter table u add b int").await;
    ok(&mut two, "select 1 from t; begin; select * from t").await;
    let begun = Instant::now();
    let (altered, ()) = futures::join!(run(&mut one, "alter table t add b int"), async {
        pause(300).await;
        // The block holds t, which the change waits for, and waits for u, which the change holds.
        run(&mut two, "insert into u (a) values (1)").await.ok();
        run(&mut two, "commit").await.ok();
    });
    altered.unwrap();
    assert!(begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
    ok(&mut one, "commit").await;
    ok(&mut two, "rollback").await;
    ok(&mut two, "insert into u (a, b) values (2, 2)").await;
}

/// A rolled-back change has no effect and stops blocking others.
#[tokio::test(start_paused = true)]
async fn a_change_in_a_block_is_rolled_back() {
    let (mut one, mut two) = sessions_on_two_nodes();
    ok(&mut one, "create table t (a int primary key, b int)").await;
    ok(&mut two, "insert into t values (1, 1)").await;
    ok(&mut one, "begin; create unique index t_b on t (b); alter table t add c int default 3")
        .await;
    assert_eq!(ok(&mut one, "select c from t where b = 1").await, ["3", "SELECT 1"]);
    let (waited, ()) = futures::join!(run(&mut two, "insert into t values (2, 1)"), async {
        pause(5_000).await;
        ok(&mut one, "rollback").await;
    });
    waited.unwrap();
    assert_eq!(ok(&mut one, "select a, b from t where b = 1 order by a").await.len(), 3);
    assert_eq!(run(&mut one, "select c from t").await.unwrap_err().state.as_str(), "42703");
}

/// Timeouts bound both waits for a change and waits by it.
#[tokio::test(start_paused = true)]
async fn lock_timeout_and_statement_timeout_end_the_waits() {
    let (mut one, mut two) = sessions_on_two_nodes();
    ok(&mut one, "create table t (a int primary key)").await;
    ok(&mut two, "select * from t").await;
    pause(10).await;
    ok(&mut two, "begin; select * from t").await;
    for (setting, state) in [("lock_timeout", "55P03"), ("statement_timeout", "57014")] {
        ok(&mut one, &format!("set {setting} = '1s'")).await;
        let begun = Instant::now();
        let error = run(&mut one, "alter table t add b int").await.unwrap_err();
        assert_eq!(error.state.as_str(), state);
        assert!(begun.elapsed() >= Duration::from_secs(1) && begun.elapsed() < SHORT);
        ok(&mut one, &format!("reset {setting}")).await;
    }
    ok(&mut two, "commit").await;
    ok(&mut one, "begin; alter table t add b int").await;
    for (setting, state) in [("lock_timeout", "55P03"), ("statement_timeout", "57014")] {
        ok(&mut two, &format!("set {setting} = '1s'")).await;
        assert_eq!(run(&mut two, "select * from t").await.unwrap_err().state.as_str(), state);
        ok(&mut two, &format!("reset {setting}")).await;
    }
    ok(&mut one, "commit").await;
    assert_eq!(ok(&mut two, "select b from t").await, ["SELECT 0"]);
}

/// A `lock_timeout` above the change's own bound for row locks is not mistaken for that bound.
#[tokio::test(start_paused = true)]
async fn a_change_is_not_retried_after_a_long_lock_timeout() {
    let here = engine(&LocalCluster::new());
    let (mut changer, mut reader) = (session(&here), session(&here));
    ok(&mut changer, "create table t (a int primary key)").await;
    ok(&mut changer, "set lock_timeout = '5s'; set statement_timeout = '6s'").await;
    ok(&mut reader, "begin; select * from t").await;
    assert_eq!(super::state(&mut changer, "alter table t add b int").await, "55P03");
}

/// Stops jobs at a row of [`large`], bypassing SQL sessions. An index build passes a locked row, so
/// this also locks the entries that the row would have in the tests' indexes.
pub(super) async fn lock_row(cluster: &Arc<LocalCluster>, session: &mut Session, a: i32) -> Txn {
    let oid = ok(session, "select 't'::regclass::oid").await[0].parse().expect("an oid");
    let key = |index: IndexId, bucket: &[u8], columns: &[(SqlType, Datum)]| {
        let mut key =
            [&index_prefix(DatabaseId::FIRST.place(TableId(oid)), index), bucket].concat();
        for (ty, value) in columns {
            encode_key_datum(&mut key, *ty, value, false).expect("a key");
        }
        bytes::Bytes::from(key)
    };
    let number = |value| (SqlType::Int4, Datum::Int4(value));
    let text = |letter| (SqlType::Text, Datum::text(format!("{letter}{a}")));
    let mut keys = vec![key(FIRST_INDEX, &[], &[number(a)])];
    for index in (2..=5).map(IndexId) {
        for value in [number(a % 700), number(a % 700 + 1), text('x'), text('X')] {
            let holds = (SqlType::Bool, Datum::Bool(true));
            keys.push(key(index, &[], std::slice::from_ref(&value)));
            keys.push(key(index, &[], &[value.clone(), number(a)]));
            keys.push(key(index, &[1], &[value, holds, number(a)]));
        }
    }
    let db = Db::new(cluster.env.clone(), cluster.clone(), Config::default());
    let mut txn = db.begin(TxnOptions::default());
    assert!(txn.read_many(&keys, Access::FOR_UPDATE).await.expect("reads")[0].is_some());
    txn
}

/// Creates a table large enough to require a job.
pub(super) async fn large(session: &mut Session) {
    ok(session, "create table t (a int primary key, b int, c text)").await;
    let rows = "insert into t select g, g % 700, 'x' || g from generate_series(1, 1400) g";
    ok(session, rows).await;
}

/// A failed online unique index reports the usual error and leaves nothing behind.
#[tokio::test(start_paused = true)]
async fn a_large_unique_index_with_duplicates_is_refused() {
    let mut one = new_session();
    large(&mut one).await;
    for change in
        ["create unique index t_b on t (b)", "alter table t add constraint t_b unique (b)"]
    {
        let error = run(&mut one, change).await.unwrap_err();
        assert_eq!(error.state.as_str(), "23505");
        assert_eq!(error.message, "could not create unique index \"t_b\"");
        assert!(error.detail.is_some_and(|detail| detail.ends_with(" is duplicated.")));
    }
    ok(&mut one, "create index t_b on t (b)").await;
    ok(&mut one, "alter table t add constraint t_c unique (c)").await;
    let error = run(&mut one, "insert into t values (0, 0, 'x7')").await.unwrap_err();
    assert_eq!(error.state.as_str(), "23505");
    assert_eq!(ok(&mut one, "select count(*) from t where b = 5").await, ["2", "SELECT 1"]);
}

/// While a unique index is built, its writers obey it; ON CONFLICT without a target, too.
#[tokio::test(start_paused = true)]
async fn writers_maintain_an_index_that_is_being_built() {
    let cluster = LocalCluster::new();
    let (here, there) = (engine(&cluster), engine(&cluster));
    let (mut one, mut two) = (session(&here), session(&there));
    large(&mut one).await;
    // Block the backfill after its first batches.
    let lock = lock_row(&cluster, &mut one, 1300).await;
    let (built, ()) = futures::join!(run(&mut one, "create unique index t_c on t (c)"), async {
        pause(1_000).await;
        let mut three = session(&there);
        let taken = run(&mut three, "insert into t values (0, 0, 'x7')").await.unwrap_err();
        assert_eq!(taken.state.as_str(), "23505");
        let lines =
            ok(&mut three, "insert into t values (0, 0, 'x7') on conflict do nothing").await;
        assert_eq!(lines, ["INSERT 0 0"]);
        ok(&mut three, "delete from t where a = 7; insert into t values (0, 0, 'x7')").await;
        ok(&mut three, "update t set c = 'y' where a = 1350; delete from t where a = 1351").await;
        // No query uses it yet.
        let plan =
            ok(&mut three, "explain (costs off) select * from t where c = 'x7'").await.join(" ");
        assert!(!plan.contains("t_c"), "{plan}");
        // Longer than a transaction of the system waits for a lock.
        pause(25_000).await;
        drop(lock);
    });
    built.unwrap();
    for (c, a) in [("x7", "0"), ("y", "1350"), ("x1300", "1300")] {
        let query = format!("select a from t where c = '{c}'");
        assert_eq!(ok(&mut two, &query).await, [a, "SELECT 1"]);
    }
    assert_eq!(ok(&mut two, "select a from t where c = 'x1351'").await, ["SELECT 0"]);
}

/// As in PostgreSQL, a failed block stops blocking others: it releases its leases and schema locks.
#[tokio::test(start_paused = true)]
async fn a_failed_block_is_not_waited_for() {
    let (mut one, mut two) = sessions_on_two_nodes();
    ok(&mut one, "create table t (a int primary key)").await;
    ok(&mut two, "begin; select * from t").await;
    assert_eq!(run(&mut two, "select 1 / 0").await.unwrap_err().state.as_str(), "22012");
    let begun = Instant::now();
    ok(&mut one, "alter table t add b int").await;
    ok(&mut one, "begin; alter table t add c int").await;
    assert_eq!(run(&mut one, "select 1 / 0").await.unwrap_err().state.as_str(), "22012");
    ok(&mut two, "rollback; alter table t add c int").await;
    assert!(begun.elapsed() < SHORT, "{:?}", begun.elapsed());
    ok(&mut one, "rollback").await;
}

/// A statement that is cancelled while it builds leaves no index, and its name is free again.
#[tokio::test(start_paused = true)]
async fn a_build_that_is_cancelled_is_undone() {
    let cluster = LocalCluster::new();
    let (here, there) = (engine(&cluster), engine(&cluster));
    let (mut one, mut two) = (session(&here), session(&there));
    large(&mut one).await;
    ok(&mut two, "begin; select * from t where a = 1").await;
    // Its build waits for this row's writer. It would pass a lock, and then wait in its commit.
    let oid = ok(&mut one, "select 't'::regclass::oid").await[0].parse().unwrap();
    let mut key = index_prefix(DatabaseId::FIRST.place(TableId(oid)), FIRST_INDEX);
    encode_key_datum(&mut key, SqlType::Int4, &Datum::Int4(1300), false).unwrap();
    let mut lock = lock_row(&cluster, &mut one, 1300).await;
    lock.delete(key.into()).unwrap();
    lock.flush(Flush::Begin).await.unwrap();
    ok(&mut one, "set statement_timeout = '4s'").await;
    let (built, ()) = futures::join!(run(&mut one, "create index t_b on t (b)"), async {
        pause(1_000).await;
        ok(&mut two, "commit").await;
    });
    assert_eq!(built.unwrap_err().state.as_str(), "57014");
    drop(lock);
    pause(1_000).await;
    ok(&mut one, "create index t_b on t (c)").await;
    assert_eq!(ok(&mut one, "select a from t where c = 'x5'").await, ["5", "SELECT 1"]);
    ok(&mut one, "drop index t_b; drop table t").await;
}

/// Adding a column with a constant default touches no row. Existing rows keep that original
/// default.
#[tokio::test(start_paused = true)]
async fn existing_rows_keep_the_original_default() {
    let cluster = LocalCluster::new();
    let here = engine(&cluster);
    let mut one = session(&here);
    large(&mut one).await;
    let before = cluster.sent().len();
    ok(&mut one, "alter table t add column d numeric(6,2) not null default 1.5 + 1").await;
    assert!(cluster.sent().len() - before < 40);
    ok(&mut one, "alter table t alter column d set default 9").await;
    ok(&mut one, "insert into t (a) values (0); update t set b = 1 where a = 1").await;
    let query = "select a, d from t where a < 3 order by a";
    assert_eq!(ok(&mut one, query).await, ["0,9.00", "1,2.50", "2,2.50", "SELECT 3"]);
    // An explicit NULL is not replaced by the default.
    ok(&mut one, "alter table t alter column d drop not null; update t set d = null where a = 2")
        .await;
    assert_eq!(ok(&mut one, "select a from t where d is null").await, ["2", "SELECT 1"]);
    ok(&mut one, "create index t_d on t (d); alter table t add e uuid default gen_random_uuid()")
        .await;
    assert_eq!(ok(&mut one, "select count(*) from t where d = 2.5").await, ["1399", "SELECT 1"]);
    assert_eq!(ok(&mut one, "select count(distinct e) from t").await, ["1401", "SELECT 1"]);
}

/// Coalesced read spans cover the ID counter, and concurrent catalog reads force a refresh. The
/// change's own ID allocation must not fail it.
#[tokio::test(start_paused = true)]
async fn a_change_commits_although_new_ids_lie_between_its_reads() {
    let cluster = LocalCluster::new();
    let config = Config { max_read_spans: 1, ..Config::default() };
    let engine = configured(&cluster, config);
    let (mut one, mut two) = (session(&engine), session(&engine));
    ok(&mut one, "begin").await;
    ok(&mut one, "create table t (a int primary key, b int unique)").await;
    ok(&mut two, "select count(*) from pg_class").await;
    ok(&mut one, "commit").await;
    assert_eq!(ok(&mut one, "select * from t").await, ["SELECT 0"]);
}
