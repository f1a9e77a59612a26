//! `fuzz`: fuzzes the wire protocol of a simulated node.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use anyhow::Context;
use jepsen_style_tests::fuzz::{self, MAX_MEMORY, Watch};

/// Real time in one conversation after which its statement is timed out.
const LATE: Duration = Duration::from_secs(10);
/// Number of such timeouts after which a conversation counts as hung.
const STUCK: u32 = 6;

#[derive(clap::Args)]
pub(crate) struct Fuzz {
    /// The seed of everything.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Start with the simulation that contains this conversation number.
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// How many messages, about.
    #[arg(long, default_value_t = 1_000_000)]
    messages: u64,
}

/// Runs the fuzzer. Returns true if it found no failure.
pub(crate) fn run(fuzz: &Fuzz) -> anyhow::Result<bool> {
    let watch = Arc::new(Watch::default());
    let watched = Arc::downgrade(&watch);
    std::thread::spawn(move || {
        let (mut last, mut stuck_for) = (u64::MAX, 0);
        loop {
            pass(LATE);
            let Some(watch) = watched.upgrade() else { return };
            let (number, bytes) = watch.sent.lock().unwrap_or_else(PoisonError::into_inner).clone();
            (last, stuck_for) =
                (number, if number == last && !bytes.is_empty() { stuck_for + 1 } else { 0 });
            if stuck_for > STUCK {
                println!("conversation {number} does not end\n    {}", bytes.escape_ascii());
                std::process::exit(1);
            } else if stuck_for > 0 {
                println!(
                    "conversation {number} is computing for long: advancing its statement's clock"
                );
                watch.is_late.notify_waiters();
            }
        }
    });
    let run = fuzz::Run { seed: fuzz.seed, first: fuzz.first, messages: fuzz.messages };
    let outcome = fuzz::run(&run, &watch, &mut |number, what| {
        println!("conversation {number}: {what}\n");
    });
    println!("{outcome}");
    let peak = peak_memory()?;
    println!("{} MB of memory at most", peak >> 20);
    Ok(outcome.violations.is_empty() && peak <= MAX_MEMORY)
}

/// Sleeps for `time` plus the main thread's run-queue wait, which can dominate on a busy machine.
fn pass(time: Duration) {
    let queued = || {
        let stats = std::fs::read_to_string("/proc/self/schedstat").unwrap_or_default();
        Duration::from_nanos(
            stats.split(' ').nth(1).and_then(|nanos| nanos.parse().ok()).unwrap_or(0),
        )
    };
    let mut left = time;
    while !left.is_zero() {
        let before = queued();
        std::thread::sleep(left);
        left = queued().saturating_sub(before).min(left);
    }
}

/// Returns the peak resident memory in bytes.
fn peak_memory() -> anyhow::Result<u64> {
    let status =
        std::fs::read_to_string("/proc/self/status").context("cannot read process status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = line.and_then(|line| line.trim().trim_end_matches("kB").trim().parse::<u64>().ok());
    Ok(kib.context("no VmHWM")? << 10)
}
