//! A destroyed block in each kind of file, and the manual's remedy for it.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::damage::{ROWS, check, flush, intact_rows, load, lose_block, tables};
use crate::harness::{Cluster, Node, eventually, free, meridian, run, text, wait_until};

/// Inverts up to 40 bytes. Returns `None` if the file is gone.
fn destroy(path: &Path, at: u64) -> Option<()> {
    let (file, mut bytes) = (File::options().read(true).write(true).open(path).ok()?, [0; 40]);
    let len = file.read_at(&mut bytes, at).unwrap();
    file.write_all_at(&bytes.map(|byte| !byte)[..len], at).ok()
}

/// Lists the files below `dir` that are not empty, relative to `store`.
pub(super) fn files(store: &Path, dir: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(store.join(dir)).unwrap().flatten() {
        let name = format!("{dir}/{}", entry.file_name().to_str().unwrap());
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => found.extend(files(store, &name)),
            Ok(metadata) if metadata.len() > 0 => found.push(name),
            _ => {}
        }
    }
    found.sort();
    found
}

/// The file of the Raft log that has most data, and the middle of that.
fn middle_of_log(store: &Path) -> Option<(PathBuf, u64)> {
    let paths = files(store, "log").into_iter().map(|name| store.join(name));
    let used = |path: PathBuf| Some((fs::read(&path).ok()?.iter().rposition(|it| *it != 0)?, path));
    paths.filter_map(used).max().map(|(used, path)| (path, used as u64 / 2))
}

/// Damages a running node's store until a check finds that. The node may replace a file first.
fn damage_until_found(rpc: &str, finding: &str, damage: impl Fn() -> Option<()>) {
    let report = eventually(finding, || {
        damage()?;
        let output = check(rpc);
        (!output.status.success()).then(|| text(&output.stdout))
    });
    assert!(report.contains(finding) && !report.contains("remains"), "{finding}: {report}");
    wait_until("a clean check", || check(rpc).status.success());
}

fn damage_log(store: &Path, rpc: &str) {
    damage_until_found(rpc, "the log was rewritten", || {
        middle_of_log(store).and_then(|(path, at)| destroy(&path, at))
    });
}

#[test]
fn the_check_repairs_every_file_that_only_a_start_reads() {
    let (directory, addresses) = (tempfile::tempdir().unwrap(), free());
    let (store, rpc) = (directory.path().join("alone"), &addresses[1]);
    let node = Node::start_alone(directory.path(), &addresses);
    load(&node);
    // The second round finds its entries in the files that the first has written.
    (0..2).for_each(|_| damage_log(&store, rpc));
    let mut fixed = files(&store, "data/keyspaces/0");
    fixed.extend(["data/version", "meridian.store"].map(str::to_owned));
    for name in &fixed {
        damage_until_found(rpc, name, || destroy(&store.join(name), 0));
    }
    let first = |dir, part: &str| files(&store, dir).into_iter().find(|name| name.contains(part));
    damage_until_found(rpc, "journal", || destroy(&store.join(first("data", ".jnl")?), 100));
    damage_until_found(rpc, "manifest", || destroy(&store.join("data/keyspaces/1/current"), 0));
    // A start needs neither of these.
    for name in ["watermark", "log/SYNCED"] {
        destroy(&store.join(name), 0).unwrap();
    }
    drop(node);
    let node = Node::start_alone(directory.path(), &addresses);
    assert_eq!(node.sql(&intact_rows("accounts")), format!("{ROWS}\n"));
}

#[test]
fn a_majority_restarts_after_its_logs_were_damaged() {
    let mut cluster = Cluster::temporary();
    load(cluster.node(0));
    let rpc = cluster.rpc_addresses()[0].clone();
    wait_until("a clean check", || check(&rpc).status.success());
    for index in 0..2 {
        cluster.node(0).sql("UPDATE accounts SET n = n + 1");
        damage_log(&cluster.store(index), &rpc);
    }
    (0..3).for_each(|index| cluster.kill(index));
    (0..2).for_each(|index| cluster.restart(index));
    assert_eq!(cluster.node(0).sql("SELECT sum(n) FROM accounts"), format!("{}\n", 2 * ROWS));
}

#[test]
fn a_leader_sends_a_snapshot_in_place_of_a_damaged_entry() {
    let mut cluster = Cluster::temporary();
    load(cluster.node(0));
    let rpc = cluster.rpc_addresses()[0].clone();
    wait_until("a clean check", || check(&rpc).status.success());
    cluster.kill(2);
    // A restart empties the caches of entries, and the absent node keeps the logs from being truncated.
    for step in 1..=20 {
        cluster.node(0).sql(&format!("UPDATE other SET pad = md5(pad || {step})"));
    }
    let audit = "SELECT md5(string_agg(pad, '' ORDER BY id)) FROM other";
    let expected = cluster.node(0).sql(audit);
    assert_eq!(cluster.stop(), [Some(0); 2]);
    (0..2).for_each(|index| cluster.restart(index));
    assert_eq!(cluster.node(0).sql(audit), expected);
    for index in 0..2 {
        let (path, middle) = middle_of_log(&cluster.store(index)).unwrap();
        (2..10).for_each(|step| destroy(&path, 2 * middle - step * 4_000).unwrap());
    }
    cluster.restart(2);
    wait_until("a repair", || {
        (0..2).any(|index| cluster.node(index).log().contains("the log was rewritten"))
    });
    wait_until("a clean check", || check(&rpc).status.success());
    assert!((0..3).all(|index| cluster.node_mut(index).is_alive()));
    assert_eq!(cluster.node(2).sql(audit), expected);
}

