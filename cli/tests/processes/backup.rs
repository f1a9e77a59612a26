//! Tests `meridian backup` with directories.

use std::path::Path;
use std::process::Stdio;

use crate::harness::{Node, free, meridian, text, wait_until};

/// Runs `meridian backup` in a directory. Returns its output, or its errors if it fails.
pub(crate) fn backup(node: &Node, directory: &Path, arguments: &[&str]) -> Result<String, String> {
    let mut command = meridian(&["backup"]);
    command.args(arguments).args(["--url", &node.url()]).current_dir(directory);
    let output = command.stdin(Stdio::null()).output().unwrap();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// Starts a single node and waits until it serves.
pub(crate) fn start(directory: &Path, flags: &[&str]) -> Node {
    let ([sql, rpc, http], store) = (free(), directory.join("store"));
    let node = launch::Node::new(meridian(&[]), launch::Role::Single, &store);
    let node = Node::launch(node.flags(["--http-addr", &http]).flags(flags), &sql, &rpc);
    node.sql("SELECT 1");
    node
}

#[test]
fn backups_in_a_relative_directory_are_listed_verified_restored_and_expired() {
    let directory = tempfile::tempdir().unwrap();
    let (node, name) = (start(directory.path(), &[]), "it's a #1 bäckup%20");
    let run = |flags: &[&str]| backup(&node, directory.path(), &[flags, &[name]].concat());
    node.sql("CREATE TABLE t AS SELECT generate_series(1, 100) a");
    let full = run(&["create"]).unwrap();
    node.sql("DELETE FROM t WHERE a > 10");
    let increment = run(&["create", "--incremental"]).unwrap();
    assert!(increment.contains("\tincremental\t"), "{increment}");
    let both = format!("{full}{increment}");
    assert_eq!([run(&["list"]).unwrap(), run(&["verify"]).unwrap()], [&*both; 2]);
    let fields: Vec<&str> = full.split('\t').collect();
    run(&["restore", "--table", "t", "--new-table-name", "u"]).unwrap();
    run(&["restore", "--table", "t", "--new-table-name", "v", "--as-of", fields[4]]).unwrap();
    assert_eq!(node.sql("SELECT count(*) FROM u; SELECT count(*) FROM v"), "10\n100\n");
    assert!(run(&["restore"]).unwrap_err().contains("not empty"));
    assert!(run(&["create", "--table", "t; SELECT"]).unwrap_err().contains("not a valid name"));

    let data = directory.path().join(name).join("data").join(fields[0]);
    let file = std::fs::read_dir(&data).unwrap().next().unwrap().unwrap();
    std::fs::write(file.path(), "short").unwrap();
    let error = run(&["verify"]).unwrap_err();
    assert!(error.contains(&format!("{}\" is truncated", file.file_name().display())), "{error}");
    assert!(run(&["create", "--incremental"]).unwrap().contains("\tfull\t"));
    assert_eq!(run(&["expire", "--keep", "1"]).unwrap(), both);
    assert!(!data.exists());
}

#[test]
fn expiry_deletes_unfinished_uploads_unless_they_may_still_be_written() {
    let directory = tempfile::tempdir().unwrap();
    let (node, root) = (start(directory.path(), &[]), directory.path().join("b#1"));
    let run =
        |flags: &[&str]| backup(&node, directory.path(), &[flags, &["b#1"]].concat()).unwrap();
    let (first, second) = (run(&["create"]), run(&["create"]));
    let expired = first.split('\t').next().unwrap();
    let [old, recent] = ["2001", "2999"].map(|year| format!("{year}0101-000000.000-000000000000"));
    let uploads = |id: &str| {
        [format!("data/{id}/0.data#1"), format!("manifests/{id}#2"), format!("pending/{id}#10")]
    };
    let unwanted = [uploads(expired), uploads(&old)].concat();
    let wanted = [&uploads(&recent)[..], &["manifests/notes#1".to_owned()]].concat();
    for path in unwanted.iter().chain(&wanted).map(|path| root.join(path)) {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, "half").unwrap();
    }
    assert_eq!(run(&["expire", "--keep", "1"]), first);
    let exists = |path: &&String| root.join(path).exists();
    assert_eq!(
        Vec::from_iter(unwanted.iter().chain(&wanted).filter(exists)),
        Vec::from_iter(&wanted)
    );
    assert!(!root.join("data").join(expired).exists() && !root.join("data").join(old).exists());
    assert_eq!(run(&["verify"]), second);
}

#[test]
fn an_increment_whose_history_was_collected_becomes_a_full_backup() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(directory.path(), &["--gc-age", "5s"]);
    let run = |flags: &[&str]| backup(&node, directory.path(), flags).unwrap();
    node.sql("CREATE TABLE t AS SELECT generate_series(1, 100) a");
    run(&["create", "backups"]);
    // The threshold stops rising once the deleted rows are gone, so it may never pass a later time.
    let time = node.sql("SELECT now()");
    node.sql("DELETE FROM t WHERE a > 10");
    let past = format!("SELECT count(*) FROM t AS OF SYSTEM TIME '{}'", time.trim());
    wait_until("collection", || text(&node.try_sql(&past).stderr).contains("72000"));
    assert!(run(&["create", "backups", "--incremental"]).contains("\tfull\t"));
    node.sql("DROP TABLE t");
    run(&["restore", "backups"]);
    assert_eq!(node.sql("SELECT count(*) FROM t"), "10\n");
}
