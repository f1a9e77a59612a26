//! `meridian workload scale`: the busiest node's CPU time per transaction, which bounds a cluster's
//! throughput, for several cluster sizes.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{bail, ensure};
use clap::ValueEnum;
use fastrand::Rng;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

use crate::connection::{Connection, Rows, Server};
use crate::oltp;
use crate::options::{Kind, Operation, Scale, ScaleWorkload, Target, scaled};
use crate::processes::Processes;
use crate::throughput::{Driver, Worker, round};

const CLIENTS_PER_NODE: u32 = 4;
/// Rows for each node. `tellers` has ten for each branch.
const BRANCHES: u64 = 100;
/// The most buckets that a hash-sharded key can have.
const BUCKETS_MAX: u64 = 128;
/// The statements of a TPC-B transaction, with BEGIN and COMMIT.
const TPCB_STATEMENTS: u32 = 7;
/// A cluster that achieves less than this share of the requested rate has saturated the machine.
const MIN_RATE_SHARE: f64 = 0.95;
/// Placement has settled if no lease or replica has moved for this long.
const CALM: Duration = Duration::from_secs(5);
const SETTLE_TIMEOUT: Duration = Duration::from_secs(180);
/// Longer than the engine waits after a bulk load before it compacts.
const IDLE_INTERVAL: Duration = Duration::from_secs(3);
/// The idle intervals before a cluster's first job. With [`CALM`], they outlast the 10 s after which
/// a store reclaims the space of the replicas that it has given away.
const FIRST_IDLE_INTERVALS: u32 = 3;
/// The share of a core below which a node counts as idle.
const IDLE_SHARE: f64 = 0.03;
/// Lets every node issue its own serial values.
const SETTINGS: &str = "SET sequence_node_cache = 1000; SET default_row_id = random";

/// The size of the tables.
#[derive(Clone, Copy)]
struct Data {
    /// The scale of `accounts`, as for the workload oltp.
    scale: f64,
    branches: u64,
}

/// The measurement of one workload on one cluster.
struct Cost {
    busiest_micros: f64,
    rate_per_node: f64,
    is_saturated: bool,
}

/// Measures all sizes and prints the report.
pub(crate) async fn run(options: &Scale) -> anyhow::Result<()> {
    let rates = options.rate.len();
    let workloads = options.workloads.len();
    ensure!(
        rates == 1 || rates == workloads,
        "--rate has {rates} values for {workloads} workloads"
    );
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut costs = Vec::new();
    for &size in &options.sizes {
        // Dropping the measurement stops its nodes and deletes their stores.
        tokio::select! {
            biased;
            _ = terminate.recv() => bail!("terminated"),
            _ = interrupt.recv() => bail!("interrupted"),
            measured = Box::pin(measure(options, size)) => costs.push(measured?),
        }
    }
    let mut text = String::from("workload       nodes  busiest µs  capacity  rate per node\n");
    let mut rows = Vec::new();
    for (index, workload) in options.workloads.iter().enumerate() {
        let name = name_of(*workload);
        for (size, of_size) in options.sizes.iter().zip(&costs) {
            let Cost { busiest_micros: micros, rate_per_node: rate, is_saturated } = of_size[index];
            let capacity = costs[0][index].busiest_micros / micros;
            text += &format!("{name:<14}{size:>6}{micros:>12.1}{capacity:>10.2}{rate:>15.1}");
            text += if is_saturated { "  not comparable: lower --rate\n" } else { "\n" };
            rows.push(json!({
                "workload": name, "nodes": size, "busiest_cpu_us": micros,
                "capacity": capacity, "rate_per_node": rate, "saturated": is_saturated,
            }));
        }
    }
    let json = json!({ "results": rows });
    Ok(write!(std::io::stdout(), "{}", if options.json { format!("{json}\n") } else { text })?)
}

