//! The command line of the test harness.

#![expect(
    clippy::disallowed_methods,
    clippy::print_stdout,
    reason = "a command line writes files and lines"
)]

mod command;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::command::ExitStatus;

/// Simulation is allocation-heavy.
#[global_allocator]
static ALLOCATOR: allocator::Allocator = allocator::Allocator;

/// Consistency tests, for Meridian and for any database that speaks PostgreSQL's protocol.
#[derive(Parser)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run workloads and faults against a database and check the histories. Exit codes as for
    /// `check`.
    Run(command::run::Run),
    /// Check a history. Exits with 0 if valid, 1 if invalid and 2 if inconclusive.
    Check(command::check::Check),
    /// Run seeds in the simulator. Exits with 0 if there is no violation; with --mutant, if there
    /// is one.
    Sim(command::sim::Sim),
    /// Run your own pgbench scripts in the simulator or on running servers, and check invariant
    /// queries. Exit codes as for `check`.
    Scripts(command::scripts::Scripts),
    /// Repeatedly kill a real process or simulate power loss. Exits with 0 if all acknowledged
    /// writes survive.
    Crash(command::crash::Crash),
    /// Measure write stalls when the leaseholder among three processes fails. Exits with 0 if the
    /// median is within 2 s and the maximum within 4 s (0.5 s for a graceful shutdown).
    Failover(command::failover::Failover),
    /// Send deep, wide and long statements to a real process. Exits with 0 if it answers all in
    /// time.
    Shapes(command::shapes::Shapes),
    /// Run random statements on Meridian and PostgreSQL, or with and without indexes. Exits with 0
    /// if the results match.
    Compare(command::compare::Compare),
    /// Run random interleaved sessions on a simulated cluster, check constraints, indexes and
    /// locks, and compare with PostgreSQL. Exits with 0 if it finds nothing.
    Concurrent(command::concurrent::Concurrent),
    /// Run random migration histories on Meridian and PostgreSQL. Exits with 0 when rows and dumps
    /// are equal and the dumps restore.
    Migrations(command::migrations::Migrations),
    /// Run random transactions on Meridian and PostgreSQL. Exits with 0 when their logical
    /// replication streams are equal.
    Streams(command::streams::Streams),
    /// Count the work per transaction and node in simulated clusters of several sizes.
    Scale(command::scale::Scale),
    /// Fuzz the wire protocol of a simulated node. Exits with 1 on a failure.
    Fuzz(command::fuzz::Fuzz),
}

fn main() -> ExitCode {
    let status = match Cli::parse().command {
        Command::Run(run) => command::run::run(&run),
        Command::Check(check) => command::check::run(&check),
        Command::Sim(sim) => command::sim::run(&sim).map(ExitStatus::from),
        Command::Scripts(scripts) => command::scripts::run(&scripts),
        Command::Crash(crash) => command::crash::run(&crash).map(ExitStatus::from),
        Command::Failover(failover) => command::failover::run(&failover).map(ExitStatus::from),
        Command::Shapes(shapes) => command::shapes::run(&shapes).map(ExitStatus::from),
        Command::Compare(compare) => command::compare::run(&compare).map(ExitStatus::from),
        Command::Concurrent(args) => command::concurrent::run(&args).map(ExitStatus::from),
        Command::Migrations(args) => command::migrations::run(&args).map(ExitStatus::from),
        Command::Streams(args) => command::streams::run(&args).map(ExitStatus::from),
        Command::Scale(scale) => command::scale::run(&scale).map(|()| ExitStatus::Good),
        Command::Fuzz(fuzz) => command::fuzz::run(&fuzz).map(ExitStatus::from),
    };
    match status {
        Ok(ExitStatus::Good) => ExitCode::SUCCESS,
        Ok(ExitStatus::Bad) => ExitCode::FAILURE,
        Ok(ExitStatus::Unknown) => ExitCode::from(2),
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::from(2)
        }
    }
}
