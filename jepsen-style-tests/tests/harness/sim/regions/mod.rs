//! Nine nodes in three regions, with production settings.

mod cold;
mod commits;
mod counters;
mod everyday;
mod partitions;
mod placement;
mod reading_blocks;
mod reference_tables;
mod survival;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use jepsen_style_tests::sim::cluster::Cluster;
use jepsen_style_tests::sim::regions::setup;
use jepsen_style_tests::sim::settings::Growth;
use jepsen_style_tests::sim::wan::{nodes_in, region_of, shortest_round_trip};
use jepsen_style_tests::sim::wire_client::{Responses, WireClient};
use jepsen_style_tests::world::TraceSink;
use kv::ids::NodeId;
use kv::mutant::Mutant;
use tokio::time::{Instant, sleep, timeout};

use super::costs::plain_seed;

/// The database that [`Wan::with_database`] creates.
const DATABASE: &str = "app";
const TIMEOUT: Duration = Duration::from_secs(120);

/// The cluster. All its links are local until [`Wan::settle`].
struct Wan {
    cluster: Rc<Cluster>,
}

impl Wan {
    /// Starts the nodes, and waits until they know each other.
    async fn start(mutant: Option<Mutant>) -> Wan {
        let trace = std::env::var_os("MERIDIAN_TRACE")
            .map(|_| Arc::new(|line: &str| eprintln!("{line}")) as TraceSink);
        Wan::start_traced(mutant, trace).await
    }

    async fn start_traced(mutant: Option<Mutant>, trace: Option<TraceSink>) -> Wan {
        let growth = Some(Growth::in_regions());
        let cluster = Box::pin(Cluster::start_with(plain_seed(), mutant, trace, growth)).await;
        cluster.ids().into_iter().for_each(|id| cluster.disk(id).set_latency(None));
        setup::await_members(&cluster).await.unwrap();
        Wan { cluster: Rc::new(cluster) }
    }

    /// Starts a cluster and calls [`Wan::create_database`].
    async fn with_database(survives: &str, statements: &[&str]) -> Wan {
        let wan = Wan::start(None).await;
        wan.create_database(survives, statements).await;
        wan
    }

    /// Creates a database that survives a `ZONE` or a `REGION`, runs statements in it, and settles.
    async fn create_database(&self, survives: &str, statements: &[&str]) {
        let regions = "PRIMARY REGION us REGIONS eu, ap";
        let create = format!("CREATE DATABASE {DATABASE} {regions} SURVIVE {survives} FAILURE");
        self.connect_to(NodeId(1), "defaultdb").await.run(&create).await;
        let mut client = self.connect("us").await;
        for statement in statements {
            client.run(statement).await;
        }
        drop(client);
        self.settle().await;
    }

    /// Waits for placement over local links, and then moves the regions apart.
    async fn settle(&self) {
        self.cluster.set_regions_apart(false);
        setup::await_placement(&self.cluster).await.unwrap();
        self.cluster.set_regions_apart(true);
        // The nodes measure the new round trips.
        sleep(Duration::from_secs(3)).await;
    }

    /// Repeats `load`, which must last two seconds, until the balancer stops moving leases in
    /// response. A move ends the range's read leases.
    async fn settle_under(&self, mut load: impl AsyncFnMut()) {
        let (mut before, mut calm_rounds) = (setup::leases(&self.cluster), 0);
        for _ in 0..30 {
            load().await;
            let now = setup::leases(&self.cluster);
            calm_rounds = if now == before { calm_rounds + 1 } else { 0 };
            // These outlast the window of the load and the cooldown of a lease.
            if calm_rounds == 5 {
                return;
            }
            before = now;
        }
        panic!("the leases do not settle");
    }

    /// Opens a session in [`DATABASE`] on the region's first node.
    async fn connect(&self, region: &str) -> Client {
        self.connect_to(nodes_in(region)[0], DATABASE).await
    }

    async fn connect_to(&self, node: NodeId, database: &str) -> Client {
        let opened = timeout(TIMEOUT, WireClient::open_in(&self.cluster, node, database)).await;
        let wire = opened.ok().flatten().unwrap_or_else(|| panic!("{node} refuses a session"));
        Client { wire, region: region_of(node) }
    }

    /// Stops the nodes, and fails if a task has panicked or a store has failed.
    async fn stop(&self) {
        self.cluster.stop().await;
        assert_eq!(self.cluster.faults.take(), Vec::<String>::new());
    }
}

/// Returns the result of `work`, and its duration in whole round trips from `region` to the nearest
/// other one. Computation takes no simulated time, so it has awaited at most that many in sequence.
async fn round_trips<T>(region: &str, work: impl Future<Output = T>) -> (T, u64) {
    let start = Instant::now();
    let result = work.await;
    (result, (start.elapsed().as_millis() / shortest_round_trip(region).as_millis()) as u64)
}

/// A session.
struct Client {
    wire: WireClient,
    region: &'static str,
}

impl Client {
    /// Runs a text that may fail.
    async fn query(&mut self, text: &str) -> Responses {
        let answer = timeout(TIMEOUT, self.wire.query(text)).await;
        answer.unwrap_or_else(|_| panic!("{text}: timed out")).expect(text)
    }

    /// Runs a text that must succeed. Returns its rows, with `|` between the values.
    async fn run(&mut self, text: &str) -> Vec<String> {
        let responses = self.query(text).await;
        assert_eq!(responses.error, None, "{text}");
        let line = |row: &Vec<Option<String>>| {
            row.iter().map(|value| value.as_deref().unwrap_or("NULL")).collect::<Vec<_>>().join("|")
        };
        responses.rows.iter().map(line).collect()
    }

    /// Runs statements one by one, and returns their [`round_trips`].
    async fn cost(&mut self, statements: &[&str]) -> u64 {
        let region = self.region;
        let work = async {
            for statement in statements {
                self.run(statement).await;
            }
        };
        round_trips(region, work).await.1
    }
}
