//! `meridian debug`: collects diagnostics, and inspects or repairs the store of a stopped node.

use std::io::{BufWriter, ErrorKind, Write};
use std::process::ExitCode;

use node::offline::inspect::{RangeId, describe, open};
use node::offline::repair::{accept_outdated, reset_log};
use tokio::runtime::Runtime;

use crate::args::{Debug, DebugCommand};

/// Runs the subcommand. Listings go to stdout, one item per line.
pub(crate) fn run(runtime: &Runtime, debug: &Debug) -> anyhow::Result<ExitCode> {
    let store = || open(&debug.store);
    let mut out = BufWriter::new(cli_client::terminal::stdout());
    let mut written = Ok(());
    let mut left = debug.limit.unwrap_or(u64::MAX);
    let mut line = |line: String| {
        written = writeln!(out, "{line}");
        left -= 1;
        written.is_ok() && left > 0
    };
    match debug.command {
        DebugCommand::Bundle(ref bundle) => return super::bundle::run(runtime, bundle),
        DebugCommand::Ranges => store()?.ranges(&mut line)?,
        DebugCommand::RaftLog { range } => store()?.raft_log(RangeId(range), &mut line)?,
        DebugCommand::Keys { range } => store()?.keys(range.map(RangeId), &describe, &mut line)?,
        DebugCommand::ResetLog { force } => {
            let kept = runtime.block_on(reset_log(&debug.store, force))?;
            eprintln!("The Raft log was reset. The damaged log is in {}.", kept.display());
            eprintln!("Writes from just before the node stopped may be missing or incomplete.");
        }
        DebugCommand::AcceptOutdated => {
            runtime.block_on(accept_outdated(&debug.store))?;
            eprintln!("Peers will accept this store, and then refuse every other copy of it.");
            eprintln!(
                "Start the most recent stores first: the first majority decides what is kept."
            );
        }
    }
    match written.and_then(|()| out.flush()) {
        // The reader closed the pipe early.
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(ExitCode::SUCCESS),
        outcome => Ok(outcome.map(|()| ExitCode::SUCCESS)?),
    }
}
