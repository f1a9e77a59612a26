//! The cases that lose a node or a region.

use std::collections::BTreeMap;
use std::path::Path;

use super::measurements::{Measurements, lines, median, number};
use super::{Options, capture};
use crate::external::process::{Result, free_port, run};
use crate::external::servers::isolated;

/// Measures the seconds without writes after a leaseholder fails.
pub(super) fn failover(options: &Options, _: &Path) -> Result<Measurements> {
    let rounds = options.runs.unwrap_or(if options.is_trial { 1 } else { 3 }).to_string();
    println!("\n== failover: {rounds} rounds");
    let mut harness = options.harness();
    harness.args(["failover", "--ways=kill,silent,term", "--rounds", &rounds, "--meridian"]);
    // Status 1 means that a pause exceeded the harness's limit. Dropping such a run would leave
    // only the good results.
    parse_failover(&capture(harness.arg(options.target()), &[0, 1])?)
}

fn parse_failover(report: &str) -> Result<Measurements> {
    let mut measured = Measurements::default();
    for line in lines(report).skip(1) {
        if let [fault, shortest, median, longest] = line[..] {
            measured.read(format!("{fault}/shortest"), shortest)?;
            measured.read(format!("{fault}/median"), median)?;
            measured.read(format!("{fault}/longest"), longest)?;
        }
    }
    Ok(measured)
}

/// Measures the milliseconds of statements in the demo's three regions, and after the loss of one.
pub(super) fn regions(options: &Options, directory: &Path) -> Result<Measurements> {
    println!("\n== regions");
    let mut demo = isolated(options.target());
    demo.args(["demo", "--regions=3", &format!("--sql-addr=127.0.0.1:{}", free_port()?), "-f"]);
    demo.arg(crate::workspace_root().join("cli/benches/regions/latencies.sql"));
    let report = run(&mut demo, &directory.with_extension("log"))?;
    println!("{report}");
    parse_regions(&report)
}

/// Returns the median of each label's times, as `LABEL/GOAL` if it begins with a survival goal.
fn parse_regions(report: &str) -> Result<Measurements> {
    if !lines(report).any(|it| matches!(it[..], [kept, "of", all, "orders", _] if kept == all)) {
        return Err("not all orders remain after the loss of a region".into());
    }
    let mut samples = BTreeMap::<String, Vec<f64>>::new();
    for (label, time) in report.lines().filter_map(|it| it.strip_suffix(" ms")?.split_once(": ")) {
        let path = match label.split_once(' ') {
            Some((goal @ ("zone" | "region"), rest)) => format!("{rest}/{goal}"),
            _ => label.to_owned(),
        };
        samples.entry(path).or_default().push(number(time)?);
    }
    let mut measured = Measurements::default();
    for (path, times) in samples {
        measured.set(path, median(times).expect("each label came with a time"));
    }
    Ok(measured)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_fault_has_three_figures() {
        let report =
            "seconds shortest median longest\nkill 1.48 1.59 2.12\nall without a word 1 2 3";
        let measured = parse_failover(report).unwrap();
        let paths = ["kill/shortest", "kill/median", "kill/longest"];
        assert_eq!(paths.map(|path| measured.get(path).unwrap()), [1.48, 1.59, 2.12]);
    }

    #[test]
    fn regions_give_medians_unless_a_write_was_lost() {
        let report = "zone cold read: 600 ms\nzone warm read: 9.0 ms\nzone warm read: 1.0 ms\n\
            zone warm read: 2.0 ms\nregion warm read: 76 ms\nfirst write: 3500 ms\n\
            20 of 20 orders remain";
        let measured = parse_regions(report).unwrap();
        let paths = ["cold read/zone", "warm read/zone", "warm read/region", "first write"];
        assert_eq!(paths.map(|path| measured.get(path).unwrap()), [600.0, 2.0, 76.0, 3500.0]);
        assert!(parse_regions(&report.replace("20 of", "19 of")).is_err());
        assert!(parse_regions(&report.replace("9.0", ":ms")).is_err());
    }
}
