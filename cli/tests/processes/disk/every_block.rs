//! Destroys each block of each file of a small stopped store in turn, and follows the manual.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::damage::{check, flush};
use super::remedies::{backs_up_and_grows_at, files, has_three_replicas};
use crate::harness::{Cluster, Node, eventually, free, meridian, run, text, wait_until};

const BLOCK_BYTES: u64 = 4_096;

const SCHEMA: &str = "
    CREATE ROLE clerk LOGIN;
    CREATE SCHEMA shop;
    CREATE TYPE shop.kind AS ENUM ('plain', 'gold');
    CREATE TABLE shop.owners (id serial PRIMARY KEY, name text UNIQUE, kind shop.kind);
    CREATE TABLE accounts (id int PRIMARY KEY, owner int REFERENCES shop.owners, pad text);
    CREATE TABLE loaded (id int PRIMARY KEY, pad text);
    CREATE TABLE parts (id int PRIMARY KEY) PARTITION BY RANGE (id);
    CREATE TABLE low PARTITION OF parts FOR VALUES FROM (0) TO (10);
    CREATE TABLE high PARTITION OF parts FOR VALUES FROM (10) TO (20);
    CREATE VIEW named AS SELECT name, pad FROM accounts JOIN shop.owners o ON o.id = owner;
    GRANT SELECT ON accounts TO clerk";

/// Describes the catalog and all rows.
const AUDIT: &str = "
    SELECT string_agg(oid || relname, ',' ORDER BY oid) FROM pg_class WHERE oid >= 16384;
    SELECT string_agg(datname, ',' ORDER BY oid) FROM pg_database;
    SELECT has_table_privilege('clerk', 'accounts', 'SELECT');
    SELECT count(*), md5(string_agg(a::text, '' ORDER BY id)) FROM accounts a;
    SELECT count(*), md5(string_agg(l::text, '' ORDER BY id)) FROM loaded l;
    SELECT count(*) FROM named;
    SELECT count(*) FROM parts";

/// Leaves rows in a flushed table, in an ingested one and in the journal, each replacing some of the
/// one before. Returns the audit.
fn fill(node: &Node, stores: &[PathBuf], rpc: &str) -> String {
    node.sql(SCHEMA);
    node.sql("CREATE DATABASE second");
    node.sql(
        "INSERT INTO shop.owners (name, kind) VALUES ('a', 'plain'), ('b', 'gold');
         INSERT INTO parts VALUES (1), (11);
         INSERT INTO accounts SELECT id, 1, md5(id::text) FROM generate_series(1, 600) id",
    );
    flush(stores, rpc);
    node.sql("INSERT INTO loaded SELECT id, repeat('x', 1000) FROM generate_series(1, 1500) id");
    for id in 1..=10 {
        node.sql(&format!(
            "UPDATE loaded SET pad = repeat('y', 5000) WHERE id = {id};
             UPDATE accounts SET owner = 2 WHERE id = {id} * 50;
             DELETE FROM accounts WHERE id = {id} * 50 + 1"
        ));
    }
    node.sql(AUDIT)
}

#[derive(Debug)]
struct Block {
    file: String,
    at: u64,
    /// It becomes zeros, or else garbage.
    is_zeroed: bool,
}

impl Block {
    fn destroy(&self, store: &Path) {
        let file = File::options().write(true).open(store.join(&self.file)).unwrap();
        let len = BLOCK_BYTES.min(file.metadata().unwrap().len() - self.at);
        let garbage =
            |at: u64| ((self.at + at + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40) as u8;
        let bytes = (0..len).map(|at| if self.is_zeroed { 0 } else { garbage(at) });
        file.write_all_at(&Vec::from_iter(bytes), self.at).unwrap();
    }

    /// Whether it may hold the only copy of a row or definition.
    fn has_data(&self) -> bool {
        self.file.contains("keyspaces/1/tables") || self.file.ends_with(".jnl")
    }
}

/// Lists the written blocks. The first and last of a file come with both kinds of damage.
fn blocks(store: &Path) -> Vec<Block> {
    let mut found = Vec::new();
    for file in files(store, ".") {
        let bytes = fs::read(store.join(&file)).unwrap();
        let last = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) as u64 / BLOCK_BYTES;
        for (number, is_zeroed) in (0..=last).flat_map(|number| [(number, false), (number, true)]) {
            if number == 0 || number == last || is_zeroed == (number % 2 == 0) {
                found.push(Block { file: file.clone(), at: number * BLOCK_BYTES, is_zeroed });
            }
        }
    }
    found
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-R").args([from, to]).status().unwrap().success());
}

