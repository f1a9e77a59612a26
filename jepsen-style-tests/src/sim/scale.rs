//! Counts what transactions cost each node, in a fault-free cluster with production settings.
//!
//! The data grows with the cluster, keys are uniform, and every node has clients. Counts include
//! background traffic, and depend only on the build.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures::future::try_join_all;
use kv::env::Rng;
use kv::ids::{NodeId, RangeId};
use kv::range::bootstrap::DATA_PREFIX;
use kv::store::stats;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::cluster::Cluster;
use super::settings::{self, Growth};
use super::wire_client::WireClient;
use crate::rng::SeedRng;

/// The supported cluster sizes.
pub const SIZES: RangeInclusive<u64> = 1..=100;
/// Rows in each range of a table.
const ROWS: u64 = 50;
/// Limit on a statement with its retries, and on the spreading of replicas.
const PATIENCE: Duration = Duration::from_secs(300);
/// Time for a transaction's cleanup, which belongs to its cost.
const CLEANUP: Duration = Duration::from_millis(500);

/// A kind of transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Operation {
    /// One row by its primary key.
    PointRead,
    /// An update of one row.
    Update,
    /// A transaction like TPC-B's.
    Tpcb,
    /// An insert with a serial key.
    SerialInsert,
}

/// One node's work during a measurement.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Evaluations by its replicas.
    pub requests: u64,
    /// Requests to other nodes.
    pub calls: u64,
    /// Messages sent or received.
    pub messages: u64,
    /// The size of those messages.
    pub bytes: u64,
    /// Raft entries applied.
    pub entries: u64,
    /// Syncs of the Raft log.
    pub syncs: u64,
    /// Leases at the end.
    pub leases: u64,
}

/// The result of a measurement.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Committed transactions.
    pub transactions: u64,
    /// The work of each node, in the order of IDs.
    pub nodes: Vec<Counts>,
    /// Evaluations by each range below the data.
    pub system_requests: BTreeMap<RangeId, u64>,
}

impl Report {
    /// Returns the largest count of any node.
    pub fn busiest(&self, of: fn(&Counts) -> u64) -> f64 {
        self.nodes.iter().map(of).max().unwrap_or(0) as f64
    }

    /// Returns the sum over all nodes.
    pub fn total(&self, of: fn(&Counts) -> u64) -> f64 {
        self.nodes.iter().map(of).sum::<u64>() as f64
    }

    /// Returns the busiest node's count over the mean.
    pub fn imbalance(&self, of: fn(&Counts) -> u64) -> f64 {
        self.busiest(of) * self.nodes.len() as f64 / self.total(of)
    }

    /// Returns the largest share of all requests that one system range evaluated.
    pub fn system_share(&self) -> f64 {
        let most = self.system_requests.values().max().copied().unwrap_or(0);
        most as f64 / self.total(|node| node.requests)
    }
}

/// A loaded cluster.
pub struct Bench {
    /// The cluster, which the caller must stop.
    pub cluster: Cluster,
    rows: u64,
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
    timeout(PATIENCE, attempts).await.with_context(|| format!("{text}: timed out"))?
}

impl Bench {
    /// Starts `size` nodes with about ten replicas each, and waits until every node has some.
    pub async fn start(size: u64) -> anyhow::Result<Bench> {
        Bench::start_without(size, None).await
    }

    /// As [`Bench::start`], but the `absent` node joins only at [`Cluster::restart`].
    pub async fn start_without(size: u64, absent: Option<NodeId>) -> anyhow::Result<Bench> {
        ensure!(SIZES.contains(&size), "expected 1 to 100 nodes");
        let is_plain =
            |seed: &u64| settings::is_long(*seed) && settings::preemptions_per_mille(*seed) == 0;
        let seed = (0..1_000).find(is_plain).context("no seed has production settings")?;
        let cluster = Cluster::start_with(seed, None, None, Some(Growth::of_size(size))).await;
        if let Some(id) = absent {
            cluster.crash(id).await;
        }
        // The seed would make some disks slow.
        cluster.ids().into_iter().for_each(|id| cluster.disk(id).set_latency(None));
        let ranges = size.max(2);
        let bench = Bench { cluster, rows: ranges * ROWS, rng: SeedRng::stream(seed, "scale", 0) };
        let mut client = bench.connect(NodeId(1)).await?;
        for table in ["accounts", "tellers", "branches"] {
            let rows = bench.rows;
            let create = format!("CREATE TABLE {table} (id int PRIMARY KEY, balance int)");
            commit(&mut client, &create).await?;
            let fill = format!("INSERT INTO {table} SELECT n, 0 FROM generate_series(1, {rows}) n");
            commit(&mut client, &fill).await?;
            for key in (0..ranges).map(|range| range * ROWS + 1) {
                commit(&mut client, &format!("ALTER TABLE {table} SPLIT AT VALUES ({key})"))
                    .await?;
            }
        }
        commit(&mut client, "CREATE TABLE history (account int, delta int)").await?;
        commit(&mut client, "CREATE TABLE events (id bigserial PRIMARY KEY, value int)").await?;
        bench.settle().await?;
        Ok(bench)
    }

