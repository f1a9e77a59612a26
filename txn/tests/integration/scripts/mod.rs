//! Golden scripts: one scenario per file, with commands above each separator and expected output
//! below. `UPDATE_GOLDENFILES=1` updates them.
//!
//! - `txn/testdata/transactions`: whole transactions and the messages that they send
//!   ([`transactions`]).
//! - `txn/testdata/server`: individual requests and the server's responses ([`server`]).
//!
//! The lock table's scripts are in `txn/testdata/locks`.

mod cluster;
mod printer;
mod server;
mod transactions;

use std::error::Error;

use goldenscript::Runner;

type Answer<T> = Result<T, Box<dyn Error>>;

/// Runs all scripts of a directory, each in a world of its own.
#[expect(clippy::disallowed_methods, reason = "reads the scripts from the tree")]
fn run<R: Runner>(dir: &str, world: impl Fn() -> R) {
    let dir = format!("{}/testdata/{dir}", env!("CARGO_MANIFEST_DIR"));
    let files = std::fs::read_dir(dir).expect("a directory of scripts");
    let mut paths: Vec<_> = files.map(|file| file.expect("a script").path()).collect();
    paths.sort();
    assert!(!paths.is_empty());
    for path in paths {
        goldenscript::run(&mut world(), &path).expect("a script that can be read");
    }
}

#[test]
fn transactions() {
    run("transactions", transactions::World::new);
}

#[test]
fn server() {
    run("server", server::World::new);
}
