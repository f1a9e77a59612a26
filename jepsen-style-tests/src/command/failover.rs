//! `failover`: measures how long writes stall when a leaseholder fails.

use std::path::PathBuf;
use std::time::Duration;

use jepsen_style_tests::live::failover::{FailureMode, measure};
use jepsen_style_tests::shapes;

/// Maximum median stall after an abrupt failure.
const MAX_MEDIAN: Duration = Duration::from_secs(2);
/// Maximum stall after an abrupt failure.
const MAX_LONGEST: Duration = Duration::from_secs(4);
/// Maximum stall after a graceful shutdown.
const MAX_GRACEFUL: Duration = Duration::from_millis(500);

#[derive(clap::Args)]
pub(crate) struct Failover {
    /// Failure modes: kill, stop, silent, mute, deaf, term. By default, all.
    #[arg(long, value_delimiter = ',', value_parser = |name: &str| super::named(&FailureMode::ALL, name))]
    ways: Vec<FailureMode>,
    /// Rounds per failure mode.
    #[arg(long, default_value_t = 9, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// The Meridian binary to start. By default, the one beside this program.
    #[arg(long)]
    meridian: Option<PathBuf>,
}

/// Measures the stalls. Returns true if they are within the limits.
pub(crate) fn run(failover: &Failover) -> anyhow::Result<bool> {
    let directory = std::env::temp_dir().join(format!("meridian-failover-{}", std::process::id()));
    let binary = failover.meridian.clone().map_or_else(shapes::binary, Ok)?;
    let all = FailureMode::ALL.map(|(_, mode)| mode);
    let ways = if failover.ways.is_empty() { &all[..] } else { &failover.ways };
    let (mut gone, mut is_kept) = (Vec::new(), true);
    println!("{:<20} {:>8} {:>8} {:>8}", "seconds", "shortest", "median", "longest");
    measure((binary, directory.clone()), ways, failover.rounds.into(), &mut |mode, stalls| {
        let name =
            FailureMode::ALL.iter().find(|(_, way)| *way == mode).map_or("", |(name, _)| name);
        let (_, longest) = show(name, stalls.clone());
        match mode {
            FailureMode::Graceful => is_kept &= longest <= MAX_GRACEFUL,
            _ => gone.extend(stalls),
        }
    })?;
    if !gone.is_empty() {
        let (median, longest) = show("all without a word", gone);
        is_kept &= median <= MAX_MEDIAN && longest <= MAX_LONGEST;
    }
    std::fs::remove_dir_all(&directory)?;
    Ok(is_kept)
}

/// Prints a summary of `stalls`, which must not be empty. Returns the median and maximum.
fn show(name: &str, mut stalls: Vec<Duration>) -> (Duration, Duration) {
    stalls.sort_unstable();
    let shown = [0, stalls.len() / 2, stalls.len() - 1].map(|place| stalls[place]);
    let [shortest, median, longest] = shown.map(|stall| stall.as_secs_f64());
    println!("{name:<20} {shortest:>8.2} {median:>8.2} {longest:>8.2}");
    (shown[1], shown[2])
}
