//! `scale`: prints the counts of simulated clusters.

use std::time::Duration;

use clap::value_parser;
use jepsen_style_tests::sim::scale::{Bench, Counts, Layout, Load, Operation, Report};
use tokio::task::LocalSet;

type Count = fn(&Counts) -> u64;

const COUNTS: [(&str, Count); 6] = [
    ("requests", |node| node.requests),
    ("calls", |node| node.calls),
    ("messages", |node| node.messages),
    ("bytes", |node| node.bytes),
    ("entries", |node| node.entries),
    ("syncs", |node| node.syncs),
];
/// The time after which a cluster without clients is idle: its schema leases have ended.
const REST: Duration = Duration::from_secs(15);

#[derive(clap::Args)]
pub(crate) struct Scale {
    /// The cluster sizes, up to 100.
    #[arg(long, default_value = "1,3,12", value_delimiter = ',')]
    sizes: Vec<u64>,
    /// The workloads.
    #[arg(long, default_value = "point-read,update,tpcb,serial-insert", value_delimiter = ',')]
    workloads: Vec<Operation>,
    /// Ranges of each table for each node.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u64).range(1..=100))]
    ranges: u64,
    /// Sessions on each node.
    #[arg(long, default_value_t = 8, value_parser = value_parser!(u32).range(1..=100))]
    sessions: u32,
    /// Transactions of each session. With 0, only the idle cluster is measured.
    #[arg(long, default_value_t = 25)]
    transactions: u32,
    /// Milliseconds between the starts of a session's transactions.
    #[arg(long, default_value_t = 0, value_parser = value_parser!(u64).range(..=60_000))]
    period: u64,
    /// Leave the ranges to automatic placement, instead of spreading them evenly.
    #[arg(long)]
    balance: bool,
    /// Also measure the idle cluster for this many seconds. Its counts are per second.
    #[arg(long, value_name = "SECONDS", value_parser = value_parser!(u32).range(1..))]
    idle: Option<u32>,
}

/// Prints each count per transaction: for the whole cluster, the mean node and the busiest one.
pub(crate) fn run(scale: &Scale) -> anyhow::Result<()> {
    println!("nodes  workload      count        cluster      mean   busiest");
    for &size in &scale.sizes {
        sql::stack::grow_stack(|| {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .start_paused(true)
                .build()?;
            LocalSet::new().block_on(&runtime, Box::pin(measure(scale, size)))
        })?;
    }
    Ok(())
}

async fn measure(scale: &Scale, nodes: u64) -> anyhow::Result<()> {
    let ranges = nodes.saturating_mul(scale.ranges);
    let layout = Layout { ranges, balances: scale.balance, ..Layout::even(nodes) };
    let bench = Bench::start(layout, &scale.workloads).await?;
    for &operation in scale.workloads.iter().filter(|_| scale.transactions > 0) {
        let (sessions, each) = (scale.sessions, scale.transactions);
        let period = Duration::from_millis(scale.period);
        let report = bench.run(Load { operation, sessions, each, period }).await?;
        let workload = format!("{operation:?}");
        print_counts(&workload, &report, report.transactions as f64);
        let (leases, share) = (report.imbalance(|node| node.leases), 100.0 * report.system_share());
        println!(
            "{nodes:>5}  {workload:<14}most leases over the mean: {leases:.2}; \
             busiest system range: {share:.2}% of requests"
        );
    }
    if let Some(seconds) = scale.idle {
        let report = bench.idle(REST, Duration::from_secs(seconds.into())).await;
        print_counts("Idle", &report, seconds.into());
    }
    bench.cluster.stop().await;
    Ok(())
}

fn print_counts(workload: &str, report: &Report, divisor: f64) {
    let size = report.nodes.len();
    for (name, of) in COUNTS {
        let (total, busiest) = (report.total(of) / divisor, report.busiest(of) / divisor);
        let mean = total / size as f64;
        println!("{size:>5}  {workload:<14}{name:<10}{total:>10.2}{mean:>10.3}{busiest:>10.3}");
    }
}
