//! `meridian recover` after a lost majority and after damage to a Raft log.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::harness::{Cluster, Node, free, meridian, run, wait_until};
use crate::secure::{SecureCluster, fails, path, succeeds};

const BANK: &str = "CREATE TABLE accounts (id int PRIMARY KEY, balance int);
    CREATE TABLE transfers (id serial PRIMARY KEY);
    INSERT INTO accounts VALUES (1, 0), (2, 0); ALTER TABLE accounts SPLIT AT VALUES (2)";
const TRANSFER: &str = "BEGIN; UPDATE accounts SET balance = balance + 2 * id - 3;
    INSERT INTO transfers DEFAULT VALUES; COMMIT";
const AUDIT: &str = "SELECT sum(balance), max(balance) - (SELECT count(*) FROM transfers),
    sign(max(balance)) FROM accounts";
const BALANCED: &str = "0\t0\t1\n";

fn recover(stores: &[&Path], to: &Path, flags: &[&str]) -> Output {
    meridian(&["recover", "--to", path(to)]).args(stores).args(flags).output().unwrap()
}

/// Waits until a node's replicas are closed well beyond the present, so that it has recorded the
/// present as closed.
fn await_closed(sql: impl Fn(&str) -> String) {
    let due = sql("SELECT now() + interval '3 s'");
    wait_until("the closed timestamp advances", || {
        std::thread::sleep(Duration::from_millis(500));
        let query = format!("SELECT (follower_read_timestamp() > '{}')::int", due.trim());
        sql(&query) == "1\n"
    });
}

pub(crate) fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        match path.is_dir() {
            true => all.extend(contents(&path)),
            false => drop(all.insert(path.clone(), fs::read(path).unwrap())),
        }
    }
    all
}

fn start(store: &Path, join: Option<&str>) -> Node {
    let [sql, rpc] = free();
    Node::start_or_join(store, &sql, &rpc, join, &[])
}

#[test]
fn one_of_three_stores_yields_a_consistent_cluster_that_grows() {
    static STOP: AtomicBool = AtomicBool::new(false);
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    let mut cluster = Cluster::start(directory.path());
    let (survivor, new) = (cluster.store(2), at("new"));
    cluster.node(0).sql(BANK);
    cluster.node(0).sql(TRANSFER);
    cluster.node(0).sql("SELECT pg_create_logical_replication_slot('feed', 'test_decoding')");
    fails(recover(&[&survivor], &new, &[]), "is in use");
    let url = cluster.node(0).url();
    let writer = std::thread::spawn(move || {
        while !STOP.load(Ordering::Relaxed) {
            run(&["sql", "--url", &url, "-e", TRANSFER]);
            std::thread::sleep(Duration::from_millis(100));
        }
    });
    await_closed(|query| cluster.node(2).sql(query));
    let last_id = cluster.node(0).sql("SELECT max(id) FROM transfers");
    (0..3).for_each(|index| cluster.kill(index));
    STOP.store(true, Ordering::Relaxed);
    writer.join().unwrap();
    // A restart without a quorum must not lower the recovery time.
    cluster.restart(2);
    std::thread::sleep(Duration::from_secs(2));
    cluster.kill(2);

    let before = contents(&survivor);
    let plan = succeeds(recover(&[&survivor], &new, &["--dry-run"]));
    assert!(plan.contains("Lost: any commits after 20") && !new.exists(), "{plan}");
    let mut command = meridian(&["recover", path(&survivor), "--to", path(&new)]);
    let mut interrupted = command.stdout(Stdio::null()).spawn().unwrap();
    let staging = at(".new.meridian-recovery");
    wait_until("the recovery starts", || staging.exists() || new.exists());
    interrupted.kill().unwrap();
    interrupted.wait().unwrap();
    if !new.exists() {
        assert_eq!(succeeds(recover(&[&survivor], &new, &[])), plan);
        assert!(!staging.exists());
    }
    assert_eq!(fs::read_to_string(new.join("recovery.txt")).unwrap(), plan);
    fails(recover(&[&survivor], &new, &[]), "the destination exists");
    fails(recover(&[&survivor, &new], &at("other"), &[]), "different clusters");
    fails(recover(&[&survivor, &survivor], &at("other"), &[]), "is also a store of");
    let majority = succeeds(recover(&[&survivor, &cluster.store(1)], &at("other"), &[]));
    assert!(majority.contains("No acknowledged commit is lost."), "{majority}");
    assert!(contents(&survivor) == before);
    let newest = format!("SELECT count(*) FROM transfers WHERE id = {last_id}; {AUDIT}");
    assert_eq!(start(&at("other"), None).sql(&newest), format!("1\n{BALANCED}"));

    let (sql, rpc) = (cluster.sql_addresses()[2].clone(), cluster.rpc_addresses()[2].clone());
    let first = Node::start_or_join(&new, &sql, &rpc, None, &[]);
    assert_eq!(first.sql(AUDIT), BALANCED);
    assert_eq!(first.sql(&format!("SELECT sign(nextval('transfers_id_seq') - {last_id})")), "1\n");
    assert_eq!(first.sql("SELECT wal_status FROM pg_replication_slots"), "lost\n");
    cluster.restart(0);
    wait_until("the former member is refused", || {
        let log = cluster.node(0).log();
        log.contains("start with an empty store") || log.contains("of cluster")
    });

    let others = ["second", "third"].map(|name| start(&at(name), Some(&rpc)));
    others.iter().for_each(|node| assert_eq!(node.sql(AUDIT), BALANCED));
    wait_until("the new nodes can take over", || {
        let drained = run(&["node", "drain", "1", "--insecure", "--rpc-addr", &rpc]);
        drained.status.success()
    });
    drop(first);
    wait_until("a transfer", || others[0].try_sql(TRANSFER).status.success());
    assert_eq!(others[1].sql(AUDIT), BALANCED);
}

