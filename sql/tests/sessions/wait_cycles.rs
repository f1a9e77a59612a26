//! Every cycle of waits ends in a deadlock error, whichever kinds of lock it passes through.

use txn::testing::LocalCluster;

use super::denials::outcome;
use super::schema::pause;
use super::{engine, ok, session};

/// How one session holds a resource named after `@`, and how another comes to wait for it.
const WAITS: [(&str, &str); 9] = [
    ("update rows_@ set n = 1", "update rows_@ set n = 2"),
    ("select pg_advisory_xact_lock(@)", "select pg_advisory_xact_lock(@)"),
    ("select pg_advisory_lock(@)", "do $$ begin perform pg_advisory_xact_lock(@); end $$"),
    ("select from rows_@", "alter table rows_@ add x int"),
    ("alter table rows_@ add x int", "select from rows_@"),
    ("create index on rows_@ (n)", "insert into rows_@ values (2)"),
    ("lock rows_@ in share mode", "lock rows_@ in share mode; lock rows_@"),
    ("alter role role_@ login", "alter role role_@ createdb"),
    ("grant select on rows_@ to role_@", "drop role role_@"),
];

/// Runs sessions of which each holds one resource and then waits for the next session's.
async fn run_cycle(waits: &[(&str, &str)]) -> Vec<&'static str> {
    let cluster = LocalCluster::new();
    let nodes = [engine(&cluster), engine(&cluster)];
    let named = |text: &str, at: usize| text.replace('@', &at.to_string());
    let mut sessions = Vec::from_iter((0..waits.len()).map(|at| session(&nodes[at % 2])));
    for (at, session) in sessions.iter_mut().enumerate() {
        let setup = "create role role_@; create table rows_@ (id int primary key, n int);
            insert into rows_@ values (1, 0)";
        ok(session, &named(setup, at)).await;
    }
    for (at, session) in sessions.iter_mut().enumerate() {
        ok(session, "begin isolation level read committed").await;
        ok(session, &named(waits[at].0, at)).await;
    }
    let runs = sessions.iter_mut().enumerate().map(async |(at, session)| {
        let next = (at + 1) % waits.len();
        pause(100 * at as u64).await;
        let found = outcome(session, &named(waits[next].1, next), 8_000).await;
        ok(session, "rollback; select pg_advisory_unlock_all()").await;
        found
    });
    futures::future::join_all(runs).await
}

#[tokio::test(start_paused = true)]
async fn a_cycle_of_any_two_or_three_waits_has_one_victim() {
    let mut failures = Vec::new();
    for (row, first) in WAITS.into_iter().enumerate() {
        for (column, second) in WAITS.into_iter().enumerate() {
            let third = WAITS[(row + 2 * column) % WAITS.len()];
            // Each pair comes twice, so one of its orders is extended to three.
            let waits = &[first, second, third][..if row <= column { 2 } else { 3 }];
            let found = Box::pin(run_cycle(waits)).await;
            let count = |state| found.iter().filter(|it| **it == state).count();
            if (count("40P01"), count("00000")) != (1, waits.len() - 1) {
                failures.push(format!("{found:?}: {waits:?}"));
            }
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[tokio::test(start_paused = true)]
async fn many_statements_that_each_form_a_cycle_with_a_change_give_way_together() {
    let cluster = LocalCluster::new();
    let (mut changer, node) = (session(&engine(&cluster)), engine(&cluster));
    ok(&mut changer, "create table a (n int); create table b (n int)").await;
    ok(&mut changer, "begin isolation level read committed; alter table b add x int").await;
    let workers = (0..20).map(async |number| {
        let mut worker = session(&node);
        ok(&mut worker, "set default_transaction_isolation = 'read committed'").await;
        pause(10 * number).await;
        outcome(&mut worker, "select from a where exists (select from b)", 60_000).await
    });
    let change = async {
        pause(300).await;
        outcome(&mut changer, "alter table a add x int; commit", 4_000).await
    };
    let (workers, change) = tokio::join!(futures::future::join_all(workers), change);
    assert_eq!((change, workers), ("00000", vec!["00000"; 20]));
}
