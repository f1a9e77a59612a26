//! Kills each node in turn with SIGKILL under an insert load.
//!
//! Every node must then return all acknowledged inserts and no unexpected rows, and no client may
//! wait longer than [`MAX_STALL`] for an acknowledgement. A single node also keeps the commits that it
//! has not synced.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::harness::{Cluster, Node, connect, free};
use crate::http::metric;

/// A longer gap between successes counts as a hang. A dead node's lease expires within 2 s, and an
/// election takes at most about as long.
const MAX_STALL: Duration = Duration::from_secs(10);
const WRITERS: i64 = 4;
/// How long the load runs between two faults.
const PROGRESS: Duration = Duration::from_secs(2);

/// The outcomes that a writer observed.
#[derive(Default)]
pub(crate) struct Written {
    /// Acknowledged rows.
    pub(crate) acknowledged: BTreeSet<i64>,
    /// Rows with an unknown outcome.
    unknown: BTreeSet<i64>,
    pub(crate) longest_stall: Duration,
}

impl Written {
    pub(crate) fn add(&mut self, other: Written) {
        self.acknowledged.extend(other.acknowledged);
        self.unknown.extend(other.unknown);
        self.longest_stall = self.longest_stall.max(other.longest_stall);
    }

    /// Asserts that `rows` contains all acknowledged inserts and no failed ones.
    pub(crate) fn check(&self, rows: &str) {
        let rows: BTreeSet<i64> = rows.lines().map(|row| row.parse().unwrap()).collect();
        let lost: Vec<_> = self.acknowledged.difference(&rows).collect();
        assert!(lost.is_empty(), "lost: {lost:?}");
        let strange: Vec<_> =
            rows.difference(&self.acknowledged).filter(|id| !self.unknown.contains(id)).collect();
        assert!(strange.is_empty(), "there, although they failed: {strange:?}");
    }
}

/// Inserts IDs `writer`, `writer + step`, ... through any available node until stopped.
pub(crate) async fn write(
    writer: i64,
    step: i64,
    addresses: Vec<String>,
    stop: Arc<AtomicBool>,
) -> Written {
    let mut written = Written::default();
    let mut last_success = Instant::now();
    let mut next = writer;
    let mut at = writer as usize;
    while !stop.load(Ordering::Relaxed) {
        at += 1;
        let Some(client) = connect(&addresses[at % addresses.len()]).await else {
            tokio::time::sleep(Duration::from_millis(20)).await;
            continue;
        };
        let insert = "INSERT INTO t VALUES ($1, $2)";
        while !stop.load(Ordering::Relaxed) {
            let id = next;
            next += step;
            match client.execute(insert, &[&id, &writer]).await {
                Ok(rows) => {
                    assert_eq!(rows, 1);
                    written.acknowledged.insert(id);
                    written.longest_stall = written.longest_stall.max(last_success.elapsed());
                    last_success = Instant::now();
                }
                Err(error) => {
                    let state = error.code().map(|state| state.code().to_owned());
                    // These errors guarantee that nothing was written, which `check` verifies.
                    if !matches!(state.as_deref(), Some("40001" | "57P01")) {
                        written.unknown.insert(id);
                    }
                    if client.is_closed() {
                        break;
                    }
                }
            }
        }
    }
    written.longest_stall = written.longest_stall.max(last_success.elapsed());
    written
}

#[test]
fn no_acknowledged_insert_is_lost_when_each_node_is_killed_in_turn() {
    let mut cluster = Cluster::temporary();
    cluster.node(0).sql("CREATE TABLE t (id bigint PRIMARY KEY, writer bigint NOT NULL)");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let addresses = cluster.sql_addresses().to_vec();
    let writers: Vec<_> = (0..WRITERS)
        .map(|writer| runtime.spawn(write(writer, WRITERS, addresses.clone(), stop.clone())))
        .collect();
    for index in 0..3 {
        std::thread::sleep(PROGRESS);
        cluster.kill(index);
        // Longer than a lease: the survivors have to take over, not to wait.
        std::thread::sleep(Duration::from_secs(6));
        cluster.restart(index);
        // Wait until it serves again, so that the next kill leaves a quorum.
        cluster.node(index).sql("SELECT 1 FROM t LIMIT 1");
    }
    std::thread::sleep(PROGRESS);
    stop.store(true, Ordering::Relaxed);
    let mut all = Written::default();
    for writer in writers {
        all.add(runtime.block_on(writer).unwrap());
    }
    let (acknowledged, unknown) = (all.acknowledged.len(), all.unknown.len());
    eprintln!("{acknowledged} acknowledged, {unknown} unknown, stall {:?}", all.longest_stall);
    assert!(acknowledged > 100, "{acknowledged} acknowledged");
    for index in 0..3 {
        all.check(&cluster.node(index).sql("SELECT id FROM t"));
    }
    assert!(all.longest_stall < MAX_STALL, "a client waited {:?}", all.longest_stall);
    assert_eq!(cluster.terminate(), [Some(0); 3]);
}

#[test]
fn a_single_node_syncs_no_unlogged_commit_and_keeps_it_after_a_kill() {
    const COMMITS: u64 = 60;
    let (directory, addresses) = (tempfile::tempdir().unwrap(), free());
    let mut node = Node::start_alone(directory.path(), &addresses);
    node.sql("CREATE UNLOGGED TABLE u (k int PRIMARY KEY, v int UNIQUE); CREATE TABLE t (k int)");
    let syncs = |statements: &str| {
        let count = || metric(&addresses[2], "meridian_raft_log_syncs_total");
        let before = count();
        node.sql(&format!(
            "DO $$ BEGIN CREATE TEMP TABLE own (k int); COMMIT;
            FOR n IN 1..{COMMITS} LOOP {statements}; COMMIT; END LOOP; END $$"
        ));
        count() - before
    };
    for durable in [
        "INSERT INTO t VALUES (n); INSERT INTO u VALUES (-n, -n)",
        "INSERT INTO t VALUES (n); NOTIFY c",
    ] {
        assert!(syncs(durable) >= COMMITS, "{durable}");
    }
    for expendable in ["NOTIFY c", "INSERT INTO own VALUES (n)", "INSERT INTO u VALUES (n, n)"] {
        let count = syncs(expendable);
        assert!(count < COMMITS / 2, "{expendable}: {count}");
    }
    node.sql("UPDATE u SET v = 100 WHERE k = 1");
    node.signal("KILL");
    node.ended();
    let node = Node::start_alone(directory.path(), &addresses);
    assert_eq!(node.sql("SELECT count(*) + max(v) FROM u"), "220\n");
}
