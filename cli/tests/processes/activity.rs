//! The monitoring views and signal functions across nodes, the slow statement log, and Debian's
//! PostgreSQL exporter.

use std::process::Command;

use tokio_postgres::error::SqlState;

use crate::harness::{Cluster, Node, connect, eventually, free, text, wait_until};
use crate::http::send;

#[test]
fn sessions_are_visible_and_reachable_from_every_node() {
    let cluster = Cluster::temporary();
    let observer = cluster.node(2);
    let expect = |query: &str, rows: &str| {
        wait_until(query, || text(&observer.try_sql(query).stdout) == rows);
    };
    observer.sql("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0)");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let [(holder, holder_pid), (waiter, waiter_pid)] = [0, 1].map(|index| {
        let client =
            eventually("a connection", || runtime.block_on(connect(&cluster.node(index).sql)));
        let row = runtime.block_on(client.query_one("SELECT pg_backend_pid()", &[])).unwrap();
        (client, row.get::<_, i32>(0))
    });
    expect("SELECT calls FROM pg_stat_statements WHERE query = 'SELECT pg_backend_pid()'", "2\n");

    // At READ COMMITTED the lock survives a change of leaseholder.
    let hold = "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT FROM t FOR UPDATE";
    runtime.block_on(holder.batch_execute(hold)).unwrap();
    let waiting = runtime.spawn(async move { waiter.batch_execute("UPDATE t SET n = 1").await });
    let pair = format!("{waiter_pid}\t{holder_pid}\n");
    expect(
        "SELECT w.pid, h.pid FROM pg_stat_activity w
         JOIN pg_stat_activity h ON h.pid = ANY (pg_blocking_pids(w.pid))
         WHERE w.wait_event = 'tuple' AND h.state = 'idle in transaction'",
        &pair,
    );
    expect(
        "SELECT w.pid, h.pid FROM pg_locks w JOIN pg_locks h USING (relation, page, tuple)
         WHERE h.granted AND NOT w.granted AND relation = 't'::regclass",
        &pair,
    );
    expect(&format!("SELECT pg_cancel_backend({waiter_pid})::int"), "1\n");
    let cancelled = runtime.block_on(waiting).unwrap().unwrap_err();
    assert_eq!(cancelled.code(), Some(&SqlState::QUERY_CANCELED));
    expect(&format!("SELECT pg_terminate_backend({holder_pid}, 60000)::int"), "1\n");
    assert!(runtime.block_on(holder.batch_execute("COMMIT")).is_err());

    observer.sql(
        "SET log_min_duration_statement = '1h'; SELECT 'quick';
         SET log_min_duration_statement = 0; SELECT 'two\nlines'; CREATE ROLE r PASSWORD 'hunter2'",
    );
    let log = eventually("the log", || Some(observer.log()).filter(|log| log.contains("ROLE r")));
    assert!(log.contains(r"SELECT 'two\nlines'"));
    assert!(!log.contains("'quick'") && !log.contains("hunter2"));

    cluster.node(0).signal("-STOP");
    let partial = eventually("a view without the frozen node", || {
        let output = observer.try_sql("SELECT count(*) FROM pg_stat_activity");
        output.status.success().then_some(output)
    });
    let warning = format!("does not cover node {}", holder_pid >> 20);
    assert!(text(&partial.stderr).contains(&warning), "{partial:?}");
}

#[test]
fn a_wait_is_listed_without_gaps_and_is_no_traffic() {
    let (cluster, runtime) = (Cluster::temporary(), tokio::runtime::Runtime::new().unwrap());
    cluster
        .node(0)
        .sql("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1), (2)");
    let session = |index: usize| {
        let client =
            eventually("a connection", || runtime.block_on(connect(&cluster.node(index).sql)));
        let row = runtime.block_on(client.query_one("SELECT pg_backend_pid()", &[])).unwrap();
        (client, row.get::<_, i32>(0))
    };
    let holders = [1, 2].map(|id| {
        let (client, pid) = session(id);
        let hold = format!("BEGIN; UPDATE t SET n = 0 WHERE id = {id}");
        runtime.block_on(client.batch_execute(&hold)).unwrap();
        (client, pid)
    });
    let (observer, _) = session(0);
    let is_blocked = |waiter: i32, holder: i32| {
        let query = "SELECT $2 = ANY (pg_blocking_pids($1))";
        runtime.block_on(observer.query_one(query, &[&waiter, &holder])).unwrap().get::<_, bool>(0)
    };

    // The leaseholder cannot tell that this wait has ended.
    let (impatient, pid) = session(1);
    runtime.block_on(impatient.batch_execute("SET lock_timeout = '400ms'")).unwrap();
    runtime.block_on(impatient.batch_execute("DELETE FROM t WHERE id = 1")).unwrap_err();
    assert!(!is_blocked(pid, holders[0].1));

    let waits = [(0, 1), (1, 2), (2, 1)].map(|(node, id)| {
        let (client, pid) = session(node);
        let update = format!("UPDATE t SET n = 1 WHERE id = {id}");
        runtime.spawn(async move { client.batch_execute(&update).await });
        wait_until("the wait begins", || is_blocked(pid, holders[id - 1].1));
        (pid, holders[id - 1].1)
    });
    let mut reads = 0;
    // A range's rate covers the last ten seconds.
    let begun = std::time::Instant::now();
    wait_until("the table has no requests", || {
        for (waiter, holder) in waits.repeat(10) {
            reads += 1;
            assert!(is_blocked(waiter, holder), "read {reads} shows no blocker of {waiter}");
        }
        let header = ["X-Meridian-Console: 1", "Host: localhost"];
        let page = send(cluster.http_address(0), None, "GET /api/ranges", &header, "").unwrap();
        let page = page.json();
        let mut ranges = page["ranges"].as_array().unwrap().iter();
        let own = ranges.find(|range| range["tables"][0] == "defaultdb.t");
        begun.elapsed().as_secs() >= 10 && own.is_some_and(|range| range["rate"] == 0.0)
    });
}

#[test]
#[ignore = "needs prometheus-postgres-exporter and curl"]
fn postgres_exporter_scrapes_without_errors() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start_alone(directory.path(), &free());
    node.sql("CREATE ROLE exporter LOGIN IN ROLE pg_monitor");
    let [address] = free();
    let mut command = Command::new("prometheus-postgres-exporter");
    let source = format!("postgresql://exporter@{}/defaultdb?sslmode=disable", node.sql);
    command.env("DATA_SOURCE_NAME", source).arg(format!("--web.listen-address={address}"));
    let exporter = Node::spawn(command, &address, &directory.path().join("exporter"));
    let metrics = eventually("a scrape", || {
        let url = format!("http://{address}/metrics");
        let output = Command::new("curl").args(["-sf", "--noproxy", "*", &url]).output().unwrap();
        output.status.success().then(|| text(&output.stdout))
    });
    for line in [
        "pg_up 1",
        "pg_exporter_last_scrape_error 0",
        "pg_stat_database_xact_commit{",
        "pg_stat_activity_count{",
        "pg_locks_count{",
    ] {
        assert!(metrics.contains(line), "{line}");
    }
    assert!(!exporter.log().contains("err="));
}
