//! Large values and statements on three processes. Each must succeed or fail with a specific
//! SQLSTATE, and leave all nodes responsive. A command too large to send must never enter a Raft
//! log.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::SinkExt;
use tokio_postgres::{Client, Error};

use crate::backup::{backup, start};
use crate::harness::{Cluster, connect};

/// Time limit for a statement rejected at the gateway, sized for a debug build on a busy machine.
const AT_ONCE: Duration = Duration::from_secs(5);

fn state(error: &Error) -> String {
    error.code().map_or_else(|| format!("{error:?}"), |state| state.code().to_owned())
}

async fn count(client: &Client, what: &str) -> i64 {
    client.query_one(&format!("SELECT {what}"), &[]).await.unwrap().get(0)
}

/// Every node writes and reads.
async fn all_answer(cluster: &Cluster) {
    for (n, address) in cluster.sql_addresses().iter().enumerate() {
        let client = connect(address).await.unwrap();
        let key = n as i32;
        client
            .execute("INSERT INTO alive VALUES ($1) ON CONFLICT (k) DO NOTHING", &[&key])
            .await
            .unwrap_or_else(|error| panic!("node {n} does not write: {}", state(&error)));
        assert!(count(&client, "count(*) FROM alive").await >= 1);
    }
}

async fn copy(client: &Client, lines: impl Iterator<Item = String>) -> Result<u64, Error> {
    let sink = client.copy_in("COPY t FROM STDIN").await?;
    let mut sink = Box::pin(sink);
    for line in lines {
        sink.send(Bytes::from(line)).await?;
    }
    sink.as_mut().finish().await
}

async fn large_things(cluster: &Cluster) {
    let addresses = cluster.sql_addresses();
    let client = connect(&addresses[0]).await.unwrap();
    client.batch_execute("CREATE TABLE alive (k int PRIMARY KEY)").await.unwrap();
    client.batch_execute("CREATE TABLE t (k int PRIMARY KEY, v text)").await.unwrap();

    // 1,000 rows of 40 KB: small writes followed by one large intent resolution.
    let insert = "INSERT INTO t SELECT g, repeat('x', 40000) FROM generate_series(1, 1000) g";
    assert_eq!(client.execute(insert, &[]).await.unwrap(), 1_000);
    assert_eq!(count(&client, "sum(length(v)) FROM t").await, 40_000_000);
    all_answer(cluster).await;

    // One phase would copy every old version.
    assert_eq!(client.execute("DELETE FROM t WHERE k <= 500", &[]).await.unwrap(), 500);
    let update = "UPDATE t SET v = repeat('y', 41000)";
    assert_eq!(client.execute(update, &[]).await.unwrap(), 500);
    assert_eq!(client.execute("DELETE FROM t", &[]).await.unwrap(), 500);
    all_answer(cluster).await;

    // Try an oversized row through each node, since the leaseholder's own gateway bypasses the
    // network. None of its values is large enough to leave it.
    let columns: Vec<_> =
        (0..500).map(|at| format!("c{at} text DEFAULT repeat('x', 16000)")).collect();
    client.batch_execute(&format!("CREATE TABLE wide ({})", columns.join(", "))).await.unwrap();
    for address in addresses {
        let client = connect(address).await.unwrap();
        let start = Instant::now();
        let refused = client
            .execute("INSERT INTO wide DEFAULT VALUES", &[])
            .await
            .expect_err("no range holds it");
        assert_eq!(state(&refused), "54000");
        assert!(start.elapsed() < AT_ONCE, "{:?}", start.elapsed());
    }
    let refused = client
        .execute("CREATE INDEX ON t (v)", &[])
        .await
        .map(drop)
        .and(client.execute("INSERT INTO t SELECT 1, repeat('x', 40000)", &[]).await.map(drop))
        .expect_err("an index holds no such key");
    assert_eq!(state(&refused), "54000");
    client.batch_execute("DROP INDEX t_v_idx").await.unwrap();
    all_answer(cluster).await;

    // A value that exceeds every buffer, then 40 values of 1 MB in one transaction.
    let huge = "0123456".repeat(10_000_000);
    client.execute("INSERT INTO t VALUES (2, $1)", &[&huge]).await.unwrap();
    assert!(client.query_one("SELECT v FROM t", &[]).await.unwrap().get::<_, &str>(0) == huge);
    client.execute("UPDATE t SET v = repeat('y', 7000000)", &[]).await.unwrap();
    client.batch_execute("BEGIN").await.unwrap();
    for k in 10..50_i32 {
        let value = "z".repeat(1_000_000);
        client.execute("INSERT INTO t VALUES ($1, $2)", &[&k, &value]).await.unwrap();
    }
    client.batch_execute("COMMIT").await.unwrap();
    assert_eq!(count(&client, "sum(length(v)) FROM t").await, 47_000_000);
    all_answer(cluster).await;
    assert_eq!(client.execute("DELETE FROM t", &[]).await.unwrap(), 41);

    // One message that exceeds the input buffer.
    let lines = Vec::from_iter((0..2_000).map(|k| format!("{k}\t{}\n", "c".repeat(40_000))));
    assert_eq!(copy(&client, std::iter::once(lines.concat())).await.unwrap(), 2_000);
    let lines = (5_000..5_001).map(|k| format!("{k}\t{}\n", "c".repeat(17_000_000)));
    assert_eq!(copy(&client, lines).await.unwrap(), 1);
    assert_eq!(count(&client, "count(*) FROM t").await, 2_001);
    all_answer(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_values_succeed_or_fail_without_stopping_a_range() {
    let cluster = Cluster::temporary();
    cluster.node(0).sql("SELECT 1");
    large_things(&cluster).await;
    assert_eq!(cluster.terminate(), [Some(0); 3]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a release build, and gigabytes of memory and disk"]
async fn a_value_of_256_mib_survives_an_update_and_a_restore() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(directory.path(), &[]);
    node.sql("CREATE TABLE t (id int PRIMARY KEY, n int, body text)");
    let client = connect(&node.sql).await.unwrap();
    // All blocks differ, so that a misplaced chunk shows.
    let body: String = (0..4_096).map(|block| format!("{block:08}").repeat(8_192)).collect();
    assert_eq!(body.len(), 256 << 20);
    let check = async |table: &str, n: i32| {
        let row = client.query_one(&format!("SELECT n, body FROM {table}"), &[]).await.unwrap();
        assert_eq!(row.get::<_, i32>(0), n);
        assert!(row.get::<_, &str>(1) == body, "the value in {table} differs");
    };
    let run = |flags: &[&str]| backup(&node, directory.path(), flags).unwrap();
    client.execute("INSERT INTO t VALUES (1, 0, $1)", &[&body]).await.unwrap();
    check("t", 0).await;
    run(&["create", "backups"]);

    let plan = node.sql("EXPLAIN ANALYZE UPDATE t SET n = n + 1");
    let counts = plan.split_whitespace().filter_map(|word| word.strip_prefix("bytes="));
    let read: u64 = counts.map(|count| count.parse::<u64>().unwrap()).sum();
    assert!((1..4_096).contains(&read), "{plan}");
    // An increment holds all that the update has written.
    let increment = run(&["create", "backups", "--incremental"]);
    let data = directory.path().join("backups/data").join(increment.split('\t').next().unwrap());
    let files = std::fs::read_dir(data).unwrap();
    let written: u64 = files.map(|file| file.unwrap().metadata().unwrap().len()).sum();
    assert!((1..16_384).contains(&written), "{increment}");

    run(&["restore", "backups", "--table", "t", "--new-table-name", "restored"]);
    check("restored", 1).await;
}
