//! `cargo xtask release`: runs every check on one commit, and prints a table of the results.

#![expect(clippy::disallowed_methods, reason = "the checks use real files and time")]

mod checkout;
mod steps;

mod record;

pub(crate) mod builds;
pub(crate) mod fixtures;
pub(crate) mod readme;

pub(crate) mod previous_tests;

#[cfg(test)]
mod coverage;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use self::checkout::Checkout;
use self::record::{Outcome, Record};
use self::steps::{Lane, STEPS, Step};
use crate::external::install::target_dir;
use crate::external::process::{Result, Service};

const USAGE: &str = "usage: cargo xtask release [STEP...] [--status]";
/// The longest that one command of a step may take.
const DEADLINE: Duration = Duration::from_secs(4 * 3600);

/// Runs the named steps, or else those that have not passed on this commit.
pub(crate) fn run(root: &Path, args: &[String]) -> Result<()> {
    let flags = args.iter().position(|arg| arg.starts_with('-')).unwrap_or(args.len());
    let (names, flags) = args.split_at(flags);
    let named: Vec<&Step> = names.iter().map(|name| find(name)).collect::<Result<_>>()?;
    let record = Record::of(Checkout::at(root)?, &target_dir())?;
    let chosen = if named.is_empty() { STEPS.iter().collect() } else { named.clone() };
    match flags {
        [] if named.is_empty() => run_steps(&record, &record.unfinished(&chosen)?)?,
        [] => run_steps(&record, &named)?,
        [flag] if flag == "--status" => {}
        _ => return Err(USAGE.into()),
    }
    fs::write(record.directory.join("results.txt"), table(&record, &Vec::from_iter(STEPS))?)?;
    print!("{}", table(&record, &chosen)?);
    match record.unfinished(&chosen)?.len() {
        0 => Ok(()),
        count => Err(format!("{count} of {} steps have not passed", chosen.len()).into()),
    }
}

fn find(name: &str) -> Result<&'static Step> {
    STEPS.iter().find(|step| step.name == name).ok_or_else(|| {
        let names: Vec<_> = STEPS.iter().map(|step| step.name).collect();
        format!("unknown step \"{name}\": use {}", names.join(", ")).into()
    })
}

fn run_steps(record: &Record, steps: &[&Step]) -> Result<()> {
    let steps: Vec<_> = steps.iter().filter(|step| step.missing_programs().is_empty()).collect();
    if steps.is_empty() {
        return Ok(());
    }
    record.checkout.require_frozen()?;
    builds::build(record)?;
    eprintln!("binaries, logs and results: {}", record.directory.display());
    let run_lane = |lane: Lane| {
        let mut steps = steps.iter().filter(|step| step.lane == lane);
        steps.try_for_each(|step| run_step(record, step)).map_err(|error| error.to_string())
    };
    std::thread::scope(|scope| {
        let background = scope.spawn(|| run_lane(Lane::Background));
        run_lane(Lane::Foreground).and(background.join().expect("a lane does not panic"))
    })?;
    Ok(run_lane(Lane::Alone)?)
}

/// Runs all of a step's commands and records the result. A failed command is not an error.
fn run_step(record: &Record, step: &Step) -> Result<()> {
    let log = record.directory.join(step.name).with_extension("log");
    fs::write(&log, "")?;
    eprintln!("{}: started", step.name);
    let (began, mut passed) = (Instant::now(), true);
    for line in step.command_lines() {
        let mut command = Command::new("nice");
        command.args(["-n", if step.lane == Lane::Background { "19" } else { "0" }]);
        command.args(["cargo", "xtask"]).args(line.split(' ')).current_dir(&record.checkout.root);
        builds::select(record, &mut command);
        let mut task = Service::start(&mut command, &log)?;
        (task.name, task.deadline) = (format!("`cargo xtask {line}`"), DEADLINE);
        if let Err(error) = task.finish() {
            eprintln!("{}: {error}", step.name);
            passed = false;
        }
    }
    let seconds = began.elapsed().as_secs();
    eprintln!("{}: {} after {seconds} s", step.name, if passed { "passed" } else { "FAILED" });
    record.put(step, Outcome { passed, seconds })
}

fn table(record: &Record, steps: &[&Step]) -> Result<String> {
    let row = |[step, result, seconds, note]: [&str; 4]| {
        format!("{step:<18}{result:<9}{seconds:>7}  {note}").trim_end().to_owned() + "\n"
    };
    let mut table = format!("commit {}\n", record.checkout.head);
    table += &row(["step", "result", "seconds", ""]);
    for step in steps {
        let missing = step.missing_programs().join(", ");
        table += &match record.outcome(step)? {
            Some(outcome) => row([step.name, outcome.word(), &outcome.seconds.to_string(), ""]),
            None if missing.is_empty() => row([step.name, "not run", "", ""]),
            None => row([step.name, "not run", "", &format!("needs {missing}")]),
        };
    }
    Ok(table)
}