/// Returns whether a node has started, and its check has repaired all damage.
fn is_repaired(node: &mut Node, rpc: &str) -> bool {
    eventually("a verdict of the check", || {
        let output = check(rpc);
        let is_lost = !node.is_alive() || text(&output.stdout).contains("awaits repair");
        (is_lost || output.status.success()).then_some(!is_lost)
    })
}

/// Checks that a catalog with lost records is usable, and that it reuses none of their IDs.
fn use_remains(node: &Node, highest_id: u64) {
    let tables = "SELECT oid::regclass FROM pg_class WHERE oid >= 16384 AND relkind IN ('r', 'p')";
    for table in node.sql(tables).lines() {
        node.sql(&format!("SELECT count(*) FROM {table}"));
        node.sql(&format!("BEGIN; DROP TABLE {table} CASCADE; ROLLBACK"));
    }
    node.sql("CREATE TABLE fresh (id int PRIMARY KEY)");
    let id: u64 = node.sql("SELECT 'fresh'::regclass::oid").trim().parse().unwrap();
    assert!(id > highest_id, "{id}");
}

/// A stopped single node's store.
struct Original {
    directory: tempfile::TempDir,
    audit: String,
    highest_id: u64,
}

impl Original {
    fn create([sql, rpc, ..]: &[String; 6]) -> Original {
        let directory = tempfile::tempdir().unwrap();
        let store = directory.path().join("store");
        let node = Node::start_or_join(&store, sql, rpc, None, &[]);
        let audit = fill(&node, std::slice::from_ref(&store), rpc);
        let highest_id = node.sql("SELECT max(oid) FROM pg_class").trim().parse().unwrap();
        assert_eq!(node.terminate(), Some(0));
        Original { directory, audit, highest_id }
    }

    fn store(&self) -> PathBuf {
        self.directory.path().join("store")
    }

    fn survive(&self, block: &Block, [sql, rpc, others @ ..]: &[String; 6]) {
        eprintln!("{block:?}");
        let scratch = tempfile::tempdir().unwrap();
        let (store, new) = (scratch.path().join("damaged"), scratch.path().join("new"));
        copy(&self.store(), &store);
        block.destroy(&store);
        let (mut node, mut plan) =
            (Node::start_or_join(&store, sql, rpc, None, &[]), String::new());
        if !is_repaired(&mut node, rpc) {
            drop(node);
            let mut command =
                meridian(&["recover", "--allow-missing-data", "--best-effort", "--to"]);
            let output = command.args([&new, &store]).output().unwrap();
            plan = text(&output.stdout);
            assert!(output.status.success(), "{plan}{}", text(&output.stderr));
            node = Node::start_or_join(&new, sql, rpc, None, &[]);
        }
        node.sql("SELECT 1");
        let is_whole = text(&node.try_sql(AUDIT).stdout) == self.audit;
        let findings = plan.matches("CATALOG:").count();
        eprintln!("  recovered: {}, whole: {is_whole}, {findings} findings", !plan.is_empty());
        let admits_loss = plan.contains("DAMAGED") || plan.contains("May be lost");
        assert!(is_whole || block.has_data() && admits_loss, "{plan}");
        assert!(block.has_data() || findings == 0, "{plan}");
        use_remains(&node, self.highest_id);
        backs_up_and_grows_at(&node, (rpc, others), "fresh", scratch.path());
    }
}