fn backs_up_and_grows(node: &Node, rpc: &str, directory: &Path) {
    backs_up_and_grows_at(node, (rpc, &free()), "accounts", directory);
}

/// Backs the cluster up, splits a table's range and adds two nodes at these addresses.
pub(super) fn backs_up_and_grows_at(
    node: &Node,
    (rpc, addresses): (&str, &[String; 4]),
    table: &str,
    directory: &Path,
) {
    node.sql(&format!("BACKUP INTO '{}'", directory.join("later").display()));
    node.sql(&format!("ALTER TABLE {table} SPLIT AT VALUES (1234)"));
    let _others = [0, 2].map(|at| {
        let store = directory.join(format!("joined{at}"));
        Node::start_or_join(&store, &addresses[at], &addresses[at + 1], Some(rpc), &[])
    });
    wait_until("three replicas of each range", || has_three_replicas(rpc));
    wait_until("a clean check", || check(rpc).status.success());
}

/// Whether three nodes have replicas, and equally many.
pub(super) fn has_three_replicas(rpc: &str) -> bool {
    let status = text(&run(&["node", "status", "--insecure", "--rpc-addr", rpc]).stdout);
    let replicas = status.lines().skip(1).filter_map(|line| line.split_whitespace().nth(3));
    let is_count = |count: &&str| count.parse::<u64>().is_ok_and(|count| count > 0);
    let replicas: Vec<_> = replicas.filter(is_count).collect();
    replicas.len() == 3 && replicas.iter().all(|count| *count == replicas[0])
}

#[test]
fn a_single_node_backs_up_and_grows_after_it_has_accepted_a_loss() {
    let (directory, addresses) = (tempfile::tempdir().unwrap(), free());
    let (store, [sql, rpc]) = (directory.path().join("first"), &addresses);
    let start = || Node::start_or_join(&store, sql, rpc, None, &[]);
    let (node, backup) = (start(), directory.path().join("backup").display().to_string());
    load(&node);
    node.sql(&format!("BACKUP TABLE accounts INTO '{backup}'"));
    flush(std::slice::from_ref(&store), rpc);
    assert_eq!(node.terminate(), Some(0));
    lose_block(&store, 3);

    let node = start();
    assert_eq!(node.sql(&intact_rows("other")), "100\n");
    let accept = || run(&["node", "check", "--accept-loss", "--insecure", "--rpc-addr", rpc]);
    let refusal = text(&accept().stderr);
    assert!(refusal.contains("belong to public.accounts: drop"), "{refusal}");
    assert!(text(&node.try_sql(&intact_rows("accounts")).stderr).contains("XX001"));
    node.sql("DROP TABLE accounts");
    let accepted = accept();
    assert!(accepted.status.success(), "{}{}", text(&accepted.stdout), text(&accepted.stderr));
    drop(node);

    let node = start();
    node.sql(&format!("RESTORE TABLE accounts FROM '{backup}'"));
    assert_eq!(node.sql(&intact_rows("accounts")), format!("{ROWS}\n"));
    backs_up_and_grows(&node, rpc, directory.path());
}

/// Destroys a stopped store's own records, the block that ends all key spaces, and a filter.
#[test]
fn a_stopped_store_yields_what_a_destroyed_block_leaves_readable() {
    let (directory, addresses) = (tempfile::tempdir().unwrap(), free());
    let (store, [sql, rpc, _]) = (directory.path().join("alone"), &addresses);
    let node = Node::start_alone(directory.path(), &addresses);
    load(&node);
    // The records of these ranges fill the first block, which the catalog would otherwise share.
    let splits: Vec<_> = (1..100).map(|id| format!("({id})")).collect();
    node.sql(&format!("ALTER TABLE other SPLIT AT VALUES {}", splits.join(", ")));
    flush(std::slice::from_ref(&store), rpc);
    assert_eq!(node.terminate(), Some(0));
    let (_, table) = tables(&store).remove(0);
    let intact = fs::read(&table).unwrap();
    // A block's header begins with these bytes and its type: data, index or filter.
    let headers = intact.windows(5).enumerate().filter(|(_, it)| it.starts_with(b"LSM\x03"));
    let blocks: Vec<_> = headers.map(|(at, header)| (at as u64, header[4])).collect();
    let (last, _) = blocks.iter().take_while(|(_, kind)| *kind == 0).last().unwrap();
    let (filter, _) = blocks.iter().find(|(_, kind)| *kind == 2).unwrap();
    let destroy_block = |at: u64| {
        fs::write(&table, &intact).unwrap();
        destroy(&table, at + 40).unwrap();
    };
    let rows = |node: &Node| -> u64 {
        let count = |name| node.sql(&intact_rows(name)).trim().parse::<u64>().unwrap();
        count("accounts") + count("other")
    };
    for at in [0, *last] {
        destroy_block(at);
        let scratch = tempfile::tempdir_in(directory.path()).unwrap();
        let new = scratch.path().join("new");
        let recover = |flags: &[&str]| {
            let mut command = meridian(&["recover", "--allow-missing-data", "--to"]);
            command.args([&new, &store]).args(flags).output().unwrap()
        };
        assert!(!recover(&[]).status.success());
        let output = recover(&["--best-effort"]);
        let plan = format!("byte {at}: {}{}", text(&output.stdout), text(&output.stderr));
        assert!(output.status.success() && plan.contains("DAMAGED"), "{plan}");
        let node = Node::start_or_join(&new, sql, rpc, None, &[]);
        assert!(rows(&node) >= ROWS, "{plan}");
        if at == 0 {
            backs_up_and_grows(&node, rpc, scratch.path());
        }
    }
    destroy_block(*filter);
    assert_eq!(rows(&Node::start_alone(directory.path(), &addresses)), ROWS + 100);
}
