//! Kills the host or the gateway of forwarded blocks. One session waits at each point of the block, and
//! others keep running it, so that the kill also meets statements and commits that are under way.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tokio_postgres::{Client, Error, SimpleQueryMessage};

use crate::harness::{Node, connect, wait_until};
use crate::under_load::{TABLE, move_leases, start};

/// `#` stands for the session's own account.
const BLOCK: [&str; 6] = [
    "BEGIN ISOLATION LEVEL READ COMMITTED",
    "SELECT n FROM account WHERE id = #",
    "SELECT pg_advisory_xact_lock(#)",
    "INSERT INTO ledger (account) VALUES (#) RETURNING id, uid, at",
    "UPDATE account SET n = n + 1 WHERE id = # RETURNING n",
    "COMMIT",
];
/// The sessions with these accounts wait before that statement.
const WAITING: std::ops::Range<usize> = 2..BLOCK.len();
const BUSY: std::ops::Range<usize> = 10..14;
const HOST: usize = 0;
const GATEWAY: usize = 1;

async fn run(client: &Client, statements: &[&str], account: usize) -> Result<(), Error> {
    for statement in statements {
        client.simple_query(&statement.replace('#', &account.to_string())).await?;
    }
    Ok(())
}

/// Returns a session whose block is open on a host, after its first query.
async fn begin_forwarded(address: &str, account: usize) -> Client {
    let client = connect(address).await.unwrap();
    for _ in 0..50 {
        run(&client, &BLOCK[..2], account).await.unwrap();
        let shown = client.simple_query("EXPLAIN (NETWORK) SELECT 1").await.unwrap();
        let is_hosted = |message: &SimpleQueryMessage| {
            matches!(message, SimpleQueryMessage::Row(row)
                if row.get(0).is_some_and(|line| line.starts_with("Runs On: node")))
        };
        // No other node could continue a block that has shown its host's name.
        client.simple_query("ROLLBACK").await.unwrap();
        if shown.iter().any(is_hosted) {
            run(&client, &BLOCK[..2], account).await.unwrap();
            return client;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("the gateway does not forward the block");
}

/// A cluster whose gateway has blocks at each point.
struct Load {
    /// Dropping a node kills it.
    nodes: [Option<Node>; 3],
    runtime: Runtime,
    waiting: Vec<Client>,
    /// Each gives its number of acknowledged commits, and the error that has ended it.
    busy: Vec<JoinHandle<(usize, Option<Error>)>>,
    stop: Arc<AtomicBool>,
    _directory: TempDir,
}

impl Load {
    fn start() -> Load {
        let directory = tempfile::tempdir().unwrap();
        let nodes = start(directory.path(), TABLE);
        let host = &nodes[HOST];
        host.sql(
            "CREATE TABLE account (id int PRIMARY KEY, n int NOT NULL);
             CREATE TABLE ledger (id serial PRIMARY KEY, account int,
                 uid uuid DEFAULT gen_random_uuid(), at timestamptz DEFAULT clock_timestamp());
             INSERT INTO account SELECT g, 0 FROM generate_series(1, 20) g",
        );
        // The tables get ranges of their own once their preferences apply. From then on, their leases
        // stay on the host, and each commit spans two ranges.
        let moves = [("account", HOST + 1), ("ledger", HOST + 1)];
        move_leases(host, &moves);
        wait_until("the tables have their own ranges", || {
            let ranges = host.sql("SHOW RANGES");
            moves.iter().all(|(table, _)| ranges.contains(&format!("\n{table}\t")))
        });
        move_leases(host, &moves);
        let (address, runtime) = (&nodes[GATEWAY].sql, Runtime::new().unwrap());
        let stop = Arc::new(AtomicBool::new(false));
        let keep_running = |account| {
            let (client, stop) =
                (runtime.block_on(begin_forwarded(address, account)), stop.clone());
            runtime.spawn(async move {
                let (mut commits, mut result) = (0, run(&client, &BLOCK[2..], account).await);
                while result.is_ok() {
                    commits += 1;
                    if stop.load(Ordering::Relaxed) {
                        break;
                    }
                    result = run(&client, &BLOCK, account).await;
                }
                (commits, result.err())
            })
        };
        let wait = |step| {
            let client = runtime.block_on(begin_forwarded(address, step));
            runtime.block_on(run(&client, &BLOCK[2..step], step)).unwrap();
            client
        };
        let (waiting, busy) = (WAITING.map(wait).collect(), BUSY.map(keep_running).collect());
        std::thread::sleep(Duration::from_millis(500));
        Load { nodes: nodes.map(Some), runtime, waiting, busy, stop, _directory: directory }
    }

    /// Returns the number of an account's commits, after checking that each is whole.
    fn commits(&self, node: usize, account: usize) -> usize {
        // The locks show that no block is still open.
        let counts = self.nodes[node].as_ref().unwrap().sql(&format!(
            "SELECT FROM pg_advisory_xact_lock({account});
             SELECT n || ' ' || (SELECT count(*) FROM ledger WHERE account = {account})
             FROM account WHERE id = {account} FOR UPDATE"
        ));
        let (updates, inserts) = counts.trim().split_once(' ').unwrap();
        assert_eq!(updates, inserts, "account {account}");
        updates.parse().unwrap()
    }
}

#[test]
fn every_block_commits_once_although_its_host_is_killed() {
    let mut load = Load::start();
    load.nodes[HOST] = None;
    load.stop.store(true, Ordering::Relaxed);
    for (step, client) in WAITING.zip(&load.waiting) {
        load.runtime.block_on(run(client, &BLOCK[step..], step)).unwrap();
        assert_eq!(load.commits(GATEWAY, step), 1, "killed before statement {step}");
    }
    for (account, session) in BUSY.zip(std::mem::take(&mut load.busy)) {
        let (commits, error) = load.runtime.block_on(session).unwrap();
        assert!(error.is_none(), "{error:?}");
        assert_eq!(load.commits(GATEWAY, account), commits);
    }
}

#[test]
fn every_block_is_atomic_although_its_gateway_is_killed() {
    let mut load = Load::start();
    load.nodes[GATEWAY] = None;
    for step in WAITING {
        assert_eq!(load.commits(HOST, step), 0, "killed before statement {step}");
    }
    for (account, session) in BUSY.zip(std::mem::take(&mut load.busy)) {
        let (commits, error) = load.runtime.block_on(session).unwrap();
        assert!(error.is_some_and(|it| it.code().is_none()), "only the connection fails");
        // The last commit may have lost its acknowledgement.
        assert!((commits..=commits + 1).contains(&load.commits(HOST, account)));
    }
}