/// Covers each way of rebuilding a store.
#[test]
fn a_single_node_outlives_a_sample_of_destroyed_blocks() {
    let addresses = free();
    let original = Original::create(&addresses);
    let all = blocks(&original.store());
    let of = |part: &'static str| all.iter().filter(move |block| block.file.contains(part));
    let firsts = ["meridian.store", "keyspaces/0/tables", "1/current", "1/tables", ".jnl"];
    let firsts = firsts.map(|part| of(part).next());
    let lasts = ["keyspaces/1/v", "1/tables"].map(|part| of(part).next_back());
    for block in firsts.into_iter().chain(lasts) {
        original.survive(block.unwrap(), &addresses);
    }
}

/// `MERIDIAN_BLOCKS=jnl` destroys only the files with that text in their path.
fn chosen(store: &Path) -> Vec<Block> {
    let (part, mut all) = (std::env::var("MERIDIAN_BLOCKS").unwrap_or_default(), blocks(store));
    all.retain(|block| block.file.contains(&part));
    assert!(!all.is_empty());
    all
}

#[test]
#[ignore = "takes many minutes: cargo xtask every-block"]
fn a_single_node_outlives_every_destroyed_block() {
    let addresses = free();
    let original = Original::create(&addresses);
    let mut failed = chosen(&original.store());
    let count = failed.len();
    failed
        .retain(|block| std::panic::catch_unwind(|| original.survive(block, &addresses)).is_err());
    assert!(failed.is_empty(), "{} of {count}: {failed:#?}", failed.len());
}

#[test]
#[ignore = "takes many minutes: cargo xtask every-block"]
fn three_nodes_lose_nothing_with_every_destroyed_block() {
    let (mut cluster, originals) = (Cluster::temporary(), tempfile::tempdir().unwrap());
    let (stores, rpc) = ([0, 1, 2].map(|at| cluster.store(at)), cluster.rpc_addresses().to_vec());
    let audit = fill(cluster.node(0), &stores, &rpc[0]);
    let status = text(&run(&["node", "status", "--insecure", "--rpc-addr", &rpc[0]]).stdout);
    let line = status.lines().find(|line| line.contains(&rpc[0])).unwrap();
    let id = line.split_whitespace().next().unwrap().trim_start_matches('n');
    let [new_sql, new_rpc] = free();
    assert_eq!(cluster.stop(), [Some(0); 3]);
    let original = |at: usize| originals.path().join(at.to_string());
    (0..3).for_each(|at| copy(&stores[at], &original(at)));
    for block in chosen(&original(0)) {
        eprintln!("{block:?}");
        for (at, store) in stores.iter().enumerate() {
            cluster.kill(at);
            fs::remove_dir_all(store).unwrap();
            copy(&original(at), store);
        }
        block.destroy(&stores[0]);
        (0..3).for_each(|at| cluster.restart(at));
        let is_repaired = eventually("a repair or a stop", || {
            let is_clean = check(&rpc[0]).status.success();
            (is_clean || !cluster.node_mut(0).is_alive()).then_some(is_clean)
        });
        eprintln!("  repaired: {is_repaired}");
        let scratch = tempfile::tempdir().unwrap();
        let replacement = (!is_repaired).then(|| {
            let store = scratch.path().join("new");
            let node = Node::start_or_join(&store, &new_sql, &new_rpc, Some(&rpc[1]), &[]);
            node.sql("SELECT 1");
            let removal = run(&["node", "decommission", id, "--insecure", "--rpc-addr", &rpc[1]]);
            assert!(removal.status.success(), "{}", text(&removal.stderr));
            wait_until("three replicas of each range", || has_three_replicas(&rpc[1]));
            // The check compares the replicas.
            wait_until("a clean check", || check(&rpc[1]).status.success());
            node
        });
        assert_eq!(replacement.as_ref().unwrap_or(cluster.node(0)).sql(AUDIT), audit);
    }
}
