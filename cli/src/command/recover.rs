//! `meridian recover`.

use std::io::Write;
use std::process::ExitCode;

use node::offline::recover::{Mode, RecoverOptions, Recovered, recover};
use node::real::files::FileBudget;
use tokio::runtime::Runtime;

use crate::args::Recover;

/// Prints the plan on stdout and, unless this is a dry run, writes the new store.
pub(crate) fn run(runtime: &Runtime, args: Recover) -> anyhow::Result<ExitCode> {
    // Raises the open-file limit, because several engines are open at once.
    FileBudget::acquire(1)?;
    let Recover { stores, to: destination, dry_run, allow_missing_data, sequence_gap, .. } = args;
    let mode = match (args.best_effort, args.abort_open_transactions) {
        (true, _) => Mode::BestEffort,
        (_, true) => Mode::AbortOpen,
        _ => Mode::Consistent,
    };
    let options =
        RecoverOptions { stores, destination, dry_run, mode, allow_missing_data, sequence_gap };
    let recovered = runtime
        .block_on(recover(&options, |plan| write!(cli_client::terminal::stdout(), "{plan}")))?;
    let Some(Recovered { cluster_id, is_secure, copied }) = recovered else {
        eprintln!("Dry run: no store was written.");
        return Ok(ExitCode::SUCCESS);
    };
    let store = options.destination.display();
    let flag = if is_secure { "" } else { " --insecure" };
    eprintln!("Wrote {store}, the only store of the new cluster {cluster_id:016x}.");
    eprintln!("Versions kept: {}", copied.kept);
    if copied.discarded > 0 {
        eprintln!("Newer versions left out: {} (see --best-effort)", copied.discarded);
    }
    eprintln!("Start it without --join: meridian start{flag} --store {store}");
    eprintln!("Then join nodes with empty stores. Do not start the old stores again.");
    Ok(ExitCode::SUCCESS)
}
