//! The command line of the proof kit.

#![expect(
    clippy::disallowed_methods,
    clippy::print_stdout,
    reason = "a command line writes files and lines"
)]

mod command;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::command::Said;

/// A seed is one thread that allocates all the time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Consistency tests, for Meridian and for any database that speaks PostgreSQL's protocol.
#[derive(Parser)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run workloads and faults against a database, and judge what clients saw. Exits with 0, 1 or 2 as `check` does.
    Run(command::run::Run),
    /// Judge a history. Exits with 0 when it is valid, with 1 when it is not, and with 2 when nobody can tell.
    Check(command::check::Check),
    /// Run seeds in the simulated world. Exits with 0 when there was no violation; with --mutant, when there was.
    Sim(command::sim::Sim),
    /// Kill a real process again and again, or take the power from its disk. Exits with 0 when everything acknowledged was there
    /// afterwards.
    Crash(command::crash::Crash),
    /// Take the lease holder of three processes away, again and again, and measure how long writes stand still. Exits with 0 when that was
    /// two seconds at the median and four at most; half a second where the node was told to end.
    Failover(command::failover::Failover),
    /// Send deep, wide and long statements to a real process. Exits with 0 when it answered each of them in time.
    Shapes(command::shapes::Shapes),
    /// Say random statements to Meridian and to PostgreSQL, or to tables with and without indexes. Exits with 0 when the answers are
    /// the same.
    Compare(command::compare::Compare),
    /// Run random migration histories on Meridian and PostgreSQL. Exits with 0 when rows and dumps
    /// are equal and the dumps restore.
    Migrations(command::migrations::Migrations),
    /// Has conversations with a simulated node that no client would have. Exits 1 if it takes one badly.
    Fuzz(command::fuzz::Fuzz),
}

fn main() -> ExitCode {
    let said = match Cli::parse().command {
        Command::Run(run) => command::run::run(&run),
        Command::Check(check) => command::check::run(&check),
        Command::Sim(sim) => command::sim::run(&sim).map(Said::from),
        Command::Crash(crash) => command::crash::run(&crash).map(Said::from),
        Command::Failover(failover) => command::failover::run(&failover).map(Said::from),
        Command::Shapes(shapes) => command::shapes::run(&shapes).map(Said::from),
        Command::Compare(compare) => command::compare::run(&compare).map(Said::from),
        Command::Migrations(args) => command::migrations::run(&args).map(Said::from),
        Command::Fuzz(fuzz) => command::fuzz::run(&fuzz).map(Said::from),
    };
    match said {
        Ok(Said::Good) => ExitCode::SUCCESS,
        Ok(Said::Bad) => ExitCode::FAILURE,
        Ok(Said::Unknown) => ExitCode::from(2),
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::from(2)
        }
    }
}
