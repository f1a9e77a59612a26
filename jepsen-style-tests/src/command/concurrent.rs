//! `concurrent`: runs random interleaved sessions.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context, Result};
use clap::value_parser;
use jepsen_style_tests::concurrent::{
    Counts, Finding, ROUND, Script, Series, Tester, is_reproducible, shrink,
};
use kv::mutant::Mutant;

#[derive(clap::Args)]
pub(crate) struct Concurrent {
    /// The seed of all schemas, clusters and schedules.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of the first schedule.
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// How many schedules. By default 1000, or as many as fit into --seconds.
    #[arg(long, value_parser = value_parser!(u64).range(1..))]
    schedules: Option<u64>,
    /// Begin no schedule after this many seconds.
    #[arg(long, value_parser = value_parser!(u64).range(1..))]
    seconds: Option<u64>,
    /// The size of the clusters. By default one and three in turn, or three with --faults.
    #[arg(long, value_parser = value_parser!(u64).range(1..=5))]
    nodes: Option<u64>,
    /// The number of sessions in each schedule. By default two to four.
    #[arg(long, value_parser = value_parser!(u8).range(2..=4))]
    sessions: Option<u8>,
    /// A superuser's URL for PostgreSQL 15. The run creates a temporary database and the role
    /// harness_tenant there. Without it, only constraints, indexes, locks and errors are checked.
    #[arg(long, value_name = "URL")]
    postgres: Option<String>,
    /// Crash and pause nodes, cut links, skew clocks and move leases meanwhile.
    #[arg(long, conflicts_with = "postgres")]
    faults: bool,
    /// Distribute the tables by one of their columns.
    #[arg(long, conflicts_with = "replay")]
    distribute: bool,
    /// Continue after a finding, and group the findings by kind.
    #[arg(long)]
    keep_going: bool,
    /// How many findings of each group to shrink and print.
    #[arg(long, default_value_t = 1)]
    examples: usize,
    /// What to shrink. By default all, or none with --replay.
    #[arg(long)]
    shrink: Option<Shrink>,
    /// Also write each printed script to this directory.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Run these scripts instead of random ones.
    #[arg(long, value_name = "FILE", num_args = 1.., conflicts_with_all = ["seed", "first", "schedules", "seconds", "nodes", "sessions", "faults", "out"])]
    replay: Vec<PathBuf>,
    /// Switch on a deliberate bug, to see whether the checks find it.
    #[arg(long, value_parser = super::sim::parse_mutant)]
    mutant: Option<Mutant>,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Shrink {
    /// Nothing.
    None,
    /// Steps and rows.
    Steps,
    /// Also the schema and the cluster.
    All,
}

impl Shrink {
    /// Returns the text of the shrunk finding.
    fn apply(self, tester: &mut Tester, finding: Finding) -> String {
        if self == Shrink::None {
            return finding.to_string();
        }
        let finding = shrink(tester, finding, self == Shrink::All);
        match is_reproducible(tester, &finding) {
            true => finding.to_string(),
            false => format!("{finding}-- A replay on a new cluster does not show this.\n"),
        }
    }
}

/// Returns true if nothing was found.
pub(crate) fn run(args: &Concurrent) -> Result<bool> {
    let mut tester = Tester::new(args.postgres.as_deref(), args.mutant)?;
    let (mut counts, began) = (Counts::new(), Instant::now());
    let findings = match args.replay.is_empty() {
        true => search(args, &mut tester, &mut counts)?,
        false => replay(args, &mut tester, &mut counts)?,
    };
    for (what, count) in counts.iter().filter(|(_, count)| **count > 0) {
        println!("{count:7} {what}");
    }
    println!("{findings} findings in {:.0} s", began.elapsed().as_secs_f64());
    Ok(findings == 0)
}

fn replay(args: &Concurrent, tester: &mut Tester, counts: &mut Counts) -> Result<usize> {
    let mut findings = 0;
    for file in &args.replay {
        let name = || file.display().to_string();
        let text = std::fs::read_to_string(file).with_context(name)?;
        let script: Script = text.parse().with_context(name)?;
        tester.stop_cluster();
        if let Some(finding) = tester.test(&script, counts).with_context(name)? {
            findings += 1;
            println!(
                "-- {}\n{}",
                name(),
                args.shrink.unwrap_or(Shrink::None).apply(tester, finding)
            );
        }
    }
    Ok(findings)
}

fn search(args: &Concurrent, tester: &mut Tester, counts: &mut Counts) -> Result<usize> {
    let Concurrent {
        seed, first, nodes, faults: has_faults, seconds, distribute: distributes, ..
    } = *args;
    let sessions = args.sessions.map(usize::from);
    let series = Series {
        seed,
        nodes,
        sessions,
        compares: args.postgres.is_some(),
        has_faults,
        distributes,
    };
    let schedules = args.schedules.unwrap_or(if seconds.is_some() { u64::MAX } else { 1_000 });
    let (began, end) = (Instant::now(), first.saturating_add(schedules));
    let (mut groups, mut examples) = (BTreeMap::<String, Vec<u64>>::new(), Vec::new());
    for number in first..end {
        let found = tester.test(&series.script(number), counts);
        if let Some(finding) = found.with_context(|| format!("seed {seed}, schedule {number}"))? {
            let group = groups.entry(finding.group()).or_default();
            group.push(number);
            examples.extend((group.len() <= args.examples).then_some((number, finding)));
        }
        let is_last = number + 1 == end
            || !args.keep_going && !groups.is_empty()
            || seconds.is_some_and(|seconds| began.elapsed().as_secs() >= seconds);
        // Shrinking uses the cluster, so within a round it would change the later schedules' timing.
        if is_last || (number + 1).is_multiple_of(ROUND) {
            for (number, finding) in examples.drain(..) {
                report(args, number, &args.shrink.unwrap_or(Shrink::All).apply(tester, finding))?;
            }
        }
        if is_last {
            break;
        }
    }
    for (group, numbers) in &groups {
        println!(
            "{:7} FOUND {group}, first in {:?}",
            numbers.len(),
            &numbers[..numbers.len().min(8)]
        );
    }
    Ok(groups.values().map(Vec::len).sum())
}

fn report(args: &Concurrent, number: u64, script: &str) -> Result<()> {
    let (seed, first) = (args.seed, args.first.max(number - number % ROUND));
    let flags = format!("--seed {seed} --first {first} --schedules {}", number - first + 1);
    let text = format!("-- Schedule {number}, the last of {flags}\n{script}");
    println!("{text}");
    if let Some(directory) = &args.out {
        std::fs::create_dir_all(directory)?;
        std::fs::write(directory.join(format!("{seed}-{number}.txt")), text)?;
    }
    Ok(())
}
