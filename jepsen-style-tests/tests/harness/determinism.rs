//! Running a seed twice must give identical traces.

use std::time::Duration;

use jepsen_style_tests::client::ClientInterface;
use jepsen_style_tests::sim::{SeedOptions, run_seed};

/// Long enough for elections, crashes, splits and lease changes, but shorter than a full seed.
const DURATION: Duration = Duration::from_secs(15);
/// Minimum number of lines in a trace of that duration.
const MIN_LINES: usize = 10_000;

fn trace(seed: u64, through: ClientInterface) -> Vec<u8> {
    let through = Some(through);
    let options =
        SeedOptions { seed, through, trace: true, duration: DURATION, ..SeedOptions::default() };
    run_seed(&options).trace
}

fn runs_alike(through: ClientInterface) {
    // Use separate threads: neither thread state, addresses nor process-wide counters (such as
    // prepared statement names) may affect the trace.
    let seeds = [1, 2];
    let run = || seeds.map(|seed| std::thread::spawn(move || trace(seed, through)));
    let traces: Vec<Vec<Vec<u8>>> =
        (0..2).map(|_| run().into_iter().map(|thread| thread.join().unwrap()).collect()).collect();
    for (seed, (first, second)) in seeds.iter().zip(traces[0].iter().zip(&traces[1])) {
        let lines = first.iter().filter(|byte| **byte == b'\n').count();
        assert!(lines > MIN_LINES, "seed {seed} left only {lines} lines");
        if first != second {
            let (first, second) = (String::from_utf8_lossy(first), String::from_utf8_lossy(second));
            let differing =
                first.lines().zip(second.lines()).enumerate().find(|(_, (a, b))| a != b);
            panic!("seed {seed} differs at {differing:?}");
        }
    }
    assert_ne!(traces[0][0], traces[0][1]);
}

#[test]
fn the_same_seed_twice_gives_the_same_trace_byte_for_byte() {
    runs_alike(ClientInterface::Kv);
}

#[test]
fn the_same_seed_twice_gives_the_same_trace_through_sql() {
    runs_alike(ClientInterface::Sql);
}
