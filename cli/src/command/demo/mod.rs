//! `meridian demo`.

mod bank;
mod cluster;
mod regions;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use cli_client::signals::terminated;
use cli_client::{Config, connect};
use cli_shell::DemoCluster;
use tokio::runtime::Runtime;

use super::isolation_line;
use crate::args::Demo;
use cluster::Cluster;

const CONSOLE_ADDRESS: &str = "127.0.0.1:8080";

const GUIDE: &str = r"
Open the console, and watch a failover:
  \demo workload on                         Load a sample bank and run transfers
  \demo kill 1                              Crash a node; the others take over
  SELECT sum(balance) FROM bank.accounts;   Still 1000000
  \demo restart 1                           The node catches up
  \demo add                                 Replicas move to a new node
  \demo ls                                  List the nodes and count transfers
";

/// Starts a cluster within this process, and a shell on it.
pub(crate) fn run(runtime: &Runtime, demo: Demo) -> anyhow::Result<ExitCode> {
    let temporary = match &demo.store {
        Some(_) => None,
        None => Some(tempfile::tempdir().context("cannot create a directory for the stores")?),
    };
    let directory = match (&demo.store, &temporary) {
        (Some(directory), _) => directory.as_path(),
        (None, Some(temporary)) => temporary.path(),
        (None, None) => anyhow::bail!("cannot create a directory for the stores"),
    };
    runtime.spawn(end_on_request(temporary.as_ref().map(|directory| directory.path().to_owned())));
    let mut cluster =
        crate::logging::without_health_reports(|| Cluster::start(runtime, directory, &demo))?;
    let outcome = open_shell(runtime, &demo, &mut cluster);
    cluster.stop();
    outcome
}

fn open_shell(
    runtime: &Runtime,
    demo: &Demo,
    cluster: &mut Cluster<'_>,
) -> anyhow::Result<ExitCode> {
    let urls = cluster.urls();
    let is_interactive = demo.statements.is_interactive();
    if let Some(level) = demo.isolation.default_isolation {
        cluster.choose_isolation(level)?;
    }
    for url in &urls {
        eprintln!("{url}");
    }
    if let Some(address) = demo.http_addr.as_deref().or(is_interactive.then_some(CONSOLE_ADDRESS)) {
        eprintln!("Console: http://{}/", cluster.serve_console(address)?);
    }
    // This waits for the first election, whose log messages must not precede the URLs.
    if let Some(level) = cluster.isolation() {
        eprintln!("{}", isolation_line(&level));
    }
    cluster.await_regions()?;
    if cfg!(debug_assertions) {
        eprintln!("This build is not optimized: to measure speed, use `cargo install --path cli`.");
    }
    if is_interactive {
        eprintln!("{}", if demo.regions.is_some() { regions::GUIDE } else { GUIDE });
        if urls.len() < 3 {
            eprintln!("A failover needs three nodes, so use \\demo add first.");
        }
        if demo.store.is_none() {
            eprintln!("The data is deleted when you quit.");
        }
    }
    if demo.sample || demo.workload {
        eprint!("{}", cluster.command(&[if demo.workload { "workload" } else { "load" }])?);
    }
    let client = runtime.block_on(connect(Config::new(&urls[0], |_| None)?))?;
    cli_shell::run(runtime, client, &demo.statements, Some(cluster))
}

/// Exits on SIGTERM and deletes temporary stores. Stores are crash-safe, so no orderly shutdown is
/// needed.
async fn end_on_request(temporary: Option<PathBuf>) {
    if terminated().await.is_err() {
        return;
    }
    if let Some(directory) = temporary {
        // Best effort: the process is exiting.
        let _ = std::fs::remove_dir_all(directory);
    }
    std::process::exit(0);
}
