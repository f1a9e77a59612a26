//! The cases `web` and `web-mix`: an application's requests, beside a PostgreSQL with as many copies of
//! the data.

use std::path::Path;

use super::rounds::{Lineup, load_baseline};
use super::{Measurements, Options, ThreadTimes, capture, report, wait_until_idle};
use crate::external::process::Result;
use crate::external::servers::Server;

const REQUESTS: [&str; 8] =
    ["read", "lookup", "page", "nested", "update", "insert", "block", "queue"];
const CLIENTS: u32 = 9;
/// A name, the ranges of each large table and index, and whether the clients use all nodes.
const PLACEMENTS: [(&str, u32, bool); 3] =
    [("leaseholder", 1, false), ("all-nodes", 1, true), ("split", 4, true)];

/// Returns the rates as `REQUEST/PLACEMENT/SERVER`. The request `mean` is their geometric mean.
pub(super) fn compare(options: &Options, directory: &Path) -> Result<Measurements> {
    let mut measured = Measurements::default();
    let placements = if options.is_cluster { &PLACEMENTS[..] } else { &PLACEMENTS[..1] };
    for &(name, ranges, uses_all) in placements {
        println!("\n== web: {name}, {CLIENTS} clients, {}", options.isolation);
        for (request, rates) in run(options, &directory.join(name), ranges, uses_all)? {
            measured.nest(&format!("{request}/{name}"), rates);
        }
    }
    Ok(measured)
}

/// Sends all requests together, through all nodes. Returns the results of [`Lineup::compare`] below
/// `PLACEMENT`.
pub(super) fn mix(options: &Options, directory: &Path) -> Result<Measurements> {
    let mut measured = Measurements::default();
    let placements = if options.is_cluster { &PLACEMENTS[1..] } else { &PLACEMENTS[..1] };
    for &(name, ranges, _) in placements {
        println!("\n== web-mix: {name}, {CLIENTS} clients, {}", options.isolation);
        let (directory, init) = (&directory.join(name), init(options, ranges));
        let target = &options.start_target(&directory.join("target"))?;
        let peer = &options.start_equal_peer(&directory.join("peer"))?;
        let load = || options.workload(init.split(' '), target, Some(peer));
        let baseline = load_baseline(options, directory, &init, load)?;
        let lineup = Lineup { target, peer, baseline: baseline.as_ref() };
        let clients = format!("--clients={CLIENTS}");
        measured.nest(name, lineup.compare(options, &["run", "web", &clients])?);
    }
    Ok(measured)
}

fn init(options: &Options, ranges: u32) -> String {
    format!("init web --scale={} --split={ranges}", options.scaled(1.0))
}

fn run(
    options: &Options,
    directory: &Path,
    ranges: u32,
    uses_all: bool,
) -> Result<Vec<(&'static str, Measurements)>> {
    let target = options.start_target(&directory.join("target"))?;
    let peer = options.start_equal_peer(&directory.join("peer"))?;
    let workload = |line: String, urls: [Vec<String>; 2]| {
        let mut command = options.client_of(&target);
        command.arg("workload").args(line.split(' ')).args(super::url_flags(&urls));
        capture(&mut command, &[0])
    };
    workload(init(options, ranges), [target.urls(), peer.urls()])?;
    let Options { isolation, seconds, .. } = options;
    let (mut measured, mut means) = (Vec::new(), [("target", 1.0), ("peer", 1.0)]);
    for request in REQUESTS {
        wait_until_idle(&target, &peer)?;
        let line = format!(
            "run web --request={request} --clients={CLIENTS} --isolation={isolation} --seconds={seconds}"
        );
        let urls = [gateways(&target, uses_all)?, gateways(&peer, uses_all)?];
        let threads = ThreadTimes::of(&target)?;
        let mut rates = report::parse(&workload(line, urls)?)?;
        rates.nest("threads", threads.report(&target, rates.get("target")? * f64::from(*seconds))?);
        for (server, mean) in &mut means {
            *mean *= rates.get(server)?.powf(1.0 / REQUESTS.len() as f64);
        }
        measured.push((request, rates));
    }
    println!("geometric mean of target / peer: {:.2}", means[0].1 / means[1].1);
    let mut overall = Measurements::default();
    means.into_iter().for_each(|(server, mean)| overall.set(server, mean));
    measured.push(("mean", overall));
    Ok(measured)
}

/// Returns the URLs of all nodes, or that of the data's leaseholder.
fn gateways(server: &Server, uses_all: bool) -> Result<Vec<String>> {
    let mut urls = server.urls();
    if uses_all || urls.len() == 1 {
        return Ok(urls);
    }
    let holder = "SELECT node_id FROM meridian_table_ranges('workload_web.posts') LIMIT 1";
    // The founders are numbered by their addresses, as the URLs are ordered.
    Ok(vec![urls.swap_remove(server.root.sql(holder)?.parse::<usize>()? - 1)])
}
