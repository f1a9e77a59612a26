//! `crash`: crashes a real process repeatedly.

use std::path::PathBuf;

use jepsen_style_tests::crash::{self, Kind, Run};
use jepsen_style_tests::shapes;

/// How a process ends.
#[derive(Clone, Copy, clap::ValueEnum)]
enum End {
    /// By kill -9.
    Kill,
    /// Simulated power loss. Requires root, a loop device, ext4 and perl.
    Power,
}

#[derive(clap::Args)]
pub(crate) struct Crash {
    /// How the process ends.
    #[arg(long, value_enum, default_value = "kill")]
    kind: End,
    /// The number of crashes.
    #[arg(long, default_value_t = 200)]
    cycles: u64,
    /// The seed for writes and crash times.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Nodes in the process: all of them end at once.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=9))]
    nodes: u64,
    /// Clients that write at once.
    #[arg(long, default_value_t = 8)]
    writers: u64,
    /// Skip syncs as a deliberate bug. Exits with 0 if data loss is detected.
    #[arg(long)]
    unsynced: bool,
    /// The Meridian binary to start. By default, the one beside this program.
    #[arg(long)]
    meridian: Option<PathBuf>,
    /// The store directory, which is kept. By default, a temporary one, kept only after data loss.
    #[arg(long)]
    directory: Option<PathBuf>,
}

/// Runs the crash cycles. Returns true if the outcome is as expected.
pub(crate) fn run(crash: &Crash) -> anyhow::Result<bool> {
    let own = || std::env::temp_dir().join(format!("meridian-crash-{}", std::process::id()));
    let directory = crash.directory.clone().unwrap_or_else(own);
    std::fs::create_dir_all(&directory)?;
    let run = Run {
        seed: crash.seed,
        kind: match crash.kind {
            End::Kill => Kind::Kill,
            End::Power => Kind::Power,
        },
        cycles: crash.cycles,
        nodes: crash.nodes,
        writers: crash.writers,
        unsynced: crash.unsynced,
        binary: crash.meridian.clone().map_or_else(shapes::binary, Ok)?,
        directory: directory.clone(),
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let outcome = runtime.block_on(crash::run(&run, &mut |outcome| {
        if outcome.cycles % 10 == 0 {
            eprintln!("{} crashes, {} transactions", outcome.cycles, outcome.acknowledged);
        }
    }))?;
    println!("{outcome}");
    match &outcome.loss {
        Some(_) => println!("the store: {}", directory.display()),
        None if crash.directory.is_none() => std::fs::remove_dir_all(&directory)?,
        None => {}
    }
    Ok(outcome.loss.is_some() == crash.unsynced)
}
