//! The cases that report what ranges and deleted rows cost while nobody uses them.

use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use super::{Measurements, Options, capture, wait_until_idle};
use crate::external::process::Result;
use crate::external::servers::Server;

const RANGES: f64 = 10_000.0;
/// The pauses between the searches for garbage and for free space, and the time that both take.
const RECLAIM_SECONDS: u64 = 40;

fn workload(options: &Options, server: &Server, line: &str) -> Result<String> {
    capture(options.client_of(server).arg("workload").args(line.split(' ')), &[0])
}

/// Measures three nodes at rest, with few ranges and with many, and then updates on a few of them.
pub(super) fn idle_ranges(options: &Options, directory: &Path) -> Result<Measurements> {
    let server = Server::cluster_of(&options.target(), directory, false)?;
    let (mut measured, seconds) = (Measurements::default(), options.seconds);
    workload(options, &server, "init oltp --scale=0.01 --split=16")?;
    for ranges in [1, options.scaled(RANGES).ceil() as u32] {
        println!("\n== idle-ranges: {ranges} more ranges");
        workload(options, &server, &format!("init kv --drop --split={ranges}"))?;
        wait_until_idle(&server, &server)?;
        server.reset_peak()?;
        let before = server.cpu_seconds()?;
        sleep(Duration::from_secs(seconds.into()));
        let percent = 100.0 * (server.cpu_seconds()? - before) / f64::from(seconds);
        println!("at rest: {percent:.1}% of a core; a node has {} MiB", server.peak_kib()? >> 10);
        measured.set(ranges.to_string(), percent);
        let updates = format!("run oltp --operation=update --clients=16 --seconds={seconds}");
        workload(options, &server, &updates)?;
    }
    Ok(measured)
}

/// Reports a store's size after a DELETE and a DROP, and a client's rate while the space returns.
pub(super) fn space(options: &Options, directory: &Path) -> Result<Measurements> {
    let server = Server::single_of(&options.target(), directory)?;
    workload(options, &server, "init oltp --scale=0.01")?;
    workload(options, &server, &format!("init ycsb --scale={}", options.scaled(3.0)))?;
    let age = options.gc_seconds;
    let seconds = if options.is_trial { 1 } else { age + RECLAIM_SECONDS };
    let (mut measured, table) = (Measurements::default(), "workload_ycsb.usertable");
    for (name, statement) in [
        ("loaded", format!("ALTER TABLE {table} CONFIGURE ZONE USING gc.ttlseconds = {age}")),
        ("nine tenths deleted", format!("DELETE FROM {table} WHERE id % 10 > 0")),
        ("dropped", format!("DROP TABLE {table}")),
    ] {
        println!("\n== space: {name}");
        server.root.sql(&statement)?;
        let updates = format!("run oltp --operation=update --clients=1 --seconds={seconds}");
        workload(options, &server, &updates)?;
        println!("the store has {:.0} MB", server.megabytes());
        measured.set(name, server.megabytes());
    }
    Ok(measured)
}
