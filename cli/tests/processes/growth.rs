//! A cluster that starts with one node, grows and replaces lost nodes.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::harness::{Node, eventually, free, run, text, wait_until};
use crate::kill::{Written, write};

const WRITERS: i64 = 3;

/// Returns each node's ID, status and replica count from `meridian node status`.
fn status(rpc: &str) -> Vec<(String, String, usize)> {
    let output = run(&["node", "status", "--insecure", "--rpc-addr", rpc]);
    let shown = text(&output.stdout);
    let columns = |line: &str| -> Vec<String> {
        line.split("  ").map(str::trim).filter(|c| !c.is_empty()).map(str::to_owned).collect()
    };
    let node = |columns: Vec<String>| {
        let [id, _, status, replicas, ..] = &columns[..] else { return None };
        Some((id.clone(), status.clone(), replicas.parse().ok()?))
    };
    shown.lines().skip(1).filter_map(|line| node(columns(line))).collect()
}

/// Returns the number of ranges, if the node can read them. A busy range may split at any time.
fn count_ranges(gateway: &Node) -> Option<usize> {
    let shown = gateway.try_sql("SHOW RANGES FROM RANGE default");
    // The statement omits the meta range.
    shown.status.success().then(|| text(&shown.stdout).lines().count() + 1)
}

/// Waits until these nodes have replicas of all ranges, and no other has any.
fn are_placed(gateway: &Node, rpc: &str, nodes: &[&str]) {
    wait_until(&format!("all ranges are on {nodes:?}"), || {
        let Some(ranges) = count_ranges(gateway) else { return false };
        let shown = status(rpc);
        let is_right = |(id, _, replicas): &(String, String, usize)| {
            *replicas == if nodes.contains(&&id[..]) { ranges } else { 0 }
        };
        let are_there = nodes.iter().all(|node| shown.iter().any(|(id, ..)| id == node));
        are_there && shown.iter().all(is_right)
    });
}

#[test]
fn one_node_grows_to_three_and_a_fourth_replaces_a_lost_one_under_writes() {
    let directory = tempfile::tempdir().unwrap();
    let addresses: [String; 8] = free();
    let (sql, rpc) = addresses.split_at(4);
    let start = |index: usize, join: Option<&str>| {
        let store = directory.path().join(index.to_string());
        Node::start_or_join(&store, &sql[index], &rpc[index], join, &["--dead-after", "6s"])
    };
    let first = start(0, None);
    first.sql("CREATE TABLE t (id bigint PRIMARY KEY, writer bigint NOT NULL)");
    first.sql("ALTER TABLE t SPLIT AT VALUES (100)");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let writers: Vec<_> = (0..WRITERS)
        .map(|writer| runtime.spawn(write(writer, WRITERS, sql.to_vec(), stop.clone())))
        .collect();

    let second = start(1, Some(&rpc[0]));
    // Join through a node that has only just joined.
    second.sql("SELECT 1 FROM t LIMIT 1");
    let third = start(2, Some(&rpc[1]));
    are_placed(&first, &rpc[0], &["1", "2", "3"]);

    // Lose the first node and its disk.
    drop(first);
    std::fs::remove_dir_all(directory.path().join("0")).unwrap();
    let fourth = start(3, Some(&rpc[2]));
    are_placed(&fourth, &rpc[3], &["2", "3", "4"]);
    std::thread::sleep(Duration::from_secs(1));
    stop.store(true, Ordering::Relaxed);
    let mut all = Written::default();
    for writer in writers {
        all.add(runtime.block_on(writer).unwrap());
    }
    let (acknowledged, stall) = (all.acknowledged.len(), all.longest_stall);
    eprintln!("{acknowledged} acknowledged, stall {stall:?}");
    assert!(acknowledged > 100, "{acknowledged} acknowledged");
    // The remaining two nodes form a quorum only if the fourth really has its replicas.
    drop(second);
    all.check(&fourth.sql("SELECT id FROM t"));
    all.check(&third.sql("SELECT id FROM t"));
}