fn name_of(workload: ScaleWorkload) -> String {
    workload.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

fn is_job(workload: &ScaleWorkload) -> bool {
    matches!(workload, ScaleWorkload::Backup | ScaleWorkload::IndexBuild)
}

/// Creates TPC-B's tables and one with a serial key, each of `--split` ranges. Jobs need only the
/// accounts.
async fn load(db: &mut Connection, data: Data, options: &Scale) -> anyhow::Result<()> {
    let ranges = options.split;
    let builds_index = options.workloads.iter().any(|it| matches!(it, ScaleWorkload::IndexBuild));
    db.query(&format!("CREATE SCHEMA {}", Kind::Oltp.schema())).await?;
    let has_transactions = !options.workloads.iter().all(is_job);
    let mut splits = Vec::new();
    let tables = [
        ("accounts", 'a', scaled(oltp::ROWS, data.scale)),
        ("tellers", 't', 10 * data.branches),
        ("branches", 'b', data.branches),
    ];
    for (table, prefix, rows) in tables.into_iter().take(if has_transactions { 3 } else { 1 }) {
        let columns = format!("{prefix}id int PRIMARY KEY, {prefix}balance int, filler char(84)");
        // An index in the order of the rows would need no sort, and its runs would not overlap.
        let (column, value) = match builds_index && table == "accounts" {
            true => (", shuffled int", ", (random() * 1000000000)::int"),
            false => ("", ""),
        };
        db.query(&format!("CREATE TABLE {table} ({columns}{column})")).await?;
        let select = format!("SELECT n, 0, ''{value} FROM generate_series(1, {rows}) n");
        db.query(&format!("INSERT INTO {table} {select}")).await?;
        db.query(&format!("VACUUM ANALYZE {table}")).await?;
        splits.extend((0..ranges).map(|at| (table, (1 + rows * at / ranges).to_string())));
    }
    if has_transactions {
        db.query("CREATE TABLE history (tid int, bid int, aid int, delta int, mtime timestamp)")
            .await?;
        let row_id = |at| format!("'{:032x}'", u128::MAX / u128::from(ranges) * u128::from(at));
        splits.extend((0..ranges).map(|at: u64| ("history", row_id(at))));
        let buckets = ranges.clamp(2, BUCKETS_MAX);
        let key = format!("PRIMARY KEY (id) USING HASH WITH (bucket_count = {buckets})");
        db.query(&format!("CREATE TABLE events (id bigserial, value int, {key})")).await?;
        // This splits every bucket.
        splits.push(("events", "0".to_owned()));
    }
    for (table, key) in splits.into_iter().filter(|_| ranges > 1) {
        db.query(&format!("ALTER TABLE {table} SPLIT AT VALUES ({key})")).await?;
    }
    Ok(())
}

/// Waits until leases and replicas have stopped moving. The moves that follow a load take up to a
/// minute, and only clusters would pay for them.
async fn settle(db: &mut Connection) -> anyhow::Result<()> {
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    let mut before = Rows::new();
    while Instant::now() < deadline {
        let mut placement = db.query("SHOW RANGES").await?;
        for range in &mut placement {
            // Keep the leaseholder, the replicas and the voters, which are the last columns.
            range.drain(..range.len().saturating_sub(3));
        }
        if placement == before {
            return Ok(());
        }
        before = placement;
        sleep(CALM).await;
    }
    eprintln!("leases or replicas still move after {} s", SETTLE_TIMEOUT.as_secs());
    Ok(())
}

/// Waits until the nodes have finished their background work, such as compactions, and have then
/// been idle for a number of intervals.
async fn wait_until_idle(nodes: &Processes, intervals: u32) -> anyhow::Result<()> {
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    let mut idle = 0;
    while Instant::now() < deadline {
        let before = nodes.cpu_seconds()?;
        sleep(IDLE_INTERVAL).await;
        let limit = IDLE_SHARE * IDLE_INTERVAL.as_secs_f64();
        idle =
            if used_since(nodes, before)?.iter().all(|used| *used < limit) { idle + 1 } else { 0 };
        if idle == intervals {
            return Ok(());
        }
    }
    eprintln!("a node is still busy after {} s", SETTLE_TIMEOUT.as_secs());
    Ok(())
}

/// Returns the CPU seconds that each node has used since the reading `before`.
fn used_since(nodes: &Processes, before: Vec<f64>) -> anyhow::Result<Vec<f64>> {
    Ok(nodes.cpu_seconds()?.into_iter().zip(before).map(|(new, old)| new - old).collect())
}

async fn measure(options: &Scale, size: u32) -> anyhow::Result<Vec<Cost>> {
    let nodes = Processes::start(size, options.ports_from)?;
    let target = Target {
        workload: Kind::Oltp,
        url: Some(nodes.urls[0].clone()),
        compare: None,
        gateway: nodes.urls[1..].to_vec(),
        compare_gateway: Vec::new(),
    };
    let server = Server::list(&target, SETTINGS).remove(0);
    let data =
        Data { scale: options.scale * f64::from(size), branches: BRANCHES * u64::from(size) };
    let mut db = server.connect().await?;
    if size > 1 && options.warm_up > 0 {
        // A range that splits before it has all of its replicas needs a move for each new range.
        settle(&mut db).await?;
    }
    load(&mut db, data, options).await?;
    let mut clients = Vec::new();
    for number in 0..size * CLIENTS_PER_NODE {
        let db = server.connect_client(number).await?;
        // Each workload sets its own driver.
        clients.push(Worker::new(Driver::SerialInsert, db, Rng::with_seed(number.into())));
    }
    let mut costs = Vec::new();
    for (&workload, &rate) in options.workloads.iter().zip(options.rate.iter().cycle()) {
        eprintln!("{size} nodes: {}", name_of(workload));
        if size > 1 && options.warm_up > 0 {
            settle(&mut db).await?;
        }
        let statements = if matches!(workload, ScaleWorkload::Tpcb) { TPCB_STATEMENTS } else { 1 };
        let period = Duration::from_secs((CLIENTS_PER_NODE * statements).into()) / rate;
        let job = job_of(workload, &nodes);
        let driver = driver_of(workload, data).map(Arc::new);
        if let Some(driver) = &driver {
            for (number, client) in (0_u32..).zip(&mut clients) {
                client.driver = driver.clone();
                // Clients that start together would share more batches than real ones.
                client.pace = Some((period * number / (size * CLIENTS_PER_NODE), period));
            }
        }
        match job {
            Some(_) if options.warm_up == 0 => {}
            Some(_) if size > 1 && costs.is_empty() => {
                wait_until_idle(&nodes, FIRST_IDLE_INTERVALS).await?;
            }
            Some(_) => wait_until_idle(&nodes, 1).await?,
            None => _ = round(&mut clients, options.warm_up).await?,
        }
        let before = nodes.cpu_seconds()?;
        let start = Instant::now();
        let count = match &job {
            Some(statement) => {
                db.query(statement).await?;
                scaled(oltp::ROWS, data.scale) as f64
            }
            None => round(&mut clients, options.seconds).await?.count() as f64,
        };
        ensure!(count > 0.0, "no transaction committed in {} s", options.seconds);
        let rate_per_node = count / start.elapsed().as_secs_f64() / f64::from(size);
        let requested = f64::from(rate) / f64::from(statements);
        // The compactions that a job leaves behind belong to its cost.
        if job.is_some() && options.warm_up > 0 {
            wait_until_idle(&nodes, 1).await?;
        }
        let used = used_since(&nodes, before)?;
        eprintln!("  CPU seconds of each node: {used:.2?}");
        costs.push(Cost {
            busiest_micros: used.into_iter().fold(0.0, f64::max) * 1e6 / count,
            rate_per_node,
            is_saturated: driver.is_some() && rate_per_node < MIN_RATE_SHARE * requested,
        });
    }
    Ok(costs)
}

/// Returns the transactions of a workload that `--rate` paces.
fn driver_of(workload: ScaleWorkload, Data { scale, branches }: Data) -> Option<Driver> {
    match workload {
        ScaleWorkload::PointRead => Some(Driver::Oltp { scale, operation: Operation::PointRead }),
        ScaleWorkload::Update => Some(Driver::Oltp { scale, operation: Operation::Update }),
        ScaleWorkload::Tpcb => Some(Driver::Tpcb { scale, branches }),
        ScaleWorkload::SerialInsert => Some(Driver::SerialInsert),
        ScaleWorkload::Backup | ScaleWorkload::IndexBuild => None,
    }
}

/// Returns the statement of a workload that is one job, whose cost is reported per account.
fn job_of(workload: ScaleWorkload, nodes: &Processes) -> Option<String> {
    match workload {
        ScaleWorkload::Backup => {
            let location = nodes.directory().join("backup").to_string_lossy().replace('\'', "''");
            Some(format!("BACKUP TABLE accounts INTO '{location}'"))
        }
        ScaleWorkload::IndexBuild => Some("CREATE INDEX ON accounts (shuffled)".to_owned()),
        _ => None,
    }
}
