//! Cluster and clock commands shared by both kinds of scripts.
//!
//! Tokio's clock is paused, so time advances only when all tasks wait.

use std::sync::Arc;
use std::time::Duration;

use goldenscript::Command as Line;
use kv::mutant::Mutant;
use tokio::runtime::Runtime;
use txn_testing::{LocalCluster, ProposalFault};

use super::Answer;
use super::printer::Printer;

/// The runtime of a script.
pub(super) fn runtime() -> Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime")
}

/// Runs all ready tasks without advancing time.
pub(super) fn settle(runtime: &Runtime) {
    runtime.block_on(async {
        for _ in 0..200 {
            tokio::task::yield_now().await;
        }
    });
}

/// The deliberate bug of this name.
pub(super) fn mutant(name: &str) -> Answer<Mutant> {
    let found = Mutant::ALL.iter().find(|mutant| mutant.name() == name);
    Ok(*found.ok_or_else(|| format!("no mutant {name}"))?)
}

/// Runs a cluster command. Returns `None` for other commands.
pub(super) fn command(
    (runtime, cluster): (&Runtime, &Arc<LocalCluster>),
    shown: &Printer,
    line: &Line,
) -> Answer<Option<String>> {
    let mut args = line.consume_args();
    let first = args.next_pos().unwrap_or_default();
    match &line.name[..] {
        "stored" => return shown.stored(&cluster.engine).map(Some),
        "sleep" => {
            let pause = Duration::from_millis(first.parse()?);
            runtime.block_on(cluster.env.clock.sleep(pause));
            settle(runtime);
        }
        // How many milliseconds have passed since the beginning.
        "clock" => {
            let passed = cluster.env.clock.now().wall_ms() - shown.begin().wall_ms();
            return Ok(Some(format!("{passed} ms\n")));
        }
        // Sets the closed timestamp, in milliseconds.
        "close" => cluster.close(shown.at(first.parse()?)),
        // Sets the GC threshold, in milliseconds.
        "keep" => cluster.keep_since(shown.at(first.parse()?)),
        // Sets the outcome of the next proposal.
        "fate" => cluster.next_proposal(match first {
            "rejected" => ProposalFault::Rejected,
            "applied" => ProposalFault::UnknownApplied,
            "lost" => ProposalFault::UnknownLost,
            other => return Err(format!("no fate {other}").into()),
        }),
        // Sets the delay for applying proposals.
        "delay" => cluster.set_apply_delay(Duration::from_millis(first.parse()?)),
        // Moves the lease away and back, which discards in-memory locks and reads.
        "lease" => cluster.change_lease(first.as_bytes()),
        "split" => cluster.split(first),
        _ => return Ok(None),
    }
    Ok(Some(String::new()))
}
