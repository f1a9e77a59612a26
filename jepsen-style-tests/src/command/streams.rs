//! `streams`: compares the change streams of random transactions with PostgreSQL's.

use std::path::PathBuf;

use anyhow::Context;
use jepsen_style_tests::compare::streams::{self, Setup};
use jepsen_style_tests::shapes;
use jepsen_style_tests::shapes::server::Server;

#[derive(clap::Args)]
pub(crate) struct Streams {
    /// A superuser's connection to PostgreSQL 15 with wal_level=logical ("host=... port=...
    /// user=... dbname=...").
    #[arg(long)]
    postgres: String,
    /// The seed of the first history.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of histories, which use consecutive seeds.
    #[arg(long, default_value_t = 10)]
    histories: u64,
    /// The number of transactions in each history.
    #[arg(long, default_value_t = 200)]
    transactions: u64,
    /// Distribute the tables by one of their columns, and reverse that, during each history.
    #[arg(long)]
    distribute: bool,
    /// Use the Meridian at this host:port instead of starting one.
    #[arg(long)]
    address: Option<String>,
    /// The Meridian binary to start. By default, the one beside this program.
    #[arg(long)]
    meridian: Option<PathBuf>,
    /// Write the statements of each failed history to SEED.sql in this directory.
    #[arg(long)]
    out: Option<PathBuf>,
}

/// Runs the histories. Returns true if they compared some changes and found no difference.
pub(crate) fn run(args: &Streams) -> anyhow::Result<bool> {
    let prefix = format!("streams_{}", std::process::id());
    let directory = std::env::temp_dir().join(format!("meridian_{prefix}"));
    let mut server = match &args.address {
        Some(address) => Server::at(address.clone(), None),
        None => {
            std::fs::create_dir_all(&directory)?;
            Server::own(args.meridian.clone().map_or_else(shapes::binary, Ok)?, directory.clone())?
        }
    };
    server.ensure()?;
    let (host, port) =
        server.address().rsplit_once(':').context("the address must be host:port")?;
    let setup = Setup {
        meridian: format!("host={host} port={port} user=root dbname=defaultdb"),
        postgres: args.postgres.clone(),
        prefix,
        transactions: args.transactions,
        distributes: args.distribute,
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (mut failed, mut transactions, mut committed, mut changes) = (0, 0, 0, 0);
    for seed in args.seed..args.seed.saturating_add(args.histories) {
        let outcome =
            runtime.block_on(streams::run(&setup, seed)).with_context(|| format!("seed {seed}"))?;
        transactions += outcome.transactions;
        committed += outcome.committed;
        changes += outcome.changes;
        let Some(difference) = outcome.difference else { continue };
        failed += 1;
        println!("seed {seed}: {difference}\n");
        if let Some(out) = &args.out {
            std::fs::create_dir_all(out)?;
            std::fs::write(out.join(format!("{seed}.sql")), outcome.script.join(";\n") + ";\n")?;
        }
    }
    println!(
        "{} histories, {transactions} transactions, {committed} committed, {changes} changes compared, {failed} failed",
        args.histories
    );
    drop(server);
    if args.address.is_none() {
        std::fs::remove_dir_all(&directory)?;
    }
    Ok(failed == 0 && changes > 0)
}
