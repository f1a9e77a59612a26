//! Measures planning time and data movement in a large cluster.
//!
//! Simulates a few years of 1,000 nodes and 100,000 ranges (`kv_sim::placement::phases`). Run
//! `cargo bench -p kv --bench placement`, optionally with `-- NODES RANGES` and words that select
//! phases. Prints the bytes moved, the unavoidable minimum and the time per planning round.

#![allow(clippy::print_stdout, reason = "a benchmark says what it has found")]
#![expect(clippy::disallowed_methods, reason = "it measures time")]

use std::time::{Duration, Instant};

use kv_sim::placement::{World, phases};

fn main() {
    let number = |at| std::env::args().filter_map(|text| text.parse::<u64>().ok()).nth(at);
    let (nodes, ranges) = (number(0).unwrap_or(1_000), number(1).unwrap_or(100_000));
    let is_word = |text: &String| text.starts_with(char::is_alphabetic);
    let words: Vec<String> = std::env::args().skip(1).filter(is_word).collect();
    let is_wanted = |name: &str| words.is_empty() || words.iter().any(|word| name.contains(word));
    println!("{nodes} nodes, {ranges} ranges");
    let (mut rounds, mut all, mut longest) = (0, Duration::ZERO, Duration::ZERO);
    let begun = Instant::now();
    let phases = phases((nodes, ranges), &is_wanted, &mut |world: &World| {
        let start = Instant::now();
        let moves = world.plan();
        let took = start.elapsed();
        (rounds, all, longest) = (rounds + 1, all + took, longest.max(took));
        moves
    });
    println!(
        "{:<32} {:>7} {:>9} {:>9} {:>9} {:>6} {:>7} {:>8}",
        "", "rounds", "replicas", "GiB moved", "GiB least", "ratio", "leases", "busiest"
    );
    for phase in phases {
        let gib = |bytes: u64| bytes >> 30;
        let ratio = phase.settled.bytes as f64 / phase.unavoidable.max(1) as f64;
        println!(
            "{:<32} {:>7} {:>9} {:>9} {:>9} {:>6.2} {:>7} {:>6} %",
            phase.name,
            phase.settled.rounds,
            phase.settled.replicas,
            gib(phase.settled.bytes),
            gib(phase.unavoidable),
            if phase.unavoidable == 0 { 0.0 } else { ratio },
            phase.leases,
            phase.busiest,
        );
    }
    let average = all / rounds.max(1);
    println!("{rounds} rounds of planning: {average:?} on average, {longest:?} at most");
    println!("{:?} in all", begun.elapsed());
}
