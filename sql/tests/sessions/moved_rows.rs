//! Tests the move tombstones that a change of a primary key leaves in its table's span.

use sql::object_store::MemoryStore;
use sql::session::resume_jobs;
use txn_testing::LocalCluster;

use super::backups::attach;
use super::{engine, first, ok, pause, session, session_in};

#[tokio::test(start_paused = true)]
async fn a_cascade_follows_a_long_key() {
    let node = engine(&LocalCluster::new());
    let (a, b) = (&mut session(&node), &mut session(&node));
    ok(a, "create table p (id int primary key); insert into p values (1)").await;
    ok(a, "create table c (k text primary key, p int references p on delete cascade)").await;
    ok(a, "insert into c values (repeat('x', 8180), 1)").await;
    ok(a, "begin; update c set k = 'y'").await;
    let commit = async {
        pause(200).await;
        ok(a, "commit").await
    };
    tokio::join!(ok(b, "begin isolation level read committed; delete from p"), commit);
    ok(b, "commit").await;
    assert_eq!(first(b, "select count(*) from c").await, "0");
}

#[tokio::test(start_paused = true)]
async fn backups_copies_and_truncation_ignore_tombstones() {
    let node = attach(engine(&LocalCluster::new()), &MemoryStore::default());
    resume_jobs(&node);
    let root = &mut session(&node);
    ok(root, "create database d").await;
    let mut s = session_in(&node, "d").await;
    ok(&mut s, "create table t (id int primary key); insert into t values (1)").await;
    for _ in 0..2 {
        ok(&mut s, "update t set id = id + 1").await;
        ok(&mut s, "backup table t into latest in '/b'").await;
    }
    ok(&mut s, "restore from '/b' with new_table_name = u").await;
    assert_eq!(ok(&mut s, "table u").await, ["3", "SELECT 1"]);
    ok(&mut s, "update u set id = 4; truncate u").await;
    s.close();
    drop(s);
    ok(root, "create database e template d").await;
    let copy = &mut session_in(&node, "e").await;
    assert_eq!(ok(copy, "table t union all table u").await, ["3", "SELECT 1"]);
}

#[tokio::test(start_paused = true)]
async fn a_restarted_statement_fires_each_deferred_trigger_once() {
    let node = engine(&LocalCluster::new());
    let (a, b) = (&mut session(&node), &mut session(&node));
    let schema = "create table t (n int); create table log (n int);
        create table u (id int primary key, v int); insert into u values (1, 0);
        create function note() returns trigger language plpgsql as
            $$ begin insert into log values (new.n); return null; end $$;
        create function bump() returns trigger language plpgsql as
            $$ begin update u set v = v + 1 where v >= 0; return null; end $$;
        create constraint trigger a after insert on t initially deferred
            for each row execute function note();
        create constraint trigger b after insert on t deferrable
            for each row execute function bump()";
    ok(a, schema).await;
    let deferring = "set constraints all deferred; insert into t values (1)";
    for (before, restarted) in [
        ("select 1", "insert into t values (1)"),
        ("select 1", "do $$ begin insert into t values (1); end $$"),
        (deferring, "set constraints all immediate"),
        (deferring, "do $$ begin set constraints all immediate; end $$"),
        (deferring, "commit and chain"),
    ] {
        ok(a, "delete from log; update u set v = 0").await;
        ok(a, "begin; update u set id = id + 1").await;
        ok(b, "begin isolation level read committed").await;
        ok(b, before).await;
        let commit = async {
            pause(200).await;
            ok(a, "commit").await
        };
        tokio::join!(ok(b, restarted), commit);
        ok(b, "commit").await;
        assert_eq!(first(b, "select count(*) from log").await, "1", "{restarted}");
        assert_eq!(first(b, "select v from u").await, "1", "{restarted}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_row_that_a_third_transaction_inserts_again_is_no_update() {
    let node = engine(&LocalCluster::new());
    let [holder, other, waiter] = &mut *Box::new([(); 3].map(|()| session(&node)));
    let tables = "create table t (id int primary key, k int, n int); create index on t (k);
        create table s (id int, x int); insert into s values (1, 0), (2, 0)";
    ok(other, tables).await;
    ok(waiter, "set default_transaction_isolation = 'read committed'").await;
    let sum = "n + (select max(x) from s)";
    // A statement that took the new row for an update would add the old `x` to it.
    for write in [
        format!("update t set n = {sum}"),
        format!("update t set n = {sum} where n >= 0"),
        format!("update t set n = {sum} where k = 0"),
        format!("update t set n = {sum} where id in (1, 2)"),
        "update t set n = n + x from s where s.id = t.id".to_owned(),
        "merge into t using s on s.id = t.id when matched then update set n = n + x".to_owned(),
    ] {
        for (change, expected) in [
            (["delete from t where id = 2", "insert into t values (2, 0, 10)"], "10"),
            (["update t set n = 5 where id = 2", "update t set n = 10 where id = 2"], "11"),
        ] {
            ok(other, "delete from t; update s set x = 1").await;
            ok(other, "insert into t values (1, 0, 0), (2, 0, 0)").await;
            ok(holder, "begin; select from t where id = 1 for update").await;
            let replace = async {
                pause(100).await;
                ok(other, change[0]).await;
                ok(other, &format!("{}; update s set x = 2", change[1])).await;
                ok(holder, "commit").await
            };
            tokio::join!(Box::pin(ok(waiter, &write)), Box::pin(replace));
            let found = first(waiter, "select n from t where id = 2").await;
            assert_eq!(found, expected, "{write} beside {change:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lookup_that_waits_behind_a_delete_and_an_insert_skips_the_row() {
    let node = engine(&LocalCluster::new());
    let [deleter, inserter, waiter] = &mut *Box::new([(); 3].map(|()| session(&node)));
    ok(deleter, "create table t (id int primary key, n int); create table s (x int)").await;
    ok(deleter, "insert into t values (1, 0); insert into s values (1)").await;
    for client in [&mut *deleter, &mut *inserter, &mut *waiter] {
        ok(client, "begin isolation level read committed").await;
    }
    ok(deleter, "delete from t").await;
    let insert = ok(inserter, "insert into t values (1, 10); update s set x = 2; commit");
    let update = async {
        pause(100).await;
        ok(waiter, "update t set n = n + (select x from s) where id = 1").await
    };
    let commit = async {
        pause(200).await;
        ok(deleter, "commit").await
    };
    tokio::join!(Box::pin(insert), Box::pin(update), Box::pin(commit));
    assert_eq!(first(waiter, "select n from t").await, "10");
}
