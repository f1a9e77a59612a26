//! The cases that compare the target with itself on more ranges or more nodes.

use std::path::Path;
use std::process::Command;

use super::measurements::{Measurements, lines};
use super::{Options, capture, report, wait_until_idle};
use crate::external::process::{Result, free_port};
use crate::external::servers::Server;

/// The default of `--rate`: nearly the most that six nodes sustain on two cores.
pub(super) const RATES: &str = "600,200,210,150";
/// The value of `--rate` that lets the clients run without pauses.
const FULL_LOAD: &str = "full";
/// The highest rate that `meridian workload scale` accepts. No client waits for its turn at that rate.
const RATE_MAX: &str = "1000000";
/// Six nodes have two ports each.
const PORTS: u16 = 12;
/// Each workload's transactions per session, as in the harness's tests `sim::scale`.
const TRANSACTIONS: [(&str, u32); 4] =
    [("point-read", 75), ("update", 60), ("tpcb", 8), ("serial-insert", 30)];

/// Compares TPC-B on one node with 92 ranges of accounts, as the target, to one range.
pub(super) fn split_tpcb(options: &Options, directory: &Path) -> Result<Measurements> {
    let split = Server::single_of(&options.target(), &directory.join("split"))?;
    let whole = Server::single_of(&options.target(), &directory.join("whole"))?;
    let workload = |line: String| {
        capture(options.client_of(&split).arg("workload").args(line.split(' ')), &[0])
    };
    let (split_url, whole_url) = (split.root.url(), whole.root.url());
    // The unsplit accounts must stay below the size at which a range splits.
    let scale = options.scaled(4.0);
    for (url, ranges) in [(&split_url, 92), (&whole_url, 1)] {
        workload(format!("init oltp --url={url} --scale={scale} --split={ranges}"))?;
    }
    let Options { isolation, seconds, .. } = options;
    let mut measured = Measurements::default();
    for clients in ["1", "8"] {
        wait_until_idle(&split, &whole)?;
        println!("\n== split-tpcb: 92 ranges over one, {clients} clients, {isolation}");
        let rates = workload(format!(
            "run oltp --operation=tpcb --url={split_url} --compare={whole_url} \
             --isolation={isolation} --seconds={seconds} --clients={clients}"
        ))?;
        measured.nest(clients, report::parse(&rates)?);
    }
    Ok(measured)
}

/// Compares the busiest node's CPU time per transaction on 1, 3 and 6 nodes.
pub(super) fn capacity(options: &Options, _: &Path) -> Result<Measurements> {
    let (mut rate, scale) = (options.rate.as_str(), options.scaled(0.1));
    if rate == FULL_LOAD {
        println!("\n== capacity: full load, so no cluster reaches the requested rate");
        rate = RATE_MAX;
    } else {
        println!("\n== capacity: {rate} statements a second on each node");
    }
    run_sizes(options, &format!("--sizes=1,3,6 --rate={rate} --scale={scale}"), 24)
}

/// Compares the busiest node's CPU time per row for a backup and an index build, on 6 nodes and 1.
pub(super) fn divided_jobs(options: &Options, _: &Path) -> Result<Measurements> {
    let scale = options.scaled(2.0);
    println!("\n== divided-jobs: the ratio of CPU times is the inverse of the capacity");
    run_sizes(options, &format!("--sizes=1,6 --workloads=backup,index-build --scale={scale}"), 48)
}

fn run_sizes(options: &Options, flags: &str, ranges: u32) -> Result<Measurements> {
    let (seconds, port) = (options.seconds, consecutive_ports()?);
    let (warm_up, ranges) = if options.is_trial { (0, 6) } else { (seconds, ranges) };
    let line = format!(
        "workload scale {flags} --split={ranges} --warm-up={warm_up} --seconds={seconds} \
         --ports-from={port}"
    );
    // The client starts the nodes from its own binary, so `--client` does not apply.
    let report = capture(Command::new(options.target()).args(line.split(' ')), &[0])?;
    parse_capacity(&report, options.is_trial || options.rate == FULL_LOAD)
}

/// Returns the first of [`PORTS`] free ports.
fn consecutive_ports() -> Result<u16> {
    loop {
        let first = free_port()?;
        if (1..PORTS).try_fold(first, |_, _| free_port())? - first == PORTS - 1 {
            return Ok(first);
        }
    }
}

/// Returns each capacity as `WORKLOAD/NODES`, and the rate per node as `WORKLOAD/NODES/rate`.
fn parse_capacity(report: &str, may_saturate: bool) -> Result<Measurements> {
    let mut measured = Measurements::default();
    for line in lines(report).skip(1) {
        let [workload, nodes, _, capacity, rate, warning @ ..] = &line[..] else {
            return Err(format!("cannot read the line {line:?}").into());
        };
        if !warning.is_empty() && !may_saturate {
            return Err(format!("{workload} on {nodes} nodes is {}", warning.join(" ")).into());
        }
        measured.read(format!("{workload}/{nodes}"), capacity)?;
        measured.read(format!("{workload}/{nodes}/rate"), rate)?;
    }
    Ok(measured)
}

/// Counts the busiest node's work per transaction in the simulator, on 3, 12 and 48 nodes.
pub(super) fn counts(options: &Options, _: &Path) -> Result<Measurements> {
    let mut measured = Measurements::default();
    for (workload, transactions) in TRANSACTIONS {
        println!("\n== counts: {workload}");
        let (sessions, transactions) = if options.is_trial { (1, 1) } else { (8, transactions) };
        let line = format!(
            "scale --sizes=3,12,48 --workloads={workload} --sessions={sessions} \
             --transactions={transactions}"
        );
        let report = capture(options.harness().args(line.split(' ')), &[0])?;
        measured.nest(workload, parse_counts(&report)?);
    }
    Ok(measured)
}

/// Returns the busiest node's counts as `COUNT/NODES`.
fn parse_counts(report: &str) -> Result<Measurements> {
    let mut measured = Measurements::default();
    for line in lines(report).skip(1) {
        if let [nodes, _, count, _, _, busiest] = line[..] {
            measured.read(format!("{count}/{nodes}"), busiest)?;
        }
    }
    Ok(measured)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saturated_cluster_has_no_capacity() {
        let report = "workload  nodes  busiest µs  capacity  rate per node
            tpcb   1   3000.0   1.00   30.0
            tpcb   6   1500.0   2.00   29.0";
        assert_eq!(parse_capacity(report, false).unwrap().get("tpcb/6").unwrap(), 2.0);
        let error = parse_capacity(&format!("{report}  not comparable: lower --rate"), false);
        assert!(error.unwrap_err().to_string().contains("tpcb on 6 nodes is not comparable"));
    }

    #[test]
    fn counts_are_those_of_the_busiest_node() {
        let report = "nodes  workload  count  cluster  mean  busiest
            12  Update  messages  7.20  0.600  0.690
            12  Update  most leases over the mean: 1.00; busiest system range: 0.50% of requests";
        assert_eq!(parse_counts(report).unwrap().get("messages/12").unwrap(), 0.69);
    }
}
