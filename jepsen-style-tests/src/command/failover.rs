//! `failover`: how long writes stand still when a lease holder is gone.

use std::path::PathBuf;
use std::time::Duration;

use jepsen_style_tests::live::failover::{Going, measure};
use jepsen_style_tests::shapes;

/// What is promised of nodes that go without a word: the median of stalls,
const MEDIAN_MAX: Duration = Duration::from_secs(2);
/// and the longest.
const LONGEST_MAX: Duration = Duration::from_secs(4);
/// The longest where a node is told to end.
const TOLD_MAX: Duration = Duration::from_millis(500);

#[derive(clap::Args)]
pub(crate) struct Failover {
    /// How lease holders go: kill, stop, silent, mute, deaf, term. Without it, in all these ways.
    #[arg(long, value_delimiter = ',', value_parser = |name: &str| super::named(&Going::ALL, name))]
    ways: Vec<Going>,
    /// How often in each way.
    #[arg(long, default_value_t = 9, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// Meridian's binary; without it, the one beside this one.
    #[arg(long)]
    meridian: Option<PathBuf>,
}

/// Measures. True iff all stalls were as short as is promised.
pub(crate) fn run(failover: &Failover) -> anyhow::Result<bool> {
    let directory = std::env::temp_dir().join(format!("meridian-failover-{}", std::process::id()));
    let binary = failover.meridian.clone().map_or_else(shapes::binary, Ok)?;
    let all = Going::ALL.map(|(_, going)| going);
    let ways = if failover.ways.is_empty() { &all[..] } else { &failover.ways };
    let (mut gone, mut is_kept) = (Vec::new(), true);
    println!("{:<20} {:>8} {:>8} {:>8}", "seconds", "shortest", "median", "longest");
    measure((binary, directory.clone()), ways, failover.rounds.into(), &mut |going, stalls| {
        let name = Going::ALL.iter().find(|(_, way)| *way == going).map_or("", |(name, _)| name);
        let (_, longest) = show(name, stalls.clone());
        match going {
            Going::Told => is_kept &= longest <= TOLD_MAX,
            _ => gone.extend(stalls),
        }
    })?;
    if !gone.is_empty() {
        let (median, longest) = show("all without a word", gone);
        is_kept &= median <= MEDIAN_MAX && longest <= LONGEST_MAX;
    }
    std::fs::remove_dir_all(&directory)?;
    Ok(is_kept)
}

/// Prints a line for some stalls, one at least. Gives their median, and the longest.
fn show(name: &str, mut stalls: Vec<Duration>) -> (Duration, Duration) {
    stalls.sort_unstable();
    let shown = [0, stalls.len() / 2, stalls.len() - 1].map(|place| stalls[place]);
    let [shortest, median, longest] = shown.map(|stall| stall.as_secs_f64());
    println!("{name:<20} {shortest:>8.2} {median:>8.2} {longest:>8.2}");
    (shown[1], shown[2])
}
