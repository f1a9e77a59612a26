//! Start-up errors name their cause, and the path or address.

use crate::harness::{Node, free, run, text, wait_until};

#[test]
fn an_unusable_store_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let [sql, rpc] = free();
    // Permissions do not stop root, so block the paths with entries of the wrong type.
    let [file, unwritable, no_data] = ["a", "b", "c"].map(|name| directory.path().join(name));
    std::fs::write(&file, "").unwrap();
    std::fs::create_dir_all(unwritable.join("meridian.store.new")).unwrap();
    std::fs::create_dir_all(&no_data).unwrap();
    std::fs::write(no_data.join("data"), "").unwrap();
    for store in [file, unwritable, no_data] {
        let mut node = Node::start_or_join(&store, &sql, &rpc, None, &[]);
        assert_eq!(node.ended(), Some(1));
        assert!(node.log().contains(&format!("{}: ", store.display())));
    }
}

#[test]
fn wrong_and_unreachable_addresses_are_named() {
    let directory = tempfile::tempdir().unwrap();
    let addresses = free();
    let first = Node::start_alone(directory.path(), &addresses);
    first.sql("SELECT 1");
    let [sql, rpc, nobody] = free();
    let join =
        |address| Node::start_or_join(&directory.path().join("n"), &sql, &rpc, Some(address), &[]);
    for (address, port) in [(&addresses[0], "a SQL port"), (&addresses[2], "an HTTP port")] {
        let expected = format!("{address}: this is {port}");
        for command in [&["init"][..], &["node", "status"]] {
            let printed =
                text(&run(&[command, &["--insecure", "--rpc-addr", address]].concat()).stderr);
            assert!(printed.contains(&expected), "{printed}");
        }
        let mut node = join(address);
        assert_eq!(node.ended(), Some(1));
        assert!(node.log().contains(&expected));
    }
    let mut node = join(&nobody);
    let expected = format!("cannot reach --join address {nobody}: Connection refused");
    wait_until("a warning", || node.log().contains(&expected));
    assert!(node.is_alive(), "the other node may yet start");
}

#[test]
fn warnings_of_the_storage_libraries_are_logged() {
    let (directory, addresses) = (tempfile::tempdir().unwrap(), free());
    let node = Node::start_alone(directory.path(), &addresses);
    node.sql("SELECT 1");
    assert_eq!(node.terminate(), Some(0));
    std::fs::write(directory.path().join("alone/data/keyspaces/stray"), "").unwrap();
    let node = Node::start_alone(directory.path(), &addresses);
    node.sql("SELECT 1");
    assert!(node.log().lines().any(|line| line.contains("WARN") && line.contains("stray")));
}
