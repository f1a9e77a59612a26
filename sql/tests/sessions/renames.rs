//! What the transactions see that a rename of a schema, a type or a function did not wait for.

use super::lock_levels::{LONG, pair};
use super::{first, ok, outcome, pause, state};

const LEVELS: [&str; 3] = ["read committed", "repeatable read", "serializable"];

#[tokio::test(start_paused = true)]
async fn an_open_transaction_follows_new_names() {
    let setup = "create type mood as enum ('sad');
        create function one() returns int language sql immutable return 1;
        create table t (id int default one(), m mood default 'sad'::mood check (id = one()))";
    let renames = "alter type mood rename to feeling; alter function one rename to unit";
    for level in LEVELS {
        let [changer, user] = &mut *pair(setup).await;
        let begin = format!("begin isolation level {level}; select one(), 'sad'::mood");
        ok(user, &format!("{begin}; insert into t default values")).await;
        assert_eq!(outcome(changer, renames, 5_000).await, "00000", "{level}");
        let text = "insert into t default values returning unit(), m = 'sad'::feeling; commit";
        assert_eq!(first(user, text).await, "1,t", "{level}");
        assert_eq!(state(user, "select one()").await, "42883");
        let text = "select pg_get_constraintdef(oid) from pg_constraint where contype = 'c'";
        assert_eq!(first(user, text).await, "CHECK ((id = unit()))");
    }
}

/// Foreign key checks must stay with their tables, although the names now mean others.
#[tokio::test(start_paused = true)]
async fn an_open_transaction_survives_a_swap_of_schemas() {
    let tables = |schema: &str, key: u32| {
        format!(
            "create schema {schema}; create table {schema}.p (id int primary key);
            create table {schema}.c (p int references {schema}.p deferrable initially deferred);
            insert into {schema}.p values ({key}); insert into {schema}.c values ({key});"
        )
    };
    let swap = "alter schema live rename to old; alter schema next rename to live";
    for level in LEVELS {
        for (key, end) in [(1, "00000"), (2, "23503")] {
            let [changer, user] = &mut *pair(&(tables("live", 1) + &tables("next", 2))).await;
            let begin = format!("begin isolation level {level}");
            ok(user, &format!("{begin}; insert into live.c values ({key})")).await;
            assert_eq!(outcome(changer, &format!("begin; {swap}"), 9_000).await, "00000");
            assert_eq!(first(user, "select id from live.p").await, "1", "{level}");
            ok(changer, "commit").await;
            assert_eq!(first(user, "select id from live.p").await, "2", "{level}");
            assert_eq!(outcome(user, "commit", LONG).await, end, "{level}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_definition_does_not_keep_an_outdated_label_or_name() {
    let setup = "create type mood as enum ('sad'); create domain amount as int default 1;
        create table t (m mood, n amount); insert into t values ('sad')";
    for (change, creation, expected, check) in [
        (
            "alter type mood rename value 'sad' to 'low'",
            "create view v as select 1 from t where m = 'sad'",
            "22P02",
            None,
        ),
        (
            "alter type mood rename value 'sad' to 'low'",
            "create table u as select * from t",
            "00000",
            Some(("select m from u", "low")),
        ),
        (
            "alter domain amount set default 2",
            "create table u (like t)",
            "00000",
            Some(("insert into u default values returning n", "2")),
        ),
    ] {
        let [changer, user] = &mut *pair(setup).await;
        ok(changer, &format!("begin; {change}")).await;
        let commit = async {
            pause(1_000).await;
            ok(changer, "commit").await
        };
        let (found, _) = tokio::join!(Box::pin(outcome(user, creation, 9_000)), Box::pin(commit));
        assert_eq!(found, expected, "{creation}");
        if let Some((query, value)) = check {
            assert_eq!(first(user, query).await, value, "{creation}");
        }
    }
}

/// The labels trade places, so a text that is read with the wrong version means another value.
#[tokio::test(start_paused = true)]
async fn an_open_transaction_follows_the_labels_in_a_table_definition() {
    let setup = "create type mood as enum ('sad', 'glad');
        create table t (id int, m mood default 'sad', k mood default 'sad'::mood
            check (k <> 'glad'::mood), is_sad bool generated always as (m = 'sad') stored);
        create index on t (id) where m = 'sad'::mood";
    let swap =
        "alter type mood rename value 'sad' to 'x'; alter type mood rename value 'glad' to 'sad';
        alter type mood rename value 'x' to 'glad'";
    let insert = "insert into t (id) values (1) returning m, k, is_sad";
    for level in LEVELS {
        let [changer, user] = &mut *pair(setup).await;
        ok(user, &format!("begin isolation level {level}; {insert}")).await;
        assert_eq!(outcome(changer, &format!("begin; {swap}"), 5_000).await, "00000", "{level}");
        assert_eq!(first(user, insert).await, "sad,sad,t", "{level}");
        ok(changer, "commit").await;
        assert_eq!(first(user, insert).await, "glad,glad,t", "{level}");
        ok(user, "commit; set enable_seqscan = off").await;
        assert_eq!(first(user, "select count(*) from t where id = 1 and m = 'glad'").await, "3");
        assert_eq!(state(user, "insert into t (k) values ('sad')").await, "23514");
    }
}

#[tokio::test(start_paused = true)]
async fn a_label_in_a_view_is_renamed_beside_its_users() {
    let setup = "create type mood as enum ('sad'); create table t (m mood default 'sad');
        create view v as select m from t where m = 'sad'";
    let [changer, user] = &mut *pair(setup).await;
    let rename = "alter type mood rename value 'sad' to 'low'";
    ok(user, "begin; select from t").await;
    assert_eq!(outcome(changer, rename, 5_000).await, "00000");
    ok(user, "insert into t default values").await;
    assert_eq!(first(user, "select m from v").await, "low");
}
