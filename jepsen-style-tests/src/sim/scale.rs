//! Counts what transactions cost each node, in a fault-free cluster with production settings.
//!
//! The data grows with the cluster, keys are uniform, and every node has clients. Counts include
//! background traffic, and depend only on the build.

mod counts;
pub(crate) mod layout;

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures::future::try_join_all;
use kv::engine::Engine;
use kv::env::Rng;
use kv::ids::NodeId;
use kv::keys::{Space, engine_span};
use kv::mutant::Mutant;
use kv::range::bootstrap::{DATA_PREFIX, KEYSPACE_END};
use kv::service::HealthMonitor;
use kv_sim::disk::SyncLatency;
use prost::Message;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use txn::api::TxnRecord;

use self::counts::Counters;
pub use self::counts::{Counts, Report};
use super::cluster::Cluster;
use super::settings::{self, Growth};
use super::wire_client::WireClient;
use crate::rng::SeedRng;

/// The supported cluster sizes.
pub const SIZES: RangeInclusive<u64> = 1..=100;
/// Rows in each range of a table.
const ROWS: u64 = 40;
/// The most buckets that a hash-sharded key can have.
const BUCKETS_MAX: u64 = 128;
/// Limit on a statement with its retries.
const TIMEOUT: Duration = Duration::from_secs(300);
/// Time for a write's cleanup, which belongs to its cost.
const CLEANUP: Duration = Duration::from_millis(200);
/// The deletion of a transaction's record can wait this much longer.
const RECORD_DELETION: Duration = Duration::from_secs(2);
const SYNC_LATENCY: Duration = Duration::from_millis(1);

/// A kind of transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Operation {
    /// One row by its primary key.
    PointRead,
    /// An update of one row.
    Update,
    /// A block that reads a row and then updates it. Its read polls all nodes.
    ReadAndUpdate,
    /// A transaction like TPC-B's. Its history has random row IDs.
    Tpcb,
    /// An insert with a hash-sharded serial key, from each node's block of values.
    SerialInsert,
    /// Updates in two tables. Each node's clients use their own pairs of ranges.
    Pairs,
}

impl Operation {
    fn tables(self) -> &'static [&'static str] {
        match self {
            Operation::PointRead | Operation::Update | Operation::ReadAndUpdate => &["accounts"],
            Operation::Tpcb => &["accounts", "tellers", "branches", "history"],
            Operation::SerialInsert => &["events"],
            Operation::Pairs => &["accounts", "tellers"],
        }
    }
}

/// The shape of a cluster.
#[derive(Clone, Copy, Debug)]
pub struct Layout {
    /// The number of nodes.
    pub nodes: u64,
    /// The ranges of each table.
    pub ranges: u64,
    /// Automatic placement spreads the ranges. Otherwise they are spread evenly, and stay there.
    pub balances: bool,
    /// A node that starts only at [`Bench::join`]. It needs automatic placement.
    pub absent: Option<NodeId>,
    /// A lower threshold for a large cluster than the default.
    pub fan_out: Option<usize>,
    /// A deliberate bug.
    pub mutant: Option<Mutant>,
}

impl Layout {
    /// Gives each node the lease of one range of each table.
    pub fn even(nodes: u64) -> Layout {
        Layout { nodes, ranges: nodes, balances: false, absent: None, fan_out: None, mutant: None }
    }
}

/// What the clients of each node do.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// The kind of transaction.
    pub operation: Operation,
    /// Concurrent sessions.
    pub sessions: u32,
    /// The transactions of each session.
    pub each: u32,
    /// The time between the starts of a session's transactions, if they keep up.
    pub period: Duration,
}

impl Load {
    /// Sessions that never pause.
    pub fn busy(operation: Operation, sessions: u32, each: u32) -> Load {
        Load { operation, sessions, each, period: Duration::ZERO }
    }
}

/// A loaded cluster.
pub struct Bench {
    /// The cluster, which the caller must stop.
    pub cluster: Cluster,
    ranges: u64,
    rng: SeedRng,
}

/// Runs statements until they commit.
async fn commit(client: &mut WireClient, text: &str) -> anyhow::Result<()> {
    let attempts = async {
        loop {
            match client.query(text).await?.error {
                None => return anyhow::Ok(()),
                Some((state, _)) if state == "40001" => drop(client.query("ROLLBACK").await?),
                Some((state, message)) => bail!("{text}: {message} ({state})"),
            }
        }
    };
    timeout(TIMEOUT, attempts).await.with_context(|| format!("{text}: timed out"))?
}

