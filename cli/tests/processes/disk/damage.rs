//! Flipped bits in the table files of running nodes.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio_postgres::SimpleQueryMessage;

use crate::harness::{Cluster, Node, connect, eventually, free, meridian, run, text, wait_until};
use crate::http::metric;

pub(super) const ROWS: u64 = 6_000;
/// A row's text, which does not compress.
const PAD: &str = "md5(id::text) || md5((-id)::text) || md5((id * 7)::text) || md5((id * 9)::text)";
/// Two bits, which are beyond correction.
const TWO_BITS: u8 = 0x21;

/// Creates `accounts` in eight ranges and `other`.
pub(crate) fn load(node: &Node) {
    node.sql(
        "CREATE TABLE accounts (id int PRIMARY KEY, n int, pad text);
         CREATE TABLE other (id int PRIMARY KEY, pad text)",
    );
    node.sql("ALTER TABLE accounts SPLIT AT VALUES (750), (1500), (2250), (3000), (3750), (4500), (5250)");
    node.sql(&format!(
        "INSERT INTO accounts SELECT id, 0, {PAD} FROM generate_series(1, {ROWS}) id"
    ));
    node.sql(&format!("INSERT INTO other SELECT id, {PAD} FROM generate_series(1, 100) id"));
}

/// Damages the manifests. The check replaces them by a flush, which puts all rows in a table file.
pub(crate) fn flush(stores: &[PathBuf], rpc: &str) {
    wait_until("a clean check", || check(rpc).status.success());
    for store in stores {
        flip(&store.join("data/keyspaces/1/current"), 10, 1).unwrap();
    }
    let output = check(rpc);
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(text(&output.stdout).matches("the manifest in").count(), stores.len());
}

/// The table files of a store and their sizes, the largest first.
pub(super) fn tables(store: &Path) -> Vec<(u64, PathBuf)> {
    let entries = fs::read_dir(store.join("data/keyspaces/1/tables")).unwrap().flatten();
    let sized = entries.filter_map(|entry| Some((entry.metadata().ok()?.len(), entry.path())));
    let mut tables: Vec<_> = sized.collect();
    tables.sort_by(|one, other| other.cmp(one));
    tables
}

/// Returns `None` if a compaction has removed the file.
fn flip(path: &Path, at: u64, mask: u8) -> Option<()> {
    let (file, mut byte) = (File::options().read(true).write(true).open(path).ok()?, [0]);
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ mask], at).ok()
}

/// Destroys a block of the accounts, this many tenths into their file.
pub(crate) fn lose_block(store: &Path, tenths: u64) {
    let (len, path) = tables(store).remove(0);
    flip(&path, len * tenths / 10, TWO_BITS).unwrap();
}

pub(crate) fn check(rpc: &str) -> Output {
    run(&["node", "check", "--insecure", "--rpc-addr", rpc])
}

pub(super) fn intact_rows(table: &str) -> String {
    format!("SELECT count(*) FROM {table} WHERE pad = {PAD}")
}

