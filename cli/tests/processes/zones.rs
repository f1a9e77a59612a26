//! Tests of localities and zone configurations.

use crate::harness::{Node, free, wait_until};

/// Waits until all of the table's ranges have this leaseholder and these replicas.
fn lives(node: &Node, holder: &str, replicas: &str) {
    wait_until(&format!("t is served by {holder} and on {replicas}"), || {
        let shown = node.sql("SHOW RANGES FROM TABLE t");
        let ranges: Vec<Vec<&str>> = shown.lines().map(|line| line.split('\t').collect()).collect();
        let is_there = |range: &Vec<&str>| match range[..] {
            [.., served_by, on, voters] => {
                [on, voters] == [replicas; 2] && (holder == "any" || served_by == holder)
            }
            _ => false,
        };
        !ranges.is_empty() && ranges.iter().all(is_there)
    });
}

#[test]
fn table_placement_follows_its_zone_config() {
    let directory = tempfile::tempdir().unwrap();
    let addresses: [String; 6] = free();
    let (sql, rpc) = addresses.split_at(3);
    let start = |index: usize, locality: &str| {
        let store = directory.path().join(index.to_string());
        let join = (index > 0).then_some(&rpc[0][..]);
        Node::start_or_join(&store, &sql[index], &rpc[index], join, &["--locality", locality])
    };
    let first = start(0, "region=eu,zone=a");
    let count = |text: &str| first.sql(text).lines().count();
    assert!(count("SHOW RANGES FROM RANGE default") > count("SHOW RANGES"));
    first.sql("CREATE TABLE t (a int PRIMARY KEY); INSERT INTO t VALUES (1)");
    // Node IDs are assigned in join order.
    let mut others = Vec::new();
    for (index, locality) in [(1, "region=eu,zone=b"), (2, "region=us,zone=a")] {
        others.push(start(index, locality));
        wait_until(&format!("{locality} is there"), || {
            first.sql("SHOW CLUSTER").contains(locality)
        });
    }
    for (preferred, holder) in [("+region=us", "3"), ("+region=eu,+zone=b", "2")] {
        first.sql(&format!(
            "ALTER TABLE t CONFIGURE ZONE USING lease_preferences = '[[{preferred}]]'"
        ));
        lives(&first, holder, "{1,2,3}");
    }
    first.sql("ALTER TABLE t CONFIGURE ZONE USING num_replicas = 1, constraints = '[+region=us]'");
    lives(&first, "3", "{3}");
    assert_eq!(others[0].sql("SELECT a FROM t"), "1\n");
    first.sql("ALTER TABLE t CONFIGURE ZONE DISCARD");
    lives(&first, "any", "{1,2,3}");
}
