//! Tests that programs written for release 0.1.0 keep working.

use sql::object_store::MemoryStore;
use sql::session::Session;

use super::backups::new_cluster;
use super::{Transcript, first, new_session, ok, outcome, pause, rows, state, two_sessions};

const FIRST_RELEASE: &str = "set compatible_release = '0.1'";

/// Runs a text that must succeed with one warning, and returns its output.
async fn warned(session: &mut Session, text: &str) -> Vec<String> {
    let mut output = Transcript::default();
    session.simple_query(text, &mut output).await.expect(text);
    assert_eq!(output.notices.iter().filter(|it| it.is_warning()).count(), 1, "{text}");
    output.lines
}

/// Returns two sessions, and keeps the tables `price` and `sale` in different ranges.
async fn shop() -> (Session, Session) {
    let (mut one, other) = two_sessions();
    for text in [
        "create table price (k int primary key, v int); insert into price values (1, 0)",
        "create table sale (k int primary key, v int, parent int references sale)",
        "insert into sale values (1, 0), (2, 0); create index on sale (v)",
        "alter table sale split at values (0)",
    ] {
        ok(&mut one, text).await;
    }
    (one, other)
}

#[tokio::test(start_paused = true)]
async fn a_slow_block_commits_although_its_reads_have_changed() {
    for write in [
        "insert into sale values (3, 1)",
        "update sale set v = 1 where k = 1",
        "table sale; insert into sale values (3, 1)",
        "insert into sale values (3, 0, 1); update sale set v = 1 where k = 1",
    ] {
        for (strict, expected) in [("off", ["00000", "1"]), ("on", ["40001", "0"])] {
            let (mut one, mut other) = shop().await;
            ok(&mut one, &format!("set strict_commit_time = {strict}")).await;
            ok(&mut one, "begin; select v from price where k = 1").await;
            ok(&mut other, "update price set v = 1").await;
            pause(300).await;
            ok(&mut one, write).await;
            let ended = outcome(&mut one, "commit", 5_000).await;
            let sold = first(&mut other, "select sum(v) from sale").await;
            assert_eq!([ended, sold.as_str()], expected, "{write}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_block_commits_no_write_skew() {
    let (mut one, mut other) = shop().await;
    ok(&mut one, "begin; table price; table sale").await;
    ok(&mut other, "update price set v = (select count(*) from sale)").await;
    pause(300).await;
    assert_eq!(state(&mut one, "insert into sale values (3, 1); commit").await, "40001");
}

#[tokio::test(start_paused = true)]
async fn a_slow_block_with_unchanged_reads_commits_at_its_write() {
    let (mut one, mut other) = shop().await;
    ok(&mut one, "begin; table price; table sale").await;
    pause(1_000).await;
    ok(&mut one, "insert into sale values (3, 1); commit").await;
    let before = "select count(*) from sale as of system time '-250ms'";
    assert_eq!(first(&mut other, before).await, "2");
}

#[tokio::test(start_paused = true)]
async fn detach_drops_an_option_that_cannot_apply() {
    let detach = "alter table p detach partition p1";
    for (setup, text) in [
        ("", format!("begin; {detach} concurrently; commit")),
        ("", format!("do $$ begin {detach} concurrently; end $$")),
        ("", format!("{detach} finalize")),
        ("create table rest partition of p default", format!("{detach} concurrently")),
    ] {
        let mut one = new_session();
        let tables = "create table p (a int) partition by list (a);
                      create table p1 partition of p for values in (1); insert into p values (1)";
        ok(&mut one, &format!("{tables}; {setup}")).await;
        warned(&mut one, &text).await;
        ok(&mut one, "insert into p1 values (2)").await;
        let counts = "select (select count(*) from p), count(*) from p1";
        assert_eq!(first(&mut one, counts).await, "0,2", "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn reindex_of_intact_indexes_blocks_nobody() {
    let (mut one, mut other) = shop().await;
    ok(&mut one, "begin; reindex table sale").await;
    warned(&mut one, "reindex index concurrently sale_v_idx").await;
    assert_eq!(outcome(&mut other, "update sale set v = 2", 500).await, "00000");
    ok(&mut one, "commit").await;
    assert_eq!(state(&mut one, "begin; reindex schema concurrently public").await, "25001");
}

#[tokio::test(start_paused = true)]
async fn earlier_syntax_runs_with_a_warning() {
    let (mut one, _) = shop().await;
    for (query, expected) in [
        ("select substr('abc' from 2 for 1)", "b"),
        ("select first_value(k) respect nulls over () from price", "1"),
        ("select count(*) from sale tablesample bernoulli (100 percent)", "2"),
        ("select count() from sale", "2"),
        ("select * as z from price", "1,0"),
    ] {
        assert_eq!(warned(&mut one, query).await[0], expected);
        warned(&mut one, &format!("create view v as {query}")).await;
        assert_eq!(first(&mut one, "table v; drop view v").await, expected);
    }
    for text in [
        "explain (wal) select 1",
        "explain (serialize) select 1",
        "explain (analyze, generic_plan) select 1",
        "comment on extension hstore is 'not installed'",
        "create table moved (k int) with (nonsense = 1)",
        "insert into moved with d as (delete from sale returning k) table d",
    ] {
        warned(&mut one, text).await;
    }
    let options = "select reloptions from pg_class where relname = 'moved'";
    assert_eq!(first(&mut one, options).await, "{nonsense=1}");
    let cursor = "declare c cursor with hold for with d as (delete from moved returning k) table d order by 1";
    warned(&mut one, cursor).await;
    assert_eq!(rows(&mut one, "fetch all c").await, ["1", "2"]);
    assert!(rows(&mut one, "select k from sale union table moved").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_read_only_transaction_locks_rows_with_a_warning() {
    let (mut one, mut other) = shop().await;
    let setup = "create temp table own as table price;
        create function hold() returns int language plpgsql as
            'begin for i in 1..3 loop perform from price for share; end loop; return 0; end'";
    ok(&mut one, setup).await;
    for text in [
        "select v from price where k = 1 for update",
        "select v from (select v from price for share) p",
        "select price.v from price join sale using (k) limit 1 for key share of price skip locked",
        "with p as materialized (select v from price for no key update) table p",
        "select hold()",
    ] {
        ok(&mut one, "begin isolation level read committed, read only").await;
        assert_eq!(warned(&mut one, text).await[0], "0");
        assert_eq!(state(&mut other, "select from price for update nowait").await, "55P03");
        ok(&mut one, "commit").await;
    }
    let mut output = Transcript::default();
    let allowed = "begin read only; table price; table own for update;
        update own set v = price.v from price; commit; table price for update";
    one.simple_query(allowed, &mut output).await.expect("runs");
    assert!(output.notices.is_empty(), "{:?}", output.notices);
}

#[tokio::test(start_paused = true)]
async fn a_setting_makes_now_follow_the_clock() {
    let (mut one, mut other) = two_sessions();
    let test = "'now'::timestamptz = now()";
    let body = format!("$$ begin return {test}; end $$");
    ok(&mut one, &format!("create function f() returns bool language plpgsql as {body}")).await;
    ok(&mut one, FIRST_RELEASE).await;
    for (session, expected) in [(&mut one, "t,t"), (&mut other, "f,f")] {
        ok(session, &format!("prepare q as select {test}, f(); execute q")).await;
        pause(10).await;
        assert_eq!(first(session, "execute q").await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_setting_makes_strong_table_locks_block_readers() {
    for (setup, expected) in [("", "00000"), (FIRST_RELEASE, "waits")] {
        let (mut one, mut other) = shop().await;
        ok(&mut one, &format!("{setup}; begin; lock sale in exclusive mode")).await;
        assert_eq!(outcome(&mut other, "table sale", 2_000).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_setting_makes_restore_return_two_columns() {
    let (_engine, mut root) = new_cluster(&MemoryStore::default());
    ok(&mut root, "create table t (a int)").await;
    ok(&mut root, "backup table t into '/b'").await;
    for (setup, columns) in [("", 5), (FIRST_RELEASE, 2)] {
        ok(&mut root, &format!("{setup}; drop table t")).await;
        assert_eq!(first(&mut root, "restore table t from '/b'").await.split(',').count(), columns);
    }
}
