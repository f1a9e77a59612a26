//! Opens a store that release 9695701 wrote: see `fixtures/format9/README.md`.

use std::io::Write;
use std::process::{Command, Stdio};

use crate::harness::{Node, free, run, text};

const STORE: &[u8] = include_bytes!("../fixtures/format9/store.tar.gz");
const QUERIES: &str = include_str!("../fixtures/format9/read.sql");
const RESULTS: &str = include_str!("../fixtures/format9/read.out");

#[test]
fn a_store_of_format_9_opens_in_place_at_the_base_version() {
    let (directory, addresses) = (tempfile::tempdir().unwrap(), free());
    let store = directory.path().join("alone");
    std::fs::create_dir(&store).unwrap();
    let mut tar = Command::new("tar");
    let mut tar = tar.args(["-xzf", "-", "-C"]).arg(&store).stdin(Stdio::piped()).spawn().unwrap();
    tar.stdin.take().unwrap().write_all(STORE).unwrap();
    assert!(tar.wait().unwrap().success());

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
