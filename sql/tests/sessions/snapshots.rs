//! Exported snapshots, and what a client is told about a serialization failure.

use sql::session::Session;
use txn_testing::LocalCluster;

use super::{engine, first, ok, outcome, pause, run, session, state};

const BEGIN: &str = "begin isolation level repeatable read";

/// Returns an open exporter, two sessions on another node, and the import statement.
async fn exported() -> ([Session; 3], String) {
    let cluster = LocalCluster::new();
    let (mut exporter, there) = (session(&engine(&cluster)), engine(&cluster));
    ok(&mut exporter, "create table t (a int primary key, n int); create table u as select 1 a")
        .await;
    ok(&mut exporter, "insert into t values (1, 1), (2, 1)").await;
    ok(&mut exporter, BEGIN).await;
    let name = first(&mut exporter, "select pg_export_snapshot()").await;
    ([exporter, session(&there), session(&there)], format!("set transaction snapshot '{name}'"))
}

#[tokio::test(start_paused = true)]
async fn exporter_and_importer_see_the_same_rows() {
    let ([mut exporter, mut importer, mut writer], import) = exported().await;
    ok(&mut writer, "update t set n = 10").await;
    ok(&mut writer, "create index on t (n); drop table u; create table u as select 2 a").await;
    // The importer's node now has a cached plan for the new table.
    assert_eq!(ok(&mut writer, "select a from u").await[0], "2");
    ok(&mut importer, &format!("{BEGIN} read only; {import}")).await;
    for reader in [&mut exporter, &mut importer] {
        ok(
            reader,
            "lock table t in access share mode nowait; select pg_advisory_xact_lock_shared(1)",
        )
        .await;
        assert_eq!(ok(reader, "select count(*) from t where n = 1").await[0], "2");
        assert_eq!(ok(reader, "select a from u").await[0], "1");
        assert_eq!(ok(reader, "commit").await, ["COMMIT"]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_importer_writes_only_rows_that_have_not_changed() {
    let ([_exporter, mut importer, mut writer], import) = exported().await;
    ok(&mut writer, "update t set n = 10 where a = 1").await;
    ok(&mut importer, &format!("{BEGIN}; {import}; update t set n = n + 1 where a = 2; commit"))
        .await;
    ok(&mut importer, &format!("{BEGIN}; {import}")).await;
    let error = run(&mut importer, "update t set n = n + 1 where a = 1").await.unwrap_err();
    assert_eq!(error.state.as_str(), "40001");
    let hint = error.hint.unwrap();
    assert!(hint.contains("retried") && hint.contains("default_transaction_isolation"), "{hint}");
    assert_eq!(ok(&mut writer, "select n from t order by a").await[..2], ["10", "2"]);
}

#[tokio::test(start_paused = true)]
async fn invalid_imports_are_refused() {
    let ([mut exporter, mut importer, _], import) = exported().await;
    for (text, expected) in [
        (format!("{BEGIN}; select 1; {import}"), "25001"),
        (format!("begin isolation level read committed; {import}"), "0A000"),
        (format!("{BEGIN}; set transaction snapshot 'nonsense'"), "22023"),
        (format!("{BEGIN}; set transaction snapshot 'FFFFFFFF-FFFFFFFF-1'"), "22023"),
        (format!("{BEGIN}; savepoint s; select pg_export_snapshot()"), "25001"),
    ] {
        assert_eq!(state(&mut importer, &text).await, expected, "{text}");
        ok(&mut importer, "rollback").await;
    }
    ok(&mut exporter, "commit").await;
    assert_eq!(state(&mut importer, &format!("{BEGIN}; {import}")).await, "22023");
}

#[tokio::test(start_paused = true)]
async fn an_old_snapshot_shows_nothing_that_the_role_may_not_read() {
    let (grant, join) = ("grant select on secret to bob", "grant readers to bob");
    let view = "create view shown as table secret; grant select on shown to bob";
    let function = "create function f() returns int language sql stable security definer \
        as 'select a from secret'";
    let closed = &*format!("{function}; revoke all on function f from public");
    let execute = "grant execute on function f to bob";
    for (before, changes, query, expected) in [
        (grant, ["revoke select on secret from bob", "drop table secret"], "table secret", "42P01"),
        ("", ["truncate secret", grant], "table secret", "40001"),
        ("", ["truncate secret", join], "table secret", "40001"),
        ("", ["truncate secret", view], "table shown", "40001"),
        ("", ["alter table secret drop b", join], "table secret", "40001"),
        ("", ["truncate secret", function], "select f()", "40001"),
        (closed, ["truncate secret", execute], "select f()", "40001"),
        (closed, ["", execute], "select f()", "00000"),
        (function, ["truncate secret", execute], "select f()", "00000"),
        ("", ["", grant], "table secret", "00000"),
        (grant, ["truncate secret", join], "table secret", "00000"),
    ] {
        for mode in ["read only", "read write"] {
            let node = engine(&LocalCluster::new());
            let [mut root, mut exporter, mut importer] = [(); 3].map(|()| session(&node));
            let setup = "create role bob; create role readers; \
                create table secret as select 1 a, 2 b; grant select on secret to readers";
            ok(&mut root, &format!("{setup}; {before}")).await;
            ok(&mut exporter, "set role bob").await;
            ok(&mut importer, "set role bob").await;
            ok(&mut exporter, &format!("{BEGIN} {mode}")).await;
            let name = first(&mut exporter, "select pg_export_snapshot()").await;
            for change in changes {
                ok(&mut root, change).await;
            }
            // The session remembers the checks that a plan has passed.
            for _ in 0..3 {
                outcome(&mut importer, query, 5_000).await;
            }
            ok(&mut importer, &format!("{BEGIN} {mode}; set transaction snapshot '{name}'")).await;
            for reader in [&mut importer, &mut exporter] {
                assert_eq!(outcome(reader, query, 5_000).await, expected, "{changes:?}, {mode}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_historical_read_reaches_no_rows_from_before_a_grant() {
    let mut one = session(&engine(&LocalCluster::new()));
    ok(&mut one, "create role bob; create table secret as select 1 a").await;
    pause(10_000).await;
    ok(&mut one, "truncate secret; grant select on secret to bob").await;
    for (role, expected) in [("none", "00000"), ("bob", "42501")] {
        for query in ["table secret", "select pg_export_snapshot()"] {
            ok(&mut one, &format!("set role {role}")).await;
            ok(&mut one, "begin as of system time '-5s'").await;
            assert_eq!(outcome(&mut one, query, 5_000).await, expected, "{query}");
            ok(&mut one, "rollback").await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_savepoint_takes_no_snapshot() {
    let node = engine(&LocalCluster::new());
    let (mut reader, mut writer) = (session(&node), session(&node));
    ok(&mut writer, "create table t (a int primary key)").await;
    ok(&mut reader, &format!("{BEGIN}; savepoint a; savepoint b; rollback to b; release b")).await;
    for value in 1..=2 {
        pause(2_000).await;
        ok(&mut writer, &format!("insert into t values ({value})")).await;
        assert_eq!(first(&mut reader, "select count(*) from t").await, "1");
        ok(&mut reader, "rollback to a").await;
    }
}
