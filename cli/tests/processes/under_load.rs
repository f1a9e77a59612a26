//! Locks across lease transfers, and read-only work beside writers, on three processes.
//!
//! The runs are short by default. `MERIDIAN_LEASE_TRANSFERS`, `MERIDIAN_DUMPS` and `MERIDIAN_SUMS`
//! set their lengths. Dumps need `pg_dump`, so by default only its kind of transaction is run.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use crate::harness::{Node, connect, free, text, wait_until};

pub(crate) const TABLE: &str = "CREATE TABLE t (k int PRIMARY KEY, v int NOT NULL)";

fn count(variable: &str, default: usize) -> usize {
    std::env::var(variable).map_or(default, |count| count.parse().unwrap())
}

/// Starts three nodes, node N in zone `zN`, and fills the table `t` that `schema` creates.
pub(crate) fn start(directory: &Path, schema: &str) -> [Node; 3] {
    let (sql, rpc): ([String; 3], [String; 3]) = (free(), free());
    let nodes = [0, 1, 2].map(|at| {
        let (store, zone) = (directory.join(at.to_string()), format!("zone=z{}", at + 1));
        let join = (at > 0).then_some(&rpc[0][..]);
        let node = Node::start_or_join(&store, &sql[at], &rpc[at], join, &["--locality", &zone]);
        // The node has its number before the next one joins.
        node.sql("SELECT 1");
        node
    });
    nodes[0].sql(schema);
    nodes[0].sql("INSERT INTO t SELECT g, 100 FROM generate_series(0, 999) g");
    wait_until("three voters", || {
        let ranges = nodes[0].sql("SHOW RANGES");
        ranges.lines().all(|range| range.ends_with("{1,2,3}"))
    });
    nodes
}

/// Counts the leases of a table that node `holder` does not have.
fn leases_elsewhere(node: &Node, table: &str, holder: usize) -> usize {
    let is_elsewhere =
        |range: &&str| range.rsplit('\t').nth(2).unwrap().parse::<usize>() != Ok(holder);
    node.sql(&format!("SHOW RANGES FROM TABLE {table}")).lines().filter(is_elsewhere).count()
}

/// Moves the leases of each table to the node paired with it.
pub(crate) fn move_leases(node: &Node, moves: &[(&str, usize)]) {
    for (table, to) in moves {
        let preference = format!("lease_preferences = '[[+zone=z{to}]]'");
        node.sql(&format!("ALTER TABLE {table} CONFIGURE ZONE USING {preference}"));
    }
    for (table, to) in moves {
        wait_until("the leases move", || leases_elsewhere(node, table, *to) == 0);
    }
}

/// Clients that run statements in a loop, spread over the nodes.
struct Load {
    is_over: Arc<AtomicBool>,
    clients: Vec<JoinHandle<Vec<SqlState>>>,
}

impl Load {
    /// `statement` takes the numbers of the client and of its step.
    fn start(
        runtime: &Runtime,
        nodes: &[Node],
        clients: usize,
        statement: fn(usize, usize) -> String,
    ) -> Load {
        let is_over = Arc::new(AtomicBool::new(false));
        let spawn = |number: usize| {
            let (client, is_over) =
                (client(runtime, &nodes[number % nodes.len()]), is_over.clone());
            runtime.spawn(async move {
                let mut outcomes = Vec::new();
                while !is_over.load(Ordering::Relaxed) {
                    let result = client.batch_execute(&statement(number, outcomes.len())).await;
                    let code = result.err().map(|error| error.code().unwrap().clone());
                    outcomes.push(code.unwrap_or(SqlState::SUCCESSFUL_COMPLETION));
                }
                outcomes
            })
        };
        let clients = (0..clients).map(spawn).collect();
        Load { is_over, clients }
    }

    /// Stops the clients and counts their statements by SQLSTATE.
    fn stop(self, runtime: &Runtime) -> BTreeMap<String, usize> {
        self.is_over.store(true, Ordering::Relaxed);
        let mut counts = BTreeMap::new();
        for state in self.clients.into_iter().flat_map(|client| runtime.block_on(client).unwrap()) {
            *counts.entry(state.code().to_owned()).or_default() += 1;
        }
        counts
    }
}

fn client(runtime: &Runtime, node: &Node) -> Client {
    runtime.block_on(connect(&node.sql)).unwrap()
}

