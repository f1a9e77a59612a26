//! Power losses of a single node whose clients write logged and unlogged tables
//! (`kv::store::core::unsynced`).

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use kv::ids::NodeId;
use kv::mutant::Mutant;
use tokio::time::{sleep, timeout};

use super::costs::plain_seed;
use super::in_the_world;
use jepsen_style_tests::rng::SeedRng;
use jepsen_style_tests::sim::cluster::Cluster;
use jepsen_style_tests::sim::settings::{self, NODES};
use jepsen_style_tests::sim::wire_client::WireClient;

const ALONE: NodeId = NODES[0];
const CLIENTS: usize = 6;
const POWER_LOSSES: usize = 60;
const SCHEMA: [&str; 3] = [
    "CREATE TABLE logged (txn INT8 PRIMARY KEY)",
    "CREATE UNLOGGED TABLE scratch (half INT8, txn INT8, PRIMARY KEY (half, txn))",
    "CREATE INDEX by_txn ON scratch (txn)",
];

/// The tables that a transaction writes.
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Logged,
    Unlogged,
    Both,
}

impl Kind {
    fn text(self, txn: usize) -> String {
        let logged = format!("INSERT INTO logged VALUES ({txn})");
        let unlogged = format!("INSERT INTO scratch VALUES (0, {txn}), (1, {txn})");
        match self {
            Kind::Logged => logged,
            Kind::Unlogged => unlogged,
            Kind::Both => format!("{logged}; {unlogged}"),
        }
    }
}

/// What the clients know. A transaction's number is its position in `begun`.
#[derive(Default)]
struct Model {
    begun: Vec<Kind>,
    /// Acknowledged since the last start.
    acknowledged: BTreeSet<usize>,
    /// These must survive every power loss.
    durable: BTreeSet<usize>,
    /// The number of acknowledged transactions that were undone.
    undone: usize,
}

async fn write(client: &mut WireClient, kind: Kind, model: &RefCell<Model>) {
    let (txn, earlier) = (model.borrow().begun.len(), model.borrow().acknowledged.clone());
    model.borrow_mut().begun.push(kind);
    assert_eq!(client.query(&kind.text(txn)).await.unwrap().error, None);
    let mut model = model.borrow_mut();
    model.acknowledged.insert(txn);
    if kind != Kind::Unlogged {
        // UNSYNCED-3.
        model.durable.extend(earlier.into_iter().chain([txn]));
    }
}

/// Runs transactions in waves, so that they share the turns of the log.
async fn load(clients: &mut [WireClient], rng: &SeedRng, model: &RefCell<Model>) {
    use Kind::{Both, Logged, Unlogged};
    let mixes: [&[Kind]; 3] = [&[Unlogged], &[Unlogged, Logged], &[Unlogged, Both]];
    for _ in 0..2 {
        let kinds = *rng.pick(&mixes);
        join_all(clients.iter_mut().map(|client| write(client, *rng.pick(kinds), model))).await;
    }
}

async fn numbers(client: &mut WireClient, text: &str) -> BTreeSet<usize> {
    let responses = client.query(text).await.unwrap();
    assert_eq!(responses.error, None, "{text}");
    responses.rows.iter().map(|row| row[0].as_ref().unwrap().parse().unwrap()).collect()
}

/// Compares the tables with the model after a start.
async fn check(client: &mut WireClient, model: &mut Model) -> Result<(), String> {
    let logged = numbers(client, "SELECT txn FROM logged").await;
    let first = numbers(client, "SELECT txn FROM scratch WHERE half = 0").await;
    let second = numbers(client, "SELECT txn FROM scratch WHERE half = 1").await;
    let by_index = "SET enable_seqscan = off; SELECT txn FROM scratch WHERE txn >= 0";
    let plan = client.query(&by_index.replace("SELECT", "EXPLAIN SELECT")).await.unwrap();
    assert!(format!("{:?}", plan.rows).contains("by_txn"), "{:?}", (plan.error, plan.rows));
    if numbers(client, by_index).await != first || first != second {
        return Err("the unlogged rows and their index differ".into());
    }
    for (txn, kind) in model.begun.iter().enumerate() {
        if *kind == Kind::Both && logged.contains(&txn) != first.contains(&txn) {
            return Err(format!("transaction {txn} is in one table"));
        }
    }
    let present = &logged | &first;
    if let Some(txn) = model.durable.difference(&present).next() {
        return Err(format!("transaction {txn} is lost"));
    }
    model.undone += std::mem::take(&mut model.acknowledged).difference(&present).count();
    model.durable = present;
    Ok(())
}

async fn connect(cluster: &Cluster) -> WireClient {
    for _ in 0..300 {
        match WireClient::open(cluster, ALONE).await {
            Some(client) => return client,
            None => sleep(Duration::from_millis(100)).await,
        }
    }
    panic!("the node takes no sessions");
}

async fn lose_power(cluster: &Cluster) -> Result<usize, String> {
    let (rng, mut model) = (SeedRng::stream(1, "power losses", 0), RefCell::default());
    let mut client = connect(cluster).await;
    for text in SCHEMA {
        assert_eq!(client.query(text).await.unwrap().error, None, "{text}");
    }
    for _ in 0..POWER_LOSSES {
        let mut clients = join_all((0..CLIENTS).map(|_| connect(cluster))).await;
        // The power fails during the load, or right after its last acknowledgement.
        let limit = Duration::from_millis(if rng.percent(25) { rng.between(1, 5) } else { 60_000 });
        let has_ended = timeout(limit, load(&mut clients, &rng, &model)).await.is_ok();
        assert!(has_ended || limit < Duration::from_secs(1), "a commit hangs");
        cluster.reboot(ALONE).await;
        cluster.restart(ALONE);
        if let Some(fault) = cluster.faults.take().pop() {
            return Err(fault);
        }
        check(&mut connect(cluster).await, model.get_mut()).await?;
    }
    Ok(model.into_inner().undone)
}

/// Returns the number of acknowledged transactions that were undone, or the first violation.
async fn run(mutant: Option<Mutant>) -> Result<usize, String> {
    let mut growth = settings::growth_of(1);
    (growth.founders, growth.starts_alone) = (&NODES[..1], true);
    let cluster = Cluster::start_with(plain_seed(), mutant, None, Some(growth)).await;
    let result = Box::pin(lose_power(&cluster)).await;
    cluster.stop().await;
    cluster.faults.take().pop().map_or(result, Err)
}

#[tokio::test(start_paused = true)]
async fn a_power_loss_undoes_only_whole_unlogged_transactions() {
    let undone = in_the_world(run(None)).await.unwrap();
    assert!(undone > 0, "all unlogged commits were synced");
}

#[tokio::test(start_paused = true)]
async fn a_logged_write_that_skips_its_sync_is_detected() {
    for mutant in [Mutant::MixedTurnUnsynced, Mutant::MixedCommitUnsynced] {
        let violation = in_the_world(run(Some(mutant))).await.expect_err(mutant.name());
        // The start fails instead if the engine has kept an entry that the log should have.
        let is_loss = violation.contains("is lost") || violation.contains("its log covers");
        assert!(is_loss, "{mutant:?}: {violation}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_engine_sometimes_keeps_what_the_log_loses() {
    let violation = in_the_world(run(Some(Mutant::UnsyncedGapRefused))).await.unwrap_err();
    assert!(violation.contains("its log covers"), "{violation}");
}