/// Returns the statements that create a table of `ranges` ranges.
fn definition(table: &str, ranges: u64) -> Vec<String> {
    let split = |keys: Vec<String>| -> Vec<String> {
        let statement = |keys: &[String]| {
            format!("ALTER TABLE {table} SPLIT AT VALUES ({})", keys.join("), ("))
        };
        keys.chunks(100).map(statement).collect()
    };
    let (create, splits) = match table {
        "events" => {
            let buckets = ranges.clamp(2, BUCKETS_MAX);
            let key = format!("PRIMARY KEY (id) USING HASH WITH (bucket_count = {buckets})");
            let create = format!("CREATE TABLE events (id bigserial, value int, {key})");
            (vec![create], split(vec!["0".to_owned()]))
        }
        "history" => {
            let id = |range: u128| format!("'{:032x}'", u128::MAX / u128::from(ranges) * range);
            let create =
                ["SET default_row_id = random", "CREATE TABLE history (id int, delta int)"];
            (create.map(String::from).into(), split((0..u128::from(ranges)).map(id).collect()))
        }
        _ => {
            let create = format!("CREATE TABLE {table} (id int PRIMARY KEY, balance int)");
            let last = ranges * ROWS - 1;
            let fill = format!("INSERT INTO {table} SELECT n, 0 FROM generate_series(0, {last}) n");
            (vec![create, fill], split((0..ranges).map(|at| (at * ROWS).to_string()).collect()))
        }
    };
    [create, splits].concat()
}

impl Bench {
    /// Starts a cluster with the tables that `operations` use.
    pub async fn start(shape: Layout, operations: &[Operation]) -> anyhow::Result<Bench> {
        ensure!(SIZES.contains(&shape.nodes), "expected 1 to 100 nodes");
        ensure!(shape.ranges > 0, "a table needs at least one range");
        let is_plain =
            |seed: &u64| settings::is_long(*seed) && settings::preemptions_per_mille(*seed) == 0;
        let seed = (0..1_000).find(is_plain).context("no seed has production settings")?;
        let growth =
            Growth { fan_out: shape.fan_out, ..Growth::of_size(shape.nodes, shape.balances) };
        let cluster = Cluster::start_with(seed, shape.mutant, None, Some(growth)).await;
        if let Some(id) = shape.absent {
            cluster.crash(id).await;
        }
        let bench = Bench { cluster, ranges: shape.ranges, rng: SeedRng::stream(seed, "scale", 0) };
        bench.cluster.ids().into_iter().for_each(|id| bench.equip(id));
        let mut client = bench.connect(NodeId(1)).await?;
        let mut created = Vec::new();
        for table in operations.iter().flat_map(|operation| operation.tables()) {
            if !created.contains(&table) {
                created.push(table);
                for statement in definition(table, shape.ranges) {
                    commit(&mut client, &statement).await?;
                }
            }
        }
        drop(client);
        // The first node applies the last split.
        sleep(CLEANUP).await;
        match shape.balances {
            true => layout::settle(&bench.cluster).await?,
            false => layout::spread(&bench.cluster, &bench.rng).await?,
        }
        Ok(bench)
    }

    /// Starts the absent node.
    pub fn join(&self, id: NodeId) {
        self.cluster.restart(id);
        self.equip(id);
    }

    /// Replaces the seed's disk latency, and adds the health probes of a real process.
    fn equip(&self, id: NodeId) {
        self.cluster.disk(id).set_latency(Some(SyncLatency {
            time: Arc::new(self.cluster.time(id)),
            rng: Arc::new(SeedRng::stream(self.cluster.seed, "scale disk", id.0)),
            range: SYNC_LATENCY / 2..SYNC_LATENCY,
        }));
        if let Some((node, _)) = self.cluster.node(id) {
            HealthMonitor::start(node.env(), node.store());
        }
    }

    async fn connect(&self, id: NodeId) -> anyhow::Result<WireClient> {
        let opened = timeout(TIMEOUT, WireClient::open(&self.cluster, id)).await;
        let mut client =
            opened.ok().flatten().with_context(|| format!("{id} refuses a session"))?;
        commit(&mut client, "SET sequence_node_cache = 1000").await?;
        Ok(client)
    }

    fn any_key(&self) -> u64 {
        self.rng.below(self.ranges * ROWS)
    }

    /// Returns the account of a session's transaction number `turn` on `gateway`.
    fn account(&self, operation: Operation, gateway: NodeId, turn: u32) -> u64 {
        if operation != Operation::Pairs {
            return self.any_key();
        }
        let each = (self.ranges / self.cluster.ids().len() as u64).max(1);
        let range = ((gateway.0 - 1) * each + u64::from(turn) % each) % self.ranges;
        range * ROWS + self.rng.below(ROWS)
    }

    fn statements(&self, operation: Operation, account: u64) -> String {
        let read = format!("SELECT balance FROM accounts WHERE id = {account}");
        let add = |table: &str, id: u64| {
            format!("UPDATE {table} SET balance = balance + 1 WHERE id = {id}")
        };
        match operation {
            Operation::PointRead => read,
            Operation::Update => add("accounts", account),
            Operation::ReadAndUpdate => {
                format!("BEGIN; {read}; {}; COMMIT", add("accounts", account))
            }
            Operation::SerialInsert => "INSERT INTO events (value) VALUES (1)".to_owned(),
            // The tables are in opposite orders, so spreading both alike does not join the pairs.
            Operation::Pairs => format!(
                "BEGIN; {}; {}; COMMIT",
                add("accounts", account),
                add("tellers", self.ranges * ROWS - 1 - account)
            ),
            Operation::Tpcb => format!(
                "BEGIN; {}; {read}; {}; {}; INSERT INTO history VALUES ({account}, 1); COMMIT",
                add("accounts", account),
                add("tellers", self.any_key()),
                add("branches", self.any_key())
            ),
        }
    }

