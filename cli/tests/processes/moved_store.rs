//! Stores that are moved, replaced or deleted while they are open.

use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use meridian_embed::{ErrorKind, Meridian};
use tokio_postgres::error::SqlState;

use crate::embedded::shell;
use crate::harness::{Node, connect, free, meridian, text, wait_until};
use crate::secure::SecureCluster;

const MOVED: &str = "was moved, replaced or deleted while it was in use";
const CREATE: &str = "CREATE TABLE t (id serial PRIMARY KEY, v text)";
/// Enough incompressible rows for a clean stop to start a new log file and a new journal.
const FILL: &str = "INSERT INTO t (v) SELECT (SELECT string_agg(md5(a || '.' || b), '') \
                    FROM generate_series(1, 64) b) FROM generate_series(1, 3000) a";
const INSERT: &str = "INSERT INTO t DEFAULT VALUES";
const COUNT: &str = "SELECT count(*) FROM t";

fn sh(directory: &Path, script: &str) {
    let output = Command::new("sh").args(["-ec", script]).current_dir(directory).output().unwrap();
    assert!(output.status.success(), "{script}: {}{}", text(&output.stdout), text(&output.stderr));
}

/// Creates `parent/alone` and its copy `yesterday`, which also has the files that a node deletes.
fn prepare(directory: &Path) {
    // The node is killed, so that a later clean stop has work to do in either directory.
    start(directory, "parent/alone").sql(&format!("{CREATE}; {FILL}"));
    sh(directory, "cp -a parent/alone yesterday; touch yesterday/.s.PGSQL.26257; rm node.log");
}

/// Starts a node on `store`, which is relative to `directory`.
fn start(directory: &Path, store: &str) -> Node {
    let [sql, rpc] = free();
    let mut command = meridian(&["start-single-node", "--insecure", "--store", store]);
    command.args(["--sql-addr", &sql, "--rpc-addr", &rpc]).current_dir(directory);
    let node = Node::spawn(command, &sql, &directory.join("node"));
    wait_until("the node is ready", || node.log().contains("is ready"));
    node
}

/// Runs `script` while the node is paused, so that the node sees no intermediate state.
fn while_paused(node: &Node, directory: &Path, script: &str) {
    node.signal("STOP");
    sh(directory, script);
    node.signal("CONT");
}

/// Runs `script`, which puts a copy in the place of `store` and leaves the original at `moved`.
fn assert_both_survive(store: &str, script: &str, moved: &str) {
    for is_written in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        prepare(path);
        sh(path, "ln -s parent/alone link");
        let mut node = start(path, store);
        node.sql(INSERT);
        while_paused(&node, path, script);
        if is_written {
            assert!(!node.try_sql(FILL).status.success());
            assert_eq!(node.ended(), Some(1));
            let log = node.log();
            assert!(log.contains(MOVED) && log.contains(store) && !log.contains("panic"), "{log}");
        } else {
            node.terminate();
        }
        sh(path, &format!("diff -r yesterday {store}/"));
        assert_eq!(shell(&path.join(store), COUNT).unwrap(), "3000\n");
        // The outcome of the refused insert is unknown.
        let count = shell(&path.join(moved), COUNT).unwrap();
        assert!(count == "3001\n" || is_written && count == "6001\n", "{count}");
    }
}

#[test]
fn a_copy_in_the_place_of_the_store_is_left_alone() {
    assert_both_survive("parent/alone", "mv parent/alone old; cp -a yesterday parent/alone", "old");
}

#[test]
fn a_copy_in_the_place_of_the_parent_is_left_alone() {
    let script = "mv parent old; mkdir parent; cp -a yesterday parent/alone";
    assert_both_survive("parent/alone", script, "old/alone");
}

#[test]
fn a_copy_behind_a_changed_link_is_left_alone() {
    assert_both_survive("link", "cp -a yesterday copy; ln -sfn copy link", "parent/alone");
}

#[test]
fn copies_in_the_place_of_the_log_and_the_engine_are_left_alone() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    prepare(path);
    let mut node = start(path, "parent/alone");
    node.sql("INSERT INTO t (v) VALUES ('kept')");
    let script = "mkdir old; mv parent/alone/* old; cp -a yesterday/* parent/alone";
    while_paused(&node, path, script);
    assert!(!node.try_sql(INSERT).status.success());
    assert_eq!(node.ended(), Some(1));
    sh(path, "for part in data log; do diff -r yesterday/$part parent/alone/$part; done");
    assert_eq!(shell(&path.join("old"), "SELECT count(v) FROM t").unwrap(), "3001\n");
}

