//! `meridian migrate-store` on stores written by the binary of commit c98f518.
//!
//! `stores.tar.gz` holds a single node (`single`) and three nodes (`cluster`). Both ran:
//!
//! 1. `setup.sql`. Then `cluster/n3` was killed, so it lacks everything below.
//! 2. Twenty single-row inserts into `acknowledged`.
//! 3. A large transaction on `uncommitted`, which wrote its intents but no commit record.
//! 4. A transaction that created `last_commit` and inserted, updated and deleted rows of
//!    `acknowledged`. All nodes received SIGKILL as soon as its commit was acknowledged.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::SystemTime;

use tempfile::TempDir;

use crate::harness::{Node, free, meridian, text};
use crate::released_store::unpack;

const FILES: &str = "tests/fixtures/format1";

fn read(name: &str) -> String {
    fs::read_to_string(format!("{FILES}/{name}")).unwrap()
}

struct Fixture(TempDir);

impl Fixture {
    fn unpack() -> Fixture {
        let fixture = Fixture(tempfile::tempdir().unwrap());
        unpack(include_bytes!("../fixtures/format1/stores.tar.gz"), fixture.0.path());
        fs::write(fixture.path("queries.sql"), read("queries.sql")).unwrap();
        fixture
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn run(&self, line: &str) -> Output {
        meridian(&line.split(' ').collect::<Vec<_>>()).current_dir(&self.0).output().unwrap()
    }

    /// Migrates, and checks that the stores needed every kind of recovery.
    fn migrate(&self, arguments: &str) {
        let output = self.run(&format!("migrate-store {arguments}"));
        let report = text(&output.stderr);
        assert!(output.status.success() && !report.contains(": 0\n"), "{report}");
    }

    #[track_caller]
    fn assert_refused(&self, arguments: &str, reason: &str) {
        let before = listing(self.0.path());
        let output = self.run(&format!("migrate-store {arguments}"));
        assert!(text(&output.stderr).contains(reason), "{}", text(&output.stderr));
        assert_eq!((output.status.code(), listing(self.0.path())), (Some(1), before));
    }
}

/// Returns the size and modification time of everything below a directory.
fn listing(directory: &Path) -> BTreeMap<PathBuf, (u64, SystemTime)> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let metadata = path.metadata().unwrap();
        if metadata.is_dir() {
            all.extend(listing(&path));
        }
        all.insert(path, (metadata.len(), metadata.modified().unwrap()));
    }
    all
}

#[test]
fn a_killed_node_keeps_its_rows_indexes_and_constraints() {
    let fixture = Fixture::unpack();
    let before = listing(&fixture.path("single"));
    let interrupted = fixture.path(".alone.meridian-migration");
    fs::create_dir_all(interrupted.join("output/data")).unwrap();
    fixture.migrate("single alone");
    assert_eq!(listing(&fixture.path("single")), before);
    assert!(!interrupted.exists());

    let node = Node::start_alone(fixture.0.path(), &free());
    assert_eq!(node.sql(&format!("\n{}", read("queries.sql"))), read("queries.out"));
    for (statement, state) in [
        ("INSERT INTO typed (id) VALUES (200)", "23505"),
        ("INSERT INTO typed (id, t) VALUES (5, '')", "23505"),
        ("INSERT INTO \"No Key\" VALUES (0)", "23514"),
        ("CREATE TABLE typed_times (a int)", "42P07"),
    ] {
        assert!(text(&node.try_sql(statement).stderr).contains(state), "{statement}");
    }
    assert_eq!(node.sql("INSERT INTO \"No Key\" VALUES (9) RETURNING *"), "9\tn/a\t7\tNULL\n");
    assert_eq!(node.sql("CREATE TABLE dropped (a serial); SELECT count(*) FROM dropped"), "0\n");
    assert_eq!(node.terminate(), Some(0));
    fixture.assert_refused("alone again", "needs no migration");
}

#[test]
fn a_majority_with_a_stale_replica_has_every_acknowledged_write() {
    for old in ["cluster", "cluster/n3 cluster/n2"] {
        let (fixture, [sql]) = (Fixture::unpack(), free());
        fixture.migrate(&format!("{old} new"));
        let output = fixture.run(&format!("demo --store new --sql-addr {sql} -f queries.sql"));
        assert_eq!(text(&output.stdout), read("queries.out"), "{old}: {}", text(&output.stderr));
    }
}

#[test]
fn a_node_refuses_format_1_and_names_the_command() {
    let (fixture, [sql]) = (Fixture::unpack(), free());
    let identity = || fs::read(fixture.path("single/meridian.store")).unwrap();
    let before = identity();
    for mode in ["", " --insecure", " --convert-to-secure"] {
        let line = format!("start-single-node --store single --sql-addr {sql}{mode}");
        let error = text(&fixture.run(&line).stderr);
        assert!(error.contains("meridian migrate-store"), "{error}");
        assert_eq!(identity(), before, "the old binary must still read it");
    }
    fixture.migrate("single new");
}

#[test]
fn a_refused_migration_changes_nothing() {
    let fixture = Fixture::unpack();
    fixture.assert_refused("cluster/n1 new", "give at least 2 stores");
    fixture.assert_refused("cluster/n3 cluster/n3 new", "are both stores of n3");
    fixture.assert_refused("single cluster/n3 new", "belong to different clusters");
    fixture.assert_refused("single cluster", "is not an empty directory");
    fixture.assert_refused("single single/new", "must be outside single");
    fixture.assert_refused("single/log new", "holds no store");

    fs::remove_dir_all(fixture.path("single/log")).unwrap();
    fs::create_dir(fixture.path("single/log")).unwrap();
    fixture.assert_refused("single new", "single: raft log is damaged");

    let lock = File::open(fixture.path("single/data/lock")).unwrap();
    lock.lock().unwrap();
    fixture.assert_refused("single new", "the store is in use");
}
