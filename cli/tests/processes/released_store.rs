//! Opens stores that releases wrote: see `README.md` in each directory of `fixtures`.

use std::io::Write;
use std::net::UdpSocket;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::harness::{Node, eventually, free, run, text, wait_until};
use crate::restores::schedules;

const STORE: &[u8] = include_bytes!("../fixtures/format9/store.tar.gz");
const QUERIES: &str = include_str!("../fixtures/format9/read.sql");
const RESULTS: &str = include_str!("../fixtures/format9/read.out");

/// A release's archives, with SQL scripts and the release's output for them.
pub(crate) struct Release {
    directory: &'static str,
    /// Selects the archives on which release 0.3.0 has run without finalizing.
    is_unfinalized: bool,
    pub(crate) cluster_version: u32,
    /// The cluster's stores record these ports.
    rpc_ports: [u16; 3],
}

pub(crate) const RELEASE_0_1_0: Release = Release {
    directory: "format10",
    is_unfinalized: false,
    cluster_version: 2,
    rpc_ports: [19911, 19912, 19913],
};
pub(crate) const RELEASE_0_2_0: Release = Release {
    directory: "release-0.2.0",
    is_unfinalized: false,
    cluster_version: 3,
    rpc_ports: [19921, 19922, 19923],
};
const UNFINALIZED_0_3_0: Release = Release { is_unfinalized: true, ..RELEASE_0_2_0 };
pub(crate) const RELEASE_0_3_0: Release =
    Release { directory: "release-0.3.0", cluster_version: 4, ..RELEASE_0_2_0 };

impl Release {
    fn path(&self, name: &str, extension: &str) -> String {
        let package = env!("CARGO_MANIFEST_DIR");
        format!("{package}/tests/fixtures/{}/{name}.{extension}", self.directory)
    }

    pub(crate) fn unpack(&self, archive: &str, directory: &Path) {
        let prefix = if self.is_unfinalized { "unfinalized-" } else { "" };
        let path = self.path(&format!("{prefix}{archive}"), "tar.gz");
        unpack(&std::fs::read(path).unwrap(), directory);
    }

    /// Runs a script and returns its output.
    pub(crate) fn run(&self, node: &Node, script: &str) -> String {
        node.sql(&format!("\\i '{}'", self.path(script, "sql")))
    }

