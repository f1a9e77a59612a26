//! Interactions between clients: lock waits, cancellation and disconnects.

use std::time::Duration;

use tokio::net::TcpStream;
use tokio_postgres::NoTls;
use tokio_postgres::error::SqlState;

use crate::harness::{Node, connect};

/// Timeout for expected events. No test here depends on a server timeout.
const TIMEOUT: Duration = Duration::from_secs(20);
/// How long to check that a statement stays blocked.
const WATCH: Duration = Duration::from_millis(300);

#[test]
fn waiters_can_be_cancelled_and_disconnects_release_locks() {
    let node = Node::temporary();
    node.sql("CREATE TABLE t (a int PRIMARY KEY, n int NOT NULL); INSERT INTO t VALUES (1, 0)");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let holder = connect(&node.sql).await.unwrap();
        let waiter = connect(&node.sql).await.unwrap();
        holder.batch_execute("BEGIN; UPDATE t SET n = n + 1 WHERE a = 1").await.unwrap();
        let add = "UPDATE t SET n = n + 10 WHERE a = 1";

        // A cancelled statement fails with 57014, and the connection stays usable.
        let mut waiting = std::pin::pin!(waiter.execute(add, &[]));
        tokio::time::timeout(WATCH, &mut waiting).await.unwrap_err();
        let stream = TcpStream::connect(&node.sql).await.unwrap();
        waiter.cancel_token().cancel_query_raw(stream, NoTls).await.unwrap();
        let error = tokio::time::timeout(TIMEOUT, waiting).await.unwrap().unwrap_err();
        assert_eq!(error.code(), Some(&SqlState::QUERY_CANCELED));
        let one: i32 = waiter.query_one("SELECT 1", &[]).await.unwrap().get(0);
        assert_eq!(one, 1);

        // The holder disconnects mid-transaction, which releases its lock and undoes its write.
        let mut waiting = std::pin::pin!(waiter.execute(add, &[]));
        tokio::time::timeout(WATCH, &mut waiting).await.unwrap_err();
        drop(holder);
        let changed = tokio::time::timeout(TIMEOUT, waiting).await.unwrap().unwrap();
        assert_eq!(changed, 1);
        let n: i32 = waiter.query_one("SELECT n FROM t", &[]).await.unwrap().get(0);
        assert_eq!(n, 10);
    });
    assert_eq!(node.terminate(), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn blocking_session_can_be_found_and_terminated() {
    let node = Node::temporary();
    node.sql("CREATE TABLE t (a int PRIMARY KEY, n int NOT NULL); INSERT INTO t VALUES (1, 0)");
    node.sql("CREATE ROLE guest LOGIN");
    let holder = connect(&node.sql).await.unwrap();
    let waiter = connect(&node.sql).await.unwrap();
    let other = connect(&node.sql).await.unwrap();
    holder.batch_execute("BEGIN; UPDATE t SET n = 1 WHERE a = 1").await.unwrap();
    let mut waiting = std::pin::pin!(waiter.execute("UPDATE t SET n = n + 10", &[]));
    tokio::time::timeout(WATCH, &mut waiting).await.unwrap_err();

    let blocked = "SELECT blocker.pid, blocker.state, waiter.pid, waiter.state, waiter.query
        FROM pg_stat_activity waiter, pg_stat_activity blocker
        WHERE waiter.wait_event_type = 'Lock' AND blocker.pid = ANY (pg_blocking_pids(waiter.pid))";
    let row = other.query_one(blocked, &[]).await.unwrap();
    let (in_the_way, waits): (i32, i32) = (row.get(0), row.get(2));
    assert_eq!(row.get::<_, &str>(1), "idle in transaction");
    assert_eq!(row.get::<_, &str>(3), "active");
    assert_eq!(row.get::<_, &str>(4), "UPDATE t SET n = n + 10");

    // An unprivileged role can neither terminate nor inspect other sessions.
    other.batch_execute("SET ROLE guest").await.unwrap();
    let end = "SELECT pg_terminate_backend($1)";
    let refused = other.query_one(end, &[&in_the_way]).await.unwrap_err();
    assert_eq!(refused.code(), Some(&SqlState::INSUFFICIENT_PRIVILEGE));
    let hidden = "SELECT count(*) FROM pg_stat_activity WHERE state IS NOT NULL";
    assert_eq!(other.query_one(hidden, &[]).await.unwrap().get::<_, i64>(0), 0);
    other.batch_execute("RESET ROLE").await.unwrap();

    // Termination rolls back the holder and unblocks the waiter.
    assert!(other.query_one(end, &[&in_the_way]).await.unwrap().get::<_, bool>(0));
    let changed = tokio::time::timeout(TIMEOUT, waiting).await.unwrap().unwrap();
    assert_eq!(changed, 1);
    assert!(holder.batch_execute("COMMIT").await.is_err());
    let n: i32 = other.query_one("SELECT n FROM t", &[]).await.unwrap().get(0);
    assert_eq!(n, 10);

    let mut sleeping = std::pin::pin!(waiter.batch_execute("SELECT pg_sleep(600)"));
    tokio::time::timeout(WATCH, &mut sleeping).await.unwrap_err();
    let cancel = "SELECT pg_cancel_backend($1)";
    assert!(other.query_one(cancel, &[&waits]).await.unwrap().get::<_, bool>(0));
    let error = tokio::time::timeout(TIMEOUT, sleeping).await.unwrap().unwrap_err();
    assert_eq!(error.code(), Some(&SqlState::QUERY_CANCELED));
    assert!(!other.query_one(cancel, &[&i32::MAX]).await.unwrap().get::<_, bool>(0));

    // A terminated session learns of it from the statement that is running.
    let mut sleeping = std::pin::pin!(waiter.batch_execute("SELECT pg_sleep(600)"));
    tokio::time::timeout(WATCH, &mut sleeping).await.unwrap_err();
    other.query_one(end, &[&waits]).await.unwrap();
    let by_other = tokio::time::timeout(TIMEOUT, sleeping).await.unwrap();
    let by_itself = other.batch_execute("SELECT pg_terminate_backend(pg_backend_pid())").await;
    for error in [by_other.unwrap_err(), by_itself.unwrap_err()] {
        let error = error.as_db_error().unwrap();
        assert_eq!((error.severity(), error.code()), ("FATAL", &SqlState::ADMIN_SHUTDOWN));
        assert!(error.file().is_some() && error.line().is_some() && error.routine().is_some());
    }
    assert_eq!(node.terminate(), Some(0));
}

/// Covers features that need a real connection: socket addresses and binary rows in a simple query.
#[tokio::test(flavor = "multi_thread")]
async fn a_session_knows_its_addresses_and_a_cursor_may_be_binary() {
    let node = Node::temporary();
    node.sql("SELECT 1");
    let client = connect(&node.sql).await.unwrap();
    let ends = "SELECT host(inet_server_addr()) || ':' || inet_server_port(),
        (client_addr, client_port) = (inet_client_addr(), inet_client_port()) AND client_port <> inet_server_port()
        FROM pg_stat_activity WHERE pid = pg_backend_pid()";
    let row = client.query_one(ends, &[]).await.unwrap();
    assert_eq!((row.get::<_, &str>(0), row.get::<_, bool>(1)), (node.sql.as_str(), true));

    // The four bytes of this number are letters.
    for (kind, expected) in [("BINARY", "abcd"), ("", "1633837924")] {
        let text = format!("BEGIN; DECLARE c {kind} CURSOR FOR SELECT 1633837924; FETCH c; COMMIT");
        let found =
            client.simple_query(&text).await.unwrap().into_iter().find_map(
                |message| match message {
                    tokio_postgres::SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
                    _ => None,
                },
            );
        assert_eq!(found.as_deref(), Some(expected));
    }
    drop(client);
    assert_eq!(node.terminate(), Some(0));
}