    async fn connect(&self, id: NodeId) -> anyhow::Result<WireClient> {
        let opened = timeout(PATIENCE, WireClient::open(&self.cluster, id)).await;
        opened.ok().flatten().with_context(|| format!("{id} refuses a session"))
    }

    /// Waits until all nodes have replicas, and no replica has moved for three seconds.
    async fn settle(&self) -> anyhow::Result<()> {
        let (deadline, mut before) = (Instant::now() + PATIENCE, Vec::new());
        loop {
            let nodes = self.cluster.ids().into_iter().filter_map(|id| self.cluster.node(id));
            let now: Vec<_> = nodes.map(|(node, _)| node.store().descriptors()).collect();
            if now == before && now.iter().all(|ranges| !ranges.is_empty()) {
                return Ok(());
            }
            ensure!(Instant::now() < deadline, "the replicas do not settle");
            before = now;
            sleep(Duration::from_secs(3)).await;
        }
    }

    fn statements(&self, operation: Operation) -> String {
        let [account, teller, branch] = [(); 3].map(|()| 1 + self.rng.below(self.rows));
        let read = format!("SELECT balance FROM accounts WHERE id = {account}");
        let add = |table: &str, id: u64| {
            format!("UPDATE {table} SET balance = balance + 1 WHERE id = {id}")
        };
        match operation {
            Operation::PointRead => read,
            Operation::Update => add("accounts", account),
            Operation::SerialInsert => "INSERT INTO events (value) VALUES (1)".to_owned(),
            Operation::Tpcb => format!(
                "BEGIN; {}; {read}; {}; {}; INSERT INTO history VALUES ({account}, 1); COMMIT",
                add("accounts", account),
                add("tellers", teller),
                add("branches", branch)
            ),
        }
    }

    /// Runs `each` transactions on one session of every node, one every `period` if they keep up.
    pub async fn run(
        &self,
        operation: Operation,
        each: u32,
        period: Duration,
    ) -> anyhow::Result<Report> {
        let warm_up = |id| async move {
            let mut client = self.connect(id).await?;
            commit(&mut client, &self.statements(operation)).await?;
            anyhow::Ok(client)
        };
        let running = self.cluster.ids().into_iter().filter(|id| self.cluster.is_running(*id));
        let clients = try_join_all(running.map(warm_up)).await?;
        sleep(CLEANUP).await;
        let (transactions, start) = (u64::from(each) * clients.len() as u64, Instant::now());
        let run = |mut client: WireClient| async move {
            for turn in 0..each {
                sleep_until(start + period * turn).await;
                commit(&mut client, &self.statements(operation)).await?;
            }
            anyhow::Ok(())
        };
        let before = self.snapshot();
        try_join_all(clients.into_iter().map(run)).await?;
        sleep(CLEANUP).await;
        Ok(Report { transactions, ..self.since(&before) })
    }

    /// Measures the cluster without clients.
    pub async fn idle(&self, length: Duration) -> Report {
        let before = self.snapshot();
        sleep(length).await;
        self.since(&before)
    }

    fn snapshot(&self) -> Vec<NodeSnapshot> {
        let of = |id| {
            let (node, _) = self.cluster.node(id)?;
            let (totals, traffic) = (stats::totals(node.store()), self.cluster.network.traffic(id));
            let counts = Counts {
                requests: 0,
                calls: traffic.calls,
                messages: traffic.messages,
                bytes: traffic.bytes,
                entries: totals.entries_applied,
                syncs: totals.log_syncs,
                leases: totals.leases,
            };
            let mut system = node.store().descriptors();
            system.retain(|range| range.start.first() < Some(&DATA_PREFIX));
            let system = system.iter().map(|range| range.id()).collect();
            let requests = stats::requests(node.store()).into_iter().collect();
            Some(NodeSnapshot { counts, requests, system })
        };
        self.cluster.ids().into_iter().map(|id| of(id).unwrap_or_default()).collect()
    }

    fn since(&self, before: &[NodeSnapshot]) -> Report {
        let mut report = Report::default();
        for (new, old) in self.snapshot().iter().zip(before) {
            // A replica's counter leaves with it, so the differences are taken by range.
            let mut requests = 0;
            for (range, count) in &new.requests {
                let added = count.saturating_sub(old.requests.get(range).copied().unwrap_or(0));
                requests += added;
                if new.system.contains(range) {
                    *report.system_requests.entry(*range).or_default() += added;
                }
            }
            let added = |of: fn(&Counts) -> u64| of(&new.counts).saturating_sub(of(&old.counts));
            report.nodes.push(Counts {
                requests,
                calls: added(|node| node.calls),
                messages: added(|node| node.messages),
                bytes: added(|node| node.bytes),
                entries: added(|node| node.entries),
                syncs: added(|node| node.syncs),
                leases: new.counts.leases,
            });
        }
        report
    }
}

/// A node's counters since its start.
#[derive(Default)]
struct NodeSnapshot {
    counts: Counts,
    requests: BTreeMap<RangeId, u64>,
    system: Vec<RangeId>,
}
