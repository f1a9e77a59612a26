//! `meridian workload scale`: the busiest node's CPU time per transaction, which bounds a cluster's
//! throughput, for several cluster sizes.

use std::io::Write;
use std::time::Duration;

use anyhow::bail;
use fastrand::Rng;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::connection::{Connection, Server, is_retryable};
use super::oltp;
use super::options::{Init, Kind, Operation, Scale, Target};
use super::processes::Processes;

const CLIENTS_PER_NODE: u32 = 4;
/// `None` is an insert with a serial key.
const WORKLOADS: [(&str, Option<Operation>); 4] = [
    ("point-read", Some(Operation::PointRead)),
    ("update", Some(Operation::Update)),
    ("tpcb", Some(Operation::Tpcb)),
    ("serial-insert", None),
];

/// The measurement of one workload on one cluster.
struct Cost {
    busiest_micros: f64,
    rate_per_node: f64,
}

/// Measures all sizes and prints the report. `load` creates the tables.
pub(super) async fn run(
    options: &Scale,
    load: impl AsyncFn(&Server, &Init) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let (mut terminate, mut interrupt) =
        (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let mut costs = Vec::new();
    for &size in &options.sizes {
        // Dropping the measurement stops its nodes and deletes their stores.
        tokio::select! {
            biased;
            _ = terminate.recv() => bail!("terminated"),
            _ = interrupt.recv() => bail!("interrupted"),
            measured = Box::pin(measure(options, size, &load)) => costs.push(measured?),
        }
    }
    let mut text = String::from("workload       nodes  busiest µs  capacity  rate per node\n");
    let mut rows = Vec::new();
    for (index, (name, _)) in WORKLOADS.iter().enumerate() {
        for (size, of_size) in options.sizes.iter().zip(&costs) {
            let Cost { busiest_micros: micros, rate_per_node: rate } = of_size[index];
            let capacity = costs[0][index].busiest_micros / micros;
            text += &format!("{name:<14}{size:>6}{micros:>12.0}{capacity:>10.2}{rate:>15.1}\n");
            rows.push(json!({
                "workload": name, "nodes": size, "busiest_cpu_us": micros,
                "capacity": capacity, "rate_per_node": rate,
            }));
        }
    }
    let json = json!({ "results": rows });
    Ok(write!(std::io::stdout(), "{}", if options.json { format!("{json}\n") } else { text })?)
}

async fn measure(
    options: &Scale,
    size: u32,
    load: &impl AsyncFn(&Server, &Init) -> anyhow::Result<()>,
) -> anyhow::Result<Vec<Cost>> {
    let nodes = Processes::start(size, options.first_port).await?;
    let target = Target {
        workload: Kind::Oltp,
        url: Some(nodes.urls[0].clone()),
        compare: None,
        gateway: nodes.urls[1..].to_vec(),
        compare_gateway: Vec::new(),
    };
    let (server, scale) = (Server::list(&target, "").remove(0), options.scale * f64::from(size));
    load(&server, &Init { target, scale, drop: false, split: options.split }).await?;
    let create = "CREATE TABLE events (id bigserial PRIMARY KEY, value int)";
    server.connect().await?.query(create).await?;
    let mut clients = Vec::new();
    for number in 0..size * CLIENTS_PER_NODE {
        clients.push((server.connect_client(number).await?, Rng::with_seed(number.into())));
    }
    let period = Duration::from_secs(CLIENTS_PER_NODE.into()) / options.rate;
    let mut costs = Vec::new();
    for (name, operation) in WORKLOADS {
        eprintln!("{size} nodes: {name}");
        round(&mut clients, operation, scale, period, options.warm_up).await?;
        let (before, start) = (nodes.cpu_seconds()?, Instant::now());
        let count = round(&mut clients, operation, scale, period, options.seconds).await? as f64;
        let used = nodes.cpu_seconds()?.into_iter().zip(before).map(|(new, old)| new - old);
        costs.push(Cost {
            busiest_micros: used.fold(0.0, f64::max) * 1e6 / count,
            rate_per_node: count / start.elapsed().as_secs_f64() / f64::from(size),
        });
    }
    Ok(costs)
}

/// Lets each client start a transaction every `period`. Returns the number of commits.
async fn round(
    clients: &mut Vec<(Connection, Rng)>,
    operation: Option<Operation>,
    scale: f64,
    period: Duration,
    seconds: u32,
) -> anyhow::Result<u64> {
    let (start, mut tasks) = (Instant::now(), JoinSet::new());
    let (end, count) = (start + Duration::from_secs(seconds.into()), clients.len() as u32);
    for (number, (mut db, mut rng)) in (0_u32..).zip(clients.drain(..)) {
        tasks.spawn(async move {
            // Clients that start together would share more batches than real ones.
            let (mut due, mut commits) = (start + period * number / count, 0_u64);
            while due.max(Instant::now()) < end {
                sleep_until(due).await;
                let outcome = match operation {
                    Some(operation) => oltp::run(&mut db, &mut rng, scale, operation).await,
                    None => {
                        db.execute("INSERT INTO events (value) VALUES (1)", &[]).await.map(drop)
                    }
                };
                match outcome {
                    Ok(()) => (due, commits) = (due + period, commits + 1),
                    Err(error) if is_retryable(&error) => db.roll_back().await?,
                    Err(error) => return Err(error),
                }
            }
            anyhow::Ok(((db, rng), commits))
        });
    }
    let mut total = 0;
    while let Some(outcome) = tasks.join_next().await {
        let (client, commits) = outcome??;
        clients.push(client);
        total += commits;
    }
    sleep_until(end).await;
    Ok(total)
}