    /// The release's output of a script. That of `write` ends with a second run of `read`.
    pub(crate) fn output(&self, script: &str) -> String {
        let output = std::fs::read_to_string(self.path(script, "out")).unwrap();
        // A table loses this parameter, so that its dump loads.
        output.replace("{colocate=tenants}\n", "NULL\n")
    }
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
fn a_store_of_format_9_opens_in_place() {
    let (directory, addresses) = (tempfile::tempdir().unwrap(), free());
    unpack(STORE, &directory.path().join("alone"));

    let node = Node::start_alone(directory.path(), &addresses);
    assert_eq!(node.sql(QUERIES), RESULTS);
    for (statement, expected) in [
        ("INSERT INTO customer (name) VALUES ('shop')", "23505"),
        ("INSERT INTO purchase VALUES (101, 999, 1)", "23503"),
        ("INSERT INTO purchase VALUES (101, 1, -1)", "23514"),
    ] {
        let error = text(&node.try_sql(statement).stderr);
        assert!(error.contains(expected), "{statement}: {error}");
    }
    expect("upgrade-status", &addresses[1], "cluster version: 5");
    assert_eq!(node.terminate(), Some(0));

    let node = Node::start_alone(directory.path(), &addresses);
    node.sql("ALTER ROLE reader PASSWORD 'secret'; CREATE EXTENSION hstore; SELECT lo_create(0)");
    assert_eq!(node.sql(QUERIES), RESULTS);
    let writes = "INSERT INTO customer (name) VALUES ('new') RETURNING id > 2, mood;
                  INSERT INTO purchase VALUES (101, 1, 1) RETURNING doubled, quantity;
                  SELECT what FROM event ORDER BY day";
    assert_eq!(node.sql(writes), "t\tglad\n202\t3\nkept\nnew\n");
}

/// Checks the data, the replication slots, the settings and the schedules.
fn assert_whole(release: &Release, node: &Node) {
    assert_eq!(release.run(node, "read"), release.output("read"));
    if release.cluster_version >= 3 {
        assert_eq!(release.run(node, "slots"), release.output("slots"));
    }
    assert_eq!(node.sql("SHOW work_mem; SHOW CLUSTER SETTING gc.age"), "9MB\n7h\n");
    let busy_after = if release.is_unfinalized { "500\n" } else { "8\n" };
    assert_eq!(node.sql("SHOW CLUSTER SETTING sequence.busy_after"), busy_after);
    assert!(!node.sql("SHOW CLUSTER SETTINGS").contains("remote_commit"));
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

fn check_store(release: &Release) {
    let (directory, addresses) = (tempfile::tempdir().unwrap(), free());
    release.unpack("store", &directory.path().join("alone"));
    let node = Node::start_alone(directory.path(), &addresses);
    assert_whole(release, &node);
    expect("upgrade-status", &addresses[1], "cluster version: 5");
    if release.cluster_version == 4 {
        let range = |table| {
            let shown = node.sql(&format!("\\c butik\nSHOW RANGES FROM TABLE {table}"));
            shown.lines().last().unwrap().split('\t').nth(2).unwrap().to_owned()
        };
        wait_until("each colocation group has its own range", || {
            range("member_0") != range("member_1")
        });
    }
    assert_eq!(node.terminate(), Some(0));

    let node = Node::start_alone(directory.path(), &addresses);
    assert_whole(release, &node);
    assert_eq!(release.run(&node, "write") + &release.run(&node, "read"), release.output("write"));
}

fn check_cluster(release: &Release) {
    let rpc = release.rpc_ports.map(|port| format!("127.0.0.1:{port}"));
    // The socket makes concurrent test runs take turns.
    let _turn = eventually("the addresses are free", || UdpSocket::bind(&rpc[0]).ok());
    let (directory, sql) = (tempfile::tempdir().unwrap(), free::<3>());
    release.unpack("cluster", directory.path());
    let has_regions = release.cluster_version >= 3;
    let nodes = [0, 1, 2].map(|index| {
        let store = directory.path().join(format!("n{}", index + 1));
        let locality = format!("--locality=region=eu,zone=z{}", index + 1);
        let flag = has_regions.then_some(locality.as_str());
        Node::start_or_join(&store, &sql[index], &rpc[index], Some(&rpc.join(",")), flag.as_slice())
    });
    assert_whole(release, &nodes[0]);
    let written = release.run(&nodes[1], "write");
    expect("upgrade-status", &rpc[0], "cluster version: 4");
    expect("finalize-upgrade", &rpc[0], "cluster version 5 is active");
    assert_eq!(written + &release.run(&nodes[2], "read"), release.output("write"));
    if has_regions {
        assert_eq!(release.run(&nodes[2], "regions"), release.output("regions"));
    }
}

#[test]
fn a_store_of_release_0_1_0_is_whole() {
    check_store(&RELEASE_0_1_0);
}

#[test]
fn a_cluster_of_release_0_1_0_is_whole_before_and_after_finalization() {
    check_cluster(&RELEASE_0_1_0);
}

#[test]
fn a_store_of_release_0_2_0_is_whole() {
    check_store(&RELEASE_0_2_0);
}

#[test]
fn a_cluster_of_release_0_2_0_is_whole_before_and_after_finalization() {
    check_cluster(&RELEASE_0_2_0);
}

#[test]
fn a_store_of_release_0_3_0_is_whole() {
    check_store(&RELEASE_0_3_0);
}

#[test]
fn a_cluster_of_release_0_3_0_is_whole_before_and_after_finalization() {
    check_cluster(&RELEASE_0_3_0);
}

#[test]
fn a_store_that_release_0_3_0_never_finalized_is_whole() {
    check_store(&UNFINALIZED_0_3_0);
}

#[test]
fn a_cluster_that_release_0_3_0_never_finalized_is_whole_before_and_after_finalization() {
    check_cluster(&UNFINALIZED_0_3_0);
}