/// Increments and reads back the accounts that only this client writes. Returns its commits.
async fn client(address: String, number: u64, stop: Arc<AtomicBool>) -> u64 {
    let client = connect(&address).await.unwrap();
    let mut expected = vec![0; ROWS as usize + 1];
    let first = |messages: Vec<SimpleQueryMessage>| {
        let rows = messages.into_iter().find_map(|message| match message {
            SimpleQueryMessage::Row(row) => row.get(0)?.parse::<u64>().ok(),
            _ => None,
        });
        rows.expect("an intact row")
    };
    for step in (0u64..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let id = step * 131 % (ROWS / 3) * 3 + number + 1;
        let update =
            format!("UPDATE accounts SET n = n + 1 WHERE id = {id} AND pad = {PAD} RETURNING n");
        expected[id as usize] += 1;
        assert_eq!(first(client.simple_query(&update).await.unwrap()), expected[id as usize]);
        if step % 200 == 0 {
            let sum = format!("SELECT sum(n) FROM accounts WHERE (id - 1) % 3 = {number}");
            assert_eq!(first(client.simple_query(&sum).await.unwrap()), step + 1);
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    expected.iter().sum()
}

/// `MERIDIAN_FLIPS=50` runs longer.
#[test]
fn flipped_bits_on_all_nodes_under_load_are_repaired() {
    let flips: usize = std::env::var("MERIDIAN_FLIPS").map_or(6, |count| count.parse().unwrap());
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path());
    load(cluster.node(0));
    let rpc = cluster.rpc_addresses()[0].clone();
    let is_clean = || check(&rpc).status.success().then_some(());
    flush(&[0, 1, 2].map(|node| cluster.store(node)), &rpc);

    let (runtime, stop) =
        (tokio::runtime::Runtime::new().unwrap(), Arc::new(AtomicBool::new(false)));
    let addresses = cluster.sql_addresses().iter().cloned().zip(0..);
    let clients: Vec<_> =
        addresses.map(|(at, number)| runtime.spawn(client(at, number, stop.clone()))).collect();
    let mut random = (1u64..).map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 24);
    let total = |name| (0..3).map(|node| metric(cluster.http_address(node), name)).sum::<u64>();
    let counts = || ["meridian_damage_found_total", "meridian_damage_repaired_total"].map(total);
    let before = counts();
    for number in 0..flips {
        let (wave, node) = (number / 3, number % 3);
        // One node of each wave gets a single bit, so that every range keeps an intact replica.
        let mask = if node == wave % 3 { 1 << (random.next().unwrap() % 8) } else { TWO_BITS };
        eventually("a flip", || {
            let tables = tables(&cluster.store(node));
            let mut at = random.next()? % tables.iter().map(|(len, _)| len).sum::<u64>();
            let (_, path) = tables
                .iter()
                .find(|(len, _)| at.checked_sub(*len).map(|rest| at = rest).is_none())?;
            flip(path, at, mask)
        });
        if node == 2 || number + 1 == flips {
            check(&rpc);
            wait_until("the repair", || total("meridian_replicas_damaged") == 0);
        }
    }
    stop.store(true, Ordering::Relaxed);
    let commits: u64 = clients.into_iter().map(|client| runtime.block_on(client).unwrap()).sum();

    // A flip can miss: its file may be obsolete, or the byte may be filler.
    let [found, repaired] = [0, 1].map(|at| counts()[at] - before[at]);
    let logs: String = (0..3).map(|node| cluster.node(node).log()).collect();
    let refills = logs.matches("a damaged replica was refilled").count();
    eprintln!(
        "{flips} flips: {found} found, {repaired} repairs, {refills} refills, {commits} commits"
    );
    assert!(found as usize > flips / 2 && repaired > 0 && refills > 0 && commits > 0);
    assert!(!logs.contains("differs between its replicas"));
    assert_eq!(total("meridian_replicas_damaged"), 0);
    assert!((0..3).all(|node| cluster.node_mut(node).is_alive()));
    // A restart empties the caches.
    assert_eq!(cluster.stop(), [Some(0); 3]);
    (0..3).for_each(|node| cluster.restart(node));
    let audit = format!("{}; SELECT sum(n) FROM accounts", intact_rows("accounts"));
    assert_eq!(cluster.node(0).sql(&audit), format!("{ROWS}\n{commits}\n"));
    eventually("a last check", is_clean);

    // Two stores that lost different blocks yield all data.
    assert_eq!(cluster.stop(), [Some(0); 3]);
    let (stores, new) = ([cluster.store(0), cluster.store(1)], directory.path().join("new"));
    lose_block(&stores[0], 2);
    lose_block(&stores[1], 5);
    let output = meridian(&["recover", "--to"]).arg(&new).args(&stores).output().unwrap();
    assert!(output.status.success(), "{}{}", text(&output.stdout), text(&output.stderr));
    assert_eq!(text(&output.stdout).matches("of them damaged").count(), 2);
    let [sql, rpc] = free();
    let recovered = Node::start_or_join(&new, &sql, &rpc, None, &[]);
    assert_eq!(recovered.sql(&audit), format!("{ROWS}\n{commits}\n"));
}

#[test]
fn a_large_block_is_not_searched_for_a_flipped_bit() {
    let (directory, addresses) = (tempfile::tempdir().unwrap(), free());
    let store = directory.path().join("alone");
    let node = Node::start_alone(directory.path(), &addresses);
    // Trying every bit of this row's block would hash 8 TB.
    node.sql(
        "CREATE TABLE large AS SELECT string_agg(md5(id::text), '') FROM generate_series(1, 32768) id",
    );
    flush(std::slice::from_ref(&store), &addresses[1]);
    let (len, path) = tables(&store).remove(0);
    flip(&path, len / 2, 1).unwrap();
    let report = text(&check(&addresses[1]).stdout);
    assert!(report.contains("0 blocks corrected, 1 discarded"), "{report}");
}

#[test]
fn a_single_node_names_the_damaged_table_and_serves_the_rest() {
    let (directory, addresses) = (tempfile::tempdir().unwrap(), free());
    let (store, new) = (directory.path().join("alone"), directory.path().join("new"));
    let mut node = Node::start_alone(directory.path(), &addresses);
    load(&node);
    flush(std::slice::from_ref(&store), &addresses[1]);
    assert_eq!(node.terminate(), Some(0));
    lose_block(&store, 3);
    for _ in 0..2 {
        node = Node::start_alone(directory.path(), &addresses);
        assert_eq!(node.sql(&intact_rows("other")), "100\n");
        let error = text(&node.try_sql(&intact_rows("accounts")).stderr);
        assert!(error.contains("XX001") && error.contains("table \"accounts\""), "{error}");
        assert_eq!(node.sql("UPDATE accounts SET n = 1 WHERE id = 1 RETURNING n"), "1\n");
        let output = check(&addresses[1]);
        assert_eq!(output.status.code(), Some(1));
        assert!(text(&output.stdout).contains("is damaged and awaits repair"));
        assert_eq!(metric(&addresses[2], "meridian_replicas_damaged"), 1);
        assert_eq!(node.terminate(), Some(0));
    }

    let recover = |flags: &[&str]| {
        meridian(&["recover", "--to"]).args([&new, &store]).args(flags).output().unwrap()
    };
    let refused = recover(&[]);
    let plan = text(&refused.stdout);
    assert!(
        !refused.status.success() && plan.contains("MISSING") && plan.contains("accounts"),
        "{plan}"
    );
    assert!(recover(&["--allow-missing-data"]).status.success());
    let node = Node::start_or_join(&new, &addresses[0], &addresses[1], None, &[]);
    let left: u64 = node.sql(&intact_rows("accounts")).trim().parse().unwrap();
    assert!((ROWS - 100..ROWS).contains(&left), "{left}");
}