/// Starts a node that must be refused, and returns its log.
fn refused(store: &Path, join: &str) -> String {
    let [sql, rpc] = free();
    let mut node = Node::start_or_join(store, &sql, &rpc, Some(join), &[]);
    assert_eq!(node.ended(), Some(1));
    node.log()
}

#[test]
fn removed_nodes_and_stores_of_other_clusters_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let addresses: [String; 6] = free();
    let (sql, rpc) = addresses.split_at(3);
    let store = |index: usize| directory.path().join(index.to_string());
    let start = |index: usize, join: Option<&str>| {
        Node::start_or_join(&store(index), &sql[index], &rpc[index], join, &["--replicas", "1"])
    };
    let first = start(0, None);
    first.sql("CREATE TABLE t (a int PRIMARY KEY); INSERT INTO t VALUES (1)");
    let mut second = start(1, Some(&rpc[0]));
    assert_eq!(second.sql("SELECT a FROM t"), "1\n");
    let node_command =
        |what: &str, node: &str| run(&["node", what, node, "--insecure", "--rpc-addr", &rpc[0]]);
    // All replicas must move to the only remaining node.
    let left = node_command("decommission", "2");
    assert!(left.status.success(), "{}", text(&left.stderr));
    assert_eq!(second.ended(), Some(1));
    assert!(second.log().contains("n2 was decommissioned"), "{}", second.log());
    assert_eq!(first.sql("SELECT a FROM t"), "1\n");
    let again = refused(&store(1), &rpc[0]);
    assert!(again.contains("Start it with an empty store"), "{again}");
    assert!(text(&node_command("recommission", "2").stderr).contains("was decommissioned"));
    assert!(text(&node_command("decommission", "7").stderr).contains("there is no n7"));

    let stranger = start(2, None);
    stranger.sql("SELECT 1");
    assert_eq!(stranger.terminate(), Some(0));
    let other = refused(&store(2), &rpc[0]);
    assert!(other.contains("to join that one, start with an empty store"), "{other}");
}

/// Waits until the nodes have reconnected, which may exceed a statement's timeout.
fn serves(node: &Node) {
    let has_read = || node.try_sql("SELECT 1 FROM t LIMIT 1").status.success().then_some(());
    eventually("the table is read", has_read);
}

#[test]
fn nodes_that_have_moved_find_each_other() {
    let directory = tempfile::tempdir().unwrap();
    let start = |index: usize, rpc: &str, join: Option<&str>| {
        // Use a new port, since an earlier one may no longer be free.
        let [sql] = free();
        Node::start_or_join(&directory.path().join(index.to_string()), &sql, rpc, join, &[])
    };
    let [one, two, three] = free();
    let first = start(0, &one, None);
    first.sql("CREATE TABLE t (a int PRIMARY KEY); INSERT INTO t VALUES (1)");
    let nodes = vec![first, start(1, &two, Some(&one)), start(2, &three, Some(&one))];
    are_placed(&nodes[0], &one, &["1", "2", "3"]);
    assert!(nodes.into_iter().all(|node| node.terminate() == Some(0)));
    // One node keeps its address and learns the others' new ones.
    let [one, two] = free();
    let nodes = vec![start(0, &one, None), start(1, &two, None), start(2, &three, None)];
    serves(&nodes[1]);
    assert_eq!(nodes[1].sql("INSERT INTO t VALUES (2); SELECT count(*) FROM t"), "2\n");
    assert!(nodes.into_iter().all(|node| node.terminate() == Some(0)));
    // All addresses change, and two nodes get the third's through --join.
    let [one, two, three] = free();
    let nodes = [start(0, &one, None), start(1, &two, Some(&one)), start(2, &three, Some(&one))];
    serves(&nodes[2]);
    assert_eq!(nodes[2].sql("INSERT INTO t VALUES (3); SELECT count(*) FROM t"), "3\n");
}
