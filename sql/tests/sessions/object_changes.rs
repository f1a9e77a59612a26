//! Changes of functions, types and other objects without rows, beside transactions that use them.
//!
//! The expected results are PostgreSQL's, unless a comment says otherwise.

use txn::Mutant;
use txn_testing::LocalCluster;

use super::lock_levels::{LONG, pair};
use super::{engine, first, ok, outcome, pause, session, state};

const LEVELS: [&str; 3] = ["read committed", "repeatable read", "serializable"];

const SETUP: &str = "create table log (n int);
    create function f(int) returns int language plpgsql as 'begin return 1; end';
    create function f(text) returns int language sql as 'select 2';
    create function lone() returns int language sql as 'select 3';
    create function g(int) returns int language sql immutable return 4;
    create function g(text) returns int language sql immutable return 5;
    create type mood as enum ('sad', 'glad'); create type spare as enum ('a');
    create type pair as (x int); create domain amount as int;
    create table t (n int default g(1), m mood, p pair); insert into t values (1, 'sad', '(1)');
    create view v as select g(n) from t where m = 'sad'; create view zero as select 0::amount;
    create function is_sad(m mood) returns bool return m = 'sad'";

/// Runs a query before a change, while that is open, and after its commit. Nobody may wait.
async fn check(setup: &str, (query, before): (&str, &str), change: &str, after: &str) {
    for level in LEVELS {
        let case = format!("{level}: {change}");
        let [changer, user] = &mut *pair(setup).await;
        ok(user, &format!("begin isolation level {level}; insert into log values (1)")).await;
        assert_eq!(first(user, query).await, before, "{case}");
        assert_eq!(outcome(changer, &format!("begin; {change}"), 5_000).await, "00000", "{case}");
        assert_eq!(outcome(user, query, 100).await, "00000", "{case}");
        assert_eq!(first(user, query).await, before, "{case}");
        ok(changer, "commit").await;
        ok(user, "savepoint s").await;
        match outcome(user, query, LONG).await {
            "00000" => assert_eq!(first(user, query).await, after, "{case}"),
            failure => {
                assert_eq!(failure, after, "{case}");
                ok(user, "rollback to s").await;
            }
        }
        ok(user, "commit").await;
        assert_eq!(first(changer, "select count(*) from log").await, "1", "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_of_a_function_waits_for_no_caller() {
    let again = "drop function lone; create function lone() returns text return 'new'";
    for (query, change, after) in [
        (("select lone()", "3"), "drop function lone", "42883"),
        (("select lone()", "3"), again, "new"),
        (("select f(1)", "1"), "drop function f(int)", "42883"),
        (("select f(1)", "1"), "drop function f(text)", "1"),
        (("select f(null::int) is null", "f"), "alter function f(int) strict cost 5", "t"),
        (("select f(1)", "1"), "alter function f(int) rename to lone", "42883"),
        (("table v", "4"), "alter function g(int) rename to h", "4"),
        (
            ("insert into t default values returning n", "4"),
            "alter function g(int) rename to lone",
            "4",
        ),
    ] {
        check(SETUP, query, change, after).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_of_a_type_waits_for_no_user() {
    let rename = "alter type mood rename value 'sad' to 'low'";
    for (query, change, after) in [
        (("select 'a'::spare", "a"), "drop type spare", "42704"),
        (("select p from t", "(1)"), "alter type pair add attribute y int", "(1,)"),
        (("select (p).x from t", "1"), "alter type pair rename attribute x to y", "42703"),
        (("select 0::amount", "0"), "alter domain amount add check (value > 0)", "23514"),
        (("table zero", "0"), "alter domain amount add check (value > 0)", "23514"),
        (("table v", "4"), rename, "4"),
        (("select is_sad(m), m from t", "t,sad"), rename, "t,low"),
    ] {
        check(SETUP, query, change, after).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_drop_of_another_object_waits_for_no_user() {
    let setup = "create table log (n int); create extension pg_trgm;
        create collation plain (locale = 'C'); create aggregate total(int) (sfunc = int4pl, stype = int)";
    for (query, change, after) in [
        (("select similarity('a', 'a')", "1"), "drop extension pg_trgm", "42883"),
        (("select 'a' collate plain", "a"), "drop collation plain", "42704"),
        (("select total(n) from log", "1"), "drop aggregate total(int)", "42883"),
    ] {
        check(setup, query, change, after).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_outlives_its_lease_on_a_dropped_function() {
    for last in ["commit", "select from log; commit"] {
        let [changer, user] = &mut *pair(SETUP).await;
        ok(user, "begin isolation level read committed; insert into log values (lone())").await;
        ok(changer, "drop function lone").await;
        pause(12_000).await;
        ok(user, last).await;
        assert_eq!(first(changer, "table log").await, "3");
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_object_gets_no_dependent() {
    for (drop, creation, missing) in [
        ("drop function lone", "create view w as select lone()", "42883"),
        ("drop function f(text)", "create table w (n int default f(''::text))", "42883"),
        ("drop type spare", "create table w (s spare)", "42704"),
    ] {
        let begin = "begin isolation level read committed; select lone(), f(1), 'a'::spare";
        let [changer, user] = &mut *pair(SETUP).await;
        ok(user, &format!("{begin}; {creation}")).await;
        // PostgreSQL 15 does not wait, and leaves the dependency dangling.
        assert_eq!(outcome(changer, drop, LONG).await, "waits", "{drop}");
        ok(user, &format!("rollback; {begin}")).await;
        ok(changer, drop).await;
        assert_eq!(state(user, creation).await, missing, "{drop}");
    }
}

/// A function that has left its descriptor must not get the default owner and privileges.
#[tokio::test(start_paused = true)]
async fn an_old_snapshot_does_not_make_a_dropped_overload_public() {
    let setup = "create role app; create function f(text) returns int return 1;
        create function f(int) returns int return 2; revoke all on function f(int) from public";
    let [changer, user] = &mut *pair(setup).await;
    ok(user, "set role app").await;
    ok(user, "begin isolation level repeatable read read only; select pg_export_snapshot()").await;
    ok(changer, "drop function f(int)").await;
    assert_eq!(state(user, "select f(1)").await, "42501");
}

#[tokio::test(start_paused = true)]
async fn an_open_cursor_does_not_gain_the_privileges_of_a_new_definer() {
    let setup = "create role app; create function who() returns text language plpgsql
        as 'begin return current_user; end'";
    let [changer, user] = &mut *pair(setup).await;
    ok(user, "set role app").await;
    ok(user, "begin; declare c cursor for select who() from generate_series(1, 5000)").await;
    assert_eq!(first(user, "fetch c").await, "app");
    ok(changer, "revoke all on function who from public; alter function who security definer")
        .await;
    assert_eq!(ok(user, "fetch all c").await[4_998], "app");
}

#[tokio::test(start_paused = true)]
async fn a_deferred_trigger_follows_its_renamed_function() {
    let setup = "create table t (n int); create table log (n int);
        create function note() returns trigger language plpgsql
            as 'begin insert into log values (new.n); return null; end';
        create function note(int) returns int return 1;
        create constraint trigger note after insert on t initially deferred
            for each row execute function note()";
    let [changer, user] = &mut *pair(setup).await;
    ok(user, "begin isolation level read committed; insert into t values (7)").await;
    assert_eq!(outcome(changer, "alter function note() rename to record", 5_000).await, "00000");
    assert_eq!(outcome(user, "select from log; commit", 5_000).await, "00000");
    assert_eq!(first(user, "table log").await, "7");
}

/// PostgreSQL stores the invalid value.
#[tokio::test(start_paused = true)]
async fn a_cursor_does_not_carry_a_value_past_a_new_domain_constraint() {
    for (write, end) in [
        ("insert into t values (r.n)", "23514"),
        ("execute 'create table u as select $1 n' using r.n", "55000"),
    ] {
        let [changer, user] = &mut *pair("create domain d as int; create table t (n d)").await;
        ok(user, "begin isolation level read committed; declare k cursor for select 0::d n").await;
        ok(user, "select 1").await;
        ok(changer, "alter domain d add check (value > 0)").await;
        let body =
            format!("declare k refcursor = 'k'; r record; begin fetch k into r; {write}; end");
        assert_eq!(outcome(user, &format!("do $b$ {body} $b$"), 5_000).await, end, "{write}");
    }
}

/// The statements in these bodies do not name the type to which their values are converted.
#[tokio::test(start_paused = true)]
async fn a_cached_conversion_in_a_function_follows_its_type() {
    let setup = "create domain amount as int; create type mood as enum ('sad');
        create function variable() returns int language plpgsql as 'declare n amount = 0; begin return n; end';
        create function result() returns amount language plpgsql as 'begin return 0; end';
        create function last() returns amount language sql as 'select 1; select 0';
        create function label() returns mood language plpgsql as 'begin return ''sad''; end'";
    let [changer, user] = &mut *pair(setup).await;
    ok(user, "select variable(), result(), last(), label()").await;
    ok(changer, "alter domain amount add check (value > 0)").await;
    ok(changer, "alter type mood rename value 'sad' to 'low'").await;
    for (name, end) in
        [("variable", "23514"), ("result", "23514"), ("last", "23514"), ("label", "22P02")]
    {
        assert_eq!(state(user, &format!("select {name}()")).await, end, "{name}");
    }
}

/// PostgreSQL stores the invalid value.
#[tokio::test(start_paused = true)]
async fn a_variable_does_not_carry_a_value_past_a_new_domain_constraint() {
    let setup = "create domain amount as int; create table t (n amount);
        create function late() returns void language plpgsql as
            'declare n amount = 0; begin perform pg_sleep(3); insert into t values (n); end'";
    let [changer, user] = &mut *pair(setup).await;
    let change = async {
        pause(500).await;
        outcome(changer, "alter domain amount add check (value > 0)", 2_000).await
    };
    let ends = tokio::join!(Box::pin(outcome(user, "select late()", 20_000)), Box::pin(change));
    assert_eq!(ends, ("23514", "00000"));
}

/// The labels trade places, so the new view would select the other row with the old table.
#[tokio::test(start_paused = true)]
async fn a_running_statement_does_not_read_a_new_view_with_old_labels() {
    let setup = "create type mood as enum ('sad', 'glad'); create table t (id int, m mood);
        insert into t values (1, 'sad'), (2, 'glad'); create view v as select id from t where m = 'sad';
        create function late() returns int language plpgsql as
            'begin perform from t; perform pg_sleep(4); return (select id from v); end'";
    let swap = "alter type mood rename value 'sad' to 'x';
        alter type mood rename value 'glad' to 'sad'; alter type mood rename value 'x' to 'glad'";
    let mutated = LocalCluster::with_mutant(Mutant::SpellingUnchecked);
    for (cluster, expected) in [(LocalCluster::new(), "1"), (mutated, "2")] {
        let [changer, user] = &mut *Box::new([(); 2].map(|()| session(&engine(&cluster))));
        ok(changer, setup).await;
        let change = async {
            pause(500).await;
            outcome(changer, swap, 3_000).await
        };
        let (found, end) = tokio::join!(Box::pin(first(user, "select late()")), Box::pin(change));
        assert_eq!((found.as_str(), end), (expected, "00000"));
    }
}

/// The update is bound before the attribute exists, and then gets the newest version of the row.
#[tokio::test(start_paused = true)]
async fn a_running_update_keeps_a_new_attribute() {
    let [changer, user] = &mut *pair(SETUP).await;
    ok(changer, "begin isolation level read committed; select from t for update").await;
    ok(user, "begin isolation level read committed; select from t").await;
    let change = async {
        pause(500).await;
        ok(changer, "alter type pair add attribute y int").await;
        ok(changer, "update t set p = (1, 2); commit").await
    };
    tokio::join!(Box::pin(ok(user, "update t set n = 2")), Box::pin(change));
    assert_eq!(ok(user, "commit; select n, p from t").await[1], "2,(1,2)");
}
