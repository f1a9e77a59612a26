//! `migrations`: compares random migration histories with PostgreSQL.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::Context;
use jepsen_style_tests::compare::migrations::{self, Setup};
use jepsen_style_tests::shapes;
use jepsen_style_tests::shapes::server::Server;

#[derive(clap::Args)]
pub(crate) struct Migrations {
    /// A superuser's connection to PostgreSQL 15 ("host=... port=... user=... dbname=...").
    #[arg(long)]
    postgres: String,
    /// The seed of the first history.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of histories, which use consecutive seeds.
    #[arg(long, default_value_t = 10)]
    histories: u64,
    /// The number of statements in each history.
    #[arg(long, default_value_t = 80)]
    steps: u64,
    /// Give most tables a column for a tenant. Distribute them by it, and reverse that, during each
    /// history.
    #[arg(long)]
    distribute: bool,
    /// The directory of pg_dump and psql. By default, PATH is searched.
    #[arg(long)]
    pg_bin: Option<PathBuf>,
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

/// Runs the histories. Returns true if none showed a difference and a dump was restored.
pub(crate) fn run(args: &Migrations) -> anyhow::Result<bool> {
    let prefix = format!("migrations_{}", std::process::id());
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
        bin: args.pg_bin.clone().unwrap_or_default(),
        prefix,
        steps: args.steps,
        distributes: args.distribute,
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (mut failed, mut applied, mut restored) = (0, 0, 0);
    let mut unsupported: BTreeMap<String, u64> = BTreeMap::new();
    for seed in args.seed..args.seed.saturating_add(args.histories) {
        let outcome = runtime
            .block_on(migrations::run(&setup, seed))
            .with_context(|| format!("seed {seed}"))?;
        applied += outcome.applied;
        restored += u64::from(outcome.is_restored);
        for message in outcome.unsupported {
            *unsupported.entry(message).or_default() += 1;
        }
        let Some(difference) = outcome.difference else { continue };
        failed += 1;
        println!("seed {seed}: {difference}\n");
        if let Some(out) = &args.out {
            std::fs::create_dir_all(out)?;
            std::fs::write(out.join(format!("{seed}.sql")), outcome.script.join(";\n") + ";\n")?;
        }
    }
    for (message, count) in unsupported {
        println!("{count} skipped: {message}");
    }
    println!(
        "{} histories, {applied} statements applied, {restored} dumps restored, {failed} failed",
        args.histories
    );
    drop(server);
    if args.address.is_none() {
        std::fs::remove_dir_all(&directory)?;
    }
    Ok(failed == 0 && restored > 0)
}
