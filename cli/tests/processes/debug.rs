//! Tests of `meridian debug` on a stopped node's store.

use crate::harness::{Node, free, run, text};
use crate::secure::succeeds;

#[test]
fn a_store_shows_its_ranges_logs_and_keys() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start_alone(directory.path(), &free());
    node.sql("CREATE TABLE t (a int PRIMARY KEY, b text); INSERT INTO t VALUES (1, 'x'), (2, 'y')");
    let store = directory.path().join("alone");
    let debug = |arguments: &[&str]| {
        let store = ["--store", store.to_str().unwrap()];
        run(&[&["debug"], arguments, &store].concat())
    };
    assert!(!debug(&["ranges"]).status.success(), "its node has it for itself");
    assert_eq!(node.terminate(), Some(0));

    let shown = |arguments: &[&str]| succeeds(debug(arguments));
    let ranges = shown(&["ranges"]);
    assert_eq!(ranges.lines().count(), 3, "{ranges}");
    assert!(
        ranges.lines().last().unwrap().starts_with(r"r3 [\x03, \xff) generation 1 on n1; lease")
    );
    let log = shown(&["raft-log", "3"]);
    assert!(log.contains(" a leader begins") && log.contains(" Batch under lease "), "{log}");
    let keys = shown(&["keys", "3"]);
    assert_eq!(keys.lines().filter(|line| line.starts_with(r"Data \x03")).count(), 2, "{keys}");
    assert_eq!(shown(&["keys", "--limit", "5"]).lines().count(), 5);
    let missing = debug(&["keys", "77"]);
    assert!(text(&missing.stderr).contains("r77 has nothing in this store"));
}
