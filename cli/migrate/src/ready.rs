//! Follows the source until somebody asks for the cutover.

use std::io::IsTerminal;
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::follow::Follower;
use crate::migration::Migration;

/// The time between two looks for another command.
const TURN_INTERVAL: Duration = Duration::from_secs(1);

static READER: Once = Once::new();
static IS_CONFIRMED: AtomicBool = AtomicBool::new(false);

/// Who asked.
pub(crate) enum Request {
    Terminal,
    OtherCommand,
}

pub(crate) fn is_confirmed() -> bool {
    IS_CONFIRMED.load(Ordering::Relaxed)
}

pub(crate) async fn follow(migration: &mut Migration<'_>) -> anyhow::Result<Request> {
    let mut follower = Follower::start(migration).await?;
    eprintln!("Ready, and following the source. The same command with --cutover cuts over.");
    if has_terminal() {
        eprintln!(
            "Or type \"cutover\" here. That ends the source's sessions and stops its writes."
        );
        READER.call_once(|| drop(std::thread::spawn(read_confirmation)));
    }
    let mut reported = Instant::now();
    let mut looked = Instant::now();
    while !is_confirmed() {
        follower.advance(migration, None).await?;
        follower.report(migration, &mut reported).await?;
        if looked.elapsed() >= TURN_INTERVAL {
            if migration.is_turn_wanted().await? {
                return Ok(Request::OtherCommand);
            }
            migration.note_progress();
            looked = Instant::now();
        }
    }
    Ok(Request::Terminal)
}

/// Returns whether a person can answer. Reading would suspend a background job, and its slot would
/// then retain more and more WAL.
fn has_terminal() -> bool {
    let Ok(status) = std::fs::read_to_string("/proc/self/stat") else {
        // On macOS, `ps` marks the processes of the terminal's foreground group with a plus.
        let mut ps = std::process::Command::new("ps");
        let state = ps.args(["-o", "stat=", "-p", &std::process::id().to_string()]).output();
        let is_background = state.is_ok_and(|state| !state.stdout.contains(&b'+'));
        return std::io::stdin().is_terminal() && !is_background;
    };
    let fields: Vec<_> = status.rsplit(')').take(1).flat_map(str::split_whitespace).collect();
    let own_group = fields.get(2);
    let foreground_group = fields.get(5);
    std::io::stdin().is_terminal() && own_group == foreground_group
}

fn read_confirmation() {
    for line in std::io::stdin().lines().map_while(Result::ok) {
        if line.trim() == "cutover" {
            return IS_CONFIRMED.store(true, Ordering::Relaxed);
        }
        eprintln!("Type \"cutover\" to cut over, or press Ctrl-C to stop and resume later.");
    }
}
