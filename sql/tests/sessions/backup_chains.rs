//! Tests the start of a new chain of backups: under crashes, and across an upgrade.

use std::sync::Arc;

use bytes::Buf;
use sql::catalog::descriptor::TableId;
use sql::object_store::MemoryStore;
use sql::row::{SYSTEM_PREFIX, table_prefix};
use sql::session::{SqlEngine, resume_jobs};
use txn::Env;
use txn::db::TxnOptions;
use txn_testing::{CrashableScope, LocalCluster};

use super::backups::{TABLE, attach, kinds, mark_time, new_cluster};
use super::jobs::{comes_to, youngest};
use super::transcript::Transcript;
use super::{code_of, engine, engine_in, first, ok, pause, session, session_in, state};

fn node(cluster: &Arc<LocalCluster>, env: Env, store: &MemoryStore) -> Arc<SqlEngine> {
    attach(engine_in(cluster, env), store)
}

#[tokio::test(start_paused = true)]
async fn a_job_closes_one_chain_and_starts_the_next_wherever_its_node_crashes() {
    let (cluster, store) = (LocalCluster::new(), MemoryStore::default());
    let survivor = attach(engine(&cluster), &store);
    resume_jobs(&survivor);
    let mut root = session(&survivor);
    ok(&mut root, &TABLE.replace("150", "30")).await;
    let backup = "backup table t into latest in '/b' with encryption_passphrase = 'p'";
    ok(&mut root, backup).await;
    store.state().latency_ms = 200;
    for round in 0.. {
        ok(&mut root, &format!("update t set b = a || ' {round}'")).await;
        let as_of = mark_time(&mut root).await;
        ok(&mut root, "update t set b = b || '!'").await;
        let life = Arc::new(CrashableScope::default());
        let mortal = node(&cluster, Env { tasks: life.clone(), ..cluster.env.clone() }, &store);
        ok(&mut session(&mortal), &format!("{backup}, full_after = '0', detached")).await;
        pause(200 * round).await;
        let has_ended = youngest(&mut root).await.1 == "succeeded";
        life.crash();
        comes_to(&mut root, "succeeded").await;
        for (name, as_of, suffix) in [("between", &*as_of, ""), ("newest", "", "!")] {
            let options = format!("new_table_name = {name}, encryption_passphrase = 'p'");
            ok(&mut root, &format!("restore from '/b' {as_of} with {options}")).await;
            let count = format!("select count(*) from {name} where b = a || ' {round}{suffix}'");
            assert_eq!(first(&mut root, &format!("{count}; drop table {name}")).await, "30");
        }
        if has_ended {
            assert!(round > 3, "too few crashes interrupted the job");
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_pauses_ttl() {
    let (_, mut root) = new_cluster(&MemoryStore::default());
    ok(&mut root, "create table t (a int primary key) with (ttl_expire_after = '1 day')").await;
    ok(&mut root, "backup table t into '/b'").await;
    let mut output = Transcript::default();
    root.simple_query("restore from '/b' with new_table_name = u", &mut output).await.unwrap();
    let about_ttl = output.notices.iter().find(|it| it.message.contains("TTL is paused"));
    assert_eq!(about_ttl.map(|it| code_of(it.state)), Some("00000"));
}

#[tokio::test(start_paused = true)]
async fn a_database_brings_its_schedules_and_their_roles_but_no_secret() {
    let store = MemoryStore::default();
    let (engine, mut root) = new_cluster(&store);
    let backup = "backup database defaultdb into latest in '/b' with encryption_passphrase = 'p'";
    ok(&mut root, backup).await;
    let schedules = "create role clerk login createdb; grant create on database defaultdb to clerk;
        create schedule rotate recurring '* * * * * *' as alter role clerk password 'zzz';
        set role clerk; create schedule chore recurring '@yearly' as select 1; reset role;
        revoke create on database defaultdb from clerk";
    ok(&mut root, schedules).await;
    assert_eq!(kinds(&mut root, backup).await, ["incremental"]);
    ok(&mut root, "create database copy template defaultdb").await;
    assert_eq!(ok(&mut session_in(&engine, "copy").await, "show schedules").await, ["SHOW"]);

    let (engine, mut other) = new_cluster(&store);
    resume_jobs(&engine);
    ok(&mut other, "restore from '/b' with encryption_passphrase = 'p', resume_schedules").await;
    let shown = ok(&mut other, "show schedules").await;
    assert!(shown[0].starts_with("chore,clerk,@yearly,active"), "{shown:?}");
    assert!(shown[1].starts_with("rotate,postgres,* * * * * *,paused"), "{shown:?}");
    ok(&mut other, "resume schedule rotate").await;
    pause(15_000).await;
    assert!(first(&mut other, "show schedule rotate").await.contains("omitted the secrets"));
    let role = "select rolcanlogin, rolcreatedb, rolpassword is null from pg_authid where rolname = 'clerk'";
    assert_eq!(first(&mut other, role).await, "f,f,t");
}

#[tokio::test(start_paused = true)]
async fn a_time_whose_rows_no_backup_holds_is_refused() {
    let (_, mut root) = new_cluster(&MemoryStore::default());
    let tables = "create table t (a int) partition by list (a); create table p as select 1 a;
                  create table u (a int); create sequence s; select setval('s', 50)";
    ok(&mut root, tables).await;
    for (table, change) in [
        ("t", "alter table t attach partition p for values in (1)"),
        ("u", "alter table u alter a set default nextval('s')"),
    ] {
        let backup = format!("backup table {table} into latest in '/{table}'");
        ok(&mut root, &backup).await;
        ok(&mut root, change).await;
        let as_of = mark_time(&mut root).await;
        ok(&mut root, &backup).await;
        let restore = format!("restore from '/{table}' {as_of} with into_db = other");
        assert_eq!(state(&mut root, &restore).await, "55000", "{change}");
    }
}

/// The increment that closes a chain reads the spans of recreated targets from the chain's end.
#[tokio::test(start_paused = true)]
async fn protect_for_covers_later_tables_and_databases_but_no_other_database() {
    let (cluster, store) = (LocalCluster::new(), MemoryStore::default());
    let engine = node(&cluster, cluster.env.clone(), &store);
    // The block of IDs that this node reserves lies below all that the other node uses.
    let mut idle = session(&node(&cluster, cluster.env.clone(), &store));
    ok(&mut idle, "create table first (a int)").await;
    let mut root = session(&engine);
    ok(&mut root, "create table t (a int)").await;
    ok(&mut root, "create database other").await;
    ok(&mut session_in(&engine, "other").await, "create table t (a int)").await;
    ok(&mut root, "create database other_copy template other").await;
    ok(&mut root, "backup table t into '/b' with protect_for = '25 hours'").await;
    ok(&mut idle, "create database later").await;
    ok(&mut idle, "create database later_copy template other").await;
    ok(&mut idle, "backup database other into '/other'").await;
    ok(&mut idle, "restore from '/other' with new_db_name = restored").await;

    let (start, end) = (vec![SYSTEM_PREFIX, 1, 0xff].into(), vec![SYSTEM_PREFIX, 2].into());
    let stored = engine.db.begin(TxnOptions::default()).scan(start, end, 9).await.unwrap();
    assert_eq!(stored.len(), 1);
    // A version, two timestamps and a count precede the bounds.
    let (mut rest, mut bounds) = (stored[0].value.slice(19..), Vec::new());
    while let Ok(len) = rest.try_get_u8() {
        bounds.push(rest.split_to(len.into()));
    }
    let mut covered = Vec::new();
    for name in ["defaultdb", "other", "other_copy", "later", "later_copy", "restored"] {
        let all = sql_catalog_store::databases::all(&mut engine.db.begin(TxnOptions::default()))
            .await
            .unwrap();
        let database = all.iter().find(|it| it.name == name).unwrap().id;
        let key = table_prefix(database.place(TableId(1 << 20)));
        covered.push(bounds.chunks(2).any(|span| span[0] <= key && key < span[1]));
    }
    assert_eq!(covered, [true, false, false, true, true, true]);
}
