//! A store is private, and text from the server cannot control a terminal.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::harness::{Node, free, meridian, run, text};

fn shared_files(path: &Path) -> Vec<PathBuf> {
    let is_shared = path.metadata().is_ok_and(|found| found.permissions().mode() & 0o077 != 0);
    let children = fs::read_dir(path).into_iter().flatten();
    let below = children.flat_map(|entry| shared_files(&entry.unwrap().path()));
    is_shared.then(|| path.to_owned()).into_iter().chain(below).collect()
}

#[test]
fn a_new_store_is_private_and_a_shared_one_gets_a_warning() {
    for exists in [false, true] {
        let (directory, addresses) = (tempfile::tempdir().unwrap(), free());
        let store = directory.path().join("alone");
        let share = || fs::set_permissions(&store, Permissions::from_mode(0o755)).unwrap();
        if exists {
            fs::create_dir(&store).unwrap();
            share();
        }
        let node = Node::start_after("umask 022", directory.path(), &addresses);
        node.sql("CREATE TABLE t (a int)");
        assert!(!node.log().contains("chmod"));
        assert_eq!(node.terminate(), Some(0));
        assert_eq!(shared_files(&store), Vec::<PathBuf>::new());

        share();
        let node = Node::start_alone(directory.path(), &addresses);
        node.sql("SELECT 1");
        assert!(node.log().contains("(mode 0755): run chmod 700"));
    }
}

#[test]
fn control_characters_reach_pipes_but_no_terminal() {
    let node = Node::temporary();
    node.sql(r#"CREATE TABLE t (U&"a\001b[2J" text)"#);
    node.sql("INSERT INTO t VALUES (chr(27) || '[2J' || chr(155))");
    assert_eq!(node.sql("TABLE t"), "\u{1b}[2J\u{9b}\n");
    let (url, value) = (node.url(), "(TABLE t)");
    let check = |shown: String| {
        assert!(shown.contains("[2J") && !shown.contains(['\u{1b}', '\u{9b}']), "{shown:?}");
    };
    for statement in [
        format!("SELECT {value}::int"),
        format!("DO $$BEGIN RAISE NOTICE '%', {value} USING HINT = {value}; END$$"),
        format!("DO $$BEGIN RAISE 'x' USING DETAIL = {value}, HINT = {value}; END$$"),
        format!("DO $$BEGIN EXECUTE 'SELECT 1 / 0 -- ' || {value}; END$$"),
    ] {
        check(text(&node.try_sql(&statement).stderr));
    }
    check(text(&run(&["sql", "--url", &format!("{url}%1B[2J"), "-e", "SELECT 1"]).stderr));

    let program = meridian(&[]).get_program().to_str().unwrap().to_owned();
    let formats =
        ["table", "csv", "tsv"].map(|format| format!("sql --format {format} -e 'TABLE t'"));
    let others = ["sql -e 'TABLE t'", "sql -e 'COPY t TO STDOUT'", "export --table t -"];
    for arguments in formats.iter().map(String::as_str).chain(others) {
        // `script` gives the command a terminal.
        let command = format!("'{program}' {arguments} --url {url}");
        let mut script = Command::new("script");
        let output = script.args(["-qec", &command, "/dev/null"]).stdin(Stdio::null()).output();
        check(text(&output.expect("util-linux is installed").stdout));
    }
}
