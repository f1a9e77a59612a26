//! Tests that loaded definitions stay in memory exactly while something uses them.

use std::pin::pin;

use sql::accounts::{Charge, MAX_ROLE_BYTES, Payer};
use sql::error::SqlError;
use sql::loaded::Holder;
use sql::types::{CompositeType, SqlType};
use txn_testing::LocalCluster;

use super::budgets::new_role;
use super::{engine, ok, session, state};

/// Reads the whole catalog, which refreshes the node's snapshot, and lets the session
/// give up the types of that read.
const FORGET: [&str; 2] = ["SELECT count(*) FROM pg_type", "SELECT 1"];

#[tokio::test(start_paused = true)]
async fn dropped_types_are_freed() {
    let engine = engine(&LocalCluster::new());
    let (mut client, account) = new_role(&engine, "churn", 100).await;
    assert_eq!(account.used(), 0);
    for round in 0..10 {
        let list =
            |item: &dyn Fn(usize) -> String| (0..200).map(item).collect::<Vec<_>>().join(",");
        let labels = list(&|at| format!("'churn_{round}_{at}'"));
        let fields = list(&|at| format!("churn_{round}_{at} text"));
        let label = format!("churn_{round}_7");
        for statement in [
            format!("CREATE TYPE e AS ENUM ({labels})"),
            format!("CREATE DOMAIN d AS e CHECK (VALUE <> 'churn_{round}_0')"),
            "CREATE TYPE r AS RANGE (subtype = e)".to_owned(),
            format!("CREATE TYPE c AS (first d, {fields})"),
            "CREATE TABLE t (id int PRIMARY KEY, e e, d d[], r r, c c)".to_owned(),
            format!(
                "INSERT INTO t (id, e, d, c.first) VALUES (1, '{label}', '{{{label}}}', '{label}')"
            ),
        ] {
            ok(&mut client, &statement).await;
        }
        // The session is not idle in between, so the node's caches share the versions that it made.
        let change = "BEGIN; ALTER TYPE e ADD VALUE 'more'; COMMIT; SELECT count(*) FROM pg_type;
            SELECT (x.c).first FROM t x WHERE x IS DISTINCT FROM NULL";
        assert!(ok(&mut client, change).await.contains(&label));
        assert!(account.used() > 20_000, "the types are charged while they are in use");
        ok(&mut client, "DROP TABLE t; DROP TYPE c; DROP TYPE r; DROP DOMAIN d; DROP TYPE e").await;
        for statement in FORGET {
            ok(&mut client, statement).await;
        }
        assert_eq!(account.used(), 0, "round {round}");
    }
}

#[tokio::test(start_paused = true)]
async fn dropped_functions_and_collations_are_freed() {
    let engine = engine(&LocalCluster::new());
    let (mut client, account) = new_role(&engine, "definer", 500).await;
    // This leaves room for a few rounds, since a cached plan outlives the objects that it uses.
    let _filler = account.within(|| Charge::new(MAX_ROLE_BYTES - (24 << 10))).unwrap();
    let baseline = account.used();
    for round in 0..40 {
        let default = format!("{round:x<1000}");
        for statement in [
            format!(
                "CREATE FUNCTION f(v text DEFAULT '{default}') RETURNS text
                LANGUAGE plpgsql AS 'BEGIN RETURN v; END'"
            ),
            "CREATE COLLATION digits (provider = icu, locale = 'en-u-kn-true')".to_owned(),
            "CREATE TABLE t (id int PRIMARY KEY, v text COLLATE digits)".to_owned(),
            "INSERT INTO t VALUES (1, 'a10'), (2, 'a9')".to_owned(),
        ] {
            ok(&mut client, &statement).await;
        }
        assert_eq!(ok(&mut client, "SELECT min(v) FROM t").await[0], "a9");
        assert_eq!(ok(&mut client, "SELECT f()").await[0], default);
        assert!(account.used() > baseline + 1_000, "definitions are charged while in use");
        ok(&mut client, "DROP TABLE t; DROP COLLATION digits; DROP FUNCTION f").await;
        for statement in FORGET {
            ok(&mut client, statement).await;
        }
        // A full account would evict the cached plans, and so hide a slow leak.
        assert!(account.used() < baseline + (16 << 10), "round {round}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_share_recovers_when_the_statement_ends() {
    let engine = engine(&LocalCluster::new());
    let (mut client, account) = new_role(&engine, "shapes", 300).await;
    let filler = MAX_ROLE_BYTES - (64 << 10);
    let _filler = account.within(|| Charge::new(filler)).unwrap();
    let baseline = account.used();
    // Each shape also becomes a parameter of a cached plan.
    let shapes = |count: usize| {
        format!(
            "DO $$DECLARE r record; t text; BEGIN FOR i IN 1..{count} LOOP
            EXECUTE 'SELECT 1 shape' || i INTO r; SELECT r::text INTO t; END LOOP; END$$"
        )
    };
    assert_eq!(state(&mut client, &shapes(1_000)).await, "54000");
    ok(&mut client, "SELECT 1").await;
    assert_eq!(account.used(), baseline);
    ok(&mut client, &shapes(10)).await;
}

#[tokio::test(start_paused = true)]
async fn cursors_and_prepared_statements_keep_their_types() {
    let engine = engine(&LocalCluster::new());
    let (mut client, account) = new_role(&engine, "keeper", 400).await;
    let mut other = session(&engine);
    ok(&mut client, "CREATE TYPE kept AS ENUM ('a'); CREATE TYPE pair AS (k kept, n int)").await;
    ok(&mut client, "DECLARE held CURSOR WITH HOLD FOR SELECT ARRAY[ROW('a', 1)::pair]").await;
    ok(&mut client, "PREPARE echo(pair) AS SELECT $1").await;
    ok(&mut other, "DROP TYPE pair; DROP TYPE kept").await;
    for statement in FORGET {
        ok(&mut other, statement).await;
    }
    assert_eq!(ok(&mut client, "FETCH held").await[0], "{\"(a,1)\"}");
    ok(&mut client, "CLOSE held").await;
    ok(&mut client, "SELECT 1").await;
    assert_eq!(client.describe_statement("echo").unwrap().parameters[0].name(), "pair");
    ok(&mut client, "DEALLOCATE echo").await;
    ok(&mut client, "SELECT 1").await;
    assert_eq!(account.used(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_freed_type_gives_an_error_until_it_is_loaded_again() {
    let (holder, payer) = (Holder::default(), Payer::Role(u32::MAX));
    let load = |name: &str| {
        let columns = [(name.to_owned(), SqlType::Int4)];
        async move { CompositeType::of_columns(&columns) }
    };
    let ty = holder.scope(payer).charge(pin!(load("freed"))).await.unwrap();
    let field = || async move { Ok::<_, SqlError>(ty.get().fields[0].name.to_string()) };
    holder.release();
    assert_eq!(payer.used(), 0);
    holder.scope(payer).charge(pin!(load("another"))).await.unwrap();
    assert_eq!(
        holder.scope(payer).charge(pin!(field())).await.unwrap_err().state.as_str(),
        "XX000"
    );
    holder.scope(payer).charge(pin!(load("freed"))).await.unwrap();
    assert_eq!(holder.scope(payer).charge(pin!(field())).await.unwrap(), "freed");
}
