//! Concurrent transactions meet in a distributed database as they do in any other.

use std::sync::Arc;

use sql::session::{Session, SqlEngine};
use txn_testing::LocalCluster;

use super::{engine, first, ok, outcome, pause, rows, run, session, state};

const DISTRIBUTE: &str = "alter database postgres distribute by account with (shards = 8)";
const BEGIN: &str = "begin isolation level read committed";

/// Returns what a locking cursor yields if other transactions commit after its first row.
async fn fetched(is_distributed: bool, key: &str, query: &str, changes: &[&str]) -> String {
    let (mut reader, mut writer) = super::two_sessions();
    let tables = format!(
        "create table t (id int {key}, account int, v text); create index on t (v);
        insert into t select g, g, 'v' || g from generate_series(1, 4) g;
        create table u (id int primary key); insert into u select id from t"
    );
    ok(&mut writer, &tables).await;
    if is_distributed {
        ok(&mut writer, DISTRIBUTE).await;
    }
    ok(&mut reader, &format!("{BEGIN}; set local enable_sort = off; declare c cursor for {query}"))
        .await;
    ok(&mut reader, "fetch 1 c").await;
    for change in changes {
        ok(&mut writer, &format!("{BEGIN}; {change}; commit")).await;
    }
    let found = run(&mut reader, "fetch all c").await.map_err(|error| error.state);
    let is_locked = run(&mut writer, "select from t where id = 3 for update nowait").await.is_err();
    let is_yielded = found.iter().flatten().any(|line| line.starts_with("3,"));
    assert!(is_locked || !is_yielded, "{query}: {changes:?}");
    format!("{found:?}")
}

#[tokio::test(start_paused = true)]
async fn a_locking_cursor_follows_a_row_that_changes_its_tenant() {
    let moves = "update t set account = 20 where id = 3";
    let histories: [&[&str]; 9] = [
        &[moves],
        &[moves, "update t set account = null where id = 3"],
        &[moves, "update t set account = 3 where id = 3"],
        &[moves, "update t set v = 'w' where id = 3"],
        &[moves, "delete from t where id = 3"],
        &[moves, "delete from t where id = 3", "insert into t values (3, 21, 'v3')"],
        &[moves, "delete from t where id = 3; insert into t values (3, 22, 'v3')"],
        &["update t set account = 5 where id > 1"],
        &["update t set id = 9 where id = 3; insert into t values (3, 23, 'v3')"],
    ];
    for (key, query) in [
        ("primary key", "select * from t order by id for update"),
        ("primary key", "select * from t where account < 10 order by id for share"),
        ("primary key", "select * from t where v between 'v' and 'v9' order by v for update"),
        ("primary key", "select t.* from u join t using (id) order by id for update of t"),
        ("", "select * from t order by v for update"),
    ] {
        for changes in histories {
            let expected = fetched(false, key, query, changes).await;
            assert_eq!(fetched(true, key, query, changes).await, expected, "{query}: {changes:?}");
        }
    }
    let found =
        fetched(true, "primary key", "select * from t order by id for update", &[moves]).await;
    assert!(found.contains("3,20,v3"), "{found}");
}

#[tokio::test(start_paused = true)]
async fn a_cursor_waits_for_a_row_that_moves_twice_and_then_updates_it() {
    let (node, mut reader, mut writer) = with_plans().await;
    ok(&mut writer, "insert into tickets values (1, 1, 1), (2, 2, 1)").await;
    let cursor = "declare c cursor for select id, account from tickets where id = 2 for update";
    ok(&mut reader, &format!("{BEGIN}; {cursor}")).await;
    ok(&mut writer, "update tickets set account = 3 where id = 2").await;
    ok(&mut writer, &format!("{BEGIN}; update tickets set account = 4 where id = 2")).await;
    let commit = async {
        pause(500).await;
        ok(&mut writer, "commit").await;
    };
    let (found, ()) = futures::join!(rows(&mut reader, "fetch 1 c"), commit);
    assert_eq!(found, ["2,4"]);
    ok(&mut reader, "update tickets set plan = 2 where current of c; commit").await;
    assert_eq!(first(&mut session(&node), "select * from tickets where id = 2").await, "2,4,2");
}