#[test]
fn no_lock_is_granted_twice_across_lease_transfers() {
    let (directory, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
    let nodes = start(directory.path(), TABLE);
    nodes[0].sql("ALTER TABLE t SPLIT AT VALUES (250), (500), (750)");
    // Each range gets one replicated lock and one lock that exists only in memory.
    let holders = [("READ COMMITTED", "0, 250, 500, 750"), ("SERIALIZABLE", "125, 375, 625, 875")];
    let holders = holders.map(|(level, keys)| {
        let holder = client(&runtime, &nodes[0]);
        let lock =
            format!("BEGIN ISOLATION LEVEL {level}; SELECT FROM t WHERE k IN ({keys}) FOR UPDATE");
        runtime.block_on(holder.batch_execute(&lock)).unwrap();
        holder
    });
    let lockers = Load::start(&runtime, &nodes, 12, |client, step| {
        format!("SELECT FROM t WHERE k = {} FOR UPDATE NOWAIT", (client + step) % 8 * 125)
    });
    // Followers apply these writes in the same pass as a lease command.
    let writers = Load::start(&runtime, &nodes, 12, |client, step| {
        format!("UPDATE t SET v = v + 1 WHERE k = {}", (client + step) % 8 * 125 + client + 1)
    });
    let (mut transfers, mut to) = (0, 1);
    while transfers < count("MERIDIAN_LEASE_TRANSFERS", 4) {
        to = to % nodes.len() + 1;
        transfers += leases_elsewhere(&nodes[0], "t", to);
        move_leases(&nodes[0], &[("t", to)]);
    }
    let (locks, writes) = (lockers.stop(&runtime), writers.stop(&runtime));
    eprintln!("{transfers} transfers; lock attempts: {locks:?}; writes: {writes:?}");
    assert!(locks.keys().eq(["55P03"]), "{locks:?}");
    assert!(writes.contains_key("00000"), "{writes:?}");
    for holder in holders {
        runtime.block_on(holder.batch_execute("COMMIT")).unwrap();
    }
}

/// The values of the table in the output of `pg_dump`.
fn dump(node: &Node) -> Vec<i64> {
    let output = Command::new("pg_dump").arg(node.url()).output().expect("pg_dump is installed");
    assert!(output.status.success(), "{}", text(&output.stderr));
    let dump = text(&output.stdout);
    let rows = dump.lines().filter_map(|row| row.split_once('\t'));
    rows.map(|(_, value)| value.parse().unwrap()).collect()
}

#[test]
fn dumps_and_sums_complete_beside_transfers() {
    let (directory, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
    // A reader meets uncertain writes when it reaches another node late in its scan. Four
    // partitions of five ranges let the test place the leases that way.
    let partitions = [("t0", 1), ("t1", 1), ("t2", 2), ("t3", 3)];
    let starts = || partitions.iter().map(|(name, _)| name).zip([0, 250, 500, 750]);
    let mut schema = vec![format!("{TABLE} PARTITION BY RANGE (k)")];
    schema.extend(starts().map(|(name, from)| {
        format!("CREATE TABLE {name} PARTITION OF t FOR VALUES FROM ({from}) TO ({})", from + 250)
    }));
    let nodes = start(directory.path(), &schema.join("; "));
    for (name, from) in starts() {
        let keys = [50, 100, 150, 200].map(|offset| format!("({})", from + offset));
        nodes[0].sql(&format!("ALTER TABLE {name} SPLIT AT VALUES {}", keys.join(", ")));
    }
    move_leases(&nodes[0], &partitions);
    // The clients use disjoint rows, so that only a reader could make a transfer fail.
    let writers = Load::start(&runtime, &nodes, 6, |client, step| {
        let [from, to] = [37, 59].map(|stride| (step + client) * stride % 166 * 6 + client);
        format!("UPDATE t SET v = v - 1 WHERE k = {from}; UPDATE t SET v = v + 1 WHERE k = {to}")
    });
    let (sums, dumps) = (count("MERIDIAN_SUMS", 12), count("MERIDIAN_DUMPS", 0));
    for node in nodes.iter().cycle().take(sums) {
        assert_eq!(node.sql("SELECT sum(v) FROM t"), "100000\n");
    }
    for node in &nodes {
        let reader = client(&runtime, node);
        runtime.block_on(async {
            reader.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY").await.unwrap();
            let (part, mut sum) = ("SELECT sum(v) FROM t WHERE k >= $1 AND k < $2", 0);
            for from in (0..1_000).step_by(100) {
                sum +=
                    reader.query_one(part, &[&from, &(from + 100)]).await.unwrap().get::<_, i64>(0);
            }
            assert_eq!(sum, 100_000);
        });
    }
    for node in nodes.iter().cycle().take(dumps) {
        let values = dump(node);
        assert_eq!((values.len(), values.iter().sum()), (1_000, 100_000_i64));
    }
    let writes = writers.stop(&runtime);
    eprintln!("{sums} sums, {dumps} dumps; transfers: {writes:?}");
    assert!(writes.keys().eq(["00000"]), "{writes:?}");
}
