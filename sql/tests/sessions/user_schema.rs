//! The schema `$user` joins and leaves the search path of sessions that are already open.

use super::support::two_sessions;
use super::transcript::Transcript;
use super::{first, ok};

#[tokio::test(start_paused = true)]
async fn an_open_session_follows_another_one() {
    let (mut changer, mut user) = two_sessions();
    ok(&mut changer, "create table t as select 'public' as v").await;
    user.parse("s", "select v from t", &[]).await.unwrap();
    user.sync().await.unwrap();
    let create = "create schema postgres; create table postgres.t as select 'postgres' as v";
    for (change, schema) in [
        ("select", "public"),
        (create, "postgres"),
        ("alter schema postgres rename to other", "public"),
        ("alter schema other rename to postgres", "postgres"),
        ("drop schema postgres cascade", "public"),
    ] {
        ok(&mut changer, change).await;
        // Repetitions reach the path of a query that is a whole transaction.
        for _ in 0..3 {
            match user.bind_at_once("s", &[], true) {
                Some(bound) => bound.unwrap(),
                None => user.bind("", "s", &[]).await.unwrap(),
            }
            let mut output = Transcript::default();
            user.execute("", 0, true, &mut output).await.unwrap();
            user.sync().await.unwrap();
            assert_eq!(output.lines, [schema, "SELECT 1"], "{change}");
        }
        assert_eq!(first(&mut user, "select current_schema()").await, schema, "{change}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_follows_its_own_change() {
    let (mut session, _) = two_sessions();
    let schema = "select current_schema()";
    ok(&mut session, "begin; savepoint a; create schema postgres; create table t ()").await;
    let home = "select schemaname from pg_tables where tablename = 't'";
    assert_eq!(first(&mut session, home).await, "postgres");
    ok(&mut session, "rollback to a").await;
    assert_eq!(first(&mut session, schema).await, "public");
    ok(&mut session, "create schema postgres").await;
    assert_eq!(first(&mut session, schema).await, "postgres");
    ok(&mut session, "rollback").await;
    assert_eq!(first(&mut session, schema).await, "public");
}
