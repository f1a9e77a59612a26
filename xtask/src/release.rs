//! `cargo xtask release`: runs every check on one build, and prints a table of the results.

#![expect(clippy::disallowed_methods, reason = "the checks use real files and time")]

mod checkout;
mod steps;

pub(crate) mod builds;
pub(crate) mod fixtures;
pub(crate) mod readme;
mod record;

pub(crate) mod previous_tests;

#[cfg(test)]
mod coverage;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use self::builds::Build;
use self::checkout::Checkout;
use self::record::{Entry, Record, State};
use self::steps::{Lane, STEPS, Step};
use crate::external::process::{Result, Service};

const USAGE: &str = "usage: cargo xtask release [STEP...] [--status | --keep REASON]";
/// The longest that one command of a step may take.
const DEADLINE: Duration = Duration::from_secs(4 * 3600);

/// Runs the named steps, or else those that have not passed on the current sources.
pub(crate) fn run(root: &Path, args: &[String]) -> Result<()> {
    let flags = args.iter().position(|arg| arg.starts_with('-')).unwrap_or(args.len());
    let (names, flags) = args.split_at(flags);
    let named: Vec<&Step> = names.iter().map(|name| find(name)).collect::<Result<_>>()?;
    let record = Record::of(Checkout::at(root)?);
    let chosen = if named.is_empty() { STEPS.iter().collect() } else { named.clone() };
    match flags {
        [] if named.is_empty() => run_steps(&record, &record.unfinished(&chosen)?)?,
        [] => run_steps(&record, &named)?,
        [flag] if flag == "--status" => {}
        [flag, reason] if flag == "--keep" && !named.is_empty() => {
            named.iter().try_for_each(|step| record.keep(step, reason))?;
        }
        _ => return Err(USAGE.into()),
    }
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
    for step in &steps {
        record.checkout.require_committed(step.inputs)?;
    }
    let build = Build::of(&record.checkout)?;
    eprintln!("binaries and logs: {}", build.directory.display());
    let run_lane = |lane: Lane| {
        let mut steps = steps.iter().filter(|step| step.lane == lane);
        steps.try_for_each(|step| run_step(record, &build, step)).map_err(|error| error.to_string())
    };
    std::thread::scope(|scope| {
        let background = scope.spawn(|| run_lane(Lane::Background));
        run_lane(Lane::Foreground).and(background.join().expect("a lane does not panic"))
    })?;
    Ok(run_lane(Lane::Alone)?)
}

/// Runs all of a step's commands and records the result. A failed command is not an error.
fn run_step(record: &Record, build: &Build, step: &Step) -> Result<()> {
    let log = build.directory.join(step.name).with_extension("log");
    fs::write(&log, "")?;
    eprintln!("{}: started", step.name);
    let (began, mut passed) = (Instant::now(), true);
    for line in step.command_lines() {
        let mut command = Command::new("nice");
        command.args(["-n", if step.lane == Lane::Background { "19" } else { "0" }]);
        command.args(["cargo", "xtask"]).args(line.split(' ')).current_dir(&record.checkout.root);
        build.select(&mut command);
        let mut task = Service::start(&mut command, &log)?;
        (task.name, task.deadline) = (format!("`cargo xtask {line}`"), DEADLINE);
        if let Err(error) = task.finish() {
            eprintln!("{}: {error}", step.name);
            passed = false;
        }
    }
    let seconds = began.elapsed().as_secs();
    eprintln!("{}: {} after {seconds} s", step.name, if passed { "passed" } else { "FAILED" });
    record.put(step, Entry::new(step, passed, &build.commit, &record.checkout.head, seconds))
}

fn table(record: &Record, steps: &[&Step]) -> Result<String> {
    let row = |[step, result, build, seconds, note]: [&str; 5]| {
        format!("{step:<18}{result:<9}{build:<10}{seconds:>7}  {note}").trim_end().to_owned() + "\n"
    };
    let mut table = row(["step", "result", "build", "seconds", "note"]);
    for step in steps {
        let missing = step.missing_programs().join(", ");
        table += &match record.state(step)? {
            State::Current(entry) => {
                let seconds = entry.seconds.to_string();
                row([step.name, entry.result(), &entry.build, &seconds, &entry.note])
            }
            _ if !missing.is_empty() => {
                row([step.name, "not run", "", "", &format!("needs {missing}")])
            }
            State::Outdated(entry, change) => {
                let note = format!("{} at {}, but {change}", entry.result(), entry.commit);
                row([step.name, "not run", "", "", &note])
            }
            State::Absent => row([step.name, "not run", "", "", ""]),
        };
    }
    Ok(table)
}
