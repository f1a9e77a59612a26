//! Opens stores that earlier releases wrote: see `README.md` in `fixtures/format9` and `format10`.

use std::io::Write;
use std::net::UdpSocket;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::harness::{Node, eventually, free, run, text, wait_until};
use crate::restores::schedules;

const STORE: &[u8] = include_bytes!("../fixtures/format9/store.tar.gz");
const QUERIES: &str = include_str!("../fixtures/format9/read.sql");
const RESULTS: &str = include_str!("../fixtures/format9/read.out");

/// What release 8c42ae50 stored, and what it answered.
pub(crate) mod format10 {
    pub(super) const STORE: &[u8] = include_bytes!("../fixtures/format10/store.tar.gz");
    pub(super) const CLUSTER: &[u8] = include_bytes!("../fixtures/format10/cluster.tar.gz");
    pub(crate) const READS: &str = include_str!("../fixtures/format10/read.sql");
    pub(crate) const BEFORE: &str = include_str!("../fixtures/format10/read.out");
    pub(crate) const WRITES: &str = include_str!("../fixtures/format10/write.sql");
    pub(crate) const AFTER: &str = include_str!("../fixtures/format10/write.out");
}

pub(crate) fn unpack(archive: &[u8], directory: &Path) {
    std::fs::create_dir_all(directory).unwrap();
    let mut tar = Command::new("tar");
    let mut tar =
        tar.args(["-xzf", "-", "-C"]).arg(directory).stdin(Stdio::piped()).spawn().unwrap();
    tar.stdin.take().unwrap().write_all(archive).unwrap();
    assert!(tar.wait().unwrap().success());
}

#[test]
fn a_store_of_format_9_opens_in_place_at_the_base_version() {
    let (directory, addresses) = (tempfile::tempdir().unwrap(), free());
    unpack(STORE, &directory.path().join("alone"));

    let node = Node::start_alone(directory.path(), &addresses);
    assert_eq!(node.sql(QUERIES), RESULTS);
    let set_password = "ALTER ROLE reader PASSWORD 'secret'";
    for (statement, expected) in [
        ("INSERT INTO customer (name) VALUES ('shop')", "23505"),
        ("INSERT INTO purchase VALUES (101, 999, 1)", "23503"),
        ("INSERT INTO purchase VALUES (101, 1, -1)", "23514"),
        (set_password, "meridian node finalize-upgrade"),
        ("ALTER TABLE customer ENABLE ROW LEVEL SECURITY", "required for row-level security"),
        ("SELECT lo_create(0)", "required for large objects"),
        ("CREATE EXTENSION hstore", "required for extensions"),
        ("CREATE TABLE searched (words tsvector)", "text search types"),
        ("CREATE TABLE apart (n int, EXCLUDE (n WITH =))", "exclusion constraints"),
    ] {
        let error = text(&node.try_sql(statement).stderr);
        assert!(error.contains(expected), "{statement}: {error}");
    }
    let finalized = run(&["node", "finalize-upgrade", "--insecure", "--rpc-addr", &addresses[1]]);
    assert!(finalized.status.success(), "{}", text(&finalized.stderr));
    assert_eq!(node.terminate(), Some(0));

    let node = Node::start_alone(directory.path(), &addresses);
    node.sql(set_password);
    assert_eq!(node.sql(QUERIES), RESULTS);
    let writes = "INSERT INTO customer (name) VALUES ('new') RETURNING id > 2, mood;
                  INSERT INTO purchase VALUES (101, 1, 1) RETURNING doubled, quantity;
                  SELECT what FROM event ORDER BY day";
    assert_eq!(node.sql(writes), "t\tglad\n202\t3\nkept\nnew\n");
}

/// Checks the data, the settings and the schedules of a cluster of format 10.
fn assert_whole(node: &Node) {
    assert_eq!(node.sql(format10::READS), format10::BEFORE);
    assert_eq!(node.sql("SHOW work_mem; SHOW CLUSTER SETTING gc.age"), "9MB\n7h\n");
    let expected = ["daily staff active", "idle root paused", "ttl root active"];
    assert_eq!(schedules(node, "defaultdb"), expected);
    let effects = "SELECT DISTINCT who FROM run; SELECT id FROM visit";
    wait_until("the overdue schedules run", || node.sql(effects) == "staff\n1\n");
}

/// Repeats `meridian node COMMAND` until it succeeds and prints `expected`.
fn expect(command: &str, rpc: &str, expected: &str) {
    wait_until(&format!("{command} prints {expected:?}"), || {
        let output = run(&["node", command, "--insecure", "--rpc-addr", rpc]);
        let printed = text(&output.stdout) + &text(&output.stderr);
        output.status.success() && printed.contains(expected)
    });
}

#[test]
fn a_store_of_format_10_is_whole_before_and_after_finalization() {
    let (directory, addresses) = (tempfile::tempdir().unwrap(), free());
    unpack(format10::STORE, &directory.path().join("alone"));
    let node = Node::start_alone(directory.path(), &addresses);
    assert_whole(&node);
    expect("upgrade-status", &addresses[1], "cluster version: 2");
    expect("finalize-upgrade", &addresses[1], "is active");
    assert_eq!(node.terminate(), Some(0));

    let node = Node::start_alone(directory.path(), &addresses);
    assert_whole(&node);
    assert_eq!(node.sql(format10::WRITES) + &node.sql(format10::READS), format10::AFTER);
}

#[test]
fn a_cluster_of_format_10_is_whole_before_and_after_finalization() {
    // The stores record these addresses. The socket makes concurrent test runs take turns.
    let rpc = [1, 2, 3].map(|number| format!("127.0.0.1:1991{number}"));
    let _turn = eventually("the addresses are free", || UdpSocket::bind(&rpc[0]).ok());
    let (directory, sql) = (tempfile::tempdir().unwrap(), free::<3>());
    unpack(format10::CLUSTER, directory.path());
    let nodes = [0, 1, 2].map(|index| {
        let store = directory.path().join(format!("n{}", index + 1));
        Node::start_or_join(&store, &sql[index], &rpc[index], Some(&rpc.join(",")), &[])
    });
    assert_whole(&nodes[0]);
    let written = nodes[1].sql(format10::WRITES);
    expect("upgrade-status", &rpc[0], "cluster version: 2");
    expect("finalize-upgrade", &rpc[0], "is active");
    assert_eq!(written + &nodes[2].sql(format10::READS), format10::AFTER);
}
