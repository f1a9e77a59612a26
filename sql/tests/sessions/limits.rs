//! Each role's share of memory and temporary space, and the limits that a superuser sets.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use sql::memory::Memory;
use sql::object_store::MemoryStore;
use sql::session::{Session, SqlEngine, login};
use sql_catalog_store::store::TxnCatalog;
use sql_values::shares::Tenant;
use tokio::time::Instant;
use txn_testing::LocalCluster;

use super::backups::new_cluster;
use super::{
    code_of, copy_chunks, db, engine, engine_over, first, ok, pause, run, session, session_in,
    state,
};

const MIB: usize = 1 << 20;
const SPILLS: &str = "select repeat('x', 1000) || g from generate_series(1, 3000) g order by 1";
const LONG: &str = "select pg_sleep(3) from (select count(*) from generate_series(1, 10000)) x";

/// Starts a node with this much SQL memory, and the roles `ann` and `bob`.
async fn node(memory: usize) -> (Arc<SqlEngine>, Session) {
    let cluster = LocalCluster::new();
    let engine = SqlEngine::new(db(&cluster), cluster.env.clone(), Memory::new(memory));
    let mut root = session(&engine);
    ok(&mut root, "create user ann; create user bob; grant all on schema public to public").await;
    (engine, root)
}

async fn connect(node: &Arc<SqlEngine>, role: &str, database: &str) -> Session {
    let (login, engine) = login(node, role, database).await.expect("opens");
    let session = Session::new(engine, role, database, &[]).expect("opens");
    let number = node.activities.total() as u32 + 1;
    session.with_connection_id(number).of_role(login).with_stored_defaults().await
}

async fn user(node: &Arc<SqlEngine>, role: &str) -> Session {
    connect(node, role, "defaultdb").await
}

fn value_of(mebibytes: usize) -> String {
    format!("select length(repeat('x', {} + (random() * 0)::int))", mebibytes * MIB)
}

/// Prepares statements until that fails. Returns the error's message.
async fn hoard(session: &mut Session) -> String {
    let text = "x".repeat(100_000);
    for number in 0..1_000 {
        if let Err(error) = run(session, &format!("prepare p{number} as select '{text}'")).await {
            assert_eq!(code_of(error.state), "53200");
            return error.message;
        }
    }
    panic!("prepared statements have no limit");
}

/// Leaves a cursor open whose sort has spilled about 3 MB.
async fn spill(session: &mut Session) -> Result<(), String> {
    let text = format!("begin; set local work_mem = 64; declare c cursor for {SPILLS}; fetch c");
    run(session, &text).await.map(drop).map_err(|error| error.message)
}

