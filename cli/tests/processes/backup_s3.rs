//! Backs up to a local bucket under a bank workload while a node is killed, destroys the cluster
//! and restores a chosen time onto a single node. `cargo xtask backup-s3` runs it.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::backup::backup;
use crate::harness::{Cluster, Node, connect, eventually, free, wait_until};

const ACCOUNTS: u64 = 500;
const SECRET: &str = "local/test+secret";
/// How long rclone may miss a change to its directory. Zero makes it spin.
const LISTING_CACHE: Duration = Duration::from_millis(500);

/// Moves money through any node, and counts the acknowledged transfers.
async fn transfer(addresses: Vec<String>, done: Arc<AtomicU64>) {
    loop {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let Some(client) = connect(&addresses[fastrand::usize(..3)]).await else { continue };
        let [from, to, amount] = [(); 3].map(|()| fastrand::u64(1..=ACCOUNTS));
        let text = format!(
            "UPDATE account SET balance = balance - {amount} WHERE id = {from};
             UPDATE account SET balance = balance + {amount} WHERE id = {to}"
        );
        let is_done = client.batch_execute(&text).await.is_ok();
        done.fetch_add(is_done.into(), Ordering::Relaxed);
    }
}

/// Serves `root` on the loopback interface. Returns the process and a location with its keys.
fn start_s3(root: &Path) -> (Node, String) {
    std::fs::create_dir_all(root.join("bucket")).unwrap();
    let [address] = free();
    let mut command = Command::new("rclone");
    command.args(["serve", "s3", "--config=", "--addr", &address]);
    command.arg(format!("--dir-cache-time={LISTING_CACHE:?}"));
    command.arg(format!("--auth-key=tester,{SECRET}")).arg(root);
    let server = Node::spawn(command, &address, root);
    eventually("rclone listens", || std::net::TcpStream::connect(&address).ok());
    let keys = format!("AWS_ACCESS_KEY_ID=tester&AWS_SECRET_ACCESS_KEY={SECRET}");
    (server, format!("s3://bucket/bank?AWS_ENDPOINT=http://{address}&{keys}"))
}

/// Returns a job's status.
fn status(node: &Node, job: &str) -> String {
    node.sql(&format!("SHOW JOB {job}")).split('\t').nth(5).unwrap().to_owned()
}

#[test]
#[ignore = "needs rclone 1.65 or later"]
fn a_bank_is_restored_from_s3_after_its_cluster_is_destroyed() {
    let (directory, stores) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let here = directory.path();
    let (s3, location) = start_s3(&here.join("s3"));
    let run = |node: &Node, flags: &[&str]| backup(node, here, &[flags, &[&location]].concat());
    let mut cluster = Cluster::start(stores.path());
    cluster.node(0).sql(&format!(
        "CREATE TABLE account (id int PRIMARY KEY, balance int); CREATE INDEX ON account (balance);
         INSERT INTO account SELECT generate_series(1, {ACCOUNTS}), 1000;
         CREATE TABLE ballast AS SELECT repeat(g::text, 200) FROM generate_series(1, 10000) g"
    ));
    let (clients, done) = (tokio::runtime::Runtime::new().unwrap(), Arc::new(AtomicU64::new(0)));
    for _ in 0..2 {
        clients.spawn(transfer(cluster.sql_addresses().to_vec(), done.clone()));
    }
    let let_transfers_run = || {
        let goal = done.load(Ordering::Relaxed) + 20;
        wait_until("transfers", || done.load(Ordering::Relaxed) >= goal);
    };
    let_transfers_run();

    // Stopping rclone keeps the job from finishing before its node is killed.
    let job = eventually("a backup is caught running", || {
        s3.signal("-CONT");
        let job = run(cluster.node(0), &["create", "--detached"]).unwrap();
        s3.signal("-STOP");
        let_transfers_run();
        (status(cluster.node(0), &job) == "running").then_some(job)
    });
    cluster.kill(0);
    assert_eq!(status(cluster.node(1), &job), "running");
    s3.signal("-CONT");
    let node = cluster.node(1);
    wait_until("another node finishes", || status(node, &job) == "succeeded");

    let time = node.sql("SELECT now()").trim().to_owned();
    let_transfers_run();
    let expected =
        node.sql(&format!("SELECT * FROM account AS OF SYSTEM TIME '{time}' ORDER BY 1"));
    assert!(run(node, &["create", "--incremental"]).unwrap().contains("\tincremental\t"));
    assert_ne!(node.sql("SELECT * FROM account ORDER BY 1"), expected);
    let refusal = backup(node, here, &["create", &format!("{location}x")]).unwrap_err();
    for output in [refusal, node.sql("SHOW JOBS"), node.log(), cluster.node(2).log()] {
        assert!(!output.contains(SECRET), "{output}");
    }
    drop((clients, cluster, stores));

    let node = Node::start_alone(here, &free());
    node.sql("SELECT 1");
    let last_in = |path: &Path| {
        std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()).max().unwrap()
    };
    let file = last_in(&last_in(&here.join("s3/bucket/bank/data")));
    let intact = std::fs::read(&file).unwrap();
    let altered = intact.iter().rev().copied().collect();
    for (problem, contents) in
        [("truncated", Some(intact[1..].to_vec())), ("altered", Some(altered)), ("missing", None)]
    {
        match contents {
            Some(contents) => std::fs::write(&file, contents).unwrap(),
            None => std::fs::remove_file(&file).unwrap(),
        }
        std::thread::sleep(LISTING_CACHE);
        let named = format!("{}\" is {problem}", file.file_name().unwrap().display());
        let error = run(&node, &["restore"]).unwrap_err();
        assert!(error.contains(&named), "{error}");
    }
    std::fs::write(&file, intact).unwrap();
    std::thread::sleep(LISTING_CACHE);
    run(&node, &["restore", "--as-of", &time]).unwrap();
    assert_eq!(node.sql("SELECT * FROM account ORDER BY 1"), expected);
    let totals = node.sql("SELECT sum(balance) FROM account; SELECT count(*) FROM ballast");
    assert_eq!(totals, format!("{}\n10000\n", ACCOUNTS * 1_000));
    let newest = run(&node, &["create", "--keep", "1"]).unwrap();
    assert_eq!(run(&node, &["verify"]).unwrap(), newest);
}
