//! The subcommands and their shared helpers.

pub(crate) mod check;
pub(crate) mod compare;
pub(crate) mod concurrent;
mod coverage;
pub(crate) mod crash;
pub(crate) mod failover;
pub(crate) mod fuzz;
mod known_seeds;
pub(crate) mod migrations;
pub(crate) mod run;
pub(crate) mod scale;
pub(crate) mod scripts;
pub(crate) mod shapes;
pub(crate) mod sim;
pub(crate) mod streams;
mod watchdog;

use std::path::Path;
use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use jepsen_style_tests::checker::Verdict;
use jepsen_style_tests::checker::transactions::Model;
use jepsen_style_tests::client::{ClientInterface, Workload};
use jepsen_style_tests::history::History;
use jepsen_style_tests::level::Level;

/// A command's exit status.
pub(crate) enum ExitStatus {
    /// 0: passed.
    Good,
    /// 1: failed.
    Bad,
    /// 2: inconclusive.
    Unknown,
}

impl From<bool> for ExitStatus {
    fn from(good: bool) -> Self {
        if good { ExitStatus::Good } else { ExitStatus::Bad }
    }
}

impl From<&Verdict> for ExitStatus {
    fn from(verdict: &Verdict) -> Self {
        match verdict {
            Verdict::Valid => ExitStatus::Good,
            Verdict::Invalid(_) => ExitStatus::Bad,
            Verdict::Unknown(_) => ExitStatus::Unknown,
        }
    }
}

/// Looks up a value by name.
fn named<T: Copy>(known: &[(&'static str, T)], name: &str) -> Result<T, String> {
    let found = known.iter().find(|(known, _)| *known == name);
    found.map(|(_, thing)| *thing).ok_or_else(|| {
        let names: Vec<&str> = known.iter().map(|(name, _)| *name).collect();
        format!("expected one of: {}", names.join(", "))
    })
}

fn through(name: &str) -> Result<ClientInterface, String> {
    named(&ClientInterface::ALL, name)
}

/// Parses a workload's name, and lists the names in `--help`.
fn workloads() -> impl TypedValueParser<Value = Workload> {
    PossibleValuesParser::new(Workload::ALL.map(|(name, _)| name))
        .try_map(|name| named(&Workload::ALL, &name))
}

/// Parses an isolation level, written with a space or a hyphen.
fn level(name: &str) -> Result<Level, String> {
    named(&Level::ALL, &name.replace('-', " "))
}

fn parse_time(text: &str) -> Result<Duration, String> {
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let number: u64 = text[..digits].parse().map_err(|_| "not a number".to_owned())?;
    let unit = match &text[digits..] {
        "ms" => 1,
        "s" => 1_000,
        "m" => 60_000,
        "h" => 3_600_000,
        _ => return Err("expected a time unit: ms, s, m or h".into()),
    };
    number.checked_mul(unit).map(Duration::from_millis).ok_or_else(|| "too long".into())
}

fn model(name: &str) -> Result<Model, String> {
    named(&Model::ALL, name)
}

/// The extension of the file with a history's SQL. It is not `jsonl`, which scripts take for a
/// history.
const STATEMENTS: &str = "statements";

/// Writes each history to a directory, as JSONL and EDN, and its SQL beside it.
fn write_histories(directory: &Path, histories: &[(Workload, History)]) -> anyhow::Result<()> {
    std::fs::create_dir_all(directory)?;
    for (workload, history) in histories {
        let path = |ending: &str| directory.join(format!("{}.{ending}", workload.name()));
        let (mut jsonl, mut edn) = (Vec::new(), Vec::new());
        history.write_jsonl(&mut jsonl)?;
        history.write_edn(&mut edn)?;
        std::fs::write(path("jsonl"), jsonl)?;
        std::fs::write(path("edn"), edn)?;
        let mut statements = Vec::new();
        history.write_statements(&mut statements)?;
        std::fs::write(path(STATEMENTS), statements)?;
    }
    Ok(())
}
