//! Tests of full disks and corrupted files.

pub(crate) mod damage;
mod every_block;
mod remedies;

use std::process::Command;

use crate::harness::{Node, free};

/// A file size limit simulates a full disk.
#[test]
fn full_disk_stops_the_node_with_a_specific_error() {
    let directory = tempfile::tempdir().unwrap();
    let addresses = free();
    let mut node = Node::start_alone(directory.path(), &addresses);
    node.sql("CREATE TABLE t (a int PRIMARY KEY, b text)");
    let limit = Command::new("prlimit").args(["--fsize=1000", "--pid", &node.id()]).status();
    assert!(limit.unwrap().success());
    let output =
        node.try_sql("INSERT INTO t SELECT g, repeat('x', 100) FROM generate_series(1, 1000) g");
    assert!(!output.status.success());
    assert_eq!(node.ended(), Some(1));
    let log = node.log();
    assert!(log.contains("File too large") && log.contains("Free space on the disk"), "{log}");
    let node = Node::start_alone(directory.path(), &addresses);
    let count = node.sql("SELECT count(*) FROM t");
    assert!(["0\n", "1000\n"].contains(&count.as_str()), "{count}");
}
