//! `scale`: prints the counts of simulated clusters.

use std::time::Duration;

use clap::ValueEnum;
use jepsen_style_tests::sim::scale::{Bench, Counts, Operation};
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

#[derive(clap::Args)]
pub(crate) struct Scale {
    /// The cluster sizes, up to 100.
    #[arg(long, default_value = "1,3,12", value_delimiter = ',')]
    sizes: Vec<u64>,
    /// Transactions for each node and workload.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..))]
    transactions: u32,
}

/// Prints each count per transaction, for the whole cluster and for its busiest node.
pub(crate) fn run(scale: &Scale) -> anyhow::Result<()> {
    println!("nodes  workload      count        cluster   busiest");
    for &size in &scale.sizes {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()?;
        LocalSet::new().block_on(&runtime, Box::pin(measure(size, scale.transactions)))?;
    }
    Ok(())
}

async fn measure(size: u64, each: u32) -> anyhow::Result<()> {
    let bench = Bench::start(size).await?;
    for &operation in Operation::value_variants() {
        let report = bench.run(operation, each, Duration::ZERO).await?;
        let (workload, count) = (format!("{operation:?}"), report.transactions as f64);
        for (name, of) in COUNTS {
            let (total, busiest) = (report.total(of) / count, report.busiest(of) / count);
            println!("{size:>5}  {workload:<14}{name:<10}{total:>10.2}{busiest:>10.2}");
        }
    }
    bench.cluster.stop().await;
    Ok(())
}
