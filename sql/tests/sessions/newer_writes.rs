//! Virtual columns and the newer forms of MERGE and RETURNING in upgrades and backups.

use sql::object_store::MemoryStore;
use txn::version::ClusterVersion;

use super::backups::new_cluster;
use super::{first, ok, run, session_in, unfinalized_session};

#[tokio::test(start_paused = true)]
async fn stored_definitions_wait_for_the_upgrade_to_be_finalized() {
    let (mut root, version) = unfinalized_session(ClusterVersion::BASE);
    ok(&mut root, "create table t (a int); update t set a = 1 returning old.a").await;
    let gated = [
        "create table u (a int, b int generated always as (a))",
        "alter table t add b int generated always as (a) virtual",
        "create view who as select system_user",
        "create view bytes as select a::bytea from t",
        "create view named as select regexp_like(string => a::text, pattern => '1') from t",
        "create view ordered as select a::text collate unicode < 'b' as is_less from t",
        "create table words (word text collate pg_c_utf8)",
        "create function f() returns int begin atomic update t set a = 1 returning old.a; end",
        "create procedure p() begin atomic
            merge into t using (select 1) s on true when not matched by source then delete; end",
    ];
    for text in gated {
        assert!(run(&mut root, text).await.unwrap_err().message.contains("finalize-upgrade"));
    }
    version.activate(ClusterVersion::NEWEST);
    for text in gated {
        ok(&mut root, text).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_virtual_column_survives_a_restore() {
    let store = MemoryStore::default();
    let (engine, mut root) = new_cluster(&store);
    ok(&mut root, "create database shop").await;
    let table =
        "create table t (a int, b int generated always as (a * 2)); insert into t values (1)";
    ok(&mut session_in(&engine, "shop").await, table).await;
    ok(&mut root, "backup database shop into '/shop'").await;
    ok(&mut root, "restore from '/shop' with new_db_name = store").await;
    let mut restored = session_in(&engine, "store").await;
    assert_eq!(first(&mut restored, "update t set a = 4 returning old.b, new.b").await, "2,8");
    let kind =
        "select attgenerated from pg_attribute where attrelid = 't'::regclass and attname = 'b'";
    assert_eq!(first(&mut restored, kind).await, "v");
}

#[tokio::test(start_paused = true)]
async fn a_column_that_is_computed_on_read_needs_version_4() {
    let (mut root, version) = unfinalized_session(ClusterVersion(3));
    ok(&mut root, "set virtual_on_read = on; create table t (a int)").await;
    let gated = [
        "create table u (a int, b int generated always as (a))",
        "alter table t add b int generated always as (a)",
    ];
    for text in gated {
        assert!(run(&mut root, text).await.unwrap_err().message.contains("finalize-upgrade"));
    }
    version.activate(ClusterVersion::NEWEST);
    for text in gated {
        ok(&mut root, text).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_restored_column_is_still_computed_on_read() {
    let (engine, mut root) = new_cluster(&MemoryStore::default());
    ok(&mut root, "create database shop").await;
    let table =
        "set virtual_on_read = on; create table t (a int, r int generated always as (6 / a));
        insert into t values (0), (2)";
    ok(&mut session_in(&engine, "shop").await, table).await;
    ok(&mut root, "backup database shop into '/shop'").await;
    ok(&mut root, "restore from '/shop' with new_db_name = store").await;
    let mut restored = session_in(&engine, "store").await;
    assert_eq!(first(&mut restored, "select r from t where a = 2").await, "3");
    ok(&mut restored, "insert into t values (0)").await;
    assert_eq!(run(&mut restored, "table t").await.unwrap_err().state.as_str(), "22012");
}

#[tokio::test(start_paused = true)]
async fn objects_from_before_version_4_hide_newer_ones_of_the_same_name() {
    let (mut root, _) = unfinalized_session(ClusterVersion(3));
    ok(&mut root, "create collation unicode (locale = 'C')").await;
    assert_eq!(first(&mut root, "select 'a' < 'B' collate unicode").await, "f");
    assert_eq!(first(&mut root, "select 'a' < 'B' collate pg_catalog.unicode").await, "t");
    let own = "create function regexp_count(string text, pattern text) returns int return 42";
    ok(&mut root, own).await;
    assert_eq!(first(&mut root, "select regexp_count(string => 'a', pattern => 'a')").await, "42");
    assert_eq!(first(&mut root, "select system_user from (select 1 system_user) q").await, "1");
}

#[tokio::test(start_paused = true)]
async fn the_tag_of_alter_repeats_its_keyword() {
    let mut root = super::new_session();
    ok(&mut root, "create table t (a int); create index i on t (a); create view v as table t")
        .await;
    for (text, tag) in [
        ("alter index t rename to u", "ALTER INDEX"),
        ("alter table i rename to j", "ALTER TABLE"),
        ("alter table v rename to w", "ALTER TABLE"),
        ("alter view if exists missing rename to x", "ALTER VIEW"),
    ] {
        assert_eq!(ok(&mut root, text).await.pop().unwrap(), tag);
    }
}

#[tokio::test(start_paused = true)]
async fn argument_names_and_canonical_keys_wait_for_the_upgrade() {
    let (mut root, version) = unfinalized_session(ClusterVersion(3));
    let gated = [
        "create view die as select random(min => 1, max => 6)",
        "create function roll() returns int return random(min => 1, max => 6)",
    ];
    for text in gated {
        assert!(run(&mut root, text).await.unwrap_err().message.contains("finalize-upgrade"));
    }
    ok(&mut root, "create table t (q tsquery unique); insert into t values ('a:A'), ('a:B')").await;
    version.activate(ClusterVersion::NEWEST);
    for text in gated {
        ok(&mut root, text).await;
    }
    // The earlier index still finds and removes its entries.
    for text in ["insert into t values ('a:A')", "create unique index on t (q)"] {
        assert_eq!(run(&mut root, text).await.unwrap_err().state.as_str(), "23505");
    }
    ok(&mut root, "delete from t; insert into t values ('a:A'); create unique index on t (q)")
        .await;
    let error = run(&mut root, "insert into t values ('a:B')").await.unwrap_err();
    assert_eq!(error.state.as_str(), "23505");
}

#[tokio::test(start_paused = true)]
async fn a_virtual_column_that_fails_a_write_is_named() {
    let (_, mut root) = new_cluster(&MemoryStore::default());
    let table =
        "create table t (a int primary key, b int, r int generated always as (a / b) virtual)";
    ok(&mut root, &format!("{table}; insert into t values (1, 1)")).await;
    for statement in ["insert into t values (2, 0)", "update t set b = 0 where a = 1"] {
        let error = run(&mut root, statement).await.expect_err("0.2.0 has promised this");
        assert_eq!(error.state.as_str(), "22012");
        assert!(error.hint.is_some_and(|it| it.contains("virtual column \"r\"")), "{statement}");
    }
}