    /// Opens a node's sessions, and fills its caches of descriptors and leaseholders.
    async fn warm_up(&self, id: NodeId, load: Load) -> anyhow::Result<Vec<WireClient>> {
        let mut clients = try_join_all((0..load.sessions).map(|_| self.connect(id))).await?;
        let first = clients.first_mut().context("a node needs at least one session")?;
        for table in load.operation.tables() {
            commit(first, &format!("SELECT count(*) FROM {table}")).await?;
        }
        for client in &mut clients {
            let account = self.account(load.operation, id, 0);
            commit(client, &self.statements(load.operation, account)).await?;
        }
        Ok(clients)
    }

    /// Runs the load on all running nodes.
    pub async fn run(&self, load: Load) -> anyhow::Result<Report> {
        let mut running = self.cluster.ids();
        running.retain(|id| self.cluster.is_running(*id));
        let clients = try_join_all(running.iter().map(|id| self.warm_up(*id, load))).await?;
        let clients: Vec<WireClient> = clients.into_iter().flatten().collect();
        sleep(CLEANUP).await;
        let (count, start) = (u32::try_from(clients.len())?, Instant::now());
        let gateways = &running;
        let run = |(number, mut client): (u32, WireClient)| async move {
            let gateway = gateways[(number / load.sessions) as usize];
            for turn in 0..load.each {
                if !load.period.is_zero() {
                    sleep_until(start + load.period * turn + load.period * number / count).await;
                }
                let account = self.account(load.operation, gateway, turn);
                commit(&mut client, &self.statements(load.operation, account)).await?;
            }
            anyhow::Ok(client)
        };
        let before = Counters::read(&self.cluster);
        // The end of a session is no part of a transaction's cost.
        let _open = try_join_all((0..).zip(clients).map(run)).await?;
        if load.operation != Operation::PointRead {
            sleep(CLEANUP).await;
            let deadline = Instant::now() + RECORD_DELETION;
            while self.stores_any(Space::RangeLocal) && Instant::now() < deadline {
                sleep(CLEANUP / 4).await;
            }
        }
        let transactions = u64::from(load.each) * u64::from(count);
        Ok(Report { transactions, ..before.growth(&self.cluster) })
    }

    /// Runs transactions on one account from every node in turn. Returns the median number of
    /// calls in the whole cluster for each gateway, which leaves out periodic calls.
    pub async fn calls_by_gateway(&self, operation: Operation) -> anyhow::Result<Vec<u64>> {
        let ids = self.cluster.ids();
        let all = || ids.iter().map(|id| self.cluster.network.traffic(*id).calls).sum::<u64>();
        let mut medians = Vec::new();
        for id in &ids {
            let mut client = self.warm_up(*id, Load::busy(operation, 1, 0)).await?.remove(0);
            let mut calls = Vec::new();
            for _ in 0..21 {
                let before = all();
                commit(&mut client, &self.statements(operation, 0)).await?;
                // A call may follow the response.
                sleep(Duration::from_millis(5)).await;
                calls.push(all() - before);
            }
            calls.sort_unstable();
            medians.push(calls[calls.len() / 2]);
        }
        Ok(medians)
    }

    /// Runs statements on the first node, and returns the simulated time that they take.
    pub async fn time(&self, text: &str) -> anyhow::Result<Duration> {
        let mut client = self.connect(NodeId(1)).await?;
        let start = Instant::now();
        commit(&mut client, text).await?;
        Ok(start.elapsed())
    }

    /// Returns true if some node stores an intent on a table's row.
    pub fn has_intents(&self) -> bool {
        self.stores_any(Space::Lock)
    }

    fn stores_any(&self, space: Space) -> bool {
        let span = engine_span(space, &[DATA_PREFIX], KEYSPACE_END);
        self.cluster.ids().into_iter().filter_map(|id| self.cluster.engine(id)).any(|engine| {
            let snapshot = engine.snapshot();
            // Receipts stay, so that later calls can overwrite them. A record begins with its format.
            let is_receipt = |value: &[u8]| {
                space == Space::RangeLocal
                    && TxnRecord::decode(&value[1..]).is_ok_and(|it| it.output.is_some())
            };
            snapshot.scan(span.clone()).flatten().any(|(_, value)| !is_receipt(&value))
        })
    }

    /// Lets the cluster rest for `rest`, and then measures it for `length` without clients.
    pub async fn idle(&self, rest: Duration, length: Duration) -> Report {
        sleep(rest).await;
        let before = Counters::read(&self.cluster);
        sleep(length).await;
        before.growth(&self.cluster)
    }
}
