//! What both kinds of scripts do to the cluster beneath, and how time passes.
//!
//! The time is tokio's, paused: it passes only where everybody waits.

use std::sync::Arc;
use std::time::Duration;

use goldenscript::Command as Line;
use kv::mutant::Mutant;
use tokio::runtime::Runtime;

use super::Answer;
use super::shown::Shown;
use crate::testing::{Fate, LocalCluster};

/// The runtime of a script.
pub(super) fn runtime() -> Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime")
}

/// Lets everybody go on who can, without time passing.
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

/// Does what a line asks of the cluster; none if it is about something else.
pub(super) fn command(
    (runtime, cluster): (&Runtime, &Arc<LocalCluster>),
    shown: &Shown,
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
        // Nothing is written any more at so many milliseconds, or before.
        "close" => cluster.close(shown.at(first.parse()?)),
        // Nobody reads any more as of so many milliseconds, or before.
        "keep" => cluster.keep_since(shown.at(first.parse()?)),
        // What becomes of the next proposal.
        "fate" => cluster.next_proposal(match first {
            "rejected" => Fate::Rejected,
            "applied" => Fate::UnknownApplied,
            "lost" => Fate::UnknownLost,
            other => return Err(format!("no fate {other}").into()),
        }),
        // Proposals take so long from now on.
        "delay" => cluster.set_apply_delay(Duration::from_millis(first.parse()?)),
        // The lease passes to another node and back: memory of locks and reads is void.
        "lease" => cluster.change_lease(first.as_bytes()),
        "split" => cluster.split(first),
        _ => return Ok(None),
    }
    Ok(Some(String::new()))
}
