//! TRUNCATE on a node with real ranges.

use crate::harness::Node;

#[test]
fn truncate_keeps_manual_splits() {
    let node = Node::temporary();
    node.sql("CREATE TABLE t (k int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 300)");
    node.sql("ALTER TABLE t SPLIT AT VALUES (100), (200)");
    node.sql("SET ingest_threshold = 10; TRUNCATE t");
    assert_eq!(node.sql("SELECT count(*) FROM t"), "0\n");
    assert_eq!(node.sql("SHOW RANGES FROM INDEX t_pkey").lines().count(), 3);
}