#[tokio::test]
async fn no_write_is_acknowledged_after_a_move_or_a_deletion() {
    for script in ["mv parent/alone old", "rm -r parent/alone"] {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        prepare(path);
        let mut node = start(path, "parent/alone");
        let client = connect(&node.sql).await.unwrap();
        client.batch_execute("INSERT INTO t VALUES (-1)").await.unwrap();
        while_paused(&node, path, script);
        let error = client.batch_execute("INSERT INTO t VALUES (-2)").await.unwrap_err();
        assert_eq!(node.ended(), Some(1));
        assert!(node.log().contains(MOVED) && !path.join("parent/alone").exists());
        match error.code().map(SqlState::code) {
            // The outcome is unknown, or the session has ended.
            None | Some("40003" | "57P01") => {}
            // The node had already stopped, and claims that it did not run the statement.
            Some("58030") if path.join("old").exists() => {
                assert_eq!(shell(&path.join("old"), "SELECT min(id) FROM t").unwrap(), "-1\n");
            }
            code => assert_eq!(code, Some("58030"), "{error:?}"),
        }
    }
}

#[test]
fn a_secure_node_writes_no_certificate_or_audit_event_to_a_copy() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = SecureCluster::start(directory.path(), 1);
    cluster.sql(0, CREATE);
    let store = cluster.store(0).display().to_string();
    cluster.node(0).signal("STOP");
    let copy = format!("mv '{store}' old; cp -a old copy; rm copy/certs/client.* copy/audit.log");
    sh(directory.path(), &format!("{copy}; cp -a copy '{store}'"));
    // The node's next check of its certificates is then due at once.
    std::thread::sleep(Duration::from_secs(1));
    cluster.node(0).signal("CONT");
    cluster.await_failure(0, MOVED);
    sh(directory.path(), &format!("diff -r copy '{store}'"));
}

#[tokio::test]
async fn an_embedded_store_stops_and_its_successor_continues() {
    let directory = tempfile::tempdir().unwrap();
    let (path, store) = (directory.path(), directory.path().join("parent/alone"));
    prepare(path);
    let first = Meridian::open(&store).await.unwrap();
    let client = first.connect().await.unwrap();
    client.batch_execute(INSERT).await.unwrap();
    sh(path, "mv parent/alone old; cp -a yesterday parent/alone");
    let second = Meridian::open(&store).await.unwrap();
    client.batch_execute("DELETE FROM t WHERE id = 1").await.unwrap_err();
    let error = first.close().await.unwrap_err();
    assert!(error.kind() == ErrorKind::Stopped && error.to_string().contains(MOVED), "{error}");
    second.connect().await.unwrap().batch_execute(INSERT).await.unwrap();
    second.close().await.unwrap();
    assert_eq!(shell(&store, COUNT).unwrap(), "3001\n");
    assert_eq!(shell(&path.join("old"), "SELECT count(*) FROM t WHERE id > 1").unwrap(), "3000\n");
}

#[tokio::test]
async fn a_store_stays_open_when_the_program_changes_its_directory() {
    const IS_CHILD: &str = "MOVED_STORE_CHILD";
    if env::var_os(IS_CHILD).is_some() {
        let db = Meridian::open("db").await.unwrap();
        env::set_current_dir("other").unwrap();
        db.connect().await.unwrap().batch_execute(&format!("{CREATE}; {FILL}")).await.unwrap();
        return db.close().await.unwrap();
    }
    // All tests of a process share its working directory, so this one runs itself in another.
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    fs::create_dir(path.join("other")).unwrap();
    let mut child = Command::new(env::current_exe().unwrap());
    child.arg("a_store_stays_open_when_the_program").env(IS_CHILD, "1").current_dir(path);
    let output = child.output().unwrap();
    assert!(output.status.success(), "{}", text(&output.stdout));
    assert_eq!(path.join("other").read_dir().unwrap().count(), 0);
    assert_eq!(shell(&path.join("db"), COUNT).unwrap(), "3000\n");
}
