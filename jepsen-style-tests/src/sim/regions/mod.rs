//! The regions scenario: a database that survives a region, with clients on all nine nodes, under
//! all fault kinds and the loss and isolation of whole regions.
//!
//! Ordinary workloads run on regional tables, on partitions in every region and on one reference
//! table. Their writes are too frequent for leases and caches to last, so [`freshness`] and
//! [`orphans`] add data that seldom changes. [`global_keys`] races for unique values.

mod clients;
mod freshness;
mod global_keys;
mod orphans;
pub mod setup;

use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use sql::catalog::descriptor::database::DatabaseId;
use sql::catalog::descriptor::{FIRST_INDEX, TableId};
use sql::row::{encode_key_datum, index_prefix};
use sql::types::{Datum, SqlType};
use tokio::time::{Instant, timeout};

use self::clients::Clients;
use self::freshness::Counter;
use crate::activity::spawn_client;
use crate::client::Workload;
use crate::generator;
use crate::history::Counts;
use crate::judge::{Guarantees, judge};
use crate::nemesis::{FaultPlan, Limits};
use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sim::wire_client::WireClient;
use crate::sim::{nemesis, reshaping};
use crate::sql_client::{self, Servers, SqlClient};
use crate::worker::{DbClient, Loads, Pace, drain};

const DURATION: Duration = Duration::from_secs(50);
/// The longest pause between two operations of a workload's client.
const THINK: Duration = Duration::from_secs(2);
/// Limit on the set-up, and on the clients' last operations.
const TIMEOUT: Duration = Duration::from_secs(300);

const DATABASE: &str =
    "ALTER DATABASE defaultdb PRIMARY REGION us REGIONS eu, ap SURVIVE REGION FAILURE";
/// These come first, so that the workloads' own definitions have no effect.
const PARTITIONS: [&str; 4] = [
    "CREATE TABLE account (id INT PRIMARY KEY, branch INT NOT NULL,
        balance BIGINT NOT NULL CHECK (balance >= 0)) PARTITION BY LIST (id)",
    "CREATE TABLE account_us PARTITION OF account DEFAULT",
    "CREATE TABLE account_eu PARTITION OF account FOR VALUES IN (0, 1, 2) LOCALITY REGIONAL IN eu",
    "CREATE TABLE account_ap PARTITION OF account FOR VALUES IN (3, 4) LOCALITY REGIONAL IN ap",
];
const REGIONAL: [&str; 2] = [
    "ALTER TABLE list SET LOCALITY REGIONAL IN eu",
    "ALTER TABLE element SET LOCALITY REGIONAL IN ap",
];
/// Each seed runs one of these workloads, with this table as a reference table.
const ON_REFERENCE_TABLE: [(Workload, &str); 2] =
    [(Workload::Register, "register"), (Workload::Pairs, "pair")];

/// Runs the scenario on a new cluster. Returns the workloads' counts, or the first violation.
pub(super) async fn run(cluster: Rc<Cluster>) -> Result<Counts> {
    let seed = cluster.seed;
    let rng = SeedRng::stream(seed, "regions", 0);
    let (global, table) = *rng.pick(&ON_REFERENCE_TABLE);
    let workloads =
        [Workload::Bank, Workload::ListAppend, Workload::Set, Workload::Sequence, global];
    let created = timeout(TIMEOUT, Box::pin(create(&cluster, &workloads, table))).await;
    let splits = created.context("the set-up does not end")??;
    cluster.set_regions_apart(true);

    let (start, servers) = (Instant::now(), cluster.clone());
    let client = move |name: String, rng: SeedRng| -> Rc<dyn DbClient> {
        Rc::new(SqlClient::new(name, servers.clone(), rng))
    };
    let loads = Loads::new(seed, start, &workloads, Pace::default(), Box::new(client));
    let clients = Clients { cluster: cluster.clone(), end: start + DURATION };
    let counters = Counter::all();
    let mut tasks = loads.begin_slowly(DURATION, THINK);
    tasks.extend(counters.iter().flat_map(|counter| counter.start(&clients)));
    tasks.extend(global_keys::start(&clients));
    tasks.extend(orphans::start(&clients));
    let merges = reshaping::merge(cluster.clone(), seed, splits.clone(), cluster.age() + DURATION);
    tasks.push(spawn_client("reshaping", merges));
    tasks.push(spawn_client("reshaping", reshaping::split(cluster.clone(), seed, splits)));
    let plan = FaultPlan::generate_in_regions(&rng, &cluster.ids(), &Limits::new(DURATION));
    nemesis::run(cluster.clone(), plan, start, |_, action| {
        cluster.note(&|| format!("{action:?}"));
        loads.note_fault(action);
    })
    .await;
    drain(tasks, TIMEOUT).await.map_or(Ok(()), |stuck| Err(anyhow!(stuck)))?;

    for counter in &counters {
        counter.finish(&clients).await?;
    }
    global_keys::finish(&clients).await?;
    orphans::finish(&clients).await?;
    let counts = loads.counts();
    let (unanswered, histories) = loads.finish().await;
    ensure!(unanswered.is_empty(), "{}", unanswered.join("; "));
    for (workload, history) in &histories {
        let verdict = judge(*workload, history, &Guarantees::default());
        ensure!(verdict.is_valid(), "{}: {verdict}", workload.name());
    }
    Ok(counts)
}

/// Creates and places the tables. Returns the keys at which ranges split and merge.
async fn create(cluster: &Rc<Cluster>, workloads: &[Workload], global: &str) -> Result<Vec<Bytes>> {
    setup::await_members(cluster).await?;
    let mut texts = vec![DATABASE];
    texts.extend(PARTITIONS);
    texts.extend(workloads.iter().flat_map(|workload| sql_client::creation(*workload)));
    let make_global = format!("ALTER TABLE {global} SET LOCALITY GLOBAL");
    texts.extend(REGIONAL.into_iter().chain(freshness::CREATION).chain(orphans::CREATION));
    texts.extend(global_keys::CREATION);
    texts.push(&make_global);
    // Unlike the workloads' clients, this one cancels no statement.
    let mut client = WireClient::open(cluster, cluster.ids()[0]).await.context("no session")?;
    for text in texts {
        let error = client.query(text).await?.error;
        ensure!(error.is_none(), "{text}: {error:?}");
    }
    let mut splits = Vec::new();
    for table in ["rate", "kind", "list", global] {
        let rows = client.query(&format!("SELECT '{table}'::regclass::oid")).await?.rows;
        let id = rows.concat().pop().flatten().context("a table has no ID")?.parse()?;
        let mut key = index_prefix(DatabaseId::FIRST.place(TableId(id)), FIRST_INDEX);
        splits.push(Bytes::from(key.clone()));
        encode_key_datum(&mut key, SqlType::Int4, &Datum::Int4(2), false)
            .expect("a number is a key");
        splits.push(Bytes::from(key));
    }
    let rows = workloads.iter().flat_map(|workload| generator::initial_rows(*workload));
    let rows = rows.map(|(key, value)| sql_client::first_row(key, value)).collect();
    let rng = SeedRng::stream(cluster.seed, "load", 0);
    sql_client::load(cluster.clone(), rng, rows).await.map_err(|error| anyhow!(error))?;
    setup::await_placement(cluster).await?;
    Ok(splits)
}