#[test]
fn a_secure_node_with_a_damaged_log_keeps_its_data_and_credentials() {
    let mut cluster = SecureCluster::temporary(1);
    cluster.sql(0, BANK);
    cluster.sql(0, TRANSFER);
    await_closed(|query| cluster.sql(0, query));
    cluster.kill(0);
    let file = cluster.store(0).join("log/0000000000000001.raftlog");
    let mut bytes = fs::read(&file).unwrap();
    bytes[500] ^= 1;
    fs::write(file, bytes).unwrap();
    cluster.spawn(0, &[]);
    cluster.await_failure(0, "meridian recover");

    let plan = succeeds(recover(&[&cluster.store(0)], &cluster.store(1), &[]));
    assert!(plan.contains("its log is ignored") && plan.contains("Recovery time: 20"), "{plan}");
    cluster.spawn(1, &["--insecure"]);
    cluster.await_failure(1, "belongs to a secure cluster");
    cluster.restart(1);
    assert_eq!(cluster.sql(1, AUDIT), BALANCED);
    let token = succeeds(cluster.admin(1, &["token"]));
    cluster.join(2, 1, token.trim());
    cluster.sql(2, TRANSFER);
    assert_eq!(cluster.sql(2, AUDIT), BALANCED);
}

#[test]
fn a_table_without_a_survivor_is_named_and_needs_consent() {
    let directory = tempfile::tempdir().unwrap();
    let [near, far, new] = ["near", "far", "new"].map(|name| directory.path().join(name));
    let [sql, rpc, far_sql, far_rpc] = free();
    let first = Node::start_or_join(&near, &sql, &rpc, None, &["--locality", "zone=near"]);
    first.sql(
        "ALTER RANGE default CONFIGURE ZONE USING num_replicas = 1, constraints = '[+zone=near]';
        CREATE TABLE kept AS SELECT 1 AS a; CREATE TABLE gone AS SELECT 1 AS a",
    );
    let second =
        Node::start_or_join(&far, &far_sql, &far_rpc, Some(&rpc), &["--locality", "zone=far"]);
    second.sql("SELECT a FROM gone");
    let zone = "ALTER TABLE gone CONFIGURE ZONE USING constraints = '[+zone=far]'";
    wait_until("the zone is set", || first.try_sql(zone).status.success());
    wait_until("the table moves", || first.log().contains("data of removed replica"));
    drop((first, second));

    fails(recover(&[&far], &new, &["--allow-missing-data"]), "the catalog has no surviving");
    fails(recover(&[&near], &new, &["--best-effort"]), "--allow-missing-data");
    let plan = succeeds(recover(&[&near], &new, &["--allow-missing-data"]));
    assert!(plan.contains(") of public.gone\n"), "{plan}");
    let query = "INSERT INTO gone VALUES (2); SELECT a FROM kept; SELECT a FROM gone";
    assert_eq!(start(&new, None).sql(query), "1\n2\n");
}
