//! Checks that disk space comes back: `cargo bench -p meridian --bench space -- --rows 1000000`.
//!
//! For DROP TABLE and for TRUNCATE, a new node loads a table with one secondary index and rests.
//! The check fails unless 90% of the store's growth, logs included, is free again two minutes after
//! the GC age. `MERIDIAN` selects another binary.

#![expect(clippy::print_stdout, reason = "the benchmark prints its results")]
#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the test watches a real process"
)]

#[expect(dead_code, reason = "shared with the process tests")]
#[path = "../tests/processes/harness.rs"]
mod harness;

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::Parser;
use harness::{Node, free};

const GC_AGE: Duration = Duration::from_secs(10);
const MAX_RECLAIM: Duration = Duration::from_secs(120);
/// Time for compactions to end and for the Raft log to shrink.
const REST: Duration = Duration::from_secs(25);

#[derive(Parser)]
struct Args {
    /// The number of rows.
    #[arg(long, default_value_t = 1_000_000)]
    rows: u64,
    /// Passed by `cargo bench`.
    #[arg(long, hide = true)]
    bench: bool,
}

/// Returns the allocated megabytes, as `du` counts them.
fn megabytes(path: &Path) -> f64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| megabytes(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.blocks() * 512) as f64 / 1e6,
    }
}

fn check(statement: &str, rows: u64) {
    let directory = tempfile::tempdir().unwrap();
    let (node, store) = (Node::start_alone(directory.path(), &free()), directory.path());
    node.sql("CREATE TABLE t (id int PRIMARY KEY, customer int, note text)");
    node.sql("CREATE INDEX ON t (customer)");
    node.sql(&format!("ALTER TABLE t CONFIGURE ZONE USING gc.ttlseconds = {}", GC_AGE.as_secs()));
    let empty = megabytes(store);
    node.sql(&format!(
        "INSERT INTO t SELECT i, i % 9973, md5(i::text) || md5((-i)::text) \
         FROM generate_series(1, {rows}) i"
    ));
    sleep(REST);
    let (full, log) = (megabytes(store), megabytes(&store.join("alone/log")));
    println!("empty {empty:.1} MB; at rest {full:.1} MB, of which the Raft log takes {log:.1} MB");
    node.sql(statement);
    sleep(GC_AGE);
    let began = Instant::now();
    loop {
        let (now, waited) = (megabytes(store), began.elapsed());
        let percent = 100.0 * (full - now) / (full - empty);
        let report = format!("{statement}: {percent:.0}% is back {waited:.0?} after the GC age");
        assert!(waited <= MAX_RECLAIM, "{report}");
        if percent >= 90.0 {
            return println!("{report}");
        }
        sleep(Duration::from_secs(1));
    }
}

fn main() {
    // `cargo test --all-targets` runs this program too, without the flag.
    if !std::env::args().any(|argument| argument == "--bench") {
        return eprintln!("space check skipped: run it with cargo bench");
    }
    let rows = Args::parse().rows;
    check("DROP TABLE t", rows);
    check("TRUNCATE t", rows);
}
