//! The `meridian` binary: server, SQL shell and operator commands.

#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "commands have sockets, files and a clock of their own"
)]

// Its `eprint` and `eprintln` replace the standard macros throughout this crate.
#[macro_use]
extern crate cli_client;

mod args;
mod command;
mod config;
mod logging;

use std::process::ExitCode;

use nix::sys::stat::{Mode, umask};
use node::real::binary::{Binary, ClusterVersion};

use crate::args::Command;

#[global_allocator]
static ALLOCATOR: allocator::Allocator = allocator::Allocator;

fn main() -> ExitCode {
    // This precedes the first allocation, which would touch a huge page.
    #[cfg(target_os = "linux")]
    let huge_pages = allocator::huge_pages::postpone();
    let args = config::parse();
    if args.command.writes_stores() {
        // The storage libraries choose no modes, so only the mask can make their files private.
        umask(Mode::S_IRWXG | Mode::S_IRWXO);
    }
    let cap = args.max_cluster_version.map(ClusterVersion);
    Binary::new(env!("MERIDIAN_BUILD_COMMIT"), cap).install();
    let runtime = match tokio::runtime::Runtime::new() {
        Ok(runtime) => runtime,
        Err(error) => return fail(&error.into()),
    };
    #[cfg(target_os = "linux")]
    if let Some(postponed) = huge_pages {
        if args.command.runs_one_node() {
            runtime.spawn(resume_when_busy(postponed));
        } else {
            postponed.cancel();
        }
    }
    let exporter = match logging::install(&runtime, args.log(), &args.logging) {
        Ok(exporter) => exporter,
        Err(error) => return fail(&error),
    };
    let outcome = match args.command {
        Command::Backup(backup) => command::backup::run(&runtime, backup),
        Command::Cert(cert) => command::cert::run(cert),
        Command::Debug(debug) => command::debug::run(&runtime, &debug),
        Command::Demo(demo) => command::demo::run(&runtime, demo),
        Command::Start(start) => command::start::run(&runtime, start),
        Command::StartSingleNode(start) => command::start::run_alone(&runtime, start),
        Command::Init(init) => command::init::run(&runtime, init),
        Command::Node(node) => command::node::run(&runtime, node),
        Command::Recover(args) => command::recover::run(&runtime, args),
        Command::Migrate(options) => cli_migrate::run(&runtime, &options),
        Command::MigrateStore(args) => command::migrate_store::run(&runtime, &args),
        Command::Generate(generate) => command::generate::run(generate),
        Command::Workload(command) => cli_workload::run(&runtime, command),
        Command::Import(options) => cli_transfer::import::run(&runtime, &options),
        Command::Export(options) => cli_transfer::export::run(&runtime, &options),
        Command::Sql(sql) => command::sql::run(&runtime, sql),
    };
    if let Some(exporter) = exporter {
        runtime.block_on(exporter.finish());
    }
    outcome.unwrap_or_else(|error| fail(&error))
}

#[cfg(target_os = "linux")]
async fn resume_when_busy(mut huge_pages: allocator::huge_pages::Postponed) {
    while !huge_pages.is_due() {
        tokio::time::sleep(allocator::huge_pages::PERIOD).await;
    }
    tokio::task::spawn_blocking(|| {
        let bytes = huge_pages.resume();
        tracing::debug!(bytes, "mapped the hot code with huge pages");
    });
}

fn fail(error: &anyhow::Error) -> ExitCode {
    logging::report(tracing::Level::ERROR, format_args!("meridian: {error:#}"));
    ExitCode::FAILURE
}
