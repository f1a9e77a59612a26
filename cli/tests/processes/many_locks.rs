//! One transaction locks or references millions of rows, beside another session's writes.

use std::time::{Duration, Instant};

use tokio::time::sleep;
use tokio_postgres::Client;

use crate::harness::{Node, connect, free};

/// The node's peak memory, for any number of rows.
const MAX_MIB: u64 = 1_024;
/// How much more CPU time a row may take if there are ten times as many.
const MAX_GROWTH: f64 = 3.0;
/// Each case has a level, and a statement that locks the rows from 1 to ROWS.
const CASES: [(&str, &str); 2] = [
    ("SERIALIZABLE", "SELECT count(*) FROM (SELECT FROM p WHERE id <= ROWS FOR UPDATE) x"),
    ("READ COMMITTED", "INSERT INTO c SELECT id FROM p WHERE id <= ROWS"),
];

/// Waits for the end of background work, and returns the node's CPU time.
async fn cpu_when_idle(node: &Node) -> f64 {
    loop {
        let before = node.cpu_seconds();
        sleep(Duration::from_secs(3)).await;
        if node.cpu_seconds() - before < 0.15 {
            return before;
        }
    }
}

/// Writes rows that the large transaction leaves free, and records how long each attempt takes.
async fn keep_writing(client: &Client, free_row: i32, times: &mut Vec<Duration>) {
    let write = format!(
        "BEGIN; SELECT FROM p WHERE id = {free_row} FOR UPDATE; UPDATE other SET n = n + 1; COMMIT"
    );
    loop {
        let began = Instant::now();
        client.batch_execute(&write).await.unwrap();
        times.push(began.elapsed());
        sleep(Duration::from_millis(500)).await;
    }
}

/// Runs a case, and returns its CPU time, including the release of the locks.
async fn lock(node: &Node, (level, statement): (&str, &str), rows: i32) -> f64 {
    let client = async || connect(&node.sql).await.unwrap();
    let (large, rival, writer) = (client().await, client().await, client().await);
    let probe = format!(
        "SELECT id FROM p WHERE id IN (1, {rows} / 2, {rows}, {rows} + 1) FOR UPDATE SKIP LOCKED"
    );
    let statement = statement.replace("ROWS", &rows.to_string());
    let (before, mut times) = (cpu_when_idle(node).await, Vec::new());
    let work = async {
        large.batch_execute(&format!("BEGIN ISOLATION LEVEL {level}; {statement}")).await.unwrap();
        assert_eq!(rival.query_one(&probe, &[]).await.unwrap().get::<_, i32>(0), rows + 1);
        large.batch_execute("COMMIT").await.unwrap();
        assert_eq!(rival.query(&probe, &[]).await.unwrap().len(), 4);
    };
    tokio::select! {
        () = work => {}
        () = keep_writing(&writer, rows + 2, &mut times) => {}
    }
    let cpu = cpu_when_idle(node).await - before;
    let mib = node.memory_kib("VmHWM") / 1_024;
    times.sort();
    let (median, longest) = (times.get(times.len() / 2), times.last());
    eprintln!("{level}: {statement}: {cpu:.1} CPU-s, {mib} MiB at most");
    eprintln!("    other writes: median {median:.1?}, longest {longest:.1?}");
    assert!(mib <= MAX_MIB);
    cpu
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; LOCKED_ROWS sets the size"]
async fn millions_of_locks_take_bounded_memory_and_linear_time() {
    let rows: i32 = std::env::var("LOCKED_ROWS").map_or(3_000_000, |it| it.parse().unwrap());
    let (directory, [sql, rpc]) = (tempfile::tempdir().unwrap(), free());
    // By default, these grow with the machine's memory.
    let caches = ["--block-cache", "64MiB", "--row-cache", "16MiB", "--sql-memory", "1GiB"];
    let node = Node::start_or_join(&directory.path().join("store"), &sql, &rpc, None, &caches);
    node.sql(
        "CREATE TABLE p (id int PRIMARY KEY); CREATE TABLE c (p int REFERENCES p); \
         CREATE TABLE other (n int); INSERT INTO other SELECT generate_series(1, 50)",
    );
    node.sql(&format!("INSERT INTO p SELECT generate_series(1, {rows} + 2)"));
    for case in CASES {
        let tenth = lock(&node, case, rows / 10).await;
        node.sql("TRUNCATE c");
        let whole = lock(&node, case, rows).await;
        assert!(whole <= 10.0 * MAX_GROWTH * tenth);
    }
}
