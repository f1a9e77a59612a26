//! Enums that change while others use them.

use txn_testing::LocalCluster;

use super::{engine, ok, pause, run, session, sessions_on_two_nodes, two_sessions};

/// Another node's open block, which leases the table, can write new labels and sees renamed ones.
#[tokio::test(start_paused = true)]
async fn labels_change_behind_open_blocks() {
    let cluster = LocalCluster::new();
    // Two engines: each has its own leases, as two nodes would.
    let (here, there) = (engine(&cluster), engine(&cluster));
    let (mut one, mut two) = (session(&here), session(&there));
    ok(&mut one, "create type mood as enum ('sad', 'happy')").await;
    ok(&mut one, "create table t (a int primary key, m mood)").await;
    ok(&mut two, "insert into t values (1, 'sad')").await;
    pause(10).await;
    ok(&mut two, "begin; insert into t values (2, 'happy')").await;
    futures::join!(
        async {
            ok(&mut one, "alter type mood add value 'fine' before 'happy'").await;
            ok(&mut one, "alter type mood rename value 'sad' to 'low'").await;
        },
        async {
            pause(5_000).await;
            ok(&mut two, "insert into t values (3, 'low')").await;
            ok(&mut two, "commit").await;
        }
    );
    ok(&mut two, "insert into t values (4, 'fine')").await;
    for session in [&mut one, &mut two] {
        let rows = ok(session, "select m from t order by m, a").await;
        assert_eq!(rows, ["low", "low", "fine", "happy", "SELECT 4"]);
    }
}

/// CREATE TABLE and a concurrent enum change serialize, and the table gets all labels.
#[tokio::test(start_paused = true)]
async fn an_uncommitted_table_accepts_a_new_label() {
    let (mut one, mut two) = sessions_on_two_nodes();
    ok(&mut one, "create type mood as enum ('sad')").await;
    ok(&mut two, "select 'sad'::mood").await;
    pause(10).await;
    ok(&mut two, "begin; create table t (m mood)").await;
    futures::join!(
        async {
            ok(&mut one, "alter type mood add value 'happy'").await;
        },
        async {
            pause(1_000).await;
            ok(&mut two, "commit").await;
        }
    );
    for session in [&mut one, &mut two] {
        ok(session, "insert into t values ('happy')").await;
    }
}

/// A rolled-back label is invisible to all sessions.
#[tokio::test(start_paused = true)]
async fn a_label_that_is_rolled_back_is_gone() {
    let (mut one, mut two) = two_sessions();
    ok(&mut one, "create type mood as enum ('sad')").await;
    ok(&mut one, "create table t (m mood)").await;
    ok(&mut one, "begin; alter type mood add value 'happy'; insert into t values ('happy')").await;
    ok(&mut one, "rollback").await;
    for session in [&mut one, &mut two] {
        let error = run(session, "insert into t values ('happy')").await.unwrap_err();
        assert_eq!(error.state.as_str(), "22P02");
    }
    assert_eq!(ok(&mut two, "select enum_range(null::mood)").await, ["{sad}", "SELECT 1"]);
}
