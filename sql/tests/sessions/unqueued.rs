//! Changes that wait for a long transaction without making other sessions queue behind them.

use sql::session::Session;
use txn_testing::LocalCluster;

use super::{engine, ok, outcome, pause, session};

const SETUP: &str = "create type mood as enum ('sad');
    create function f(int) returns int language sql immutable return 1;
    create function f(text) returns int language sql immutable return 2;
    create function f(bool) returns int language sql immutable return 3;
    create type pair as (a int, b int); create table w (p pair);
    create table t (n int default f(1), m mood); create index old on t (m);
    create view v as select n from t where m = 'sad'; create table u (n int)";
const USE: &str = "insert into t (n) select f('x'::text)
    where not exists (select from v) and not exists (select from w)";

/// Returns two sessions on one node, and a third on another.
async fn sessions() -> Box<[Session; 3]> {
    let cluster = LocalCluster::new();
    let (here, there) = (engine(&cluster), engine(&cluster));
    // A change finds the open transactions in `pg_locks`, which lists only those of connections.
    let places = [(&here, 1), (&here, 2), (&there, 3)];
    let mut all = Box::new(places.map(|(node, id)| session(node).with_connection_id(id)));
    ok(&mut all[0], SETUP).await;
    all
}

#[tokio::test(start_paused = true)]
async fn others_pass_while_a_change_waits_for_a_long_transaction() {
    for change in [
        "create index concurrently on t (n)",
        "drop index concurrently old",
        "create table heir () inherits (t)",
        "alter type pair drop attribute b",
    ] {
        let [changer, holder, user] = &mut *sessions().await;
        ok(holder, &format!("begin isolation level read committed; {USE}")).await;
        let others = async {
            for round in 0..15 {
                pause(if round < 5 { 100 } else { 1_000 }).await;
                assert_eq!(outcome(user, USE, 100).await, "00000", "{change}: {round}");
            }
            ok(holder, "commit").await;
        };
        let (end, ()) = tokio::join!(Box::pin(outcome(changer, change, 20_000)), Box::pin(others));
        assert_eq!(end, "00000", "{change}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_ingested_expression_index_does_not_wait_for_a_reader() {
    let [changer, holder, user] = &mut *sessions().await;
    ok(changer, "insert into u select generate_series(1, 120); set ingest_threshold = 50").await;
    ok(holder, "begin; select from u").await;
    assert_eq!(outcome(changer, "create index on u ((-n))", 5_000).await, "00000");
    assert_eq!(ok(holder, "select count(*) from u; commit").await[0], "120");
    assert_eq!(ok(user, "select n from u where -n = -7").await, ["7", "SELECT 1"]);
}

#[tokio::test(start_paused = true)]
async fn a_change_outlasts_overlapping_transactions() {
    let [changer, one, two] = &mut *sessions().await;
    let has_ended = &std::cell::Cell::new(false);
    let writers = [(one, 0), (two, 1_000)].map(|(user, start)| async move {
        pause(start).await;
        while !has_ended.get() {
            ok(user, "begin isolation level read committed; insert into t values (1)").await;
            pause(2_000).await;
            ok(user, "commit").await;
        }
    });
    let index = async {
        pause(1_500).await;
        let end = outcome(changer, "create index concurrently on t (n)", 40_000).await;
        has_ended.set(true);
        end
    };
    assert_eq!(tokio::join!(Box::pin(index), futures::future::join_all(writers)).0, "00000");
}

#[tokio::test(start_paused = true)]
async fn a_cycle_through_a_change_that_waits_without_its_lock_is_a_deadlock() {
    let heir = ("select from t", "create table heir () inherits (t)");
    let function = ("alter function f(bool) stable", "drop function f(bool)");
    for (held, wanted, (obstacle, change)) in [
        ("lock u", "select from u", heir),
        ("update u set n = 2", "update u set n = 3", heir),
        ("select pg_advisory_xact_lock(1)", "select pg_advisory_xact_lock(1)", heir),
        ("lock u", "select from u", function),
    ] {
        let [changer, user, _] = &mut *sessions().await;
        ok(changer, "insert into u values (1)").await;
        ok(changer, &format!("begin isolation level read committed; {held}")).await;
        ok(user, &format!("begin isolation level read committed; {obstacle}")).await;
        let run = async |session: &mut Session, text: &str| {
            let end = outcome(session, text, 5_000).await;
            ok(session, "rollback").await;
            end
        };
        let change = Box::pin(run(changer, change));
        let mut ends: [&str; 2] = tokio::join!(change, Box::pin(run(user, wanted))).into();
        ends.sort_unstable();
        assert_eq!(ends, ["00000", "40P01"], "{held}");
    }
}