#[tokio::test(start_paused = true)]
async fn a_role_that_fills_the_memory_leaves_others_a_reserve() {
    let (node, mut root) = node(32 * MIB).await;
    let mut all = Vec::new();
    for _ in 0..3 {
        all.push(user(&node, "ann").await);
        hoard(all.last_mut().unwrap()).await;
    }
    assert!(node.memory.used() > 29 * MIB, "a lone role gets the whole budget");
    assert_eq!(state(&mut user(&node, "ann").await, &value_of(3)).await, "53200");
    ok(&mut user(&node, "bob").await, &value_of(3)).await;
    ok(&mut root, &value_of(3)).await;
    drop(all);
    assert_eq!(node.memory.used(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_role_that_fills_the_temporary_storage_leaves_others_a_reserve() {
    let (node, _root) = node(256 * MIB).await;
    let (mut ann, mut again) = (user(&node, "ann").await, user(&node, "ann").await);
    spill(&mut ann).await.unwrap();
    let one = node.memory.temp().used();
    node.memory.temp().set_quota(12 * one);
    let oid = first(&mut ann, "select 'ann'::regrole::oid").await.parse().unwrap();
    let mut rest = node.of_role(oid).memory.temp().create().unwrap();
    rest.append(&vec![0; 11 * one as usize]).unwrap();
    assert!(spill(&mut again).await.unwrap_err().contains("node's quota"));
    spill(&mut user(&node, "bob").await).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn transactions_flush_when_their_buffers_exceed_the_share() {
    let (node, mut root) = node(256 * MIB).await;
    node.memory.write_buffers().set_capacity(8 * MIB as u64);
    ok(&mut root, "create table t (k int primary key, v text); grant all on t to public").await;
    let insert = |from: usize, rows: usize| {
        let keys = format!("generate_series({from}, {from} + {rows} - 1)");
        format!("insert into t select g, repeat('x', 10000) from {keys} g")
    };
    let (mut all, used) = (Vec::new(), || node.memory.write_buffers().used() as usize);
    for number in 0..6 {
        let mut ann = user(&node, "ann").await;
        let [kept, undone] = [0, 500].map(|offset| insert(1_000 * number + offset, 98));
        ok(&mut ann, &format!("begin; {kept}; savepoint s; {undone}")).await;
        assert_eq!(used(), (2 * MIB * (number + 1)).min(8 * MIB));
        all.push(ann);
    }
    let mut bob = user(&node, "bob").await;
    ok(&mut bob, &format!("begin; {}", insert(9_000, 40))).await;
    assert!(used() > 8 * MIB, "another role need not flush");
    ok(&mut bob, "commit").await;
    for mut ann in all {
        ok(&mut ann, "rollback to s; commit").await;
    }
    assert_eq!(first(&mut root, "select count(*) from t").await, (6 * 98 + 40).to_string());
    assert_eq!(used(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_sorted_writes_of_open_transactions_count_against_the_share() {
    let (node, mut root) = node(256 * MIB).await;
    node.memory.write_buffers().set_capacity(8 * MIB as u64);
    ok(&mut root, "create table t (k int primary key, v text); grant all on t to public").await;
    ok(&mut root, "insert into t select g, '' from generate_series(-3000, -1) g").await;
    let (mut all, used) = (Vec::new(), || node.memory.write_buffers().used() as usize / MIB);
    let insert = |from: usize| {
        let keys = format!("generate_series({from}, {from} + 1399)");
        format!("insert into t select g, repeat('x', 2000) from {keys} g")
    };
    let update = "update t set v = repeat('x', 800) where k < 0".to_owned();
    // The third finds no room, and waits until its writes are intents.
    for (statement, mib) in [(insert(0), 3), (update, 6), (insert(2_000), 6)] {
        let mut ann = user(&node, "ann").await;
        ok(&mut ann, &format!("begin; {statement}")).await;
        assert_eq!(used(), mib, "{statement}");
        all.push(ann);
    }
    for mut ann in all {
        ok(&mut ann, "commit").await;
    }
    assert_eq!(first(&mut root, "select count(*) from t where v > ''").await, "5800");
    assert_eq!(used(), 0);
}

#[tokio::test(start_paused = true)]
async fn temporary_tables_stop_their_creator_and_no_other_role() {
    let (node, mut root) = node(256 * MIB).await;
    node.limits.temporary_tables.set_capacity(16);
    let (mut ann, mut bob) = (user(&node, "ann").await, user(&node, "bob").await);
    for _ in 0..20 {
        ok(&mut ann, "create temp table passing (a int); drop table passing").await;
    }
    for number in 0..16 {
        ok(&mut ann, &format!("create temp table t{number} (a int)")).await;
    }
    assert_eq!(state(&mut ann, "create temp table more (a int)").await, "54000");
    ok(&mut bob, "create temp table own (a int)").await;
    let listed = "select count(*) from pg_tables where schemaname like 'pg_temp%'";
    assert_eq!(first(&mut root, listed).await, "17");
    ok(&mut ann, "drop table t0, t1").await;
    ok(&mut ann, "create temp table more (a int)").await;
    drop((ann, bob));
    assert_eq!(node.limits.temporary_tables.used(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_object_limit_stops_the_creator_and_no_other_role() {
    let (node, mut root) = node(256 * MIB).await;
    ok(&mut root, "alter role all set object_limit = 4").await;
    let (mut ann, mut bob) = (user(&node, "ann").await, user(&node, "bob").await);
    let many =
        "do $$ begin for n in 1..9 loop execute format('create table t%s ()', n); end loop; end $$";
    assert_eq!(state(&mut ann, many).await, "53400", "a transaction's own objects count");
    ok(&mut ann, &many.replace("t%s ()', n);", "t ()'); drop table t;")).await;
    ok(&mut ann, "create table t (); create view v as select; create type e as enum ()").await;
    ok(&mut ann, "create function f() returns int return 1").await;
    pause(7_000).await;
    for create in ["table u ()", "temp table u ()", "sequence u", "domain u int"] {
        assert_eq!(state(&mut ann, &format!("create {create}")).await, "53400", "{create}");
    }
    ok(&mut ann, "alter table t add a int; insert into t values (1); drop view v").await;
    ok(&mut bob, "create table b ()").await;
    pause(7_000).await;
    ok(&mut ann, "create table u ()").await;

    ok(&mut root, "alter database defaultdb set object_limit = 5").await;
    pause(7_000).await;
    let error = run(&mut bob, "create table c ()").await.unwrap_err();
    assert_eq!(error.message, "the database has reached its object_limit of 5");
    ok(&mut root, "create table r ()").await;
}

#[tokio::test(start_paused = true)]
async fn a_role_has_an_object_limit_in_each_database_by_default() {
    let (node, mut root) = node(256 * MIB).await;
    let mut ann = user(&node, "ann").await;
    ok(&mut ann, "create table a (); create table b ()").await;
    let role = first(&mut root, "select 'ann'::regrole::oid").await.parse().unwrap();
    let admits = async |database: u32, own: usize| {
        let tenants = [Tenant::Database(database), Tenant::Role(role)];
        // The first call only starts the count.
        pause(7_000).await;
        node.limits.check_objects(&tenants, 0).await.unwrap();
        pause(1_000).await;
        node.limits.check_objects(&tenants, own).await.is_ok()
    };
    let here = node.database.0;
    assert!(admits(here, 29_997).await);
    assert!(!admits(here, 29_998).await);
    assert!(admits(here + 1, 29_999).await, "another database has its own count");
    for tenant in ["role ann", "role all", "database defaultdb"] {
        ok(&mut root, &format!("alter {tenant} set object_limit = -1")).await;
        ok(&mut ann, "table a").await;
        assert!(admits(here, 100_000).await, "{tenant}");
        ok(&mut root, &format!("alter {tenant} reset object_limit")).await;
        ok(&mut ann, "table a").await;
        assert!(!admits(here, 100_000).await, "{tenant}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_catalog_query_reserves_memory_for_a_large_catalog() {
    let (node, mut root) = node(256 * MIB).await;
    ok(&mut root, &String::from_iter((0..70).map(|n| format!("create sequence s{n};")))).await;
    for (limit, free, expected) in
        [(4 * MIB, 10, Ok(true)), (MIB / 4, 10, Err("53200")), (MIB / 4, 100, Ok(false))]
    {
        let (memory, mut txn) = (Memory::new(limit), node.db.begin(Default::default()));
        let mut catalog = TxnCatalog::of_session(node.leases.clone(), None);
        catalog.charge_browsing(memory.clone(), free);
        let browsed = catalog.browse(&mut txn).await.map_err(|error| code_of(error.state));
        assert_eq!(browsed.map(|()| memory.used() > 0), expected, "{limit} {free}");
        drop(catalog);
        assert_eq!(memory.used(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn prepared_statements_keep_only_their_text_when_the_pool_of_trees_is_full() {
    let (node, mut root) = node(32 * MIB).await;
    ok(&mut root, "create table t (a int); grant all on t to public").await;
    let (trees, mut ann) = (node.memory.trees(), user(&node, "ann").await);
    trees.set_capacity(0);
    let instant =
        "select '2020-01-01 12:00'::timestamptz = '2020-01-01 12:00+00', 'now'::timestamptz";
    ok(&mut ann, &format!("set timezone = 'UTC'; prepare instant as {instant}")).await;
    ann.parse("put", "/* first */ insert into t values ($1);", &[]).await.unwrap();
    ann.parse("alter", "alter table t add b int", &[]).await.unwrap();
    ann.parse("empty", "", &[]).await.unwrap();
    ann.sync().await.unwrap();
    let then = first(&mut ann, "execute instant").await;
    assert!(then.starts_with('t'), "{then}");
    pause(1_000).await;
    ok(&mut ann, "set timezone = 'Asia/Tokyo'").await;
    assert!(first(&mut ann, "execute instant").await.starts_with('t'));
    ok(&mut ann, "set timezone = 'UTC'").await;
    assert_eq!(first(&mut ann, "execute instant").await, then);
    assert_eq!(ann.describe_statement("put").unwrap().parameters.len(), 1);
    assert_eq!(ok(&mut ann, "execute put(1)").await, ["INSERT 0 1"]);
    ok(&mut ann, "do $$ begin execute 'execute put(2)'; end $$").await;
    let listed = "select statement from pg_prepared_statements where name = 'alter'";
    assert_eq!(first(&mut ann, listed).await, "alter table t add b int");
    assert_eq!(trees.used(), 0);

    // A statement takes its tree back once there is room.
    trees.set_capacity(MIB as u64);
    ok(&mut ann, "execute put(3)").await;
    assert!(trees.used() > 0);
    assert_eq!(first(&mut root, "select sum(a) from t").await, "6");
    for number in 0..100 {
        ok(&mut ann, &format!("prepare p{number} as select a from t where a = {number}")).await;
    }
    let used = trees.used();
    assert!((MIB as u64 * 9 / 10..=MIB as u64).contains(&used));
    let mut bob = user(&node, "bob").await;
    ok(&mut bob, "prepare own as select 1").await;
    assert!(trees.used() > used, "another role has a reserve");
    drop((ann, bob));
    assert_eq!(trees.used(), 0);
}

#[tokio::test(start_paused = true)]
async fn only_a_superuser_changes_limits() {
    let (node, mut root) = node(256 * MIB).await;
    ok(&mut root, "alter role bob createrole").await;
    ok(&mut root, "create database own owner ann").await;
    let (mut ann, mut bob) = (user(&node, "ann").await, user(&node, "bob").await);
    let limits =
        ["memory_limit", "temp_storage_limit", "long_query_limit", "Size_Limit", "object_limit"];
    for (scope, name) in ["role ann", "database own"].iter().flat_map(|it| limits.map(|n| (it, n)))
    {
        ok(&mut root, &format!("alter {scope} set {name} = 100000")).await;
        for change in [format!("set {name} = -1"), format!("reset {name}")] {
            for session in [&mut ann, &mut bob] {
                assert_eq!(state(session, &format!("alter {scope} {change}")).await, "42501");
            }
        }
        assert!(run(&mut ann, &format!("set {name} = -1")).await.is_err());
        assert_eq!(state(&mut root, &format!("alter {scope} set {name} = 'x'")).await, "22023");
        assert_eq!(state(&mut root, &format!("alter {scope} set {name} = -2")).await, "22023");
    }
    ok(&mut ann, "alter role ann reset all; alter database own reset all").await;
    let stored = "select sum(cardinality(setconfig)) from pg_db_role_setting";
    assert_eq!(first(&mut root, stored).await, "10");
    assert_eq!(state(&mut root, "alter role ann set memory_limit = '1MB'").await, "22023");
    let pair = "alter role ann in database own set size_limit = '5TB'";
    assert_eq!(state(&mut root, pair).await, "0A000");
}

#[tokio::test(start_paused = true)]
async fn memory_limits_cover_all_sessions_of_a_role_or_database_at_once() {
    let (node, mut root) = node(256 * MIB).await;
    let (mut ann, mut bob) = (user(&node, "ann").await, user(&node, "bob").await);
    ok(&mut root, "begin; alter role ann set memory_limit = '8MB'; set role bob; select 1").await;
    ok(&mut ann, &value_of(10)).await;
    ok(&mut root, "commit; reset role").await;
    assert_eq!(state(&mut ann, &value_of(10)).await, "53200");
    ok(&mut bob, &value_of(10)).await;
    let sorted = "select count(*) from (select repeat('x', 1000) || g from generate_series(1, 12000) g order by 1 offset 0) x";
    assert_eq!(first(&mut ann, sorted).await, "12000", "a sort spills within the limit");
    assert!(hoard(&mut ann).await.contains("role has reached its memory_limit"));
    assert_eq!(state(&mut user(&node, "ann").await, &value_of(3)).await, "53200");

    ok(&mut root, "alter role ann reset memory_limit").await;
    ok(&mut root, "alter database defaultdb set memory_limit = '12MB'").await;
    assert_eq!(state(&mut bob, &value_of(10)).await, "53200");
    ok(&mut root, &value_of(20)).await;
    ok(&mut connect(&node, "bob", "postgres").await, &value_of(20)).await;
    drop(ann);
    ok(&mut bob, &value_of(10)).await;

    ok(&mut root, "alter role all set temp_storage_limit = '1MB'").await;
    ok(&mut root, "alter role ann set temp_storage_limit = -1").await;
    assert!(spill(&mut bob).await.unwrap_err().contains("temp_storage_limit"));
    spill(&mut user(&node, "ann").await).await.unwrap();
}

/// Runs the texts at once, each a millisecond after the one before. Returns each one's SQLSTATE
/// and the whole seconds until it ended.
async fn race(runs: Vec<(Session, &str)>) -> Vec<(&'static str, u64)> {
    let start = Instant::now();
    let run = async |(at, (mut session, text)): (usize, (Session, &str))| {
        pause(at as u64).await;
        let state = run(&mut session, text).await.map_or_else(|it| code_of(it.state), |_| "");
        (state, (start.elapsed() + Duration::from_millis(100)).as_secs())
    };
    join_all(runs.into_iter().enumerate().map(run).map(Box::pin)).await
}

#[tokio::test(start_paused = true)]
async fn long_queries_wait_for_their_limit_unless_they_hold_locks() {
    let (node, mut root) = node(256 * MIB).await;
    ok(&mut root, "create table t (k int primary key); grant all on t to public").await;
    ok(&mut root, "alter role ann set long_query_limit = 1").await;
    let after_write = format!("begin; insert into t values (1); {LONG}");
    let writing = format!("insert into t select 2 from ({LONG}) y");
    let mut runs = Vec::new();
    for text in [LONG, LONG, LONG, LONG, LONG, "select 1", &after_write, &writing] {
        runs.push((user(&node, "ann").await, text));
    }
    runs.push((user(&node, "bob").await, LONG));
    let queued = [("", 3), ("", 6), ("", 9), ("", 12), ("53400", 10)];
    assert_eq!(race(runs).await, [&queued[..], &[("", 0), ("", 3), ("", 3), ("", 3)]].concat());
}

#[tokio::test(start_paused = true)]
async fn the_queue_serves_databases_in_turn_and_sheds_only_the_flood() {
    let (node, mut root) = node(256 * MIB).await;
    for setting in ["long_statements = 1", "queue_length = 2", "queue_timeout = '2500ms'"] {
        ok(&mut root, &format!("set cluster setting admission.{setting}")).await;
    }
    let mut runs = Vec::new();
    for _ in 0..8 {
        runs.push((user(&node, "ann").await, LONG));
    }
    runs.insert(3, (user(&node, "bob").await, LONG));
    runs.push((connect(&node, "bob", "postgres").await, LONG));
    let ends = race(runs).await;
    // A slot expires after a second.
    assert_eq!([ends[0], ends[1], ends[9]], [("", 3), ("", 4), ("", 5)]);
    assert_eq!([ends[2].0, ends[3].0], ["53000", ""]);
}

const FILL: &str = "insert into t select g, repeat('x', 1000) from generate_series(1, 300) g";

#[tokio::test(start_paused = true)]
async fn a_database_above_its_size_limit_only_shrinks() {
    let (node, mut root) = node(256 * MIB).await;
    ok(&mut root, "create database shop owner ann").await;
    ok(&mut root, "alter database shop set size_limit = '200kB'").await;
    let mut ann = connect(&node, "ann", "shop").await;
    let schema = "create table t (k int primary key, v text); create table log (v text);
        create table child (k int references t on delete set null); create table spare (k int);
        create function note() returns trigger language plpgsql
            as 'begin insert into log select repeat(''x'', 1000) from generate_series(1, 1200); return null; end';
        create trigger note after delete on spare execute function note()";
    ok(&mut ann, &format!("{schema}; {FILL}; insert into child values (1)")).await;
    pause(7_000).await;
    for growth in [
        "insert into t values (0, '')",
        "update t set v = v || v",
        "with w as (insert into t values (0, '') returning 1) select * from w",
        "merge into t using (select 0 k) s on t.k = s.k when not matched then insert values (0)",
        "do 'begin insert into t values (0); end'",
        "create table copy as select * from t",
        "create materialized view copy as select * from t",
        "create index on t (v)",
        "alter table t add w text default random()",
        "select lo_from_bytea(0, 'x')",
    ] {
        assert_eq!(state(&mut ann, growth).await, "53400", "{growth}");
    }
    let copied = copy_chunks(&mut ann, "copy t from stdin", &["0\tx\n"]).await;
    assert_eq!(copied.err().map(|error| code_of(error.state)), Some("53400"));
    ok(&mut session_in(&node, "shop").await, "insert into t values (0, 'superuser')").await;
    ok(&mut user(&node, "ann").await, "create table elsewhere as select 1").await;

    ok(&mut ann, "delete from spare").await;
    pause(7_000).await;
    assert_eq!(state(&mut ann, "delete from spare").await, "53400", "its trigger has had its part");
    ok(&mut ann, "delete from t where k < 200; truncate log; drop table spare").await;
    pause(7_000).await;
    ok(&mut ann, "insert into t values (0, '')").await;
}

#[tokio::test(start_paused = true)]
async fn the_size_limit_of_a_role_covers_its_tables_in_all_databases_and_on_all_nodes() {
    let cluster = LocalCluster::new();
    let [gateway, holder] = [(); 2].map(|()| {
        let db = db(&cluster);
        db.detect_single_node(|| false);
        engine_over(db, &cluster.env)
    });
    let mut root = session(&engine(&cluster));
    ok(&mut root, "create user ann; create user bob; grant all on schema public to public").await;
    ok(&mut root, "create database shop owner ann").await;
    ok(&mut root, "alter role ann set size_limit = '500kB'").await;
    let table =
        format!("create table t (k int primary key, v text); grant all on t to bob; {FILL}");
    ok(&mut user(&gateway, "ann").await, &table).await;
    let mut bob = user(&holder, "bob").await;
    ok(&mut bob, "create table own (k int)").await;
    pause(7_000).await;
    let insert = |k| format!("insert into t values ({k})");
    ok(&mut bob, &insert(-1)).await;
    ok(&mut connect(&gateway, "ann", "shop").await, &table).await;
    pause(7_000).await;
    assert_eq!(state(&mut bob, &insert(-2)).await, "53400");
    ok(&mut bob, "insert into own values (1)").await;
    ok(&mut root, "alter role ann set size_limit = '1GB'").await;
    ok(&mut bob, &insert(-2)).await;
}

#[tokio::test(start_paused = true)]
async fn copies_of_tables_and_databases_obey_the_limits() {
    let (node, mut root) = node(256 * MIB).await;
    ok(&mut root, "alter role ann createdb").await;
    ok(&mut root, "create database shop owner ann").await;
    let mut ann = connect(&node, "ann", "shop").await;
    ok(&mut ann, &format!("create table t (k int primary key, v text); {FILL}")).await;
    let restore = "restore table t as of system time '-1s' with new_table_name = u";
    let copy = "create database copy template shop";
    let insert = "insert into t select -k, v from t as of system time '-1s'";
    let fill = "create table u as select * from t as of system time '-1s'";
    for (scope, limit, refused) in [
        ("database shop", "size_limit = '200kB'", &[restore, insert, fill][..]),
        ("role ann", "size_limit = '200kB'", &[restore, insert, fill, copy]),
        ("database shop", "object_limit = 1", &[restore, fill]),
        ("role ann", "object_limit = 1", &[restore, fill, copy]),
    ] {
        ok(&mut root, &format!("alter {scope} set {limit}")).await;
        pause(7_000).await;
        ok(&mut ann, "select count(*) from t").await;
        for statement in refused {
            assert_eq!(state(&mut ann, statement).await, "53400", "{scope} {limit}: {statement}");
        }
        ok(&mut root, &format!("alter {scope} reset all")).await;
    }
    ok(&mut root, "alter role ann set object_limit = 9").await;
    ok(&mut root, "alter role ann set size_limit = '1GB'").await;
    ok(&mut ann, "select count(*) from t").await;
    ok(&mut ann, restore).await;
    ok(&mut ann, copy).await;
    assert_eq!(
        first(&mut connect(&node, "ann", "copy").await, "select count(*) from u").await,
        "300"
    );
}

#[tokio::test(start_paused = true)]
async fn copies_obey_the_limits_of_another_role_that_owns_the_tables() {
    let (node, mut root) = node(256 * MIB).await;
    ok(&mut root, "alter role bob createdb; grant ann to bob").await;
    ok(&mut root, "create database shop owner ann").await;
    let mut ann = connect(&node, "ann", "shop").await;
    ok(&mut ann, &format!("create table t (k int primary key, v text); {FILL}")).await;
    ann.close();
    let mut bob = connect(&node, "bob", "shop").await;
    let restore = "restore table t as of system time '-1s' with new_table_name = u";
    let copy = "create database copy template shop";
    for limit in ["size_limit = '200kB'", "object_limit = 1"] {
        ok(&mut root, &format!("alter role ann set {limit}")).await;
        pause(7_000).await;
        ok(&mut bob, "select count(*) from t").await;
        assert_eq!(state(&mut bob, restore).await, "53400", "{limit}");
        assert_eq!(state(&mut bob, copy).await, "53400", "{limit}");
        ok(&mut root, "alter role ann reset all").await;
    }
    ok(&mut bob, "select count(*) from t").await;
    ok(&mut bob, restore).await;
    ok(&mut bob, copy).await;
}

#[tokio::test(start_paused = true)]
async fn a_backup_carries_the_limits() {
    let store = MemoryStore::default();
    let (_old, mut root) = new_cluster(&store);
    ok(&mut root, "create user ann; alter role ann set memory_limit = '8MB'").await;
    ok(&mut root, "create database shop owner ann").await;
    ok(&mut root, "alter database shop set temp_storage_limit = 0").await;
    ok(&mut root, "backup into '/all'").await;
    let (new, mut root) = new_cluster(&store);
    ok(&mut root, "create user early").await;
    ok(&mut user(&new, "early").await, "select 1").await;
    ok(&mut root, "restore from '/all'").await;
    let mut ann = connect(&new, "ann", "shop").await;
    assert_eq!(state(&mut ann, &value_of(10)).await, "53200");
    assert!(spill(&mut ann).await.unwrap_err().contains("temp_storage_limit"));
}
