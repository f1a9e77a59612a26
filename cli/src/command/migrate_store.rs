//! `meridian migrate-store`.

use std::process::ExitCode;

use node::offline::migrate::migrate;
use node::real::files::FileBudget;
use tokio::runtime::Runtime;

use crate::args::MigrateStore;

/// Converts the stores of a stopped format 1 cluster.
pub(crate) fn run(runtime: &Runtime, args: &MigrateStore) -> anyhow::Result<ExitCode> {
    // Raises the open-file limit, because several engines are open at once.
    FileBudget::acquire(1)?;
    let report = runtime.block_on(migrate(&args.old, &args.new))?;
    eprintln!("log entries replayed: {}", report.replayed_entries);
    eprintln!("committed intents kept: {}", report.committed_intents);
    eprintln!("uncommitted intents discarded: {}", report.discarded_intents);
    eprintln!("tables: {}", report.tables);
    eprintln!("rows: {}", report.rows);
    for (store, address) in &report.stores {
        eprintln!("wrote {} for the node at {address}", store.display());
    }
    Ok(ExitCode::SUCCESS)
}