/// `tickets` locks the plans through proxies, and `jobs` through their rows.
async fn with_plans() -> (Arc<SqlEngine>, Session, Session) {
    let node = engine(&LocalCluster::new());
    let (mut one, other) = (session(&node), session(&node));
    let tables = "create table plans (id bigint primary key, price int);
        insert into plans select g, 0 from generate_series(1, 100) g;
        create table tickets (id int primary key, account int, plan int references plans);
        create table jobs (id int primary key, other int, plan int references plans);
        create table trials (id int primary key, account int, plan int references plans on delete cascade)";
    ok(&mut one, tables).await;
    ok(&mut one, DISTRIBUTE).await;
    let kind = "select kind from meridian_distribution where table_name = 'plans'";
    assert_eq!(first(&mut one, kind).await, "reference");
    (node, one, other)
}

#[tokio::test(start_paused = true)]
async fn a_block_survives_changes_of_a_reference_table() {
    for table in ["tickets", "jobs"] {
        let (_node, mut one, mut other) = with_plans().await;
        ok(&mut one, &format!("{BEGIN}; insert into {table} values (1, 1, 1)")).await;
        // Only a shared table sends its references to the row.
        let lock = run(&mut other, "select from plans where id = 1 for update nowait").await;
        assert_eq!(lock.is_ok(), table == "tickets", "{table}");
        for change in ["update plans set price = 1", "delete from plans where id = 2"] {
            assert_eq!(outcome(&mut other, change, 20_000).await, "00000", "{change}");
        }
        ok(&mut one, "commit").await;
    }
    // Nor does a remover depend on the references to other keys.
    let (_node, mut one, mut other) = with_plans().await;
    ok(&mut one, &format!("{BEGIN}; delete from plans where id = 2")).await;
    assert_eq!(outcome(&mut other, "insert into tickets values (1, 1, 1)", 20_000).await, "00000");
    ok(&mut one, "commit").await;
}

#[tokio::test(start_paused = true)]
async fn a_reference_and_the_removal_of_its_key_wait_for_each_other() {
    let removals = [
        "delete from plans where id = 1",
        "delete from plans",
        "update plans set id = 0 where id = 1",
    ];
    for table in ["tickets", "jobs"] {
        let insert = format!("insert into {table} values (1, 1, 1)");
        for removal in removals {
            for (earlier, later) in [(&*insert, removal), (removal, &*insert)] {
                let (_node, mut one, mut other) = with_plans().await;
                ok(&mut other, "set default_transaction_isolation = 'read committed'").await;
                ok(&mut one, &format!("{BEGIN}; {earlier}")).await;
                let commit = async {
                    pause(2_000).await;
                    ok(&mut one, "commit").await;
                };
                let (refusal, ()) = futures::join!(state(&mut other, later), commit);
                assert_eq!(refusal, "23503", "{earlier}, then {later}");
            }
        }
    }
    let (_node, mut one, mut other) = with_plans().await;
    ok(&mut one, &format!("{BEGIN}; insert into trials values (1, 1, 1)")).await;
    let commit = async {
        pause(2_000).await;
        ok(&mut one, "commit").await;
    };
    let cascade = format!("{BEGIN}; {}; commit", removals[0]);
    futures::join!(ok(&mut other, &cascade), commit);
    assert_eq!(first(&mut one, "select count(*) from trials").await, "0");

    ok(&mut one, "begin isolation level repeatable read; select from plans").await;
    ok(&mut other, "delete from plans where id = 2").await;
    assert_eq!(state(&mut one, "insert into tickets values (1, 1, 2); commit").await, "40001");
}

#[tokio::test(start_paused = true)]
async fn a_reference_whose_locks_are_lost_leaves_no_orphan() {
    let cluster = LocalCluster::new();
    let node = engine(&cluster);
    let (mut one, mut other) = (session(&node), session(&node));
    let tables = "create table plans (id int primary key); insert into plans values (1);
        create table tickets (id int primary key, account int, plan int references plans)";
    ok(&mut one, tables).await;
    ok(&mut one, DISTRIBUTE).await;
    ok(&mut one, &format!("{BEGIN}; insert into tickets values (1, 1, 1)")).await;
    cluster.change_lease(&sql::row::database_prefix(node.database));
    let removal = format!("{BEGIN}; delete from plans; commit");
    let commit = async {
        pause(2_000).await;
        run(&mut one, "commit").await
    };
    let (removed, committed) = futures::join!(run(&mut other, &removal), commit);
    assert_ne!(removed.is_ok(), committed.is_ok(), "{removed:?}, {committed:?}");
}
