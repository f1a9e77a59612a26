//! Nodes that a program starts: sockets, address files, in-memory stores and quick restarts.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::embedded::shell;
use crate::harness::{Node, eventually, free, meridian, run, text, wait_until};

/// Starts a single node whose URL file and log are in `directory`.
fn spawn(directory: &Path, flags: &[&str]) -> Node {
    let url = directory.join("url");
    let _ = fs::remove_file(&url);
    let node =
        launch::Node::without_store(meridian(&[]), launch::Role::Single, url.with_extension("log"));
    let node =
        node.flags(flags).flags(["--insecure", "--exit-with-parent", "--url-file"]).flags([url]);
    // The node must outlive the thread that has started it.
    std::thread::spawn(move || Node::of(node, "a socket")).join().unwrap()
}

fn line_of(file: &Path) -> String {
    eventually("the file appears", || fs::read_to_string(file).ok()).trim_end().to_owned()
}

fn query(url: &str, statements: &str) -> String {
    let output = run(&["sql", "--url", url, "-e", statements]);
    assert!(output.status.success(), "{}", text(&output.stderr));
    text(&output.stdout)
}

fn socket_directory(url: &str) -> PathBuf {
    url.split(['=', '&']).nth(1).unwrap().into()
}

fn has_tcp_socket(node: &Node) -> bool {
    let table = fs::read_to_string("/proc/net/tcp").unwrap();
    let inodes = table.lines().filter_map(|line| line.split_whitespace().nth(9));
    let sockets: Vec<PathBuf> = inodes.map(|inode| format!("socket:[{inode}]").into()).collect();
    let files = fs::read_dir(format!("/proc/{}/fd", node.id())).unwrap();
    files.flatten().flat_map(|file| fs::read_link(file.path())).any(|file| sockets.contains(&file))
}

#[test]
fn a_node_without_ports_has_a_private_socket_and_restarts_without_its_old_leases() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("url");
    for name in ["short".to_owned(), "long".repeat(30)] {
        let store = directory.path().join(name);
        let flags = ["--no-tcp", "--store", store.to_str().unwrap()];
        let node = spawn(directory.path(), &flags);
        let url = line_of(&file);
        let socket = socket_directory(&url).join(".s.PGSQL.26257");
        assert_eq!(socket.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert!(!has_tcp_socket(&node));
        query(&url, "CREATE TABLE t (a int); INSERT INTO t VALUES (1)");
        let second = run(&[&["start-single-node", "--insecure"][..], &flags].concat());
        assert!(text(&second.stderr).contains("is in use by another process"));
        assert_eq!(shell(&store, "TABLE t").unwrap(), "1\n");

        drop(node);
        let node = spawn(directory.path(), &flags);
        let url = line_of(&file);
        assert_eq!(query(&url, "BEGIN; LOCK TABLE t NOWAIT; TABLE t; COMMIT"), "1\n");
        assert_eq!(node.terminate(), Some(0));
        assert!(!socket.exists() && !file.exists());
    }
}

#[test]
fn free_ports_are_published_and_a_socket_in_use_is_left_alone() {
    let directory = tempfile::tempdir_in("/tmp").unwrap();
    let [url, rpc, long] = ["url", "rpc", &"x".repeat(99)].map(|name| directory.path().join(name));
    let flags = ["--in-memory", "--sql-addr=127.0.0.1:0", "--rpc-addr-file", rpc.to_str().unwrap()];
    let node = spawn(directory.path(), &flags);
    assert_eq!(query(&line_of(&url), "SELECT 1"), "1\n");
    assert!(has_tcp_socket(&node));
    assert!(run(&["node", "status", "--insecure", "--rpc-addr", &line_of(&rpc)]).status.success());
    assert_eq!(node.terminate(), Some(0));

    let start = |sockets: &Path| {
        spawn(
            directory.path(),
            &["--in-memory", "--no-tcp", "--socket-dir", sockets.to_str().unwrap()],
        )
    };
    let node = start(directory.path());
    let url = line_of(&url);
    for (sockets, cause) in [(directory.path(), "already in use"), (&long, "at most 103 bytes")] {
        let mut refused = start(sockets);
        assert_eq!(refused.ended(), Some(1));
        assert!(refused.log().contains(cause));
    }
    assert_eq!(query(&url, "SELECT 1"), "1\n");
    assert_eq!(node.terminate(), Some(0));
}

#[test]
fn an_in_memory_node_ends_with_its_parent_and_leaves_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("url");
    let mut command = Command::new("sh");
    let script = "\"$0\" start-single-node --insecure --in-memory --no-tcp --exit-with-parent \
                  --url-file \"$1\" & wait";
    command.args(["-c", script]).arg(meridian(&[]).get_program()).arg(&file);
    let parent = Node::spawn(command, "a socket", &file);
    let url = line_of(&file);
    query(&url, "CREATE TABLE t (a int)");
    drop(parent);
    wait_until("the node has ended", || !file.exists() && !socket_directory(&url).exists());

    let other_parent = format!("--parent-pid={}", u32::MAX);
    let mut orphan = spawn(directory.path(), &["--in-memory", "--no-tcp", &other_parent]);
    assert_eq!(orphan.ended(), Some(0));
}

#[test]
fn only_an_interrupted_creation_starts_over() {
    let directory = tempfile::tempdir().unwrap();
    let store = directory.path();
    fs::create_dir(store.join("data")).unwrap();
    for file in ["meridian.store.new", "data/0.jnl"] {
        fs::write(store.join(file), "").unwrap();
    }
    shell(store, "SELECT 1").unwrap_err();
    for statement in ["CREATE TABLE t AS SELECT 1; TABLE t", "TABLE t"] {
        fs::write(store.join("data.creating"), "").unwrap();
        assert_eq!(shell(store, statement).unwrap(), "1\n");
    }
}

#[test]
fn a_busy_node_turns_huge_pages_on_unless_the_operator_refuses_them() {
    let has_huge_pages = |process: &str| {
        fs::read_to_string(format!("/proc/{process}/status")).unwrap().contains("THP_enabled:\t1")
    };
    let directory = tempfile::tempdir().unwrap();
    let [refusing, allowing] = ["0", "1"].map(|allows| {
        let ([sql, rpc], store) = (free(), directory.path().join(allows));
        let mut node = launch::Node::new(meridian(&[]), launch::Role::Single, &store);
        node.command.env("MIMALLOC_ALLOW_THP", allows);
        Node::launch(node, &sql, &rpc)
    });
    // A node inherits a refusal from the process that runs the tests.
    wait_until("the busy node has huge pages", || {
        for node in [&refusing, &allowing] {
            let before = node.cpu_seconds();
            while node.cpu_seconds() < before + 1.0 {
                node.sql("SELECT count(md5(n::text)) FROM generate_series(1, 200000) n");
            }
        }
        has_huge_pages(&allowing.id()) == has_huge_pages("self")
    });
    assert!(!has_huge_pages(&refusing.id()));
}
